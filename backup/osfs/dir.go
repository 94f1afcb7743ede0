package osfs

import (
	"fmt"
	"slices"
	"sync"
)

// Dir is an open directory. It is safe for concurrent use.
//
// A tree may have more nested directories than a process can keep open, so handles that have not been used recently
// are closed and transparently reopened by name.
type Dir struct {
	pool   *pool
	parent *Dir // nil: the top, which stays open
	name   string
	depth  int // 0 for the top
	dev    uint64
	ino    uint64
	kind   Kind

	// The mutex of the pool protects these fields.
	fd     handle // or closed
	users  int
	credit int // how many more times pool.add passes it over, unless it is used again
	slot   int // in pool.open
}

// maxOpen is how many unused directories of a tree stay open.
const maxOpen = 200

// pool contains the open directories below one top directory.
type pool struct {
	mu   sync.Mutex
	open []*Dir
	hand int // where to look for the next directory to close
}

// Open opens a directory by its path. It follows the symlinks that package safepath allows.
func Open(path string) (*Dir, error) {
	fd, err := openTop(path)
	if err != nil {
		return nil, err
	}

	d := &Dir{pool: &pool{}, fd: fd}
	d.dev, d.ino, err = identify(fd)
	if err != nil {
		closeDir(fd)
		return nil, err
	}
	d.kind = kindOf(fd, d.dev)
	return d, nil
}

// Dir opens the subdirectory with this name. It does not follow a symlink.
func (d *Dir) Dir(name string) (*Dir, error) {
	sub := &Dir{pool: d.pool, parent: d, name: name, depth: d.depth + 1, fd: closed}
	fd, err := sub.acquire()
	if err != nil {
		return nil, err
	}
	defer sub.release()

	sub.kind = d.kind
	if sub.dev != d.Device() {
		sub.kind = kindOf(fd, sub.dev)
	}
	return sub, nil
}

// Close closes the directory. Closing the root, which [Open] returned, also makes all its subdirectories unusable.
// Closing a subdirectory has no effect while another method call is using its handle.
func (d *Dir) Close() error {
	d.pool.mu.Lock()
	defer d.pool.mu.Unlock()
	if d.parent == nil {
		for _, sub := range slices.Clone(d.pool.open) {
			d.pool.close(sub)
		}
		if d.fd != closed {
			closeDir(d.fd)
			d.fd = closed
		}
		return nil
	}

	if d.users == 0 {
		d.pool.close(d)
	}
	return nil
}

// acquire returns the handle of the directory. The directory cannot be closed until the caller calls release.
func (d *Dir) acquire() (handle, error) {
	d.pool.mu.Lock()
	defer d.pool.mu.Unlock()
	return d.acquireLocked()
}

func (d *Dir) release() {
	d.pool.mu.Lock()
	d.users--
	d.pool.mu.Unlock()
}

// acquireLocked takes a reference to d's handle, reopening d and its parents if necessary. The caller holds
// d.pool.mu.
func (d *Dir) acquireLocked() (handle, error) {
	if d.fd == closed {
		if d.parent == nil {
			return closed, ErrMoved
		}
		up, err := d.parent.acquireLocked()
		if err != nil {
			return closed, err
		}
		err = d.openIn(up)
		d.parent.users--
		if err != nil {
			return closed, err
		}
	}
	d.users++
	d.credit = creditAt(d.depth)
	return d.fd, nil
}

// creditAt returns how many sweeps of [pool.add] an unused directory survives. In a very deep tree, every 32nd level stays open
// twice as long as the others, every 64th four times as long, and so on. Without these, each reopening would start at the top,
// and push all other directories out of the pool on its way.
func creditAt(depth int) int {
	lowestBit := depth & -depth
	return max(1, lowestBit/16)
}

// openIn opens d by its name in parent. If d was open before, the name must still lead to the same directory.
func (d *Dir) openIn(parent handle) error {
	wasOpen := d.ino != 0
	fd, err := openDir(parent, d.name)
	if err != nil && wasOpen {
		return fmt.Errorf("%w: %w", ErrMoved, opaqueError{err})
	}
	if err != nil {
		return err
	}

	dev, ino, err := identify(fd)
	if err != nil {
		closeDir(fd)
		return err
	}
	if wasOpen && (dev != d.dev || ino != d.ino) {
		// For example, a disk was mounted or unmounted.
		closeDir(fd)
		return ErrMoved
	}

	d.fd = fd
	d.dev = dev
	d.ino = ino
	d.pool.add(d)

	return nil
}

// opaqueError hides the underlying error from errors.Is, so that callers do not mistake a moved directory for a
// deleted one.
type opaqueError struct{ err error }

func (e opaqueError) Error() string { return e.err.Error() }

// add adds an open directory. If too many directories are open, it closes one that was not used recently.
func (p *pool) add(d *Dir) {
	// Evict with the clock algorithm. If all directories are in use, the pool grows beyond maxOpen.
	for inUse := 0; len(p.open) >= maxOpen && inUse < len(p.open); {
		p.hand = (p.hand + 1) % len(p.open)
		old := p.open[p.hand]
		if old.users > 0 {
			inUse++
			continue
		}
		if old.credit == 0 {
			p.close(old)
			break
		}
		old.credit--
		inUse = 0
	}

	d.slot = len(p.open)
	p.open = append(p.open, d)
}

// close closes the handle of the subdirectory d, if it is open, and removes d from the pool.
func (p *pool) close(d *Dir) {
	if d.fd == closed {
		return
	}
	closeDir(d.fd)
	d.fd = closed

	// The last directory in the list takes the free slot.
	last := p.open[len(p.open)-1]
	last.slot = d.slot
	p.open[d.slot] = last
	p.open = p.open[:len(p.open)-1]
}

// with calls fn with the handle of the directory.
func (d *Dir) with(fn func(fd handle) error) error {
	fd, err := d.acquire()
	if err != nil {
		return err
	}
	defer d.release()
	return fn(fd)
}
