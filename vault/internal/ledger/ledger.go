package ledger

import (
	"cmp"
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

// Keys are the keys that a server has for accounts. Only a [Ledger] uses them.
type Keys interface {
	// List returns the server's keys for an account.
	List(account protocol.AccountID) ([]Key, error)
	// Make makes a key for the account's record with this number. The key remembers the element of the key request.
	// When Make returns, the key is on the disk.
	Make(ctx context.Context, account protocol.AccountID, number uint64, element protocol.Element) (Key, error)
	// Evaluate multiplies an element by a key that List returned. The ledger does not destroy the key meanwhile.
	// The error is [ErrKeyLost] if the key can never be used again.
	Evaluate(ctx context.Context, account protocol.AccountID, key Key, element protocol.Element) (protocol.Element, error)
	// Destroy erases a key from the HSM and from the disk, durably.
	Destroy(account protocol.AccountID, key Key) error
}

// ErrKeyLost means that the HSM cannot use a key any more.
var ErrKeyLost = errors.New("the key is lost")

// Key is one key of a server.
type Key struct {
	_       struct{}         `cbor:",toarray"`
	Number  uint64           // number of the record that the key was made for
	Public  protocol.Element // public key; the record contains it
	Element protocol.Element // the element in the key request
	Blob    []byte           // the private key, or its name in the HSM; useless without the HSM
}

// Ledger judges commands and counts guesses. Each answer depends only on entries that are synced. After a failed write,
// every method returns the same error. Then stop the process, and open the ledger again. A Ledger is safe for
// concurrent use.
type Ledger struct {
	rules    Rules
	keys     Keys
	keyLocks keyLocks         // to use the keys of an account
	wake     chan struct{}    // tells Run that keys may have to be destroyed
	now      func() time.Time // only for the limits of changes and of key tests
	cache    evaluationCache

	keyTests *rate.Limiter // of hasKey and lost keys, because hardware evaluates only a few elements a second
	lostKeys sync.Map      // the [keyName] of each key that the HSM cannot use, or is destroying

	mu        sync.RWMutex // held during a write, so that no reader sees its effect before it is synced
	file      *entryFile
	accounts  map[protocol.AccountID]*storedAccount
	cards     map[uint64]int64 // offset of each card part in the file, by hash of the card's key
	seed      maphash.Seed
	uncleaned []change // changes that Settle has not handled, in the order of the file
}

// keyName names the key for one record of an account.
type keyName struct {
	account protocol.AccountID
	record  uint64
}

// storedAccount is an account with the offsets of its entries in the file.
type storedAccount struct {
	Account
	quota
	parts   [protocol.Kinds]int64
	answers int64 // offset of the answers to ten guesses, written before the key is destroyed; 0: none
}

// change is an accepted command after which keys may have to be destroyed.
type change struct {
	at      int64
	account protocol.AccountID
}

// Open reads the ledger in dir, or begins one there. It fails if the file is damaged, other than by an interrupted
// write.
func Open(dir string, keys Keys, now func() time.Time) (*Ledger, error) {
	l := &Ledger{
		rules: Standard, keys: keys, wake: make(chan struct{}, 1), now: now,
		keyLocks: keyLocks{accounts: make(map[protocol.AccountID]*keyLock)},
		accounts: make(map[protocol.AccountID]*storedAccount), cards: make(map[uint64]int64), seed: maphash.MakeSeed(),
	}
	l.keyTests = rate.NewLimiter(rate.Every(10*time.Second), 30)
	l.rules.Verify = new(verified).verify
	var err error
	if l.file, err = openFile(filepath.Join(dir, "ledger"), l.replay); err != nil {
		return nil, fmt.Errorf("opening the ledger: %w", err)
	}
	l.wakeUp()
	return l, nil
}

// Close closes the file.
func (l *Ledger) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.file.close()
}

// entry is the content of an entry: exactly one field is set.
type entry struct {
	_       struct{} `cbor:",toarray"`
	Put     *protocol.Put
	Guess   *protocol.Guess
	Answers *answers
}

type answers struct {
	_         struct{} `cbor:",toarray"`
	Account   protocol.AccountID
	Evaluated []protocol.Element // in the order of the guesses; zero for guesses at other records
}

