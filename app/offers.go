package app

import (
	"slices"

	"coffer/app/dismiss"
	"coffer/app/gateway"
	"coffer/app/install"
	"coffer/app/keys"
	"coffer/app/restore"
	"coffer/app/space"
	"coffer/app/targets"
	"coffer/internal/ask"
)

// Offers returns the flows of all features, which the web UI offers as buttons. They may run inside the service, so none
// of them restarts it.
func Offers(configFile string) []ask.Offer {
	return slices.Concat(
		gateway.Offers(configFile),
		restore.Offers(configFile),
		dismiss.Offers(configFile),
		keys.Offers(configFile),
		targets.Offers(configFile),
		space.Offers(configFile),
		install.Offers(configFile),
	)
}
