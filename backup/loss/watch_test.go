package loss_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/loss"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/seal"
)

// withAlbum returns a machine that has backed up 60 old photos and 200 other files.
func withAlbum(t *testing.T) (*machine, *snapshot.Snapshot) {
	t.Parallel()
	m := newMachine(t)
	each(album, 0, 60, m.create)
	each("files/data/%d", 0, 200, m.create)
	settle()
	return m, m.backUp()
}

func TestLossOpensWidensAndCloses(t *testing.T) {
	m, good := withAlbum(t)
	each(album, 0, 55, m.remove)
	opened := m.backUp()
	m.hasLoss(opened, 55)
	if !opened.Loss.From.Equal(good.Order()) || !opened.Loss.To.Equal(opened.Order()) || !opened.Pin.Equal(good.Order()) {
		t.Errorf("the loss is %+v with the pin %v, want it from the first backup to the second", opened.Loss, opened.Pin)
	}

	m.now = m.now.Add(9 * day)
	m.remove("files/data")
	widened := m.backUp()
	m.hasLoss(widened, 255)
	if !widened.Loss.From.Equal(good.Order()) || !widened.Loss.To.Equal(widened.Order()) {
		t.Errorf("the wider loss is %+v", widened.Loss)
	}

	each("files/data/%d", 0, 200, m.create)
	each(album, 0, 45, m.create)
	m.hasLoss(m.backUp(), 10)
	each(album, 45, 46, m.create)
	m.hasLoss(m.backUp(), 0)
}

func TestOneGarbledFileKeepsLossOpen(t *testing.T) {
	m, _ := withAlbum(t)
	each(album, 0, 10, m.encrypt)
	m.hasLoss(m.backUp(), 10)
	each(album, 0, 9, m.create)
	m.hasLoss(m.backUp(), 1)

	// The ransomware is still active, and finds a file that is newer than the loss.
	m.create("files/new")
	m.backUp()
	m.encrypt("files/new")
	m.hasLoss(m.backUp(), 2)
}

func TestHalfOfSource(t *testing.T) {
	for _, test := range []struct{ files, deleted, want int }{{20, 10, 10}, {21, 10, 0}, {12, 9, 0}} {
		m := newMachine(t)
		each("files/%d", 0, test.files, m.create)
		m.backUp()
		each("files/%d", 0, test.deleted, m.remove)
		m.hasLoss(m.backUp(), int64(test.want))
	}
}

func TestFewFilesAreNoHalfOfSource(t *testing.T) {
	m := newMachine(t)
	each("files/%d", 0, 12, m.create)
	m.backUp()
	each("files/%d", 0, 9, m.remove)
	m.noticesNothing(m.backUp())
}

func TestOldFilesOfOtherTypesOpenNoLoss(t *testing.T) {
	m, _ := withAlbum(t)
	each("files/data/%d", 0, 60, m.remove)
	m.noticesNothing(m.backUp())
}

// The 40 photos would set a pin together with the 60 other files.
func TestReturnedFilesLeaveList(t *testing.T) {
	m, _ := withAlbum(t)
	each(album, 0, 40, m.remove)
	m.backUp()
	each(album, 0, 40, m.create)
	m.backUp()

	each("files/data/%d", 0, 60, m.remove)
	m.noticesNothing(m.backUp())
}

func TestYoungPhotosOpenNoLoss(t *testing.T) {
	m := newMachine(t)
	m.now = time.Now().Add(6 * day)
	furnish(m)
	settle()
	m.backUp()
	m.remove("files/Photos/2024")
	if s := m.backUp(); s.Loss.Open() || s.Pin.IsZero() {
		t.Errorf("the loss is %+v and the pin %v, want only a pin", s.Loss, s.Pin)
	}
}

func TestAccept(t *testing.T) {
	m, good := withAlbum(t)
	each(album, 0, 50, m.remove)
	m.hasLoss(m.backUp(), 50)
	each(album, 50, 60, m.remove)
	m.hasLoss(m.accept(m.repos[0]), 0)

	// The ten photos have left the list, so they do not add up with 90 edits.
	each("files/data/%d", 0, 90, func(name string) { m.write(name, "new "+name) })
	m.hasLoss(m.backUp(), 0)
	if !m.forget(m.repos[0])[good.ID] {
		t.Error("the last good backup is deleted")
	}
}

