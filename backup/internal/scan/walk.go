package scan

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/internal/ignore"
)

// scanner walks directories ahead of the readers. It compares each file with the previous snapshot,
// and gives changed ones to the readers.
type scanner struct {
	*run
	tasks     chan<- task
	deviceIDs map[uint64]uint64
}

// task is a file to be read, or a directory whose entries the scanner has all seen.
type task struct {
	node *dirNode
	slot int         // of the file; allSeen: the directory itself
	old  *tree.Entry // in the previous snapshot, or nil

	reread bool // the file looks the same as old
}

const allSeen = -1

// dirNode is an incomplete directory.
type dirNode struct {
	run     *run
	parent  *dirNode
	slot    int    // in parent.entries
	path    string // absolute
	rel     string // relative to the path in Options; patterns match against it
	dir     tree.SourceDir
	dev     uint64
	volume  volume
	users   atomic.Int32 // number of users of dir: the scanner and files to be read
	pending atomic.Int32 // number of incomplete children, plus one until the scanner has seen all

	names      []string // one for each entry
	entries    []tree.Entry
	busy       []bool     // entries that were seen but are incomplete
	reached    int        // number of entries that were seen
	top        tree.Entry // entry of the root, which has no parent
	previous   []tree.Entry
	previousID chunk.ID // of the directory whose entries are previous; zero if one of them was dropped
	logs       sync.Map // by the name of each SQLite database: the entries of its logs, a []tree.Entry
	rules      ignore.Rules
	only       string  // if not empty, the source is only this file of the directory
	touched    *branch // if not nil, scan only these entries and keep the others
	unreadable bool    // the directory cannot be read or is not mounted; missing entries stay as they were
}

// release closes the directory after its last use. The top stays open until the run ends, because it
// may be needed to reach other directories. Closing may block, so the caller must not hold the gate.
func (n *dirNode) release() {
	if n.users.Add(-1) == 0 && n.parent != nil {
		n.run.watch(func() string { return n.path }, func() { n.dir.Close() })
	}
}

// childDone is called once for each complete child, and once by the scanner. The last call completes
// the directory.
func (n *dirNode) childDone() error {
	if n.pending.Add(-1) > 0 {
		return nil
	}
	return n.run.complete(n)
}

// done marks a busy entry as complete.
func (n *dirNode) done(slot int) error {
	n.busy[slot] = false
	return n.childDone()
}

// advance shows the entries up to slot to checkpoints, except those that are busy.
func (n *dirNode) advance(slot int) {
	n.run.gate.RLock()
	defer n.run.gate.RUnlock()
	n.reached = slot + 1
}

func (n *dirNode) self() *tree.Entry {
	if n.parent == nil {
		return &n.top
	}
	return &n.parent.entries[n.slot]
}

// scan walks the source and returns the root, which may still be incomplete.
func (s *scanner) scan(prev *tree.Entry) (*dirNode, error) {
	top := &dirNode{run: s.run}
	if err := s.open(top); err != nil {
		return nil, err
	}
	top.dir = watchedDir{top.dir, s.run, top.path}
	err := top.dir.Stat("", &top.top)
	if err == nil && top.only == "" {
		err = s.checkMounted(top, prev)
	}
	if err != nil {
		return top, fmt.Errorf("reading %s: %w", top.path, err)
	}
	top.dev, top.top.Name, top.top.Device = top.top.Device, "root", 0
	s.deviceIDs[top.dev] = 0
	top.volume = s.volumeOf(top.path, top.dir)
	top.volume.forgetInode(&top.top)
	if s.options.Touched != nil {
		top.touched = touched(top.path, s.options.Touched)
	}
	return top, s.scanDir(top, prev)
}

// open opens the top directory: the path itself, or the directory of a single file.
func (r *run) open(top *dirNode) error {
	p := r.options.Path
	top.dir, top.path = r.options.Files, p
	top.rules = append(ignore.Folder(p, r.options.Exclude), ignore.New(r.options.Private)...)
	if top.dir != nil {
		return nil
	}
	dir, err := withTimeout(r.ctx, p, func() (bool, error) { return osfs.IsDir(p) })
	if err == nil {
		if !dir {
			top.path, top.only, top.rules = path.Dir(p), path.Base(p), nil
		}
		top.dir, err = withTimeout(r.ctx, top.path, func() (tree.SourceDir, error) {
			if !dir {
				return openFileDir(p)
			}
			d, err := osfs.Open(p)
			return osDir{d}, err
		})
	}
	if err != nil {
		return fmt.Errorf("reading %s: %w", p, err)
	}
	return nil
}

// scanDir scans an open directory, depth first.
func (s *scanner) scanDir(n *dirNode, prev *tree.Entry) error {
	n.users.Store(1)
	n.pending.Store(1)
	if ok, err := s.scanEntries(n, prev); !ok {
		go n.release()
		return err
	}
	return s.sendTask(task{node: n, slot: allSeen})
}

