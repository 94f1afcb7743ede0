package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/backup"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/machine/heirs"
	"coffer/machine/history"
	"coffer/machine/setup"
	"coffer/machine/vault"
	"coffer/seal"
	"coffer/vault/client"
)

// recoverFlags answer the questions that recover would ask.
type recoverFlags struct {
	target   string
	from     string
	rewind   string
	paperKey string
	password passwordFlags
	yes      bool
	noFiles  bool
}

func (a *app) recoverCommand() *cobra.Command {
	var f recoverFlags
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Get your files and settings back on a new machine",
		Long: `Recover asks for the key and puts back your settings and files. Files that are here
already and differ move to the folder "Replaced". Then it backs this machine up, as before.

If the old machine was stolen, say when you last had it. Recover then ignores all backups
that were stored later, because the thief may have changed their files and settings.

On a machine that is set up, recover takes a key: one that it has lost, or a new one from
another machine.`,
		Example: `  coffer recover
  coffer recover --card card --password-file password
  coffer recover --target /media/anna/Backup --paper-key laptop.key --yes
  coffer recover --rewind "3 December 18:00"`,
		RunE: func(cmd *cobra.Command, _ []string) error { return a.recover(cmd.Context(), &f) },
	}
	fl := cmd.Flags()
	fl.StringVar(&f.target, "target", "", "the backups are at this `PLACE`: a folder, https://HOST/BUCKET, sftp://HOST/PATH or rclone:REMOTE:PATH")
	fl.StringVar(&f.from, "from", "", "replace this `MACHINE`, if there are several")
	fl.StringVar(&f.rewind, "rewind", "", "after a theft: ignore the backups that were stored after this `TIME`")
	fl.StringVar(&f.paperKey, "paper-key", "", "read the paper key from this `FILE`; - is standard input")
	fl.BoolVar(&f.yes, "yes", false, "ask nothing; put all files back")
	fl.BoolVar(&f.noFiles, "no-files", false, "get the settings back, but no files")
	fl.StringVar(&f.password.card, "card", "", "read the line on your card from this `FILE`; - is standard input")
	f.password.addFile(cmd)
	return cmd
}

