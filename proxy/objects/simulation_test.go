package objects

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"go.uber.org/zap"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/upstream"
	"coffer/upstream/folder"
)

var simulationSeeds = flag.Int("seeds", 0, "number of histories in TestSimulation")

const (
	simulationSteps     = 60
	simulatedMaxRewrite = 4
)

// TestSimulation runs real stores on a real folder through random histories, and checks after each step what clients get. The
// seed fixes the steps, although the order of concurrent requests may vary. In odd seeds, the target loses and damages files of
// the replica, and in even ones it loses objects. Each history ends with forged replicas, which must not cost any object.
func TestSimulation(t *testing.T) {
	runScripts(t)
	for seed := range cmp.Or(*simulationSeeds, need.Rounds(t, 2, 30)) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			w := newWorld(t, uint64(seed), false)
			for w.step = 1; w.step <= simulationSteps; w.step++ {
				w.takeStep(seed%2 == 1)

				// Reading a key makes a new gateway catch up with it, which the next change should sometimes have to do itself.
				if !w.current.store.IsTakingOver() || w.rand.IntN(3) == 0 {
					w.check()
				}
			}
			for range 3 {
				w.surviveForgery()
			}
		})
	}
}

// world is a target with its gateways and clients.
type world struct {
	t        *testing.T
	ctx      context.Context
	rand     *rand.Rand
	dir      string
	target   upstream.ObjectBackend
	drive    *drive // the target, as gateways see it
	step     int
	requests int  // that clients have made
	scripted bool // there is one key, and no mishap unless the script asks for it
	trace    []string

	keys    *seal.Keys
	epochs  uint64
	owner   atomic.Pointer[gateway]
	current *gateway
	former  []*gateway // stopped ones that still have their disk
	moveTo  *gateway   // the destination of an unfinished move
	resume  func()     // lets a paused predecessor finish; nil if there is none
	delayed []func()   // requests that have yet to arrive

	duringWait atomic.Pointer[func()] // what a predecessor does while the next gateway waits for it

	names         []index.Name // in the order of their first use
	lastUsed      index.Name
	expected      map[index.Name]*expectation
	replicaHarmed bool
	lagged        bool
	suspended     bool     // versioning in the bucket "versions"
	completion    *request // of an unfinished upload
}

// gateway is a machine with a state folder.
type gateway struct {
	dir   string
	keys  *seal.Keys
	first uint64 // see [Epoch]
	link  *link
	store *Store     // nil while it is stopped
	later *postponed // the deletions that follow the answers of store
}

func newWorld(t *testing.T, seed uint64, scripted bool) *world {
	// Use a RAM disk if there is one, because a history syncs thousands of times.
	dir, err := os.MkdirTemp("/dev/shm", "coffer-")
	if err != nil {
		dir = t.TempDir()
	}
	w := &world{
		t: t, ctx: context.WithoutCancel(t.Context()), rand: rand.New(rand.NewPCG(seed, 0)), dir: dir, keys: seal.NewKey().Keys(seal.NewID()),
		expected: make(map[index.Name]*expectation), scripted: scripted,
	}
	t.Cleanup(func() {
		w.resumePredecessor()
		w.stop(w.current, false)
		w.must(os.RemoveAll(dir))
	})
	w.target, err = folder.Create(filepath.Join(dir, "target"))
	w.must(err)

	w.drive = &drive{ObjectBackend: w.target}
	w.takeOver(w.newGateway(w.keys))
	s := w.current.store
	w.must(errors.Join(s.CreateBucket(w.ctx, "plain", ""), s.CreateBucket(w.ctx, "versions", "")))
	w.must(s.SetVersioning(w.ctx, "versions", "Enabled"))

	// Half of the histories start with a base.
	if !scripted && seed%4 < 2 {
		w.serveWithoutCrash()
		s.Maintain(w.ctx)
	}
	return w
}

