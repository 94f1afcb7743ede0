package appbackup

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/internal/strength"
	"coffer/keyring"
	"coffer/seal"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// Guessing the password requires the card's code, which is split into two XOR shares ("halves"), one in the drive and
// one in the account. As a result, the app's operator cannot guess even if they run all the vault servers, and the
// drive cannot exhaust the tries.

// cardHalfName is the object of a repository that contains the drive's half.
const cardHalfName = "card.half"

// TurnOnWithPassword stores the key in the vault under password and changes the state from [Off] to [On]. Call
// [Backup.Run] next. It requires [Config.Account], [Config.Vaults] and a reachable majority of the vault's servers. A
// key previously returned by [Backup.NewKey] also unlocks the backup.
//
// It returns [ErrInput] for an empty password, [ErrWeakPassword] for a weak one, and [ErrExists] if the drive or the
// account shows that a backup already exists.
func (b *Backup) TurnOnWithPassword(ctx context.Context, password string) error {
	return b.do(ctx, Off, func(c *call, ctx context.Context) error {
		if err := c.checkNewPassword(password); err != nil {
			return err
		}
		if err := c.prepareKey(); err != nil {
			return err
		}
		if err := c.prepareRepository(ctx); err != nil {
			return err
		}
		if err := c.registerPassword(ctx, password); err != nil {
			return err
		}
		return c.turnOn(ctx)
	})
}

// SetPassword adds or changes the password and resets the number of tries to ten, without changing the key. It
// requires state [On] and [Config.Account]. Always retry after an error: until the call succeeds, there is no
// guarantee that either the old or the new password works.
//
// Guessing the password requires a secret that is stored in the user's account. If there have been wrong guesses,
// SetPassword also replaces that secret. The user should sign out their other sessions first, so that an attacker
// cannot copy the new secret.
//
// It returns [ErrInput] for an empty password and [ErrWeakPassword] for a weak one. See [Backup.Run] for the meaning
// of [ErrNotOwner] and [ErrNoBackup].
func (b *Backup) SetPassword(ctx context.Context, password string) error {
	return b.do(ctx, On, func(c *call, ctx context.Context) error {
		if err := c.checkNewPassword(password); err != nil {
			return err
		}
		if err := c.startMethodChange(ctx); err != nil {
			return err
		}

		// If this call is interrupted after the card has changed, the next Run puts the new card into the manifest.
		c.LastVaultCheck = time.Time{}
		if err := c.save(); err != nil {
			return err
		}
		if err := c.registerPassword(ctx, password); err != nil {
			return err
		}
		if err := c.saveMethods(ctx); err != nil {
			return err
		}
		return c.updateManifest(ctx, noNewSnapshot)
	})
}

// CheckPassword reports whether password is correct, so that the app can check that the user still remembers it. It
// requires state [On]. Because it compares against a local hash, it works offline and does not affect the number of
// tries.
//
// It returns [ErrState] if there is no password or if it has never been entered on this phone.
func (b *Backup) CheckPassword(ctx context.Context, password string) (correct bool, err error) {
	err = b.do(ctx, On, func(c *call, _ context.Context) error {
		if !c.hasPassword() {
			return fmt.Errorf("%w: the backup has no password", ErrState)
		}
		err := c.vaultClient().ComparePassword(password)
		if errors.Is(err, client.ErrUnknownPassword) || errors.Is(err, client.ErrNoVault) {
			return fmt.Errorf("%w: the password has never been typed on this phone; call SetPassword", ErrState)
		}
		if errors.Is(err, client.ErrWrongPassword) {
			return nil
		}
		correct = err == nil
		return err
	})
	return correct, err
}

// RemovePassword deletes the password, if any, from the vault. It requires state [On] and returns [ErrInput] unless a
// passkey or a confirmed key also unlocks the backup.
func (b *Backup) RemovePassword(ctx context.Context) error {
	return b.do(ctx, On, func(c *call, ctx context.Context) error {
		if err := c.startMethodChange(ctx); err != nil {
			return err
		}
		if !c.Profile.Has(keyring.MethodPaper) && len(c.Profile.Passkeys()) == 0 {
			return errLastMethod
		}

		// The vault comes first, so that the password never works while Status says that there is none.
		if err := c.deletePassword(ctx); err != nil {
			return err
		}
		if err := c.removeCardFromManifest(ctx); err != nil {
			return err
		}
		c.Card = ""
		c.Password = PasswordStatus{}
		c.Profile = c.Profile.With(keyring.Method{Kind: keyring.MethodPassword, Since: time.Now().UTC(), Removed: true})
		return c.saveMethods(ctx)
	})
}

