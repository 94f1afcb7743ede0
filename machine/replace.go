package machine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/internal/disk"
	"coffer/internal/durable"
	"coffer/internal/flock"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/open"
	"coffer/vault/client"
)

// A new key needs a new repository, because every object is sealed with the old key. The new repository is in a
// folder of the same target. coffer.json names the folder, so replacing this one object is the switch:
//
//  1. Copy the history to the new repository, and read the whole copy back.
//  2. Replace coffer.json.
//  3. Copy what was saved during step 1, and read it back. Then erase the old repository.
//
// A backup reads coffer.json after it has written its snapshot, and starts again if the repository has changed. So
// step 3 copies every backup that was reported as saved. Each step can be repeated after a crash.
//
// A cloud drive may list new objects an hour late, and return the old coffer.json for an hour. There, step 3 waits for
// a day, and reads the whole copy back.
//
// A backup that began before step 2 may write to the old repository after step 3. So step 3 erases it again a day
// later, until nothing is left there.

var (
	// ErrHoldsBuckets means that a target contains data of the S3 gateway, which only the old key opens.
	ErrHoldsBuckets = errors.New("it holds the buckets of the S3 endpoint, which would be lost with the old key")
	// ErrLateLists means that a target has the new key, and that its old backups stay for a day.
	ErrLateLists = errors.New("the old backups stay for a day, because the drive may list new backups late")
	// ErrNewKey means that another machine has replaced the key of a target.
	ErrNewKey = errors.New("these backups have a new key")
	// ErrReplacing means that another process replaces the key of the target.
	ErrReplacing = errors.New("its key is being replaced already")
	// ErrNoRoom means that a disk has no room for a copy of its backups.
	ErrNoRoom = errors.New("there is no room for a copy of the backups")

	// ErrNotReplacing means that no replacement of the key has begun.
	ErrNotReplacing = errors.New("the key is not being replaced")
	// ErrTooLate means that a target may have the new key, so the replacement cannot be cancelled.
	ErrTooLate = errors.New("it may have the new key already")

	errBadCopy   = errors.New("the copy of the backups is damaged")
	errCancelled = errors.New("the replacement of the key was cancelled")
)

// lateTime is how long the old repository stays on a cloud drive after the switch. Lists are complete after an hour. On
// all targets, it is also the time until the old repository is erased again.
const lateTime = 24 * time.Hour

// maxCopies limits how often step 1 copies new backups. Step 3 copies the rest.
const maxCopies = 5

// replacement says what remains to be done. It is in the state folder of a target while the key is being replaced.
type replacement struct {
	Next  *keyring.Profile  // describes the new repository
	Copy  []keyring.Profile // describe old repositories that may contain backups that were not copied
	Erase []keyring.Profile // describe old repositories that are copied; a part of them may be erased
	// Erased describe old repositories that are erased. A backup that began before the switch may still write to them.
	Erased []keyring.Profile
}

const (
	replacementFile = "replacement.json"
	soundFile       = "sound" // packs of the new repository that were read back
)

func readReplacement(dir string) (r replacement, err error) {
	b, err := os.ReadFile(filepath.Join(dir, replacementFile))
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &r)
	}
	return r, err
}

func (t *Target) saveReplacement(r replacement) error {
	b, err := json.Marshal(r)
	if err == nil {
		err = durable.WriteFile(filepath.Join(t.stateDir(), replacementFile), b, 0o600)
	}
	return err
}

// hasOld reports whether the target may still contain a repository with an old key.
func (r replacement) hasOld() bool { return len(r.Copy)+len(r.Erase) > 0 }

// decided reports whether the target may have got a new key after the repository old.
func (r replacement) decided(old seal.StoreID) bool {
	return slices.ContainsFunc(r.Copy, func(p keyring.Profile) bool { return p.Store == old })
}

