package setup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/history"
	"coffer/seal"
	"coffer/upstream"
)

// Look reads the public files at a target that need not be set up on this machine. If there are keys, one of them must
// open a repository. The errors are those of [keyring.Open].
func Look(ctx context.Context, t config.Target, keys ...seal.Key) (public keyring.Public, err error) {
	b, err := machine.OpenStorage(ctx, t)
	if err != nil {
		return public, err
	}
	defer b.Close()
	if public, err = keyring.Look(ctx, b); err == nil && len(keys) > 0 {
		_, _, err = keyring.Open(ctx, b, keys...)
	}
	if t.URL != "" { // coffer stores no card there, so the provider has made it
		public.Card = nil
	}
	return public, err
}

// Recovery sets up a new machine that continues existing backups. It has the key, but no settings yet.
type Recovery struct {
	Machines []*history.History // all machines with backups at the target, the last used first
	Lost     error              // after Replace: why a backup that a thief has deleted could not be brought back

	// Newer says that the key was replaced, so that a newer paper key may open more backups. It may be zero.
	Newer keyring.Newer
	// ChooseLater asks whether to use later, which has an older key than last.
	ChooseLater func(last, later *backup.Snapshot) (bool, error)
	// TrustOld returns an error unless the user trusts last. It has an older key, and no day of a theft protects it.
	TrustOld func(last *backup.Snapshot) error

	stolen   time.Time
	file     string
	settings *config.User
	keys     []seal.Key // the newest first
	target   seal.StoreID
	secrets  map[string]bool // names of the secret files that importSettings has written
}

// OpenRecovery opens the backups at the first target of the settings. It writes nothing to this machine. keys
// begins with the newest key. If stolen is not zero, the recovery ignores all backups that a target has received after
// this time.
func OpenRecovery(ctx context.Context, file string, settings *config.User, keys []seal.Key, stolen time.Time) (*Recovery, error) {
	whole, err := settings.Completed(filepath.Dir(file))
	if err != nil {
		return nil, err
	}
	t := &machine.Target{Target: whole.Targets[0]}
	r := &Recovery{stolen: stolen, file: file, settings: settings, secrets: make(map[string]bool)}
	repos, err := r.open(ctx, t.Target, keys)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}
	all, err := history.Gather(t, repos, func(r *backup.Repo) ([]*backup.Snapshot, error) { return r.Rewind(ctx, stolen) })
	switch { // if some backups can be read, the damaged ones do not matter
	case err != nil:
		return nil, err
	case len(all.Backups) == 0 && !stolen.IsZero():
		return nil, upstream.WithHint(fmt.Errorf("%s: %w that were stored by %s", t.Name, history.ErrNoBackups, human.When(stolen, time.Now())),
			"Check the time. If this is a copy of your backups, use the original: a copy has the time when it was made.")
	case len(all.Backups) == 0:
		return nil, fmt.Errorf("%s: %w", t.Name, history.ErrNoBackups)
	}
	r.Machines = all.Machines()
	return r, nil
}

// open opens the repositories that keys open at a target, the newest key first.
func (r *Recovery) open(ctx context.Context, t config.Target, keys []seal.Key) (all []*machine.Repository, err error) {
	b, err := machine.OpenStorage(ctx, t)
	if err != nil {
		return nil, err
	}
	if r.target, r.keys, err = keyring.Open(ctx, b, keys...); err == nil {
		r.Newer, err = keyring.FindNewer(ctx, b, keys[0].Repository(r.target))
	}
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	for age, key := range r.keys {
		keys := key.Repository(r.target)
		repo, err := backup.Open(backup.Config{Bucket: keyring.Repository(b, keys.Store()), Keys: keys})
		if err != nil {
			return nil, err
		}
		all = append(all, &machine.Repository{Repo: repo, Name: t.Name, ID: keys.Store(), Age: age})
	}
	return all, nil
}

