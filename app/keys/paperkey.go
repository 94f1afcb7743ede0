package keys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"coffer/app/op"
	"coffer/internal/ask"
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

// PaperMethod returns the unlock method for a paper key that the user has got just now.
func PaperMethod() keyring.Method { return keyring.Method{Kind: keyring.MethodPaper, Since: now()} }

// writePaperKey saves the backup key and the list of targets to a printable text file. It records that the owner now
// has an up-to-date copy of both. An existing file is an error unless it holds the same key, as it may after an
// interrupted run.
func writePaperKey(s *op.Session, file string, settings *config.Settings, key seal.Key) error {
	file, err := PaperKeyPath(settings, file)
	if err != nil {
		return err
	}

	// Reading anything but a regular file could block forever or follow another user's link.
	if info, err := os.Lstat(file); err == nil && !(info.Mode().IsRegular() && hasPaperKey(s, file, key)) {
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

// choiceFile is the setup's alternative to a recovery sheet on paper.
var choiceFile = ask.Choice{Value: "file", Name: "Save it in a file", Detail: "For example on a USB stick", Icon: "folder", Rare: true}

// issueFirstKeyPage is like [issueKeyPage], but also offers to save the key in a file.
func issueFirstKeyPage(
	ctx context.Context, s *op.Session, settings *config.Settings, key seal.Key, why string, other ...ask.Choice,
) (chosen string, err error) {
	// The step lets Back lead from the folder to the choices.
	err = ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) (err error) {
		chosen, err = issueKeyPage(ctx, s, settings, key, why, append([]ask.Choice{choiceFile}, other...)...)
		if err != nil || chosen != choiceFile.Value {
			return err
		}
		chosen = ""
		return askKeyFile(ctx, s, settings, key)
	}})
	return chosen, err
}

// askKeyFile asks for a folder until the paper key has been written to a new file in it.
func askKeyFile(ctx context.Context, s *op.Session, settings *config.Settings, key seal.Key) error {
	// The number of the sheet keeps the keys of several machines apart.
	name := "coffer-key-" + sheet.KeyPage(key, settings.Targets).Number() + ".txt"

	var file string
	_, err := s.Ask(ctx, ask.Question{
		Title:       "Where should the key be saved?",
		Text:        "Choose a folder that is not backed up and is not on your backup disk, such as a USB stick.",
		Fields:      []ask.Field{{Label: "Folder", Kind: ask.Folder, Check: op.Required}},
		Button:      "Save the key there",
		AccessEvent: "The key was saved in a file",
		Check: func(answer ask.Answer) error {
			file = filepath.Join(op.Absolute(answer[0]), name)
			return writePaperKey(s, file, settings, key)
		},
	})
	if err != nil {
		return err
	}
	s.Warn("%s opens all your backups. Keep it in a safe place, away from this computer.", config.FolderName(file))
	return nil
}

// targetHolding returns the name of the target whose folder, external disk or network share contains path, or "". path
// must be absolute and free of symlinks. Shares are not accessed, because they may hang.
func targetHolding(settings *config.Settings, path string) string {
	ownShare, _ := config.ShareOf(path)
	for _, t := range settings.Targets {
		if t.Disk != "" {
			t.Path = "."
		}
		if t.Dir() == "" {
			continue
		}

		if share, _ := config.ShareOf(t.Dir()); share.Path != "" {
			if share == ownShare {
				return t.Name
			}
			continue
		}

		// A folder that does not exist yet cannot contain anything.
		dir, err := filepath.EvalSymlinks(t.Dir())
		if _, inside := config.Within(dir, path); err == nil && inside {
			return t.Name
		}
	}
	return ""
}

const elsewhereHint = "Choose a file in another place, for example on a USB stick."

// PaperKeyPath checks that a paper key may be written to file, and returns the absolute path with symlinks in its
// directory resolved. It refuses a location that is backed up, because anyone with an older key could then read the
// new key from the backup, and a location on a target, where the key would lie next to the backups that it opens.
func PaperKeyPath(settings *config.Settings, file string) (string, error) {
	// Resolve only the folder, because the file may not exist yet. The dot makes an empty folder the current one.
	dir, name := filepath.Split(file)
	dir, err := safepath.Resolve(dir + ".")

	// Do not use filepath.Abs: after a symlink, ".." is not the parent in the path.
	if err == nil && !filepath.IsAbs(dir) {
		var here string
		if here, err = filepath.EvalSymlinks(op.Absolute(".")); err == nil {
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
	folder := cmp.Or(machine.FolderContaining(settings, real), machine.FolderContaining(settings, op.Absolute(file)))
	if folder != "" {
		err := op.Usagef("the paper key must not be in a backup, and %s is in the backups of %s", file, folder)
		return "", errhint.With(err, elsewhereHint)
	}
	if target := targetHolding(settings, real); target != "" {
		err := op.Usagef("the paper key must not be on %q, because anyone who gets at it could then read your backups", target)
		return "", errhint.With(err, elsewhereHint)
	}
	return real, nil
}

// hasPaperKey reports whether file contains key.
func hasPaperKey(s *op.Session, file string, key seal.Key) bool {
	written, err := ReadPaperKey(s, file)
	return err == nil && written.Equal(key)
}

// ReadPaperKey reads a paper key from file, where "-" is standard input.
func ReadPaperKey(s *op.Session, file string) (seal.Key, error) {
	text, err := s.ReadSecret(file)
	if err != nil {
		return seal.Key{}, fmt.Errorf("reading the paper key: %w", err)
	}
	return keyring.ParsePaper(text)
}

// outsideBackups returns an [ask.Question.MayHoldPaper] that refuses the paths which [PaperKeyPath] refuses.
func outsideBackups(settings *config.Settings) func(path string) bool {
	return func(path string) bool {
		_, err := PaperKeyPath(settings, path)
		return err == nil
	}
}
