package change_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/backup/change"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/test/testuser"
)

// mount mounts an empty file system. The test must run in its own namespace.
func (m *machine) mount(name string) {
	m.check(os.MkdirAll(m.path(name), 0o700))
	m.check(unix.Mount("tmpfs", m.path(name), "tmpfs", 0, ""))
}

func (m *machine) unmount(name string) { m.check(unix.Unmount(m.path(name), unix.MNT_DETACH)) }

// A new repository cannot keep the files of a disk that is gone, so each backup must report them.
func TestNewRepositoryMissesDisk(t *testing.T) {
	if !testuser.Alone(t) {
		return
	}

	m := newMachine(t)
	each("files/data/%d", 0, 20, m.create)
	m.mount("files/disk")
	each("files/disk/%d", 0, 3, m.create)
	first := m.backUp()

	m.unmount("files/disk")
	m.remove("files/disk")
	second := m.addTarget()
	for range 2 {
		s, rep := m.backUpTo(second)
		if len(rep.Failed) != 1 || rep.Failed[0].Path != m.path("files/disk") || !s.Partial {
			t.Errorf("the backup reports %v", rep.Failed)
		}
	}
	_, err := m.journal().Dismiss(source) // answers only an alert
	m.check(err)
	if needed := m.record().Needed(m.now); len(needed) != 1 || needed[0].ID != first.ID {
		t.Errorf("the snapshots to keep are %v, want %s", needed, first.ID)
	}

	m.mount("files/disk")
	defer m.unmount("files/disk")
	each("files/disk/%d", 0, 3, m.create)
	if _, rep := m.backUpTo(second); len(rep.Failed) > 0 {
		t.Errorf("after the disk is back, the backup reports %v", rep.Failed)
	}
}

// withoutDisk returns a machine whose disk is unmounted, and a new target that has never seen it.
func withoutDisk(t *testing.T) (*machine, *target) {
	m := newMachine(t)
	m.create("files/letter")
	m.mount("files/disk")
	m.create("files/disk/photo")
	m.backUp()
	m.unmount("files/disk")
	return m, m.addTarget()
}

// One target carries the disk's files over while another lacks them. Their backups may overlap in any way.
func TestConcurrentBackupHidesNoMissingDisk(t *testing.T) {
	if !testuser.Alone(t) {
		return
	}

	for _, pauseAt := range []string{"packs", "snapshots"} {
		for _, starts := range [][]int{{0, 1}, {1, 0}} {
			for _, ends := range [][]int{{0, 1}, {1, 0}} {
				m, second := withoutDisk(t)
				var finish [2]func() *snapshot.Snapshot
				for _, i := range starts {
					finish[i] = m.startBackup(m.repos[i], pauseAt)
				}
				var saved [2]*snapshot.Snapshot
				for _, i := range ends {
					saved[i] = finish[i]()
				}

				if next, _ := m.backUpTo(second); len(saved[1].Unmounted) != 1 || len(next.Unmounted) != 1 {
					t.Errorf("paused at %s, started %v, ended %v: the new target misses %q and then %q, want /disk",
						pauseAt, starts, ends, saved[1].Unmounted, next.Unmounted)
				}
			}
		}
	}
}

func TestMissingDiskSurvivesCrashBeforeJournal(t *testing.T) {
	if !testuser.Alone(t) {
		return
	}

	m, second := withoutDisk(t)
	before := filepath.Join(t.TempDir(), "journal")
	m.check(os.CopyFS(before, os.DirFS(m.journal().Dir)))
	m.backUpTo(second)
	m.check(os.RemoveAll(m.journal().Dir))
	m.check(os.Rename(before, m.journal().Dir))

	if s, _ := m.backUpTo(second); len(s.Unmounted) != 1 {
		t.Errorf("the next backup misses %q, want /disk", s.Unmounted)
	}
}

// The only target within reach has never had the disk's files, so its snapshot is the only sign that they exist.
func TestNewMachineInheritsMissingDisk(t *testing.T) {
	if !testuser.Alone(t) {
		return
	}

	m := newMachine(t)
	m.create("files/disk/.DS_Store")
	m.mount("files/disk")
	m.create("files/disk/photo")
	m.backUp()
	m.unmount("files/disk")
	last, _ := m.backUpTo(m.addTarget())

	m.repos = m.repos[1:]
	m.replace(last)
	m.create("files/disk/.DS_Store")
	if s := m.backUp(); !slices.Equal(s.Unmounted, []string{"/disk"}) {
		t.Errorf("the new machine misses %q, want /disk", s.Unmounted)
	}

	m.create("files/disk/photo")
	if s := m.backUp(); s.Partial {
		t.Errorf("after the photo is back, the new machine still misses %q", s.Unmounted)
	}
}

