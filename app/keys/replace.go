package keys

import (
	"context"
	"errors"
	"fmt"
	"time"

	"coffer/app/gateway"
	"coffer/app/op"
	"coffer/backup/report"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/checkup"
	"coffer/seal"
	"coffer/upstream"
	"coffer/vault/client"
)

// ReplaceOptions answer the questions that "key replace" would ask.
type ReplaceOptions struct {
	PaperKey string
	Password PasswordOptions
}

// ReplaceKeyResult is the output of "key replace" with --json.
type ReplaceKeyResult struct {
	op.Outcome
	Card     string       `json:"card,omitempty"`     // the line on the new card, if there is a new password
	Problems problem.List `json:"problems,omitempty"` // the targets that still have the old key
}

// Replace rotates the backup key after explaining the cost and asking for confirmation. It then reloads the service,
// shows any new recovery card and re-encrypts the S3 objects. If o names a paper key or password file, it asks
// no questions.
func Replace(ctx context.Context, s *op.Session, m *machine.Machine, o ReplaceOptions) (*ReplaceKeyResult, error) {
	mayPrompt := o.PaperKey == "" && o.Password.File == ""
	switch {
	case mayPrompt && !s.Interactive:
		return nil, errhint.Do(op.Usagef("what should open the backups if this computer is lost?"),
			"", action.ReplaceKey.With(action.PaperKey("FILE")))
	case o.PaperKey != "" && hasPaperKey(s, o.PaperKey, m.Ring.Key()):
		// An earlier run was interrupted after the switch.
		err := SyncTargets(ctx, s, m,
			o.PaperKey+" contains the key that is in use. For another new key, choose a new file.")
		err = errors.Join(err, s.ReloadService(ctx, m.Settings), gateway.Reencrypt(ctx, s, m, mayPrompt))
		return &ReplaceKeyResult{Outcome: op.OutcomeFromError(err), Problems: checkup.Keys(m)}, err
	case o.PaperKey != "":
		if _, err := PaperKeyPath(m.Settings, o.PaperKey); err != nil {
			return nil, err
		}
	}

	ExplainNewKey(ctx, s, m)
	if mayPrompt {
		s.Say("Did someone only see your recovery sheet? " +
			"They also need access to one of your backup disks or places.")
		s.Detail("If they have none, you can keep your key.")
		if m.Ring.Profile().Has(keyring.MethodPassword) {
			s.Detail("But with it, they could also act as you among the friends who protect your password.")
			s.Detail("This only ends when most of them have invited your new key and entered its confirmation code.")
		}
		decide := s.ConfirmRisky
		if len(m.Reminders()) > 0 {
			decide = s.Confirm
		}
		sure, err := decide(ctx, "Make a new key", "Keep my key", "Make a new key?\n"+
			"Do this after ransomware or a theft. You will print a new recovery sheet.")
		if err != nil {
			return nil, err
		}
		if !sure {
			// An interrupted run may have left an unused new key.
			return nil, m.Ring.DropNext()
		}
	}

	// Rotate may fail after the switch. Then the remaining steps must still run.
	old := m.Ring.Key()
	password := &PasswordDialog{PasswordOptions: o.Password}
	err := Rotate(ctx, s, m, o.PaperKey, password)
	if m.Ring.Key().Equal(old) {
		return nil, err
	}

	err = errors.Join(err, s.ReloadService(ctx, m.Settings))
	err = errors.Join(err, password.PresentNewCard(ctx, s, m))
	if ctx.Err() == nil {
		err = errors.Join(err, gateway.Reencrypt(ctx, s, m, mayPrompt))
	}
	result := ReplaceKeyResult{Outcome: op.OutcomeFromError(err), Problems: append(checkup.Keys(m), checkup.VaultVote(m)...)}
	if password.registration != nil {
		result.Card = password.registration.Card.String()
	}
	return &result, err
}

// ExplainNewKey says what a new key costs, and what it does not protect.
func ExplainNewKey(ctx context.Context, s *op.Session, m *machine.Machine) {
	var size int64
	if cat, err := catalog.Open(ctx, m, catalog.Query{Wait: op.ServiceTimeout}); err == nil {
		_, size, _ = cat.Primary.Totals()
	}
	s.Say("A new key needs a complete new backup of %s in each place.", human.Size(size))

	const usualRate = 10e6 / 8 // bytes per second
	for _, t := range m.Targets() {
		if took := time.Duration(size/usualRate) * time.Second; t.URL != "" && took > time.Hour {
			s.Detail("To %q, this takes %s at 10 Mbit/s.", t.Name, human.Roughly(took))
		}
		switch t.Kind() {
		case "server":
			s.Warn("Was a computer stolen? First revoke its access to %q, or whoever has it can delete your backups.",
				t.Name)
		case "bucket":
			s.Tell(ask.Warning,
				fmt.Sprintf("Was a computer stolen? First delete the access keys of %q at your provider.", t.Name),
				advice.Do("Then enter new ones", action.EditTarget.For(t.Name)))
		default:
			switch room, err := t.Space().Fits(ctx, size); {
			case err != nil || room:
			case t.State().ActiveRepo == seal.ID{}:
				// After a recovery, a machine does not go back to an older key.
				s.Warn("%q has no room for backups with the new key. Add a larger disk.", t.Name)
			default:
				s.Warn("%q has no room, so it keeps the old key.", t.Name)
			}
		}
	}

	if m.Settings.S3.Listen != "" {
		s.Detail("The S3 gateway keeps the old key, even for new objects, until its objects are re-encrypted.")
	}
}

