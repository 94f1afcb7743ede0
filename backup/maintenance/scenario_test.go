package maintenance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/scan"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/metric"
	"coffer/seal"
	"coffer/test/testbackend"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// A scenario is a target with machines that interrupt each other at chosen requests. The machines run the real code. A
// test can leave out a rule by calling the steps of a backup or prune itself.
type scenario struct {
	t       *testing.T
	backend *testbackend.Memory
	keys    *seal.Keys
}

func newScenario(t *testing.T) *scenario {
	return &scenario{t: t, backend: testbackend.New(), keys: seal.NewKey().Keys(seal.NewID())}
}

var must = testfiles.Must

// repo is a repository as package backup opens it.
type repo struct {
	*snapshot.Manager
	*Maintainer
}

func open(b upstream.Backend, keys *seal.Keys) *repo {
	small := store.Format{Chunk: chunk.Params{Min: 1 << 10, Normal: 4 << 10, Max: 16 << 10, Candidate: 4, Short: 9, Long: 6},
		PackSize: 64 << 10, SegmentSize: 8 << 10, ChunksInMemory: 400}
	st, err := store.Open(store.Config{Backend: b, Keys: keys, Format: small})
	if err != nil {
		panic(err)
	}
	c := &snapshot.Manager{Store: st, LocalState: &snapshot.LocalState{Repo: keys.RepositoryID(), Log: zap.NewNop()}}
	return &repo{c, New(c, metric.Discard)}
}

// machine is a repo whose requests can be interrupted.
type machine struct {
	*repo
	s    *scenario
	conn *connection
}

func (s *scenario) machine() *machine {
	p := &connection{Memory: s.backend}
	return &machine{open(p, s.keys), s, p}
}

func (m *machine) begin() *snapshot.Publisher {
	m.s.t.Helper()
	p, err := m.NewPublisher(m.s.t.Context())
	must(m.s.t, err)
	return p
}

// lacks reports whether m finds that valid packs lack chunks of s.
func (m *machine) lacks(s *snapshot.Snapshot) bool {
	missing, err := m.MissingChunks(m.s.t.Context(), m.Store.NodeData, s)
	must(m.s.t, err)
	return len(missing) > 0
}

// connection is the connection of one machine to the backend.
type connection struct {
	*testbackend.Memory
	mu     sync.Mutex
	prefix string
	do     func()
	stale  []upstream.Info // what lists show, if not nil
	broken map[string]bool // objects that cannot be read
	reads  atomic.Int32    // number of requests for packs
}

// before makes the machine call do once, just before its next request that begins with prefix, for example "list
// snapshots/".
func (m *machine) before(prefix string, do func()) { m.conn.prefix, m.conn.do = prefix, do }

func (c *connection) pass(request string) {
	c.mu.Lock()
	do := c.do
	if do == nil || !strings.HasPrefix(request, c.prefix) {
		c.mu.Unlock()
		return
	}
	c.do = nil
	c.mu.Unlock()
	do()
}

func (c *connection) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	c.pass("put " + name)
	return c.Memory.Put(ctx, name, body, size, o)
}

func (c *connection) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	c.pass("get " + name)
	if strings.HasPrefix(name, store.PackDir) {
		c.reads.Add(1)
	}
	if c.broken[name] {
		return nil, upstream.Info{}, fmt.Errorf("getting %q: %w", name, upstream.ErrDamaged)
	}
	return c.Memory.Get(ctx, name, off, n)
}

func (c *connection) Head(ctx context.Context, name string) (upstream.Info, error) {
	c.pass("head " + name)
	return c.Memory.Head(ctx, name)
}

// List looks at the backend again for each object, so objects may change during the listing.
func (c *connection) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	c.pass("list " + prefix)
	if c.stale != nil {
		for _, i := range c.stale {
			if strings.HasPrefix(i.Name, prefix) && i.Name > after {
				if err := fn(i); err != nil {
					return err
				}
			}
		}
		return nil
	}
	for {
		var next upstream.Info
		err := c.Memory.List(ctx, prefix, after, func(i upstream.Info) error {
			next = i
			return io.EOF
		})
		if err == nil {
			return nil
		}
		if err := fn(next); err != nil {
			return err
		}
		after = next.Name
		c.pass("listed " + after)
	}
}