// Replace lets this machine continue the backups of h, which is one of r.Machines. The settings come from the newest
// backup at any target that answers. It returns the targets whose access keys are not known. Until [Recovery.Finish],
// this machine is not set up, so an interrupted recovery can begin again.
func (r *Recovery) Replace(ctx context.Context, h *history.History) (m *machine.Machine, missing []config.Target, err error) {
	var used *backup.Snapshot    // its settings are in force
	var found []*history.History // at the targets of these settings
	asked, later, trusted := false, false, !r.stolen.IsZero()
	for mine := []*history.History{h}; ; {
		last, doubtful := history.Last(mine)
		if doubtful != nil && !asked {
			if later, err = r.ChooseLater(last, doubtful); err != nil {
				return nil, nil, err
			}
			asked = true
		}
		if later && doubtful != nil {
			last = doubtful
		}
		if used != nil && last.ID == used.ID {
			for _, at := range found {
				if i := slices.IndexFunc(at.Backups, func(s *backup.Snapshot) bool { return s.ID == last.ID }); later && i >= 0 {
					err = at.Target.Update(func(s *machine.State) { s.Using = at.Repo(at.Backups[i]).ID }) // so the restore does not doubt it
				}
			}
			return m, missing, errors.Join(err, r.takeOver(ctx, m, last, found), ctx.Err())
		}
		oldKey := func(h *history.History) bool { return h.Repo(last) != nil && h.Repo(last).Age > 0 }
		if !trusted && !later && slices.ContainsFunc(mine, oldKey) { // a thief may have deleted the backups with the new key
			if err := r.TrustOld(last); err != nil {
				return nil, nil, err
			}
			trusted = true
		}
		if m, missing, err = r.replace(ctx, h, last); err != nil { // newer settings may contain more folders and targets
			return nil, nil, err
		}
		used, found = last, nil
		for i, t := range m.Targets() {
			all, err := history.All(ctx, t, r.stolen)
			if err != nil && i == 0 {
				return nil, nil, err
			} else if err != nil {
				continue // the restore names the targets that do not answer
			}
			own := *all
			own.Backups = slices.DeleteFunc(slices.Clone(all.Backups), func(s *backup.Snapshot) bool { return !s.Continues(last) && !last.Continues(s) })
			found, mine = append(found, all), append([]*history.History{&own}, mine...)
		}
	}
}

// takeOver makes m continue the history of last. After a theft, it brings back those of the found backups that were
// deleted, and begins a new key.
func (r *Recovery) takeOver(ctx context.Context, m *machine.Machine, last *backup.Snapshot, found []*history.History) error {
	if err := snapshot.Continue(m.Settings.StateDir, last, r.stolen); err != nil || r.stolen.IsZero() {
		return err
	}
	for _, h := range found {
		for _, repo := range h.Repos {
			own := slices.DeleteFunc(h.Own(), func(s *backup.Snapshot) bool { return h.Repo(s) != repo })
			if len(own) == 0 {
				continue
			}
			if _, err := repo.Revive(ctx, own); err != nil {
				r.Lost = err
			}
		}
	}
	_, err := m.Ring.Next()
	return err
}

// replace opens this machine with the settings in last, a backup of h.
func (r *Recovery) replace(ctx context.Context, h *history.History, last *backup.Snapshot) (m *machine.Machine, missing []config.Target, err error) {
	settings, missing, err := r.importSettings(last.Settings)
	if err != nil {
		return nil, nil, err
	}
	// The old machine may have kept its state elsewhere. The service of this machine looks in these folders.
	settings.StateDir, settings.CacheDir, settings.Control = r.settings.StateDir, r.settings.CacheDir, r.settings.Control
	if len(settings.Folders) == 0 {
		settings.Folders = folders(h)
	}
	m, err = r.establish(ctx, settings)
	if err != nil {
		return nil, nil, fmt.Errorf("setting this machine up: %w", err)
	}
	r.settings = settings
	return m, missing, nil
}

// Finish writes the settings. Then this machine is set up.
func (r *Recovery) Finish() error { return config.WriteUser(r.file, r.settings) }

