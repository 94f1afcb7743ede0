package targets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"coffer/app/keys"
	"coffer/app/op"
	"coffer/app/sources"
	"coffer/backup/report"
	"coffer/daemon"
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
	"coffer/machine/setup"
	"coffer/machine/sheet"
	"coffer/seal"
	"coffer/upstream/s3"
)

// MoveOptions describe a move of the backups to another target.
type MoveOptions struct {
	From     string // the name of the old target; may be empty if there is only one
	Location string // a folder, an address or the name of a target; if it is empty, Move asks
	Force    bool   // finish the move even if the copy is incomplete
	Login    Login

	AllowNTFS bool
}

// move is the plan for moving the backups from one target to another.
type move struct {
	from   *machine.Target
	to     config.Target
	copied bool // the user has copied the files, so to is not in the settings yet
	force  bool
}

// Move moves the backups, with all their snapshots, from one target to another. It deletes nothing, and the old
// target stays in the configuration until the new target has every snapshot that existed at the start. An interrupted move
// therefore needs no saved state, and is resumed by running it again.
func Move(ctx context.Context, s *op.Session, m *machine.Machine, o MoveOptions) error {
	ctx = s3.WithSharedRegions(ctx)
	plan := move{force: o.Force}
	chooseOld := func(ctx context.Context) (err error) {
		plan.from, err = chooseOldTarget(ctx, s, m, o)
		return err
	}
	chooseNew := func(ctx context.Context) error {
		accept := func(t config.Target) error { return planMove(ctx, s, &plan, t) }
		if t, err := m.Target(o.Location); err == nil {
			return accept(t.Target)
		}
		if o.Location == "" && !s.Interactive {
			return errhint.Do(op.Usagef("where should the backups go?"), "", action.MoveTarget.For(plan.from.Name, "PLACE"))
		}
		if o.Location == "" {
			s.Note("Keep %q connected. coffer copies your backups with all old versions, or uses the copy that you have made.",
				plan.from.Name)
		}
		menu := DiskMenu{moveSize: plan.from.State().Trend.Used, excludeUUID: plan.from.Disk}
		connector := Connector{Login: o.Login, Settings: m.Settings, AllowNTFS: o.AllowNTFS}
		return connector.Choose(ctx, s, o.Location, 0, false, menu, accept)
	}
	if err := ask.Steps(ctx, ask.Step{Run: chooseOld}, ask.Step{Run: chooseNew}); err != nil {
		return err
	}

	ask.DisableBack(ctx)
	return runMove(ctx, s, plan)
}

func chooseOldTarget(ctx context.Context, s *op.Session, m *machine.Machine, o MoveOptions) (*machine.Target, error) {
	// After an interruption, the destination is a target already.
	candidates := m.Targets()
	if o.Location != "" && len(candidates) > 1 {
		destination := cmp.Or(At(m, o.Location), At(m, op.Absolute(o.Location)))
		candidates = slices.DeleteFunc(candidates, func(t *machine.Target) bool { return t == destination })
	}

	switch {
	case o.From != "":
		return m.Target(o.From)
	case len(candidates) == 1:
		return candidates[0], nil
	case !s.Interactive:
		return nil, errhint.Do(op.Usagef("which target should be replaced?"), "", action.MoveTarget.For("NAME", "PLACE"))
	}

	var choices []ask.Choice
	for _, t := range candidates {
		choices = append(choices, ask.Choice{Value: t.Name, Name: t.Name, Detail: sheet.Describe(t.Target), Icon: "disk"})
	}
	name, err := s.Pick(ctx, "Which disk or place do you want to replace?",
		"coffer copies its backups to the new one, with all old versions.", choices...)
	if err != nil {
		return nil, err
	}
	return m.Target(name)
}

