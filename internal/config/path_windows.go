package config

import (
	"os"
	"path/filepath"
	"strings"
)

func configDir() string    { return filepath.Join(os.Getenv("AppData"), "coffer") }
func userStateDir() string { return filepath.Join(os.Getenv("LocalAppData"), "coffer", "state") }
func userCacheDir() string { return filepath.Join(os.Getenv("LocalAppData"), "coffer", "cache") }

// isOtherSystemPath reports whether path is an absolute path of a Unix system, such as /home/anna.
func isOtherSystemPath(path string) bool {
	return strings.HasPrefix(path, "/") && !strings.HasPrefix(path, "//")
}
