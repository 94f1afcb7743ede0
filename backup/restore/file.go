package restore

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// outFile is a file that is being written. Its chunks arrive in any order, and concurrently.
type outFile struct {
	restorer *restorer
	dir      *outDir
	entry    *tree.Entry

	pending atomic.Int32 // chunks to come
	failed  atomic.Bool
	mu      sync.Mutex
	file    *osfs.File // nil: not open
	users   int        // of file
	created bool

	closedAs fileIdentity // of the file with the tempName, while it is closed
	closeErr error        // why the file lacks data that was written before it was closed

	replaces fileVersion // the existing file when this file was planned

	logged     bool // the file is in the undo log
	inDatabase bool // it belongs to a database, and keeps its tempName when it is complete
}

// fileIdentity recognizes a file when it is opened again. The inode is not enough, because a user who deletes the file
// and creates their own usually gets the same number.
type fileIdentity struct {
	inode uint64
	owner uint32
}

func identify(file *osfs.File) fileIdentity {
	var e tree.Entry
	if file.Stat(&e) != nil {
		return fileIdentity{}
	}
	return fileIdentity{file.Inode(), e.UID}
}

// inProgress reports whether chunks of the file are still to come.
func (f *outFile) inProgress() bool { return f.pending.Load() > 0 && !f.failed.Load() }

// write writes one chunk. After the last chunk, it completes the file.
func (f *outFile) write(off int64, data []byte) {
	file, err := f.acquire()
	if err != nil {
		f.fail(err)
		f.pending.Add(-1)
		return
	}

	if err := f.put(file, off, data); err != nil {
		f.fail(err)
	} else {
		f.restorer.doneBytes.Add(int64(len(data)))
	}

	last := f.pending.Add(-1) == 0
	if last && !f.failed.Load() {
		f.complete(file)
	}
	f.release(last)
}

// zeroBlock is the size of the blocks in which put looks for zeros.
const zeroBlock = 4 << 10

// put writes data at offset off. In a sparse file it skips all-zero blocks so that they become holes. This is needed
// because a snapshot may record only a file's longest holes and store the others as zeros.
func (f *outFile) put(file *osfs.File, off int64, data []byte) error {
	if len(f.entry.Holes) == 0 {
		_, err := file.WriteAt(data, off)
		return err
	}

	for len(data) > 0 {
		n, zeros := nextRun(off, data)
		if !zeros {
			if _, err := file.WriteAt(data[:n], off); err != nil {
				return err
			}
		}
		off += int64(n)
		data = data[n:]
	}
	return nil
}

// nextRun returns the length of the leading run of zero or non-zero blocks in data, and which of the two it is. off
// is the file offset of data, which determines the block alignment.
func nextRun(off int64, data []byte) (n int, zeros bool) {
	n = int(min(int64(len(data)), zeroBlock-off%zeroBlock))
	zeros = isZero(data[:n])
	for n < len(data) {
		next := min(len(data)-n, zeroBlock)
		if isZero(data[n:n+next]) != zeros {
			break
		}
		n += next
	}
	return n, zeros
}

// isZero reports whether b contains only zeros: the first byte is zero, and each byte equals the one before it.
func isZero(b []byte) bool { return len(b) == 0 || (b[0] == 0 && bytes.Equal(b[1:], b[:len(b)-1])) }

// complete sets the size and metadata of a fully written file and renames it into place. The files of a database are
// renamed later, all together.
func (f *outFile) complete(file *osfs.File) {
	// Writes alone do not create a trailing hole.
	if len(f.entry.Holes) > 0 {
		if err := file.Truncate(f.entry.Size); err != nil {
			f.fail(fmt.Errorf("setting the size: %w", err))
			return
		}
	}

	// A file that lacks data must not replace the existing one.
	if err := file.Flush(); err != nil {
		f.fail(fmt.Errorf("writing: %w", err))
		return
	}

	if err := file.Apply(f.entry, f.dir.ownsNewFiles); err != nil {
		f.restorer.reportNotApplied(tree.Join(f.dir.path, f.entry.Name), f.entry, err)
	}
	if f.restorer.options.SyncEach {
		if err := file.Sync(); err != nil {
			f.fail(fmt.Errorf("syncing: %w", err))
			return
		}
	}

	// If the file has been unlinked, another restore removed it.
	if file.Inode() == 0 {
		f.fail(errConcurrentRestore)
		return
	}
	if f.inDatabase {
		return
	}
	if err := f.restorer.install(f.dir, f.entry, f.replaces, f.logged); err != nil {
		f.fail(err)
		return
	}
	f.restorer.doneFiles.Add(1)
}