func TestAcceptOpensNoLossButPins(t *testing.T) {
	m, good := withAlbum(t)
	m.remove("files/Photos")
	m.hasLoss(m.accept(m.repos[0]), 0)
	m.create("files/more")
	m.hasLoss(m.backUp(), 0)
	if !m.forget(m.repos[0])[good.ID] {
		t.Error("the last good backup is deleted")
	}
}

func TestOften(t *testing.T) {
	m, _ := withAlbum(t)
	m.edit = func(o *backup.BackupOptions) { o.Losses.Often = true }
	m.remove("files/Photos")
	each("files/data/%d", 0, 50, m.remove)
	if s := m.backUp(); s.Loss.Open() || !s.Pin.IsZero() {
		t.Errorf("the loss is %+v and the pin %v, want neither", s.Loss, s.Pin)
	}

	m.now = m.now.Add(day)
	each("files/data/%d", 50, 60, m.encrypt)
	m.hasLoss(m.backUp(), 10)
}

func TestOnePinEachDay(t *testing.T) {
	m, _ := withAlbum(t)
	for i, want := range []bool{true, false, true} {
		each("files/data/%d", 0, 100, func(name string) { m.write(name, fmt.Sprint(name, i)) })
		if s := m.backUp(); s.Pin.IsZero() == want {
			t.Errorf("backup %d has the pin %v", i, s.Pin)
		}
		m.now = m.now.Add(13 * time.Hour)
	}
}

func TestListKeepsBackupsForAnHour(t *testing.T) {
	m, good := withAlbum(t)
	each(album, 0, 5, m.remove)
	m.backUp()
	if !m.forget(m.repos[0])[good.ID] {
		t.Error("a backup of the list is deleted")
	}
	m.now = m.now.Add(61 * time.Minute)
	if m.forget(m.repos[0])[good.ID] {
		t.Error("the backup stays after an hour")
	}
}

func TestPinKeepsBackupsAtEveryTarget(t *testing.T) {
	m, _ := withAlbum(t)
	drawer := m.addTarget()
	january := m.backUpTo(drawer)
	m.create("files/june")
	m.backUp()
	m.remove("files/Photos")
	m.accept(m.repos[0])

	m.now = m.now.Add(day)
	m.hasLoss(m.backUpTo(drawer), 0)
	if !m.forget(drawer)[january.ID] {
		t.Error("the second target has lost its last backup with the photos")
	}
}

func TestLeftOutFilesAreNotLost(t *testing.T) {
	m, _ := withAlbum(t)
	m.edit = func(o *backup.BackupOptions) { o.Exclude = []string{"*.jpg"} }
	m.remove("files/Photos")
	m.noticesNothing(m.backUp())

	m.edit = func(o *backup.BackupOptions) { o.ExcludeLarger = 10 }
	if s := m.backUp(); !s.Loss.To.IsZero() {
		t.Errorf("the files that are too large have caused the loss %+v", s.Loss)
	}
}

func TestMoveToAnotherSource(t *testing.T) {
	for _, otherFirst := range []bool{true, false} {
		m := newMachine(t)
		m.sources = []string{"files", "archive"}
		saveArchive := func() {
			_, _, err := m.backUpSource(m.repos[0], "archive", nil)
			m.check(err)
		}
		each(album, 0, 60, m.create)
		m.create("files/notes")
		m.create("archive/notes")
		m.backUp()
		saveArchive()

		m.move("files/Photos", "archive/Photos")
		if otherFirst {
			saveArchive()
		}
		m.hasLoss(m.backUp(), 0)
	}
}

func TestSourceAroundDoesNotHideLoss(t *testing.T) {
	m := newMachine(t)
	m.sources = []string{"files/Photos", "files"}
	each(album, 0, 60, m.create)
	m.create("files/Photos/notes")
	m.backUp()
	_, _, err := m.backUpSource(m.repos[0], "files", nil)
	m.check(err)

	m.remove("files/Photos/2024")
	m.hasLoss(m.backUp(), 60)
}

