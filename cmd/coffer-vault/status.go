package main

import (
	"strings"

	"github.com/spf13/cobra"

	"coffer/internal/human"
)

func (a *app) status() *cobra.Command {
	var dir string
	c := &cobra.Command{
		Use: "status", Short: "Show whether this server works", Args: cobra.NoArgs,
		Long: `Show whether this server works. To see the servers of all friends, run "coffer friends" on your own computer.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := control(dir).status(cmd.Context())
			if err != nil {
				return hinted(err, "start it: sudo coffer-vault up. If that fails, see: journalctl -u "+unit)
			}
			switch friends := strings.Join(s.Friends, ", "); {
			case s.Friends == nil:
				a.printf("! This server belongs to nobody yet. Get a line for your own computer: sudo coffer-vault up\n")
			case s.Owner == "":
				a.printf("! The friends (%s) do not use this server. To see why, run \"coffer friends\" on your own computer.\n", friends)
			case s.Full:
				a.printf("! The disk is full. Free some space. The server then continues by itself.\n")
			case s.Trouble != "":
				a.printf("! This server counts no guesses: %s\n", s.Trouble)
			case s.Unreached:
				a.printf("! Your friends cannot reach this server. Forward its TCP port in your router.\n")
			case !s.Leader:
				a.printf("! This server is not connected to the others (%s). After a start, this takes some seconds. Is its date right?\n", friends)
			default:
				a.printf("✓ %s's server works, and keeps %s. Friends: %s.\n", s.Owner, human.Count(s.Boxes, "password"), friends)
				return nil
			}
			return errAttention
		},
	}
	c.Flags().StringVar(&dir, "dir", defaultDir, "`FOLDER` of the server's data")
	return c
}
