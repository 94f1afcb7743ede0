package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/keyring/getkey"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/upstream/open"
	"coffer/vault/client"
)

// backupSearch is the state of [App.searchBackups].
type backupSearch struct {
	*setup.Recovery
	chosen   *catalog.Listing // the machine whose backups the user wants
	stolenAt time.Time        // when the user last had that machine; zero: it was not stolen

	warnings    []report.Gap    // one for each question about a backup that nobody could answer
	unconfirmed []config.Target // addresses from the vault that may be an attacker's and were not opened
	withoutKey  []config.Target // buckets from the vault for which the user has no access key
}

// gaps returns warnings about newer backups that the search may have missed. Call it only once
// s has started a recovery or a read-only session.
func (s *backupSearch) gaps() []report.Gap {
	gaps := slices.Concat(s.warnings, s.Gaps)
	unconfirmed := slices.Clone(s.unconfirmed)
	for _, t := range s.withoutKey {
		switch {
		case slices.ContainsFunc(s.SavedTargets, t.SameAddress):
			// The recovery reports it.
		case s.stolenAt.IsZero():
			gaps = append(gaps, s.NoAccessKeyGap(t))
		default:
			unconfirmed = append(unconfirmed, t)
		}
	}

	for _, t := range unconfirmed {
		if slices.ContainsFunc(s.SavedTargets, t.SameAddress) {
			// Settings from before the theft confirm it.
			continue
		}
		gaps = append(gaps, report.Gap{
			Kind: report.Unconfirmed,
			Text: fmt.Sprintf("The address %q may be an attacker's, so its backups are not used.", cmp.Or(t.URL, t.Path)),
			Hint: s.OpenHint(t),
		})
	}
	return gaps
}

// searchBackups runs the steps that a recovery and a read-only session share: it obtains the key, finds all targets
// with backups and selects a machine. It then passes the result to the use callback. Answers come from f or from the
// user, who can go back to earlier questions until the callback starts.
func (a *App) searchBackups(ctx context.Context, f *RecoverOptions, use func(context.Context, *backupSearch) error) error {
	stolen, err := parseTheftTime(f.AsOf)
	if err != nil {
		return err
	}

	a.asOf = stolen

	// The closures below are the steps, in their order: wait for a disk, get the key, open the backups, choose a
	// machine, and call use. Each step leaves its result in one of these variables for the next. Back runs a step
	// again.
	var onDisk diskAnswer
	var found foundBackups
	var s *backupSearch
	waitForDisk := func(ctx context.Context) error { return a.askDisk(ctx, f, &onDisk) }
	find := func(ctx context.Context) (err error) {
		found, err = a.findBackups(ctx, f, onDisk)

		// The typed line answers the question for the key only once, and not again after Back.
		onDisk.typed = ""
		return err
	}
	openAll := func(ctx context.Context) error {
		s = &backupSearch{stolenAt: stolen, withoutKey: f.withoutKey}
		return a.openBackups(ctx, f, s, found)
	}
	choose := func(ctx context.Context) (err error) {
		s.chosen, err = a.chooseMachine(ctx, s, f)
		return err
	}

	// Nest these steps so that Back works between them even after a correct password.
	openAndChoose := func(ctx context.Context) error {
		return ask.Steps(ctx, ask.Step{Run: openAll}, ask.Step{Run: choose})
	}
	finish := func(ctx context.Context) error {
		ask.DisableBack(ctx)
		if !a.readOnly {
			ctx = open.WithoutMemo(ctx) // a recovery writes to the targets
		}
		s.ConfirmUntrusted = func(last, oldKeySnapshot *snapshot.Snapshot) (bool, error) {
			return a.preferOldKeySnapshot(ctx, f, s, last, oldKeySnapshot)
		}
		s.ConfirmOldKey = func(last *snapshot.Snapshot) error { return a.confirmOldKeySnapshot(ctx, f, s, last) }
		s.SupplyAccessKey = func(t *config.Target) (bool, error) { return a.supplyAccessKey(ctx, f, t) }
		s.SupplyCA = a.applyCA
		a.showStatus("Reading your settings")
		return use(ctx, s)
	}
	return ask.Steps(open.WithMemo(ctx),
		ask.Step{Name: "Backup disk", About: "Where your files are", Run: waitForDisk},
		ask.Step{Name: "Unlock", About: "With your sheet or password", Run: find},
		ask.Step{Name: "Old computer", About: "What happened to it", Run: openAndChoose},
		ask.Step{Name: "Your files", About: "Back where they were", Run: finish})
}

