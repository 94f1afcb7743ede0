package cli

import (
	"context"
	"errors"
	"os"
	"runtime"

	"github.com/spf13/cobra"

	"coffer/app/install"
	"coffer/app/op"
	"coffer/app/web"
	"coffer/daemon/service"
	"coffer/internal/errhint"
	"coffer/machine"
)

func (c *cli) serviceCommand() *cobra.Command {
	var supervise bool
	cmd := group("service", "Run the service in the foreground", &cobra.Command{
		Use:   "start",
		Short: "Start the service now and after every reboot",
		Long: `Start the service now and after every reboot. On Windows and macOS, this also replaces a running
service, for example after an update.`,
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
			err := install.StartService(ctx, c.session, m)
			if errors.Is(err, service.ErrNoSystemd) {
				return errhint.Advise(err, op.StartServiceHint())
			}
			if err == nil {
				c.session.Done("%s", install.AutostartMessage())
			}
			return err
		}),
	})

	// On Linux, people use systemctl. Without systemd, the setup and the status suggest this command.
	cmd.Hidden = runtime.GOOS == "linux"
	cmd.Flags().BoolVar(&supervise, "supervise", false, "log to service.log and restart after a crash")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if !supervise {
			os.Exit(service.Main([]string{"--config", c.session.ConfigFile}, web.ForService))
		}
		return service.Supervise(cmd.Context(), c.session.ConfigFile)
	}
	return cmd
}
