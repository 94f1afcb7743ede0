package maintenance

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/test/exhaustive"
	"coffer/test/need"
	"coffer/test/testbackend"
	"coffer/upstream"
)

var (
	worlds     = flag.Int("worlds", exhaustive.Rounds(25, 2000), "random worlds of each kind")
	worldsSeed = flag.Uint64("worlds-seed", 1, "seed of the first world")
)

// A world simulates a target and five machines that back up, prune, forget, forge and tag. It runs one request at a
// time and chooses the machine at random. So a machine can pause for any time before each request.
type world struct {
	kind    worldKind
	rnd     *rand.Rand
	clock   time.Time
	keys    *seal.Keys
	auditor *repo // reads the backend without waiting for a turn

	mu       sync.Mutex
	objects  []*worldObject // also deleted ones, for late lists
	late     []func()       // requests that timed out, but take effect later
	step     int
	named    map[pack.Name]time.Time // when a tombstone first named it
	promises map[pack.Name]*promise  // snapshots that were reported as saved
	trees    map[chunk.ID][]chunk.ID // what snapshots need, by root
	files    []int                   // seeds of the files on the disk
	lost     string
	log      []string
	saved    int
	deleted  int
}

// worldKind contains the properties of the backend, and how machines prune.
type worldKind struct {
	name     string
	lag      time.Duration // maximum age of lists
	wait     time.Duration // waiting period of prunes
	merge    bool          // tombstones and index objects are merged whenever there are two
	careless bool          // prunes do not copy needed chunks. The test must then find lost data.
}

type worldObject struct {
	name       string
	data       []byte
	born, died time.Time
	chunks     []chunk.ID // of a pack
}

type promise struct{ chunks []chunk.ID }

const worldSteps = 900

// worldMachine is one machine. It runs one program at a time.
type worldMachine struct {
	testbackend.Defaults
	w     *world
	id    int
	repo  *repo
	asked time.Time // when it last began to read tombstones

	turns   chan chan bool
	waiting []chan bool   // requests that wait for their turn
	done    chan struct{} // nil: no program runs
}

func (w *world) machine(id int) *worldMachine {
	m := &worldMachine{w: w, id: id, turns: make(chan chan bool)}
	m.repo = open(m, w.keys)
	return m
}

// boot starts another process of the machine, which has lost its cache.
func (m *worldMachine) boot() {
	remembers := m.repo.LocalState
	m.repo = open(m, m.w.keys)
	m.repo.LocalState = remembers
}

// request waits for a turn. Sometimes the answer is lost, or the request takes effect much later. Then
// the machine repeats it.
func (m *worldMachine) request(what string, do func()) error {
	for {
		turn := make(chan bool)
		m.turns <- turn
		if !<-turn {
			return upstream.ErrUnavailable
		}
		w := m.w
		w.mu.Lock()
		w.log = append(w.log, fmt.Sprintf("%d m%d %s", w.step, m.id, what))
		fate := w.rnd.IntN(40)
		switch fate {
		case 0: // the answer is lost
			do()
		case 1:
			if strings.HasPrefix(what, "put ") || strings.HasPrefix(what, "delete ") {
				w.late = append(w.late, do)
			}
		case 2:
		default:
			do()
		}
		w.mu.Unlock()
		turn <- true // lets the other machines continue
		if fate > 2 {
			return nil
		}
	}
}

func (w *world) find(name string) *worldObject {
	for _, o := range w.objects {
		if o.name == name && o.died.IsZero() {
			return o
		}
	}
	return nil
}

func (m *worldMachine) Put(_ context.Context, name string, body io.Reader, _ int64, _ upstream.PutOptions) (upstream.Info, error) {
	data, err := io.ReadAll(body)
	if err != nil {
		return upstream.Info{}, err
	}
	return upstream.Info{Name: name, Size: int64(len(data))}, m.request("put "+name, func() { m.w.put(name, data) })
}

