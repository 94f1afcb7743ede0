package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"coffer/backup/report"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/checkup"
	"coffer/machine/room"
	"coffer/machine/setup"
	"coffer/machine/sheet"
	"coffer/seal"
)

// targetAddFlow is the web UI's equivalent of "coffer target add": it prompts for a target and adds it.
func (a *App) targetAddFlow(ctx context.Context) error {
	m, err := a.OpenToWrite()
	if err != nil {
		return err
	}
	return a.AddTarget(ctx, m, TargetOptions{})
}

// TargetOptions describe a new target.
type TargetOptions struct {
	Location      string // a folder or an address; if it is empty, AddTarget asks
	Name          string // may be empty
	LockDays      int    // make the backups in a bucket immutable for this many days
	CopySnapshots bool   // copy the existing backups there
	Programs      bool   // copy the restore programs there, even if nobody is asked
	Login         BucketLogin
}

// AddTarget adds a target and then offers to print a recovery sheet that lists it.
func (a *App) AddTarget(ctx context.Context, m *machine.Machine, o TargetOptions) error {
	a.showStatus("Measuring your files")
	need := sizeOfFolders(ctx, m)
	staleBefore := sheet.Check(m)

	var t config.Target
	var shared, isCopy bool
	var copied machine.CopyError
	connector := Connector{Login: o.Login}
	err := connector.chooseTarget(ctx, a, o.Location, o.LockDays, false, diskMenu{backupSize: need}, func(chosen config.Target) (err error) {
		chosen.Name = cmp.Or(o.Name, chosen.Name)
		m.UniqueName(&chosen)

		a.showStatus(fmt.Sprintf("Preparing %q", chosen.Name))
		if t, shared, err = setup.OwnTarget(ctx, m.File, chosen, m.Ring.State().All()...); err != nil {
			return err
		}
		err = m.AddTarget(ctx, t)
		if copied, isCopy = errors.AsType[machine.CopyError](err); isCopy {
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}

	ask.DisableBack(ctx)
	if isCopy {
		return a.addCopy(ctx, m, t, copied)
	}
	if shared {
		a.noteSharing(t, nil)
	}

	added, err := a.openTarget(t.Name)
	if err != nil {
		return err
	}

	// The target is in the settings by now, so a failed lock must not skip the remaining steps.
	var gaps []report.Gap
	if err := a.offerLock(ctx, added, a.Interactive); err != nil {
		if ctx.Err() != nil {
			return err
		}
		gaps = append(gaps, gapFromError(report.Failed, fmt.Errorf("setting up object lock: %w", err)))
	}
	if added, err = a.openTarget(t.Name); err != nil {
		return err
	}
	a.warnOfSharedCard(added)
	a.tellProblems(checkup.DiskRisk(added))
	a.prepareNewTarget(ctx, added, need, o.Programs)

	if err := updateMetadata(ctx, added.Machine); err != nil {
		a.suggest(advice.Sayf("Your vault does not list %q yet. coffer will add it at the next check. %s", t.Name,
			human.Sentence(err.Error())))
	}
	if o.CopySnapshots {
		gaps = append(gaps, a.copySnapshots(ctx, added)...)
	}
	if err := a.ReloadService(ctx, m.Settings); err != nil {
		return err
	}

	goThere := fmt.Sprintf("Backups now also go to %q", t.Name)
	if failed := a.testServiceLogins(ctx, added); len(failed) > 0 {
		gaps = append(gaps, failed...)
		goThere = fmt.Sprintf("%q was added", t.Name)
	}
	incomplete := a.reportOutcome(goThere+".", goThere+", but:", gaps)
	return errors.Join(incomplete, a.offerSheet(ctx, staleBefore))
}

// sizeOfFolders returns the total size of the files that m backs up. It gives up after 30 seconds and returns the
// size counted so far.
func sizeOfFolders(ctx context.Context, m *machine.Machine) (size int64) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for _, f := range m.Settings.Folders {
		if f.OnDisk() {
			// The backups report errors, so this step does not.
			usage, _ := m.FindExcluded(ctx, f)
			size += usage.IncludedBytes
		}
	}
	return size
}

// copySnapshots copies the existing snapshots from another target to t. The result describes anything that was not
// copied.
func (a *App) copySnapshots(ctx context.Context, t *machine.Target) []report.Gap {
	r, err := a.copyTo(ctx, t)
	gaps := copyGaps(r)
	if err != nil {
		err = fmt.Errorf("not all earlier backups were copied: %w", err)
		again := advice.Do("To continue", action.RemoveTarget.For(t.Name)).
			Do("Then add it again", action.AddWithHistory.For(locationOf(t.Target)))
		return append(gaps, gapFromError(report.Failed, errhint.Advise(err, again)))
	}
	if len(gaps) == 0 {
		a.Done("Copied %s.", human.Count(len(r.Snapshots), "backup"))
	}
	return gaps
}

// copyTo runs [catalog.CopyTo] under the maintenance lock.
func (a *App) copyTo(ctx context.Context, t *machine.Target) (r catalog.CopyResult, err error) {
	lock, err := a.lockMaintenance(ctx, t.Machine, fmt.Sprintf("the copying of your backups to %q", t.Name))
	if err != nil {
		return r, err
	}
	defer lock.Release()
	if t, err = lock.Target(t); err != nil {
		return r, err
	}

	meter := a.meter(t.Name)
	defer meter.Stop()
	r, err = catalog.CopyTo(ctx, lock, t, meter.Update)
	t.Parity().Protect(ctx)
	return r, err
}

// targetEditFlow is the web UI's equivalent of "coffer target edit": it prompts for a bucket's new access key.
func (a *App) targetEditFlow(ctx context.Context) error {
	m, err := a.OpenToWrite()
	if err != nil {
		return err
	}
	return a.EditTarget(ctx, m, "")
}

// EditTarget saves a new access key for a bucket. If the target's name is given and the AWS environment variables are
// set, it takes the key from them, and otherwise it prompts. The web UI never passes a name, so it cannot save a key
// from the service's environment.
func (a *App) EditTarget(ctx context.Context, m *machine.Machine, name string) error {
	var connector Connector
	var edited config.Target
	keep := func(t config.Target) error {
		edited = t
		return nil
	}

	err := ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) error {
		t, err := a.chooseBucket(ctx, m, name)
		if err != nil {
			return err
		}

		access := os.Getenv("AWS_ACCESS_KEY_ID")
		secret := os.Getenv("AWS_SECRET_ACCESS_KEY")
		if name == "" || access == "" || secret == "" {
			return connector.askAccessKey(ctx, a, t.Target, keep)
		}
		edited = t.Target
		return connector.testAccessKey(ctx, a, &edited, access, secret)
	}})
	if err != nil {
		return err
	}

	if err := config.SetAccessKey(a.ConfigFile, edited); err != nil {
		return err
	}
	if err := a.ReloadService(ctx, m.Settings); err != nil {
		return err
	}
	a.Done("coffer uses the new access key for %q.", edited.Name)
	return nil
}

