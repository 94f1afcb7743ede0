// Package mobile exposes package appbackup through gomobile to apps written in Kotlin, Java, Swift or Objective-C. It
// has no logic of its own, so see [appbackup] for the full documentation. For Kotlin, kotlin/CofferBackup.kt wraps it
// in suspending functions.
//
// All methods of [Backup] except Status block and should be called on a background thread. The library calls [Drive],
// [AppData] and [Account] from its own threads.
//
// Errors surface as exceptions or NSErrors whose message starts with a code and a colon, such as "offline:".
package mobile

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"coffer/appbackup"
)

// Task is a handle for canceling calls. Pass a new Task to each call, or null if you do not need cancellation.
type Task struct {
	ctx    context.Context
	cancel context.CancelFunc
}

// NewTask returns a task that is not canceled.
func NewTask() *Task {
	ctx, cancel := context.WithCancel(context.Background())
	return &Task{ctx: ctx, cancel: cancel}
}

// Cancel makes current and future calls that use this task fail with "canceled:". It returns immediately, but a
// canceled call still waits for ExportTo, ImportFrom or SaveManifest to return.
func (t *Task) Cancel() { t.cancel() }

func (t *Task) context() context.Context {
	if t == nil {
		return context.Background()
	}
	return t.ctx
}

// Backup manages one user's backup and is created by Open. It runs one call at a time. If a call fails or the app is
// killed, retry the call.
type Backup struct {
	backup      *appbackup.Backup
	done, total atomic.Int64
}

// Options has the optional settings for Open.
type Options struct {
	// User is the app's permanent ID for the account, which keeps the backups of several accounts in one drive apart.
	User string
	// RetentionHours is the age at which a backup is deleted, unless it is the newest. 0 means a week.
	RetentionHours int32
}

// NewOptions returns the default options.
func NewOptions() *Options { return new(Options) }

// Open validates its arguments and returns a Backup without using the network.
//
// stateDir is a private, per-user folder, and deviceKey is 32 random bytes from the Keystore or Keychain. The files
// argument is either "" or a folder of immutable files, such as photos. That folder must exist before the first Run.
//
// The account and vaults arguments are required for passwords, and may otherwise be null and "". The vaults string
// must be compiled into the app. It holds the output of "coffer-vault cluster group" for each trusted vault,
// separated by white space.
//
// options may be null, and later changes to it have no effect.
func Open(
	stateDir string, deviceKey []byte, drive Drive, data AppData, files string, account Account, vaults string,
	options *Options,
) (*Backup, error) {
	if options == nil {
		options = NewOptions()
	}

	b := new(Backup)
	backup, err := appbackup.Open(appbackup.Config{
		StateDir:  stateDir,
		DeviceKey: deviceKey,
		Drive:     adaptDrive(drive),
		Data:      adaptData(data),
		Files:     files,
		Account:   adaptAccount(account),
		Vaults:    strings.Fields(vaults),
		User:      options.User,
		Retention: time.Duration(options.RetentionHours) * time.Hour,
		Progress:  b.setProgress,
	})
	if err != nil {
		return nil, err
	}
	b.backup = backup
	return b, nil
}

func (b *Backup) setProgress(done, total int64) {
	b.total.Store(total)
	b.done.Store(done)
}

// The states of a backup.
const (
	StateOff       = "off"
	StateRestoring = "restoring"
	StateOn        = "on"
)

// Status describes a backup based on what is stored on this phone.
type Status struct {
	// State is "off", "restoring" or "on".
	State string
	// LastBackupUnixMillis is the time of the export in the last backup, or 0.
	LastBackupUnixMillis int64
	// MissingCount is the number of files that this backup lacks.
	MissingCount int
	// MissingFiles has the relative paths of the first 1,000 of them, one on each line.
	MissingFiles string
	// TakeoverPending means that Restore could not write to the drive. The next Run that can write takes over.
	TakeoverPending bool
	// FilesPending means that RestoreFiles has yet to download some files.
	FilesPending bool

	// HasKey reports whether the user has entered the 64-character key.
	HasKey bool
	// Passkeys is a space-separated list of the passkeys' credential IDs.
	Passkeys string
	// PasskeyOnly means that passkeys are the only unlock method, which the app should warn about.
	PasskeyOnly bool

	// HasPassword reports whether the backup has a password. The following fields reflect its last check.
	HasPassword bool
	// LastCheckUnixMillis is the time of that check, or 0.
	LastCheckUnixMillis int64
	// WrongTries counts wrong guesses. At 10, the password stops working.
	WrongTries int
	// Attacked means that another device had guessed before this phone was unlocked. SetPassword locks it out.
	Attacked bool
	// WorkingServers is the number of servers that can take part in recovering the key.
	WorkingServers int
	// NeededServers is the number of servers required for a recovery.
	NeededServers int
	// Servers is the number of servers in the vault.
	Servers int
	// RenewalError is a log message explaining why the password could not be renewed on the missing servers.
	RenewalError string
	// PasswordNeedsEntry means that the user should choose a password for SetPassword on this phone.
	PasswordNeedsEntry bool

	// Done is the number of bytes that Run or Restore has processed. It never decreases during a call.
	Done int64
	// Total is the number of bytes that the call has to process.
	Total int64
}

