package appbackup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"coffer/keyring"
	"coffer/seal"
	"coffer/test/exhaustive"
	"coffer/test/need"
	"coffer/upstream"
)

func TestOpenRefusesBadConfig(t *testing.T) {
	good := newPhone(t, newCloud(), nil).config
	for name, spoil := range map[string]func(*Config){
		"no StateDir":       func(c *Config) { c.StateDir = "" },
		"relative StateDir": func(c *Config) { c.StateDir = "state" },
		"relative Files":    func(c *Config) { c.Files = "media" },
		"Files in StateDir": func(c *Config) { c.Files = c.StateDir + "/media" },
		"StateDir in Files": func(c *Config) { c.StateDir = c.Files + "/other/../state" },
		"the same folder":   func(c *Config) { c.StateDir = c.Files + "/" },
		"Files is the root": func(c *Config) { c.Files = "/" },
		"no Drive":          func(c *Config) { c.Drive = nil },
		"negative Keep":     func(c *Config) { c.Retention = -day },
		"no Data":           func(c *Config) { c.Data = nil },
		"no DeviceKey":      func(c *Config) { c.DeviceKey = nil },
		"short DeviceKey":   func(c *Config) { c.DeviceKey = c.DeviceKey[:31] },
		"one repeated byte": func(c *Config) { c.DeviceKey = bytes.Repeat([]byte{7}, 32) },
	} {
		t.Run(name, func(t *testing.T) {
			config := good
			spoil(&config)
			_, err := Open(config)
			wantCode(t, err, ErrInput)
		})
	}

	good.Files = good.StateDir + "-media"
	_, err := Open(good)
	must(t, err)
}

func TestStates(t *testing.T) {
	ctx := t.Context()
	drive := newCloud()
	on, key := firstPhone(t, drive, nil)
	phones := map[State]*phone{On: on, Off: newPhone(t, drive, nil), Restoring: unlockedPhone(t, drive, nil, key)}

	for state, p := range phones {
		if got := p.status().State; got != state {
			t.Errorf("the state is %q, want %q", got, state)
		}
		if state != Off {
			_, err := p.NewKey(ctx)
			wantCode(t, err, ErrState)
			wantCode(t, p.TurnOnWithKey(ctx, key), ErrState)
			wantCode(t, p.TurnOnWithPassword(ctx, password), ErrState)
			wantCode(t, p.UnlockWithKey(ctx, key), ErrState)
			wantCode(t, p.UnlockWithPassword(ctx, password), ErrState)
		}
		if state != On {
			wantCode(t, p.Run(ctx), ErrState)
			wantCode(t, p.SetPassword(ctx, password), ErrState)
		}
		if state != Restoring {
			wantCode(t, p.Restore(ctx, RestoreOptions{}), ErrState)
		}

		found := p.find()
		if found.HasPassword || found.InOtherDrive || found.Size == 0 || found.Time.IsZero() {
			t.Errorf("Find: %+v", found)
		}
		must(t, p.TurnOff(ctx))
		if status := p.status(); !reflect.DeepEqual(status, Status{State: Off}) {
			t.Errorf("after TurnOff: %+v", status)
		}
	}
	nextPhone(t, drive, nil, key, "monday")
}

