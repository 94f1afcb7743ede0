package appbackup

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/upstream"
)

func TestDriveBackendContract(t *testing.T) {
	need.Slow(t)
	backendtest.Run(t, backendtest.Subject{Open: func(t *testing.T) upstream.Backend {
		return newDriveBackend(newCloud(), filepath.Join(t.TempDir(), recentFile), func(err error) { t.Error(err) })
	}})
}

// brokenDrive spoils the results of one method.
type brokenDrive struct {
	*cloud
	noID, shortGet  bool
	putErr, listErr error
}

func (d brokenDrive) Put(ctx context.Context, name string, data []byte) (string, error) {
	if d.noID || d.putErr != nil {
		return "", d.putErr
	}
	return d.cloud.Put(ctx, name, data)
}

func (d brokenDrive) Get(ctx context.Context, id string, offset, length int64) ([]byte, error) {
	if d.shortGet {
		length--
	}
	return d.cloud.Get(ctx, id, offset, length)
}

func (d brokenDrive) List(ctx context.Context) ([]Object, error) {
	if d.listErr != nil {
		return nil, d.listErr
	}
	return d.cloud.List(ctx)
}

func TestBrokenDrives(t *testing.T) {
	for name, c := range map[string]struct {
		drive brokenDrive
		code  Code
	}{
		"Put returns no ID":        {brokenDrive{noID: true}, ErrOffline},
		"Put finds no folder":      {brokenDrive{putErr: fs.ErrNotExist}, ErrOffline},
		"Get returns too little":   {brokenDrive{shortGet: true}, ErrOffline},
		"List fails":               {brokenDrive{listErr: errNoNetwork}, ErrOffline},
		"List finds no folder":     {brokenDrive{listErr: fs.ErrNotExist}, ErrOffline},
		"the user is signed out":   {brokenDrive{listErr: fmt.Errorf("%w: signed out", ErrDenied)}, ErrDenied},
		"the drive is full":        {brokenDrive{putErr: fmt.Errorf("%w: quota", ErrFull)}, ErrFull},
		"the app has another code": {brokenDrive{putErr: fmt.Errorf("%w: of the app", ErrNotOwner)}, ErrOffline},
	} {
		t.Run(name, func(t *testing.T) {
			if pretendsSuccess := c.drive.noID || c.drive.shortGet; !pretendsSuccess {
				need.Slow(t)
			}
			withFakeClock(t, func(t *testing.T) {
				c.drive.cloud = newCloud()
				p, key := firstPhone(t, c.drive.cloud, nil)
				next := unlockedPhone(t, c.drive.cloud, nil, key)
				for _, each := range []*phone{p, next} {
					each.config.Drive = c.drive
					each.restart()
				}

				before := p.status()
				time.Sleep(time.Minute)
				wantCode(t, p.backUpChat("tuesday"), c.code)
				if !reflect.DeepEqual(p.status(), before) {
					t.Error("a failed backup has had its effect")
				}

				err := next.Restore(t.Context(), RestoreOptions{AcceptDamage: true})
				if canRead := !c.drive.shortGet && c.drive.listErr == nil; canRead {
					must(t, err)
				} else {
					wantCode(t, err, c.code)
				}
				if (next.chat == "monday") != (err == nil) {
					t.Errorf("restored %q: %v", next.chat, err)
				}
			})
		})
	}
}

func TestStaleAndUnreliableDrive(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		drive.listingLag = lagBy(50 * time.Minute)
		drive.setFault(func(request int) error {
			if request%7 == 0 {
				return errResponseLost
			}
			return nil
		})
		old, key := firstPhone(t, drive, nil)

		// A power cut has torn the last line.
		recent := filepath.Join(old.config.StateDir, recentFile)
		lines, err := os.ReadFile(recent)
		must(t, err)
		must(t, os.WriteFile(recent, append(lines, `{"ID":"`...), 0o600))
		must(t, old.backUpChat("tuesday"))
		must(t, old.backUpChat("wednesday"))

		time.Sleep(2 * time.Hour)
		old.find()
		if lines, _ := os.ReadFile(recent); len(lines) > 0 {
			t.Errorf("old changes are still recorded: %s", lines)
		}
		p := nextPhone(t, drive, nil, key, "wednesday")
		time.Sleep(time.Hour)
		must(t, p.Delete(t.Context(), p.find().ID))
		if left := drive.named("repo/"); len(left) > 0 {
			t.Errorf("%d objects are left, such as %s", len(left), left[0].Name)
		}
	})
}

// The phone remembers its last uploads, but the drive has lost them.
func TestRecentUploadsAreVerified(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, key := firstPhone(t, drive, nil)
		earlier := drive.copy()
		p.addFile("second", "hill")
		must(t, p.backUpChat("tuesday"))

		drive.rollBackTo(earlier)
		must(t, p.backUpChat("wednesday"))
		if files := nextPhone(t, drive, nil, key, "wednesday").files(); files["second"] != "hill" {
			t.Errorf("restored %q", files)
		}
	})
}

// Without an account, a backup lists the drive again to notice a takeover.
func TestRequestsOfSmallBackup(t *testing.T) {
	for most, account := range map[int]Account{11: new(userAccount), 13: nil} {
		drive := newCloud()
		p, _ := firstPhone(t, drive, account)
		drive.setFault(nil)
		must(t, p.backUpChat("tuesday"))
		if drive.requests > most {
			t.Errorf("%d requests, want at most %d", drive.requests, most)
		}
	}
}

// hangingDrive ignores the context, like a drive behind a binding.
type hangingDrive struct {
	*cloud
	entered func()
	release chan struct{}
}

func (d hangingDrive) Put(context.Context, string, []byte) (string, error) {
	d.entered()
	<-d.release
	return "", errNoNetwork
}

func TestCancelDoesNotWaitForDrive(t *testing.T) {
	drive := newCloud()
	p, _ := firstPhone(t, drive, nil)
	ctx, cancel := context.WithCancel(t.Context())
	hanging := hangingDrive{cloud: drive, entered: cancel, release: make(chan struct{})}
	defer close(hanging.release)

	p.config.Drive = hanging
	p.restart()
	wantCode(t, p.Run(ctx), ErrCanceled)
	wantCode(t, p.TurnOff(ctx), ErrCanceled)
	if p.status().State != On {
		t.Error("a canceled call has had its effect")
	}
}
