package machine

import (
	"testing"

	"coffer/internal/config"
)

func TestTakeTurn(t *testing.T) {
	settings := new(config.User)
	settings.StateDir = t.TempDir()
	service, command := &Machine{Settings: settings}, &Machine{Settings: settings}

	release, first := service.TakeTurn()
	_, during := command.TakeTurn()
	release()
	release, after := command.TakeTurn()
	release()
	if !first || during || !after {
		t.Errorf("got the turn: at first %v, while it was taken %v, afterwards %v", first, during, after)
	}
}
