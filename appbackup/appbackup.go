// Package appbackup adds end-to-end encrypted backups to an app. Backups go to storage that belongs to the user, a
// [Drive], and are unlocked with a password, a passkey or a 64-character key. Package mobile provides gomobile
// bindings, and the example directory contains a complete app.
//
// Pass a [Config] to [Open] to get a [Backup], which is always in one of three states:
//
//	Off        the TurnOnWith methods lead to On, and the UnlockWith methods lead to Restoring
//	Restoring  Restore leads to On, as does Resume on the phone that turned the backup off
//	On         Run makes a backup; other methods fetch postponed files, and add, check or remove unlock methods
//
// TurnOff and Delete return to Off from any state. A backup is owned by one phone at a time: the one that turned it
// on or, after that, the one that restored it most recently.
//
// Each snapshot contains the export, which is a copy of the app's mutable [Data], and optionally a folder of
// immutable files such as photos. The export comes first, both in backups and in restores.
//
// # Passwords
//
// A password retrieves the key from a vault, a cluster of servers that allows only ten wrong guesses. Making a guess
// requires a credential called the card, which is split between the drive and the manifest, a short string stored in the
// user's [Account] on the app's server. The manifest also records the current owner and the latest snapshot, so that a
// rollback of the drive can be detected.
//
// # Errors
//
// Every error matches exactly one [Code]. It is safe to kill the app at any time. If a call fails or is interrupted,
// retry it unless [Backup.Status] shows that it took effect.
package appbackup

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"coffer/keyring"
	"coffer/seal"
	"coffer/vault/protocol"
)

// Config describes the backup of one user on one phone.
type Config struct {
	// StateDir is the absolute path of a private, per-user folder that the operating system does not purge. It is
	// created if necessary. It needs room for one export and should be on the same file system as the app's
	// databases.
	StateDir string

	// DeviceKey encrypts the secrets in StateDir. It must be 32 random bytes that never leave this phone. If it
	// changes, the backup is [Off].
	DeviceKey []byte

	// Drive stores the backup.
	Drive Drive

	// User keeps the backups of several accounts apart if they use the same drive. It is an ID that the app assigns
	// to the account, and must be the same on all of the user's phones forever. The drive sees its SHA-256 hash, so do
	// not use a phone number. Leave it empty if the app has no accounts, or if earlier backups were made without it.
	User string

	// Data exports and imports the app's mutable data.
	Data Data

	// Files is the optional absolute path of a folder of immutable files, such as photos. It must exist before the
	// first Run, and must neither overlap with StateDir nor contain a database or a link that leads out of it.
	Files string

	// Retention is how long a snapshot can be restored, unless the drive is full. Zero means a week. The newest
	// snapshot is always kept. If the phone's clock jumps ahead, the others expire up to two days early.
	//
	// If the export shrinks to less than half, the last snapshot from before stays until the export has half of that
	// size again, or the drive is full.
	Retention time.Duration

	// Account is required for passwords and optional otherwise. Without it, a restore cannot detect that the drive
	// has been rolled back.
	Account Account

	// Vaults lists the vaults that the app trusts with passwords, each as printed by "coffer-vault cluster group".
	// Compile them into the app and never download them, because whoever chooses a vault can guess its passwords
	// without limit. The phone follows the changes that a majority of the pinned operator keys have signed.
	Vaults []string

	// Progress, if set, is called several times a second during Run, Restore and RestoreFiles, possibly from another
	// goroutine. Both numbers are bytes, include what earlier calls have transferred, and never decrease during a call.
	Progress func(done, total int64)
}

// Data is the part of the app's data that changes, such as its databases.
type Data interface {
	// Export writes a consistent copy of the data into the empty folder dir. The copy must consist of regular files
	// and folders only and include at least one file. All files must be closed before Export returns.
	Export(ctx context.Context, dir string) error

	// Import installs the data in dir, a complete copy of what Export wrote, and may move files out of dir to do so.
	// It replaces or merges the data that the app has, and must not prefer that data because it is newer.
	// If it fails or the app is killed, the next Restore calls it again with a fresh copy.
	Import(ctx context.Context, dir string) error
}

// Account is the user's account on the app's server. Its errors are reported as [ErrOffline] unless they match
// [ErrDenied].
type Account interface {
	// Load returns the manifest most recently saved by any of the user's phones, or "" if there is none.
	Load(ctx context.Context) (manifest string, err error)

	// Save stores the manifest, which is at most a few hundred bytes long and may be empty. The password does not work
	// without the manifest, but the manifest alone is not enough to guess the password.
	Save(ctx context.Context, manifest string) error

	// Group selects the user's vault by returning an element of [Config.Vaults] or a newer description of the same
	// vault, of which only the ID and addresses are used. A user's vault must never change, but keep its description
	// current so that phones find servers that have moved. Group and Ticket are needed only for passwords.
	Group(ctx context.Context) (string, error)

	// Ticket asks the app's server to call [SignTicket] and returns the result. All three strings are hex-encoded.
	Ticket(ctx context.Context, vault, owner string) (ticket string, err error)
}

// Backup manages one user's backup on one phone. It is safe for concurrent use but runs only one call at a time: an
// overlapping call, even from another process, returns [ErrBusy]. Calling a method in the wrong [State] returns
// [ErrState].
type Backup struct {
	config Config
	device *seal.Keys // encrypts the secrets in dir
	dir    string     // in StateDir; its name depends on the device key
	vaults map[protocol.VaultID]protocol.Group

	pendingTry *passwordTry // may be nil; only the running call uses it
}

