package change

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"path"
	"slices"
	"strings"

	"coffer/backup/internal/chunk"
	"coffer/backup/osfs"
	"coffer/backup/restore"
	"coffer/backup/tree"
)

// Options narrow a comparison. The zero value compares whole snapshots. Paths are inside the source, and start with a
// slash.
type Options struct {
	Folder string // compare only this directory

	// Excluded reports whether the newer snapshot lacks a file because of an exclusion rule. It may be nil.
	Excluded func(path string, size int64) bool

	onlyEncryption bool // skip the work that only makes the number of deleted files exact

	// mayHideFiles reports whether a directory has lost entries because a disk of its pool is missing. It may be nil.
	mayHideFiles func(path string, old *tree.Entry) bool
}

// Compare counts the differences between two snapshots of a source. A file counts as moved if its content appears at
// another path. Folders named "Replaced", where a restore keeps the files it replaces, are ignored except as the
// destination of a move.
//
// Only directories that differ are read. Snapshots encrypted with different keys share no chunk IDs, so all their
// directories are read, and their files are compared by size and modification time.
func Compare(ctx context.Context, old, fresh Tree, o Options) (Summary, error) {
	top := cmp.Or(o.Folder, "/")
	before, err := old.folder(ctx, top)
	if err != nil {
		return Summary{}, err
	}
	after, err := fresh.folder(ctx, top)
	if err != nil {
		return Summary{}, err
	}

	c := newComparison(old, fresh, o)
	if before != nil {
		c.summary.Total = int(before.Count)
		c.summary.Visible.Total = int(before.Count)
	}
	if err := c.walk(ctx, dirContext{path: top, unread: fresh.isUnread(top)}, before, after); err != nil {
		return Summary{}, err
	}

	// Files that have left the folder may have moved to another part of the source.
	hasGone := slices.ContainsFunc(c.dirs, func(d *directory) bool { return len(d.removed) > 0 })
	if top != "/" && hasGone && !o.onlyEncryption {
		if err := c.walk(ctx, dirContext{path: "/", managed: true, ignored: true}, &old.Root, &fresh.Root); err != nil {
			return Summary{}, err
		}
	}
	c.classify()
	return c.summary, nil
}

// Moved returns the paths of old that fresh has elsewhere: files whose content has appeared under another name, and
// directories that have lost only such files. A file that has moved into a hidden directory, such as the trash, counts as
// deleted instead.
func Moved(ctx context.Context, old, fresh Tree) (map[string]bool, error) {
	c := newComparison(old, fresh, Options{})
	if err := c.walk(ctx, dirContext{path: "/"}, &old.Root, &fresh.Root); err != nil {
		return nil, err
	}

	added, visible := make(map[uint64]bool), make(map[uint64]bool)
	for _, d := range c.dirs {
		for _, f := range d.added {
			added[f.content] = true
			visible[f.content] = visible[f.content] || !d.managed
		}
	}

	moved := make(map[string]bool)
	for _, d := range c.dirs {
		for _, f := range d.removed {
			if f.size == 0 { // all empty files look alike
				continue
			}
			found := visible[f.content] || (d.managed && added[f.content])
			for name := tree.Join(d.path, f.name); name != "/"; name = path.Dir(name) {
				soFar, known := moved[name]
				moved[name] = found && (soFar || !known)
			}
		}
	}
	return moved, nil
}

func newComparison(old, fresh Tree, o Options) *comparison {
	return &comparison{Options: o, old: old, fresh: fresh, seed: maphash.MakeSeed(), newContents: make(map[uint64]bool)}
}

// comparison is the state of one call of [Compare]. It first collects the directories that differ, and classifies
// their files afterwards, because only then is it known which of them have moved.
type comparison struct {
	Options
	old, fresh Tree
	seed       maphash.Seed

	dirs        []*directory
	newContents map[uint64]bool // the contents of new and changed files
	summary     Summary
}

// dirContext is the path of a directory being compared, plus the properties it inherits from its ancestors.
type dirContext struct {
	path    string
	managed bool   // see [Summary.Visible]
	ignored bool   // matters only as the destination of moves, like the folder "Replaced"
	unread  bool   // the newer backup did not read it, so missing files are not deleted
	pool    string // the directory at or above it that has lost a disk of its pool, if any
}

// directory holds the differences among the files of one directory.
type directory struct {
	dirContext
	counts         Counts
	removed, added []file // names that only the older or only the newer snapshot has
}

type file struct {
	name        string
	size        int64
	content     uint64
	highEntropy bool
	emptied     bool // it still has its name, so no rule has excluded it
}

// managedNames are the directories, besides hidden ones, in which programs create and delete many files.
var managedNames = []string{"node_modules", "site-packages", "AppData", "Library", "snap"}

