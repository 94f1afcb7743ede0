package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"coffer/backup/report"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/history"
	"coffer/machine/sheet"
	"coffer/seal"
)

func (a *app) targetCommand() *cobra.Command {
	var name string
	var withHistory, programs bool
	add := &cobra.Command{
		Use: "add [PLACE]", Short: "Back up to another disk, bucket or server",
		Long: `Add creates complete backups at another PLACE: a folder, a disk,
https://HOST/BUCKET, sftp://HOST/PATH or rclone:REMOTE:PATH.
A bucket's access key comes from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or is asked for.`,
		Example: "  coffer target add /media/anna/Backup\n  coffer target add https://s3.example.org/anna-backups",
		Args:    arguments(0, 1),
		RunE: a.onToWrite(func(ctx context.Context, m *machine.Machine, args []string) error {
			return a.targetAdd(ctx, m, firstArg(args), name, withHistory, programs)
		}),
	}
	add.Flags().StringVar(&name, "name", "", "call it `NAME`")
	add.Flags().BoolVar(&withHistory, "history", false, "also copy the backups that you have")
	addProgramsFlag(add, &programs)

	cmd := group("target", "Add, list, edit or remove disks, buckets and servers", add,
		&cobra.Command{Use: "list", Short: "List the targets", RunE: a.on(a.targetList)},
		&cobra.Command{Use: "edit [NAME]", Short: "Enter a new access key for a bucket", Args: arguments(0, 1),
			RunE: a.onToWrite(a.targetEdit)},
		&cobra.Command{Use: "remove NAME", Short: "Stop backing up there; the backups stay", Args: arguments(1, 1),
			RunE: a.onToWrite(a.targetRemove)})
	cmd.RunE = a.on(a.targetList)
	return cmd
}

// target is one element in the output of "target list --json".
type target struct {
	Name    string `json:"name"`
	Kind    string `json:"kind"` // "disk", "folder", "bucket" or "server"
	Address string `json:"address"`
}

func targetOf(t *machine.Target) target { return target{t.Name, t.Kind(), t.Address()} }

func (a *app) targetList(_ context.Context, m *machine.Machine, _ []string) error {
	list := []target{}
	w := a.table()
	for _, t := range m.Targets() {
		list = append(list, targetOf(t))
		where := t.Address()
		if t.Disk != "" {
			where = fmt.Sprintf("in its folder %q", where)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", t.Name, t.Kind(), human.Printable(where))
	}
	return errors.Join(a.answer(list), w.Flush())
}

// targetAddFlow is "target add" without arguments.
func (a *app) targetAddFlow(ctx context.Context) error {
	m, err := a.openToWrite()
	if err != nil {
		return err
	}
	const location, name = "", ""
	const withHistory, programs = false, false
	return a.targetAdd(ctx, m, location, name, withHistory, programs)
}

// targetAdd adds the target at location, or asks for one. name may be empty. withHistory copies the existing backups
// there, and programs copies the restore programs. Then it offers a recovery sheet that names the new target.
func (a *app) targetAdd(
	ctx context.Context, m *machine.Machine, location, name string, withHistory, programs bool,
) error {
	a.working("Measuring your files")
	need := sizeOfFolders(ctx, m)
	staleBefore := sheet.Check(m)

	var t config.Target
	err := a.chooseTarget(ctx, location, false, need, func(chosen config.Target) error {
		t = chosen
		t.Name = cmp.Or(name, t.Name)
		m.UniqueName(&t)

		a.working(fmt.Sprintf("Preparing %q", t.Name))
		err := m.AddTarget(ctx, t)
		if errors.Is(err, machine.ErrOthersBackups) {
			err = hint(err,
				"Choose another folder or bucket. To copy those backups: coffer import PLACE --paper-key FILE")
		}
		return err
	})
	if err != nil {
		return err
	}
	ask.Settle(ctx)

	// Read the settings again, because they now contain the target.
	if m, err = a.openToWrite(); err != nil {
		return err
	}
	added, err := m.Target(t.Name)
	if err != nil {
		return err
	}
	a.warn(checkup.DiskRisk(added))
	a.prepareNewTarget(ctx, added, need, programs)

	var gaps []report.Gap
	if withHistory {
		gaps = a.copyHistory(ctx, added)
	}
	if err := a.reloadService(ctx, m.Settings); err != nil {
		return err
	}

	goThere := fmt.Sprintf("Backups go to %q, too, from now on", t.Name)
	incomplete := a.conclude(goThere+".", goThere+", but:", gaps)
	return errors.Join(incomplete, a.offerSheet(ctx, staleBefore))
}

// sizeOfFolders returns the size of the files that m backs up. It stops after 30 seconds, so for very many files, it
// returns only a part.
func sizeOfFolders(ctx context.Context, m *machine.Machine) (size int64) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for _, f := range m.Settings.Folders {
		if f.OnDisk() {
			// The backups report errors, so this step does not.
			seen, _ := m.LeftOut(ctx, f)
			size += seen.Size
		}
	}
	return size
}

func addProgramsFlag(cmd *cobra.Command, yes *bool) {
	cmd.Flags().BoolVar(yes, "restore-programs", false,
		"put restore programs on a FAT, exFAT or NTFS disk, so that any computer can restore your files")
}

