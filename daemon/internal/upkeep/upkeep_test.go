package upkeep

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/backup/change"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// fixture is a machine with a folder to back up, and a repository.
type fixture struct {
	other   *backup.Repo // as another machine opens it
	t       *testing.T
	repo    *backup.Repo
	source  string
	store   string
	backend upstream.Backend
	machine *machine.Machine
	c       runner
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	dir := t.TempDir()
	h := &fixture{t: t, source: filepath.Join(dir, "docs"), store: filepath.Join(dir, "store")}
	backend, err := folder.Create(h.store)
	if err != nil {
		t.Fatal(err)
	}
	h.backend = backend
	t.Cleanup(func() { backend.Close() })
	key := seal.NewKey()
	bc := backup.Config{Backend: backend, Keys: key.Keys(seal.NewID()), CacheDir: filepath.Join(dir, "cache")}
	if h.repo, err = backup.Open(bc); err != nil {
		t.Fatal(err)
	}
	if h.other, err = backup.Open(bc); err != nil {
		t.Fatal(err)
	}
	h.c = runner{
		Settings: &config.Settings{Host: "laptop", CacheDir: dir, StateDir: dir, Folders: []config.Folder{{Name: "docs"}}},
		log:      zap.NewNop(),
	}
	h.machine = &machine.Machine{Settings: h.c.Settings, Log: zap.NewNop()}
	h.c.lock, err = h.machine.TryLockMaintenance("a test")
	testfiles.Must(t, err)
	t.Cleanup(h.c.lock.Release)
	return h
}

func (f *fixture) write(name, text string) {
	f.t.Helper()
	file := filepath.Join(f.source, name)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		f.t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(text), 0o640); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) backup(host string, at time.Time) {
	f.t.Helper()
	if _, r, err := f.repo.Backup(f.t.Context(), backup.BackupOptions{Source: "docs", Host: host, Path: f.source, Time: at}); err != nil || len(r.Failed) > 0 {
		f.t.Fatal(r.Failed, err)
	}
}

// run runs a task that examines all data.
func (f *fixture) run(name string) (string, error) {
	if name == "prune" {
		return f.c.prune(f.t.Context(), &machine.Repository{Repo: f.repo})
	}
	result, err := f.c.restoreTest(f.t.Context(), f.repo)
	return result.Text, err
}

// check checks a subset, as if the repository were at target.
func (f *fixture) check(target config.Target, subset Subset) (Result, error) {
	repos := []*machine.Repository{{Repo: f.repo, Active: true}}
	return f.c.checkSubset(f.t.Context(), &machine.Target{Target: target, Machine: f.machine}, repos, subset)
}

// wantDamage checks that err reports damage, with a hint.
func wantDamage(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.As(err, new(DamageError)) || errhint.Of(err).String() == "" || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want damage with %q and a hint", err, text)
	}
}

// TestPrune: the rules apply, and a backup that disappeared is reported.
func TestPrune(t *testing.T) {
	h := newFixture(t)
	for i := range 4 {
		h.write("file", fmt.Sprint("version ", i))
		h.backup("laptop", time.Date(2026, 3, 1+i, 12, 0, 0, 0, time.UTC))
	}
	if got, err := h.run("prune"); err != nil || !strings.HasPrefix(got, "0 old backups forgotten") {
		t.Errorf("without rules: %q, %v", got, err)
	}
	h.c.Keep = config.Keep{Daily: 3}
	repos := []*machine.Repository{{Repo: newFixture(t).repo, Active: true}, {Repo: h.repo}}
	_, oldKey := forEachRepo(t.Context(), repos, h.c.prune, h.c.prune) // also visits the repository of an old key
	h.c.Keep = config.Keep{Daily: 2}
	if got, err := h.run("prune"); err != nil || !strings.HasPrefix(got, "0 old backups forgotten") {
		t.Errorf("with an unconfirmed policy: %q, %v", got, err)
	}
	testfiles.Must(t, h.machine.ConfirmKeep(h.c.Keep))
	if got, err := h.run("prune"); err != nil || oldKey != nil || !strings.HasPrefix(got, "1 old backup forgotten") {
		t.Errorf("%q, %v, %v", got, err, oldKey)
	}
	all, err := h.repo.Snapshots(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if len(all) != 2 {
		t.Errorf("%d backups left", len(all))
	}
	if _, err := h.other.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{all[1].ID}}); err != nil {
		t.Fatal(err)
	}
	if got, err := h.run("prune"); err != nil || !strings.HasPrefix(got, "no space was freed") {
		t.Errorf("after another machine has deleted a backup: %q, %v", got, err)
	}
	h.repo.AcceptLoss()
	if _, err := h.run("prune"); err != nil {
		t.Error(err)
	}
	if err := h.backend.Delete(t.Context(), "snapshots/"+all[0].ID); err != nil {
		t.Fatal(err)
	}
	_, err = h.run("prune")
	wantDamage(t, err, "is missing 1 backup")
}

