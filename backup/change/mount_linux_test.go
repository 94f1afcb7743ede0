package change_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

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

// lacks returns the disks of which s has no copy.
func lacks(s *snapshot.Snapshot) (names []string) {
	for _, u := range s.Unread {
		if u.Reason == snapshot.NotMounted && u.Missing {
			names = append(names, u.Path)
		}
	}
	return names
}

// A new repository cannot keep the files of a disk that is gone, so each backup must report them.
func TestNewRepositoryReportsMissingDisk(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}

	m := newMachine(t)
	each("files/data/%d", 0, 20, m.create)
	m.mount("files/disk")
	each("files/disk/%d", 0, 3, m.create)
	m.backUp()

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
	if missing := m.record().MissingDisks(); !slices.Equal(missing, []string{"/disk"}) || len(m.notices) > 0 {
		t.Errorf("the missing disks are %q, and the notices %v; want only /disk", missing, m.notices)
	}

	m.mount("files/disk")
	defer m.unmount("files/disk")
	each("files/disk/%d", 0, 3, m.create)
	if _, rep := m.backUpTo(second); len(rep.Failed)+len(m.record().MissingDisks()) > 0 {
		t.Errorf("after the disk is back, the backup reports %v, and the journal %q", rep.Failed, m.record().MissingDisks())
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
	if !testuser.Isolate(t) {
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

				if next, _ := m.backUpTo(second); len(lacks(saved[1])) != 1 || len(lacks(next)) != 1 {
					t.Errorf("paused at %s, started %v, ended %v: the new target misses %q and then %q, want /disk",
						pauseAt, starts, ends, lacks(saved[1]), lacks(next))
				}
			}
		}
	}
}

func TestMissingDiskSurvivesCrashBeforeJournal(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}

	m, second := withoutDisk(t)
	before := filepath.Join(t.TempDir(), "journal")
	m.check(os.CopyFS(before, os.DirFS(m.journal().Dir)))
	m.backUpTo(second)
	m.check(os.RemoveAll(m.journal().Dir))
	m.check(os.Rename(before, m.journal().Dir))

	if s, _ := m.backUpTo(second); len(lacks(s)) != 1 {
		t.Errorf("the next backup misses %q, want /disk", lacks(s))
	}
}

// The only target within reach has never had the disk's files, so its snapshot is the only sign that they exist.
func TestNewMachineInheritsMissingDisk(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}

	m := newMachine(t)
	m.create("files/disk/.DS_Store")
	m.mount("files/disk")
	m.create("files/disk/photo")
	first := m.backUp()
	m.unmount("files/disk")
	last, _ := m.backUpTo(m.addTarget())

	m.repos = m.repos[1:]
	m.replace(last)
	m.create("files/disk/.DS_Store")
	none := func(string) bool { return false }
	m.check(m.journal().InheritDisks(last, "/", none, none))
	for range 2 {
		if s := m.backUp(); !slices.Equal(lacks(s), []string{"/disk"}) {
			t.Errorf("the new machine misses %q, want /disk", lacks(s))
		}
	}

	m.create("files/disk/photo")
	m.check(m.journal().InheritDisks(first, "/disk", none, none))
	if s := m.backUp(); s.Partial || len(s.Mounts) > 0 {
		t.Errorf("after the photo is restored, the new machine misses %q and expects %q", lacks(s), s.Mounts)
	}
}

func TestGivenUpDiskLeavesEveryTarget(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}

	m, _ := withoutDisk(t)
	for _, to := range m.repos {
		m.backUpTo(to)
	}
	m.check(m.journal().GiveUpDisk(source, "/disk"))
	for _, to := range m.repos {
		s, rep := m.backUpTo(to)
		if _, err := to.Stat(t.Context(), s, "/disk/photo"); err == nil || len(rep.Failed)+len(s.Unread)+len(s.Mounts) > 0 {
			t.Errorf("the backup still has the disk: %v, %+v", rep.Failed, s.Exceptions)
		}
	}
}

func TestDiskMovesWithItsDirectory(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}

	m := newMachine(t)
	m.mount("files/projects/card")
	m.create("files/projects/card/photo")
	m.backUp()
	m.move("files/projects", "files/work")
	defer m.unmount("files/work/card")
	if s := m.backUp(); len(s.Unread) > 0 || !slices.Equal(s.Mounts, []string{"/work/card"}) {
		t.Errorf("got %+v", s.Exceptions)
	}
}

func TestDiskIsGivenUpDuringBackup(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}

	m, _ := withoutDisk(t)
	m.create("files/another letter")
	finish := m.startBackup(m.repos[0], "packs")
	m.check(m.journal().GiveUpDisk(source, "/disk"))
	finish()
	if s := m.backUp(); len(s.Unread)+len(s.Mounts) > 0 {
		t.Errorf("the disk is back: %+v", s.Exceptions)
	}
}

func TestNewRepositoryRefusesBareMountPoint(t *testing.T) {
	if !testuser.Isolate(t) {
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

func TestEachTargetDatesItsCopyOfADisk(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}

	m := newMachine(t)
	offline, desk := m.repos[0], m.addTarget()
	m.create("files/letter")
	m.mount("files/card")
	m.create("files/card/old photo")
	first, _ := m.backUpTo(offline)
	m.create("files/card/new photo")
	second, _ := m.backUpTo(desk)
	m.unmount("files/card")

	for round := range 3 {
		each("files/new/%d", round, round+1, m.create)
		for to, want := range map[*target]*snapshot.Snapshot{offline: first, desk: second} {
			s, _ := m.backUpTo(to)
			if u, unread := s.UnreadAt("/card/old photo"); !unread || u.Missing || !u.Order.Equal(want.Order()) {
				t.Errorf("round %d: got %+v, want the order %v", round, s.Unread, want.Order())
			}
		}
	}
}