// planMove makes the chosen target the destination in plan and adds that target to the configuration. If the user has
// already copied the backups there by hand, it sets plan.copied and leaves the configuration unchanged.
func planMove(ctx context.Context, s *op.Session, plan *move, chosen config.Target) (err error) {
	m := plan.from.Machine
	s.ShowStatus(fmt.Sprintf("Preparing %q", chosen.Name))
	plan.copied = false
	chosen = setup.KeepFolderName(plan.from.Target, chosen)
	if plan.to, _, err = setup.OwnTarget(ctx, m.File, chosen, m.Ring.State().All()...); err != nil {
		return err
	}

	if plan.from.SameAddress(plan.to) {
		return errhint.With(op.Usagef("the backups are already on %q", plan.from.Name), "Choose the new disk.")
	}
	if i := slices.IndexFunc(m.Settings.Targets, plan.to.SameAddress); i >= 0 {
		plan.to = m.Settings.Targets[i]
		return nil
	}

	m.UniqueName(&plan.to)
	err = m.AddTarget(ctx, plan.to)
	if errors.Is(err, machine.CopyError{Of: plan.from.Name}) {
		plan.copied = true
		return nil
	}
	return err
}

// runMove carries out a plan, and reports the outcome.
func runMove(ctx context.Context, s *op.Session, plan move) error {
	overlap := plan.from.Overlap(ctx, plan.to)
	if overlap == machine.Same {
		return plan.from.SameStorageError()
	}

	staleBefore := sheet.Check(plan.from.Machine)
	oldID := plan.from.State().ID
	replace := copyAndReplace
	if plan.copied {
		replace = adoptCopy
	}
	gaps, err := replace(ctx, s, plan)
	if errors.Is(err, context.Canceled) && !plan.copied {
		s.Tell(ask.Warning, "The move is not finished, so both places stay in use.", plan.continueHint())
	}
	if err != nil {
		return err
	}
	leaveMoveNote(ctx, s, plan, cmp.Or(oldID, plan.from.State().ID))
	if ctx.Err() != nil {
		s.TellNotices(gaps)
		return ctx.Err()
	}

	t, err := openTarget(s, plan.to.Name)
	if err != nil {
		return err
	}
	if err := t.BackupKeys().Sync(ctx); err != nil {
		return err
	}
	if _, err := catalog.ListTarget(ctx, t, time.Time{}); machine.IsInaccessible(err) {
		gaps = append(gaps, op.GapFromError(report.NotRead, t.Explain(err)))
	}
	Relink(ctx, s, t.Machine) // the listing has filled the cache
	if err := s.ReloadService(ctx, t.Machine.Settings); err != nil {
		return err
	}
	prepareMovedTarget(ctx, s, t, plan.from)
	gaps = append(gaps, backUpAfterMove(ctx, s, t)...)

	moved := fmt.Sprintf("Your backups have moved to %q", t.Name)
	incomplete := s.ReportOutcome(moved+", with all old versions.", moved+", but:", gaps, plan.oldTargetAdvice(overlap, len(gaps) == 0)...)
	return errors.Join(incomplete, dropFromMetadata(ctx, s, plan.from), keys.OfferSheet(ctx, s, staleBefore))
}

// oldTargetAdvice says what to do with the old target after a move. It mentions erasing only if the move is complete, and the
// new target is known to be other storage.
func (plan move) oldTargetAdvice(overlap machine.Overlap, complete bool) advice.Hint {
	old := fmt.Sprintf("This computer no longer uses %q and has deleted nothing there.", plan.from.Name)
	switch {
	case overlap == machine.Inside:
		return advice.Say(old).Say("Do not erase it, because the new place is a folder in it.")
	case overlap == machine.MaybeSame:
		return advice.Say(old).Say("Keep it unless you have made the copy yourself, because coffer cannot tell whether " +
			"the new place is the same storage under another address.")
	case complete:
		old += " If other computers back up to it, move each of them before you erase it."
	}
	return advice.Say(old).Say("If you keep it, label it as outdated, because recovering from it gives you the files as of this move.")
}

// noteTimeout is how long a move waits for an old target that may be gone.
const noteTimeout = 30 * time.Second

