//go:build linux

package main

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// A server that runs already admits an app, follows a change of its key, and dismisses it.
func TestAppFlags(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := prepareMachine(t, "Anna")
	metrics := testuser.FreeAddress(t)
	m.flags = append(m.flags, "--metrics", metrics)
	m.start()
	anna := m.registerOnSingleServer()
	group, err := anna.laptop.Group(t.Context())
	must(t, err)

	restart := func(flags ...string) {
		m.Stop()
		m.flags = flags
		m.start()
	}
	signUp := func(app ed25519.PrivateKey) error {
		phone := &client.Client{Path: filepath.Join(t.TempDir(), "vault"), Keys: make([][32]byte, 1)}
		rand.Read(phone.Keys[0][:])
		phone.Ticket = func(_ context.Context, vault protocol.VaultID, owner protocol.PublicKey) ([]byte, error) {
			return protocol.NewTicket(app, vault, owner), nil
		}
		must(t, phone.JoinGroup(group.String()))
		_, err := phone.Register(t.Context(), "right", false)
		return err
	}
	oldPublic, oldKey, _ := ed25519.GenerateKey(nil)
	newPublic, newKey, _ := ed25519.GenerateKey(nil)

	restart("--app", hex.EncodeToString(oldPublic), "--app", hex.EncodeToString(newPublic), "--max-accounts", "3")
	must(t, signUp(oldKey))
	restart()
	must(t, signUp(newKey))
	if err := signUp(newKey); !errors.As(err, new(*protocol.Refusal)) {
		t.Errorf("a user above the limit: %v", err)
	}

	restart("--app", hex.EncodeToString(newPublic), "--max-accounts", "9")
	must(t, signUp(newKey))
	if err := signUp(oldKey); !errors.Is(err, client.ErrTicket) {
		t.Errorf("a ticket of the old key: %v", err)
	}
	restart("--app", "none")
	if err := signUp(newKey); !errors.Is(err, client.ErrTicket) {
		t.Errorf("a ticket of a dismissed app: %v", err)
	}

	anna.wantRecovers()
	response, err := http.Get("http://" + metrics + "/metrics")
	must(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || !regexp.MustCompile(`(?m)^coffer_vault_log_bytes [1-9]`).Match(text) {
		t.Errorf("the metrics lack the size of the log: %v\n%s", err, text)
	}
}
