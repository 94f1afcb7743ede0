package machine

import (
	"context"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/backup/loss"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/config"
)

// newLossCache returns the cache for the detection of losses. A loss means that many files of a folder have gone or
// become unreadable. It is open until it is resolved or accepted. See backup/FORMAT.md.
func newLossCache(settings *config.User) *loss.Cache {
	if settings.CacheDir == "" {
		return new(loss.Cache)
	}
	return &loss.Cache{Dir: filepath.Join(settings.CacheDir, "losses")}
}

// LossCache returns what this machine remembers about the losses of its folders.
func (m *Machine) LossCache() *loss.Cache { return m.losses }

// lossOptions returns the options with which a backup of f to repo notices losses.
func (m *Machine) lossOptions(f config.Folder, repo *Repository, accept bool) loss.Options {
	return loss.Options{
		Cache:  m.losses,
		Accept: accept,
		Often:  !f.NoticesLosses(),
		OnDisk: m.eachFile,
		Repos: func() []*snapshot.Catalog {
			return slices.DeleteFunc(m.catalogs(), func(c *snapshot.Catalog) bool { return c == repo.Catalog })
		},
	}
}

// eachFile calls visit for the files of all folders on disks. With it, a backup tells lost files from files that have
// moved to another folder. Each folder has its own goroutine, so that a share that hangs hides no other folder.
func (m *Machine) eachFile(ctx context.Context, visit func(*tree.Entry)) {
	var all sync.WaitGroup
	for _, f := range m.Settings.Folders {
		if !f.OnDisk() {
			continue
		}
		o := m.BackupOptions(f)
		o.Targets = m.targetIDs()
		all.Go(func() {
			// No file has moved to a folder that cannot be read. Its own backup reports the error.
			_ = backup.EachFile(ctx, o, visit)
		})
	}
	all.Wait()
}

// catalogs returns the repositories of all keys at the targets that this machine has met. It makes no request.
func (m *Machine) catalogs() (all []*snapshot.Catalog) {
	for _, t := range m.targets {
		if t.State().ID == none {
			continue
		}
		repos, err := t.repositories(t.open)
		if err != nil {
			m.Log.Warn("the cached backups of a target cannot be read", zap.Error(err))
		}
		for _, r := range repos {
			all = append(all, r.Catalog)
		}
	}
	return all
}

// remembered returns this machine's snapshots at all targets, from the cache.
func (m *Machine) remembered(ctx context.Context) (all []*snapshot.Snapshot) {
	for _, c := range m.catalogs() {
		all = append(all, c.Past(c.Remembered(ctx))...)
	}
	return all
}

// history returns the ID that marks the backups of this machine.
func (m *Machine) history() string {
	memory := &snapshot.Memory{Dir: m.Settings.StateDir, Log: m.Log}
	return memory.History()
}

// Losses returns the open losses of the folders in the settings. It makes no request.
func (m *Machine) Losses(ctx context.Context) (open []loss.Notice) {
	history := m.history()
	remembered := sync.OnceValue(func() []*snapshot.Snapshot { return m.remembered(ctx) })
	for _, f := range m.Settings.Folders {
		if !f.OnDisk() {
			continue
		}
		n := m.losses.Notice(history, f.Name, func() []*snapshot.Snapshot {
			return slices.DeleteFunc(slices.Clone(remembered()), func(s *snapshot.Snapshot) bool {
				return s.Source != f.Name
			})
		})
		if n.Open() {
			open = append(open, n)
		}
	}
	return open
}

// Pins returns the pins that protect backups from the rules in [keep]. These are the pins of this machine at all
// targets, also at offline ones, and pins for the backups with files that have gone recently. It makes no request.
func (m *Machine) Pins(ctx context.Context) []snapshot.Pin {
	pins := snapshot.Pins(m.remembered(ctx))
	history := m.history()
	for _, f := range m.Settings.Folders {
		pins = append(pins, m.losses.Pins(history, f.Name, time.Now())...)
	}
	return pins
}

// Pinned returns the backups that must stay now, because a snapshot has pinned them after a loss. backups belong to one
// machine at one target, oldest first. The pins of this machine count, and so do those in backups, which may be from
// another machine.
func (m *Machine) Pinned(ctx context.Context, backups []*snapshot.Snapshot) map[*snapshot.Snapshot]bool {
	keep := Keep(m.Settings.Keep)
	return keep.Pinned(backups, append(snapshot.Pins(m.remembered(ctx)), snapshot.Pins(backups)...), time.Now())
}

// CountPinned returns how many of this machine's backups at the target a pin keeps. It makes no request.
func (t *Target) CountPinned(ctx context.Context) (int, error) {
	repos, err := t.Cached()
	if err != nil {
		return 0, err
	}

	var all []*snapshot.Snapshot
	for _, r := range repos {
		all = append(all, r.Own(r.Remembered(ctx))...)
	}
	slices.SortFunc(all, snapshot.OldestFirst)
	return len(t.Machine.Pinned(ctx, all)), nil
}
