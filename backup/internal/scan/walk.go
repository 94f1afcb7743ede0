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

	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/internal/ignore"
)

// scanner walks directories ahead of the readers. It compares each file with the previous snapshot,
// and gives changed ones to the readers.
type scanner struct {
	*run
	tasks     chan<- task
	mounts    mounts
	deviceIDs map[uint64]uint64 // see [scanner.stableDeviceID]
}

// task tells a reader to read a file, or that the scanner has finished a directory.
type task struct {
	node *dirNode
	slot int         // of the file; endOfDir: the directory itself
	old  *tree.Entry // in the previous snapshot, or nil

	reread   bool      // the file looks the same as old
	download *download // nil unless the file is being read ahead
}

// endOfDir is the slot of the task that marks the end of a directory.
const endOfDir = -1

// entry returns the entry of the file.
func (t task) entry() *tree.Entry { return &t.node.entries[t.slot] }

// dirNode is a directory that is still being backed up. Each child has a slot, which is its index in the slices
// names, entries and busy. An entry is complete when all its fields are known, including the IDs of its chunks.
type dirNode struct {
	run     *run
	parent  *dirNode
	slot    int    // in parent.entries
	path    string // absolute
	rel     string // relative to the path in Options; patterns match against it
	dir     tree.SourceDir
	dev     uint64 // the kernel's number of its file system
	volume  volume
	refs    atomic.Int32 // number of users of dir: the scanner and files to be read
	pending atomic.Int32 // number of incomplete children, plus one until the scanner has seen all

	names      []string // one for each entry
	entries    []tree.Entry
	busy       []bool       // entries that were seen but are incomplete
	visited    int          // number of entries that were seen
	top        tree.Entry   // entry of the root, which has no parent
	previous   []tree.Entry // the entries in the previous snapshot
	logs       sync.Map     // by the name of each SQLite database: the entries of its logs, a []tree.Entry
	rules      ignore.Rules
	onlyFile   string    // if not empty, the source is only this file of the directory
	touched    *pathTrie // if not nil, scan only these entries and keep the others
	unreadable bool      // the directory cannot be read or is not mounted; missing entries stay as they were

	pages *pages // if not nil, the directory has no entries of its own; see paged.go
	page  *page  // if not nil, this node is a page of its parent
}

// release drops a reference to the directory and closes it after the last one. The root stays open until the run
// ends, since it may be needed to reach other directories. Closing may block, so the caller must not hold run.gate.
func (n *dirNode) release() {
	switch {
	case n.refs.Add(-1) > 0, n.parent == nil:
	case n.page != nil:
		n.parent.release()
	default:
		n.run.withWatchdog(func() string { return n.path }, func() { _ = n.dir.Close() })
	}
}

// childDone decrements the directory's count of pending work and stores the directory when it reaches zero. It is
// called once per finished child, and once after the scanner has seen all entries.
func (n *dirNode) childDone() error {
	if n.pending.Add(-1) > 0 {
		return nil
	}
	return n.run.complete(n)
}

// done marks the entry in slot as finished, and stores the directory if nothing else is pending.
func (n *dirNode) done(slot int) error {
	n.busy[slot] = false
	return n.childDone()
}

// advance records that the scanner has visited the directory's entries up to and including the given index. A
// checkpoint (a snapshot of the unfinished backup) may then include those entries, unless they are still being read.
func (n *dirNode) advance(slot int) {
	n.run.gate.RLock()
	defer n.run.gate.RUnlock()
	n.visited = slot + 1
}

// self returns the entry of the directory itself.
func (n *dirNode) self() *tree.Entry {
	if n.parent == nil {
		return &n.top
	}
	return &n.parent.entries[n.slot]
}