// While a ransomware alert is open, the scheduled prune must not expire the backups from before the attack.
func TestPruneKeepsPinnedBackups(t *testing.T) {
	h := newFixture(t)
	for i := range 2 {
		h.write("file", fmt.Sprint("version ", i))
		h.backup("laptop", time.Date(2026, 3, 1+i, 12, 0, 0, 0, time.UTC))
	}
	h.c.Keep = config.Keep{Daily: 1}
	testfiles.Must(t, h.machine.Journal().Inherit(&snapshot.Snapshot{Source: "docs"}, &change.Alert{Source: "docs"}))

	if got, err := h.run("prune"); err != nil || !strings.HasPrefix(got, "0 old backups forgotten") {
		t.Errorf("%q, %v", got, err)
	}
}

// TestCheck: each check reads a subset of the data. Together, they read everything, and find a flipped byte.
func TestCheck(t *testing.T) {
	need.Slow(t)
	h := newFixture(t)
	for range 8 { // one pack for each file
		h.write("file", randomText(256<<10))
		h.backup("laptop", time.Now())
	}
	found := 0
	for pack := range h.packs() {
		h.flip(pack)
		var from uint32
		for range minSubsets {
			result, err := h.check(config.Target{}, Subset{From: from})
			from = result.Subset.End()
			if err == nil && found == 0 {
				continue
			}
			// Once the damage is known, every check reads that pack again.
			found++
			wantDamage(t, err, "1 object is damaged")
		}
		h.flip(pack)
		break
	}
	if found == 0 {
		t.Error("no check found the damage")
	}
	for pack := range h.packs() {
		if err := os.Remove(pack); err != nil {
			t.Fatal(err)
		}
		break
	}
	_, err := h.check(config.Target{}, Subset{})
	wantDamage(t, err, "damaged or missing")
}

