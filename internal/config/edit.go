package config

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"coffer/internal/durable"
	"coffer/internal/flock"
)

// Add appends the folders, targets, gateway keys and vault of u to the settings in file.
// The rest of the file stays as it is, with its comments. If the result would be invalid,
// the file does not change, and the error is that of [LoadUser].
func Add(file string, u *User) error {
	part := User{Targets: u.Targets, Folders: u.Folders, Gateway: Gateway{Keys: u.Gateway.Keys}, Vault: u.Vault}
	added, err := encode(&part)
	if err != nil {
		return fmt.Errorf("editing %s: %w", file, err)
	}
	if len(part.Gateway.Keys) > 0 { // the file may contain this header already, and [[gateway.key]] does not need it
		added = strings.Replace(added, "[gateway]\n", "", 1)
	}
	return edit(file, func(text string, _ *User) (string, error) {
		return strings.TrimRight(text, "\n") + "\n\n" + strings.TrimLeft(added, "\n"), nil
	})
}

// Remove deletes a folder, target or access key from the settings in file. array is "folder", "target" or
// "gateway.key". Comments above the deleted table stay.
func Remove(file, array, name string) error { return replace(file, array, name, "") }

// SetTarget replaces the settings of a target. Comments in its table are lost.
func SetTarget(file, name string, t Target) error {
	table, err := encode(&User{Targets: []Target{t}})
	if err != nil {
		return err
	}
	return replace(file, "target", name, strings.TrimSpace(table)+"\n\n")
}

// replace replaces the table of a folder, target or access key with the text by.
func replace(file, array, name, by string) error {
	return edit(file, func(text string, u *User) (string, error) {
		var index int
		switch array {
		case "folder":
			index = slices.IndexFunc(u.Folders, func(f Folder) bool { return f.Name == name })
		case "target":
			if by == "" && u.Gateway.Listen != "" && u.Gateway.Target == name {
				return "", fmt.Errorf("the S3 endpoint stores its buckets at %q; turn it off first: coffer s3 off", name)
			}
			index = slices.IndexFunc(u.Targets, func(t Target) bool { return t.Name == name })
		default:
			index = slices.IndexFunc(u.Gateway.Keys, func(k GatewayKey) bool { return k.AccessKey == name })
		}
		if index < 0 {
			return "", fmt.Errorf("editing %s: no %s is called %q", file, array, name)
		}
		return replaceTable(text, fmt.Sprintf("%s[%d]", array, index), by)
	})
}

// SetGateway sets the address of the S3 gateway. It also writes down its target, so that the order of the targets no
// longer matters. If listen is "", it removes all settings of the gateway, also the access keys.
func SetGateway(file, listen string) error {
	return edit(file, func(text string, u *User) (string, error) {
		if listen != "" {
			text, err := setKey(text, "gateway", "listen", strconv.Quote(listen))
			if err != nil || u.Gateway.Target == "" {
				return text, err
			}
			return setKey(text, "gateway", "target", strconv.Quote(u.Gateway.Target))
		}
		return removeTable(text, "gateway")
	})
}

// ChangeExclude replaces the exclude patterns of a folder in the settings with the result of change. It does not touch
// other lines. Concurrent calls wait for each other.
func ChangeExclude(file, folder string, change func(patterns []string) ([]string, error)) error {
	return edit(file, func(text string, u *User) (string, error) {
		index := slices.IndexFunc(u.Folders, func(f Folder) bool { return f.Name == folder })
		if index < 0 {
			return "", fmt.Errorf("editing %s: no folder is called %q", file, folder)
		}
		patterns, err := change(u.Folders[index].Exclude)
		if err != nil {
			return "", err
		}
		for _, p := range patterns {
			if strings.TrimSpace(p) == "" || strings.ContainsAny(p, "\n\r\x00") {
				return "", fmt.Errorf("%q is not a pattern", p)
			}
		}
		value := ""
		if len(patterns) > 0 {
			list, _ := toml.Marshal(map[string][]string{"x": patterns}) // never fails for this type
			value = strings.TrimSpace(strings.TrimPrefix(string(list), "x = "))
		}
		return setKey(text, fmt.Sprintf("folder[%d]", index), "exclude", value)
	})
}

// edit replaces the text of a settings file with the result of change, if the new settings are valid. u contains the
// old settings. No other process can edit the file meanwhile. Otherwise, one of two changes could be lost.
func edit(file string, change func(text string, u *User) (edited string, err error)) error {
	unlock, err := flock.Lock(filepath.Join(filepath.Dir(file), ".coffer.lock"))
	if err != nil {
		return fmt.Errorf("editing configuration: %w", err)
	}
	defer unlock()
	old, err := read(file)
	if err != nil {
		return err
	}
	u, err := LoadUser(file)
	if err != nil {
		return err
	}
	ends := bytes.Count(old, []byte("\r\n"))
	windows := ends > 0 && ends == bytes.Count(old, []byte("\n")) // all lines end with \r\n
	if windows {
		old = bytes.ReplaceAll(old, []byte("\r\n"), []byte("\n"))
	}
	text, err := change(string(old), u)
	if err != nil {
		return err
	}
	if windows {
		text = strings.ReplaceAll(text, "\n", "\r\n")
	}
	if toml.Unmarshal([]byte(text), new(map[string]any)) != nil { // the old text was valid, so a new header repeats a table in braces
		return errBraces
	}
	// The new file must be in the same folder, because relative paths start there.
	trial, err := os.CreateTemp(filepath.Dir(file), ".coffer.toml.trial*")
	if err != nil {
		return fmt.Errorf("editing configuration: %w", err)
	}
	_, err = trial.WriteString(text)
	if err = errors.Join(err, trial.Close()); err == nil {
		_, err = LoadUser(trial.Name())
	}
	var fault *Error
	if errors.As(err, &fault) {
		fault.File = file
	}
	if err := errors.Join(err, os.Remove(trial.Name())); err != nil {
		return err
	}
	target, err := filepath.EvalSymlinks(file) // keep a symlink, and replace the file that it names
	if err != nil {
		return fmt.Errorf("editing configuration: %w", err)
	}
	info, err := os.Stat(target)
	if err != nil {
		return fmt.Errorf("editing configuration: %w", err)
	}
	return durable.WriteFile(target, []byte(text), info.Mode().Perm())
}