func (w *world) put(name string, data []byte) {
	if w.find(name) != nil {
		return // the object exists with the same content
	}
	o := &worldObject{name: name, data: data, born: w.clock}
	w.objects = append(w.objects, o)
	n, _ := pack.ParseName(name[strings.LastIndex(name, "/")+1:])
	switch {
	case strings.HasPrefix(name, store.PackDir):
		rec, err := w.auditor.Store.Footer(context.Background(), n, upstream.Info{Name: name, Size: int64(len(data))})
		if err != nil {
			panic(err)
		}
		rec.Each(func(_ int, _ uint32, c pack.Chunk) { o.chunks = append(o.chunks, c.ID) })
	case strings.HasPrefix(name, store.TombstoneDir):
		payload, err := w.auditor.Store.OpenDoc(name, data)
		if err != nil {
			panic(err)
		}
		x, err := snapshot.DecodeTombstone(n, payload)
		if err != nil {
			panic(err)
		}
		for _, gone := range x.Names { // from now on, the owner does not expect it
			if w.named[gone].IsZero() {
				w.named[gone] = w.clock
			}
			delete(w.promises, gone)
		}
	}
}

func (m *worldMachine) Get(_ context.Context, name string, off, n int64) (rc io.ReadCloser, i upstream.Info, err error) {
	rerr := m.request("get "+name, func() { rc, i, err = m.w.get(name, off, n) })
	return rc, i, errors.Join(rerr, err)
}

func (w *world) get(name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	o := w.find(name)
	if o == nil {
		return nil, upstream.Info{}, fmt.Errorf("getting %s: %w", name, upstream.ErrNotExist)
	}
	b := o.data[min(off, int64(len(o.data))):]
	if n >= 0 {
		b = b[:min(n, int64(len(b)))]
	}
	return io.NopCloser(bytes.NewReader(b)), upstream.Info{Name: name, Size: int64(len(o.data)), ModTime: o.born}, nil
}

func (m *worldMachine) Head(ctx context.Context, name string) (upstream.Info, error) {
	rc, i, err := m.Get(ctx, name, 0, 0)
	if rc != nil {
		rc.Close()
	}
	return i, err
}

// List returns one page of two objects with each request. Each page may be late.
func (m *worldMachine) List(_ context.Context, prefix, after string, fn func(upstream.Info) error) error {
	if prefix == store.TombstoneDir {
		m.w.mu.Lock()
		m.asked = m.w.clock
		m.w.mu.Unlock()
	}
	for {
		var page []upstream.Info
		if err := m.request("list "+prefix, func() { page = m.w.page(prefix, after) }); err != nil {
			return err
		}
		for _, i := range page {
			if err := fn(i); err != nil {
				return err
			}
			after = i.Name
		}
		if len(page) < 2 {
			return nil
		}
	}
}

func (w *world) page(prefix, after string) (page []upstream.Info) {
	at := w.clock
	if w.kind.lag > 0 {
		at = at.Add(-time.Duration(w.rnd.Int64N(int64(w.kind.lag))))
	}
	for _, o := range w.objects {
		if strings.HasPrefix(o.name, prefix) && o.name > after && !o.born.After(at) && (o.died.IsZero() || o.died.After(at)) {
			page = append(page, upstream.Info{Name: o.name, Size: int64(len(o.data)), ModTime: o.born})
		}
	}
	slices.SortFunc(page, func(a, b upstream.Info) int { return strings.Compare(a.Name, b.Name) })
	return page[:min(2, len(page))]
}

func (m *worldMachine) Delete(_ context.Context, name string) error {
	return m.request("delete "+name, func() {
		if o := m.w.find(name); o != nil {
			o.died = m.w.clock
			m.w.deleted++
			m.w.audit()
		}
	})
}

// audit checks that all data that was reported as saved still exists.
func (w *world) audit() {
	there := make(map[chunk.ID]bool)
	for _, o := range w.objects {
		if o.died.IsZero() {
			for _, id := range o.chunks {
				there[id] = true
			}
		}
	}
	for n, p := range w.promises {
		if w.lost == "" && w.find(store.SnapshotDir+n.String()) == nil {
			w.lost = "snapshot " + n.String()
		}
		for _, id := range p.chunks {
			if w.lost == "" && !there[id] {
				w.lost = fmt.Sprintf("chunk %s of snapshot %s", id, n)
			}
		}
	}
}

// promise records that s was reported as saved. It does nothing if a tombstone that this machine may not have read
// names s, because the owner may have forgotten s.
func (m *worldMachine) promise(s *snapshot.Snapshot) {
	w := m.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.named[s.Name].Add(w.kind.lag).After(m.asked) {
		return
	}
	w.saved++
	w.promises[s.Name] = &promise{w.trees[s.Root.Subtree]}
	w.audit()
}

// readOnlyBackend is a read-only view of the backend, for world.auditor.
type readOnlyBackend struct {
	upstream.Backend
	w *world
}