func TestNewMachineKeepsSnapshotWithMissingDisk(t *testing.T) {
	if !testuser.Alone(t) {
		return
	}

	m := newMachine(t)
	m.create("files/letter")
	m.mount("files/disk")
	each("files/disk/%d", 0, 6, m.create)
	first := m.backUp()
	m.unmount("files/disk")
	last, _ := m.backUpTo(m.addTarget())

	m.replace(last)

	// A recovery caches the snapshots that it compares.
	_, err := m.repos[0].Snapshots(t.Context())
	m.check(err)
	_, err = change.Compare(t.Context(), m.repos[0].Tree(first), m.repos[1].Tree(last), change.Options{})
	m.check(err)

	m.create("files/letter")
	m.create("files/disk/.DS_Store")
	if s, _ := m.backUpTo(m.repos[1]); !slices.Equal(s.Unmounted, []string{"/disk"}) {
		t.Errorf("the new machine misses %q, want /disk", s.Unmounted)
	}
	if needed := m.record().Needed(m.now); len(needed) != 1 || needed[0].ID != first.ID {
		t.Errorf("the snapshots to keep are %v, want %s", needed, first.ID)
	}
}

func TestNewRepositoryRefusesBareMountPoint(t *testing.T) {
	if !testuser.Alone(t) {
		return
	}

	m := newMachine(t)
	m.create("files/below the disk")
	m.mount("files")
	m.create("files/on the disk")
	m.backUp()

	m.unmount("files")
	if _, _, err := m.try(m.addTarget()); !errors.Is(err, report.ErrUnmounted) {
		t.Errorf("got %v, want ErrUnmounted", err)
	}
}

func TestUnmountedDiskIsFoundAfterGrowth(t *testing.T) {
	if !testuser.Alone(t) {
		return
	}

	m := newMachine(t)
	m.create("files/letter")
	m.mount("files/disk")
	each("files/disk/%d", 0, 3, m.create)
	first := m.backUp()
	all := []change.Tree{m.repos[0].Tree(first)}

	m.unmount("files/disk")
	second := m.addTarget()
	for round := range 3 {
		each("files/new/%d", 10*round, 10*round+10, m.create)
		s, _ := m.backUpTo(second)
		now := second.Tree(s)
		all = append(all, now)

		found, err := change.Unmounted(t.Context(), all, now, change.Options{})
		if err != nil || len(found) != 1 || found[0].Unreachable[0].Files != 3 || found[0].Before.ID != first.ID {
			t.Errorf("round %d: got %+v, %v; want the 3 files of %s", round, found, err, first.ID)
		}
	}
}

func TestUnmountedFindsLatestCopyOfEachDisk(t *testing.T) {
	if !testuser.Alone(t) {
		return
	}

	m := newMachine(t)
	backUp := func(to *target) change.Tree {
		s, _ := m.backUpTo(to)
		return to.Tree(s)
	}
	drawer, desk, cloud := m.repos[0], m.addTarget(), m.addTarget()
	m.mount("files/card")
	m.create("files/card/old photo")
	first := backUp(drawer)
	m.create("files/card/new photo")
	read := backUp(desk)
	m.unmount("files/card")
	carried := backUp(desk)
	outdated := backUp(drawer)

	m.mount("files/stick")
	m.create("files/stick/letter")
	withStick := backUp(cloud)
	m.unmount("files/stick")
	now := backUp(m.addTarget())

	for name, all := range map[string][]change.Tree{
		"whole history":   {first, read, carried, outdated, withStick, now},
		"after retention": {first, carried, outdated, withStick, now},
	} {
		found, err := change.Unmounted(t.Context(), all, now, change.Options{})
		if err != nil || len(found) != 2 || found[0].Before.ID != withStick.ID || found[1].Before.ID != carried.ID {
			t.Errorf("%s: got %+v, %v; want the card in %s and the stick in %s", name, found, err, carried.ID, withStick.ID)
		}
	}
}
