package app

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/machine/checkup"
	"coffer/machine/history"
	"coffer/service"
)

// RecoverOptions answer the questions that recover would ask.
type RecoverOptions struct {
	Target   string
	From     string
	Rewind   string
	PaperKey string
	Password PasswordOptions
	Yes      bool
	NoFiles  bool

	// foundTarget overrides Target when setup has found existing backups.
	foundTarget *config.Target

	Command action.Action // what the user is doing, which hints suggest again with other options
	asks    bool          // a user answers the questions that no flag answers

	accessKeys map[string]*config.AccessKeys // that the user has supplied, by address; nil if they have none
	withoutKey []config.Target               // buckets in the vault's metadata for which the user has no access key

	usedHeirs      bool // the key has come from two sheets for the family
	usedCardOnDisk bool // the user has typed only the password
}

// HasKey reports whether the options specify an unlock method.
func (f *RecoverOptions) HasKey() bool {
	return f.PaperKey != "" || f.Password.Card != "" || f.Password.File != ""
}

// RecoverResult is the output of "recover" with --json.
type RecoverResult struct {
	Outcome
	Installation
	Notes []report.Gap `json:"notes,omitempty"` // remarks that do not make the recovery incomplete
}

// Recover finds the key and the backups and makes this machine the replacement for a lost one. On a machine that is
// already set up, it only adds a key.
func (a *App) Recover(ctx context.Context, f *RecoverOptions) (*RecoverResult, error) {
	f.Command = action.Recover
	f.asks = !f.Yes && a.Interactive
	if _, err := os.Lstat(a.ConfigFile); err == nil {
		return nil, a.enterKey(ctx, f)
	}

	var result *RecoverResult
	err := a.searchBackups(ctx, f, func(ctx context.Context, s *search) (err error) {
		result, err = a.replaceMachine(ctx, f, s)
		return err
	})

	// If a setup has begun this recovery, that setup continues.
	if !errors.Is(err, errReplacesNone) || f.foundTarget != nil {
		return result, err
	}
	setUp, err := a.Setup(ctx, &SetupOptions{replacesNone: true})
	if setUp == nil {
		return nil, err
	}
	return &RecoverResult{Outcome: setUp.Outcome, Installation: setUp.Installation}, err
}

// replaceMachine sets this machine up with the settings and files of the lost machine, s.chosen. It then starts the
// backups, reports anything that could not be recovered, and says what to do if the lost machine was stolen.
func (a *App) replaceMachine(ctx context.Context, f *RecoverOptions, s *search) (*RecoverResult, error) {
	used := s.Opened()
	m, err := s.Replace(ctx, s.chosen)
	if err != nil {
		return nil, err
	}
	a.noteUnknownSettings(s.UnknownSettings)
	if err := recordUsedPage(m, f, used); err != nil {
		return nil, err
	}
	if err := a.reviewCommands(ctx, m, f, s); err != nil {
		return nil, err
	}
	back, err := a.putBack(ctx, m, f, s)
	if err != nil {
		a.tell(ask.Warning, "Not all files are back.",
			advice.Do("To continue", action.Recover).
				Do("To get them later", action.RecoverSettings))
		return nil, err
	}

	a.working("Checking your backups")
	if err := s.Reinstate(ctx); err != nil {
		return nil, err
	}

	// The settings exist from here on, so backups work even if a later step fails.
	if err := s.Finish(); err != nil {
		return nil, err
	}
	if m, err = a.Open(); err != nil {
		return nil, err
	}
	for _, t := range s.Unused {
		a.tell(ask.Warning, fmt.Sprintf("Your settings do not list %q, so it will not receive new backups.", t.Name),
			advice.Do("To change this", action.AddTarget))
	}
	answer, failed := a.resumeAfterRecovery(ctx, m, f, s)

	a.tellProblems(checkup.Unapproved(m))

	gaps := slices.Concat(s.gaps(), back.gaps)
	if back.folders == 0 {
		gaps = append(gaps, s.Unread...)
	}
	err = errors.Join(failed, a.concludeRecovery(back, gaps))
	a.adviseOnTheft(m, f, s)
	return &RecoverResult{Outcome: outcomeAfter(err), Installation: answer, Notes: back.notes}, err
}