// scan opens and walks the source and returns its root directory, whose files the reader goroutines may still be
// processing. prev is the root of the previous snapshot, or nil. If the returned node is not nil, the caller must
// close its directory, even on error.
func (s *scanner) scan(prev *tree.Entry) (*dirNode, error) {
	root := &dirNode{run: s.run}
	if err := s.open(root); err != nil {
		return nil, err
	}

	s.mounts = expectedMounts(s.options, root.rules)

	// From here on, a watchdog detects calls on the source that hang.
	root.dir = watchedDir{root.dir, s.run, root.path}

	self := root.self()
	if err := root.dir.Stat("", self); err != nil {
		return root, fmt.Errorf("reading %s: %w", root.path, err)
	}

	if err := s.useLiveMountFlag(self); err != nil {
		return root, fmt.Errorf("reading %s: %w", root.path, err)
	}

	// Refuse a folder whose disk is not mounted any more, because all its files would look deleted.
	if root.onlyFile == "" {
		if err := s.checkMounted(root); err != nil {
			return root, fmt.Errorf("reading %s: %w", root.path, err)
		}
	}

	// Kernel device numbers can change across reboots, so they are used to detect mount points but not saved. In a
	// snapshot, the source's own file system is number 0; see [scanner.stableDeviceID].
	root.dev = self.Device
	s.deviceIDs[root.dev] = 0

	// The format requires every entry to have a name, even the root.
	self.Name = "root"
	self.Device = 0

	// The kind of the file system decides whether inode numbers are saved, and how often unchanged files are read
	// again.
	root.volume = s.volumeOf(root.path, root.dir)
	root.volume.forgetInode(self)

	// Limit a partial scan to the touched paths.
	if s.options.Touched != nil {
		root.touched = touchedTrie(root.path, s.options.Touched, !s.options.ObjectStore)
	}

	return root, s.scanDir(root, prev)
}

// open opens the root directory of the backup and stores it in top, along with the exclusion rules. If the source is
// a single file, the root is the directory that contains the file.
func (r *run) open(top *dirNode) error {
	source := r.options.Path
	top.path = source
	top.rules = ignore.Folder(source, r.options.Exclude).Then(r.options.AlwaysExclude)
	if r.options.Files != nil {
		top.dir = r.options.Files
		return nil
	}
	if r.options.ReadFrom != "" {
		return r.openFSSnapshot(top)
	}

	isDir, err := withTimeout(r.ctx, source, func() (bool, error) { return osfs.IsDir(source) })
	if err != nil {
		return fmt.Errorf("reading %s: %w", source, err)
	}
	if !isDir {
		top.path = path.Dir(source)
		top.onlyFile = path.Base(source)
		top.rules = ignore.Rules{}
	}

	top.dir, err = withTimeout(r.ctx, top.path, func() (tree.SourceDir, error) {
		if !isDir {
			return openFileDir(source)
		}
		d, err := osfs.Open(source)
		return osDir{d}, err
	})
	if err != nil {
		return fmt.Errorf("reading %s: %w", source, err)
	}
	return nil
}

// scanDir scans an open directory, depth first. prev is its entry in the previous snapshot, or nil.
func (s *scanner) scanDir(n *dirNode, prev *tree.Entry) error {
	// The scanner holds a reference that keeps the directory open and incomplete. A reader drops that reference when
	// it receives the endOfDir task.
	n.refs.Store(1)
	n.pending.Store(1)

	exists, err := s.list(n, prev)
	if err != nil || !exists {
		go n.release()
		return err
	}
	scan := s.scanEntries
	if n.pages != nil {
		scan = s.scanPages
	}
	if err := scan(n); err != nil {
		go n.release()
		return err
	}
	return s.sendTask(task{node: n, slot: endOfDir})
}

