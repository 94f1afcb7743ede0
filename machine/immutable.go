package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/internal/config"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/open"
	"coffer/upstream/s3"
)

// ErrNotBucket means that an operation needs an S3 bucket, and the target is of another kind.
var ErrNotBucket = errors.New("the target is not a bucket")

// Bucket returns the S3 backend of a target, for the features that only buckets have. It sends no request.
func Bucket(t config.Target) (*s3.Backend, error) {
	c, err := open.FromConfig(t, nil)
	if err != nil {
		return nil, err
	}
	if c.At.Kind != config.KindS3 {
		return nil, ErrNotBucket
	}
	return s3.New(c.Config)
}

// KeepsVersions reports whether a target is a versioned bucket.
func KeepsVersions(ctx context.Context, t config.Target) (bool, error) {
	b, err := Bucket(t)
	if errors.Is(err, ErrNotBucket) {
		return false, nil
	}
	if err != nil || t.Lock.Mode != "" {
		return err == nil, err
	}
	return b.KeepsVersions(ctx)
}

// Immutability protects the backups in a bucket from a stolen access key, with object lock and versioning.
type Immutability struct{ target *Target }

// Immutability returns the target's protection against deletion.
func (t *Target) Immutability() Immutability { return Immutability{t} }

// MayDelete reports whether this machine may delete objects at the target. It is false only for a bucket whose access
// key lacks this permission.
func (im Immutability) MayDelete(ctx context.Context) (bool, error) {
	if im.target.Kind() != "bucket" {
		return true, nil
	}
	_, err := Probe(ctx, im.target.backend)
	if errors.Is(err, ErrCannotDelete) {
		return false, nil
	}
	return err == nil, err
}

// ConfirmedLock is the result of the last complete renewal of a target's object locks.
type ConfirmedLock struct {
	URL   string      `json:"url"`            // the bucket at that time; a copy elsewhere does not have its locks
	Lock  config.Lock `json:"lock"`           // the setting at that time; the record says nothing about another one
	Until int64       `json:"until,omitzero"` // the earliest end of a lock, in Unix time; 0: a version has no lock
	MinIO bool        `json:"minio,omitzero"` // see [MinIOCaveat]
}

// MinIOCaveat accompanies every offer and report of a lock on MinIO. See the threat model.
const MinIOCaveat = "On MinIO, the lock does not withstand a stolen access key."

// isMinIO asks the bucket which server it runs on. Without an answer, the last one stands.
func (im Immutability) isMinIO(ctx context.Context) bool {
	b, err := Bucket(im.target.Target)
	if err == nil {
		_, err = b.HasObjectLock(ctx)
	}
	if err != nil {
		return im.target.State().ConfirmedLock.MinIO
	}
	return b.IsMinIO()
}

// Renew reads the object locks of everything that the backups need, renews those that are due, and records and returns
// the earliest end. It does nothing if the target has no lock. After a failure, the previous record remains true and
// is kept, unless the error is [upstream.ErrNotLocked].
func (im Immutability) Renew(ctx context.Context) (time.Time, error) {
	t := im.target
	if t.Lock.Mode == "" {
		return time.Time{}, nil
	}
	repos, err := t.Repositories().Writable(ctx)
	if err != nil {
		return time.Time{}, err
	}

	var earliest time.Time
	var failed error
	for _, r := range repos {
		until, err := r.RenewLocks(ctx)
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", r.Name, err))
		} else if earliest.IsZero() || until.Before(earliest) {
			earliest = until
		}
	}

	confirmed := ConfirmedLock{URL: t.URL, Lock: t.Lock, MinIO: im.isMinIO(ctx)}
	switch {
	case failed == nil:
		confirmed.Until = earliest.Unix()
	case !errors.Is(failed, upstream.ErrNotLocked):
		return time.Time{}, failed
	}
	return earliest, errors.Join(failed, t.Update(func(s *State) { s.ConfirmedLock = confirmed }))
}

// LockedUntil returns the earliest end of a lock that [Immutability.Renew] has confirmed, or the zero time if it found
// a version that it could not lock. known is false if it has not completed with the current address and lock setting.
// The target is not contacted.
func (im Immutability) LockedUntil() (until time.Time, known bool) {
	c := im.target.State().ConfirmedLock
	known = c.Lock.Mode != "" && c.Lock == im.target.Lock && c.URL == im.target.URL
	if !known || c.Until == 0 {
		return time.Time{}, known
	}
	return time.Unix(c.Until, 0), true
}

// sampledPacks is how many packs [Immutability.SampleLocks] examines.
const sampledPacks = 16