// replay applies an entry that this server wrote.
func (l *Ledger) replay(at int64, h header, payload []byte) error {
	var e entry
	if err := protocol.DecodeOwn(payload, &e); err != nil {
		return err
	}
	for len(l.uncleaned) > 0 && l.uncleaned[0].at < h.cleaned {
		l.uncleaned = l.uncleaned[1:]
	}
	rules := l.rules
	rules.Verify = func(any, protocol.PublicKey) bool { return true } // this server has verified it before
	if !l.apply(rules, at, &e) {
		return errors.New("a line that was accepted before is refused now")
	}
	return nil
}

// apply judges an entry, and changes the state if the entry is accepted.
func (l *Ledger) apply(rules Rules, at int64, e *entry) bool {
	var id protocol.AccountID
	var command any
	switch {
	case e.Answers != nil:
		a := l.accounts[e.Answers.Account]
		if a == nil || len(e.Answers.Evaluated) != len(a.Guesses) {
			return false
		}
		a.answers = at
		return true
	case e.Put != nil:
		id, command = e.Put.Owner.AccountID(), e.Put
	case e.Guess != nil:
		id, command = e.Guess.Account, e.Guess
	}
	a := l.accounts[id]
	if a == nil {
		a = new(storedAccount)
	}
	next, accepted := rules.Judge(id, a.Account, command)
	if !accepted {
		return false
	}
	if e.Put != nil {
		if e.Put.Part.Kind == protocol.KindCard {
			l.replaceCard(a.Card, a.parts[protocol.KindCard], next.Card, at)
		}
		a.parts[e.Put.Part.Kind] = at
	}
	if next.Numbers.At() != a.Numbers.At() {
		a.answers = 0
	}
	if rules.Spent(next) || next.Numbers[protocol.KindRecord] != a.Numbers[protocol.KindRecord] {
		l.uncleaned = append(l.uncleaned, change{at, id})
	}
	a.Account, l.accounts[id] = next, a
	return true
}

// Put judges a request of a client, and reports whether it has changed anything. The caller checks that the owner may
// have an account.
func (l *Ledger) Put(p *protocol.Puts) (changed bool, err error) {
	if !p.Verify() {
		return false, &protocol.Refusal{Reason: protocol.Malformed}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if a := l.accounts[p.Owner.AccountID()]; a != nil && len(p.Parts) > a.left(l.now()) {
		return false, errChanges
	}
	before := l.file.next()
	if err := l.judgeAll(p); err != nil {
		return false, err
	}
	return l.file.next() > before, l.sync()
}

// Apply judges entries of the log, in their order. Applying an entry again changes nothing.
func (l *Ledger) Apply(entries []*protocol.Puts) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range entries {
		if err := l.judgeAll(p); err != nil {
			return err
		}
	}
	return l.sync()
}

// judgeAll ignores what an honest sender never sends, because the ledger is locked while it verifies signatures.
func (l *Ledger) judgeAll(p *protocol.Puts) error {
	for _, part := range p.Parts[:min(len(p.Parts), protocol.Kinds)] {
		if a := l.accounts[p.Owner.AccountID()]; a != nil && a.left(l.now()) == 0 { // a hostile server writes to the log directly
			break
		}
		if err := l.judge(&entry{Put: &protocol.Put{Owner: p.Owner, Part: part}}); err != nil {
			return err
		}
	}
	for _, g := range p.Guesses[:min(len(p.Guesses), protocol.Budget)] {
		if g.Account != p.Owner.AccountID() { // otherwise, the owner of any account could sign it
			continue
		}
		if err := l.judge(&entry{Guess: &g}); err != nil {
			return err
		}
	}
	return nil
}

// judge applies an entry and appends its entry.
func (l *Ledger) judge(e *entry) error {
	if l.file.err != nil {
		return l.file.err
	}
	if !l.apply(l.rules, l.file.next(), e) {
		return nil
	}
	if e.Put != nil {
		l.accounts[e.Put.Owner.AccountID()].take(l.now())
	}
	l.file.append(protocol.Encode(e))
	return nil
}

func (l *Ledger) sync() error {
	if len(l.uncleaned) > 0 {
		l.wakeUp()
	}
	return l.file.sync()
}

// Accepts reports whether a guess may be counted now. If so, the caller adds it to the log. In both cases, the caller
// then calls [Ledger.Answer].
func (l *Ledger) Accepts(g *protocol.Guess) bool {
	b, err := l.account(g.Account)
	if err != nil || !b.isCurrent(*g) { // an old guess of the owner must not cost a try
		return false
	}
	_, ok := l.rules.Judge(g.Account, b, g)
	return ok
}

