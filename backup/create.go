package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/user"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/backup/scan"
	"coffer/backup/tree"
	"coffer/internal/flock"
	"coffer/upstream/retry"
)

// ErrBusy means that another process backs up the same source from this machine.
var ErrBusy = errors.New("another process backs up this folder now")

// Backup saves the paths as a new snapshot. When it returns without error, everything that the
// snapshot needs is at the target, and stays there until the snapshot is forgotten. The Report
// lists files that could not be read. After an ErrUnconfirmed, the snapshot is returned, too.
func (r *Repo) Backup(ctx context.Context, o BackupOptions) (*Snapshot, Report, error) {
	if err := o.fill(ctx); err != nil {
		return nil, Report{}, fmt.Errorf("backing up: %w", err)
	}
	began := time.Now()
	snap, rep, err := r.backup(retry.Long(ctx), &o)
	rep.Used, rep.Took = r.st.Used(), time.Since(began)
	if err != nil {
		err = fmt.Errorf("backing up %s: %w", o.Source, err)
	}
	return snap, rep, err
}

// fill checks the options and sets the defaults.
func (o *BackupOptions) fill(ctx context.Context) (err error) {
	if o.Source == "" {
		return errors.New("source has no name")
	}
	if o.Files == nil {
		o.Paths, err = scan.Absolute(ctx, o.Paths)
	} else if len(o.Paths) != 1 {
		err = errors.New("a source that is not in the file system must have exactly one path")
	}
	if err != nil {
		return err
	}
	if o.Host == "" {
		if o.Host, err = os.Hostname(); err != nil {
			return fmt.Errorf("finding the name of this host: %w", err)
		}
	}
	if o.User == "" {
		if u, err := user.Current(); err == nil {
			o.User = u.Username
		}
	}
	o.Tags = slices.Clone(o.Tags)
	for i := range o.Tags {
		o.Tags[i] = utf8(o.Tags[i])
	}
	slices.Sort(o.Tags)
	return nil
}

// key returns the name of this source's files in the cache folder.
func (o *BackupOptions) key() string {
	h := sha256.Sum256([]byte(strings.Join(append([]string{o.Source}, o.Paths...), "\x00")))
	return hex.EncodeToString(h[:16])
}

// run is a running Backup.
type run struct {
	*publishing
	o      *BackupOptions
	trees  string      // file with the directories of the last run; empty: none
	parent *Snapshot   // last snapshot of this source by this machine; nil: none
	prev   *tree.Entry // tree with which the source is compared

	checkpoints sync.Mutex // protects drafts
	drafts      publishing // for checkpoints
}

func (r *Repo) backup(ctx context.Context, o *BackupOptions) (*Snapshot, Report, error) {
	trees, unlock, err := r.lockSource(o.key())
	if err != nil {
		return nil, Report{}, err
	}
	defer unlock()
	p, err := r.begin(ctx)
	if err != nil {
		return nil, Report{}, err
	}
	p.start(o)
	x := &run{publishing: p, o: o, trees: trees, drafts: *p}
	x.drafts.losses = -1 // look up every chunk, because a checkpoint may contain directories that the scan has not read
	x.compareWith(ctx)
	for try := 1; ; try++ {
		s, rep, err := x.attempt(ctx)
		if !errors.Is(err, errOvertaken) || try == publications {
			return s, rep, err
		}
		r.log.Info("a prune removed data that this backup relied on; it is stored again", zap.String("source", o.Source))
	}
}

// attempt reads the source once and publishes the result.
func (x *run) attempt(ctx context.Context) (*Snapshot, Report, error) {
	res, err := scan.Run(ctx, x.r.st, x.scanOptions())
	if err != nil {
		res.Abort()
		return nil, res.Report, err
	}
	x.r.metrics.count(&res.Report)
	s, err := x.save(ctx, res)
	if err != nil && !errors.Is(err, errOvertaken) {
		res.Abort()
		return s, res.Report, err
	}
	x.prev = &res.Root // after a prune has removed data, the next attempt compares the source with this result
	if cerr := res.Commit(); cerr != nil {
		x.r.log.Warn("directories could not be cached: the next run fetches them", zap.Error(cerr))
	}
	return s, res.Report, err
}

func (x *run) scanOptions() scan.Options {
	o := x.o.chooses()
	o.ExcludeDir, o.Trees, o.Parent = x.r.st.CacheFile(), x.trees, x.prev
	o.Log, o.Progress = x.r.log, x.o.Progress
	o.Checkpoint, o.Every, o.Stop, o.Changed = x.checkpoint, x.o.Every, x.o.Stop, x.o.Changed
	return o
}

// lockSource keeps other processes from writing the same cache of directories, and returns
// its path. If the cache folder cannot be used, the run works without it.
func (r *Repo) lockSource(key string) (trees string, unlock func(), err error) {
	if r.st.CacheFile() == "" {
		return "", func() {}, nil
	}
	unlock, err = flock.TryLock(r.st.CacheFile("lock-" + key))
	if errors.Is(err, flock.ErrLocked) {
		return "", nil, ErrBusy
	}
	if err != nil {
		r.log.Warn("the cache folder cannot be used", zap.Error(err))
		return "", func() {}, nil
	}
	return r.st.CacheFile("trees", key), unlock, nil
}

