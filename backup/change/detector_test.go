package change_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/change"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/test/need"
)

const (
	many    = 60 // files in each folder of a home
	album   = "files/Photos/2024/%d.jpg"
	letters = "files/Documents/%d.txt"
	hidden  = "files/.config/app/%d.txt"
)

// newMachineWithFiles returns a machine with a home, and its first backup.
func newMachineWithFiles(t *testing.T) (*machine, *snapshot.Snapshot) {
	m := newMachine(t)
	for _, pattern := range []string{album, "files/Photos/2025/%d.jpg", letters, hidden, "files/web/node_modules/%d.js"} {
		each(pattern, 0, many, m.create)
	}
	return m, m.backUp()
}

// addRansomSuffix adds a suffix to the name of a file, and changes its content without making it look random.
func (m *machine) addRansomSuffix(name string) {
	m.write(name+".locked", m.read(name)+"key")
	m.remove(name)
}

// TestScenarios does ordinary and harmful things to a home folder, and backs it up after each step.
func TestScenarios(t *testing.T) {
	need.Slow(t)
	type step func(m *machine, n int)
	all := func(pattern string, do func(m *machine, name string)) step {
		return func(m *machine, _ int) { each(pattern, 0, many, func(name string) { do(m, name) }) }
	}
	remove := func(name string) step { return func(m *machine, _ int) { m.remove(name) } }

	for _, scene := range []struct {
		name   string
		step   step
		steps  int           // 0 means 1
		pause  time.Duration // before each backup
		events []string
		alert  bool
	}{
		{name: "move", step: func(m *machine, _ int) { m.move("files/Photos/2024", "files/Documents/2024") }},
		{name: "add a suffix", step: all(album, func(m *machine, name string) { m.move(name, name+".old") })},
		{name: "edit", step: all(album, func(m *machine, name string) { m.write(name, m.read(name)+"tag") })},
		{name: "npm ci", step: remove("files/web/node_modules")},
		{name: "hidden state", step: remove("files/.config/app")},
		{name: "delete 49 photos", step: func(m *machine, _ int) { each(album, 0, 49, m.remove) }},
		{name: "sort photos out slowly", steps: 2, pause: 61 * time.Minute, step: func(m *machine, n int) {
			each(album, 30*n, 30*n+30, m.remove)
		}},
		{name: "delete the same files again", steps: 6, step: func(m *machine, n int) {
			each(album, 0, 30, []func(string){m.remove, m.create}[n%2])
		}},
		{name: "exclude", step: func(m *machine, _ int) {
			m.edit = func(o *backup.BackupOptions) { o.Exclude = []string{"*.jpg"} }
		}},
		{name: "delete Replaced", steps: 2, step: func(m *machine, n int) {
			each("files/Replaced/%d", 0, many, []func(string){m.create, m.remove}[n])
		}},
		{name: "encrypt one file a week", steps: 10, pause: 7 * day, step: func(m *machine, n int) {
			m.encrypt(fmt.Sprintf(letters, n))
		}},

		{name: "delete an album", events: []string{"60 in ~/files/Photos/2024"}, step: remove("files/Photos/2024")},
		{name: "delete an album in steps", events: []string{"60 in ~/files/Photos/2024"}, steps: 10, step: func(m *machine, n int) {
			each(album, 6*n, 6*n+6, m.remove)
		}},
		{name: "empty an album", events: []string{"60 in ~/files/Photos/2024"}, step: all(album, func(m *machine, name string) {
			m.write(name, "")
		})},
		{name: "empty an album in steps", events: []string{"60 in ~/files/Photos/2024"}, steps: 3, step: func(m *machine, n int) {
			each(album, 20*n, 20*n+20, func(name string) { m.write(name, "") })
		}},
		{name: "delete two folders", events: []string{"60 in ~/files/Documents", "60 in ~/files/Photos/2024"}, steps: 2,
			step: func(m *machine, n int) { m.remove([]string{"files/Documents", "files/Photos/2024"}[n]) }},
		{name: "compress letters", events: []string{"60 in ~/files/Documents"}, step: all(letters, func(m *machine, name string) {
			m.write(name+".gz", "\x1f\x8b\x08"+m.highEntropyBytes(100))
			m.remove(name)
		})},

		{name: "encrypt in place", alert: true, step: all(letters, (*machine).encrypt)},
		{name: "encrypt with a suffix", alert: true, step: all(letters, (*machine).addRansomSuffix)},
		{name: "encrypt with random names", alert: true, step: all(letters, func(m *machine, name string) {
			m.encrypt(name)
			m.move(name, fmt.Sprintf("files/Documents/%x", m.random.Uint64()))
		})},
		{name: "encrypt one file a day", alert: true, steps: 10, pause: day, step: func(m *machine, n int) {
			m.encrypt(fmt.Sprintf(letters, n))
		}},
		{name: "encrypt hidden files first", alert: true, steps: 12, step: func(m *machine, n int) {
			switch n {
			case 0:
				m.encrypt(fmt.Sprintf(hidden, 0))
			case 11:
				each(letters, 0, many, m.encrypt)
			default:
				m.create(fmt.Sprint("files/work/", n))
			}
		}},
		{name: "backup between overwriting and renaming", alert: true, steps: 2, step: func(m *machine, n int) {
			first := fmt.Sprintf(letters, 0)
			if n == 0 {
				m.write(first, m.read(first)+"key")
				return
			}
			m.move(first, first+".locked")
			each(letters, 1, many, m.addRansomSuffix)
		}},
	} {
		t.Run(scene.name, func(t *testing.T) {
			m, first := newMachineWithFiles(t)
			for n := range max(scene.steps, 1) {
				scene.step(m, n)
				m.now = m.now.Add(scene.pause)
				m.backUp()
			}

			events := m.hasEvents(scene.events...)
			if scene.alert {
				m.hasAlert(first)
				return
			}
			m.hasAlert(nil)
			if len(m.notices) != len(events) || (len(events) > 0 && events[0].Before.ID != first.ID) {
				t.Errorf("the notices are %+v for the events %+v", m.notices, events)
			}
		})
	}
}