// scanEntries scans the entries of a directory. ok is false after an error, and if the directory has vanished.
func (s *scanner) scanEntries(n *dirNode, prev *tree.Entry) (ok bool, err error) {
	s.dirs.Add(1)
	self := n.self()
	same := prev != nil && (n.unreadable || sameMeta(self, prev))
	if same {
		self.Xattrs = prev.Xattrs
	} else if err := n.dir.Details("", self); err != nil {
		s.log.Warn(n.path, err)
	}
	if n.only != "" && prev != nil { // its times also change with files that are not backed up
		self.Mtime, self.Ctime = prev.Mtime, prev.Ctime
	}
	if prev != nil {
		n.previous = s.prevDir(prev.Subtree)
		n.previousID = prev.Subtree
	}
	names, err := s.names(n)
	if errors.Is(err, errTarget) && n.parent == nil {
		return false, fmt.Errorf("%s: %w", n.path, err)
	}
	vanished := errors.Is(err, fs.ErrNotExist) && n.parent != nil && !n.unreadable && !s.mustStay(prev)
	if errors.Is(err, errTarget) || vanished {
		*self = tree.Entry{}
		s.dirs.Add(-1)

		// This needs no gate: the scanner has not passed the slot, so it cannot complete the parent either.
		return false, n.parent.done(n.slot)
	}
	if err != nil || n.unreadable {
		names = s.namesBefore(n, prev, names, err)
	}
	if !n.continues(prev) {
		n.touched = nil
	}
	if n.onDisk() {
		s.findDatabases(n, names)
	}
	n.names, n.entries, n.busy = names, make([]tree.Entry, len(names)), make([]bool, len(names))
	s.opened(n)
	described := s.statAhead(n)
	at := 0
	for i, name := range names {
		if err := context.Cause(s.ctx); err != nil {
			return false, err
		}
		for at < len(n.previous) && n.previous[at].Name < name {
			at++
		}
		var old *tree.Entry
		if at < len(n.previous) && n.previous[at].Name == name {
			old = &n.previous[at]
		}
		if err := s.scanEntry(n, i, name, old, described(i)); err != nil {
			return false, err
		}
		n.advance(i)
	}
	return true, nil
}

// names returns the names to visit.
func (s *scanner) names(n *dirNode) ([]string, error) {
	names, err := n.dir.Names()
	if err != nil || n.only != "" {
		return names, err
	}
	if n.parent != nil && osfs.IsZFSControl(path.Base(n.path), names) {
		s.newlyLeftOut(n.path, n.previous)
		return nil, nil
	}
	for _, name := range names {
		switch {
		case osfs.IsTargetFile(name) && s.isTarget(n.dir, name):
			s.newlyLeftOut(n.path, n.previous)
			return nil, errTarget
		case s.options.ExcludeCaches && name == osfs.CacheTag && isCache(n.dir):
			s.newlyLeftOut(n.path, slices.DeleteFunc(slices.Clone(n.previous), func(e tree.Entry) bool { return e.Name == name }))
			return []string{name}, nil
		}
	}
	return s.withMountPoints(n, names), nil
}

// newlyLeftOut reports a directory if a rule leaves out content that the last backup contains.
func (r *run) newlyLeftOut(path string, previous []tree.Entry) {
	if len(previous) > 0 {
		r.log.LeftOut(path)
	}
}

// statAhead describes the entries of a directory ahead of the scanner, several at a time, because a network disk takes
// long for each. The scanner calls wait for each slot in turn. wait returns the error for this entry.
func (s *scanner) statAhead(n *dirNode) (wait func(slot int) error) {
	const atOnce, block = 8, 32
	source := n.dir
	if d, ok := source.(watchedDir); ok {
		source = d.source // statBlock watches a whole block of calls
	}
	errs := make([]error, len(n.names))
	if len(errs) <= block { // starting a goroutine would take longer
		s.statBlock(n, source, errs, 0, len(errs))
		return func(slot int) error { return errs[slot] }
	}
	done := make([]chan struct{}, (len(errs)+block-1)/block)
	for i := range done {
		done[i] = make(chan struct{})
	}
	var next atomic.Int64
	for range min(atOnce, len(done)) {
		n.users.Add(1)
		go func() {
			defer n.release()
			for b := int(next.Add(1)) - 1; b < len(done); b = int(next.Add(1)) - 1 {
				s.statBlock(n, source, errs, b*block, min((b+1)*block, len(errs)))
				close(done[b])
			}
		}()
	}
	return func(slot int) error {
		if slot%block == 0 {
			<-done[slot/block]
		}
		return errs[slot]
	}
}

