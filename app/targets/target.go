package targets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"coffer/app/keys"
	"coffer/app/op"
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
	"coffer/upstream/s3"
)

// AddOptions describe a new target.
type AddOptions struct {
	Location      string // a folder or an address; if it is empty, Add asks
	Name          string // may be empty
	LockDays      int    // make the backups in a bucket immutable for this many days
	CopySnapshots bool   // copy the existing backups there
	Programs      bool   // copy the restore programs there, even if nobody is asked
	AllowNTFS     bool
	Login         Login
}

// Add adds a target and then offers to print a recovery sheet that lists it.
func Add(ctx context.Context, s *op.Session, m *machine.Machine, o AddOptions) error {
	if err := config.CheckTargetName(o.Name); o.Name != "" && err != nil {
		return op.UsageError{Err: err}
	}

	ctx = s3.WithSharedRegions(ctx)
	s.ShowStatus("Measuring your files")
	need := sizeOfFolders(ctx, m)
	staleBefore := sheet.Check(m)

	var t config.Target
	var shared, isCopy bool
	var copied machine.CopyError
	connector := Connector{Login: o.Login, Settings: m.Settings, AllowNTFS: o.AllowNTFS}
	err := connector.Choose(ctx, s, o.Location, o.LockDays, false, DiskMenu{BackupSize: need}, func(chosen config.Target) (err error) {
		chosen.Name = cmp.Or(o.Name, chosen.Name)
		m.UniqueName(&chosen)

		s.ShowStatus(fmt.Sprintf("Preparing %q", chosen.Name))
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
		return addCopy(ctx, s, m, t, copied)
	}
	if shared {
		NoteSharing(s, t, nil)
	}

	added, err := openTarget(s, t.Name)
	if err != nil {
		return err
	}

	// The target is in the settings by now, so a failed lock must not skip the remaining steps.
	var gaps []report.Gap
	if err := OfferLock(ctx, s, added, s.Interactive); err != nil {
		if ctx.Err() != nil {
			return err
		}
		gaps = append(gaps, op.GapFromError(report.Failed, fmt.Errorf("setting up object lock: %w", err)))
	}
	if added, err = openTarget(s, t.Name); err != nil {
		return err
	}
	keys.WarnOfSharedCard(s, added)
	s.TellProblems(checkup.DiskRisk(added))
	Prepare(ctx, s, added, need, o.Programs)

	if err := updateMetadata(ctx, added.Machine); err != nil {
		s.Suggest(advice.Sayf("Your vault does not list %q yet. coffer will add it at the next check. %s", t.Name,
			human.Sentence(err.Error())))
	}
	if o.CopySnapshots {
		gaps = append(gaps, copySnapshots(ctx, s, added)...)
	}
	if ctx.Err() != nil {
		s.TellNotices(gaps)
		return ctx.Err()
	}
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return err
	}

	goThere := fmt.Sprintf("Backups now also go to %q", t.Name)
	if failed := CheckServiceLogins(ctx, s, added); len(failed) > 0 {
		gaps = append(gaps, failed...)
		goThere = fmt.Sprintf("%q was added", t.Name)
	}
	incomplete := s.ReportOutcome(goThere+".", goThere+", but:", gaps)
	return errors.Join(incomplete, keys.OfferSheet(ctx, s, staleBefore))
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
func copySnapshots(ctx context.Context, s *op.Session, t *machine.Target) []report.Gap {
	r, err := copyTo(ctx, s, t)
	gaps := copyGaps(r)
	if err != nil {
		err = fmt.Errorf("not all earlier backups were copied: %w", err)
		again := advice.Do("To continue", action.RemoveTarget.For(t.Name)).
			Do("Then add it again", action.AddWithHistory.For(locationOf(t.Target)))
		return append(gaps, op.GapFromError(report.Failed, errhint.Advise(err, again)))
	}
	if len(gaps) == 0 {
		s.Done("Copied %s.", human.Count(len(r.Snapshots), "backup"))
	}
	return gaps
}

// copyTo runs [catalog.CopyTo] under the maintenance lock.
func copyTo(ctx context.Context, s *op.Session, t *machine.Target) (r catalog.CopyResult, err error) {
	lock, err := s.LockMaintenance(ctx, t.Machine, fmt.Sprintf("the copying of your backups to %q", t.Name))
	if err != nil {
		return r, err
	}
	defer lock.Release()
	if t, err = lock.Target(t); err != nil {
		return r, err
	}

	meter := s.Meter(t.Name)
	defer meter.Stop()
	r, err = catalog.CopyTo(ctx, lock, t, meter.Update)
	t.Parity().Protect(ctx)
	return r, err
}

// Edit saves a new access key for a bucket. If the target's name is given and the AWS environment variables are
// set, it takes the key from them, and otherwise it prompts. The web UI never passes a name, so it cannot save a key
// from the service's environment.
func Edit(ctx context.Context, s *op.Session, m *machine.Machine, name string) error {
	var connector Connector
	var edited config.Target
	keep := func(t config.Target) error {
		edited = t
		return nil
	}

	err := ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) error {
		t, err := chooseBucket(ctx, s, m, name)
		if err != nil {
			return err
		}

		access, secret, _ := s3.KeyFromEnv()
		if name == "" || access == "" || secret == "" {
			return connector.AskAccessKey(ctx, s, t.Target, keep)
		}
		edited = t.Target
		return connector.testAccessKey(ctx, s, &edited, access, secret)
	}})
	if err != nil {
		return err
	}

	if err := config.SetAccessKey(s.ConfigFile, edited); err != nil {
		return err
	}
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return err
	}
	s.Done("coffer uses the new access key for %q.", edited.Name)
	return nil
}

