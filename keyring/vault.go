package keyring

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"coffer/internal/durable"
	"coffer/seal"
	"coffer/upstream"
	"coffer/vault/client"
)

// vaultFile is in the state folder. It describes the vault that protects the backup key with a password.
const vaultFile = "vault"

// cardName is the object at a target that contains the card of the vault: the address of a server and a code.
const cardName = "card.txt"

const maxCard = 1024

// OpenVault opens the vault of the machine whose state folder is dir. The error is [fs.ErrNotExist] if it has none.
func OpenVault(dir string) (*client.Client, error) { return client.Open(filepath.Join(dir, vaultFile)) }

// JoinVault chooses a vault for the machine: line is an invitation, or the address and the code of the user's own
// server.
func JoinVault(ctx context.Context, dir, line string) (*client.Client, error) {
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, vaultFile)
	if client.IsInvitation(line) {
		return client.Join(ctx, path, line)
	}
	server, err := client.ParseCard(line)
	if err != nil {
		return nil, err
	}
	return client.Own(ctx, path, server)
}

// RecoverVault is called after a vault has returned the key. It stores the description of this vault in the state
// folder dir, so that this machine can use the vault.
func RecoverVault(dir string, r *client.Recovery) (*client.Client, error) {
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	return r.Client(filepath.Join(dir, vaultFile))
}

// SetPassword stores the key in the vault, protected by a password, which must pass [CheckPassword]. See
// [client.Client.Register].
func SetPassword(ctx context.Context, v *client.Client, key seal.Key, password string, noSpare bool, personal ...string) (*client.Registration, error) {
	if err := CheckPassword(password, personal...); err != nil {
		return nil, err
	}
	return v.Register(ctx, password, key.Bytes(), noSpare)
}

// SaveCard stores the card next to the backups. Then the disk and the password are enough to recover. b must be on the
// user's own disk, because anyone with the card can use up the tries for the password.
func SaveCard(ctx context.Context, b upstream.Bucket, card client.Card) error {
	if there, err := LoadCard(ctx, b); err == nil && there == card {
		return nil
	}
	text := "This card and your password open these backups: coffer recover\n\n" + card.String() + "\n"
	if err := put(ctx, b, cardName, []byte(text), upstream.PutOptions{}); err != nil {
		return fmt.Errorf("storing the card: %w", err)
	}
	return nil
}

// LoadCard returns the card next to the backups. The error is [upstream.ErrNotExist] if there is none.
func LoadCard(ctx context.Context, b upstream.Bucket) (client.Card, error) {
	text, err := load(ctx, b, cardName, maxCard)
	if err != nil {
		return client.Card{}, err
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	card, err := client.ParseCard(lines[len(lines)-1])
	if err != nil {
		return card, fmt.Errorf("%s: %w", cardName, err)
	}
	return card, nil
}

// NoteTarget is a target as the vault's note describes it. A new machine needs nothing else to reach the backups.
type NoteTarget struct {
	Name      string `json:"name"`
	Disk      string `json:"disk,omitempty"` // UUID of the file system
	Path      string `json:"path,omitempty"`
	URL       string `json:"url,omitempty"`
	Region    string `json:"region,omitempty"`
	AccessKey string `json:"access_key,omitempty"` // preferably a key that cannot delete
	SecretKey string `json:"secret_key,omitempty"`
}

// same reports whether t and o have the same location.
func (t NoteTarget) same(o NoteTarget) bool {
	return t.Disk == o.Disk && t.Path == o.Path && t.URL == o.URL
}

// UpdateNote adds missing targets to the vault's note. It replaces an existing entry only if replace returns true,
// because another machine may have stored better access keys.
func UpdateNote(ctx context.Context, v *client.Client, key seal.Key, targets []NoteTarget, replace func(old NoteTarget) bool) error {
	old, err := v.Note(ctx, key.Bytes())
	if err != nil {
		return err
	}
	all, err := ParseNote(old)
	if err != nil {
		return err
	}
	changed := false
	for _, t := range targets {
		i := slices.IndexFunc(all, t.same)
		if i >= 0 && (all[i] == t || !replace(all[i])) {
			continue
		}
		if changed = true; i < 0 {
			all = append(all, t)
		} else {
			all[i] = t
		}
	}
	if !changed {
		return nil
	}
	content, err := json.Marshal(all)
	if err != nil {
		return err
	}
	return v.SetNote(ctx, key.Bytes(), content)
}

// ParseNote reads the note that a recovery returns.
func ParseNote(content []byte) (targets []NoteTarget, err error) {
	if len(content) == 0 {
		return nil, nil
	}
	if err := json.Unmarshal(content, &targets); err != nil {
		return nil, errors.New("the vault's note is not readable by this version of coffer")
	}
	return targets, nil
}
