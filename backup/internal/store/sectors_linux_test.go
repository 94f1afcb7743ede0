package store_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/backup/backuptest"
	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/internal/table"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testdisk"
	"coffer/test/testfiles"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// failingDisk is a repository on a disk that returns real read errors. It has no cache.
type failingDisk struct {
	*backuptest.Fixture
	*testdisk.Disk
	backing string // the folder behind the mount
	saved   *snapshot.Snapshot
}

// newFailingDisk backs up what fill writes, and adds parity.
func newFailingDisk(t *testing.T, format store.Format, fill func(*backuptest.Fixture)) *failingDisk {
	d := &failingDisk{Fixture: backuptest.NewFixture(t), backing: t.TempDir()}
	d.Disk = testdisk.Mount(t, d.backing)
	d.Config.CacheDir = ""
	d.Config.Format = format

	created, err := folder.Create(d.backing)
	must(t, err)
	t.Cleanup(func() { created.Close() })
	d.use(created)
	fill(d.Fixture)
	d.saved, _ = d.Backup()
	must(t, created.Parity().Protect(t.Context()))
	d.remount()
	return d
}

func (d *failingDisk) use(b upstream.Backend) {
	d.Backend = upstream.Sub(b, "repo/"+d.Config.Keys.RepositoryID().String()+"/")
	d.Config.Backend = d.Backend
	d.Reopen()
}

// remount forgets all that is known about the disk, like a new process.
func (d *failingDisk) remount() {
	b, err := folder.Open(d.Dir)
	must(d.TB, err)
	d.TB.Cleanup(func() { b.Close() })
	d.use(b)
}

// files returns the sizes of the files in some folders of the repository, by their paths on the disk.
func (d *failingDisk) files(dirs ...string) map[string]int64 {
	sizes := make(map[string]int64)
	for _, dir := range dirs {
		top := filepath.Join("repo", d.Config.Keys.RepositoryID().String(), dir)
		must(d.TB, fs.WalkDir(os.DirFS(d.backing), top, func(path string, e fs.DirEntry, err error) error {
			if err == nil && e.Type().IsRegular() {
				sizes[path] = int64(len(d.read(path)))
			}
			return err
		}))
	}
	return sizes
}

func (d *failingDisk) largest(dir string) (path string) {
	sizes := d.files(dir)
	for p, size := range sizes {
		if size > sizes[path] {
			path = p
		}
	}
	return path
}

func (d *failingDisk) read(path string) []byte {
	content, err := os.ReadFile(filepath.Join(d.backing, path))
	must(d.TB, err)
	return content
}

func (d *failingDisk) overwrite(path string, off int64, data []byte) {
	file, err := os.OpenFile(filepath.Join(d.backing, path), os.O_WRONLY, 0)
	must(d.TB, err)
	_, err = file.WriteAt(data, off)
	must(d.TB, errors.Join(err, file.Close()))
}

func (d *failingDisk) remove(dir string) {
	for path := range d.files(dir) {
		must(d.TB, os.Remove(filepath.Join(d.Dir, path)))
	}
}

// restore returns the files that a new process cannot restore, and checks that all others are right.
func (d *failingDisk) restore() []report.FileError {
	d.TB.Helper()
	d.remount()
	s, err := backuptest.Latest(d.TB.Context(), d.Repo, "")
	must(d.TB, err)
	to := filepath.Join(d.TB.TempDir(), "out")
	result, err := d.Repo.Restore(d.TB.Context(), s, restore.Options{To: to})
	must(d.TB, err)

	d.VerifyContent(to, "restore")
	if len(result.Failed) == 0 {
		testfiles.WantEqual(d.TB, testfiles.Describe(d.TB, to), testfiles.Describe(d.TB, d.Src))
	}
	return result.Failed
}

func (d *failingDisk) restoreAll(what string) {
	d.TB.Helper()
	if failed := d.restore(); len(failed) > 0 {
		d.TB.Fatalf("%s: %v", what, failed)
	}
}

