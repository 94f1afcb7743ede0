package sftp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pkg/sftp"

	"coffer/internal/errhint"
	"coffer/upstream"
	"coffer/upstream/layout"
)

// session is one connection to the server.
type session struct {
	*sftp.Client
	close func() error // closes Client and conn, once
	done  chan struct{}
	form  layout.Form
	piece atomic.Int64 // bytes that a file sends at once
}

var errConnection = errors.New("connection failed")

// These timeouts are needed because a server may accept connections while its SFTP process hangs, for example on a
// failed disk.
const (
	handshakeTimeout = time.Minute // for the first reply, which waits for rclone to reach the cloud drive
	replyTimeout     = time.Hour   // for later replies, which may wait for rclone to upload a whole file
)

// connect returns the current session, or a new one if there is none. Concurrent callers
// share one attempt.
func (b *Backend) connect(ctx context.Context) (*session, error) {
	select {
	case b.connecting <- struct{}{}:
		defer func() { <-b.connecting }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if b.session != nil && !b.session.ended() {
		return b.session, nil
	}

	conn, err := b.config.Connect()
	if err != nil {
		return nil, err
	}
	s, err := newSession(ctx, conn, b.config.CloudDrive)
	if err != nil {
		return nil, err
	}

	s.form = layout.Detect(func(path string) error { return s.stat(ctx, b.path(path)) })
	if err := ctx.Err(); err != nil {
		// The layout may have been detected wrongly, so do not share this session.
		_ = s.close()
		return nil, err
	}
	b.session = s
	return s, nil
}

// ended reports whether the connection is closed or broken.
func (s *session) ended() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

// newSession performs the SFTP handshake on conn, giving up after handshakeTimeout. If ordered is set, the session writes
// each file sequentially, as rclone requires.
func newSession(ctx context.Context, conn io.ReadWriteCloser, ordered bool) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()

	// Closing the connection unblocks the handshake.
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	output := &textDetector{Reader: conn}
	client, err := sftp.NewClientPipe(output, conn, sftp.UseConcurrentWrites(!ordered))

	// stop returns false if the context has ended, and the connection is being closed.
	if !stop() {
		err = errors.Join(ctx.Err(), err)
	}
	if err != nil {
		// Close may know why the connection has failed.
		reason := conn.Close()
		if output.isText && !ordered {
			return nil, errGreeting
		}
		if reason != nil {
			return nil, reason
		}
		return nil, fmt.Errorf("the server does not speak SFTP: %w: %w", upstream.ErrUnavailable, err)
	}

	// The session ends with its connection, whichever side closes it.
	s := &session{Client: client, done: make(chan struct{})}
	s.piece.Store(minPiece)
	s.close = sync.OnceValue(func() error { return errors.Join(conn.Close(), client.Close()) })
	go func() {
		_ = client.Wait() // each call returns this error, too
		close(s.done)
		_ = s.close()
	}()
	return s, nil
}

var errGreeting = errhint.With(errhint.Reword(upstream.ErrNoLogin, "the server's login shell prints text, which breaks SFTP"),
	"Log in with ssh to read it. If it is a greeting, make scripts such as ~/.bashrc print it only in interactive sessions.")

// textDetector notices if a server sends text instead of its first packet, whose length starts with a zero byte.
type textDetector struct {
	io.Reader
	started, isText bool
}

func (d *textDetector) Read(p []byte) (int, error) {
	n, err := d.Reader.Read(p)
	if n > 0 && !d.started {
		d.started = true
		d.isText = p[0] != 0
	}
	return n, err
}

// Close closes the connection. The next call opens a new one.
func (b *Backend) Close() error {
	b.connecting <- struct{}{}
	defer func() { <-b.connecting }()
	if s := b.session; s != nil {
		_ = s.close() // all finished writes are durable already
		<-s.done
	}
	return nil
}