// The files are created and deleted while the second disk is in a drawer.
func TestDiskFromDrawer(t *testing.T) {
	for _, cacheLost := range []bool{false, true} {
		m := newMachine(t)
		m.create("files/notes")
		drawer := m.addTarget()
		m.backUpTo(drawer)
		each(album, 0, 60, m.create)
		m.backUp()

		m.remove("files/Photos")
		if cacheLost {
			m.check(os.RemoveAll(m.losses.Dir))
		}
		m.restart()
		m.hasLoss(m.backUpTo(drawer), 60)
		m.hasLoss(m.backUp(), 60)

		m.hasLoss(m.accept(drawer), 0)
		m.hasLoss(m.backUp(), 0)
	}
}

// A restore takes the newest backup, so a target must not skip its backup if another target has later, other files.
func TestNoSkipBehindAnotherTarget(t *testing.T) {
	m, first := withAlbum(t)
	m.create("files/draft")
	m.backUpTo(m.addTarget())
	m.remove("files/draft")
	if m.backUp().ID == first.ID {
		t.Error("the backup was skipped")
	}
}

func TestFirstBackupWithNewKey(t *testing.T) {
	m, _ := withAlbum(t)
	m.key = seal.NewKey()
	m.move("files/data", "files/moved")
	m.remove("files/Photos")
	m.hasLoss(m.backUpTo(m.addTarget()), 60)
}

// Contents cannot be compared across keys, so size and time must show that a file is unchanged.
func TestNewKeyEditsNoFiles(t *testing.T) {
	m, _ := withAlbum(t)
	m.key = seal.NewKey()
	m.addTarget()
	slices.Reverse(m.repos)
	each(album, 0, 10, m.encrypt)

	found := m.find(m.backUp())
	if len(found.Lost) != 10 || found.Edited != 0 {
		t.Errorf("%d files are lost and %d edited, want 10 and 0", len(found.Lost), found.Edited)
	}
}

func TestNewRepositoryRefusesEmptyFolder(t *testing.T) {
	m, _ := withAlbum(t)
	m.remove("files")
	m.check(os.Mkdir(m.path("files"), 0o700))
	if _, _, err := m.backUpSource(m.addTarget(), "files", nil); !errors.Is(err, report.ErrUnmounted) {
		t.Errorf("got %v, want ErrUnmounted", err)
	}
}

func TestUnreadableBackupCountsTotals(t *testing.T) {
	m, _ := withAlbum(t)
	m.loseCache()
	m.snapshots(m.repos[0])
	m.remove("files/data")
	m.hasLoss(m.backUpTo(m.addTarget()), 200)
}

func TestAbsentOnNewMachine(t *testing.T) {
	m, _ := withAlbum(t)
	m.write("files/.config/state", "hidden files count, too")
	last := m.backUp()

	m.replace(last)
	m.create("files/skeleton")
	s := m.backUp()
	m.hasLoss(s, 261)
	if !s.Loss.Absent {
		t.Errorf("the loss is %+v, want absent files", s.Loss)
	}

	m.hasLoss(m.accept(m.repos[0]), 0)
	m.create("files/more")
	m.hasLoss(m.backUp(), 0)
}

// The new machine has the files of January's disk. Then June's disk is plugged in.
func TestLaterBackupOfEarlierMachine(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.create("files/notes")
	m.create("files/thesis")
	m.check(os.Chtimes(m.path("files/thesis"), time.Time{}, time.Now().Add(-150*day)))
	january := m.backUp()
	m.write("files/thesis", "june")
	june := m.addTarget()
	m.replace(m.backUpTo(june))

	_, err := m.repos[0].Restore(t.Context(), january, restore.Options{To: m.path("files")})
	m.check(err)
	m.repos[0].MarkReconciled(january)
	m.remove("files/notes")
	m.hasLoss(m.backUp(), 0)
	m.hasLoss(m.backUpTo(june), 2)
}

