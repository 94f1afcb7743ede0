package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"coffer/app/keys"
	"coffer/app/op"
	"coffer/app/targets"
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
	"coffer/machine/recovery"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/upstream/open"
	"coffer/vault/client"
)

// openedBackups is the result of [recoveryRun.openBackups].
type openedBackups struct {
	*recovery.Search

	// The vault has named these targets, but they were not opened.
	unconfirmed []config.Target // the address may be an attacker's
	withoutKey  []config.Target // the user has no access key
}

// oldMachine is the result of [recoveryRun.searchBackups].
type oldMachine struct {
	openedBackups
	listing *catalog.Listing // the one of Machines whose backups the user wants
}

// unopenedGaps warns that the targets which were not opened may have newer backups, unless plan has dealt with them.
func (b openedBackups) unopenedGaps(plan *recovery.Plan) (gaps []report.Gap) {
	unconfirmed := slices.Clone(b.unconfirmed)
	for _, t := range b.withoutKey {
		switch {
		case slices.ContainsFunc(plan.SavedTargets, t.SameAddress):
			// The recovery reports it.
		case b.StolenAt.IsZero():
			gaps = append(gaps, plan.NoAccessKeyGap(t))
		default:
			unconfirmed = append(unconfirmed, t)
		}
	}

	for _, t := range unconfirmed {
		if slices.ContainsFunc(plan.SavedTargets, t.SameAddress) {
			// Settings from before the theft confirm it.
			continue
		}
		gaps = append(gaps, report.Gap{
			Kind: report.Unconfirmed,
			Text: fmt.Sprintf("The address %q may be an attacker's, so its backups are not used.", cmp.Or(t.URL, t.Path)),
			Hint: plan.OpenHint(t),
		})
	}
	return gaps
}

// searchBackups runs the steps that a recovery and a read-only session share: it obtains the key, finds all targets
// with backups and selects a machine. It then passes the result to the use callback. Answers come from the options or
// from the user, who can go back to earlier questions until the callback starts.
func (r *recoveryRun) searchBackups(ctx context.Context, s *op.Session, use func(context.Context, oldMachine) error) error {
	stolen, err := parseTheftTime(r.AsOf)
	if err != nil {
		return err
	}

	r.connector.AsOf = stolen

	// The closures below are the steps, in their order: wait for a disk, get the key, open the backups, choose a
	// machine, and call use. Each step leaves its result in one of these variables for the next. Back runs a step
	// again.
	var onDisk diskAnswer
	var found foundBackups
	var old oldMachine
	waitForDisk := func(ctx context.Context) error { return r.askDisk(ctx, s, &onDisk) }
	find := func(ctx context.Context) (err error) {
		found, err = r.findBackups(ctx, s, onDisk)

		// The typed line answers the question for the key only once, and not again after Back.
		onDisk.typed = ""
		return err
	}
	openAll := func(ctx context.Context) (err error) {
		old.openedBackups, err = r.openBackups(ctx, s, found, stolen)
		return err
	}
	choose := func(ctx context.Context) (err error) {
		old.listing, err = r.chooseMachine(ctx, s, old.Machines)
		return err
	}

	// Nest these steps so that Back works between them even after a correct password.
	openAndChoose := func(ctx context.Context) error {
		return ask.Steps(ctx, ask.Step{Run: openAll}, ask.Step{Run: choose})
	}
	finish := func(ctx context.Context) error {
		ask.DisableBack(ctx)
		if !r.connector.ReadOnly {
			ctx = open.WithoutMemo(ctx) // a recovery writes to the targets
		}
		s.ShowStatus("Reading your settings")
		return use(ctx, old)
	}
	return ask.Steps(open.WithMemo(ctx),
		ask.Step{Name: "Backup disk", About: "Where your files are", Run: waitForDisk},
		ask.Step{Name: "Unlock", About: "With your sheet or password", Run: find},
		ask.Step{Name: "Old computer", About: "What happened to it", Run: openAndChoose},
		ask.Step{Name: "Your files", About: "Back where they were", Run: finish})
}

