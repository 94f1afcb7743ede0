package machine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup"
	"coffer/internal/config"
	"coffer/internal/durable"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/open"
	"coffer/upstream/s3"
)

var (
	// ErrSetUp means that this computer has settings already.
	ErrSetUp = errors.New("this machine is set up already")
	// ErrCopy means that a target was made by copying the files of another one.
	ErrCopy = errors.New("this is a copy of the target")
	// ErrOthersBackups means that a target contains backups that the key does not open.
	ErrOthersBackups = errors.New("there are backups that another key opens")
)

// Create sets this computer up with a new key. It creates the targets of the settings. It writes the settings file
// last, so a computer with this file is set up completely.
func Create(ctx context.Context, file string, settings *config.User, key seal.Key, ways ...keyring.Method) (*Machine, error) {
	m, err := establish(file, settings, []seal.Key{key}, func(t *Target) (keyring.Profile, error) {
		id, err := t.create(ctx, key)
		return keyring.NewProfile(key.Repository(id), t.m.Settings.Host, time.Now(), ways...), err
	})
	if err != nil {
		return nil, err
	}
	for _, t := range m.targets {
		if err := t.SyncKey(ctx); err != nil {
			return nil, err
		}
	}
	return m, config.WriteUser(file, settings)
}

// establish prepares everything except the settings file. keys begins with the newest key. establish calls open for
// each target. open prepares the target, and returns its profile. The machine keeps the profile of the first target.
func establish(file string, settings *config.User, keys []seal.Key, open func(*Target) (keyring.Profile, error)) (*Machine, error) {
	if _, err := os.Lstat(file); err == nil {
		return nil, fmt.Errorf("%w: %s", ErrSetUp, file)
	}
	whole, err := settings.Completed(filepath.Dir(file))
	if err != nil {
		return nil, err
	}
	switch p, err := keyring.ReadProfile(whole.StateDir); {
	case errors.Is(err, keyring.ErrNoStore):
	case err != nil: // for example, the folder belongs to root, who has interrupted a recovery
		return nil, err
	case !slices.ContainsFunc(keys, p.Describes): // an interrupted setup would have left the same key
		return nil, upstream.WithHint(fmt.Errorf("%s contains another key", whole.StateDir), "If you do not need that key, rename the folder.")
	}
	m, err := New(file, whole, new(keyring.Ring), Options{})
	if err != nil {
		return nil, err
	}
	for i, t := range m.targets {
		p, err := open(t)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", t.Name, err)
		}
		if i > 0 {
			continue
		}
		if err := keyring.Save(whole.StateDir, p, keys...); err != nil {
			return nil, err
		}
		if m.Ring, err = keyring.Load(whole.StateDir); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// create creates the folder or bucket, and returns the id of the target. If there are backups that one of the keys
// opens, it keeps them.
func (t *Target) create(ctx context.Context, keys ...seal.Key) (id seal.StoreID, err error) {
	c, err := open.FromConfig(t.Target, t.m.limits)
	if err != nil {
		return id, err
	}
	c.Create = true
	b, err := open.Bucket(ctx, c)
	if err != nil {
		return id, err
	}
	defer b.Close()
	if id, err = findTarget(ctx, b, keys); errors.Is(err, keyring.ErrNoStore) {
		id = seal.NewStoreID()
		if err = keyring.SaveTarget(ctx, b, id, upstream.PutOptions{IfAbsent: true}); errors.Is(err, upstream.ErrExists) {
			if there, damaged := keyring.LoadTarget(ctx, b); damaged == nil { // another machine was faster
				id = there
			}
			err = nil
		}
	}
	if err != nil {
		return id, err
	}
	for _, other := range t.m.targets {
		if other.Name != t.Name && other.state().ID == id {
			return id, fmt.Errorf("%w %q", ErrCopy, other.Name)
		}
	}
	if t.state().ID != id { // a removed target may have had the same name
		if err := os.RemoveAll(t.stateDir()); err != nil {
			return id, err
		}
	}
	t.explain()
	return id, t.remember(id)
}

// AddTarget creates a target with the key of this machine, and adds it to the settings.
func (m *Machine) AddTarget(ctx context.Context, c config.Target) error {
	own, read := m.Ring.All()
	if len(own) == 0 {
		return keyring.ErrLocked
	}
	next := *m.Settings
	next.Targets = append(slices.Clone(m.Settings.Targets), c)
	whole, err := next.Completed(filepath.Dir(m.File))
	if err != nil {
		return err
	}
	t, err := m.newTarget(whole.Targets[len(whole.Targets)-1])
	if err != nil {
		return err
	}
	if err := m.apart(&t.Target); err != nil {
		return err
	}
	if _, err := t.create(ctx, slices.Concat(own, read)...); err != nil {
		return fmt.Errorf("%s: %w", c.Name, err)
	}
	if err := t.SyncKey(ctx); err != nil {
		return err
	}
	return config.Add(m.File, &config.User{Targets: []config.Target{c}})
}

// apart returns an error if c is inside an existing target, or contains one.
func (m *Machine) apart(c *config.Target) error {
	dir := c.Dir()
	for _, t := range m.targets {
		other := t.Dir()
		_, in := config.Within(other, dir)
		_, around := config.Within(dir, other)
		if c.URL != "" && c.URL == t.URL || dir != "" && other != "" && (in || around) {
			return fmt.Errorf("%s is already the target %q", (&Target{Target: *c}).Address(), t.Name)
		}
	}
	return nil
}

// UseAccessKeys tests an access key with the bucket t. If it works, UseAccessKeys saves it.
func UseAccessKeys(ctx context.Context, file string, t *config.Target, access, secret string) error {
	if err := testAccessKeys(ctx, *t, access, secret); err != nil {
		return err
	}
	return saveAccessKeys(file, t, access, secret)
}

// saveAccessKeys writes the access key of a bucket to files next to the settings in file. The service needs the files,
// because it does not see the environment variables of a terminal.
func saveAccessKeys(file string, t *config.Target, access, secret string) error {
	t.AccessKeyFile = filepath.Join(secretsFolder, t.Name+".access-key")
	t.SecretKeyFile = filepath.Join(secretsFolder, t.Name+".secret-key")
	return errors.Join(SaveSecret(file, t.AccessKeyFile, access), SaveSecret(file, t.SecretKeyFile, secret))
}

// SaveSecret writes a secret to path. A relative path begins at the folder of the settings in file.
func SaveSecret(file, path, secret string) error {
	path = filepath.Join(filepath.Dir(file), path)
	if err := durable.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return durable.WriteFile(path, []byte(strings.TrimSuffix(secret, "\n")+"\n"), 0o600)
}

// Off removes the key and the state of the targets from this machine. It renames the settings file, and returns the new
// name. The backups stay.
func (m *Machine) Off() (settings string, err error) {
	if err := keyring.Forget(m.Settings.StateDir); err != nil {
		return "", err
	}
	if err := errors.Join(os.RemoveAll(filepath.Join(m.Settings.StateDir, targetsFolder)), os.RemoveAll(filepath.Join(m.Settings.StateDir, backup.HistoryFile))); err != nil {
		return "", err
	}
	for _, k := range m.Settings.Gateway.Keys {
		if err := os.Remove(k.SecretFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	settings = m.File + ".off"
	for n := 2; exists(settings); n++ {
		settings = fmt.Sprintf("%s.off%d", m.File, n)
	}
	return settings, os.Rename(m.File, settings)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// testAccessKeys writes, reads and deletes an object in the bucket t. It creates the bucket if necessary.
func testAccessKeys(ctx context.Context, t config.Target, access, secret string) error {
	c, err := open.FromConfig(t, nil)
	if err != nil {
		return err
	}
	c.AccessKey, c.SecretKey, c.Create = access, s3.NewSecret(secret), true
	b, err := open.Bucket(ctx, c)
	if err != nil {
		return err
	}
	defer b.Close()
	_, err = testBucket(ctx, b)
	return err
}