// AdoptAccessKey replaces the saved access key of t with the one in the environment, if it differs. Unlike [Edit], it does not
// test the key, so that a container can start while the bucket is offline.
func AdoptAccessKey(s *op.Session, t config.Target) error {
	access, secret, ok := accessKeyFromEnv()
	if !ok || secret == "" || t.IAM || t.AccessKeyFile == "" {
		return nil
	}

	// A file that cannot be read is replaced too.
	contains := func(file, want string) bool {
		got, err := s.ReadSecret(file)
		return err == nil && got == want
	}
	if contains(t.AccessKeyFile, access) && contains(t.SecretKeyFile, secret) {
		return nil
	}

	if err := machine.SaveAccessKeys(s.ConfigFile, &t, access, secret); err != nil {
		return err
	}
	s.Note("The access key for %q has changed to the one in AWS_ACCESS_KEY_ID.", t.Name)
	return config.SetAccessKey(s.ConfigFile, t)
}

// chooseBucket returns the named target, which must be a bucket. If name is empty, which is allowed only in
// interactive mode, it returns the only bucket or asks the user to choose.
func chooseBucket(ctx context.Context, s *op.Session, m *machine.Machine, name string) (*machine.Target, error) {
	var buckets []ask.Choice
	for _, t := range m.Targets() {
		if IsBucket(t.Target) {
			buckets = append(buckets, ask.Choice{Value: t.Name, Name: t.Name, Detail: t.Address(), Icon: "cloud"})
		}
	}

	switch {
	case name != "":
	case !s.Interactive:
		return nil, errhint.Do(op.Usagef("missing argument"), "Usage", action.EditTarget)
	case len(buckets) == 0:
		return nil, op.Usagef("only online storage has an access key, and your backups use none")
	case len(buckets) == 1:
		name = buckets[0].Value
	default:
		var err error
		if name, err = s.Pick(ctx, "Which place has a new access key?", "", buckets...); err != nil {
			return nil, err
		}
	}

	t, err := m.Target(name)
	if err != nil {
		return nil, err
	}
	if !IsBucket(t.Target) {
		return nil, errhint.Advise(op.Usagef("%q has no access key", t.Name),
			advice.Do("To move it", action.MoveTarget.For(t.Name)))
	}
	return t, nil
}

// Remove removes a target from the configuration and the vault's metadata, without deleting its backups. It
// says what only that target can restore, in which case it asks first if it can, and offers a new recovery sheet.
func Remove(ctx context.Context, s *op.Session, m *machine.Machine, name string) error {
	const alwaysAsk = false
	return removeTarget(ctx, s, m, name, alwaysAsk)
}

func removeTarget(ctx context.Context, s *op.Session, m *machine.Machine, name string, alwaysAsk bool) error {
	t, err := m.Target(name)
	if err != nil {
		return err
	}
	if len(m.Targets()) == 1 {
		return errhint.Advise(op.Usagef("%q is the only place with your backups", t.Name),
			advice.Do("To replace it and keep its backups", action.MoveTarget).Do("Or add another one first", action.AddTarget))
	}
	if endpoint.ReceivesObjects(t) {
		err := fmt.Errorf("the objects of the S3 gateway are being moved to %q", t.Name)
		return errhint.Do(err, "Cancel the move first", action.CancelMove)
	}

	s.ShowStatus("Comparing your backups")
	only := describeOnlyOn(ctx, t)
	if err := ctx.Err(); err != nil {
		return err
	}
	if alwaysAsk || (s.Interactive && len(only) > 0) {
		question := fmt.Sprintf("Stop backing up to %q?\nThe backups there are kept, but coffer no longer looks at them.\n", t.Name)
		yes, err := s.ConfirmRisky(ctx, "Stop backing up there", "Keep backing up", question+only.String())
		if err != nil {
			return err
		}
		if !yes {
			s.Done("Backups still go to %q.", t.Name)
			s.Suggest(advice.Do("To replace it and keep its backups", action.MoveTarget.For(t.Name)))
			return nil
		}
	}
	if err := config.Remove(s.ConfigFile, "target", t.Name); err != nil {
		return err
	}

	if len(only) > 0 {
		s.Tell(ask.Warning, fmt.Sprintf("Keep %q if you may need its backups.", t.Name), only)
	}
	if leftover := t.State().LeftoverRepo; leftover != (seal.ID{}) {
		s.Warn("A move may have left S3 objects at %q, in the folder s3/%s. They stay there.", t.Name, leftover)
	}

	err = s.ReloadService(ctx, m.Settings)
	if err == nil {
		s.Done("Nothing is backed up to %q any more. The backups there are kept.", t.Name)
	}
	err = errors.Join(err, dropFromMetadata(ctx, s, t))

	// m still has the old settings, so sheet.Check says which pages were stale before the removal.
	return errors.Join(err, keys.OfferSheet(ctx, s, sheet.Check(m)))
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
func dropFromMetadata(ctx context.Context, s *op.Session, t *machine.Target) error {
	m, err := s.Open()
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
		s.Suggest(advice.Sayf("Your vault still lists %q. coffer will remove it at the next check. %s", t.Name,
			human.Sentence(err.Error())))
	}
	return nil
}

// NoteSharing reports that a new target is next to the backups of someone else.
func NoteSharing(s *op.Session, t config.Target, hint advice.Hint) {
	text := fmt.Sprintf("%q also has backups with another key, which stay as they are. Yours go to the folder %q.",
		t.Name, FolderOf(t))
	s.Tell(ask.Info, text, hint)
}
