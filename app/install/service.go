package install

import (
	"context"
	"runtime"

	"coffer/app/op"
	"coffer/daemon/service"
	"coffer/machine"
)

// StartService starts the service, and makes it start automatically from now on. It returns the errors of [service.Start].
func StartService(ctx context.Context, s *op.Session, m *machine.Machine) error {
	return service.Start(ctx, op.Absolute(s.ConfigFile), m.Settings)
}

// AutostartMessage returns a message explaining when the service runs on this platform.
func AutostartMessage() string {
	switch runtime.GOOS {
	case "windows":
		return "coffer now runs automatically whenever you are logged in."
	case "darwin":
		return "coffer now runs automatically whenever you are logged in. It looks for changes every hour."
	}
	return "coffer now runs automatically, even after a restart."
}

const fullDiskAccess = `1. Open System Settings, Privacy & Security, Full Disk Access.
2. Click +, press Cmd-Shift-G, and type %s
3. Turn coffer on. Then log out and back in.`