func (a *app) recover(ctx context.Context, f *recoverFlags) error {
	settings := new(config.User)
	if _, err := os.Lstat(a.configFile); err == nil {
		if f.rewind != "" {
			return hint(usagef("--rewind is for a new machine, and this one is set up"), "To get older files back: coffer restore PATH --at TIME")
		}
		return a.recoverKey(ctx, f)
	}
	stolen, err := parseTheft(f.rewind)
	if err != nil {
		return err
	}
	key, err := a.findBackups(ctx, f, settings)
	if err != nil {
		return err
	}
	if stolen.IsZero() && !f.yes && a.interactive() {
		if stolen, err = a.askTheft(ctx); err != nil {
			return err
		}
	}
	if t := settings.Targets[0]; !stolen.IsZero() && f.password.got != nil && f.target == "" && (t.URL != "" || strings.HasPrefix(filepath.ToSlash(t.Path), "//")) {
		if err := a.confirmAddress(ctx, f, cmp.Or(t.URL, t.Path)); err != nil {
			return err
		}
	}
	r, err := setup.OpenRecovery(ctx, a.configFile, settings, keyring.WithOlder(key, f.password.got), stolen)
	if err != nil {
		return err
	}
	if n := r.Newer; !n.Since.IsZero() {
		a.note("! This key was replaced %s, on %q. The paper key from that day also opens the later backups.", shownTime(n.Since), n.Host)
	}
	r.ChooseLater = func(last, later *backup.Snapshot) (bool, error) { return a.chooseLater(ctx, f, last, later) }
	replaced, err := a.chooseMachine(ctx, r.Machines, f)
	if err != nil {
		return err
	}
	if f.password.got != nil { // the vault's note has the access keys of the other targets
		if _, err := vault.TargetsOfNote(a.configFile, f.password.got.Note, settings.Targets...); err != nil {
			return err
		}
	}
	m, missing, err := r.Replace(ctx, replaced)
	if err != nil {
		return err
	}
	if !stolen.IsZero() {
		a.printText("✓ Backups that were stored after %s are ignored.", shownTime(stolen))
	}
	if r.Lost != nil {
		a.note("! Some backups were deleted, and are not back: %v", r.Lost)
	}
	incomplete := a.putBack(ctx, m, f)
	if incomplete != nil && !errors.Is(incomplete, errIncomplete) {
		a.note("\n! Not all files are back. To go on: coffer recover\n  To get them later: coffer recover --no-files")
		return incomplete
	}
	if err := r.Finish(); err != nil { // the settings exist from here on, so backups work even if a later step fails
		return err
	}
	for _, t := range missing {
		a.note("! Enter the access key of %q again: coffer target add %s", t.Name, t.URL)
	}
	err = errors.Join(incomplete, a.keepPassword(ctx, &f.password, m))
	if !stolen.IsZero() && !f.yes && a.interactive() {
		a.printText("\nThe thief has your key, so you need a new one.")
		a.explainNewKey(ctx, m)
		err = errors.Join(err, a.newKey(ctx, m, new(replaceFlags)))
	}
	err = errors.Join(err, a.begin(ctx, m, &f.password))
	if m.Settings.Gateway.Listen != "" {
		a.printText("  To continue with the objects of its S3 endpoint: coffer s3 on")
	}
	switch _, pending := m.Ring.Pending(); {
	case pending:
		a.printText("! The thief has your key. Shut him out now: coffer key replace")
	case stolen.IsZero() && (f.yes || !a.interactive()):
		a.printText("  Was the old machine stolen? Then these settings may be the thief's: coffer off; coffer recover --rewind TIME")
	}
	return err
}