func (d *failingDisk) check(o maintenance.CheckOptions) []maintenance.ObjectProblem {
	d.TB.Helper()
	d.remount()
	result, err := d.Repo.Check(d.TB.Context(), o)
	must(d.TB, err)
	return result.Problems
}

func fewFiles(f *backuptest.Fixture) {
	f.Write("dir/small", backuptest.Random(1, 100))
	f.Write("large", backuptest.Random(2, 100<<10))
}

// One bad block anywhere costs no file, and a check then restores the original bytes and time.
func TestOneBadBlock(t *testing.T) {
	need.Slow(t)
	d := newFailingDisk(t, backuptest.TinyFormat, fewFiles)
	harms := map[string]func(path string, off int64){
		"bad sector":  d.Break,
		"flipped bit": func(path string, off int64) { d.overwrite(path, off, []byte{d.read(path)[off] ^ 1}) },
	}
	past := time.Now().Add(-time.Hour).Truncate(time.Second)

	for path, size := range d.files("packs", "index", "snapshots") {
		intact := d.read(path)
		file := filepath.Join(d.backing, path)
		for what, harm := range harms {
			for _, off := range []int64{0, size / 2, size - 1} {
				harm(path, off)
				must(t, os.Chtimes(file, past, past))
				d.restoreAll(what + " in " + path)

				problems := d.check(maintenance.CheckOptions{ReadData: true})
				info, err := os.Stat(file)
				must(t, err)
				if healed := bytes.Equal(d.read(path), intact); len(problems) > 0 || !healed || !info.ModTime().Equal(past) {
					t.Fatalf("%s at %d in %s: %v, healed: %t, time %v", what, off, path, problems, healed, info.ModTime())
				}
			}
		}
	}

	before := d.Failures()
	d.remove("parity")
	d.restoreAll("after healing")
	if d.Failures() != before {
		t.Error("a healed file still has its bad sector")
	}
}

// A power cut truncates files, and repair tools pad them to a whole cluster. The daily cleanup must keep their parity.
func TestChangedLength(t *testing.T) {
	need.Slow(t)
	d := newFailingDisk(t, backuptest.TinyFormat, fewFiles)
	const cluster = 32 << 10
	for path, size := range d.files("packs", "index", "snapshots") {
		intact := d.read(path)
		for _, length := range []int64{size - 1, max(0, size-8<<10), size/cluster*cluster + cluster} {
			must(t, os.Truncate(filepath.Join(d.Dir, path), length))
			d.remount()
			must(t, d.Backend.Parity().Compact(t.Context(), d.Config.Keys.RepositoryID(), false))
			d.restoreAll(fmt.Sprintf("%d of %d bytes in %s", length, size, path))

			problems := d.check(maintenance.CheckOptions{})
			if healed := bytes.Equal(d.read(path), intact); len(problems) > 0 || !healed {
				t.Fatalf("%d of %d bytes in %s: %v, healed: %t", length, size, path, problems, healed)
			}
		}
	}
}

func TestHealthyRestoreReadsNoParity(t *testing.T) {
	d := newFailingDisk(t, backuptest.TinyFormat, fewFiles)
	d.Break(d.largest("parity"), 0)
	d.restoreAll("with damaged parity")
	if d.Failures() > 0 {
		t.Error("the restore has read a parity file")
	}
}

// A quick check reads directories, so it must heal the packs in which it finds damage.
func TestQuickCheckHealsDirectories(t *testing.T) {
	d := newFailingDisk(t, backuptest.TinyFormat, func(f *backuptest.Fixture) { f.Write("empty", nil) })
	d.Break(d.largest("packs"), 200)
	if problems := d.check(maintenance.CheckOptions{}); len(problems) > 0 {
		t.Fatal(problems)
	}
	d.remove("parity")
	d.restoreAll("after a quick check")
}