// establish prepares this machine for backups that exist. The first target must answer.
func (r *Recovery) establish(ctx context.Context, settings *config.User) (*machine.Machine, error) {
	m, err := prepare(r.file, settings)
	if err != nil {
		return nil, err
	}
	first := m.Targets()[0]
	p, err := keyring.LoadProfile(ctx, first.Bucket(), r.keys[0].Repository(r.target), m.Settings.Host)
	if err == nil {
		err = m.Ring.Begin(p, r.keys...)
	}
	if err != nil {
		return nil, err
	}
	for _, t := range m.Targets() { // an interrupted recovery may have had other targets with these names
		err = errors.Join(err, os.RemoveAll(t.StateDir()))
	}
	return m, errors.Join(err, first.Remember(r.target))
}

// folders derives the folders of the settings from the backups.
func folders(h *history.History) (all []config.Folder) {
	for _, s := range slices.Backward(h.Backups) {
		known := slices.ContainsFunc(all, func(f config.Folder) bool { return f.Path == s.Source })
		if known || !strings.HasPrefix(s.Source, "~") && !filepath.IsAbs(s.Source) {
			continue
		}
		folder, err := NewFolder(filepath.Join(h.Top(s), s.File()))
		if err != nil {
			folder = config.Folder{Path: s.Source} // the folder does not exist before the restore
		}
		all = append(all, folder)
	}
	return all
}

// OpenBackups opens the repositories that a key opens at a target that is not set up on this machine, the newest first.
func OpenBackups(ctx context.Context, t config.Target, key seal.Key) ([]*machine.Repository, error) {
	return new(Recovery).open(ctx, t, []seal.Key{key})
}

// importSettings converts the settings in a backup to settings for this machine, and writes the secret files.
// missing are the targets without access keys. They are not in u.
func (r *Recovery) importSettings(raw []byte) (u *config.User, missing []config.Target, err error) {
	file, found := r.file, r.settings.Targets[0]
	u = new(config.User)
	var saved machine.SavedSettings
	if len(raw) > 0 {
		if err := json.Unmarshal(raw, &saved); err != nil {
			return nil, nil, err
		}
		if u, err = config.ParseUser(saved.Settings); err != nil {
			return nil, nil, err
		}
		err = config.SaveComments(file, saved.Settings)
	}
	for name, secret := range saved.Secrets {
		path := filepath.Join(machine.SecretsFolder, filepath.Base(name))
		// Keep a secret that the user has typed or that the vault has returned, because it is newer than the backup.
		// Only a secret from another backup is replaced.
		if r.secrets[path] || !disk.Exists(filepath.Join(filepath.Dir(file), path)) {
			r.secrets[path] = true
			err = errors.Join(err, machine.SaveSecret(file, path, secret))
		}
	}
	same := slices.IndexFunc(u.Targets, func(t config.Target) bool { return saved.Stores[t.Name] == r.target.String() })
	if same < 0 { // the target was added after the backup
		same = slices.IndexFunc(u.Targets, func(t config.Target) bool {
			return t.URL == found.URL && t.Disk == found.Disk && t.Path == found.Path
		})
	}
	if same < 0 { // the folder may have another path on this machine
		same = slices.IndexFunc(u.Targets, func(t config.Target) bool { return t.URL == found.URL && t.Name == found.Name })
	}
	targets := []config.Target{found}
	for i, t := range u.Targets {
		switch {
		case i == same:
			targets[0].Name = t.Name
			was, _ := t.Location()
			if at, _ := found.Location(); at == was { // otherwise, it is a copy, and may not support these settings
				targets[0].Lock, targets[0].StorageClass = t.Lock, t.StorageClass
			}
		case t.AccessKeyFile != "" && !disk.Exists(filepath.Join(filepath.Dir(file), t.AccessKeyFile)):
			missing = append(missing, t)
		default:
			targets = append(targets, t)
		}
	}
	if g := &u.Gateway; g.Target == "" && len(u.Targets) > 0 && (g.Listen != "" || len(g.Keys) > 0) {
		g.Target = u.Targets[0].Name // the default, which the new order would change
	}
	u.Targets = targets
	return u, missing, err
}