// openBackups asks whether the old machine was stolen, then opens the backups as s.Recovery. After a theft, the user
// must first confirm the target addresses returned by the vault, which an attacker may have changed.
func (a *App) openBackups(ctx context.Context, f *RecoverOptions, s *backupSearch, found foundBackups) (err error) {
	if s.stolenAt.IsZero() && f.mayPrompt {
		if s.stolenAt, err = a.askTheft(ctx); err != nil {
			return err
		}
	}

	settings := &config.Settings{Targets: slices.Clone(found.targets)}
	if !s.stolenAt.IsZero() {
		if err := a.confirmAddresses(ctx, f, s, settings, found.fromVault); err != nil {
			return err
		}
		if err := a.chooseTrustedTarget(ctx, f, s, settings, found.keys); err != nil {
			return err
		}
	}
	if err := a.openRecovery(ctx, f, s, settings, found.keys); err != nil {
		return err
	}

	for _, t := range s.Opened() {
		if !t.SameAddress(found.targets[0]) {
			a.note("Found backups on %q, too.", t.Name)
		}
	}
	if !s.stolenAt.IsZero() {
		a.note("Backups that were stored after %s are ignored.", formatTime(s.stolenAt))
		a.note("Files and settings come only from %q.", settings.Targets[0].Name)
	}
	return nil
}

// chooseTrustedTarget moves the one target that a recovery after a theft will use to the front of settings. Unless the user
// has named it already, it asks which of the targets that the keys open it should be. If nobody can be asked, it takes
// the first of them.
func (a *App) chooseTrustedTarget(
	ctx context.Context, f *RecoverOptions, s *backupSearch, settings *config.Settings, keys []seal.Key,
) error {
	if f.Target != "" || f.foundTarget != nil || len(settings.Targets) == 1 {
		return nil
	}

	var choices []ask.Choice
	for i, t := range settings.Targets {
		if _, err := a.inspectTargetAsOf(ctx, t, s.stolenAt, keys...); err == nil {
			address := config.HideOptions(cmp.Or(t.URL, t.Dir()))
			choices = append(choices, ask.Choice{Value: strconv.Itoa(i), Name: t.Name, Detail: address})
		}
	}
	if len(choices) == 0 {
		return nil // opening the first target reports why
	}

	value := choices[0].Value
	if f.mayPrompt && len(choices) > 1 {
		var err error
		value, err = a.pick(ctx, "Which backups can you trust?",
			"Choose a disk that the thief never had, or a locked bucket. coffer uses no other backups.", choices...)
		if err != nil {
			return err
		}
	}
	i, _ := strconv.Atoi(value) // it is one of the choices
	all := settings.Targets
	settings.Targets = slices.Concat(all[i:i+1], all[:i], all[i+1:])
	return nil
}

// openRecovery opens the backups for a recovery and stores them in s. If the old machine was stolen, only snapshots
// from before the theft count. If there are none, it asks again when the theft happened, so that the user need not
// start over and retype the key.
func (a *App) openRecovery(
	ctx context.Context, f *RecoverOptions, s *backupSearch, settings *config.Settings, keys []seal.Key,
) (err error) {
	mayAskAgain := !s.stolenAt.IsZero() && f.mayPrompt && f.AsOf == ""
	for {
		a.showStatus("Opening your backups")
		s.Recovery, err = setup.OpenRecovery(ctx, a.ConfigFile, settings, keys, s.stolenAt)
		if err != nil && len(s.unconfirmed) > 0 {
			return errors.Join(unconfirmedAddressError(f, s.unconfirmed[0]), err)
		}
		if !errors.Is(err, catalog.ErrNoBackups) || !mayAskAgain {
			return err
		}

		if s.stolenAt, err = a.askTheftTime(ctx, err); err != nil {
			return err
		}
	}
}

