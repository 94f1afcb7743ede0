package appbackup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"coffer/backup"
	"coffer/internal/durable"
	"coffer/internal/flock"
	"coffer/internal/jsonkeep"
	"coffer/keyring"
	"coffer/seal"
)

// Files and folders in StateDir.
const (
	lockFile   = "lock"
	recentFile = "recent.json" // survives TurnOff, because listings may not show the last changes yet
	resumeFile = "resume"      // encrypted; see [resumption]
	guessFile  = "guesses"     // this phone's blinded guesses, so that they are not taken for an attacker's
)

// Files and folders in the subfolder of a device key.
const (
	stateFile   = "state" // encrypted
	vaultFile   = "vault" // encrypted
	exportDir   = "export"
	downloadDir = "download" // has the export that is being restored, in a folder named after its snapshot
	cacheDir    = "cache"    // not in the system's cache folder, because pruning tracks its waiting time here
)

const stateVersion = 1

// state is the content of stateFile. Keeping everything in one file makes each update atomic.
type state struct {
	Version    int       `json:"version"`
	State      State     `json:"state"`
	LastBackup time.Time `json:"last,omitzero"`

	// While the state is Off, these fields belong to a backup that is being turned on.
	Key     []byte          `json:"key,omitempty"`
	Profile keyring.Profile `json:"profile,omitzero"`
	Token   fencingToken    `json:"claim,omitempty"`
	Card    string          `json:"card,omitempty"` // as in the manifest; empty until this phone has asked the vault

	TokenPending bool     `json:"unclaimed,omitempty"`     // Token is not in the drive yet
	MissingFiles []string `json:"missing,omitempty"`       // see [Status]
	MissingCount int      `json:"missing_count,omitempty"` // see [Status]

	Password       PasswordStatus `json:"password,omitzero"`
	PendingRestore position       `json:"pending,omitzero"` // the snapshot whose files are still to be restored

	ManifestOrder   time.Time `json:"noted,omitzero"`         // the greatest order that this phone has put into a manifest
	FirstBackup     time.Time `json:"first,omitzero"`         // time of this phone's first complete snapshot
	LastMaintenance time.Time `json:"maintained,omitzero"`    // when maintenance last finished
	LastCheck       time.Time `json:"checked,omitzero"`       // when the last check finished; zero if there are signs of damage
	LastCompaction  time.Time `json:"compacted,omitzero"`     // when all packs were last compacted
	LastVaultCheck  time.Time `json:"vault_checked,omitzero"` // when the password was last found to work
	CheckFrom       uint32    `json:"check_from,omitzero"`    // where the next check starts reading

	Loss      string    `json:"loss,omitempty"`      // identifies the data that the last repair could not find; see [call.repair]
	LossSince time.Time `json:"loss_since,omitzero"` // when a repair first missed exactly that data

	unknown jsonkeep.Unknown
}

func (b *Backup) path(name string) string { return filepath.Join(b.dir, name) }

