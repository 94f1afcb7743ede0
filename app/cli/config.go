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

func (a *cli) configCommand() *cobra.Command {
	cmd := group("config", "Show, edit or test the settings",
		&cobra.Command{Use: "show", Short: "Print all settings as TOML, including defaults", RunE: a.configShow},
		&cobra.Command{Use: "edit", Short: "Edit the settings file", RunE: a.configEdit},
		&cobra.Command{Use: "test", Short: "Validate the settings and send a test notification",
			RunE: func(cmd *cobra.Command, _ []string) error { return a.TestSettings(cmd.Context()) }})
	cmd.RunE = a.configShow
	return cmd
}

func (a *cli) configShow(*cobra.Command, []string) error {
	cfg, err := config.Load(a.ConfigFile)
	if err != nil {
		return a.ExplainSettings(err)
	}
	text, err := cfg.Encode()
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(a.out, "# %s, with defaults\n%s", a.ConfigFile, text)
	return err
}

// configEdit opens the settings file in the user's editor. If the edited settings are valid, it asks the service to
// reload them.
func (a *cli) configEdit(c *cobra.Command, _ []string) error {
	ctx := c.Context()
	if _, err := os.Stat(a.ConfigFile); err != nil {
		return a.ExplainSettings(err)
	}

	// Debian calls the usual editor "editor".
	usual := map[string]string{"linux": "editor", "darwin": "nano", "windows": "notepad"}
	editor := cmp.Or(os.Getenv("VISUAL"), os.Getenv("EDITOR"), usual[runtime.GOOS], "vi")

	// A shell runs the editor, because the variable may contain arguments.
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", editor+` "$1"`, "sh", a.ConfigFile)
	if runtime.GOOS == "windows" {
		cmd = exec.CommandContext(ctx, editor, a.ConfigFile)
	}
	cmd.Stdin = a.in
	cmd.Stdout = a.out
	cmd.Stderr = a.err
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("running %s: %w", editor, err)
	}

	cfg, err := config.Load(a.ConfigFile)
	if err == nil {
		err = cfg.S3.Check()
	}
	if err != nil {
		return withHint(err, "Correct it: coffer config edit")
	}
	if err := a.ReloadService(ctx, cfg); err != nil {
		return err
	}
	return a.ReportGaps(app.KeyGaps(cfg))
}