// confirmAddresses asks the user, after a theft, to confirm each remote backup address supplied by the vault. The attacker
// could have planted the address of a server with forged, backdated snapshots.
//
// Unconfirmed targets are removed from settings. In non-interactive mode, none is confirmed, and they are recorded in s
// for a later warning.
func (a *App) confirmAddresses(
	ctx context.Context, f *RecoverOptions, s *backupSearch, settings *config.Settings, fromVault []config.Target,
) error {
	first := settings.Targets[0]
	var confirmed []config.Target
	for _, t := range settings.Targets {
		remote := t.URL != "" || strings.HasPrefix(filepath.ToSlash(t.Path), "//")
		switch {
		case !remote || !slices.Contains(fromVault, t):
			confirmed = append(confirmed, t)
		case !f.mayPrompt:
			s.unconfirmed = append(s.unconfirmed, t)
		default:
			yours, err := a.confirmRisky(ctx, "Use this address", "Do not use it", fmt.Sprintf("Is this address yours?\n"+
				"Your backups seem to be at %q, but an attacker may have changed this address.", cmp.Or(t.URL, t.Path)))
			if err != nil {
				return err
			}
			if yours {
				confirmed = append(confirmed, t)
			}
		}
	}

	if len(confirmed) == 0 {
		return unconfirmedAddressError(f, first)
	}
	settings.Targets = confirmed
	return nil
}

// unconfirmedAddressError returns the error that stops a recovery when t's address is unconfirmed and may belong to an
// attacker.
func unconfirmedAddressError(f *RecoverOptions, t config.Target) error {
	err := Usagef("the address %q may be an attacker's", cmp.Or(t.URL, t.Path))
	return errhint.Do(err, "Specify your own storage", f.Command.With(action.Target("PLACE")))
}

// parseTheftTime parses the time when the user last had the old machine. "" means that it was not stolen.
func parseTheftTime(text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	at, err := human.ParseUntil(text, time.Now())
	if err != nil {
		return at, UsageError{err}
	}
	if now := time.Now(); at.After(now) {
		// The attacker may still be making backups.
		at = now
	}
	return at, nil
}

// askTheft returns the time when the user last had the old machine, or the zero time if it was not stolen.
func (a *App) askTheft(ctx context.Context) (time.Time, error) {
	notStolen, stolen := ask.No("No, it was not stolen"), ask.Yes("Yes, someone else may have it")
	notStolen.Icon, stolen.Icon = "computer", "problem"
	choices := []ask.Choice{notStolen, stolen}
	if !a.readOnly {
		choices = append(choices, choiceNotReplacement)
	}
	answer, err := a.ask(ctx, ask.Question{
		Title:    "Was the old computer stolen?",
		Text:     "Whoever has it could have changed your later backups.",
		Choices:  ask.FixedChoices(choices...),
		Shortcut: ask.TypedYesOrNo,
	})

	switch {
	case err != nil, answer.First() == ask.Declined:
		return time.Time{}, err
	case answer.First() == choiceNotReplacement.Value:
		return time.Time{}, errNotReplacement
	}
	return a.askTheftTime(ctx, nil)
}

// askTheftTime asks when the user last had the stolen machine. If mistake is not nil, it is shown as the reason for
// asking again. An empty answer is rejected, because the zero time means "not stolen", and the attacker's snapshots
// would then be trusted.
func (a *App) askTheftTime(ctx context.Context, mistake error) (at time.Time, err error) {
	checkDay := func(day string) error {
		if day == "" {
			return errors.New("the day is missing")
		}
		_, err := parseTheftTime(day)
		return err
	}

	_, err = a.ask(ctx, ask.Question{
		Title: "When did you last have it?",
		Text: "coffer ignores all backups that were stored later. Someone else may have used it on the same day, so add " +
			"the time if you know it.",
		Fields: []ask.Field{
			{Label: "Day", Example: "yesterday or 3 December", Check: checkDay},
			{Label: "Time, or blank for the whole day", Example: "18:00"},
		},
		Button:  "Ignore later backups",
		Mistake: mistake,
		Check: func(answer ask.Answer) (err error) {
			at, err = parseTheftTime(strings.TrimSpace(strings.Join(answer, " ")))
			return err
		},
	})
	return at, err
}