// request makes the blocking SFTP call fn cancelable. If ctx is done first, ask returns while fn continues in the
// background, so fn must not use the caller's memory.
//
// If fn exceeds replyTimeout or fails without a reply from the server, ask closes the session and returns
// [upstream.ErrUnavailable].
func request[T any](ctx context.Context, s *session, fn func() (T, error)) (value T, err error) {
	if err := ctx.Err(); err != nil {
		return value, err
	}

	// Closing the session ends fn.
	timeout := time.AfterFunc(replyTimeout, func() { _ = s.close() })
	defer timeout.Stop()

	type reply struct {
		value T
		err   error
	}
	replies := make(chan reply, 1)
	go func() {
		value, err := fn()
		replies <- reply{value, err}
	}()

	select {
	case <-ctx.Done():
		return value, ctx.Err()
	case a := <-replies:
		if a.err != nil && !isServerReply(a.err) {
			// Drop the connection, so that the next call starts with a fresh one.
			_ = s.close()
			<-s.done
			a.err = fmt.Errorf("%w: %w: %w", upstream.ErrUnavailable, errConnection, a.err)
		}
		return a.value, a.err
	}
}

// isServerReply reports whether err stems from a server reply, which means that the connection still works.
func isServerReply(err error) bool {
	_, isStatus := errors.AsType[*sftp.StatusError](err)
	return isStatus || errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) ||
		err == io.EOF || errors.Is(err, upstream.ErrDamaged)
}

// call is like [request], but fn returns only an error.
func call(ctx context.Context, s *session, fn func() error) error {
	_, err := request(ctx, s, func() (struct{}, error) { return struct{}{}, fn() })
	return err
}

func (s *session) stat(ctx context.Context, path string) error {
	_, err := request(ctx, s, func() (fs.FileInfo, error) { return s.Stat(path) })
	return err
}

func (s *session) mkdir(ctx context.Context, path string) error {
	return call(ctx, s, func() error { return s.MkdirAll(path) })
}

func (s *session) remove(ctx context.Context, path string) error {
	return call(ctx, s, func() error { return s.Remove(path) })
}

func (s *session) readDir(ctx context.Context, path string) ([]fs.FileInfo, error) {
	return request(ctx, s, func() ([]fs.FileInfo, error) { return s.ReadDirContext(ctx, path) })
}

// Files are transferred in pieces. Large pieces are fast, because the library splits them into concurrent requests,
// but on a slow link they would delay all other requests. A piece is therefore sized to take about pieceTime.
const (
	minPiece  = 32 << 10
	maxPiece  = 1 << 20
	pieceTime = 250 * time.Millisecond
)

// file is a file that is being written.
type file struct {
	ctx     context.Context
	session *session
	remote  *sftp.File
	buffer  []byte
	size    int64
}

func (s *session) create(ctx context.Context, path string) (*file, error) {
	f, err := request(ctx, s, func() (*sftp.File, error) { return s.Create(path) })
	return &file{ctx: ctx, session: s, remote: f, buffer: make([]byte, 0, maxPiece)}, err
}

// Write buffers p, and sends the buffer to the server whenever it reaches the session's current transfer size.
func (f *file) Write(p []byte) (n int, err error) {
	for n < len(p) {
		pieceSize := int(f.session.piece.Load())
		room := max(pieceSize-len(f.buffer), 0)
		taken := min(len(p)-n, room)
		f.buffer = append(f.buffer, p[n:n+taken]...)
		n += taken

		if len(f.buffer) >= pieceSize {
			if err := f.flush(); err != nil {
				return n, err
			}
		}
	}
	return n, nil
}

// flush sends the buffer.
func (f *file) flush() error {
	// Detach the buffer, because a canceled write keeps reading it in the background.
	data := f.buffer
	f.buffer = nil

	began := time.Now()
	err := call(f.ctx, f.session, func() error {
		_, err := f.remote.Write(data)
		return err
	})
	if err != nil {
		return err
	}

	f.size += int64(len(data))
	f.buffer = data[:0]
	f.session.adaptPiece(int64(len(data)), time.Since(began))
	return nil
}

