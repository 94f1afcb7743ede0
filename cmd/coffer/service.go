package main

import (
	"context"
	"errors"
	"os"
	"runtime"

	"github.com/spf13/cobra"

	"coffer/machine"
	"coffer/service"
)

func (a *app) serviceCommand() *cobra.Command {
	var supervise bool
	cmd := group("service", "Run the service in the foreground", &cobra.Command{
		Use:   "start",
		Short: "Start the service, now and after each restart",
		Long:  "On Windows and macOS, this also replaces a service that runs, for example after an update.",
		RunE: a.on(func(ctx context.Context, m *machine.Machine, _ []string) error {
			err := a.startService(ctx, m)
			if errors.Is(err, service.ErrNoSystemd) {
				return hint(err, startServiceHint())
			}
			if err == nil {
				a.done("%s", runsByItself())
			}
			return err
		}),
	})

	// On Linux, people use cofferd and systemctl.
	cmd.Hidden = runtime.GOOS == "linux"
	cmd.Flags().BoolVar(&supervise, "supervise", false, "write service.log, and start again after a crash")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if !supervise {
			os.Exit(service.Main([]string{"--config", a.configFile}, flows))
		}
		return service.Supervise(cmd.Context(), a.configFile)
	}
	return cmd
}

func (a *app) startService(ctx context.Context, m *machine.Machine) error {
	return service.Start(ctx, absolute(a.configFile), m.Settings)
}

// runsByItself says when the service runs.
func runsByItself() string {
	switch runtime.GOOS {
	case "windows":
		return "coffer now runs by itself, whenever you are logged in."
	case "darwin":
		return "coffer now runs by itself, whenever you are logged in. It looks for changes every hour."
	}
	return "coffer now runs by itself, even after a restart."
}

const fullDiskAccess = `! macOS hides some of your files from coffer. To back them up, too:
  1. Open System Settings, Privacy & Security, Full Disk Access.
  2. Click +, press Cmd-Shift-G, and type %s
  3. Turn coffer on. Then log out, and log in again.`