// foundBackups is the result of [App.findBackups].
type foundBackups struct {
	targets   []config.Target
	fromVault []config.Target // the targets from the vault's metadata
	keys      []seal.Key      // they open the first target
}

// findBackups locates the targets and obtains their keys.
//
// If only one target is possible, findBackups reads it before asking for the key, because the target may hold the
// recovery card needed to use a password. Otherwise it asks for the key first, because a vault returns the targets'
// addresses along with the key.
func (a *App) findBackups(ctx context.Context, f *RecoverOptions, onDisk diskAnswer) (found foundBackups, err error) {
	a.showStatus("Looking for your backups")
	named := cmp.Or(f.foundTarget, onDisk.target)
	targets, err := a.findTargets(ctx, f, named)
	if err != nil {
		return found, err
	}

	d := &getkey.Dialog{FirstAnswer: onDisk.typed}

	// Unless the target is clear, the dialog gets the public files of all targets.
	isNamed := f.Target != "" || named != nil
	onDisks := len(targets) > 0 && f.Password.Card == "" && !onDisk.elsewhere
	isOneStorage := (isNamed || onDisks) && setup.SameStorage(targets[0], targets[len(targets)-1])
	targetIsClear := isOneStorage && len(targets) == 1
	var first config.Target
	if targetIsClear {
		if first, d.Public, err = a.chooseBackups(ctx, f, targets); err != nil {
			return found, err
		}
		targets = []config.Target{first}
	} else {
		a.inspectTargets(ctx, targets, d)
	}
	if isOneStorage {
		d.Verify = func(key seal.Key) error {
			_, _, err := a.firstUnlockable(ctx, targets, key)
			return err
		}
	}

	if found.keys, err = a.getKeys(ctx, f, d); err != nil {
		return found, err
	}
	if found.fromVault, err = a.targetsOfMetadata(ctx, f, targets); err != nil {
		return found, err
	}
	targets = slices.Concat(targets, found.fromVault)

	// Test the keys now, so that a wrong key fails before the next question.
	a.showStatus("Looking for your backups")
	if targetIsClear {
		_, err = a.inspectNamedTarget(ctx, first, found.keys...)
	}

	// If a key from the vault does not open the first target, look at the others, unless --target names that one.
	mayTryOthers := d.Recovered != nil && f.Target == "" && f.mayPrompt
	if !targetIsClear || (err != nil && mayTryOthers) {
		first, _, err = a.chooseBackups(ctx, f, targets, found.keys...)
	}
	if err != nil {
		return found, err
	}

	// The target that the keys open comes first.
	found.targets = slices.Insert(slices.DeleteFunc(targets, first.SameAddress), 0, first)
	return found, nil
}

// targetsOfMetadata returns the additional backup targets learned from a recovery by password. The vault sends their
// addresses along with the key. Known targets are omitted, and the result is nil if no vault was used. S3 credentials
// are saved to files, except in a read-only session.
func (a *App) targetsOfMetadata(
	ctx context.Context, f *RecoverOptions, known []config.Target,
) (usable []config.Target, err error) {
	if f.Password.recovered == nil {
		return nil, nil
	}
	targets, err := machine.TargetsOfMetadata(f.Password.recovered.Metadata, known...)
	if err != nil {
		return nil, err
	}

	f.withoutKey = nil
	for _, t := range targets {
		if err := a.applyLoginIfNeeded(ctx, &t); err != nil {
			return nil, err
		}

		switch keys := t.Keys; {
		case keys == nil:
		case keys.Access == "":
			t.Keys = nil
			supplied, err := a.supplyAccessKey(ctx, f, &t)
			if err != nil {
				return nil, err
			}
			if !supplied {
				f.withoutKey = append(f.withoutKey, t)
				continue
			}
		case !a.readOnly:
			t.Keys = nil
			if err := machine.SaveAccessKeys(a.ConfigFile, &t, keys.Access, keys.Secret); err != nil {
				return nil, fmt.Errorf("saving the access key of %q: %w", t.Name, err)
			}
		}
		usable = append(usable, t)
	}

	if len(usable)+len(known) == 0 && len(f.withoutKey) > 0 && !f.mayPrompt {
		err := Usagef("your backups are at %s, which needs an access key", f.withoutKey[0].URL)
		return nil, errhint.With(err, "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.")
	}
	return usable, nil
}

