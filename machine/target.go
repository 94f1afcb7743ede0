package machine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/statefile"
	"coffer/internal/telemetry"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/layout"
	"coffer/upstream/open"
	"coffer/upstream/s3"
)

// Target is a disk, folder, bucket or server that holds a self-contained set of backups. It is safe for concurrent
// use. Its other concerns have their own types: [Repositories], [BackupKeys], [Space], [Immutability], [Parity],
// [DiskUse] and [RestorePrograms].
type Target struct {
	config.Target

	Machine *Machine

	backend open.Backend
	guard   *open.Guard // for each access to the folder that does not use backend
	metrics telemetry.ScopedRegisterer

	repairedAt atomic.Int64 // see [State.RepairedAt]

	mu      sync.Mutex // never held during a request; protects repos and staging
	repos   map[seal.ID]*backup.Repo
	staging upstream.ObjectBackend // nil until ObjectBackend needs it
}

// newTarget returns a target for the configuration c. Its backend connects lazily.
func (m *Machine) newTarget(c config.Target) (*Target, error) {
	t := &Target{Target: c, Machine: m, repos: make(map[seal.ID]*backup.Repo)}
	labels := prometheus.WrapRegistererWith(prometheus.Labels{"target": c.Name}, m.metrics)
	t.metrics.Registerer = telemetry.Prefix(labels, "backup")

	u, err := open.FromConfig(c, m.limits)
	if err != nil {
		return nil, err
	}
	u.Log = m.Log.Named("upstream")
	u.Metrics = telemetry.Counters(telemetry.Prefix(labels, "store"))
	u.Verify = t.verify
	u.OnRepair = t.Parity().recordRepair
	t.guard = u.Guard
	t.backend, err = open.Lazy(u)
	return t, err
}

// Backend returns the backend of the target. While the disk of the target is not mounted, each call
// fails with [upstream.ErrUnavailable].
func (t *Target) Backend() upstream.Backend { return t.backend }

// ObjectBackend returns the backend through which coffer's S3 gateway stores objects on the target. SSH servers,
// cloud drives and Cloudflare R2 cannot accept arbitrary multipart uploads, so for them the parts are staged in the
// local state directory.
func (t *Target) ObjectBackend() upstream.ObjectBackend {
	if !t.StagesUploads() {
		return t.Backend().(upstream.ObjectBackend)
	}

	// All callers share one backend, because it counts the parts that are arriving.
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.staging == nil {
		t.staging = open.Staged(t.backend, filepath.Join(t.StateDir(), "staging"))
	}
	return t.staging
}

// StagesUploads reports whether the parts of unfinished multipart uploads wait in the state folder instead of at the target.
func (t *Target) StagesUploads() bool {
	at, _ := t.Location() // the settings have been checked
	_, hasMultipart := t.Backend().(upstream.ObjectBackend)
	return !hasMultipart || s3.NeedsEqualParts(at.Endpoint)
}

// targetsFolder is in the state folder. It contains a folder for each target.
const targetsFolder = "targets"

// StateDir returns the directory that holds the local state for the target.
func (t *Target) StateDir() string {
	return filepath.Join(t.Machine.Settings.StateDir, targetsFolder, t.Name)
}

// State is what this machine knows about a target. IDs are zero while they are unknown.
type State struct {
	ID               seal.ID `json:"id"`
	ActiveRepo       seal.ID `json:"using,omitzero"`    // the repository that backups go to
	EndpointRepo     seal.ID `json:"endpoint,omitzero"` // the repository whose key the S3 gateway uses
	NoSpaceForNewKey bool    `json:"no_room,omitzero"`  // the target has no room for backups with the newest key
	OutOfSpaceFolder string  `json:"full,omitzero"`     // a folder whose last backup ran out of space
	RecoverySource   bool    `json:"rewound,omitzero"`  // the user chose this target for the recovery after a theft
	SheetsVersion    string  `json:"sheets,omitzero"`   // the heirs' sheets that the target accepts: see [SheetsVersion]

	Trend         Trend         `json:"trend,omitzero"`
	ConfirmedLock ConfirmedLock `json:"confirmed_lock,omitzero"`

	MoveTo       ObjectLocation `json:"move_to,omitzero"`  // where the objects of the S3 gateway are being moved
	LeftoverRepo seal.ID        `json:"leftover,omitzero"` // the repository whose S3 objects a move has left behind here

	RepairedAt  int64 `json:"repaired,omitzero"`    // when a bad sector was last found or repaired, in Unix time
	Unprotected int64 `json:"unprotected,omitzero"` // bytes for which parity could not be written

	CardChecksum  uint32 `json:"card,omitzero"`      // checksum of the code of the card that the disk has
	CardCheckedAt int64  `json:"card_seen,omitzero"` // when this machine has last compared it, in Unix time

	CardAddress string `json:"card_address,omitempty"` // the servers on that card, separated by commas
}

