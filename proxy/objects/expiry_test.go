package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/lifecycle"
	"coffer/proxy/internal/objectlock"
	"coffer/seal"
	"coffer/test/need"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// The rules of both buckets in TestExpirySimulation. None covers the keys below "keep/".
var simulatedRules = lifecycle.Rules{
	{ID: "logs", Filter: lifecycle.Filter{Prefix: "logs/"}, Actions: lifecycle.Actions{Days: 2, NoncurrentDays: 1}},
	{ID: "tagged", Filter: lifecycle.Filter{Prefix: "tagged/", Tags: []lifecycle.Tag{{Key: "tmp", Value: "1"}}}, Actions: lifecycle.Actions{Days: 2}},
}

// TestExpirySimulation runs expiry beside writes, locks, deletions, failing requests, takeovers and moves, under a simulated clock.
// After each step, every version must be readable unless a rule or a client was entitled to remove it. In the end, nothing that the
// rules cover may be left.
func TestExpirySimulation(t *testing.T) {
	for seed := range cmp.Or(*simulationSeeds, need.Rounds(t, 1, 6)) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newExpiryWorld(t, uint64(seed))
				defer w.close()
				for range 120 {
					w.takeStep()
					w.check()
				}
				w.checkEverythingExpires()
			})
		})
	}
}

// expiryWorld is a target with its current gateway, and what the clients have been promised.
type expiryWorld struct {
	t      *testing.T
	ctx    context.Context
	rand   *rand.Rand
	dir    string
	target upstream.ObjectBackend
	trace  []string

	keys    *seal.Keys
	epoch   atomic.Uint64
	link    *link
	store   *Store
	delayed []func()

	promises []*promise
	newest   map[index.Name]*promise // by bucket and key
}

// promise is a confirmed write.
type promise struct {
	index.Name
	content  string
	written  time.Time
	replaced time.Time // zero while it is the newest write
	tagged   bool
	until    time.Time // of its retention
	held     bool

	mayBeHidden, mayBeGone bool
}

func (p *promise) isLocked() bool { return p.held || p.until.After(time.Now()) }

func newExpiryWorld(t *testing.T, seed uint64) *expiryWorld {
	dir, err := os.MkdirTemp("/dev/shm", "coffer-")
	if err != nil {
		dir = t.TempDir()
	}
	w := &expiryWorld{
		t: t, ctx: context.WithoutCancel(t.Context()), rand: rand.New(rand.NewPCG(seed, 1)), dir: dir,
		keys: seal.NewKey().Keys(seal.NewID()), newest: make(map[index.Name]*promise),
	}
	w.target, err = folder.Create(filepath.Join(dir, "target"))
	w.must(err)

	w.open()
	for _, bucket := range []string{"plain", "locked"} {
		w.must(w.store.CreateBucket(w.ctx, bucket, ""))
		_, err := w.store.SetRules(w.ctx, bucket, simulatedRules, "key")
		w.must(err)
	}
	w.must(w.store.SetBucketOptions(w.ctx, "locked", BucketOptions{}, BucketOptions{ObjectLock: true}))
	return w
}

func (w *expiryWorld) close() { w.must(errors.Join(w.store.release(), os.RemoveAll(w.dir))) }

func (w *expiryWorld) log(what ...any) {
	w.trace = append(w.trace, time.Now().UTC().Format("Jan 2 15:04 ")+strings.TrimSpace(fmt.Sprintln(what...)))
}

func (w *expiryWorld) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatalf("%v\nafter:\n%s", err, strings.Join(w.trace, "\n"))
	}
}

// wait lets time pass. It stops the gateway meanwhile, because the index's timers would take minutes to simulate.
func (w *expiryWorld) wait(d time.Duration) {
	w.must(w.store.Close())
	time.Sleep(d)
	w.start(w.epoch.Load())
}

// open lets a new machine take over.
func (w *expiryWorld) open() { w.start(w.epoch.Add(1)) }

// start runs the machine that has taken over in the given epoch.
func (w *expiryWorld) start(number uint64) {
	epoch := func(context.Context) (uint64, uint64, error) {
		if w.epoch.Load() != number {
			return 0, 0, ErrEpochEnded
		}
		return number, number, nil
	}

	var err error
	w.link = &link{ObjectBackend: w.target}
	w.store, err = Open(w.ctx, Config{
		Backend: w.link, Keys: w.keys, Dir: filepath.Join(w.dir, fmt.Sprint(number)), Log: zap.NewNop(), Epoch: epoch,
		maxRewrite: 10,
	})
	w.must(err)
	w.must(w.store.AwaitTakeover(w.ctx))
	w.must(w.store.Compare(w.ctx, nil))
}

func (w *expiryWorld) takeStep() {
	switch n := w.rand.IntN(100); {
	case n < 45:
		w.newRequest()()
	case n < 60:
		w.wait(time.Duration(1+w.rand.IntN(48)) * time.Hour)
	case n < 68:
		w.expireWithMishap()
	case n < 88:
		w.expireBesideRequest()
	case n < 94:
		w.deliver()
		w.store.Maintain(w.ctx)
	case n < 99:
		w.takeOver()
	default:
		w.move()
	}
}

