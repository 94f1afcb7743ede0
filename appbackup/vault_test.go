package appbackup

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/test/testvault"
	"coffer/vault/protocol"
)

// withVaultID returns the group of a vault, with the id of another one.
func withVaultID(t *testing.T, text, other string) string {
	group, err := protocol.ParseGroup(text)
	must(t, err)
	imitated, err := protocol.ParseGroup(other)
	must(t, err)
	group.Membership.Vault = imitated.Membership.Vault
	group.Membership.Number = imitated.Membership.Number + 1
	return group.String()
}

func TestAppServerCannotChooseVault(t *testing.T) {
	need.Slow(t)
	ctx := t.Context()
	honest, hostile := newAppServer(t, 1), newAppServer(t, 1)
	accounts := func(s *appServer) int { return s.vault.Servers[0].Accounts() }

	// The backend names a vault that the app does not know.
	backend := *hostile
	backend.pinned = honest.pinned
	p := newPhone(t, newCloud(), &userAccount{appServer: &backend})
	wantCode(t, p.TurnOnWithPassword(ctx, password), ErrOutdated, "does not trust")

	// It names its own keys and servers under the id of the trusted vault.
	backend.key = honest.key
	backend.group = withVaultID(t, hostile.group, honest.group)
	must(t, p.TurnOnWithPassword(ctx, password))
	if accounts(hostile) != 0 || accounts(honest) != 1 {
		t.Errorf("the hostile vault has %d accounts, and the trusted one %d", accounts(hostile), accounts(honest))
	}

	// A phone that joined the hostile vault before it had pins sends it no new password, and a new phone no guess.
	victim, drive, account := passwordPhone(t, hostile)
	for _, p := range []*phone{victim, newPhone(t, drive, account)} {
		p.config.Vaults = []string{honest.pinned}
		p.restart()
		if p == victim {
			wantCode(t, p.SetPassword(ctx, otherPassword), ErrOutdated)
		} else {
			wantCode(t, p.UnlockWithPassword(ctx, "a guess"), ErrOutdated)
		}
	}
	wantTriesLeft(t, newPhone(t, drive, account), 9)

	// The same holds if the pinned vault has the id of the hostile one, because the keys are what is pinned.
	pinned := []string{withVaultID(t, honest.group, hostile.group)}
	next := newPhone(t, drive, account)
	victim.config.Vaults, next.config.Vaults = pinned, pinned
	victim.restart()
	next.restart()
	wantCode(t, victim.SetPassword(ctx, otherPassword), ErrOffline)
	wantCode(t, next.UnlockWithPassword(ctx, password), ErrOffline)
	wantTriesLeft(t, newPhone(t, drive, account), 8)
}

func TestVaultsAreChecked(t *testing.T) {
	server := newAppServer(t, 1)
	p := newPhone(t, newCloud(), &userAccount{appServer: server})
	for _, vaults := range [][]string{{"nonsense"}, {server.group, server.group}} {
		p.config.Vaults = vaults
		_, err := Open(p.config)
		wantCode(t, err, ErrInput, "Vaults")
	}

	p.config.Vaults = nil
	p.restart()
	wantCode(t, p.TurnOnWithPassword(t.Context(), password), ErrInput, "Config.Vaults")
}

// guessOnce repeats one guess until the servers have a leader and answer it.
func guessOnce(t *testing.T, p *phone, guess string) (err error) {
	testuser.Retry(t, "the vault answers", func() error {
		if err = p.UnlockWithPassword(t.Context(), guess); errors.Is(err, ErrOffline) {
			return err
		}
		return nil
	})
	return err
}

func TestOneServerDown(t *testing.T) {
	need.Slow(t)
	server := newAppServer(t, 3)
	servers := server.vault.Servers
	servers[2].Stop()
	p, drive, account := passwordPhone(t, server)
	must(t, p.SetPassword(t.Context(), otherPassword))
	wantServers := func(working, wrongTries int) {
		t.Helper()
		got := p.status().Password
		if !got.Set || got.Working != working || got.Needed != 2 || got.Servers != 3 || got.WrongTries != wrongTries {
			t.Fatalf("got %+v, want %d working servers and %d wrong tries", got, working, wrongTries)
		}
	}
	wantServers(2, 0)

	attacker := newPhone(t, drive, account)
	wantCode(t, guessOnce(t, attacker, "first guess"), ErrWrongPassword, "9 tries")

	// The renewal adds the third server, which does not start counting from zero.
	servers[2].Start()
	p.makeMaintenanceDue()
	must(t, p.backUpChat("tuesday"))
	wantServers(3, 1)
	servers[0].Stop()
	wantCode(t, guessOnce(t, attacker, "second guess"), ErrWrongPassword, "8 tries")
	must(t, guessOnce(t, attacker, otherPassword))

	// A minority is never enough.
	servers[1].Stop()
	newcomer := newPhone(t, newCloud(), &userAccount{appServer: server})
	wantCode(t, newcomer.TurnOnWithPassword(t.Context(), password), ErrOffline)
}

