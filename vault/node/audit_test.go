package node_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"coffer/test/testvault"
	"coffer/vault/internal/worldtest"
	"coffer/vault/protocol"
)

// observeLog restarts a server, and returns what it logs from then on.
func observeLog(s *testvault.Server) *observer.ObservedLogs {
	core, logs := observer.New(zap.InfoLevel)
	s.Stop()
	s.Log = zap.New(core)
	s.Start()
	return logs
}

// Only a request with the server's code is worth a line, since anyone can send the others.
func TestRefusedPairingIsLogged(t *testing.T) {
	w := worldtest.New(t, 1)
	s := w.Servers[0]
	logs := observeLog(s)
	wantReason := func(want string, code protocol.Code, memberships ...protocol.SignedMembership) {
		t.Helper()
		request := &protocol.PairRequest{Proof: protocol.PairingProof(code, s.ID, protocol.FromClient), Memberships: memberships}
		if err := w.Call(s, protocol.PathPair, request, new(protocol.PairResponse)); !worldtest.IsRefusal(err, protocol.Malformed) {
			t.Fatalf("the pairing returns %v", err)
		}

		got := ""
		for _, line := range logs.TakeAll() {
			if line.Message == "pairing refused" {
				got += fmt.Sprint(line.ContextMap()["reason"])
			}
		}
		if got != want {
			t.Errorf("the log gives the reason %q, want %q", got, want)
		}
	}

	wantReason("", "")
	code := s.Pairing().Code
	wantReason("", protocol.NewCode())
	wantReason("the membership is not valid", code, protocol.SignedMembership{})
	other := protocol.Membership{Number: 1, Friends: []protocol.Friend{{Name: "Eve", Key: protocol.PublicKey{1}}}}
	wantReason("the server belongs to another vault", code, protocol.SignedMembership{Membership: other})
	w.Advance(25 * time.Hour)
	wantReason("the code has expired", code)
}

// A server logs the guesses and the replacement that only other servers have told it about.
func TestEventsFromOtherServersAreLogged(t *testing.T) {
	w := worldtest.New(t, 3)
	logs := observeLog(w.Servers[1])
	wantLines := func(message string, want int) {
		t.Helper()
		w.Eventually(message, func() error {
			if got := logs.FilterMessage(message).Len(); got != want {
				return fmt.Errorf("%d lines, want %d", got, want)
			}
			return nil
		})
	}

	w.SendAttackerGuesses(w.Card, protocol.GuessBudget, 1, w.Servers[0])
	wantLines("guess counted", protocol.GuessBudget)
	wantLines("key destroyed", 1)
	wantLines("account locked", 1)
	wantLines("membership changed", 0)

	next := w.Replace(2)
	wantLines("membership changed", 1)
	servers := fmt.Sprint(logs.FilterMessage("membership changed").All()[0].ContextMap()["servers"])
	if id := fmt.Sprintf("%x", next.ID[:8]); !strings.Contains(servers, id) {
		t.Errorf("the new server %s is not among %s", id, servers)
	}
}
