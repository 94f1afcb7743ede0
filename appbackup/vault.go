package appbackup

import (
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"coffer/internal/action"
	"coffer/internal/errhint"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// PasswordStatus describes the password as of its last check, which [Backup.Run] performs every 20 hours.
type PasswordStatus struct {
	// Set reports whether the backup has a password. The other fields are zero until this phone has checked it.
	Set       bool      `json:"-"`
	LastCheck time.Time `json:"checked"`

	// WrongTries counts the wrong guesses since the password was last set or used. Unless the user made them, somebody
	// has access to both the drive and the account. At [MaxTries], the password stops working.
	WrongTries int `json:"wrong_tries"`

	// Attacked means that another device had made wrong guesses before this phone was unlocked with the password,
	// which reset their count. It remains set until [Backup.SetPassword] locks that device out.
	Attacked bool `json:"attacked"`

	// The vault has Servers servers, of which Working can take part in a recovery and Needed are required. Working is
	// less than Servers while a server is down, and until Run has renewed the password on a server that is new or was
	// down when the password was set.
	Working int `json:"working"`
	Needed  int `json:"needed"`
	Servers int `json:"servers"`

	// RenewalError is a log message explaining why the password could not be renewed on the missing servers.
	RenewalError string `json:"renewal,omitempty"`

	// NeedsEntry means that the password has never been typed on this phone, which can therefore neither check it nor
	// move it to new servers, or that so many servers were replaced that moving it would give an attacker more tries.
	// Ask the user to choose a password and to type it twice, and call [Backup.SetPassword].
	NeedsEntry bool `json:"needs_entry"`
}

// MaxTries is the number of wrong guesses after which a password stops working.
const MaxTries = protocol.GuessBudget

// parseGroup is like [protocol.ParseGroup], but its error says where a group comes from.
func parseGroup(text string) (*protocol.Group, error) {
	group, err := protocol.ParseGroup(text)
	if errors.Is(err, protocol.ErrNotGroup) {
		err = errhint.Reword(err, fmt.Sprintf("this is not the output of %q or %q", action.PrintClusterGroup, action.PrintGroup))
	}
	return group, err
}

// parseVaults parses [Config.Vaults].
func parseVaults(texts []string) (map[protocol.VaultID]protocol.Group, error) {
	vaults := make(map[protocol.VaultID]protocol.Group)
	for _, text := range texts {
		group, err := parseGroup(text)
		if err != nil {
			return nil, fmt.Errorf("%w: Vaults: %v", ErrInput, err)
		}
		if _, repeated := vaults[group.Membership.Vault]; repeated {
			return nil, fmt.Errorf("%w: Vaults lists a vault twice", ErrInput)
		}
		vaults[group.Membership.Vault] = *group
	}
	return vaults, nil
}

// pinnedVault returns the server group of the vault with the given ID, as compiled into the app in [Config.Vaults].
// It returns [ErrOutdated] for an unknown vault.
func (b *Backup) pinnedVault(id protocol.VaultID) (*protocol.Group, error) {
	group, ok := b.vaults[id]
	if !ok {
		return nil, fmt.Errorf("%w: this version of the app does not trust the vault %x; see Config.Vaults", ErrOutdated, id)
	}
	return &group, nil
}

func (b *Backup) checkVaultConfig() error {
	if b.config.Account == nil || len(b.vaults) == 0 {
		return fmt.Errorf("%w: a password needs Config.Account and Config.Vaults", ErrInput)
	}
	return nil
}

func (c *call) vaultClient() *client.Client {
	return &client.Client{Path: c.path(vaultFile), Keys: [][32]byte{c.key.Bytes()}, Ticket: c.ticket, Sealer: c.device}
}

// joinVault returns a client for the servers that protect the user's password. It trusts only the server list compiled
// into the app, and signed updates to it. Unverified lists saved by earlier versions are not trusted.
func (c *call) joinVault(ctx context.Context) (*client.Client, error) {
	if err := c.checkVaultConfig(); err != nil {
		return nil, err
	}

	// Once the phone has a vault, it can do without the app's server, which only adds the addresses of moved servers.
	selected, hints, selectErr := c.selectVault(ctx)
	vault := c.vaultClient()
	id, err := vault.VaultID()
	if errors.Is(err, client.ErrNoVault) {
		id, err = selected, selectErr
	}
	if err != nil {
		return nil, err
	}

	group, err := c.pinnedVault(id)
	if err != nil {
		return nil, err
	}
	addresses := slices.Concat(group.Addresses, hints)
	group.Addresses = addresses[:min(len(addresses), protocol.MaxAddresses)]
	return vault, vault.JoinGroup(group.String())
}

// selectVault asks the app's server for the ID and addresses of the user's vault. The response also lists the vault's
// members, but that list could be forged and is ignored. Forged addresses are harmless, because vault servers are
// authenticated by their keys.
func (c *call) selectVault(ctx context.Context) (id protocol.VaultID, addresses []string, err error) {
	text, err := c.config.Account.Group(ctx)
	if err != nil {
		return id, nil, accountError("Group", err)
	}
	group, err := parseGroup(text)
	if err != nil {
		return id, nil, fmt.Errorf("%w: Account.Group: %v", ErrInput, err)
	}
	return group.Membership.Vault, group.Addresses, nil
}

// recordPassword updates the local state with the password's status and recovery credential. The caller must save the
// state.
func (c *call) recordPassword(p *client.PasswordStatus) {
	c.setCard(p.Card)
	c.Password = passwordStatus(p, c.Password.Attacked)
}

func passwordStatus(p *client.PasswordStatus, attacked bool) PasswordStatus {
	status := PasswordStatus{
		LastCheck:  time.Now(),
		WrongTries: p.Guesses,
		Attacked:   attacked,
		Working:    p.Working,
		Needed:     p.Needed,
		Servers:    p.Servers,
		NeedsEntry: !p.Known || errors.Is(p.RenewalErr, client.ErrExtraTries),
	}
	if p.RenewalErr != nil {
		status.RenewalError = p.RenewalErr.Error()
	}
	return status
}

// usable reports whether the password is known to work, and the user has typed it on this phone.
func (p PasswordStatus) usable() bool {
	return p.Set && !p.NeedsEntry && p.Needed > 0 && p.Working >= p.Needed && p.WrongTries < MaxTries
}

// checkVault verifies that the password can still recover the backup key, and saves the result locally and in the
// user's account. It may also renew the password on the servers; see [client.Client.Check]. A failed check returns an
// error and is repeated by every Run until it passes.
func (c *call) checkVault(ctx context.Context) error {
	vault, err := c.joinVault(ctx)
	if err != nil {
		return err
	}
	report, err := vault.Check(ctx)
	if err != nil {
		return fmt.Errorf("checking the password: %w", err)
	}

	password := report.Password
	if password == nil {
		return fmt.Errorf("%w: the backup is stored, but no vault server confirmed its password; "+
			"if this persists, call SetPassword or RemovePassword", ErrFailed)
	}
	c.recordPassword(password)
	if err := c.save(); err != nil {
		return err
	}
	if password.Guesses >= MaxTries {
		return fmt.Errorf("%w: the backup is stored, but ten wrong guesses have disabled its password", ErrNoTries)
	}
	if err := c.updateManifest(ctx, noNewSnapshot); err != nil {
		return err
	}

	if password.Working < password.Needed {
		const text = "%w: the backup is stored, but only %d of the %d servers that its password needs can return the key"
		return fmt.Errorf(text, ErrFailed, password.Working, password.Needed)
	}
	c.LastVaultCheck = time.Now()
	return c.save()
}

// SignTicket returns a ticket, 128 hex digits long, that authorizes a user to store a key in the vault. The app's
// server calls it with the arguments of [Account.Ticket], for signed-in users only. appKey is the private half of the
// key passed to "coffer-vault up --app". SignTicket returns [ErrInput] if an argument is invalid.
//
// The owner argument is a public key that identifies one backup key. Each new backup key permanently occupies a slot in
// the vault, so the server should limit how many distinct values it signs for a user. That limit must allow for a
// stolen phone, whose user needs tickets for both the old key and a new one on the same day. Always sign a value that
// was signed before.
func SignTicket(appKey ed25519.PrivateKey, vault, owner string) (ticket string, err error) {
	var vaultID protocol.VaultID
	var ownerKey protocol.PublicKey
	if len(appKey) != ed25519.PrivateKeySize {
		return "", fmt.Errorf("%w: the app's key must be %d bytes", ErrInput, ed25519.PrivateKeySize)
	}
	if !parseHex(vaultID[:], vault) || !parseHex(ownerKey[:], owner) {
		return "", fmt.Errorf("%w: vault and owner must be the arguments of Account.Ticket", ErrInput)
	}
	return hex.EncodeToString(protocol.NewTicket(appKey, vaultID, ownerKey)), nil
}

// parseHex decodes text into dst and reports whether it was lowercase hex of exactly the right length.
func parseHex(dst []byte, text string) bool {
	raw, err := hex.DecodeString(text)
	copy(dst, raw)
	return err == nil && hex.EncodeToString(dst) == text
}

// ticket is a [client.TicketFunc]. It asks the app's server for the signature that admits the user to the vault: see
// [SignTicket].
func (b *Backup) ticket(ctx context.Context, vault protocol.VaultID, owner protocol.PublicKey) ([]byte, error) {
	text, err := b.config.Account.Ticket(ctx, hex.EncodeToString(vault[:]), hex.EncodeToString(owner[:]))
	if err != nil {
		return nil, accountError("Ticket", err)
	}

	ticket := make([]byte, ed25519.SignatureSize)
	if !parseHex(ticket, strings.ToLower(strings.TrimSpace(text))) {
		return nil, fmt.Errorf("%w: Account.Ticket returned an invalid ticket", ErrInput)
	}
	return ticket, nil
}