// Rotate generates a backup key, has the user print it or protect it with a password, and makes it the current key.
// It also updates the targets and stores any new recovery card on the backup disks. If the key has changed, the
// caller must call [PasswordDialog.PresentNewCard], even if Rotate returned an error.
//
// If paperKey is not empty, the key is written to that file instead of being printed.
func Rotate(ctx context.Context, s *op.Session, m *machine.Machine, paperKey string, password *PasswordDialog) error {
	next, err := m.Ring.Next()
	if err != nil {
		return err
	}
	methods, err := protectNextKey(ctx, s, m, next, paperKey, password)
	if err != nil {
		return err
	}

	ask.DisableBack(ctx)
	hadPaper := m.Ring.Profile().Has(keyring.MethodPaper)
	if err := m.Ring.UseNext(next, m.Settings.Host, methods...); err != nil {
		return err
	}

	var steps advice.Hint
	if hadPaper {
		steps = advice.Say(`Write "old" on the old paper, and keep both: the old one opens your older backups.`)
	}

	// A key is often replaced after an attack, when the older backups may have the only intact copies. Deleting them is
	// therefore not a suggestion.
	steps = steps.Say("The older backups are kept.")
	incomplete := SyncTargets(ctx, s, m, "Your new key is ready.", steps...)
	return errors.Join(incomplete, password.SaveCredentials(ctx, s, m), warnOfOldVote(s, m))
}

// warnOfOldVote warns, after a key rotation, if the old key can still vote in the user's name. Such votes decide who
// belongs to the vault, the group of servers that protects passwords. It returns an error if the check fails.
func warnOfOldVote(s *op.Session, m *machine.Machine) error {
	found := checkup.VaultVote(m)
	if len(found) > 0 && found[0].Severity == problem.Error {
		return problemError(found[0])
	}
	tellVaultProblems(s, found)
	return nil
}

// SyncTargets updates every target for the newest backup key. It then shows the given success message and lists
// the targets still on the old key. An offline target is not an error, since its next backup updates it. Any other
// failure makes the result incomplete.
func SyncTargets(ctx context.Context, s *op.Session, m *machine.Machine, done string, next ...advice.Step) error {
	var gaps []report.Gap
	var offline []*machine.Target
	for _, t := range m.Targets() {
		err := t.BackupKeys().Sync(ctx)
		switch {
		case errors.Is(err, upstream.ErrUnavailable):
			offline = append(offline, t)
		case err != nil:
			gaps = append(gaps, op.GapFromError(report.Failed, err))
		}
	}

	incomplete := s.ReportOutcome(done, done, gaps, next...)
	for _, t := range offline {
		s.TellPending("%q %s. Until its next backup, only the old key opens it.", t.Name, op.OfflineReason(t))
	}
	s.TellProblems(checkup.Keys(m))
	return incomplete
}

// protectNextKey sets up and returns the unlock methods for the new key. Unless paperKey or password names a file, it
// prints the key, and also asks for a password if the old key had one.
func protectNextKey(
	ctx context.Context, s *op.Session, m *machine.Machine, next seal.Key, paperKey string, password *PasswordDialog,
) (methods []keyring.Method, err error) {
	mayPrompt := paperKey == "" && password.File == ""
	before := m.Ring.Profile()
	own := m.Ring.State().Own

	asksPassword := mayPrompt && before.Has(keyring.MethodPassword) && keyring.Vault(m.Settings.StateDir).Joined()
	if password.File != "" || asksPassword {
		if mayPrompt {
			s.Say("The new key needs a different password, because each card has its own ten tries.")
		}
		method, err := password.protectWithPassword(ctx, s, m.Settings, append([]seal.Key{next}, own...)...)
		if _, offline := errors.AsType[*client.QuorumError](err); offline {
			return nil, errhint.Do(err, "Try again later, or use a paper key now",
				action.ReplaceKey.With(action.PaperKey("FILE")))
		}
		if err != nil {
			return nil, err
		}
		methods = append(methods, method)
	}

	switch {
	case paperKey != "":
		if err = writePaperKey(s, paperKey, m.Settings, next); err == nil {
			s.Warn("%s opens everything. Move it off this computer.", paperKey)
		}
	case mayPrompt:
		s.Say("Keep no file or photo of the new paper on this computer. " +
			"It could end up in a backup with the old key.")
		_, err = issueKeyPage(ctx, s, m.Settings, next, "")
	default:
		return methods, nil
	}
	return append(methods, PaperMethod()), err
}