// abandoned reports whether the target never used the new repository, and will not. p describes the target now.
func (r replacement) abandoned(p keyring.Profile) bool {
	return r.Next != nil && r.Next.Store != p.Store && !p.Replaces(*r.Next)
}

// CanCancel reports whether [Machine.CancelReplacement] would work now.
func (m *Machine) CanCancel() bool {
	_, err := m.unusedKey()
	return err == nil
}

// unusedKey returns the next key, if no target can have it yet.
func (m *Machine) unusedKey() (next seal.Key, err error) {
	next, err = keyring.PendingKey(m.Settings.StateDir)
	if errors.Is(err, fs.ErrNotExist) {
		err = ErrNotReplacing
	}
	if err != nil {
		return next, err
	}
	targets, err := os.ReadDir(filepath.Join(m.Settings.StateDir, targetsFolder)) // also those that the settings no longer contain
	for _, t := range targets {
		dir := filepath.Join(m.Settings.StateDir, targetsFolder, t.Name())
		r, damaged := readReplacement(dir)
		p, e := keyring.ReadProfile(dir)
		if e == nil && p.Verify(next.Keys(p.Store)) == nil || damaged != nil || r.hasOld() {
			return next, fmt.Errorf("%s: %w", t.Name(), ErrTooLate)
		}
	}
	return next, err
}

// NextKey returns the key that will replace the key of this machine. After an interruption, it returns the same one.
func (m *Machine) NextKey() (seal.Key, error) {
	unlock, err := m.lockKeys()
	if err != nil {
		return seal.Key{}, err
	}
	defer unlock()
	return keyring.NextKey(m.Settings.StateDir)
}

// UseNextKey changes the key of this machine to key. Then call [Target.ReplaceKey] for each target. ways say how the
// user can get the key back: from paper, or with a password.
func (m *Machine) UseNextKey(key seal.Key, ways []keyring.Method) error {
	unlock, err := m.lockKeys()
	if err != nil {
		return err
	}
	defer unlock()
	return m.useNextKey(m.Ring.Profile().Successor(key, time.Now(), ways...))
}

// useNextKey requires [Machine.lockKeys].
func (m *Machine) useNextKey(p keyring.Profile) error {
	if err := keyring.UseNextKey(m.Settings.StateDir, p); err != nil {
		return err
	}
	return m.Ring.Reload(m.Settings.StateDir)
}

// lockKeys waits until no other process changes the keys of this machine or its targets.
func (m *Machine) lockKeys() (unlock func(), err error) {
	return flock.Lock(filepath.Join(m.Settings.StateDir, "keys.lock"))
}

// ownKeys returns the keys of the target that p describes, if the key of this machine opens it. Otherwise, the error is
// [seal.ErrKey].
func (m *Machine) ownKeys(p keyring.Profile) (keys *seal.Keys, err error) {
	for range 2 { // another process may have changed the key of this machine, so try again with the key in the file
		key, err := m.Ring.Key()
		if err != nil {
			return nil, err
		}
		keys = key.Keys(p.Store)
		wrong := p.Verify(keys)
		if !errors.Is(wrong, seal.ErrKey) {
			return keys, wrong
		}
		if err := m.Ring.Reload(m.Settings.StateDir); err != nil {
			return nil, err
		}
	}
	return nil, seal.ErrKey
}

// keysOf is like ownKeys, but also accepts an old key, because some targets still have an old key while the key is
// being replaced.
func (m *Machine) keysOf(p keyring.Profile) (*seal.Keys, error) {
	keys, wrong := m.ownKeys(p)
	if !errors.Is(wrong, seal.ErrKey) {
		return keys, wrong
	}
	old, err := keyring.OldKeys(m.Settings.StateDir)
	for _, key := range old {
		keys := key.Keys(p.Store)
		if err := p.Verify(keys); !errors.Is(err, seal.ErrKey) {
			return keys, err
		}
	}
	return nil, errors.Join(wrong, err)
}