// The new machine has restored two backups, one after the other. After an undo, it lacks a file of the second.
func TestUndoOnNewMachine(t *testing.T) {
	tests := []struct {
		name        string
		backUpFirst bool
		undoID      string
		wantLost    int64
	}{
		{name: "at once", undoID: "second", wantLost: 1},
		{name: "after a backup", backUpFirst: true, undoID: "second"},
		{name: "of another restore", undoID: "third"},
		{name: "without a record"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			m.create("files/notes")
			first := m.backUp()
			m.create("files/thesis")
			second := m.backUp()
			m.replace(second)

			repo := m.repos[0]
			_, err := repo.Restore(t.Context(), second, restore.Options{To: m.path("files")})
			m.check(err)
			repo.MarkRestored(first, "first")
			repo.MarkRestored(second, "second")
			if test.backUpFirst {
				m.hasLoss(m.backUp(), 0)
			}

			m.check(repo.UnmarkRestored(test.undoID))
			if repo.Inherited(first) {
				t.Error("the undo has taken back the first restore")
			}
			m.remove("files/thesis")
			m.hasLoss(m.backUp(), test.wantLost)
		})
	}
}

func TestCleaningUpAfterRansomware(t *testing.T) {
	m, _ := withAlbum(t)
	locked := func(name string) { m.move(name, name+".locked"); m.encrypt(name + ".locked") }
	each("files/data/%d", 0, 200, locked)
	m.hasLoss(m.backUp(), 200)

	each("files/data/%d.locked", 0, 100, m.remove)
	m.hasLoss(m.backUp(), 200)
	m.accept(m.repos[0])
	each("files/data/%d.locked", 100, 200, m.remove)
	m.hasLoss(m.backUp(), 0)
}

func TestCheckpointOpensLoss(t *testing.T) {
	m, _ := withAlbum(t)
	each(album, 0, 20, m.encrypt)

	// The changed files come first, and the run ends with its first checkpoint.
	stop := make(chan struct{})
	close(stop)
	var changed []string
	each(album, 0, 20, func(name string) { changed = append(changed, m.path(name)) })
	_, _, err := m.backUpSource(m.repos[0], "files", func(o *backup.BackupOptions) {
		o.Stop = stop
		o.Changed = func() []string { return changed }
	})
	if err != nil && !errors.Is(err, report.ErrStopped) {
		t.Fatal(err)
	}
	m.hasLoss(m.snapshots(m.repos[0])[1], 20)
}

func TestSlowTargetRepeatsLoss(t *testing.T) {
	m, _ := withAlbum(t)
	slow := m.addTarget()
	m.backUpTo(slow)

	// The backup to the first target begins later, and ends first.
	m.remove("files/Photos")
	begun := false
	s, _, err := m.backUpSource(slow, "files", func(o *backup.BackupOptions) {
		o.Progress = func(report.Progress) {
			if !begun {
				begun = true
				m.hasLoss(m.backUp(), 60)
				m.hasLoss(m.accept(m.repos[0]), 0)
			}
		}
	})
	m.check(err)
	m.hasLoss(s, 0)
	m.create("files/more")
	m.hasLoss(m.backUpTo(slow), 0)
}

func TestNoRequestWhileCacheIsWarm(t *testing.T) {
	m, _ := withAlbum(t)
	second := m.addTarget()
	m.backUpTo(second)

	each(album, 0, 20, m.remove)
	m.move("files/data", "files/moved")
	m.restart()
	reads := func() int64 { return m.repos[0].backend.reads.Load() + second.backend.reads.Load() }
	before := reads()
	m.backUp()
	m.create("files/more")
	m.backUpTo(second)
	m.backUp()
	if n := reads() - before; n != 0 {
		t.Errorf("three backups have read %d objects", n)
	}
}

func paths(files []loss.File) (all []string) {
	for _, f := range files {
		all = append(all, f.Path)
	}
	return all
}

