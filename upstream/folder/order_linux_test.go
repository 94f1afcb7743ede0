package folder

import (
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/testdisk"
	"coffer/test/testfiles"
	"coffer/test/testtrace"
	"coffer/upstream"
	"coffer/upstream/layout"
)

func tracePut(t *testing.T, b *Backend, name string, o upstream.PutOptions) testtrace.Trace {
	t.Helper()
	return testtrace.Record(t, func() error {
		_, err := b.Put(t.Context(), name, strings.NewReader("content"), 7, o)
		return err
	})
}

func TestSyncOrder(t *testing.T) {
	if !testtrace.Enter(t) {
		return
	}
	b, dir := newTestFolder(t)
	temp := filepath.Join(dir, layout.Tmp, "*")
	file := filepath.Join(dir, layout.Path("sub/object"))
	sub := filepath.Dir(file)

	trace := tracePut(t, b, "sub/object", upstream.PutOptions{})
	trace.Want("write "+temp, "sync "+temp, "rename "+temp+" "+file, "sync "+sub)
	trace.Want("mkdir "+sub, "sync "+dir)

	// Another process cannot know whether the creator of the folder lived to sync it.
	other, err := Create(dir)
	testfiles.Must(t, err)
	defer other.Close()
	tracePut(t, other, "sub/object", upstream.PutOptions{}).Want("sync " + dir)

	trace = testtrace.Record(t, func() error { return b.Delete(t.Context(), "sub/object") })
	trace.Want("remove "+file, "sync "+sub)
}

// FUSE counts as a file system without a journal; see barrier.go.
func TestSyncOrderWithoutJournal(t *testing.T) {
	if !testtrace.Enter(t) {
		return
	}
	dir := testdisk.Mount(t, t.TempDir()).Dir
	b, err := Create(dir)
	testfiles.Must(t, err)
	defer b.Close()
	tmp := filepath.Join(dir, layout.Tmp)
	deferred := upstream.PutOptions{Deferred: true}

	// The clusters of a file are stored before its directory entry refers to them.
	trace := tracePut(t, b, "first", upstream.PutOptions{})
	trace.Want("write "+tmp+"/*", "sync "+tmp, "sync "+tmp+"/*", "rename * */first*", "sync "+tmp, "syncfs *")

	// A deferred object is durable before the next ordinary one appears, and before anything is deleted.
	tracePut(t, b, "pack", deferred)
	tracePut(t, b, "index", upstream.PutOptions{}).Want("syncfs *", "rename * */index*", "syncfs *")

	tracePut(t, b, "copy", deferred)
	trace = testtrace.Record(t, func() error { return b.Delete(t.Context(), "pack") })
	trace.Want("syncfs *", "remove */pack*")
}