// copyHistory copies the backups of another target to t, and returns what the copies lack.
func (a *app) copyHistory(ctx context.Context, t *machine.Target) []report.Gap {
	meter := a.meter(t.Name)
	r, err := history.CopyTo(ctx, t, meter.update)
	meter.stop()

	gaps := copyGaps(r)
	if err != nil {
		err = fmt.Errorf("not all earlier backups are copied: %w", err)
		again := fmt.Sprintf("To go on: coffer target remove %s. Then add it again with --history.",
			human.ShellWord(t.Name))
		return append(gaps, gapOf("not copied", hint(err, again)))
	}
	if len(gaps) == 0 {
		a.done("Copied %s.", human.Count(len(r.Snapshots), "backup"))
	}
	return gaps
}

// targetEditFlow is "target edit" without arguments.
func (a *app) targetEditFlow(ctx context.Context) error {
	m, err := a.openToWrite()
	if err != nil {
		return err
	}
	return a.targetEdit(ctx, m, nil)
}

// targetEdit saves a new access key for a bucket. The key may come from the environment only if args names the bucket.
// The page passes no name, so it never saves a key from the environment of the service.
func (a *app) targetEdit(ctx context.Context, m *machine.Machine, args []string) error {
	var edited config.Target
	keep := func(t config.Target) error {
		edited = t
		return nil
	}

	err := ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) error {
		t, err := a.chooseBucket(ctx, m, firstArg(args))
		if err != nil {
			return err
		}

		access := os.Getenv("AWS_ACCESS_KEY_ID")
		secret := os.Getenv("AWS_SECRET_ACCESS_KEY")
		if len(args) == 0 || access == "" || secret == "" {
			return a.askKeys(ctx, t.Target, keep)
		}
		edited = t.Target
		return a.testKeys(ctx, &edited, access, secret)
	}})
	if err != nil {
		return err
	}

	if err := config.SetAccessKey(a.configFile, edited); err != nil {
		return err
	}
	if err := a.reloadService(ctx, m.Settings); err != nil {
		return err
	}
	a.done("coffer uses the new access key for %q.", edited.Name)
	return nil
}

// chooseBucket returns the target with a name, which must be a bucket. Without a name, it takes the only bucket, or
// asks which one. In a script, the name is required.
func (a *app) chooseBucket(ctx context.Context, m *machine.Machine, name string) (*machine.Target, error) {
	var buckets []ask.Choice
	for _, t := range m.Targets() {
		if isBucket(t.Target) {
			buckets = append(buckets, ask.Choice{Value: t.Name, Name: t.Name, Detail: t.Address(), Icon: "cloud"})
		}
	}

	switch {
	case name != "":
	case !a.interactive():
		return nil, hint(usagef("an argument is missing"), "Usage: coffer target edit NAME")
	case len(buckets) == 0:
		return nil, usagef("only online storage has an access key, and your backups use none")
	case len(buckets) == 1:
		name = buckets[0].Value
	default:
		var err error
		if name, err = a.pick(ctx, "Which storage has a new access key?", "", buckets...); err != nil {
			return nil, err
		}
	}

	t, err := m.Target(name)
	if err != nil {
		return nil, err
	}
	if !isBucket(t.Target) {
		return nil, hint(usagef("%q has no access key", t.Name),
			"To move it: coffer target remove, then coffer target add")
	}
	return t, nil
}

// targetRemove takes a target out of the settings, and out of the vault's metadata. It deletes no backups, and warns of
// data that may exist only there. Then it offers a new recovery sheet.
func (a *app) targetRemove(ctx context.Context, m *machine.Machine, args []string) error {
	t, err := m.Target(args[0])
	if err != nil {
		return err
	}
	if len(m.Targets()) == 1 {
		return hint(usagef("%q is the only target", t.Name), "Add another one first: coffer target add")
	}
	if t.ReceivesObjects() {
		err := fmt.Errorf("the objects of the S3 endpoint are being moved to %q", t.Name)
		return hint(err, "Give the move up first: coffer s3 move --cancel")
	}

	pinned, err := t.CountPinned(ctx)
	if err != nil {
		return err
	}
	if err := config.Remove(a.configFile, "target", t.Name); err != nil {
		return err
	}

	if pinned > 0 {
		a.note("! %q has %s from before many files were deleted or changed. Keep it, unless you have all these files.",
			t.Name, human.Count(pinned, "backup"))
	}
	if leftover := t.State().Leftover; leftover != (seal.ID{}) {
		a.note("! A move may have left S3 objects at %q, in the folder s3/%s. They stay there.", t.Name, leftover)
	}

	err = a.reloadService(ctx, m.Settings)
	if err == nil {
		a.done("Nothing is backed up to %q any more. The backups there stay.", t.Name)
	}
	err = errors.Join(err, a.dropFromMetadata(ctx, t))

	// m still has the old settings, so sheet.Check says which pages were stale before the removal.
	return errors.Join(err, a.offerSheet(ctx, sheet.Check(m)))
}

// metadataTimeout is how long "target remove" waits for the vault.
const metadataTimeout = 20 * time.Second

// dropFromMetadata removes t, which has left the settings, from the vault's metadata. Otherwise, a recovery would look
// there.
func (a *app) dropFromMetadata(ctx context.Context, t *machine.Target) error {
	m, err := a.open()
	if err != nil {
		return err
	}
	if !m.VaultClient().Joined() || !m.Ring.Profile().Has(keyring.MethodPassword) {
		return nil
	}

	// Another machine with the same key may have added it to the metadata.
	if err := m.ClaimMetadata([]config.Target{t.Target}); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	if err := m.KeepMetadata(ctx); err != nil {
		a.note("  Your vault still lists %q. coffer removes it there at the next check. %s",
			t.Name, human.Sentence(err.Error()))
	}
	return nil
}