// walk recursively compares the old and the new version of a directory, and appends the differences to c.dirs. An
// entry that is nil or not a directory is treated as an empty directory.
func (c *comparison) walk(ctx context.Context, at dirContext, old, fresh *tree.Entry) error {
	if c.identical(old, fresh) || (at.ignored && !isDir(fresh)) {
		return nil
	}
	unreadable := func(err error) error { return fmt.Errorf("reading the directory %q: %w", at.path, err) }
	remaining, err := c.difference(ctx, old, fresh)
	if err != nil {
		return unreadable(err)
	}

	dir := &directory{dirContext: at}
	lostDisk, err := c.lostPoolDisk(ctx, at, old, remaining)
	if err != nil {
		return unreadable(err)
	}
	if lostDisk {
		dir.pool = at.path
	}

	for !remaining.done() {
		olds, news, err := remaining.next(ctx)
		if err != nil {
			return unreadable(err)
		}
		if err := c.compareEntries(ctx, at, dir, olds, news); err != nil {
			return err
		}
	}

	if !at.ignored {
		c.dirs = append(c.dirs, dir)
	}
	return nil
}

// compareEntries records the differences among some files of a directory in dir, and walks the subdirectories among them.
func (c *comparison) compareEntries(ctx context.Context, at dirContext, dir *directory, olds, news []tree.Entry) error {
	c.prefetch(ctx, olds, news)
	for before, after := range tree.Pairs(olds, news) {
		// The backup itself reports files that it cannot read.
		if after != nil && after.Flags&tree.Missing != 0 {
			continue
		}
		if asFile(before) != nil && asFile(after) != nil && c.outdated(at, after) {
			continue
		}
		c.compareFiles(dir, asFile(before), asFile(after))
		if !isDir(before) && !isDir(after) {
			continue
		}

		parent := at
		if after == nil {
			parent = dir.dirContext
		}
		if err := c.walk(ctx, c.enter(parent, before, after), before, after); err != nil {
			return err
		}
	}
	return nil
}

// outdated reports whether the newer snapshot had no room for the file e, and carries over a version from before the older
// snapshot, which is on another target. After a rewind, that version would look like a new attack.
func (c *comparison) outdated(dir dirContext, e *tree.Entry) bool {
	if !c.fresh.NoRoom {
		return false
	}
	u, unread := c.fresh.UnreadAt(tree.Join(dir.path, e.Name))
	return unread && !u.Order.IsZero() && u.Order.Before(c.old.Order())
}

func (c *comparison) identical(old, fresh *tree.Entry) bool {
	return isDir(old) && isDir(fresh) && c.old.key == c.fresh.key && old.Subtree == fresh.Subtree
}

// prefetch fetches, in parallel, the subdirectories that the walk is about to enter.
func (c *comparison) prefetch(ctx context.Context, olds, news []tree.Entry) {
	var oldIDs, newIDs []chunk.ID
	for before, after := range tree.Pairs(olds, news) {
		if c.identical(before, after) {
			continue
		}
		if isDir(before) {
			oldIDs = append(oldIDs, before.Subtree)
		}
		if isDir(after) {
			newIDs = append(newIDs, after.Subtree)
		}
	}
	c.old.nodes.Prefetch(ctx, oldIDs)
	c.fresh.nodes.Prefetch(ctx, newIDs)
}

// lostPoolDisk reports whether entries vanished from a directory because one disk of a storage pool, such as mergerfs,
// is missing. The heuristic is weak, so it is applied only if many entries have vanished.
func (c *comparison) lostPoolDisk(ctx context.Context, at dirContext, old *tree.Entry, remaining difference) (bool, error) {
	if c.mayHideFiles == nil || at.managed || at.unread || at.pool != "" || !isDir(old) {
		return false, nil
	}

	var vanished uint64
	for !remaining.done() {
		olds, news, err := remaining.next(ctx)
		if err != nil {
			return false, err
		}
		for before, after := range tree.Pairs(olds, news) {
			if after == nil {
				vanished += 1 + before.Count
			}
		}
	}
	return vanished >= minFilesForHalf && c.mayHideFiles(at.path, old), nil
}

// enter returns the state for walking a subdirectory: its path and the properties inherited from parent.
//
// It also corrects the summary's file totals, which start out counting every entry of the old snapshot. The directory
// itself is subtracted, and so are contents that should not count, such as hidden files in the total of visible files.
func (c *comparison) enter(parent dirContext, old, fresh *tree.Entry) dirContext {
	name := cmp.Or(old, fresh).Name
	at := parent
	at.path = tree.Join(parent.path, name)
	at.ignored = parent.ignored || name == restore.Replaced
	at.managed = parent.managed || at.ignored || name[0] == '.' || slices.Contains(managedNames, name)
	if !isDir(old) {
		return at
	}

	at.unread = at.unread || c.fresh.isUnread(at.path)

	discount := func(total *int, parentIgnored, ignored bool) {
		switch {
		case parentIgnored:
		case ignored:
			*total -= 1 + int(old.Count)
		default:
			*total--
		}
	}
	discount(&c.summary.Total, parent.ignored, at.ignored)
	discount(&c.summary.Visible.Total, parent.managed, at.managed)
	return at
}