// Status returns the current status without waiting for a running call. Poll it to show progress.
func (b *Backup) Status() (*Status, error) {
	status, err := b.backup.Status()
	if err != nil {
		return nil, err
	}
	return &Status{
		State:                string(status.State),
		LastBackupUnixMillis: unixMillis(status.LastBackup),
		MissingCount:         status.MissingCount,
		MissingFiles:         strings.Join(status.MissingFiles, "\n"),
		TakeoverPending:      status.TakeoverPending,
		FilesPending:         status.FilesPending,

		HasKey:      status.HasKey,
		Passkeys:    strings.Join(status.Passkeys, " "),
		PasskeyOnly: status.PasskeyOnly(),

		HasPassword:         status.Password.Set,
		LastCheckUnixMillis: unixMillis(status.Password.LastCheck),
		WrongTries:          status.Password.WrongTries,
		Attacked:            status.Password.Attacked,
		RenewalError:        status.Password.RenewalError,
		WorkingServers:      status.Password.Working,
		NeededServers:       status.Password.Needed,
		Servers:             status.Password.Servers,
		PasswordNeedsEntry:  status.Password.NeedsEntry,

		Done:  b.done.Load(),
		Total: b.total.Load(),
	}, nil
}

// Info describes a stored backup. Nothing in it is verified.
type Info struct {
	// ID identifies the backup in a call to Delete.
	ID string
	// HasPassword reports whether a password unlocks the backup.
	HasPassword bool
	// Passkeys is a space-separated list of the credential IDs that unlock the backup.
	Passkeys string
	// Size is the number of bytes stored in the drive.
	Size int64
	// UnixMillis is the time of the last backup, or 0.
	UnixMillis int64
	// InOtherDrive means that the account has a record of a backup, but this drive contains none.
	InOtherDrive bool
}

// Find looks for a stored backup and fails with "no-backup:" if there is none. It needs no key.
func (b *Backup) Find(task *Task) (*Info, error) {
	info, err := b.backup.Find(task.context())
	if err != nil {
		return nil, err
	}
	return &Info{
		ID:           info.ID,
		HasPassword:  info.HasPassword,
		Passkeys:     strings.Join(info.Passkeys, " "),
		Size:         info.Size,
		UnixMillis:   unixMillis(info.Time),
		InOtherDrive: info.InOtherDrive,
	}, nil
}

// KeyToShow returns a new key for the user to write down. It keeps returning the same key until the backup is on.
//
// It corresponds to appbackup's NewKey, renamed because Objective-C applies special memory management rules to names
// that start with "new".
func (b *Backup) KeyToShow(task *Task) (string, error) {
	return b.backup.NewKey(task.context())
}

// TurnOnWithKey turns the backup on. The user must have re-entered the key from KeyToShow, and the string argument is
// what they typed.
func (b *Backup) TurnOnWithKey(task *Task, typed string) error {
	return b.backup.TurnOnWithKey(task.context(), typed)
}

// TurnOnWithPassword turns the backup on, and stores its key in the vault. It needs an Account.
func (b *Backup) TurnOnWithPassword(task *Task, password string) error {
	return b.backup.TurnOnWithPassword(task.context(), password)
}

// SetPassword adds or changes the backup's password. Backups must be turned on, and an Account is required.
func (b *Backup) SetPassword(task *Task, password string) error {
	return b.backup.SetPassword(task.context(), password)
}

// CheckPassword reports whether password is correct. It works offline and does not use up a try.
func (b *Backup) CheckPassword(task *Task, password string) (bool, error) {
	return b.backup.CheckPassword(task.context(), password)
}