// zeroID is the zero ID, meaning unknown.
var zeroID seal.ID

// stateFileIn returns the file that holds the State in dir, the state folder of a target.
func stateFileIn(dir string) statefile.File[State] {
	return statefile.JSON[State](filepath.Join(dir, "target.json"))
}

// readState returns the state stored in dir. If it is unreadable, the result is the zero value, so that the target is
// asked again.
func readState(dir string) State {
	s, _ := stateFileIn(dir).Read()
	return s
}

// State returns what this machine knows about the target.
func (t *Target) State() State { return readState(t.StateDir()) }

// Update applies change to the target's state. It is safe to call from several processes at once.
func (t *Target) Update(change func(*State)) error { return stateFileIn(t.StateDir()).Update(change) }

// BeginUse returns the ID of the target, and marks its disk as in use until the command or operation ends. It sends requests only
// the first time. [keyring.ErrNotSetUp] means that the target was never set up.
func (t *Target) BeginUse(ctx context.Context) (seal.ID, error) {
	t.DiskUse().holdForCommand()
	if id := t.State().ID; id != zeroID {
		return id, nil
	}
	id, err := findTarget(ctx, t.backend, t.Machine.Ring.State().All())
	if err != nil {
		return id, fmt.Errorf("%s: %w", t.Name, t.explainMissing(ctx, err))
	}
	return id, t.SaveID(id)
}

// findTarget returns the ID of the target stored in b. It returns [ErrForeignBackups] if b has repositories but none
// of the keys decrypts any of them.
func findTarget(ctx context.Context, b upstream.Backend, keys []seal.Key) (seal.ID, error) {
	id, _, err := keyring.Open(ctx, b, keys...)
	switch {
	case errors.Is(err, keyring.ErrNotSetUp):
		// There is no repository yet, but coffer.json may already have an id.
		return keyring.LoadTarget(ctx, b)
	case errors.Is(err, seal.ErrKey):
		return id, ErrForeignBackups
	}
	return id, err
}

// SaveID saves the target's ID in its local state directory. That directory is named after the target, so if the user
// has renamed the target, SaveID first finds the old directory by the ID and renames it too. Otherwise the rest of
// the state, such as which backup key is in use, would be lost.
func (t *Target) SaveID(id seal.ID) error {
	all := filepath.Join(t.Machine.Settings.StateDir, targetsFolder)
	dirs, _ := os.ReadDir(all) // before the first backup, there is none
	for _, d := range dirs {
		// A directory with this ID but no matching configured target is left over from a rename.
		_, err := t.Machine.Target(d.Name())
		nameIsUnused := err != nil
		if nameIsUnused && readState(filepath.Join(all, d.Name())).ID == id {
			_ = os.Rename(filepath.Join(all, d.Name()), t.StateDir()) // after an error, the target is asked again
		}
	}
	return t.Update(func(s *State) { s.ID = id })
}

// ErrOtherTarget means that a different target is now at the address of a target.
var ErrOtherTarget = upstream.ErrOtherTarget