// openBackups asks whether the old machine was stolen, unless stolenAt already says so, and then opens the backups. After a
// theft, the user must first confirm the target addresses returned by the vault, which an attacker may have changed.
func (r *recoveryRun) openBackups(
	ctx context.Context, s *op.Session, found foundBackups, stolenAt time.Time,
) (opened openedBackups, err error) {
	if stolenAt.IsZero() && r.mayPrompt {
		if stolenAt, err = r.askTheft(ctx, s); err != nil {
			return opened, err
		}
	}

	opened.withoutKey = r.withoutKey
	candidates := slices.Clone(found.targets)
	if !stolenAt.IsZero() {
		if candidates, opened.unconfirmed, err = r.confirmAddresses(ctx, s, found); err != nil {
			return opened, err
		}
		if candidates, err = r.chooseTrustedTarget(ctx, s, candidates, found.keys, stolenAt); err != nil {
			return opened, err
		}
	}

	opened.Search, err = r.openTargets(ctx, s, candidates, found.keys, stolenAt)
	if err != nil && len(opened.unconfirmed) > 0 {
		err = errors.Join(r.unconfirmedAddressError(opened.unconfirmed[0]), err)
	}
	if err != nil {
		return opened, err
	}

	for _, t := range opened.Opened() {
		if !t.SameAddress(found.targets[0]) {
			s.Note("Found backups on %q, too.", t.Name)
		}
	}
	if !opened.StolenAt.IsZero() {
		s.Note("Backups that were stored after %s are ignored.", op.FormatTime(opened.StolenAt))
		s.Note("Files and settings come only from %q.", candidates[0].Name)
	}
	return opened, nil
}

// chooseTrustedTarget moves the one target that a recovery after a theft will use to the front of candidates. Unless the user
// has named it already, it asks which of the targets that the keys open it should be. If nobody can be asked, it takes
// the first of them.
func (r *recoveryRun) chooseTrustedTarget(
	ctx context.Context, s *op.Session, candidates []config.Target, keys []seal.Key, stolenAt time.Time,
) ([]config.Target, error) {
	if r.Target != "" || r.foundTarget != nil || len(candidates) == 1 {
		return candidates, nil
	}

	beforeTheft := targets.Connector{AsOf: stolenAt}
	var choices []ask.Choice
	for i, t := range candidates {
		if _, err := beforeTheft.Inspect(ctx, s, t, keys...); err == nil {
			address := config.HideOptions(cmp.Or(t.URL, t.Dir()))
			choices = append(choices, ask.Choice{Value: strconv.Itoa(i), Name: t.Name, Detail: address})
		}
	}
	if len(choices) == 0 {
		return candidates, nil // opening the first target reports why
	}

	value := choices[0].Value
	if r.mayPrompt && len(choices) > 1 {
		var err error
		value, err = s.Pick(ctx, "Which backups can you trust?",
			"Choose a disk that the thief never had, or a locked bucket. coffer uses no other backups.", choices...)
		if err != nil {
			return nil, err
		}
	}
	i, _ := strconv.Atoi(value) // it is one of the choices
	return slices.Concat(candidates[i:i+1], candidates[:i], candidates[i+1:]), nil
}

// openTargets lists the backups on the candidates. If the old machine was stolen, only snapshots from before the theft count.
// If there are none, it asks again when the theft happened, so that the user need not start over and retype the key.
func (r *recoveryRun) openTargets(
	ctx context.Context, s *op.Session, candidates []config.Target, keys []seal.Key, stolenAt time.Time,
) (*recovery.Search, error) {
	mayAskAgain := !stolenAt.IsZero() && r.mayPrompt && r.AsOf == ""
	for {
		s.ShowStatus("Opening your backups")
		search, err := recovery.Find(ctx, s.ConfigFile, &config.Settings{Targets: candidates}, keys, stolenAt)
		if !errors.Is(err, catalog.ErrNoBackups) || !mayAskAgain {
			return search, err
		}

		if stolenAt, err = askTheftTime(ctx, s, err); err != nil {
			return nil, err
		}
	}
}

