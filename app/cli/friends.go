package cli

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"coffer/app/install"
	"coffer/app/keys"
	"coffer/internal/ask"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/checkup"
)

func (c *cli) friendsCommand() *cobra.Command {
	show := c.withMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
		return c.checkFriends(ctx, m)
	})

	var address string
	cmd := &cobra.Command{
		Use:   "friends",
		Short: "Show or change who protects your password",
		Long: `Manage the friends whose servers protect your password. Each friend runs one server and has one
vote, and membership changes require a majority.

Nobody can guess your password without your card. An attacker who has the card gets ten guesses.
If one of three friends helps the attacker, the limit rises to twenty; if two do, there is no
limit. Replacing a server can allow more guesses.

The command fails if your password would not open your backups right now.`,
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, _ []string) error {
			if address != "" {
				if err := m.VaultClient().SetPublicAddress(ctx, address); err != nil {
					return err
				}
				c.printText("New invitations and cards will use %s. To print your card again: coffer key print",
					address)
				_, err := c.listFriends(ctx, m)
				return err
			}
			return c.checkFriends(ctx, m)
		}),
	}
	cmd.Flags().StringVar(&address, "address", "", "change your server's public `ADDRESS` in new invitations and cards")

	var o keys.PasswordOptions
	join := &cobra.Command{
		Use:   "join",
		Short: "Enter a friend's invitation or your server's pairing code",
		Long: `Join a vault by entering an invitation or a pairing code. A friend's invitation gives you access
to their group's servers, while the pairing code from "coffer-vault up" registers that server as
yours, replacing any previous one. If a server has moved, enter its new address without a code.
In a script, pass the invitation or pairing code on standard input.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := os.Lstat(c.session.ConfigFile); errors.Is(err, os.ErrNotExist) && c.session.Interactive {
				return c.emitResult(install.Setup(cmd.Context(), c.session, install.SetupOptions{}))
			}
			run := func(ctx context.Context, m *machine.Machine, _ []string) error {
				return c.emitVault(keys.JoinVault(ctx, c.session, m, o))
			}
			return c.withMachine(run)(cmd, args)
		},
	}
	join.Flags().BoolVar(&o.NewVault, "new", false,
		"switch to the vault in the invitation, or start a new vault with your server")
	addPasswordFlag(join, &o)

	listCmd := &cobra.Command{Use: "list", Short: "Show friends, their servers and anything that needs attention", RunE: show}
	invite := &cobra.Command{
		Use:   "invite NAME",
		Short: "Print an invitation for someone",
		Long: `Print an invitation that lets someone use the servers. An invitation does not count as a
vote, so if the person runs a server and should become a friend, also run
"coffer friends confirm NAME".`,
		Args: argCount(1, 1),
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return c.emitResult(keys.Invite(ctx, c.session, m, args[0]))
		}),
	}

	confirm := &cobra.Command{
		Use:   "confirm NAME",
		Short: "Vote to make an invited person a friend",
		Long: `Vote for an invited person by entering the confirmation code that "coffer friends" shows on
their computer. Get the code by phone or in person, because it proves who used your invitation.
Once they have a server and a majority of the votes, they become a friend, replacing any friend
of the same name. In a script, pass the code on standard input.`,
		Args: argCount(1, 1),
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return c.emitVault(keys.ConfirmFriend(ctx, c.session, m, args[0]))
		}),
	}

	remove := &cobra.Command{
		Use:   "remove NAME",
		Short: "Vote to remove a friend",
		Long: `Vote to remove a friend, and revoke the invitations you issued for that name. The removal takes
effect once a majority of the friends have voted for it.`,
		Args: argCount(1, 1),
		RunE: c.withMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			return c.emitVault(keys.RemoveFriend(ctx, c.session, m, args[0]))
		}),
	}

	cmd.AddCommand(listCmd, join, invite, confirm, remove, c.groupCommand())
	return cmd
}

// friendsResult is the output of "friends" with --json.
type friendsResult struct {
	Friends []friendResult `json:"friends"`
	Checks  problem.List   `json:"checks"`
	Code    string         `json:"code,omitempty"` // to read out to the friends, while you wait for their votes
}

type friendResult struct {
	Name    string `json:"name"`
	Address string `json:"address,omitempty"` // at which this machine has last reached the server
	Online  bool   `json:"online"`
}

// emitVault prints the vault's state as JSON if --json is set and state is not nil. It does so even if the preceding
// operation failed with err. It returns err, joined with any error from printing.
func (c *cli) emitVault(state *keys.VaultState, err error) error {
	if state == nil {
		return err
	}

	out := friendsResult{Checks: state.Checks}
	if state.Candidacy != nil {
		out.Code = state.Candidacy.Code.String()
	}
	for _, f := range state.Friends {
		out.Friends = append(out.Friends, friendResult{f.Name, f.Address, f.OfflineSince.IsZero()})
	}
	return errors.Join(err, c.emitJSON(out))
}

// checkFriends lists the friends, and fails if the password would not work.
func (c *cli) checkFriends(ctx context.Context, m *machine.Machine) error {
	state, err := c.listFriends(ctx, m)
	if err != nil {
		return err
	}
	return checkup.PasswordError(m, state.Report)
}

// listFriends checks the vault, and lists the friends and the open invitations.
func (c *cli) listFriends(ctx context.Context, m *machine.Machine) (*keys.VaultState, error) {
	r, err := keys.CheckVault(ctx, m)
	if err != nil {
		return nil, err
	}

	// The findings are the result here, so even the warnings go to standard output.
	for _, f := range r.Checks {
		c.printText("%s", keys.VaultMessage(f))
	}
	c.printText("")
	t := c.table()
	for _, f := range r.Friends {
		state := ask.CheckMark
		switch {
		case !f.OfflineSince.IsZero():
			state = "! offline"
		case f.Leaderless:
			state = "○ is not connected to the others"
		case r.Password != nil && !f.HasKey:
			state = "○ has no part of your password"
		}
		fmt.Fprintf(t, "  %s\t%s\t%s\n", f.Name, f.Address, state)
	}

	for _, l := range r.Invitations {
		state := "○ has no server"
		switch {
		case l.Redeemers == 0:
			state = "○ can use your invitation until " + l.Expires.Format("2 January")
		case l.HasServer && l.Voted:
			state = "○ has your vote, waiting for more friends"
		case l.HasServer:
			state = "○ has a server, waiting for your vote"
		}
		fmt.Fprintf(t, "  %s\t\t%s\n", l.Name, state)
	}
	return r, c.emitVault(r, t.Flush())
}