// asFile returns e if it is a file worth comparing, and nil otherwise. It rejects directories, files that could not
// be backed up, and short-lived files, namely SQLite logs and the temporary files of a restore.
func asFile(e *tree.Entry) *tree.Entry {
	if e == nil || e.Type == tree.Dir || e.Flags&tree.Missing != 0 || tree.IsTemporary(e.Name) {
		return nil
	}
	if _, isLog := osfs.DatabaseOf(e.Name); isLog {
		return nil
	}
	return e
}

// compareFiles records the difference between two states of a file in dir. Either may be nil.
func (c *comparison) compareFiles(dir *directory, old, fresh *tree.Entry) {
	// A file that was cut to zero bytes is as good as deleted, and one that gets its content back as good as added.
	switch {
	case isEmpty(fresh) && old != nil && old.Size > 0:
		dir.counts.Emptied++
		gone := c.describe(old)
		gone.emptied = true
		dir.removed = append(dir.removed, gone)
		return
	case isEmpty(old) && fresh != nil && fresh.Size > 0:
		old = nil
	}

	if fresh == nil {
		if old != nil {
			dir.removed = append(dir.removed, c.describe(old))
		}
		return
	}

	after := c.describe(fresh)
	if old == nil {
		c.newContents[after.content] = true
		dir.added = append(dir.added, after)
		return
	}

	before := c.describe(old)
	switch {
	case after.highEntropy && !before.highEntropy && before.size > 0:
		dir.counts.Encrypted++
	case after.content != before.content:
		dir.counts.Changed++
		c.newContents[after.content] = true
	}
}

func isEmpty(e *tree.Entry) bool { return e != nil && e.Type == tree.File && e.Size == 0 }

// describe returns the name, size and content fingerprint of a file, and whether it looks encrypted. Chunk IDs differ
// between keys, so the fingerprint uses the mtime instead if the snapshots have different keys.
func (c *comparison) describe(e *tree.Entry) file {
	var h maphash.Hash
	h.SetSeed(c.seed)
	maphash.WriteComparable(&h, e.Size)
	h.WriteString(e.Target)
	if c.old.key != c.fresh.key {
		maphash.WriteComparable(&h, e.Mtime)
	} else {
		for i := range e.Content {
			h.Write(e.Content[i][:])
		}
	}

	name := strings.Clone(e.Name) // it shares memory with the whole node
	return file{name: name, size: e.Size, content: h.Sum64(), highEntropy: e.Flags&tree.HighEntropy != 0}
}

// classify fills in the summary, deciding whether each file that appeared or disappeared was moved, encrypted, added
// or deleted.
func (c *comparison) classify() {
	c.removeMoved()

	// Restoring after an attack reverses the pattern, which must not look like a deletion of the encrypted files.
	encrypting := commonSuffix(c.dirs, func(d *directory) ([]file, []file) { return d.removed, d.added })
	decrypting := commonSuffix(c.dirs, func(d *directory) ([]file, []file) { return d.added, d.removed })
	for _, d := range c.dirs {
		d.counts.Encrypted += removePairs(&d.removed, &d.added, encrypting)
		d.counts.Changed += removePairs(&d.added, &d.removed, decrypting)
		d.counts.Added = len(d.added)
		c.countDeleted(d)

		c.summary.add(d.counts)
		if !d.managed {
			c.summary.Visible.add(d.counts)
		}
	}
}

// removeMoved detects moved files, counts them, and drops them from the lists of vanished and added files. A vanished
// file is considered moved if its content has appeared at another path.
func (c *comparison) removeMoved() {
	moved := make(map[uint64]bool)
	for _, d := range c.dirs {
		before := len(d.removed)
		d.removed = slices.DeleteFunc(d.removed, func(f file) bool {
			if c.newContents[f.content] {
				moved[f.content] = true
			}
			return c.newContents[f.content]
		})
		d.counts.Moved = before - len(d.removed)
	}
	for _, d := range c.dirs {
		d.added = slices.DeleteFunc(d.added, func(f file) bool { return moved[f.content] })
	}
}

// countDeleted counts the files that have vanished from d as deleted. It ignores those that the newer backup could not look
// for, and those that are now excluded.
func (c *comparison) countDeleted(d *directory) {
	files := 0
	for _, f := range d.removed {
		name := tree.Join(d.path, f.name)
		excluded := c.Excluded != nil && !c.onlyEncryption && !f.emptied && c.Excluded(name, f.size)
		if d.unread || excluded || c.fresh.isUnread(name) {
			continue
		}
		files++
		if !d.managed && d.pool == "" && len(c.summary.Sample) < sampleSize {
			c.summary.Sample = append(c.summary.Sample, DeletedFile{name, f.size})
		}
	}

	switch {
	case files == 0:
	case d.pool == "":
		d.counts.Deleted = files
		d.counts.Folder = d.path
	default:
		if c.summary.lostFromPool == nil {
			c.summary.lostFromPool = make(map[string]int)
		}
		c.summary.lostFromPool[d.pool] += files
	}
}
