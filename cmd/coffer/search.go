package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/history"
	"coffer/machine/setup"
	"coffer/machine/vault"
	"coffer/seal"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// search is the result of [app.searchBackups].
type search struct {
	*setup.Recovery
	chosen *history.History // the machine whose backups the user wants
	stolen time.Time        // when the user last had that machine; zero: it was not stolen

	doubts      []backup.Gap    // one for each question about a backup that nobody could answer
	unconfirmed []config.Target // addresses from the vault that may be the thief's, and were not opened
}

// gaps returns the reasons why later backups may exist. Call it after Replace or Visit.
func (s *search) gaps() []backup.Gap {
	gaps := slices.Concat(s.doubts, s.Gaps)
	for _, t := range s.unconfirmed {
		if slices.ContainsFunc(s.Named, t.SameAddress) { // settings from before the theft confirm it
			continue
		}
		gaps = append(gaps, backup.Gap{
			Kind: "unconfirmed address",
			Text: fmt.Sprintf("The address %q may be the thief's, so its backups are not used.", cmp.Or(t.URL, t.Path)),
			Hint: s.HowToOpen(t),
		})
	}
	return gaps
}

// searchBackups finds the key and all places with backups, and chooses a machine. It takes the answers from f, or asks
// the user. It is the first part of a recovery, and of a visit.
func (a *app) searchBackups(ctx context.Context, f *recoverFlags) (*search, error) {
	stolen, err := parseTheft(f.rewind)
	if err != nil {
		return nil, err
	}
	settings := new(config.User)
	keys, noted, err := a.findBackups(ctx, f, settings)
	if err != nil {
		return nil, err
	}
	if stolen.IsZero() && f.asks {
		if stolen, err = a.askTheft(ctx); err != nil {
			return nil, err
		}
	}

	s := &search{stolen: stolen}
	announced := settings.Targets[0]
	if !stolen.IsZero() {
		if err := a.confirmAddresses(ctx, f, s, settings, noted); err != nil {
			return nil, err
		}
	}
	if err := a.openRecovery(ctx, f, s, settings, keys); err != nil {
		return nil, err
	}
	for _, t := range s.Opened() {
		if !t.SameAddress(announced) {
			a.note("Found backups on %q, too.", t.Name)
		}
	}
	if !s.stolen.IsZero() {
		a.note("Backups that were stored after %s are ignored.", shownTime(s.stolen))
	}

	s.ChooseLater = func(last, later *backup.Snapshot) (bool, error) { return a.chooseLater(ctx, f, s, last, later) }
	s.TrustOld = func(last *backup.Snapshot) error { return a.trustOld(ctx, f, s, last) }
	s.chosen, err = a.chooseMachine(ctx, s, f)
	return s, err
}

// openRecovery sets s.Recovery. If no backup is older than the theft, it asks for another time, so that the user need
// not type the key again.
func (a *app) openRecovery(ctx context.Context, f *recoverFlags, s *search, settings *config.User, keys []seal.Key) (err error) {
	mayAskAgain := !s.stolen.IsZero() && f.asks && f.rewind == ""
	for {
		s.Recovery, err = setup.OpenRecovery(ctx, a.configFile, settings, keys, s.stolen)
		if err != nil && len(s.unconfirmed) > 0 {
			return errors.Join(doubtedAddress(f, s.unconfirmed[0]), err)
		}
		if !errors.Is(err, history.ErrNoBackups) || !mayAskAgain {
			return err
		}

		a.printError(err)
		if s.stolen, err = a.askTheft(ctx); err != nil {
			return err
		}
		// An empty line must not let the thief's backups in.
		if s.stolen.IsZero() {
			return hint(errors.New("nothing was recovered"), "To begin again: "+f.command)
		}
	}
}

