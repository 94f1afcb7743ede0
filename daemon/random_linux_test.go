package daemon

import (
	"context"
	"errors"
	flags "flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testuser"
	storage "coffer/upstream/folder"
)

var (
	watchRounds = flags.Int("watch.rounds", 100, "rounds of TestChangedPathsEqualFullScan")
	watchSeed   = flags.Int("watch.seed", 1, "its first seed")
)

// roundsPerSeed is the number of rounds in one folder.
const roundsPerSeed = 50

// TestChangedPathsEqualFullScan does random operations on a folder with the real watcher. After each round, the backup
// of the job must equal a full scan. The test starts itself again with the right to mount.
func TestChangedPathsEqualFullScan(t *testing.T) {
	need.Slow(t)
	const variable = "COFFER_TEST_ROUNDS"
	if os.Getenv(variable) == "" {
		t.Setenv(variable, fmt.Sprint(*watchSeed, *watchRounds))
	}
	var first, rounds int
	if _, err := fmt.Sscan(os.Getenv(variable), &first, &rounds); err != nil {
		t.Fatal(err)
	}
	if !testuser.Isolate(t) {
		t.Logf("%d rounds were requested", rounds)
		return
	}

	partial := 0
	for seed := first; seed < first+rounds/roundsPerSeed && !t.Failed(); seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			s := newMutator(t, seed)
			for range roundsPerSeed {
				s.round()
				if s.baseline.Partial {
					partial++
				}
			}
		})
	}
	if partial < rounds/3 && !t.Failed() {
		t.Errorf("only %d of %d backups scanned nothing but the changed paths", partial, rounds)
	}
}

// lastBackup is a store that keeps the result of its last backup.
type lastBackup struct {
	realRepo
	snapshot *snapshot.Snapshot
	report   report.Report
	err      error
}

func (l *lastBackup) Backup(ctx context.Context, f config.Folder, o machine.BackupOptions) (*snapshot.Snapshot, report.Report, error) {
	l.snapshot, l.report, l.err = l.realRepo.Backup(ctx, f, o)
	return l.snapshot, l.report, l.err
}

// mutator changes a watched folder at random.
type mutator struct {
	watchFixture
	t       *testing.T
	random  *rand.Rand
	outside string
	repo    *lastBackup
	mounts  []int    // descriptors of the mounted file systems, which may move
	steps   []string // all operations so far

	rounds int
	madeIn map[int64]int // the round of each snapshot, by its order in nanoseconds
}

// inMemory mounts a new file system until the test ends.
func inMemory(t *testing.T) string {
	dir := t.TempDir()
	if err := unix.Mount("none", dir, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

func newMutator(t *testing.T, seed int) *mutator {
	s := &mutator{t: t, random: rand.New(rand.NewPCG(uint64(seed), 0)), outside: t.TempDir()}
	own := inMemory(t)
	backend, err := storage.Create(filepath.Join(own, "target"))
	s.must(err)
	t.Cleanup(func() { backend.Close() })
	keys := seal.NewKey().Keys(seal.NewID())
	repo, err := backup.Open(backup.Config{Backend: backend, Keys: keys, CacheDir: filepath.Join(own, "cache")})
	s.must(err)
	s.repo = &lastBackup{open: func() (*backup.Repo, error) { return repo, nil }}

	root := t.TempDir()
	t.Cleanup(func() {
		for len(s.mounts) > 0 {
			s.must(s.unmount(""))
		}
	})
	for _, dir := range []string{"a", "b", "c"} {
		s.must(fill(filepath.Join(root, dir)))
	}
	s.watchFixture = watch(t, root, func(f *folderPlan) {
		f.Quiet, f.MaxWait = 1, 1
		f.Input.ExcludeCaches = seed%3 == 1
		f.Input.AllowUnmounted = seed%2 == 0
	})

	// The watcher runs already, and takes this lock at each event.
	s.job.mu.Lock()
	defer s.job.mu.Unlock()
	s.job.target = newTarget(s.daemon, s.job.target.config, s.repo)
	return s
}

func (m *mutator) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatalf("%v, after:\n%s", err, strings.Join(m.steps, "\n"))
	}
}

// fill creates a small tree.
func fill(dir string) error {
	return errors.Join(
		os.MkdirAll(filepath.Join(dir, "a/b"), 0o700),
		os.WriteFile(filepath.Join(dir, "c"), []byte(dir), 0o600),
		os.WriteFile(filepath.Join(dir, "a/b/d"), []byte(dir), 0o600),
	)
}

