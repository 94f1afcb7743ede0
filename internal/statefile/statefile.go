// Package statefile reads and writes the small files in which a machine remembers things between runs.
//
// All of them follow one policy: a file that is missing or damaged counts as empty, and the next change replaces it. A
// file must therefore hold nothing whose loss would go unnoticed and cost more than time. Keys, the vault's ledger and
// the S3 gateway's index have stricter rules, and do not use this package.
package statefile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"coffer/internal/durable"
	"coffer/internal/flock"
)

// ErrDamaged means that a file could be read, but not decoded.
var ErrDamaged = errors.New("is damaged")

// File is a file that holds one value of type T. Several processes may use it at once. Only its owner can read it.
type File[T any] struct {
	Path      string
	Marshal   func(any) ([]byte, error)
	Unmarshal func([]byte, any) error
}

// JSON returns the file at path, encoded as JSON.
func JSON[T any](path string) File[T] {
	return File[T]{Path: path, Marshal: json.Marshal, Unmarshal: json.Unmarshal}
}

// Read returns the value in the file. It returns the zero value if there is no file, and with every error.
func (f File[T]) Read() (T, error) {
	value, _, err := f.read()
	return value, err
}

// read is like Read, but also returns the encoding of the value if it comes from the file.
func (f File[T]) read() (value T, raw []byte, err error) {
	var zero T
	raw, err = os.ReadFile(f.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return zero, nil, nil
	}
	if err != nil {
		return zero, nil, err
	}
	if err := f.Unmarshal(raw, &value); err != nil {
		return zero, nil, fmt.Errorf("%s %w: %w", f.Path, ErrDamaged, err)
	}
	return value, raw, nil
}

// Update lets change modify the value while no other update can run, and durably stores the result if it differs. It
// creates the folder if necessary.
//
// If the file cannot be locked or read, Update fails without calling change, because the file may be intact.
func (f File[T]) Update(change func(*T)) error {
	if err := durable.MkdirAll(filepath.Dir(f.Path), 0o700); err != nil {
		return err
	}
	unlock, err := flock.Lock(f.Path + ".lock")
	if err != nil {
		return err
	}
	defer unlock()

	value, before, err := f.read()
	if err != nil && !errors.Is(err, ErrDamaged) {
		return err
	}
	if before == nil {
		if before, err = f.encode(value); err != nil {
			return err
		}
	}

	change(&value)
	after, err := f.encode(value)
	if err != nil || bytes.Equal(before, after) {
		return err
	}
	return durable.WriteFile(f.Path, after, 0o600)
}

// Write durably replaces the value. The folder must exist. Write takes no lock, so it must not be used while an Update
// may be running.
func (f File[T]) Write(value T) error {
	raw, err := f.encode(value)
	if err != nil {
		return err
	}
	return durable.WriteFile(f.Path, raw, 0o600)
}

func (f File[T]) encode(value T) ([]byte, error) {
	raw, err := f.Marshal(&value)
	if err != nil {
		return nil, fmt.Errorf("encoding %s: %w", f.Path, err)
	}
	return raw, nil
}
