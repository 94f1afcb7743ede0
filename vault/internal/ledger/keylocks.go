package ledger

import (
	"sync"

	"coffer/vault/protocol"
)

// keyLocks lets only one goroutine at a time use the keys of an account.
type keyLocks struct {
	mu       sync.Mutex
	accounts map[protocol.AccountID]*keyLock
}

type keyLock struct {
	sync.Mutex
	users int // goroutines that have the turn or wait for it
}

// maxWaiting limits the requests that wait for the keys of one account. Otherwise, the owner of one account could
// occupy the whole server.
const maxWaiting = 8

// lock waits until no other goroutine uses the keys of the account. It refuses if more than most goroutines would wait.
// Call done afterwards.
func (t *keyLocks) lock(id protocol.AccountID, most int) (done func(), err error) {
	t.mu.Lock()
	b := t.accounts[id]
	if b == nil {
		b = new(keyLock)
		t.accounts[id] = b
	}
	if b.users > most {
		t.mu.Unlock()
		return nil, &protocol.Refusal{Reason: protocol.Busy, Seconds: 1}
	}
	b.users++
	t.mu.Unlock()
	b.Lock()
	return func() {
		b.Unlock()
		t.mu.Lock()
		defer t.mu.Unlock()
		if b.users--; b.users == 0 {
			delete(t.accounts, id)
		}
	}, nil
}