// Phones that were lost or switched off during a move learn the new address from the backend or from an app update.
func TestAllServersMoved(t *testing.T) {
	need.Slow(t)
	for _, source := range []string{"backend", "app"} {
		t.Run(source, func(t *testing.T) {
			server := newAppServer(t, 1)
			p, drive, account := passwordPhone(t, server)
			server.vault.Servers[0].Move()

			group, err := protocol.ParseGroup(server.group)
			must(t, err)
			group.Addresses = []string{server.vault.Servers[0].Address()}
			if source == "backend" {
				server.group = group.String()
			} else {
				server.pinned = group.String()
			}
			must(t, newPhone(t, drive, account).UnlockWithPassword(t.Context(), password))

			p.config.Vaults = []string{server.pinned}
			p.restart()
			must(t, p.SetPassword(t.Context(), otherPassword))
		})
	}
}

// ErrNoTries would invite the user to delete a backup that their password unlocks once the outage is over.
func TestOnlyServerWithoutAccountIsOnline(t *testing.T) {
	need.Slow(t)
	server := newAppServer(t, 3)
	servers := server.vault.Servers
	servers[2].Stop()
	_, drive, account := passwordPhone(t, server)

	servers[0].Stop()
	servers[1].Stop()
	servers[2].Start()
	next := newPhone(t, drive, account)
	wantCode(t, next.UnlockWithPassword(t.Context(), password), ErrOffline)

	servers[0].Start()
	servers[1].Start()
	must(t, guessOnce(t, next, password))
}

func TestPasswordReminder(t *testing.T) {
	ctx := t.Context()
	server := newAppServer(t, 1)
	p, drive, account := passwordPhone(t, server)
	attacker := newPhone(t, drive, account)
	wantTriesLeft(t, attacker, 9)

	// A reminder sends nothing, so it neither uses nor clears a try.
	server.vault.Servers[0].Stop()
	for typed, want := range map[string]bool{password: true, otherPassword: false, "": false} {
		if right, err := p.CheckPassword(ctx, typed); right != want || err != nil {
			t.Errorf("CheckPassword(%q) = %t, %v", typed, right, err)
		}
	}
	server.vault.Servers[0].Start()
	p.makeMaintenanceDue()
	must(t, p.backUpChat("tuesday"))
	if got := p.status().Password; got.WrongTries != 1 || got.NeedsEntry {
		t.Errorf("Status: %+v", got)
	}

	// A phone that was unlocked with the key has nothing to compare with.
	key, err := p.ShowKey(ctx)
	must(t, err)
	next := nextPhone(t, drive, account, key, "tuesday")
	must(t, next.backUpChat("wednesday"))
	_, err = next.CheckPassword(ctx, password)
	wantCode(t, err, ErrState, "SetPassword")
	if got := next.status().Password; !got.NeedsEntry {
		t.Errorf("Status on the next phone: %+v", got)
	}
}

// undeletableDrive refuses all deletions.
type undeletableDrive struct{ *cloud }

func (undeletableDrive) Delete(context.Context, string) error { return ErrDenied }

// Delete has removed the password and nothing else, and the user keeps the backups.
func TestInterruptedDeleteFailsRunUntilNewPassword(t *testing.T) {
	ctx := t.Context()
	p, drive, account := passwordPhone(t, newAppServer(t, 1))
	must(t, p.backUpChat("monday"))
	p.switchTo(undeletableDrive{drive})
	wantCode(t, p.Delete(ctx, p.find().ID), ErrDenied)

	p.switchTo(drive)
	for range 2 {
		wantCode(t, p.backUpChat("tuesday"), ErrFailed, "SetPassword")
	}
	if status := p.status().Password; status.Working > 0 {
		t.Errorf("the password seems to work: %+v", status)
	}

	must(t, p.SetPassword(ctx, otherPassword))
	must(t, p.backUpChat("wednesday"))
	must(t, newPhone(t, drive, account).UnlockWithPassword(ctx, otherPassword))
}

func TestRemovePassword(t *testing.T) {
	ctx := t.Context()
	p, drive, account := passwordPhone(t, newAppServer(t, 1))
	wantCode(t, p.RemovePassword(ctx), ErrInput, "nothing else")
	key, err := p.ShowKey(ctx)
	must(t, err)
	wantCode(t, p.RemovePassword(ctx), ErrInput, "nothing else")
	must(t, p.ConfirmKey(ctx, key))

	kept := newPhone(t, drive.copy(), &userAccount{appServer: account.appServer, manifest: account.manifest})
	must(t, p.RemovePassword(ctx))
	must(t, p.RemovePassword(ctx))
	wantCode(t, kept.UnlockWithPassword(ctx, password), ErrNoTries)
	wantCode(t, newPhone(t, drive, account).UnlockWithPassword(ctx, password), ErrInput, "no password")

	next := nextPhone(t, drive, account, key, "monday")
	next.makeMaintenanceDue()
	must(t, next.backUpChat("tuesday"))
	if next.status().Password.Set || next.find().HasPassword {
		t.Error("the password is still listed")
	}
	must(t, next.SetPassword(ctx, otherPassword))
	must(t, newPhone(t, drive, account).UnlockWithPassword(ctx, otherPassword))
}