func (s *scanner) statBlock(n *dirNode, source tree.SourceDir, errs []error, from, to int) {
	var slot atomic.Int64
	slot.Store(int64(from))
	names := n.names // n.names may be gone when a late call is reported
	s.watch(func() string { return tree.Join(n.path, names[slot.Load()]) }, func() {
		for i := from; i < to && s.ctx.Err() == nil; i++ {
			name := names[i]
			if !n.touches(name) || s.isShare(n, name) {
				continue
			}
			slot.Store(int64(i))
			if errs[i] = errSilent; len(s.silent) == 0 || s.silent[tree.Join(n.path, name)] == 0 {
				errs[i] = source.Stat(name, &n.entries[i])
			}
		}
	})
}

// touches reports whether the scan visits a name. Otherwise, the scan keeps the entry of the previous snapshot.
func (n *dirNode) touches(name string) bool {
	if n.touched == nil {
		return true
	}
	_, ok := n.touched.children[name]
	return ok
}

// scanEntry completes the entry of one name. err says why it could not be described. If the Type stays 0, the snapshot will
// not contain the name.
func (s *scanner) scanEntry(n *dirNode, slot int, name string, old *tree.Entry, err error) error {
	e := &n.entries[slot]
	if !n.touches(name) {
		if old != nil {
			*e = *old
		}
		return nil
	}
	if s.isShare(n, name) {
		s.leaveShare(tree.Join(n.path, name), e, old)
		return nil
	}
	if err == nil && e.Type == tree.Dir { // statAhead may have asked hours ago, and its disk may be unplugged since
		err = n.dir.Stat(name, e)
	}
	if err != nil {
		*e = tree.Entry{}
		if errors.Is(err, fs.ErrNotExist) && !n.unreadable && n.only == "" {
			return s.vanished(n, slot, name, old)
		}
		return s.keep(n, slot, name, old, err)
	}
	if e.Name = name; n.isLog(e) {
		*e = tree.Entry{}
		return nil
	}
	if e.Type == 0 || s.excluded(n, e) {
		if e.Type != 0 && old != nil {
			s.log.LeftOut(tree.Join(n.path, name))
		}
		*e = tree.Entry{}
		return nil
	}
	dev := e.Device
	if e.Device = 0; e.Flags&tree.Linked != 0 {
		e.Device = s.device(dev, tree.Join(n.path, name))
	}
	if old != nil && old.Type != e.Type {
		old = nil
	}
	if e.InCloud {
		return s.cloudOnly(n, slot, old)
	}
	s.noteOwner(e)
	n.volume.forgetInode(e)
	switch e.Type {
	case tree.Dir:
		return s.scanSubdir(n, n.child(slot, name), e, dev, old)
	case tree.File:
		return s.scanFile(n, slot, e, old)
	default:
		s.others.Add(1)
		s.scanSpecial(n, e, old)
		return nil
	}
}

// child returns a node for a name, which need not be a directory.
func (n *dirNode) child(slot int, name string) *dirNode {
	c := &dirNode{run: n.run, parent: n, slot: slot, path: tree.Join(n.path, name), rules: n.rules, rel: tree.Join(n.rel, name), unreadable: n.unreadable}
	c.volume = n.volume
	if n.touched != nil {
		c.touched = n.touched.children[name]
	}
	return c
}

func (s *scanner) excluded(n *dirNode, e *tree.Entry) bool {
	if n.only != "" {
		return false
	}
	dir := e.Type == tree.Dir
	if dir && e.Inode != 0 && e.Inode == s.cacheDir.Inode && e.Device == s.cacheDir.Device {
		return true
	}
	if s.options.ExcludeLarger > 0 && e.Type == tree.File && e.Size > s.options.ExcludeLarger {
		return true
	}
	return n.rules.Match(tree.Join(n.rel, e.Name), dir)
}

func (s *scanner) scanSubdir(n, child *dirNode, e *tree.Entry, dev uint64, old *tree.Entry) error {
	if dev != n.dev && (s.options.OneFileSystem || osfs.Snapshots(child.path, dev)) { // otherwise, each backup would contain all older snapshots
		if old != nil && old.Count > 0 {
			s.log.LeftOut(child.path)
		}
		e.Flags, e.Device = e.Flags&^tree.Mounted, 0 // for the backup, it is an ordinary empty directory
		return s.storeEmptyDir(n, e)
	}
	dir, err := n.dir.Dir(e.Name)
	if errors.Is(err, fs.ErrNotExist) {
		if !s.mustStay(old) {
			*e = tree.Entry{}
			return nil
		}
		err = errUnreachable
	}
	if err != nil {
		s.log.Failed(child.path, err)
		return s.keepDir(n, child, e, old, noDir{err})
	}
	if s.openedShare(n, e, dir) {
		s.leaveShare(child.path, e, old)
		return dir.Close()
	}

	child.dev = automounted(n, dir, e, dev)
	if child.dev != n.dev {
		child.volume = s.volumeOf(child.path, dir)
	}
	if s.unmounted(e, old) {
		s.log.Failed(child.path, errUnmounted)
		return s.keepDir(n, child, e, old, dir)
	}
	return s.enter(n, child, dir, old)
}