// list reads a directory's attributes and names, and allocates a slot for each name. If the directory has vanished or
// is a backup target, list removes it from its parent and returns false.
func (s *scanner) list(n *dirNode, prev *tree.Entry) (exists bool, err error) {
	s.dirs.Add(1)
	s.describeDir(n, prev)
	if s.options.ObjectStore {
		s.startPages(n, prev)
	} else if prev != nil {
		n.previous = s.prevDir(prev.Subtree)
	}

	names, err := s.names(n)
	isTarget := errors.Is(err, errTarget)
	if isTarget && n.parent == nil {
		return false, fmt.Errorf("%s: %w", n.path, err)
	}
	if errors.Is(err, osfs.ErrVaultServer) {
		return false, err
	}
	vanished := errors.Is(err, fs.ErrNotExist) && n.parent != nil && !n.unreadable && !s.mounts.has(n.parent, path.Base(n.path))
	if isTarget || vanished {
		*n.self() = tree.Entry{}
		s.dirs.Add(-1)

		// No need to lock the gate: the scanner has not passed this slot, so the parent cannot complete yet.
		return false, n.parent.done(n.slot)
	}

	// An object store has no permissions or mounts, so a failed listing is a failure of the whole source.
	if n.pages != nil && err != nil {
		return false, err
	}
	if n.pages != nil {
		n.names = names
		n.pages.estimate = max(n.pages.estimate, len(names))
		s.addUnfinished(n)
		return true, nil
	}

	if n.self().Flags&tree.Mounted != 0 && !n.unreadable && n.onlyFile == "" && len(names) > 0 {
		s.coverage.addMount(n.name())
	}

	// If the listing may be incomplete, keep the names from the previous snapshot.
	if err != nil || n.unreadable {
		names = s.withPreviousNames(n, prev, names, err)
	}

	// If the untouched entries cannot come from the previous snapshot, the scan must visit all of them.
	if !n.canKeepUntouched(prev) {
		n.touched = nil
	}
	if n.onDisk() {
		s.findDatabases(n, names)
	}
	if s.options.OnDirectory != nil && !n.unreadable {
		s.options.OnDirectory(n.path, names)
	}

	n.names = names
	n.entries = make([]tree.Entry, len(names))
	n.busy = make([]bool, len(names))
	s.addUnfinished(n)
	return true, nil
}

// describeDir adds the extended attributes to the entry of a directory.
func (s *scanner) describeDir(n *dirNode, prev *tree.Entry) {
	self := n.self()
	unchanged := prev != nil && (n.unreadable || sameMeta(self, prev))
	if unchanged {
		self.Xattrs = prev.Xattrs
	} else if err := n.dir.Details("", self); err != nil {
		s.log.Warn(n.path, err)
	}

	// For a single-file source, ignore the directory's timestamps, which also change with unrelated files.
	if n.onlyFile != "" && prev != nil {
		self.Mtime = prev.Mtime
		self.Ctime = prev.Ctime
	}
}

// scanEntries scans each child in n.names, pairing the child with its entry in the previous snapshot, if any.
func (s *scanner) scanEntries(n *dirNode) error {
	waitForStat := s.statAhead(n)
	previous := n.previous
	for slot, name := range n.names {
		if err := context.Cause(s.ctx); err != nil {
			return err
		}

		// Both lists are sorted by name.
		for len(previous) > 0 && previous[0].Name < name {
			previous = previous[1:]
		}
		var old *tree.Entry
		if len(previous) > 0 && previous[0].Name == name {
			old = &previous[0]
		}

		statErr := waitForStat(slot)
		if err := s.scanEntry(n, slot, name, old, statErr); err != nil {
			return err
		}
		n.advance(slot)
	}
	return nil
}