// newRequest chooses a client's request. The result sends it, and records what the answer promises.
func (w *expiryWorld) newRequest() func() {
	n := w.rand.IntN(10)
	if n < 4 || len(w.promises) == 0 {
		prefix := []string{"keep/", "logs/", "logs/", "tagged/"}[w.rand.IntN(4)]
		p := &promise{
			Bucket: []string{"plain", "locked"}[w.rand.IntN(2)], Key: fmt.Sprint(prefix, w.rand.IntN(2)),
			content: strings.Repeat(fmt.Sprint(len(w.promises), " "), 1+w.rand.IntN(8)), tagged: w.rand.IntN(2) == 0,
		}
		return func() { w.put(p) }
	}

	p := w.promises[max(0, len(w.promises)-1-w.rand.IntN(12))]
	days, flip := w.rand.IntN(6), w.rand.IntN(2) == 0
	switch {
	case p.Bucket == "plain" || n < 5:
		return func() { w.retag(p, flip) }
	case n < 9:
		return func() { w.lock(p, days, flip) }
	}
	return func() { w.remove(p) }
}

func tagHeaders(tagged bool, headers map[string]string) map[string]string {
	changed := map[string]string{lifecycle.TagsHeader: fmt.Sprint("tmp=", map[bool]int{true: 1}[tagged])}
	return objectlock.Of(headers).In(changed)
}

func (w *expiryWorld) put(p *promise) {
	write := &Write{Bucket: p.Bucket, Key: p.Key, Headers: tagHeaders(p.tagged, nil)}
	w.must(w.store.PrepareWrite(w.ctx, write))
	_, err := w.store.Put(w.ctx, write, content(p.content))
	w.must(err)

	name := p.Name
	if old := w.newest[name]; old != nil {
		old.replaced = time.Now()
		old.mayBeGone = old.mayBeGone || old.Bucket == "plain"
	}
	p.Version = write.Version()
	p.written = time.Now()
	w.newest[name] = p
	w.promises = append(w.promises, p)
	w.log("put", p.Name, "tagged:", p.tagged)
}

// change calls do for the version of p, and reports whether that still existed.
func (w *expiryWorld) change(p *promise, do func(*Version) error) bool {
	if p.Bucket == "plain" && !p.replaced.IsZero() {
		return false
	}
	v, err := w.store.Find(w.ctx, p.Bucket, p.Key, index.VersionID(p.Version))
	if err == nil {
		err = do(v)
	}
	if errors.Is(err, ErrNoKey) || errors.Is(err, ErrNoVersion) || (p.mayBeGone && errors.Is(err, upstream.ErrNotExist)) {
		return false
	}
	w.must(err)
	return true
}

func (w *expiryWorld) retag(p *promise, tagged bool) {
	retag := func(old map[string]string) map[string]string { return tagHeaders(tagged, old) }
	if w.change(p, func(v *Version) error { return w.store.SetHeaders(w.ctx, v, retag) }) {
		p.tagged = tagged
		w.log("retag", p.Name, tagged)
	}
}

// lock sets a retention or, if days is 0, the legal hold.
func (w *expiryWorld) lock(p *promise, days int, held bool) {
	until := p.until
	if days > 0 {
		until, held = time.Now().AddDate(0, 0, days), p.held
	}
	set := func(l *objectlock.Lock) error {
		*l = objectlock.Lock{Mode: objectlock.Compliance, Until: until, Hold: map[bool]objectlock.Hold{true: objectlock.On}[held]}
		return nil
	}
	if w.change(p, func(v *Version) error { return w.store.SetLock(w.ctx, v, set) }) {
		p.until, p.held = until, held
		p.mayBeGone = p.mayBeGone && !p.isLocked()
		w.log("lock", p.Name, until.UTC(), held)
	}
}

// remove tries to delete an old version, or any locked one.
func (w *expiryWorld) remove(p *promise) {
	if p.replaced.IsZero() && !p.isLocked() {
		return
	}
	_, errs := w.store.DeleteMany(w.ctx, []DeleteRequest{{Bucket: p.Bucket, Key: p.Key, ID: p.Version, BypassGovernance: true}})
	w.log("delete", p.Name, errs[0])
	if !p.isLocked() {
		w.must(errs[0])
		p.mayBeGone = true
	}
}

// allowExpiry notes what a run is entitled to remove now. It is more generous than the rules, which wait for midnight.
func (w *expiryWorld) allowExpiry() {
	for _, p := range w.promises {
		isLog := strings.HasPrefix(p.Key, "logs/")
		covered := isLog || (strings.HasPrefix(p.Key, "tagged/") && p.tagged)
		if covered && time.Since(p.written) >= 2*lifecycle.Day {
			p.mayBeHidden = true
			p.mayBeGone = p.mayBeGone || p.Bucket == "plain"
		}

		isOld := (!p.replaced.IsZero() && time.Since(p.replaced) >= lifecycle.Day) || time.Since(p.written) >= 3*lifecycle.Day
		p.mayBeGone = p.mayBeGone || (isLog && isOld && !p.isLocked())
	}
}

