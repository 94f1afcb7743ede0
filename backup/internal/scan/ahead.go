package scan

import (
	"bytes"
	"io"
	"time"

	"golang.org/x/sync/semaphore"

	"coffer/backup/tree"
)

// Opening an object takes a round trip to its provider, so small objects are downloaded into memory ahead of the readers. More
// readers would hide the delay too, but each of them needs several megabytes. A large object is not opened early, because a
// server closes a response that is not being read.

const (
	aheadBytes    = 32 << 20 // of all downloads that have not been stored yet
	minAheadShare = 1 << 20  // what a download counts at least, which limits their number
	maxAheadFile  = 8 << 20
)

// download is a file that is being read ahead.
type download struct {
	started time.Time
	done    chan struct{}
	release func() // returns its share of aheadBytes

	// These are valid once done is closed.
	file tree.SourceFile // nil once a reader has taken it
	err  error
}

// readAhead passes on the tasks in their order, and starts the downloads of their files.
func (r *run) readAhead(tasks <-chan task) <-chan task {
	started := make(chan task, cap(tasks))
	room := semaphore.NewWeighted(aheadBytes)
	go func() {
		defer close(started)
		for t := range tasks {
			if t.slot != endOfDir && t.entry().Size <= maxAheadFile {
				t.download = r.startDownload(t, room)
			}
			started <- t
		}
	}()
	return started
}

// startDownload waits for room, and starts to read the file of t. It returns nil if the run has ended.
func (r *run) startDownload(t task, room *semaphore.Weighted) *download {
	name, size := t.entry().Name, t.entry().Size
	share := max(size, minAheadShare)
	if room.Acquire(r.ctx, share) != nil {
		return nil
	}

	d := &download{started: time.Now(), done: make(chan struct{}), release: func() { room.Release(share) }}
	go func() {
		defer close(d.done)
		d.file, d.err = openBuffered(t.node.dir, name, size)
	}()
	return d
}

// openBuffered opens a file, and reads its first size bytes into memory.
func openBuffered(dir tree.SourceDir, name string, size int64) (tree.SourceFile, error) {
	f, err := dir.File(name)
	if err != nil {
		return nil, err
	}

	// The additional byte reaches the end of the response, which frees its connection.
	start := make([]byte, size+1)
	n, err := fill(f, start)
	if err != nil && err != io.EOF {
		f.Close()
		return nil, err
	}
	return bufferedFile{f, io.MultiReader(bytes.NewReader(start[:n]), f)}, nil
}

// bufferedFile is a file whose start has been read already.
type bufferedFile struct {
	tree.SourceFile
	content io.Reader
}

func (f bufferedFile) Read(b []byte) (int, error) { return f.content.Read(b) }

// open opens the file of t, and returns when that began. The first call uses the download, if there is one.
func (t task) open() (f tree.SourceFile, started time.Time, err error) {
	if d := t.download; d != nil {
		<-d.done
		f, d.file = d.file, nil
		if f != nil || d.err != nil {
			return f, d.started, d.err
		}
	}
	f, err = t.node.dir.File(t.entry().Name)
	return f, time.Now(), err
}

// end waits for the download, which may be nil, and frees what it holds.
func (d *download) end() {
	if d == nil {
		return
	}
	<-d.done
	if d.file != nil {
		d.file.Close()
	}
	d.release()
}
