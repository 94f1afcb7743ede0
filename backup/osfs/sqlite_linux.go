package osfs

import (
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup/tree"
)

// Offsets of SQLite's lock bytes in the -shm file. HoldLog must lock only lastReader: holding the copying lock would
// keep an app from starting after a crash, and holding the connected lock would make an app that reopens the database
// trust a stale -shm file and lose rows.
const (
	writing    = 120 // WAL_WRITE_LOCK
	copying    = 121 // WAL_CKPT_LOCK: a program copies pages from the log to the database
	lastReader = 127 // WAL_READ_LOCK(4)
	connected  = 128 // UNIX_SHM_DMS: a program has the database open
)

// maxGrowth limits how much a log grows because of HoldLog, in bytes. SQLite does not give this space back.
var maxGrowth int64 = 256 << 20

// HoldLog takes a reader lock on an SQLite database, so that SQLite appends to the WAL instead of resetting it until
// release is called. This is best effort: the lock is skipped or dropped early rather than disturb an app.
func (d *Dir) HoldLog(database string) (release func()) {
	shm, err := d.File(database + Shm)
	if err != nil {
		return func() {}
	}

	logSize := func() int64 {
		// A missing log has size 0.
		var e tree.Entry
		_ = d.Stat(database+WAL, &e)
		return e.Size
	}

	// Lock only while a program has the database open.
	var fs unix.Statfs_t
	held := shm.locked(connected) && unix.Fstatfs(shm.fd, &fs) == nil && shm.lockAsReader()
	if !held {
		_ = shm.Close() // nothing was written
		return func() {}
	}

	// The log grows while the lock is held. It may take at most a tenth of the free space.
	free := int64(fs.Bavail) * int64(fs.Bsize)
	limit := logSize() + min(maxGrowth, free/10)

	done := make(chan struct{})
	var holder sync.WaitGroup
	holder.Go(func() {
		// Closing the file releases the lock.
		defer shm.Close()
		shm.waitWhileHarmless(done, func() bool { return logSize() <= limit })
	})
	return func() {
		close(done)
		holder.Wait()
	}
}

// lockAsReader tries to register as a reader of an SQLite database, and reports whether it succeeded. It takes a shared
// lock on the last reader slot in f, the database's -shm file.
func (f *File) lockAsReader() bool {
	lock := unix.Flock_t{Type: unix.F_RDLCK, Start: lastReader, Len: 1}
	return unix.FcntlFlock(uintptr(f.fd), unix.F_OFD_SETLK, &lock) == nil
}

// waitWhileHarmless blocks while the caller holds a reader lock on f, an SQLite -shm file. It returns when done is
// closed, or as soon as keeping the lock could disturb an application:
//
//   - No program has the database open. After a crash, old versions of SQLite need the same lock to start.
//   - The WAL has grown too large, according to logIsSmall.
//   - A program has held the write and checkpoint locks for 60 ms. It is probably running
//     "PRAGMA wal_checkpoint(TRUNCATE)", which blocks all writers while it waits for the reader lock.
func (f *File) waitWhileHarmless(done <-chan struct{}, logIsSmall func() bool) {
	blocked := 0
	for blocked < 3 && f.locked(connected) && logIsSmall() {
		select {
		case <-done:
			return
		case <-time.After(20 * time.Millisecond):
		}

		if f.locked(writing) && f.locked(copying) {
			blocked++
		} else {
			blocked = 0
		}
	}
}

// locked reports whether another program has locked a byte.
func (f *File) locked(at int64) bool {
	l := unix.Flock_t{Type: unix.F_WRLCK, Start: at, Len: 1}
	return unix.FcntlFlock(uintptr(f.fd), unix.F_OFD_GETLK, &l) == nil && l.Type != unix.F_UNLCK
}