// leaveMoveNote tells a later recovery from the old target, which has the given ID, where the backups continue. It does so
// even after an interruption, because the finished move cannot be repeated.
func leaveMoveNote(ctx context.Context, s *op.Session, plan move, id seal.ID) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), noteTimeout)
	defer cancel()
	if err := plan.from.LeaveMoveNote(ctx, id, sheet.Describe(plan.to)); err != nil {
		s.Warn("A recovery from %q will not mention the new place, because coffer cannot write there: %v",
			plan.from.Name, plan.from.Explain(err))
	}
}

// lockMove takes the maintenance lock, and returns plan's old target as it is then.
func lockMove(ctx context.Context, s *op.Session, plan move) (*machine.MaintenanceLock, *machine.Target, error) {
	lock, err := s.LockMaintenance(ctx, plan.from.Machine, fmt.Sprintf("the move to %q", plan.to.Name))
	if err != nil {
		return nil, nil, err
	}
	from, err := lock.Target(plan.from)
	if err != nil {
		lock.Release()
		return nil, nil, err
	}
	return lock, from, nil
}

// copyAndReplace copies the backups, and removes the old target from the settings if nothing is left behind, or if
// the user accepts that the rest cannot be copied.
func copyAndReplace(ctx context.Context, s *op.Session, plan move) ([]report.Gap, error) {
	to, err := openTarget(s, plan.to.Name)
	if err != nil {
		return nil, err
	}

	// The old target must stay until the service can back up to the new one.
	if gaps := CheckServiceLogins(ctx, s, to); len(gaps) > 0 {
		return nil, s.ReportOutcome("", moveUnfinished, gaps, plan.continueHint()...)
	}

	// Backups that start from now on know of the new target.
	if err := s.ReloadService(ctx, to.Machine.Settings); err != nil {
		return nil, err
	}
	if err := s.AwaitBackups(ctx, plan.from); err != nil {
		return nil, err
	}

	gaps, err := tryMove(ctx, s, plan, to)
	incomplete, ok := errors.AsType[*incompleteCopy](err)
	if !ok {
		return gaps, err
	}

	// The lock is free during the question, so whatever changes meanwhile has to be copied too.
	if err := confirmIncompleteMove(ctx, s, plan, incomplete); err != nil {
		return nil, err
	}
	plan.force = true
	gaps, err = tryMove(ctx, s, plan, to)
	if err != nil {
		return nil, err
	}
	return append(slices.Clone(incomplete.gaps[:incomplete.files]), gaps...), nil
}

func (plan move) continueHint() advice.Hint {
	return advice.Do("To continue", action.MoveTarget.For(plan.from.Name, plan.to.Name))
}

// incompleteCopy means that a move has copied all that it can, and needs the user's consent to finish without the rest.
type incompleteCopy struct {
	gaps  []report.Gap
	files int // the number of unreadable files, with which gaps starts
}

func (e *incompleteCopy) Error() string { return e.gaps[0].Text }

