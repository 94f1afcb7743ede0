package worldtest

import (
	"context"
	"crypto/ed25519"
	"errors"
	"sync/atomic"

	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// App is the server of an app.
type App struct {
	w     *World
	key   ed25519.PrivateKey
	Group string      // the servers that the app pins
	Down  atomic.Bool // the app issues no tickets
}

// NewApp returns an app that pins the world's servers. They do not admit its users yet.
func NewApp(w *World) *App {
	group, err := w.Anna.Group(w.T.Context())
	w.Must(err)
	app := NewUnpinnedApp(w)
	app.Group = group.String()
	return app
}

// NewUnpinnedApp is like [NewApp], but the caller must set [App.Group].
func NewUnpinnedApp(w *World) *App {
	_, key, _ := ed25519.GenerateKey(nil)
	return &App{w: w, key: key}
}

// ErrAppDown is the error of [App.Ticket] while the app is down.
var ErrAppDown = errors.New("the app's server is down")

// Ticket is a [client.TicketFunc].
func (a *App) Ticket(_ context.Context, vault protocol.VaultID, owner protocol.PublicKey) ([]byte, error) {
	if a.Down.Load() {
		return nil, ErrAppDown
	}
	return protocol.NewTicket(a.key, vault, owner), nil
}

// Pinned returns the servers that the app trusts.
func (a *App) Pinned(protocol.VaultID) (*protocol.Group, error) { return protocol.ParseGroup(a.Group) }

// NewPhone returns a new user of the app.
func (a *App) NewPhone() *client.Client {
	phone := a.w.NewLaptop()
	phone.Ticket = a.Ticket
	a.w.Must(phone.JoinGroup(a.Group))
	return phone
}

// AdmitAt restarts servers with the key of the app.
func (a *App) AdmitAt(maxAccounts int, servers ...*testvault.Server) {
	for _, s := range servers {
		s.Stop()
		s.Apps = []protocol.PublicKey{protocol.Public(a.key)}
		s.MaxAccounts = maxAccounts
		s.Start()
	}
}