func TestFindTakesNewestSoundVersion(t *testing.T) {
	m, good := withAlbum(t)
	each(album, 0, 5, m.encrypt)
	m.write("files/Photos/2024/7.jpg", "edited during the attack")
	m.create("files/Photos/2024/new.jpg")
	middle := m.backUp()
	each(album, 5, 10, m.encrypt)
	m.encrypt("files/Photos/2024/new.jpg")
	m.backUp()
	each(album, 0, 10, m.encrypt)

	found := m.find(m.backUp())
	for _, f := range found.Lost {
		want := good
		if f.Path == "/Photos/2024/7.jpg" || f.Path == "/Photos/2024/new.jpg" {
			want = middle
		}
		if f.In.ID != want.ID || f.Kind != loss.Garbled {
			t.Errorf("%s is of kind %d, and comes from the backup of %v", f.Path, f.Kind, f.In.Time)
		}
	}
	if len(found.Lost) != 11 || !found.Complete || found.Dir() != "/Photos/2024" {
		t.Errorf("found %v in %s", paths(found.Lost), found.Dir())
	}
}

// After the user has deleted the garbled files, their newest versions in the backups are noise.
func TestFindSkipsDeletedNoise(t *testing.T) {
	m, good := withAlbum(t)
	each(album, 0, 10, m.encrypt)
	m.backUp()
	each(album, 0, 10, m.remove)

	found := m.find(m.backUp())
	if len(found.Lost) != 10 {
		t.Fatalf("found %v", paths(found.Lost))
	}
	for _, f := range found.Lost {
		if f.In.ID != good.ID {
			t.Errorf("%s comes from the backup of %v", f.Path, f.In.Time)
		}
	}
}

func TestFindBringsWholeProject(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	each(chapters, 0, 20, m.create)
	m.create("files/src/app/.git/HEAD")
	m.write("files/src/app/empty", "")
	m.write("files/src/app/LICENSE", "free")
	m.write("files/LICENSE", "free")
	m.write("files/src/app/db-wal", "a log comes with its database")
	m.write("files/src/app/db", strings.Repeat("page", 128))
	m.create("files/.cache/junk")
	m.backUp()

	m.remove("files/src/app")
	m.remove("files/.cache")
	found := m.find(m.backUp())
	want := []string{"/src/app/.git/HEAD", "/src/app/LICENSE", "/src/app/empty"}
	if len(found.Lost) != 21 || !slices.Equal(paths(found.Along), want) {
		t.Errorf("found %v, along with %v", paths(found.Lost), paths(found.Along))
	}
}

func TestFindWithoutLastGoodBackup(t *testing.T) {
	m, _ := withAlbum(t)
	m.remove("files/Photos")
	now := m.backUp()

	found, err := loss.Find(t.Context(), loss.Query{Loss: now.Loss, Now: m.repos[0].Side(now)})
	if err != nil || found.Complete || found.Resolved() {
		t.Errorf("got %+v, %v, want an incomplete result", found, err)
	}
}

// Only a damaged snapshot has most of the lost files, so the return of the others does not close the loss.
func TestDamagedSnapshotKeepsLossOpen(t *testing.T) {
	for _, onlyThere := range []bool{true, false} {
		m := newMachine(t)
		each(album, 0, 60, m.create)
		m.create("files/notes")
		m.backUp()

		m.remove(fmt.Sprintf(album, 0))
		lost := int64(60)
		if onlyThere {
			each(album, 60, 80, m.create)
			lost = 80
		}
		damaged := m.backUp()
		m.remove("files/Photos")
		m.hasLoss(m.backUp(), lost)

		objects := m.repos[0].backend.State()
		for name, data := range objects {
			if strings.HasSuffix(name, damaged.ID) {
				objects[name] = data[1:]
			}
		}
		m.repos[0].backend.Restore(objects)
		m.loseCache()

		each(album, 0, 60, m.create)
		if !onlyThere {
			lost = 0
		}
		m.hasLoss(m.backUp(), lost)
	}
}

// The target with the last good backup has burnt. The other one got the same files a moment earlier or later.
func TestLossClosesWithoutItsFirstTarget(t *testing.T) {
	for _, earlier := range []bool{true, false} {
		m := newMachine(t)
		burnt := m.addTarget()
		each(album, 0, 60, m.create)
		m.create("files/notes")
		if earlier {
			m.backUp()
		}
		m.backUpTo(burnt)
		m.backUp()

		m.remove("files/Photos")
		m.hasLoss(m.backUpTo(burnt), 60)
		m.repos = m.repos[:1]
		m.hasLoss(m.backUp(), 60)

		each(album, 0, 30, m.create)
		m.hasLoss(m.backUp(), 30)
		each(album, 30, 60, m.create)
		m.hasLoss(m.backUp(), 0)
	}
}

