package sftp_test

import (
	"errors"
	"io"
	"net"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	pkgsftp "github.com/pkg/sftp"

	"coffer/test/backendtest"
	"coffer/test/testfiles"
	"coffer/upstream"
	"coffer/upstream/internal/sftp"
)

// drive is a server on which two files can have one name, as on Google Drive. Its lists can be late.
type drive struct {
	pkgsftp.Handlers

	mu         sync.Mutex
	duplicates map[string]bool // paths that exist twice
	hidden     map[string]bool // names that lists do not contain yet
	created    []string        // folders
	removed    []string        // folders
}

func newDrive() *drive {
	return &drive{Handlers: pkgsftp.InMemHandler(), duplicates: make(map[string]bool), hidden: make(map[string]bool)}
}

func (d *drive) connect() (io.ReadWriteCloser, error) {
	return serve(pkgsftp.Handlers{FileGet: d.FileGet, FilePut: d.FilePut, FileCmd: d, FileList: d}), nil
}

// serve starts an SFTP server in memory and returns the connection to it.
func serve(handlers pkgsftp.Handlers) io.ReadWriteCloser {
	client, server := net.Pipe()
	go func() {
		_ = pkgsftp.NewRequestServer(server, handlers).Serve() // ends when the test closes the pipe
	}()
	return client
}

func (d *drive) Filecmd(r *pkgsftp.Request) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case r.Method == "Remove" && d.duplicates[r.Filepath]:
		delete(d.duplicates, r.Filepath)
		return nil
	case r.Method == "Rmdir":
		d.removed = append(d.removed, r.Filepath)
	case r.Method == "Mkdir":
		d.created = append(d.created, r.Filepath)
	}
	return d.FileCmd.Filecmd(r)
}

func (d *drive) Filelist(r *pkgsftp.Request) (pkgsftp.ListerAt, error) {
	found, err := d.FileList.Filelist(r)
	if err != nil || r.Method != "List" {
		return found, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	files := make([]os.FileInfo, 1000)
	n, err := found.ListAt(files, 0)
	var list lister
	for _, f := range files[:n] {
		if !d.hidden[f.Name()] {
			list = append(list, f)
		}
		if d.duplicates[path.Join(r.Filepath, f.Name())] {
			list = append(list, f)
		}
	}
	if err == io.EOF {
		err = nil
	}
	return list, err
}

type lister []os.FileInfo

func (l lister) ListAt(files []os.FileInfo, off int64) (int, error) {
	n := copy(files, l[min(off, int64(len(l))):])
	if n < len(files) {
		return n, io.EOF
	}
	return n, nil
}

func TestCloudDrive(t *testing.T) {
	d := newDrive()
	b := sftp.New(sftp.Config{Connect: d.connect, Path: "/", CloudDrive: true, Folders: []string{"repo/packs/00", "repo/packs/01"}})
	defer b.Close()
	if err := b.Create(t.Context()); err != nil {
		t.Fatal(err)
	}
	folders := len(d.created)
	for _, name := range []string{"repo/packs/00/twice", "repo/packs/00/once", "repo/packs/01/new"} {
		backendtest.Put(t, b, name, []byte("x"), upstream.PutOptions{})
	}
	d.mu.Lock()
	d.duplicates["/repo/packs/00/twice="] = true
	d.hidden["new="] = true
	d.mu.Unlock()

	if names := backendtest.List(t, b, "", ""); len(names) != 2 {
		t.Errorf("listed %q, want each name once", names)
	}
	if got, _ := backendtest.Get(t, b, "repo/packs/01/new", 0, -1); string(got) != "x" {
		t.Errorf("an object that is not listed yet contains %q", got)
	}
	if err := b.Delete(t.Context(), "repo/packs/00/twice"); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Head(t.Context(), "repo/packs/00/twice"); !errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("one of the two files with this name is left: %v", err)
	}
	if err := b.Create(t.Context()); err != nil { // as a second machine does
		t.Fatal(err)
	}
	if len(d.created) != folders {
		t.Errorf("folders were created again: %q", d.created[folders:])
	}
}

