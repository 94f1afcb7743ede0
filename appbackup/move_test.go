package appbackup

import (
	"context"
	"slices"
	"testing"
	"time"

	"coffer/test/need"
)

func (p *phone) switchTo(drive Drive) {
	p.config.Drive = drive
	p.restart()
}

func TestUsersShareDrive(t *testing.T) {
	drive := newCloud()
	phoneOf := func(user string) *phone {
		p := newPhone(t, drive, nil)
		p.config.User = user
		p.restart()
		return p
	}

	keys := make(map[string]string)
	for _, user := range []string{"", "work", "private"} {
		p := phoneOf(user)
		_, err := p.Find(t.Context())
		wantCode(t, err, ErrNoBackup)
		keys[user] = p.turnOn()
		must(t, p.backUpChat("chat of "+user))
	}
	wantCode(t, phoneOf("work").UnlockWithKey(t.Context(), keys["private"]), ErrWrongKey)

	p := phoneOf("work")
	must(t, p.Delete(t.Context(), p.find().ID))
	delete(keys, "work")
	for user, key := range keys {
		p := phoneOf(user)
		must(t, p.UnlockWithKey(t.Context(), key))
		must(t, p.Restore(t.Context(), RestoreOptions{}))
		if p.chat != "chat of "+user {
			t.Errorf("%q has restored %q", user, p.chat)
		}
		must(t, p.Run(t.Context()))
	}
}

func TestMoveKeepsUnlockMethods(t *testing.T) {
	ctx := t.Context()
	p, oldDrive, account := passwordPhone(t, newAppServer(t, 1))
	secret := randomBytes(32)
	must(t, p.AddPasskey(ctx, "id", secret))
	key, err := p.ShowKey(ctx)
	must(t, err)

	drive := newCloud()
	p.switchTo(drive)
	wantCode(t, p.backUpChat("tuesday"), ErrNoBackup)
	must(t, p.Move(ctx))
	if !p.status().LastBackup.IsZero() {
		t.Error("Status shows a backup that is not in this drive")
	}
	p.makeMaintenanceDue()
	must(t, p.backUpChat("tuesday"))
	must(t, p.Move(ctx))

	must(t, newPhone(t, drive, account).UnlockWithPassword(ctx, password))
	must(t, newPhone(t, drive, account).UnlockWithPasskey(ctx, secret))
	wantCode(t, unlockedPhone(t, oldDrive, account, key).Restore(ctx, RestoreOptions{}), ErrDamaged, "missing the backup")
	next := unlockedPhone(t, drive, account, key)
	must(t, next.Restore(ctx, RestoreOptions{}))
	wantFiles(t, next, p.files())
	if next.chat != "tuesday" {
		t.Errorf("restored %q", next.chat)
	}

	p.switchTo(newCloud())
	wantCode(t, p.Move(ctx), ErrNotOwner)
}

func TestMoveRefuses(t *testing.T) {
	taken := newCloud()
	firstPhone(t, taken, nil)
	p, _ := firstPhone(t, newCloud(), nil)
	p.switchTo(taken)
	wantCode(t, p.Move(t.Context()), ErrExists)

	p, _, _ = phoneWithPendingFiles(t, newCloud())
	p.switchTo(newCloud())
	wantCode(t, p.Move(t.Context()), ErrState, "RestoreFiles")
}

func TestInterruptedMove(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		p, key := firstPhone(t, newCloud(), nil)
		for request := 1; ; request++ {
			drive := newCloud()
			drive.setFault(offlineFrom(request))
			p.switchTo(drive)
			interrupted := p.Move(t.Context()) != nil

			drive.setFault(nil)
			must(t, p.Move(t.Context()))
			time.Sleep(day)
			must(t, p.backUpChat("tuesday"))
			nextPhone(t, drive, nil, key, "tuesday")
			if !interrupted {
				return
			}
		}
	})
}

// A token that is renewed during a call may belong to another account.
func TestSwitchOfDrivesDuringRun(t *testing.T) {
	drive, account := newCloud(), new(userAccount)
	signedIn := &struct{ Drive }{drive}
	p, key := firstPhone(t, signedIn, account)
	p.onExport = func(dir string) error {
		signedIn.Drive = newCloud()
		p.onExport = nil
		return p.Export(t.Context(), dir)
	}

	wantCode(t, p.backUpChat("tuesday"), ErrNoBackup)
	nextPhone(t, drive, account, key, "monday")
}

// The system kills the app during Delete, after which Run finds no backup and the app offers Move. What the deletion has
// left must not make the next backup rely on data that is gone.
func TestMoveAfterInterruptedDelete(t *testing.T) {
	need.Slow(t)
	withFakeClock(t, func(t *testing.T) {
		for request := 1; ; request++ {
			drive := newCloud()
			p, key := firstPhone(t, &packsFirst{drive}, nil)
			id := p.find().ID
			drive.setFault(offlineFrom(request))
			if p.Delete(t.Context(), id) == nil {
				return
			}

			drive.setFault(nil)
			must(t, p.Move(t.Context()))
			must(t, p.backUpChat("tuesday"))
			nextPhone(t, drive.copy(), nil, key, "tuesday")

			time.Sleep(day)
			must(t, p.backUpChat("wednesday"))
		}
	})
}

// packsFirst is a drive on which the deletion of a pack overtakes that of an index object.
type packsFirst struct{ *cloud }

func (d packsFirst) Delete(ctx context.Context, id string) error {
	if slices.ContainsFunc(d.named(indexFolder), func(o cloudObject) bool { return o.ID == id }) {
		time.Sleep(time.Second)
	}
	return d.cloud.Delete(ctx, id)
}