func (w *world) log(what ...any) {
	w.trace = append(w.trace, fmt.Sprint(w.step, ": ", fmt.Sprint(what...)))
}

func (w *world) fail(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("%s\nafter:\n%s", fmt.Sprintf(format, args...), strings.Join(w.trace, "\n"))
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.fail("%v", err)
	}
}

func (w *world) takeStep(harmReplica bool) {
	switch n := w.rand.IntN(100); {
	case n < 34:
		w.serve()
	case n < 36:
		w.expireTombstones()
	case n < 38:
		w.overlap()
	case n < 40:
		w.toggleVersioning()
	case n < 44:
		w.serveDuringComparison()
	case n < 46:
		w.lag()
	case n < 50:
		w.deleteReplaced()
	case n < 60:
		w.maintain()
	case n < 64:
		w.restart(w.rand.IntN(2) == 0)
	case n < 73:
		w.stop(w.current, w.rand.IntN(2) == 0)
		w.replaceGateway()
	case n < 77:
		w.pauseAndReplace()
	case n < 80:
		w.resumePredecessor()
		w.stop(w.current, true)
		w.replaceGateway()
	case n < 87:
		w.deliver()
	case n < 92:
		w.bringBack()
	case n < 94:
		w.move()
	case n < 95:
		w.giveUp()
	case harmReplica:
		w.harmReplica()
	default:
		w.loseObject()
	}
}

func (w *world) newGateway(keys *seal.Keys) *gateway {
	dir, err := os.MkdirTemp(w.dir, "state")
	w.must(err)
	return &gateway{dir: dir, keys: keys, link: &link{ObjectBackend: w.drive}}
}

// open starts g in a new epoch.
func (w *world) open(g *gateway, isOwner func() bool) (err error) {
	w.epochs++
	g.first = cmp.Or(g.first, w.epochs)
	first, number := g.first, w.epochs
	epoch := func(context.Context) (uint64, uint64, error) {
		if !isOwner() {
			return 0, 0, ErrEpochEnded
		}
		return first, number, nil
	}
	afterWait := func(ctx context.Context) (uint64, uint64, error) {
		if work := w.duringWait.Swap(nil); work != nil {
			(*work)()
		}
		return epoch(ctx)
	}
	g.later = new(postponed)
	g.store, err = Open(w.ctx, Config{
		Backend: g.link, Keys: g.keys, Dir: g.dir, Log: zap.NewNop(), Epoch: afterWait, EpochInterval: time.Hour,
		Claim: epoch, ServeEarly: true,
		maxRewrite: simulatedMaxRewrite, background: g.later,
	})
	return err
}

// start makes g the owner. Its first attempt may crash.
func (w *world) start(g *gateway) {
	w.current = g
	w.owner.Store(g)
	isOwner := func() bool { return w.owner.Load() == g }
	if !w.scripted && w.rand.IntN(4) == 0 {
		g.link.plan(crashAfter, 1+w.rand.IntN(12), true)
	}
	err := w.open(g, isOwner)
	w.heal(g)
	if err != nil {
		w.log("crash during the start")
		w.must(w.open(g, isOwner))
	}
}

func (w *world) takeOver(g *gateway) {
	g.first = 0
	w.start(g)
}

// stop closes the store of g, as in a crash unless clean is set.
func (w *world) stop(g *gateway, clean bool) {
	s := g.store
	if s == nil {
		return
	}
	w.log("stop; clean: ", clean)
	g.store = nil
	if clean {
		g.later.run()
		w.must(s.Close())
	} else {
		w.must(s.release())
	}
}

func (w *world) restart(clean bool) {
	w.stop(w.current, clean)
	w.start(w.current)
}

// replaceGateway lets a new machine or a recent gateway take over.
func (w *world) replaceGateway() {
	next := w.newGateway(w.keys)
	i := len(w.former) - 1 - w.rand.IntN(2)
	if i >= 0 && w.former[i].store == nil && w.rand.IntN(2) == 0 {
		next = w.former[i]
		w.former = slices.Delete(w.former, i, i+1)
	}
	w.log("takeover; with an old index: ", next.first != 0)
	w.former = append(w.former, w.current)
	w.takeOver(next)
}

