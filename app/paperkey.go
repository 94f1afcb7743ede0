package app

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"coffer/internal/config"
	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/safepath"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/sheet"
	"coffer/seal"
)

// now returns the current time as coffer records it: in UTC, truncated to seconds.
func now() time.Time { return time.Now().UTC().Truncate(time.Second) }

// writePaperKey saves the backup key and the list of targets to a printable text file. It records that the owner now
// has an up-to-date copy of both. An existing file is an error unless it holds the same key, as it may after an
// interrupted run.
func (a *App) writePaperKey(file string, settings *config.Settings, key seal.Key) error {
	file, err := PaperKeyPath(settings, file)
	if err != nil {
		return err
	}

	// Reading anything but a regular file could block forever or follow another user's link.
	if info, err := os.Lstat(file); err == nil && !(info.Mode().IsRegular() && a.hasPaperKey(file, key)) {
		return fmt.Errorf("writing the paper key: %s: %w", file, fs.ErrExist)
	}

	text := "# coffer paper key of " + settings.Host + ". It opens all backups.\n"
	for _, t := range settings.Targets {
		text += "# Backups: " + human.Line(sheet.Describe(t)) + "\n"
	}
	if err := durable.WriteFile(file, []byte(text+keyring.PaperText(key)), 0o600); err != nil {
		return fmt.Errorf("writing the paper key: %w", err)
	}
	return sheet.RecordKey(settings.StateDir, sheet.KeyPage(key, settings.Targets))
}

// PaperKeyPath checks that a paper key may be written to file, and returns the absolute path with symlinks in its
// directory resolved. It refuses a location that is backed up, because anyone with an older key could then read the
// new key from the backup.
func PaperKeyPath(settings *config.Settings, file string) (string, error) {
	// Resolve only the folder, because the file may not exist yet. The dot makes an empty folder the current one.
	dir, name := filepath.Split(file)
	dir, err := safepath.Resolve(dir + ".")

	// Do not use filepath.Abs: after a symlink, ".." is not the parent in the path.
	if err == nil && !filepath.IsAbs(dir) {
		var here string
		if here, err = filepath.EvalSymlinks(Absolute(".")); err == nil {
			dir = filepath.Join(here, dir)
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = errhint.Reword(err, "the folder "+filepath.Dir(file)+" does not exist")
	}
	if err != nil {
		return "", err
	}

	// Test the path both with and without its links resolved.
	real := filepath.Join(dir, name)
	folder := cmp.Or(machine.FolderContaining(settings, real), machine.FolderContaining(settings, Absolute(file)))
	if folder != "" {
		err := Usagef("the paper key must not be in a backup, and %s is in the backups of %s", file, folder)
		return "", errhint.With(err, "Choose a file in another place, for example on a USB stick.")
	}
	return real, nil
}

// hasPaperKey reports whether file contains key.
func (a *App) hasPaperKey(file string, key seal.Key) bool {
	written, err := a.readPaperKey(file)
	return err == nil && written.Equal(key)
}

func (a *App) readPaperKey(file string) (seal.Key, error) {
	text, err := a.ReadSecret(file)
	if err != nil {
		return seal.Key{}, fmt.Errorf("reading the paper key: %w", err)
	}
	return keyring.ParsePaper(text)
}

// ReadSecret reads a secret from the file at path, or from standard input if path is "-", and strips trailing
// newlines. It accepts UTF-8 and UTF-16 with a byte order mark, which Windows editors and PowerShell may write.
func (a *App) ReadSecret(path string) (string, error) {
	f := a.Stdin
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return "", err
		}
		defer file.Close()
		f = file
	}

	b, err := io.ReadAll(transform.NewReader(io.LimitReader(f, maxSecret), unicode.BOMOverride(transform.Nop)))
	if err != nil {
		return "", err
	}
	s := strings.TrimRight(string(b), "\r\n")
	if s == "" {
		return "", fmt.Errorf(`"%s" is empty`, path)
	}
	return s, nil
}

// maxSecret limits the bytes that [App.ReadSecret] reads.
const maxSecret = 64 << 10

// MayHoldKey reports whether a file containing the key may be written at path. Paths that would be backed up are not
// allowed.
func (a *App) MayHoldKey(path string) bool {
	// During a setup, there is no settings file yet.
	settings := a.plannedSettings
	if settings == nil {
		var err error
		if settings, err = config.Load(a.ConfigFile); err != nil {
			return false
		}
	}
	_, err := PaperKeyPath(settings, path)
	return err == nil
}