func (b readOnlyBackend) Get(_ context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	return b.w.get(name, off, n)
}

// backup saves the files that the disk has now, and then keeps only the last snapshots.
func (m *worldMachine) backup(ctx context.Context) {
	w := m.w
	p, err := m.repo.NewPublisher(ctx)
	if err != nil {
		return
	}
	w.mu.Lock()
	files, last := slices.Clone(w.files), w.rnd.IntN(3)
	now := w.clock.Add(time.Duration(w.rnd.IntN(201)-100) * time.Hour) // the clock of the machine is wrong
	w.mu.Unlock()
	p.Start(now)
	s, err := buildSnapshot(ctx, m.repo, files)
	if err != nil {
		return
	}
	ids := []chunk.ID{s.Root.Subtree}
	for _, seed := range files {
		ids = append(ids, m.repo.Store.Sum([]byte(text(seed))))
	}
	w.mu.Lock()
	w.trees[s.Root.Subtree] = ids
	w.mu.Unlock()
	s.Time = now
	if p.Save(ctx, s) == nil {
		m.promise(s)
	}
	if last > 0 {
		rep, _ := m.repo.Forget(ctx, snapshot.ForgetOptions{Keep: snapshot.Retention{Daily: last}})
		w.mu.Lock()
		defer w.mu.Unlock()
		if slices.ContainsFunc(rep.Removed, func(x *snapshot.Snapshot) bool { return x.First == s.First || x.User == "attacker" }) {
			w.lost = "the last backup, or the rules counted a forged one"
		}
	}
}

func (m *worldMachine) prune(ctx context.Context) {
	p := m.repo.newPass(m.w.kind.wait, &PruneReport{})
	p.clock = func() time.Time {
		m.w.mu.Lock()
		defer m.w.mu.Unlock()
		return m.w.clock
	}
	if m.w.kind.merge {
		p.minToMerge = 2
	}
	if !m.w.kind.careless {
		p.run(ctx)
		return
	}
	defer p.close()
	for _, step := range []func(context.Context) error{p.readTombstones, p.readSnapshots, p.readIndex, p.markUsed, p.delete, p.repack} {
		if step(ctx) != nil {
			return
		}
	}
}

// owner acts as the owner of the backups: it forgets a snapshot, changes its tags, or brings one back. Or it
// acts as an attacker, who forges a newer one.
func (m *worldMachine) owner(ctx context.Context) {
	l, err := m.repo.Listing(ctx)
	if err != nil {
		return
	}
	m.w.mu.Lock()
	do, one := m.w.rnd.IntN(5), m.w.rnd.IntN(100)
	m.w.mu.Unlock()
	switch {
	case do == 0 && len(l.Removed) > 0:
		found, err := m.repo.Unforget(ctx, []string{l.Removed[one%len(l.Removed)].String()})
		if err == nil {
			m.promise(found[0])
		}
	case (do == 1 || do == 2) && len(l.Live) > 0:
		p, err := m.repo.NewPublisher(ctx)
		if err != nil {
			return
		}
		old := l.Live[one%len(l.Live)]
		next := *old
		if do == 2 {
			next.Time, next.User, next.Unrecorded = old.Time.Add(time.Duration(one+1)*day), "attacker", one%4 > 0
			p.Rewrite(ctx, &next)
			return
		}
		next.Tags = []string{fmt.Sprint(one)}
		if p.Rewrite(ctx, &next) == nil {
			m.promise(&next)
			m.repo.WriteTombstone(ctx, []pack.Name{old.Name}, nil)
		}
	case len(l.Live) > 0:
		m.repo.Forget(ctx, snapshot.ForgetOptions{IDs: []string{l.Live[one%len(l.Live)].ID}})
	}
}

