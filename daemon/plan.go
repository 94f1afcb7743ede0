package daemon

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/daemon/internal/upkeep"
	"coffer/internal/config"
	"coffer/machine"
)

// plan is the work that a machine's configuration calls for.
type plan struct {
	folders []folderPlan
	targets []targetPlan
	stores  map[string]store // by the names of targets
	tasks   []upkeep.Task
}

// folderPlan describes a source: a directory, a file or the output of a command.
type folderPlan struct {
	config.Folder
	Input backup.Input
}

// targetPlan describes a target.
type targetPlan struct {
	Name    string // unique
	Kind    string // shown to the user: "USB disk", "folder", "bucket" or "server"
	Address string // path or URL; rclone's options in it may contain a password
	Disk    string // UUID of the file system; "": the target is not on an external disk
	Network bool   // backups wait while the battery is low or the network is metered

	// Primary, if set, marks this as the secondary entry of the named target, which makes the initial backups with a new
	// key during key rotation. Nobody waits for those backups, and the status shows them under the primary target.
	Primary string
}

// store is the interface of [targetStore], which lets tests substitute a slow or failing one.
type store interface {
	Open(context.Context) (*backup.Repo, error)
	Backup(context.Context, config.Folder, machine.BackupOptions) (*snapshot.Snapshot, report.Report, error)
	BackupWithNewKey(context.Context, config.Folder, machine.BackupOptions) (*snapshot.Snapshot, report.Report, error)
	Unprotected() int64
	Protect(context.Context)
	ListedIDs() []string
	LastComplete(context.Context, config.Folder) *snapshot.Snapshot
	Rotating() bool
	CheckPrograms() string
	Held() (held bool, last time.Time)
	Explain(error) error
}

// targetStore adapts a [machine.Target] to the store interface.
type targetStore struct{ *machine.Target }

func (s targetStore) Unprotected() int64          { return s.Parity().Unprotected() }
func (s targetStore) Protect(ctx context.Context) { s.Parity().Protect(ctx) }
func (s targetStore) CheckPrograms() string       { return s.RestorePrograms().Check() }
func (s targetStore) ListedIDs() []string         { return s.Repositories().ListedIDs() }
func (s targetStore) Rotating() bool              { return s.BackupKeys().Rotating() }
func (s targetStore) Held() (bool, time.Time)     { return s.DiskUse().Held() }

func (s targetStore) Open(ctx context.Context) (*backup.Repo, error) {
	return s.Repositories().Active(ctx)
}

// LastComplete returns this machine's latest complete snapshot of f, or nil if none is known.
func (s targetStore) LastComplete(ctx context.Context, f config.Folder) *snapshot.Snapshot {
	repo, err := s.Open(ctx)
	if err != nil {
		return nil
	}
	for _, saved := range slices.Backward(repo.CachedSnapshots(ctx)) {
		if saved.Source == f.Name && !saved.Incomplete && repo.HasOwnID(saved) {
			return saved
		}
	}
	return nil
}

// planFor returns the folders, targets and maintenance tasks configured on m. During a key rotation, it lists a target
// twice: the extra entry makes the first backups with the new key (see [targetPlan.Primary]).
func planFor(m *machine.Machine) plan {
	p := plan{stores: make(map[string]store), tasks: upkeep.Tasks(m)}
	for _, t := range m.Targets() {
		c := planOf(t)
		p.targets = append(p.targets, c)
		p.stores[c.Name] = targetStore{t}
		if t.BackupKeys().Rotating() {
			c.Name = machine.NewKeyName(t.Name)
			c.Primary = t.Name
			c.Address += " " + m.Ring.Profile().Repository.String() // so another key does not inherit the records
			p.targets, p.stores[c.Name] = append(p.targets, c), targetStore{t}
		}
	}
	for _, f := range m.Settings.Folders {
		p.folders = append(p.folders, folderPlan{f, m.BackupInput(f, logFilePath(os.Stderr)...)})
	}
	return p
}

func planOf(t *machine.Target) targetPlan {
	c := targetPlan{Name: t.Name, Kind: t.Kind(), Address: cmp.Or(t.URL, t.Path), Disk: t.Disk, Network: t.URL != ""}
	if c.Disk != "" {
		c.Kind = "USB disk"
	}
	return c
}

// logFilePath returns the path of an open log file as a one-element slice. It returns nil if the log is not a regular file,
// or on systems other than Linux. Backups exclude this path, because their own logging would otherwise trigger the next
// backup.
func logFilePath(log *os.File) []string {
	info, err := log.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	path, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", log.Fd()))
	if err != nil {
		return nil
	}
	return []string{path}
}
