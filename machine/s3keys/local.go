package s3keys

import (
	"errors"
	"fmt"
	"path/filepath"
	"reflect"

	"coffer/internal/config"
	"coffer/internal/secret"
	"coffer/internal/statefile"
	"coffer/machine"
	"coffer/seal"
)

// MinSecret is the length of the shortest secret that the gateway accepts.
const MinSecret = 8

// ReadSecret returns the secret of an access key.
func ReadSecret(k config.S3Key) (string, error) {
	text, err := secret.Read(k.SecretFile)
	if err == nil && len(text) < MinSecret {
		err = fmt.Errorf("shorter than %d characters", MinSecret)
	}
	if err != nil {
		return "", fmt.Errorf("secret of access key %s: %w", k.AccessKey, err)
	}
	return text, nil
}

// SecretFile returns the file in which coffer keeps the secret of an access key, relative to the folder of the settings.
func SecretFile(id string) string { return filepath.Join(machine.SecretsFolder, "s3-key-"+id) }

// State is what a machine remembers about its access keys. It contains no secrets.
type State struct {
	Keys       List                  `json:"keys,omitempty"`
	Configured map[string]configured `json:"configured,omitempty"` // by ID: the keys that the settings had when they were last read
	StoredIn   seal.ID               `json:"stored_in,omitzero"`   // the repository that has Keys; zero after a change
}

// configured is an access key in the settings.
type configured struct {
	Digest Digest `json:"digest"`
	Permissions
}

// HasChanges reports whether the keys have changed since they were last stored on a target.
func (s State) HasChanges() bool { return len(s.Keys) > 0 && s.StoredIn == seal.ID{} }

func stateFile(stateDir string) statefile.File[State] {
	return statefile.JSON[State](filepath.Join(stateDir, machine.S3KeysFile))
}

// editor changes the state while it is locked.
type editor struct {
	*State
	file     string           // of the settings
	settings *config.Settings // nil if they cannot be read
	secrets  map[Digest]string

	withdrawn string // see [Withdraw]
}

// update records the changes in the settings and then calls change, all under the lock of the state. It reads the settings
// itself, because a copy that is only a moment old could lack a new key, which would then count as removed.
//
// Even after an error, it returns the best state that is available.
func update(file, stateDir string, change func(*editor) error) (result State, err error) {
	ran := false
	writeErr := stateFile(stateDir).Update(func(s *State) {
		ran = true
		before := s.Keys.withoutSecrets()
		s.Keys = s.Keys.withoutSecrets() // also allocates the map
		if s.Configured == nil {
			s.Configured = make(map[string]configured)
		}

		e := &editor{State: s, file: file, secrets: make(map[Digest]string)}
		e.observe()
		err = change(e)

		s.Keys = s.Keys.withoutSecrets()
		if !reflect.DeepEqual(before, s.Keys) {
			s.StoredIn = seal.ID{}
		}
		result = *s
	})
	if !ran {
		result, _ = stateFile(stateDir).Read() // writeErr is reported instead
	}
	if writeErr != nil {
		writeErr = fmt.Errorf("recording the access keys: %w", writeErr)
	}
	return result, errors.Join(err, writeErr)
}

// Observe records how the keys in the settings of m have changed. A key that has left them or has got another secret is revoked,
// and stays so if it comes back.
func Observe(m *machine.Machine) (State, error) {
	return update(m.File, m.Settings.StateDir, func(*editor) error { return nil })
}

// observe implements [Observe]. It draws no conclusions from settings or secrets that cannot be read, which others report.
func (e *editor) observe() {
	settings, err := config.Load(e.file)
	if err != nil {
		return
	}
	e.settings = settings

	present := make(map[string]bool)
	for _, k := range settings.S3.Keys {
		present[k.AccessKey] = true
		if text, err := ReadSecret(k); err == nil && settings.S3.Check() == nil {
			e.observeKey(k, text)
		}
	}
	for id, old := range e.Configured {
		if present[id] {
			continue
		}
		delete(e.Configured, id)
		if r := e.Keys[old.Digest]; !r.IsRevoked() {
			r.Revoked = after(r.Restored)
			r.Removed = settings.S3.Listen != "" && id != e.withdrawn
			e.Keys[old.Digest] = r
		}
	}
}

// observeKey records a key of the settings.
func (e *editor) observeKey(k config.S3Key, secret string) {
	now := configured{DigestOf(k.AccessKey, secret), Permissions{Rights: k.Rights}}
	now.Buckets = append(now.Buckets, k.Buckets...) // nil if it is empty, as after decoding
	old, existed := e.Configured[k.AccessKey]
	e.Configured[k.AccessKey] = now
	e.secrets[now.Digest] = secret
	if existed && old.Digest != now.Digest {
		e.Keys.revoke(old.Digest)
	}

	r, known := e.Keys[now.Digest]
	isEdited := !old.equal(now.Permissions) && !r.equal(now.Permissions)
	switch {
	case !known:
		e.Keys[now.Digest] = Record{ID: k.AccessKey, Permissions: now.Permissions, Changed: created}
	case isEdited:
		r.Permissions = now.Permissions
		r.Changed = after(r.Changed)
		e.Keys[now.Digest] = r
	}
}

// Inherit records that the settings in file have been recovered from a backup, so that their keys yield to those on the target.
// Of the earlier state, it keeps only the revocations.
func Inherit(file, stateDir string) error {
	return stateFile(stateDir).Update(func(s *State) {
		fresh := State{Keys: make(List), Configured: make(map[string]configured)}
		e := &editor{State: &fresh, file: file, secrets: make(map[Digest]string)}
		e.observe()
		for digest, r := range fresh.Keys {
			r.Changed = inherited
			fresh.Keys[digest] = r
		}

		fresh.Keys = fresh.Keys.Merged(s.Keys.revocations())
		*s = fresh
	})
}

// Remove revokes the keys with the given IDs, removes them from the settings, and deletes the secret files that coffer has created for
// them.
func Remove(m *machine.Machine, ids ...string) error {
	_, err := update(m.File, m.Settings.StateDir, func(e *editor) error { return e.removeKeys(m, ids) })
	return err
}

// Withdraw is like [Remove] for a key whose creation has failed, which therefore does not count for [List.WasRemoved]. If that key
// has turned the gateway on, the gateway is off again.
func Withdraw(m *machine.Machine, id string) error {
	_, err := update(m.File, m.Settings.StateDir, func(e *editor) error {
		e.withdrawn = id
		return e.removeKeys(m, []string{id})
	})
	return err
}

// ErrNotRevoked means that the settings have no revoked key of the name that [Restore] was given.
var ErrNotRevoked = errors.New("the access key is not revoked")

// Restore makes a revoked key valid again, after it has been put back into the settings.
func Restore(m *machine.Machine, id string) error {
	_, err := update(m.File, m.Settings.StateDir, func(e *editor) error {
		digest := e.Configured[id].Digest
		r := e.Keys[digest]
		if !r.IsRevoked() {
			return ErrNotRevoked
		}
		r.Restored = r.Revoked
		e.Keys[digest] = r
		return nil
	})
	return err
}
