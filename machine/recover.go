package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/open"
)

// OpenStorage opens the storage of a target that is not set up on this machine. The storage must exist.
func OpenStorage(ctx context.Context, t config.Target) (open.Storage, error) {
	c, err := open.FromConfig(t, nil)
	if err != nil {
		return nil, err
	}
	return open.Bucket(ctx, c)
}

// FindBackups describes the newest repository at a target that is not set up on this machine. If there are keys, one
// of them must open a repository. The errors are those of [keyring.Find].
func FindBackups(ctx context.Context, t config.Target, keys ...seal.Key) (keyring.Profile, error) {
	b, err := OpenStorage(ctx, t)
	if err != nil {
		return keyring.Profile{}, err
	}
	defer b.Close()
	all, err := keyring.List(ctx, b)
	if err == nil && len(keys) > 0 {
		_, err = keyring.Find(ctx, b, keys...)
	}
	if err != nil {
		return keyring.Profile{}, err
	}
	return all[0], nil
}

// Recovery sets up a new machine that continues existing backups. It has the key, but no settings yet.
type Recovery struct {
	Machines []*History // all machines with backups at the target, the last used first
	Lost     error      // after Replace: why a backup that a thief has deleted could not be brought back

	// Newer says that the key was replaced, so that a newer paper key may open more backups. It may be zero.
	Newer keyring.Newer
	// ChooseLater asks whether to use later, which has an older key than last.
	ChooseLater func(last, later *backup.Snapshot) (bool, error)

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
	t := &Target{Target: whole.Targets[0]}
	r := &Recovery{stolen: stolen, file: file, settings: settings, secrets: make(map[string]bool)}
	repos, err := r.open(ctx, t.Target, keys)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}
	all, err := t.gather(repos, func(r *backup.Repo) ([]*backup.Snapshot, error) { return r.Rewind(ctx, stolen) })
	switch { // if some backups can be read, the damaged ones do not matter
	case err != nil:
		return nil, err
	case len(all.Backups) == 0 && !stolen.IsZero():
		return nil, upstream.WithHint(fmt.Errorf("%s: %w that were stored by %s", t.Name, ErrNoBackups, human.When(stolen, time.Now())),
			"Check the time. If this is a copy of your backups, use the original: a copy has the time when it was made.")
	case len(all.Backups) == 0:
		return nil, fmt.Errorf("%s: %w", t.Name, ErrNoBackups)
	}
	r.Machines = all.machines()
	return r, nil
}

// open opens the repositories that keys open at a target, the newest key first.
func (r *Recovery) open(ctx context.Context, t config.Target, keys []seal.Key) (all []*Repository, err error) {
	b, err := OpenStorage(ctx, t)
	if err != nil {
		return nil, err
	}
	if r.target, err = keyring.Find(ctx, b, keys...); err == nil {
		r.keys, err = keyring.Reach(ctx, b, r.target, keys...)
	}
	if err == nil {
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
		all = append(all, &Repository{Repo: repo, Name: t.Name, id: keys.Store(), age: age})
	}
	return all, nil
}

// Replace lets this machine continue the backups of h, which is one of r.Machines. The settings come from the newest
// backup at any target that answers. It returns the targets whose access keys are not known. Until [Recovery.Finish],
// this machine is not set up, so an interrupted recovery can begin again.
func (r *Recovery) Replace(ctx context.Context, h *History) (m *Machine, missing []config.Target, err error) {
	var used *backup.Snapshot // its settings are in force
	var found []*History      // at the targets of these settings
	asked, later := false, false
	for mine := []*History{h}; ; {
		last, doubtful := lastOf(mine)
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
					err = at.Target.update(func(s *targetState) { s.Using = at.in[at.Backups[i]].id }) // so the restore does not doubt it
				}
			}
			return m, missing, errors.Join(err, r.takeOver(ctx, m, last, found), ctx.Err())
		}
		if m, missing, err = r.replace(ctx, h, last); err != nil { // newer settings may contain more folders and targets
			return nil, nil, err
		}
		used, found = last, nil
		for i, t := range m.targets {
			all, err := t.All(ctx, r.stolen)
			if err != nil && i == 0 {
				return nil, nil, err
			} else if err != nil {
				continue // the restore names the targets that do not answer
			}
			own := *all
			own.Backups = slices.DeleteFunc(slices.Clone(all.Backups), func(s *backup.Snapshot) bool { return !s.Continues(last) && !last.Continues(s) })
			found, mine = append(found, all), append([]*History{&own}, mine...)
		}
	}
}

// lastOf returns the last backup in all that is not doubtful, and the last doubtful one, if any.
func lastOf(all []*History) (last, doubtful *backup.Snapshot) {
	var copies []*History
	for _, h := range all {
		copies = append(copies, &History{Backups: slices.Clone(h.Backups), in: h.in})
	}
	always := func(_, _ string) bool { return true } // the backup of any folder contains the settings
	if aside := setAside(always, copies...); len(aside) > 0 {
		doubtful = aside[len(aside)-1]
	}
	var rest []*backup.Snapshot
	for _, h := range copies {
		rest = append(rest, h.Backups...)
	}
	return slices.MaxFunc(rest, backup.OldestFirst), doubtful
}

