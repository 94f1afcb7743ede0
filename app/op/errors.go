package op

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/restic"
	"coffer/internal/strength"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/upstream"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// Cause classifies an error by what the user can do about it. The command line derives its exit status from it.
type Cause int

// The causes of errors.
const (
	Failed       Cause = iota // none of the others
	BadRequest                // the options are wrong or incomplete
	Incomplete                // the result has gaps
	NoBackups                 // there are no backups, or this machine is not set up
	WrongKey                  // the password or the paper key is wrong
	VaultOffline              // too few vault servers are online
	KeyDestroyed              // the vault has destroyed its key
	Damaged                   // backups are damaged
	Temporary                 // a target is offline
	BadSettings               // the settings are invalid
	Interrupted               // the context was cancelled
)

// ErrIncomplete means that some files failed. The command has already listed them.
var ErrIncomplete = errors.New("some files could not be read or written")

// UsageError indicates invalid options for an operation.
type UsageError struct{ Err error }

func (e UsageError) Error() string { return e.Err.Error() }

func (e UsageError) Unwrap() error { return e.Err }

// Usagef formats a [UsageError].
func Usagef(format string, args ...any) error { return UsageError{fmt.Errorf(format, args...)} }

// causes maps errors to their causes and remedies. The first match counts.
var causes = []struct {
	is     error
	cause  Cause
	remedy advice.Hint
}{
	{context.Canceled, Interrupted, nil},
	{ErrDamaged, Damaged, advice.Do("", action.Repair)},
	{ErrIncomplete, Incomplete, nil},
	{report.ErrNeverSaved, Incomplete, advice.Do("If it still exists, make it readable. Then", action.BackUp)},
	{snapshot.ErrRollback, Damaged, advice.Do("Is it the right disk? To accept the loss", action.AcceptLoss)},
	{client.ErrSpent, KeyDestroyed,
		advice.Do("The paper key still opens the backups", action.Recover.With(action.PaperKey("FILE")))},
	{client.ErrKeyLost, KeyDestroyed,
		advice.Do("The paper key still opens the backups", action.Recover.With(action.PaperKey("FILE")))},
	{client.ErrOffline, VaultOffline, advice.Say("Try again later. To open your backups, you can also use the paper key.")},
	{client.ErrDailyLimit, VaultOffline, advice.Say("No try was counted. The paper key works at any time.")},
	{client.ErrUnknownCard, WrongKey, advice.Say("Use your newest card, or the paper key. No try was counted.")},
	{client.ErrOldCard, WrongKey, advice.Say("Use the newer card, or the paper key. No try was counted.")},
	{client.ErrNoPassword, Failed, advice.Do("", action.SetPassword)},
	{client.ErrConcurrentChange, Failed, advice.Do("Use the password of that computer, or set one again", action.SetPassword)},
	{protocol.ErrCode, BadRequest, advice.Say("Compare it with your invitation, pairing code or card.")},
	{client.ErrUnknownCode, Failed, advice.Do("Ask your friend for a new invitation. For your own server", action.StartServer).
		Do("If this is your card", action.Recover)},
	{client.ErrInvitationUsed, Failed,
		advice.Do("If you have used it on a computer that is lost, get your backups back", action.Recover)},
	{client.ErrNoVault, Failed, advice.Do("", action.JoinVault)},
	{client.ErrNotAdmitted, Failed, advice.Do("Ask for one, and type it here", action.JoinVault)},
	{client.ErrOtherVault, Failed, advice.Do("To leave your vault for this one, run instead", action.JoinOtherVault)},
	{client.ErrServerTaken, Failed,
		advice.Do("If it is yours, and your computer is lost, get your backups back", action.Recover).
			Do("Otherwise, destroy its keys and start over. On the server", action.DestroyServer).
			Do("Then", action.StartServer)},
	{client.ErrFriendCode, WrongKey, nil},
	{client.ErrNotMember, Failed, advice.Do("", action.ShowFriends)},
	{service.ErrNotRunning, Failed, StartServiceHint()},
	{service.ErrNotOwner, Failed, advice.Say("Run coffer as the user who runs the service.")},
	{client.ErrWrongPassword, WrongKey, advice.Say("No try was counted.")},
	{strength.ErrWeak, Failed, advice.Say("Use four or more random words.")},
	{keyring.ErrPaper, WrongKey, advice.Say("Compare it with the paper.")},
	{restic.ErrPassword, WrongKey, advice.Say("Pass restic's password: --password-file FILE")},
	{restic.ErrNotExist, NoBackups, advice.Say(`Use the folder that contains "config".`)},
	{restic.ErrCorrupt, Damaged, advice.Do("", action.Shell("restic check"))},
	{machine.ErrNoTarget, BadRequest, advice.Do("", action.ListTargets)},
	{catalog.ErrBucketOption, BadRequest, nil},
	{catalog.ErrAmbiguousHost, BadRequest, nil},
	{catalog.ErrNoMachine, NoBackups, nil},
	{catalog.ErrSameHostName, NoBackups, nil},
	{catalog.ErrNoBackups, NoBackups, advice.Do("", action.BackUp)},
	{snapshot.ErrNoSnapshot, BadRequest, advice.Do("List the backups with their IDs", action.ShowHistory)},
	{setup.ErrNoFolder, BadRequest, nil},
	{setup.ErrSetUp, Failed, advice.Do("", action.ShowStatus)},
	{machine.ErrOtherTarget, Failed,
		advice.Do("Plug in the right disk. To use both, give each its own path", action.AddTarget.For("PLACE"))},
	{machine.ErrCloudFolder, BadRequest, nil},
	{machine.ErrForeignBackups, WrongKey,
		advice.Do("Get them back", action.Recover).Say("Or choose another folder or bucket.")},
	{keyring.ErrNotSetUp, NoBackups,
		advice.Sayf("Start with %s, or get your backups with %s.", action.Setup, action.Recover)},
	{report.ErrVersion, Failed, report.UpdateHint},
	{keyring.ErrVersion, Failed, advice.Say("Install a newer coffer.")},
	{seal.ErrKey, WrongKey, advice.Say("Use the paper key or password of these backups.")},
	{seal.ErrVersion, Failed, advice.Say("Install a newer coffer.")},
	{seal.ErrCorrupt, Damaged, advice.Do("", action.Repair)},
	{report.ErrCorrupt, Damaged, advice.Do("", action.Repair)},
	{backup.ErrBusy, Failed, advice.Do("Try again when it has finished", action.ShowStatus)},
	{upstream.ErrDamaged, Damaged, advice.Do("", action.Repair)},
	{disk.ErrNotMounted, Temporary, advice.Say("Plug the disk in and try again.")},
	{upstream.ErrUnavailable, Temporary,
		advice.Say("Check the network and the address, or plug the disk in. Then try again.")},
	{upstream.ErrFull, Failed, machine.FullHint()},
}

