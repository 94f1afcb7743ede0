//go:build exhaustive && linux

package chaos

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"coffer/test/testuser"
	"coffer/vault/protocol"
)

// guessPerServer sends each server three guesses that the others do not get. It waits long enough for a server to count
// them without the log. It returns how many guesses the servers have refused with [protocol.RateLimited].
func (g *guesser) guessPerServer(ctx context.Context) int {
	var all sync.WaitGroup
	var slow atomic.Int32
	for i, guess := range g.guesses[:3*len(g.servers)] {
		s := g.servers[i%len(g.servers)]
		all.Go(func() {
			err := s.Call(ctx, protocol.PathGuess, guess, new(protocol.Evaluation))
			if err == nil {
				g.recordAnswer(s, guess)
			}
			if refusal, ok := errors.AsType[*protocol.Refusal](err); ok && refusal.Reason == protocol.RateLimited {
				slow.Add(1)
			}
		})
	}
	all.Wait()
	return int(slow.Load())
}

// partition drops all packets between the servers, but not those of clients. If apart is false, it connects them again.
func (v *vault) partition(apart bool) {
	for i, s := range v.servers {
		for _, other := range v.servers[:i] {
			s.SetPartitioned(other, apart)
		}
	}
}

// TestPartitionedServers keeps the servers apart, and lets an attacker give each of them other guesses. Each server
// counts one guess alone, also if it restarts. Afterwards, the attacker has no more than ten.
func TestPartitionedServers(t *testing.T) {
	v := newVault(t, "Anna", "Ben", "Carla")
	th := v.stealCard()
	v.partition(true)
	for _, when := range []string{"at first", "after a restart"} {
		testuser.Retry(t, "each server refuses two of its three guesses "+when, func() error {
			slow := th.guessPerServer(t.Context())
			if len(th.answered) > len(v.servers) {
				t.Fatalf("%s, the servers have answered %d guesses without the log", when, len(th.answered))
			}
			if slow != 2*len(v.servers) || len(th.answered) != len(v.servers) {
				return fmt.Errorf("they refuse %d, and answer %d", slow, len(th.answered))
			}
			return nil
		})
		for _, s := range v.servers {
			s.Kill()
			s.Start()
		}
	}

	v.partition(false)
	th.exhaust("the time after the separation")
	th.report("servers that are apart, and restart", 0, protocol.GuessBudget)
	v.renewPassword("the time after the separation")
	v.mustRecover("the separation")
}

// TestFloods floods all three servers. Meanwhile, the owner gets the key, and an attacker gets no more than ten guesses.
func TestFloods(t *testing.T) {
	for name, attacks := range map[string][]attack{"a stranger": unauthenticatedAttacks, "an invited person": invitedAttacks} {
		t.Run(name, func(t *testing.T) {
			v := newVault(t, "Anna", "Ben", "Carla")
			what := "a flood by " + name
			attacker := v.flood(v.planAttack(), attacks...)
			v.mustRecoverDuring(what, attacker)

			th := v.stealCard()
			th.guessPerServer(t.Context())
			th.exhaust(what)
			attacker.Kill()
			th.exhaust("the calm after " + what)
			th.report(what, 0, protocol.GuessBudget)

			v.renewPassword("the calm after " + what)
			v.mustRecover(what)
			t.Logf("%s: the servers have used at most %.0f MiB", what, v.peakMemory())
		})
	}

	// Each guess now waits ten seconds for the log.
	t.Run("guesses without a log", func(t *testing.T) {
		v := newVault(t, "Anna", "Ben", "Carla")
		p := v.planAttack()
		v.partition(true)
		attacker := v.flood(p, invitedAttacks...)
		v.mustRecoverDuring("a flood by an invited person while the servers are apart", attacker)
	})
}