// CancelReplacement makes this machine use its old key again, and deletes the new one. Then call [Target.ReplaceKey]
// for each target, which erases an unfinished copy. If a target may have the new key, the error is [ErrTooLate].
func (m *Machine) CancelReplacement(ctx context.Context) error {
	unlock, err := m.lockKeys()
	if err != nil {
		return err
	}
	defer unlock()
	next, err := m.unusedKey()
	if err != nil {
		return err
	}
	old, err := keyring.OldKeys(m.Settings.StateDir)
	if err != nil {
		return err
	}
	before := m.Ring.Profile()
	if last := len(old) - 1; last >= 0 {
		before = before.Successor(old[last], time.Now(), before.Methods...) // perhaps no target has ever had this key
		for _, t := range m.targets {
			if p := t.knownProfile(); p != nil && opensOne(old[last:], *p) {
				before = *p
				break
			}
		}
	}
	if err := keyring.ForgetNextKey(m.Settings.StateDir, before); err != nil {
		return err
	}
	if v, err := m.Vault(); err == nil {
		if err := deleteFromVault(ctx, v, next); err != nil { // this does no harm, because the key opens nothing
			m.options.Log.Warn("the cancelled key stays in the vault", zap.Error(err))
		}
	}
	return m.Ring.Reload(m.Settings.StateDir)
}

// FindNewKey returns the first target whose key was replaced by another machine, with its new description. The target
// is nil if there is none.
func (m *Machine) FindNewKey(ctx context.Context) (*Target, keyring.Profile) {
	key, locked := m.Ring.Key()
	for _, t := range m.targets {
		known := t.knownProfile()
		p, err := t.currentProfile(ctx)
		if err == nil && known != nil && p.Store != known.Store && p.SameTarget(*known) && (locked != nil || p.Verify(key.Keys(p.Store)) != nil) {
			return t, p
		}
	}
	return nil, keyring.Profile{}
}

// TakeKey changes the key of this machine to key, which another machine has created. p describes a target that has this
// key already. Then call [Target.ReplaceKey] for each target.
func (m *Machine) TakeKey(ctx context.Context, key seal.Key, p keyring.Profile) error {
	if m.Locked() {
		if err := errors.Join(keyring.Save(m.Settings.StateDir, p, key), m.Ring.Reload(m.Settings.StateDir)); err != nil {
			return err
		}
		return m.Ring.Unlock(key)
	}
	unlock, err := m.lockKeys()
	if err != nil {
		return err
	}
	defer unlock()
	if err := keyring.SetNextKey(m.Settings.StateDir, key); err != nil {
		return err
	}
	return m.useNextKey(p)
}

// ReplaceKey changes the key of the target to the key of this machine. The backups there stay. After an interruption,
// call it again. It does nothing if the target has the key already.
func (t *Target) ReplaceKey(ctx context.Context, progress func(backup.Progress)) error {
	if _, err := t.Profile(ctx); err != nil { // this finds the state folder of a renamed target, before a new one is created
		return err
	}
	unlock, err := t.lockReplacement()
	if err != nil {
		return fmt.Errorf("%s: %w", t.Name, err)
	}
	defer unlock()
	if err := t.m.Ring.Reload(t.m.Settings.StateDir); err != nil { // another process may have changed the key
		return err
	}
	key, err := t.m.Ring.Key()
	if err != nil {
		return err
	}
	p, err := t.currentProfile(ctx)
	if err == nil {
		if err = p.Verify(key.Keys(p.Store)); errors.Is(err, seal.ErrKey) {
			p, err = t.switchKey(ctx, p, key, progress)
		}
	}
	if err == nil {
		err = t.follow(p)
	}
	if err == nil {
		err = t.eraseOld(ctx, p, progress)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", t.Name, err)
	}
	if err := t.replaceCard(ctx, key); err != nil {
		t.m.options.Log.Warn("the daily check stores the new card again", zap.String("target", t.Name), zap.Error(err))
	}
	return nil
}

