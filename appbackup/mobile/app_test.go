package mobile

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"coffer/appbackup"
)

// slowAccount needs an hour for each request about the manifest.
type slowAccount struct{}

func (slowAccount) LoadManifest() (string, error) {
	time.Sleep(time.Hour)
	return "manifest", nil
}

func (slowAccount) SaveManifest(string) error {
	time.Sleep(time.Hour)
	return nil
}

func (slowAccount) Group() (string, error)                     { return "", errors.New("denied: signed out") }
func (slowAccount) Ticket(vault, owner string) (string, error) { return vault + "/" + owner, nil }

func TestAccountAdapter(t *testing.T) {
	account := adaptAccount(slowAccount{})
	if ticket, err := account.Ticket(t.Context(), "vault", "owner"); ticket != "vault/owner" || err != nil {
		t.Errorf("got %q, %v", ticket, err)
	}
	if _, err := account.Group(t.Context()); !errors.Is(err, appbackup.ErrDenied) {
		t.Errorf("after the user has signed out: %v", err)
	}
}

// A canceled read returns at once. A write waits for the app, because it could otherwise replace a later manifest.
func TestCancelWithSlowAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		account := adaptAccount(slowAccount{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		began := time.Now()
		if _, err := account.Load(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != time.Second {
			t.Errorf("Load returns %v after %v", err, time.Since(began))
		}

		began = time.Now()
		if err := account.Save(ctx, "manifest"); err != nil || time.Since(began) != time.Hour {
			t.Errorf("Save returns %v after %v", err, time.Since(began))
		}
	})
}