// losingTemp deletes the next file that a client renames, like another machine that takes it for abandoned.
type losingTemp struct {
	pkgsftp.FileCmder
	armed atomic.Bool
}

func (l *losingTemp) Filecmd(r *pkgsftp.Request) error {
	if r.Method == "Rename" && l.armed.Swap(false) {
		if err := l.FileCmder.Filecmd(pkgsftp.NewRequest("Remove", r.Filepath)); err != nil {
			return err
		}
	}
	return l.FileCmder.Filecmd(r)
}

// Without the extension posix-rename, a failed replacement keeps the old object.
func TestPlainRename(t *testing.T) {
	if err := pkgsftp.SetSFTPExtensions(); err != nil {
		t.Fatal(err)
	}
	defer pkgsftp.SetSFTPExtensions("hardlink@openssh.com", "posix-rename@openssh.com", "statvfs@openssh.com")

	d := newDrive()
	server := &losingTemp{FileCmder: d.FileCmd}
	d.FileCmd = server
	b := mustCreate(t, closeAtEnd(t, sftp.Config{Connect: d.connect, Path: "/"}))
	for _, content := range []string{"first", "second"} {
		backendtest.Put(t, b, "repo/key.json", []byte(content), upstream.PutOptions{})
	}

	server.armed.Store(true)
	if _, err := b.Put(t.Context(), "repo/key.json", strings.NewReader("third"), 5, upstream.PutOptions{}); err == nil {
		t.Error("the write succeeds without its file")
	}
	if got, _ := backendtest.Get(t, b, "repo/key.json", 0, -1); string(got) != "second" {
		t.Errorf("the object contains %q", got)
	}
}

// hangingConn is a connection to a server that may stop answering.
type hangingConn struct {
	io.ReadWriteCloser
	hung   *atomic.Bool
	closed chan struct{}
	close  func() error
}

func (h hangingConn) Read(p []byte) (int, error) {
	n, err := h.ReadWriteCloser.Read(p)
	if h.hung.Load() {
		<-h.closed
	}
	return n, err
}

func (h hangingConn) Close() error { return h.close() }

// A server still accepts connections, but its SFTP process hangs. No request waits forever.
func TestHangingServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var silent atomic.Bool
		b := sftp.New(sftp.Config{Path: "/backup", Connect: func() (io.ReadWriteCloser, error) {
			conn, err := newDrive().connect()
			closed := make(chan struct{})
			return hangingConn{conn, &silent, closed, sync.OnceValue(func() error { close(closed); return conn.Close() })}, err
		}})
		defer b.Close()
		if err := b.Create(t.Context()); err != nil {
			t.Fatal(err)
		}
		silent.Store(true)
		for _, connection := range []string{"old", "new"} {
			if _, err := b.Head(t.Context(), "object"); !errors.Is(err, upstream.ErrUnavailable) {
				t.Errorf("with the %s connection: got %v, want ErrUnavailable", connection, err)
			}
		}
	})
}

// A cloud drive deletes a folder together with the new files that its lists do not show yet.
func TestCloudDriveKeepsEmptyFolders(t *testing.T) {
	d := newDrive()
	b := mustCreate(t, closeAtEnd(t, sftp.Config{Connect: d.connect, Path: "/", CloudDrive: true}))
	backendtest.Put(t, b, "s3/day/object", []byte("x"), upstream.PutOptions{})
	err := b.Delete(t.Context(), "s3/day/object")

	d.mu.Lock()
	defer d.mu.Unlock()
	if err != nil || slices.Contains(d.removed, "/s3/day") {
		t.Errorf("removed %q, %v", d.removed, err)
	}
}

// beforeRead is an empty reader that calls a function when it is read.
type beforeRead func()

func (do beforeRead) Read([]byte) (int, error) {
	do()
	return 0, io.EOF
}

