package ledger

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"coffer/test/testfiles"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// softKeys replaces the key file and the HSM. Its keys are in memory, and survive a restart of the ledger.
type softKeys struct {
	mu       sync.Mutex
	accounts map[protocol.AccountID][]Key
	scalars  map[protocol.Element][32]byte
	fail     error // what Evaluate returns

	evaluations int

	evaluating  func() // while a key is used
	destroying  func() // before a key is destroyed
	failDestroy error  // what Destroy returns
}

func newSoftKeys() *softKeys {
	return &softKeys{accounts: make(map[protocol.AccountID][]Key), scalars: make(map[protocol.Element][32]byte)}
}

func (s *softKeys) List(account protocol.AccountID) ([]Key, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.accounts[account]), nil
}

func (s *softKeys) Make(_ context.Context, account protocol.AccountID, number uint64, e protocol.Element) (Key, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	k, public := ppss.GenerateKey()
	s.scalars[public] = k
	key := Key{Number: number, Public: public, Element: e}
	s.accounts[account] = append(s.accounts[account], key)
	return key, nil
}

func (s *softKeys) Evaluate(ctx context.Context, _ protocol.AccountID, k Key, e protocol.Element) (protocol.Element, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.evaluations++
	if s.evaluating != nil {
		s.evaluating()
	}
	if err := ctx.Err(); err != nil {
		return protocol.Element{}, err
	}

	scalar, ok := s.scalars[k.Public]
	if !ok {
		return protocol.Element{}, errors.New("the key is destroyed")
	}
	if s.fail != nil {
		return protocol.Element{}, s.fail
	}
	return ppss.Evaluate(scalar, e)
}

func (s *softKeys) Destroy(account protocol.AccountID, k Key) error {
	if s.destroying != nil {
		s.destroying()
	}
	if s.failDestroy != nil {
		return s.failDestroy
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.scalars, k.Public)
	s.accounts[account] = slices.DeleteFunc(s.accounts[account], func(o Key) bool { return o.Public == k.Public })
	return nil
}

// server is one server's ledger, which a test can restart.
type server struct {
	*Ledger
	t     *testing.T
	dir   string
	keys  *softKeys
	ahead time.Duration // of its clock
}

func newServer(t *testing.T) *server {
	s := &server{t: t, dir: t.TempDir(), keys: newSoftKeys()}
	s.restart()
	return s
}

func (s *server) restart() {
	s.t.Helper()
	if s.Ledger != nil {
		s.Close()
	}
	var err error
	if s.Ledger, err = Open(s.dir, s.keys, func() time.Time { return time.Unix(0, 0).Add(s.ahead) }); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { s.Close() })
}

// register makes a key and stores a record that names it, and a card.
func (s *server) register(o *owner, number uint64) protocol.Element {
	s.t.Helper()
	s.put(o, protocol.NewCardPart(o.key, o.card, 1))
	a, err := s.MakeKey(s.t.Context(), protocol.NewKeyRequest(o.key, [32]byte{}, number, element()))
	if err != nil {
		s.t.Fatal(err)
	}
	s.put(o, o.record(number, a.Public))
	return a.Public
}

func (s *server) put(o *owner, parts ...protocol.AccountPart) {
	s.t.Helper()
	if _, err := s.Put(&protocol.PutBatch{Owner: protocol.Public(o.key), Parts: parts}); err != nil {
		s.t.Fatal(err)
	}
}

func (o *owner) entry(g *protocol.Guess) []*protocol.PutBatch {
	return []*protocol.PutBatch{{Owner: protocol.Public(o.key), Guesses: []protocol.Guess{*g}}}
}

// order applies a guess as the next entry of the log.
func (s *server) order(o *owner, g *protocol.Guess) {
	s.t.Helper()
	if err := s.Apply(o.entry(g)); err != nil {
		s.t.Fatal(err)
	}
}