// tryMove is the part of [copyAndReplace] that holds the maintenance lock. Unless plan.force is set, it returns an
// [incompleteCopy] if something cannot be copied.
func tryMove(ctx context.Context, s *op.Session, plan move, to *machine.Target) ([]report.Gap, error) {
	lock, from, err := lockMove(ctx, s, plan)
	if err != nil {
		return nil, err
	}
	defer lock.Release()
	if to, err = lock.Target(to); err != nil {
		return nil, err
	}

	var copied catalog.CopyResult
	transfer, err := catalog.OpenTargetCopy(ctx, from, to)
	if err == nil {
		copied, err = runTransfer(ctx, s, lock, transfer, to)
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}

	gaps := copyGaps(copied)
	if len(copied.Partial) > 0 {
		gaps[len(gaps)-1].Hint = nil // deleting the copies would not make the originals readable
	}
	if err != nil {
		gaps = append(gaps, op.GapFromError(report.Failed, fmt.Errorf("not all backups of %q were copied: %w", from.Name, err)))
	}
	hasObjects := servesObjects(from) || endpoint.ReceivesObjects(from)
	if hasObjects {
		gaps = append(gaps, report.Gap{
			Kind: report.Failed,
			Text: fmt.Sprintf("The S3 gateway still keeps its objects on %q.", from.Name),
			Hint: advice.Do("Move them first", action.MoveObjects.For(to.Name)),
		})
	}
	if hasObjects || (err != nil && !copied.Finished) {
		next := plan.continueHint().
			Do(fmt.Sprintf("Or give up the backups that only %q has", from.Name), action.RemoveTarget.For(from.Name))
		return nil, s.ReportOutcome("", moveUnfinished, gaps, next...)
	}
	if len(gaps) > 0 && !plan.force {
		return nil, &incompleteCopy{gaps, len(copied.Failed)}
	}
	if len(gaps) > 0 {
		gaps = append(gaps, report.Gap{Kind: report.Failed, Text: fmt.Sprintf("Keep %q, which has what was not copied.", from.Name)})
	}

	if from.State().EndpointRepo != (seal.ID{}) {
		s.Warn("Any objects that the S3 gateway has left on %q were not copied.", from.Name)
	}
	if from.Lock.Mode != "" && to.Lock.Mode == "" {
		s.Warn("Unlike on %q, the backups on %q are not locked against deletion.", from.Name, to.Name)
	}

	// Removing a target takes no lock.
	if _, err := openTarget(s, to.Name); err != nil {
		return nil, fmt.Errorf("the backups stay on %q: %w", from.Name, err)
	}
	if err := config.Remove(s.ConfigFile, "target", from.Name); err != nil {
		return nil, err
	}

	lastGaps := copyLastBackups(ctx, s, from, func() error {
		last, err := runTransfer(ctx, s, lock, transfer, to)
		if len(last.Failed) > 0 {
			return fmt.Errorf("%s cannot be read", human.Count(len(last.Failed), "file"))
		}
		if last.Finished && plan.force {
			return nil // the first run has reported the damaged backups
		}
		return err
	})
	return append(gaps, lastGaps...), nil
}

func runTransfer(
	ctx context.Context, s *op.Session, lock *machine.MaintenanceLock, transfer *catalog.TargetCopy, to *machine.Target,
) (catalog.CopyResult, error) {
	meter := s.Meter(to.Name)
	defer meter.Stop()
	defer to.Parity().Protect(ctx)
	return transfer.Run(ctx, lock, meter.Update)
}

const moveUnfinished = "The move is not finished, so both places stay in use:"

// confirmIncompleteMove returns an error unless the user wants to finish a move without what cannot be copied. Repeating
// the move would not replace an incomplete copy, and finishing it deletes nothing.
func confirmIncompleteMove(ctx context.Context, s *op.Session, plan move, copied *incompleteCopy) (err error) {
	gaps, files := copied.gaps, copied.files
	var finish bool
	if s.Interactive {
		lines := []string{"Finish the move without what cannot be copied?"}
		if files > 0 {
			lines = append(lines, fmt.Sprintf("%s cannot be read, such as %s", human.Count(files, "file"), human.Line(gaps[0].Text)))
		}
		for _, g := range gaps[files:] {
			lines = append(lines, human.Line(g.Text))
		}
		lines = append(lines, fmt.Sprintf("Everything else is on %q, and nothing is deleted from %q.", plan.to.Name, plan.from.Name))
		finish, err = s.Confirm(ctx, "Finish the move", "Keep using both", strings.Join(lines, "\n"))
	}
	if finish || err != nil {
		return err
	}
	return s.ReportOutcome("", moveUnfinished, gaps, advice.Do("To finish it without what cannot be copied",
		action.ForceMove.For(plan.from.Name, plan.to.Name))...)
}

func servesObjects(t *machine.Target) bool {
	s3 := t.Machine.Settings.S3
	return s3.Listen != "" && s3.Target == t.Name
}

