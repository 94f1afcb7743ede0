package room

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/config"
	"coffer/internal/subpath"
	"coffer/machine"
	"coffer/machine/catalog"
)

// Deletion is what a command is about to remove from a target.
type Deletion struct {
	Snapshots []*snapshot.Snapshot
	Path      string // an absolute path to remove from all snapshots of this machine; may be empty
}

// Loss lists the regular files whose content a target can no longer restore after a [Deletion], under any name.
type Loss struct {
	Gone      Files `json:"gone"`      // files that are not on this machine, or are empty there
	Versions  Files `json:"versions"`  // earlier versions of files that have changed
	Unchanged Files `json:"unchanged"` // files that this machine still has

	// Unknown means that more may be lost, because a snapshot or one of its directories cannot be read.
	Unknown bool `json:"unknown,omitempty"`

	// OtherKey means that less may be lost. Content under an old key cannot be compared with that under the current
	// key, so a file that was restored or copied in between counts as changed.
	OtherKey bool `json:"other_key,omitempty"`

	// NoGateway means that less may be lost, because the S3 gateway does not answer and its objects count as gone.
	NoGateway bool `json:"no_gateway,omitempty"`
}

// Files summarizes a set of files.
type Files struct {
	Count    int      `json:"count"`
	Bytes    int64    `json:"bytes"`    // of all their versions, before compression
	Examples []string `json:"examples"` // absolute paths of the largest

	// SnapshotTimes has, for each example, the time of a snapshot that contains what is lost.
	SnapshotTimes []time.Time `json:"-"`

	onDisk, inBuckets bool // see [Files.Place]
}

// maxExamples limits [Files.Examples].
const maxExamples = 3

// Any reports whether anything may be lost.
func (l Loss) Any() bool { return l.Unknown || l.Gone.Count+l.Versions.Count+l.Unchanged.Count > 0 }

// AssessLoss works out what t can no longer restore after d. It reads only directories, in the snapshots, on this machine
// and in its buckets, and makes no guess about which version of a file is the good one.
//
// Content is safe only in a snapshot that will stay and that belongs to this machine or to the one whose snapshots are
// deleted. Expired and possibly forged snapshots, and checkpoints, therefore protect nothing.
func AssessLoss(ctx context.Context, t *machine.Target, d Deletion) (Loss, error) {
	all, err := takeInventory(ctx, t)
	if err != nil {
		return Loss{}, err
	}
	return all.assessLoss(ctx, t.Machine, d)
}

// AssessRemoval works out which files of this machine only t can restore. It also returns the names of the other targets
// that it could not read, and that therefore count as empty.
func AssessRemoval(ctx context.Context, t *machine.Target) (loss Loss, unread []string, err error) {
	a := newAssessment()
	err = walkOwn(ctx, t, a.remove)
	if err != nil && !isDamage(err) {
		return Loss{}, nil, err
	}
	unknown := err != nil

	// Each target has its own chunk IDs, so a file is recognized by its metadata.
	type file struct {
		path  string
		size  int64
		mtime tree.Time
	}
	contents := make(map[file][]uint64)
	for v, stamps := range a.removed {
		for _, stamp := range stamps {
			f := file{v.path, stamp.size, stamp.mtime}
			contents[f] = append(contents[f], v.content)
		}
	}
	keep := func(path string, e *tree.Entry, in storedSnapshot) {
		for _, content := range contents[file{path, e.Size, e.Mtime}] {
			a.kept[content] = a.kept[content] || in.repo.HasData(ctx, e)
		}
	}
	for _, other := range t.Machine.Targets() {
		if other != t && walkOwn(ctx, other, keep) != nil {
			unread = append(unread, other.Name)
		}
	}

	clear(a.oldKey) // the metadata is the same under every key
	loss = a.loss(ctx, t.Machine)
	loss.Unknown = unknown
	return loss, unread, nil
}

// CountOthers returns how many snapshots on t belong to other machines, as imported ones do. [AssessRemoval] ignores them.
func CountOthers(ctx context.Context, t *machine.Target) (int, error) {
	all, err := takeInventory(ctx, t)
	return len(slices.DeleteFunc(all, func(s storedSnapshot) bool { return s.own || !s.retained })), err
}

// connectTimeout keeps a dead server from delaying its own removal.
const connectTimeout = 10 * time.Second

// walkOwn visits the files with content in the retained snapshots of this machine on t. After damage, it visits the rest
// before it returns that error.
func walkOwn(ctx context.Context, t *machine.Target, visit func(string, *tree.Entry, storedSnapshot)) (damage error) {
	connecting, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if _, err := t.Repositories().All(connecting); err != nil {
		return err
	}
	all, err := takeInventory(ctx, t)
	if err != nil {
		return err
	}

	var walk snapshot.FileWalk
	for _, s := range all {
		if !s.own || !s.retained {
			continue
		}
		err := walk.Walk(ctx, s.repo.Browser, s.Snapshot, catalog.LocalDir(s.Snapshot), func(path string, e *tree.Entry) {
			if e.Size > 0 {
				visit(path, e, s)
			}
		})
		if err != nil && !isDamage(err) {
			return err
		}
		damage = cmp.Or(damage, err)
	}
	return damage
}