// heal ends the mishap of g, and reports whether it has happened.
func (w *world) heal(g *gateway) bool {
	happened, delayed := g.link.heal()
	w.delayed = append(w.delayed, delayed...)
	return happened
}

// attempt calls do, which may meet a mishap, and then report. It restarts or replaces the gateway if that was a crash.
func (w *world) attempt(what string, do func(*Store) error, report func(succeeded bool)) {
	m, risky := mishap(w.rand.IntN(int(pauseAll))), !w.scripted && w.rand.IntN(2) == 0
	if risky {
		w.current.link.plan(m, 1+w.rand.IntN(5)/2, false)
	}
	err := do(w.current.store)
	struck := w.heal(w.current) && risky
	w.log(what, ": ", err, "; mishap ", m, " ", struck)
	report(err == nil)

	switch crashed := struck && (m == crashAfter || m == crashDelay); {
	case crashed && w.rand.IntN(2) == 0:
		w.restart(false)
	case crashed:
		w.stop(w.current, false)
		w.replaceGateway()
	}
}

func (w *world) serve() {
	what, r := w.newRequest()
	w.attempt(what, r.send, r.record)
}

// deleteReplaced lets the gateway catch up with the deletions that follow its answers.
func (w *world) deleteReplaced() {
	run := func(*Store) error {
		w.current.later.run()
		return nil
	}
	w.attempt("delete replaced files", run, func(bool) {})
}

// toggleVersioning suspends or enables versioning. The client repeats a request that fails.
func (w *world) toggleVersioning() {
	w.suspended = !w.suspended
	status := "Enabled"
	if w.suspended {
		status = "Suspended"
	}
	set := func(s *Store) error { return s.SetVersioning(w.ctx, "versions", status) }

	confirmed := false
	w.attempt("versioning "+status, set, func(ok bool) { confirmed = ok })
	if !confirmed {
		w.must(set(w.current.store))
	}
}

// housekeeping is [Store.Maintain] with a comparison, and sometimes with a new base.
func (w *world) housekeeping() func(*Store) error {
	newBase := w.rand.IntN(2) == 0
	return func(s *Store) error {
		s.replica.broken = s.replica.broken || newBase
		s.lastDailyRun, s.failedCompaction = time.Time{}, time.Time{}
		s.Maintain(w.ctx)
		return nil
	}
}

func (w *world) maintain() { w.attempt("maintain", w.housekeeping(), func(bool) {}) }

// pauseAndReplace suspends the gateway in the middle of its work, and lets another one take over.
func (w *world) pauseAndReplace() {
	w.resumePredecessor()
	old := w.current
	what, r := "maintain", request{send: w.housekeeping(), record: func(bool) {}}
	if w.rand.IntN(2) == 0 {
		what, r = w.newRequest()
	}
	w.log("pause during ", what)

	old.link.plan(pauseAll, 1+w.rand.IntN(3), w.rand.IntN(2) == 0)
	done := make(chan error, 1)
	go func() { done <- r.send(old.store) }()
	select {
	case err := <-done:
		done <- err
	case <-old.link.paused:
	}
	r.record(false)

	w.expireClaim(old)

	// The predecessor goes on with requests that it had already accepted.
	w.resume = func() {
		w.log("resume")
		w.heal(old)
		<-done
		old.later.run()
		old.store.Maintain(w.ctx)
		for _, n := range w.names {
			if _, err := old.store.Delete(w.ctx, DeleteRequest{Bucket: n.Bucket, Key: n.Key, ID: index.VersionID(n.Version)}); err == nil {
				w.fail("the predecessor has confirmed the deletion of %v", n)
			}
		}
		w.stop(old, true)
	}
	w.replaceGateway()
}

