package sftp_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testrclone"
	"coffer/test/testssh"
	"coffer/test/testuser"
	"coffer/upstream"
	"coffer/upstream/internal/sftp"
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

func open(t *testing.T, remote string, folders ...string) *sftp.Backend {
	t.Helper()
	return closeAtEnd(t, sftp.Config{Connect: sftp.Rclone(remote, nil), Path: "/", CloudDrive: true, Folders: folders})
}

func create(t *testing.T, remote string, folders ...string) *sftp.Backend {
	t.Helper()
	return mustCreate(t, open(t, remote, folders...))
}

var names = []string{"a", "b/c", "A", "..", "a b"}

func TestRcloneMemory(t *testing.T) {
	need.Slow(t)
	testrclone.Each(t, testRcloneMemory)
}

func testRcloneMemory(t *testing.T) {
	var n atomic.Int32
	backendtest.Run(t, backendtest.Subject{
		Open: func(t *testing.T) upstream.Backend { return create(t, fmt.Sprintf("mem:bucket%d", n.Add(1))) }, Names: names,
	})
}

// This test takes 15 seconds, so it uses only one version. TestCloudDriveRequests in package machine uses WebDAV with each.
func TestRcloneWebDAV(t *testing.T) {
	need.Slow(t)
	dir := t.TempDir()
	t.Setenv("RCLONE_CONFIG_DAV_URL", testrclone.ServeWebDAV(t, dir))
	var n atomic.Int32
	backendtest.Run(t, backendtest.Subject{
		Open: func(t *testing.T) upstream.Backend { return create(t, fmt.Sprintf("dav:bucket%d", n.Add(1))) }, Names: names,
	})
}

// Some WebDAV and FTP servers leave names that start with a dot out of their listings, so rclone cannot find them.
func TestHiddenDotFiles(t *testing.T) {
	need.Slow(t)
	server, err := url.Parse(testrclone.ServeWebDAV(t, t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	entry := regexp.MustCompile(`(?s)<D:response>.*?</D:response>`)
	var hidden atomic.Int32
	proxy := httputil.NewSingleHostReverseProxy(server)
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.Request.Method != "PROPFIND" || strings.Contains(r.Request.URL.Path, "/.") {
			return nil
		}
		listing, err := io.ReadAll(r.Body)
		visible := entry.ReplaceAllStringFunc(string(listing), func(e string) string {
			if !strings.Contains(e, "/.coffer") {
				return e
			}
			hidden.Add(1)
			return ""
		})
		r.Header.Del("Content-Length")
		r.Body = io.NopCloser(strings.NewReader(visible))
		return err
	}
	front := httptest.NewServer(proxy)
	t.Cleanup(front.Close)
	t.Setenv("RCLONE_CONFIG_DAV_URL", front.URL)
	create(t, "dav:backup")

	// A new process has no cached listing that remembers the folder.
	b := open(t, "dav:backup")
	backendtest.Put(t, b, "object", []byte("text"), upstream.PutOptions{Reserve: true})
	if _, err := b.Head(t.Context(), "missing"); !errors.Is(err, upstream.ErrNotExist) || hidden.Load() == 0 {
		t.Errorf("got %v after hiding %d entries", err, hidden.Load())
	}
	if names := backendtest.List(t, b, "", ""); !slices.Equal(names, []string{"object"}) {
		t.Errorf("objects: %q", names)
	}
}

// A machine sees the changes of another machine after some seconds. Meanwhile, it gets an old or a new answer, but it
// never takes an object for damaged, and no request fails.
func TestTwoMachines(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "/usr/bin/rclone")
	dir := t.TempDir()
	one := create(t, "disk:"+dir)
	for _, name := range []string{"replaced", "shortened", "deleted", "deleted twice"} {
		backendtest.Put(t, one, name, []byte("old"), upstream.PutOptions{})
	}

	// All machines run at the same time, so that the test waits only once for the listings to expire.
	var others []*sftp.Backend
	for _, version := range testrclone.Versions(t) {
		t.Setenv("PATH", version.Path)
		other := open(t, "disk:"+dir)
		backendtest.List(t, other, "", "")
		others = append(others, other)
	}

	backendtest.Put(t, one, "replaced", []byte("longer"), upstream.PutOptions{})
	backendtest.Put(t, one, "shortened", []byte("x"), upstream.PutOptions{})
	backendtest.Put(t, one, "new", []byte("x"), upstream.PutOptions{})
	if err := errors.Join(one.Delete(t.Context(), "deleted"), one.Delete(t.Context(), "deleted twice")); err != nil {
		t.Fatal(err)
	}

	var requests sync.WaitGroup
	for _, other := range others {
		requests.Go(func() {
			if info, err := other.Head(t.Context(), "replaced"); err != nil || info.Size != int64(len("longer")) {
				t.Errorf("a replaced object: %+v, %v", info, err)
			}
		})
		requests.Go(func() {
			if info, err := other.Head(t.Context(), "shortened"); err != nil || info.Size != 1 {
				t.Errorf("a shortened object: %+v, %v", info, err)
			}
		})
		requests.Go(func() {
			if _, err := other.Head(t.Context(), "deleted"); !errors.Is(err, upstream.ErrNotExist) {
				t.Errorf("a deleted object: %v", err)
			}
		})
		requests.Go(func() {
			if err := other.Delete(t.Context(), "deleted twice"); err != nil {
				t.Error(err)
			}
		})
	}
	requests.Wait()

	for _, other := range others {
		testuser.Eventually(t, "the list has the changes", func() bool {
			return slices.Equal(backendtest.List(t, other, "", ""), []string{"new", "replaced", "shortened"})
		})
	}
}