// chooseBucket returns the named target, which must be a bucket. If name is empty, which is allowed only in
// interactive mode, it returns the only bucket or asks the user to choose.
func (a *App) chooseBucket(ctx context.Context, m *machine.Machine, name string) (*machine.Target, error) {
	var buckets []ask.Choice
	for _, t := range m.Targets() {
		if isBucket(t.Target) {
			buckets = append(buckets, ask.Choice{Value: t.Name, Name: t.Name, Detail: t.Address(), Icon: "cloud"})
		}
	}

	switch {
	case name != "":
	case !a.Interactive:
		return nil, errhint.Do(Usagef("missing argument"), "Usage", action.EditTarget)
	case len(buckets) == 0:
		return nil, Usagef("only online storage has an access key, and your backups use none")
	case len(buckets) == 1:
		name = buckets[0].Value
	default:
		var err error
		if name, err = a.pick(ctx, "Which place has a new access key?", "", buckets...); err != nil {
			return nil, err
		}
	}

	t, err := m.Target(name)
	if err != nil {
		return nil, err
	}
	if !isBucket(t.Target) {
		return nil, errhint.Advise(Usagef("%q has no access key", t.Name),
			advice.Do("To move it", action.MoveTarget.For(t.Name)))
	}
	return t, nil
}

// targetRemoveFlow is "target remove" with a confirmation.
func targetRemoveFlow(configFile, name string) ask.Flow {
	return Flow(configFile, func(a *App, ctx context.Context) error {
		m, err := a.OpenToWrite()
		if err != nil {
			return err
		}
		const alwaysAsk = true
		return a.removeTarget(ctx, m, name, alwaysAsk)
	})
}

// RemoveTarget removes a target from the configuration and the vault's metadata, without deleting its backups. It
// says what only that target can restore, in which case it asks first if it can, and offers a new recovery sheet.
func (a *App) RemoveTarget(ctx context.Context, m *machine.Machine, name string) error {
	const alwaysAsk = false
	return a.removeTarget(ctx, m, name, alwaysAsk)
}

