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

// Expand makes a path absolute. "~" is the home folder, and relative paths start at dir. Expand does not change
// "$CREDENTIALS_DIRECTORY/...". On Linux, it accepts a Windows path such as C:\Users, because a backup of another
// machine may contain it.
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
		// Otherwise, coffer would look for a folder with this name.
		return "", fmt.Errorf("%q: variables are not replaced: write ~/ or the whole path", path)
	}

	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	return filepath.Clean(path), nil
}

// systemDir contains the settings of the whole machine. Their state and cache are below /var.
const systemDir = "/etc/coffer"

// SystemFile is the settings file of the whole machine.
const SystemFile = systemDir + "/coffer.toml"

// UsualFile returns the settings file of the user who runs the program. For root, it is [SystemFile]. For others, it is
// $XDG_CONFIG_HOME/coffer/coffer.toml or ~/.config/coffer/coffer.toml, and on Windows %AppData%\coffer\coffer.toml.
func UsualFile() string { return usualFile(os.Geteuid()) }

func usualFile(uid int) string {
	if uid == 0 {
		return SystemFile
	}
	return filepath.Join(configDir(), "coffer.toml")
}

// UsualStateDir returns the state folder of a user whose settings name none.
func UsualStateDir() string { return userStateDir() }

// UserFile returns the settings file to use if no flag names one: $COFFER_CONFIG, or [UsualFile].
func UserFile() string { return cmp.Or(os.Getenv("COFFER_CONFIG"), UsualFile()) }