// RemovePassword deletes the password, unless it is the only unlock method.
func (b *Backup) RemovePassword(task *Task) error {
	return b.backup.RemovePassword(task.context())
}

// ShowKey returns the backup key. Backups must be turned on. The app should first authenticate the user with the
// screen lock.
func (b *Backup) ShowKey(task *Task) (string, error) {
	return b.backup.ShowKey(task.context())
}

// ConfirmKey checks the user's copy of the key, which then counts as an unlock method.
func (b *Backup) ConfirmKey(task *Task, typed string) error {
	return b.backup.ConfirmKey(task.context(), typed)
}

// PasskeyInput is the text whose UTF-8 bytes the app passes to WebAuthn's PRF extension.
const PasskeyInput = appbackup.PasskeyInput

// TurnOnWithPasskey turns the backup on. The arguments are those of AddPasskey.
func (b *Backup) TurnOnWithPasskey(task *Task, credentialID string, secret []byte) error {
	return b.backup.TurnOnWithPasskey(task.context(), credentialID, secret)
}

// AddPasskey lets a passkey unlock the backup. credentialID is in base64url, and secret is the PRF output.
func (b *Backup) AddPasskey(task *Task, credentialID string, secret []byte) error {
	return b.backup.AddPasskey(task.context(), credentialID, secret)
}

// RemovePasskey removes a passkey, unless it is the only unlock method.
func (b *Backup) RemovePasskey(task *Task, credentialID string) error {
	return b.backup.RemovePasskey(task.context(), credentialID)
}

// UnlockWithPasskey opens the backup on a new phone. The secret is the output of the passkey's pseudorandom function
// (PRF). Call Restore next.
func (b *Backup) UnlockWithPasskey(task *Task, secret []byte) error {
	return b.backup.UnlockWithPasskey(task.context(), secret)
}

// Run makes a backup. Call it each night.
func (b *Backup) Run(task *Task) error {
	b.setProgress(0, 0)
	return b.backup.Run(task.context())
}

// UnlockWithKey opens the backup on a new phone. Call Restore next.
func (b *Backup) UnlockWithKey(task *Task, typed string) error {
	return b.backup.UnlockWithKey(task.context(), typed)
}

// UnlockWithPassword opens the backup on a new phone. Call Restore next. A wrong password costs one of ten tries.
func (b *Backup) UnlockWithPassword(task *Task, password string) error {
	return b.backup.UnlockWithPassword(task.context(), password)
}

// Restore downloads missing files, calls ImportFrom and turns the backup on.
//
// It restores the newest snapshot before beforeUnixMillis, or the newest overall if that is 0. acceptDamage skips
// damaged files and damaged newer snapshots; set it only after a "damaged:" error and with the user's consent.
// postponeFiles leaves the files to RestoreFiles, so that the app is usable immediately.
func (b *Backup) Restore(task *Task, beforeUnixMillis int64, acceptDamage, postponeFiles bool) error {
	options := appbackup.RestoreOptions{AcceptDamage: acceptDamage, PostponeFiles: postponeFiles}
	if beforeUnixMillis != 0 {
		options.Before = time.UnixMilli(beforeUnixMillis)
	}

	b.setProgress(0, 0)
	return b.backup.Restore(task.context(), options)
}

// RestoreFiles downloads the files that Restore postponed. Call it until Status no longer reports FilesPending.
func (b *Backup) RestoreFiles(task *Task, acceptDamage bool) error {
	b.setProgress(0, 0)
	return b.backup.RestoreFiles(task.context(), acceptDamage)
}

// Resume turns the backup on again without a restore, after TurnOff and an unlock on the same phone. It fails with
// "not-owner:" if the phone has to call Restore instead.
//
// Never call it if the app has discarded its data, as at a logout. Backups of the empty app would replace the earlier ones.
func (b *Backup) Resume(task *Task) error {
	return b.backup.Resume(task.context())
}

// Move continues the backup in the drive that was passed to Open, which must be empty. The key and all unlock methods
// stay the same. Call Run next.
func (b *Backup) Move(task *Task) error {
	return b.backup.Move(task.context())
}

// TurnOff removes the key from this phone. The backup stays in the drive.
func (b *Backup) TurnOff(task *Task) error {
	return b.backup.TurnOff(task.context())
}

// Delete deletes the backup with the ID returned by Find and turns backups off on this phone. It needs no key.
func (b *Backup) Delete(task *Task, backupID string) error {
	return b.backup.Delete(task.context(), backupID)
}

func unixMillis(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}