// guess counts a guess and returns the reason of the refusal, or 0.
func (s *server) guess(o *owner, e protocol.Element) protocol.Reason {
	s.t.Helper()
	b, err := s.account(o.id)
	if err != nil {
		s.t.Fatal(err)
	}
	g := o.guess(b.Numbers.Scope(), e)
	s.order(o, g)
	return s.answer(g)
}

func (s *server) answer(g *protocol.Guess) protocol.Reason {
	s.t.Helper()
	return s.reason(g, s.agreeing(g))
}

func (s *server) cleanUp() {
	s.t.Helper()
	if err := s.CleanUp(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
}

func TestTenGuessesAndNoMore(t *testing.T) {
	s, o := newServer(t), newOwner()
	public := s.register(o, 5)

	var typed []protocol.Element
	for i := range 12 {
		typed = append(typed, element())
		want := protocol.Reason(0)
		if i >= 10 {
			want = protocol.Spent
		}
		if got := s.guess(o, typed[i]); got != want {
			t.Fatalf("guess %d: %v, want %v", i+1, got, want)
		}
		if got := s.guess(o, typed[i]); got != want {
			t.Fatalf("guess %d, repeated: %v, want %v", i+1, got, want)
		}
		s.restart() // as after kill -9: nothing is lost and nothing is counted twice
	}

	tenth := o.guess(protocol.GuessScope{5, 1, 0}, typed[9])
	before, err := s.Answer(t.Context(), tenth, s.agreeing(tenth))
	if err != nil {
		t.Fatal(err)
	}
	s.cleanUp()
	if _, ok := s.keys.scalars[public]; ok {
		t.Error("the key survives ten guesses")
	}

	s.restart()
	after, err := s.Answer(t.Context(), tenth, s.agreeing(tenth))
	if err != nil || *after != *before {
		t.Errorf("the answer to the tenth guess was not written down: %v", err)
	}

	s.put(o, o.part(protocol.KindReset, 1, nil))
	if got := s.guess(o, typed[9]); got != protocol.NoKey {
		t.Errorf("a new reset after the key was destroyed: %v", got)
	}
	s.register(o, 6)
	if got := s.guess(o, typed[9]); got != 0 {
		t.Errorf("a new record: %v", got)
	}
}

func TestKeySurvivesUntilAnswersAreWritten(t *testing.T) {
	s, o := newServer(t), newOwner()
	public := s.register(o, 5)
	for range 10 {
		s.guess(o, element())
	}
	s.keys.fail = errors.New("the HSM is unplugged")
	if err := s.CleanUp(t.Context()); !errors.Is(err, s.keys.fail) {
		t.Fatal(err)
	}
	s.keys.fail = nil
	if _, ok := s.keys.scalars[public]; !ok {
		t.Fatal("the key was destroyed before the answers were written")
	}
	s.restart()
	s.cleanUp()
	if _, ok := s.keys.scalars[public]; ok {
		t.Error("the key survives ten guesses after a restart")
	}
}

// A restart skips the clean-up that the file marks as done, which must not include one that has failed.
func TestFailedCleanUpIsRepeatedAfterRestart(t *testing.T) {
	s, o := newServer(t), newOwner()
	old := s.register(o, 5)
	s.cleanUp()
	s.register(o, 6)
	s.keys.failDestroy = errors.New("the HSM refuses")
	if err := s.CleanUp(t.Context()); !errors.Is(err, s.keys.failDestroy) {
		t.Fatal(err)
	}
	s.put(o, o.part(protocol.KindReset, 1, nil))

	s.keys.failDestroy = nil
	s.restart()
	s.cleanUp()
	if _, kept := s.keys.scalars[old]; kept {
		t.Error("the key of an old password survives")
	}
}

// Nobody without the card can use up a try, and nobody but the owner can have keys made, which evicts older ones.
func TestForgedRequestsChangeNothing(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	request := protocol.NewKeyRequest(o.key, [32]byte{}, 6, element())
	request.Element = element()
	if _, err := s.MakeKey(t.Context(), request); err == nil {
		t.Error("a forged request gets a key")
	}

	g := o.guess(protocol.GuessScope{5, 1, 0}, element())
	if _, err := s.Put(o.entry(g)[0]); err == nil {
		t.Error("a batch of guesses is accepted without the owner's signature")
	}
	s.order(newOwner(), g)
	if len(must(s.List(o.id)).Guesses) > 0 {
		t.Error("the owner of another account can add guesses")
	}
	s.order(o, g)
	g.Element = element() // the signature is in the cache now
	if s.Accepts(g) {
		t.Error("one signature is valid for two guesses")
	}
	if s.Accepts(o.guess(protocol.GuessScope{4, 1, 0}, element())) {
		t.Error("a guess for an outdated record costs a try")
	}
}

func TestOneAccountDoesNotHoldUpOthers(t *testing.T) {
	s := newServer(t)
	broken := newOwner()
	o := newOwner()
	delete(s.keys.scalars, s.register(broken, 5)) // the HSM cannot use the key any more
	for range 10 {
		s.order(broken, broken.guess(protocol.GuessScope{5, 1, 0}, element()))
	}
	old := s.register(o, 5)
	s.register(o, 6)
	if err := s.CleanUp(t.Context()); err == nil {
		t.Error("CleanUp does not report the broken key")
	}
	if _, kept := s.keys.scalars[old]; kept {
		t.Error("the key of an old password survives")
	}
}

func TestNumberOfKeysIsLimited(t *testing.T) {
	s, o := newServer(t), newOwner()
	current := s.register(o, 5)
	var last protocol.Element
	for i := range uint64(2 * maxKeys) {
		s.ahead += time.Hour
		a, err := s.MakeKey(t.Context(), protocol.NewKeyRequest(o.key, [32]byte{}, 6+i, element()))
		if err != nil {
			t.Fatal(err)
		}
		last = a.Public
	}
	if n := len(s.keys.scalars); n > maxKeys {
		t.Errorf("the account has %d keys", n)
	}
	for name, public := range map[string]protocol.Element{"current": current, "last": last} {
		if _, kept := s.keys.scalars[public]; !kept {
			t.Errorf("the %s key is gone", name)
		}
	}
}

// TestRequestsForOneAccount sends many requests for one account while its keys are in use. Most of them must not wait,
// because they would occupy the server.
func TestRequestsForOneAccount(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	q := protocol.NewKeyRequest(o.key, [32]byte{}, 6, element())
	answers := make(chan error)
	s.keys.mu.Lock()
	for range 20 {
		go func() {
			_, err := s.MakeKey(t.Context(), q)
			answers <- err
		}()
	}
	var r *protocol.Refusal
	for range 19 - maxWaiting {
		if err := <-answers; !errors.As(err, &r) || r.Reason != protocol.Busy {
			t.Errorf("while others wait: %v", err)
		}
	}
	s.keys.mu.Unlock()
	for range maxWaiting + 1 {
		if err := <-answers; err != nil {
			t.Error(err)
		}
	}
	if len(s.keyLocks.accounts) > 0 {
		t.Errorf("%d locks remain", len(s.keyLocks.accounts))
	}
}

func TestNewRecordDestroysOlderKeys(t *testing.T) {
	s, o := newServer(t), newOwner()
	first := s.register(o, 5)
	request := func(number uint64, e protocol.Element) protocol.Element {
		t.Helper()
		a, err := s.MakeKey(t.Context(), protocol.NewKeyRequest(o.key, [32]byte{}, number, e))
		if err != nil {
			t.Fatal(err)
		}
		return a.Public
	}

	e := element()
	abandoned := request(7, element())
	second := request(7, e)
	later := request(9, element())
	if request(7, e) != second {
		t.Error("a repeated key request makes another key")
	}

	s.put(o, o.record(7, second))
	s.restart()
	s.cleanUp()
	for name, c := range map[string]struct {
		public protocol.Element
		kept   bool
	}{"first": {first, false}, "abandoned": {abandoned, false}, "second": {second, true}, "later": {later, true}} {
		if _, kept := s.keys.scalars[c.public]; kept != c.kept {
			t.Errorf("the %s key: kept is %v, want %v", name, kept, c.kept)
		}
	}

	var r *protocol.Refusal
	if _, err := s.MakeKey(t.Context(), protocol.NewKeyRequest(o.key, [32]byte{}, 7, element())); !errors.As(err, &r) || r.Reason != protocol.Stale {
		t.Errorf("a key for a record that exists: %v", err)
	}
	stranger := newOwner()
	if _, err := s.MakeKey(t.Context(), protocol.NewKeyRequest(stranger.key, [32]byte{}, 7, element())); !errors.As(err, &r) || r.Reason != protocol.Unknown {
		t.Errorf("a key for an account that was never admitted: %v", err)
	}
}

func TestRead(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	note := o.part(protocol.KindMetadata, 3, make([]byte, protocol.MetadataSize))
	s.put(o, note, o.part(protocol.KindReset, 1, nil))
	s.restart()
	c, err := s.Read(t.Context(), &protocol.ReadRequest{Card: protocol.Public(o.card)})
	if err != nil || c.Owner != protocol.Public(o.key) || len(c.Parts) != 4 || !c.State.HasKey || c.State.Numbers != (protocol.Numbers{5, 1, 1, 3}) {
		t.Fatalf("%+v, %v", c, err)
	}
	for _, p := range c.Parts {
		if !p.Verify(c.Owner) {
			t.Errorf("part %d has changed", p.Kind)
		}
	}
	attacker := newOwner() // stores the stolen card in their own account, so that people find this account instead
	attacker.card = o.card
	s.register(attacker, 6)
	if c, err := s.Read(t.Context(), &protocol.ReadRequest{Card: protocol.Public(o.card)}); err != nil || c.Owner != protocol.Public(o.key) {
		t.Errorf("an attacker with the card hides the owner's account: %v", err)
	}

	s.put(o, protocol.NewCardPart(o.key, newOwner().card, 2))
	if _, err := s.Read(t.Context(), &protocol.ReadRequest{Card: protocol.Public(o.card)}); err == nil {
		t.Error("a replaced card still finds the account")
	}
}

func TestInterruptedWrite(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	s.guess(o, element())
	path := filepath.Join(s.dir, "ledger")
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	s.guess(o, element())
	s.Close()
	longer, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	for _, size := range []int{len(whole) + 1, len(whole) + headerSize, len(longer) - 1} {
		if err := os.WriteFile(path, longer[:size], 0o600); err != nil {
			t.Fatal(err)
		}
		s.restart()
		if b, err := s.account(o.id); err != nil || len(b.Guesses) != 1 {
			t.Errorf("cut at %d of %d: %d guesses, %v", size, len(longer), len(b.Guesses), err)
		}
	}

	s.Close()
	for entry, at := range map[string]int{"the first entry": 100, "a counted guess": len(whole) - 1} {
		damaged := slices.Clone(longer)
		damaged[at] ^= 1
		if err := os.WriteFile(path, damaged, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(s.dir, s.keys, time.Now); err == nil || !strings.Contains(err.Error(), "damaged") {
			t.Errorf("the ledger opens with damage in %s: %v", entry, err)
		}
	}
}

func TestFailedWriteStopsTheServer(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	s.file.handle.Close() // stands for a disk that fails
	g := o.guess(protocol.GuessScope{5, 1, 0}, element())
	if err := s.Apply(o.entry(g)); !errors.Is(err, ErrStopped) {
		t.Errorf("Apply: %v", err)
	}
	if _, err := s.Answer(t.Context(), g, s.agreeing(g)); !errors.Is(err, ErrStopped) {
		t.Errorf("a guess that is not on the disk is answered: %v", err)
	}
	s.Ledger = nil
	s.restart()
	if got := s.answer(g); got != protocol.Unavailable {
		t.Errorf("after a restart: %v", got)
	}
}

// TestDailyQuota lets an owner clear their guesses all the time.
func TestDailyQuota(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	puts := func(from, to uint64) error {
		for n := from; n <= to; n++ {
			if _, err := s.Put(&protocol.PutBatch{Owner: protocol.Public(o.key), Parts: []protocol.AccountPart{o.part(protocol.KindReset, n, nil)}}); err != nil {
				return err
			}
		}
		return nil
	}

	if err := puts(1, maxChanges-2); err != nil { // register has made a record and a card
		t.Fatal(err)
	}
	var r *protocol.Refusal
	if err := puts(maxChanges, maxChanges); !errors.As(err, &r) || r.Reason != protocol.Busy {
		t.Errorf("change %d of a day: %v", maxChanges+1, err)
	}

	for n := 2; n <= maxNewKeys+1; n++ {
		_, err := s.MakeKey(t.Context(), protocol.NewKeyRequest(o.key, [32]byte{}, 6, element()))
		if refused := errors.Is(err, errDailyLimit); refused != (n > maxNewKeys) {
			t.Fatalf("key %d of a day: %v", n, err)
		}
	}

	size := s.file.size
	s.Apply([]*protocol.PutBatch{{Owner: protocol.Public(o.key), Parts: []protocol.AccountPart{o.part(protocol.KindReset, maxChanges, nil)}}})
	if s.file.size > size {
		t.Error("a hostile server can fill the ledger through the log")
	}

	s.ahead += 24 * time.Hour
	if err := puts(maxChanges, maxChanges); err != nil {
		t.Errorf("on the next day: %v", err)
	}
}

// After ten guesses, the owner's new record arrives before their new card. The server keeps the new key, and answers none
// of the old guesses with it.
func TestRecordBeforeCard(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	e := element()
	for range 9 {
		s.guess(o, element())
	}
	s.guess(o, e)
	s.cleanUp()
	s.register(o, 6)
	s.cleanUp()
	if old, again := s.answer(o.guess(protocol.GuessScope{5, 1, 0}, e)), s.guess(o, e); old != protocol.Stale || again != protocol.Spent {
		t.Errorf("a guess after the new record: %v, %v", old, again)
	}
	s.put(o, protocol.NewCardPart(o.key, o.card, 2))
	if got := s.guess(o, e); got != 0 {
		t.Errorf("with the new card: %v", got)
	}
}

// An attacker repeats a counted guess. The answer needs neither the HSM nor the lock of the account, so the owner need
// not wait.
func TestRepeatedGuess(t *testing.T) {
	s := newServer(t)
	o := newOwner()
	e := element()
	s.register(o, 5)
	s.guess(o, e)
	s.keys.fail = errors.New("the HSM is busy")
	defer must(s.keyLocks.lock(o.id, 0))()
	if got := s.guess(o, e); got != 0 {
		t.Error(got)
	}
}

// The server has a file with a key, but its HSM is another one.
func TestKeyOfAnotherHSM(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	s.keys.fail = ErrKeyLost
	s.restart()
	if state, got := must(s.State(t.Context(), o.id)), s.guess(o, element()); state.HasKey || got != protocol.NoKey {
		t.Errorf("%+v, %v", state, got)
	}
}

// The owner of an account hides an entry of the ledger in their record, and a power cut interrupts the write. The server
// starts.
func TestHiddenEntry(t *testing.T) {
	s, o := newServer(t), newOwner()
	part := o.record(6, s.register(o, 5))
	r, f := must(part.Record()), &entryFile{size: s.file.size + 1}
	f.append([]byte{0})
	copy(r.Envelope, f.pending)
	s.put(o, o.part(protocol.KindRecord, 6, protocol.Encode(r)))
	if err := os.Truncate(filepath.Join(s.dir, "ledger"), s.file.size-1); err != nil {
		t.Fatal(err)
	}
	s.restart()
}

// TestOwnerClearsGuessesWhileKeyIsDestroyed clears ten guesses while the server destroys its key because of them. The
// server must not report that it still has the key. Otherwise, the owner would not renew the record, and the password
// would stop working.
func TestOwnerClearsGuessesWhileKeyIsDestroyed(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	for range protocol.GuessBudget {
		s.guess(o, element())
	}

	// The ledger must work meanwhile, because an HSM may take long.
	s.keys.destroying = func() {
		if !s.mu.TryLock() {
			t.Fatal("the ledger is locked while the HSM destroys a key")
		}
		s.mu.Unlock()

		s.put(o, o.part(protocol.KindReset, 1, nil))
		if must(s.State(t.Context(), o.id)).HasKey {
			t.Error("the server tells the owner that it has the key")
		}
	}
	s.cleanUp()
	if must(s.State(t.Context(), o.id)).HasKey || len(s.keys.scalars) > 0 {
		t.Error("the key survives")
	}
}

// PROTOCOL.md names all files of the ledger, and all others that use or destroy keys.
func TestAuditorFindsAllFiles(t *testing.T) {
	text, err := os.ReadFile("../../PROTOCOL.md")
	if err != nil {
		t.Fatal(err)
	}
	_, listed, _ := strings.Cut(string(text), "To check the limit in the code")
	listed, _, _ = strings.Cut(listed, "\n\n")
	sources := append(must(filepath.Glob("../../*/*.go")), must(filepath.Glob("../../internal/*/*.go"))...)
	for _, path := range sources {
		source, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		switch name := strings.TrimPrefix(path, "../../"); {
		case strings.HasSuffix(name, "_test.go"):
		case strings.Contains(listed, "("+name+")"):
		case strings.HasPrefix(name, "internal/ledger/"), regexp.MustCompile(`(?i)(keys|token)\.(Evaluate|Destroy|NewKey|Make)\(`).Match(source):
			t.Errorf("%s uses keys, and PROTOCOL.md does not list it", name)
		}
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// The tenth guess was right, and its reset arrives while the answers are being saved.
func TestResetDuringCleanUpKeepsKey(t *testing.T) {
	s, o := newServer(t), newOwner()
	public := s.register(o, 5)
	if err := s.Merge(o.id, o.guesses(protocol.GuessScope{5, 1, 0}, protocol.GuessBudget)); err != nil {
		t.Fatal(err)
	}

	s.keys.evaluating = sync.OnceFunc(func() { s.put(o, o.part(protocol.KindReset, 1, nil)) })
	s.cleanUp()
	if _, kept := s.keys.scalars[public]; !kept {
		t.Error("the key is destroyed, although the account has ten tries again")
	}
}

// Run destroys an obsolete key without being asked, and tries again if the HSM refuses.
func TestRunDestroysKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, o := newServer(t), newOwner()
		s.register(o, 5)
		s.keys.failDestroy = errors.New("the HSM refuses")
		go s.Run(t.Context(), func(error) { s.keys.failDestroy = nil })
		synctest.Wait()

		s.put(o, o.part(protocol.KindRecord, 6, nil))
		time.Sleep(time.Minute)
		if keys := must(s.keys.List(o.id)); len(keys) > 0 {
			t.Error("the key survives the deletion of the account")
		}
	})
}

// A key that the HSM cannot use now may work again later, so it must not outlast ten guesses.
func TestLostKeyIsDestroyedAfterTenGuesses(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	testfiles.Must(t, s.Merge(o.id, o.guesses(protocol.GuessScope{5, 1, 0}, protocol.GuessBudget)))
	s.keys.fail = ErrKeyLost
	s.cleanUp()
	if len(s.keys.scalars) > 0 {
		t.Error("the key survives")
	}
}

// Guesses for other records count, but the key never evaluates them, because its answers stay on the disk.
func TestOnlyGuessesAtKeyAreSaved(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	guesses := append(o.guesses(protocol.GuessScope{4, 1, 0}, 9), *o.guess(protocol.GuessScope{5, 1, 0}, element()))
	testfiles.Must(t, s.Merge(o.id, guesses))
	s.keys.evaluations = 0
	s.cleanUp()
	if s.keys.evaluations != 1 || len(s.keys.scalars) > 0 {
		t.Errorf("%d evaluations, and %d keys are left", s.keys.evaluations, len(s.keys.scalars))
	}
}

// A record cannot extend the life of a key that was made for another record.
func TestKeyServesOneRecord(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.put(o, o.record(6, s.register(o, 5)))
	if got := s.guess(o, element()); got != protocol.NoKey {
		t.Errorf("reason %d", got)
	}
}

// A record that was built from another key's evaluation could never be opened, so neither the cache nor a repeated
// request may mix up keys.
func TestEvaluationBelongsToKey(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	e := element()
	s.guess(o, e)

	// The last request repeats the first, whose key has been evicted by then.
	var key *protocol.KeyResponse
	for _, number := range []uint64{6, 7, 8, 9, 6} {
		key = must(s.MakeKey(t.Context(), protocol.NewKeyRequest(o.key, [32]byte{}, number, e)))
		if key.Evaluated != must(ppss.Evaluate(s.keys.scalars[key.Public], e)) {
			t.Errorf("the key request for record %d gets the evaluation of another key", number)
		}
	}

	s.put(o, o.record(6, key.Public))
	g := o.guess(protocol.GuessScope{6, 1, 0}, e)
	s.order(o, g)
	if must(s.Answer(t.Context(), g, s.agreeing(g))).Evaluated != key.Evaluated {
		t.Error("a guess gets the evaluation of another key")
	}
}

// If a restart skipped an entry that it rejects, the server could forget a counted guess.
func TestRejectedEntryPreventsStart(t *testing.T) {
	o := newOwner()
	for what, e := range map[string]*entry{
		"a guess for an unknown reset": {Guess: o.guess(protocol.GuessScope{5, 1, 1}, element())},
		"answers without guesses":      {Answers: &savedAnswers{Account: o.id, Evaluated: make([]protocol.Element, 1)}},
	} {
		s := newServer(t)
		s.register(o, 5)
		s.file.append(protocol.Encode(e))
		testfiles.Must(t, s.file.sync())
		if _, err := Open(s.dir, s.keys, time.Now); err == nil {
			t.Errorf("the ledger opens with %s", what)
		}
	}
}

// Operators decide from the placements whether a server can go, so each account counts once, with its current record.
func TestPlacementsFollowRecords(t *testing.T) {
	s := newServer(t)
	moved, deleted, other := newOwner(), newOwner(), newOwner()
	for _, o := range []*owner{moved, deleted, other} {
		s.put(o, o.record(5, element()))
	}
	s.put(moved, moved.record(6, element(), element(), element()))
	s.put(deleted, deleted.part(protocol.KindRecord, 6, nil))
	s.restart()

	byThreshold := make(map[int]uint64)
	s.Placements(func(p Placement, records uint64) { byThreshold[p.Threshold] += records })
	if !maps.Equal(byThreshold, map[int]uint64{1: 1, 2: 1}) {
		t.Errorf("the records by threshold are %v", byThreshold)
	}
	if got := s.PlacedOn(protocol.ServerID{2}); !slices.Equal(got, []protocol.AccountID{moved.id}) {
		t.Errorf("the third server has shares of %v", got)
	}
}