// Only Create makes folders.
func TestFoldersCreatedOnce(t *testing.T) { testrclone.Each(t, testFoldersCreatedOnce) }

func testFoldersCreatedOnce(t *testing.T) {
	dir := t.TempDir()
	b := create(t, "disk:"+dir, "repo/packs/00", "repo/index")
	backendtest.Put(t, b, "repo/packs/00/a", []byte("x"), upstream.PutOptions{})
	if _, err := b.Put(t.Context(), "repo/packs/01/a", strings.NewReader("x"), 1, upstream.PutOptions{}); err == nil {
		t.Error("an object was stored in a folder that Create did not make")
	}
	if _, err := os.Stat(filepath.Join(dir, "repo/packs/01")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Put created a folder: %v", err)
	}
}

func TestRcloneKilled(t *testing.T) { testrclone.Each(t, testRcloneKilled) }

func testRcloneKilled(t *testing.T) {
	b := create(t, "disk:"+t.TempDir())
	const size = 20 << 20
	body := &killer{Reader: strings.NewReader(strings.Repeat("x", size)), kill: func() { testssh.KillChildren(os.Getpid()) }}
	if _, err := b.Put(t.Context(), "object", body, size, upstream.PutOptions{}); !errors.Is(err, upstream.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
	if names := backendtest.List(t, b, "", ""); len(names) != 0 {
		t.Errorf("half an object is visible: %q", names)
	}
	backendtest.Put(t, b, "object", []byte("x"), upstream.PutOptions{})
}

func TestRcloneErrors(t *testing.T) { testrclone.Each(t, testRcloneErrors) }

func testRcloneErrors(t *testing.T) {
	if err := open(t, "nosuch:dir").Open(t.Context()); err == nil || !strings.Contains(err.Error(), "config file") {
		t.Errorf("unknown remote: %v", err)
	}
	t.Setenv("PATH", "/nowhere")
	if err := open(t, "disk:/").Open(t.Context()); err == nil || !strings.Contains(err.Error(), "not installed") {
		t.Errorf("without rclone: %v", err)
	}
}
