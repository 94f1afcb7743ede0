package node

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/internal/durable"
	"coffer/internal/sleep"
	"coffer/raftstore"
	"coffer/vault/protocol"
)

// localGuessInterval is how often a server may count a guess without the Raft log, per account, card and reset.
//
// After a short outage, each of the n servers has at most one guess that the others lack. With threshold t, n < 2t,
// so these n evaluations can test only one password. The limit therefore stays at ten unless a partition lasts for
// hours.
const localGuessInterval = time.Hour

// localGuesses tracks the guesses that this server counted without the Raft log.
//
// Until the log has them, their account is marked by an empty file. If a restart or a new day made the server forget
// them, it could collect one in each of many short outages.
type localGuesses struct {
	started time.Time     // the server has forgotten what it did before
	dir     string        // of the marks, which are named after the account's ID in hex
	wake    chan struct{} // tells runResubmission that there is a new mark

	mu      sync.Mutex             // also held to add or remove a mark
	counted map[budgetID]time.Time // only of the last hour
}

// budgetID identifies a set of guesses that count against the same limit of ten.
type budgetID struct {
	account protocol.AccountID
	card    uint64
	reset   uint64
}

// countLocally counts a password guess in this server's ledger alone, as a fallback when Raft has failed to commit
// it. This is allowed once an hour for each account, and further guesses are refused with [protocol.RateLimited].
func (n *Node) countLocally(g *protocol.Guess) error {
	n.local.mu.Lock()
	defer n.local.mu.Unlock()

	// The log or a repeated request may have counted the guess meanwhile.
	if !n.ledger.Accepts(g) {
		return nil
	}

	before, err := n.ledger.Parts(g.Account, protocol.KindCard)
	if err != nil {
		return err
	}

	now := n.config.Now()
	budget := budgetID{g.Account, g.Scope[protocol.KindCard], g.Scope[protocol.KindReset]}
	if wait := n.local.timeToWait(budget, len(before.Guesses) > 0, now); wait > 0 {
		return &protocol.Refusal{Reason: protocol.RateLimited, Seconds: uint32(wait/time.Second) + 1}
	}

	if err := n.local.mark(g.Account); err != nil {
		return fmt.Errorf("marking an account: %w", err)
	}
	n.local.counted[budget] = now
	if err := n.ledger.Apply([]*protocol.PutBatch{{Owner: before.Owner, Guesses: []protocol.Guess{*g}}}); err != nil {
		return err
	}

	select {
	case n.local.wake <- struct{}{}:
	default:
	}
	return nil
}

const (
	// maxResubmitting limits the accounts that [Node.runResubmission] handles at once.
	maxResubmitting = 64

	// resubmitUpTo leaves most of the spare log to new guesses, because an attacker with many accounts could otherwise
	// prepare enough marks to fill the logs of several days. It is in bytes.
	resubmitUpTo = raftstore.MaxSize + raftstore.MaxSize/4
)

// runResubmission submits the guesses of the marked accounts to the log, until ctx is done or the day's logs
// have reached resubmitUpTo.
func (n *Node) runResubmission(ctx context.Context, log *dailyLog) {
	mayContinue := func() bool { return ctx.Err() == nil && log.bytesToday() < resubmitUpTo }
	for sleep.For(ctx, pollEvery) && mayContinue() {
		accounts, err := n.local.marked()
		if err != nil {
			n.stop(fmt.Errorf("listing the accounts with unordered guesses: %w", err))
			return
		}
		if len(accounts) == 0 {
			select {
			case <-n.local.wake:
			case <-ctx.Done():
			}
		}

		// An attacker could choose accounts that always come first.
		rand.Shuffle(len(accounts), func(i, j int) { accounts[i], accounts[j] = accounts[j], accounts[i] })

		var all errgroup.Group
		all.SetLimit(maxResubmitting)
		for _, account := range accounts {
			if !mayContinue() {
				break
			}
			all.Go(func() error { return n.resubmit(ctx, log, account) })
		}
		if err := all.Wait(); err != nil {
			n.stop(err)
			return
		}
	}
}

// resubmit tries to submit an account's guesses to the log, and removes its mark if that has worked. It returns an
// error only if the disk fails.
func (n *Node) resubmit(ctx context.Context, log *dailyLog, account protocol.AccountID) error {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	ordered, err := n.submit(ctx, log, account, nil)
	if err != nil {
		return nil //nolint:nilerr // the mark stays, so runResubmission tries again
	}

	// Another guess may have been counted locally in the meantime.
	n.local.mu.Lock()
	defer n.local.mu.Unlock()
	counted, err := n.ledger.Parts(account)
	if err != nil || !slices.Equal(counted.Guesses, ordered) {
		return err
	}
	return os.Remove(n.local.markPath(account))
}

func (g *localGuesses) markPath(account protocol.AccountID) string {
	return filepath.Join(g.dir, hex.EncodeToString(account[:]))
}

func (g *localGuesses) mark(account protocol.AccountID) error {
	if err := durable.MkdirAll(g.dir, 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(g.markPath(account), nil, 0o600); err != nil {
		return err
	}
	return durable.SyncDir(g.dir)
}

// marked returns the accounts that have a mark.
func (g *localGuesses) marked() (accounts []protocol.AccountID, err error) {
	files, err := os.ReadDir(g.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, file := range files {
		if id, err := hex.DecodeString(file.Name()); err == nil && len(id) == len(protocol.AccountID{}) {
			accounts = append(accounts, protocol.AccountID(id))
		}
	}
	return accounts, err
}

// timeToWait rate-limits the password guesses that are counted without Raft, returning the delay until the next is
// allowed. budget identifies an account's current set of ten tries, and the boolean says whether any have been used.
// The caller must hold a.mu.
func (g *localGuesses) timeToWait(budget budgetID, guessed bool, now time.Time) time.Duration {
	// These times use the monotonic clock, so changing the date does not yield extra guesses.
	left := func(since time.Time) time.Duration { return max(0, localGuessInterval-now.Sub(since)) }
	maps.DeleteFunc(g.counted, func(_ budgetID, at time.Time) bool { return left(at) == 0 })

	if at, ok := g.counted[budget]; ok {
		return left(at)
	}

	// Assume that a guess was counted just before startup, so that a restart does not give an attacker an extra one.
	if guessed {
		return left(g.started)
	}
	return 0
}
