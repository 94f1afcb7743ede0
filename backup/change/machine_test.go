package change_test

import (
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/change"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/seal"
	"coffer/test/testbackend"
	"coffer/upstream"
)

const day = 24 * time.Hour

// machine has real files, several repositories, and a clock that the test sets.
type machine struct {
	t      *testing.T
	home   string
	state  string
	cache  string
	now    time.Time
	random *rand.ChaCha8
	key    seal.Key
	repos  []*target

	edit    func(*backup.BackupOptions)
	notices []report.Detection // of all backups
}

type target struct {
	*backup.Repo
	backend *countingBackend
	keys    *seal.Keys
}

// countingBackend counts the requests that read objects.
type countingBackend struct {
	*testbackend.Memory
	reads atomic.Int64
	onPut func(name string) // may be nil
}

func (c *countingBackend) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	if c.onPut != nil {
		c.onPut(name)
	}
	return c.Memory.Put(ctx, name, body, size, o)
}

func (c *countingBackend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	c.reads.Add(1)
	return c.Memory.Get(ctx, name, off, n)
}

// newMachine returns a machine with one target.
func newMachine(t *testing.T) *machine {
	m := &machine{
		t:      t,
		home:   t.TempDir(),
		state:  t.TempDir(),
		now:    time.Now(),
		random: rand.NewChaCha8([32]byte{}),
		key:    seal.NewKey(),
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
	t := &target{backend: &countingBackend{Memory: testbackend.New()}, keys: m.key.Repository(seal.NewID())}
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
	m.check(snapshot.BecomeSuccessor(m.state, last, time.Time{}))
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

// highEntropyBytes returns n random bytes that coffer recognises as such.
func (m *machine) highEntropyBytes(n int) string {
	b := make([]byte, n)
	for !tree.LooksEncrypted(b) {
		_, err := m.random.Read(b)
		m.check(err)
	}
	return string(b)
}

func (m *machine) encrypt(name string) { m.write(name, m.highEntropyBytes(len(m.read(name)))) }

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

const source = "~/files"

func (m *machine) journal() change.Journal {
	return change.Journal{Dir: filepath.Join(m.state, "changes")}
}

func (m *machine) record() change.Record {
	r, err := m.journal().Read(source)
	m.check(err)
	return r
}

// try backs up the folder "files", five seconds after the last backup.
func (m *machine) try(to *target) (*snapshot.Snapshot, report.Report, error) {
	m.now = m.now.Add(5 * time.Second)
	others := func() (others []*snapshot.Manager) {
		for _, t := range m.repos {
			if t != to {
				others = append(others, t.Manager)
			}
		}
		return others
	}

	o := backup.BackupOptions{Source: source, Path: m.path("files"), SkipUnchanged: true, Time: m.now}
	o.Detector = &change.DetectorConfig{Journal: m.journal(), Others: others}
	if m.edit != nil {
		m.edit(&o)
	}
	return to.Backup(m.t.Context(), o)
}

func (m *machine) backUpTo(to *target) (*snapshot.Snapshot, report.Report) {
	m.t.Helper()
	s, rep, err := m.try(to)
	m.check(err)
	m.notices = append(m.notices, rep.Detections...)
	return s, rep
}

// startBackup runs a backup until it is about to write an object of the given kind, such as "packs". The returned
// function lets it finish.
func (m *machine) startBackup(to *target, kind string) (finish func() *snapshot.Snapshot) {
	paused, resume := make(chan struct{}), make(chan struct{})
	pause := sync.OnceFunc(func() {
		close(paused)
		<-resume
	})
	to.backend.onPut = func(name string) {
		if strings.Contains(name, kind+"/") {
			pause()
		}
	}

	var saved *snapshot.Snapshot
	done := make(chan error, 1)
	go func() {
		var err error
		saved, _, err = m.try(to)
		done <- err
	}()
	select {
	case <-paused:
	case err := <-done:
		m.t.Fatalf("the backup wrote no %s: %v", kind, err)
	}

	return func() *snapshot.Snapshot {
		close(resume)
		m.check(<-done)
		return saved
	}
}

func (m *machine) backUp() *snapshot.Snapshot {
	m.t.Helper()
	s, _ := m.backUpTo(m.repos[0])
	return s
}

// hasEvents checks the deletion events, each written as "50 in ~/files/Photos".
func (m *machine) hasEvents(want ...string) []change.Deletion {
	m.t.Helper()
	events := m.record().Deletions(m.now)
	var got []string
	for _, e := range events {
		got = append(got, fmt.Sprintf("%d in %s", e.Files, e.Path))
	}
	if !slices.Equal(got, want) {
		m.t.Fatalf("the events are %q, want %q", got, want)
	}
	return events
}

// hasAlert checks that an alert suggests the snapshot good, or that there is none if good is nil.
func (m *machine) hasAlert(good *snapshot.Snapshot) {
	m.t.Helper()
	alert := m.record().Alert
	if (alert == nil) != (good == nil) || (good != nil && alert.Before.ID != good.ID) {
		m.t.Fatalf("the alert is %+v, want one that suggests %+v", alert, good)
	}
}