// findTargets returns the targets that may hold the user's backups. It searches the location of the given target or,
// if that is nil, the address in f.Target. If neither is set, it searches all connected disks.
func (a *App) findTargets(ctx context.Context, f *RecoverOptions, named *config.Target) ([]config.Target, error) {
	if named != nil {
		return a.findTargetsAt(ctx, *named)
	}
	if f.Target != "" {
		t, err := a.newTarget(ctx, f.Target, config.Lock{}, f.mayPrompt)
		if err != nil {
			return nil, err
		}
		return a.findTargetsAt(ctx, t)
	}
	disks, _, err := setup.FindOnDisks()
	return disks, err
}

// chooseBackups returns the first of the targets that holds backups, along with its public key files. If keys are
// given, only a target that they unlock qualifies. If no target qualifies, chooseBackups asks the user for another
// location, or fails if --target was given or it cannot prompt.
func (a *App) chooseBackups(ctx context.Context, f *RecoverOptions, targets []config.Target, keys ...seal.Key) (
	chosen config.Target, public keyring.Public, err error,
) {
	choose := func(among []config.Target) (err error) {
		if chosen, public, err = a.firstUnlockable(ctx, among, keys...); err != nil {
			return err
		}
		a.note("Found backups%s on %q.", public.Profile.OfHost(), chosen.Name)
		return nil
	}
	accept := func(t config.Target) error {
		there, err := a.findTargetsAt(ctx, t)
		if err != nil {
			return err
		}
		if len(there) > 1 && len(keys) == 0 {
			return errhint.With(errors.New("several people have backups there"),
				"Choose the folder listed on your recovery sheet, or start over with this target.")
		}
		return choose(there)
	}

	var failed error
	if len(targets) > 0 {
		if failed = choose(targets); failed == nil {
			return chosen, public, nil
		}
	}
	if f.Target != "" || !f.mayPrompt || ctx.Err() != nil {
		return chosen, public, cmp.Or(failed,
			errhint.Do(Usagef("where are the backups?"), "", f.Command.With(action.Target("PLACE"))))
	}

	if failed != nil {
		a.tellError(failed)
	}
	err = a.askTarget(ctx, "Where are your backups?", diskMenu{}, accept)
	return chosen, public, err
}

// inspectNamedTarget is like [App.inspectTarget] but adds the target's name to errors.
func (a *App) inspectNamedTarget(ctx context.Context, target config.Target, keys ...seal.Key) (keyring.Public, error) {
	public, err := a.inspectTarget(ctx, target, keys...)
	if err != nil {
		return public, fmt.Errorf("%s: %w", target.Name, err)
	}
	return public, nil
}

// inspectTarget reads the files on target that are readable without a key. If keys are given, it also checks that they
// unlock the backups. For a disk or folder, errors about missing backups or permissions come with advice.
func (a *App) inspectTarget(ctx context.Context, target config.Target, keys ...seal.Key) (keyring.Public, error) {
	return a.inspectTargetAsOf(ctx, target, a.asOf, keys...)
}