// loadState reads and decrypts the state file. Without the file, the state is [Off].
func (b *Backup) loadState() (state, error) {
	sealed, err := os.ReadFile(b.path(stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		return state{State: Off}, nil
	}
	if err != nil {
		return state{}, fmt.Errorf("reading the state: %w", err)
	}

	plain, err := b.device.Open(stateFile, sealed)
	if jsonkeep.Version(plain, "version") > stateVersion {
		return state{}, fmt.Errorf("%w: a newer version of the app wrote %s", ErrOutdated, b.path(stateFile))
	}

	// Omit the decoder's error, which might quote part of the key.
	var s state
	if err != nil || jsonkeep.Unmarshal(plain, &s, &s.unknown) != nil || s.Version != stateVersion {
		return state{}, fmt.Errorf("%s is damaged; turn the backup off and unlock it again", b.path(stateFile))
	}
	return s, nil
}

// call holds the state of one Backup method call.
type call struct {
	*Backup
	state

	backend  *driveBackend
	key      seal.Key     // set if the state has a Key
	repo     *backup.Repo // nil until openRepo is called
	progress progress

	// stop cancels the call, which then fails with the given cause.
	stop context.CancelCauseFunc
}

// anyState tells [Backup.do] to skip the state check.
const anyState State = ""

// locked runs work with an exclusive lock on StateDir and assigns a [Code] to its error.
func (b *Backup) locked(ctx context.Context, work func() error) (err error) {
	defer func() { err = withCode(ctx, err) }()
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := durable.MkdirAll(b.config.StateDir, 0o700); err != nil {
		return fmt.Errorf("creating StateDir: %w", err)
	}

	unlock, err := flock.TryLock(filepath.Join(b.config.StateDir, lockFile))
	if errors.Is(err, flock.ErrLocked) {
		return fmt.Errorf("%w: another call is running", ErrBusy)
	}
	if err != nil {
		return err
	}
	defer unlock()
	return work()
}

// do locks the state folder, loads the state and calls work. It returns [ErrState] instead if the backup is not in
// the wanted state.
//
// The first drive request that fails permanently cancels work's context and becomes the returned error. Otherwise the
// backup engine, which continues after some failed requests, could mistake the failure for damaged data.
func (b *Backup) do(ctx context.Context, wanted State, work func(*call, context.Context) error) error {
	return b.locked(ctx, func() error {
		s, err := b.loadState()
		if err != nil {
			return err
		}
		if wanted != anyState && s.State != wanted {
			return fmt.Errorf("%w: the backup is %q, not %q", ErrState, s.State, wanted)
		}

		ctx, stop := context.WithCancelCause(withCallID(ctx))
		defer stop(nil)
		c := &call{Backup: b, state: s, stop: stop, progress: progress{notify: b.config.Progress}}
		c.backend = b.newBackend(stop)
		if s.Key != nil {
			c.key, err = seal.KeyFromBytes(s.Key)
			if err != nil {
				return err
			}
		}

		err = work(c, ctx)
		if err != nil && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return err
	})
}

// newBackend returns the backend for this user's part of the drive. failed is as in [driveBackend].
func (b *Backup) newBackend(onFailure func(error)) *driveBackend {
	if b.config.User == "" {
		return newDriveBackend(b.config.Drive, filepath.Join(b.config.StateDir, recentFile), onFailure)
	}

	hash := sha256.Sum256([]byte(b.config.User))
	user := hex.EncodeToString(hash[:16])
	backend := newDriveBackend(b.config.Drive, filepath.Join(b.config.StateDir, user+"-"+recentFile), onFailure)
	backend.folder = "users/" + user + "/"
	return backend
}

func (c *call) save() error {
	c.Version = stateVersion
	plain, err := jsonkeep.Marshal(c.state, c.unknown)
	if err != nil {
		return fmt.Errorf("encoding the state: %w", err)
	}

	if err := durable.WriteFile(c.path(stateFile), c.device.Seal(stateFile, plain), 0o600); err != nil {
		return fmt.Errorf("saving the state: %w", err)
	}
	return nil
}

// resetState erases this phone's local backup state and starts a fresh [Off] state that contains only the given
// backup key. The caller must save the state.
func (c *call) resetState(key seal.Key) error {
	if err := c.erase(); err != nil {
		return err
	}

	raw := key.Bytes()
	c.key = key
	c.state = state{State: Off, Key: raw[:], unknown: c.unknown}
	return durable.MkdirAll(c.dir, 0o700)
}

// erase deletes this phone's local backup state, starting with the file that holds the backup key. When it returns
// nil, the deletion has been synced to disk.
func (b *Backup) erase() error {
	if err := durable.Remove(b.path(stateFile)); err != nil {
		return fmt.Errorf("removing the key: %w", err)
	}
	if err := os.RemoveAll(b.dir); err != nil {
		return err
	}
	return durable.SyncDir(b.config.StateDir)
}

// eraseOtherStates deletes state folders that belong to other phones. The operating system may have copied them to this
// one.
func (b *Backup) eraseOtherStates() error {
	entries, err := os.ReadDir(b.config.StateDir)
	if err != nil {
		return err
	}

	for _, entry := range entries {
		dir := filepath.Join(b.config.StateDir, entry.Name())
		if !strings.HasPrefix(entry.Name(), phoneDirPrefix) || dir == b.dir {
			continue
		}
		if err := os.RemoveAll(dir); err != nil {
			return fmt.Errorf("removing the state of another phone: %w", err)
		}
	}
	return nil
}

// keys returns the keys of this phone's repository.
func (c *call) keys() *seal.Keys { return c.key.Keys(c.Profile.Repository) }

// openRepo sets c.repo without contacting the drive.
func (c *call) openRepo() (err error) {
	c.backend.reservePrefix = keyring.Folder(c.Profile.Repository) + reserveFolder
	c.repo, err = backup.Open(backup.Config{
		Backend:  keyring.Repository(c.backend, c.Profile.Repository),
		Keys:     c.keys(),
		CacheDir: c.path(cacheDir),
		StateDir: c.dir,
		Format:   backup.PhoneFormat,
	})
	return err
}

// newestProfile returns the public metadata of the newest repository in the drive, without authenticating it. It
// returns [keyring.ErrNotSetUp] if there is no repository.
func (c *call) newestProfile(ctx context.Context) (keyring.Profile, error) {
	public, err := keyring.ReadPublic(ctx, c.backend)

	// ReadPublic ignores unreadable profiles, but a failed request cancels ctx; see [Backup.do].
	if ctx.Err() != nil {
		return keyring.Profile{}, ctx.Err()
	}
	return public.Profile, err
}