// inventory lists the readable snapshots on a target, newest first within each repository.
type inventory []storedSnapshot

type storedSnapshot struct {
	*snapshot.Snapshot
	repo     *machine.Repository
	own      bool
	retained bool // neither expired, possibly forged, nor a checkpoint
}

func takeInventory(ctx context.Context, t *machine.Target) (all inventory, err error) {
	repos, err := t.Repositories().Writable(ctx)
	if err != nil {
		return nil, err
	}

	for _, repo := range repos {
		// Damage must not stop the deletion that gets rid of it.
		snapshots, listErr := repo.Snapshots(ctx)
		expired, expireErr := t.Machine.ExpiredByPolicy(ctx, repo)
		for _, err := range []error{listErr, expireErr, repo.Store.Refresh(ctx)} {
			if machine.IsInaccessible(err) {
				return nil, repo.Explain(err)
			}
		}

		own := idsOf(repo.Own(snapshots))
		trusted := idsOf(repo.WithoutForged(snapshots))
		isExpired := idsOf(expired)
		for _, s := range slices.Backward(snapshots) {
			retained := trusted[s.ID] && !isExpired[s.ID] && !s.IsCheckpoint()
			all = append(all, storedSnapshot{Snapshot: s, repo: repo, own: own[s.ID], retained: retained})
		}
	}
	return all, nil
}

func idsOf(all []*snapshot.Snapshot) map[string]bool {
	ids := make(map[string]bool, len(all))
	for _, s := range all {
		ids[s.ID] = true
	}
	return ids
}

// version is one content of the file at a path.
type version struct {
	path    string
	content uint64
}

// fileStamp is the metadata by which a backup recognizes an unchanged file.
type fileStamp struct {
	inode        uint64
	size         int64
	mtime, ctime tree.Time
}

func stampOf(e *tree.Entry) fileStamp { return fileStamp{e.Inode, e.Size, e.Mtime, e.Ctime} }

// matches reports whether the file that was saved as s is still the file now. A snapshot has no ctime for a file
// that had changed just before it was read.
func (s fileStamp) matches(now fileStamp) bool {
	if s.ctime == (tree.Time{}) {
		now.ctime = s.ctime
	}
	return s == now
}

// assessment collects the files that stay on a target and those that a deletion removes.
type assessment struct {
	kept    map[uint64]bool
	rekeyed map[fileStamp]bool // the files that stay under the newest key, if there are older keys
	removed map[version][]fileStamp
	oldKey  map[version]bool      // which of removed are under an older key
	saved   map[version]time.Time // a snapshot that has each of removed
}

func newAssessment() *assessment {
	return &assessment{
		kept:    make(map[uint64]bool),
		rekeyed: make(map[fileStamp]bool),
		removed: make(map[version][]fileStamp),
		oldKey:  make(map[version]bool),
		saved:   make(map[version]time.Time),
	}
}

func (inv inventory) assessLoss(ctx context.Context, m *machine.Machine, d Deletion) (Loss, error) {
	doomed := idsOf(d.Snapshots)
	machineIDs := make(map[string]bool)
	for _, s := range d.Snapshots {
		machineIDs[s.MachineID] = true
	}

	// The snapshots that stay come first, so that the walk skips what they share with the others.
	var keepers, affected []storedSnapshot
	found := 0
	for _, s := range inv {
		switch {
		case doomed[s.ID]:
			found++
			affected = append(affected, s)
		case s.retained && (s.own || machineIDs[s.MachineID]):
			keepers = append(keepers, s)
		case s.own && d.Path != "":
			affected = append(affected, s)
		}
	}
	unknown := found < len(doomed)
	hasOldKey := slices.ContainsFunc(inv, func(s storedSnapshot) bool { return s.repo.KeyAge > 0 })

	a := newAssessment()
	var walk snapshot.FileWalk
	for i, s := range slices.Concat(keepers, affected) {
		keeps := i < len(keepers)
		err := walk.Walk(ctx, s.repo.Browser, s.Snapshot, catalog.LocalDir(s.Snapshot), func(path string, e *tree.Entry) {
			switch {
			case e.Size == 0:
			case doomed[s.ID] || inside(d.Path, path):
				a.remove(path, e, s)
			case keeps:
				a.keep(e, hasOldKey && s.repo.KeyAge == 0 && s.repo.HasData(ctx, e))
			}
		})
		if err != nil && !isDamage(err) {
			return Loss{}, s.repo.Explain(err)
		}
		unknown = unknown || (err != nil && (doomed[s.ID] || d.Path != ""))
	}

	loss := a.loss(ctx, m)
	loss.Unknown = unknown
	return loss, nil
}

func isDamage(err error) bool { return report.IsLost(err) || errors.Is(err, report.ErrVersion) }

// inside is [subpath.Contains], by which a purge selects its files, except that nothing is inside "".
func inside(dir, path string) bool { return dir != "" && subpath.Contains(dir, path) }

