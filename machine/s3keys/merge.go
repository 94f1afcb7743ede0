package s3keys

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"coffer/internal/config"
	"coffer/machine"
)

// Merge combines the keys of m with those on the target, and updates the settings to match. It returns the list that the target
// should have, and the new state, both of which are valid even after an error.
func Merge(m *machine.Machine, stored *Stored) (next List, state State, err error) {
	state, err = update(m.File, m.Settings.StateDir, func(e *editor) error {
		revoked := e.revokedBy(stored.Keys)
		e.Keys = e.Keys.Merged(stored.Keys)
		e.settleInherited(stored)
		e.settleNames()
		next = e.storable()
		return e.updateSettings(m, revoked)
	})
	if next == nil {
		// The state could not even be locked.
		state.Keys = state.Keys.Merged(stored.Keys.withoutSecrets())
		next = stored.Keys
	}
	return next, state, err
}

// revokedBy returns the IDs of the keys in the settings that stored revokes, and that have been valid here so far.
func (e *editor) revokedBy(stored List) (ids []string) {
	merged := e.Keys.Merged(stored)
	for id, k := range e.Configured {
		if merged[k.Digest].IsRevoked() && !e.Keys[k.Digest].IsRevoked() {
			ids = append(ids, id)
		}
	}
	return ids
}

// settleInherited revokes the keys from a backup that the target's list lacks, since they must have been removed before its first
// version was written. Without such a list, they are accepted.
func (e *editor) settleInherited(stored *Stored) {
	for digest, r := range e.Keys {
		if r.Changed != inherited {
			continue
		}
		r.Changed = created
		e.Keys[digest] = r
		if _, listed := stored.Keys[digest]; stored.isComplete && !listed {
			e.Keys.revoke(digest)
		}
	}
}

// settleNames leaves at most one valid key for each ID. The one in the settings wins, because the user has put it there.
func (e *editor) settleNames() {
	winners := make(map[string]Digest)
	valid := e.Keys.valid()
	for _, digest := range valid {
		id := e.Keys[digest].ID
		if winners[id] == "" || e.Configured[id].Digest == digest {
			winners[id] = digest
		}
	}
	for _, digest := range valid {
		if winners[e.Keys[digest].ID] != digest {
			e.Keys.revoke(digest)
		}
	}
}

// storable returns the keys with the secrets of the valid ones, as far as they are known.
func (e *editor) storable() List {
	list := make(List, len(e.Keys))
	for digest, r := range e.Keys {
		if secret, ok := e.secrets[digest]; ok {
			r.Secret = []byte(secret)
		}
		if r.IsRevoked() {
			r.Secret = nil
		}
		list[digest] = r
	}
	return list
}

// outdated returns the valid keys that the settings lack or describe differently.
func (e *editor) outdated() []Digest {
	return slices.DeleteFunc(e.Keys.valid(), func(digest Digest) bool {
		r := e.Keys[digest]
		if k := e.Configured[r.ID]; k.Digest == digest {
			return k.equal(r.Permissions)
		}
		return r.Secret == nil
	})
}

// updateSettings removes the revoked keys from the settings, and adds or corrects the valid ones. It leaves the settings of a
// gateway that is off alone, because a key would turn it on.
func (e *editor) updateSettings(m *machine.Machine, revoked []string) error {
	outdated := e.outdated()
	if e.settings == nil || e.settings.S3.Listen == "" || len(revoked)+len(outdated) == 0 {
		return nil
	}
	defer e.observe()

	if err := e.removeKeys(m, revoked); err != nil {
		return fmt.Errorf("removing revoked access keys from the settings: %w", err)
	}
	for _, digest := range outdated {
		if err := e.saveKey(digest); err != nil {
			return fmt.Errorf("saving the access key %s: %w", e.Keys[digest].ID, err)
		}
	}
	return nil
}

// removeKeys removes keys from the settings, and deletes their secrets. The gateway stays on even if no key is left.
func (e *editor) removeKeys(m *machine.Machine, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	defer e.observe()
	before := cmp.Or(e.settings, m.Settings).S3

	err := config.Edit(e.file, func(s *config.Settings) {
		if e.withdrawn == "" && len(s.S3.Keys) <= len(ids) {
			s.S3.Listen = before.Listen
		}
		s.S3.Keys = slices.DeleteFunc(s.S3.Keys, func(k config.S3Key) bool { return slices.Contains(ids, k.AccessKey) })
	})
	if err != nil {
		return err
	}

	inUse := make(map[string]bool) // several keys may share a file
	for _, k := range before.Keys {
		inUse[k.SecretFile] = inUse[k.SecretFile] || !slices.Contains(ids, k.AccessKey)
	}
	for file, used := range inUse {
		if !used {
			err = errors.Join(err, m.RemoveSecret(file))
		}
	}
	return err
}

// saveKey writes a key to the settings, in place of any other with its ID.
func (e *editor) saveKey(digest Digest) error {
	r := e.Keys[digest]
	key := config.S3Key{AccessKey: r.ID, SecretFile: SecretFile(r.ID), Buckets: r.Buckets, Rights: r.Rights}

	// Check the key before its ID becomes part of a file name.
	next := *e.settings
	next.S3.Keys = []config.S3Key{key}
	complete, err := next.Completed(filepath.Dir(e.file))
	if err != nil {
		return err
	}
	if err := complete.S3.Check(); err != nil {
		return err
	}

	hasSecret := e.Configured[r.ID].Digest == digest
	if !hasSecret {
		if err := machine.SaveSecret(e.file, key.SecretFile, string(r.Secret)); err != nil {
			return err
		}
	}
	return config.Edit(e.file, func(s *config.Settings) {
		i := slices.IndexFunc(s.S3.Keys, func(k config.S3Key) bool { return k.AccessKey == r.ID })
		if i < 0 {
			s.S3.Keys = append(s.S3.Keys, key)
			return
		}
		if hasSecret {
			key.SecretFile = s.S3.Keys[i].SecretFile
		}
		s.S3.Keys[i] = key
	})
}
