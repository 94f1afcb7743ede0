package cli

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"runtime"

	"github.com/spf13/cobra"

	"coffer/app"
	"coffer/internal/config"
)

func (c *cli) configCommand() *cobra.Command {
	cmd := group("config", "Show, edit or test the settings",
		&cobra.Command{Use: "show", Short: "Print all settings as TOML, including defaults", RunE: c.configShow},
		&cobra.Command{Use: "edit", Short: "Edit the settings file", RunE: c.configEdit},
		&cobra.Command{Use: "test", Short: "Validate the settings and send a test notification",
			RunE: func(cmd *cobra.Command, _ []string) error { return app.CheckSettings(cmd.Context(), c.session) }})
	cmd.RunE = c.configShow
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
	_, err = fmt.Fprintf(c.out, "# %s, with defaults\n%s", c.session.ConfigFile, text)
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
	if err == nil {
		err = cfg.S3.Check()
	}
	if err != nil {
		return withHint(err, "Correct it: coffer config edit")
	}
	if err := c.session.ReloadService(ctx, cfg); err != nil {
		return err
	}
	return c.session.ReportGaps(app.KeyGaps(cfg))
}
