package s3keys

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"

	"go.uber.org/zap"

	"coffer/machine"
	"coffer/seal"
	"coffer/upstream"
)

// maxStored is the maximum size of a sealed list in bytes, which is enough for about 80,000 keys.
const maxStored = 16 << 20

// Stored is the list of access keys on a target. Each write creates a new file and readers merge all files, so that neither a late
// request nor a second writer can undo a change.
type Stored struct {
	Keys List

	target     *machine.Target
	keys       *seal.Keys
	files      []string
	isComplete bool // a file has been read that lists all valid keys
}

func prefixOf(repository seal.ID) string { return "endpoint/" + repository.String() + ".keys." }

func listFiles(ctx context.Context, t *machine.Target, repository seal.ID) (names []string, err error) {
	err = t.Backend().List(ctx, prefixOf(repository), "", func(info upstream.Info) error {
		names = append(names, info.Name)
		return nil
	})
	return names, err
}

// Fetch reads the list of the gateway whose objects are encrypted with keys. It skips damaged files.
//
// If that backup key has been replaced, an attacker may have it, so only revocations are read and written.
func Fetch(ctx context.Context, t *machine.Target, keys *seal.Keys) (*Stored, error) {
	// A file that vanishes has been replaced, so the listing is repeated. A listing that lags may go on showing it, however.
	const attempts = 3
	for attempt := 1; ; attempt++ {
		s := &Stored{target: t, keys: keys}
		vanished, err := s.read(ctx)
		if err != nil {
			return nil, fmt.Errorf("reading the access keys: %w", err)
		}
		if vanished && attempt < attempts {
			continue
		}

		if s.hasOldKey() {
			s.Keys = s.Keys.revocations()
			s.isComplete = false
		}
		return s, nil
	}
}

func (s *Stored) hasOldKey() bool {
	return s.keys.RepositoryID() != s.target.BackupKeys().NewestRepository()
}

// read lists and merges the files, and reports whether one of them has vanished.
func (s *Stored) read(ctx context.Context) (vanished bool, err error) {
	if s.files, err = listFiles(ctx, s.target, s.keys.RepositoryID()); err != nil {
		return false, err
	}
	for _, name := range s.files {
		list, err := s.readFile(ctx, name)
		switch {
		case err == nil:
			s.Keys = s.Keys.Merged(list)
			s.isComplete = true
		case errors.Is(err, upstream.ErrNotExist):
			vanished = true
		case errors.Is(err, seal.ErrCorrupt), errors.Is(err, seal.ErrKey), errors.Is(err, upstream.ErrDamaged):
			s.target.Machine.Log.Warn("a list of access keys is damaged", zap.String("name", name), zap.Error(err))
		default:
			return false, err
		}
	}
	return vanished, nil
}

func (s *Stored) readFile(ctx context.Context, name string) (list List, err error) {
	body, _, err := s.target.Backend().Get(ctx, name, 0, maxStored)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	sealed, err := io.ReadAll(body)
	if err != nil {
		return nil, err
	}

	plain, err := s.keys.Open(name, sealed)
	if err != nil {
		return nil, err
	}
	if json.Unmarshal(plain, &list) != nil {
		return nil, seal.ErrCorrupt // the decoder's error may quote a secret
	}
	return list, nil
}

// Replace stores a list from [Merge] in place of the files that were fetched, and records in the state that the target has it.
func (s *Stored) Replace(ctx context.Context, list List) error {
	m := s.target.Machine
	if err := s.write(ctx, list); err != nil {
		return fmt.Errorf("storing the access keys: %w", err)
	}
	_, err := update(m.File, m.Settings.StateDir, func(e *editor) error {
		if reflect.DeepEqual(e.Keys, list.withoutSecrets()) {
			e.StoredIn = s.keys.RepositoryID()
		}
		return nil
	})
	return err
}

// write makes list the only one on the target.
func (s *Stored) write(ctx context.Context, list List) error {
	if s.hasOldKey() {
		list = list.revocations()
	}
	if len(list) == 0 {
		return nil
	}
	if len(s.files) == 1 && reflect.DeepEqual(list, s.Keys) {
		return nil
	}

	plain, err := json.Marshal(list)
	if err != nil {
		return err
	}
	name := prefixOf(s.keys.RepositoryID()) + seal.NewID().String()
	sealed := s.keys.Seal(name, plain)
	if len(sealed) > maxStored {
		return fmt.Errorf("%d keys: %w", len(list), seal.ErrTooLarge)
	}

	// A key must be revocable even on a full disk.
	backend := s.target.Backend()
	if _, err := backend.Put(ctx, name, bytes.NewReader(sealed), int64(len(sealed)), upstream.PutOptions{Reserve: true}); err != nil {
		return err
	}
	return upstream.DeleteAll(ctx, backend, s.files)
}

// Copy stores list for the gateway that will serve the objects encrypted with keys, in place of any earlier list there.
func Copy(ctx context.Context, t *machine.Target, keys *seal.Keys, list List) error {
	files, err := listFiles(ctx, t, keys.RepositoryID())
	if err == nil {
		err = (&Stored{target: t, keys: keys, files: files}).write(ctx, list)
	}
	if err != nil {
		return fmt.Errorf("copying the access keys: %w", err)
	}
	return nil
}

// Erase deletes the list of a repository whose objects are no longer in use.
func Erase(ctx context.Context, t *machine.Target, repository seal.ID) error {
	files, err := listFiles(ctx, t, repository)
	if err != nil {
		return err
	}
	return upstream.DeleteAll(ctx, t.Backend(), files)
}
