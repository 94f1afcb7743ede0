package machine

import (
	"testing"

	"coffer/internal/config"
)

func TestTryLockMaintenance(t *testing.T) {
	settings := new(config.Settings)
	settings.StateDir = t.TempDir()
	service, command := &Machine{Settings: settings}, &Machine{Settings: settings}

	release, first := service.TryLockMaintenance()
	_, during := command.TryLockMaintenance()
	release()
	release, after := command.TryLockMaintenance()
	release()
	if !first || during || !after {
		t.Errorf("got the lock: at first %v, while it was taken %v, afterwards %v", first, during, after)
	}
}
