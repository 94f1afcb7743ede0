package appbackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/internal/jsonkeep"
	"coffer/seal"
)

const manifestVersion = 1

// manifest is the JSON document stored in the user's account. It normally has one entry. Restoring while signed in to a
// different account adds another, so that the card in that account's existing entry is not lost.
type manifest struct {
	Version int             `json:"coffer"`
	Entries []manifestEntry `json:"backups"`

	unknown jsonkeep.Unknown
}

// manifestEntry describes one repository.
type manifestEntry struct {
	Repository seal.ID      `json:"repository"`
	Token      fencingToken `json:"claim"`           // of the owner
	Newest     position     `json:"newest,omitzero"` // the newest complete backup
	Card       string       `json:"card,omitempty"`  // its code is masked with the object cardHalfName

	unknown jsonkeep.Unknown
}

// MarshalJSON encodes e, preserving any fields added by later versions. It first converts e to a type without
// methods, to avoid infinite recursion.
func (e manifestEntry) MarshalJSON() ([]byte, error) {
	type known manifestEntry
	return jsonkeep.Marshal(known(e), e.unknown)
}

func (e *manifestEntry) UnmarshalJSON(raw []byte) error {
	type known manifestEntry
	return jsonkeep.Unmarshal(raw, (*known)(e), &e.unknown)
}

// entryOf returns the entry of a repository, or the zero value.
func (m manifest) entryOf(repository seal.ID) manifestEntry {
	for _, e := range m.Entries {
		if e.Repository == repository {
			return e
		}
	}
	return manifestEntry{}
}

func (m manifest) has(repository seal.ID) bool { return m.entryOf(repository).Token != "" }

func (m manifest) without(repository seal.ID) manifest {
	m.Entries = slices.DeleteFunc(slices.Clone(m.Entries), func(e manifestEntry) bool { return e.Repository == repository })
	return m
}

// accountError assigns a [Code] to an error returned by the Account.
func accountError(method string, err error) error {
	code := ErrOffline
	if errors.Is(err, ErrDenied) {
		code = ErrDenied
	}
	return fmt.Errorf("%w: Account.%s: %v", code, method, err)
}

// loadManifest reads the manifest from the user's account. It returns an empty
// manifest if there is no account or nothing is stored.
func (c *call) loadManifest(ctx context.Context) (manifest, error) {
	if c.config.Account == nil {
		return manifest{}, nil
	}
	text, err := c.config.Account.Load(ctx)
	if err != nil {
		return manifest{}, accountError("Load", err)
	}
	if text == "" {
		return manifest{}, nil
	}

	if jsonkeep.Version([]byte(text), "coffer") > manifestVersion {
		return manifest{}, fmt.Errorf("%w: a newer version of the app wrote the manifest in the account", ErrOutdated)
	}

	var m manifest
	err = jsonkeep.Unmarshal([]byte(text), &m, &m.unknown)
	invalid := func(e manifestEntry) bool { return !e.Token.valid() }
	if err != nil || m.Version != manifestVersion || slices.ContainsFunc(m.Entries, invalid) {
		return manifest{}, fmt.Errorf("%w: Account.Load returned an invalid manifest", ErrInput)
	}
	return m, nil
}

// saveManifest stores m in the account, if there is one. An empty manifest is stored as "".
func (c *call) saveManifest(ctx context.Context, m manifest) error {
	if c.config.Account == nil {
		return nil
	}

	var text []byte
	if len(m.Entries) > 0 || m.unknown != (jsonkeep.Unknown{}) {
		m.Version = manifestVersion
		encoded, err := jsonkeep.Marshal(m, m.unknown)
		if err != nil {
			return fmt.Errorf("encoding the manifest: %w", err)
		}
		text = encoded
	}
	if err := c.config.Account.Save(ctx, string(text)); err != nil {
		return accountError("Save", err)
	}
	return nil
}

// loadManifestAsOwner is like loadManifest, but returns [ErrNotOwner] if the manifest
// shows that this phone no longer owns the backup.
func (c *call) loadManifestAsOwner(ctx context.Context) (manifest, error) {
	m, err := c.loadManifest(ctx)
	switch {
	case err != nil:
		return manifest{}, err
	case len(m.Entries) > 0 && !m.has(c.Profile.Repository):
		return manifest{}, fmt.Errorf("%w: the account belongs to another backup", ErrNotOwner)
	}
	return m, c.checkManifestOwner(m.entryOf(c.Profile.Repository))
}

// checkManifestOwner returns [ErrNotOwner] if this phone must stop writing to the backup. It compares the local state
// with e, the backup's entry in the manifest.
//
// The phone must stop if another phone has taken over the backup. It must also stop if its local state is older than
// its own latest snapshot. That happens when iOS rolls a phone back but keeps the device key in the Keychain.
func (c *call) checkManifestOwner(e manifestEntry) error {
	switch {
	case e.Token > c.Token:
		return errRestoredElsewhere
	case e.Newest.Token == c.Token && e.Newest.Order.After(c.ManifestOrder):
		return fmt.Errorf("%w: StateDir is a copy, and is older than the newest backup", ErrNotOwner)
	}
	return nil
}

// updateManifest updates this backup's entry in the manifest. Pass the position of the snapshot just made, or
// noNewSnapshot if there is none. It returns [ErrNotOwner] if this phone no longer owns the backup.
func (c *call) updateManifest(ctx context.Context, newest position) error {
	m, err := c.loadManifestAsOwner(ctx)
	if err != nil {
		return err
	}

	// Save the state first. Otherwise a crash could leave the manifest ahead of the state, which
	// [call.checkManifestOwner] would then mistake for a stale copy.
	if newest.Order.After(c.ManifestOrder) {
		c.ManifestOrder = newest.Order
		if err := c.save(); err != nil {
			return err
		}
	}
	return c.saveManifestEntry(ctx, m, newest)
}

// removeCardFromManifest deletes this backup's password recovery credential from the user's account.
// [call.saveManifestEntry] cannot do this, because it treats an empty value as "no change".
func (c *call) removeCardFromManifest(ctx context.Context) error {
	m, err := c.loadManifestAsOwner(ctx)
	if err != nil || m.entryOf(c.Profile.Repository).Card == "" {
		return err
	}

	updated := m.entryOf(c.Profile.Repository)
	updated.Card = ""
	m = m.without(c.Profile.Repository)
	m.Entries = append(m.Entries, updated)
	return c.saveManifest(ctx, m)
}

// saveManifestEntry updates this backup's entry in m, and saves m if it changed. The entry holds the
// owning phone, the password recovery credential and the newest snapshot. For the last two, a zero value means "no
// change".
func (c *call) saveManifestEntry(ctx context.Context, m manifest, newest position) error {
	old := m.entryOf(c.Profile.Repository)
	updated := manifestEntry{
		Repository: c.Profile.Repository,
		Token:      c.Token,
		Newest:     cmp.Or(newest, old.Newest),
		Card:       cmp.Or(c.Card, old.Card),
		unknown:    old.unknown,
	}
	if updated == old {
		return nil
	}

	m = m.without(c.Profile.Repository)
	m.Entries = append(m.Entries, updated)
	return c.saveManifest(ctx, m)
}
