package install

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

	"coffer/app/gateway"
	"coffer/app/keys"
	"coffer/app/op"
	"coffer/app/restore"
	"coffer/app/targets"
	"coffer/backup/change"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/keyring/getkey"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/machine/catalog"
	"coffer/machine/checkup"
	"coffer/machine/recovery"
	"coffer/machine/sheet"
)

// RecoverOptions answer the questions that a recovery or a read-only session would ask.
type RecoverOptions struct {
	Target   string // a folder or an address; if it is empty, the connected disks are searched
	Login    targets.Login
	From     string // the name of the old machine
	AsOf     string // after a theft, the time when the user last had that machine
	PaperKey string // file with the paper key
	Password keys.PasswordOptions
	Yes      bool // ask nothing
	NoFiles  bool // restore only the settings
}

// HasKey reports whether the options specify an unlock method.
func (o RecoverOptions) HasKey() bool {
	return o.PaperKey != "" || o.Password.Card != "" || o.Password.File != ""
}

// RecoverResult is the output of "recover" with --json.
type RecoverResult struct {
	op.Outcome
	Installation
	Notes []report.Gap `json:"notes,omitempty"` // remarks that do not make the recovery incomplete
}

// recoveryRun is one run of a recovery, or of the search with which a read-only session starts.
type recoveryRun struct {
	RecoverOptions
	command     action.Action  // what the user is doing, which hints suggest again with other options
	mayPrompt   bool           // a user answers the questions that no flag answers
	foundTarget *config.Target // overrides Target if a setup has found existing backups

	connector targets.Connector
	password  keys.PasswordDialog
	vaults    getkey.Recoveries // may come from an earlier run, so that the same password costs only one try

	accessKeys map[string]*config.AccessKeys // that the user has supplied, by address; nil if they have none
	withoutKey []config.Target               // buckets in the vault's metadata for which the user has no access key

	usedHeirs      bool // the key has come from two sheets for the family
	usedCardOnDisk bool // the user has typed only the password
}

func newRecovery(s *op.Session, o RecoverOptions, vaults getkey.Recoveries) *recoveryRun {
	return &recoveryRun{
		RecoverOptions: o,
		command:        action.Recover,
		mayPrompt:      !o.Yes && s.Interactive,
		connector:      targets.Connector{Login: o.Login, Existing: true},
		password:       keys.PasswordDialog{PasswordOptions: o.Password, Yes: o.Yes},
		vaults:         vaults,
	}
}

// Recover finds the key and the backups and makes this machine the replacement for a lost one. On a machine that is
// already set up, it only adds a key.
func Recover(ctx context.Context, s *op.Session, o RecoverOptions) (*RecoverResult, error) {
	return newRecovery(s, o, make(getkey.Recoveries)).run(ctx, s)
}

func (r *recoveryRun) run(ctx context.Context, s *op.Session) (*RecoverResult, error) {
	if _, err := os.Lstat(s.ConfigFile); err == nil {
		return nil, r.enterKey(ctx, s)
	}

	var result *RecoverResult
	err := r.searchBackups(ctx, s, func(ctx context.Context, old oldMachine) (err error) {
		result, err = r.replaceMachine(ctx, s, old)
		return err
	})

	// If a setup has started this recovery, that setup continues.
	if !errors.Is(err, errNotReplacement) || r.foundTarget != nil {
		return result, err
	}
	instead := newSetup(SetupOptions{Login: r.Login}, r.vaults)
	instead.declinedRecovery = true
	setUp, err := instead.run(ctx, s)
	if setUp == nil {
		return nil, err
	}
	return &RecoverResult{Outcome: setUp.Outcome, Installation: setUp.Installation}, err
}

