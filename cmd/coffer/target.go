package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/setup"
)

func (a *app) targetCommand() *cobra.Command {
	var name string
	var history, programs bool
	add := &cobra.Command{
		Use: "add [PLACE]", Short: "Back up to another disk or bucket, too",
		Long: `Add creates complete backups at another PLACE: a folder, a disk,
https://HOST/BUCKET, sftp://HOST/PATH or rclone:REMOTE:PATH.
A bucket's access key comes from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or is asked for.`,
		Example: "  coffer target add /media/anna/Backup\n  coffer target add https://s3.example.org/anna-backups",
		Args:    arguments(0, 1),
		RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, args []string) error {
			return a.targetAdd(ctx, m, firstArg(args), name, history, programs)
		}),
	}
	add.Flags().StringVar(&name, "name", "", "call it `NAME`")
	add.Flags().BoolVar(&history, "history", false, "also copy the backups that you have")
	addPrograms(add, &programs)
	cmd := group("target", "Add, list, edit or remove disks and buckets", add,
		&cobra.Command{
			Use: "list", Short: "List the targets",
			RunE: a.on(func(_ context.Context, m *machine.Machine, _ []string) error { return a.targetList(m) }),
		},
		&cobra.Command{
			Use: "edit NAME", Short: "Enter a new access key for a bucket", Args: arguments(1, 1),
			RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, args []string) error {
				return a.targetEdit(ctx, m, args[0])
			}),
		},
		&cobra.Command{
			Use: "remove NAME", Short: "Stop backing up there; the backups stay", Args: arguments(1, 1),
			RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, args []string) error {
				return a.targetRemove(ctx, m, args[0])
			}),
		})
	cmd.RunE = a.on(func(_ context.Context, m *machine.Machine, _ []string) error { return a.targetList(m) })
	return cmd
}

// target is one element in the output of "target list --json".
type target struct {
	Name    string `json:"name"`
	Kind    string `json:"kind"` // "disk", "folder", "bucket" or "server"
	Address string `json:"address"`
}

func targetOf(t *machine.Target) target { return target{t.Name, t.Kind(), t.Address()} }

func (a *app) targetList(m *machine.Machine) error {
	list := []target{}
	w := a.table()
	for _, t := range m.Targets() {
		list = append(list, targetOf(t))
		fmt.Fprintf(w, "%s\t%s\t%s\n", t.Name, t.Kind(), human.Printable(t.Address()))
	}
	return errors.Join(a.answer(list), w.Flush())
}

func (a *app) targetAdd(ctx context.Context, m *machine.Machine, place, name string, history, programs bool) error {
	t, err := a.chooseTarget(ctx, &setupFlags{target: place}, 0)
	if err != nil {
		return err
	}
	if name != "" {
		t.Name = name
	}
	m.UniqueName(&t)
	err = m.AddTarget(ctx, t)
	if errors.Is(err, machine.ErrOthersBackups) {
		err = hint(err, "Choose another folder or bucket. To copy those backups: coffer import PLACE --paper-key FILE")
	}
	if err != nil {
		return err
	}
	a.printText("✓ Backups go to %q, too, from now on.", t.Name)
	if m, err = a.openToWrite(); err != nil {
		return err
	}
	added, err := m.Target(t.Name)
	if err != nil {
		return err
	}
	a.warn(checkup.SameDisk(added))
	if err := a.offerPrograms(ctx, added, programs); err != nil {
		return err
	}
	if history {
		if err := a.copyHistory(ctx, m, added); err != nil {
			return err
		}
	}
	return errors.Join(a.applied(ctx, m.Settings), a.answer(targetOf(added)))
}

func addPrograms(cmd *cobra.Command, yes *bool) {
	cmd.Flags().BoolVar(yes, "restore-programs", false, "put restore programs on a FAT, exFAT or NTFS disk, so that any computer can restore your files")
}

// offerPrograms offers to copy the restore programs to a disk, if any computer can read the disk.
func (a *app) offerPrograms(ctx context.Context, t *machine.Target, yes bool) (err error) {
	if !t.TakesPrograms() {
		return nil
	}
	if !yes && a.interactive() {
		yes, err = a.yes(ctx, fmt.Sprintf("Put restore programs on %q, so that any computer can restore your files?", t.Name))
	}
	if err != nil || !yes {
		return err
	}
	if err := t.AddPrograms(); err != nil {
		a.note("! The restore programs are not on %q: %v", t.Name, err) // the backups do not need them
		return nil
	}
	a.printText("✓ With the key, %q restores your files on any computer: see \"READ ME.txt\" there.", t.Name)
	return nil
}

