package appbackup

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"coffer/keyring"
	"coffer/test/need"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

const (
	password      = "lemon harbour quiet nine"
	otherPassword = "copper window seven drift"
)

// appServer gives out the group and the tickets of a real vault.
type appServer struct {
	vault  *testvault.Vault
	key    ed25519.PrivateKey
	group  string // that the backend returns
	pinned string // that is compiled into the app
	down   bool
}

func newAppServer(t *testing.T, servers int) *appServer {
	cost, memory := client.Argon2Cost, protocol.CardMemory
	t.Cleanup(func() { client.Argon2Cost, protocol.CardMemory = cost, memory })
	client.Argon2Cost = ppss.Argon2Params{Time: 1, Memory: 64, Threads: 1}
	protocol.CardMemory = 64

	s := &appServer{vault: testvault.New(t, servers), key: ed25519.NewKeyFromSeed(randomBytes(ed25519.SeedSize))}
	for _, server := range s.vault.Servers {
		server.Stop()
		server.Apps = []protocol.PublicKey{protocol.Public(s.key)}
		server.MaxAccounts = 1_000_000
		server.OrderTime = time.Minute // a slow election must not make the servers count different guesses
		server.Start()
	}
	group, err := s.vault.Laptops[0].Group(t.Context())
	must(t, err)
	s.group = group.String()
	s.pinned = s.group
	return s
}

func (s *appServer) Group(context.Context) (string, error) { return s.group, nil }

func (s *appServer) Ticket(_ context.Context, vault, owner string) (string, error) {
	if s.down {
		return "", errNoNetwork
	}
	return SignTicket(s.key, vault, owner)
}

// passwordPhone is like firstPhone, with a password and a new drive and account.
func passwordPhone(t *testing.T, server *appServer) (*phone, *cloud, *userAccount) {
	t.Helper()
	drive := newCloud()
	account := &userAccount{appServer: server}
	p := newPhone(t, drive, account)
	p.addFile("photo", "beach")
	must(t, p.TurnOnWithPassword(t.Context(), password))
	must(t, p.backUpChat("monday"))
	return p, drive, account
}

// makeMaintenanceDue replaces the fake clock, which a real vault cannot use.
func (p *phone) makeMaintenanceDue() {
	must(p.t, p.do(p.t.Context(), On, func(c *call, _ context.Context) error {
		c.LastMaintenance = time.Time{}
		c.LastCheck = time.Time{}
		c.LastVaultCheck = time.Time{}
		return c.save()
	}))
}

func wantTriesLeft(t *testing.T, p *phone, left int) {
	t.Helper()
	err := p.UnlockWithPassword(t.Context(), "not the password")
	wantCode(t, err, ErrWrongPassword)
	if want := fmt.Sprintf("wrong-password: %d tries left", left); err.Error() != want {
		t.Fatalf("got %q, want %q", err, want)
	}
}

func TestPassword(t *testing.T) {
	ctx := t.Context()
	old, drive, account := passwordPhone(t, newAppServer(t, 1))
	if found := old.find(); !found.HasPassword {
		t.Errorf("Find: %+v", found)
	}

	p := newPhone(t, drive, account)
	wantTriesLeft(t, p, 9)
	must(t, p.UnlockWithPassword(ctx, password))
	must(t, p.Restore(ctx, RestoreOptions{}))
	if p.chat != "monday" {
		t.Fatalf("restored %q", p.chat)
	}
	wantCode(t, old.SetPassword(ctx, otherPassword), ErrNotOwner)

	// The right password has cleared the count, and a new password replaces the old one.
	next := newPhone(t, drive, account)
	wantTriesLeft(t, next, 9)
	must(t, p.SetPassword(ctx, otherPassword))
	wantCode(t, next.UnlockWithPassword(ctx, password), ErrWrongPassword)
	must(t, next.UnlockWithPassword(ctx, otherPassword))

	// Somebody who has kept copies of the drive and the manifest gets nothing after Delete.
	kept := newPhone(t, drive.copy(), &userAccount{appServer: account.appServer, manifest: account.manifest})
	must(t, p.Delete(ctx, p.find().ID))
	wantCode(t, kept.UnlockWithPassword(ctx, otherPassword), ErrNoTries)
	if account.manifest != "" {
		t.Errorf("the manifest is still %s", account.manifest)
	}
}

