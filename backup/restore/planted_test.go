//go:build unix

package restore

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
	"coffer/internal/safepath"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// newOtherUserFixture returns a backup of home/Documents, which belongs to another user. Next to home is the directory etc,
// which must not change by the end of the test.
func newOtherUserFixture(t *testing.T) (f *fixture, home string) {
	need.Root(t)
	f = newFixture(t)
	top := f.dir
	testuser.Shell(t, top, `mkdir -p etc ben/Documents; echo secret >etc/shadow; chmod 600 etc/shadow
		cp -p etc/shadow ben/Documents; chown -R 54321:54321 ben`)
	f.dir = filepath.Join(top, "ben/Documents")
	f.backup()

	before := testfiles.Describe(t, filepath.Join(top, "etc"))
	t.Cleanup(func() { testfiles.WantEqual(t, testfiles.Describe(t, filepath.Join(top, "etc")), before) })
	return f, filepath.Dir(f.dir)
}

func (f *fixture) tryRestore(to string) (report.Report, error) {
	s := Snapshot{Root: &f.saved.Root, Users: f.saved.Users, TopDir: f.dir}
	return Run(f.Context(), f.st, s, Options{To: to, UndoLog: f.undoLog})
}

func TestPlantedLinkAsDestination(t *testing.T) {
	f, home := newOtherUserFixture(t)
	testuser.Shell(t, home, "rm -r Documents; ln -s ../etc Documents")
	for _, to := range []string{f.dir, f.dir + "/new/folder"} {
		var refused *safepath.LinkError
		if _, err := f.tryRestore(to); !errors.As(err, &refused) {
			t.Errorf("restore to %s: got %v, want a LinkError", to, err)
		}
	}
}

func TestPlantedLinkAsReplaced(t *testing.T) {
	f, _ := newOtherUserFixture(t)
	testuser.Shell(t, f.dir, "echo edited >shadow; ln -s ../../etc Replaced")
	rep, err := f.tryRestore(f.dir)
	must(t, err)
	if len(rep.Failed) != 1 || !strings.Contains(rep.Failed[0].Err, "rename it") {
		t.Errorf("failed: %v", rep.Failed)
	}
}

// Undo would delete etc/shadow, which looks like the restored file, and give etc to the user.
func TestPlantedLinkBeforeUndo(t *testing.T) {
	f, home := newOtherUserFixture(t)
	must(t, os.Remove(filepath.Join(f.dir, "shadow")))
	f.restore()
	testuser.Shell(t, home, "mv Documents away; ln -s ../etc Documents")

	rep, err := Undo(f.undoLog)
	must(t, err)
	if len(rep.Failed) != 1 || !strings.Contains(rep.Failed[0].Err, "another user could have planted it") {
		t.Errorf("failed: %v", rep.Failed)
	}
}

// Neither a restore nor its undo gives the owner and mode of the user's file to a file with the same content.
func TestPlantedHardLink(t *testing.T) {
	f, _ := newOtherUserFixture(t)
	const plant = "ln -f ../../etc/shadow shadow"
	testuser.Shell(t, f.dir, "chmod 666 shadow")
	f.restore()
	testuser.Shell(t, f.dir, plant)

	rep, err := Undo(f.undoLog)
	must(t, err)
	if len(rep.Failed) != 1 || !strings.Contains(rep.Failed[0].Err, "hard link") {
		t.Errorf("failed: %v", rep.Failed)
	}

	if rep := f.restore(); len(rep.Replaced) != 1 {
		t.Errorf("replaced: %v", rep.Replaced)
	}
	testuser.Shell(t, f.dir, "rm -r Replaced")
}

// The files of an account that this machine lacks become root's, but its links must not become trusted.
func TestPlantedLinkOfUnknownUser(t *testing.T) {
	f, home := newOtherUserFixture(t)
	testuser.Shell(t, f.dir, "ln -s ../etc link; chown -hR 1 .")
	f.backup()
	f.saved.Users = map[uint32]string{1: "a user of the old machine"}
	out := filepath.Join(home, "../out")
	_, err := f.tryRestore(out)
	must(t, err)

	var refused *safepath.LinkError
	if _, err := f.tryRestore(tree.Join(out, "link")); !errors.As(err, &refused) {
		t.Errorf("got %v, want a LinkError", err)
	}
}