func TestKeyInputIsNormalized(t *testing.T) {
	ctx := t.Context()
	drive := newCloud()
	p := newPhone(t, drive, nil)
	other := keyring.PaperText(seal.NewKey())
	wantCode(t, p.TurnOnWithKey(ctx, other), ErrWrongKey)

	key, err := p.NewKey(ctx)
	must(t, err)
	p.restart()
	if again, _ := p.NewKey(ctx); again != key {
		t.Error("NewKey has returned another key")
	}
	mistyped := key[5:9] + key[4:5] + key[:4] + key[9:]
	wantCode(t, p.TurnOnWithKey(ctx, mistyped), ErrInput, "line 1")
	wantCode(t, p.TurnOnWithKey(ctx, other), ErrWrongKey)
	wantCode(t, newPhone(t, drive, nil).UnlockWithKey(ctx, key), ErrNoBackup)

	typed := strings.ToLower(strings.NewReplacer("-", " ", "\n", "").Replace(key))
	must(t, p.TurnOnWithKey(ctx, typed))
	next := newPhone(t, drive, nil)
	wantCode(t, next.UnlockWithKey(ctx, mistyped), ErrInput)
	wantCode(t, next.UnlockWithKey(ctx, ""), ErrInput)
	wantCode(t, next.UnlockWithKey(ctx, other), ErrWrongKey)
	must(t, next.UnlockWithKey(ctx, typed))
	wantCode(t, next.Restore(ctx, RestoreOptions{}), ErrNoBackup)
	wantCode(t, next.Restore(ctx, RestoreOptions{AcceptDamage: true}), ErrNoBackup)
}

func TestSecondCallIsBusy(t *testing.T) {
	p, _ := firstPhone(t, newCloud(), nil)
	twin, err := Open(p.config)
	must(t, err)

	p.onExport = func(dir string) error {
		for _, b := range []*Backup{p.Backup, twin} {
			wantCode(t, b.Run(t.Context()), ErrBusy)
			wantCode(t, b.TurnOff(t.Context()), ErrBusy)
		}
		if p.status().State != On {
			t.Error("Status does not work during a call")
		}
		return os.WriteFile(filepath.Join(dir, "chat"), nil, 0o600)
	}
	must(t, p.Run(t.Context()))
}

func TestDamagedState(t *testing.T) {
	drive := newCloud()
	p, key := firstPhone(t, drive, nil)
	must(t, os.WriteFile(p.path(stateFile), []byte("damaged"), 0o600))
	_, err := p.Status()
	wantCode(t, err, ErrFailed)
	wantCode(t, p.Run(t.Context()), ErrFailed)

	must(t, p.TurnOff(t.Context()))
	must(t, p.UnlockWithKey(t.Context(), key))
}

// The system has copied all folders to a new phone, but not the device key.
func TestCopiedPhone(t *testing.T) {
	ctx := t.Context()
	p, key := firstPhone(t, newCloud(), nil)
	p.addFile("album/second", "hill")
	must(t, p.backUpChat("tuesday"))
	copied := p.dir

	p.config.DeviceKey = randomBytes(32)
	p.restart()
	p.addFile("photo", "newer")
	must(t, os.RemoveAll(filepath.Join(p.config.Files, "album")))
	p.addFile("album", "a file now")
	wantCode(t, p.Run(ctx), ErrState)
	other, err := p.NewKey(ctx)
	must(t, err)
	wantCode(t, p.TurnOnWithKey(ctx, other), ErrExists)

	must(t, p.UnlockWithKey(ctx, key))
	if _, err := os.Stat(copied); err == nil {
		t.Error("the copied state is still there")
	}
	must(t, p.Restore(ctx, RestoreOptions{}))
	if files := p.files(); !maps.Equal(files, map[string]string{"photo": "newer", "album": "a file now"}) {
		t.Errorf("the restore has replaced a file: %q", files)
	}
	must(t, p.Run(ctx))
}

func TestOldPhoneStops(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		old, key := firstPhone(t, drive, nil)

		// For some time, the old phone does not see the new one, and it even writes last.
		drive.listingLag = lagBy(50 * time.Minute)
		p := nextPhone(t, drive, nil, key, "monday")
		must(t, p.backUpChat("new phone"))
		time.Sleep(time.Minute)
		must(t, old.backUpChat("old phone"))

		time.Sleep(time.Hour)
		wantCode(t, old.backUpChat("old phone"), ErrNotOwner)
		wantCode(t, old.Delete(t.Context(), old.find().ID), ErrNotOwner)
		nextPhone(t, drive, nil, key, "new phone")
	})
}