// expireClaim is the wait of a successor, after which the last check of the claim by g is too old.
func (w *world) expireClaim(g *gateway) {
	w.owner.Store(nil)
	for a := range accessKinds {
		g.store.epoch.confirmed[a].Store(0)
	}
}

func (w *world) resumePredecessor() {
	if resume := w.resume; resume != nil {
		w.resume = nil
		resume()
	}
}

// deliver lets some of the delayed requests arrive.
func (w *world) deliver() {
	w.log("deliver")
	w.delayed = slices.DeleteFunc(w.delayed, func(arrive func()) bool {
		now := w.rand.IntN(3) > 0
		if now {
			arrive()
		}
		return now
	})
}

// filesOf returns the names of the files of a version, including its attribute files.
func (w *world) filesOf(n index.Name) []string {
	loc, err := w.current.store.locate(n.Bucket, n.Key, n.Version)
	w.must(err)
	return backendtest.List(w.t, w.target, loc.name, "")
}

// saveFiles remembers the files that hold the given content, so that the target can bring them back.
func (w *world) saveFiles(n index.Name, content string) {
	if n.Key == "" {
		return
	}
	s, e := w.current.store, w.expectation(n)
	o, err := s.index.Version(n.Bucket, n.Key, index.VersionID(n.Version))
	w.must(err)
	loc, err := s.locate(n.Bucket, n.Key, n.Version)
	w.must(err)
	for _, name := range append(attributeNames(loc, o), loc.file(o.FileGeneration)) {
		data, info := backendtest.Get(w.t, w.target, name, 0, -1)
		e.saved = append(e.saved, savedFile{Info: info, data: data, content: content})
	}
}

// bringBack restores a file that has been deleted or replaced.
func (w *world) bringBack() {
	if saved := w.expectation(w.anyVersion()).saved; len(saved) > 0 {
		w.bringBackSaved(w.rand.IntN(len(saved)))
	}
}

// bringBackSaved restores the ith file of the last version that a client has used.
func (w *world) bringBackSaved(i int) {
	n, e := w.lastUsed, w.expectation(w.lastUsed)
	f := e.saved[i]
	w.log("bring back ", n, " ", f.content)
	backendtest.Put(w.t, w.target, f.Name, f.data, upstream.PutOptions{Meta: f.Meta})
	e.ghosts[f.content] = true
}

// loseObject removes the files of a version that the replica has had time to record. It must never seem deleted.
func (w *world) loseObject() {
	n := w.anyVersion()
	e := w.expectation(n)
	if len(e.states) != 1 || e.states[absent] {
		return
	}
	w.log("lose ", n)
	s := w.current.store
	w.must(errors.Join(s.Compare(w.ctx, nil), s.compactReplica(w.ctx), s.storeDelta(w.ctx)))
	for _, name := range w.filesOf(n) {
		w.must(w.target.Delete(w.ctx, name))
	}
	e.states[isLost], e.everLost = true, true
	if w.rand.IntN(2) == 0 {
		w.maintain()
	} else {
		w.stop(w.current, false)
		w.replaceGateway()
	}
}

// harmReplica deletes or damages some files of the replica, sometimes just before a takeover.
func (w *world) harmReplica() {
	w.log("harm the replica")
	w.replicaHarmed = true
	for _, name := range backendtest.List(w.t, w.target, w.current.store.prefix()+replicaFolder, "") {
		switch w.rand.IntN(4) {
		case 0:
			w.must(w.target.Delete(w.ctx, name))
		case 1:
			backendtest.Put(w.t, w.target, name, bytes.Repeat([]byte("junk"), 100), upstream.PutOptions{})
		}
	}
	if w.rand.IntN(2) == 0 {
		w.stop(w.current, false)
		w.replaceGateway()
	}
}