func (c *connection) Delete(ctx context.Context, name string) error {
	c.pass("delete " + name)
	return c.Memory.Delete(ctx, name)
}

// text is the content of a file that is one chunk.
func text(seed int) string {
	b := make([]byte, 900)
	rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(b)
	return string(b)
}

// buildSnapshot writes files as a backup does, and returns a snapshot that is not published yet.
func buildSnapshot(ctx context.Context, r *repo, seeds []int) (*snapshot.Snapshot, error) {
	in := scan.NewIntake(ctx, r.Store)
	top := tree.Entry{Name: "root", Type: tree.Dir}
	var files []tree.Entry
	for _, seed := range seeds {
		f := tree.Entry{Name: fmt.Sprintf("%06d", seed), Type: tree.File, Size: -1}
		in.Fail(in.File(&f, strings.NewReader(text(seed))))
		files = append(files, f)
	}
	in.Fail(in.Dir(&top, files))
	s := &snapshot.Snapshot{Time: time.Now(), End: time.Now(), Host: "host", Source: "s", Path: "/s", Root: top}
	return s, in.Finish()
}

func (m *machine) store(seeds ...int) *snapshot.Snapshot {
	m.s.t.Helper()
	s, err := buildSnapshot(m.s.t.Context(), m.repo, seeds)
	must(m.s.t, err)
	return s
}

// save makes a backup, and publishes it as a backup does.
func (m *machine) save(seeds ...int) *snapshot.Snapshot {
	m.s.t.Helper()
	for range snapshot.MaxPublishAttempts {
		p := m.begin()
		s := m.store(seeds...)
		if err := p.Publish(m.s.t.Context(), s); err == nil {
			return s
		} else if !errors.Is(err, snapshot.ErrConcurrentPrune) {
			m.s.t.Fatal(err)
		}
	}
	m.s.t.Fatal("the backup never ends")
	return nil
}

// orphan leaves a pack with chunks that no snapshot needs, and returns its name.
func (m *machine) orphan(seeds ...int) pack.Name {
	m.s.t.Helper()
	before := m.s.packs()
	m.store(seeds...)
	for n := range m.s.packs() {
		if !before[n] {
			return n
		}
	}
	m.s.t.Fatal("no pack was written")
	return pack.Name{}
}

func (s *scenario) packs() map[pack.Name]bool {
	found := make(map[pack.Name]bool)
	must(s.t, s.machine().Store.List(s.t.Context(), store.PackDir, func(n pack.Name, _ upstream.Info) { found[n] = true }))
	return found
}

// prunes runs a pass with no waiting period.
func (m *machine) prunes() PruneReport {
	m.s.t.Helper()
	var rep PruneReport
	must(m.s.t, m.newPass(0, &rep).run(m.s.t.Context()))
	return rep
}

// steps runs some steps of a pass.
func (m *machine) steps(p *pruner, steps ...func(*pruner, context.Context) error) {
	m.s.t.Helper()
	for _, step := range steps {
		must(m.s.t, step(p, m.s.t.Context()))
	}
}

// pass begins a pass of a prune, without a waiting period.
func (m *machine) pass() *pruner { return m.newPass(0, &PruneReport{}) }

// intact checks, from a new machine, that a saved snapshot exists and has all its data.
func (s *scenario) intact(saved *snapshot.Snapshot) bool {
	s.t.Helper()
	r := s.machine()
	all, err := r.Snapshots(s.t.Context())
	must(s.t, err)
	for _, x := range all {
		if x.First != saved.First {
			continue
		}
		files, err := r.Store.Dir(s.t.Context(), x.Root.Subtree)
		for i := range files {
			if err == nil {
				_, err = r.Store.Chunk(s.t.Context(), files[i].Content[0], false)
			}
		}
		return err == nil
	}
	return false
}
