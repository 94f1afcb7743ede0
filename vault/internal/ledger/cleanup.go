package ledger

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"coffer/vault/protocol"
)

// Run destroys keys as they become obsolete, until ctx is done. After an error, it calls the given callback and
// retries ten seconds later.
func (l *Ledger) Run(ctx context.Context, failed func(error)) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.wake:
		}

		if err := l.CleanUp(ctx); err != nil && ctx.Err() == nil {
			failed(err)
			time.AfterFunc(10*time.Second, l.wakeUp)
		}
	}
}

func (l *Ledger) wakeUp() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// CleanUp destroys obsolete keys; see [Rules.KeepsKey]. It examines the accounts that have changed their password record
// or run out of guesses since the last call. Accounts that fail are retried on the next call.
func (l *Ledger) CleanUp(ctx context.Context) error {
	tasks, upTo := l.takeCleanupQueue()

	// One account that fails must not delay the others.
	var firstErr error
	var failed []cleanupTask
	for _, c := range tasks {
		if err := l.cleanUpAccount(ctx, c.account); err != nil {
			failed = append(failed, c)
			firstErr = cmp.Or(firstErr, err)
		}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.cleanupQueue = append(failed, l.cleanupQueue...)
	if firstErr != nil {
		return firstErr
	}

	// The next entry records this offset, so that a restart does not repeat the work.
	l.file.cleaned = upTo
	return nil
}

// takeCleanupQueue empties and returns the queue of account changes that may have made keys obsolete. It also returns
// the ledger file's current end offset, which lies past all of those changes.
func (l *Ledger) takeCleanupQueue() (tasks []cleanupTask, upTo int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	tasks = l.cleanupQueue
	l.cleanupQueue = nil
	return tasks, l.file.next()
}

// cleanUpAccount destroys an account's obsolete keys, as determined by [Rules.KeepsKey].
func (l *Ledger) cleanUpAccount(ctx context.Context, id protocol.AccountID) error {
	unlock, err := l.keyLocks.lock(id, math.MaxInt)
	if err != nil {
		return err
	}
	defer unlock()

	v, err := l.view(id)
	if err != nil {
		return err
	}
	keys, err := l.keys.List(id)
	if err != nil {
		return err
	}

	for _, key := range keys {
		inRecord := v.recordUsesKey(key)
		if l.rules.KeepsKey(v.Account, key.Number, inRecord) {
			continue
		}

		// The current record's key is discarded only when its guesses are exhausted.
		if inRecord {
			err = l.destroySpentKey(ctx, id, v, key)
		} else {
			err = l.keys.Destroy(id, key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// destroySpentKey destroys an account's key once all ten password guesses are used up. It first stores the response
// to each guess in the ledger, because the last guess may be correct and its sender still needs the response.
func (l *Ledger) destroySpentKey(ctx context.Context, id protocol.AccountID, v *accountView, k Key) error {
	unwritten, err := l.answerAll(ctx, id, v, k)
	if err != nil && !errors.Is(err, ErrKeyLost) {
		return err
	}
	mustDestroy, err := l.prepareDestroy(id, v, unwritten)
	if err != nil || !mustDestroy {
		return err
	}

	// The ledger is not locked here, because an HSM may take many seconds.
	if err := l.keys.Destroy(id, k); err != nil {
		return err
	}

	// The key file no longer lists the key, so the mark from prepareDestroy is not needed any more.
	l.lostKeys.Delete(keyID{id, k.Number})
	l.observer(Event{KeyDestroyed, id, len(v.Guesses)})
	return nil
}

// answerAll precomputes the responses to an account's password guesses, so that they can still be served after the key
// k is destroyed. It skips guesses for other password records. It returns nil if the responses are already stored.
func (l *Ledger) answerAll(ctx context.Context, id protocol.AccountID, v *accountView, k Key) (*savedAnswers, error) {
	if v.answers != nil {
		return nil, nil
	}

	all := &savedAnswers{Account: id, Evaluated: make([]protocol.Element, len(v.Guesses))}
	for i, g := range v.Guesses {
		if !v.isCurrent(g) {
			continue
		}
		evaluated, err := l.evaluate(ctx, id, k, g.Element)
		if err != nil {
			return nil, err
		}
		all.Evaluated[i] = evaluated
	}
	return all, nil
}

// prepareDestroy prepares to destroy an account's key after its last password guess. It saves the given responses, if
// any, and marks the key as lost so that the owner's client replaces it. If it returns true, the caller must destroy
// the key.
//
// It does nothing and returns false if the snapshot v is out of date, because of a new password record, recovery card
// or guess-count reset.
func (l *Ledger) prepareDestroy(id protocol.AccountID, v *accountView, unwritten *savedAnswers) (mustDestroy bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.accounts[id].Numbers.Scope() != v.Numbers.Scope() {
		return false, l.file.err
	}

	if unwritten != nil {
		if err := l.applyAndAppend(&entry{Answers: unwritten}); err != nil {
			return false, err
		}
	}
	if err := l.sync(); err != nil {
		return false, err
	}
	l.lostKeys.Store(keyID{id, v.Numbers[protocol.KindRecord]}, true)
	return true, nil
}
