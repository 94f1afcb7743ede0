package sftp_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"coffer/internal/testssh"
	"coffer/upstream"
	"coffer/upstream/buckettest"
	"coffer/upstream/sftp"
)

// TestMain defines the remotes that the tests use.
func TestMain(m *testing.M) {
	for name, value := range map[string]string{"DISK_TYPE": "local", "MEM_TYPE": "memory", "DAV_TYPE": "webdav", "DAV_VENDOR": "other"} {
		if err := os.Setenv("RCLONE_CONFIG_"+name, value); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}

func open(t *testing.T, remote string, folders ...string) *sftp.Bucket {
	t.Helper()
	return closed(t, sftp.Config{Connect: sftp.Rclone(remote, nil), Path: "/", Drive: true, Folders: folders})
}

func create(t *testing.T, remote string, folders ...string) *sftp.Bucket {
	t.Helper()
	return created(t, open(t, remote, folders...))
}

var names = []string{"a", "b/c", "A", "..", "a b"}

func TestRcloneMemory(t *testing.T) {
	var n atomic.Int32
	buckettest.Run(t, buckettest.Store{
		Open: func(t *testing.T) upstream.Bucket { return create(t, fmt.Sprintf("mem:bucket%d", n.Add(1))) }, Names: names,
	})
}

func TestRcloneWebDAV(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("RCLONE_CONFIG_DAV_URL", serveWebDAV(t, dir))
	var n atomic.Int32
	buckettest.Run(t, buckettest.Store{
		Open: func(t *testing.T) upstream.Bucket { return create(t, fmt.Sprintf("dav:bucket%d", n.Add(1))) }, Names: names,
	})
}

func serveWebDAV(t *testing.T, dir string) (url string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := l.Addr().String()
	_ = l.Close() // the listener was only needed to find a free port
	cmd := exec.Command("rclone", "serve", "webdav", "--addr", address, "disk:"+dir)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = errors.Join(cmd.Process.Kill(), cmd.Wait()) })
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			_ = conn.Close() // the server is ready
			return "http://" + address
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

// Another machine sees a new object at once.
func TestTwoMachines(t *testing.T) {
	remote := "disk:" + t.TempDir()
	one, other := create(t, remote), open(t, remote)
	if names := buckettest.List(t, other, "", ""); len(names) != 0 {
		t.Errorf("an empty bucket lists %q", names)
	}
	buckettest.Put(t, one, "dir/object", []byte("x"), upstream.PutOptions{})
	if _, err := other.Head(t.Context(), "dir/object"); err != nil {
		t.Error(err)
	}
	if err := one.Delete(t.Context(), "dir/object"); err != nil {
		t.Fatal(err)
	}
	if _, err := other.Head(t.Context(), "dir/object"); !errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("after Delete: %v", err)
	}
}

// Only Create makes folders.
func TestFoldersCreatedOnce(t *testing.T) {
	dir := t.TempDir()
	b := create(t, "disk:"+dir, "repo/packs/00", "repo/index")
	buckettest.Put(t, b, "repo/packs/00/a", []byte("x"), upstream.PutOptions{})
	if _, err := b.Put(t.Context(), "repo/packs/01/a", strings.NewReader("x"), 1, upstream.PutOptions{}); err == nil {
		t.Error("an object was stored in a folder that Create did not make")
	}
	if _, err := os.Stat(filepath.Join(dir, "repo/packs/01")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Put created a folder: %v", err)
	}
}

func TestRcloneKilled(t *testing.T) {
	b := create(t, "disk:"+t.TempDir())
	const size = 20 << 20
	body := &killer{Reader: strings.NewReader(strings.Repeat("x", size)), kill: func() { testssh.KillChildren(os.Getpid()) }}
	if _, err := b.Put(t.Context(), "object", body, size, upstream.PutOptions{}); !errors.Is(err, upstream.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
	if names := buckettest.List(t, b, "", ""); len(names) != 0 {
		t.Errorf("half an object is visible: %q", names)
	}
	buckettest.Put(t, b, "object", []byte("x"), upstream.PutOptions{})
}

func TestRcloneErrors(t *testing.T) {
	if err := open(t, "nosuch:dir").Open(t.Context()); err == nil || !strings.Contains(err.Error(), "config file") {
		t.Errorf("unknown remote: %v", err)
	}
	t.Setenv("PATH", "/nowhere")
	if err := open(t, "disk:/").Open(t.Context()); err == nil || !strings.Contains(err.Error(), "not installed") {
		t.Errorf("without rclone: %v", err)
	}
}