// filesStoredIn returns the sorted names of the top-level files that need a segment overlapping the plaintext range
// [from, to) of a pack. The result varies between runs, because concurrent readers interleave their files.
func (d *failingDisk) filesStoredIn(pack string, from, to uint32) (names []string) {
	ctx, chunks := d.TB.Context(), d.Repo.Store
	overlaps := func(id chunk.ID) bool {
		at, err := chunks.Locate(ctx, id)
		must(d.TB, err)
		info, err := chunks.Pack(at.Name)
		must(d.TB, err)
		segment := info.Segments[at.Segment]
		return strings.Contains(pack, at.Name.String()) && segment.Off < to && from < segment.Off+segment.Stored
	}

	files, err := chunks.Dir(ctx, d.saved.Root.Subtree)
	must(d.TB, err)
	for _, file := range files {
		ids, err := chunks.FileIDs(ctx, &file)
		must(d.TB, err)
		if slices.ContainsFunc(ids, overlaps) {
			names = append(names, file.Name)
		}
	}
	return names
}

func TestLongDamageInFullPack(t *testing.T) {
	need.Slow(t)
	d := newFailingDisk(t, store.DefaultFormat, func(f *backuptest.Fixture) {
		for i, name := range []string{"a", "b", "c", "d", "e", "f"} {
			f.Write(name, backuptest.Random(uint64(i), 5<<20))
		}
	})
	pack := d.largest("packs")
	for off := int64(0); off < 512<<10; off += 4096 {
		d.Break(pack, 7<<20+off)
	}
	d.restoreAll("512 KiB of bad sectors")
	if problems := d.check(maintenance.CheckOptions{ReadData: true}); len(problems) > 0 {
		t.Fatal(problems)
	}

	// The zeros cover whole encryption chunks, so that they destroy exactly this range of the plaintext.
	const from, to = 7 << 20, 11 << 20
	want := d.filesStoredIn(pack, from, to)
	d.overwrite(pack, seal.SealedSize(from), make([]byte, seal.SealedSize(to)-seal.SealedSize(from)))
	zeroed := d.read(pack)

	var lost []string
	for _, f := range d.restore() {
		lost = append(lost, filepath.Base(f.Path))
		if f.Cause != report.CauseDamaged {
			t.Errorf("not reported as damage: %+v", f)
		}
	}
	slices.Sort(lost)
	if len(lost) == 0 || !slices.Equal(lost, want) {
		t.Errorf("4 MiB of zeros cost the files %q, want %q", lost, want)
	}
	if len(d.check(maintenance.CheckOptions{ReadData: true})) != 1 || !bytes.Equal(d.read(pack), zeroed) {
		t.Error("a pack beyond repair must be reported, and stay as it is")
	}
}

// A read streams past the segments that it does not need. Damage in those must not cost the chunks that follow them.
func TestDamageBetweenWantedSegments(t *testing.T) {
	need.Slow(t)
	d := newFailingDisk(t, store.DefaultFormat, func(f *backuptest.Fixture) { f.Write("large", backuptest.Random(1, 22<<20)) })
	d.remove("parity")
	d.remount()

	ctx, chunks := t.Context(), d.Repo.Store
	files, err := chunks.Dir(ctx, d.saved.Root.Subtree)
	must(t, err)
	ids, err := chunks.FileIDs(ctx, &files[0])
	must(t, err)

	pack := d.largest("packs")
	var info table.Info
	var wants []store.ChunkRequest
	for _, id := range ids {
		at, err := chunks.Locate(ctx, id)
		must(t, err)
		if strings.Contains(pack, at.Name.String()) {
			info, err = chunks.Pack(at.Name)
			must(t, err)
			wants = append(wants, store.ChunkRequest{ID: id, Segment: uint32(at.Segment), Off: at.Off, Len: at.Len})
		}
	}
	slices.SortFunc(wants, func(a, b store.ChunkRequest) int { return cmp.Compare(a.Segment, b.Segment) })

	// The first damage starts a repair, which then runs into the second one.
	wants = []store.ChunkRequest{wants[0], wants[len(wants)/2], wants[len(wants)-1]}
	for i := range 2 {
		before, after := info.Segments[wants[i].Segment], info.Segments[wants[i+1].Segment]
		d.overwrite(pack, seal.SealedSize(int64(before.Off+before.Stored+after.Off)/2), []byte("rotten"))
	}
	must(t, new(store.SegmentReader).ReadPack(ctx, chunks, info, wants, func(_ int, _ []byte, err error) error { return err }))
}