func TestTwoPhonesTurnOn(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		drive.listingLag = lagBy(50 * time.Minute)
		first, _ := firstPhone(t, drive, nil)
		time.Sleep(time.Minute)
		second, key := firstPhone(t, drive, nil)

		time.Sleep(time.Hour)
		drive.listingLag = nil
		wantCode(t, first.backUpChat("first"), ErrNotOwner)
		wantCode(t, first.Delete(t.Context(), first.find().ID), ErrNotOwner)
		must(t, second.backUpChat("second"))
		nextPhone(t, drive, nil, key, "second")
	})
}

func TestDeletedStaysDeleted(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		ctx := t.Context()
		drive := newCloud()
		old, _ := firstPhone(t, drive, nil)
		p := newPhone(t, drive, nil)

		// The drive still lists the deleted objects.
		drive.listingLag = lagBy(50 * time.Minute)
		must(t, p.Delete(ctx, p.find().ID))
		wantCode(t, old.backUpChat("old phone"), ErrNoBackup)
		if left := drive.named(""); len(left) != 1 {
			t.Fatalf("%d objects are left", len(left))
		}

		time.Sleep(time.Hour)
		drive.listingLag = nil
		_, err := p.Find(ctx)
		wantCode(t, err, ErrNoBackup)
		_, key := firstPhone(t, drive, nil)
		wantCode(t, old.backUpChat("old phone"), ErrNoBackup)
		wantCode(t, old.Delete(ctx, old.find().ID), ErrNotOwner)
		nextPhone(t, drive, nil, key, "monday")
	})
}

func TestDeleteRefusesOtherBackups(t *testing.T) {
	ctx := t.Context()
	drive := newCloud()
	owner, _ := firstPhone(t, drive, new(userAccount))
	before := drive.size()
	for _, p := range []*phone{owner, newPhone(t, drive, nil)} {
		for _, id := range []string{"", "..", seal.NewID().String()} {
			wantCode(t, p.Delete(ctx, id), ErrInput)
		}
	}
	if drive.size() != before || owner.status().State != On {
		t.Error("something was deleted")
	}

	ofComputer := newCloud()
	backend := newDriveBackend(ofComputer, filepath.Join(t.TempDir(), recentFile), func(error) {})
	keys := seal.NewKey().Repository(seal.NewID())
	must(t, keyring.SaveTarget(ctx, backend, keys.Target(), upstream.PutOptions{}))
	_, err := keyring.SyncProfile(ctx, backend, keys, keyring.NewProfile(keys, "laptop", time.Now()))
	must(t, err)
	p := newPhone(t, ofComputer, nil)
	wantCode(t, p.Delete(ctx, p.find().ID), ErrInput, "laptop")
	if left := ofComputer.named(""); len(left) != 3 {
		t.Errorf("%d objects are left", len(left))
	}
}

// The user signs in to another drive on the new phone. A new backup must not replace the card of the old one.
func TestWrongDrive(t *testing.T) {
	ctx := t.Context()
	account := new(userAccount)
	old, _ := firstPhone(t, newCloud(), account)
	p := newPhone(t, newCloud(), account)
	key, err := p.NewKey(ctx)
	must(t, err)
	wantCode(t, p.TurnOnWithKey(ctx, key), ErrExists)
	found := p.find()
	if !found.InOtherDrive || !found.Time.Equal(old.status().LastBackup) {
		t.Fatalf("Find: %+v", found)
	}

	must(t, p.Delete(ctx, found.ID))
	p.turnOn()
	must(t, p.backUpChat("new"))
	manifest := account.manifest
	wantCode(t, old.backUpChat("old phone"), ErrNotOwner)
	if account.manifest != manifest {
		t.Error("the old phone has replaced the manifest")
	}
}

func TestRestoreKeepsOtherCard(t *testing.T) {
	_, ownDrive, account := passwordPhone(t, newAppServer(t, 1))
	otherDrive := newCloud()
	_, key := firstPhone(t, otherDrive, nil)

	p := nextPhone(t, otherDrive, account, key, "monday")
	must(t, p.backUpChat("tuesday"))
	must(t, p.Delete(t.Context(), p.find().ID))
	must(t, newPhone(t, ownDrive, account).UnlockWithPassword(t.Context(), password))
}

