package machine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"coffer/backup/snapshot"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/open"
)

// ErrForeignBackups means that a target contains backups that the key does not open.
var ErrForeignBackups = errors.New("there are backups made with another key")

// Create initializes the target, creating its folder if necessary, and returns the target's ID, which it
// also saves in the local state. Existing backups are kept. The error is [ErrForeignBackups] if none of the keys
// decrypts those backups, and a [CopyError] if another target has the same ID.
func (t *Target) Create(ctx context.Context, keys ...seal.Key) (id seal.ID, err error) {
	if err := RefuseCloudFolder(t.Target); err != nil {
		return id, err
	}

	c, err := open.FromConfig(t.Target, t.Machine.limits)
	if err != nil {
		return id, err
	}
	c.Create = true
	b, err := open.Connect(ctx, c)
	if err != nil {
		return id, err
	}
	defer b.Close()

	id, err = findTarget(ctx, b, keys)
	if errors.Is(err, keyring.ErrNotSetUp) {
		if err := config.CheckNewAddress(t.URL); err != nil {
			return id, err
		}
		id = seal.NewID()
		err = keyring.SaveTarget(ctx, b, id, upstream.PutOptions{IfAbsent: true})
		if errors.Is(err, upstream.ErrExists) {
			// Another machine got there first, so adopt its ID if the file is readable.
			if existing, loadErr := keyring.LoadTarget(ctx, b); loadErr == nil {
				id = existing
			}
			err = nil
		}
	}
	if err != nil {
		return id, err
	}

	// Each target gets a random id, so two targets with one id are copies of each other.
	for _, other := range t.Machine.targets {
		if other.Name != t.Name && other.State().ID == id {
			return id, CopyError{Of: other.Name}
		}
	}

	// The state folder may be left from a removed target with the same name.
	if t.State().ID != id {
		if err := os.RemoveAll(t.StateDir()); err != nil {
			return id, err
		}
	}

	t.writeReadme(ctx)
	return id, t.SaveID(id)
}

// AddTarget initializes a target with this machine's key and adds it to the configuration. It refuses another address of an
// existing target, so a [CopyError] means that the two could not be shown to be the same storage.
func (m *Machine) AddTarget(ctx context.Context, c config.Target) error {
	t, err := m.plannedTarget(c)
	if err != nil {
		return err
	}

	if err := m.checkNoOverlap(&t.Target); err != nil {
		return err
	}
	_, err = t.Create(ctx, m.Ring.State().All()...)
	for _, other := range m.targets {
		// After a recovery, the ID of a target is unknown until it has been reached.
		mayBeSame := errors.Is(err, CopyError{Of: other.Name}) || (err == nil && other.State().ID == zeroID)
		if mayBeSame && other.Overlap(ctx, c) == Same {
			return other.SameStorageError()
		}
	}
	if err != nil {
		return fmt.Errorf("%s: %w", c.Name, err)
	}
	if err := t.BackupKeys().Sync(ctx); err != nil {
		return err
	}
	return config.Add(m.File, &config.Settings{Targets: []config.Target{c}})
}

// plannedTarget returns a Target for c, which has not been added to the configuration yet. It fills in defaults and
// makes paths absolute, as loading the configuration would.
func (m *Machine) plannedTarget(c config.Target) (*Target, error) {
	next := *m.Settings
	next.Targets = append(slices.Clone(m.Settings.Targets), c)
	resolved, err := next.Completed(filepath.Dir(m.File))
	if err != nil {
		return nil, err
	}
	return m.newTarget(resolved.Targets[len(resolved.Targets)-1])
}

// checkNoOverlap returns an error if the new target c has the same URL as an existing target, or if the folder of
// either one contains the folder of the other.
func (m *Machine) checkNoOverlap(c *config.Target) error {
	dir := c.Dir()
	for _, t := range m.targets {
		other := t.Dir()
		_, in := config.Within(other, dir)
		_, around := config.Within(dir, other)
		sameURL := c.URL != "" && c.URL == t.URL
		nested := dir != "" && other != "" && (in || around)
		if sameURL || nested {
			return errhint.Advise(fmt.Errorf("this is already the target %q", t.Name),
				advice.Say("Choose another one."))
		}
	}
	return nil
}

// S3KeysFile is the file in the state directory in which package s3keys records the S3 gateway's access keys.
const S3KeysFile = "s3-keys"

// TurnOff removes the key, the target state, the machine ID and the S3 gateway's secrets from this machine, and
// renames the configuration file with an ".off" suffix (numbered if necessary). It does not delete any backups, or
// any secret file outside [SecretsFolder].
func (m *Machine) TurnOff() error {
	if err := m.Ring.Forget(); err != nil {
		return err
	}
	if err := errors.Join(os.RemoveAll(filepath.Join(m.Settings.StateDir, targetsFolder)),
		os.RemoveAll(filepath.Join(m.Settings.StateDir, S3KeysFile)), snapshot.ForgetMachine(m.Settings.StateDir)); err != nil {
		return err
	}
	for _, k := range m.Settings.S3.Keys {
		if err := m.RemoveSecret(k.SecretFile); err != nil {
			return err
		}
	}

	settings := m.File + ".off"
	for n := 2; disk.Exists(settings); n++ {
		settings = fmt.Sprintf("%s.off%d", m.File, n)
	}
	return os.Rename(m.File, settings)
}

// RemoveSecret deletes the file at an absolute path if it is in [SecretsFolder]. Any other file belongs to the user.
func (m *Machine) RemoveSecret(path string) error {
	ours, err := filepath.Abs(filepath.Join(filepath.Dir(m.File), SecretsFolder))
	if err != nil || filepath.Dir(path) != ours {
		return err
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// UniqueName adds a number to the name of t if another target has the same name.
func (m *Machine) UniqueName(t *config.Target) {
	name := t.Name
	for n := 2; ; n++ {
		if _, err := m.Target(t.Name); err != nil {
			return
		}
		t.Name = fmt.Sprintf("%s %d", config.TargetName(name), n)
	}
}
