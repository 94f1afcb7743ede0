package ledger

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"coffer/vault/protocol"
)

// Keys stores a server's per-account keys. Only a [Ledger] may use it.
type Keys interface {
	// List returns the server's keys for an account.
	List(account protocol.AccountID) ([]Key, error)
	// Make generates a key for the account's record with the given number, and stores it durably together with the
	// element from the key request.
	Make(ctx context.Context, account protocol.AccountID, number uint64, element protocol.Element) (Key, error)
	// Evaluate multiplies an element by a key from List, which the ledger will not destroy during the call. It
	// returns [ErrKeyLost] if the key is permanently unusable.
	Evaluate(ctx context.Context, account protocol.AccountID, key Key, element protocol.Element) (protocol.Element, error)
	// Destroy erases a key from the HSM and from the disk, durably.
	Destroy(account protocol.AccountID, key Key) error
}

// ErrKeyLost means that the HSM cannot use a key any more.
var ErrKeyLost = errors.New("the key is lost")

// Key is a server's OPRF key for one record.
type Key struct {
	_       struct{}         `cbor:",toarray"`
	Number  uint64           // number of the record that the key was made for
	Public  protocol.Element // public key; the record contains it
	Element protocol.Element // the element in the key request
	Blob    []byte           // the private key, or its name in the HSM; useless without the HSM
}

// Ledger validates commands and counts guesses. Its responses depend only on entries that have been synced to disk.
// After a failed write, every method returns the same error, and the process must restart and reopen the ledger. A
// Ledger is safe for concurrent use.
type Ledger struct {
	rules    Rules
	keys     Keys
	keyLocks keyLocks         // to use the keys of an account
	wake     chan struct{}    // tells Run that keys may have to be destroyed
	now      func() time.Time // only for the limits of changes and of key tests
	cache    evaluationCache
	observer func(Event) // see Observe

	keyTests *rate.Limiter // of hasKey and lost keys, because hardware evaluates only a few elements a second
	lostKeys sync.Map      // the [keyID] of each key that the HSM cannot use, or is destroying

	mu           sync.RWMutex // held during a write, so that no reader sees its effect before it is synced
	file         *entryFile
	accounts     map[protocol.AccountID]*storedAccount
	cards        map[uint64]int64 // offset of each card part in the file, by hash of the card's key
	seed         maphash.Seed
	cleanupQueue []cleanupTask // changes that CleanUp has not handled, in the order of the file
	events       []Event       // of the entries that have not been synced

	placements map[placementHandle]uint64 // how many records have each placement
}

// keyID identifies the key for one record of an account.
type keyID struct {
	account protocol.AccountID
	record  uint64
}

// storedAccount is an account with the offsets of its entries in the file.
type storedAccount struct {
	Account
	quota
	partOffsets   [protocol.NumKinds]int64
	answersOffset int64 // offset of the answers to ten guesses, written before the key is destroyed; 0: none

	placement placementHandle
}

// cleanupTask is an accepted command after which keys may have to be destroyed.
type cleanupTask struct {
	at      int64
	account protocol.AccountID
}

// Open opens or creates the ledger in dir. It fails if the file has any damage other than a torn final write.
func Open(dir string, keys Keys, now func() time.Time) (*Ledger, error) {
	l := &Ledger{
		rules:    DefaultRules,
		keys:     keys,
		keyLocks: keyLocks{accounts: make(map[protocol.AccountID]*keyLock)},
		wake:     make(chan struct{}, 1),
		now:      now,
		observer: func(Event) {},
		keyTests: rate.NewLimiter(rate.Every(10*time.Second), 30),
		accounts: make(map[protocol.AccountID]*storedAccount),
		cards:    make(map[uint64]int64),
		seed:     maphash.MakeSeed(),

		placements: make(map[placementHandle]uint64),
	}
	l.rules.Verify = new(signatureCache).verify

	file, err := openFile(filepath.Join(dir, "ledger"), l.replay)
	if err != nil {
		return nil, fmt.Errorf("opening the ledger: %w", err)
	}
	l.file = file

	l.wakeUp()
	return l, nil
}

// Close closes the file.
func (l *Ledger) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.file.close()
}

