package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/app/keys"
	"coffer/app/op"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
)

func (c *cli) heirsCommand() *cobra.Command {
	var output string
	var all bool
	printCommand := &cobra.Command{
		Use: "print [NAME]", Short: "Reprint a lost sheet", Args: argCount(0, 1),
		Example: "  coffer heirs print clara\n  coffer heirs print --all --output /media/anna/Stick",
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return keys.PrintHeirSheets(ctx, c.session, m, firstArg(args), all, output)
		}),
	}
	printCommand.Flags().BoolVar(&all, "all", false, "print all three sheets")

	replace := &cobra.Command{
		Use: "replace", Short: "Create new sheets and revoke the old ones",
		Long: `Create new sheets. Each disk stops accepting the old ones after its next backup, but they can
still unlock an earlier copy of the disk, so destroy at least two of them. If you cannot, run
"coffer key replace" first.`,
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
			return keys.MakeHeirSheets(ctx, c.session, m, output)
		}),
	}

	cmd := group("heirs", "Print three sheets that let your family open the backups",
		&cobra.Command{
			Use:   "try [NUMBER]",
			Short: "Check that someone still has their sheet",
			Args:  argCount(0, 2),
			RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
				return keys.TryHeirSheet(ctx, c.session, m, strings.Join(args, ""))
			}),
		},
		printCommand, replace,
		&cobra.Command{
			Use: "remove", Short: "Revoke all sheets",
			RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
				return keys.RemoveHeirSheets(ctx, c.session, m)
			}),
		})
	cmd.Long = `Print a sheet for each of three people. With any two sheets and a backup disk, they can open
your backups in any browser without installing anything. One sheet alone unlocks nothing.

Once the sheets exist, this command shows who holds them and which disks accept them. When run
without a terminal, it reads the names from [heirs] in the settings.`
	cmd.RunE = c.withWritableMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
		if m.Ring.Profile().Heirs().Kit == nil {
			// The JSON is the same list, whether the sheets are new or not.
			if err := keys.MakeHeirSheets(ctx, c.session, m, output); err != nil || !c.json {
				return err
			}
		}
		return c.heirsList(m)
	})

	for _, sub := range []*cobra.Command{cmd, printCommand, replace} {
		sub.Flags().StringVarP(&output, "output", "o", "", "write the sheets as PDF files into this `DIR`")
	}
	return cmd
}

// heirsResult is the output of "heirs" with --json.
type heirsResult struct {
	Since  time.Time    `json:"since"` // when the sheets were made or removed
	People []heir       `json:"people"`
	Checks problem.List `json:"checks"`
}

type heir struct {
	Name  string    `json:"name"`           // with the telephone number
	Asked time.Time `json:"asked,omitzero"` // the last "coffer heirs try"
}

// heirsList prints the heirs, the people who hold printed shares of the backup key. It shows when each was last asked
// to check their share, and which targets the shares can unlock.
func (c *cli) heirsList(m *machine.Machine) error {
	s := heirsResult{Since: m.Ring.Profile().Heirs().Since, Checks: m.CheckHeirs()}
	t := c.table()
	c.printText("Sheets of %s:", keyring.SheetDate(s.Since))
	for i, name := range m.Settings.Heirs.People {
		p := heir{name, m.HeirConfirmations()[i]}
		s.People = append(s.People, p)

		asked := "not asked yet"
		if !p.Asked.IsZero() {
			asked = "asked " + op.FormatTime(p.Asked)
		}
		fmt.Fprintf(t, "  %s\t%s\n", human.Line(name), asked)
	}

	c.printProblems(t, s.Checks)
	return errors.Join(c.emitJSON(s), t.Flush())
}