// replaceMachine sets this machine up with the settings and files of the lost machine. It then starts the backups, reports
// anything that could not be recovered, and says what to do if the lost machine was stolen.
func (r *recoveryRun) replaceMachine(ctx context.Context, s *op.Session, old oldMachine) (*RecoverResult, error) {
	stolen := !old.StolenAt.IsZero()
	questions := &prompter{run: r, session: s}
	takeover, err := old.TakeOver(ctx, old.listing, questions)
	if err != nil {
		return nil, err
	}
	noteUnknownSettings(s, takeover.UnknownSettings)
	if err := r.recordUsedPage(takeover.Machine, takeover.Machine.Settings.Targets); err != nil {
		return nil, err
	}
	if err := r.reviewCommands(ctx, s, takeover); err != nil {
		return nil, err
	}
	restored, err := r.restoreFolders(ctx, s, takeover.Plan, stolen)
	if err != nil {
		s.Tell(ask.Warning, "Not all files are back.",
			advice.Do("To continue", action.Recover).
				Do("To get them later", action.RecoverSettings))
		return nil, err
	}

	s.ShowStatus("Checking your backups")
	finished, err := takeover.Finish(ctx)
	if err != nil {
		return nil, err
	}

	// The settings exist from here on, so backups work even if a later step fails.
	m, err := s.Open()
	if err != nil {
		return nil, err
	}
	for _, t := range takeover.UnusedTargets {
		s.Tell(ask.Warning, fmt.Sprintf("Your settings do not list %q, so it will not receive new backups.", t.Name),
			advice.Do("To change this", action.AddTarget))
	}
	installation, failed := r.resumeAfterRecovery(ctx, s, m, takeover.Plan, finished, stolen)

	s.TellProblems(checkup.Unapproved(m))
	warnOfBranches(s, old)

	source := takeover.Machine.Targets()[0].Name
	gaps := slices.Concat(questions.gaps, takeover.Gaps, finished.Gaps, old.unopenedGaps(takeover.Plan), restored.gaps,
		reconnect(ctx, m, source))
	if restored.folders == 0 {
		gaps = append(gaps, takeover.ListingGaps...)
	}
	err = errors.Join(failed, reportRecovery(s, restored, gaps))
	r.adviseOnTheft(s, m, stolen)
	if restored.afterAttack && !stolen {
		s.Suggest(advice.Do(change.ReplaceKeyAdvice, action.ReplaceKey))
	}
	return &RecoverResult{Outcome: op.OutcomeFromError(err), Installation: installation, Notes: restored.notes}, err
}

// suggestJoiningVault tells someone who has recovered with the paper key that nothing maintains their password.
func suggestJoiningVault(s *op.Session, m *machine.Machine) {
	if m.Ring.Profile().Has(keyring.MethodPassword) && !m.VaultClient().Joined() {
		s.Suggest(advice.Say("This computer does not maintain your password yet, because it does not know your vault.").
			Do("Get a friend's invitation or your server's pairing code, and type it here", action.JoinVault))
	}
}

// reconnect logs in to the named target again, because a restored file such as ~/.ssh/config may have changed how it is
// reached. It returns a gap if that fails.
func reconnect(ctx context.Context, m *machine.Machine, name string) []report.Gap {
	t, err := m.Target(name)
	if err != nil || t.URL == "" {
		return nil // it gets no backups, or needs no login
	}

	b, err := machine.OpenBackend(ctx, t.Target)
	if err == nil {
		err = b.Close()
	}
	if err != nil {
		err = fmt.Errorf("with the restored files and settings, coffer can no longer reach %q: %w", name, err)
		return []report.Gap{op.GapFromError(report.Failed, err)}
	}
	return nil
}

// reviewCommands lists the commands in the recovered settings. If they are off because of a theft, it asks the user to
// approve them. Nothing but that answer turns them on.
func (r *recoveryRun) reviewCommands(ctx context.Context, s *op.Session, takeover *recovery.Takeover) error {
	m := takeover.Machine
	list := strings.Join(commandsIn(m.Settings), "\n")
	if list == "" {
		return nil
	}
	if len(checkup.Unapproved(m)) == 0 || !r.mayPrompt {
		s.Say("Your settings contain these commands:")
		for line := range strings.SplitSeq(list, "\n") {
			s.Detail("%s", line)
		}
		return nil
	}

	approved, err := s.ConfirmRisky(ctx, "Run these commands", "Leave them turned off", "Are all of these commands yours?\n"+
		"They come from the settings of the stolen computer, and would run on this one.\n"+list)
	if approved {
		takeover.ApproveCommands()
	}
	return err
}