// verify returns [ErrOtherTarget] if b is not this target, for example because a different disk is mounted at its
// path, and [keyring.ErrVersion] if b has a newer format. The backend calls it automatically so that no writer can
// skip it.
//
// The ID of b is taken from the public coffer.json or from a repository that one of this machine's keys opens.
func (t *Target) verify(ctx context.Context, b upstream.Backend) error {
	expected := t.State().ID
	if expected == zeroID {
		// This is the first access to the target, so there is nothing to compare.
		return nil
	}

	inFile, fileErr := keyring.LoadTarget(ctx, b)
	switch {
	case fileErr == nil && inFile == expected:
		return nil
	case errors.Is(fileErr, upstream.ErrUnavailable), errors.Is(fileErr, keyring.ErrVersion), ctx.Err() != nil:
		return fileErr
	}

	// coffer.json is unreadable or has a different ID. It is not authenticated, so let the repositories decide.
	proven, _, openErr := keyring.Open(ctx, b, t.Machine.Ring.State().Own...)
	switch {
	case errors.Is(openErr, upstream.ErrUnavailable):
		return openErr
	case errors.Is(openErr, seal.ErrKey) && fileErr != nil:
		return t.requireOwnFolder(ctx, b)
	case proven == expected, proven == zeroID && fileErr != nil:
		// Either a repository proves the id, or neither source gives any id. Mere damage must not stop backups.
		return nil
	}
	return ErrOtherTarget
}

// requireOwnFolder returns [ErrOtherTarget] unless b has a directory for one of this machine's repositories. When
// nothing in b can be decrypted, this distinguishes our own damaged target from someone else's.
func (t *Target) requireOwnFolder(ctx context.Context, b upstream.Backend) error {
	id := t.State().ID
	for _, key := range t.Machine.Ring.State().Own {
		exists, err := keyring.HasRepository(ctx, b, key.Repository(id).RepositoryID())
		if exists || err != nil {
			return err
		}
	}
	return ErrOtherTarget
}

// Values for the repair argument of [Target.identify].
const (
	withRepair    = true
	withoutRepair = false
)

// identify returns the id of the target. It returns an error if the target is offline, needs a newer coffer, or a
// different target is now at the address. If coffer.json was lost or changed, and repair is set, identify restores it.
func (t *Target) identify(ctx context.Context, repair bool) (seal.ID, error) {
	id, err := t.BeginUse(ctx)
	if err != nil {
		return id, err
	}
	inFile, err := keyring.LoadTarget(ctx, t.backend)
	if err == nil && inFile == id {
		return id, nil
	}

	err = t.explainMissing(ctx, err)
	switch {
	case errors.Is(err, ErrOtherTarget):
		err = ErrOtherTarget
	case errors.Is(err, keyring.ErrVersion):
		err = keyring.ErrTargetVersion
	case err == nil, errors.Is(err, keyring.ErrNotSetUp):
		// coffer.json has another id, or is missing or damaged. The repositories may still prove the id.
		err = t.verify(ctx, t.backend)
	case !repair && !errors.Is(err, upstream.ErrUnavailable):
		// A damaged file must not stop backups.
		err = nil
	}
	if err == nil && repair {
		err = keyring.SaveTarget(ctx, t.backend, id, upstream.PutOptions{Reserve: true})
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", t.Name, err)
	}
	return id, err
}

// explainMissing replaces err, the result of a request to the target, with a clearer error if the target's folder
// does not exist. Otherwise it returns err unchanged.
func (t *Target) explainMissing(ctx context.Context, err error) error {
	if t.Kind() != "folder" || errors.Is(err, upstream.ErrUnresponsive) {
		return err
	}

	// err may be another error if the folder was deleted while it was open.
	_, missingErr := open.Guarded(ctx, t.guard, func() (fs.FileInfo, error) { return os.Lstat(t.Path) })
	if errors.Is(missingErr, fs.ErrNotExist) || isMissingFolder(err) {
		missingErr = errors.Join(upstream.ErrUnavailable, fs.ErrNotExist)
		return errhint.Advise(errhint.Reword(missingErr, t.Path+" is not there"), MissingFolderHint(t.Name, t.Path))
	}
	return err
}

// isMissingFolder reports whether err says that a target is unavailable because its folder does not exist.
func isMissingFolder(err error) bool {
	return errors.Is(err, upstream.ErrUnavailable) && errors.Is(err, fs.ErrNotExist)
}

// Kind returns "disk", "folder", "bucket" or "server".
func (t *Target) Kind() string {
	switch at, _ := t.Location(); {
	case t.Disk != "":
		return "disk"
	case at.Kind == config.KindFolder:
		return "folder"
	case at.Kind == config.KindS3:
		return "bucket"
	}
	return "server"
}

// Address returns the path or URL of the target for output. It contains no access key, and no options of rclone.
func (t *Target) Address() string {
	if t.URL != "" {
		return config.HideOptions(t.URL)
	}
	return t.Path
}

