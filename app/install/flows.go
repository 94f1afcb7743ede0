package install

import (
	"context"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/ask"
)

// Offers returns the flows that a machine which is set up can run, which the web UI offers as buttons.
func Offers(configFile string) []ask.Offer {
	return []ask.Offer{
		{
			Actions: []action.Action{action.EnterNewKey},
			Button:  "Continue with the new key",
			Flow:    op.Flow(configFile, enterKeyFlow),
		},
	}
}

// enterKeyFlow lets the user enter a new backup key in the web UI. It fails unless the machine is already set up.
// Otherwise [Recover] would run a full recovery and replace the running service.
func enterKeyFlow(ctx context.Context, s *op.Session) error {
	if _, err := s.Open(); err != nil {
		return err
	}
	_, err := Recover(ctx, s, RecoverOptions{})
	return err
}
