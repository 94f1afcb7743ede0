package install

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/app/getkey"
	"coffer/app/keys"
	"coffer/app/op"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/setup"
	"coffer/seal"
)

// enterKey adds another machine's backup key to the keyring. This is what "coffer recover" does on a machine that is
// already set up. A successor to the current key replaces it; any other key is used only for reading.
//
// If the options specify no key, enterKey may instead finish an interrupted key rotation.
func (r *recoveryRun) enterKey(ctx context.Context, s *op.Session) error {
	m, err := s.OpenToWrite()
	switch {
	case errors.Is(err, keyring.ErrNotSetUp):
		moveAway := action.Shell(fmt.Sprintf("mv %s %s", op.ShellPath(s.ConfigFile), op.ShellPath(s.ConfigFile+".old")))
		return errhint.Advise(errors.New("this computer has its settings, but its key is lost"),
			advice.Say("Start over. Your files stay as they are:").Do("", moveAway).Do("", action.RecoverSettings))
	case err != nil:
		return err
	case r.AsOf != "":
		return errhint.Do(op.Usagef("--as-of is for a new computer, and this one is set up"),
			"To find older versions of your files", action.Find)
	case !r.HasKey() && !m.Ring.State().Outdated() && len(m.Ring.State().Next) > 0 && r.mayPrompt:
		return finishKeyRotation(ctx, s, m)
	case !r.HasKey() && !m.Ring.State().Outdated():
		return errhint.Advise(errors.New("this computer is set up and has its key"),
			advice.Do("To get files back", action.Restore).
				Do("To type the paper key of another computer", action.Recover.With(action.PaperKey("-"))))
	}

	key, p, err := r.askOtherKey(ctx, s, m)
	if err != nil {
		return err
	}

	// The ring's profile describes its newest key. If that is not the entered key, the machine has kept its own.
	if !m.Ring.Profile().MatchesKey(key) {
		s.Tell(ask.Done, "This computer can also read the backups"+p.OfHost()+". It keeps its own key.",
			advice.Do("To give both computers the same key", action.ReplaceKey).
				Say(fmt.Sprintf("Then run %q on the other one.", action.Recover)))
		return s.ReloadService(ctx, m.Settings)
	}

	unrecorded := r.recordUsedPage(m, nil)
	incomplete := keys.SyncTargets(ctx, s, m, "This computer has the new key, too.")
	err = errors.Join(unrecorded, incomplete, r.password.SaveCredentials(ctx, s, m))
	err = errors.Join(err, s.ReloadService(ctx, m.Settings))
	return errors.Join(err, r.password.PresentNewCard(ctx, s, m))
}

// askOtherKey obtains a backup key that this machine does not have yet, from the options or by prompting, and adds it
// to the keyring. It returns the key and its profile.
func (r *recoveryRun) askOtherKey(ctx context.Context, s *op.Session, m *machine.Machine) (
	key seal.Key, p keyring.Profile, err error,
) {
	// enter tests a key by adding it to the ring. So it must succeed only once, which entered records.
	var entered bool
	enter := func(typed seal.Key) (err error) {
		if slices.ContainsFunc(m.Ring.State().Own, typed.Equal) {
			err := errors.New("this computer is set up and already has this key")
			return errhint.Do(err, "To get files back", action.Restore)
		}
		key = typed
		p, err = m.EnterKey(ctx, key)
		entered = err == nil
		return err
	}

	// Ignore a failing target, since there are other unlock methods.
	public, _ := setup.ReadPublic(ctx, m.Settings.Targets[0])
	err = ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) error {
		keys, err := r.getKeys(ctx, s, &getkey.Dialog{Public: public, Verify: enter})
		if err != nil || entered {
			return err
		}

		// The dialog calls Verify only for a typed paper. A key from a file or from the vault is entered here.
		return enter(keys[0])
	}})
	if err == nil {
		ask.DisableBack(ctx)
	}
	return key, p, err
}

// finishKeyRotation completes the key rotation that the user interrupted while recovering from a theft.
func finishKeyRotation(ctx context.Context, s *op.Session, m *machine.Machine) error {
	s.Say("Your new key is not in use yet.")
	keys.ExplainNewKey(ctx, s, m)
	var password keys.PasswordDialog
	incomplete := keys.Rotate(ctx, s, m, "", &password)

	// Gaps do not stop the flow, but other errors do.
	if _, failed := op.SplitGaps(incomplete); failed != nil {
		return incomplete
	}

	// Do not restart a running service, since this flow may be running inside it.
	_, err := service.NewClient(m.Settings.Control).Status(ctx)
	if errors.Is(err, service.ErrNotRunning) {
		var ready startMessage
		_, ready, err = startBackups(ctx, s, m, &password)
		if ready.text != "" {
			tellStartMessage(s, ask.Info, ready)
		}
	} else {
		err = s.ReloadService(ctx, m.Settings)
	}
	return errors.Join(incomplete, err, password.PresentNewCard(ctx, s, m))
}