// confirmAddresses asks the user, after a theft, to confirm each remote backup address supplied by the vault. The attacker
// could have planted the address of a server with forged, backdated snapshots.
//
// A target that the user rejects is dropped. If nobody can be asked, all such targets are returned as unconfirmed, for a
// later warning.
func (r *recoveryRun) confirmAddresses(
	ctx context.Context, s *op.Session, found foundBackups,
) (confirmed, unconfirmed []config.Target, err error) {
	for _, t := range found.targets {
		remote := t.URL != "" || strings.HasPrefix(filepath.ToSlash(t.Path), "//")
		switch {
		case !remote || !slices.Contains(found.fromVault, t):
			confirmed = append(confirmed, t)
		case !r.mayPrompt:
			unconfirmed = append(unconfirmed, t)
		default:
			yours, err := s.ConfirmRisky(ctx, "Use this address", "Do not use it", fmt.Sprintf("Is this address yours?\n"+
				"Your backups seem to be at %q, but an attacker may have changed this address.", cmp.Or(t.URL, t.Path)))
			if err != nil {
				return nil, nil, err
			}
			if yours {
				confirmed = append(confirmed, t)
			}
		}
	}

	if len(confirmed) == 0 {
		return nil, nil, r.unconfirmedAddressError(found.targets[0])
	}
	return confirmed, unconfirmed, nil
}

// unconfirmedAddressError returns the error that stops a recovery when t's address is unconfirmed and may belong to an
// attacker.
func (r *recoveryRun) unconfirmedAddressError(t config.Target) error {
	err := op.Usagef("the address %q may be an attacker's", cmp.Or(t.URL, t.Path))
	return errhint.Do(err, "Specify your own storage", r.command.With(action.Target("PLACE")))
}

// parseTheftTime parses the time when the user last had the old machine. "" means that it was not stolen.
func parseTheftTime(text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}

	// "Today" ends now, because the attacker may still be making backups.
	at, err := human.ParsePast(text, time.Now())
	if err != nil {
		return at, op.UsageError{Err: err}
	}
	return at, nil
}