// adoptCopy verifies a copy of a target that the user made by hand, and makes the copy replace the original target.
// If the copy has defects, the user must confirm or force its use, and adoptCopy returns those defects.
func adoptCopy(ctx context.Context, s *op.Session, plan move) ([]report.Gap, error) {
	lock, from, err := lockMove(ctx, s, plan)
	if err != nil {
		return nil, err
	}
	defer lock.Release()
	copied, err := machine.OpenCopy(from, plan.to)
	if err != nil {
		return nil, err
	}

	// The original may be gone or failing, so only the check decides whether the copy is good enough.
	s.ShowStatus("Completing your copy")
	catchUpErr := copied.CatchUp(ctx, lock)
	meter := s.Meter(plan.to.Name)
	defects, err := copied.Check(ctx, lock, meter.Update)
	meter.Stop()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", plan.to.Name, err)
	}

	gaps := defectGaps(from, defects)
	if len(gaps) > 0 && !plan.force {
		lock.Release()
		if err := confirmDefects(ctx, s, plan, gaps, catchUpErr); err != nil {
			return nil, err
		}
		if lock, _, err = lockMove(ctx, s, plan); err != nil {
			return nil, err
		}
		defer lock.Release()
	}

	// The check may have taken hours, during which the backups have gone on.
	if catchUpErr == nil {
		if err := copied.CatchUp(ctx, lock); err != nil {
			return nil, err
		}
	}
	if err := copied.Adopt(); err != nil {
		return nil, err
	}
	if catchUpErr == nil {
		gaps = append(gaps, copyLastBackups(ctx, s, from, func() error { return copied.CatchUp(ctx, lock) })...)
	}

	if defects.Snapshots > 0 {
		for _, state := range plan.from.Repositories().LocalStates() {
			state.AcceptLoss()
		}
	}
	return gaps, nil
}

// copyLastBackups waits until nothing backs up to old, which has just left the settings, and then calls catchUp. Backups never
// wait for a move, and old may have received some that the new target has not.
func copyLastBackups(ctx context.Context, s *op.Session, old *machine.Target, catchUp func() error) []report.Gap {
	err := s.ReloadService(ctx, old.Machine.Settings)
	if err == nil {
		err = s.AwaitBackups(ctx, old)
	}
	if err == nil {
		err = catchUp()
	}
	if err == nil {
		return nil
	}

	err = fmt.Errorf("keep %q, because the backups that it got during the move may not have been copied: %w", old.Name, err)
	return []report.Gap{op.GapFromError(report.Failed, err)}
}

func defectGaps(original *machine.Target, defects machine.CopyDefects) (gaps []report.Gap) {
	if defects.Snapshots > 0 {
		text := fmt.Sprintf("The copy is missing %s of %q.", human.Count(defects.Snapshots, "backup"), original.Name)
		gaps = append(gaps, report.Gap{Kind: report.Failed, Text: text})
	}
	if defects.Objects > 0 {
		text := "Some data in the copy is missing or damaged."
		gaps = append(gaps, report.Gap{Kind: report.Damage, Text: text, Hint: advice.Do("", action.Repair)})
	}
	if defects.Undated > 0 {
		text := fmt.Sprintf("Copying has changed the dates of %s from before the theft, which a new computer would not trust.",
			human.Count(defects.Undated, "backup"))
		gaps = append(gaps, report.Gap{Kind: report.Unconfirmed, Text: text})
	}
	if servesObjects(original) {
		text := "The copy is missing any objects that the S3 gateway has stored since it was made."
		gaps = append(gaps, report.Gap{Kind: report.Failed, Text: text})
	}
	return gaps
}