func (w *expiryWorld) expire(s *Store) error {
	for _, bucket := range []string{"plain", "locked"} {
		for x := (&Expiry{Bucket: bucket, Now: time.Now()}); !x.Done; {
			if err := s.Expire(w.ctx, x); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *expiryWorld) heal() {
	_, delayed := w.link.heal()
	w.delayed = append(w.delayed, delayed...)
}

func (w *expiryWorld) deliver() {
	w.log("deliver", len(w.delayed))
	for _, do := range w.delayed {
		do()
	}
	w.delayed = nil
}

func (w *expiryWorld) expireWithMishap() {
	m := mishap(w.rand.IntN(int(pauseAll)))
	w.allowExpiry()
	synctest.Wait()
	w.link.plan(m, 1+w.rand.IntN(3), false)
	err := w.expire(w.store)
	synctest.Wait()
	w.heal()
	w.log("expire with mishap", m, err)
	if err != nil && (m == crashAfter || m == crashDelay) {
		w.takeOver()
	}
}

// expireBesideRequest starts a run and a request in either order, and pauses the first at its first change of the target.
func (w *expiryWorld) expireBesideRequest() {
	w.log("expire beside a request")
	w.allowExpiry()
	var err error
	tasks := []func(){w.newRequest(), func() { err = w.expire(w.store) }}
	w.rand.Shuffle(2, func(i, j int) { tasks[i], tasks[j] = tasks[j], tasks[i] })

	synctest.Wait()
	w.link.plan(pauseAll, 1, false)
	done := make(chan struct{}, 2)
	for _, task := range tasks {
		go func() {
			defer func() { done <- struct{}{} }()
			task()
		}()
		synctest.Wait()
	}
	w.heal()
	<-done
	<-done
	w.must(err)
}

// takeOver replaces the gateway, which keeps trying to expire objects by its outdated index.
func (w *expiryWorld) takeOver() {
	old := w.store
	if w.rand.IntN(2) == 0 {
		w.must(old.storeDelta(w.ctx))
	}
	w.log("takeover")
	w.deliver()
	w.open()
	time.Sleep(epochCheckInterval)

	for range 3 {
		w.newRequest()()
	}
	if err := old.Expire(w.ctx, &Expiry{Bucket: "plain", Now: time.Now().AddDate(1, 0, 0)}); !errors.Is(err, ErrEpochEnded) {
		w.must(fmt.Errorf("the predecessor's expiry: %v", err))
	}
	w.must(old.release())
}

func (w *expiryWorld) move() {
	w.log("move")
	w.deliver()
	keys := seal.NewKey().Keys(seal.NewID())
	epoch := func(context.Context) (uint64, uint64, error) { return w.epoch.Load() + 1, w.epoch.Load() + 1, nil }
	dst, err := Open(w.ctx, Config{Backend: w.target, Keys: keys, Dir: filepath.Join(w.dir, "move"), Log: zap.NewNop(), Epoch: epoch})
	w.must(err)
	w.must(w.store.GiveUp(w.ctx))
	w.must(w.store.CopyTo(w.ctx, dst, func(Progress) {}))
	w.must(errors.Join(dst.Close(), w.store.Close()))

	w.epoch.Add(1)
	w.keys = keys
	w.open()
}

func (w *expiryWorld) read(bucket, key, id string) (string, error) {
	v, err := w.store.Find(w.ctx, bucket, key, id)
	if err != nil {
		return "", err
	}
	r, err := w.store.Open(w.ctx, v, 0, v.Object.Size)
	if err != nil {
		return "", err
	}
	defer r.Close()
	data, err := io.ReadAll(r)
	return string(data), err
}

func (w *expiryWorld) check() {
	want := func(p *promise, id string) {
		if got, err := w.read(p.Bucket, p.Key, id); got != p.content {
			w.must(fmt.Errorf("%v (%q) has %q, want %q: %v", p.Name, id, got, p.content, err))
		}
	}
	for _, p := range w.promises {
		if !p.mayBeGone {
			want(p, index.VersionID(p.Version))
		}
		if p.replaced.IsZero() && !p.mayBeHidden {
			want(p, "")
		}
	}
}

func (w *expiryWorld) checkEverythingExpires() {
	w.deliver()
	w.must(w.store.Compare(w.ctx, nil))
	for range 3 {
		w.wait(7 * lifecycle.Day)
		w.allowExpiry()
		w.must(w.expire(w.store))
		w.check()
	}
	for _, p := range w.promises {
		if _, err := w.read(p.Bucket, p.Key, index.VersionID(p.Version)); err == nil && strings.HasPrefix(p.Key, "logs/") && !p.held {
			w.must(fmt.Errorf("%v has not expired", p.Name))
		}
	}
}