// replaceCard replaces the card of the old key on a disk.
func (t *Target) replaceCard(ctx context.Context, key seal.Key) error {
	v, err := t.m.Vault()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	card, err := v.Card(ctx, key.Bytes())
	if err != nil {
		return err
	}
	return t.saveCard(ctx, card)
}

// lockReplacement makes sure that only one process replaces the key of the target.
func (t *Target) lockReplacement() (unlock func(), err error) {
	if err := durable.MkdirAll(t.stateDir(), 0o700); err != nil {
		return nil, err
	}
	unlock, err = flock.TryLock(filepath.Join(t.stateDir(), "replace.lock"))
	if errors.Is(err, flock.ErrLocked) {
		err = ErrReplacing
	}
	return unlock, err
}

// switchKey does steps 1 and 2. old describes the target before step 2, and p describes it afterwards.
func (t *Target) switchKey(ctx context.Context, old keyring.Profile, key seal.Key, progress func(backup.Progress)) (p keyring.Profile, err error) {
	if err := t.Replaceable(ctx); err != nil {
		return p, err
	}
	switch known := t.knownProfile(); {
	case known != nil && !known.SameTarget(old):
		return p, ErrOtherTarget
	case known != nil && known.Store != old.Store: // a thief with the old key may have written a coffer.json with an empty repository
		return p, ErrNewKey
	}
	from, err := t.openRepository(old)
	if errors.Is(err, seal.ErrKey) {
		return p, ErrNewKey
	}
	if err != nil {
		return p, err
	}
	if p, err = t.planNext(ctx, old, key); err != nil {
		return p, err
	}
	if err := t.roomForCopy(ctx, old, p); err != nil {
		return p, err
	}
	to, err := t.openRepository(p)
	if err != nil {
		return p, err
	}
	if err := t.bucket.CreateFolders(ctx, open.Folders(p.Folder())); err != nil {
		return p, err
	}
	copying, stop := context.WithCancel(ctx)
	defer stop()
	watch := func(now backup.Progress) {
		if !t.m.uses(key) {
			stop()
		}
		if progress != nil {
			progress(now)
		}
	}
	for range maxCopies { // the first copy may take days, and new backups are made meanwhile
		var n int
		if n, err = copyAll(copying, from, to, watch); n == 0 || err != nil {
			break
		}
	}
	if err == nil && !t.bucket.ListsLate() {
		err = t.readBack(copying, to, watch)
	}
	if copying.Err() != nil && ctx.Err() == nil {
		err = errCancelled
	}
	if errors.Is(err, upstream.ErrFull) {
		err = ErrNoRoom
	}
	if err == nil {
		err = t.decide(ctx, old, key)
	}
	if errors.Is(err, ErrNoRoom) || errors.Is(err, errBadCopy) || errors.Is(err, errCancelled) { // the copy must not fill the disk, because then backups fail
		return p, errors.Join(err, t.discard(ctx, p))
	}
	if err != nil {
		return p, err
	}
	return p, keyring.ReplaceProfile(ctx, t.bucket, old, p)
}

// decide records that the target may have the new key from now on. After this, nobody can cancel the replacement, and
// the S3 gateway cannot create a bucket with the old key.
func (t *Target) decide(ctx context.Context, old keyring.Profile, key seal.Key) error {
	unlock, err := t.m.lockKeys()
	if err != nil {
		return err
	}
	defer unlock()
	if !t.m.uses(key) {
		return errCancelled
	}
	if err := t.Replaceable(ctx); err != nil {
		return err
	}
	r, err := readReplacement(t.stateDir())
	if err != nil {
		return err
	}
	r.Copy = append(slices.DeleteFunc(r.Copy, func(p keyring.Profile) bool { return p.Store == old.Store }), old)
	return t.saveReplacement(r)
}

