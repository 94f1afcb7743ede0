package scan

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"math"

	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

const (
	// readAttempts is the maximum number of attempts to read a file that keeps changing.
	readAttempts = 3

	// largeFile is the size from which a file gets only one attempt, in bytes. Such a file, for example the disk of a
	// running virtual machine, would change during the next attempt, too.
	largeFile = 16 << 20
)

// reader reads files and gives their chunks to the workers.
type reader struct {
	*run
	chunker *chunker
	reading *content // the file that is being read, or nil; changes only under the gate
}

// loop processes tasks until the channel is closed. After an error it stops reading but still releases the tasks'
// directories.
func (r *reader) loop(tasks <-chan task) error {
	var err error
	for t := range tasks {
		if err == nil {
			err = r.do(t)
		}
		t.download.end()
		t.node.release()
	}
	if err != nil {
		return err
	}
	return r.endTask(r.chunker.flush)
}

// do runs one task, which normally means reading a file. A task can also be an end marker (endOfDir), which tells a
// directory that no more of its files will be queued.
func (r *reader) do(t task) error {
	r.current.Store(t.node)
	if t.slot == endOfDir {
		return r.endTask(t.node.childDone)
	}
	if err := r.file(t); err != nil || r.openPages.Load() <= maxOpenPages {
		return err
	}
	return r.endTask(r.chunker.flush)
}

// startFile starts collecting the chunks of t's file and makes them visible to checkpoints.
func (r *reader) startFile(t task) *content {
	r.gate.RLock()
	defer r.gate.RUnlock()
	r.clearReading()
	r.reading = newContent(t)
	return r.reading
}

// endTask clears the reader's current file and runs the callback. It blocks checkpoints meanwhile, so that none sees a
// half-updated file or directory. The callback must not do I/O on the source, which could hang.
func (r *reader) endTask(complete func() error) error {
	r.gate.RLock()
	defer r.gate.RUnlock()
	r.clearReading()
	return complete()
}

// clearReading stops counting the current file as partly read. The caller holds r.gate.
func (r *reader) clearReading() {
	if r.reading != nil {
		r.partBytes.Add(-r.reading.size)
	}
	r.reading = nil
}

// file reads one file, retrying if it changes during the read.
func (r *reader) file(t task) error {
	if !t.reread && !r.options.Budget.admit(t.entry().Size) {
		return r.finishUnreadable(t, report.ErrNoRoom)
	}
	if isDatabase(t) {
		return r.database(t)
	}

	// A hard-linked file is normally read only once; see link.go.
	link, first := r.links.join(t.entry())
	if first {
		defer close(link.read)
	} else if link != nil && r.awaitFirstLink(link) {
		return r.endTask(func() error { return r.follow(link, t) })
	}

	for attempt := 1; ; attempt++ {
		again, err := r.attempt(t, attempt == readAttempts)
		if stop := context.Cause(r.ctx); stop != nil {
			return stop
		}
		if err != nil {
			return r.finishUnreadable(t, err)
		}

		if !again {
			if first {
				r.reading.offerToFollowers(link)
			}
			return r.endTask(r.reading.ChunkDone)
		}
	}
}

// attempt reads a file once and updates its entry. If the file changed during the read, it instead returns true to ask
// for a retry. For a large file, or on the last attempt, it accepts the content anyway and flags the entry as Changed.
func (r *reader) attempt(t task, last bool) (again bool, err error) {
	e := t.entry()
	f, started, err := t.open()
	if err != nil {
		return false, err
	}
	defer f.Close()

	var before, after tree.Entry
	if err := f.Stat(&before); err != nil {
		return false, err
	}
	if before.Type != tree.File {
		return false, errors.New("is no longer a regular file")
	}

	content := r.startFile(t)
	size, err := r.readContent(content, f, before.Size, math.MaxInt64)
	if err != nil {
		return false, err
	}

	if err := f.Stat(&after); err != nil {
		return false, err
	}
	changed := before.Mtime != after.Mtime || before.Ctime != after.Ctime || before.Size != after.Size
	if changed && !last && size < largeFile {
		return true, nil
	}

	r.updateEntry(e, &after, size)
	t.node.volume.forgetInode(e)
	r.clearRacyCtime(e, started)
	path := tree.Join(t.node.path, e.Name)
	if err := f.Details(e); err != nil {
		r.log.Warn(path, err)
	}
	if changed {
		e.Flags |= tree.Changed
		r.unstable.Store(true)
		r.log.Warn(path, errors.New("changed while being read"))
	}

	content.valid = true
	return false, nil
}