// A record that matches wrong bytes can neither change an intact object nor get wrong bytes restored.
func TestWrongRecords(t *testing.T) {
	d := newFailingDisk(t, backuptest.TinyFormat, fewFiles)
	pack := d.largest("packs")
	intact := d.read(pack)

	d.remove("parity")
	d.overwrite(pack, 5000, []byte("forged"))
	_, err := d.Backend.Parity().Backfill(t.Context(), d.Config.Keys.RepositoryID(), time.Hour)
	must(t, err)
	d.overwrite(pack, 0, intact)
	d.overwrite(pack, 30_000, []byte("rotten"))
	rotten := d.read(pack)
	if len(d.restore()) == 0 || len(d.check(maintenance.CheckOptions{ReadData: true})) != 1 || !bytes.Equal(d.read(pack), rotten) {
		t.Error("a repair with a forged record was accepted")
	}

	d.overwrite(pack, 0, intact)
	if problems := d.check(maintenance.CheckOptions{ReadData: true}); len(problems) > 0 || !bytes.Equal(d.read(pack), intact) {
		t.Fatalf("a forged record has harmed an intact pack: %v", problems)
	}
	must(t, d.Backend.Parity().Protect(t.Context()))
	must(t, d.Repo.Store.PurgeParity(t.Context()))
	d.Break(pack, 30_000)
	d.restoreAll("after the check has replaced the record")

	for path, size := range d.files("parity") {
		d.overwrite(path, 0, backuptest.Random(3, int(size)))
	}
	if len(d.restore()) == 0 {
		t.Error("random parity has repaired a bad sector")
	}
}

func TestRestoreWithoutIndexOrParity(t *testing.T) {
	d := newFailingDisk(t, backuptest.TinyFormat, (*backuptest.Fixture).WriteFiles)
	d.remove("parity")
	d.Break(d.largest("index"), 0)
	d.restoreAll("with an unreadable index")
	d.remove("index")
	d.restoreAll("without an index")
	if len(d.check(maintenance.CheckOptions{})) == 0 {
		t.Error("a check must still report the missing index")
	}
}

// Without parity, a repair gives up on the pack with the bad sector, so that the next backup stores its data again.
func TestBadSectorWithoutParity(t *testing.T) {
	d := newFailingDisk(t, backuptest.TinyFormat, fewFiles)
	d.remove("parity")
	d.Break(d.largest("packs"), 30_000)
	if failed := d.restore(); len(failed) == 0 || failed[0].Cause != report.CauseDamaged {
		t.Fatal(failed)
	}

	_, err := d.Repo.Repair(t.Context(), maintenance.RepairOptions{ReadData: true})
	must(t, err)
	d.Backup()
	d.restoreAll("after a repair and a backup")
}

// This disk can still be written after its reads have begun to fail, so a wrong verdict would leave a tombstone.
func TestCablePulledDuringRepair(t *testing.T) {
	need.Slow(t)
	d := newFailingDisk(t, backuptest.TinyFormat, fewFiles)
	ctx := context.Background()
	for reads := 0; ; reads++ {
		d.remount()
		d.PullAfter(reads)
		repaired, err := d.Repo.Repair(ctx, maintenance.RepairOptions{ReadData: true, GiveUp: true})
		var checked maintenance.CheckReport
		if err == nil {
			checked, err = d.Repo.Check(ctx, maintenance.CheckOptions{ReadData: true})
		}
		d.PullAfter(-1)

		declared := len(repaired.Lost) + len(repaired.DamagedPacks) + len(repaired.Indexes) + repaired.LostChunks + len(checked.Problems)
		if declared > 0 || (err != nil && !errors.Is(err, upstream.ErrUnavailable)) {
			t.Fatalf("after %d reads: %+v, %+v, %v", reads, repaired, checked.Problems, err)
		}
		if err == nil {
			break
		}
	}
	d.restoreAll("after the cable is back")
}