// Ben keeps his copy of a program open for writing, so it must not become the restored one.
func TestPlantedCopyGainsNothing(t *testing.T) {
	for name, saved := range map[string]string{
		"setuid":         "chown 0:0 tool; chmod 4755 tool",
		"setgid":         "chown 54321:0 tool; chmod 2755 tool",
		"root's":         "chown 0:0 tool",
		"someone else's": "chown 54322 tool",
	} {
		t.Run(name, func(t *testing.T) {
			f, _ := newOtherUserFixture(t)
			testuser.Shell(t, f.dir, "echo harmless >tool; "+saved)
			f.backup()
			testuser.Shell(t, f.dir, "chown 54321:54321 tool; chmod 755 tool")
			before := state(t, f.dir)
			open, err := os.OpenFile(filepath.Join(f.dir, "tool"), os.O_WRONLY, 0)
			must(t, err)
			defer open.Close()
			planted, err := open.Stat()
			must(t, err)

			f.restore()
			restored, err := os.Stat(open.Name())
			must(t, err)
			if os.SameFile(planted, restored) {
				t.Errorf("Ben's file now has the mode %v", restored.Mode())
			}
			f.undo(0)
			sameState(t, f.dir, before)
		})
	}
}

// Ben replaces an incomplete file while it is closed. His own file usually gets the same inode number.
func TestPlantedTemporaryFile(t *testing.T) {
	f, _ := newOtherUserFixture(t)
	d, err := osfs.Open(f.dir)
	must(t, err)
	defer d.Close()
	file := &outFile{restorer: &restorer{}, dir: &outDir{Dir: d}, entry: &tree.Entry{Name: "tool"}}
	file.pending.Store(2)
	_, err = file.acquire()
	must(t, err)
	file.close()

	must(t, os.Chown(filepath.Join(f.dir, tempName("tool")), 54321, 54321))
	if _, err := file.acquire(); !errors.Is(err, errConcurrentRestore) {
		t.Errorf("got %v, want a refusal", err)
	}
}

// wantRefusal checks that a restore or an undo has failed for exactly one reason.
func wantRefusal(t *testing.T, rep report.Report, err error, reason string) {
	t.Helper()
	if err == nil && len(rep.Failed) == 1 {
		err = errors.New(rep.Failed[0].Err)
	}
	if err == nil || !strings.Contains(err.Error(), reason) {
		t.Errorf("got %v and %v, want %q", err, rep.Failed, reason)
	}
}

// In a shared directory, Ben creates the folders that a restore of Anna's files is going to use.
func TestPlantedFolder(t *testing.T) {
	need.Root(t)
	for name, c := range map[string]struct {
		planted string
		options Options
	}{
		"in place":           {"anna", Options{}},
		"parent of the file": {"anna", Options{Paths: []string{"anna/diary"}}},
		"destination":        {"out", Options{To: "out"}},
		"copy of the folder": {"out", Options{To: "out", Paths: []string{"anna"}, Strip: true}},
		"replaced files":     {Replaced, Options{}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			testuser.Shell(t, f.dir, "chmod 1777 .; mkdir -m 700 anna; echo dear >anna/diary; chown -R 54322 anna")
			f.backup()
			testuser.Shell(t, f.dir, "echo edited >anna/diary; rm -rf "+c.planted+"; install -d -o 54321 "+c.planted)

			c.options.To = filepath.Join(f.dir, c.options.To)
			rep, err := Run(t.Context(), f.st, Snapshot{Root: &f.saved.Root, TopDir: f.dir}, c.options)
			wantRefusal(t, rep, err, "belongs to the user 54321")
			testuser.Shell(t, f.dir, "rmdir "+c.planted) // it must be empty
		})
	}
}

// Ben gives a private folder of root's in his home the name of a saved folder.
func TestRenamedFolderOfRoot(t *testing.T) {
	f, home := newOtherUserFixture(t)
	testuser.Shell(t, f.dir, "install -d -o 54321 sub; touch sub/file")
	f.backup()

	for _, dir := range []string{"Documents/sub", "Documents"} {
		testuser.Shell(t, home, "rm -r "+dir+"; mkdir -m 700 "+dir+"; echo secret >"+dir+"/key")
		rep, err := f.tryRestore(f.dir)
		wantRefusal(t, rep, err, "private folder of root")
		testuser.Shell(t, home, "test $(stat -c %u:%a "+dir+") = 0:700")
	}
}

// The folders of an interrupted restore are private and root's as well, but the next restore finishes them.
func TestRootContinuesInterruptedRestore(t *testing.T) {
	f, _ := newOtherUserFixture(t)
	testuser.Shell(t, f.dir, "mkdir -p a/b/c; echo text >a/b/c/file; chown -R 54321 a")
	f.backup()
	want := testfiles.Describe(t, f.dir)
	testuser.Shell(t, f.dir, "rm -r a")

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	interrupt := func(path string, _ bool) bool {
		if path == "shadow" {
			cancel()
		}
		return false
	}
	if _, err := Run(ctx, f.st, Snapshot{Root: &f.saved.Root}, Options{To: f.dir, Skip: interrupt}); err == nil {
		t.Fatal("the restore was not interrupted")
	}
	f.restore()
	testfiles.WantEqual(t, testfiles.Describe(t, f.dir), want)
}