// HasBackups reports whether the folder at path is a backup target, meaning that it contains coffer.json or a
// repository (repo/ followed by 32 hex digits). It also accepts "coffer.json=", because package upstream/layout may
// append "=" to file names.
func HasBackups(path string) bool {
	file := filepath.Join(path, keyring.TargetName)
	repositories, _ := fs.Glob(os.DirFS(path), "repo/"+strings.Repeat("[0-9a-f]", 32))
	return disk.Exists(file) || disk.Exists(file+"=") || len(repositories) > 0
}

// FullHint returns the advice for a full target, which may not have any snapshots that could be deleted. Its name may be
// omitted if it is unknown.
func FullHint(name ...string) advice.Hint {
	return advice.Do("See what you can delete", action.MakeRoom.For(name...)).Do("Or use a bigger disk", action.MoveTarget.For(name...))
}

// MissingFolderHint is the remedy for a target whose folder does not exist. The folder was deleted, or its disk or share
// is not connected.
func MissingFolderHint(target, path string) advice.Hint {
	return advice.Say("Connect the disk or share of "+path+".").
		Do("If the folder was deleted", action.RemoveTarget.For(target))
}

// GoneHint ends a request to connect a target, which would otherwise be repeated for ever if the target is lost.
func GoneHint(target string) advice.Hint {
	return advice.Do("If it is gone", action.RemoveTarget.For(target))
}

// Unplugged reports whether the target is a disk that is not mounted.
func (t *Target) Unplugged() bool {
	if t.Disk == "" {
		return false
	}
	_, err := disk.Find(t.Disk)
	return err != nil
}

// UnpluggedError returns the error for an unplugged disk, which wraps [disk.ErrNotMounted]. If this machine has a locked
// encrypted disk, the error also suggests unlocking it.
func (t *Target) UnpluggedError() error {
	if t.Disk == "" || !disk.AnyLocked() {
		return disk.ErrNotMounted
	}
	return errhint.Advise(errhint.Reword(disk.ErrNotMounted, "the disk is "+disk.OfflineReason(true)),
		advice.Say("Unlock the encrypted disk or plug it in, then try again."))
}

// Explain adds a hint for the user to an error of the target. If its disk or folder is missing, the result is
// [disk.ErrNotMounted].
func (t *Target) Explain(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, upstream.ErrDenied):
		return errhint.Do(upstream.ErrDenied, "Create a new one at your provider, and enter it", action.EditTarget.For(t.Name))
	case errors.Is(err, s3.ErrNoAccessKey):
		if _, statErr := os.Stat(t.AccessKeyFile); t.AccessKeyFile != "" && errors.Is(statErr, fs.ErrNotExist) {
			err = errhint.Reword(err, fmt.Sprintf("there is no access key for %q", t.Name)) // as after a recovery
		}
		return errhint.Advise(err, advice.Do("Enter one", action.EditTarget.For(t.Name)).
			Do("If the bucket no longer exists", action.RemoveTarget.For(t.Name)))
	case errors.Is(err, upstream.ErrFull) && t.Kind() == "bucket":
		return errhint.Advise(err, advice.Do("Raise the storage limit at the provider, or see what you can delete",
			action.MakeRoom.For(t.Name)))
	case errors.Is(err, upstream.ErrFull):
		return errhint.Advise(err, FullHint(t.Name))
	case (errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, syscall.EROFS)) && t.Unplugged():
		// The file system of a pulled disk becomes read-only, like that of a failing one.
		return t.UnpluggedError()
	case errors.Is(err, report.ErrVersion):
		return errhint.Advise(err, report.UpdateHint)
	case errors.Is(err, snapshot.ErrUnconfirmed):
		return errhint.Do(err, "Repair the target", action.Repair)
	case t.Kind() == "folder" && (errors.Is(err, ErrOtherTarget) || isMissingFolder(err)):
		return errhint.Reword(disk.ErrNotMounted, err.Error()) // another disk may be mounted at this path
	}
	return err
}

// IsBucketDownload reports whether the target is a local folder into which the contents of an S3 bucket were downloaded.
// Such a target accepts no new backups.
func (t *Target) IsBucketDownload() bool {
	dir := t.Dir()
	stat := func(path string) error {
		_, err := os.Stat(filepath.Join(dir, path))
		return err
	}
	return dir != "" && t.Online() && layout.Detect(stat) == layout.Download
}