func TestFindBringsHiddenNeighbors(t *testing.T) {
	m, _ := withAlbum(t)
	m.create("files/.ssh/id")
	m.create("files/.config/app/lock")
	m.create("files/.config/app/state")
	m.backUp()

	m.remove("files/Photos")
	m.remove("files/.ssh")
	m.remove("files/.config/app/lock")
	if along := paths(m.find(m.backUp()).Along); !slices.Equal(along, []string{"/.ssh/id"}) {
		t.Errorf("the photos went along with %v", along)
	}
}

// Nobody can tell whether ransomware has encrypted an encrypted file again, so the user must hear that it has changed.
func TestFindCountsChangedNoise(t *testing.T) {
	m, _ := withAlbum(t)
	m.encrypt("files/passwords.gpg")
	m.backUp()

	each(album, 0, 10, m.encrypt)
	m.encrypt("files/passwords.gpg")
	if found := m.find(m.backUp()); found.Edited != 1 {
		t.Errorf("%d other files have changed, want 1", found.Edited)
	}
}

// A new project has some files that the deleted one had, too. They have not moved there.
func TestFindBringsFilesWithNewCopies(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	each(chapters, 0, 20, m.create)
	m.write("files/src/app/.git/HEAD", "ref: refs/heads/main")
	m.create("files/notes")
	m.backUp()

	m.remove("files/src/app")
	m.write("files/src/new/.git/HEAD", "ref: refs/heads/main")
	if along := paths(m.find(m.backUp()).Along); !slices.Equal(along, []string{"/src/app/.git/HEAD"}) {
		t.Errorf("the project went along with %v", along)
	}
}

// noticesNothing checks that s has neither a loss nor a pin.
func (m *machine) noticesNothing(s *snapshot.Snapshot) {
	m.t.Helper()
	if s.Loss.Open() || !s.Pin.IsZero() {
		m.t.Errorf("the loss is %+v and the pin %v, want neither", s.Loss, s.Pin)
	}
}

func TestMovedFilesSetNoPin(t *testing.T) {
	m, _ := withAlbum(t)
	each("files/data/%d", 0, 100, func(name string) { m.move(name, name+".old") })
	m.noticesNothing(m.backUp())
}

// The copies in the other source are old, so only its backup shows that they have the same content.
func TestOldCopyInAnotherSource(t *testing.T) {
	m, _ := withAlbum(t)
	m.sources = []string{"files", "archive"}
	m.check(os.CopyFS(m.path("archive"), os.DirFS(m.path("files/Photos"))))
	each("archive/2024/%d.jpg", 0, 60, func(name string) { m.move(name, name+".copy") })
	_, _, err := m.backUpSource(m.repos[0], "archive", nil)
	m.check(err)

	m.remove("files/Photos")
	m.noticesNothing(m.backUp())
}

// People keep the settings of their home folder in Git.
func TestGitInSourceAndHomeFolder(t *testing.T) {
	for _, dir := range []string{"files", "files/home/anna"} {
		m := newMachine(t)
		m.create(dir + "/.git/HEAD")
		each(dir+"/%d", 0, 20, m.create)
		m.backUp()
		each(dir+"/%d", 0, 20, m.remove)
		m.hasLoss(m.backUp(), 20)
	}
}

func TestImportMarksNoise(t *testing.T) {
	m := newMachine(t)
	s, _, err := m.repos[0].BackupStream(t.Context(), backup.BackupOptions{Source: "dump"}, strings.NewReader(m.noise(300)))
	m.check(err)
	e, err := m.repos[0].Store.Child(t.Context(), s.Root.Subtree, "dump")
	if err != nil || e.Flags&tree.Noise == 0 {
		t.Errorf("the flags are %b, %v", e.Flags, err)
	}
}