// confirmAddresses removes the remote addresses in noted from the settings, unless the user confirms them. A thief can
// store his own address in the vault's note, and his storage can claim any time for a backup.
func (a *app) confirmAddresses(ctx context.Context, f *recoverFlags, s *search, settings *config.User, noted []config.Target) error {
	first := settings.Targets[0]
	var confirmed []config.Target
	for _, t := range settings.Targets {
		remote := t.URL != "" || strings.HasPrefix(filepath.ToSlash(t.Path), "//")
		switch {
		case !remote || !slices.Contains(noted, t):
			confirmed = append(confirmed, t)
		case !f.asks:
			s.unconfirmed = append(s.unconfirmed, t)
		default:
			question := fmt.Sprintf("The thief may have changed the address of your backups. Is %q yours?", cmp.Or(t.URL, t.Path))
			yours, err := a.sure(ctx, question)
			if err != nil {
				return err
			}
			if yours {
				confirmed = append(confirmed, t)
			}
		}
	}

	if len(confirmed) == 0 {
		return doubtedAddress(f, first)
	}
	settings.Targets = confirmed
	return nil
}

func doubtedAddress(f *recoverFlags, t config.Target) error {
	err := usagef("the address %q may be the thief's", cmp.Or(t.URL, t.Path))
	return hint(err, "Name your own storage: "+f.command+" --target PLACE")
}

// parseTheft parses the time when the user last had the old machine. "" means that it was not stolen.
func parseTheft(text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	at, err := human.ParseUntil(text, time.Now())
	if err != nil {
		return at, usageError{err}
	}
	if now := time.Now(); at.After(now) { // the thief may still make backups
		at = now
	}
	return at, nil
}

// askTheft asks when the user last had the old machine. It returns the zero time if the machine was not stolen.
func (a *app) askTheft(ctx context.Context) (at time.Time, err error) {
	err = a.askUntil(ctx, "Was the old machine stolen? Then type the day when you last had it. Otherwise, press Enter: ", func(day string) error {
		if _, notDay := parseTheft(day + " 12:00"); day != "" && notDay == nil { // the thief may have used it on the same day
			clock, err := a.ask(ctx, "Until what time? For example 18:00, or Enter for the whole day: ")
			if err != nil {
				return err
			}
			day += " " + clock
		}
		at, err = parseTheft(day)
		return err
	})
	return at, err
}

// findBackups makes all places that it finds the targets in the settings, and returns their keys. The keys open the
// first target. noted are the places from the vault's note.
//
// If the place is clear, it comes before the key, because it may have a card. Otherwise, the key comes first, because a
// vault also returns the addresses.
func (a *app) findBackups(ctx context.Context, f *recoverFlags, settings *config.User) (keys []seal.Key, noted []config.Target, err error) {
	places, err := a.findPlaces(ctx, f)
	if err != nil {
		return nil, nil, err
	}

	var public keyring.Public
	placeFirst := f.target != "" || (len(places) == 1 && f.password.card == "")
	if placeFirst {
		if public, err = a.chooseBackups(ctx, f, settings, places); err != nil {
			return nil, nil, err
		}
		places = settings.Targets
	} else {
		public = lookAtAll(ctx, places)
	}

	if keys, err = a.getKeys(ctx, f, public); err != nil {
		return nil, nil, err
	}
	if noted, err = a.placesOfNote(f, places); err != nil {
		return nil, nil, err
	}
	places = slices.Concat(places, noted)

	// A wrong key must fail before the next question.
	if placeFirst {
		if _, err := a.lookAt(ctx, settings, keys); err != nil {
			return nil, nil, fmt.Errorf("%s: %w", places[0].Name, err)
		}
	} else if _, err := a.chooseBackups(ctx, f, settings, places, keys...); err != nil {
		return nil, nil, err
	}

	first := settings.Targets[0]
	settings.Targets = append(settings.Targets, slices.DeleteFunc(places, first.SameAddress)...)
	return keys, noted, nil
}

