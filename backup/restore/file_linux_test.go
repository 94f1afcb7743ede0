package restore

import (
	"context"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fs"

	"coffer/test/need"
	"coffer/test/testfiles"
)

// overQuota is a file system that accepts each write to a new file, and reports an error when the file is closed. A
// full NFS server behaves like this.
type overQuota struct{ *fs.LoopbackNode }

func (q *overQuota) WrapChild(_ context.Context, child fs.InodeEmbedder) fs.InodeEmbedder {
	return &overQuota{child.(*fs.LoopbackNode)}
}

func (q *overQuota) Flush(context.Context, fs.FileHandle) syscall.Errno {
	name, _ := q.Parent()
	if name == tempName("letter") {
		return syscall.EDQUOT
	}
	return 0
}

func TestErrorAtCloseKeepsExistingFile(t *testing.T) {
	need.FUSE(t)
	f := newFixture(t)
	f.write(map[string]string{"letter": "saved"})
	f.backup()

	server := t.TempDir()
	testfiles.Write(t, server, "letter", "later work")
	root, err := fs.NewLoopbackRoot(server)
	must(t, err)
	options := &fs.Options{DirectMount: os.Geteuid() == 0}
	mount, err := fs.Mount(f.dir, &overQuota{root.(*fs.LoopbackNode)}, options)
	must(t, err)
	t.Cleanup(func() { must(t, mount.Unmount()) })

	saved := Snapshot{Root: &f.saved.Root, TopDir: f.dir}
	rep, err := Run(t.Context(), f.st, saved, Options{To: f.dir, Discard: true})
	must(t, err)
	if len(rep.Failed) != 1 || !strings.Contains(rep.Failed[0].Err, syscall.EDQUOT.Error()) {
		t.Errorf("the failures are %v", rep.Failed)
	}
	f.want(map[string]string{"letter": "later work"})
}