func TestFilesWithOtherContentsAreNoCopies(t *testing.T) {
	m, _ := withAlbum(t)
	each(album, 0, 60, func(name string) {
		m.write("files/elsewhere/"+name, strings.ToUpper(m.read(name)))
		m.check(os.Chtimes(m.path("files/elsewhere/"+name), time.Time{}, m.now))
		m.remove(name)
	})
	m.hasLoss(m.backUp(), 60)
}

// After ransomware, the user fills a new machine from a copy that is years old.
func TestStaleFilesKeepLossOpen(t *testing.T) {
	m, _ := withAlbum(t)
	each(album, 0, 60, m.encrypt)
	m.replace(m.backUp())

	each("files/data/%d", 0, 200, m.create)
	each(album, 0, 60, m.backdate)
	m.hasLoss(m.backUp(), 60)
}

// backdate gives a file a content and a time from long ago, as a copy from an old disk does.
func (m *machine) backdate(name string) {
	m.write(name, "an early version")
	m.check(os.Chtimes(m.path(name), time.Time{}, time.Unix(1e9, 0)))
}

func TestOnlyLostFilesMustBeRecent(t *testing.T) {
	for name, destroy := range map[string]func(*machine, string){"deletion": (*machine).remove, "ransomware": (*machine).encrypt} {
		t.Run(name, func(t *testing.T) {
			m, _ := withAlbum(t)
			each(album, 0, 60, func(name string) { destroy(m, name) })
			m.hasLoss(m.backUp(), 60)

			m.backdate("files/data/0")
			each(album, 0, 1, m.backdate)
			each(album, 1, 60, m.create)
			m.hasLoss(m.backUp(), 1)

			each(album, 0, 1, m.create)
			m.hasLoss(m.backUp(), 0)
		})
	}
}

// Without the backup that reports the loss, it is unknown which files the loss has taken.
func TestOldVersionsKeepLossOpenAtAnotherTarget(t *testing.T) {
	m, _ := withAlbum(t)
	first := m.repos[0]
	each(album, 0, 60, m.remove)
	reported := m.backUpTo(m.addTarget())
	m.hasLoss(reported, 60)

	m.repos = []*target{first}
	each(album, 0, 60, m.backdate)
	m.hasLoss(m.backUp(), 60)
}

// The last files went after the backup that opened the loss.
func TestLateLostFilesMustBeRecent(t *testing.T) {
	m, _ := withAlbum(t)
	each(album, 0, 55, m.remove)
	m.hasLoss(m.backUp(), 55)
	each(album, 55, 60, m.remove)
	m.hasLoss(m.backUp(), 60)

	each(album, 0, 55, m.create)
	each(album, 55, 60, m.backdate)
	m.hasLoss(m.backUp(), 5)
}

// An edit in the hour before the deletion lets the loss begin before the newest version of a lost file.
func TestVersionsInsideLossMustBeRecent(t *testing.T) {
	m, _ := withAlbum(t)
	m.write("files/data/0", "an unrelated edit")
	each(album, 0, 1, func(name string) { m.write(name, "the newest version") })
	m.backUp()
	each(album, 0, 60, m.remove)
	m.hasLoss(m.backUp(), 60)

	each(album, 0, 60, m.create)
	each(album, 0, 1, func(name string) { m.check(os.Chtimes(m.path(name), time.Time{}, time.Unix(1e9, 0))) })
	m.hasLoss(m.backUp(), 1)
}

// The version that the user had last counts, even if she has had a newer one before.
func TestRevertedFileIsBack(t *testing.T) {
	m, _ := withAlbum(t)
	each(album, 0, 1, m.backdate)
	m.backUp()
	each(album, 0, 60, m.remove)
	m.hasLoss(m.backUp(), 60)

	each(album, 0, 1, m.backdate)
	each(album, 1, 60, m.create)
	m.hasLoss(m.backUp(), 0)
}

func TestLossWithNamesOfLogs(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	each("files/travel-journal/%d.txt", 0, 20, m.create)
	m.create("files/travel/ticket")
	m.write("files/work", "no database")
	m.create("files/work-journal")
	m.backUp()

	m.remove("files/travel-journal")
	m.remove("files/work-journal")
	m.hasLoss(m.backUp(), 21)
}
