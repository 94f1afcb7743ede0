package config

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"coffer/internal/secret"
)

// expandPath expands the path in *p, unless it is "".
func (d *document) expandPath(field string, p *string) {
	if *p == "" {
		return
	}
	full, err := Expand(d.dir, *p)
	if err != nil {
		d.fail(field, "%w", err)
		return
	}
	*p = full
}

// Expand makes path absolute by expanding "~" to the home directory and resolving relative paths against dir. It
// leaves "$CREDENTIALS_DIRECTORY/..." unchanged. It also accepts another system's absolute paths, such as C:\Users on
// Linux, because they may appear in another machine's backup.
func Expand(dir, path string) (string, error) {
	if strings.HasPrefix(path, secret.Credentials) {
		return path, nil
	}
	if strings.IndexByte(path, 0) >= 0 {
		return "", fmt.Errorf("the path contains a zero byte")
	}
	if isOtherSystemPath(path) {
		return strings.ReplaceAll(path, `\`, "/"), nil
	}

	if path == "~" || strings.HasPrefix(filepath.ToSlash(path), "~/") {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", fmt.Errorf("expanding %q: %w", path, err)
		}
		return filepath.Join(home, path[1:]), nil
	}
	if strings.HasPrefix(path, "~") {
		return "", fmt.Errorf("%q: only ~/ is expanded, not the home of another user", path)
	}
	if strings.HasPrefix(path, "$") {
		// Reject variables rather than treating them as a literal directory name.
		return "", fmt.Errorf("%q: variables are not expanded: use ~/ or the full path", path)
	}

	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	return filepath.Clean(path), nil
}

// systemDir holds the system-wide configuration, whose state and cache live under /var.
const systemDir = "/etc/coffer"

// SystemFile is the system-wide configuration file.
const SystemFile = systemDir + "/coffer.toml"

// DefaultFile returns the current user's default configuration file: [SystemFile] for root, and otherwise
// $XDG_CONFIG_HOME/coffer/coffer.toml or ~/.config/coffer/coffer.toml (%AppData%\coffer\coffer.toml on Windows).
func DefaultFile() string { return defaultFile(os.Geteuid()) }

func defaultFile(uid int) string {
	if uid == 0 {
		return SystemFile
	}
	return filepath.Join(configDir(), "coffer.toml")
}

// DefaultStateDir returns the user's default state directory.
func DefaultStateDir() string { return userStateDir() }

// SettingsFile returns the configuration file to use when no flag specifies one: $COFFER_CONFIG, or else [DefaultFile].
func SettingsFile() string { return cmp.Or(os.Getenv("COFFER_CONFIG"), DefaultFile()) }