// Answer evaluates a guess if it is counted, and refuses it otherwise. Asking again costs no guess.
func (l *Ledger) Answer(ctx context.Context, g *protocol.Guess) (*protocol.Evaluation, error) {
	b, err := l.account(g.Account)
	if err == nil {
		err = l.refuse(b, g)
	}
	if err != nil {
		return nil, err
	}
	if e, ok := l.cache.get(evaluation{g.Account, g.At[protocol.KindRecord], g.Element}); ok {
		return &protocol.Evaluation{Evaluated: e}, nil
	}
	done, err := l.keyLocks.lock(g.Account, maxWaiting)
	if err != nil {
		return nil, err
	}
	defer done()
	v, err := l.view(g.Account)
	if err == nil {
		err = l.refuse(v.Account, g)
	}
	if err != nil {
		return nil, err
	}
	if v.answers != nil {
		return &protocol.Evaluation{Evaluated: v.answers[v.guessIndex(g)]}, nil
	}

	// The memory has no answer of a lost key, so each repetition would reach the HSM.
	if l.isLost(g.Account, v) && !l.keyTests.AllowN(l.now(), 1) {
		return nil, &protocol.Refusal{Reason: protocol.NoKey}
	}

	key, err := l.key(g.Account, v)
	var e protocol.Element
	if err == nil {
		e, err = l.evaluate(ctx, g.Account, key, g.Element)
	}
	if errors.Is(err, ErrKeyLost) {
		err = &protocol.Refusal{Reason: protocol.NoKey}
	}
	return &protocol.Evaluation{Evaluated: e}, err
}

// refuse returns nil if the guess is counted, and is for the present record.
func (l *Ledger) refuse(b Account, g *protocol.Guess) error {
	switch {
	case !b.isCurrent(*g):
		return &protocol.Refusal{Reason: protocol.Stale}
	case b.guessIndex(g) >= 0:
		return nil
	case l.rules.Spent(b):
		return &protocol.Refusal{Reason: protocol.Spent}
	case !g.Verify(b.Card):
		return &protocol.Refusal{Reason: protocol.Malformed}
	}
	return &protocol.Refusal{Reason: protocol.Unavailable}
}

// evaluate is the only use of a key. The caller has the turn of the account.
func (l *Ledger) evaluate(ctx context.Context, id protocol.AccountID, k Key, e protocol.Element) (protocol.Element, error) {
	if err := ctx.Err(); err != nil {
		return protocol.Element{}, err
	}

	// The HSM does the work even if the client hangs up. Without the result, each repetition would cost as much again.
	result, err := l.keys.Evaluate(context.WithoutCancel(ctx), id, k, e)
	if errors.Is(err, ErrKeyLost) {
		l.lostKeys.Store(keyName{id, k.Number}, true)
	}
	if err == nil {
		l.lostKeys.Delete(keyName{id, k.Number})
		l.cache.set(evaluation{id, k.Number, e}, result)
	}
	return result, err
}

// isLost reports whether the key for the present record has failed at its last use, or is being destroyed.
func (l *Ledger) isLost(id protocol.AccountID, v *view) bool {
	_, lost := l.lostKeys.Load(keyName{id, v.Numbers[protocol.KindRecord]})
	return lost
}

// hasKey reports whether this server has the key that the record names. To find out whether the HSM can use the key, it
// evaluates the element of the owner's key request again. An error that may pass does not count as a loss.
//
// Any stranger can cause such tests, so their rate is limited. Without a test, hasKey trusts the key file.
func (l *Ledger) hasKey(ctx context.Context, id protocol.AccountID, v *view) bool {
	// This comes before the key file, because spend removes its mark after it has changed the file.
	if l.isLost(id, v) {
		return false
	}

	key, err := l.key(id, v)
	if err != nil {
		return !errors.Is(err, ErrKeyLost)
	}
	if _, tested := l.cache.get(evaluation{id, key.Number, key.Element}); tested || !l.keyTests.AllowN(l.now(), 1) {
		return true
	}

	done, busy := l.keyLocks.lock(id, maxWaiting)
	if busy != nil {
		return true
	}
	defer done()

	// The key may have been destroyed meanwhile.
	key, err = l.key(id, v)
	if err == nil {
		_, err = l.evaluate(ctx, id, key, key.Element)
	}
	return !errors.Is(err, ErrKeyLost)
}

