package checkup

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"coffer/backup"
	"coffer/backup/maintenance"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// machineWithNAS returns a machine that backs up dir/home to the targets "disk" and "nas", which are in dir.
func machineWithNAS(t *testing.T) (m *machine.Machine, dir string) {
	dir = t.TempDir()
	testfiles.Write(t, dir, "home/letter", "Dear Anna,")
	settings := &config.Settings{
		StateDir: filepath.Join(dir, "state"),
		CacheDir: filepath.Join(dir, "cache"),
		Folders:  []config.Folder{{Path: filepath.Join(dir, "home")}},
		Targets: []config.Target{
			{Name: "disk", Path: filepath.Join(dir, "disk")},
			{Name: "nas", Path: filepath.Join(dir, "nas")},
		},
	}
	paper := keyring.Method{Kind: keyring.MethodPaper}
	m, err := setup.Create(t.Context(), filepath.Join(dir, "coffer.toml"), settings, seal.NewKey(), paper)
	testfiles.Must(t, err)
	return m, dir
}

// fixture is a machine that backs up the folder "home" to the targets "disk" and "nas".
type fixture struct {
	*machine.Machine
	t      *testing.T
	dir    string
	checks Monitor
	lock   *machine.MaintenanceLock
}

func newFixture(t *testing.T) *fixture {
	m, dir := machineWithNAS(t)
	h := &fixture{Machine: m, t: t, dir: dir}
	h.backUp()
	return h
}

func (f *fixture) disk() *machine.Target { return f.Targets()[0] }

func (f *fixture) path(name string) string { return filepath.Join(f.dir, name) }

func (f *fixture) backUp() {
	f.t.Helper()
	folder := f.Settings.Folders[0]
	_, _, err := f.disk().Backup(f.t.Context(), folder, f.BackupOptions(folder))
	testfiles.Must(f.t, err)
}

// change changes the settings and opens the machine again, like a new command.
func (f *fixture) change(change func(*config.Settings)) {
	f.t.Helper()
	testfiles.Must(f.t, config.Edit(f.File, change))
	f.reopen()
}

func (f *fixture) reopen() {
	f.t.Helper()
	var err error
	f.Machine, err = machine.Open(f.File, machine.Options{})
	testfiles.Must(f.t, err)
}

func (f *fixture) repo() *backup.Repo {
	f.t.Helper()
	repo, err := f.disk().Repositories().Active(f.t.Context())
	testfiles.Must(f.t, err)
	return repo
}

func (f *fixture) update(change func(*machine.State)) { testfiles.Must(f.t, f.disk().Update(change)) }

// restore restores the folder from the backup with the given ID, or from the newest one.
func (f *fixture) restore(id string, o catalog.RestoreOptions) catalog.RestoreResult {
	f.t.Helper()
	all, err := catalog.Open(f.t.Context(), f.Machine, catalog.Query{UntilID: id})
	testfiles.Must(f.t, err)
	o.Path = f.path("home")
	restored, err := all.Restore(f.t.Context(), o)
	testfiles.Must(f.t, err)
	return restored
}

// writeAlbum writes 60 files, each with the content that the callback returns for its number.
func (f *fixture) writeAlbum(content func(i int) string) {
	for i := range 60 {
		testfiles.Write(f.t, f.dir, fmt.Sprintf("home/album/%d.txt", i), content(i))
	}
}

func (f *fixture) saveAlbum() {
	f.writeAlbum(func(i int) string { return strings.Repeat(fmt.Sprintln("Dear diary, page", i), 20) })
	f.backUp()
}

func (f *fixture) deleteAlbum() {
	f.saveAlbum()
	testfiles.Must(f.t, os.Rename(f.path("home/album"), f.path("trash")))
	f.backUp()
}

