package scan

import (
	"sync"

	"coffer/backup/tree"
)

// A run reads a file with several names once. The first name leads: it is read as usual. The other names follow: they
// get a copy of its entry. If the first name cannot be read, or changes meanwhile, each other name is read by itself.

// A run remembers at most mostLinks files, which need about 100 MB. Beyond that, it remembers only large files.
const (
	mostLinks = 200_000
	largeLink = 1 << 20
)

func isLinked(e *tree.Entry) bool { return e.Type != tree.Dir && e.Flags&tree.Linked != 0 }

// linkKey identifies a version of a file.
type linkKey struct {
	device, inode uint64
	size          int64
	mtime, ctime  tree.Time
}

// links contains the files with several names that a run has begun to read. It is safe for concurrent use.
type links struct {
	mu    sync.Mutex
	files map[linkKey]*link
}

// link is a file with several names.
type link struct {
	key    linkKey
	read   chan struct{} // closed when the reader of the first name is done; workers may still compute the ids
	usable bool          // the first name was read, and is the version of key; set before read is closed

	mu        sync.Mutex
	entry     *tree.Entry // nil until the ids are known
	followers []task      // wait for entry
}

// join returns the link of a file, or nil if its content is not shared. If first is true, the caller must read the
// file, and then close the channel of the link.
func (l *links) join(e *tree.Entry) (_ *link, first bool) {
	if !isLinked(e) || e.Inode == 0 {
		return nil, false
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	key := linkKey{device: e.Device, inode: e.Inode, size: e.Size, mtime: e.Mtime, ctime: e.Ctime}
	if known := l.files[key]; known != nil {
		return known, false
	}
	if len(l.files) >= mostLinks && e.Size < largeLink {
		return nil, false
	}

	if l.files == nil {
		l.files = make(map[linkKey]*link)
	}
	l.files[key] = &link{key: key, read: make(chan struct{})}
	return l.files[key], true
}

// offerToFollowers offers a content that has been read to the other names, unless the file has changed since the
// scanner saw it.
func (c *content) offerToFollowers(l *link) {
	e := c.entry()
	sameVersion := e.Inode == l.key.inode && e.Size == l.key.size && e.Mtime == l.key.mtime
	if sameVersion && e.Flags&tree.Changed == 0 {
		l.usable = true
		c.link = l
	}
}

// awaitFirstName waits until the first name has been read, and reports whether the other names can use its content.
func (r *reader) awaitFirstName(l *link) bool {
	select {
	case <-l.read:
		return l.usable
	case <-r.ctx.Done():
		return false
	}
}

// follow completes a further name of a file, now or when the ids of its chunks are known.
func (r *reader) follow(l *link, t task) error {
	if l.postpone(t) {
		return nil
	}
	return r.copyLink(l, t)
}

// postpone lets t wait for the entry of the first name. It returns false if this entry is known already.
func (l *link) postpone(t task) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.entry == nil {
		l.followers = append(l.followers, t)
	}
	return l.entry == nil
}

// complete records the entry of the first name, and returns the followers that have waited for it.
func (l *link) complete(e *tree.Entry) []task {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entry = new(*e)
	followers := l.followers
	l.followers = nil
	return followers
}

// copyLink completes t, a further name of a file, with a copy of the entry that was read under the first name.
func (r *run) copyLink(l *link, t task) error {
	e := t.entry()
	name := e.Name
	*e = *l.entry
	e.Name = name

	r.compareReread(t)
	return r.finish(t.node, t.slot)
}
