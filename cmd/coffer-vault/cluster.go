//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"coffer/internal/human"
	"coffer/internal/secret"
	"coffer/vault/cluster"
	"coffer/vault/protocol"
)

const serverListHelp = `

Standard input has one line per server: a name of your choice, followed by the pairing code that "coffer-vault up"
printed there. If the command is interrupted, run it again.

    vault-1  vault-1.example.com  7KQM-2XWD-9H4T-B6RA`

// admin is one run of a cluster command.
type admin struct {
	keys string // the directory with the operator keys
}

func clusterCommand() *cobra.Command {
	a := new(admin)
	root := &cobra.Command{
		Use:   "cluster",
		Short: "Manage a vault cluster run by a single organization",
		Long: `Manage the servers of an organization's vault. Run these commands on an administrator's computer
rather than on a server, because the operator keys determine which servers the apps trust.`,
		Args: noArgs,
		RunE: func(c *cobra.Command, _ []string) error { return c.Help() },
	}

	create := &cobra.Command{
		Use:   "create",
		Short: "Create a cluster from three to seven new servers",
		Long:  "Create a cluster and store one operator key per server in the --keys directory." + serverListHelp,
		RunE:  a.change(cluster.Create),
	}
	add := &cobra.Command{
		Use:   "add",
		Short: "Add servers",
		Long: "Add servers to the cluster, which needs a majority of the operator keys. A cluster cannot shrink again,\n" +
			"because that would lower the number of servers that an attacker needs." + serverListHelp,
		RunE: a.change(cluster.Add),
	}

	for _, c := range []*cobra.Command{create, add, a.replace(), a.status(), a.group(), a.invite()} {
		if c.Args == nil {
			c.Args = noArgs
		}
		c.Flags().StringVar(&a.keys, "keys", "", "`DIR` that holds the operator keys and the cluster description")
		c.PreRunE = func(c *cobra.Command, _ []string) error {
			if a.keys == "" {
				return usageError(c, errors.New("--keys is required"))
			}
			return nil
		}
		root.AddCommand(c)
	}
	return root
}

// change builds a subcommand that reads a list of servers from standard input, applies a cluster operation to them and
// prints the resulting status.
func (a *admin) change(
	apply func(ctx context.Context, dir string, servers []cluster.Server) error,
) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, _ []string) error {
		servers, err := readServers(os.Stdin)
		if err != nil {
			return usageError(c, err)
		}
		if err := apply(c.Context(), a.keys, servers); err != nil {
			return err
		}

		// The change has succeeded, so the problem of another server does not affect the exit status.
		status, err := cluster.Inspect(c.Context(), a.keys)
		if err != nil {
			return err
		}
		return printCluster(status)
	}
}

// readServers parses one server per line: a name, an address and a pairing code. The list comes from standard input
// because pairing codes are secret and other users can see command-line arguments.
func readServers(in io.Reader) (servers []cluster.Server, err error) {
	text, err := secret.ReadText(in)
	if err != nil {
		return nil, err
	}

	for i, line := range strings.Split(text, "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		pairing, err := protocol.ParseCredential(strings.Join(fields[1:], " "))
		if err != nil || len(fields) < 3 {
			return nil, fmt.Errorf("line %d is not a name, an address and a pairing code", i+1)
		}
		servers = append(servers, cluster.Server{Name: fields[0], Pairing: pairing})
	}
	if len(servers) == 0 {
		return nil, errors.New("standard input lists no servers")
	}
	return servers, nil
}

func (a *admin) replace() *cobra.Command {
	o := cluster.ReplaceOptions{InvitationsEnded: warnOfEndedInvitations}
	c := &cobra.Command{
		Use:   "replace",
		Short: "Replace servers with new ones",
		Long: `Replace the servers with these names. An old server stops answering guesses at once, and each password gets a
share on the new one only when its owner's device is next online. The command therefore refuses to strand the passwords
of dormant users unless --abandon confirms their number. To change hardware without that risk, see "coffer-vault export".

Until "coffer-vault down" has destroyed the keys of an old server, replacing it back undoes the change.` + serverListHelp,
	}
	abandon := c.Flags().Uint64("abandon", 0, "proceed even if up to `N` passwords stop working")
	c.Flags().BoolVar(&o.NewKeys, "new-key", false,
		"also replace the operator key, using a majority of the keys, which ends its invitations; the server may stay the same")

	c.RunE = a.change(func(ctx context.Context, dir string, servers []cluster.Server) error {
		if c.Flags().Changed("abandon") {
			o.Abandon = abandon
		}
		err := cluster.Replace(ctx, dir, servers, o)
		if stranding, ok := errors.AsType[*cluster.StrandingError](err); ok {
			const hint = "wait for their owners' devices, move the server with coffer-vault export, or confirm with --abandon %d"
			return withHint(err, fmt.Sprintf(hint, stranding.Passwords))
		}
		switch {
		case errors.Is(err, cluster.ErrCoverageUnknown):
			return withHint(err, "start or update the servers. If all are lost, confirm with --abandon 0")
		case errors.Is(err, cluster.ErrNoOperatorKey):
			return withHint(err, "if the key is lost, add --new-key")
		}
		return err
	})
	return c
}