// SampleLocks reads the locks of the key's profile and of some random packs in the active repository. It returns the
// earliest end, or the zero time if one has no lock of the configured mode.
func (im Immutability) SampleLocks(ctx context.Context) (time.Time, error) {
	b, err := Bucket(im.target.Target)
	if err != nil {
		return time.Time{}, err
	}
	repo, err := im.target.Repositories().Active(ctx)
	if err != nil {
		return time.Time{}, err
	}
	sample, err := repo.SamplePacks(ctx, sampledPacks)
	if err != nil {
		return time.Time{}, err
	}

	folder := keyring.Folder(cmp.Or(im.target.State().ActiveRepo, im.target.BackupKeys().NewestRepository()))
	var ends []time.Time
	for _, name := range append(sample, keyring.ProfileName) {
		until, err := b.LockedUntil(ctx, folder+name)
		if err != nil {
			return time.Time{}, err
		}
		ends = append(ends, until)
	}
	return slices.MinFunc(ends, time.Time.Compare), nil
}

// RollBack recovers the objects in this machine's repositories that were overwritten or deleted in a versioned
// bucket after the given time.
func (im Immutability) RollBack(ctx context.Context, at time.Time) error {
	t := im.target
	b, err := Bucket(t.Target)
	if err != nil {
		return err
	}

	prefixes := []string{keyring.TargetName}
	for _, key := range t.Machine.Ring.State().Own {
		prefixes = append(prefixes, keyring.Folder(key.Repository(t.State().ID).RepositoryID()))
	}
	past := b.AsOf(at, prefixes, func(string) bool { return false })
	if err := past.RollBack(upstream.LongTask(ctx)); err != nil {
		return err
	}

	// This object has no lock, so an attacker may have destroyed the original and put a forgery in its place.
	if _, err := past.Head(ctx, keyring.TargetName); !errors.Is(err, upstream.ErrNotExist) {
		return err
	}
	return keyring.SaveTarget(ctx, b, t.State().ID, upstream.PutOptions{})
}

// sealedFolders are those folders of a repository that contain only sealed objects.
var sealedFolders = []string{"index/", "newer/", "older/", "packs/", "snapshots/", "tombstones/"}

// HideUndecryptable hides the undecryptable objects that an attacker has added to a versioned bucket, since even one could block
// a recovery. It uses S3 delete markers, and considers only objects added after the given time. Objects that decrypt
// are kept, because another machine may have written them.
func (im Immutability) HideUndecryptable(ctx context.Context, at time.Time) error {
	// Without a lock, a deletion only adds a marker.
	unlocked := im.target.Target
	unlocked.Lock = config.Lock{}
	b, err := Bucket(unlocked)
	if err != nil {
		return err
	}

	for _, key := range im.target.Machine.Ring.State().Own {
		keys := key.Repository(im.target.State().ID)
		folder := keyring.Folder(keys.RepositoryID())
		past := b.AsOf(at, []string{folder}, func(string) bool { return false })
		repo := keyring.Repository(b, keys.RepositoryID())
		var undecryptable []string
		err := repo.List(ctx, "", "", func(o upstream.Info) error {
			isSealed := slices.ContainsFunc(sealedFolders, func(dir string) bool { return strings.HasPrefix(o.Name, dir) })
			if !isSealed {
				return nil
			}
			if _, err := past.Head(ctx, folder+o.Name); !errors.Is(err, upstream.ErrNotExist) {
				return err
			}

			decrypts, err := canDecrypt(ctx, repo, keys, o)
			if !decrypts {
				undecryptable = append(undecryptable, o.Name)
			}
			return err
		})
		if err == nil {
			err = upstream.DeleteAll(ctx, repo, undecryptable)
		}
		if err != nil {
			return fmt.Errorf("hiding unreadable objects: %w", err)
		}
	}
	return nil
}

// canDecrypt reports whether keys can decrypt o. For packs and other large objects, it reads only the header.
func canDecrypt(ctx context.Context, repo upstream.Backend, keys *seal.Keys, o upstream.Info) (bool, error) {
	const largestDocument = 64 << 20
	whole := o.Size <= largestDocument && !strings.HasPrefix(o.Name, "packs/")
	length := int64(seal.ObjectHeaderSize)
	if whole {
		length = o.Size
	}

	body, _, err := repo.Get(ctx, o.Name, 0, length)
	if s3.IsRefusal(err) {
		return false, nil // for example, it is encrypted with a key of the attacker's choice
	}
	if err != nil {
		return false, err
	}
	defer body.Close()
	sealed, err := io.ReadAll(body)
	if err != nil {
		return false, err
	}

	if whole {
		_, err = keys.Open(o.Name, sealed)
	} else {
		_, err = seal.OpenObjectKey(keys, sealed, o.Name)
	}
	return err == nil || errors.Is(err, seal.ErrVersion), nil
}

// AccessKeyFiles returns the paths of the files that hold S3 credentials, including those of removed targets. These
// files are excluded from all backups. Otherwise, anyone with the backup key could extract any machine's past or
// current credentials from a snapshot and use them to destroy backups.
func (m *Machine) AccessKeyFiles() (files []string) {
	for _, t := range m.Settings.Targets {
		if t.AccessKeyFile != "" {
			files = append(files, t.AccessKeyFile, t.SecretKeyFile)
		}
	}

	for _, file := range m.secretFiles() {
		if ext := filepath.Ext(file); ext == accessKeySuffix || ext == secretKeySuffix {
			files = append(files, file)
		}
	}
	slices.Sort(files)
	return slices.Compact(files)
}