// confirmDefects returns an error unless the user wants to continue with an incomplete copy.
func confirmDefects(ctx context.Context, s *op.Session, plan move, gaps []report.Gap, catchUpErr error) error {
	var lines []string
	for _, g := range gaps {
		lines = append(lines, g.Text)
	}
	if catchUpErr != nil {
		lines = append(lines, fmt.Sprintf("If you connect %q and try again, coffer will complete the copy. (%v)",
			plan.from.Name, plan.from.Explain(catchUpErr)))
	} else {
		lines = append(lines, "If you delete the copy and try again, coffer will make a new one.")
	}

	text := strings.Join(lines, " ")
	refused := fmt.Errorf("the backups stay on %q", plan.from.Name)
	if !s.Interactive {
		return errhint.Advise(refused, advice.Say(text).
			Do("To use the copy as it is", action.ForceMove.For(plan.from.Name, locationOf(plan.to))))
	}
	if sure, err := s.ConfirmRisky(ctx, "Use the incomplete copy", "Keep the old disk", "Use this incomplete copy?\n"+text); sure || err != nil {
		return err
	}
	return errhint.Do(refused, "To try again", action.MoveTarget)
}

// addCopy handles "coffer target add" for a location that holds a manual copy of an existing target. Such a copy
// cannot be used alongside the original, so addCopy offers to replace the original with it. In non-interactive mode,
// it replaces the original only if the original cannot be opened.
func addCopy(ctx context.Context, s *op.Session, m *machine.Machine, t config.Target, found machine.CopyError) error {
	original, err := m.Target(found.Of)
	if err != nil {
		return err
	}

	var replaces bool
	if s.Interactive {
		replaces, err = s.Confirm(ctx, "Use the copy", "Keep the original", fmt.Sprintf("Use this copy instead of %q?\n"+
			"%q has a copy of your backups. coffer can continue them there, with all old versions.", found.Of, t.Name))
		if err != nil {
			return err
		}
	} else {
		_, err := original.Repositories().All(ctx)
		replaces = err != nil
	}

	if !replaces {
		return errhint.Advise(found, advice.Do("To use it instead", action.MoveTarget.For(found.Of, locationOf(t))).
			Say("To back up to both, delete the copy and add the disk again."))
	}
	return runMove(ctx, s, move{from: original, to: t, copied: true})
}

// prepareMovedTarget copies the restore programs and the recovery card to t, the destination of a move, so that a
// recovery no longer needs the old target.
func prepareMovedTarget(ctx context.Context, s *op.Session, t, old *machine.Target) {
	const programs = true
	s.TellProblems(checkup.DiskRisk(t))
	Prepare(ctx, s, t, 0, programs)
	keys.WarnOfSharedCard(s, t)

	m := t.Machine
	if m.VaultClient().Joined() && m.Ring.Profile().Has(keyring.MethodPassword) {
		ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
		defer cancel()
		const renew = false
		if _, err := m.Card(ctx, renew); err != nil {
			s.Warn("Your vault is offline, so your password may not open %q until the next check: %v", t.Name, err)
		}
	}
	if m.Ring.Profile().Heirs().Kit != nil {
		s.Suggest(advice.Do(fmt.Sprintf("Your family's sheets still work, but they may lead to %q. To print them again",
			old.Name), action.PrintHeirSheet))
	}
}

// backUpAfterMove backs up all folders after a move to the target t. A recovery reads the list of targets from the
// configuration saved in the newest snapshot, which would otherwise still name the old target. Only failures that
// affect t are returned.
func backUpAfterMove(ctx context.Context, s *op.Session, t *machine.Target) (gaps []report.Gap) {
	m := t.Machine
	if len(m.Settings.Folders) == 0 {
		return nil
	}

	results, err := sources.RunBackups(ctx, s, m, m.Settings.Folders, daemon.BackupRequest{})
	for _, r := range append(results, sources.BackupFolderResult{Err: err}) {
		if r.Err != nil && (r.Target == t.Name || r.Target == "") {
			gaps = append(gaps, op.GapFromError(report.Failed, fmt.Errorf("the first new backup failed: %w", r.Err)))
		}
	}
	return gaps
}

// Relink keeps the commands in the status working after snapshots have got new IDs.
func Relink(ctx context.Context, s *op.Session, m *machine.Machine) {
	if err := m.Relink(ctx); err != nil {
		s.Warn("The commands in the status may name backups by their old IDs: %v", err)
	}
}
