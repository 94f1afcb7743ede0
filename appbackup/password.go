package appbackup

import (
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"coffer/internal/strength"
	"coffer/keyring"
	"coffer/seal"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// A guess of the password needs the code of a card. The drive has one half of this code, and the account has the other.
// So the app's operator cannot guess, even if he runs all servers of the vault, and the drive cannot use up the tries.

// halfName is the object of a repository that contains the drive's half.
const halfName = "card.half"

// SignTicket admits a user to the vault. The app's server calls it with the arguments of [Account.Ticket], only for a
// user who is signed in, and for at most one new owner a day. The public part of appKey is the argument of
// "coffer-vault up --app". The ticket has 128 hex digits. The error is [ErrInput] if an argument is not valid.
func SignTicket(appKey ed25519.PrivateKey, vault, owner string) (ticket string, err error) {
	var vaultID protocol.VaultID
	var ownerKey protocol.PublicKey
	if len(appKey) != ed25519.PrivateKeySize {
		return "", fmt.Errorf("%w: the app's key must have %d bytes", ErrInput, ed25519.PrivateKeySize)
	}
	if !parseHex(vaultID[:], vault) || !parseHex(ownerKey[:], owner) {
		return "", fmt.Errorf("%w: vault and owner must be the arguments of Account.Ticket", ErrInput)
	}
	return hex.EncodeToString(protocol.NewTicket(appKey, vaultID, ownerKey)), nil
}

// parseHex reports whether text has exactly the lower-case hex digits for dst, and fills dst.
func parseHex(dst []byte, text string) bool {
	raw, err := hex.DecodeString(text)
	copy(dst, raw)
	return err == nil && hex.EncodeToString(dst) == text
}

// TurnOnWithPassword changes the state from [Off] to [On]. Call [Backup.Run] next. It stores the key in the vault,
// and needs [Config.Account]. If [Backup.NewKey] has returned a key, that key opens the backup, too.
//
// The error is [ErrInput] for an empty password, and [ErrWeakPassword] for a weak one. It is [ErrExists] if the drive
// has a backup, or if the account knows one.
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
		if err := c.register(ctx, password); err != nil {
			return err
		}
		return c.turnOn(ctx)
	})
}

// SetPassword adds or changes the password, and allows ten new tries. It needs the state [On], and [Config.Account].
// The key stays the same. After an error, either the old or the new password may work, until a repeated call succeeds.
//
// The error is [ErrInput] for an empty password, and [ErrWeakPassword] for a weak one. [ErrMoved] and [ErrNoBackup] are
// as for [Backup.Run].
func (b *Backup) SetPassword(ctx context.Context, password string) error {
	return b.do(ctx, On, func(c *call, ctx context.Context) error {
		if err := c.checkNewPassword(password); err != nil {
			return err
		}

		// Only the owner may change the password, so ask both the drive and the account.
		if err := c.openRepo(); err != nil {
			return err
		}
		if err := c.checkOwner(ctx); err != nil {
			return err
		}
		if _, err := c.loadNoteAsOwner(ctx); err != nil {
			return err
		}

		if err := c.register(ctx, password); err != nil {
			return err
		}
		if err := c.syncKeyFiles(ctx); err != nil {
			return err
		}
		if err := c.save(); err != nil {
			return err
		}
		return c.updateNote(ctx, noNewBackup)
	})
}

