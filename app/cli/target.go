package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"coffer/app/targets"
	"coffer/internal/human"
	"coffer/machine"
)

func (c *cli) targetCommand() *cobra.Command {
	var o targets.AddOptions
	add := &cobra.Command{
		Use: "add [PLACE]", Short: "Back up to another disk, bucket or server",
		Long: `Add a target that holds its own complete backups. PLACE is a folder, a disk,
https://HOST/BUCKET, sftp://HOST/PATH or rclone:REMOTE:PATH.

A bucket must exist already. Its access key is read from AWS_ACCESS_KEY_ID and
AWS_SECRET_ACCESS_KEY. If they are not set, you are prompted for it.`,
		Example: "  coffer target add /media/anna/Backup\n  coffer target add https://s3.example.org/anna-backups",
		Args:    argCount(0, 1),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			o.Location = firstArg(args)
			return targets.Add(ctx, c.session, m, o)
		}),
	}
	add.Flags().StringVar(&o.Name, "name", "", "`NAME` of the new target")
	add.Flags().BoolVar(&o.CopySnapshots, "history", false, "also copy your existing backups")
	addLoginFlags(add, &o.Login)
	addLockFlag(add, &o.LockDays)
	addNTFSFlag(add, &o.AllowNTFS)
	addProgramsFlag(add, &o.Programs)

	cmd := group("target", "Add, list, move or remove disks, buckets and servers", add,
		&cobra.Command{Use: "list", Short: "List the targets", RunE: c.withMachine(c.targetList)},
		c.targetEditCommand(),
		c.targetMoveCommand(),
		&cobra.Command{Use: "remove NAME", Short: "Stop backing up to a target, but keep its existing backups", Args: argCount(1, 1),
			RunE: c.withWritableMachine(c.withArgument(targets.Remove))})
	cmd.RunE = c.withMachine(c.targetList)
	return cmd
}

func (c *cli) targetEditCommand() *cobra.Command {
	var lockDays int
	cmd := &cobra.Command{
		Use: "edit [NAME]", Short: "Enter a new access key for a bucket, or lock its backups",
		Example: "  coffer target edit anna-backups\n  coffer target edit anna-backups --lock 60",
		Args:    argCount(0, 1),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			if lockDays != 0 {
				return targets.Lock(ctx, c.session, m, firstArg(args), lockDays)
			}
			return targets.Edit(ctx, c.session, m, firstArg(args))
		}),
	}
	addLockFlag(cmd, &lockDays)
	return cmd
}

func (c *cli) targetMoveCommand() *cobra.Command {
	var o targets.MoveOptions
	cmd := &cobra.Command{
		Use: "move [NAME] [PLACE]", Short: "Move to a new disk, bucket or server, with all old versions",
		Long: `Copy the backups of the target NAME to PLACE, which then replaces it. NAME is optional
if there is only one target. Nothing is deleted, and an interrupted move continues when you
repeat the command.

If you have already copied the folder yourself, move verifies the copy and continues there.`,
		Example: "  coffer target move /media/anna/Bigger\n  coffer target move Backup sftp://nas.example.org/backups",
		Args:    argCount(0, 2),
		RunE: c.withWritableMachine(func(ctx context.Context, m *machine.Machine, args []string) error {
			// A single path is always the destination, even if an interrupted move has made it a target.
			t, err := m.Target(firstArg(args))
			if isName := err == nil && t.Name == args[0]; isName || len(args) == 2 {
				o.From = args[0]
				args = args[1:]
			}
			o.Location = firstArg(args)
			return targets.Move(ctx, c.session, m, o)
		}),
	}
	cmd.Flags().BoolVar(&o.Force, "force", false, "finish the move even if the copy is incomplete")
	addLoginFlags(cmd, &o.Login)
	addNTFSFlag(cmd, &o.AllowNTFS)
	return cmd
}

func addNTFSFlag(cmd *cobra.Command, allow *bool) {
	cmd.Flags().BoolVar(allow, "allow-ntfs", false, "accept a disk with NTFS on Linux, where unplugging it can destroy backups")
}

func addLoginFlags(cmd *cobra.Command, login *targets.Login) {
	cmd.Flags().StringVar(&login.CAFile, "ca-file", "", "trust the private CA in this PEM `FILE` for the bucket")
	cmd.Flags().BoolVar(&login.IAM, "iam", false, "log in to the bucket with the role of this cloud server or container")
}

func addLockFlag(cmd *cobra.Command, days *int) {
	cmd.Flags().IntVar(days, "lock", 0, "make the backups in a bucket with object lock immutable for `DAYS`")
}

// target is one element in the output of "target list --json".
type target struct {
	Name    string `json:"name"`
	Kind    string `json:"kind"` // "disk", "folder", "bucket" or "server"
	Address string `json:"address"`
}

func targetOf(t *machine.Target) target { return target{t.Name, t.Kind(), t.Address()} }

func (c *cli) targetList(_ context.Context, m *machine.Machine, _ []string) error {
	list := []target{}
	w := c.table()
	for _, t := range m.Targets() {
		list = append(list, targetOf(t))
		where := t.Address()
		if t.Disk != "" {
			where = fmt.Sprintf("in its folder %q", where)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", t.Name, t.Kind(), human.Line(where))
	}
	return errors.Join(c.emitJSON(list), w.Flush())
}

func addProgramsFlag(cmd *cobra.Command, yes *bool) {
	cmd.Flags().BoolVar(yes, "restore-programs", false,
		"put restore programs on a FAT, exFAT or NTFS disk, so that any computer can restore your files")
}