// damagePhoto saves a photo, and then destroys a part of it on the disk beyond what parity can repair.
func (f *fixture) damagePhoto() {
	testfiles.Write(f.t, f.dir, "home/photo", randomText(1, 300_000))
	f.backUp()
	testuser.Shell(f.t, f.path("disk"), `rm -r repo/*/parity
		dd if=/dev/zero of="$(ls -S repo/*/packs/*/* | head -1)" bs=100 seek=1500 count=1 conv=notrunc status=none`)
	f.reopen()
}

func (f *fixture) check(o maintenance.CheckOptions) {
	f.t.Helper()
	_, err := f.repo().Check(f.t.Context(), o)
	testfiles.Must(f.t, err)
}

func (f *fixture) repair() {
	f.t.Helper()
	_, err := f.repo().Repair(f.t.Context(), maintenance.RepairOptions{})
	testfiles.Must(f.t, err)
	f.check(maintenance.CheckOptions{})
}

func (f *fixture) lockMaintenance() {
	var err error
	f.lock, err = f.TryLockMaintenance("an import")
	testfiles.Must(f.t, err)
}

func randomText(seed byte, size int) string {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(data)
	data[0] = 0xfe // no file format starts like this
	return string(data)
}

// find returns the problem of the given kind, or nil.
func (f *fixture) find(kind problem.Kind) *problem.Problem {
	f.checks.Refresh(f.t.Context(), f.Machine, Local)
	for _, p := range f.checks.Problems(f.Machine) {
		if p.Kind == kind {
			return &p
		}
	}
	return nil
}

