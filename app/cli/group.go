package cli

import (
	"context"

	"github.com/spf13/cobra"

	"coffer/machine"
)

func (c *cli) groupCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "group",
		Short: "Print the friends' servers for an app",
		Long: `Print the list of friends and their server addresses as a single string, which contains no
secrets. An app's backend passes it to users along with their tickets. Each friend must first
allow the app by running:

  coffer-vault up --app KEY --max-accounts N`,
		RunE: c.withMachine(c.printGroup),
	}
}

// groupResult is the output of "friends group" with --json.
type groupResult struct {
	Group     string   `json:"group"`
	Addresses []string `json:"addresses"` // that the group contains
}

func (c *cli) printGroup(ctx context.Context, m *machine.Machine, _ []string) error {
	group, err := m.VaultClient().Group(ctx)
	if err != nil {
		return err
	}

	for _, address := range group.Addresses {
		c.note("The users of the app must reach %s.", address)
	}
	c.printText("%s", group)
	return c.emitJSON(groupResult{group.String(), group.Addresses})
}