// A file that the user encrypted weeks ago must not make the alert suggest a time before that.
func TestOldSignIsNotPartOfAttack(t *testing.T) {
	m, _ := newMachineWithFiles(t)
	m.encrypt(fmt.Sprintf(letters, 0))
	var good *snapshot.Snapshot
	for week := range 3 {
		m.create(fmt.Sprint("files/work/", week))
		good = m.backUp()
		m.now = m.now.Add(7 * day)
	}

	m.encrypt(fmt.Sprintf(hidden, 0))
	m.backUp()
	m.now = m.now.Add(time.Hour)
	each(letters, 1, many, m.encrypt)
	m.backUp()
	m.hasAlert(good)
	if text := m.record().Alert.String(); !strings.Contains(text, "1 file that already looked encrypted") {
		t.Errorf("the alert hides the old sign: %s", text)
	}
}

// Only one snapshot has all the originals at their new paths. The search must find it however many backups follow.
func TestSlowAttackOnMovedFiles(t *testing.T) {
	m := newMachine(t)
	var history []change.Tree
	backUp := func() { history = append(history, m.repos[0].Tree(m.backUp())) }

	const files = 10
	each(letters, 0, files, m.create)
	for n := range files {
		m.move(fmt.Sprintf(letters, n), fmt.Sprintf(album, n))
		backUp()
	}
	good := history[len(history)-1]
	for n := range files {
		m.encrypt(fmt.Sprintf(album, n))
		backUp()
	}

	for later := range 20 {
		last := len(history) - 1
		found, err := change.FindEncrypted(t.Context(), history[:last], history[last], change.Options{})
		if err != nil || found.Encrypted != files || found.Before.ID != good.ID {
			t.Errorf("%d backups after the attack: got %+v, %v", later, found.Counts, err)
		}
		m.create(fmt.Sprint("files/work/", later))
		backUp()
	}
}

