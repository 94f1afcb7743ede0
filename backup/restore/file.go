package restore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"

	"coffer/backup/chunk"
	"coffer/backup/osfs"
	"coffer/backup/pack"
	"coffer/backup/store"
	"coffer/backup/table"
	"coffer/backup/tree"
	"coffer/upstream"
)

// outFile is a file that is being written. Its chunks arrive in any order, and concurrently.
type outFile struct {
	x   *restorer
	dir *outDir
	e   *tree.Entry

	left   atomic.Int32 // chunks to come
	failed atomic.Bool
	mu     sync.Mutex
	file   *osfs.File // nil: not open
	users  int        // of file
	made   bool
	ino    uint64 // inode of the file with the tempName, while it is closed

	recorded bool // the record for Undo contains this file
	waits    bool // it belongs to a database, and keeps its tempName when it is complete
}

// write writes one chunk. After the last chunk, it completes the file.
func (f *outFile) write(off int64, data []byte) {
	file, err := f.acquire()
	if err == nil {
		err = f.put(file, off, data)
	}
	if err != nil {
		f.giveUp(err)
	} else {
		f.x.doneBytes.Add(int64(len(data)))
	}
	last := f.left.Add(-1) == 0
	if last && !f.failed.Load() {
		f.complete(file)
	}
	if file != nil {
		f.release(last)
	}
}

// zeroBlock is the size of the blocks in which put looks for zeros.
const zeroBlock = 4 << 10

// put writes data. In a file with holes, blocks of zeros become holes, because a backup lists only the
// longest holes of a file.
func (f *outFile) put(file *osfs.File, off int64, data []byte) error {
	if len(f.e.Holes) == 0 {
		_, err := file.WriteAt(data, off)
		return err
	}
	for len(data) > 0 {
		n := int(min(int64(len(data)), zeroBlock-off%zeroBlock))
		zeros := isZero(data[:n])
		for n < len(data) {
			next := min(len(data)-n, zeroBlock)
			if isZero(data[n:n+next]) != zeros {
				break
			}
			n += next
		}
		if !zeros {
			if _, err := file.WriteAt(data[:n], off); err != nil {
				return err
			}
		}
		off, data = off+int64(n), data[n:]
	}
	return nil
}

func isZero(b []byte) bool { return len(b) == 0 || b[0] == 0 && bytes.Equal(b[1:], b[:len(b)-1]) }

// complete sets the size and metadata of a file whose data is written.
func (f *outFile) complete(file *osfs.File) {
	if len(f.e.Holes) > 0 {
		if err := file.Truncate(f.e.Size); err != nil {
			f.giveUp(fmt.Errorf("setting the size: %w", err))
			return
		}
	}
	if err := file.Apply(f.e, f.dir.ours); err != nil {
		f.x.log.Warn(tree.Join(f.dir.path, f.e.Name), err)
	}
	err := errTwice
	if file.Inode() != 0 {
		if f.waits {
			return
		}
		err = f.x.place(f.dir, f.e, f.recorded)
	}
	if err != nil {
		f.giveUp(err)
		return
	}
	f.x.doneFiles.Add(1)
}

// errTwice means that another restore writes the same file. Both give up.
var errTwice = errors.New("another restore writes the same file")

// maxOpenFiles is the number of incomplete files that are open.
const maxOpenFiles = 200

// errGivenUp means that an error of the file was reported already.
var errGivenUp = errors.New("the file was given up")

// acquire opens the file and counts its users.
func (f *outFile) acquire() (*osfs.File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed.Load() {
		return nil, errGivenUp
	}
	if f.file == nil {
		file, err := f.open()
		if err != nil {
			return nil, fmt.Errorf("opening: %w", err)
		}
		f.file, f.made = file, true
		f.x.openFiles.Add(1)
	}
	f.users++
	return f.file, nil
}

func (f *outFile) open() (file *osfs.File, err error) {
	temp := tempName(f.e.Name)
	if f.made {
		file, err = f.dir.Reopen(temp)
	} else {
		f.x.touch(f.dir)
		if file, err = f.dir.Create(temp); errors.Is(err, fs.ErrExist) { // left by a restore that was killed
			if err = f.dir.Remove(temp); err == nil {
				file, err = f.dir.Create(temp)
			}
		}
		if err == nil && len(f.e.Holes) > 0 {
			file.Sparse()
		}
	}
	if err != nil {
		return nil, err
	}
	if f.made && file.Inode() != f.ino {
		file.Close()
		return nil, errTwice
	}
	return file, nil
}