// askTheft returns the time when the user last had the old machine, or the zero time if it was not stolen.
func (r *recoveryRun) askTheft(ctx context.Context, s *op.Session) (time.Time, error) {
	notStolen, stolen := ask.No("No, it was not stolen"), ask.Yes("Yes, someone else may have it")
	notStolen.Icon, stolen.Icon = "computer", "problem"
	choices := []ask.Choice{notStolen, stolen}
	if !r.connector.ReadOnly {
		choices = append(choices, choiceNotReplacement)
	}
	answer, err := s.Ask(ctx, ask.Question{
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
	return askTheftTime(ctx, s, nil)
}

// askTheftTime asks when the user last had the stolen machine. If mistake is not nil, it is shown as the reason for
// asking again. An empty answer is rejected, because the zero time means "not stolen", and the attacker's snapshots
// would then be trusted.
func askTheftTime(ctx context.Context, s *op.Session, mistake error) (at time.Time, err error) {
	checkDay := func(day string) error {
		if day == "" {
			return errors.New("the day is missing")
		}
		_, err := parseTheftTime(day)
		return err
	}

	_, err = s.Ask(ctx, ask.Question{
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

// foundBackups is the result of [recoveryRun.findBackups].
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
func (r *recoveryRun) findBackups(ctx context.Context, s *op.Session, onDisk diskAnswer) (found foundBackups, err error) {
	s.ShowStatus("Looking for your backups")
	named := cmp.Or(r.foundTarget, onDisk.target)
	candidates, err := r.findTargets(ctx, s, named)
	if err != nil {
		return found, err
	}

	d := &getkey.Dialog{FirstAnswer: onDisk.typed}

	// Unless the target is clear, the dialog gets the public files of all targets.
	isNamed := r.Target != "" || named != nil
	onDisks := len(candidates) > 0 && r.Password.Card == "" && !onDisk.elsewhere
	isOneStorage := (isNamed || onDisks) && setup.SameStorage(candidates[0], candidates[len(candidates)-1])
	targetIsClear := isOneStorage && len(candidates) == 1
	var first config.Target
	if targetIsClear {
		if first, d.Public, err = r.chooseBackups(ctx, s, candidates); err != nil {
			return found, err
		}
		candidates = []config.Target{first}
	} else {
		r.inspectTargets(ctx, s, candidates, d)
	}
	if isOneStorage {
		d.Verify = func(key seal.Key) error {
			_, _, err := r.firstUnlockable(ctx, s, candidates, key)
			return err
		}
	}

	if found.keys, err = r.getKeys(ctx, s, d); err != nil {
		return found, err
	}
	if found.fromVault, err = r.targetsOfMetadata(ctx, s, candidates); err != nil {
		return found, err
	}
	candidates = slices.Concat(candidates, found.fromVault)

	// Test the keys now, so that a wrong key fails before the next question.
	s.ShowStatus("Looking for your backups")
	if targetIsClear {
		_, err = r.inspectNamedTarget(ctx, s, first, found.keys...)
	}

	// If a key from the vault does not open the first target, look at the others, unless --target names that one.
	mayTryOthers := d.Recovered != nil && r.Target == "" && r.mayPrompt
	if !targetIsClear || (err != nil && mayTryOthers) {
		first, _, err = r.chooseBackups(ctx, s, candidates, found.keys...)
	}
	if err != nil {
		return found, err
	}

	// The target that the keys open comes first.
	found.targets = slices.Insert(slices.DeleteFunc(candidates, first.SameAddress), 0, first)
	return found, nil
}

// targetsOfMetadata returns the additional backup targets learned from a recovery by password. The vault sends their
// addresses along with the key. Known targets are omitted, and the result is nil if no vault was used. S3 credentials
// are saved to files, except in a read-only session.
func (r *recoveryRun) targetsOfMetadata(
	ctx context.Context, s *op.Session, known []config.Target,
) (usable []config.Target, err error) {
	if r.password.Recovered == nil {
		return nil, nil
	}
	listed, err := machine.TargetsOfMetadata(r.password.Recovered.Metadata, known...)
	if err != nil {
		return nil, err
	}

	r.withoutKey = nil
	for _, t := range listed {
		if err := r.connector.ApplyLoginIfNeeded(ctx, s, &t); err != nil {
			return nil, err
		}

		switch keys := t.Keys; {
		case keys == nil:
		case keys.Access == "":
			t.Keys = nil
			supplied, err := r.supplyAccessKey(ctx, s, &t)
			if err != nil {
				return nil, err
			}
			if !supplied {
				r.withoutKey = append(r.withoutKey, t)
				continue
			}
		case !r.connector.ReadOnly:
			t.Keys = nil
			if err := machine.SaveAccessKeys(s.ConfigFile, &t, keys.Access, keys.Secret); err != nil {
				return nil, fmt.Errorf("saving the access key of %q: %w", t.Name, err)
			}
		}
		usable = append(usable, t)
	}

	if len(usable)+len(known) == 0 && len(r.withoutKey) > 0 && !r.mayPrompt {
		err := op.Usagef("your backups are at %s, which needs an access key", r.withoutKey[0].URL)
		return nil, errhint.With(err, "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.")
	}
	return usable, nil
}

// supplyAccessKey fills in missing S3 credentials for the bucket t during a recovery, and reports whether it found any.
// It prompts for them or, in non-interactive mode, reads the environment. Answers are cached in r.
func (r *recoveryRun) supplyAccessKey(ctx context.Context, s *op.Session, t *config.Target) (supplied bool, err error) {
	keys, answered := r.accessKeys[t.URL]
	if !answered {
		if keys, err = targets.AskMissingKey(ctx, s, *t, r.mayPrompt); err != nil {
			return false, err
		}
		if r.accessKeys == nil {
			r.accessKeys = make(map[string]*config.AccessKeys)
		}
		r.accessKeys[t.URL] = keys
	}

	switch {
	case keys == nil:
		return !r.mayPrompt && targets.ShareCredentialsFile(ctx, s, t, r.Target), nil
	case r.connector.ReadOnly:
		t.Keys = keys
		return true, nil
	}
	return true, machine.SaveAccessKeys(s.ConfigFile, t, keys.Access, keys.Secret)
}

// findTargets returns the targets that may hold the user's backups. It searches the location of the given target or,
// if that is nil, the address in r.Target. If neither is set, it searches all connected disks.
func (r *recoveryRun) findTargets(ctx context.Context, s *op.Session, named *config.Target) ([]config.Target, error) {
	if named != nil {
		return r.findTargetsAt(ctx, s, *named)
	}
	if r.Target != "" {
		t, err := r.connector.Resolve(ctx, s, r.Target, config.Lock{}, r.mayPrompt)
		if err != nil {
			return nil, err
		}
		return r.findTargetsAt(ctx, s, t)
	}
	disks, _, err := setup.FindOnDisks()
	return disks, err
}

// chooseBackups returns the first of the targets that holds backups, along with its public key files. If keys are
// given, only a target that they unlock qualifies. If no target qualifies, chooseBackups asks the user for another
// location, or fails if --target was given or it cannot prompt.
func (r *recoveryRun) chooseBackups(ctx context.Context, s *op.Session, candidates []config.Target, keys ...seal.Key) (
	chosen config.Target, public keyring.Public, err error,
) {
	choose := func(among []config.Target) (err error) {
		if chosen, public, err = r.firstUnlockable(ctx, s, among, keys...); err != nil {
			return err
		}
		s.Note("Found backups%s on %q.", public.Profile.OfHost(), chosen.Name)
		return nil
	}
	accept := func(t config.Target) error {
		there, err := r.findTargetsAt(ctx, s, t)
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
	if len(candidates) > 0 {
		if failed = choose(candidates); failed == nil {
			return chosen, public, nil
		}
	}
	if r.Target != "" || !r.mayPrompt || ctx.Err() != nil {
		return chosen, public, cmp.Or(failed,
			errhint.Do(op.Usagef("where are the backups?"), "", r.command.With(action.Target("PLACE"))))
	}

	if failed != nil {
		s.TellError(failed)
	}
	err = r.connector.Ask(ctx, s, "Where are your backups?", targets.DiskMenu{}, accept)
	return chosen, public, err
}

// inspectNamedTarget is like [targets.Connector.Inspect] but adds the target's name to errors.
func (r *recoveryRun) inspectNamedTarget(
	ctx context.Context, s *op.Session, target config.Target, keys ...seal.Key,
) (keyring.Public, error) {
	public, err := r.connector.Inspect(ctx, s, target, keys...)
	if err != nil {
		return public, fmt.Errorf("%s: %w", target.Name, err)
	}
	return public, nil
}

// getKeys obtains the backup keys for a recovery, from the files named in the options or by prompting. It records how they
// were obtained, and warns if someone else has tried to guess the password. The caller sets the dialog's Public,
// FirstAnswer and Verify fields.
func (r *recoveryRun) getKeys(ctx context.Context, s *op.Session, d *getkey.Dialog) (backupKeys []seal.Key, err error) {
	// On a terminal, "-" leads to the questions below.
	if r.PaperKey != "" && (r.PaperKey != "-" || !s.Interactive) {
		key, err := keys.ReadPaperKey(s, r.PaperKey)
		return []seal.Key{key}, err
	}

	d.Recoveries = r.vaults
	d.Frontend = s.Frontend
	if !r.connector.ReadOnly {
		d.TriesFile = filepath.Join(filepath.Dir(s.ConfigFile), "tries")
	}

	if err := r.findVault(ctx, s, d); err != nil {
		return nil, err
	}

	if d.Recovery == nil && !s.Interactive {
		return nil, errhint.Advise(op.Usagef("what opens the backups?"),
			advice.Do("", r.command.With(action.PaperKey("FILE"))).
				Do("Or", r.command.With(action.Card("FILE"), action.PasswordFile("FILE"))))
	}
	if r.Password.File == "" && !s.Interactive {
		return nil, op.Usagef("missing --password-file")
	}
	if r.Password.File != "" {
		if d.Password, err = s.ReadSecret(r.Password.File); err != nil {
			return nil, err
		} else if keyring.IsPaperLine(d.Password) {
			return nil, errhint.Do(op.Usagef(`"%s" contains a line of a paper key, not the password`, r.Password.File),
				"", r.command.With(action.PaperKey("FILE")))
		}
	}

	if d.Recovery != nil {
		backupKeys, err = d.AskPassword(ctx)
	} else {
		backupKeys, err = d.Keys(ctx)
	}

	r.password.Recovery = d.Recovery
	r.password.Recovered = d.Recovered
	r.usedHeirs = d.UsedHeirs
	r.usedCardOnDisk = d.UsedCardOnDisk

	if d.Recovered != nil && d.Recovered.ForeignGuesses {
		s.Warn("Passwords were tried from another computer. If that was not you, someone has your card.")
	}
	if d.Recovered != nil && d.Recovered.Warning != nil {
		s.Warn("%s", human.Sentence(d.Recovered.Warning.Error()))
	}
	return backupKeys, err
}

// findVault prepares d for recovery by password. It loads the recovery card, which holds the addresses of the password
// servers, from the file named in the options. If that file holds only an address, or they name only a password file,
// it uses the card on the backup disk.
func (r *recoveryRun) findVault(ctx context.Context, s *op.Session, d *getkey.Dialog) error {
	var address string
	switch {
	case r.Password.Card != "":
		text, err := s.ReadSecret(r.Password.Card)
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
	case r.PaperKey != "" || r.Password.File == "":
		return nil
	}

	if len(d.SharedCards) > 0 {
		var err error
		if d.Card, err = r.namedCard(d.SharedCards); err != nil {
			return err
		}
	}
	if d.Card == nil {
		return nil
	}

	err := d.UseCardOnDisk(ctx, *d.Card, address)
	if errors.Is(err, client.ErrOffline) {
		withAddress := r.command.With(action.Card("FILE"), action.PasswordFile("FILE"))
		return errhint.Advise(err, errhint.Of(err).
			Do("Is the server on? If it has a new address, a file with only that address serves as the card", withAddress))
	}
	return err
}

// chooseMachine selects the machine whose backups to use, and asks the user if several match --from. In
// non-interactive mode, all matches but one must have been replaced.
func (r *recoveryRun) chooseMachine(ctx context.Context, s *op.Session, machines []*catalog.Listing) (*catalog.Listing, error) {
	var named []*catalog.Listing
	var names []string
	for _, l := range machines {
		names = append(names, l.Name)
		if r.From == "" || r.From == l.Host || r.From == l.Name {
			named = append(named, l)
		}
	}
	if len(named) == 0 {
		return nil, errhint.With(op.Usagef("there are no backups of %q", r.From),
			"There are backups of "+strings.Join(names, ", ")+".")
	}
	if len(named) == 1 {
		return named[0], nil
	}

	question := "Which computer does this one replace?"
	if r.connector.ReadOnly {
		question = "Which computer's backups do you want?"
	}
	if !r.mayPrompt {
		return onlyCurrentMachine(named, question)
	}

	var choices []ask.Choice
	for _, l := range named {
		choices = append(choices, machineChoice(l))
	}
	if !r.connector.ReadOnly {
		choices = append(choices, choiceNotReplacement)
	}
	value, err := s.Pick(ctx, question, "", choices...)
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
func warnOfBranches(s *op.Session, old oldMachine) {
	last := func(l *catalog.Listing) *snapshot.Snapshot { return l.Snapshots[len(l.Snapshots)-1] }
	for _, l := range old.Machines {
		if l != old.listing && !l.Replaced && !l.OldKey && last(l).SharesLineage(last(old.listing)) {
			text := fmt.Sprintf("%q continued the same backups until %s, and may have other files.", l.Name, op.FormatTime(last(l).Time))
			s.Tell(ask.Warning, text, advice.Do("To look at them", action.Find.With(action.From(l.Name))))
		}
	}
}

// machineChoice returns the menu entry for a machine. Its value includes the ID of the last snapshot, because an
// attacker can give two machines the same name.
func machineChoice(l *catalog.Listing) ask.Choice {
	files, bytes, last := l.Totals()
	c := ask.Choice{Value: l.Name + " " + l.Snapshots[len(l.Snapshots)-1].ID, Name: l.Name, Icon: "computer"}
	c.Detail = fmt.Sprintf("last saved %s: %s (%s) in %s",
		op.FormatTime(last), human.Count(files, "file"), human.Size(bytes), strings.Join(l.Sources(), ", "))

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
	return nil, errhint.Advise(op.Usagef("there are backups of several computers"), hint)
}
