package collector

import "runtime/debug"

const (
	// vaultPercent is the growth of the heap while a vault server replays its ledger, which makes a lot of garbage.
	vaultPercent = 25

	// manyAccounts is the size from which a vault server would need too much memory with the usual setting.
	manyAccounts = 100_000
)

// LimitVault limits the garbage of a vault server. Call it before the server reads its ledger. Then call loaded with
// the number of accounts, which restores the usual setting for a small vault.
func LimitVault() (loaded func(accounts int)) {
	usual := debug.SetGCPercent(vaultPercent)
	return func(accounts int) {
		if accounts < manyAccounts {
			debug.SetGCPercent(usual)
		}
	}
}