// inspectTargetAsOf implements [App.inspectTarget]. Unless at is zero, it reads a versioned bucket as it was at that time.
func (a *App) inspectTargetAsOf(ctx context.Context, target config.Target, at time.Time, keys ...seal.Key) (keyring.Public, error) {
	// The files of the access key have relative paths.
	whole, err := (&config.Settings{Targets: []config.Target{target}}).Completed(filepath.Dir(a.ConfigFile))
	if err != nil {
		return keyring.Public{}, err
	}

	// If the bucket does not say whether it has versions, Look reports the cause, or the recovery does.
	t, _ := setup.AsOf(ctx, whole.Targets[0], at)
	public, err := setup.ReadPublic(ctx, t, keys...)
	switch {
	case t.URL != "":
		err = a.suggestAsOf(ctx, t, err)
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, keyring.ErrNotSetUp):
		err = errhint.With(keyring.ErrNotSetUp,
			"Plug the disk in. If it is here, choose the folder of the backups itself.")
	default:
		err = explainPermission(t.Dir(), err)
	}
	return public, err
}

// explainPermission replaces a permission error with an error that says the backup folder belongs to another user and
// suggests how to take ownership. Other errors are returned unchanged.
func explainPermission(folder string, err error) error {
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	err = fmt.Errorf("%s belongs to another user of this computer", folder)
	return errhint.Do(err, "If these are your backups", action.Shell(takeOwnershipCommand(folder)))
}

// waitForNextAttempt waits until the given time, when the vault allows the next password attempt, and tells the user why. It
// implements [getkey.Dialog.Wait].
func (a *App) waitForNextAttempt(ctx context.Context, until time.Time) error {
	a.tell(ask.Commentary,
		"The servers cannot reach each other, so they allow one try an hour. coffer will retry at "+until.Format("15:04")+".",
		advice.Say("Leave it running, because restarting can cost a try."))
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(time.Until(until)):
		return nil
	}
}

// getKeys obtains the backup keys for a recovery, from the files named in f or by prompting. It records in f how they
// were obtained, and warns if someone else has tried to guess the password. The caller sets the dialog's Public, Typed
// and Opens fields.
func (a *App) getKeys(ctx context.Context, f *RecoverOptions, d *getkey.Dialog) (keys []seal.Key, err error) {
	// On a terminal, "-" leads to the questions below.
	if f.PaperKey != "" && (f.PaperKey != "-" || !a.Interactive) {
		key, err := a.readPaperKey(f.PaperKey)
		return []seal.Key{key}, err
	}

	if a.vaults == nil {
		a.vaults = make(getkey.Recoveries)
	}
	d.Recoveries = a.vaults
	d.Frontend = a.Frontend
	d.Wait = a.waitForNextAttempt
	if !a.readOnly {
		d.TriesFile = filepath.Join(filepath.Dir(a.ConfigFile), "tries")
	}

	if err := a.findVault(ctx, f, d); err != nil {
		return nil, err
	}

	if d.Recovery == nil && !a.Interactive {
		return nil, errhint.Advise(Usagef("what opens the backups?"),
			advice.Do("", f.Command.With(action.PaperKey("FILE"))).
				Do("Or", f.Command.With(action.Card("FILE"), action.PasswordFile("FILE"))))
	}
	if f.Password.File == "" && !a.Interactive {
		return nil, Usagef("missing --password-file")
	}
	if f.Password.File != "" {
		if d.Password, err = a.ReadSecret(f.Password.File); err != nil {
			return nil, err
		} else if keyring.IsPaperLine(d.Password) {
			return nil, errhint.Do(Usagef(`"%s" contains a line of a paper key, not the password`, f.Password.File),
				"", f.Command.With(action.PaperKey("FILE")))
		}
	}

	if d.Recovery != nil {
		keys, err = d.AskPassword(ctx)
	} else {
		keys, err = d.Keys(ctx)
	}

	f.Password.recovery = d.Recovery
	f.Password.recovered = d.Recovered
	f.usedHeirs = d.UsedHeirs
	f.usedCardOnDisk = d.UsedCardOnDisk

	if d.Recovered != nil && d.Recovered.ForeignGuesses {
		a.warn("Passwords were tried from another computer. If that was not you, someone has your card.")
	}
	if d.Recovered != nil && d.Recovered.Warning != nil {
		a.warn("%s", human.Sentence(d.Recovered.Warning.Error()))
	}
	return keys, err
}