// entry is the payload of an entry in the file: exactly one field is set.
type entry struct {
	_       struct{} `cbor:",toarray"`
	Put     *protocol.Put
	Guess   *protocol.Guess
	Answers *savedAnswers
}

// savedAnswers holds the evaluations of all ten guesses, which outlive the key.
type savedAnswers struct {
	_         struct{} `cbor:",toarray"`
	Account   protocol.AccountID
	Evaluated []protocol.Element // in the order of the guesses; zero for guesses at other records
}

// replay restores the state from one entry of the file, when the ledger is opened.
func (l *Ledger) replay(offset int64, h header, payload []byte) error {
	// The checksum matched, so an entry that does not decode must be in a newer format.
	var e entry
	if protocol.DecodeStored(payload, &e) != nil {
		return &protocol.NewerFileError{Path: "this entry"}
	}

	// The header says up to which offset the clean-up had finished when this entry was written.
	for len(l.cleanupQueue) > 0 && l.cleanupQueue[0].at < h.cleaned {
		l.cleanupQueue = l.cleanupQueue[1:]
	}

	// Signatures were verified before the entry was written.
	rules := l.rules
	rules.Verify = func(any, protocol.PublicKey) bool { return true }
	if !l.apply(rules, offset, &e) {
		return errors.New("a previously accepted entry is now rejected")
	}
	return nil
}

// apply applies e, the entry at the given file offset, to the in-memory state. It returns false if the rules reject
// e.
func (l *Ledger) apply(rules Rules, offset int64, e *entry) bool {
	if e.Answers != nil {
		return l.applyAnswers(offset, e.Answers)
	}

	id, command := e.command()
	stored := l.accounts[id]
	if stored == nil {
		stored = new(storedAccount)
	}
	next, accepted := rules.Judge(id, stored.Account, command)
	if !accepted {
		return false
	}

	// Parts stay on disk, and only their offsets are kept in memory.
	if e.Put != nil {
		kind := e.Put.Part.Kind
		if kind == protocol.KindCard {
			l.replaceCard(stored.Card, stored.partOffsets[kind], next.Card, offset)
		}
		if kind == protocol.KindRecord {
			l.setPlacement(stored, &e.Put.Part)
		}
		stored.partOffsets[kind] = offset
	}

	// Written answers are valid only for one record, card and reset.
	if next.Numbers.Scope() != stored.Numbers.Scope() {
		stored.answersOffset = 0
	}

	// A new record makes older keys obsolete, and the final guess does the same to the current key.
	hasNewRecord := next.Numbers[protocol.KindRecord] != stored.Numbers[protocol.KindRecord]
	if hasNewRecord || rules.Spent(next) {
		l.cleanupQueue = append(l.cleanupQueue, cleanupTask{offset, id})
	}

	stored.Account = next
	l.accounts[id] = stored
	return true
}

// command returns the account update or guess stored in e, along with the ID of the account that it applies to. The
// command is nil if e holds neither.
func (e *entry) command() (id protocol.AccountID, command any) {
	switch {
	case e.Put != nil:
		return e.Put.Owner.AccountID(), e.Put
	case e.Guess != nil:
		return e.Guess.Account, e.Guess
	}
	return id, nil
}

// applyAnswers remembers where the ledger file stores the precomputed responses to an account's password guesses. It
// returns false if the account is unknown or the number of responses is wrong.
func (l *Ledger) applyAnswers(offset int64, written *savedAnswers) bool {
	stored := l.accounts[written.Account]
	if stored == nil || len(written.Evaluated) != len(stored.Guesses) {
		return false
	}
	stored.answersOffset = offset
	return true
}

// Put stores the account updates and guesses in a client's request, skipping any that [Rules.Judge] rejects, and
// reports whether it stored anything. A request that would exceed the account's daily limit of changes is refused
// entirely. The caller must check that the owner is allowed to have an account.
func (l *Ledger) Put(p *protocol.PutBatch) (changed bool, err error) {
	if !p.Verify() {
		return false, &protocol.Refusal{Reason: protocol.Malformed}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	stored := l.accounts[p.Owner.AccountID()]
	if stored != nil && len(p.Parts) > stored.changesLeft(l.now()) {
		return false, errDailyLimit
	}

	before := l.file.next()
	if err := l.judgeAll(p); err != nil {
		return false, err
	}
	changed = l.file.next() > before
	return changed, l.sync()
}

// Apply applies entries from the Raft log or from other servers, in order. It is idempotent.
func (l *Ledger) Apply(entries []*protocol.PutBatch) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range entries {
		if err := l.judgeAll(p); err != nil {
			return err
		}
	}
	return l.sync()
}

