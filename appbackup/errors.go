package appbackup

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/secret"
	"coffer/internal/strength"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// Code classifies an error. Test for a code with [errors.Is] or extract it with [errors.As]. Every error message
// starts with its code and a colon. The rest is English text for developers, which may include file names and is
// subject to change.
type Code string

// Error returns the code itself.
func (c Code) Error() string { return string(c) }

// Error codes.
const (
	// ErrInput means that an argument, the Config or a value returned by the app is invalid, such as a mistyped key.
	ErrInput Code = "input"
	// ErrState means that the method cannot be called in the current [State].
	ErrState Code = "state"
	// ErrBusy means that another call is using this StateDir, or that a newer snapshot appeared during a restore.
	ErrBusy Code = "busy"
	// ErrCanceled means that the context is done. The error also matches the error of the context.
	ErrCanceled Code = "canceled"
	// ErrOffline means that the drive, the account or the vault is unreachable. Retry later.
	ErrOffline Code = "offline"
	// ErrFull means that the drive is out of space.
	ErrFull Code = "full"
	// ErrDenied means that the user must sign in to the drive or the account again.
	ErrDenied Code = "denied"
	// ErrExists means that the user already has a backup, which must be restored or deleted.
	ErrExists Code = "exists"
	// ErrNoBackup means that the drive contains no backup, or no longer contains this phone's backup.
	ErrNoBackup Code = "no-backup"
	// ErrNotOwner means that another phone owns the backup now, or that the account belongs to another backup.
	ErrNotOwner Code = "not-owner"
	// ErrDamaged means that the drive has lost or changed data, or does not list the newest data yet.
	ErrDamaged Code = "damaged"
	// ErrWeakPassword means that a new password has fewer than ten characters, or is easy to guess.
	ErrWeakPassword Code = "weak-password"
	// ErrWrongPassword means that the password was wrong, which used up one try. The full message is "wrong-password:
	// N tries left", where N is 0 to 9.
	ErrWrongPassword Code = "wrong-password"
	// ErrNoTries means that the backup can no longer be unlocked with a password. A phone in state [On] can set a new
	// one.
	ErrNoTries Code = "no-tries"
	// ErrWrongKey means that a correctly typed key or a passkey belongs to another backup.
	ErrWrongKey Code = "wrong-key"
	// ErrOutdated means that the user must update the app: either a newer version wrote the backup, the password, the
	// manifest or StateDir, or the user's vault is not in [Config.Vaults]. Nothing is damaged.
	ErrOutdated Code = "outdated"
	// ErrFailed covers all other errors, such as failures of Export, Import or the phone's own storage, or a Google
	// Cloud project in which the Drive API is not enabled.
	ErrFailed Code = "failed"
)

// errorCodes maps errors from other packages to codes. The first match wins.
var errorCodes = []struct {
	err  error
	code Code
}{
	{keyring.ErrPaper, ErrInput},
	{secret.ErrOuterSpace, ErrInput},
	{strength.ErrWeak, ErrWeakPassword},
	{keyring.ErrNotSetUp, ErrNoBackup},
	{client.ErrDailyLimit, ErrOffline},
	{client.ErrSpent, ErrNoTries},
	{client.ErrKeyLost, ErrNoTries},
	{client.ErrUnknownCard, ErrNoTries},
	{client.ErrOldCard, ErrNoTries},
	{upstream.ErrFull, ErrFull},
	{upstream.ErrDenied, ErrDenied},
	{upstream.ErrUnavailable, ErrOffline},
	{report.ErrVersion, ErrOutdated},
	{keyring.ErrVersion, ErrOutdated},
	{protocol.ErrRecordVersion, ErrOutdated},
	{report.ErrCorrupt, ErrDamaged},
	{report.ErrNotExist, ErrDamaged},
	{snapshot.ErrBadSnapshot, ErrDamaged},
	{snapshot.ErrRollback, ErrDamaged},
	{snapshot.ErrUnconfirmed, ErrDamaged},
	{seal.ErrKey, ErrWrongKey},
}

// withCode converts err into a public error that carries a [Code]. Errors from other packages are not wrapped,
// because they are not part of the stable API.
func withCode(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return fmt.Errorf("%w: %w", ErrCanceled, ctx.Err())
	}
	if wrong, ok := errors.AsType[*client.WrongPasswordError](err); ok {
		return fmt.Errorf("%w: %d tries left", ErrWrongPassword, wrong.TriesLeft)
	}
	if errors.Is(err, client.ErrSpent) {
		// The vault client's message mentions machines and cards, which mean nothing to an app.
		return fmt.Errorf("%w: all ten tries are used up; the old phone can still set a new password", ErrNoTries)
	}

	code := codeOf(err)
	return fmt.Errorf("%w: %s", code, strings.TrimPrefix(err.Error(), string(code)+": "))
}

func codeOf(err error) Code {
	if code, ok := errors.AsType[Code](err); ok {
		return code
	}
	if _, ok := errors.AsType[*client.QuorumError](err); ok {
		return ErrOffline
	}
	if _, ok := errors.AsType[*protocol.NewerFileError](err); ok {
		return ErrOutdated
	}

	for _, cause := range errorCodes {
		if errors.Is(err, cause.err) {
			return cause.code
		}
	}
	return ErrFailed
}