// lookAtAll returns the kits of all places. It also returns their card, unless they have different ones, because a try
// with the wrong card would count.
func lookAtAll(ctx context.Context, places []config.Target) (public keyring.Public) {
	codes := make(map[protocol.Code]bool)
	for _, t := range places {
		// A place that fails is no error, because there are other ways to the key.
		found, _ := setup.Look(ctx, t)
		public.Kits = append(public.Kits, found.Kits...)
		if found.Card != nil {
			public.Card = found.Card
			codes[found.Card.Code] = true
		}
	}

	if len(codes) > 1 {
		public.Card = nil
	}
	return public
}

// placesOfNote returns the targets in the vault's note, except the known ones. A recovery saves their access keys.
func (a *app) placesOfNote(f *recoverFlags, known []config.Target) ([]config.Target, error) {
	if f.password.got == nil {
		return nil, nil
	}
	noted, err := vault.TargetsOfNote(f.password.got.Note, known...)
	if err != nil || a.visiting {
		return noted, err
	}

	for i, t := range noted {
		if t.Keys == nil {
			continue
		}
		if err := machine.SaveAccessKeys(a.configFile, &noted[i], t.Keys.Access, t.Keys.Secret); err != nil {
			return nil, fmt.Errorf("saving the access key of %q: %w", t.Name, err)
		}
		noted[i].Keys = nil
	}
	return noted, nil
}

// findPlaces returns the place that the flags name, or otherwise the disks with backups.
func (a *app) findPlaces(ctx context.Context, f *recoverFlags) ([]config.Target, error) {
	if f.place != nil {
		return []config.Target{*f.place}, nil
	}
	if f.target != "" {
		t, err := a.newTarget(ctx, f.target)
		return []config.Target{t}, err
	}
	disks, closed, err := setup.FindOnDisks()
	if err != nil || f.password.card != "" || f.paperKey != "" || !a.interactive() {
		return disks, err
	}

	for _, folder := range closed {
		if yours, err := a.yes(ctx, folder+" belongs to another user of this machine. Are these your backups?"); err != nil || yours {
			return nil, cmp.Or(err, hint(fmt.Errorf("%s must belong to you first", folder), "Type this, then begin again: "+takeOver(folder)))
		}
	}
	if len(disks) > 0 {
		return disks, nil
	}

	unmounted, _ := disk.Unmounted(ctx) // without udisks, coffer finds only mounted disks
	for _, d := range unmounted {
		yours, err := a.yes(ctx, fmt.Sprintf("The disk %q is not mounted. Look for your backups there?", d.Label))
		if err == nil && yours {
			_, err = setup.Mount(ctx, d.UUID)
		}
		if err != nil {
			return nil, err
		} else if yours {
			return a.findPlaces(ctx, f)
		}
	}
	a.note("No backup disk found. If you have one, plug it in and start again, or use --target FOLDER.")
	return nil, nil
}

// chooseBackups finds the first place with backups, and makes it the target in the settings. If there are keys, they
// must open it. If there is no such place, it asks for another place.
func (a *app) chooseBackups(ctx context.Context, f *recoverFlags, settings *config.User, places []config.Target, keys ...seal.Key) (none keyring.Public, _ error) {
	for {
		var failed error
		for _, t := range places {
			settings.Targets = []config.Target{t}
			public, err := a.lookAt(ctx, settings, keys)
			if err == nil {
				a.note("Found backups%s on %q.", public.Profile.Of(), t.Name)
				return public, nil
			}
			failed = cmp.Or(failed, fmt.Errorf("%s: %w", t.Name, err))
		}
		if f.target != "" || !f.asks || ctx.Err() != nil {
			return none, cmp.Or(failed, hint(usagef("where are the backups?"), f.command+" --target PLACE"))
		}
		if failed != nil {
			a.printError(failed)
		}
		t, err := a.askTarget(ctx, "Where are your backups?", 0)
		if err != nil {
			return none, err
		}
		places = []config.Target{t}
	}
}