// errConcurrentRestore means that another restore is writing the same file, in which case both fail.
var errConcurrentRestore = errors.New("another restore is writing the same file")

// maxOpenFiles limits the number of incomplete files that are kept open.
const maxOpenFiles = 200

// errAlreadyFailed means that the file has failed and its error has already been reported.
var errAlreadyFailed = errors.New("the file was not restored")

// acquire opens the file if necessary and takes a reference, which the caller must release.
func (f *outFile) acquire() (*osfs.File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed.Load() {
		return nil, errAlreadyFailed
	}
	if f.closeErr != nil {
		return nil, fmt.Errorf("writing: %w", f.closeErr)
	}

	if f.file == nil {
		file, err := f.open()
		if err != nil {
			return nil, fmt.Errorf("opening: %w", err)
		}
		f.file = file
		f.created = true
		f.restorer.openFiles.Add(1)
	}
	f.users++
	return f.file, nil
}

// open creates the file under its tempName, or opens it again. The caller holds f.mu.
func (f *outFile) open() (*osfs.File, error) {
	temp := tempName(f.entry.Name)
	if !f.created {
		return f.create(temp)
	}

	file, err := f.dir.Reopen(temp)
	if err != nil {
		return nil, err
	}
	if identify(file) != f.closedAs {
		_ = file.Close() // nothing was written
		return nil, errConcurrentRestore
	}
	return file, nil
}

// create creates the empty file under the name temp.
func (f *outFile) create(temp string) (*osfs.File, error) {
	f.restorer.prepareChange(f.dir)
	file, err := f.dir.Create(temp)
	if errors.Is(err, fs.ErrExist) {
		// A restore that was killed has left this file.
		if err := f.dir.Remove(temp); err != nil {
			return nil, err
		}
		file, err = f.dir.Create(temp)
	}
	if err != nil {
		return nil, err
	}

	if len(f.entry.Holes) > 0 {
		file.SetSparse()
	}
	return file, nil
}

// release drops a reference taken by [outFile.acquire]. The argument is true after the file's last chunk.
//
// Once unreferenced, a finished or failed file is closed. An unfinished file stays open for its next chunk, unless too
// many files are open.
func (f *outFile) release(last bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.users--
	if f.users == 0 && (last || f.failed.Load() || f.restorer.openFiles.Load() > maxOpenFiles) {
		f.close()
	}
}

// close closes the file if it is open. The caller holds f.mu.
func (f *outFile) close() {
	if f.file == nil {
		return
	}

	// open must notice if another restore or another user has replaced the file.
	if f.pending.Load() > 0 {
		f.closedAs = identify(f.file)
	}
	f.closeErr = f.file.Close()
	f.file = nil
	f.restorer.openFiles.Add(-1)
}

// abandon closes all incomplete files after the error cause, and removes those that are not worth resuming. The caller
// ensures that nothing writes any more.
func (r *restorer) abandon(cause error) {
	for _, f := range r.batch {
		f.mu.Lock()
		f.close()
		if f.created && f.inProgress() && !f.worthResuming(cause) {
			if err := f.dir.Remove(tempName(f.entry.Name)); err != nil {
				r.log.Warn(tree.Join(f.dir.path, f.entry.Name), err)
			}
		}
		f.mu.Unlock()
	}

	failIncomplete := !r.options.Resume
	r.installDatabases(failIncomplete)
	for _, d := range slices.Backward(r.dirs) {
		r.restoreMode(d)
	}
	if r.top != nil && r.top.Dir != nil {
		r.restoreMode(r.top) // an early failure comes before it is in the list
	}
}

// fail reports a file that cannot be restored, and removes its incomplete data.
func (f *outFile) fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed.Swap(true) {
		return
	}
	if f.users == 0 {
		f.close()
	}
	if f.created {
		err = errors.Join(err, f.dir.Remove(tempName(f.entry.Name)))
	}
	f.restorer.log.Failed(tree.Join(f.dir.path, f.entry.Name), err)
}