// enter scans child, a directory in n.
func (s *scanner) enter(n, child *dirNode, dir tree.SourceDir, old *tree.Entry) error {
	child.dir = dir
	n.busy[child.slot] = true
	n.pending.Add(1)
	return s.scanDir(child, old)
}

// storeEmptyDir stores a directory without its content.
func (s *scanner) storeEmptyDir(n *dirNode, e *tree.Entry) (err error) {
	s.gate.RLock()
	defer s.gate.RUnlock()
	e.Subtree, err = tree.Encode(nil, s.storeNode)
	return err
}

// scanFile decides whether a file must be read.
func (s *scanner) scanFile(n *dirNode, slot int, e *tree.Entry, old *tree.Entry) error {
	s.files.Add(1)
	s.allFiles.Add(1)
	s.allBytes.Add(e.Size)
	if old == nil {
		s.newFiles.Add(1)
	}
	n.volume.round.Count(e.Size)

	same := old != nil && s.unchanged(e, old) && s.sameLogs(n, e.Name)
	if same && !n.due(e) {
		s.unchangedFiles.Add(1)
		reuse(e, old)
		s.doneFiles.Add(1)
		s.doneBytes.Add(e.Size)
		return nil
	}
	if old != nil {
		s.changedFiles.Add(1)
	}
	n.busy[slot] = true
	n.pending.Add(1)
	n.users.Add(1)
	return s.sendTask(task{node: n, slot: slot, old: old, reread: same})
}

// reuse gives an unchanged file the content that it has in the last backup.
func reuse(e, old *tree.Entry) {
	e.Content, e.Holes, e.Xattrs = old.Content, old.Holes, old.Xattrs
	e.Flags |= old.Flags & (tree.Indirect | tree.Noise)
}

// sendTask gives a task to the readers. They release the directory.
func (s *scanner) sendTask(t task) error {
	select {
	case s.tasks <- t:
		return nil
	case <-s.ctx.Done():
		t.node.release()
		return context.Cause(s.ctx)
	}
}

// sameMeta reports whether the metadata of an inode is the same as in old.
func sameMeta(e, old *tree.Entry) bool {
	sameInode := e.Inode == old.Inode || old.Inode == 0
	return old.Ctime != tree.Time{} && e.Ctime == old.Ctime && e.Mtime == old.Mtime && sameInode &&
		e.Type == old.Type && old.Flags&(tree.Missing|tree.Changed) == 0
}

// unchanged reports whether a file looks the same as in old, and the repository still has its content. Device numbers
// do not count, because they change on overlayfs, in btrfs snapshots, and when a disk is plugged in again.
func (r *run) unchanged(e, old *tree.Entry) bool {
	return e.Size == old.Size && sameMeta(e, old) && r.stored(old)
}

// scanSpecial adds an entry without content: a symlink, device or FIFO.
func (s *scanner) scanSpecial(n *dirNode, e, old *tree.Entry) {
	if old != nil && sameMeta(e, old) {
		e.Xattrs, e.Target = old.Xattrs, old.Target
		return
	}
	if err := n.dir.Details(e.Name, e); err != nil && e.Type == tree.Symlink && e.Target == "" {
		s.log.Failed(tree.Join(n.path, e.Name), err)
		e.Flags |= tree.Missing
		return
	} else if err != nil {
		s.log.Warn(tree.Join(n.path, e.Name), err)
	}
	s.clearRacyCtime(e, time.Now())
}

// The clock of a file system may be coarse. If a file changed only a moment before it was read, it may change again and
// keep the same change time. These constants say how long this moment is.
const (
	racy       = 20 * time.Millisecond
	racyCoarse = 2 * time.Second // FAT, sshfs and some ext4 store times in units of one or two seconds
)

// clearRacyCtime clears the change time if the file changed just before it was read. Then the next run reads
// it again.
func (r *run) clearRacyCtime(e *tree.Entry, began time.Time) {
	if racyFor(e, began) > 0 {
		e.Ctime = tree.Time{}
	}
}

// racyFor returns for how long after now a write to a file might not change its times.
func racyFor(e *tree.Entry, now time.Time) time.Duration {
	coarse := racy
	if e.Ctime.Nsec == 0 {
		coarse = racyCoarse
	}
	return coarse - max(now.Sub(time.Unix(e.Ctime.Sec, int64(e.Ctime.Nsec))), 0)
}