// judgeAll validates and applies a request's account updates and then its password guesses. It ignores any beyond what
// an account can hold, so that an oversized request cannot keep the ledger locked for long.
func (l *Ledger) judgeAll(p *protocol.PutBatch) error {
	id := p.Owner.AccountID()
	for _, part := range p.Parts[:min(len(p.Parts), protocol.NumKinds)] {
		// The quota applies here, too, because a hostile server writes to the log directly.
		if stored := l.accounts[id]; stored != nil && stored.changesLeft(l.now()) == 0 {
			break
		}
		if err := l.applyAndAppend(&entry{Put: &protocol.Put{Owner: p.Owner, Part: part}}); err != nil {
			return err
		}
	}
	return l.judgeGuesses(id, p.Guesses)
}

// judgeGuesses validates and applies the first ten guesses, skipping any for other accounts.
func (l *Ledger) judgeGuesses(id protocol.AccountID, guesses []protocol.Guess) error {
	for _, g := range guesses[:min(len(guesses), protocol.GuessBudget)] {
		if g.Account != id {
			continue
		}
		if err := l.applyAndAppend(&entry{Guess: &g}); err != nil {
			return err
		}
	}
	return nil
}

// applyAndAppend applies an entry and, if it is accepted, appends it to the file. Rejection is not an error.
func (l *Ledger) applyAndAppend(e *entry) error {
	if l.file.err != nil {
		return l.file.err
	}

	id, _ := e.command()
	before := l.accountOrZero(id)
	if !l.apply(l.rules, l.file.next(), e) {
		return nil
	}
	l.events = append(l.events, l.rules.eventsOf(e, before, l.accountOrZero(id))...)

	if e.Put != nil {
		l.accounts[e.Put.Owner.AccountID()].takeChange(l.now())
	}
	l.file.append(protocol.Encode(e))
	return nil
}

// accountOrZero returns a copy of an account, which is zero if there is none. The caller must hold l.mu.
func (l *Ledger) accountOrZero(id protocol.AccountID) Account {
	if stored := l.accounts[id]; stored != nil {
		return stored.Account
	}
	return Account{}
}

// sync writes the appended entries to the disk and reports their events. It wakes [Ledger.Run] if keys may have to be
// destroyed.
func (l *Ledger) sync() error {
	if len(l.cleanupQueue) > 0 {
		l.wakeUp()
	}
	if err := l.file.sync(); err != nil {
		return err
	}

	for _, event := range l.events {
		l.observer(event)
	}
	l.events = nil
	return nil
}

// Accepts reports whether [Ledger.Count] would count a guess now.
func (l *Ledger) Accepts(g *protocol.Guess) bool {
	account, err := l.account(g.Account)
	if err != nil {
		return false
	}

	// An outdated guess by the owner must not cost a try.
	if !account.isCurrent(*g) {
		return false
	}
	_, accepted := l.rules.Judge(g.Account, account, g)
	return accepted
}

// Count durably counts a guess, unless it is outdated or [Rules.Judge] rejects it. Neither is an error.
func (l *Ledger) Count(g *protocol.Guess) error {
	if !l.Accepts(g) {
		return nil
	}
	return l.Merge(g.Account, []protocol.Guess{*g})
}

// Merge durably counts the guesses in another server's list, skipping any that [Rules.Judge] rejects.
func (l *Ledger) Merge(id protocol.AccountID, guesses []protocol.Guess) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.judgeGuesses(id, guesses); err != nil {
		return err
	}
	return l.sync()
}

// Peers reaches the members of the vault, including this server.
type Peers interface {
	// Members returns the number of friends, and the servers that they have chosen.
	Members() (friends int, servers []protocol.ServerID)
	// Forward asks servers to count a guess and to report their lists. It returns the reports once they are enough, or
	// no more will come. Each report must answer a request that was sent during this call.
	Forward(ctx context.Context, servers []protocol.ServerID, g *protocol.Guess, enough func([]Report) bool) []Report
}

