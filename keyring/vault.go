package keyring

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"coffer/internal/jsonkeep"
	"coffer/seal"
	"coffer/upstream"
	"coffer/vault/client"
)

// vaultFile is the vault client's file in the state folder.
const vaultFile = "vault"

// cardName is the object at a target that contains the card of the vault: the address of a server and a code.
const cardName = "card.txt"

// Vault returns the vault client for the state folder dir. keys are the backup keys, newest first.
func Vault(dir string, keys ...seal.Key) *client.Client {
	c := &client.Client{Path: filepath.Join(dir, vaultFile)}
	for _, key := range keys {
		c.Keys = append(c.Keys, key.Bytes())
	}
	return c
}

// SaveCard stores the card (the vault's address and a secret code) next to the backups in b, so that the disk and the
// password are enough for a recovery. b must be on the user's own disk, because anyone with the card can use up the
// limited password attempts. The file tells its reader to run the given command.
func SaveCard(ctx context.Context, b upstream.Backend, card client.Card, command string) error {
	if there, _ := loadCard(ctx, b); there != nil && *there == card {
		return nil
	}

	text := fmt.Sprintf("This card and your password open these backups: %s\n\n%s\n", command, card)
	return put(ctx, b, cardName, []byte(text), upstream.PutOptions{})
}

// HasCard reports whether [SaveCard] has stored a card in a repository.
func HasCard(ctx context.Context, b upstream.Backend) (bool, error) {
	text, err := load(ctx, b, cardName, maxObject)
	return text != nil, err
}

// DeleteCard deletes the vault address and secret code that [SaveCard] stored in a repository, if any.
func DeleteCard(ctx context.Context, b upstream.Backend) error { return b.Delete(ctx, cardName) }

// loadCard reads the vault address and secret code that [SaveCard] stored in a repository. It returns nil if there are
// none.
func loadCard(ctx context.Context, b upstream.Backend) (*client.Card, error) {
	text, err := load(ctx, b, cardName, maxObject)
	if text == nil {
		return nil, err
	}

	card, err := client.ParseCard(string(text))
	if err != nil {
		return nil, err
	}
	return &card, nil
}

// MetadataTarget is a target as the vault's metadata describes it. A new machine needs nothing else to reach the
// backups.
type MetadataTarget struct {
	Name      string `json:"name"`
	Disk      string `json:"disk,omitempty"` // UUID of the file system
	Path      string `json:"path,omitempty"`
	URL       string `json:"url,omitempty"`
	Region    string `json:"region,omitempty"`
	AccessKey string `json:"access_key,omitempty"` // never that of a versioned bucket
	SecretKey string `json:"secret_key,omitempty"`
	AskForKey bool   `json:"ask_for_key,omitempty"` // the bucket needs an access key, which was left out

	unknown jsonkeep.Unknown
}

func (t MetadataTarget) MarshalJSON() ([]byte, error) {
	type known MetadataTarget
	return jsonkeep.Marshal(known(t), t.unknown)
}

func (t *MetadataTarget) UnmarshalJSON(raw []byte) error {
	type known MetadataTarget
	return jsonkeep.Unmarshal(raw, (*known)(t), &t.unknown)
}

func (t MetadataTarget) sameLocation(o MetadataTarget) bool {
	return t.Disk == o.Disk && t.Path == o.Path && t.URL == o.URL
}

// Metadata is what the vault returns together with the key.
type Metadata struct {
	Targets []MetadataTarget `json:"targets"`
	Older   [][]byte         `json:"older,omitempty"` // older keys, the newest first, for disks that have no newer backups

	unknown jsonkeep.Unknown
}

func (m Metadata) MarshalJSON() ([]byte, error) {
	type known Metadata
	return jsonkeep.Marshal(known(m), m.unknown)
}

func (m *Metadata) UnmarshalJSON(raw []byte) error {
	type known Metadata
	return jsonkeep.Unmarshal(raw, (*known)(m), &m.unknown)
}

// maxOlder limits the keys in the metadata, which has about 2,000 bytes.
const maxOlder = 8

// UpdateMetadata updates the list of backup targets and older keys that the vault stores for recovery. It adds missing
// entries and removes the targets that this machine no longer uses. Other machines' targets are kept.
//
// The first slice lists all of this machine's targets, past and present. The second lists the current ones. An existing
// entry is overwritten only if the callback approves, because another machine may have stored better credentials.
func UpdateMetadata(
	ctx context.Context, v *client.Client, own, targets []MetadataTarget, replace func(old MetadataTarget) bool,
) error {
	return v.UpdateMetadata(ctx, func(old []byte) ([]byte, error) {
		metadata, err := ParseMetadata(old)
		if err != nil {
			return nil, err
		}

		metadata.Targets = slices.DeleteFunc(metadata.Targets, func(t MetadataTarget) bool {
			return slices.ContainsFunc(own, t.sameLocation) && !slices.ContainsFunc(targets, t.sameLocation)
		})
		for _, t := range targets {
			i := slices.IndexFunc(metadata.Targets, t.sameLocation)
			if i < 0 {
				metadata.Targets = append(metadata.Targets, t)
				continue
			}

			t.unknown = metadata.Targets[i].unknown
			if metadata.Targets[i] != t && replace(metadata.Targets[i]) {
				metadata.Targets[i] = t
			}
		}

		// Append the older keys that the metadata lacks. v.Keys[0] is the newest key, so Older[0] is v.Keys[1].
		for i := len(metadata.Older) + 1; i < len(v.Keys) && i <= maxOlder; i++ {
			metadata.Older = append(metadata.Older, v.Keys[i][:])
		}
		return json.Marshal(metadata)
	})
}

// ParseMetadata reads the metadata that a recovery returns.
func ParseMetadata(content []byte) (metadata Metadata, err error) {
	if len(content) > 0 && json.Unmarshal(content, &metadata) != nil {
		return Metadata{}, errors.New("the vault's metadata is not readable by this version of coffer")
	}
	return metadata, nil
}

// RecoveredKeys returns the key that a vault has returned, followed by the older keys in its metadata.
func RecoveredKeys(got *client.RecoveryResult) (keys []seal.Key) {
	// Ignore errors, since the key works without the metadata.
	metadata, _ := ParseMetadata(got.Metadata)
	for _, raw := range append([][]byte{got.Key[:]}, metadata.Older...) {
		if key, err := seal.KeyFromBytes(raw); err == nil {
			keys = Union(keys, key)
		}
	}
	return keys
}