// findVault prepares d for recovery by password. It loads the recovery card, which holds the addresses of the password
// servers, from the file named in f. If that file holds only an address, or f names only a password file, it uses the card
// on the backup disk.
func (a *App) findVault(ctx context.Context, f *RecoverOptions, d *getkey.Dialog) error {
	var address string
	switch {
	case f.Password.Card != "":
		text, err := a.ReadSecret(f.Password.Card)
		if err != nil {
			return err
		}
		card, err := client.ParseCard(text)
		if err == nil {
			return d.UseCard(ctx, card)
		}

		address = strings.TrimSpace(text)
		diskHasCode := d.Card != nil || len(d.SharedCards) > 0
		if !diskHasCode || !client.IsAddress(address) {
			return err
		}
	case f.PaperKey != "" || f.Password.File == "":
		return nil
	}

	if len(d.SharedCards) > 0 {
		var err error
		if d.Card, err = namedCard(f, d.SharedCards); err != nil {
			return err
		}
	}
	if d.Card == nil {
		return nil
	}

	err := d.UseCardOnDisk(ctx, *d.Card, address)
	if errors.Is(err, client.ErrOffline) {
		withAddress := f.Command.With(action.Card("FILE"), action.PasswordFile("FILE"))
		return errhint.Advise(err, errhint.Of(err).
			Do("Is the server on? If it has a new address, a file with only that address serves as the card", withAddress))
	}
	return err
}

// chooseMachine selects the machine whose backups to use, and asks the user if several match --from. In
// non-interactive mode, all matches but one must have been replaced.
func (a *App) chooseMachine(ctx context.Context, s *backupSearch, f *RecoverOptions) (*catalog.Listing, error) {
	var named []*catalog.Listing
	var names []string
	for _, l := range s.Machines {
		names = append(names, l.Name)
		if f.From == "" || f.From == l.Host || f.From == l.Name {
			named = append(named, l)
		}
	}
	if len(named) == 0 {
		return nil, errhint.With(Usagef("there are no backups of %q", f.From),
			"There are backups of "+strings.Join(names, ", ")+".")
	}
	if len(named) == 1 {
		return named[0], nil
	}

	question := "Which computer does this one replace?"
	if a.readOnly {
		question = "Which computer's backups do you want?"
	}
	if !f.mayPrompt {
		return onlyCurrentMachine(named, question)
	}

	var choices []ask.Choice
	for _, l := range named {
		choices = append(choices, machineChoice(l))
	}
	if !a.readOnly {
		choices = append(choices, choiceNotReplacement)
	}
	value, err := a.pick(ctx, question, "", choices...)
	if err != nil {
		return nil, err
	}
	if value == choiceNotReplacement.Value {
		return nil, errNotReplacement
	}
	return named[slices.IndexFunc(choices, func(c ask.Choice) bool { return c.Value == value })], nil
}

// warnOfBranches mentions the machines that have continued the same backups as the chosen one. An old laptop that is
// switched on again has the latest backup, although its successor has the newer files.
func (a *App) warnOfBranches(s *backupSearch) {
	last := func(l *catalog.Listing) *snapshot.Snapshot { return l.Snapshots[len(l.Snapshots)-1] }
	for _, l := range s.Machines {
		if l != s.chosen && !l.Replaced && !l.OldKey && last(l).SharesLineage(last(s.chosen)) {
			text := fmt.Sprintf("%q continued the same backups until %s, and may have other files.", l.Name, formatTime(last(l).Time))
			a.tell(ask.Warning, text, advice.Do("To look at them", action.Find.With(action.From(l.Name))))
		}
	}
}

// machineChoice returns the menu entry for a machine. Its value includes the ID of the last snapshot, because an
// attacker can give two machines the same name.
func machineChoice(l *catalog.Listing) ask.Choice {
	files, bytes, last := l.Totals()
	c := ask.Choice{Value: l.Name + " " + l.Snapshots[len(l.Snapshots)-1].ID, Name: l.Name, Icon: "computer"}
	c.Detail = fmt.Sprintf("last saved %s: %s (%s) in %s",
		formatTime(last), human.Count(files, "file"), human.Size(bytes), strings.Join(l.Sources(), ", "))

	// An attacker with the old key could have invented this machine.
	if l.OldKey {
		c.Warning = "only with an older key"
	}
	return c
}

