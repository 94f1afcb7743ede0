package machine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"coffer/backup"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/telemetry"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/open"
)

// Target is a disk, folder, bucket or server with backups. Its backups do not depend on other targets. It is safe for
// concurrent use.
type Target struct {
	config.Target

	m       *Machine
	bucket  open.Storage
	metrics telemetry.Lease

	opening sync.Mutex // held by Open, also during requests; lock it before mu

	mu      sync.Mutex       // never held during a request; protects the fields below
	profile *keyring.Profile // cached by knownProfile
	read    fs.FileInfo      // the file of profile
	keys    *seal.Keys       // cached by Keys
	repo    *backup.Repo
}

func (m *Machine) newTarget(c config.Target) (*Target, error) {
	t := &Target{Target: c, m: m}
	labels := prometheus.WrapRegistererWith(prometheus.Labels{"target": c.Name}, m.options.Metrics)
	t.metrics.Registerer = telemetry.Prefix(labels, "backup")
	u, err := open.FromConfig(c, m.limits)
	if err != nil {
		return nil, err
	}
	u.Log, u.Metrics = m.options.Log.Named("upstream"), telemetry.Prefix(labels, "store")
	t.bucket, err = open.Later(u)
	return t, err
}

// Bucket returns the storage of the target. While the disk of the target is not mounted, each call
// fails with [upstream.ErrUnavailable].
func (t *Target) Bucket() upstream.Bucket { return t.bucket }

// targetsFolder is in the state folder. It contains a folder for each target.
const targetsFolder = "targets"

// stateDir returns the folder for what this machine knows about the target.
func (t *Target) stateDir() string {
	return filepath.Join(t.m.Settings.StateDir, targetsFolder, t.Name)
}

// Profile returns the public description of the target. If this machine has a copy of it, Profile sends no request.
// [keyring.ErrNoStore] means that the target was never set up.
func (t *Target) Profile(ctx context.Context) (keyring.Profile, error) {
	if p := t.knownProfile(); p != nil {
		return *p, nil
	}
	p, err := keyring.LoadProfile(ctx, t.bucket)
	if err != nil {
		return p, fmt.Errorf("%s: %w", t.Name, err)
	}
	t.findState(p)
	if known := t.knownProfile(); known != nil { // another machine may have replaced the key since
		return *known, nil
	}
	return p, t.SaveProfile(p)
}

// knownProfile returns this machine's copy of the profile; nil if there is none. It reads the file again if it has
// changed, because another process may have replaced the key.
func (t *Target) knownProfile() *keyring.Profile {
	file, err := os.Stat(filepath.Join(t.stateDir(), keyring.ProfileName))
	if err != nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.profile == nil || !os.SameFile(file, t.read) || !file.ModTime().Equal(t.read.ModTime()) {
		p, err := keyring.ReadProfile(t.stateDir())
		if err != nil {
			return nil
		}
		t.profile, t.read = &p, file
	}
	return t.profile
}

// SaveProfile keeps a copy of the target's profile on this machine.
func (t *Target) SaveProfile(p keyring.Profile) error { return keyring.SaveProfile(t.stateDir(), p) }

// findState moves the state folder of the target here if the target had another name in the settings. Otherwise, this
// machine would not know which key the target had. now describes the target.
func (t *Target) findState(now keyring.Profile) {
	all := filepath.Join(t.m.Settings.StateDir, targetsFolder)
	dirs, _ := os.ReadDir(all) // before the first backup, there is none
	for _, d := range dirs {
		p, err := keyring.ReadProfile(filepath.Join(all, d.Name()))
		if _, unused := t.m.Target(d.Name()); err == nil && unused != nil && p.SameTarget(now) {
			_ = os.Rename(filepath.Join(all, d.Name()), t.stateDir()) // after an error, the profile is read from the target again
		}
	}
}

// Keys returns the keys of the target, which depend on its id. The error is [keyring.ErrLocked]
// while the key is locked.
func (t *Target) Keys() (*seal.Keys, error) {
	p := t.knownProfile()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.keys != nil && (p == nil || t.keys.Store() == p.Store) {
		return t.keys, nil
	}
	if t.m.Locked() {
		return nil, keyring.ErrLocked
	}
	if p == nil {
		return nil, fmt.Errorf("%s has not answered yet: %w", t.Name, upstream.ErrUnavailable)
	}
	keys, err := t.m.keysOf(*p)
	if errors.Is(err, seal.ErrKey) { // perhaps the target still has an old key, and the machine that replaced this key was lost
		err = upstream.WithHint(err, fmt.Sprintf("Stop using it: coffer target remove %s\nThen copy its backups with their paper key: coffer import PLACE --paper-key FILE", human.ShellWord(t.Name)))
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}
	t.keys = keys
	return keys, nil
}

