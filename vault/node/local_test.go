package node_test

import (
	"bytes"
	"errors"
	"fmt"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"coffer/ppss"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/friends"
	"coffer/vault/protocol"
)

// While the log is blocked, a server keeps one proposal for each account, however many guesses it has counted alone.
func TestBlockedLogCollectsNoProposals(t *testing.T) {
	need.Slow(t)
	client.Argon2Cost = ppss.Argon2Params{Time: 1, Memory: 64, Threads: 1}
	v := testvault.New(t, 3)
	set, err := v.Laptops[0].Register(t.Context(), "right", false)
	testfiles.Must(t, err)
	for _, s := range v.Servers {
		s.Stop()
	}
	server := v.Servers[0]
	server.OrderTime = time.Millisecond

	// A new day has a new log, so the test must not cross midnight.
	const day = 24 * time.Hour
	v.Advance(time.Until(time.Now().Truncate(day).Add(day + time.Hour)))
	server.Start()

	peer := &friends.Peer{Address: server.Address()}
	card := protocol.CardKey(set.Card.Code)
	var account protocol.ReadResponse
	testfiles.Must(t, peer.Call(t.Context(), protocol.PathRead, &protocol.ReadRequest{Card: protocol.Public(card)}, &account))
	for range 8 {
		v.Advance(time.Hour)
		_, element := ppss.GenerateKey()
		guess := protocol.NewGuess(card, account.Owner.AccountID(), account.State.Numbers.Scope(), element)
		testfiles.Must(t, peer.Call(t.Context(), protocol.PathGuess, guess, new(protocol.Evaluation)))
	}

	testuser.Retry(t, "the end of the older proposals", func() error {
		var stacks bytes.Buffer
		err := pprof.Lookup("goroutine").WriteTo(&stacks, 2)
		if n := strings.Count(stacks.String(), "node.(*Node).submit("); n != 1 {
			return errors.Join(err, fmt.Errorf("%d proposals wait", n))
		}
		return err
	})
}