// A condition must still hold when the upload ends. The other machine's cleanup also has to spare the running upload.
func TestConditionIsCheckedAfterUpload(t *testing.T) {
	settings := sftp.Config{Connect: newDrive().connect, Path: "/"}
	b := mustCreate(t, closeAtEnd(t, settings))
	first := backendtest.Put(t, b, "endpoint/old", []byte("first"), upstream.PutOptions{})
	for name, o := range map[string]upstream.PutOptions{
		"endpoint/new": {IfAbsent: true}, "endpoint/old": {IfMatch: first.ETag},
	} {
		overtake := func() {
			other := closeAtEnd(t, settings)
			testfiles.Must(t, other.Delete(t.Context(), name)) // this server cannot replace a file
			backendtest.Put(t, other, name, []byte("faster"), upstream.PutOptions{})
		}
		_, err := b.Put(t.Context(), name, io.MultiReader(beforeRead(overtake), strings.NewReader("slow")), 4, o)
		if got, _ := backendtest.Get(t, b, name, 0, -1); !errors.Is(err, upstream.ErrExists) || string(got) != "faster" {
			t.Errorf("%s contains %q after %v", name, got, err)
		}
	}
}

// overtaking is a server that calls a function just before its next rename. Like OpenSSH, it replaces an existing file
// only with the extension posix-rename.
type overtaking struct {
	pkgsftp.PosixRenameFileCmder
	next chan func()
}

func (o overtaking) overtake() {
	select {
	case do := <-o.next:
		do()
	default:
	}
}

func (o overtaking) Filecmd(r *pkgsftp.Request) error {
	if r.Method == "Rename" {
		o.overtake()
	}
	return o.PosixRenameFileCmder.Filecmd(r)
}

func (o overtaking) PosixRename(r *pkgsftp.Request) error {
	o.overtake()
	return o.PosixRenameFileCmder.PosixRename(r)
}

// Another machine may create the object after the last check of IfAbsent, so the rename itself must not replace it.
func TestIfAbsentHoldsDuringRename(t *testing.T) {
	handlers := pkgsftp.InMemHandler()
	server := overtaking{handlers.FileCmd.(pkgsftp.PosixRenameFileCmder), make(chan func(), 1)}
	handlers.FileCmd = server
	settings := sftp.Config{Path: "/", Connect: func() (io.ReadWriteCloser, error) { return serve(handlers), nil }}
	b := mustCreate(t, closeAtEnd(t, settings))
	other := closeAtEnd(t, settings)

	ifAbsent := upstream.PutOptions{IfAbsent: true}
	server.next <- func() {
		if _, err := other.Put(t.Context(), "repo/key.json", strings.NewReader("faster"), 6, ifAbsent); err != nil {
			t.Errorf("the other machine's write: %v", err)
		}
	}
	_, err := b.Put(t.Context(), "repo/key.json", strings.NewReader("slow"), 4, ifAbsent)
	if got, _ := backendtest.Get(t, b, "repo/key.json", 0, -1); !errors.Is(err, upstream.ErrExists) || string(got) != "faster" {
		t.Errorf("the object contains %q after %v", got, err)
	}
}

// losingWrites is a server that confirms writes without storing them, while it is armed.
type losingWrites struct {
	pkgsftp.FileWriter
	armed atomic.Bool
}

func (l *losingWrites) Filewrite(r *pkgsftp.Request) (io.WriterAt, error) {
	file, err := l.FileWriter.Filewrite(r)
	if l.armed.Load() {
		return l, err
	}
	return file, err
}

func (*losingWrites) WriteAt(p []byte, _ int64) (int, error) { return len(p), nil }

func TestShortFileIsNotStored(t *testing.T) {
	d := newDrive()
	server := &losingWrites{FileWriter: d.FilePut}
	d.FilePut = server
	b := mustCreate(t, closeAtEnd(t, sftp.Config{Connect: d.connect, Path: "/"}))
	backendtest.Put(t, b, "repo/key.json", []byte("old"), upstream.PutOptions{})

	server.armed.Store(true)
	_, err := b.Put(t.Context(), "repo/key.json", strings.NewReader("new"), 3, upstream.PutOptions{})
	if got, _ := backendtest.Get(t, b, "repo/key.json", 0, -1); !errors.Is(err, upstream.ErrDamaged) || string(got) != "old" {
		t.Errorf("the object contains %q after %v", got, err)
	}
}
