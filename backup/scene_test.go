package backup

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"coffer/backup/pack"
	"coffer/backup/scan"
	"coffer/backup/store"
	"coffer/backup/tree"
	"coffer/seal"
	"coffer/upstream"
)

// A scene is a target with machines that interrupt each other at chosen requests. The machines run the real code. A
// test can leave out a rule by calling the steps of a backup or prune itself.
type scene struct {
	t      *testing.T
	bucket *memory
	keys   *seal.Keys
}

func newScene(t *testing.T) *scene {
	return &scene{t: t, bucket: newMemory(), keys: seal.NewKey().Keys(seal.NewStoreID())}
}

// machine is a Repo whose requests can be interrupted.
type machine struct {
	*Repo
	s    *scene
	port *port
}

func (s *scene) machine() *machine {
	p := &port{memory: s.bucket}
	r, err := Open(Config{Bucket: p, Keys: s.keys, format: small})
	must(s.t, err)
	return &machine{r, s, p}
}

// port is the connection of one machine to the bucket.
type port struct {
	*memory
	mu     sync.Mutex
	prefix string
	do     func()
	stale  []upstream.Info // what lists show, if not nil
	broken map[string]bool // objects that cannot be read
	reads  atomic.Int32    // number of requests for packs
}

// before makes the machine call do once, just before its next request that begins with prefix, for example "list
// snapshots/".
func (m *machine) before(prefix string, do func()) { m.port.prefix, m.port.do = prefix, do }

func (p *port) pass(request string) {
	p.mu.Lock()
	do := p.do
	if do == nil || !strings.HasPrefix(request, p.prefix) {
		p.mu.Unlock()
		return
	}
	p.do = nil
	p.mu.Unlock()
	do()
}

func (p *port) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	p.pass("put " + name)
	return p.memory.Put(ctx, name, body, size, o)
}

func (p *port) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	p.pass("get " + name)
	if strings.HasPrefix(name, store.PackDir) {
		p.reads.Add(1)
	}
	if p.broken[name] {
		return nil, upstream.Info{}, fmt.Errorf("getting %q: %w", name, upstream.ErrDamaged)
	}
	return p.memory.Get(ctx, name, off, n)
}

func (p *port) Head(ctx context.Context, name string) (upstream.Info, error) {
	p.pass("head " + name)
	return p.memory.Head(ctx, name)
}

// List looks at the bucket again for each object, so objects may change during the listing.
func (p *port) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	p.pass("list " + prefix)
	if p.stale != nil {
		for _, i := range p.stale {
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
		err := p.memory.List(ctx, prefix, after, func(i upstream.Info) error {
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
		p.pass("listed " + after)
	}
}

func (p *port) Delete(ctx context.Context, name string) error {
	p.pass("delete " + name)
	return p.memory.Delete(ctx, name)
}

// text is the content of a file that is one chunk.
func text(seed int) string { return string(random(uint64(seed), 900)) }

// buildSnapshot writes files as a backup does, and returns a snapshot that is not published yet.
func buildSnapshot(ctx context.Context, r *Repo, seeds []int) (*Snapshot, error) {
	in := scan.NewIntake(ctx, r.st)
	top := tree.Entry{Name: "root", Type: tree.Dir}
	var files []tree.Entry
	for _, seed := range seeds {
		f := tree.Entry{Name: fmt.Sprintf("%06d", seed), Type: tree.File, Size: -1}
		in.Fail(in.File(&f, strings.NewReader(text(seed))))
		files = append(files, f)
	}
	in.Fail(in.Dir(&top, files))
	s := &Snapshot{Time: time.Now(), End: time.Now(), Host: "host", Source: "s", Paths: []string{"/s"}, root: top}
	return s, in.Finish()
}

func (m *machine) store(seeds ...int) *Snapshot {
	m.s.t.Helper()
	s, err := buildSnapshot(m.s.t.Context(), m.Repo, seeds)
	must(m.s.t, err)
	return s
}

// save makes a backup, and publishes it as [Repo.Backup] does.
func (m *machine) save(seeds ...int) *Snapshot {
	m.s.t.Helper()
	for range publications {
		p, err := m.begin(m.s.t.Context())
		must(m.s.t, err)
		s := m.store(seeds...)
		if err = p.publish(m.s.t.Context(), s); err == nil {
			return s
		}
		if !strings.Contains(err.Error(), errOvertaken.Error()) {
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

func (s *scene) packs() map[pack.Name]bool {
	found := make(map[pack.Name]bool)
	must(s.t, s.machine().st.List(s.t.Context(), store.PackDir, func(n pack.Name, _ upstream.Info) { found[n] = true }))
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
func (s *scene) intact(saved *Snapshot) bool {
	s.t.Helper()
	r := s.machine()
	all, err := r.Snapshots(s.t.Context())
	must(s.t, err)
	for _, x := range all {
		if x.first != saved.first {
			continue
		}
		files, err := r.st.Dir(s.t.Context(), x.root.Subtree)
		for i := range files {
			if err == nil {
				_, err = r.st.Chunk(s.t.Context(), files[i].Content[0], false)
			}
		}
		return err == nil
	}
	return false
}