// giveUp lets the user abandon what is lost, which restores lost delete markers.
func (w *world) giveUp() {
	s := w.current.store
	w.must(s.Compare(w.ctx, nil))
	lost, err := s.Lost()
	w.must(err)
	w.log("give up ", lost)
	for _, n := range lost {
		o, err := s.index.Version(n.Bucket, n.Key, index.VersionID(n.Version))
		w.must(err)
		if o.DeleteMarker {
			w.expectation(n).states[isMarker] = true
		} else {
			w.deleted(n, true)
		}
	}
	w.must(s.GiveUp(w.ctx))
}

// move tries to move the objects to another key. If that succeeds, a new machine serves them.
func (w *world) move() {
	if w.moveTo == nil {
		w.moveTo = w.newGateway(seal.NewKey().Keys(seal.NewID()))
	}
	dst := w.moveTo
	w.must(w.open(dst, func() bool { return true }))
	dst.link.plan(mishap(w.rand.IntN(int(pauseAll))), 1+w.rand.IntN(20), false)
	err := w.current.store.CopyTo(w.ctx, dst.store, func(Progress) {})
	w.heal(dst)
	w.log("move: ", err)
	w.stop(dst, false)
	if err != nil {
		return
	}

	w.resumePredecessor()
	w.stop(w.current, true)
	w.keys, w.moveTo, w.former = dst.keys, nil, []*gateway{dst}
	for _, e := range w.expected {
		e.saved = nil
	}
	w.takeOver(w.newGateway(w.keys))
}

// surviveForgery stores authentic but false records, lets gateways act on them, and then checks the objects without any index.
func (w *world) surviveForgery() {
	for range 6 {
		w.bringBack()
	}
	w.check()
	w.resumePredecessor()
	w.forge()
	for range 2 {
		w.stop(w.current, true)
		w.replaceGateway()
		w.must(w.housekeeping()(w.current.store))
	}

	prefix := w.current.store.prefix()
	w.stop(w.current, false)
	for _, name := range backendtest.List(w.t, w.target, prefix+replicaFolder, "") {
		w.must(w.target.Delete(w.ctx, name))
	}
	w.replicaHarmed, w.former = true, nil

	// Only an index knows that a version is lost.
	for _, e := range w.expected {
		e.states[absent] = e.states[absent] || e.states[isLost]
	}
	w.takeOver(w.newGateway(w.keys))
	w.check()
}

// forge stores a delta with a false tombstone or row for each version.
func (w *world) forge() {
	s := w.current.store
	high := s.index.LastGeneration() + 1000
	var plain bytes.Buffer
	for _, n := range w.names {
		files := w.filesOf(n)
		if len(files) == 0 {
			continue
		}
		high++
		row := &index.Object{Generation: high, FileGeneration: high, Header: []byte("header")}
		loc, err := s.locate(n.Bucket, n.Key, n.Version)
		w.must(err)

		// Start from the true row of any of the files, if that is not an attribute file.
		_, generation, _ := cutGeneration(files[w.rand.IntN(len(files))])
		stored, _, err := s.inspect(w.ctx, loc, file{generation: generation})
		if err == nil {
			row = stored
		}

		record := index.Record{Name: n, Object: row}
		kind := w.rand.IntN(5)
		switch kind {
		case 0:
			record = index.Record{Name: n, DeletedUpTo: high}
		case 1:
			row.Generation = high
		case 2:
			row.Generation, row.FileGeneration, row.Deleting = high, high, true
		case 3:
			row.AttributeGeneration = high
		case 4:
			row.Generation = format2Bit + high%1000
		}
		w.log("forge ", n, " in way ", kind)
		w.must(cbor.NewEncoder(&plain).Encode(record))
	}
	w.storeForged(high+1, plain.Bytes())
}

// storeForged stores plain as a delta, or as a base that replaces the true replica.
func (w *world) storeForged(generation uint64, plain []byte) {
	name := w.current.store.replicaName(index.ReplicaFile{Generation: generation, Base: w.rand.IntN(2) == 0})
	backendtest.Put(w.t, w.target, name, w.keys.Seal(name, plain), upstream.PutOptions{})
}