// A check fails for a backup that has disappeared, and for damage that only reading the data reveals.
func TestCheckReportsLoss(t *testing.T) {
	h := newFixture(t)
	h.write("file", randomText(100_000))
	h.backup("laptop", time.Now())
	everything := Subset{Width: math.MaxUint32}
	all, err := h.repo.Snapshots(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := h.backend.Delete(t.Context(), "snapshots/"+all[0].ID); err != nil {
		t.Fatal(err)
	}
	_, err = h.check(config.Target{}, everything)
	wantDamage(t, err, "have disappeared")

	h.backup("laptop", time.Now())
	for pack := range h.packs() {
		h.flip(pack)
	}
	_, err = h.check(config.Target{}, everything)
	wantDamage(t, err, "damaged or missing")
}

// The checks of a network target share the data according to their budget.
func TestBudget(t *testing.T) {
	need.Slow(t)
	h := newFixture(t)
	const files, fileSize, budget = 10, 100_000, 30_000
	for range files {
		h.write("file", randomText(fileSize))
		h.backup("laptop", time.Now())
	}
	h.c.Maintenance = config.Maintenance{Check: config.Interval(week), Download: budget}
	bucket := config.Target{URL: "https://example.com/bucket"}

	var subset Subset
	var checks, resting int
	for covered := uint64(0); covered < maintenance.FullWidth; covered += uint64(subset.Width) {
		result, err := h.check(bucket, Subset{From: subset.End()})
		if err != nil {
			t.Fatal(err)
		}
		subset = result.Subset
		checks++
		if result.Cooldown == week {
			resting++
		}
	}
	if checks < files*fileSize/budget || checks > 2*files*fileSize/budget {
		t.Errorf("a round takes %d checks", checks)
	}

	// Each pack is larger than the budget, and is in one subset. Only the first subset is read twice.
	if resting == 0 || resting > files+1 {
		t.Errorf("%d of %d checks have read a pack", resting, checks)
	}
}

func TestCycleLength(t *testing.T) {
	settings := config.Maintenance{Check: config.Interval(week), Download: 10e9}
	bucket := config.Target{URL: "https://example.com/bucket"}
	for _, c := range []struct {
		target config.Target
		stored int64
		want   string
	}{
		{config.Target{}, 4e12, "182 days"},
		{bucket, 100e9, "182 days"},
		{bucket, 500e9, "392 days"},
		{bucket, 4e12, "9 years"},
	} {
		if got := CycleLength(settings, c.target, c.stored); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// packs returns the files of the repository that contain data.
func (f *fixture) packs() map[string]bool {
	f.t.Helper()
	all := make(map[string]bool)
	err := filepath.WalkDir(filepath.Join(f.store, "packs"), func(p string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			all[p] = true
		}
		return err
	})
	if err != nil || len(all) == 0 {
		f.t.Fatalf("%d packs: %v", len(all), err)
	}
	return all
}

// flip changes a byte in the middle of a file, or changes it back.
func (f *fixture) flip(file string) {
	f.t.Helper()
	b, err := os.ReadFile(file)
	if err == nil {
		b[len(b)/2] ^= 1
		err = errors.Join(os.Chmod(file, 0o600), os.WriteFile(file, b, 0o600))
	}
	if err != nil {
		f.t.Fatal(err)
	}
}

// randomText is content that does not compress.
func randomText(n int) string {
	b := make([]byte, n)
	_, _ = rand.Read(b) // never fails
	return string(b)
}

// TestRestoreTest: restored files are equal to the originals, and are deleted afterwards.
func TestRestoreTest(t *testing.T) {
	h := newFixture(t)
	for i := range 30 {
		h.write(fmt.Sprintf("dir%d/sub/file%d", i%5, i), randomText(5000+i))
	}
	h.backup("laptop", time.Now())
	if err := os.MkdirAll(filepath.Join(h.c.restoreTestDir(h.repo), "left by one that was killed"), 0o700); err != nil {
		t.Fatal(err)
	}
	got, err := h.run("restore_test")
	if err != nil || got != "Restore test: 20 of 20 files verified" {
		t.Errorf("%q, %v", got, err)
	}
	if _, err := os.Stat(h.c.restoreTestDir(h.repo)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the sample stays: %v", err)
	}
	for pack := range h.packs() {
		h.flip(pack)
	}
	if got, err := h.run("restore_test"); err == nil {
		t.Errorf("damaged, and the restore test says %q", got)
	}
}

// A restore test must leave the files alone that a restore test of another target is comparing.
func TestRestoreTestTwoTargets(t *testing.T) {
	h, second := newFixture(t), newFixture(t)
	h.write("file", "text")
	h.backup("laptop", time.Now())
	inUse := filepath.Join(h.c.restoreTestDir(second.repo), "restored")
	if err := os.MkdirAll(inUse, 0o700); err != nil {
		t.Fatal(err)
	}

	if _, err := h.run("restore_test"); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(inUse); err != nil {
		t.Errorf("the files of the other restore test are gone: %v", err)
	}
}

// TestRestoreTestSilentChange: a damaged disk changes bytes, but not the size and time of a file.
func TestRestoreTestSilentChange(t *testing.T) {
	h := newFixture(t)
	h.write("file", "as it was")
	h.backup("laptop", time.Now())
	file := filepath.Join(h.source, "file")
	info, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}
	h.write("file", "as it WAS")
	if err := os.Chtimes(file, info.ModTime(), info.ModTime()); err != nil {
		t.Fatal(err)
	}
	_, err = h.run("restore_test")
	wantDamage(t, err, "1 of 1 files failed the restore test")
}

// TestRestoreTestSingleFile: a folder in the settings may be a single file, or may not exist yet.
func TestRestoreTestSingleFile(t *testing.T) {
	h := newFixture(t)
	if got, err := h.run("restore_test"); err != nil || got != "" {
		t.Errorf("without a file to test: %q, %v", got, err)
	}
	h.write("one", "content")
	h.source = filepath.Join(h.source, "one")
	h.backup("laptop", time.Now())
	if got, err := h.run("restore_test"); err != nil || !strings.Contains(got, "1 of 1 file") {
		t.Errorf("%q, %v", got, err)
	}
}

func TestFailureHidesNoDamage(t *testing.T) {
	fail := func(err error) repoFunc {
		return func(context.Context, *machine.Repository) (string, error) { return "", err }
	}
	_, err := forEachRepo(t.Context(), []*machine.Repository{{Active: true}, {}}, fail(io.EOF), fail(DamageError{io.EOF}))
	if !errors.As(err, new(DamageError)) {
		t.Errorf("got %v, want damage", err)
	}
}

// If no server can load a dump, the restore test says so. That is no damage.
func TestRestoreTestDumpWithoutServer(t *testing.T) {
	h := newFixture(t)
	options := backup.BackupOptions{Source: "docs", Host: "laptop"}
	if _, _, err := h.repo.BackupStream(t.Context(), options, strings.NewReader("create table cakes ();")); err != nil {
		t.Fatal(err)
	}
	h.c.Folders[0].Command = []string{"sh", "-c", "PGHOST=/nowhere pg_dumpall --clean --if-exists"}

	got, err := h.c.restoreTest(t.Context(), h.repo)
	if err != nil || !strings.Contains(got.Text, "1 of 1 file") || len(got.Dumps) != 1 {
		t.Fatalf("%+v, %v", got, err)
	}
	if f := got.Dumps[0]; f.Severity != problem.Warning || !strings.HasPrefix(f.Text, "Docs was not loaded: ") {
		t.Errorf("%+v", f)
	}

	// The command of a folder that may be forged must not be used to start a server.
	h.c.Folders[0].Unapproved = true
	if got, err := h.c.restoreTest(t.Context(), h.repo); err != nil || len(got.Dumps) > 0 {
		t.Errorf("unapproved: %+v, %v", got, err)
	}
}

// With small inodes, ext4 stores only whole seconds, and no time after 2038. That is no damage of the backup.
func TestRestoreTestOnCoarseFileSystem(t *testing.T) {
	need.Disks(t)
	need.Programs(t, "mkfs.ext4")
	dir := t.TempDir()
	testuser.Shell(t, dir, "mkdir disk; truncate -s 16M image; mkfs.ext4 -q -I 128 image; mount -o loop image disk")
	t.Cleanup(func() { testuser.Shell(t, dir, "umount --lazy disk") })

	h := newFixture(t)
	h.c.CacheDir = filepath.Join(dir, "disk")
	h.write("letter", "dear")
	h.write("photo", "from a camera with a wrong clock")
	testuser.Shell(t, h.source, "touch -d '2020-05-01 12:00:01.5' letter; touch -d 2107-12-31 photo")
	h.backup("laptop", time.Now())

	got, err := h.run("restore_test")
	if err != nil || !strings.Contains(got, "2 of 2 files") {
		t.Errorf("%q, %v", got, err)
	}
}

func TestCompareNoticesWrongMetadata(t *testing.T) {
	h := newFixture(t)
	h.write("restored", "content")
	restored := filepath.Join(h.source, "restored")
	if err := os.Chtimes(restored, time.Time{}, time.Date(2020, 5, 1, 12, 0, 1, 0, time.UTC)); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(restored)
	if err != nil {
		t.Fatal(err)
	}

	for wrong, change := range map[string]func(*snapshot.Entry){
		"nothing": func(*snapshot.Entry) {},
		"size":    func(e *snapshot.Entry) { e.Size++ },
		"time":    func(e *snapshot.Entry) { e.ModTime = e.ModTime.Add(time.Second) },
		"mode":    func(e *snapshot.Entry) { e.Mode ^= 0o004 },
	} {
		saved := snapshot.Entry{Size: info.Size(), ModTime: info.ModTime(), Mode: uint32(info.Mode().Perm())}
		change(&saved)
		err := compare(restored, filepath.Join(h.source, "deleted"), saved)
		if (err == nil) != (wrong == "nothing") {
			t.Errorf("%s is wrong: got %v", wrong, err)
		}
	}
}

// An attacker with an old key cannot make a task fail with objects that look newer.
func TestNewerFormatWithOldKey(t *testing.T) {
	works := func(context.Context, *machine.Repository) (string, error) { return "done", nil }
	newer := func(context.Context, *machine.Repository) (string, error) { return "", report.ErrVersion }
	repos := []*machine.Repository{{Active: true}, {KeyAge: 1}}

	text, err := forEachRepo(t.Context(), repos, works, newer)
	if err != nil || !strings.Contains(text, "newer coffer") {
		t.Errorf("with the old key: %q, %v", text, err)
	}
	if _, err := forEachRepo(t.Context(), repos, newer, works); !errors.Is(err, report.ErrVersion) {
		t.Errorf("with the key in use: %v", err)
	}
}

// Object locks must not expire because an attacker makes every prune fail, or because an import holds the maintenance lock.
func TestLocksAreRenewedIndependently(t *testing.T) {
	h, dir := newFixture(t), t.TempDir()
	settings := &config.Settings{StateDir: h.c.StateDir, CacheDir: h.c.CacheDir, Targets: []config.Target{
		{Name: "locked", Path: filepath.Join(dir, "locked")},
		{Name: "plain", Path: filepath.Join(dir, "plain")},
	}}
	m, err := setup.Create(t.Context(), filepath.Join(dir, "coffer.toml"), settings, seal.NewKey(), keyring.Method{Kind: keyring.MethodPaper})
	testfiles.Must(t, err)
	m.Settings.Maintenance = config.Maintenance{} // no prunes
	target := m.Targets()[0]
	target.Lock.Mode = "compliance"

	tasks := For("locked", Tasks(m))
	if len(tasks) != 1 || len(For("plain", Tasks(m))) != 0 {
		t.Fatalf("the tasks are %+v", Tasks(m))
	}
	lock, err := tasks[0].Lock("locked") // the fixture holds the maintenance lock
	testfiles.Must(t, err)
	_, err = tasks[0].Run(t.Context(), lock, "locked", Subset{})
	if confirmed := target.State().ConfirmedLock; err != nil || confirmed.Lock != target.Lock {
		t.Errorf("got %v, and the confirmed lock %+v", err, confirmed)
	}
}

// A prune is the only task that lists all packs every day, so it must not keep a loss to itself.
func TestPruneReportsLostPacks(t *testing.T) {
	for name, loses := range map[string]func(size int64) bool{
		"file content": func(size int64) bool { return size > 100<<10 },
		"directories":  func(int64) bool { return true },
	} {
		t.Run(name, func(t *testing.T) {
			h := newFixture(t)
			h.write("photo", randomText(256<<10))
			h.backup("laptop", time.Now())
			first, err := h.repo.Snapshots(t.Context())
			testfiles.Must(t, err)
			h.write("letter", "later")
			h.backup("laptop", time.Now())
			testfiles.Must(t, h.repo.Drop(t.Context(), first...))

			for pack := range h.packs() {
				info, err := os.Stat(pack)
				testfiles.Must(t, err)
				if loses(info.Size()) {
					testfiles.Must(t, os.Remove(pack))
				}
			}
			_, err = h.run("prune")
			wantDamage(t, err, "")
			if len(h.repo.Damage().Packs()) == 0 {
				t.Error("the status and the next backup will not know of the loss")
			}
		})
	}
}

// unreadableObjects is an S3 gateway whose objects cannot be listed or read.
type unreadableObjects struct{ size int64 }

func (o unreadableObjects) Size(context.Context, string) (int64, error) {
	if o.size == 0 {
		return 0, upstream.ErrUnavailable
	}
	return o.size, nil
}

func (unreadableObjects) Read(context.Context, string, func(uint32) bool) (machine.ObjectCheckResult, error) {
	return machine.ObjectCheckResult{}, upstream.ErrUnavailable
}

// A check or restore test that could not read something must not pass, and must not hide damage either.
func TestUnreadableDataFailsTasks(t *testing.T) {
	h := newFixture(t)
	h.write("file", "text")
	h.backup("laptop", time.Now())
	for _, size := range []int64{0, 1} {
		h.c.objects = unreadableObjects{size}
		if _, err := h.check(config.Target{}, Subset{}); !errors.Is(err, upstream.ErrUnavailable) {
			t.Errorf("with %d bytes of objects: got %v", size, err)
		}
	}

	for pack := range h.packs() {
		testfiles.Must(t, os.Remove(pack))
	}
	_, err := h.check(config.Target{}, Subset{})
	wantDamage(t, err, "damaged or missing")

	h.c.objects = nil
	testfiles.Must(t, os.RemoveAll(h.store))
	if _, err := h.check(config.Target{}, Subset{}); err == nil {
		t.Error("the check of a missing target passes")
	}
	if _, err := h.run("restore_test"); err == nil {
		t.Error("the restore test of a missing target passes")
	}
}

// The scheduled prune must get the machine's pins and the maintenance lock.
func TestScheduledPruneRespectsAlert(t *testing.T) {
	h, dir := newFixture(t), t.TempDir()
	h.write("file", "first")
	file := filepath.Join(dir, "coffer.toml")
	_, err := setup.Create(t.Context(), file, &config.Settings{
		StateDir: h.c.StateDir, CacheDir: h.c.CacheDir, Folders: []config.Folder{{Path: h.source}},
		Targets: []config.Target{{Name: "disk", Path: filepath.Join(dir, "disk")}},
	}, seal.NewKey(), keyring.Method{Kind: keyring.MethodPaper})
	testfiles.Must(t, err)
	m, err := machine.Open(file, machine.Options{Service: true})
	testfiles.Must(t, err)
	m.Settings.Keep = config.Keep{Daily: 1}
	docs := m.Settings.Folders[0]
	for i := range 2 {
		h.write(fmt.Sprint("file ", i), "text")
		o := m.BackupOptions(docs)
		o.Time = time.Date(2026, 3, 1+i, 12, 0, 0, 0, time.UTC)
		_, _, err := m.Targets()[0].Backup(t.Context(), docs, o)
		testfiles.Must(t, err)
	}

	tasks := Tasks(m)
	for _, task := range tasks[:2] {
		if _, err := task.Lock("disk"); !errors.Is(err, machine.ErrMaintenanceBusy) {
			t.Errorf("%s beside another operation: %v", task.Name, err)
		}
	}
	h.c.lock.Release()
	lock, err := tasks[0].Lock("disk")
	testfiles.Must(t, err)
	defer lock.Release()

	testfiles.Must(t, m.Journal().Inherit(&snapshot.Snapshot{Source: docs.Name}, &change.Alert{Source: docs.Name}))
	for _, want := range []string{"0 old backups forgotten", "1 old backup forgotten"} {
		if got, err := tasks[0].Run(t.Context(), lock, "disk", Subset{}); err != nil || !strings.HasPrefix(got.Text, want) {
			t.Errorf("got %q, %v; want %q", got.Text, err, want)
		}
		_, err := m.Journal().Dismiss(docs.Name)
		testfiles.Must(t, err)
	}
}
