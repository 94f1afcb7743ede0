package staging_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"coffer/test/backendtest"
	"coffer/test/faulty"
	"coffer/test/need"
	"coffer/test/testrclone"
	"coffer/test/testssh"
	"coffer/upstream"
	"coffer/upstream/folder"
	"coffer/upstream/internal/sftp"
	"coffer/upstream/internal/staging"
	"coffer/upstream/layout"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// open returns a backend for b, which is closed at the end of the test.
func open(t *testing.T, b upstream.Backend, dir string) *staging.Backend {
	s := staging.New(b, dir)
	t.Cleanup(func() { s.Close() })
	return s
}

func create(t *testing.T, c sftp.Config) *staging.Backend {
	t.Helper()
	b := sftp.New(c)
	must(t, b.Create(t.Context()))
	return open(t, b, t.TempDir())
}

// startSSH starts a server, and returns a function that creates a backend in one of its folders.
func startSSH(t *testing.T) func(t *testing.T, dir string) *staging.Backend {
	server := testssh.Start(t)
	t.Setenv("PATH", server.Path)
	return func(t *testing.T, dir string) *staging.Backend {
		return create(t, sftp.Config{Connect: sftp.SSH("", server.Address, nil), Path: dir})
	}
}

func newFolder(t *testing.T) *folder.Backend {
	t.Helper()
	b, err := folder.Create(t.TempDir())
	must(t, err)
	return b
}

// files returns the paths of the files and folders below dir that contain the text part.
func files(t *testing.T, dir, part string) (found []string) {
	t.Helper()
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, err error) error {
		if strings.Contains(path, part) {
			found = append(found, path)
		}
		return err
	}))
	return found
}

var names = []string{"a", "b/c", "A", "..", "a b", strings.Repeat("x", 300)}

func TestContractOverSSH(t *testing.T) {
	need.Slow(t)
	create := startSSH(t)
	backendtest.RunObjectBackend(t, backendtest.Subject{
		Open:  func(t *testing.T) upstream.Backend { return create(t, t.TempDir()) },
		Names: names,
	})
}

func TestContractOverRclone(t *testing.T) {
	need.Slow(t)
	t.Setenv("RCLONE_CONFIG_DISK_TYPE", "local")
	testrclone.Each(t, func(t *testing.T) {
		open := func(t *testing.T) upstream.Backend {
			connect := sftp.Rclone("disk:"+t.TempDir(), nil)
			return create(t, sftp.Config{Connect: connect, Path: "/", CloudDrive: true, Folders: []string{"endpoint"}})
		}
		backendtest.RunObjectBackend(t, backendtest.Subject{Open: open, Names: names})
	})
}

