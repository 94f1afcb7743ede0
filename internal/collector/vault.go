package collector

import "runtime/debug"

const (
	// vaultPercent is the GC percentage while a vault server replays its ledger, which produces a lot of garbage.
	vaultPercent = 25

	// manyAccounts is the number of accounts at which the usual GC percentage needs too much memory.
	manyAccounts = 100_000
)

// TuneVault saves memory during a vault server's startup by collecting garbage more often. Call the returned function
// once the accounts are loaded. It restores the previous GC setting, unless there are very many accounts.
func TuneVault() (loaded func(accounts int)) {
	usual := debug.SetGCPercent(vaultPercent)
	return func(accounts int) {
		if accounts < manyAccounts {
			debug.SetGCPercent(usual)
		}
	}
}