// reviewCommands lists the commands in the recovered settings. If they are off because of a theft, it asks the user to
// approve them. Nothing but that answer turns them on.
func (a *App) reviewCommands(ctx context.Context, m *machine.Machine, f *RecoverOptions, s *search) error {
	list := strings.Join(commandsIn(m.Settings), "\n")
	if list == "" {
		return nil
	}
	if len(checkup.Unapproved(m)) == 0 || !f.asks {
		a.say("Your settings contain these commands:")
		for line := range strings.SplitSeq(list, "\n") {
			a.detail("%s", line)
		}
		return nil
	}

	approved, err := a.sure(ctx, "Run these commands", "Leave them turned off", "Are all of these commands yours?\n"+
		"They come from the settings of the stolen computer, and would run on this one.\n"+list)
	if approved {
		s.ApproveCommands()
	}
	return err
}

// commandsIn describes each command that u makes coffer run, in one line. Quoting keeps a forged command from hiding
// behind control characters, or behind a quotation mark in the name of its folder.
func commandsIn(u *config.User) (lines []string) {
	for _, f := range u.Folders {
		source := strconv.Quote(f.Name)
		if f.User != "" {
			source += fmt.Sprintf(", as %q", f.User)
		}
		if f.Before != "" {
			lines = append(lines, fmt.Sprintf("Before %s: %q", source, f.Before))
		}
		if len(f.Command) > 0 {
			lines = append(lines, fmt.Sprintf("For %s: %q", source, f.Command))
		}
		if f.After != "" {
			lines = append(lines, fmt.Sprintf("After %s: %q", source, f.After))
		}
	}

	// The options are not shown, because they may contain a password.
	for _, t := range u.Targets {
		if at, _ := t.Location(); at.HasOptions() {
			lines = append(lines, fmt.Sprintf("For the target %q: rclone with options, which can start any program", t.Name))
		}
	}
	return lines
}

// adviseOnTheft warns at the end of a recovery if an attacker still has the current backup key. A non-interactive recovery
// cannot ask whether the old machine was stolen, so it prints what to do if it was.
func (a *App) adviseOnTheft(m *machine.Machine, f *RecoverOptions, s *search) {
	keyIsStolen := len(m.Ring.State().Next) > 0 // a new key was begun, but is not in use yet
	switch {
	case keyIsStolen && f.asks:
		a.tell(ask.Warning, "The stolen computer still has your key.", advice.Do("To finish replacing it", action.EnterNewKey))
	case keyIsStolen:
		a.tell(ask.Warning, "Whoever has the old computer has your key.", advice.Do("Lock them out now", action.ReplaceKey))
	case s.stolen.IsZero() && !f.asks:
		again := action.TurnOff.And(action.Recover.With(action.Rewind("TIME")))
		a.next(advice.Do("Was the old machine stolen? Then these settings may be forged", again))
	}
}

// noteUnknownSettings warns about settings from a newer coffer that a recovery or read-only session has dropped.
func (a *App) noteUnknownSettings(names []string) {
	for _, name := range names {
		a.warn("This coffer does not know the setting %s. It was left out.", name)
	}
	if slices.ContainsFunc(names, config.IsKeepRule) {
		a.warn("As a result, this machine keeps all backups.")
	}
}