// Answer returns this server's OPRF evaluation of a password guess. It refuses a guess that the ledger has not counted,
// or that [Rules.Releases] withholds. Asking again for the same guess does not use up another try.
func (l *Ledger) Answer(ctx context.Context, g *protocol.Guess, peers Peers) (*protocol.Evaluation, error) {
	if err := l.checkQuorum(ctx, g, peers); err != nil {
		return nil, err
	}
	if cached, ok := l.cache.get(evaluationKey{g.Account, g.Scope[protocol.KindRecord], g.Element}); ok {
		return &protocol.Evaluation{Evaluated: cached}, nil
	}

	unlock, err := l.keyLocks.lock(g.Account, maxWaiting)
	if err != nil {
		return nil, err
	}
	defer unlock()

	evaluated, err := l.evaluateGuess(ctx, g)
	if errors.Is(err, ErrKeyLost) {
		return nil, &protocol.Refusal{Reason: protocol.NoKey}
	}
	if err != nil {
		return nil, err
	}
	return &protocol.Evaluation{Evaluated: evaluated}, nil
}

// checkQuorum takes the two readings for [Rules.Releases], and returns a [protocol.Refusal] unless it releases g.
func (l *Ledger) checkQuorum(ctx context.Context, g *protocol.Guess, peers Peers) error {
	account, err := l.account(g.Account)
	if err != nil {
		return err
	}
	if err := l.checkCounted(account, g); err != nil {
		return err
	}

	// Get the members only now that the guess is counted. If a renewal has stored newer ones, either they apply to this
	// guess, or the renewal finds the guess in this ledger.
	q := Quorum{Record: l.Placement(g.Account)}
	q.Friends, q.Members = peers.Members()

	first := peers.Forward(ctx, q.Members, g, func(reports []Report) bool { return q.hasCounted(g, reports) })
	var second []Report
	if q.hasCounted(g, first) {
		second = peers.Forward(ctx, q.Members, g, func(reports []Report) bool { return q.hasListed(g, reports) })
	}

	// The account may have changed meanwhile. If its record has not, then neither has the placement in q.
	if account, err = l.account(g.Account); err != nil {
		return err
	}
	switch {
	case l.rules.Releases(account, g, q, first, second):
		return nil
	case !account.isCurrent(*g):
		return &protocol.Refusal{Reason: protocol.Stale}
	case l.rules.exceeded(g.Account, account, slices.Concat(first, second)):
		return &protocol.Refusal{Reason: protocol.Spent}
	default:
		return &protocol.Refusal{Reason: protocol.Unavailable}
	}
}

// evaluateGuess returns the answer to a counted guess. The caller holds the key lock of the account.
func (l *Ledger) evaluateGuess(ctx context.Context, g *protocol.Guess) (none protocol.Element, _ error) {
	// The account may have changed while the caller waited for the lock.
	v, err := l.view(g.Account)
	if err != nil {
		return none, err
	}
	if err := l.checkCounted(v.Account, g); err != nil {
		return none, err
	}

	// After ten guesses, the key may be destroyed, but the ledger has its answers.
	if v.answers != nil {
		return v.answers[v.guessIndex(g)], nil
	}

	// Rate-limit lost keys: they have no cached answer, so every retry would reach the HSM.
	if l.isLost(g.Account, v) && !l.keyTests.AllowN(l.now(), 1) {
		return none, ErrKeyLost
	}

	key, err := l.currentKey(g.Account, v)
	if err != nil {
		return none, err
	}
	return l.evaluate(ctx, g.Account, key, g.Element)
}

// checkCounted verifies that the password guess g is for the account's current record and has been counted against
// the guess limit. Otherwise it returns a [protocol.Refusal] with the reason.
func (l *Ledger) checkCounted(account Account, g *protocol.Guess) error {
	switch {
	case !account.isCurrent(*g):
		return &protocol.Refusal{Reason: protocol.Stale}
	case account.isCounted(g):
		return nil
	case l.rules.Spent(account):
		return &protocol.Refusal{Reason: protocol.Spent}
	case !g.Verify(account.Card):
		return &protocol.Refusal{Reason: protocol.Malformed}

	// The guess is valid, but has not been counted yet.
	default:
		return &protocol.Refusal{Reason: protocol.Unavailable}
	}
}