// confirmAddress asks whether an address from the vault is the user's. A thief can store his own there, and his storage
// can claim any time for a backup.
func (a *app) confirmAddress(ctx context.Context, f *recoverFlags, address string) error {
	if !f.yes && a.interactive() {
		if sure, err := a.sure(ctx, fmt.Sprintf("The thief may have changed the address of your backups. Is %q yours?", address)); sure || err != nil {
			return err
		}
	}
	return hint(usagef("the address %q may be the thief's", address), "Name your own storage: coffer recover --target PLACE")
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

// findBackups finds a target with backups, and asks for its key. If no disk with backups is plugged in, the user enters
// card and password, and the vault returns the addresses of the targets. With a paper key, the user must enter an
// address.
func (a *app) findBackups(ctx context.Context, f *recoverFlags, settings *config.User) (key seal.Key, err error) {
	disks, closed, err := setup.FindOnDisks()
	if err != nil {
		return key, err
	}
	ask := f.target == "" && f.password.card == "" && f.paperKey == ""
	for _, folder := range closed {
		if !ask || !a.interactive() {
			break
		}
		yours, err := a.yes(ctx, folder+" belongs to another user of this machine. Are these your backups?")
		if err != nil {
			return key, err
		}
		if yours {
			return key, hint(fmt.Errorf("%s must belong to you first", folder), "Type this, then coffer recover again: "+takeOver(folder))
		}
	}
	known := true // we have the key
	switch {
	case ask && len(disks) != 1 && a.interactive():
		if len(disks) == 0 {
			a.note("No backup disk found. If you have one, plug it in and start again, or use --target FOLDER.")
		}
		a.kits = heirs.FindKits(ctx, disks...)
		key, err = a.askKey(ctx, f)
	case f.target == "" && f.password.card != "":
		key, err = a.keyByCard(ctx, f)
	default:
		known = false
	}
	if err != nil {
		return key, err
	}
	var places []config.Target
	if f.password.got != nil {
		if places, err = vault.TargetsOfNote(a.configFile, f.password.got.Note); err != nil {
			return key, err
		}
	}
	if f.target != "" {
		t, err := a.newTarget(ctx, f.target)
		if err != nil {
			return key, err
		}
		places = []config.Target{t}
	} else if known || len(disks) == 1 {
		places = append(places, disks...) // also try the connected disks, because their paths may have changed
	}
	var keys []seal.Key
	if known {
		keys = keyring.WithOlder(key, f.password.got)
	}
	t, err := a.chooseBackups(ctx, f, settings, places, keys)
	if err != nil || known {
		return key, err
	}
	return a.getKey(ctx, f, t)
}

// chooseBackups finds the first place with backups, and makes it the target in the settings. If there are keys, they
// must open it. If there is no such place, it asks for another place.
func (a *app) chooseBackups(ctx context.Context, f *recoverFlags, settings *config.User, places []config.Target, keys []seal.Key) (config.Target, error) {
	for {
		var failed error
		for _, t := range places {
			profile, err := a.lookAt(ctx, settings, t, keys)
			if err == nil {
				a.printText("✓ Found backups%s on %q.", profile.Of(), t.Name)
				return t, nil
			}
			failed = cmp.Or(failed, fmt.Errorf("%s: %w", t.Name, err))
		}
		if f.target != "" || f.yes || !a.interactive() || ctx.Err() != nil {
			return config.Target{}, cmp.Or(failed, hint(usagef("where are the backups?"), "coffer recover --target PLACE"))
		}
		if failed != nil {
			a.printError(failed)
		}
		t, err := a.askTarget(ctx, "Where are your backups?", 0)
		if err != nil {
			return t, err
		}
		places = []config.Target{t}
	}
}

// lookAt makes t the target in the settings, and reads the public description of the backups there.
func (a *app) lookAt(ctx context.Context, settings *config.User, t config.Target, keys []seal.Key) (p keyring.Profile, err error) {
	settings.Targets = []config.Target{t}
	whole, err := settings.Completed(filepath.Dir(a.configFile)) // the files of the access key have relative paths
	if err != nil {
		return p, err
	}
	p, err = setup.FindBackups(ctx, whole.Targets[0], keys...)
	folder := whole.Targets[0].Dir()
	switch {
	case errors.Is(err, fs.ErrPermission) && folder != "":
		err = hint(fmt.Errorf("%s belongs to another user of this machine", folder), "If these are your backups: "+takeOver(folder))
	case t.URL == "" && (errors.Is(err, fs.ErrNotExist) || errors.Is(err, keyring.ErrNoStore)):
		err = hint(keyring.ErrNoStore, "Plug the disk in. If it is here, choose the folder of the backups itself: coffer recover --target FOLDER")
	}
	return p, err
}

// askKey asks for the card and its password, or for the paper key.
func (a *app) askKey(ctx context.Context, f *recoverFlags) (key seal.Key, err error) {
	paper := ""
	err = a.askUntil(ctx, "Card, or line 1 of your paper key"+a.kits.Or()+": ", func(line string) error {
		card, noCard := client.ParseCard(line)
		_, noPaper := keyring.ParsePaperLine(1, line)
		switch {
		case noCard == nil:
			return a.useCard(ctx, &f.password, card)
		case noPaper == nil, keyring.LikeNumber(line):
			paper = line
			return nil
		case strings.ContainsAny(line, ".:") || len(strings.Fields(line)) == 2: // an address, and a code
			return hint(fmt.Errorf("this looks like a card: %w", noCard), "Compare it with your card, and type it again.")
		}
		return hint(fmt.Errorf("this looks like a paper key: %w", noPaper), "Compare it with the paper, and type it again.")
	})
	switch {
	case err != nil:
		return key, err
	case paper != "":
		return a.askPaperKey(ctx, paper)
	}
	return a.keyByPassword(ctx, &f.password, "Password")
}

// keyByCard gets the key with the card that f names.
func (a *app) keyByCard(ctx context.Context, f *recoverFlags) (key seal.Key, err error) {
	line, err := a.readSecret(f.password.card)
	if err != nil {
		return key, err
	}
	card, err := client.ParseCard(line)
	if err == nil {
		err = a.useCard(ctx, &f.password, card)
	}
	if err != nil {
		return key, err
	}
	return a.keyByPassword(ctx, &f.password, "Password")
}

// chooseMachine asks which machine this one replaces, if there are several.
func (a *app) chooseMachine(ctx context.Context, all []*history.History, f *recoverFlags) (*history.History, error) {
	var named []*history.History
	var names, described []string
	for _, h := range all {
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
	switch {
	case len(named) == 0:
		return nil, hint(usagef("there are no backups of %q", f.from), "There are backups of "+strings.Join(names, ", ")+".")
	case len(named) == 1:
		return named[0], nil
	case f.yes || !a.interactive():
		a.note("! This machine replaces %s, and not %s.", described[0], strings.Join(described[1:], ", nor "))
		return named[0], nil
	}
	n, err := a.choose(ctx, "Which machine does this one replace?", described...)
	return named[n], err
}

// chooseLater asks whether to use the backup later, which has an older key than last. The owner may have continued with
// an old paper key, or a thief may have forged it.
func (a *app) chooseLater(ctx context.Context, f *recoverFlags, last, later *backup.Snapshot) (bool, error) {
	if f.yes || !a.interactive() {
		a.note("! A backup of %s from %s has an older key, and is not used.\n  If it is yours: coffer restore %s --at %.8s",
			later.Source, shownTime(later.Time), human.ShellWord(later.Source), later.ID)
		return false, nil
	}
	n, err := a.choose(ctx, fmt.Sprintf("There are two newest backups of %q:", last.Host),
		fmt.Sprintf("%s, %s in %s", shownTime(last.Time), human.Size(last.Stats.Bytes), last.Source),
		fmt.Sprintf("%s, %s in %s, with an older key. Choose it only if you still used this machine at that time.", shownTime(later.Time), human.Size(later.Stats.Bytes), later.Source))
	return n == 1, err
}

// putBack restores all folders to their old places.
func (a *app) putBack(ctx context.Context, m *machine.Machine, f *recoverFlags) error {
	if f.noFiles {
		return nil
	}
	h, err := history.Open(ctx, m, history.From{})
	if err != nil {
		return err
	}
	a.noteSilent(h)
	if len(h.Silent) > 0 { // also the settings may be old
		a.note("  When it answers, look for files and folders that are missing here: coffer history")
	}
	files, bytes, last := h.Newest()
	if !f.yes && a.interactive() {
		yes, err := a.yes(ctx, fmt.Sprintf("Put %s (%s) back, last saved %s?", human.Count(files, "file"), human.Size(bytes), shownTime(last)))
		if err != nil || !yes {
			return err
		}
	}
	replaced := make(map[string]int) // number of files, by folder
	var failed error
	for _, folder := range m.Settings.Folders {
		if folder.Bucket != "" { // only the service can restore a bucket
			a.printText("  The bucket %q is as the S3 endpoint left it. To get missing objects back: coffer restore %s", folder.Bucket, folder.Path)
			continue
		}
		if _, isDump := apps.Of(folder); isDump {
			defer a.noteLoad(ctx, m, h, folder.Path, time.Time{})
			continue
		}
		if len(folder.Command) > 0 { // the file was never on a disk
			a.printText("  %s is the output of a command. To get it: coffer restore %[1]s --to -", folder.Path)
			continue
		}
		meter := a.meter(folder.Name)
		r, err := h.Restore(ctx, history.RestoreOptions{Path: folder.Path, Command: "recover", More: true, Progress: meter.update})
		meter.stop()
		if errors.Is(err, history.ErrNotBackedUp) {
			a.note("! %s is not back: no backup here contains it.", folder.Path)
			continue
		}
		if errors.Is(err, history.ErrNoPlace) {
			a.note("! %s was on another system. To get it: coffer restore %s --to DIR\n  To forget it here: coffer remove %s", folder.Path, folder.Path, folder.Path)
			continue
		}
		if ctx.Err() != nil { // the user may have stopped the restore after this folder was complete
			return ctx.Err()
		}
		if code, _ := explain(err); code == exitTemporary {
			return err
		}
		if err != nil { // for example, only root may write there
			a.note("! %s is not back: %v\n  To get it: coffer restore %[1]s --to DIR", folder.Path, err)
			failed = errIncomplete
			continue
		}
		if len(r.Replaced) > 0 {
			replaced[filepath.Dir(r.KeptIn)] += len(r.Replaced)
		}
		a.printLimits(r)
		failed = cmp.Or(failed, a.reportFailed(r.Failed))
	}
	if failed == nil {
		a.printText("✓ Your files are back.")
	} else {
		a.printText("✓ The other files are back.")
	}
	for _, dir := range slices.Sorted(maps.Keys(replaced)) {
		a.printText("  %s contains %s that differed.", config.FolderName(dir), human.Count(replaced[dir], "file"))
	}
	return failed
}

// recoverKey takes a key on a machine that still has its settings.
func (a *app) recoverKey(ctx context.Context, f *recoverFlags) error {
	m, err := a.open()
	if errors.Is(err, keyring.ErrNoStore) {
		return hint(errors.New("this machine has its settings, but its state folder is lost"),
			fmt.Sprintf("Begin again. Your files stay as they are:\nmv %s %[1]s.old; coffer recover --no-files", shellPath(a.configFile)))
	}
	if err != nil {
		return err
	}
	if !m.Locked() {
		if f.paperKey == "" && f.password.card == "" && f.password.file == "" && !m.Outdated() {
			return hint(errors.New("this machine is set up, and has its key"), "To get files back: coffer restore PATH\nTo type the paper key of another machine: coffer recover --paper-key -")
		}
	}
	key, err := a.getKey(ctx, f, m.Settings.Targets[0])
	if err != nil {
		return err
	}
	return a.enterKey(ctx, m, f, key)
}

// getKey asks for the key that opens the backups at t.
func (a *app) getKey(ctx context.Context, f *recoverFlags, t config.Target) (key seal.Key, err error) {
	card, noCard := vault.FindCard(ctx, t)
	a.kits = heirs.FindKits(ctx, t)
	switch {
	case f.paperKey == "-" && a.interactive():
		key, err = a.askPaperKey(ctx, "")
	case f.paperKey != "":
		key, err = a.readPaperKey(f.paperKey)
	case f.password.card != "":
		key, err = a.keyByCard(ctx, f)
	case noCard == nil && (f.password.file != "" || a.interactive()):
		key, err = a.keyByDisk(ctx, f, card)
	case !a.interactive():
		return key, hint(usagef("what opens the backups?"), "coffer recover --paper-key FILE, or --card FILE --password-file FILE")
	default:
		key, err = a.askKey(ctx, f)
	}
	return key, err
}

// keyByDisk gets the key with the card on a disk and a password. The card on the disk may be old. Then keyByDisk asks
// for another card or the paper key.
func (a *app) keyByDisk(ctx context.Context, f *recoverFlags, card client.Card) (key seal.Key, err error) {
	err = a.useCard(ctx, &f.password, card)
	if err == nil {
		return a.keyByPassword(ctx, &f.password, "Password, or line 1 of your paper key"+a.kits.Or())
	}
	err = fmt.Errorf("the card on the disk does not work: %w", err)
	const do = "Use your own card, or the paper key."
	if f.password.file != "" || !a.interactive() {
		return key, hint(err, do+" coffer recover --card FILE")
	}
	a.printError(hint(err, do))
	return a.askKey(ctx, f)
}

// shownTime formats a time relative to now, for example "today 18:40".
func shownTime(t time.Time) string { return human.When(t, time.Now()) }