// checkPasswordInput returns [ErrInput] if passwords are not configured, or if password is empty, malformed or
// actually a key.
func (c *call) checkPasswordInput(password string) error {
	if err := c.checkVaultConfig(); err != nil {
		return err
	}
	if strings.TrimSpace(password) == "" {
		return fmt.Errorf("%w: the password is empty", ErrInput)
	}
	if _, err := client.NormalizePassword(password); err != nil {
		return fmt.Errorf("%w: %v", ErrInput, err)
	}
	if _, err := keyring.ParsePaper(password); err == nil || keyring.IsPaperLine(password) {
		return fmt.Errorf("%w: this is a key, not a password", ErrInput)
	}
	return nil
}

func (c *call) checkNewPassword(password string) error {
	if err := c.checkPasswordInput(password); err != nil {
		return err
	}
	return strength.Check(password, client.NormalizePassword)
}

func (c *call) hasPassword() bool { return c.Profile.Has(keyring.MethodPassword) }

// registerPassword stores the backup key in the vault, protected by the password. Getting the key back also takes a
// secret code, which is split in two with XOR. The caller must save one half in the drive and the other in the user's
// account, and save the local state.
func (c *call) registerPassword(ctx context.Context, password string) error {
	vault, err := c.joinVault(ctx)
	if err != nil {
		return err
	}

	// A majority of the servers is enough, because the threshold depends on the membership rather than on who
	// responded, and a later renewal adds the missing servers.
	registration, err := vault.Register(ctx, password, client.AllowNoSpare)
	if err != nil {
		return fmt.Errorf("storing the password: %w", err)
	}

	// Register replaces the card only if wrong guesses are on record, but unlocking this phone cleared them.
	if c.Password.Attacked {
		if registration.Password.Card, err = vault.Card(ctx, true); err != nil {
			return fmt.Errorf("replacing the card: %w", err)
		}
		c.Password.Attacked = false
	}

	c.recordPassword(registration.Password)
	c.Profile = withMethod(c.Profile, keyring.MethodPassword)
	return nil
}

// driveHalf returns the drive's half of the secret needed to try a password. The other half is in the user's account.
// This half is derived from the backup key, so it stays the same when the secret is replaced.
func (c *call) driveHalf() protocol.Code { return protocol.CardHalf(c.key.Bytes()) }

// setCard keeps a masked copy of the recovery card in c, for storing in the user's account. The XOR mask is kept in the
// drive, so access to the account alone is not enough to try passwords. [call.joinHalves] removes the mask.
func (c *call) setCard(card client.Card) {
	card.Code = card.Code.XOR(c.driveHalf())
	c.Card = card.String()
}

// syncDriveHalf ensures that the drive holds its XOR share of the recovery card's secret code, uploading the share if
// it is missing or wrong.
func (c *call) syncDriveHalf(ctx context.Context) error {
	name := keyring.Folder(c.Profile.Repository) + cardHalfName
	want := c.driveHalf().String() + "\n"
	stored, _, err := c.get(ctx, name)
	if err != nil || stored == want {
		return err
	}
	return c.put(ctx, name, want)
}

