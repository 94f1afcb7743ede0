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

	stolen   time.Time
	file     string
	settings *config.User
	key      seal.Key
	target   seal.StoreID
	secrets  map[string]bool // names of the secret files that importSettings has written
}

// OpenRecovery opens the backups at the first target of the settings. It writes nothing to this machine. If
// stolen is not zero, the recovery ignores all backups that a target has received after this time.
func OpenRecovery(ctx context.Context, file string, settings *config.User, key seal.Key, stolen time.Time) (*Recovery, error) {
	whole, err := settings.Completed(filepath.Dir(file))
	if err != nil {
		return nil, err
	}
	t := &Target{Target: whole.Targets[0]}
	repo, id, err := OpenBackups(ctx, t.Target, key)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}
	all, err := repo.Rewind(ctx, stolen)
	if len(all) == 0 && err == nil && !stolen.IsZero() {
		return nil, upstream.WithHint(fmt.Errorf("%s: %w that were stored by %s", t.Name, ErrNoBackups, human.When(stolen, time.Now())),
			"Check the time. If this is a copy of your backups, use the original: a copy has the time when it was made.")
	}
	if len(all) == 0 { // if some backups can be read, ignore the damaged ones
		return nil, cmp.Or(err, fmt.Errorf("%s: %w", t.Name, ErrNoBackups))
	}
	return &Recovery{Machines: t.machines(repo, all), stolen: stolen, file: file, settings: settings, key: key, target: id, secrets: make(map[string]bool)}, nil
}

// Replace lets this machine continue the backups of h, which is one of r.Machines. The settings come from the newest
// backup at any target that answers. It returns the targets whose access keys are not known. Until [Recovery.Finish],
// this machine is not set up, so an interrupted recovery can begin again.
func (r *Recovery) Replace(ctx context.Context, h *History) (m *Machine, missing []config.Target, err error) {
	for {
		if m, missing, err = r.replace(ctx, h); err != nil {
			return nil, nil, err
		}
		last := h.newest()
		found := make(map[*backup.Repo][]*backup.Snapshot)
		for i, t := range m.targets {
			repo, err := t.Open(ctx)
			if err != nil && i == 0 {
				return nil, nil, err
			} else if err != nil {
				continue // the restore names the targets that do not answer
			}
			found[repo], _ = repo.Rewind(ctx, r.stolen)
			for _, s := range found[repo] {
				if newest := h.newest(); backup.OldestFirst(s, newest) > 0 && s.Continues(newest) {
					h.Backups = append(h.Backups, s)
				}
			}
		}
		if h.newest() == last { // otherwise, the newer settings may contain more folders and targets
			return m, missing, errors.Join(r.takeOver(ctx, m, last, found), ctx.Err())
		}
	}
}

// takeOver makes m continue the history of last. After a theft, it brings back those of the found backups that were
// deleted.
func (r *Recovery) takeOver(ctx context.Context, m *Machine, last *backup.Snapshot, found map[*backup.Repo][]*backup.Snapshot) error {
	if err := backup.Continue(m.Settings.StateDir, last, r.stolen); err != nil || r.stolen.IsZero() {
		return err
	}
	for repo, all := range found {
		if _, err := repo.Revive(ctx, repo.Own(all)); err != nil {
			r.Lost = err
		}
	}
	return nil
}

// replace opens this machine with the settings of the newest backup of h.
func (r *Recovery) replace(ctx context.Context, h *History) (m *Machine, missing []config.Target, err error) {
	settings, missing, err := r.importSettings(h.newest().Settings)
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
	return establish(r.file, settings, []seal.Key{r.key}, func(t *Target) (p keyring.Profile, err error) {
		if err := os.RemoveAll(t.stateDir()); err != nil || t.Name != first { // an earlier, interrupted recovery may have had another target of this name
			return p, err
		}
		if p, err = keyring.LoadProfile(ctx, t.bucket, r.key.Repository(r.target), t.m.Settings.Host); err != nil {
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

// machines lists the machines that have backups here, the last used first. The backups of a machine include those
// of the machines that it replaced. A replaced machine is listed only if it has made new backups since.
func (t *Target) machines(repo *backup.Repo, all []*backup.Snapshot) (found []*History) {
	for _, last := range slices.Backward(all) {
		if slices.ContainsFunc(found, func(h *History) bool { return slices.Contains(h.Backups, last) }) {
			continue
		}
		h := &History{Target: t, Host: last.Host, Repo: repo}
		for _, s := range all {
			if s.Host == last.Host && last.Continues(s) {
				h.Backups = append(h.Backups, s)
			}
		}
		found = append(found, h)
	}
	slices.SortStableFunc(found, func(a, b *History) int { return b.newest().Time.Compare(a.newest().Time) })
	own := repo.Own(all)
	for _, h := range found {
		h.Name = h.Host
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

// OpenBackups opens the backups of a key at a target that is not set up on this machine. It also returns the id of the
// target.
func OpenBackups(ctx context.Context, t config.Target, key seal.Key) (_ *backup.Repo, id seal.StoreID, err error) {
	b, err := OpenStorage(ctx, t)
	if err != nil {
		return nil, id, err
	}
	if id, err = keyring.Find(ctx, b, key); err != nil {
		return nil, id, errors.Join(err, b.Close())
	}
	keys := key.Repository(id)
	repo, err := backup.Open(backup.Config{Bucket: keyring.Repository(b, keys.Store()), Keys: keys})
	return repo, id, err
}
