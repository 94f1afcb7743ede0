//go:build linux

package chaos

import (
	"crypto/ed25519"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/test/bench"
	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// memoryLimit is the most resident memory that a server may ever use, in MiB. It equals 256 MB.
const memoryLimit = 256e6 / (1 << 20)

var floodTime = flag.Duration("flood", 0, "how long the worst requests last at least; 0: only a short mix of them")

// planAttack invites the attacker, and starts their account.
func (v *vault) planAttack() *plan {
	v.t.Helper()
	ctx := v.t.Context()
	for _, address := range attackerAddresses {
		v.must("", run("ip", "addr", "replace", address+"/24", "dev", "br0"))
	}

	invitation, err := v.client.Invite(ctx, "Mallory", func() (string, error) { return "", nil })
	v.must("", err)
	guest := &client.Client{Path: filepath.Join(v.dir, "Mallory.vault"), Keys: [][32]byte{{99}}}
	_, err = guest.Join(ctx, invitation.Credential, "", false)
	v.must("", err)
	group, err := v.client.Group(ctx)
	v.must("", err)

	p := &plan{
		List:   group.Membership,
		Victim: v.stealCard().account,
		Owner:  protocol.OwnerKey(guest.Keys[0], group.Membership.Vault),
		Card:   ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)),
	}
	puts := &protocol.PutBatch{Owner: protocol.Public(p.Owner), Parts: []protocol.AccountPart{protocol.NewCardPart(p.Owner, p.Card, 1)}}
	for _, s := range v.peers {
		p.Servers = append(p.Servers, target{s.ID, s.Address})
		testuser.Retry(v.t, "the invited person begins an account", func() error {
			return call(ctx, s, protocol.PathPut, puts, new(protocol.State))
		})
	}
	return p
}

// flood starts the attacks, and returns when they have their full strength. They last until the process is killed.
func (v *vault) flood(p *plan, attacks ...attack) *testuser.Process {
	v.t.Helper()
	p.Attacks = nil
	for _, a := range attacks {
		p.Attacks = append(p.Attacks, a.name)
	}
	file := filepath.Join(v.dir, "plan")
	v.must("", os.WriteFile(file, protocol.Encode(p), 0o600))

	attacker := testuser.New(v.t, attackEnv+"="+file).Start(v.must(os.Executable()))
	attacker.WaitUntil("the flood has its full strength", func() bool {
		v.peakMemory()
		return strings.Contains(attacker.Log(), fullStrength)
	})
	return attacker
}

// peakMemory returns the most resident memory that any server has used since its start, in MiB. It ends the test if a
// server has ended, or has exceeded the limit.
func (v *vault) peakMemory() (peak float64) {
	v.t.Helper()
	for _, s := range v.servers {
		used := bench.Used(s.process).Peak
		if used == 0 {
			v.t.Fatalf("%s's server has ended", s.Name)
		}
		if used > memoryLimit {
			v.t.Fatalf("%s's server has used %.0f MiB", s.Name, used)
		}
		peak = max(peak, used)
	}
	return peak
}

// mustRecoverDuring checks that the owner gets the key while the attacker runs, and reports how this went.
func (v *vault) mustRecoverDuring(what string, attacker *testuser.Process) {
	v.t.Helper()
	began, attempts := time.Now(), 0
	var recovery *client.Recovery // it is kept, so that all attempts cost one try
	testuser.Retry(v.t, "the right password works during "+what, func() (err error) {
		v.peakMemory()
		attempts++
		if recovery == nil {
			if recovery, err = client.Find(v.t.Context(), v.card); err != nil {
				return err
			}
		}
		got, err := recovery.Try(v.t.Context(), "right")
		if err == nil && got.Key != key {
			return errors.New("the vault returns another key")
		}
		return err
	})
	if attacker.Exited() {
		v.t.Fatal("the attacker has ended too early")
	}
	v.t.Logf("%s: the owner has the key after %v, at attempt %d; peak so far %.0f MiB",
		what, time.Since(began).Round(time.Second/10), attempts, v.peakMemory())
}

// TestWorstRequests sends the only server of a vault each kind of bad request, and then all kinds together. The server
// never needs more than 256 MB, and returns the owner's key during each attack.
func TestWorstRequests(t *testing.T) {
	need.Slow(t)
	v := newVault(t, "Anna")
	p := v.planAttack()
	all := slices.Concat(unauthenticatedAttacks, invitedAttacks)
	endure := func(what string, least time.Duration, attacks ...attack) {
		end := time.Now().Add(least)
		attacker := v.flood(p, attacks...)
		defer attacker.Kill()
		v.mustRecoverDuring(what, attacker)
		time.Sleep(time.Until(end))
	}

	if *floodTime > 0 {
		for _, a := range all {
			endure(a.name, *floodTime*3/4/time.Duration(len(all)), a)
		}
	}
	endure("all together", *floodTime/4, all...)
	t.Logf("the server has used at most %.0f MiB", v.peakMemory())
}