func TestPasswordOutlastsUnlockWithKey(t *testing.T) {
	ctx := t.Context()
	drive := newCloud()
	account := &userAccount{appServer: newAppServer(t, 1)}
	old, key := firstPhone(t, drive, account)
	wantCode(t, newPhone(t, drive, account).UnlockWithPassword(ctx, password), ErrInput)
	must(t, old.SetPassword(ctx, password))

	p := nextPhone(t, drive, account, key, "monday")
	must(t, p.backUpChat("tuesday"))
	must(t, newPhone(t, drive, account).UnlockWithPassword(ctx, password))

	// Maintenance brings back both halves, although this phone has never seen the card.
	account.manifest = ""
	drive.lose(drive.named(cardHalfName)[0])
	p.makeMaintenanceDue()
	must(t, p.backUpChat("wednesday"))
	must(t, newPhone(t, drive, account).UnlockWithPassword(ctx, password))
}

func TestAttackerGetsTenTries(t *testing.T) {
	need.Slow(t)
	p, drive, account := passwordPhone(t, newAppServer(t, 1))
	attacker := newPhone(t, drive, account)
	for left := 9; left >= 0; left-- {
		wantTriesLeft(t, attacker, left)
	}
	wantCode(t, attacker.UnlockWithPassword(t.Context(), password), ErrNoTries)

	// The owner's phone keeps making backups, reports the attack each time, and grants no further guess.
	p.makeMaintenanceDue()
	for range 3 {
		before := p.status().LastBackup
		wantCode(t, p.backUpChat("tuesday"), ErrNoTries)
		if status := p.status(); !status.LastBackup.After(before) || status.Password.WrongTries != MaxTries {
			t.Errorf("Status: %+v", status)
		}
		wantCode(t, attacker.UnlockWithPassword(t.Context(), "one more"), ErrNoTries)
	}

	must(t, p.SetPassword(t.Context(), otherPassword))
	must(t, p.backUpChat("wednesday"))
	if status := p.status(); status.Password.WrongTries != 0 {
		t.Errorf("Status after a new password: %+v", status)
	}
	must(t, newPhone(t, drive, account).UnlockWithPassword(t.Context(), otherPassword))
}

// The app's operator has the manifest and may run all servers. The drive's operator knows the addresses of the servers.
func TestHalfCardFindsNoAccount(t *testing.T) {
	_, drive, account := passwordPhone(t, newAppServer(t, 1))
	var n manifest
	must(t, json.Unmarshal([]byte(account.manifest), &n))
	ofAccount, err := client.ParseCard(n.Entries[0].Card)
	must(t, err)
	ofDrive, err := client.ParseCard(ofAccount.Address + " " + string(drive.named(cardHalfName)[0].data))
	must(t, err)

	for owner, half := range map[string]client.Card{"account": ofAccount, "drive": ofDrive} {
		if _, err := client.Find(t.Context(), half); !errors.Is(err, client.ErrUnknownCard) {
			t.Errorf("the half in the %s: %v", owner, err)
		}
	}

	whole := client.Card{Address: ofAccount.Address, Code: ofAccount.Code.XOR(ofDrive.Code)}
	_, err = client.Find(t.Context(), whole)
	must(t, err)
	for _, o := range drive.named("") {
		for _, secret := range []string{whole.Code.String(), ofAccount.Code.String(), whole.Address, "monday", "photo"} {
			if strings.Contains(string(o.data), secret) {
				t.Errorf("%s contains %q", o.Name, secret)
			}
		}
	}
}