// resumeAfterRecovery puts a recovered machine into service: it saves the vault credentials, replaces the key if it
// was stolen, and starts the backups. It then lists what remains for the user to do and presents any new recovery
// cards. Every step is attempted even if an earlier one fails.
func (a *App) resumeAfterRecovery(
	ctx context.Context, m *machine.Machine, f *RecoverOptions, s *search,
) (Installation, error) {
	// If a target has another address on this machine, its old address must leave the vault's metadata. A
	// target that the recovery has left out stays there, with its access key.
	isLeftOut := func(t config.Target) bool {
		_, err := m.Target(t.Name)
		return err != nil
	}
	failed := m.ClaimMetadata(slices.DeleteFunc(slices.Clone(s.Named), isLeftOut))
	failed = errors.Join(failed, a.storeCardOrRecovery(ctx, &f.Password, m))

	var replaced ReplaceKeyOptions
	if !s.stolen.IsZero() && f.asks {
		a.say("Whoever has the old computer has your key, so you need a new one.")
		a.explainNewKey(ctx, m)
		failed = errors.Join(failed, a.newKey(ctx, m, &replaced))
	}

	answer, ready, err := a.startBackups(ctx, m, &f.Password)
	for _, t := range m.Targets() {
		if t.IsDownload() {
			a.tell(ask.Warning, fmt.Sprintf("%q is a downloaded bucket, so backups to it will fail.", t.Name),
				advice.Do("Replace it", action.AddTarget).Do("Then", action.RemoveTarget.For(t.Name)))
			ready = readiness{}
		}
	}
	switch {
	case ready.text != "" && !answer.Service && f.asks:
		a.tell(ask.Warning, "This computer has no systemd.",
			advice.Do("Backups happen only while this program runs", service.Command("start")))
	case ready.text != "":
		a.tellReadiness(ask.Info, ready)
	}

	a.noteFullDiskAccess()
	if m.Ring.Profile().Has(keyring.MethodPassword) && !m.VaultClient().Joined() {
		a.next(advice.Say("This machine does not maintain your password yet, because it does not know your vault.").
			Do("Get a friend's invitation or your server's pairing code, and type it here", action.JoinVault))
	}
	if m.Settings.S3.Listen != "" {
		a.next(advice.Do("To continue with the objects of its S3 endpoint", action.EnableEndpoint.KeepSudo()))
	}
	for _, name := range s.LostKeys {
		a.tell(ask.Warning, "The backup is missing the secret of the access key "+name+".",
			advice.Do("Give its S3 client a new one", action.AddAccessKey))
	}

	// The recovery sheet comes last, because the user may abort there.
	f.Password.yes = f.Yes
	failed = errors.Join(failed, a.showCard(ctx, &f.Password, m))
	if ctx.Err() == nil && replaced.Password.registration != nil {
		failed = errors.Join(failed, a.showCard(ctx, &replaced.Password, m))
	}
	return answer, errors.Join(failed, err)
}

// finishNewKey completes the key rotation that the user interrupted while recovering from a theft.
func (a *App) finishNewKey(ctx context.Context, m *machine.Machine) error {
	a.say("Your new key is not in use yet.")
	a.explainNewKey(ctx, m)
	var f ReplaceKeyOptions
	incomplete := a.newKey(ctx, m, &f)

	// Gaps do not stop the flow, but other errors do.
	if _, failed := SplitGaps(incomplete); failed != nil {
		return incomplete
	}

	// Do not restart a running service, since this flow may be running inside it.
	_, err := service.NewClient(m.Settings.Control).Status(ctx)
	if errors.Is(err, service.ErrNotRunning) {
		var ready readiness
		_, ready, err = a.startBackups(ctx, m, &f.Password)
		if ready.text != "" {
			a.tellReadiness(ask.Info, ready)
		}
	} else {
		err = a.ReloadService(ctx, m.Settings)
	}
	return errors.Join(incomplete, err, a.showCard(ctx, &f.Password, m))
}

// concludeRecovery reports the result of a recovery.
func (a *App) concludeRecovery(back filesBack, gaps []report.Gap) error {
	what := "Your files are back"
	if back.folders == 0 {
		what = "Your settings are back"
	}
	partly := what + ", but:"
	wasLostBefore := func(g report.Gap) bool { return g.Kind == report.Deleted || g.Kind == report.Ransomware }
	isDamage := func(g report.Gap) bool { return g.Kind == report.Damage }
	switch {
	case back.folders == 0:
	case back.lacking || slices.ContainsFunc(gaps, wasLostBefore):
		partly = "Not all of your files are back:"
	case slices.ContainsFunc(gaps, isDamage):
		partly = "Some of your files may be missing or old:"
	}
	err := a.conclude(what+".", partly, gaps)

	// The settings may be old, too.
	if slices.ContainsFunc(gaps, func(g report.Gap) bool { return g.Kind == report.Offline }) {
		a.next(advice.Do("When all disks are connected, also look for folders that are missing here", action.ShowHistory))
	}
	if back.postponed {
		a.next(advice.Do("To get files back", action.Restore))
	}
	for _, dir := range slices.Sorted(maps.Keys(back.replaced)) {
		a.detail("%s contains %s that differed.", config.FolderName(dir), human.Count(back.replaced[dir], "file"))
	}

	// A browser reads its profile only when it starts, and coffer cannot see all programs that have read a file.
	if len(back.replaced) > 0 {
		a.next(advice.Say("Restart your browser and other programs " +
			"so that they use your restored settings."))
	}
	return err
}

