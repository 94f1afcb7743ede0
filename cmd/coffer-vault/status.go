package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"coffer/hsm/keystore"
	"coffer/internal/human"
	"coffer/vault/node"
)

func (a *app) status() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show whether this server works",
		Long: `Show whether this server works. To see the servers of all friends, run "coffer friends" on your own computer.`,
		RunE: func(*cobra.Command, []string) error {
			var s node.Status
			if err := ask(a.dir, "/status", &s); err != nil {
				return hinted(err, "start it: sudo coffer-vault up. If that fails, see: journalctl -u "+unit)
			}
			var keys keystore.Location
			if err := ask(a.dir, "/keys", &keys); err != nil {
				return err
			}
			defer fmt.Println(" ", describeKeys(keys))

			switch friends := strings.Join(s.Friends, ", "); {
			case s.Friends == nil:
				fmt.Printf("! This server belongs to nobody yet. Get a line for your own computer: sudo coffer-vault up\n")
			case s.Owner == "":
				fmt.Printf("! The friends (%s) do not use this server. To see why, run \"coffer friends\" on your own computer.\n", friends)
			case s.Full:
				fmt.Printf("! The disk is full. Free some space. The server then continues by itself.\n")
			case s.Trouble != "":
				fmt.Printf("! This server allows only one guess an hour: %s\n", s.Trouble)
			case s.Unreached:
				fmt.Printf("! Your friends cannot reach this server. Forward its TCP port in your router.\n")
			case !s.Leader:
				fmt.Printf("! This server is not connected to the others (%s). After a start, this takes some seconds. Is its date right?\n", friends)
			default:
				conclude("%s's server works, and keeps %s. Friends: %s.", s.Owner, human.Count(s.Accounts, "password"), friends)
				return nil
			}
			return errAttention
		},
	}
}