// Writers and deleters use the same folders at the same time. No write fails, and no folder is left.
func TestEmptyFoldersAreRemoved(t *testing.T) {
	need.Slow(t)
	dir := t.TempDir()
	s := startSSH(t)(t, dir)

	var writers sync.WaitGroup
	for writer := range 4 {
		writers.Go(func() {
			for round := range 20 {
				name := fmt.Sprintf("s3/uploads/%d/%d", round, writer)
				_, err := s.Put(t.Context(), name, strings.NewReader("x"), 1, upstream.PutOptions{})
				if err = errors.Join(err, s.Delete(t.Context(), name)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	writers.Wait()

	if left := files(t, dir, "uploads"); len(left) > 0 {
		t.Errorf("left at the server: %q", left)
	}
}

// An upload survives a restart and a failure of the target. It succeeds only when the target has the object.
func TestUploadSurvivesFailures(t *testing.T) {
	target := faulty.New(newFolder(t))
	dir := t.TempDir()
	first, last := backendtest.Bytes(upstream.MinPart), backendtest.Bytes(100)

	killed := open(t, target, dir)
	id := backendtest.StartMultipart(t, killed, "big")
	parts := []upstream.Part{backendtest.PutPart(t, killed, "big", id, 1, first)}

	s := open(t, target, dir)
	parts = append(parts, backendtest.PutPart(t, s, "big", id, 2, last))
	target.Add(faulty.Fault{Op: faulty.Put, Err: upstream.ErrUnavailable})
	_, err := s.CompleteMultipart(t.Context(), "big", id, parts, upstream.PutOptions{})
	if !errors.Is(err, upstream.ErrUnavailable) {
		t.Fatalf("while the target is offline: %v", err)
	}

	target.Reset()
	_, err = s.CompleteMultipart(t.Context(), "big", id, parts, upstream.PutOptions{})
	must(t, err)
	if got, _ := backendtest.Get(t, target, "big", 0, -1); !bytes.Equal(got, slices.Concat(first, last)) {
		t.Errorf("the target has %d other bytes", len(got))
	}
	if left := files(t, dir, id); len(left) > 0 {
		t.Errorf("left on the local disk: %q", left)
	}
}

// A killed process leaves an upload and half a part on the local disk, and half an object at the server.
func TestLeftoversOfKillsAreRemoved(t *testing.T) {
	server := testssh.Start(t)
	t.Setenv("PATH", server.Path)
	local, remote := t.TempDir(), t.TempDir()
	settings := sftp.Config{Connect: sftp.SSH("", server.Address, nil), Path: remote}

	b := sftp.New(settings)
	must(t, b.Create(t.Context()))
	killed := staging.New(b, local)
	id := backendtest.StartMultipart(t, killed, "big")
	backendtest.PutPart(t, killed, "big", id, 1, []byte("part"))
	must(t, killed.Close())

	leftovers := []string{
		filepath.Join(local, "uploads", layout.Tmp, "half"),
		filepath.Join(remote, layout.Tmp, "half.part"),
	}
	for _, file := range leftovers {
		must(t, os.WriteFile(file, []byte("half"), 0o600))
	}
	leftovers = append(leftovers, filepath.Join(local, files(t, local, id)[0]))
	longAgo := time.Now().AddDate(0, 0, -8)
	for _, file := range leftovers {
		must(t, os.Chtimes(file, longAgo, longAgo))
	}

	s := open(t, sftp.New(settings), local)
	must(t, s.ListMultipart(t.Context(), "", func(upstream.Upload) error { return nil }))
	backendtest.Put(t, s, "s3/new", []byte("x"), upstream.PutOptions{})
	for _, file := range leftovers {
		if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is left: %v", file, err)
		}
	}
}

// The index of the gateway is on the same disk, and stops the process if the disk is full.
func TestPartDoesNotFillLocalDisk(t *testing.T) {
	s := open(t, newFolder(t), t.TempDir())
	id := backendtest.StartMultipart(t, s, "big")

	_, err := s.PutPart(t.Context(), "big", id, 1, strings.NewReader(""), 1<<60)
	if !errors.Is(err, syscall.ENOSPC) || errors.Is(err, upstream.ErrFull) {
		t.Errorf("a part that is larger than the local disk: %v", err)
	}
	backendtest.PutPart(t, s, "big", id, 1, []byte("small"))
}

// eventualDrive shows an object only some minutes after it was written.
type eventualDrive struct {
	upstream.Backend
	written map[string]time.Time
}

const delay = 10 * time.Minute

func (d *eventualDrive) EventuallyConsistent() bool { return true }

func (d *eventualDrive) hides(name string) bool { return time.Since(d.written[name]) < delay }

func (d *eventualDrive) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	d.written[name] = time.Now()
	return d.Backend.Put(ctx, name, body, size, o)
}

func (d *eventualDrive) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if d.hides(name) {
		return nil, upstream.Info{}, upstream.ErrNotExist
	}
	return d.Backend.Get(ctx, name, off, n)
}

func (d *eventualDrive) Head(ctx context.Context, name string) (upstream.Info, error) {
	if d.hides(name) {
		return upstream.Info{}, upstream.ErrNotExist
	}
	return d.Backend.Head(ctx, name)
}

func (d *eventualDrive) Delete(ctx context.Context, name string) error {
	if d.hides(name) {
		return nil
	}
	return d.Backend.Delete(ctx, name)
}

// While a drive hides a new object, the object counts neither as lost nor as deleted, also after a restart.
func TestEventuallyConsistentDrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, dir := t.Context(), t.TempDir()
		drive := &eventualDrive{Backend: newFolder(t), written: make(map[string]time.Time)}
		for _, name := range []string{"deleted", "lost"} {
			backendtest.Put(t, staging.New(drive, dir), name, []byte("x"), upstream.PutOptions{})
		}

		s := open(t, drive, dir)
		_, errGet := backendtest.GetError(t, s, "deleted", 0, -1)
		_, errHead := s.Head(ctx, "deleted")
		_, errCopy := s.Copy(ctx, "copy", "deleted", upstream.PutOptions{})
		for _, err := range []error{errGet, errHead, errCopy, s.Delete(ctx, "deleted")} {
			if !errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, upstream.ErrNotExist) {
				t.Errorf("while the drive hides the object: %v", err)
			}
		}

		time.Sleep(delay)
		must(t, s.Delete(ctx, "deleted"))
		if _, err := s.Head(ctx, "deleted"); !errors.Is(err, upstream.ErrNotExist) {
			t.Errorf("after the deletion: %v", err)
		}

		must(t, drive.Delete(ctx, "lost"))
		time.Sleep(time.Hour)
		if _, err := s.Head(ctx, "lost"); !errors.Is(err, upstream.ErrNotExist) {
			t.Errorf("an object that the drive has lost: %v", err)
		}

		backendtest.Put(t, s, "new", []byte("x"), upstream.PutOptions{})
		if records := files(t, dir, "recent/"); len(records) != 1 {
			t.Errorf("records of recent writes: %q, want one", records)
		}
	})
}

// Neither a copy nor an upload stores content other than what the caller has named.
func TestOtherContentIsRefused(t *testing.T) {
	s, ctx := open(t, newFolder(t), t.TempDir()), t.Context()
	backendtest.Put(t, s, "source", []byte("x"), upstream.PutOptions{Meta: map[string]string{"id": "new"}})
	id := backendtest.StartMultipart(t, s, "big")
	replaced := backendtest.PutPart(t, s, "big", id, 1, []byte("old"))
	current := backendtest.PutPart(t, s, "big", id, 1, []byte("new"))

	_, copyErr := s.Copy(ctx, "copy", "source", upstream.PutOptions{Source: map[string]string{"id": "old"}})
	_, partErr := s.CompleteMultipart(ctx, "big", id, []upstream.Part{replaced}, upstream.PutOptions{})
	_, nameErr := s.CompleteMultipart(ctx, "other", id, []upstream.Part{current}, upstream.PutOptions{})
	if names := backendtest.List(t, s, "", ""); len(names) != 1 || copyErr == nil || partErr == nil || nameErr == nil {
		t.Errorf("the target has %q, and the errors are %v; %v; %v", names, copyErr, partErr, nameErr)
	}
}
