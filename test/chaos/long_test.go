//go:build exhaustive && linux

package chaos

import (
	"context"
	"sync"
	"testing"

	"coffer/vault/protocol"
)

// guessPerServer sends each server three guesses that the others do not get. It waits long enough for a server to count
// them without the log.
func (g *guesser) guessPerServer(ctx context.Context) {
	var all sync.WaitGroup
	for i, guess := range g.guesses[:3*len(g.servers)] {
		s := g.servers[i%len(g.servers)]
		all.Go(func() { g.record(s, guess, s.Call(ctx, protocol.PathGuess, guess, new(protocol.Evaluation))) })
	}
	all.Wait()
}

// partition drops all packets between the servers, but not those of clients. If apart is false, it connects them again.
func (v *vault) partition(apart bool) {
	for i, s := range v.servers {
		for _, other := range v.servers[:i] {
			s.SetPartitioned(other, apart)
		}
	}
}

// TestPartitionedServers keeps the servers apart, and lets an attacker give each of them other guesses. None
// answers, even after a restart. Afterwards, the attacker has no more than ten.
func TestPartitionedServers(t *testing.T) {
	v := newVault(t, "Anna", "Ben", "Carla")
	th := v.stealCard()
	v.partition(true)
	for _, when := range []string{"at first", "after a restart"} {
		th.guessPerServer(t.Context())
		if len(th.answered) > 0 {
			t.Fatalf("%s, the servers have answered %d guesses without a quorum", when, len(th.answered))
		}
		for _, s := range v.servers {
			s.Kill()
			s.Start()
		}
	}

	v.partition(false)
	th.exhaust("the time after the separation")
	tally(t, "servers that are apart, and restart", th.usefulGuesses(0), protocol.GuessBudget)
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
			tally(t, what, th.usefulGuesses(0), protocol.GuessBudget)

			v.renewPassword("the calm after " + what)
			v.mustRecover(what)
			t.Logf("%s: the servers have used at most %.0f MiB", what, v.peakMemory())
		})
	}

	// Each guess of the flood waits for a quorum in vain.
	t.Run("guesses without a quorum", func(t *testing.T) {
		v := newVault(t, "Anna", "Ben", "Carla")
		p := v.planAttack()
		v.partition(true)
		attacker := v.flood(p, invitedAttacks...)
		v.partition(false)
		v.mustRecoverDuring("a flood by an invited person that began while the servers were apart", attacker)
	})
}
