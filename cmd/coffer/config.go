package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"

	"github.com/spf13/cobra"

	"coffer/backup/report"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/notify"
	"coffer/keyring"
	"coffer/service"
)

func (a *app) configCommand() *cobra.Command {
	cmd := group("config", "Show, edit or test the settings",
		&cobra.Command{Use: "show", Short: "Print all settings as TOML, with their defaults", RunE: a.configShow},
		&cobra.Command{Use: "edit", Short: "Edit the settings file", RunE: a.configEdit},
		&cobra.Command{Use: "test", Short: "Check the settings, and send a test notification", RunE: a.configTest})
	cmd.RunE = a.configShow
	return cmd
}

// watchSettings remembers the content of the settings file. The returned function prints the name of the file if it has
// changed since, unless it is the usual file. Otherwise, a forgotten $COFFER_CONFIG would hide that a change does not
// reach the service.
func (a *app) watchSettings() func() {
	file := absolute(a.configFile)

	// A missing file counts as empty.
	before, _ := os.ReadFile(file)
	return func() {
		after, _ := os.ReadFile(file)
		if file != config.UsualFile() && !bytes.Equal(before, after) {
			a.note("  Changed %s.", config.FolderName(file))
		}
	}
}

func (a *app) configShow(*cobra.Command, []string) error {
	u, err := config.LoadUser(a.configFile)
	if err != nil {
		return a.explainSettings(err)
	}
	text, err := u.Encode()
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(a.out, "# %s, with defaults\n%s", a.configFile, text)
	return err
}

// configEdit opens an editor, and tells the service if the result is valid.
func (a *app) configEdit(c *cobra.Command, _ []string) error {
	ctx := c.Context()
	if _, err := os.Stat(a.configFile); err != nil {
		return a.explainSettings(err)
	}

	// Debian calls the usual editor "editor".
	usual := map[string]string{"linux": "editor", "darwin": "nano", "windows": "notepad"}
	editor := cmp.Or(os.Getenv("VISUAL"), os.Getenv("EDITOR"), usual[runtime.GOOS], "vi")

	// A shell runs the editor, because the variable may contain arguments.
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", editor+` "$1"`, "sh", a.configFile)
	if runtime.GOOS == "windows" {
		cmd = exec.CommandContext(ctx, editor, a.configFile)
	}
	cmd.Stdin = a.in
	cmd.Stdout = a.out
	cmd.Stderr = a.err
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("running %s: %w", editor, err)
	}

	u, err := config.LoadUser(a.configFile)
	if err == nil {
		err = u.S3.Check()
	}
	if err != nil {
		return hint(err, "Correct it: coffer config edit")
	}
	if err := a.reloadService(ctx, u); err != nil {
		return err
	}
	return a.reportGaps(keyGaps(u))
}

// keyGaps returns a gap if the state folder has no key, because the service refuses such settings. A running service
// cannot always report this, because the default control socket moves with the state folder.
func keyGaps(u *config.User) []report.Gap {
	_, err := keyring.Load(u.StateDir)
	if err == nil {
		return nil
	}
	return []report.Gap{{
		Kind: "no key",
		Text: human.Sentence(fmt.Sprintf("the service cannot use these settings: %v", err)),
		Hint: noKeyHint,
	}}
}

// configTest checks the settings, gives them to the service, and sends a test notification.
func (a *app) configTest(cmd *cobra.Command, _ []string) error {
	u, err := config.LoadUser(a.configFile)
	if err != nil {
		return a.explainSettings(err)
	}
	if err := u.S3.Check(); err != nil {
		return hint(err, "Backups continue, but the S3 endpoint does not run. Correct it: coffer config edit")
	}

	ctx := cmd.Context()
	if err := a.reloadService(ctx, u); err != nil {
		return hint(err, "See why: coffer status")
	}

	// The service may see other files and networks than this process, so its own test counts.
	told, err := service.NewClient(u.Control).TestNotify(ctx)
	switch {
	case errors.Is(err, service.ErrNotRunning):
		a.printText("The service does not run, so this command tests the notifications itself.")
		told = notify.Test(ctx, u)
	case err != nil:
		return err
	}
	return a.concludeTest(told, keyGaps(u))
}

// concludeTest reports valid settings, and what has become of the test notification. It adds the failed
// notifications to gaps.
func (a *app) concludeTest(told []notify.Delivery, gaps []report.Gap) error {
	result := config.FolderName(a.configFile) + " is valid."
	for _, d := range told {
		if d.Error == "" {
			result += "\n  A test notification went to: " + d.Channel
			continue
		}
		gaps = append(gaps, report.Gap{
			Kind: "not notified",
			Text: human.Sentence(fmt.Sprintf("the test notification did not go to %s: %s", d.Channel, d.Error)),
			Hint: "Correct [notify]: coffer config edit",
		})
	}

	if len(told) == 0 {
		result += "\n  Nobody is notified of problems, because [notify] names no receiver, and there is no desktop."
	}
	return a.conclude(result, result, gaps)
}