// names returns the names to visit in the directory n, including former mount points that have vanished. For ZFS's
// snapshot directory and a vault server's folder, it returns no names. For an excluded cache directory, it returns only
// CACHEDIR.TAG. It fails with errTarget if n is itself a backup target, and with [osfs.ErrVaultServer] if the whole source is
// a vault server's folder.
func (s *scanner) names(n *dirNode) ([]string, error) {
	if n.pages != nil && n.touched != nil {
		return n.touchedNames(), nil
	}

	names, err := n.dir.Names()
	if err != nil || n.onlyFile != "" {
		return names, err
	}
	if len(names) == 0 && s.options.ReadFrom != "" {
		if err := s.checkEmptyInFSSnapshot(n); err != nil {
			return nil, err
		}
	}
	if n.parent != nil && n.pages == nil && osfs.IsZFSControl(path.Base(n.path), names) {
		s.reportIfNewlyExcluded(n.path, n.previous)
		return nil, nil
	}
	if n.isVaultServer(names) {
		if n.parent == nil {
			return nil, osfs.ErrVaultServer
		}
		s.reportIfNewlyExcluded(n.path, n.previous)
		return nil, nil
	}

	for _, name := range names {
		switch {
		case osfs.IsTargetFile(name) && s.isTarget(n.dir, name):
			s.reportIfNewlyExcluded(n.path, n.previous)
			return nil, errTarget
		case s.options.ExcludeCaches && name == osfs.CacheTag && isCache(n.dir):
			isTag := func(e tree.Entry) bool { return e.Name == name }
			s.reportIfNewlyExcluded(n.path, slices.DeleteFunc(slices.Clone(n.previous), isTag))
			return []string{name}, nil
		}
	}
	return s.withMountPoints(n, names), nil
}

// isVaultServer reports whether n, which contains the given names, is the folder of a vault server. A bucket never is,
// because its objects have no owners, so any client could hide the others.
func (n *dirNode) isVaultServer(names []string) bool {
	_, hasSettings := slices.BinarySearch(names, osfs.VaultSettings)
	return hasSettings && n.run.options.Files == nil && osfs.IsVaultServer(n.dir)
}

// reportIfNewlyExcluded reports an excluded directory if it had content in the previous snapshot.
func (r *run) reportIfNewlyExcluded(path string, previous []tree.Entry) {
	if len(previous) > 0 {
		r.log.Excluded(path)
	}
}

// statAhead stats a directory's entries concurrently, ahead of the scanner, to hide the latency of network file
// systems. The scanner must call wait for each slot in order, which returns that entry's error.
func (s *scanner) statAhead(n *dirNode) (wait func(slot int) error) {
	const (
		atOnce    = 8
		blockSize = 32
	)

	// Bypass the per-call watchdog, since statBlock uses one for the whole block.
	source := n.dir
	if d, ok := source.(watchedDir); ok {
		source = d.source
	}

	// For a small directory, starting a goroutine would take longer.
	errs := make([]error, len(n.names))
	if len(errs) <= blockSize {
		s.statBlock(n, source, errs, 0, len(errs))
		return func(slot int) error { return errs[slot] }
	}

	// Each goroutine takes the next block of entries and closes its channel when done.
	done := make([]chan struct{}, (len(errs)+blockSize-1)/blockSize)
	for i := range done {
		done[i] = make(chan struct{})
	}

	var claimed atomic.Int64
	statBlocks := func() {
		defer n.release()
		for {
			block := int(claimed.Add(1)) - 1
			if block >= len(done) {
				return
			}
			from := block * blockSize
			s.statBlock(n, source, errs, from, min(from+blockSize, len(errs)))
			close(done[block])
		}
	}
	for range min(atOnce, len(done)) {
		n.refs.Add(1)
		go statBlocks()
	}

	return func(slot int) error {
		if slot%blockSize == 0 {
			<-done[slot/blockSize]
		}
		return errs[slot]
	}
}

// statBlock stats the entries of n in slots [from, to) and stores their errors in errs. It skips network shares,
// paths known to be unresponsive, and entries that a partial scan does not visit (see [dirNode.touches]).
func (s *scanner) statBlock(n *dirNode, source tree.SourceDir, errs []error, from, to int) {
	// n.names may have been cleared by the time the watchdog fires.
	names := n.names
	var current atomic.Int64
	current.Store(int64(from))
	currentPath := func() string { return tree.Join(n.path, names[current.Load()]) }

	s.withWatchdog(currentPath, func() {
		for slot := from; slot < to && s.ctx.Err() == nil; slot++ {
			name := names[slot]
			if !n.touches(name) || s.isShare(n, name) {
				continue
			}

			current.Store(int64(slot))
			if len(s.unresponsive) > 0 && s.unresponsive[tree.Join(n.path, name)] != 0 {
				errs[slot] = errUnresponsive
				continue
			}
			errs[slot] = source.Stat(name, &n.entries[slot])
		}
	})
}