// UnlockWithPassword changes the state from [Off] to [Restoring] without modifying the drive or the account. Call
// [Backup.Restore] next. It requires [Config.Account].
//
// A wrong password uses up one of ten tries and returns [ErrWrongPassword], while the right one resets the count.
// Once all ten are gone, it returns [ErrNoTries]. A call that fails with [ErrOffline] or [ErrCanceled] may also have
// used a try, but retrying the same password on this Backup does not cost another. Any other error uses a try
// only if it says so.
//
// It returns [ErrNoBackup] if the drive contains no backup, and [ErrInput] if the backup has no password or belongs
// to another account.
func (b *Backup) UnlockWithPassword(ctx context.Context, password string) error {
	return b.do(ctx, Off, func(c *call, ctx context.Context) error {
		if err := c.checkPasswordInput(password); err != nil {
			return err
		}
		profile, err := c.newestProfile(ctx)
		if err != nil {
			return err
		}
		card, err := c.joinHalves(ctx, profile)
		if err != nil {
			return err
		}

		recovery, got, err := c.tryPassword(ctx, card, password)
		if err != nil {
			return err
		}

		// A warning in got must not keep the user from their data. If the password no longer works, Run reports it.
		key, err := seal.KeyFromBytes(got.Key[:])
		if err != nil {
			return err
		}

		// If the drive's profile is missing or forged, create a new one. The key works without it.
		if !profile.MatchesKey(key) {
			profile = keyring.NewProfile(key.Keys(profile.Repository), profileHost, time.Now())
		}
		status := passwordStatus(recovery.Password(), got.ForeignGuesses)
		if err := c.enterRestoring(key, withMethod(profile, keyring.MethodPassword), status); err != nil {
			return err
		}
		if err := recovery.Save(c.vaultClient()); err != nil {
			return fmt.Errorf("saving the description of the vault: %w", err)
		}
		return nil
	})
}

// joinHalves reconstructs a repository's recovery card by combining the two XOR shares of its secret code. One share
// is stored in the user's account and the other in the drive.
func (c *call) joinHalves(ctx context.Context, profile keyring.Profile) (client.Card, error) {
	m, err := c.loadManifest(ctx)
	if err != nil {
		return client.Card{}, err
	}
	card, err := client.ParseCard(m.entryOf(profile.Repository).Card)
	if err != nil {
		return client.Card{}, fmt.Errorf("%w: this account has no password for the backup in this drive", ErrInput)
	}

	text, _, err := c.get(ctx, keyring.Folder(profile.Repository)+cardHalfName)
	if err != nil {
		return client.Card{}, err
	}
	half, err := protocol.ParseCode(strings.TrimSpace(text))
	if err != nil {
		return client.Card{}, fmt.Errorf("%w: the drive is missing %s, which the password needs", ErrDamaged, cardHalfName)
	}

	card.Code = card.Code.XOR(half)
	return card, nil
}

// passwordTry is a guess that too few servers have answered. Its Recovery can repeat it without using another try.
type passwordTry struct {
	card     client.Card
	recovery *client.Recovery
}

// tryPassword asks the vault for the backup key, which uses one of a limited number of password tries. If too few
// servers answer, the recovery session is kept for the next call, so that retrying the same password does not use a
// second try.
func (c *call) tryPassword(
	ctx context.Context, card client.Card, password string,
) (*client.Recovery, *client.RecoveryResult, error) {
	if c.pendingTry == nil || c.pendingTry.card != card {
		recovery, err := c.findVaultAccount(ctx, card)
		if err != nil {
			return nil, nil, err
		}
		if err := recovery.TrackGuesses(filepath.Join(c.config.StateDir, guessFile)); err != nil {
			return nil, nil, fmt.Errorf("reading this phone's earlier guesses: %w", err)
		}
		c.pendingTry = &passwordTry{card: card, recovery: recovery}
	}

	recovery := c.pendingTry.recovery
	got, err := recovery.Try(ctx, password)
	if _, tooFew := errors.AsType[*client.QuorumError](err); !tooFew {
		c.pendingTry = nil
	}
	return recovery, got, err
}

// findVaultAccount contacts the vault servers and returns a session in which the user can try passwords. The card
// identifies the user's account on those servers. An unclassified error is reported as [ErrOffline].
func (c *call) findVaultAccount(ctx context.Context, card client.Card) (*client.Recovery, error) {
	// The card has the addresses that the old phone last saw, and all servers may have moved since then.
	id, hints, selectErr := c.selectVault(ctx)
	addresses := slices.Concat(strings.Split(card.Address, ","), hints, c.vaults[id].Addresses)
	slices.Sort(addresses)
	card.Address = strings.Join(slices.Compact(addresses), ",")

	recovery, err := client.FindInApp(ctx, card, c.ticket, c.pinnedVault)
	if err == nil || codeOf(err) != ErrFailed {
		return recovery, err
	}
	if selectErr != nil {
		return nil, selectErr
	}
	return nil, fmt.Errorf("%w: too few vault servers responded at %s", ErrOffline, card.Address)
}