// runWorld lets machines act at random until data is lost.
func runWorld(kind worldKind, seed uint64) *world {
	w := &world{kind: kind, rnd: rand.New(rand.NewPCG(seed, 1)), clock: time.Now(), keys: seal.NewKey().Keys(seal.NewID()),
		named: make(map[pack.Name]time.Time), promises: make(map[pack.Name]*promise), trees: make(map[chunk.ID][]chunk.ID), files: []int{1, 2, 3}}
	w.auditor = open(readOnlyBackend{w: w}, w.keys)
	programs := [][]func(*worldMachine, context.Context){
		{(*worldMachine).backup},
		{(*worldMachine).backup, (*worldMachine).backup, (*worldMachine).prune},
		{(*worldMachine).prune},
		{(*worldMachine).prune},
		{(*worldMachine).owner},
	}
	machines := make([]*worldMachine, len(programs))
	for i := range machines {
		machines[i] = w.machine(i)
	}
	at := 0
	for w.lost == "" && w.step < worldSteps {
		w.randomEvent(machines)
		if w.rnd.IntN(4) == 0 {
			at = w.rnd.IntN(len(machines))
		}
		m := machines[at]
		if m.done == nil {
			program := programs[at][w.rnd.IntN(len(programs[at]))]
			m.done = make(chan struct{})
			go func() {
				program(m, context.Background())
				m.done <- struct{}{}
			}()
		} else {
			i := w.rnd.IntN(len(m.waiting))
			turn := m.waiting[i]
			m.waiting = slices.Delete(m.waiting, i, i+1)
			turn <- true
			<-turn
		}
		m.settle()
	}
	for _, m := range machines {
		m.kill()
	}
	return w
}

// randomEvent lets time pass and causes events other than requests.
func (w *world) randomEvent(machines []*worldMachine) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.step++
	w.clock = w.clock.Add(time.Minute)
	switch w.rnd.IntN(200) {
	case 0, 1, 2: // time passes without requests
		w.clock = w.clock.Add(time.Duration(w.rnd.Int64N(int64(72 * time.Hour))))
	case 3, 4, 5, 6, 7, 8: // a file changes, and only backups have its old content
		w.files[w.rnd.IntN(len(w.files))] = w.rnd.IntN(12)
		slices.Sort(w.files)
		w.files = slices.Compact(w.files)
		if len(w.files) < 4 {
			w.files = append(w.files, 100+w.step)
		}
	case 9: // power cut
		m := machines[w.rnd.IntN(len(machines))]
		w.mu.Unlock()
		m.kill()
		m.boot()
		w.mu.Lock()
	}
	if n := len(w.late); n > 0 && w.rnd.IntN(20) == 0 {
		i := w.rnd.IntN(n)
		do := w.late[i]
		w.late = slices.Delete(w.late, i, i+1)
		do()
	}
}

// settle waits until a machine needs its next turn or its program has ended.
func (m *worldMachine) settle() {
	var soon <-chan time.Time
	if len(m.waiting) > 0 { // the program may do nothing until these requests are answered
		soon = time.After(time.Millisecond)
	}
	select {
	case turn := <-m.turns:
		m.waiting = append(m.waiting, turn)
	case <-m.done:
		m.done = nil
	case <-soon:
	}
}

func (m *worldMachine) kill() {
	for m.done != nil {
		for _, turn := range m.waiting {
			turn <- false
		}
		m.waiting = nil
		m.settle()
	}
}

// Data that was reported as saved is never lost, whatever several machines do at the same time.
func TestWorlds(t *testing.T) {
	need.Slow(t)
	defer func(usual int) { store.Fetchers = usual }(store.Fetchers)
	store.Fetchers = 1 // so a machine usually has only one request at a time
	for _, kind := range []worldKind{
		{name: "lists are complete"},
		{name: "everything is merged all the time", merge: true},
		{name: "lists are up to an hour late", lag: time.Hour, wait: snapshot.GracePeriod},
		{name: "lists are late, and everything is merged", lag: time.Hour, wait: snapshot.GracePeriod, merge: true},
		{name: "prunes do not copy what is needed", merge: true, careless: true},
	} {
		t.Run(kind.name, func(t *testing.T) {
			saved, deleted := 0, 0
			for i := range *worlds {
				w := runWorld(kind, *worldsSeed+uint64(i))
				saved, deleted = saved+w.saved, deleted+w.deleted
				if w.lost == "" {
					continue
				}
				if !kind.careless {
					t.Fatalf("seed %d, step %d: lost %s\n%s", *worldsSeed+uint64(i), w.step, w.lost, strings.Join(w.log[max(0, len(w.log)-400):], "\n"))
				}
				return
			}
			if kind.careless {
				t.Error("the careless machines lost nothing, so this search would miss a loss")
			}
			t.Logf("%d worlds: %d snapshots saved, %d objects deleted", *worlds, saved, deleted)
			if saved < *worlds || deleted < *worlds {
				t.Errorf("only %d snapshots saved and %d objects deleted: the worlds do too little", saved, deleted)
			}
		})
	}
}