// touches reports whether the scan must visit the named child of n. A full scan visits every child, whereas a partial
// scan visits only paths reported as changed and copies the other entries from the previous snapshot.
func (n *dirNode) touches(name string) bool {
	if n.touched == nil {
		return true
	}
	_, ok := n.touched.children[name]
	return ok
}

// scanEntry processes one child of the directory n and leaves the result in n.entries[slot]. old is the child's entry
// in the previous snapshot, or nil, and statErr is the error from the earlier stat of the child. An entry left with a
// zero Type is omitted from the snapshot.
func (s *scanner) scanEntry(n *dirNode, slot int, name string, old *tree.Entry, statErr error) error {
	e := &n.entries[slot]
	if !n.touches(name) {
		if old != nil {
			*e = *old
		}
		return nil
	}
	if s.isShare(n, name) {
		s.excludeShare(tree.Join(n.path, name), e, old)
		return nil
	}

	// The stat may be hours old, and the directory's disk may have been unplugged since.
	if statErr == nil && e.Type == tree.Dir {
		statErr = n.dir.Stat(name, e)
	}
	if statErr != nil {
		*e = tree.Entry{}

		// A missing name counts as deleted unless its directory is unreadable or it is a single-file source.
		if errors.Is(statErr, fs.ErrNotExist) && !n.unreadable && n.onlyFile == "" {
			return s.vanished(n, slot, name, old)
		}
		return s.carryOver(n, slot, name, old, statErr)
	}

	e.Name = name

	// A log is saved together with its database; see sqlite.go. A socket has no Type, and is never saved.
	if n.isLog(e) || e.Type == 0 {
		*e = tree.Entry{}
		return nil
	}
	if s.excluded(n, e) {
		if old != nil {
			s.log.Excluded(tree.Join(n.path, name))
		}
		*e = tree.Entry{}
		return nil
	}

	return s.include(n, slot, old)
}

// include scans an entry that has passed the exclusion rules, dispatching on its type.
func (s *scanner) include(n *dirNode, slot int, old *tree.Entry) error {
	e := &n.entries[slot]

	// An old entry of another type has nothing to reuse.
	if old != nil && old.Type != e.Type {
		old = nil
	}

	// A snapshot needs the device only to connect hard links.
	dev := e.Device
	e.Device = 0
	if e.Flags&tree.Linked != 0 {
		e.Device = s.stableDeviceID(dev, tree.Join(n.path, e.Name))
	}

	if e.InCloud {
		return s.cloudOnly(n, slot, old)
	}
	s.noteOwner(e)
	n.volume.forgetInode(e)

	switch e.Type {
	case tree.Dir:
		return s.scanSubdir(n, n.child(slot, e.Name), e, dev, old)
	case tree.File:
		return s.scanFile(n, slot, e, old)
	default:
		s.others.Add(1)
		s.scanSpecial(n, e, old)
		n.markIfInert(e)
		s.reportSymlink(n, e)
		return nil
	}
}

// child returns a new node for the entry with the given index and name in directory n. The entry need not be a
// directory.
func (n *dirNode) child(slot int, name string) *dirNode {
	child := &dirNode{
		run:        n.run,
		parent:     n,
		slot:       slot,
		path:       tree.Join(n.path, name),
		rel:        tree.Join(n.rel, name),
		rules:      n.rules,
		volume:     n.volume,
		unreadable: n.unreadable,
	}
	if n.touched != nil {
		child.touched = n.touched.children[name]
	}
	return child
}

