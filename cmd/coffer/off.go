package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/sheet"
	"coffer/service"
)

func (a *app) offCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "off",
		Short: "Stop for good, and remove the key from this machine",
		Long: `Off stops the service and removes the key. The backups stay, and open with your paper key or
password: "coffer recover" continues with them.`,
		RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, _ []string) error {
			return a.off(ctx, m, yes)
		}),
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "ask nothing")
	return cmd
}

// off stops the service, and removes the key from this machine. Without yes, the user must type the machine's name
// first.
func (a *app) off(ctx context.Context, m *machine.Machine, yes bool) error {
	// The newest paper key may not open all backups yet.
	if !a.json {
		printFindings(a.err, append(checkup.Keys(m), sheet.Findings(m)...))
	}

	if !yes {
		if !a.interactive() {
			return usagef("missing --yes")
		}
		const prompt = "Only your paper key or password opens the backups after this. Type %q to go on: "
		typed, err := a.ask(ctx, fmt.Sprintf(prompt, m.Settings.Host))
		if err != nil {
			return err
		}
		if typed != m.Settings.Host {
			return errors.New("nothing was changed")
		}
	}

	if err := service.Stop(ctx, m.Settings); err != nil {
		return err
	}
	if err := m.Off(); err != nil {
		return err
	}

	a.done("coffer is off. Your backups are still here:")
	for _, t := range m.Targets() {
		a.printText("  %s  %s", t.Name, t.Address())
	}
	return nil
}
