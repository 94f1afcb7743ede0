package ledger

import (
	"testing"

	"coffer/vault/protocol"
)

// This model complements the one in model_test.go, which limits an attacker. Here an owner whose admission has ended enters the
// right password again and again, at every mix of current servers and servers of 1.0.0-rc.5, which accept no reset from them.

// uninvitedVault is the account on each server.
type uninvitedVault struct {
	rules    Rules
	quorum   Quorum
	upgraded mask
	accounts []Account
}

func newUninvitedVault(servers int, holders, upgraded mask) *uninvitedVault {
	v := &uninvitedVault{
		rules:    Rules{Budget: protocol.GuessBudget, Verify: func(any, protocol.PublicKey) bool { return true }},
		quorum:   Quorum{Friends: servers, Members: mask(1<<servers - 1).ids(), Record: Placement{Threshold: servers/2 + 1}},
		upgraded: upgraded,
	}
	copy(v.quorum.Record.Servers[:], holders.ids())
	for range servers {
		v.accounts = append(v.accounts, Account{Numbers: protocol.Numbers{1, 1}})
	}
	return v
}

func (v *uninvitedVault) version(server protocol.ServerID) uint64 {
	if v.upgraded.has(int(server[0] - 'a')) {
		return protocol.ResetVersion
	}
	return protocol.QuorumVersion
}

// uses returns how often the password works, up to limit. accepts decides whether an upgraded server stores a reset.
func (v *uninvitedVault) uses(limit int, accepts bool) int {
	owner := protocol.PublicKey{1}
	for use := range limit {
		var reset uint64
		for _, account := range v.accounts {
			reset = max(reset, account.Numbers[protocol.KindReset])
		}
		if !v.answers(&protocol.Guess{Account: owner.AccountID(), Scope: protocol.GuessScope{1, 1, reset}, Element: protocol.Element{byte(use)}}) {
			return use
		}

		put := &protocol.Put{Owner: owner, Part: protocol.AccountPart{Kind: protocol.KindReset, Number: reset + 1}}
		for i := range v.accounts {
			if v.upgraded.has(i) && accepts {
				v.accounts[i], _ = v.rules.Judge(owner.AccountID(), v.accounts[i], put)
			}
		}
	}
	return limit
}

// answers gives g to all servers, and reports whether enough of the record's servers release it.
func (v *uninvitedVault) answers(g *protocol.Guess) bool {
	var reports []Report
	for i := range v.accounts {
		v.accounts[i], _ = v.rules.Judge(g.Account, v.accounts[i], g)
		reports = append(reports, Report{Server: serverID(i), Scope: v.accounts[i].Numbers.Scope(), Guesses: v.accounts[i].Guesses})
	}

	released := 0
	for i, account := range v.accounts {
		if v.quorum.Record.Has(serverID(i)) && v.rules.Releases(account, g, v.quorum, reports, reports) {
			released++
		}
	}
	return released >= v.quorum.Record.Threshold
}

func TestModelOfUninvitedOwner(t *testing.T) {
	const often = 2 * protocol.GuessBudget
	for _, servers := range []int{1, 3, 4, 5} {
		all, threshold := mask(1<<servers-1), servers/2+1
		for holders := range all + 1 {
			if holders.len() < threshold {
				continue
			}
			for upgraded := range all + 1 {
				// Without a quorum of upgraded servers, the password works as often as it does with none.
				want := protocol.GuessBudget
				if (upgraded & holders).len() >= threshold {
					want = often
				}

				v := newUninvitedVault(servers, holders, upgraded)
				if got := v.uses(often, v.quorum.AcceptsReset(v.version)); got != want {
					t.Errorf("%d servers, shares on %05b, %05b upgraded: the password works %d times, want %d",
						servers, holders, upgraded, got, want)
				}
			}
		}
	}
}

func TestModelNeedsQuorumForReset(t *testing.T) {
	v := newUninvitedVault(3, maskOf("abc"), maskOf("a"))
	if got := v.uses(protocol.GuessBudget, true); got != 1 {
		t.Errorf("the password works %d times, want that a reset on one server of three blocks it", got)
	}
}

func TestNoResetWithoutRecord(t *testing.T) {
	q := Quorum{Friends: 1, Members: maskOf("a").ids()}
	if q.AcceptsReset(func(protocol.ServerID) uint64 { return protocol.Version }) {
		t.Error("a stranger's reset would create an account")
	}
}