// onlyCurrentMachine returns the one machine that has not been replaced. Otherwise it fails with the question, and lists the
// answers.
func onlyCurrentMachine(machines []*catalog.Listing, question string) (*catalog.Listing, error) {
	current := slices.DeleteFunc(slices.Clone(machines), func(l *catalog.Listing) bool { return l.Replaced })
	if len(current) == 1 {
		return current[0], nil
	}

	hint := advice.Say(question + " Add one of these:")
	if len(current) == 0 {
		current = machines // forged snapshots may claim to replace each other
	}
	for _, l := range current {
		c := machineChoice(l)
		line := fmt.Sprintf("--from %s, %s", human.ShellArg(l.Name), c.Detail)
		if c.Warning != "" {
			line += " (" + c.Warning + ")"
		}
		hint = hint.Say(line)
	}
	return nil, errhint.Advise(Usagef("there are backups of several computers"), hint)
}

// preferOldKeySnapshot asks whether to recover from a snapshot that is more recent but encrypted with an old
// key. The owner may have kept using that key, or an attacker may have forged the snapshot. The alternative is the
// latest snapshot with the newest key.
//
// It returns true if the user picks the old-key snapshot. In non-interactive mode, it records a warning and returns
// false.
func (a *App) preferOldKeySnapshot(
	ctx context.Context, f *RecoverOptions, s *backupSearch, last, oldKeySnapshot *snapshot.Snapshot,
) (bool, error) {
	if !f.mayPrompt {
		restore := action.RestoreBackup.For(oldKeySnapshot.Source, oldKeySnapshot.ID)
		if !last.Continues(oldKeySnapshot) {
			// It comes from another successor of the old machine, so this machine does not inherit it.
			restore = restore.With(action.From(catalog.LongName(oldKeySnapshot)))
		}
		s.warnings = append(s.warnings, report.Gap{
			Kind: report.Unconfirmed,
			Text: fmt.Sprintf("A backup of %s from %s has an older key, so it was not used.",
				oldKeySnapshot.Source, formatTime(oldKeySnapshot.Time)),
			Hint: advice.Do("If it is yours", restore).
				Do("Other folders may have such backups. To list them", action.ShowHistory),
		})
		return false, nil
	}

	describe := func(value string, b *snapshot.Snapshot) ask.Choice {
		detail := human.Size(b.Stats.Bytes) + " in " + b.Source
		return ask.Choice{Value: value, Name: "The backup from " + formatTime(b.Time), Detail: detail, Icon: "computer"}
	}
	doubtful := describe("older key", oldKeySnapshot)
	doubtful.Warning = "with an older key"

	value, err := a.pick(ctx, fmt.Sprintf("There are two newest backups of %q. Which one is yours?", last.Host),
		"Choose the backup with the older key only if you still used this computer at that time.",
		describe("newest key", last), doubtful)
	return value == doubtful.Value, err
}

// confirmOldKeySnapshot asks whether to trust the latest snapshot, which uses an older key than the one the user
// entered. Anyone with the old key could have forged that snapshot. It returns nil if the snapshot should be used. In
// non-interactive mode, it accepts the snapshot and adds a warning to s.warnings.
func (a *App) confirmOldKeySnapshot(ctx context.Context, f *RecoverOptions, s *backupSearch, last *snapshot.Snapshot) error {
	doubt := report.Gap{
		Kind: report.Unconfirmed,
		Text: fmt.Sprintf("The last backup here is from %s and has an older key than yours.", formatTime(last.Time)),
		Hint: advice.Say("Anyone with that key may have written its files and settings."),
	}
	if !f.mayPrompt {
		s.warnings = append(s.warnings, doubt)
		return nil
	}

	if sure, err := a.confirmRisky(ctx, "Use this backup", "Stop the recovery", "Is this backup yours?\n"+doubt.Text+" "+doubt.Hint.Line()); sure || err != nil {
		return err
	}
	return errhint.Do(errors.New("nothing was recovered"),
		"Specify a time when only you had the old key", f.Command.With(action.AsOf("TIME")))
}