// anyPath returns a path in one of the directories. There are few names, so it often exists.
func (m *mutator) anyPath() string {
	var dirs []string
	m.must(filepath.WalkDir(m.root, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.IsDir() {
			dirs = append(dirs, path)
		}
		return err
	}))
	names := []string{"a", "b", "c", "d", "a", "b", "c", "d", "a-shm", "c-shm"}
	return filepath.Join(dirs[m.random.IntN(len(dirs))], names[m.random.IntN(len(names))])
}

// operation changes a path. An error only means that it does not apply to this path.
type operation struct {
	name   string
	weight int
	do     func(path string) error
}

func (m *mutator) operations() []operation {
	text := func() []byte { return []byte(strconv.Itoa(m.random.Int())) }
	elsewhere := func() string { return filepath.Join(m.outside, string(text())) }
	other := func() string {
		path := m.anyPath()
		m.steps[len(m.steps)-1] += " " + path
		return path
	}

	// A change through an excluded name waits for the hourly scan, like one through a name outside the folder.
	// So does the new number of links, if a name is deleted in a mount point that must stay as it was.
	links := 4
	if o := m.folder.config.Input; o.ExcludeCaches || !o.AllowUnmounted {
		links = 0
	}

	return []operation{
		{"write", 30, func(path string) error { return os.WriteFile(path, text(), 0o600) }},
		{"replace", 8, func(path string) error {
			return errors.Join(os.WriteFile(path+".new", text(), 0o600), os.Rename(path+".new", path))
		}},
		{"temporary", 5, func(path string) error { return errors.Join(os.WriteFile(path, text(), 0o600), os.Remove(path)) }},
		{"remove", 10, os.RemoveAll},
		{"fill", 8, fill},
		{"rename", 25, func(path string) error { return unix.Rename(path, other()) }},
		{"exchange", 25, func(path string) error {
			return unix.Renameat2(unix.AT_FDCWD, path, unix.AT_FDCWD, other(), unix.RENAME_EXCHANGE)
		}},
		{"move out", 5, func(path string) error { return unix.Rename(path, elsewhere()) }},
		{"move in", 8, func(path string) error {
			from := elsewhere()
			return errors.Join(fill(from), unix.Rename(from, path))
		}},
		{"symlink", 3, func(path string) error { return os.Symlink("/nowhere/at/all", path) }},
		{"link", links, func(path string) error { return os.Link(path, other()) }},
		{"mode", 10, func(path string) error { return os.Chmod(path, 0o700|fs.FileMode(m.random.IntN(0o100))) }},
		{"attribute", 10, func(path string) error { return unix.Lsetxattr(path, "user.coffer", text(), 0) }},
		{"time", 5, func(path string) error { return os.Chtimes(path, time.Unix(1, 0), time.Unix(m.random.Int64N(1e9), 0)) }},
		{"cache tag", 3, toggleCacheTag},
		{"mount", 3, m.mount},
		{"unmount", 2, m.unmount},
		{"overflow", 1, m.overflow},
	}
}

func toggleCacheTag(dir string) error {
	tag := filepath.Join(dir, osfs.CacheTag)
	if os.Remove(tag) == nil {
		return nil
	}
	return os.WriteFile(tag, []byte("Signature: 8a477f597d28d172789f06886806bc55"), 0o600)
}

func (m *mutator) mount(dir string) error {
	if err := unix.Mount("none", dir, "tmpfs", 0, ""); err != nil {
		return err
	}
	fd, err := unix.Open(dir, unix.O_PATH, 0)
	m.must(err)
	m.mounts = append(m.mounts, fd)
	m.w.checkMounts()
	return fill(dir)
}

// unmount unmounts the file system that was mounted last.
func (m *mutator) unmount(string) error {
	if len(m.mounts) == 0 {
		return fs.ErrNotExist
	}
	fd := m.mounts[len(m.mounts)-1]
	m.mounts = m.mounts[:len(m.mounts)-1]
	m.must(unix.Unmount(fmt.Sprint("/proc/self/fd/", fd), unix.MNT_DETACH))
	m.must(unix.Close(fd))
	m.w.checkMounts()
	return nil
}

// overflow stops the watcher until the kernel drops events, and creates a tree at path meanwhile.
func (m *mutator) overflow(path string) error {
	text, err := os.ReadFile("/proc/sys/fs/inotify/max_queued_events")
	m.must(err)
	queue, err := strconv.Atoi(strings.TrimSpace(string(text)))
	m.must(err)

	// The kernel merges equal events, so two files take turns.
	files := []string{filepath.Join(m.root, "flood0"), filepath.Join(m.root, "flood1")}
	write(m.t, files[0], "")
	write(m.t, files[1], "")
	m.catchUp()

	ctx, cancel := context.WithCancel(m.t.Context())
	defer cancel()
	events := m.daemon.Subscribe(ctx)
	func() {
		m.w.mu.Lock()
		defer m.w.mu.Unlock()
		for i := range queue + 3*eventBuffer {
			m.must(os.Chmod(files[i%2], 0o600))
		}
		err = fill(path)
	}()
	for e := range events {
		if e.Kind == Overflow {
			break
		}
	}
	return err
}