// evaluate has the HSM apply an OPRF key to element, a blinded password. It caches the result and records whether the
// HSM has lost the key. This is the only place where keys are used. The caller must hold the account's key lock.
func (l *Ledger) evaluate(
	ctx context.Context, id protocol.AccountID, key Key, element protocol.Element,
) (protocol.Element, error) {
	if err := ctx.Err(); err != nil {
		return protocol.Element{}, err
	}

	// The HSM does the work even if the client disconnects, so wait for the result and cache it for retries.
	result, err := l.keys.Evaluate(context.WithoutCancel(ctx), id, key, element)
	if errors.Is(err, ErrKeyLost) {
		l.lostKeys.Store(keyID{id, key.Number}, true)
	}
	if err != nil {
		return result, err
	}

	l.lostKeys.Delete(keyID{id, key.Number})
	l.cache.set(evaluationKey{id, key.Number, element}, result)
	return result, nil
}

// isLost reports whether the HSM key that protects the account's current password is marked as unusable. It is marked
// if the last operation with it failed, or while it is being destroyed.
func (l *Ledger) isLost(id protocol.AccountID, v *accountView) bool {
	_, lost := l.lostKeys.Load(keyID{id, v.Numbers[protocol.KindRecord]})
	return lost
}

// hasKey reports whether this server still has a working key for the account's password. It tests the key in the HSM. A
// temporary error does not count as a lost key.
//
// Anyone can trigger these tests, so they are rate-limited. When a test is skipped, a stored key is assumed to work.
func (l *Ledger) hasKey(ctx context.Context, id protocol.AccountID, v *accountView) bool {
	// Check the mark before the key file, because destroySpentKey updates the file first and then clears the mark.
	if l.isLost(id, v) {
		return false
	}

	key, err := l.currentKey(id, v)
	if err != nil {
		return !errors.Is(err, ErrKeyLost)
	}
	_, tested := l.cache.get(evaluationKey{id, key.Number, key.Element})
	if tested || !l.keyTests.AllowN(l.now(), 1) {
		return true
	}

	// If too many requests wait for the keys of this account, skip the test.
	unlock, lockErr := l.keyLocks.lock(id, maxWaiting)
	if lockErr != nil {
		return true
	}
	defer unlock()

	// The key may have been destroyed meanwhile.
	key, err = l.currentKey(id, v)
	if err != nil {
		return !errors.Is(err, ErrKeyLost)
	}
	_, err = l.evaluate(ctx, id, key, key.Element)
	return !errors.Is(err, ErrKeyLost)
}

// account returns a copy of an account, or refuses with [protocol.Unknown].
func (l *Ledger) account(id protocol.AccountID) (Account, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	stored := l.accounts[id]
	if stored == nil {
		return Account{}, &protocol.Refusal{Reason: protocol.Unknown}
	}
	return stored.Account, l.file.err
}

// accountView is a point-in-time copy of an account. Its guesses are safe to evaluate even if the account has since
// changed, because they have been counted.
type accountView struct {
	Account
	record  *protocol.Record   // nil if the account has none
	answers []protocol.Element // to the guesses, if they are written down
}

// view returns a snapshot of an account, including its password record and any stored responses to guesses, which are
// read from the ledger file. It fails with [protocol.Unknown] if the account does not exist.
func (l *Ledger) view(id protocol.AccountID) (*accountView, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	stored := l.accounts[id]
	if stored == nil {
		return nil, &protocol.Refusal{Reason: protocol.Unknown}
	}

	record, err := l.readRecord(stored)
	if err != nil {
		return nil, err
	}
	v := &accountView{Account: stored.Account, record: record}

	if stored.answersOffset != 0 {
		e, err := l.entryAt(stored.answersOffset)
		if err != nil {
			return nil, err
		}
		v.answers = e.Answers.Evaluated
	}
	return v, l.file.err
}

