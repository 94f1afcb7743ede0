package scan

import (
	"sync"

	"coffer/backup/tree"
)

// A hard-linked file is read only once, through the first link that the run encounters. The other links, called
// followers, get a copy of its entry. If the first link is unreadable or changes during the read, each follower is
// read separately.

// A run tracks up to maxLinks files (about 100 MB of memory), and after that only those of at least largeLink bytes.
const (
	maxLinks  = 200_000
	largeLink = 1 << 20
)

func isLinked(e *tree.Entry) bool { return e.Type != tree.Dir && e.Flags&tree.Linked != 0 }

// linkKey identifies a version of a file.
type linkKey struct {
	device, inode uint64
	size          int64
	mtime, ctime  tree.Time
}

// links tracks the hard-linked files that a run has started to read. It is safe for concurrent use.
type links struct {
	mu    sync.Mutex
	files map[linkKey]*link
}

// link is the state shared by all hard links to one file.
type link struct {
	key    linkKey
	read   chan struct{} // closed when the reader of the first link is done; workers may still compute the ids
	usable bool          // the first link was read and still matches key; set before read is closed

	mu        sync.Mutex
	entry     *tree.Entry // nil until the ids are known
	followers []task      // wait for entry
}

// join looks up or creates the state shared by all hard links to the file e. It returns nil if e's links are not
// tracked. The caller that creates the state gets first == true; it must read the file and then close the channel
// link.read.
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
	if len(l.files) >= maxLinks && e.Size < largeLink {
		return nil, false
	}

	if l.files == nil {
		l.files = make(map[linkKey]*link)
	}
	l.files[key] = &link{key: key, read: make(chan struct{})}
	return l.files[key], true
}

// offerToFollowers lets the file's other hard links reuse the content c, unless the file has changed since the
// scanner saw it.
func (c *content) offerToFollowers(l *link) {
	e := c.entry()
	sameVersion := e.Inode == l.key.inode && e.Size == l.key.size && e.Mtime == l.key.mtime
	if sameVersion && e.Flags&tree.Changed == 0 {
		l.usable = true
		c.link = l
	}
}

// awaitFirstLink waits until a file has been read through its first hard link, and reports whether the other links
// can reuse the content.
func (r *reader) awaitFirstLink(l *link) bool {
	select {
	case <-l.read:
		return l.usable
	case <-r.ctx.Done():
		return false
	}
}

// follow backs up the hard link t by reusing the content that was read through another link. If that content is still
// being processed, t is queued until it is ready.
func (r *reader) follow(l *link, t task) error {
	if l.postpone(t) {
		return nil
	}
	return r.copyLink(l, t)
}

// postpone queues the hard link t to wait for the file's content, which is being saved through another link. If the
// content is ready, it queues nothing and returns false.
func (l *link) postpone(t task) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.entry == nil {
		l.followers = append(l.followers, t)
	}
	return l.entry == nil
}

// complete records the first hard link's entry and returns the tasks that were waiting for it.
func (l *link) complete(e *tree.Entry) []task {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entry = new(*e)
	followers := l.followers
	l.followers = nil
	return followers
}

// copyLink completes the hard link t with a copy of the first link's entry.
func (r *run) copyLink(l *link, t task) error {
	e := t.entry()
	name := e.Name
	*e = *l.entry
	e.Name = name

	r.compareReread(t)
	return r.finish(t.node, t.slot)
}