func (a *App) removeTarget(ctx context.Context, m *machine.Machine, name string, alwaysAsk bool) error {
	t, err := m.Target(name)
	if err != nil {
		return err
	}
	if len(m.Targets()) == 1 {
		return errhint.Advise(Usagef("%q is the only place with your backups", t.Name),
			advice.Do("To replace it and keep its backups", action.MoveTarget).Do("Or add another one first", action.AddTarget))
	}
	if endpoint.ReceivesObjects(t) {
		err := fmt.Errorf("the objects of the S3 endpoint are being moved to %q", t.Name)
		return errhint.Do(err, "Cancel the move first", action.CancelMove)
	}

	a.showStatus("Comparing your backups")
	only := describeOnlyOn(ctx, t)
	if err := ctx.Err(); err != nil {
		return err
	}
	if alwaysAsk || (a.Interactive && len(only) > 0) {
		question := fmt.Sprintf("Stop backing up to %q?\nThe backups there are kept, but coffer no longer looks at them.\n", t.Name)
		yes, err := a.confirmRisky(ctx, "Stop backing up there", "Keep backing up", question+only.String())
		if err != nil {
			return err
		}
		if !yes {
			a.Done("Backups still go to %q.", t.Name)
			a.suggest(advice.Do("To replace it and keep its backups", action.MoveTarget.For(t.Name)))
			return nil
		}
	}
	if err := config.Remove(a.ConfigFile, "target", t.Name); err != nil {
		return err
	}

	if len(only) > 0 {
		a.tell(ask.Warning, fmt.Sprintf("Keep %q if you may need its backups.", t.Name), only)
	}
	if leftover := t.State().LeftoverRepo; leftover != (seal.ID{}) {
		a.warn("A move may have left S3 objects at %q, in the folder s3/%s. They stay there.", t.Name, leftover)
	}

	err = a.ReloadService(ctx, m.Settings)
	if err == nil {
		a.Done("Nothing is backed up to %q any more. The backups there are kept.", t.Name)
	}
	err = errors.Join(err, a.dropFromMetadata(ctx, t))

	// m still has the old settings, so sheet.Check says which pages were stale before the removal.
	return errors.Join(err, a.offerSheet(ctx, sheet.Check(m)))
}

// describeOnlyOn says what only t can restore, or that this is unknown. It is empty if the other targets have all files of
// this machine, and t has no backups of others.
func describeOnlyOn(ctx context.Context, t *machine.Target) (lines advice.Hint) {
	var others int
	loss, unread, err := room.AssessRemoval(ctx, t)
	if err == nil {
		others, err = room.CountOthers(ctx, t)
	}
	if err != nil {
		return advice.Sayf("It is not known what only %q can restore: %v.", t.Name, t.Explain(err))
	}
	if others > 0 {
		lines = advice.Sayf("%q has %s of other computers, which your other targets may lack.", t.Name, human.Count(others, "backup"))
	}
	if !loss.Any() {
		return lines
	}

	lines = lines.Say(fmt.Sprintf("Only %q can restore:", t.Name))
	for _, item := range loss.Lines() {
		lines = lines.Say(item)
	}
	for _, name := range unread {
		lines = lines.Say(fmt.Sprintf("%q cannot be read now, and may have some of these files.", name))
	}
	return lines
}

// metadataTimeout is how long a change of targets waits for the vault.
const metadataTimeout = 20 * time.Second

func hasMetadata(m *machine.Machine) bool {
	return m.VaultClient().Joined() && m.Ring.Profile().Has(keyring.MethodPassword)
}

// updateMetadata stores the list of m's targets in the vault, so that a user who recovers with the recovery card can
// find them. It does nothing if m has no vault.
func updateMetadata(ctx context.Context, m *machine.Machine) error {
	if !hasMetadata(m) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	return m.SyncMetadata(ctx)
}

// dropFromMetadata deletes the removed target t from the vault's metadata, so that recoveries no longer look there.
func (a *App) dropFromMetadata(ctx context.Context, t *machine.Target) error {
	m, err := a.Open()
	if err != nil {
		return err
	}
	if !hasMetadata(m) {
		return nil
	}

	// Another machine with the same key may have added it to the metadata.
	if err := m.ClaimMetadata([]config.Target{t.Target}); err != nil {
		return err
	}
	if err := updateMetadata(ctx, m); err != nil {
		a.suggest(advice.Sayf("Your vault still lists %q. coffer will remove it at the next check. %s", t.Name,
			human.Sentence(err.Error())))
	}
	return nil
}