func (a *assessment) keep(e *tree.Entry, rekeyed bool) {
	a.kept[snapshot.ContentHash(e)] = true
	if rekeyed && e.Ctime != (tree.Time{}) {
		a.rekeyed[stampOf(e)] = true
	}
}

func (a *assessment) remove(path string, e *tree.Entry, in storedSnapshot) {
	v := version{path, snapshot.ContentHash(e)}
	if a.kept[v.content] || slices.Contains(a.removed[v], stampOf(e)) {
		return
	}
	a.removed[v] = append(a.removed[v], stampOf(e))
	a.saved[v] = in.Time
	if in.repo.KeyAge > 0 {
		a.oldKey[v] = true
	}
}

// loss compares the removed versions that no snapshot keeps with the files on this machine and the objects in its buckets.
func (a *assessment) loss(ctx context.Context, m *machine.Machine) (l Loss) {
	for v := range a.oldKey {
		if slices.ContainsFunc(a.removed[v], func(id fileStamp) bool { return a.rekeyed[id] }) {
			a.kept[v.content] = true
		}
	}
	maps.DeleteFunc(a.removed, func(v version, _ []fileStamp) bool { return a.kept[v.content] })

	var paths []string
	for v := range a.removed {
		paths = append(paths, v.path)
	}
	objects, err := m.StatObjects(ctx, paths...)
	l.NoGateway = err != nil
	stat := func(path string) (tree.Entry, error) {
		if e := objects[path]; e != nil {
			return *e, nil
		}
		return osfs.Stat(path)
	}

	gone := make(lostPaths)
	versions := make(lostPaths)
	unchanged := make(lostPaths)
	onDisk := make(map[uint64]bool) // the contents that this machine has
	changed := make(map[version]bool)
	for v, saved := range a.removed {
		l.OtherKey = l.OtherKey || a.oldKey[v]
		now, err := stat(v.path)
		switch {
		case err != nil || now.Type != tree.File || now.Size == 0:
			changed[v] = false
		case slices.ContainsFunc(saved, func(id fileStamp) bool { return id.matches(stampOf(&now)) }):
			onDisk[v.content] = true
			unchanged[v.path] = lostPath{now.Size, a.saved[v]}
		default:
			changed[v] = true
		}
	}

	earlier := 0
	for v, exists := range changed {
		switch size := a.removed[v][0].size; {
		case onDisk[v.content]:
			// The file has moved, and is listed under its new name.
		case exists:
			earlier++
			versions.add(v.path, size, a.saved[v])
		default:
			gone.add(v.path, size, a.saved[v])
		}
	}

	l.Gone = gone.summary(m.Settings)
	l.Versions = versions.summary(m.Settings)
	l.Versions.Count = earlier
	l.Unchanged = unchanged.summary(m.Settings)
	return l
}

// lostPaths maps paths to what is lost of them.
type lostPaths map[string]lostPath

type lostPath struct {
	bytes int64
	saved time.Time // of the last version
}

func (l lostPaths) add(path string, bytes int64, saved time.Time) {
	p := l[path]
	p.bytes += bytes
	if saved.After(p.saved) {
		p.saved = saved
	}
	l[path] = p
}

func (l lostPaths) summary(settings *config.Settings) Files {
	largestFirst := func(a, b string) int { return cmp.Or(cmp.Compare(l[b].bytes, l[a].bytes), cmp.Compare(a, b)) }
	paths := slices.SortedFunc(maps.Keys(l), largestFirst)
	files := Files{Count: len(l), Examples: append([]string{}, paths[:min(len(paths), maxExamples)]...)}
	for _, path := range files.Examples {
		files.SnapshotTimes = append(files.SnapshotTimes, l[path].saved)
	}
	for path, p := range l {
		files.Bytes += p.bytes
		if _, _, inBucket := settings.BucketAt(path); inBucket {
			files.inBuckets = true
		} else {
			files.onDisk = true
		}
	}
	return files
}

// OtherNames returns the paths outside the absolute path under which this machine's snapshots on t hold the content of a
// file at or below it, sorted. These are copies, and the names that a file had before or after it was moved.
func OtherNames(ctx context.Context, t *machine.Target, path string) ([]string, error) {
	all, err := takeInventory(ctx, t)
	if err != nil {
		return nil, err
	}

	contents := make(map[uint64]bool)
	names := make(map[string]bool)
	noteContent := func(name string, e *tree.Entry) {
		if e.Size > 0 && inside(path, name) {
			contents[snapshot.ContentHash(e)] = true
		}
	}
	noteName := func(name string, e *tree.Entry) {
		if !inside(path, name) && contents[snapshot.ContentHash(e)] {
			names[name] = true
		}
	}

	all = slices.DeleteFunc(all, func(s storedSnapshot) bool { return !s.own })
	for _, visit := range []func(string, *tree.Entry){noteContent, noteName} {
		var walk snapshot.FileWalk
		for _, s := range all {
			if err := walk.Walk(ctx, s.repo.Browser, s.Snapshot, catalog.LocalDir(s.Snapshot), visit); err != nil && !isDamage(err) {
				return nil, s.repo.Explain(err)
			}
		}
	}
	return slices.Sorted(maps.Keys(names)), nil
}
