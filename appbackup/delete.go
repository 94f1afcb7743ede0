package appbackup

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"coffer/backup/snapshot"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
)

// Info describes a stored backup. None of it is authenticated, so the drive could have forged it.
type Info struct {
	ID          string    // for Delete
	HasPassword bool      // whether a password opens it
	Passkeys    []string  // IDs of the credentials that open it
	Size        int64     // bytes in the drive, with all older versions
	Time        time.Time // when the last snapshot or checkpoint was uploaded; may be zero

	// InOtherDrive means that the account has a record of a backup but this drive contains none, probably because the
	// user signed in to the wrong drive. In that case Size is 0 and the other fields come from the account.
	InOtherDrive bool
}

// Find looks for a stored backup. It works in any state and needs no key. It returns [ErrNoBackup] if neither the
// drive nor the account has a record of one.
func (b *Backup) Find(ctx context.Context) (info Info, err error) {
	err = b.do(ctx, anyState, func(c *call, ctx context.Context) (err error) {
		info, err = c.findInDrive(ctx)
		if errors.Is(err, keyring.ErrNotSetUp) {
			info, err = c.findInAccount(ctx)
		}
		return err
	})
	return info, err
}

// findInDrive describes the newest backup in the drive, using only metadata that is readable without a key.
func (c *call) findInDrive(ctx context.Context) (Info, error) {
	profile, err := c.newestProfile(ctx)
	if err != nil {
		return Info{}, err
	}
	objects, err := c.objectsOf(ctx, profile.Repository)
	if err != nil {
		return Info{}, err
	}

	info := Info{ID: profile.Repository.String(), HasPassword: profile.Has(keyring.MethodPassword)}
	info.Passkeys = passkeyIDs(profile)
	for _, o := range objects {
		info.Size += o.Size
		if snapshot.IsObject(o.Name) && o.ModTime.After(info.Time) {
			info.Time = o.ModTime
		}
	}
	return info, nil
}

// findInAccount describes the last backup recorded in the user's account on the app's server. It is used when the cloud
// drive has no backup, so that the app can tell the user that one exists elsewhere.
func (c *call) findInAccount(ctx context.Context) (Info, error) {
	m, err := c.loadManifest(ctx)
	if err != nil {
		return Info{}, err
	}
	if len(m.Entries) == 0 {
		return Info{}, fmt.Errorf("%w: the drive has no backup", ErrNoBackup)
	}

	last := m.Entries[len(m.Entries)-1]
	return Info{ID: last.Repository.String(), HasPassword: last.Card != "", Time: last.Newest.Time, InOtherDrive: true}, nil
}

// objectsOf lists a repository. The names are relative to its folder.
func (c *call) objectsOf(ctx context.Context, repository seal.ID) (all []upstream.Info, err error) {
	err = keyring.Repository(c.backend, repository).List(ctx, "", "", func(info upstream.Info) error {
		all = append(all, info)
		return nil
	})
	return all, err
}

// Delete deletes the backup with the ID returned by [Backup.Find] and changes the state to [Off]. It works in any
// state and needs no key, so that a user who has lost the key can start over. If the state is [On], it first deletes
// the password from the vault. If Find reported InOtherDrive, the data remains in the other drive but can no longer be
// unlocked with a password.
//
// Delete fails without deleting anything in these cases:
//   - [ErrInput]: the ID did not come from Find, or the backup was made by a computer.
//   - [ErrNotOwner]: the state is On, but another phone owns the backup.
//   - [ErrState]: files are pending, so the drive has their only copy. To delete them anyway, call TurnOff first.
//
// After any other error, retry with the same ID. If the drive's listings lag, objects that another phone uploaded in
// the last hour may survive, in which case Find reports them later.
func (b *Backup) Delete(ctx context.Context, id string) error {
	return b.do(ctx, anyState, func(c *call, ctx context.Context) error {
		repository, err := seal.ParseID(id)
		if err != nil {
			return errUnknownID
		}
		objects, err := c.objectsOf(ctx, repository)
		if err != nil {
			return err
		}
		m, err := c.loadManifest(ctx)
		if err != nil {
			return err
		}
		if err := c.checkDeletable(ctx, repository, len(objects) > 0, m); err != nil {
			return err
		}

		if c.filesPending() {
			return fmt.Errorf("%w: some files exist only in the backup; call RestoreFiles first", ErrState)
		}
		if err := c.deletePassword(ctx); err != nil {
			return err
		}
		if err := c.deleteObjects(ctx, repository, objects); err != nil {
			return err
		}
		if m.has(repository) {
			if err := c.saveManifest(ctx, m.without(repository)); err != nil {
				return err
			}
		}

		// Keep a key that no backup uses yet, because the user may have written down the result of NewKey before
		// learning of the old backup.
		hasUnusedKey := c.State == Off && c.Key != nil && c.Profile.Created.IsZero()
		if hasUnusedKey {
			return nil
		}
		return c.erase()
	})
}