// Each problem appears with its cause, and disappears once it is solved. The checks that need servers or mounts have
// tests of their own.
func TestProblemsComeAndGo(t *testing.T) {
	for name, c := range map[string]struct {
		kind         problem.Kind
		severity     problem.Severity
		cause, solve func(h *fixture)
	}{
		"ransomware": {problem.Ransomware, problem.Error,
			(*fixture).encryptAlbum,
			func(h *fixture) {
				_, err := h.Journal().Dismiss(h.Alerts()[0].Source)
				testfiles.Must(h.t, err)
			},
		},
		"the reminder after a rewind": {problem.Ransomware, problem.Warning,
			func(h *fixture) {
				h.encryptAlbum()
				h.restore(h.Alerts()[0].Before.ID, catalog.RestoreOptions{Exact: true})
				h.backUp()
			},
			func(h *fixture) {
				_, err := h.Journal().DismissReminder(h.Reminders()[0].Alert.Source)
				testfiles.Must(h.t, err)
			},
		},
		"the retention policy keeps less": {KindRetention, problem.Warning,
			func(h *fixture) { h.change(func(s *config.Settings) { s.Keep.Daily = 7 }) },
			func(h *fixture) { testfiles.Must(h.t, h.ConfirmKeep(h.Settings.Keep)) },
		},
		"a setting has no unit": {problem.Settings, problem.Warning,
			func(h *fixture) {
				testuser.Shell(h.t, h.dir, `printf '[notify]\nremind = 3\n' >>coffer.toml`)
				h.reopen()
			},
			func(h *fixture) { h.change(func(s *config.Settings) { s.Notify.Remind = config.Interval(day) }) },
		},
		"an address has swallowed another place": {problem.Settings, problem.Error,
			func(h *fixture) {
				listed := config.Target{Name: "listed", URL: "sftp://nas.invalid/app," + h.path("third")}
				h.change(func(s *config.Settings) { s.Targets = append(s.Targets, listed) })
			},
			func(h *fixture) {
				third := config.Target{Name: "third", Path: h.path("third")}
				h.change(func(s *config.Settings) { s.Targets = append(s.Targets, third) })
			},
		},
		"a command holds the maintenance lock": {KindMaintenance, problem.Info,
			(*fixture).lockMaintenance,
			func(h *fixture) { h.lock.Release() },
		},
		"the maintenance lock has been held for days": {KindMaintenance, problem.Warning,
			func(h *fixture) {
				h.lockMaintenance()
				testfiles.Write(h.t, h.dir, "state/upkeep.json", `{"what": "a check", "service": true, "since": "2026-01-01T00:00:00Z"}`)
			},
			func(h *fixture) { h.lock.Release() },
		},
		"a check finds damage": {problem.Damage, problem.Error,
			func(h *fixture) {
				h.damagePhoto()
				h.check(maintenance.CheckOptions{ReadData: true})

				// A check that would not read this pack by itself must not end the problem.
				h.reopen()
				h.check(maintenance.CheckOptions{})
			},
			func(h *fixture) {
				h.backUp()
				h.repair()
			},
		},
		"a restore meets damage": {problem.Damage, problem.Error,
			func(h *fixture) {
				h.damagePhoto()
				h.restore("", catalog.RestoreOptions{To: h.path("out")})
			},
			func(h *fixture) {
				h.backUp()
				h.repair()
			},
		},
		"a restore meets a damaged snapshot": {problem.Damage, problem.Error,
			func(h *fixture) {
				h.saveAlbum()
				testuser.Shell(h.t, h.path("disk"), `rm -r repo/*/parity; echo damage > "$(ls repo/*/snapshots/* | head -1)"`)
				testfiles.Must(h.t, os.RemoveAll(h.Settings.CacheDir))
				h.reopen()
				h.restore("", catalog.RestoreOptions{To: h.path("out")})
			},
			func(h *fixture) {
				_, err := h.repo().Repair(h.t.Context(), maintenance.RepairOptions{GiveUp: true})
				testfiles.Must(h.t, err)
				h.check(maintenance.CheckOptions{})
			},
		},
		"backups disappear": {problem.BackupsDeleted, problem.Error,
			func(h *fixture) {
				testuser.Shell(h.t, h.path("disk"), "rm -r repo/*/snapshots/* repo/*/parity")
				h.backUp()
			},
			func(h *fixture) { h.repo().AcceptLoss() },
		},
		"filling up": {problem.FillingUp, problem.Warning,
			func(h *fixture) {
				h.update(func(s *machine.State) { s.Trend = machine.Trend{Used: 1 << 30, Last: machine.Sample{Free: 1 << 20}} })
			},
			(*fixture).backUp,
		},
		"bad sectors": {problem.Degraded, problem.Warning,
			func(h *fixture) { h.update(func(s *machine.State) { s.RepairedAt = time.Now().Unix() }) },
			func(h *fixture) { h.update(func(s *machine.State) { s.RepairedAt -= int64(31 * day / time.Second) }) },
		},
		"no parity": {problem.Unprotected, problem.Warning,
			func(h *fixture) { h.update(func(s *machine.State) { s.Unprotected = 1000 }) },
			func(h *fixture) {
				repos, err := h.disk().Repositories().Writable(h.t.Context())
				testfiles.Must(h.t, err)
				h.disk().Parity().CatchUp(h.t.Context(), repos, time.Minute)
			},
		},
		"a link leads out of the folder": {problem.Omission, problem.Error,
			func(h *fixture) {
				testfiles.Write(h.t, h.dir, "elsewhere/thesis", "Chapter 1")
				testfiles.Must(h.t, os.Symlink(h.path("elsewhere"), h.path("home/Documents")))
				h.backUp()
			},
			func(h *fixture) {
				_, err := h.AcceptOmissions(h.path("home/Documents"), false)
				testfiles.Must(h.t, err)
				h.reopen()
			},
		},
		"a new key is not in use": {problem.Key, problem.Warning,
			func(h *fixture) {
				_, err := h.Ring.Next()
				testfiles.Must(h.t, err)
			},
			func(h *fixture) { testfiles.Must(h.t, h.Ring.DropNext()) },
		},
		"unapproved commands": {problem.Unapproved, problem.Error,
			func(h *fixture) {
				h.change(func(u *config.Settings) { u.Folders[0].Before, u.Folders[0].Unapproved = "true", true })
			},
			func(h *fixture) { h.change(func(u *config.Settings) { u.Folders[0].Unapproved = false }) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newFixture(t)
			if p := h.find(c.kind); p != nil {
				t.Fatalf("at the start: %+v", p)
			}

			// A new process must know what an earlier one has found.
			c.cause(h)
			h.reopen()
			if p := h.find(c.kind); p == nil || p.Severity != c.severity || p.Anonymized == "" || len(p.Hint) == 0 {
				t.Fatalf("got %+v, want a problem of severity %v with advice", p, c.severity)
			}

			c.solve(h)
			if p := h.find(c.kind); p != nil {
				t.Errorf("after it was solved: %+v", p)
			}
		})
	}
}