// catchUp waits until the watcher has handled all events so far, or has asked for a full scan.
func (m *mutator) catchUp() {
	marker := filepath.Join(m.root, fmt.Sprint("marker", rand.Int()))
	write(m.t, marker, "")
	waits := func(path string) bool { return !m.changes.pending[path].first.IsZero() }
	m.waitFor(func() bool { return waits(marker) || waits(unknownPath) })
	m.must(os.Remove(marker))
	m.waitFor(func() bool { return !waits(marker) || waits(unknownPath) })
}

// waitFor waits until done returns true. It calls done with the lock of the job.
func (m *mutator) waitFor(done func() bool) {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Millisecond) {
		m.mu.Lock()
		ok := done()
		m.mu.Unlock()
		if ok {
			return
		}
	}
	m.must(errors.New("the watcher has missed an event"))
}

// round does some operations, and compares the next backup with a full scan.
func (m *mutator) round() {
	m.rounds++
	var choices []operation
	for _, o := range m.operations() {
		choices = append(choices, slices.Repeat([]operation{o}, o.weight)...)
	}
	for range 1 + m.random.IntN(16) {
		o := choices[m.random.IntN(len(choices))]
		path := m.anyPath()
		m.steps = append(m.steps, o.name+" "+path)
		err := o.do(path)
		if err != nil {
			m.steps[len(m.steps)-1] += " (failed)"
		}

		// If a new link went again before the backup, the first name would have changed without any event.
		if err == nil && o.name == "link" {
			break
		}
	}
	m.catchUp()

	// A scan does not trust the change time of a file that has changed just now.
	time.Sleep(30 * time.Millisecond)
	m.backup(m.t.Context())
	m.must(m.repo.err)
	got := m.outcome()
	m.steps = append(m.steps, fmt.Sprint("backup, partial: ", m.baseline.Partial))

	full := m.folder.config.Folder
	full.Name = "full"
	_, _, err := m.repo.Backup(m.t.Context(), full, machine.BackupOptions{Input: m.folder.config.Input})
	m.must(err)
	if want := m.outcome(); !slices.Equal(got, want) {
		m.must(fmt.Errorf("the backup has\n%s\nand a full scan has\n%s", without(got, want), without(want, got)))
	}
}

// without returns the lines that others lacks.
func without(lines, others []string) string {
	isShared := func(line string) bool { return slices.Contains(others, line) }
	return strings.Join(slices.DeleteFunc(slices.Clone(lines), isShared), "\n")
}

// entries describes an entry of a backup, and all entries below it.
func (m *mutator) entries(path string, e *tree.Entry) []string {
	lines := []string{fmt.Sprintf("%s: %+v", path, *e)}
	if e.Type != tree.Dir {
		return lines
	}

	repo, err := m.repo.open()
	m.must(err)
	children, err := repo.Store.Dir(m.t.Context(), e.Subtree)
	m.must(err)
	for _, child := range children {
		lines = append(lines, m.entries(path+"/"+child.Name, &child)...)
	}
	return lines
}

// outcome describes the last backup.
func (m *mutator) outcome() []string {
	var failed []string
	for _, f := range m.repo.report.Failed {
		failed = append(failed, f.Path)
	}
	slices.Sort(failed)

	b := m.repo.snapshot
	if m.madeIn == nil {
		m.madeIn = make(map[int64]int)
	}
	if order := b.Order().UnixNano(); m.madeIn[order] == 0 {
		m.madeIn[order] = m.rounds
	}

	// The two sources are backed up at different times, so the dates are compared by round.
	var unread []string
	for _, u := range b.Unread {
		unread = append(unread, fmt.Sprint(u.Path, u.Reason, u.Missing, u.Partial, m.madeIn[u.Order.UnixNano()]))
	}
	totals := []int64{b.Stats.Files, b.Stats.Dirs, b.Stats.Others, b.Stats.Bytes}
	return append(m.entries("", &b.Root), fmt.Sprintf("totals %v, partial %v, failed %q", totals, b.Partial, failed),
		fmt.Sprintf("unread %q, mounts %q", unread, b.Mounts))
}