var errUnknownID = fmt.Errorf("%w: this ID did not come from Find", ErrInput)

// checkDeletable returns an error unless this phone may delete the repository. It rejects one that is unknown,
// belongs to a computer or is not the newest in the drive. In state [On], the phone must also still be the owner.
// inDrive says whether the drive holds any of the repository's objects.
func (c *call) checkDeletable(ctx context.Context, repository seal.ID, inDrive bool, m manifest) error {
	newest, err := c.newestProfile(ctx)
	driveIsEmpty := errors.Is(err, keyring.ErrNotSetUp)
	if err != nil && !driveIsEmpty {
		return err
	}

	// An interrupted Delete may have left only the manifest, only the key, or nothing.
	own := c.Profile.Repository == repository
	nothingLeft := driveIsEmpty && len(m.Entries) == 0 && c.State == Off
	if !inDrive && !m.has(repository) && !own && !nothingLeft {
		return errUnknownID
	}

	ofOtherMachine := newest.Host != profileHost && newest.Host != ""
	if inDrive && newest.Repository == repository && ofOtherMachine {
		return fmt.Errorf("%w: these are the backups of the computer %q", ErrInput, newest.Host)
	}

	if c.State == On {
		if err := c.checkNotTakenOver(ctx, repository, m); err != nil {
			return err
		}
	}
	if inDrive && newest.Repository != repository {
		return errUnknownID
	}
	return nil
}

// checkNotTakenOver returns [ErrNotOwner] if another phone owns the repository, according to the drive or the manifest
// m. It is not an error if this phone's fencing token is missing, because an interrupted Delete may have removed it.
func (c *call) checkNotTakenOver(ctx context.Context, repository seal.ID, m manifest) error {
	if repository != c.Profile.Repository {
		return fmt.Errorf("%w: this backup belongs to another phone", ErrNotOwner)
	}
	if err := c.checkManifestOwner(m.entryOf(repository)); err != nil {
		return err
	}
	if err := c.openRepo(); err != nil {
		return err
	}

	if err := c.checkOwner(ctx); !errors.Is(err, ErrNoBackup) {
		return err
	}
	return nil
}

// deletePassword deletes the user's vault account, which disables the password. It does nothing unless the backup is on
// and has a password.
func (c *call) deletePassword(ctx context.Context) error {
	if c.State != On || !c.hasPassword() {
		return nil
	}

	vault, err := c.joinVault(ctx)
	if err != nil {
		return err
	}

	// If the caller is interrupted, the backups go on, and must not pass for ones that this password opens.
	c.LastVaultCheck = time.Time{}
	c.Password.Working = 0
	if err := c.save(); err != nil {
		return err
	}
	if err := vault.Delete(ctx); err != nil {
		return fmt.Errorf("deleting the password: %w", err)
	}
	return nil
}

// deleteObjects deletes a repository's objects in an order that is safe to interrupt. Fencing tokens go first, oldest
// to newest, which stops all phones from writing. Snapshots go next, then the index, and then the data, so that
// whatever continues in the remains never relies on a deleted pack. The files that describe the repository go last, so
// that Find can still report what is left.
func (c *call) deleteObjects(ctx context.Context, repository seal.ID, objects []upstream.Info) error {
	var tokens, snapshots, index, data, profiles []string
	for _, o := range objects {
		switch {
		case strings.HasPrefix(o.Name, tokensFolder):
			tokens = append(tokens, o.Name)
		case snapshot.IsObject(o.Name):
			snapshots = append(snapshots, o.Name)
		case strings.HasPrefix(o.Name, indexFolder):
			index = append(index, o.Name)
		case path.Ext(o.Name) == path.Ext(keyring.ProfileName):
			profiles = append(profiles, o.Name)
		default:
			data = append(data, o.Name)
		}
	}

	// The objects of one batch are deleted in parallel.
	batches := slices.Collect(slices.Chunk(tokens, 1))
	for _, batch := range append(batches, snapshots, index, data, profiles) {
		if err := upstream.DeleteAll(ctx, keyring.Repository(c.backend, repository), batch); err != nil {
			return err
		}
	}
	return nil
}