// An attacker who stops before the tenth guess is reported, and loses their copy of the card to the next password.
func TestAttackBelowTenGuesses(t *testing.T) {
	need.Slow(t)
	ctx := t.Context()
	p, drive, account := passwordPhone(t, newAppServer(t, 1))
	steal := func() *phone {
		attacker := newPhone(t, drive.copy(), &userAccount{appServer: account.appServer, manifest: account.manifest})
		wantTriesLeft(t, attacker, 9)
		return attacker
	}
	restore := func() *phone {
		next := newPhone(t, drive, account)
		wantCode(t, next.UnlockWithPassword(ctx, "a typo"), ErrWrongPassword)
		next.restart()
		must(t, next.UnlockWithPassword(ctx, password))
		must(t, next.Restore(ctx, RestoreOptions{}))
		must(t, next.backUpChat("tuesday"))
		return next
	}

	attacker := steal()
	must(t, p.SetPassword(ctx, password))
	wantCode(t, attacker.UnlockWithPassword(ctx, password), ErrNoTries)
	if restore().status().Password.Attacked {
		t.Error("the user's own typo counts as an attack")
	}

	// A restore clears the count, but must not hide the attack.
	attacker = steal()
	p = restore()
	if !p.status().Password.Attacked {
		t.Error("the restore has hidden the attack")
	}
	must(t, p.SetPassword(ctx, password))
	wantCode(t, attacker.UnlockWithPassword(ctx, password), ErrNoTries)
	if p.status().Password.Attacked {
		t.Error("a new password does not end the warning")
	}
	restore()
}

// Unlocking clears the count of wrong guesses, so only the phone remembers that the card must be replaced.
func TestNewPasswordReplacesAttackedCard(t *testing.T) {
	ctx := t.Context()
	p, drive, account := passwordPhone(t, newAppServer(t, 1))
	attacker := newPhone(t, drive.copy(), &userAccount{appServer: account.appServer, manifest: account.manifest})
	must(t, p.do(ctx, On, func(c *call, _ context.Context) error {
		c.Password.Attacked = true
		return c.save()
	}))

	must(t, p.SetPassword(ctx, otherPassword))
	wantCode(t, attacker.UnlockWithPassword(ctx, otherPassword), ErrNoTries)
}

// The user has restored with the passkey because they have forgotten the password.
func TestForgottenPasswordIsNoUnlockMethod(t *testing.T) {
	ctx := t.Context()
	p, drive, account := passwordPhone(t, newAppServer(t, 1))
	secret := randomBytes(32)
	must(t, p.AddPasskey(ctx, "id", secret))
	if p.status().PasskeyOnly() {
		t.Error("a working password does not count")
	}

	next := newPhone(t, drive, account)
	must(t, next.UnlockWithPasskey(ctx, secret))
	must(t, next.Restore(ctx, RestoreOptions{}))
	must(t, next.backUpChat("tuesday"))
	if !next.status().PasskeyOnly() {
		t.Error("Status does not warn")
	}
	wantCode(t, next.RemovePasskey(ctx, "id"), ErrInput, "nothing else")
}

// Each attempt is a new start of the app, which cannot repeat an earlier guess for free.
func TestRightPasswordKeepsItsTries(t *testing.T) {
	need.Slow(t)
	server := newAppServer(t, 3)
	server.vault.SetTime(time.Now())
	_, drive, account := passwordPhone(t, server)
	unlock := func() error { return newPhone(t, drive, account).UnlockWithPassword(t.Context(), password) }

	server.vault.Servers[2].Stop()
	testvault.Refuse(server.vault.Servers[1], protocol.PathGuess, protocol.Refusal{Reason: protocol.Full})
	wantCode(t, unlock(), ErrOffline, "9 tries left")
	wantCode(t, unlock(), ErrOffline, "No try was counted")

	server.vault.Servers[1].Fault.Store(nil)
	err := unlock()
	for err == nil {
		err = unlock()
	}
	wantCode(t, err, ErrOffline, "too often today")

	server.vault.SetTime(server.vault.Now().Add(24 * time.Hour))
	wantTriesLeft(t, newPhone(t, drive, account), 8)
}

func TestParseGroupNamesItsSource(t *testing.T) {
	_, err := parseGroup("coffer-group-1.AAAA")
	if !errors.Is(err, protocol.ErrNotGroup) || !strings.Contains(err.Error(), `not the output of "coffer`) {
		t.Errorf("got %v", err)
	}
}