// filesBack is the result of [App.putBack].
type filesBack struct {
	postponed bool           // the user wants no files now
	folders   int            // number of folders that were restored, perhaps with gaps
	lacking   bool           // files or whole folders could not be restored
	replaced  map[string]int // number of files that were moved away, by their new folder
	gaps      []report.Gap
	notes     []report.Gap
}

// putBack restores all folders to their original locations, unless the user declines. For buckets and command output,
// it only prints instructions. If a folder fails, putBack records the failure in the result and continues. It stops
// early only on cancellation or an unreachable target, after which the recovery can be rerun.
func (a *App) putBack(ctx context.Context, m *machine.Machine, f *RecoverOptions, s *search) (filesBack, error) {
	var from history.From
	if !s.stolen.IsZero() {
		from.Target = m.Targets()[0].Name
	}
	for _, t := range s.Unused {
		from.Unused = append(from.Unused, t.Name)
	}
	h, err := history.Open(ctx, m, from)
	if err != nil {
		return filesBack{}, err
	}
	if f.NoFiles {
		return filesBack{postponed: true}, h.InheritAlerts()
	}

	// Only the date tells the user that they have plugged in an outdated disk.
	files, bytes, last := h.Main.Newest()
	contents := fmt.Sprintf("The backup has %s (%s), last saved %s.",
		human.Count(files, "file"), human.Size(bytes), shownTime(last))
	if f.asks {
		yes, err := a.yes(ctx, "Put my files back", "Do it later", "Put your files back now?\n"+contents+
			` Nothing here is deleted. If a different file is in the way, coffer moves it to the folder "Replaced".`)
		if err != nil {
			return filesBack{}, err
		}
		if !yes {
			return filesBack{postponed: true}, h.InheritAlerts()
		}
	} else {
		a.note("%s", contents)
	}

	times, err := a.askForEarlierTimes(ctx, h, f)
	if err != nil {
		return filesBack{}, err
	}

	back := filesBack{replaced: make(map[string]int)}
	for _, folder := range m.Settings.Folders {
		if folder.OnDisk() {
			err = a.putFolderBack(ctx, h, folder, times[folder.Name], &back)
		} else {
			err = a.explainOutput(ctx, h, folder, &back)
		}

		cause, _ := Explain(err)
		switch {
		case ctx.Err() != nil:
			// The user may have stopped the restore after this folder was complete.
			return back, ctx.Err()
		case cause == Temporary:
			return back, err
		case err != nil:
			back.gaps = append(back.gaps, notBack(folder, err))
			back.lacking = true
		}
	}
	return back, nil
}

// askForEarlierTimes offers an earlier snapshot for each folder that looks largely deleted or encrypted, and returns
// the chosen times keyed by folder name.
func (a *App) askForEarlierTimes(
	ctx context.Context, h *history.History, f *RecoverOptions,
) (map[string]time.Time, error) {
	times := make(map[string]time.Time)
	if !f.asks {
		return times, nil
	}

	for _, folder := range h.Machine.Settings.Folders {
		// The restore itself reports errors, and suggestions that need another target.
		plan, err := h.Plan(ctx, history.RestoreOptions{Path: folder.Path, Unnamed: true})
		i := slices.IndexFunc(plan.Earlier, func(s history.Suggestion) bool {
			return s.Snapshot.Source == folder.Name && !s.Offline
		})
		if err != nil || i < 0 || !folder.OnDisk() {
			continue
		}

		s := plan.Earlier[i]
		earlier := suggested(ask.Choice{Value: "earlier", Name: "The one from before that", Detail: shownTime(s.Snapshot.Time)})
		newest := ask.Choice{Value: "newest", Name: "The newest one", Detail: shownTime(plan.Parts[0].Time)}
		chosen, err := a.pick(ctx, fmt.Sprintf("Which backup of %s do you want?", folder.Name), s.Text, earlier, newest)
		if err != nil {
			return nil, err
		}
		if chosen == earlier.Value {
			times[folder.Name] = s.Snapshot.Time
		}
	}
	return times, nil
}