// lookAt calls [setup.Look] for the target in the settings.
func (a *app) lookAt(ctx context.Context, settings *config.User, keys []seal.Key) (public keyring.Public, err error) {
	whole, err := settings.Completed(filepath.Dir(a.configFile)) // the files of the access key have relative paths
	if err != nil {
		return public, err
	}
	t := whole.Targets[0]
	switch public, err = setup.Look(ctx, t, keys...); {
	case t.URL != "":
	case errors.Is(err, fs.ErrPermission):
		err = hint(fmt.Errorf("%s belongs to another user of this machine", t.Dir()), "If these are your backups: "+takeOver(t.Dir()))
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, keyring.ErrNoStore):
		err = hint(keyring.ErrNoStore, "Plug the disk in. If it is here, choose the folder of the backups itself: --target FOLDER")
	}
	return public, err
}

// waitForTry implements [keyring.Dialog.Wait].
func (a *app) waitForTry(ctx context.Context, until time.Time) error {
	a.note("! The servers cannot reach each other, so they allow one try an hour. coffer tries again at %s.\n"+
		"  Leave it running, because a new start can cost a try.", until.Format("15:04"))
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(time.Until(until)):
		return nil
	}
}

// getKeys reads a key from the files that f names, or asks for it. public describes the backups that are known.
func (a *app) getKeys(ctx context.Context, f *recoverFlags, public keyring.Public) (keys []seal.Key, err error) {
	if f.paperKey != "" && (f.paperKey != "-" || !a.interactive()) {
		key, err := a.readPaperKey(f.paperKey)
		return []seal.Key{key}, err
	}

	d := &keyring.Dialog{
		Public: keyring.Public{Kits: public.Kits}, Tries: filepath.Join(filepath.Dir(a.configFile), "tries"),
		Ask:       func(prompt string) (string, error) { return a.ask(ctx, prompt) },
		AskSecret: func(prompt string) (string, error) { return a.password(ctx, "", prompt) },
		Wait:      a.waitForTry,
	}
	if a.visiting {
		d.Tries = ""
	}
	if err := a.findVault(ctx, f, d, public.Card); err != nil {
		return nil, err
	}
	if d.Recovery == nil && !a.interactive() {
		return nil, hint(usagef("what opens the backups?"), f.command+" --paper-key FILE, or --card FILE --password-file FILE")
	}
	if f.password.file != "" {
		if d.Password, err = a.readSecret(f.password.file); err != nil {
			return nil, err
		} else if keyring.IsPaperLine(d.Password) {
			return nil, hint(usagef(`"%s" contains a line of a paper key, not the password`, f.password.file), f.command+" --paper-key FILE")
		}
	}

	keys, err = d.Keys(ctx)
	f.password.recovery = d.Recovery
	f.password.got = d.Got
	f.usedHeirs = d.UsedHeirs
	if d.Got != nil && d.Got.Strangers {
		a.note("! There were tries that this machine has not made. If they were not yours, someone has your card.")
	}
	if d.Got != nil && d.Got.Warning != nil {
		a.note("! %s", human.Sentence(d.Got.Warning.Error()))
	}
	return keys, err
}

// findVault lets d use the card that f names, or otherwise the card on the disk, which may be nil or old.
func (a *app) findVault(ctx context.Context, f *recoverFlags, d *keyring.Dialog, onDisk *client.Card) error {
	if f.password.card != "" {
		line, err := a.readSecret(f.password.card)
		card, mistake := client.ParseCard(line)
		if err = cmp.Or(err, mistake); err != nil {
			return err
		}
		return d.UseCard(ctx, card)
	}
	if onDisk == nil || f.paperKey != "" || (f.password.file == "" && !a.interactive()) {
		return nil
	}
	err := d.UseCard(ctx, *onDisk)
	if err == nil {
		return nil
	}
	err = fmt.Errorf("the card on the disk does not work: %w", err)
	if f.password.file != "" {
		return hint(err, "Use your own card, or the paper key: "+f.command+" --card FILE")
	}
	a.printError(hint(err, "Use your own card, or the paper key."))
	return nil
}