func (a *app) copyHistory(ctx context.Context, m *machine.Machine, t *machine.Target) error {
	meter := a.meter(t.Name)
	r, err := m.CopyHistory(ctx, t, meter.update)
	meter.stop()
	if err != nil {
		return err
	}
	a.printText("✓ Copied %s.", human.Count(len(r.Snapshots), "backup"))
	return a.reportFailed(r.Failed)
}

func (a *app) targetEdit(ctx context.Context, m *machine.Machine, name string) error {
	t, err := m.Target(name)
	if err != nil {
		return err
	}
	if t.Kind() != "bucket" {
		return hint(usagef("%q has no access key", name), "To move it: coffer target remove, then coffer target add")
	}
	access, secret := os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	if access == "" || secret == "" {
		if access, secret, err = a.askAccessKey(ctx); err != nil {
			return err
		}
	}
	edited := t.Target
	if err := a.testKeys(ctx, &edited, access, secret); err != nil {
		return err
	}
	if err := config.SetAccessKey(a.configFile, edited); err != nil {
		return err
	}
	return errors.Join(a.applied(ctx, m.Settings), a.answer(targetOf(t)))
}

func (a *app) targetRemove(ctx context.Context, m *machine.Machine, name string) error {
	t, err := m.Target(name)
	if err != nil {
		return err
	}
	if len(m.Targets()) == 1 {
		return hint(usagef("%q is the only target", name), "Add another one first: coffer target add")
	}
	if err := config.Remove(a.configFile, "target", t.Name); err != nil {
		return err
	}
	a.printText("✓ Nothing is backed up to %q any more. The backups there stay.", t.Name)
	return errors.Join(a.applied(ctx, m.Settings), a.answer(targetOf(t)))
}

// askTarget lets the user choose a disk, bucket or folder. It marks disks with less than need bytes as too small.
func (a *app) askTarget(ctx context.Context, question string, need int64) (config.Target, error) {
	disks, err := setup.Disks(ctx)
	if err != nil {
		return config.Target{}, err
	}
	var choices []string
	for _, d := range disks {
		room := d.Room()
		if d.Free < need {
			room += ", too small"
		}
		choices = append(choices, fmt.Sprintf("%-10s  disk  %s", d.Label, room))
	}
	var t config.Target
	place := func(s string) error {
		t, err = targetAt(s)
		return err
	}
	address := func(s string) error {
		if _, err := config.ParseURL(s); err != nil {
			return hint(err, "An address looks like https://s3.example.org/anna-backups.")
		}
		return place(s)
	}
	for t.Name == "" { // Enter at the second question leads back to the first
		n, err := a.chooseOr(ctx, question, place, append(choices, "a bucket (S3)", "a folder")...)
		switch {
		case err != nil:
			return t, err
		case n >= 0 && n < len(disks):
			return setup.NewDiskTarget(ctx, disks[n].UUID)
		case n == len(disks):
			err = a.askUntil(ctx, "Address: ", orEnter(address))
		case n > len(disks):
			err = a.askUntil(ctx, "Folder: ", orEnter(place))
		}
		if err != nil {
			return t, err
		}
	}
	return a.askBucketKeys(ctx, t)
}

// orEnter returns a function that is like check, but also accepts an empty line.
func orEnter(check func(string) error) func(string) error {
	return func(s string) error {
		if s == "" {
			return nil
		}
		return check(s)
	}
}

// askBucketKeys asks for the access key if t is a bucket.
func (a *app) askBucketKeys(ctx context.Context, t config.Target) (config.Target, error) {
	if at, _ := t.Location(); at.Kind != config.KindS3 {
		return t, nil
	}
	for {
		access, secret, err := a.askAccessKey(ctx)
		if err != nil {
			return t, err
		}
		if err = a.testKeys(ctx, &t, access, secret); err == nil || ctx.Err() != nil {
			return t, err
		}
		a.printError(err)
	}
}

func (a *app) askAccessKey(ctx context.Context) (access, secret string, err error) {
	if !a.interactive() {
		return "", "", hint(usagef("missing access key"), "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.")
	}
	if access, err = a.ask(ctx, "Access key: "); err == nil {
		secret, err = a.askSecret(ctx, "Secret key: ")
	}
	return access, secret, err
}