// phoneDirPrefix is the name prefix of the subfolders of StateDir, one per device key.
const phoneDirPrefix = "phone-"

// Open returns the backup that c describes, or [ErrInput] if c is invalid. It performs no disk or network I/O.
func Open(c Config) (*Backup, error) {
	if err := c.check(); err != nil {
		return nil, err
	}

	vaults, err := parseVaults(c.Vaults)
	if err != nil {
		return nil, err
	}
	key, err := seal.KeyFromBytes(c.DeviceKey)
	if err != nil {
		return nil, fmt.Errorf("%w: DeviceKey: %v", ErrInput, err)
	}
	device := key.Keys(seal.ID{})
	name := device.Derive("app state folder v1")

	// Do not retain the slice, which gomobile keeps valid only during this call.
	c.DeviceKey = nil
	dir := filepath.Join(c.StateDir, fmt.Sprintf("%s%x", phoneDirPrefix, name[:8]))
	return &Backup{config: c, device: device, dir: dir, vaults: vaults}, nil
}

func (c *Config) check() error {
	hasFiles := c.Files != ""
	switch {
	case !filepath.IsAbs(c.StateDir):
		return fmt.Errorf("%w: StateDir must be an absolute path", ErrInput)
	case hasFiles && !filepath.IsAbs(c.Files):
		return fmt.Errorf("%w: Files must be an absolute path, or empty", ErrInput)
	case hasFiles && nested(c.Files, c.StateDir):
		return errNested
	case !looksRandom(c.DeviceKey):
		return fmt.Errorf("%w: DeviceKey must be 32 random bytes", ErrInput)
	case c.Retention < 0:
		return fmt.Errorf("%w: Retention must not be negative", ErrInput)
	case c.Drive == nil || c.Data == nil:
		return fmt.Errorf("%w: Drive and Data are required", ErrInput)
	}
	return nil
}

// looksRandom reports whether key has the right size, and is not one repeated byte like an unfilled buffer.
func looksRandom(key []byte) bool {
	return len(key) == seal.KeySize && bytes.Count(key, key[:1]) < seal.KeySize
}

var errNested = fmt.Errorf("%w: StateDir and Files must not contain each other", ErrInput)

// nested reports whether one of two absolute paths is inside the other, or equal to it.
func nested(a, b string) bool {
	withSlash := func(path string) string { return strings.TrimSuffix(filepath.ToSlash(filepath.Clean(path)), "/") + "/" }
	return strings.HasPrefix(withSlash(a), withSlash(b)) || strings.HasPrefix(withSlash(b), withSlash(a))
}

// State determines which methods of a [Backup] may be called.
type State string

// The states of a [Backup].
const (
	Off       State = "off"       // this phone has no key for a backup
	Restoring State = "restoring" // it has the key, but not yet the data
	On        State = "on"        // it makes backups
)

// Status describes a backup based on what is stored on this phone.
type Status struct {
	State      State
	LastBackup time.Time // time of the export in the last snapshot made or restored on this phone; zero if none

	// MissingCount is the number of [Config.Files] that this snapshot lacks or has only in an older version, because
	// they were not uploaded yet, did not fit or were unreadable. It does not count files in unreadable folders, for
	// which [Backup.Run] returns an error. MissingFiles has the relative paths of the first 1,000, with slashes.
	MissingCount int
	MissingFiles []string

	// TakeoverPending means that Restore could not write to the drive, so the old phone may still be making backups.
	// The next Run that can write takes over.
	TakeoverPending bool

	// FilesPending means that [Backup.RestoreFiles] has yet to download some of [Config.Files].
	FilesPending bool

	// The unlock methods.
	HasKey   bool // the user has entered the 64-character key, so they have a copy
	Password PasswordStatus
	Passkeys []string // credential IDs
}

// PasskeyOnly reports whether passkeys are the only way to unlock the backup. A password counts as another way only
// if it works and has been typed on this phone.
//
// Warn the user if the result is true. A passkey can be deleted by accident, may not transfer to another platform,
// and is often stored in an account that the user loses together with the phone.
func (s Status) PasskeyOnly() bool { return len(s.Passkeys) > 0 && !s.hasKeyOrPassword() }

func (s Status) hasKeyOrPassword() bool { return s.HasKey || s.Password.usable() }

// Status returns the current status without using the network or waiting for a running call. It returns [ErrFailed]
// if StateDir is unreadable or corrupt; [Backup.TurnOff] discards a corrupt state. After a downgrade of the app, it
// may return [ErrOutdated].
func (b *Backup) Status() (Status, error) {
	s, err := b.loadState()
	if err != nil {
		return Status{}, withCode(context.Background(), err)
	}
	return s.status(), nil
}

func (s *state) status() Status {
	// While the state is Off, the profile belongs to a backup that is not turned on yet.
	status := Status{State: s.State, LastBackup: s.LastBackup, FilesPending: s.filesPending()}
	if s.State == Off {
		return status
	}

	status.MissingCount = s.MissingCount
	status.MissingFiles = s.MissingFiles
	status.TakeoverPending = s.TokenPending
	status.HasKey = s.Profile.Has(keyring.MethodPaper)
	status.Passkeys = passkeyIDs(s.Profile)
	if s.Profile.Has(keyring.MethodPassword) {
		status.Password = s.Password
		status.Password.Set = true
	}
	return status
}
