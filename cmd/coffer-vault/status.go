//go:build linux

package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"coffer/hsm/keystore"
	"coffer/internal/human"
	"coffer/vault/node"
	"coffer/vault/protocol"
)

func (a *app) status() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the health of this server",
		Long: `Show the health of this server. To see all servers, run "coffer friends" on your own computer,
or "coffer-vault cluster status".`,
		RunE: func(*cobra.Command, []string) error { return printStatus(a.dir) },
	}
}

// printStatus prints the state of the server in dir. It returns [errUnhealthy] if the server has a problem.
func printStatus(dir string) error {
	var status node.Status
	if err := callServer(dir, "/status", &status); err != nil {
		return withHint(err, "start it: sudo coffer-vault up. If that fails, see: journalctl -u "+unitName)
	}
	var keys keystore.Location
	if err := callServer(dir, "/keys", &keys); err != nil {
		return err
	}
	defer fmt.Println(" ", describeKeys(keys))

	if problem := describeProblem(&status); problem != "" {
		fmt.Println("!", problem)
		if status.Friends != nil && status.Owner == "" {
			return cmp.Or(printDependents(dir), errUnhealthy)
		}
		return errUnhealthy
	}

	var coverage protocol.Coverage
	if err := callServer(dir, "/coverage", &coverage); err != nil {
		return err
	}
	err := conclude("%s's server is running and counts guesses for %s. Friends: %s.",
		status.Owner, human.Count(status.Accounts, "password"), strings.Join(status.Friends, ", "))
	printCoverage(coverage, len(status.Friends))
	return err
}

// printDependents prints how many passwords still have a share on this server, which tells the operator whether a
// server that has left its vault can be erased.
func printDependents(dir string) error {
	var dependents int
	if err := callServer(dir, "/dependents", &dependents); err != nil {
		return err
	}
	if dependents == 0 {
		fmt.Println("  No password depends on it.")
		return nil
	}
	fmt.Printf("  It still holds a share of %s, so keep it.\n", human.Count(dependents, "password"))
	return nil
}

// printCoverage prints how many passwords are at risk. It has three categories: dependent on a former server, without a
// spare server, and already on too few servers. The second is omitted if there is only one server.
func printCoverage(c protocol.Coverage, servers int) {
	report := func(label string, passwords uint64) {
		if passwords > 0 {
			fmt.Printf("○ %s: %s.\n", label, human.Count(int(passwords), "password"))
		}
	}
	report("Still depending on a former server", c.Former)
	if servers > 1 {
		report("Unable to survive the loss of another server", c.NoSpare)
	}
	report("Stranded on too few servers", c.Stranded)
}

// describeProblem returns the most important problem of a server, or "".
func describeProblem(s *node.Status) string {
	friends := strings.Join(s.Friends, ", ")
	switch {
	case s.Friends == nil:
		return "This server has no owner yet. Get a pairing code for your computer: sudo coffer-vault up"
	case s.Owner == "":
		return "The friends (" + friends + ") do not use this server. " +
			`To see why, run "coffer friends" on your own computer.`
	case s.Full:
		return "The disk is full. The server will resume once you free some space."
	case s.LogError != "":
		return "This server has no log, so each guess takes a few seconds longer: " + s.LogError
	case s.NoInbound:
		return "Your friends cannot reach this server. Forward its TCP port in your router."
	case !s.HasLeader:
		return "This server is not connected to the others (" + friends + "). " +
			"This takes a few seconds after startup. Is its date correct?"
	}
	return ""
}
