package main

import (
	"crypto/ed25519"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"coffer/appbackup"
)

const (
	// maxManifest is the size limit for a manifest in bytes. Real manifests take a few hundred.
	maxManifest = 4096

	// Each backup key permanently occupies a slot in the vault, so a user gets at most maxNewOwners per ownerPeriod.
	// They may all be used on one day, because a user whose phone was stolen needs a new key immediately.
	maxNewOwners = 10
	ownerPeriod  = 30 * 24 * time.Hour
)

// server is the part of the app's server that passwords need. It never sees a password, a key or a message.
type server struct {
	key   ed25519.PrivateKey // signs tickets
	group string             // printed by "coffer-vault cluster group"
	users sync.Map           // a *user for each name; a real server has a database here
}

// user is what the server stores for each account.
type user struct {
	mu       sync.Mutex
	manifest string
	owners   map[string]time.Time // when each backup key got its first ticket
}

func newServer(key ed25519.PrivateKey, group string) http.Handler {
	s := &server{key: key, group: group}

	mux := http.NewServeMux()
	mux.Handle("GET /manifest", s.signedIn(s.loadManifest))
	mux.Handle("PUT /manifest", s.signedIn(s.saveManifest))
	mux.Handle("GET /group", s.signedIn(s.showGroup))
	mux.Handle("POST /ticket/{vault}/{owner}", s.signedIn(s.signTicket))
	return mux
}

// signedIn authenticates a request. REPLACE THIS with your own session handling: it accepts any name as a session.
func (s *server) signedIn(handle func(http.ResponseWriter, *http.Request, *user)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		name, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
		if !ok {
			http.Error(w, "sign in first", http.StatusUnauthorized)
			return
		}

		stored, _ := s.users.LoadOrStore(name, &user{owners: make(map[string]time.Time)})
		u := stored.(*user)
		u.mu.Lock()
		defer u.mu.Unlock()
		handle(w, r, u)
	}
}

// loadManifest responds with the user's manifest, or an empty body if there is none.
func (s *server) loadManifest(w http.ResponseWriter, _ *http.Request, u *user) {
	io.WriteString(w, u.manifest)
}

// saveManifest stores the request body as the user's manifest. A real server must store the manifest
// durably before responding, because the password cannot unlock the backup without it.
func (s *server) saveManifest(w http.ResponseWriter, r *http.Request, u *user) {
	manifest, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxManifest))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	u.manifest = string(manifest)
}

func (s *server) showGroup(w http.ResponseWriter, _ *http.Request, _ *user) {
	io.WriteString(w, s.group)
}

// signTicket issues a ticket that lets one of the user's backup keys use the vault.
func (s *server) signTicket(w http.ResponseWriter, r *http.Request, u *user) {
	owner := r.PathValue("owner")
	_, known := u.owners[owner]
	if !known && u.recentOwners() >= maxNewOwners {
		http.Error(w, "you have started too many backups this month", http.StatusTooManyRequests)
		return
	}

	ticket, err := appbackup.SignTicket(s.key, r.PathValue("vault"), owner)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if !known {
		u.owners[owner] = time.Now()
	}
	io.WriteString(w, ticket)
}

func (u *user) recentOwners() (n int) {
	for _, since := range u.owners {
		if time.Since(since) < ownerPeriod {
			n++
		}
	}
	return n
}