// putFolderBack restores one folder as of the given time. The zero time selects the newest snapshot. It adds the
// outcome to the totals in the given [filesBack].
func (a *App) putFolderBack(
	ctx context.Context, h *history.History, folder config.Folder, at time.Time, back *filesBack,
) error {
	meter := a.meter(folder.Name)
	r, err := h.Restore(ctx, history.RestoreOptions{
		Path:     folder.Path,
		At:       at,
		Command:  "recover",
		Unnamed:  true,
		More:     true,
		Progress: meter.Update,
	})
	meter.Stop()
	if note, ok := laterWorkNote(r.Later); ok {
		r.Notes = append(r.Notes, note)
	}

	// Use the result even on error, since everything but a nested source may have been written.
	back.gaps = append(back.gaps, r.Gaps...)
	back.notes = append(back.notes, r.Notes...)
	back.lacking = back.lacking || len(r.Failed) > 0
	for folder, n := range r.KeptIn {
		back.replaced[filepath.Dir(folder)] += n
	}
	a.reportLimits(r)
	if err != nil {
		return err
	}

	back.folders++
	return nil
}

// explainOutput tells the user how to restore a source that is not a folder on disk: a bucket, a database dump or a
// command's output. It also checks whether that restore would be complete, and adds any problems to the recovery's
// results.
func (a *App) explainOutput(ctx context.Context, h *history.History, folder config.Folder, back *filesBack) error {
	_, isDump := apps.Of(folder)
	switch {
	case folder.Bucket != "":
		// Only the service can restore a bucket.
		a.next(advice.Do(fmt.Sprintf("The bucket %q is as the S3 endpoint left it. "+
			"To restore missing objects once the endpoint is running", folder.Bucket), action.Restore.For(folder.Path).KeepSudo()))
	case isDump:
		a.noteHowToLoadDumps(ctx, h.Machine, h, folder.Path, time.Time{})
	default:
		a.next(advice.Do(folder.Path+" is the output of a command. To get it", action.PrintFile.For(folder.Path)))
	}

	plan, err := h.Plan(ctx, history.RestoreOptions{Path: folder.Path, Unnamed: true})
	back.gaps = append(back.gaps, plan.Gaps...)
	return err
}

// notBack describes, for the recovery's final report, why folder could not be restored and what the user can do about
// it.
func notBack(folder config.Folder, err error) report.Gap {
	path := config.FolderName(folder.Path)
	switch cause, remedy := Explain(err); {
	case errors.Is(err, history.ErrNotBackedUp):
		return report.Gap{Kind: report.NoBackup, Text: folder.Path + " was not restored: no backup here contains it."}
	case errors.Is(err, history.ErrForeignPath):
		return report.Gap{
			Kind: report.NotWritten,
			Text: folder.Path + " was on another system.",
			Hint: advice.Do("To get it", action.Restore.For(path).With(action.To("DIR"))).
				Do("To forget it here", action.RemoveFolder.For(path)),
		}
	case is[*osfs.BrokenLinkError](err):
		return history.BrokenLinkGap(err) // equal to the gap of an enclosing folder, so it is reported only once
	case errors.Is(err, report.ErrVersion):
		return gapOf(report.NewerFormat, fmt.Errorf("%s was not restored: %w", folder.Path, err))
	case cause == Damaged:
		return report.Gap{Kind: report.Damage, Text: fmt.Sprintf("%s was not restored: %v", folder.Path, err), Hint: remedy}
	}

	// For example, only root may write there.
	return report.Gap{
		Kind: report.NotWritten,
		Text: fmt.Sprintf("%s was not restored: %v", folder.Path, err),
		Hint: advice.Do("To get it", action.Restore.For(path).With(action.To("DIR"))),
	}
}