// Open returns the repository of the target. It stays open until [Machine.Lock].
func (t *Target) Open(ctx context.Context) (*backup.Repo, error) {
	if t.m.Locked() {
		return nil, keyring.ErrLocked
	}
	t.opening.Lock()
	defer t.opening.Unlock()
	if err := t.identify(ctx); err != nil {
		return nil, err
	}
	p, err := t.Profile(ctx)
	if err != nil {
		return nil, err
	}
	keys, err := t.Keys()
	if err != nil {
		return nil, err
	}
	if keys.Store() != p.Store {
		return nil, fmt.Errorf("%s has just got a new key: %w", t.Name, upstream.ErrUnavailable)
	}
	if repo := t.opened(); repo != nil && repo.Store() == p.Store {
		return repo, nil
	}
	t.metrics.End()
	c := t.config(p, keys)
	c.Metrics = &t.metrics
	repo, err := backup.Open(c)
	if err != nil {
		t.metrics.End() // remove the metrics that Open registered before the error
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.keys != keys { // the key was locked meanwhile
		return nil, keyring.ErrLocked
	}
	t.repo = repo
	return repo, nil
}

func (t *Target) config(p keyring.Profile, keys *seal.Keys) backup.Config {
	return backup.Config{Bucket: t.bucket, Folder: p.Folder(), Keys: keys, CacheDir: t.cacheDir(p.Store), StateDir: t.m.Settings.StateDir,
		Log: t.m.options.Log.Named("backup")}
}

// openRepository opens the repository that p describes. While the key is being replaced, a target has two repositories.
func (t *Target) openRepository(p keyring.Profile) (*backup.Repo, error) {
	keys, err := t.m.keysOf(p)
	if err != nil {
		return nil, err
	}
	return backup.Open(t.config(p, keys))
}

// ErrOtherTarget means that a different target is now at the address of a target.
var ErrOtherTarget = errors.New("this folder or bucket contains another target")

// identify returns an error if a different target is now at the address. Backups there would be encrypted for the old
// target, and a new machine could not open them.
func (t *Target) identify(ctx context.Context) error {
	p, err := t.Profile(ctx)
	if err != nil {
		return err
	}
	now, err := t.currentProfile(ctx)
	switch {
	case errors.Is(err, upstream.ErrUnavailable):
		return fmt.Errorf("%s: %w", t.Name, err)
	case err == nil && now.Store != p.Store:
		err = t.follow(now)
		if err != nil {
			return fmt.Errorf("%s: %w", t.Name, err)
		}
	}
	return nil // a damaged profile must not stop backups
}

// explainMissing returns a clearer error than err if the folder of the target does not exist. err is the result of a
// request.
func (t *Target) explainMissing(err error) error {
	if t.Kind() != "folder" {
		return err
	}
	_, gone := os.Lstat(t.Path) // err may be another error if the folder was deleted while it was open
	if errors.Is(gone, fs.ErrNotExist) || errors.Is(err, upstream.ErrUnavailable) && errors.Is(err, fs.ErrNotExist) {
		gone = errors.Join(upstream.ErrUnavailable, fs.ErrNotExist)
		return upstream.WithHint(upstream.Reword(gone, t.Path+" is not there"), human.MissingFolder(t.Name, t.Path))
	}
	return err
}

func (t *Target) cacheDir(id seal.StoreID) string {
	if t.m.Settings.CacheDir == "" {
		return ""
	}
	return filepath.Join(t.m.Settings.CacheDir, id.String())
}

func (t *Target) opened() *backup.Repo {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.repo
}

// forget closes the repository and removes its keys from memory.
func (t *Target) forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.repo, t.keys = nil, nil
}

// Kind returns "disk", "folder", "bucket" or "server".
func (t *Target) Kind() string {
	switch at, _ := t.Location(); {
	case t.Disk != "":
		return "disk"
	case at.Kind == config.KindFolder:
		return "folder"
	case at.Kind == config.KindS3:
		return "bucket"
	}
	return "server"
}

// Address returns the path or URL of the target. It contains no secret.
func (t *Target) Address() string {
	if t.URL != "" {
		return t.URL
	}
	return t.Path
}