func (l *Ledger) account(id protocol.AccountID) (Account, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if a := l.accounts[id]; a != nil {
		return a.Account, l.file.err
	}
	return Account{}, &protocol.Refusal{Reason: protocol.Unknown}
}

// view is a copy of an account. Even if the account has changed since, the key may evaluate the guesses in the copy,
// because they are counted.
type view struct {
	Account
	record  *protocol.Record   // nil if the account has none
	answers []protocol.Element // to the guesses, if they are written down
}

func (l *Ledger) view(id protocol.AccountID) (*view, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	a := l.accounts[id]
	if a == nil {
		return nil, &protocol.Refusal{Reason: protocol.Unknown}
	}
	v := &view{Account: a.Account}
	if a.Numbers[protocol.KindRecord] != 0 {
		e, err := l.read(a.parts[protocol.KindRecord])
		if err != nil {
			return nil, err
		}
		if body := e.Put.Part.Body; len(body) > 0 {
			if err := protocol.DecodeOwn(body, &v.record); err != nil {
				return nil, err
			}
		}
	}
	if a.answers != 0 {
		e, err := l.read(a.answers)
		if err != nil {
			return nil, err
		}
		v.answers = e.Answers.Evaluated
	}
	return v, l.file.err
}

// names reports whether the record of the account names the key.
func (v *view) names(k Key) bool {
	return v.record != nil && k.Number == v.Numbers[protocol.KindRecord] && v.record.NamesKey(k.Public)
}

// key returns this server's key that the record names, or [ErrKeyLost].
func (l *Ledger) key(id protocol.AccountID, v *view) (Key, error) {
	keys, err := l.keys.List(id)
	if i := slices.IndexFunc(keys, v.names); i >= 0 {
		return keys[i], err
	}
	return Key{}, cmp.Or(err, ErrKeyLost)
}

func (l *Ledger) read(at int64) (*entry, error) {
	payload, err := l.file.read(at)
	if err != nil {
		return nil, err
	}
	var e entry
	return &e, protocol.DecodeOwn(payload, &e)
}

// maxKeys limits the keys of an account, so that its owner cannot fill the disk or the HSM.
const maxKeys = 4

// MakeKey carries out a key request for an account that has a part. The new key evaluates only the element of the
// request, until a record names the key. Repeating a request makes no other key.
func (l *Ledger) MakeKey(ctx context.Context, r *protocol.KeyRequest) (*protocol.KeyAnswer, error) {
	if !r.Verify() {
		return nil, &protocol.Refusal{Reason: protocol.Malformed}
	}
	id := r.Owner.AccountID()
	done, err := l.keyLocks.lock(id, maxWaiting)
	if err != nil {
		return nil, err
	}
	defer done()
	b, err := l.account(id)
	if err != nil {
		return nil, err
	}
	if r.Number <= b.Numbers[protocol.KindRecord] {
		return nil, &protocol.Refusal{Reason: protocol.Stale}
	}
	keys, err := l.keys.List(id)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(keys, func(k Key) bool { return k.Number == r.Number && k.Element == r.Element })

	// Otherwise, repeating a request could keep the HSM busy.
	request := evaluation{id, r.Number, r.Element}
	if e, known := l.cache.get(request); known && i >= 0 {
		return &protocol.KeyAnswer{Public: keys[i].Public, Evaluated: e}, nil
	}
	if i < 0 {
		l.mu.Lock()
		allowed := l.accounts[id].takeKey(l.now())
		l.mu.Unlock()
		if !allowed {
			return nil, errChanges
		}
		later := func(k Key) bool { return k.Number > b.Numbers[protocol.KindRecord] } // no record names it yet
		if oldest := slices.IndexFunc(keys, later); len(keys) >= maxKeys && oldest >= 0 {
			if err := l.keys.Destroy(id, keys[oldest]); err != nil {
				return nil, err
			}
		}

		// The same request may have made a key that is destroyed now.
		l.cache.forget(request)
		k, err := l.keys.Make(ctx, id, r.Number, r.Element)
		if err != nil {
			return nil, err
		}
		i, keys = len(keys), append(keys, k)
	}
	e, err := l.evaluate(ctx, id, keys[i], r.Element)
	return &protocol.KeyAnswer{Public: keys[i].Public, Evaluated: e}, err
}
