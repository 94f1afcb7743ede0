package loss_test

import (
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/loss"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/seal"
	"coffer/test/testbackend"
	"coffer/upstream"
)

const day = 24 * time.Hour

// machine is a computer with real files, several repositories, and a clock that the test sets.
type machine struct {
	t      *testing.T
	home   string
	state  string
	cache  string
	now    time.Time
	random *rand.ChaCha8
	key    seal.Key
	repos  []*target
	losses *loss.Cache

	sources []string // folders in home; the first one is the default
	edit    func(*backup.BackupOptions)
}

type target struct {
	*backup.Repo
	backend *counted
	keys    *seal.Keys
}

// counted counts the requests that read objects.
type counted struct {
	*testbackend.Memory
	reads atomic.Int64
}

func (c *counted) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	c.reads.Add(1)
	return c.Memory.Get(ctx, name, off, n)
}

// newMachine returns a machine with one target. Its clock is a month ahead, so that all files are older than a week.
func newMachine(t *testing.T) *machine {
	m := &machine{
		t:       t,
		home:    t.TempDir(),
		state:   t.TempDir(),
		now:     time.Now().Add(30 * day),
		random:  rand.NewChaCha8([32]byte{}),
		key:     seal.NewKey(),
		sources: []string{"files"},
	}
	m.loseCache()
	m.addTarget()
	return m
}

func (m *machine) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) addTarget() *target {
	t := &target{backend: &counted{Memory: testbackend.New()}, keys: m.key.Repository(seal.NewID())}
	m.open(t)
	m.repos = append(m.repos, t)
	return t
}

func (m *machine) open(t *target) {
	var err error
	cache := filepath.Join(m.cache, t.keys.RepositoryID().String())
	t.Repo, err = backup.Open(backup.Config{Backend: t.backend, Keys: t.keys, StateDir: m.state, CacheDir: cache})
	m.check(err)
}

// restart opens everything again, as a new process does.
func (m *machine) restart() {
	m.losses = &loss.Cache{Dir: filepath.Join(m.cache, "losses")}
	for _, t := range m.repos {
		m.open(t)
	}
}

func (m *machine) loseCache() {
	m.cache = m.t.TempDir()
	m.restart()
}

// replace continues on a new machine without files.
func (m *machine) replace(last *snapshot.Snapshot) {
	m.home = m.t.TempDir()
	m.state = m.t.TempDir()
	m.check(snapshot.Continue(m.state, last, time.Time{}))
	m.loseCache()
}

func (m *machine) path(name string) string { return filepath.Join(m.home, name) }

func (m *machine) write(name, text string) {
	m.t.Helper()
	m.check(os.MkdirAll(filepath.Dir(m.path(name)), 0o700))
	m.check(os.WriteFile(m.path(name), []byte(text), 0o600))
}

func (m *machine) read(name string) string {
	m.t.Helper()
	content, err := os.ReadFile(m.path(name))
	m.check(err)
	return string(content)
}

func (m *machine) remove(name string) { m.check(os.RemoveAll(m.path(name))) }

func (m *machine) move(from, to string) {
	m.check(os.MkdirAll(filepath.Dir(m.path(to)), 0o700))
	m.check(os.Rename(m.path(from), m.path(to)))
}

// noise returns n random bytes that coffer recognises as such.
func (m *machine) noise(n int) string {
	b := make([]byte, n)
	for !tree.IsNoise(b) {
		_, err := m.random.Read(b)
		m.check(err)
	}
	return string(b)
}

func (m *machine) encrypt(name string) { m.write(name, m.noise(300)) }

// each calls do for the names that pattern gives for the numbers from first up to end.
func each(pattern string, first, end int, do func(name string)) {
	for i := first; i < end; i++ {
		do(fmt.Sprintf(pattern, i))
	}
}

// create writes a file whose content no other file has. Files with the same name in other folders have another size.
func (m *machine) create(name string) {
	size := 300 + crc32.ChecksumIEEE([]byte(filepath.Dir(name)))%1000
	m.write(name, fmt.Sprintf("%-*s", int(size), name))
}

func (m *machine) options(source string) backup.BackupOptions {
	return backup.BackupOptions{Source: "~/" + source, Path: m.path(source), SkipUnchanged: true}
}

// backUpSource saves a source to a target, five seconds after the last backup.
func (m *machine) backUpSource(to *target, source string, edit func(*backup.BackupOptions)) (*snapshot.Snapshot, report.Report, error) {
	m.now = m.now.Add(5 * time.Second)
	o := m.options(source)
	o.Time = m.now
	for _, name := range m.sources {
		o.Sources = append(o.Sources, "~/"+name)
	}

	o.Losses.Cache = m.losses
	o.Losses.Repos = func() (others []*snapshot.Catalog) {
		for _, t := range m.repos {
			if t != to {
				others = append(others, t.Catalog)
			}
		}
		return others
	}
	o.Losses.OnDisk = func(ctx context.Context, visit func(*tree.Entry)) {
		for _, name := range m.sources {
			if err := backup.EachFile(ctx, m.options(name), visit); err != nil {
				m.t.Error(err)
			}
		}
	}
	for _, change := range []func(*backup.BackupOptions){m.edit, edit} {
		if change != nil {
			change(&o)
		}
	}
	return to.Backup(m.t.Context(), o)
}

func (m *machine) backUpTo(to *target) *snapshot.Snapshot {
	m.t.Helper()
	s, _, err := m.backUpSource(to, m.sources[0], nil)
	m.check(err)
	return s
}

func (m *machine) backUp() *snapshot.Snapshot {
	m.t.Helper()
	return m.backUpTo(m.repos[0])
}

func (m *machine) accept(to *target) *snapshot.Snapshot {
	m.t.Helper()
	s, _, err := m.backUpSource(to, m.sources[0], func(o *backup.BackupOptions) { o.Losses.Accept = true })
	m.check(err)
	return s
}

func (m *machine) snapshots(at *target) []*snapshot.Snapshot {
	all, err := at.Snapshots(m.t.Context())
	m.check(err)
	return all
}

// hasLoss checks the number of files in the open loss of s; 0 means that no loss is open.
func (m *machine) hasLoss(s *snapshot.Snapshot, files int64) {
	m.t.Helper()
	if s.Loss.Files != files {
		m.t.Fatalf("the loss is %+v, want %d files", s.Loss, files)
	}
}

// find computes the files of the loss of now, which is at the first target.
func (m *machine) find(now *snapshot.Snapshot) loss.Found {
	m.t.Helper()
	q := loss.Query{Loss: now.Loss, Now: m.repos[0].Side(now)}
	for _, t := range m.repos {
		for _, s := range m.snapshots(t) {
			q.Backups = append(q.Backups, t.Side(s))
		}
	}
	found, err := loss.Find(m.t.Context(), q)
	m.check(err)
	return found
}

// forget applies the harshest rule to a target, and returns the IDs of the backups that stay.
func (m *machine) forget(at *target) map[string]bool {
	m.t.Helper()
	var all []*snapshot.Snapshot
	for _, t := range m.repos {
		all = append(all, m.snapshots(t)...)
	}
	pins := append(snapshot.Pins(all), m.losses.Pins(at.History(), "~/"+m.sources[0], m.now)...)
	_, err := at.Forget(m.t.Context(), snapshot.ForgetOptions{Keep: snapshot.Keep{Last: 1}, Pins: pins})
	m.check(err)

	kept := make(map[string]bool)
	for _, s := range m.snapshots(at) {
		kept[s.ID] = true
	}
	return kept
}