// updateEntry replaces the metadata in e with a more recent stat result, because the file may have changed since the
// scanner saw it. The size is passed separately, as the number of bytes actually read, because some file systems
// report wrong sizes.
func (r *reader) updateEntry(e, now *tree.Entry, size int64) {
	r.allBytes.Add(size - e.Size)

	updated := *now
	updated.Name = e.Name
	updated.Size = size

	// now holds the kernel's device number, whereas snapshots store a stable ID, and only for hard links.
	updated.Device = 0
	if updated.Flags&tree.Linked != 0 {
		updated.Device = e.Device
	}
	*e = updated
}

// finishUnreadable completes a file that could not be read. It is omitted if it has vanished, and otherwise carried
// over from the previous snapshot.
func (r *reader) finishUnreadable(t task, err error) error {
	e := t.entry()
	r.allBytes.Add(-e.Size)
	if errors.Is(err, fs.ErrNotExist) {
		*e = tree.Entry{}
	} else {
		if osfs.InUse(err) {
			err = report.ErrInUse
		}
		r.carryOverContent(e, t.old)
		r.failed(t.node, e.Name, err, !isSaved(e))
		r.allBytes.Add(e.Size)
		r.doneBytes.Add(e.Size)
	}

	// Undo the counts made by scanFile.
	if e.Type == 0 || e.Flags&tree.Missing != 0 {
		r.files.Add(-1)
	}
	if t.old == nil {
		r.newFiles.Add(-1)
	} else {
		r.changedFiles.Add(-1)
	}
	r.allFiles.Add(-1)
	return r.endTask(func() error { return t.node.done(t.slot) })
}

// fileReader counts the bytes that it reads, and stops when the run ends.
type fileReader struct {
	tree.SourceFile
	run *run
}

// Read implements [io.Reader].
func (f fileReader) Read(b []byte) (int, error) {
	n, err := f.SourceFile.Read(b)
	f.run.bytesRead.Add(int64(n))
	return n, cmp.Or(context.Cause(f.run.ctx), err)
}

// readContent reads f into c and returns the file's size. The end argument is the offset at which to stop reading.
// sizeHint may be wrong on some file systems.
func (r *reader) readContent(c *content, f tree.SourceFile, sizeHint, end int64) (size int64, err error) {
	src := fileReader{f, r.run}

	// Look for holes only in files larger than the minimum chunk size.
	var holes []tree.Hole
	s, ok := f.(sparse)
	if ok && sizeHint > int64(r.chunker.cutter.Params().Min) {
		holes, err = s.Holes(sizeHint)
		if err != nil {
			return 0, err
		}
	}

	// Read the data before each hole, and skip the hole.
	var file cursor
	for i, h := range holes {
		if h.Off > file.offset {
			err := r.chunker.add(io.LimitReader(src, h.Off-file.offset), &file, c)
			if err != nil || file.offset < h.Off {
				// The file has become shorter.
				c.holes = holes[:i]
				return file.offset, err
			}
		}

		file.offset = h.Off + h.Len
		if _, err := s.Seek(file.offset, io.SeekStart); err != nil {
			return file.offset, err
		}
	}

	// Read the data after the last hole.
	c.holes = holes
	err = r.chunker.add(io.LimitReader(src, end-file.offset), &file, c)
	return file.offset, err
}

// markHighEntropy sets or clears the flag [tree.HighEntropy].
func markHighEntropy(e *tree.Entry, highEntropy bool) {
	e.Flags &^= tree.HighEntropy
	if highEntropy {
		e.Flags |= tree.HighEntropy
	}
}
