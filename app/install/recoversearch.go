package install

import (
	"context"
	"errors"
	"time"

	"coffer/app/op"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/machine/catalog"
	"coffer/machine/recovery"
	"coffer/upstream/open"
)

// oldMachine is the result of [recoveryRun.searchBackups].
type oldMachine struct {
	*recovery.Search
	listing *catalog.Listing // the one of Machines whose backups the user wants
	trusted trust
}

// backupSearch holds the steps of [recoveryRun.searchBackups]. Each leaves its result in a field for the next, and runs again if
// the user goes back.
type backupSearch struct {
	run      *recoveryRun
	session  *op.Session
	stolenAt time.Time // from the options

	onDisk diskAnswer
	found  foundBackups
	old    oldMachine
}

// searchBackups runs the steps that a recovery and a read-only session share: it obtains the key, finds all targets
// with backups and selects a machine. It then passes the result to the use callback. Answers come from the options or
// from the user, who can go back to earlier questions until the callback starts.
func (r *recoveryRun) searchBackups(ctx context.Context, s *op.Session, use func(context.Context, oldMachine) error) error {
	stolenAt, err := parseTheftTime(r.AsOf)
	if err != nil {
		return err
	}
	r.connector.AsOf = stolenAt

	search := &backupSearch{run: r, session: s, stolenAt: stolenAt}
	finish := func(ctx context.Context) error {
		ask.DisableBack(ctx)
		if !r.connector.ReadOnly {
			ctx = open.WithoutMemo(ctx) // a recovery writes to the targets
		}
		s.ShowStatus("Reading your settings")
		return use(ctx, search.old)
	}
	return ask.Steps(open.WithMemo(ctx),
		ask.Step{Name: "Backup disk", About: "Where your files are", Run: search.waitForDisk},
		ask.Step{Name: "Unlock", About: "With your sheet or password", Run: search.unlock},
		ask.Step{Name: "Old computer", About: "What happened to it", Run: search.findOldMachine},
		ask.Step{Name: "Your files", About: "Back where they were", Run: finish})
}

func (b *backupSearch) waitForDisk(ctx context.Context) error {
	return b.run.askDisk(ctx, b.session, &b.onDisk)
}

func (b *backupSearch) unlock(ctx context.Context) (err error) {
	b.found, err = b.run.findBackups(ctx, b.session, b.onDisk)

	// The typed line answers the question for the key only once, and not again after Back.
	b.onDisk.typed = ""
	return err
}

// findOldMachine nests its steps, so that Back works between them even after a correct password.
func (b *backupSearch) findOldMachine(ctx context.Context) error {
	return ask.Steps(ctx, ask.Step{Run: b.openTrusted}, ask.Step{Run: b.chooseMachine})
}

// openTrusted decides which backups can be trusted, and opens them.
func (b *backupSearch) openTrusted(ctx context.Context) (err error) {
	s, trusted := b.session, &b.old.trusted
	if *trusted, err = b.run.decideTrust(ctx, s, b.found, b.stolenAt); err != nil {
		return err
	}

	err = b.listSnapshots(ctx)
	if err != nil && len(trusted.unconfirmed) > 0 {
		return errors.Join(b.run.unconfirmedAddressError(trusted.unconfirmed[0]), err)
	}
	if err != nil {
		return err
	}

	for _, t := range b.old.Opened() {
		if !t.SameAddress(b.found.targets[0]) {
			s.Note("Found backups on %q, too.", t.Name)
		}
	}
	if trusted.stolen() {
		s.Note("Backups that were stored after %s are ignored.", op.FormatTime(trusted.stolenAt))
		s.Note("Files and settings come only from %q.", trusted.targets[0].Name)
	}
	return nil
}

// listSnapshots lists the trusted backups. If there are none from before a theft, it asks again when that happened, so that the
// user need not start over and retype the key.
func (b *backupSearch) listSnapshots(ctx context.Context) (err error) {
	s, trusted := b.session, &b.old.trusted
	mayAskAgain := trusted.stolen() && b.run.mayPrompt && b.stolenAt.IsZero()
	for {
		s.ShowStatus("Opening your backups")
		b.old.Search, err = recovery.Find(ctx, s.ConfigFile, &config.Settings{Targets: trusted.targets}, b.found.keys, trusted.stolenAt)
		if !errors.Is(err, catalog.ErrNoBackups) || !mayAskAgain {
			return err
		}
		if trusted.stolenAt, err = askTheftTime(ctx, s, err); err != nil {
			return err
		}
	}
}

func (b *backupSearch) chooseMachine(ctx context.Context) (err error) {
	b.old.listing, err = b.run.chooseMachine(ctx, b.session, b.old.Machines)
	return err
}