func TestAccountErrors(t *testing.T) {
	drive := newCloud()
	account := new(userAccount)
	p, key := firstPhone(t, drive, account)
	manifest := account.manifest

	for _, c := range []struct {
		manifest string
		fault    error
		code     Code
	}{
		{manifest, errNoNetwork, ErrOffline},
		{manifest, fmt.Errorf("%w: signed out", ErrDenied), ErrDenied},
		{manifest, fmt.Errorf("%w: of the app", ErrNotOwner), ErrOffline},
		{"<html>", nil, ErrInput},
		{`{"coffer":2,"backups":7}`, nil, ErrOutdated},
	} {
		account.manifest = c.manifest
		account.fault = func() error { return c.fault }
		before := p.status().LastBackup
		wantCode(t, p.backUpChat("tuesday"), c.code)
		if !p.status().LastBackup.After(before) || account.manifest != c.manifest {
			t.Errorf("%s: there is no new backup, or the manifest has changed", c.code)
		}
		wantCode(t, unlockedPhone(t, drive, account, key).Restore(t.Context(), RestoreOptions{AcceptDamage: true}), c.code)
	}
}

// TestInterrupted lets the network fail at each request of a whole story, or cancels the call there. The app then
// repeats the call.
func TestInterrupted(t *testing.T) {
	need.Slow(t)
	for i, how := range []string{"offline", "answer lost", "canceled"} {
		t.Run(how, func(t *testing.T) {
			withFakeClock(t, func(t *testing.T) {
				// Without the tag exhaustive, each request gets one of the three faults.
				step := exhaustive.Rounds(3, 1)
				request := 1 + i%step
				for interruptAt(t, request, how) {
					request += step
				}
				t.Logf("the story has fewer than %d requests", request)
			})
		})
	}
}

// interruptAt reports whether the story has so many requests to the drive and the account.
func interruptAt(t *testing.T, request int, how string) (reached bool) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	drive := newCloud()
	account := new(userAccount)
	requests := 0
	fault := func() error {
		requests++
		switch {
		case requests < request:
			return nil
		case how == "offline":
			return errNoNetwork
		case how == "canceled":
			cancel()
		}
		return errResponseLost
	}
	drive.setFault(func(int) error { return fault() })
	account.fault = fault

	step := func(call func(context.Context) error) {
		err := call(ctx)
		if err == nil {
			return
		}
		if reached || !errors.Is(err, ErrOffline) && !errors.Is(err, context.Canceled) {
			t.Fatalf("request %d: %v", request, err)
		}

		reached = true
		drive.setFault(nil)
		account.fault = nil
		ctx = t.Context()
		if err := call(ctx); err != nil {
			t.Fatalf("request %d, again: %v", request, err)
		}
	}

	old, p := newPhone(t, drive, account), newPhone(t, drive, account)
	old.chat = "monday"
	old.addFile("photo", randomText(9000))
	key, err := old.NewKey(ctx)
	must(t, err)
	step(func(ctx context.Context) error { return old.TurnOnWithKey(ctx, key) })
	step(old.Run)
	step(func(ctx context.Context) error { return p.UnlockWithKey(ctx, key) })
	step(func(ctx context.Context) error { return p.Restore(ctx, RestoreOptions{AcceptDamage: true}) })
	if p.chat != "monday" || !maps.Equal(p.files(), old.files()) {
		t.Fatalf("request %d: restored %q and %d files", request, p.chat, len(p.files()))
	}

	var found Info
	step(func(ctx context.Context) (err error) {
		found, err = p.Find(ctx)
		return err
	})
	step(func(ctx context.Context) error { return p.Delete(ctx, found.ID) })
	if left := drive.named("repo/"); len(left) > 0 || account.manifest != "" || p.status().State != Off {
		t.Fatalf("request %d: %d objects and the manifest %q are left", request, len(left), account.manifest)
	}
	if !reached && requests >= request {
		t.Fatalf("request %d: no call has reported the fault", request)
	}
	return reached
}