// Ben swaps the first name of a hard-linked file before the second one is created in root's folder.
func TestPlantedFirstLink(t *testing.T) {
	f, _ := newOtherUserFixture(t)
	testuser.Shell(t, f.dir, "mkdir system; echo harmless >a; ln a system/job")
	f.backup()
	testuser.Shell(t, f.dir, "rm system/job")

	swap := func(path string, _ bool) bool {
		if path == "system/job" {
			testuser.Shell(t, f.dir, "rm a; echo hostile >a; chown 54321 a")
		}
		return false
	}
	_, err := Run(t.Context(), f.st, Snapshot{Root: &f.saved.Root}, Options{To: f.dir, Skip: swap})
	must(t, err)
	if got := f.files()["system/job"]; got != "harmless\n" {
		t.Errorf("root's folder has %q", got)
	}
}

// Between a restore and its undo, Ben swaps what the undo is going to change or to move.
func TestPlantedBeforeUndo(t *testing.T) {
	for name, c := range map[string]struct{ edit, plant, reason, check string }{
		"file": {
			"chmod 644 shadow", "mv shadow away; cp -p away shadow; chown 0 shadow",
			"may have replaced it", "test $(stat -c %u:%a shadow) = 0:600",
		},
		"folder": {
			"chmod 777 sub", "mv sub away; mkdir -m 700 sub",
			"has changed", "test $(stat -c %u:%a sub) = 0:700",
		},
		"replaced file": {
			"echo edited >system/job", "cd Replaced/*/system; rm job; echo hostile >job; chown 54321 job",
			"another user has replaced", "grep harmless system/job",
		},
	} {
		t.Run(name, func(t *testing.T) {
			f, _ := newOtherUserFixture(t)
			testuser.Shell(t, f.dir, "install -d -o 54321 sub; mkdir system; echo harmless >system/job")
			f.backup()
			testuser.Shell(t, f.dir, c.edit)
			f.restore()
			testuser.Shell(t, f.dir, c.plant)

			rep, err := Undo(f.undoLog)
			wantRefusal(t, rep, err, c.reason)
			testuser.Shell(t, f.dir, c.check)
		})
	}
}

// On a disk without owners, everything seems to belong to one user, and a repeated restore changes nothing.
func TestRootRestoresToDiskWithoutOwners(t *testing.T) {
	need.Mounts(t)
	need.FUSE(t)
	need.Programs(t, "bindfs")
	f, _ := newOtherUserFixture(t)
	testuser.Shell(t, f.dir, "mkdir sub; echo text >sub/file")
	f.backup()
	disk := t.TempDir()
	testuser.Shell(t, "/", "bindfs --force-user=54329 --chown-ignore -o attr_timeout=0 "+t.TempDir()+" "+disk)
	t.Cleanup(func() { testuser.Shell(t, "/", "umount --lazy "+disk) })

	for range 2 {
		rep, err := f.tryRestore(filepath.Join(disk, "copy"))
		if err != nil || rep.Files != 2 || len(rep.Failed)+len(rep.Warnings)+len(rep.Replaced) > 0 {
			t.Errorf("got %+v, %v", rep, err)
		}
	}
}

// After a reinstallation, the files on a data disk still have the ID that their owner had on the old machine.
func TestRootRestoresOverFormerID(t *testing.T) {
	f, _ := newOtherUserFixture(t)
	testuser.Shell(t, f.dir, "mkdir sub; echo text >sub/file; chown -R 54321 sub")
	f.backup()
	f.saved.Users = map[uint32]string{54321: "daemon"}
	f.restore()
	testuser.Shell(t, f.dir, "for p in . sub sub/file; do test $(stat -c %U $p) = daemon || exit; done")
}

// A file that root replaces because of its owner needs as much space as a modified one.
func TestPreviewReportsWrongOwner(t *testing.T) {
	f, _ := newOtherUserFixture(t)
	testuser.Shell(t, f.dir, "echo text >diary; chown 54321 diary")
	f.backup()
	testuser.Shell(t, f.dir, "chown 0 diary; chmod 644 shadow")

	var got []Difference
	collect := func(d Difference) { got = append(got, d) }
	_, err := Preview(t.Context(), f.st, Snapshot{Root: &f.saved.Root}, Options{To: f.dir}, collect)
	must(t, err)
	if len(got) != 1 || got[0].Kind != WrongOwner || got[0].Name != "diary" || got[0].Size != 5 {
		t.Errorf("got %+v", got)
	}
	if rep := f.restore(); len(rep.Replaced) != 1 {
		t.Errorf("replaced: %v", rep.Replaced)
	}
}