// HoldKey implements [objects.HoldKey] for the S3 gateway.
func (t *Target) HoldKey(keys *seal.Keys) (release func(), err error) {
	release, err = t.m.lockKeys()
	if err != nil {
		return nil, err
	}
	r, err := readReplacement(t.stateDir())
	if p := t.knownProfile(); err != nil || r.decided(keys.Store()) || p == nil || p.Store != keys.Store() {
		release()
		return nil, ErrReplacing
	}
	return release, nil
}

// uses reports whether key is the key of this machine. Another process may have changed it.
func (m *Machine) uses(key seal.Key) bool {
	p, err := keyring.ReadProfile(m.Settings.StateDir)
	return err == nil && p.Verify(key.Keys(p.Store)) == nil
}

// Replaceable returns [ErrHoldsBuckets] if the target contains data that would be lost with the old key.
func (t *Target) Replaceable(ctx context.Context) error {
	return t.bucket.List(ctx, gatewayObjects, "", func(upstream.Info) error { return ErrHoldsBuckets })
}

const (
	gatewayObjects = "s3/"
	leastRoom      = 32 << 20 // bytes that must be free in addition to the size of the copy
)

// planNext returns the profile of the new repository. After an interruption, it returns the same one again.
func (t *Target) planNext(ctx context.Context, old keyring.Profile, key seal.Key) (keyring.Profile, error) {
	r, err := readReplacement(t.stateDir())
	if err != nil {
		return keyring.Profile{}, err
	}
	if p := r.Next; p != nil && p.SameTarget(old) && p.Verify(key.Keys(p.Store)) == nil {
		return *p, nil
	}
	if r.abandoned(old) && !r.decided(old.Store) { // a drive may return the old description after the switch
		if err := t.erase(ctx, *r.Next); err != nil {
			return keyring.Profile{}, err
		}
	}
	p := old.Successor(key, time.Now(), t.m.Ring.Profile().Methods...)
	r.Next = &p
	return p, t.saveReplacement(r)
}

// roomForCopy returns an error if a disk is too small for both repositories.
func (t *Target) roomForCopy(ctx context.Context, old, next keyring.Profile) error {
	dir := t.Dir()
	if dir == "" {
		return nil
	}
	free, _, err := disk.Room(dir)
	if err != nil {
		return err
	}
	size, err := backup.Size(ctx, t.bucket, old.Folder())
	if err != nil {
		return err
	}
	copied, err := backup.Size(ctx, t.bucket, next.Folder())
	if need := size - copied + leastRoom; err == nil && free < need {
		err = fmt.Errorf("%w: it needs %s, and %s is free", ErrNoRoom, human.Size(need), human.Size(free))
	}
	return err
}

// copyAll copies the backups that were not copied before, and returns their number. It also copies deleted backups,
// because a thief may have deleted them.
func copyAll(ctx context.Context, from, to *backup.Repo, progress func(backup.Progress)) (int, error) {
	r, err := from.CopyInto(ctx, to, backup.CopyOptions{Forgotten: true, Whole: true, Progress: progress})
	return len(r.Snapshots), err
}

// readBack verifies a copy. It reads all packs, except those that an earlier call has read.
func (t *Target) readBack(ctx context.Context, repo *backup.Repo, progress func(backup.Progress)) error {
	sound, err := backup.OpenSoundPacks(filepath.Join(t.stateDir(), soundFile))
	if err != nil {
		return err
	}
	defer sound.Close()
	r, err := repo.Check(ctx, backup.CheckOptions{ReadData: true, Sound: sound, Progress: progress})
	switch {
	case err != nil:
		return err
	case len(r.Problems) > 0:
		return fmt.Errorf("%w: %s: %s", errBadCopy, r.Problems[0].Object, r.Problems[0].Err)
	case len(r.Rollbacks) > 0:
		return fmt.Errorf("%w: %s", errBadCopy, r.Rollbacks[0])
	}
	return nil
}