func TestBadPasswordsUseNoTry(t *testing.T) {
	ctx := t.Context()
	owner, drive, account := passwordPhone(t, newAppServer(t, 1))
	p := newPhone(t, drive, account)
	key, err := p.NewKey(ctx)
	must(t, err)

	for _, text := range []string{"", "  ", key} {
		wantCode(t, p.UnlockWithPassword(ctx, text), ErrInput)
		wantCode(t, p.TurnOnWithPassword(ctx, text), ErrInput)
		wantCode(t, owner.SetPassword(ctx, text), ErrInput)
	}
	wantCode(t, p.TurnOnWithPassword(ctx, "password123"), ErrWeakPassword)
	wantCode(t, owner.SetPassword(ctx, "password123"), ErrWeakPassword)
	wantCode(t, p.TurnOnWithPassword(ctx, otherPassword), ErrExists)
	wantCode(t, newPhone(t, drive, nil).UnlockWithPassword(ctx, "wrong"), ErrInput)
	wantCode(t, newPhone(t, newCloud(), nil).TurnOnWithPassword(ctx, password), ErrInput)

	for _, text := range []string{"", "<html>", "null", "{}", `{"error":"no such user"}`} {
		other := &userAccount{appServer: account.appServer, manifest: text}
		wantCode(t, newPhone(t, drive, other).UnlockWithPassword(ctx, "wrong"), ErrInput)
	}

	wantCode(t, newPhone(t, newCloud(), account).UnlockWithPassword(ctx, "wrong"), ErrNoBackup)
	withFakeClock(t, func(t *testing.T) {
		offline := drive.copy()
		offline.setFault(offlineFrom(1))
		wantCode(t, newPhone(t, offline, account).UnlockWithPassword(t.Context(), "wrong"), ErrOffline)
	})
	withoutHalf := drive.copy()
	withoutHalf.lose(drive.named(cardHalfName)[0])
	wantCode(t, newPhone(t, withoutHalf, account).UnlockWithPassword(ctx, "wrong"), ErrDamaged)

	wantTriesLeft(t, p, 9)
}

func TestVaultFailures(t *testing.T) {
	ctx := t.Context()
	server := newAppServer(t, 1)
	p, drive, account := passwordPhone(t, server)

	server.down = true
	newDrive := newCloud()
	newcomer := newPhone(t, newDrive, &userAccount{appServer: server})
	wantCode(t, newcomer.TurnOnWithPassword(ctx, password), ErrOffline)
	server.down = false

	appKey := server.key
	server.key = ed25519.NewKeyFromSeed(randomBytes(ed25519.SeedSize))
	wantCode(t, newcomer.TurnOnWithPassword(ctx, password), ErrFailed, "ticket")
	server.key = appKey
	if left := newDrive.named(""); len(left) > 0 || newcomer.status().State != Off {
		t.Errorf("the failed calls have left %d objects", len(left))
	}

	// The backup is made, but each run says that the password does not work, until the server is back.
	server.vault.Servers[0].Stop()
	wantCode(t, newPhone(t, drive, account).UnlockWithPassword(ctx, password), ErrOffline)
	p.makeMaintenanceDue()
	for range 2 {
		before := p.status().LastBackup
		wantCode(t, p.backUpChat("tuesday"), ErrFailed, "0 of the 1 servers")
		if !p.status().LastBackup.After(before) {
			t.Error("Status does not show the new backup")
		}
	}

	server.vault.Servers[0].Start()
	must(t, p.backUpChat("wednesday"))
	must(t, newcomer.TurnOnWithPassword(ctx, password))
}

func TestNoSecretInPlainFiles(t *testing.T) {
	p, _, _ := passwordPhone(t, newAppServer(t, 1))
	must(t, p.do(t.Context(), On, func(c *call, _ context.Context) error {
		encoded, err := json.Marshal(c.Key)
		card, _ := client.ParseCard(c.Card)
		secrets := []string{string(c.Key), string(encoded), keyring.Paper(c.key)[0], card.Address, "monday", password}
		for name, content := range readTree(t, p.config.StateDir) {
			for i, secret := range secrets {
				if strings.Contains(content, secret) {
					t.Errorf("%s contains secret %d", name, i)
				}
			}
		}
		return err
	}))
}

func TestSignTicketRefusesBadInput(t *testing.T) {
	key := ed25519.NewKeyFromSeed(randomBytes(ed25519.SeedSize))
	vault := strings.Repeat("ab", len(protocol.VaultID{}))
	owner := strings.Repeat("cd", len(protocol.PublicKey{}))
	_, err := SignTicket(key, vault, owner)
	must(t, err)

	// An owner has only one spelling, so that a server can count the owners of an account by their texts.
	for _, bad := range []string{"", "zz", owner + "00", owner[2:], strings.ToUpper(owner)} {
		_, err = SignTicket(key, vault, bad)
		wantCode(t, err, ErrInput)
	}
	_, err = SignTicket(key[:32], vault, owner)
	wantCode(t, err, ErrInput)
}