// Explain returns the cause of err, and the remedy that tells the user what to do. A hint in err takes precedence
// over the general remedy.
func Explain(err error) (cause Cause, remedy advice.Hint) {
	wrong, wrongPassword := errors.AsType[*client.WrongPasswordError](err)
	cause = Failed
	switch {
	case is[UsageError](err):
		cause = BadRequest
	case wrongPassword && wrong.TriesLeft <= 0:
		cause = KeyDestroyed
		remedy = advice.Say("That was the last try, so the vault destroys its key. " +
			"The paper key still opens the backups.")
	case wrongPassword:
		cause = WrongKey
	case is[*client.QuorumError](err):
		cause, remedy = VaultOffline, advice.Say("Try again later. To open your backups, you can also use the paper key.")
	case is[*config.Error](err):
		cause, remedy = BadSettings, advice.Do("", action.Shell("man coffer.toml"))
	default:
		for _, s := range causes {
			if errors.Is(err, s.is) {
				cause, remedy = s.cause, s.remedy
				break
			}
		}
	}
	return cause, machine.HintOf(err).Or(remedy)
}

// NoKeyHint is for a machine that has settings, but no key. "coffer setup" would refuse this machine.
var NoKeyHint = advice.Do("If state_dir is wrong, correct it", action.EditSettings).
	Do("If the key is lost", action.Recover)

// ExplainSettings improves err if it means that the configuration file is missing or invalid, or that the state
// directory has no key.
func (s *Session) ExplainSettings(err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if err := s.CheckAccount(); err != nil {
			return err
		}
		return errhint.Reword(keyring.ErrNotSetUp,
			"this computer is not set up: there is no "+config.FolderName(s.ConfigFile))
	case is[*config.Error](err):
		return errhint.Advise(err,
			advice.Do("Correct it", action.EditSettings).
				Say("If the service is running, it keeps the previous settings until then."))
	case errors.Is(err, keyring.ErrNotSetUp):
		return errhint.Advise(err, NoKeyHint)
	}
	return err
}

// CheckAccount returns an error with advice if coffer is being run from the wrong account: by root although an
// ordinary user set it up, or by an ordinary user although root set it up. Call it only if the current user has no
// configuration.
func (s *Session) CheckAccount() error {
	if names := usersWithBackups(); s.ConfigFile == config.SystemFile && len(names) > 0 {
		err := errhint.Reword(keyring.ErrNotSetUp,
			"the backups of this computer belong to "+human.And(names)+", not to root")
		return errhint.Do(err, "Run the command as that user, without sudo. Or", action.AsUser.For(names[0]))
	}

	// The opposite case: root has set coffer up, and an ordinary user runs it.
	if _, err := os.Stat(config.SystemFile); errors.Is(err, fs.ErrPermission) && s.ConfigFile == config.DefaultFile() {
		err = errhint.Reword(keyring.ErrNotSetUp, "the backups of this computer belong to root")
		return errhint.Do(err, "Run the command with sudo. For backups of your own", action.Setup)
	}
	return nil
}

// AsUsageError converts a validation error in a configuration that has not been saved yet to a [UsageError].
func AsUsageError(err error) error {
	if configErr, ok := errors.AsType[*config.Error](err); ok {
		return UsageError{configErr.Err}
	}
	return err
}

// StartServiceHint says how to start the service.
func StartServiceHint() advice.Hint { return advice.Do("Start the service", service.Command("start")) }

// ErrDamaged means that a check has found damage. The check has already listed it.
var ErrDamaged = errors.New("some backups are damaged")

// is reports whether err contains an error of the type E.
func is[E error](err error) bool { return errors.As(err, new(E)) }

// ErrDeclined means that the user has refused a deletion. It counts as an interruption.
var ErrDeclined = errhint.Reword(context.Canceled, "nothing was deleted")

// ErrNeedsConfirmation means that a deletion needs consent, but there is nobody to ask.
var ErrNeedsConfirmation = errhint.With(Usagef("nothing was deleted, because this needs your confirmation"),
	"Run the command in a terminal. "+YesFlagHint)

// YesFlagHint follows the advice to run a command in a terminal. No command that coffer suggests contains --yes, because
// whoever pastes it would never see the question.
const YesFlagHint = "A script can answer with --yes."