// discard erases an unfinished copy. The next run begins a new one.
func (t *Target) discard(ctx context.Context, next keyring.Profile) error {
	if err := t.erase(ctx, next); err != nil {
		return err
	}
	r, err := readReplacement(t.stateDir())
	if err != nil {
		return err
	}
	r.Next = nil
	return t.saveReplacement(r)
}

// erase erases a repository and its cache.
func (t *Target) erase(ctx context.Context, p keyring.Profile) error {
	err := errors.Join(backup.Erase(ctx, t.bucket, p.Folder()), os.RemoveAll(filepath.Join(t.stateDir(), soundFile)))
	if dir := t.cacheDir(p.Store); dir != "" {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return err
}

// eraseOld does step 3, if this machine has done the other steps. p describes the new repository.
func (t *Target) eraseOld(ctx context.Context, p keyring.Profile, progress func(backup.Progress)) error {
	r, err := readReplacement(t.stateDir())
	if err != nil {
		return err
	}
	if r.abandoned(p) { // another machine has already replaced the key; it also does step 3
		if err := t.erase(ctx, *r.Next); err != nil {
			return err
		}
		r.Copy = nil
	}
	if len(r.Copy) > 0 && t.bucket.ListsLate() && !t.dayLater() {
		return ErrLateLists
	}
	for _, old := range r.Copy {
		if err := t.copyRest(ctx, old, p, progress); err != nil {
			return err
		}
	}
	if len(r.Copy) > 0 {
		// Some storage lets two machines replace coffer.json at the same moment. Only the last one may erase.
		if now, err := t.currentProfile(ctx); err != nil || now.Store != p.Store {
			return cmp.Or(err, ErrNewKey)
		}
		r.Copy, r.Erase = nil, append(r.Erase, r.Copy...)
		if err := t.saveReplacement(r); err != nil {
			return err
		}
	}
	more := len(r.Erase) > 0 // whether to erase again tomorrow
	for _, old := range slices.Concat(r.Erase, r.Erased) {
		left, err := t.leftOf(ctx, old, p)
		if err == nil {
			more = more || left
			err = t.erase(ctx, old)
		}
		if err != nil {
			return fmt.Errorf("it has the new key, but the old backups are still there: %w", err)
		}
	}
	erased := replacement{Erased: append(r.Erased, r.Erase...)}
	if len(erased.Erased) == 0 || !more && t.dayLater() {
		return durable.Remove(filepath.Join(t.stateDir(), replacementFile))
	}
	return t.saveReplacement(erased)
}

// leftOf reports whether the old repository contains anything. The error says why it must not be erased. p describes
// the new repository.
func (t *Target) leftOf(ctx context.Context, old, p keyring.Profile) (bool, error) {
	if !p.Replaces(old) {
		return false, errors.New("the repository in use must not be erased") // only a bug in this file can cause this
	}
	size, err := backup.Size(ctx, t.bucket, old.Folder())
	if size == 0 || err != nil {
		return false, err
	}
	repo, err := t.openRepository(p)
	if err == nil {
		_, err = repo.Snapshots(ctx) // if the disk was restored from an older copy, only the old repository has the backups
	}
	return true, err
}

// dayLater reports whether a day has passed since the last step of the replacement.
func (t *Target) dayLater() bool {
	info, err := os.Stat(filepath.Join(t.stateDir(), replacementFile))
	if err != nil {
		return false
	}
	age := time.Since(info.ModTime())
	return age >= lateTime || age <= -time.Hour // a time in the future comes from a wrong clock
}

// copyRest copies the backups that were saved between the first copy and the switch.
func (t *Target) copyRest(ctx context.Context, old, p keyring.Profile, progress func(backup.Progress)) error {
	from, err := t.openRepository(old)
	if err != nil {
		return err
	}
	to, err := t.openRepository(p)
	if err != nil {
		return err
	}
	n, err := copyAll(ctx, from, to, progress)
	if err == nil && n > 0 && t.bucket.ListsLate() { // the next run can list and read the new copies
		err = ErrLateLists
	}
	if err != nil {
		return err
	}
	return t.readBack(ctx, to, progress)
}

// currentProfile reads the description of the target. If this machine knows a newer description, currentProfile writes
// it to the target again. Otherwise, a thief with the old key could lock out everyone who has the new key.
func (t *Target) currentProfile(ctx context.Context) (keyring.Profile, error) {
	p, err := keyring.LoadProfile(ctx, t.bucket)
	err = t.explainMissing(err)
	known := t.knownProfile()
	if err != nil || known == nil || !known.Replaces(p) {
		return p, err
	}
	if err := keyring.ReplaceProfile(ctx, t.bucket, p, *known); err != nil {
		t.m.options.Log.Warn("the target still describes its old key", zap.String("target", t.Name), zap.Error(err))
	}
	return *known, nil
}

// lost reports whether err means that the description of a target was deleted or damaged.
func lost(err error) bool {
	return errors.Is(err, keyring.ErrNoStore) || errors.Is(err, keyring.ErrProfile) || errors.Is(err, upstream.ErrDamaged)
}

// CheckProfile restores the description of the target from the copy on this machine, if it was lost. A new machine
// needs this description to recover. If someone has changed it, CheckProfile restores it only if repair is set, and
// otherwise returns an error. It restores nothing if the backups that the copy describes are gone, because then another
// machine has replaced the key.
func (t *Target) CheckProfile(ctx context.Context, repair bool) error {
	known := t.knownProfile()
	if known == nil {
		return nil
	}
	keys, err := t.Keys()
	if err != nil {
		return err
	}
	now, err := t.currentProfile(ctx)
	restore := lost(err)
	if err == nil {
		err = now.Verify(keys)
		if errors.Is(err, seal.ErrKey) {
			err = t.follow(now)
		}
		restore = repair && (errors.Is(err, keyring.ErrProfile) || errors.Is(err, ErrNewKey))
	}
	if !restore {
		return err
	}
	repo, e := t.openRepository(*known)
	if e != nil {
		return e
	}
	if all, e := repo.Snapshots(ctx); len(all) == 0 {
		return errors.Join(err, e)
	}
	return keyring.RestoreProfile(ctx, t.bucket, *known)
}

// follow saves p on this machine. p is the description that is now at the target. If another machine has replaced the
// key there, follow returns [ErrNewKey] until this machine has the new key.
func (t *Target) follow(p keyring.Profile) error {
	known := t.knownProfile()
	if known == nil || known.Store == p.Store {
		return t.SaveProfile(p)
	}
	if !p.SameTarget(*known) {
		return ErrOtherTarget
	}
	_, err := t.m.ownKeys(p)
	if errors.Is(err, seal.ErrKey) || errors.Is(err, keyring.ErrProfile) { // do not accept the old key, which a thief may have
		return ErrNewKey
	}
	if err != nil {
		return err
	}
	if err := t.SaveProfile(p); err != nil {
		return err
	}
	t.forget()
	if t.Name != t.m.targets[0].Name {
		return nil
	}
	// The description of the first target also describes the machine.
	return errors.Join(keyring.SaveProfile(t.m.Settings.StateDir, p), t.m.Ring.Reload(t.m.Settings.StateDir))
}

// moved reports whether the key of the target was replaced during a backup. Then the backup may be lost with the old
// repository. before is the ID that the repository had when the backup began. If the description of the target was
// lost, moved restores it.
func (t *Target) moved(ctx context.Context, before seal.StoreID) (bool, error) {
	p, err := t.currentProfile(ctx)
	if lost(err) { // this does not come from a replacement
		if err := t.CheckProfile(ctx, false); err != nil {
			t.m.options.Log.Warn("a new machine cannot open the target, because coffer.json is lost", zap.String("target", t.Name), zap.Error(err))
		}
		return false, nil
	}
	if err == nil && p.Store == before {
		return false, nil
	}
	if err == nil {
		err = t.follow(p)
	}
	if err != nil {
		return false, fmt.Errorf("%s: %w", t.Name, err)
	}
	return true, nil
}

// Replacing lists the targets where an old key still opens something. It is empty unless the key is being replaced.
func (m *Machine) Replacing() (names []string) {
	if old, err := keyring.OldKeys(m.Settings.StateDir); len(old) == 0 || err != nil {
		return nil
	}
	for _, t := range m.targets {
		if !t.hasKey() {
			names = append(names, t.Name)
		}
	}
	return names
}

// NeedsKey reports whether [Target.ReplaceKey] or [Machine.ForgetOldKeys] has something to do.
func (t *Target) NeedsKey() bool {
	old, err := keyring.OldKeys(t.m.Settings.StateDir)
	r, damaged := readReplacement(t.stateDir())
	return err == nil && len(old) > 0 && (!t.hasKey() || len(t.m.Replacing()) == 0) ||
		damaged != nil || r.Next != nil || r.hasOld() || len(r.Erased) > 0 && t.dayLater()
}

// hasKey reports whether the target has only the new key, so no old key opens anything there. It does not use the key
// in memory, because another process may have replaced the key.
func (t *Target) hasKey() bool {
	old, err := keyring.OldKeys(t.m.Settings.StateDir)
	p := t.knownProfile()
	r, damaged := readReplacement(t.stateDir())
	return err == nil && damaged == nil && p != nil && !opensOne(old, *p) && !r.hasOld()
}

// ForgetOldKeys deletes the old keys from this machine and from the vault, if all targets have the new one. It reports
// whether it did so. removed are targets that the settings no longer contain, and that still have an old key. If there
// are any, the vault keeps the old keys.
func (m *Machine) ForgetOldKeys(ctx context.Context) (done bool, removed []string, err error) {
	old, err := keyring.OldKeys(m.Settings.StateDir)
	if len(old) == 0 || err != nil || len(m.Replacing()) > 0 {
		return false, nil, err
	}
	known, err := os.ReadDir(filepath.Join(m.Settings.StateDir, targetsFolder))
	if err != nil {
		return false, nil, err
	}
	for _, t := range known {
		p, err := keyring.ReadProfile(filepath.Join(m.Settings.StateDir, targetsFolder, t.Name()))
		used := slices.ContainsFunc(m.targets, func(t *Target) bool { return t.knownProfile().SameTarget(p) }) // perhaps with another name
		if err == nil && !used && opensOne(old, p) {
			removed = append(removed, t.Name())
		}
	}
	v, err := m.Vault()
	for _, key := range old {
		if err == nil && len(removed) == 0 {
			err = deleteFromVault(ctx, v, key)
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, nil, fmt.Errorf("deleting the old key from the vault: %w", err)
	}
	unlock, err := m.lockKeys()
	if err != nil {
		return false, nil, err
	}
	defer unlock()
	if len(m.Replacing()) > 0 { // another process has just begun to use another key
		return false, nil, nil
	}
	return true, removed, keyring.ForgetOldKeys(m.Settings.StateDir)
}

// opensOne reports whether one of the keys opens the target that p describes.
func opensOne(keys []seal.Key, p keyring.Profile) bool {
	return slices.ContainsFunc(keys, func(key seal.Key) bool { return p.Verify(key.Keys(p.Store)) == nil })
}

func deleteFromVault(ctx context.Context, v *client.Client, key seal.Key) error {
	r, err := v.Check(ctx, key.Bytes())
	if err == nil && len(r.Servers) > 0 {
		err = v.Delete(ctx, key.Bytes())
	}
	if errors.Is(err, client.ErrNone) {
		return nil
	}
	return err
}