// compareWith chooses the snapshot with which the source is compared: the newest one of this machine, complete or not.
// If the state folder was lost, this machine does not know its snapshots. Then compareWith takes the newest one of any
// machine with the same name, but only to recognise unchanged files. If the path was a file and is now a folder, or the
// reverse, the source counts as new.
func (x *run) compareWith(ctx context.Context) {
	same := func(s *Snapshot) bool { return s.Source == utf8(x.o.Source) && slices.Equal(s.Paths, x.o.Paths) }
	all := slices.SortedFunc(slices.Values(x.all), OldestFirst)
	var last *Snapshot
	for _, s := range x.r.Own(all) {
		if same(s) {
			last, x.parent = s, s
		}
	}
	for _, s := range all {
		if x.parent == nil && same(s) && s.Host == utf8(x.o.Host) {
			last = s
		}
	}
	file := x.o.Files == nil && len(x.o.Paths) == 1 && scan.IsFile(ctx, x.o.Paths[0])
	if last == nil || file != (last.File() != "") {
		x.parent = nil
		return
	}
	x.prev = &last.root
}

// save publishes the result of a scan. With SkipUnchanged, it returns the last snapshot instead if nothing changed.
func (x *run) save(ctx context.Context, res *scan.Result) (*Snapshot, error) {
	x.checkpoints.Lock() // an abandoned goroutine of the scan may still publish a checkpoint
	defer x.checkpoints.Unlock()
	o, parent := x.o, x.parent
	x.all = x.drafts.all // also contains the checkpoints of this run
	s := x.snapshot(res)
	if parent != nil && !o.AllowUnmounted && s.root.Count == 0 && parent.root.Count > 0 {
		return nil, fmt.Errorf("%s is empty and was not before: %w", o.Paths[0], ErrUnmounted)
	}
	if parent != nil && o.SkipUnchanged && !parent.Incomplete && sameTop(&parent.root, &s.root) {
		if whole, _, err := x.look(ctx, parent); err == nil && whole {
			return parent, nil
		}
	}
	if err := x.publish(ctx, s); err != nil {
		return s, err
	}
	x.outdate(s)
	return s, nil
}

// checkpoint publishes the progress of a run, so that a killed run loses little. The next run compares the source with
// the checkpoint.
func (x *run) checkpoint(ctx context.Context, res *scan.Result) error {
	x.checkpoints.Lock()
	defer x.checkpoints.Unlock()
	s := x.snapshot(res)
	s.Incomplete, s.beside = true, res.Beside
	if err := x.drafts.publish(ctx, s); err != nil {
		return err
	}
	x.outdate(s)
	return nil
}

func (x *run) snapshot(res *scan.Result) *Snapshot {
	o := x.o
	s := &Snapshot{Time: o.Time.Round(0), later: x.later, End: time.Now().UTC(), Host: o.Host, User: o.User, Source: o.Source, Paths: o.Paths,
		Tags: o.Tags, Program: "coffer", Stats: res.Report.Statistics, Partial: res.Partial, Settings: o.Settings,
		root: res.Root, itself: res.Itself, users: res.Users, groups: res.Groups, replaces: x.outdated()}
	if x.parent != nil {
		s.Parent = x.parent.ID
	}
	x.later++ // so that the next snapshot of this run is newer
	return s
}

// outdated returns the checkpoints that later snapshots of this machine have replaced. The next snapshot lists them, so
// that a prune removes them.
func (x *run) outdated() (names [][16]byte) {
	x.r.memory.view(func(m *machineState) { names = slices.Clone(m.Replaced) })
	return names
}

// outdate remembers that s replaces the earlier checkpoints of its source. They are needed until s is confirmed, so
// only the next snapshot can list them.
func (x *run) outdate(s *Snapshot) {
	_ = x.r.memory.with(func(m *machineState) {
		for _, c := range x.drafts.all {
			if c != s && c.Incomplete && c.Source == s.Source && slices.Equal(c.Paths, s.Paths) && slices.Contains(m.Wrote, c.version()) &&
				!slices.Contains(m.Replaced, [16]byte(c.name)) {
				m.Replaced = append(m.Replaced, c.name)
			}
		}
	})
}

// sameTop reports whether two directories are equal, except for their times. A change to an excluded file may have
// changed the times.
func sameTop(a, b *tree.Entry) bool {
	return a.Subtree == b.Subtree && a.Mode == b.Mode && a.UID == b.UID && a.GID == b.GID &&
		slices.EqualFunc(a.Xattrs, b.Xattrs, func(x, y tree.Xattr) bool { return x.Name == y.Name && bytes.Equal(x.Value, y.Value) })
}
