package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"

	"coffer/internal/action"
	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/internal/flock"
	"coffer/internal/safepath"
)

// heading starts every configuration file that coffer writes.
const heading = `# The settings of coffer. "man coffer.toml" explains them. You may edit this file.` + "\n\n"

// Edit loads the configuration file, lets the change callback modify it, and writes it back, preserving comments,
// order and unchanged lines. The callback sees the configuration without defaults, except that folder names are
// filled in. If the result is invalid, the file is left untouched. Concurrent calls are serialized.
func Edit(file string, change func(*Settings)) error {
	unlock, err := flock.Lock(filepath.Join(filepath.Dir(file), ".coffer.lock"))
	if err != nil {
		return fmt.Errorf("editing configuration: %w", err)
	}
	defer unlock()

	d, err := read(file)
	if err != nil {
		return err
	}
	s, err := d.decode()
	if err != nil {
		return err
	}

	// Take the folder names from a completed copy, so that no defaults end up in the file.
	completed, err := d.complete(*s)
	if err != nil {
		return err
	}

	for i, f := range completed.Folders {
		s.Folders[i].Name = f.Name
	}
	change(s)

	// The S3 gateway's target can be removed only while the gateway is off, in which case the reference is cleared.
	s3 := completed.S3
	removesS3Target := completed.hasTarget(s3.Target) && !s.hasTarget(s3.Target) && !s.hasTarget(s.S3.Target)
	if removesS3Target {
		if s3.Listen != "" {
			return errhint.Do(fmt.Errorf("the S3 gateway stores its buckets at %q", s3.Target),
				"Turn it off first", action.DisableEndpoint)
		}
		s.S3.Target = ""
	}

	if _, err := s.Completed(d.dir); err != nil {
		return err
	}
	return WritePreserving(file, d.text, s)
}

// WritePreserving writes the settings s to file, preserving the comments and ordering of an earlier version of the file.
// The text argument holds that version and may be empty. Any settings in it that this version of coffer does not know
// are commented out.
func WritePreserving(file, text string, s *Settings) error {
	if text == "" {
		return Write(file, s)
	}

	text, err := patch(strings.TrimPrefix(text, byteOrderMark), s)
	if err != nil {
		return err
	}
	return writeFile(file, text)
}

// Write writes s to file, without empty values. It replaces an existing file.
func Write(file string, s *Settings) error {
	text, err := s.Encode()
	if err != nil {
		return err
	}
	return writeFile(file, heading+text)
}

// writeFile atomically replaces a configuration file, preserving its permissions and any symlink to it. A new file is
// readable only by its owner.
func writeFile(file, text string) error {
	file, mode, err := prepareFile(file)
	if err != nil {
		return fmt.Errorf("writing configuration: %w", err)
	}
	if err := durable.WriteFile(file, []byte(text), mode); err != nil {
		return fmt.Errorf("writing configuration: %w", err)
	}
	return nil
}

// prepareFile returns the resolved path and the mode with which to write file. If the file does not exist, it creates
// the parent directory.
func prepareFile(file string) (real string, mode fs.FileMode, err error) {
	info, err := os.Stat(file)
	if err != nil {
		return file, 0o600, safepath.MkdirAll(filepath.Dir(file), 0o700)
	}

	real, err = safepath.Resolve(file)
	return real, info.Mode().Perm(), err
}

// Encode returns s as TOML.
func (s *Settings) Encode() (string, error) {
	// The encoder would silently alter invalid UTF-8.
	if !utf8.ValidString(fmt.Sprint(*s)) {
		return "", errors.New("the settings cannot contain a path that is not valid UTF-8; " +
			"rename the file or folder, or add the folder that contains it")
	}
	text, err := toml.Marshal(s)
	return string(text), err
}

// Add appends the folders, targets and S3 gateway keys in the given settings to the configuration file.
func Add(file string, more *Settings) error {
	return Edit(file, func(s *Settings) {
		s.Folders = append(s.Folders, more.Folders...)
		s.Targets = append(s.Targets, more.Targets...)
		s.S3.Keys = append(s.S3.Keys, more.S3.Keys...)
	})
}

// Remove deletes a folder, target or access key from the settings in file, if it exists. array is "folder", "target"
// or "s3.key".
func Remove(file, array, name string) error {
	return Edit(file, func(s *Settings) {
		switch array {
		case "folder":
			s.removeFolder(name)
		case "target":
			s.Targets = slices.DeleteFunc(s.Targets, func(t Target) bool { return t.Name == name })
		default:
			s.S3.Keys = slices.DeleteFunc(s.S3.Keys, func(k S3Key) bool { return k.AccessKey == name })
		}
	})
}

// SetAccessKey saves t's AccessKeyFile and SecretKeyFile in the given configuration file, under the target named
// t.Name.
func SetAccessKey(file string, t Target) error {
	return Edit(file, func(s *Settings) {
		if i := slices.IndexFunc(s.Targets, func(old Target) bool { return old.Name == t.Name }); i >= 0 {
			s.Targets[i].AccessKeyFile = t.AccessKeyFile
			s.Targets[i].SecretKeyFile = t.SecretKeyFile
			s.Targets[i].IAM = false // a role would take precedence
		}
	})
}

// SetS3Listen sets the S3 gateway's listen address in the configuration file. If the gateway has no storage target
// yet, it is pinned to the first one, so that reordering the targets is harmless.
//
// An empty address turns the gateway off. This removes its settings and access keys, and stops backups of its buckets.
// The target name is kept, so that the objects can be found again later, and so are the size of the cache and the list
// of declined backups.
func SetS3Listen(file, listen string) error {
	return Edit(file, func(s *Settings) {
		if listen == "" {
			s.S3 = S3{Target: s.S3.Target, CacheSize: s.S3.CacheSize, NoBackup: s.S3.NoBackup}
			s.Folders = slices.DeleteFunc(s.Folders, func(f Folder) bool { return f.Bucket != "" })
			return
		}

		s.S3.Listen = listen
		if s.S3.Target == "" {
			s.S3.Target = s.Targets[0].Name
		}
	})
}