func (f *outFile) release(last bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.users--; f.users == 0 && (last || f.failed.Load() || f.x.openFiles.Load() > maxOpenFiles) {
		f.close()
	}
}

// close closes the file if it is open. The caller holds f.mu.
func (f *outFile) close() {
	if f.file != nil {
		if f.left.Load() > 0 {
			f.ino = f.file.Inode()
		}
		f.file.Close()
		f.file = nil
		f.x.openFiles.Add(-1)
	}
}

// abandon closes and removes all incomplete files after an error. The caller ensures that nothing
// writes any more.
func (x *restorer) abandon() {
	for _, f := range x.batch {
		f.mu.Lock()
		f.close()
		if f.made && f.left.Load() > 0 && !f.failed.Load() {
			if err := f.dir.Remove(tempName(f.e.Name)); err != nil {
				x.log.Warn(tree.Join(f.dir.path, f.e.Name), err)
			}
		}
		f.mu.Unlock()
	}
	x.placeDatabases(true)
	for i := len(x.all) - 1; i >= 0; i-- {
		x.relock(x.all[i])
	}
}

// giveUp reports a file that cannot be restored, and removes its incomplete data.
func (f *outFile) giveUp(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed.Swap(true) {
		return
	}
	if f.users == 0 {
		f.close()
	}
	if f.made {
		err = errors.Join(err, f.dir.Remove(tempName(f.e.Name)))
	}
	f.x.log.Failed(tree.Join(f.dir.path, f.e.Name), err)
}

// fetcher reads packs and writes their chunks to files. It is not safe for concurrent use.
type fetcher struct {
	x        *restorer
	hash     *chunk.Hasher
	segments store.SegmentReader
}

// packAttempts is the number of attempts to read a pack if the connection breaks.
const packAttempts = 3

// pack writes all chunks that are wanted from a pack. wants are sorted by segment. If the pack is damaged, it reports
// the affected files and returns nil.
func (f *fetcher) pack(ctx context.Context, n pack.Name, wants []want) error {
	info, err := f.x.st.Pack(n)
	if err != nil {
		return err
	}
	for attempt := 1; len(wants) > 0; attempt++ {
		rest, err := f.stream(ctx, info, wants)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if len(rest) < len(wants) {
			attempt = 1
		}
		wants = rest
		if errors.Is(err, upstream.ErrUnavailable) && attempt < packAttempts {
			continue
		}
		if errors.Is(err, upstream.ErrUnavailable) {
			return store.Damaged(store.PackName(info.Name), err)
		}
		if wants, err = f.elsewhere(ctx, info, wants, err); err != nil {
			return err
		}
	}
	return nil
}

// elsewhere reads the chunks of an unreadable segment from other packs. If no other pack has a chunk, it reports the
// file with err. It returns the wants of later segments.
func (f *fetcher) elsewhere(ctx context.Context, info table.Info, wants []want, err error) ([]want, error) {
	err = store.Damaged(store.PackName(info.Name), err)
	bad := wants[0].seg
	for len(wants) > 0 && (wants[0].seg == bad || errors.Is(err, store.ErrNotExist)) {
		w := wants[0]
		data, cerr := f.x.st.Elsewhere(ctx, w.id, info.Name, err)
		switch {
		case cerr == nil:
			w.f.write(w.off, data)
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		default:
			w.f.giveUp(err)
		}
		wants = wants[1:]
	}
	return wants, nil
}

// stream reads the wanted segments of a pack with one request. It returns the wants that it has not written.
func (f *fetcher) stream(ctx context.Context, info table.Info, wants []want) ([]want, error) {
	first, last := info.Segments[wants[0].seg], info.Segments[wants[len(wants)-1].seg]
	at := int64(first.Off)
	body, err := f.x.st.OpenRange(ctx, info.Name, info.Size, at, int64(last.Off)+int64(last.Stored))
	if err != nil {
		return wants, err
	}
	defer body.Close()
	for len(wants) > 0 {
		seg := wants[0].seg
		place := info.Segments[seg]
		data, err := f.segments.Read(body, int64(place.Off)-at, place)
		if err != nil {
			return wants, err
		}
		at = int64(place.Off) + int64(place.Stored)
		f.x.received.Add(int64(place.Stored))
		for len(wants) > 0 && wants[0].seg == seg {
			w := wants[0]
			part := data[w.at : w.at+w.len]
			if f.hash.Sum(part) != w.id {
				return wants, fmt.Errorf("chunk %s: %w", w.id, store.ErrCorrupt)
			}
			w.f.write(w.off, part)
			wants = wants[1:]
		}
	}
	return nil, nil
}