func TestBackupSavesDamagedFilesAgain(t *testing.T) {
	h := newFixture(t)
	h.damagePhoto()
	if restored := h.restore("", catalog.RestoreOptions{To: h.path("before")}); len(restored.Failed) == 0 {
		t.Fatal("the photo is not damaged")
	}

	h.reopen()
	h.backUp()
	h.reopen()
	h.restore("", catalog.RestoreOptions{To: h.path("after")})
	if got, err := os.ReadFile(h.path("after/home/photo")); err != nil || string(got) != randomText(1, 300_000) {
		t.Errorf("the photo is not back: %v", err)
	}
	if h.find(problem.Damage) == nil {
		t.Error("the damaged pack is still on the disk, but it is no longer reported")
	}
}

func (f *fixture) encryptAlbum() {
	f.saveAlbum()
	f.writeAlbum(func(i int) string { return randomText(byte(i), 400) })
	f.backUp()
}

func TestRestoredDeletionStaysListedAndPinned(t *testing.T) {
	h := newFixture(t)
	h.deleteAlbum()
	h.restore(h.Deletions()[0].Before.ID, catalog.RestoreOptions{Missing: true})
	h.backUp()
	if h.find(problem.MassDeletion) == nil || len(h.Pins()) != 1 {
		t.Errorf("the pins are %+v, and the problem is %+v", h.Pins(), h.find(problem.MassDeletion))
	}
}

func TestDamagedJournalReleasesNoHold(t *testing.T) {
	h := newFixture(t)
	h.encryptAlbum()
	held := h.Pins()

	records, err := filepath.Glob(filepath.Join(h.Journal().Dir, "*.json"))
	if err != nil || len(records) != 1 || len(held) == 0 {
		t.Fatalf("the records are %q (%v), and the pins %+v", records, err, held)
	}
	if err := os.WriteFile(records[0], nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := h.Pins(); !slices.Equal(got, held) {
		t.Errorf("the pins are %+v, want %+v", got, held)
	}

	h.backUp()
	if len(h.Alerts()) != 1 {
		t.Error("the next backup has not raised the alert again")
	}
}

func TestSlowChecksRunWhenDue(t *testing.T) {
	h := newFixture(t)
	synctest.Test(t, func(t *testing.T) {
		var found problem.List
		runs := 0
		run := func(*machine.Machine) problem.List {
			runs++
			return found
		}
		defer func(original []check) { checks = original }(checks)
		checks = []check{{run: nonBlocking(run), scope: Remote, every: day}}

		// after waits, runs the checks that are due, and compares the numbers of runs and problems.
		after := func(wait time.Duration, wantRuns, wantProblems int) {
			t.Helper()
			time.Sleep(wait)
			h.checks.RunDue(t.Context(), h.Machine)
			if got := h.checks.Problems(h.Machine); runs != wantRuns || len(got) != wantProblems {
				t.Errorf("%d runs have found %+v, want %d runs and %d problems", runs, got, wantRuns, wantProblems)
			}
		}

		found = problem.List{{Target: "disk"}}
		after(0, 1, 1)
		after(time.Hour, 1, 1)

		// An outage must not hide what is known about the target.
		found = problem.List{{Target: "disk", Transient: true}}
		after(day, 2, 2)
		after(day, 3, 2)

		found = nil
		h.reopen()
		after(0, 4, 0)
	})
}