// readRecord reads the record of an account from the file. It returns nil if the account has no record yet, or is
// deleted.
func (l *Ledger) readRecord(stored *storedAccount) (*protocol.Record, error) {
	if stored.Numbers[protocol.KindRecord] == 0 {
		return nil, nil
	}
	e, err := l.entryAt(stored.partOffsets[protocol.KindRecord])
	if err != nil || len(e.Put.Part.Body) == 0 {
		return nil, err
	}

	record := new(protocol.Record)
	return record, protocol.DecodeStored(e.Put.Part.Body, record)
}

// recordUsesKey reports whether the account's current record refers to k.
func (v *accountView) recordUsesKey(k Key) bool {
	return v.record != nil && k.Number == v.Numbers[protocol.KindRecord] && v.record.HasKey(k.Public)
}

// currentKey returns this server's key for the current record, or [ErrKeyLost].
func (l *Ledger) currentKey(id protocol.AccountID, v *accountView) (Key, error) {
	keys, err := l.keys.List(id)
	if err != nil {
		return Key{}, err
	}
	i := slices.IndexFunc(keys, v.recordUsesKey)
	if i < 0 {
		return Key{}, ErrKeyLost
	}
	return keys[i], nil
}

func (l *Ledger) entryAt(offset int64) (*entry, error) {
	payload, err := l.file.read(offset)
	if err != nil {
		return nil, err
	}
	var e entry
	return &e, protocol.DecodeStored(payload, &e)
}

// maxKeys limits the keys of an account, so that its owner cannot fill the disk or the HSM.
const maxKeys = 4

// MakeKey generates this server's key for an existing account's next password record. It applies the key to the
// request's blinded password, and returns the result along with the public key. The key cannot be used on other input
// until a stored record refers to it. Repeating a request returns the same key.
func (l *Ledger) MakeKey(ctx context.Context, r *protocol.KeyRequest) (*protocol.KeyResponse, error) {
	if !r.Verify() {
		return nil, &protocol.Refusal{Reason: protocol.Malformed}
	}

	id := r.Owner.AccountID()
	unlock, err := l.keyLocks.lock(id, maxWaiting)
	if err != nil {
		return nil, err
	}
	defer unlock()

	account, err := l.account(id)
	if err != nil {
		return nil, err
	}
	currentRecord := account.Numbers[protocol.KindRecord]
	if r.Number <= currentRecord {
		return nil, &protocol.Refusal{Reason: protocol.Stale}
	}

	key, err := l.keyForRequest(ctx, r, currentRecord)
	if err != nil {
		return nil, err
	}

	// Without the cache, repeating a request could keep the HSM busy.
	if cached, ok := l.cache.get(evaluationKey{id, r.Number, r.Element}); ok {
		return &protocol.KeyResponse{Public: key.Public, Evaluated: cached}, nil
	}
	evaluated, err := l.evaluate(ctx, id, key, r.Element)
	return &protocol.KeyResponse{Public: key.Public, Evaluated: evaluated}, err
}

// keyForRequest returns the key created by an identical earlier request, or else generates a new key, subject to the
// daily limit. If the account already has maxKeys keys, an unused key is destroyed to make room. The caller must hold
// the account's key lock.
func (l *Ledger) keyForRequest(ctx context.Context, r *protocol.KeyRequest, currentRecord uint64) (Key, error) {
	id := r.Owner.AccountID()
	keys, err := l.keys.List(id)
	if err != nil {
		return Key{}, err
	}
	for _, key := range keys {
		if key.Number == r.Number && key.Element == r.Element {
			return key, nil
		}
	}
	if !l.takeKeyQuota(id) {
		return Key{}, errDailyLimit
	}

	// Evict the oldest key that no record refers to yet.
	oldest := slices.IndexFunc(keys, func(k Key) bool { return k.Number > currentRecord })
	if len(keys) >= maxKeys && oldest >= 0 {
		if err := l.keys.Destroy(id, keys[oldest]); err != nil {
			return Key{}, err
		}
	}

	// The cache may hold a result from an identical request whose key has since been destroyed.
	l.cache.forget(evaluationKey{id, r.Number, r.Element})
	return l.keys.Make(ctx, id, r.Number, r.Element)
}

// takeKeyQuota charges a new key to an existing account's daily quota and reports whether it was within the limit.
func (l *Ledger) takeKeyQuota(id protocol.AccountID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.accounts[id].takeKey(l.now())
}