// excluded reports whether the options exclude the entry e of n.
func (s *scanner) excluded(n *dirNode, e *tree.Entry) bool {
	if n.onlyFile != "" {
		return false
	}

	isDir := e.Type == tree.Dir
	isCacheDir := isDir && e.Inode != 0 && e.Inode == s.cacheDir.Inode && e.Device == s.cacheDir.Device
	tooLarge := s.options.ExcludeLarger > 0 && e.Type == tree.File && e.Size > s.options.ExcludeLarger
	return isCacheDir || tooLarge || osfs.IsClosedLostAndFound(e) || n.rules.Match(tree.Join(n.rel, e.Name), isDir)
}

// scanSubdir opens and scans the subdirectory e of n, which is on the device dev. It skips network shares and the
// contents of excluded file systems. An unreadable or unmounted directory keeps its contents from the previous
// snapshot.
func (s *scanner) scanSubdir(n, child *dirNode, e *tree.Entry, dev uint64, old *tree.Entry) error {
	// Skip file system snapshots, or every backup would contain all the older ones.
	if dev != n.dev && (s.options.OneFileSystem || osfs.HoldsSnapshots(child.path, dev)) {
		if old != nil && old.Count > 0 {
			s.log.Excluded(child.path)
		}

		// Store it as an ordinary empty directory.
		e.Flags &^= tree.Mounted
		e.Device = 0
		return s.storeEmptyDir(n, e)
	}

	dir, err := n.dir.Dir(e.Name)

	// The directory was deleted a moment ago, unless it is a mount point that is out of reach.
	if errors.Is(err, fs.ErrNotExist) {
		if !s.mounts.has(n, e.Name) {
			*e = tree.Entry{}
			return nil
		}
		err = errUnreachable
	}
	if err != nil {
		s.failed(n, e.Name, err, !isSaved(old))
		return s.carryOverDir(n, child, e, old, unreadableDir{err})
	}
	if s.openedShare(n, e, dir) {
		s.excludeShare(child.path, e, old)
		return dir.Close()
	}

	child.dev = deviceAfterOpen(n, dir, e, dev)
	if child.dev != n.dev {
		child.volume = s.volumeOf(child.path, dir)
	}
	if s.mounts.has(n, e.Name) && e.Flags&tree.Mounted == 0 {
		// Files in the bare mount point are backed up in either case.
		hasCopy := isSaved(old) && old.Count > 0
		s.failed(n, e.Name, errUnmounted, !hasCopy)
		if hasCopy {
			return s.carryOverDir(n, child, e, old, dir)
		}
	}
	return s.enter(n, child, dir, old)
}

// enter scans an already opened subdirectory of n. It keeps n from being stored until the subdirectory is complete.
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

// scanFile adds the file e to the statistics and queues it for the reader goroutines. If the file is unchanged and
// not due for a periodic reread, scanFile instead reuses the chunks from the file's old entry in the previous
// snapshot.
func (s *scanner) scanFile(n *dirNode, slot int, e *tree.Entry, old *tree.Entry) error {
	if e.CarriedOver {
		s.includeCarriedOver(n, e)
		return nil
	}

	s.files.Add(1)
	s.allFiles.Add(1)
	s.allBytes.Add(e.Size)
	if old == nil {
		s.newFiles.Add(1)
	}
	n.volume.round.Count(e.Size)

	same := old != nil && s.unchanged(e, old) && s.sameLogs(n, e.Name)
	if same && !n.dueForReread(e) {
		s.unchangedFiles.Add(1)
		reuse(e, old)
		n.markIfInert(e)
		s.doneFiles.Add(1)
		s.doneBytes.Add(e.Size)
		return nil
	}

	if old != nil {
		s.changedFiles.Add(1)
	}

	// The directory stays incomplete and open until a reader is done with the file.
	n.busy[slot] = true
	n.pending.Add(1)
	n.refs.Add(1)

	// Mark the file as visited before queuing it, because a reader may complete it at once. Otherwise a checkpoint
	// could combine the old version of a database with its new logs.
	n.advance(slot)
	return s.sendTask(task{node: n, slot: slot, old: old, reread: same})
}

