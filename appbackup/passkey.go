package appbackup

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"coffer/keyring"
	"coffer/seal"
)

// PasskeyInput is the text whose UTF-8 bytes the app passes to WebAuthn's PRF extension as eval.first. The 32 bytes of
// results.first are the secret of the passkey. Always require user verification, because an authenticator derives
// another secret without it, and never send the secret to a server. Use a relying party ID that serves no web sign-in,
// because any page on that domain can ask for the same secret.
const PasskeyInput = "coffer passkey v1"

// maxPasskeys keeps the profile small, even if each credential ID has the 1,023 bytes that WebAuthn allows.
const (
	maxPasskeys  = 10
	maxPasskeyID = 1364
)

// TurnOnWithPasskey changes the state from [Off] to [On]. Call [Backup.Run] next, and ask the user to add a password
// or write down the key; see [Status.PasskeyOnly]. The arguments are as for [Backup.AddPasskey]. It returns
// [ErrExists] if the drive or the account shows that a backup already exists.
func (b *Backup) TurnOnWithPasskey(ctx context.Context, id string, secret []byte) error {
	return b.do(ctx, Off, func(c *call, ctx context.Context) error {
		prf, err := parsePasskey(id, secret)
		if err != nil {
			return err
		}
		if err := c.prepareKey(); err != nil {
			return err
		}
		if err := c.prepareRepository(ctx); err != nil {
			return err
		}
		c.setPasskeys([]keyring.Passkey{keyring.NewPasskey(id, prf, c.key, c.Profile.Repository)})
		return c.turnOn(ctx)
	})
}

// AddPasskey adds a passkey as an unlock method, up to a maximum of ten. It requires state [On], but neither an
// account nor a vault. id is the base64url credential ID, which is visible to the drive, and secret is the PRF output
// for [PasskeyInput]. See [Backup.Run] for the meaning of [ErrNotOwner] and [ErrNoBackup].
func (b *Backup) AddPasskey(ctx context.Context, id string, secret []byte) error {
	return b.do(ctx, On, func(c *call, ctx context.Context) error {
		prf, err := parsePasskey(id, secret)
		if err != nil {
			return err
		}
		if err := c.startMethodChange(ctx); err != nil {
			return err
		}

		others := c.passkeysExcept(id)
		if len(others) >= maxPasskeys {
			return fmt.Errorf("%w: a backup can have at most %d passkeys", ErrInput, maxPasskeys)
		}
		c.setPasskeys(append(others, keyring.NewPasskey(id, prf, c.key, c.Profile.Repository)))
		return c.saveMethods(ctx)
	})
}

// RemovePasskey removes a passkey, if present. It requires state [On] and returns [ErrInput] if no other unlock
// method would remain. The key is not rotated, so the passkey can still unlock an older copy of the drive.
func (b *Backup) RemovePasskey(ctx context.Context, id string) error {
	return b.do(ctx, On, func(c *call, ctx context.Context) error {
		if err := c.startMethodChange(ctx); err != nil {
			return err
		}

		others := c.passkeysExcept(id)
		if len(others) == len(c.Profile.Passkeys()) {
			return c.save()
		}
		if len(others) == 0 && !c.status().hasKeyOrPassword() {
			return errLastMethod
		}
		c.setPasskeys(others)
		return c.saveMethods(ctx)
	})
}

// UnlockWithPasskey changes the state from [Off] to [Restoring] without modifying the drive or the account. Call
// [Backup.Restore] next. secret is the PRF output of one of [Info.Passkeys].
//
// It returns [ErrWrongKey] for any other passkey, and [ErrNoBackup] if the drive contains no backup.
func (b *Backup) UnlockWithPasskey(ctx context.Context, secret []byte) error {
	return b.do(ctx, Off, func(c *call, ctx context.Context) error {
		prf, err := parsePasskeySecret(secret)
		if err != nil {
			return err
		}
		key, err := keyring.OpenPasskey(ctx, c.backend, prf)
		if err != nil {
			return err
		}
		profile, err := c.profileOf(ctx, key)
		if err != nil {
			return err
		}
		return c.enterRestoring(key, profile, PasswordStatus{})
	})
}

func parsePasskey(id string, secret []byte) (seal.Key, error) {
	const base64url = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	if id == "" || len(id) > maxPasskeyID || strings.Trim(id, base64url) != "" {
		return seal.Key{}, fmt.Errorf("%w: the ID of a passkey must be base64url without padding", ErrInput)
	}
	return parsePasskeySecret(secret)
}

func parsePasskeySecret(secret []byte) (seal.Key, error) {
	if !looksRandom(secret) {
		return seal.Key{}, fmt.Errorf("%w: the secret of a passkey must be the 32 bytes of its PRF output", ErrInput)
	}
	return seal.KeyFromBytes(secret)
}

func (c *call) passkeysExcept(id string) []keyring.Passkey {
	return slices.DeleteFunc(slices.Clone(c.Profile.Passkeys()), func(p keyring.Passkey) bool { return p.ID == id })
}

func (c *call) setPasskeys(all []keyring.Passkey) {
	c.Profile = c.Profile.With(keyring.Method{Kind: keyring.MethodPasskeys, Since: time.Now().UTC(), Passkeys: &all})
}

func passkeyIDs(p keyring.Profile) (ids []string) {
	for _, passkey := range p.Passkeys() {
		ids = append(ids, passkey.ID)
	}
	return ids
}