// chooseMachine asks which machine's backups the user wants, if there are several.
func (a *app) chooseMachine(ctx context.Context, s *search, f *recoverFlags) (*history.History, error) {
	var named []*history.History
	var names, described []string
	for _, h := range s.Machines {
		names = append(names, h.Name)
		if f.from == "" || f.from == h.Host || f.from == h.Name {
			files, bytes, last := h.Newest()
			named = append(named, h)
			described = append(described, fmt.Sprintf("%s, last saved %s: %s (%s) in %s", h.Name, shownTime(last), human.Count(files, "file"), human.Size(bytes), strings.Join(h.Sources(), ", ")))
			if h.OldKey { // a thief with this key can invent a machine
				described[len(described)-1] += " (only with an older key)"
			}
		}
	}

	question := "Which machine does this one replace?"
	choice := "! This machine replaces %s, and not %s."
	if a.visiting {
		question = "Which machine's backups do you want?"
		choice = "! These are the backups of %s, and not of %s."
	}
	switch {
	case len(named) == 0:
		return nil, hint(usagef("there are no backups of %q", f.from), "There are backups of "+strings.Join(names, ", ")+".")
	case len(named) == 1:
		return named[0], nil
	case !f.asks:
		a.note(choice, described[0], strings.Join(described[1:], ", nor "))
		s.doubts = append(s.doubts, rivalGaps(named[0], named[1:])...)
		return named[0], nil
	}
	n, err := a.choose(ctx, question, described...)
	return named[n], err
}

// rivalGaps returns a gap for each of the other machines that may have newer files than chosen.
func rivalGaps(chosen *history.History, others []*history.History) (gaps []backup.Gap) {
	for _, h := range others {
		if !chosen.Rivals(h) {
			continue
		}

		_, _, last := h.Newest()
		gaps = append(gaps, backup.Gap{
			Kind: "other machine",
			Text: fmt.Sprintf("%s has continued the same backups until %s, and may have newer files.", h.Name, shownTime(last)),
			Hint: "To look at them, add --from " + human.ShellWord(h.Name) + " to coffer find or coffer restore.",
		})
	}
	return gaps
}

// chooseLater asks whether to use the backup later, which has an older key than last. The owner may have continued with
// an old paper key, or a thief may have forged it.
func (a *app) chooseLater(ctx context.Context, f *recoverFlags, s *search, last, later *backup.Snapshot) (bool, error) {
	if !f.asks {
		s.doubts = append(s.doubts, backup.Gap{
			Kind: "older key",
			Text: fmt.Sprintf("A backup of %s from %s has an older key, and is not used.", later.Source, shownTime(later.Time)),
			Hint: fmt.Sprintf("If it is yours: coffer restore %s --at %.8s\n", human.ShellWord(later.Source), later.ID) +
				"Other folders may have such backups. coffer history lists them.",
		})
		return false, nil
	}
	n, err := a.choose(ctx, fmt.Sprintf("There are two newest backups of %q:", last.Host),
		fmt.Sprintf("%s, %s in %s", shownTime(last.Time), human.Size(last.Stats.Bytes), last.Source),
		fmt.Sprintf("%s, %s in %s, with an older key. Choose it only if you still used this machine at that time.", shownTime(later.Time), human.Size(later.Stats.Bytes), later.Source))
	return n == 1, err
}

// trustOld warns that the last backup has an older key than the user has entered, and asks whether to use it.
func (a *app) trustOld(ctx context.Context, f *recoverFlags, s *search, last *backup.Snapshot) error {
	doubt := backup.Gap{
		Kind: "older key",
		Text: fmt.Sprintf("The last backup here is from %s, and has an older key than yours.", shownTime(last.Time)),
		Hint: "Anyone with that key may have written its files and settings.",
	}
	if !f.asks {
		s.doubts = append(s.doubts, doubt)
		return nil
	}

	a.note("! %s\n  %s", doubt.Text, doubt.Hint)
	if sure, err := a.sure(ctx, "Is it yours?"); sure || err != nil {
		return err
	}
	return hint(errors.New("nothing was recovered"), "Name a time when only you had the old key: "+f.command+" --rewind TIME")
}
