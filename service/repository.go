package service

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync/atomic"
	"time"

	"coffer/backup"
	"coffer/daemon"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/seal"
	"coffer/upstream"
)

// repository opens the targets for the daemon, the page and the gateway.
type repository struct {
	now  atomic.Pointer[machine.Machine]
	keys atomic.Value // the keyState that the daemon knows

	reload func() // makes the daemon read the settings again; set before it runs
}

func newRepository(m *machine.Machine) *repository {
	r := new(repository)
	r.now.Store(m)
	return r
}

// machine returns the machine with the current settings.
func (r *repository) machine() *machine.Machine { return r.now.Load() }

// use replaces the settings. All targets open again, because their settings may have changed.
func (r *repository) use(next *config.User) error {
	m, err := r.machine().With(next)
	if err == nil {
		r.now.Store(m)
	}
	return err
}

// Keys returns the keys of the gateway's target.
func (r *repository) Keys() (*seal.Keys, error) {
	t, err := r.machine().Gateway()
	if err != nil {
		return nil, err
	}
	return t.EndpointKeys()
}

// meetGateway asks the target of the S3 endpoint which key the endpoint uses, until the target answers.
func (r *repository) meetGateway(ctx context.Context) {
	t, err := r.machine().Gateway()
	if err != nil {
		return
	}
	first, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if _, err := t.MeetEndpoint(first); err == nil {
		return
	}
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Minute):
			}
			if _, err := t.MeetEndpoint(ctx); err == nil {
				return
			}
		}
	}()
}

// open implements [upkeep.Config.Open].
func (r *repository) open(ctx context.Context, target string) (all []*backup.Repo, err error) {
	t, err := r.machine().Target(target)
	if err != nil {
		return nil, err
	}
	repos, err := t.Writable(ctx)
	for _, repo := range repos {
		if all = append(all, repo.Repo); repo.InUse {
			all[0], all[len(all)-1] = repo.Repo, all[0]
		}
	}
	return all, explain(err, t)
}

// openToBackUp implements [daemon.Config.Open].
func (r *repository) openToBackUp(ctx context.Context, name string) (daemon.Repo, error) {
	m := r.machine()
	t, err := m.Target(name)
	if i := slices.IndexFunc(m.Targets(), func(t *machine.Target) bool { return machine.NewKeyName(t.Name) == name }); err != nil && i >= 0 {
		t = m.Targets()[i]
	} else if err != nil {
		return nil, err
	}
	_, err = t.Open(ctx)
	return targetRepo{t, r, t.Name != name}, explain(err, t)
}

// followKeys reloads the settings if the keys have changed, because a target may need a second entry, or no longer.
func (r *repository) followKeys() {
	if now := r.keyState(); r.keys.Swap(now) != now {
		r.reload()
	}
}

// keyState identifies the key in the state folder, and the targets that need a second entry.
func (r *repository) keyState() string {
	state := r.machine().Ring.Profile().Store.String()
	for _, t := range r.machine().Targets() {
		if t.NeedsNewBackups() {
			state += "\n" + t.Name
		}
	}
	return state
}

// problems implements [daemon.Config.Problems].
func (r *repository) problems() (all []daemon.Problem) {
	for _, t := range r.machine().Targets() {
		for _, f := range checkup.Deleted(t) {
			all = append(all, daemon.Problem{Kind: f.Check, Target: t.Name, Text: human.Sentence(f.Text), General: "somebody has deleted backups", Hint: f.Fix})
		}
	}
	for _, f := range slices.CompactFunc(checkup.Keys(r.machine()), func(a, b machine.Finding) bool { return a.Check == b.Check }) {
		p := daemon.Problem{ID: f.Check, Kind: "key", Minor: true, Text: human.Sentence(f.Text), General: "the key is not replaced everywhere",
			Hint: f.Fix, Cause: "key", After: keyTold}
		if f.Check == "newer key" { // a thief may have replaced it
			p.After = 0
		}
		if f.Check == "old sheets" || f.Check == "heirs" {
			p.Kind, p.General = "heirs", "the sheets for your family need attention"
		}
		if f.Check == "heirs" {
			p.After, p.Rarely = 0, 365*24*time.Hour
		}
		all = append(all, p)
	}
	return all
}

// keyTold is the time that a replacement of the key may take before the user gets a message.
const keyTold = 3 * 24 * time.Hour

// checkPrograms implements [daemon.Config.Inspect].
func (r *repository) checkPrograms(target string) string {
	t, err := r.machine().Target(target)
	if err != nil {
		return "" // it was removed from the settings
	}
	return t.CheckPrograms()
}

// targetRepo implements [daemon.Repo].
type targetRepo struct {
	*machine.Target
	repo   *repository
	newKey bool // this is the second entry of the target
}

// Backup saves a folder, the output of a command, or a bucket.
func (r targetRepo) Backup(ctx context.Context, f config.Folder, o backup.BackupOptions) (*backup.Snapshot, backup.Report, error) {
	f.Before, f.After = "", "" // the daemon runs these commands once for all targets
	save := r.Target.Backup
	if r.newKey {
		save = r.BackupWithNewKey
	}
	s, report, err := save(ctx, f, o)
	r.repo.followKeys() // now, before the daemon says that a disk can be unplugged
	return s, report, explain(err, r.Target)
}

// explain converts an error of a target to an error of package daemon, if possible with a hint for the user.
func explain(err error, t *machine.Target) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, upstream.ErrDenied):
		return upstream.WithHint(upstream.ErrDenied, "Enter a new one: coffer target edit "+human.ShellWord(t.Name))
	case errors.Is(err, upstream.ErrFull):
		return upstream.WithHint(err, "Free space there: coffer forget --now")
	case errors.Is(err, upstream.ErrUnavailable) && t.Disk != "":
		if _, missing := disk.Find(t.Disk); missing != nil {
			return disk.ErrAway
		}
	case t.Kind() == "folder" && (errors.Is(err, machine.ErrOtherTarget) || errors.Is(err, upstream.ErrUnavailable) && errors.Is(err, fs.ErrNotExist)):
		return upstream.Reword(disk.ErrAway, err.Error()) // another disk may be mounted at this path
	}
	return err
}
