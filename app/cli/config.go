package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"

	"github.com/spf13/cobra"

	"coffer/app"
	"coffer/app/space"
	"coffer/internal/config"
	"coffer/machine"
)

func (c *cli) configCommand() *cobra.Command {
	cmd := group("config", "Show, edit or test the settings",
		&cobra.Command{Use: "show", Short: "Print all settings as TOML, including defaults", RunE: c.configShow},
		&cobra.Command{Use: "edit", Short: "Edit the settings file", RunE: c.configEdit},
		&cobra.Command{Use: "test", Short: "Validate the settings and send a test notification",
			RunE: func(cmd *cobra.Command, _ []string) error { return app.CheckSettings(cmd.Context(), c.session) }},
		c.configConfirmCommand())
	cmd.RunE = c.configShow
	return cmd
}

func (c *cli) configConfirmCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "confirm",
		Short: "Confirm a retention policy that keeps less",
		Long: `If you change [keep] in the settings so that it keeps less, coffer also keeps what the previous
policy kept until you confirm the new one. This command shows how many backups it will delete,
and asks.`,
		Args: argCount(0, 0),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
			return space.ConfirmKeep(ctx, c.session, m, yes)
		}),
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return cmd
}

func (c *cli) configShow(*cobra.Command, []string) error {
	cfg, err := config.Load(c.session.ConfigFile)
	if err != nil {
		return c.session.ExplainSettings(err)
	}
	text, err := cfg.Encode()
	if err != nil {
		return err
	}

	heading := fmt.Sprintf("# %s, with defaults\n", c.session.ConfigFile)
	for _, e := range cfg.Ignored {
		heading += fmt.Sprintf("# ignored: %s: %v\n", e.Field, e.Err)
	}
	_, err = fmt.Fprint(c.out, heading, text)
	return err
}

// configEdit opens the settings file in the user's editor. If the edited settings are valid, it asks the service to
// reload them.
func (c *cli) configEdit(cmd *cobra.Command, _ []string) error {
	ctx := cmd.Context()
	if _, err := os.Stat(c.session.ConfigFile); err != nil {
		return c.session.ExplainSettings(err)
	}

	// Debian calls the usual editor "editor".
	usual := map[string]string{"linux": "editor", "darwin": "nano", "windows": "notepad"}
	editor := cmp.Or(os.Getenv("VISUAL"), os.Getenv("EDITOR"), usual[runtime.GOOS], "vi")

	// A shell runs the editor, because the variable may contain arguments.
	editing := exec.CommandContext(ctx, "/bin/sh", "-c", editor+` "$1"`, "sh", c.session.ConfigFile)
	if runtime.GOOS == "windows" {
		editing = exec.CommandContext(ctx, editor, c.session.ConfigFile)
	}
	editing.Stdin = c.in
	editing.Stdout = c.out
	editing.Stderr = c.err
	if err := editing.Run(); err != nil {
		return fmt.Errorf("running %s: %w", editor, err)
	}

	cfg, err := config.Load(c.session.ConfigFile)
	if err != nil {
		return withHint(err, "Correct it: coffer config edit")
	}
	if err := app.CheckTolerated(cfg); err != nil {
		return err
	}
	if err := c.session.ReloadService(ctx, cfg); err != nil {
		return err
	}
	return c.session.ReportGaps(app.ReloadGaps(c.session, cfg))
}
