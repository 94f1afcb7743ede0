package keyring

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"coffer/internal/durable"
	"coffer/internal/flock"
	"coffer/internal/human"
	"coffer/internal/secret"
	"coffer/seal"
	"coffer/upstream"
)

// Names of the files that contain keys and the profile. Keys are written as paper keys.
const (
	keyFile        = "backup.key" // in the state folder: the newest key, then older ones
	readFile       = "read.key"   // in the state folder: keys that are only for reading
	nextFile       = "next.key"   // in the state folder: a key that is not in use yet
	profileFile    = "key.json"   // in the state folder: describes the newest key
	credentialName = "coffer.key" // in $CREDENTIALS_DIRECTORY: like keyFile
)

// Load opens the ring of the machine whose state folder is dir. If it finds the key, the ring is
// unlocked. It looks for $CREDENTIALS_DIRECTORY/coffer.key, which systemd provides, then for
// DIR/backup.key. It returns [ErrNoStore] if the machine is not set up. A key file that other users can
// read is an error, and so is a key of another target.
func Load(dir string) (*Ring, error) {
	p, err := ReadProfile(dir)
	if err != nil {
		return nil, err
	}
	r := &Ring{dir: dir, profile: p}
	r.own, err = findKeys(dir, p)
	if err == nil {
		r.read, err = keysIn(filepath.Join(dir, readFile))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return r, nil
}

// findKeys returns the key that opens p, and the older ones. The error is [fs.ErrNotExist] if there is no key, and
// [seal.ErrKey] if no key opens p.
func findKeys(dir string, p Profile) ([]seal.Key, error) {
	files := []string{filepath.Join(dir, keyFile)}
	if c := os.Getenv("CREDENTIALS_DIRECTORY"); c != "" {
		files = append(files, filepath.Join(c, credentialName))
	}
	var err error = fs.ErrNotExist
	for _, file := range files {
		all, e := keysIn(file)
		if errors.Is(e, fs.ErrNotExist) {
			continue
		}
		if e == nil {
			all, e = p.find(all)
		}
		if e == nil {
			return all, nil
		}
		err = fmt.Errorf("%s: %w", file, e)
		if upstream.Hint(e) == "" && !errors.Is(e, ErrProfile) {
			err = upstream.WithHint(err, "Rename this file. Then get the key back: coffer recover")
		}
	}
	return nil, err
}

// find returns keys, from the one that p describes. An interrupted [Save] may have left a key before it. If p describes
// none of them, find returns the error of [Profile.Verify].
func (p Profile) find(keys []seal.Key) (_ []seal.Key, err error) {
	for i, key := range keys {
		if err = p.Verify(key.Keys(p.Store)); !errors.Is(err, seal.ErrKey) {
			return keys[i:], err
		}
	}
	return nil, err
}

// ReadProfile returns the profile in the state folder dir, or [ErrNoStore].
func ReadProfile(dir string) (Profile, error) {
	raw, err := readBounded(filepath.Join(dir, profileFile), maxProfile)
	if errors.Is(err, fs.ErrNotExist) {
		return Profile{}, fmt.Errorf("%s: %w", dir, ErrNoStore)
	}
	if err != nil {
		return Profile{}, err
	}
	p, err := parseProfile(raw)
	if err != nil {
		return p, fmt.Errorf("%s: %w", dir, err)
	}
	return p, nil
}

// keysIn reads the keys in a file.
func keysIn(path string) ([]seal.Key, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	// systemd chooses the mode of a credential, and protects its folder instead.
	if filepath.Base(path) != credentialName && secret.Exposed(info, 0o077) {
		return nil, upstream.WithHint(fmt.Errorf("mode %v lets others read the backup key", info.Mode().Perm()), "chmod 600 "+human.ShellWord(path))
	}
	raw, err := readBounded(path, maxPaper)
	if err != nil {
		return nil, err
	}
	return parsePapers(string(raw))
}

// FirstKey makes a backup key for a machine that is being set up. After an interrupted setup, it returns the same
// key, because a vault may know it already.
func FirstKey(dir string) (seal.Key, error) {
	all, err := keysIn(filepath.Join(dir, keyFile))
	if errors.Is(err, fs.ErrNotExist) {
		all = []seal.Key{seal.NewKey()}
		err = saveKeys(dir, keyFile, all)
	}
	if err != nil {
		return seal.Key{}, err
	}
	return all[0], nil
}

// save atomically replaces a file in the state folder dir. Only this user can read the file.
func save(dir, name string, content []byte) error {
	err := durable.MkdirAll(dir, 0o700)
	if err == nil {
		err = durable.WriteFile(filepath.Join(dir, name), content, 0o600)
	}
	if err != nil {
		return fmt.Errorf("saving %s: %w", name, err)
	}
	return nil
}

func saveKeys(dir, name string, all []seal.Key) error {
	var texts []string
	for _, key := range all {
		texts = append(texts, PaperText(key))
	}
	return save(dir, name, []byte(strings.Join(texts, "\n")))
}

// Save makes dir the state folder of a machine that has keys. p must describe the first, which is the newest. Save
// writes the profile last, and only then does the machine use the key.
func Save(dir string, p Profile, keys ...seal.Key) error {
	if _, err := p.find(keys[:1]); err != nil {
		return err
	}
	if err := saveKeys(dir, keyFile, keys); err != nil {
		return err
	}
	return save(dir, profileFile, encode(p))
}

// change calls fn while no other process changes the state folder. r is up to date before and afterwards.
func (r *Ring) change(fn func() error) error {
	unlock, err := flock.Lock(filepath.Join(r.dir, "keys.lock"))
	if err != nil {
		return err
	}
	defer unlock()
	if err := r.Reload(); err != nil {
		return err
	}
	return errors.Join(fn(), r.Reload())
}

// Merge merges p into the profile of this machine. p describes key. If key is no longer the newest, nothing changes.
func (r *Ring) Merge(key seal.Key, p Profile) error {
	merged := func() (Profile, bool) {
		old := r.Profile()
		next := old.Merge(p).signed(key.Keys(old.Store))
		return next, old.Describes(key) && next.MAC != old.MAC
	}
	if _, differs := merged(); !differs {
		return nil
	}
	return r.change(func() error {
		if next, differs := merged(); differs {
			return save(r.dir, profileFile, encode(next))
		}
		return nil
	})
}

// Forget deletes all files of this package in dir, the keys first. The description of the vault and a credential of
// systemd remain.
func Forget(dir string) error {
	for _, name := range []string{keyFile, readFile, nextFile, triedFile, profileFile} {
		if err := durable.Remove(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	if err := durable.SyncDir(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// readBounded reads a file. It fails if the file has more than limit bytes.
func readBounded(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(b)) > limit {
		return nil, fmt.Errorf("%s: more than %d bytes", path, limit)
	}
	return b, nil
}