// takeOver makes m continue the history of last. After a theft, it brings back those of the found backups that were
// deleted, and begins a new key.
func (r *Recovery) takeOver(ctx context.Context, m *Machine, last *backup.Snapshot, found []*History) error {
	if err := backup.Continue(m.Settings.StateDir, last, r.stolen); err != nil || r.stolen.IsZero() {
		return err
	}
	for _, h := range found {
		for _, repo := range h.repos {
			own := slices.DeleteFunc(h.own(), func(s *backup.Snapshot) bool { return h.in[s] != repo })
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
func (r *Recovery) replace(ctx context.Context, h *History, last *backup.Snapshot) (m *Machine, missing []config.Target, err error) {
	settings, missing, err := r.importSettings(last.Settings)
	if err != nil {
		return nil, nil, err
	}
	// The old machine may have kept its state elsewhere. The service of this machine looks in these folders.
	settings.StateDir, settings.CacheDir, settings.Control = r.settings.StateDir, r.settings.CacheDir, r.settings.Control
	if len(settings.Folders) == 0 {
		settings.Folders = h.folders()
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
func (r *Recovery) establish(ctx context.Context, settings *config.User) (*Machine, error) {
	first := settings.Targets[0].Name
	return establish(r.file, settings, r.keys, func(t *Target) (p keyring.Profile, err error) {
		if err := os.RemoveAll(t.stateDir()); err != nil || t.Name != first { // an earlier, interrupted recovery may have had another target of this name
			return p, err
		}
		if p, err = keyring.LoadProfile(ctx, t.bucket, r.keys[0].Repository(r.target), t.m.Settings.Host); err != nil {
			return p, err
		}
		return p, t.remember(r.target)
	})
}

// folders derives the folders of the settings from the backups.
func (h *History) folders() (all []config.Folder) {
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

// machines lists the machines that have backups in h: those with the newest key first, and then the last used first.
// The backups of a machine include those of the machines that it replaced. A replaced machine is listed only if it has
// made new backups since.
func (h *History) machines() (found []*History) {
	all := h.Backups
	for _, last := range slices.Backward(all) {
		if slices.ContainsFunc(found, func(h *History) bool { return slices.Contains(h.Backups, last) }) {
			continue
		}
		h := &History{Target: h.Target, Host: last.Host, in: h.in}
		for _, s := range all {
			if s.Host == last.Host && last.Continues(s) {
				h.Backups = append(h.Backups, s)
			}
		}
		found = append(found, h)
	}
	age := func(x *History) int { // of its newest key, because a thief with an old key can invent a machine
		return h.in[slices.MinFunc(x.Backups, func(a, b *backup.Snapshot) int { return h.in[a].age - h.in[b].age })].age
	}
	slices.SortStableFunc(found, func(a, b *History) int { return cmp.Or(age(a)-age(b), b.newest().Time.Compare(a.newest().Time)) })
	own := h.own()
	for _, h := range found {
		h.Name, h.OldKey = h.Host, age(h) > 0
		if len(called(found, h.Host)) > 1 && !slices.Contains(own, h.newest()) {
			h.Name = h.longName()
		}
	}
	return found
}

// called returns the machines with a name. The name is a host name, or [History.Name] from any target.
func called(machines []*History, name string) []*History {
	return slices.DeleteFunc(slices.Clone(machines), func(h *History) bool { return name != h.Host && name != h.longName() })
}

// longName returns the host name, and the first digits of the machine's history.
func (h *History) longName() string { return h.Host + " " + h.newest().History[:8] }

func (h *History) newest() *backup.Snapshot { return h.Backups[len(h.Backups)-1] }

// Newest adds up the files and bytes in the newest backup of each folder. last is the time of the newest one.
func (h *History) Newest() (files, bytes int64, last time.Time) {
	seen := make(map[string]bool)
	for _, s := range slices.Backward(h.Backups) {
		if seen[s.Source] {
			continue
		}
		seen[s.Source] = true
		files, bytes = files+s.Stats.Files, bytes+s.Stats.Bytes
		if s.Time.After(last) {
			last = s.Time
		}
	}
	return files, bytes, last
}

// Sources lists what the machine has backed up, the last saved first.
func (h *History) Sources() (all []string) {
	for _, s := range slices.Backward(h.Backups) {
		if !slices.Contains(all, s.Source) {
			all = append(all, s.Source)
		}
	}
	return all
}

// OpenBackups opens the repositories that a key opens at a target that is not set up on this machine, the newest first.
func OpenBackups(ctx context.Context, t config.Target, key seal.Key) ([]*Repository, error) {
	return new(Recovery).open(ctx, t, []seal.Key{key})
}