func TestCompareCounts(t *testing.T) {
	m, first := newMachineWithFiles(t)
	each("files/new/%d", 0, 1, m.create)
	each(album, 0, 2, func(name string) { m.write(name, "edited "+name) })
	each(album, 2, 5, m.remove)
	each(album, 5, 9, func(name string) { m.move(name, strings.Replace(name, "Photos", "Sorted", 1)) })
	each(hidden, 0, 5, m.addRansomSuffix)
	each("files/Replaced/%d", 0, 6, m.create)

	repo := m.repos[0]
	got, err := change.Compare(t.Context(), repo.Tree(first), repo.Tree(m.backUp()), change.Options{})
	m.check(err)
	want := change.Counts{Added: 1, Changed: 2, Deleted: 3, Moved: 4, Encrypted: 5, Folder: "/Photos/2024", Total: got.Total}
	if got.Counts != want || got.Visible.Encrypted != 0 {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// A directory of this size is split into several leaves, and is compared in several sections.
func TestCompareLargeDirectory(t *testing.T) {
	need.Slow(t)
	m := newMachine(t)
	pattern := "files/%0240d"
	each(pattern, 0, 6000, func(name string) { m.write(name, "") })
	m.write(fmt.Sprintf(pattern, 0), "original")
	time.Sleep(50 * time.Millisecond) // until a backup trusts the change times
	first := m.backUp()
	m.write(fmt.Sprintf(pattern, 0), "changed")
	m.remove(fmt.Sprintf(pattern, 1))

	repo := m.repos[0]
	second := m.backUp()
	got, err := change.Compare(t.Context(), repo.Tree(first), repo.Tree(second), change.Options{})
	if err != nil || got.Changed != 1 || got.Deleted != 1 || got.Added != 0 {
		t.Errorf("got %+v, %v", got, err)
	}

	// Now most leaves differ, and the two states reach the end of a section at different names.
	each(pattern, 100, 1600, m.remove)
	each(pattern+"+", 3000, 4200, func(name string) { m.write(name, name) })
	for i := 1600; i < 6000; i += 20 {
		m.check(os.Chtimes(m.path(fmt.Sprintf(pattern, i)), time.Time{}, time.Unix(1e9, 0)))
	}
	got, err = change.Compare(t.Context(), repo.Tree(second), repo.Tree(m.backUp()), change.Options{})
	if err != nil || got.Changed != 0 || got.Deleted != 1500 || got.Added != 1200 || got.Moved != 0 {
		t.Errorf("got %+v, %v", got.Counts, err)
	}
}

// The event must name a snapshot that has the photos, although a stray file was deleted before they came.
func TestImportIsDeletedWithinTheHour(t *testing.T) {
	m, _ := newMachineWithFiles(t)
	m.remove(fmt.Sprintf(album, 0))
	m.backUp()
	each("files/Photos/2024/new/%d.jpg", 0, many, m.create)
	full := m.backUp()
	m.remove("files/Photos/2024/new")
	m.backUp()

	if events := m.hasEvents("60 in ~/files/Photos/2024/new"); events[0].Before.ID != full.ID {
		t.Errorf("the event is %+v, want the snapshot %s", events[0], full.ID)
	}
	m.now = m.now.Add(8 * day)
	m.hasEvents()
}

func TestOldDiskRepeatsNoWarning(t *testing.T) {
	m, first := newMachineWithFiles(t)
	offline := m.addTarget()
	m.backUpTo(offline)
	m.remove("files/Photos/2024")
	m.backUp()
	if events := m.hasEvents("60 in ~/files/Photos/2024"); events[0].Before.Time.Before(first.Time) {
		t.Errorf("the event is %+v", events[0])
	}
	each(letters, 0, many, m.encrypt)
	m.backUp()
	_, err := m.journal().Dismiss(source)
	m.check(err)

	if _, rep := m.backUpTo(offline); len(rep.Detections) > 0 {
		t.Errorf("the old disk causes %+v", rep.Detections)
	}
}

func TestConcurrentBackupHidesNoAttack(t *testing.T) {
	m := newMachine(t)
	second := m.addTarget()
	each("files/%d", 0, 20, m.create)
	finishFirst := m.startBackup(m.repos[0], "snapshots")
	each("files/%d", 0, 20, m.encrypt)
	finishSecond := m.startBackup(second, "snapshots")

	good := finishFirst()
	finishSecond()
	m.hasAlert(good)
}

func TestDismissalCoversOnlyEarlierSigns(t *testing.T) {
	m := newMachine(t)
	backUp := func() *snapshot.Snapshot {
		m.now = time.Now().Add(-5 * time.Second) // a dismissal uses the real clock
		return m.backUp()
	}
	each(letters, 0, many, m.create)
	first := backUp()
	each(letters, 0, 10, m.encrypt)
	dismissed := backUp()
	m.hasAlert(first)
	_, err := m.journal().Dismiss(source)
	m.check(err)

	each(letters, 10, 11, m.encrypt)
	backUp()
	m.hasAlert(nil)
	each(letters, 11, 20, m.encrypt)
	backUp()
	m.hasAlert(dismissed)
}

// Without the folder Replaced, the encrypted files are gone after a rewind.
func TestRewindIsNotReportedAsDeletion(t *testing.T) {
	m, _ := newMachineWithFiles(t)
	each(letters, 0, many, m.addRansomSuffix)
	m.backUp()
	m.remove("files/Documents")
	each(letters, 0, many, m.create)
	m.check(m.journal().MarkRewound(source, "restore"))
	m.backUp()
	m.hasAlert(nil)
	m.hasEvents()
}

func TestMoved(t *testing.T) {
	m := newMachine(t)
	for _, name := range []string{"Rome/a", "Rome/day/b", "Mixed/moved", "Mixed/deleted", "trashed", "stays"} {
		m.create("files/" + name)
	}
	before := m.backUp()
	m.move("files/Rome", "files/Italy")
	m.move("files/Mixed/moved", "files/moved")
	m.move("files/trashed", "files/.Trash/trashed")
	m.remove("files/Mixed")

	repo := m.repos[0]
	got, err := change.Moved(t.Context(), repo.Tree(before), repo.Tree(m.backUp()))
	m.check(err)
	for name, want := range map[string]bool{
		"/Rome": true, "/Rome/day/b": true, "/Mixed/moved": true,
		"/Mixed": false, "/Mixed/deleted": false, "/trashed": false, "/stays": false,
	} {
		if got[name] != want {
			t.Errorf("%s: moved is %v", name, got[name])
		}
	}
}

// After the user has deleted the encrypted files, the fullest snapshot is not the one to suggest.
func TestDeletedSkipsEncryptedSnapshot(t *testing.T) {
	m, first := newMachineWithFiles(t)
	each(letters, 0, many, m.addRansomSuffix)
	attacked := m.backUp()
	m.remove("files/Documents")

	repo := m.repos[0]
	earlier := []change.Tree{repo.Tree(first), repo.Tree(attacked)}
	found, err := change.FindDeleted(t.Context(), earlier, repo.Tree(m.backUp()), change.Options{})
	if err != nil || found.Deleted != many || found.Before.ID != first.ID {
		t.Errorf("got %+v, %v", found, err)
	}
}

// A restore takes the newest backup, so a target must not skip its backup if another target has later, other files.
func TestNoSkipBehindAnotherTarget(t *testing.T) {
	m, first := newMachineWithFiles(t)
	m.create("files/Documents/draft")
	m.backUpTo(m.addTarget())
	m.edit = func(o *backup.BackupOptions) { o.Exclude = []string{"draft"} }
	if m.backUp().ID == first.ID {
		t.Error("the backup was skipped")
	}
}

// Contents cannot be compared across keys, so size and time must show that files have only moved.
func TestFirstBackupWithNewKey(t *testing.T) {
	m, _ := newMachineWithFiles(t)
	m.key = seal.NewKey()
	m.move("files/Documents", "files/Letters")
	m.remove("files/Photos/2024")
	m.backUpTo(m.addTarget())
	m.hasEvents("60 in ~/files/Photos/2024")
}

func TestNewRepositoryRefusesEmptyFolder(t *testing.T) {
	m, _ := newMachineWithFiles(t)
	m.remove("files")
	m.check(os.Mkdir(m.path("files"), 0o700))
	if _, _, err := m.try(m.addTarget()); !errors.Is(err, report.ErrUnmounted) {
		t.Errorf("got %v, want ErrUnmounted", err)
	}
}

func TestLostJournalAndCache(t *testing.T) {
	m, first := newMachineWithFiles(t)
	m.check(os.RemoveAll(m.journal().Dir))
	m.loseCache()
	each(letters, 0, many, m.encrypt)
	m.backUp()
	m.hasAlert(first)
}

// Ransomware may destroy coffer's state along with the files.
func TestLostStateHidesNoAttack(t *testing.T) {
	m := newMachine(t)
	m.now = time.Now().Add(-time.Minute) // the loss is dated by the real clock
	each(letters, 0, many, m.create)
	first := m.backUp()

	m.now = time.Now()
	each(letters, 0, many, m.encrypt)
	m.check(os.WriteFile(filepath.Join(m.state, "history"), nil, 0o600))
	m.restart()
	m.backUp()
	m.hasAlert(first)

	m.check(os.RemoveAll(m.journal().Dir))
	m.backUp()
	m.hasAlert(first)
}

func TestNewMachineHasDeletedNothing(t *testing.T) {
	m, first := newMachineWithFiles(t)
	m.replace(first)
	m.create("files/new")
	m.backUp()
	m.hasEvents()
}

func TestComparisonNeedsNoRequest(t *testing.T) {
	m, _ := newMachineWithFiles(t)
	other := m.addTarget()
	m.backUpTo(other)
	before := other.backend.reads.Load()
	each(letters, 0, many, m.encrypt)
	m.backUp()
	if got := other.backend.reads.Load() - before; got != 0 || m.record().Alert == nil {
		t.Errorf("%d requests to another target, and the alert is %+v", got, m.record().Alert)
	}
}

// Every backup to a full target omits a file, so none of them is complete.
func TestDeletionOnFullTarget(t *testing.T) {
	m, complete := newMachineWithFiles(t)
	m.write("files/video", m.highEntropyBytes(1<<20))
	m.edit = func(o *backup.BackupOptions) { o.FreeSpace = new(int64(1 << 20)) }
	notices := 0
	backUp := func() {
		_, r, err := m.try(m.repos[0])
		if !errors.Is(err, backup.ErrOmitted) {
			t.Fatal(err)
		}
		notices += len(r.Detections)
	}

	backUp()
	for n := range 2 {
		each(album, 30*n, 30*n+30, m.remove)
		backUp()
	}
	m.create("files/new")
	backUp()
	if events := m.hasEvents("60 in ~/files/Photos/2024"); notices != 1 || events[0].Before.ID != complete.ID {
		t.Errorf("%d notices of %+v", notices, events)
	}

	m.edit = nil
	m.backUp()
	m.hasEvents("60 in ~/files/Photos/2024")
}