// adaptPiece adjusts how many bytes the session sends per write, so that each write takes about pieceTime. The
// arguments are the size and duration of the last write. Small writes are ignored, because they say nothing about
// throughput.
func (s *session) adaptPiece(size int64, took time.Duration) {
	if size < minPiece {
		return
	}

	// The added nanosecond prevents a division by zero.
	sentInPieceTime := size * int64(pieceTime) / int64(took+1)
	s.piece.Store(min(max(sentInPieceTime, minPiece), maxPiece))
}

// finish sends the rest of the file, closes it, and verifies its length. If the server supports fsync, it also makes
// the file durable.
func (f *file) finish() error {
	if err := f.flush(); err != nil {
		return err
	}

	return call(f.ctx, f.session, func() error {
		if _, ok := f.session.HasExtension("fsync@openssh.com"); ok {
			if err := f.remote.Sync(); err != nil {
				return err
			}
		}
		if err := f.remote.Close(); err != nil {
			return err
		}

		stat, err := f.session.Stat(f.remote.Name())
		if err != nil {
			return err
		}
		if stat.Size() != f.size {
			return fmt.Errorf("server stored %d of %d bytes: %w", stat.Size(), f.size, upstream.ErrDamaged)
		}
		return nil
	})
}

// abandon closes and removes an incomplete file. It waits for that unless the write was canceled, because space that is
// freed later could keep the next write from recognizing a full disk.
func (f *file) abandon() {
	removed := make(chan struct{})
	go func() {
		defer close(removed)
		_ = f.remote.Close()
		_ = f.session.Remove(f.remote.Name()) // if this fails, a sweep removes the file later
	}()

	_ = call(f.ctx, f.session, func() error {
		<-removed
		return nil
	})
}

// reader is a file that is being read.
type reader struct {
	ctx     context.Context
	session *session
	remote  *sftp.File
	length  int64
	modTime time.Time
	content []byte // of a small file; otherwise nil

	classify func(read func() error) error // makes each read; see [Backend.classifyRead]
}

// open opens a file for reading. It reads a small file into memory.
func (s *session) open(ctx context.Context, path string, classify func(read func() error) error) (*reader, error) {
	r, err := request(ctx, s, func() (*reader, error) {
		f, err := s.Open(path)
		if err != nil {
			return nil, err
		}
		stat, err := f.Stat()
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
		return &reader{ctx: ctx, session: s, remote: f, length: stat.Size(), modTime: stat.ModTime(), classify: classify}, nil
	})
	if err != nil || r.length <= 0 || r.length > minPiece {
		return r, err
	}

	// Read small files in one go, because rclone makes a new request for every seek.
	content := make([]byte, r.length)
	n, err := r.ReadAt(content, 0)
	if err != nil && err != io.EOF {
		return nil, errors.Join(err, r.Close())
	}
	r.content = content[:n]
	return r, nil
}

func (r *reader) ReadAt(p []byte, off int64) (n int, err error) {
	if r.content != nil {
		return bytes.NewReader(r.content).ReadAt(p, off)
	}

	err = r.classify(func() error {
		// The read may continue after ask has returned, so it must not write to p.
		data, err := request(r.ctx, r.session, func() ([]byte, error) {
			data := make([]byte, len(p))
			n, err := r.readFull(data, off)
			return data[:n], err
		})
		n = copy(p, data)
		return err
	})
	return n, err
}

// readFull reads from the remote file and keeps going after a short read. The SFTP library treats a short read as EOF,
// but a server also stops early at a bad sector, and reports the error only on the next request.
func (r *reader) readFull(p []byte, off int64) (n int, err error) {
	for {
		m, err := r.remote.ReadAt(p[n:], off+int64(n))
		n += m
		if err != io.EOF || m == 0 || off+int64(n) >= r.length {
			return n, err
		}
	}
}

// Close implements [io.Closer]. It does not wait for the server.
func (r *reader) Close() error {
	go func() { _ = r.remote.Close() }() // read-only, so nothing can be lost
	return nil
}