// warnOfEndedInvitations tells the operator who must be invited again.
func warnOfEndedInvitations(names []string) {
	fmt.Fprintf(os.Stderr, "! Replacing the operator key ends its invitations for %s.\n"+
		"  Until they enter a new one, their password keeps working, but they cannot change it or their card, or move it to new servers.\n"+
		"  Invite each of them again: coffer-vault cluster invite NAME --keys DIR\n", human.And(names))
}

func (a *admin) status() *cobra.Command {
	c := &cobra.Command{
		Use:   "status",
		Short: "Show the state of all servers and any passwords at risk",
		Long: `Show the state of all servers and any passwords at risk. Exits with status 1 if a server needs
attention.`,
	}
	asJSON := c.Flags().Bool("json", false, "print JSON")
	c.RunE = func(c *cobra.Command, _ []string) error {
		status, err := cluster.Inspect(c.Context(), a.keys)
		if err != nil {
			return err
		}

		if *asJSON {
			err = json.NewEncoder(os.Stdout).Encode(status)
		} else {
			err = printCluster(status)
		}
		if err != nil {
			return err
		}
		if needsAttention(status) {
			return errUnhealthy
		}
		return nil
	}
	return c
}

func needsAttention(s *cluster.Status) bool {
	return !s.Counted || slices.ContainsFunc(s.Servers, func(o cluster.ServerStatus) bool { return o.Problem != "" })
}

func printCluster(s *cluster.Status) error {
	for _, server := range s.Servers {
		if server.Problem == "" {
			fmt.Printf("  %s at %s is healthy.\n", server.Name, server.Address)
		} else {
			fmt.Printf("! %s at %s %s.\n", server.Name, cmp.Or(server.Address, "an unknown address"), server.Problem)
		}
	}
	if !s.Counted {
		fmt.Println("! No server reported how many passwords are at risk.")
	}

	coverage := protocol.Coverage{Former: s.Former, NoSpare: s.NoSpare, Stranded: s.Stranded}
	printCoverage(coverage, len(s.Servers))
	if coverage == (protocol.Coverage{}) && !needsAttention(s) {
		return conclude("A new password needs %d of the %d servers, and every password survives the loss of one.",
			s.Threshold, len(s.Servers))
	}
	return nil
}

func (a *admin) group() *cobra.Command {
	return &cobra.Command{
		Use:   "group",
		Short: "Print the cluster description for an app to pin",
		Long: `Print the public operator keys and the server addresses as a single string, which contains no
secrets. Compile it into the app, and have the app's backend return it to the users of this
cluster.`,
		RunE: func(c *cobra.Command, _ []string) error {
			status, err := cluster.Inspect(c.Context(), a.keys)
			if err != nil {
				return err
			}
			if status.Group == "" {
				return withHint(errors.New("too few servers responded to confirm the membership"),
					"see: coffer-vault cluster status")
			}
			_, err = fmt.Println(status.Group)
			return err
		},
	}
}

func (a *admin) invite() *cobra.Command {
	return &cobra.Command{
		Use:   "invite NAME",
		Short: "Print an invitation that lets a computer use the cluster",
		Long: `Print an invitation for "coffer friends join". It lets one person protect their password with this
cluster, and gives them no vote. Send it privately, because anyone can use it for 31 days. The
users of an app need no invitation.`,
		Args: func(c *cobra.Command, args []string) error { return usageError(c, cobra.ExactArgs(1)(c, args)) },
		RunE: func(c *cobra.Command, args []string) error {
			invitation, err := cluster.Invite(c.Context(), a.keys, args[0])
			if err != nil {
				return err
			}
			_, err = fmt.Println(invitation)
			return err
		},
	}
}
