package app

import (
	"context"
	"os"
	"runtime"

	"coffer/daemon/service"
	"coffer/machine"
)

func (a *App) StartService(ctx context.Context, m *machine.Machine) error {
	return service.Start(ctx, Absolute(a.ConfigFile), m.Settings)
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

// HasDesktop reports whether this process runs in a session of X11 or Wayland.
func HasDesktop() bool {
	hasDisplay := os.Getenv("DISPLAY") != "" || os.Getenv("WAYLAND_DISPLAY") != ""
	return hasDisplay && os.Getenv("XDG_RUNTIME_DIR") != ""
}