// checkPasswordInput returns [ErrInput] if a password cannot be right.
func (c *call) checkPasswordInput(password string) error {
	if c.config.Account == nil {
		return fmt.Errorf("%w: a password needs Config.Account", ErrInput)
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

// ticket is a [client.TicketFunc]. It asks the app's server for the signature that admits the user to the vault: see
// [SignTicket].
func (b *Backup) ticket(ctx context.Context, vault protocol.VaultID, owner protocol.PublicKey) ([]byte, error) {
	text, err := b.config.Account.Ticket(ctx, hex.EncodeToString(vault[:]), hex.EncodeToString(owner[:]))
	if err != nil {
		return nil, accountError("Ticket", err)
	}

	ticket := make([]byte, ed25519.SignatureSize)
	if !parseHex(ticket, strings.ToLower(strings.TrimSpace(text))) {
		return nil, fmt.Errorf("%w: Account.Ticket has returned a text that is no ticket", ErrInput)
	}
	return ticket, nil
}

func (c *call) vaultClient() *client.Client {
	return &client.Client{Path: c.path(vaultFile), Keys: [][32]byte{c.key.Bytes()}, Ticket: c.ticket, Sealer: c.device}
}

// joinVault returns the access to the vault. A phone that does not know the vault yet asks the account.
func (c *call) joinVault(ctx context.Context) (*client.Client, error) {
	if c.config.Account == nil {
		return nil, fmt.Errorf("%w: this backup has a password, so it needs Config.Account", ErrInput)
	}
	vault := c.vaultClient()
	if vault.Joined() {
		return vault, nil
	}

	group, err := c.config.Account.Group(ctx)
	if err != nil {
		return nil, accountError("Group", err)
	}
	if _, err := protocol.ParseGroup(group); err != nil {
		return nil, fmt.Errorf("%w: Account.Group: %v", ErrInput, err)
	}
	return vault, vault.JoinGroup(group)
}

// register stores the key in the vault. The caller saves the state, the drive's half and the note.
func (c *call) register(ctx context.Context, password string) error {
	vault, err := c.joinVault(ctx)
	if err != nil {
		return err
	}
	registration, err := vault.Register(ctx, password, client.RequireSpare)
	if err != nil {
		return fmt.Errorf("storing the password: %w", err)
	}

	c.setCard(registration.Card)
	c.Profile = withMethod(c.Profile, keyring.MethodPassword)
	return nil
}

// driveHalf returns the drive's half of the card's code. It follows from the key, so it is the same for each card.
func (c *call) driveHalf() protocol.Code { return protocol.CardHalf(c.key.Bytes()) }

// setCard stores a card in c.Card, for the note. It masks the code with the drive's half, so that the account alone
// allows no guess. [call.joinHalves] reverses this.
func (c *call) setCard(card client.Card) {
	card.Code = card.Code.XOR(c.driveHalf())
	c.Card = card.String()
}

// syncDriveHalf writes the drive's half, unless the drive has it.
func (c *call) syncDriveHalf(ctx context.Context) error {
	name := keyring.Folder(c.Profile.Repository) + halfName
	want := c.driveHalf().String() + "\n"
	there, _, err := c.get(ctx, name)
	if err != nil || there == want {
		return err
	}
	return c.put(ctx, name, want)
}

// UnlockWithPassword changes the state from [Off] to [Restoring]. Call [Backup.Restore] next. It needs
// [Config.Account], and changes nothing in the drive or the account.
//
// [ErrWrongPassword] uses one of ten tries, and the right password allows ten again. After the tenth wrong password,
// the error is [ErrNoTries]. [ErrOffline] and [ErrCanceled] may use a try, too, but the same password then costs no
// second try on this Backup. Other errors use no try. The error is [ErrNoBackup] if the drive has no backup. It is
// [ErrInput] if the backup has no password, or belongs to another account.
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

		recovery, key, err := c.tryPassword(ctx, card, password)
		if err != nil {
			return err
		}

		// The profile in the drive is lost or forged. The key works without it, so make a new profile.
		if !profile.Describes(key) {
			profile = keyring.NewProfile(key.Keys(profile.Repository), profileHost, time.Now())
		}
		if err := c.enterRestoring(key, withMethod(profile, keyring.MethodPassword)); err != nil {
			return err
		}
		if err := recovery.Save(c.vaultClient()); err != nil {
			return fmt.Errorf("saving the description of the vault: %w", err)
		}
		return nil
	})
}

// joinHalves returns the card of a repository. It combines the half of the code in the account's note with the half in
// the drive.
func (c *call) joinHalves(ctx context.Context, profile keyring.Profile) (client.Card, error) {
	n, err := c.loadNote(ctx)
	if err != nil {
		return client.Card{}, err
	}
	card, err := client.ParseCard(n.entryOf(profile.Repository).Card)
	if err != nil {
		return client.Card{}, fmt.Errorf("%w: this account has no password for the backup in this drive", ErrInput)
	}

	text, _, err := c.get(ctx, keyring.Folder(profile.Repository)+halfName)
	if err != nil {
		return client.Card{}, err
	}
	half, err := protocol.ParseCode(strings.TrimSpace(text))
	if err != nil {
		return client.Card{}, fmt.Errorf("%w: the drive lacks %s, which the password needs", ErrDamaged, halfName)
	}

	card.Code = card.Code.XOR(half)
	return card, nil
}

// passwordTry is a guess that too few servers have answered. Its Recovery can repeat it without using another try.
type passwordTry struct {
	card     client.Card
	recovery *client.Recovery
}

// tryPassword asks the vault for the key. If too few servers answer, it keeps the recovery for the next call, so that
// the same password costs no second try.
func (c *call) tryPassword(ctx context.Context, card client.Card, password string) (*client.Recovery, seal.Key, error) {
	if c.unanswered == nil || c.unanswered.card != card {
		recovery, err := c.findVaultAccount(ctx, card)
		if err != nil {
			return nil, seal.Key{}, err
		}
		c.unanswered = &passwordTry{card: card, recovery: recovery}
	}

	recovery := c.unanswered.recovery
	got, err := recovery.Try(ctx, password)
	if _, tooFew := errors.AsType[*client.Unreachable](err); !tooFew {
		c.unanswered = nil
	}
	if err != nil {
		return nil, seal.Key{}, err
	}

	// Ignore a warning in got, because it must not keep the user from her data. If the password no longer works, the
	// upkeep reports it.
	key, err := seal.KeyFromBytes(got.Key[:])
	return recovery, key, err
}

// findVaultAccount starts a recovery for the card. It reports an error without a code of its own as [ErrOffline].
func (c *call) findVaultAccount(ctx context.Context, card client.Card) (*client.Recovery, error) {
	recovery, err := client.FindInApp(ctx, card, c.ticket)
	if err == nil || codeOf(err) != ErrFailed {
		return recovery, err
	}
	return nil, fmt.Errorf("%w: no server of the vault answers at %s", ErrOffline, card.Address)
}

// checkVault runs [client.Client.Check], which may renew the record or replace the card. It then stores the present
// card in the state and in the note. It fails if too few servers can return the key, so the next Run checks again.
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
		return fmt.Errorf("%w: the backup is stored, but no server of the vault confirms its password", ErrFailed)
	}
	c.setCard(password.Card)
	if err := c.save(); err != nil {
		return err
	}
	if err := c.updateNote(ctx, noNewBackup); err != nil {
		return err
	}

	if password.Working < password.Needed {
		const text = "%w: the backup is stored, but only %d of the %d servers that its password needs can return the key"
		return fmt.Errorf(text, ErrFailed, password.Working, password.Needed)
	}
	c.VaultChecked = time.Now()
	return c.save()
}