// reuse copies an unchanged file's content and extended attributes from its previous entry.
func reuse(e, old *tree.Entry) {
	e.Content = old.Content
	e.Holes = old.Holes
	e.Xattrs = old.Xattrs
	e.Flags |= old.Flags & (tree.Indirect | tree.HighEntropy)
}

// sendTask queues t for the reader goroutines, which take over its reference to the open directory. If the scan is
// canceled first, sendTask releases the reference itself.
func (s *scanner) sendTask(t task) error {
	select {
	case s.tasks <- t:
		return nil
	case <-s.ctx.Done():
		t.node.release()
		return context.Cause(s.ctx)
	}
}

// sameMeta reports whether e has the same type, timestamps and inode as the old entry. An old inode of zero matches any
// inode. An unreliable old entry never matches: one flagged Missing or Changed, or one without a ctime (see
// [run.clearRacyCtime]).
func sameMeta(e, old *tree.Entry) bool {
	trusted := old.Ctime != tree.Time{} && old.Flags&(tree.Missing|tree.Changed) == 0
	sameTimes := e.Ctime == old.Ctime && e.Mtime == old.Mtime
	sameInode := e.Inode == old.Inode || old.Inode == 0
	return trusted && sameTimes && sameInode && e.Type == old.Type
}

// unchanged reports whether the file e has the same size and metadata as old, its entry in the previous snapshot, and
// the repository still has its content. Device numbers are ignored, because they change on overlayfs, in btrfs
// snapshots, and when a disk is plugged in again.
func (r *run) unchanged(e, old *tree.Entry) bool {
	return e.Size == old.Size && sameMeta(e, old) && r.isStored(old)
}

// scanSpecial adds an entry without content: a symlink, device or FIFO.
func (s *scanner) scanSpecial(n *dirNode, e, old *tree.Entry) {
	if old != nil && sameMeta(e, old) {
		e.Xattrs = old.Xattrs
		e.Target = old.Target
		return
	}

	if err := n.dir.Details(e.Name, e); err != nil {
		path := tree.Join(n.path, e.Name)

		// A symlink is useless without its target. Missing attributes are only a warning.
		if e.Type == tree.Symlink && e.Target == "" {
			s.failed(n, e.Name, err, true)
			e.Flags |= tree.Missing
			return
		}
		s.log.Warn(path, err)
	}
	s.clearRacyCtime(e, time.Now())
}

// reportSymlink passes e to Options.OnSymlink if it is a symlink.
func (s *scanner) reportSymlink(n *dirNode, e *tree.Entry) {
	if e.Type == tree.Symlink && s.options.OnSymlink != nil {
		s.options.OnSymlink(tree.Join(n.path, e.Name), e.Target)
	}
}

// File system timestamps are coarse, so a file modified just before it is read can be modified again without a new
// ctime. These constants give the length of that window.
const (
	racyWindow       = 20 * time.Millisecond
	racyWindowCoarse = 2 * time.Second // FAT, sshfs and some ext4 store times in units of one or two seconds
)

// clearRacyCtime clears the ctime in e if the file changed just before reading started, which makes the next backup
// read the file again. Timestamps are coarse, so a second write in the same clock tick would otherwise go unnoticed.
func (r *run) clearRacyCtime(e *tree.Entry, started time.Time) {
	if racyFor(e, started) > 0 {
		e.Ctime = tree.Time{}
	}
}

// racyFor returns how long to wait until a write to the file e is certain to change its ctime. File system clocks are
// coarse, so two writes in quick succession can get the same timestamp. The result is zero or negative if no wait is
// needed.
func racyFor(e *tree.Entry, now time.Time) time.Duration {
	// A time without nanoseconds suggests that the file system stores only whole seconds.
	coarse := racyWindow
	if e.Ctime.Nsec == 0 {
		coarse = racyWindowCoarse
	}
	return coarse - max(now.Sub(time.Unix(e.Ctime.Sec, int64(e.Ctime.Nsec))), 0)
}