// commandsIn describes each command that cfg makes coffer run, in one line. Quoting keeps a forged command from hiding
// behind control characters, or behind a quotation mark in the name of its folder.
func commandsIn(cfg *config.Settings) (lines []string) {
	for _, f := range cfg.Folders {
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
	for _, t := range cfg.Targets {
		if at, _ := t.Location(); at.HasOptions() {
			lines = append(lines, fmt.Sprintf("For the target %q: rclone with options, which can start any program", t.Name))
		}
	}
	return lines
}

// adviseOnTheft warns at the end of a recovery if an attacker still has the current backup key. A non-interactive recovery
// cannot ask whether the old machine was stolen, so it prints what to do if it was.
func (r *recoveryRun) adviseOnTheft(s *op.Session, m *machine.Machine, stolen bool) {
	keyIsStolen := len(m.Ring.State().Next) > 0 // a new key was generated, but is not in use yet
	switch {
	case keyIsStolen && r.mayPrompt:
		s.Tell(ask.Warning, "The stolen computer still has your key.", advice.Do("To finish replacing it", action.EnterNewKey))
	case keyIsStolen:
		s.Tell(ask.Warning, "Whoever has the old computer has your key.", advice.Do("Lock them out now", action.ReplaceKey))
	case !stolen && !r.mayPrompt:
		s.Suggest(advice.Do("Was the old computer stolen? Then these settings may be forged", action.TurnOff).
			Do("Then", action.Recover.With(action.AsOf("TIME"))))
	}
}

// noteUnknownSettings warns about settings from a newer coffer that a recovery or read-only session has dropped.
func noteUnknownSettings(s *op.Session, names []string) {
	for _, name := range names {
		s.Warn("This coffer does not know the setting %s. It was not restored.", name)
	}
	if slices.ContainsFunc(names, config.IsKeepSetting) {
		s.Warn("As a result, this computer keeps all backups.")
	}
}

// resumeAfterRecovery puts a recovered machine into service: it saves the vault credentials, replaces the key if it
// was stolen, starts the backups and offers to take over the S3 gateway. It then lists what remains for the user to do
// and presents any new recovery cards. Every step is attempted even if an earlier one fails.
func (r *recoveryRun) resumeAfterRecovery(
	ctx context.Context, s *op.Session, m *machine.Machine, plan *recovery.Plan, finished recovery.Result, stolen bool,
) (Installation, error) {
	// If a target has another address on this machine, its old address must leave the vault's metadata. A
	// target that the recovery has dropped stays there, with its access key.
	isDropped := func(t config.Target) bool {
		_, err := m.Target(t.Name)
		return err != nil
	}
	failed := m.ClaimMetadata(slices.DeleteFunc(slices.Clone(plan.SavedTargets), isDropped))
	failed = errors.Join(failed, r.password.SaveCredentials(ctx, s, m))

	var newPassword keys.PasswordDialog // of the key that replaces a stolen one
	if stolen && r.mayPrompt {
		s.Say("Whoever has the old computer has your key, so you need a new one.")
		keys.ExplainNewKey(ctx, s, m)
		failed = errors.Join(failed, keys.Rotate(ctx, s, m, "", &newPassword))
	}

	installation, ready, err := startBackups(ctx, s, m, &r.password)
	for _, t := range m.Targets() {
		if t.IsBucketDownload() {
			s.Tell(ask.Warning, fmt.Sprintf("%q is a downloaded bucket, so backups to it will fail.", t.Name),
				advice.Do("Replace it", action.MoveTarget.For(t.Name)))
			ready = startMessage{}
		}
	}
	switch {
	case ready.text != "" && !installation.Service && r.mayPrompt:
		s.Tell(ask.Warning, "This computer has no systemd.",
			advice.Do("Backups happen only while this program runs", service.Command("start")))
	case ready.text != "":
		tellStartMessage(s, ask.Info, ready)
	}

	noteFullDiskAccess(s)
	suggestJoiningVault(s, m)
	failed = errors.Join(failed, gateway.OfferTakeover(ctx, s, m, r.mayPrompt))
	for _, file := range finished.LostCAFiles {
		s.Warn("The ca_file %q is missing, so its target now trusts this computer's certificate authorities.", file)
	}
	for _, name := range plan.LostEndpointKeys {
		s.Tell(ask.Warning, "The backup is missing the secret of the access key "+name+".",
			advice.Do("Give its S3 client a new one", action.AddAccessKey))
	}

	// The recovery sheet comes last, because the user may abort there.
	failed = errors.Join(failed, r.password.PresentNewCard(ctx, s, m))
	if ctx.Err() == nil && newPassword.NewCard() != nil {
		failed = errors.Join(failed, newPassword.PresentNewCard(ctx, s, m))
	}
	return installation, errors.Join(failed, err)
}

// reportRecovery reports the result of a recovery.
func reportRecovery(s *op.Session, restored recoveredFiles, gaps []report.Gap) error {
	what := "Your files are back"
	if restored.folders == 0 {
		what = "Your settings are back"
	}
	partly := what + ", but:"
	wasLostBefore := func(g report.Gap) bool { return g.Kind == report.Deleted || g.Kind == report.Ransomware }
	isDamage := func(g report.Gap) bool { return g.Kind == report.Damage }
	switch {
	case restored.folders == 0:
	case restored.incomplete || slices.ContainsFunc(gaps, wasLostBefore):
		partly = "Not all of your files are back:"
	case slices.ContainsFunc(gaps, isDamage):
		partly = "Some of your files may be missing or old:"
	}
	err := s.ReportOutcome(what+".", partly, gaps)

	// The settings may be old, too.
	if slices.ContainsFunc(gaps, func(g report.Gap) bool { return g.Kind == report.Offline }) {
		s.Suggest(advice.Do("When all disks are connected, also look for folders that are missing here", action.ShowHistory))
	}
	if restored.postponed {
		s.Suggest(advice.Do("To get files back", action.Restore))
	}
	for _, dir := range slices.Sorted(maps.Keys(restored.replaced)) {
		s.Detail("%s contains %s that differed.", config.FolderName(dir), human.Count(restored.replaced[dir], "file"))
	}

	// A browser reads its profile only when it starts, and coffer cannot see all programs that have read a file.
	if len(restored.replaced) > 0 {
		s.Suggest(advice.Say("Restart your browser and other programs " +
			"so that they use your restored settings."))
	}
	return err
}

// recoveredFiles is the result of [recoveryRun.restoreFolders].
type recoveredFiles struct {
	postponed   bool           // the user wants no files now
	folders     int            // number of folders that were restored, perhaps with gaps
	incomplete  bool           // files or whole folders could not be restored
	afterAttack bool           // the user has chosen a backup from before ransomware, so no alert will advise them
	replaced    map[string]int // number of files that were moved away, by their new folder
	gaps        []report.Gap
	notes       []report.Gap
	caveats     restore.Caveats
}

// restoreFolders restores all folders to their original locations, unless the user postpones that. For buckets and
// command output, it only prints instructions. If a folder fails, it records the failure in the result and continues. It
// stops early only on cancellation or an offline target, after which the recovery can be rerun.
func (r *recoveryRun) restoreFolders(ctx context.Context, s *op.Session, plan *recovery.Plan, stolen bool) (recoveredFiles, error) {
	m := plan.Machine
	var from catalog.Query
	if stolen {
		from.Target = m.Targets()[0].Name
	}
	for _, t := range plan.UnusedTargets {
		from.UnusedTargets = append(from.UnusedTargets, t.Name)
	}
	cat, err := catalog.Open(ctx, m, from)
	if err != nil {
		return recoveredFiles{}, err
	}
	if r.NoFiles {
		return recoveredFiles{postponed: true}, cat.InheritAlerts()
	}

	// Only the date tells the user that they have plugged in an outdated disk.
	files, bytes, last := cat.Primary.Totals()
	contents := fmt.Sprintf("The backup has %s (%s), last saved %s.",
		human.Count(files, "file"), human.Size(bytes), op.FormatTime(last))
	var offers map[string]earlierBackup
	if r.mayPrompt {
		if offers = earlierBackups(ctx, cat); len(offers) > 0 {
			contents = fmt.Sprintf("The newest backup, from %s, lacks files that earlier ones have. "+
				"You can get those too in the next step.", op.FormatTime(last))
		}
		yes, err := s.Confirm(ctx, "Put my files back", "Do it later", "Put your files back now?\n"+contents+
			` Nothing here is deleted. If a different file is in the way, coffer moves it to the folder "Replaced".`)
		if err != nil {
			return recoveredFiles{}, err
		}
		if !yes {
			return recoveredFiles{postponed: true}, cat.InheritAlerts()
		}
	} else {
		s.Note("%s", contents)
	}

	times, additions, err := askAboutEarlierBackups(ctx, s, cat, offers)
	if err != nil {
		return recoveredFiles{}, err
	}

	restored := recoveredFiles{afterAttack: len(times) > 0, replaced: make(map[string]int)}
	for _, folder := range m.Settings.Folders {
		if folder.OnDisk() {
			err = restoreFolder(ctx, s, cat, catalog.RestoreOptions{Path: folder.Path, At: times[folder.Name]}, additions, &restored)
		} else {
			err = suggestManualRestore(ctx, s, cat, folder, &restored)
		}

		if err := restored.recordFailure(ctx, folder.Path, err); err != nil {
			return restored, err
		}
	}

	for _, deleted := range additions {
		err := addDeletedFiles(ctx, s, m, from, deleted, &restored)
		if err := restored.recordFailure(ctx, deleted.Folder, err); err != nil {
			return restored, err
		}
	}
	return restored, nil
}

// recordFailure records err, which may be nil, as the result of restoring path. It returns an error if the recovery has to
// stop.
func (r *recoveredFiles) recordFailure(ctx context.Context, path string, err error) error {
	cause, _ := op.Explain(err)
	switch {
	case ctx.Err() != nil:
		// The user may have stopped the restore after this folder was complete.
		return ctx.Err()
	case cause == op.Temporary:
		return err
	case err != nil:
		r.gaps = append(r.gaps, notRestoredGap(path, err))
		r.incomplete = true
	}
	return nil
}

// earlierBackup is a snapshot that a recovery offers instead of a folder's newest one, or in addition to it.
type earlierBackup struct {
	catalog.Suggestion
	newest time.Time // of the folder's newest snapshot
}

// earlierBackups returns what a recovery has to offer, by folder name.
func earlierBackups(ctx context.Context, cat *catalog.Catalog) map[string]earlierBackup {
	offers := make(map[string]earlierBackup)
	for _, folder := range cat.Machine.Settings.Folders {
		if s, newest := suggestionFor(ctx, cat, folder, time.Time{}); s.Before != nil {
			offers[folder.Name] = earlierBackup{s, newest}
		}
	}
	return offers
}

// askAboutEarlierBackups offers an earlier snapshot instead of each one that looks encrypted, and offers to add the files of
// each large deletion. It returns the chosen times by folder name, and the deletions to add.
func askAboutEarlierBackups(
	ctx context.Context, s *op.Session, cat *catalog.Catalog, offers map[string]earlierBackup,
) (times map[string]time.Time, additions []catalog.Suggestion, err error) {
	times = make(map[string]time.Time)
	for _, folder := range cat.Machine.Settings.Folders {
		offer, newest := offers[folder.Name].Suggestion, offers[folder.Name].newest
		if offer.Kind == report.Ransomware {
			earlier := suggested(ask.Choice{Value: "earlier", Name: "The one from before that", Detail: op.FormatTime(offer.Before.Time)})
			chosen, err := s.Pick(ctx, fmt.Sprintf("Which backup of %s do you want?", folder.Name), human.Line(offer.Text),
				earlier, ask.Choice{Value: "newest", Name: "The newest one", Detail: op.FormatTime(newest)})
			if err != nil {
				return nil, nil, err
			}
			if chosen == earlier.Value {
				times[folder.Name] = offer.Before.Time
				offer, _ = suggestionFor(ctx, cat, folder, offer.Before.Time)
			}
		}
		if offer.Kind != report.Deleted {
			continue
		}

		add, err := s.Confirm(ctx, "Add them", "Leave them out", fmt.Sprintf("Add the files that were deleted from %s?\n"+
			"%s Files that you have moved then come back under their old names too. "+
			"Your other files come back in their newest versions either way.",
			human.Line(config.FolderName(offer.Folder)), human.Line(offer.Text)))
		if err != nil {
			return nil, nil, err
		}
		if add {
			additions = append(additions, offer)
		}
	}
	return times, additions, nil
}

// suggestionFor returns the reachable snapshot that a recovery of folder as of at would suggest, or the zero value, and the
// time of the snapshot that it would restore. The restore itself reports errors, and suggestions that need another target.
func suggestionFor(ctx context.Context, cat *catalog.Catalog, folder config.Folder, at time.Time) (catalog.Suggestion, time.Time) {
	plan, err := cat.Plan(ctx, catalog.RestoreOptions{Path: folder.Path, At: at, Recovery: true})
	for _, s := range plan.Suggestions {
		if err == nil && folder.OnDisk() && s.Before.Source == folder.Name && !s.Offline {
			return s, plan.Entries[0].Time
		}
	}
	return catalog.Suggestion{}, time.Time{}
}

// addDeletedFiles restores the missing files of a deletion.
func addDeletedFiles(
	ctx context.Context, s *op.Session, m *machine.Machine, from catalog.Query, deleted catalog.Suggestion, restored *recoveredFiles,
) error {
	from.UntilID = deleted.Before.ID
	cat, err := catalog.Open(ctx, m, from)
	if err != nil {
		return err
	}
	return restoreFolder(ctx, s, cat, catalog.RestoreOptions{Path: deleted.Folder, Missing: true}, nil, restored)
}

// restoreFolder restores one folder as part of the recovery, and adds the outcome to the totals in restored. It does not
// warn of the deletions in additions, whose files the recovery adds afterwards.
func restoreFolder(
	ctx context.Context, s *op.Session, cat *catalog.Catalog, o catalog.RestoreOptions, additions []catalog.Suggestion, restored *recoveredFiles,
) error {
	meter := s.Meter(config.FolderName(o.Path))
	o.Recovery = true
	o.Command = "recover"
	o.More = true
	o.Progress = meter.Update
	r, err := cat.Restore(ctx, o)
	meter.Stop()
	if note, ok := restore.LaterWorkNote(r.LaterWork); ok {
		r.Notes = append(r.Notes, note)
	}

	for _, deleted := range additions {
		isAnswered := func(g report.Gap) bool { return g.Kind == report.Deleted && slices.Equal(g.Paths, deleted.Paths) }
		r.Gaps = slices.DeleteFunc(r.Gaps, isAnswered)
		r.Notes = slices.DeleteFunc(r.Notes, isAnswered)
	}

	// Use the result even on error, since everything but a nested source may have been written.
	restored.gaps = append(restored.gaps, r.Gaps...)
	restored.notes = append(restored.notes, r.Notes...)
	restored.incomplete = restored.incomplete || len(r.Failed) > 0
	for folder, n := range r.KeptIn {
		restored.replaced[filepath.Dir(folder)] += n
	}
	restored.caveats.Report(s, r)
	if err != nil {
		return err
	}

	restored.folders++
	return nil
}

// suggestManualRestore tells the user how to restore a source that is not a folder on disk: a bucket, a database dump or a
// command's output. It also checks whether that restore would be complete, and adds any problems to the recovery's
// results.
func suggestManualRestore(ctx context.Context, s *op.Session, cat *catalog.Catalog, folder config.Folder, restored *recoveredFiles) error {
	_, isDump := apps.ServerOf(folder)
	switch {
	case folder.Bucket != "":
		// Only the service can restore a bucket.
		s.Suggest(advice.Do(fmt.Sprintf("The bucket %q is as the S3 gateway left it. "+
			"To restore missing objects once the gateway is running", folder.Bucket), action.Restore.For(folder.Path).KeepSudo()))
	case isDump:
		restore.SuggestLoadingDumps(ctx, s, cat.Machine, cat, folder.Path, time.Time{})
	default:
		s.Suggest(advice.Do(folder.Path+" is the output of a command. To get it", action.PipeFile.For(folder.Path)))
	}

	plan, err := cat.Plan(ctx, catalog.RestoreOptions{Path: folder.Path, Recovery: true})
	restored.gaps = append(restored.gaps, plan.Gaps...)
	return err
}

// notRestoredGap describes, for the recovery's final report, why folder could not be restored and what the user can do about
// it.
func notRestoredGap(folder string, err error) report.Gap {
	path := config.FolderName(folder)
	switch cause, remedy := op.Explain(err); {
	case errors.Is(err, catalog.ErrNotBackedUp):
		return report.Gap{Kind: report.NoBackup, Text: folder + " was not restored: no backup here contains it."}
	case errors.Is(err, catalog.ErrForeignPath):
		return report.Gap{
			Kind: report.NotWritten,
			Text: folder + " was on another system.",
			Hint: advice.Do("To get it", action.Restore.For(path).With(action.To("DIR"))).
				Do("To forget it here", action.RemoveFolder.For(path)),
		}
	case errors.As(err, new(*osfs.BrokenLinkError)):
		return catalog.BrokenLinkGap(err) // equal to the gap of an enclosing folder, so it is reported only once
	case errors.Is(err, report.ErrVersion):
		return op.GapFromError(report.NewerFormat, fmt.Errorf("%s was not restored: %w", folder, err))
	case cause == op.Damaged:
		return report.Gap{Kind: report.Damage, Text: fmt.Sprintf("%s was not restored: %v", folder, err), Hint: remedy}
	}

	// For example, only root may write there.
	return report.Gap{
		Kind: report.NotWritten,
		Text: fmt.Sprintf("%s was not restored: %v", folder, err),
		Hint: advice.Do("To get it", action.Restore.For(path).With(action.To("DIR"))),
	}
}

// recordUsedPage notes that the user has a copy of the key or recovery card they just recovered with. This keeps
// "coffer status" from asking them to print one. The sheet is assumed to list the recovered targets, since the old machine
// has asked for such a sheet. They are nil if this machine was already set up.
func (r *recoveryRun) recordUsedPage(m *machine.Machine, recovered []config.Target) error {
	dir := m.Settings.StateDir
	switch {
	case r.usedHeirs:
		// Heirs' sheets do not prove that the owner has a recovery sheet.
		return nil
	case r.password.Recovered != nil:
		// A card on paper leads to all targets, because the vault returns them. A card on a disk is lost with the disk.
		page := sheet.CardPageOf(m, r.password.Recovery.Card)
		if r.usedCardOnDisk {
			page.Targets = slices.DeleteFunc(page.Targets, func(t sheet.PrintedTarget) bool { return t.Remote })
			page.Servers = nil // coffer keeps the addresses on a disk up to date
		}
		return sheet.RecordCard(dir, page)
	case recovered == nil:
		return sheet.RecordKeyWithoutTargets(dir, m.Ring.Key())
	}
	return sheet.RecordKey(dir, sheet.KeyPage(m.Ring.Key(), recovered))
}
