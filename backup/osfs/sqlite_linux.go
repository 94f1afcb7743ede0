package osfs

import (
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup/tree"
)

// Bytes that SQLite locks in the file X-shm. HoldLog must lock only lastReader. With copying, an app cannot start
// after a crash. With connected, an app that opens the database again trusts an obsolete X-shm, and loses rows.
const (
	writing    = 120 // WAL_WRITE_LOCK
	copying    = 121 // WAL_CKPT_LOCK: a program copies pages from the log to the database
	lastReader = 127 // WAL_READ_LOCK(4)
	connected  = 128 // UNIX_SHM_DMS: a program has the database open
)

// maxGrowth limits how much a log grows because of HoldLog, in bytes. SQLite does not give this space back.
var maxGrowth int64 = 256 << 20

// HoldLog takes the lock of a reader of an SQLite database. So SQLite appends to the log, and does not overwrite it,
// until the caller calls release. The lock may be missing or end earlier, because it must never disturb an app.
func (d *Dir) HoldLog(database string) (release func()) {
	shm, err := d.File(database + Shm)
	if err != nil {
		return func() {}
	}
	done, ended := make(chan struct{}), make(chan struct{})
	size := func() int64 {
		var e tree.Entry
		_ = d.Stat(database+WAL, &e) // a missing log has size 0
		return e.Size
	}
	var fs unix.Statfs_t
	lock := unix.Flock_t{Type: unix.F_RDLCK, Start: lastReader, Len: 1}
	held := shm.locked(connected) && unix.Fstatfs(shm.fd, &fs) == nil && unix.FcntlFlock(uintptr(shm.fd), unix.F_OFD_SETLK, &lock) == nil
	limit := size() + min(maxGrowth, int64(fs.Bavail)*int64(fs.Bsize)/10)
	go func() {
		defer close(ended)
		defer shm.Close() // releases the lock
		// After a crash, old versions of SQLite need lastReader to start. A program that holds writing and copying for
		// 60 ms probably runs "PRAGMA wal_checkpoint(TRUNCATE)", which waits for the lock and blocks all writers.
		for waiting := 0; held && waiting < 3 && shm.locked(connected) && size() <= limit; {
			select {
			case <-done:
				return
			case <-time.After(20 * time.Millisecond):
			}
			if waiting++; !shm.locked(writing) || !shm.locked(copying) {
				waiting = 0
			}
		}
	}()
	return func() { close(done); <-ended }
}

// locked reports whether another program has locked a byte.
func (f *File) locked(at int64) bool {
	l := unix.Flock_t{Type: unix.F_WRLCK, Start: at, Len: 1}
	return unix.FcntlFlock(uintptr(f.fd), unix.F_OFD_GETLK, &l) == nil && l.Type != unix.F_UNLCK
}
