package friends_test

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/friends"
	"coffer/vault/internal/worldtest"
	"coffer/vault/protocol"
)

// relay is a port on Cleo's computer that passes connections on to another server.
type relay struct {
	address string
	sources sync.Map // each connection to that server, by the address from which the server sees it
}

func newRelay(w *worldtest.World, to *testvault.Server) *relay {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	w.Must(err)
	w.T.Cleanup(func() { l.Close() })
	r, target := &relay{address: l.Addr().String()}, to.Address()

	pipe := func(out, in net.Conn) {
		io.Copy(out, in)
		out.Close()
	}
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", target)
			if err != nil {
				in.Close()
				continue
			}
			r.sources.Store(out.LocalAddr().String(), out)
			go pipe(out, in)
			go pipe(in, out)
		}
	}()
	return r
}

// sabotage is what a relay does to a request that it has passed on over conn. The request reaches the server's handler only if
// this returns.
type sabotage func(t *testing.T, conn *net.TCPConn, q *http.Request)

func drop(*testing.T, *net.TCPConn, *http.Request) { panic(http.ErrAbortHandler) }

func delay(t *testing.T, _ *net.TCPConn, _ *http.Request) {
	<-t.Context().Done()
	panic(http.ErrAbortHandler)
}

// halfClose makes the server believe that the client has left. The server's own refusal or empty answer still gets through.
func halfClose(t *testing.T, conn *net.TCPConn, q *http.Request) {
	body, err := io.ReadAll(q.Body)
	if err != nil || conn.CloseWrite() != nil {
		drop(t, conn, q)
	}
	q.Body = io.NopCloser(bytes.NewReader(body))
	<-q.Context().Done()
}

// attack makes the relay sabotage everything but gossip on its way to s. A relay can tell the requests apart by their sizes,
// which the test imitates at the receiving end.
func (r *relay) attack(t *testing.T, s *testvault.Server, how sabotage) {
	fault := func(out http.ResponseWriter, q *http.Request, h http.Handler) {
		if conn, relayed := r.sources.Load(q.RemoteAddr); relayed && q.URL.Path != protocol.PathGossip {
			how(t, conn.(*net.TCPConn), q)
		}
		h.ServeHTTP(out, q)
	}
	s.Fault.Store(&fault)
}

// public returns a name for a loopback address. Like a router's name, and unlike the address itself, it counts as public.
func public(address string) string { return strings.Replace(address, "127.0.0.1", "localhost", 1) }

// Cleo's server names ports of its own that lead to the honest servers. When those move, the laptop finds them there
// first. The card must still name each server's own address, or Cleo could close all of them.
func TestHostileRelayStaysOffCard(t *testing.T) {
	need.Slow(t)
	w := worldtest.New(t, 3)
	var relays []string
	for _, s := range w.Servers[:2] {
		s.Move()
		relays = append(relays, newRelay(w, s).address)
	}
	testvault.Forge(w.Servers[2], protocol.PathGossip, func(n *protocol.GossipResponse) { n.Addresses = relays })
	w.WaitWorking(w.Anna, 3)

	var want []string
	for _, s := range w.Servers {
		want = append(want, s.Address())
	}
	if got := w.Check(w.Anna).Password.Card.Address; got != strings.Join(want, ",") {
		t.Errorf("the card has %s, want %s. Cleo's ports are %s", got, want, relays)
	}
}

// Ben tells his laptop the server's public address, and it reaches the other friends' cards.
func TestServerAdvertisesOwnersAddress(t *testing.T) {
	w := worldtest.New(t, 3)
	ben := w.Servers[1]
	w.Must(w.Laptops[1].SetPublicAddress(t.Context(), public(ben.Address())))
	w.Check(w.Laptops[1])
	ben.Stop()
	ben.Start()

	w.Eventually("Anna's card lists the address", func() error {
		if !strings.Contains(w.Check(w.Anna).Password.Card.Address, public(ben.Address())) {
			return client.ErrOffline
		}
		return nil
	})
}

// storeAddress restarts a server, which then believes that it has last reached another one at address.
func storeAddress(w *worldtest.World, s, other *testvault.Server, address string) {
	s.Stop()
	path := filepath.Join(s.Dir, "gossip")
	content, err := os.ReadFile(path)
	w.Must(err)
	vault := new(friends.Vault)
	w.Must(vault.UnmarshalBinary(content))

	vault.SetWorking(other.ID, address)
	content, err = vault.MarshalBinary()
	w.Must(err)
	w.Must(os.WriteFile(path, content, 0o600))
	s.Start()
}

// Cleo's relays have got onto the card and into the address books of both honest servers, and her own server takes no
// part.
func TestRelayCannotBlockRecovery(t *testing.T) {
	for name, how := range map[string]sabotage{"drops": drop, "delays": delay, "half-closes": halfClose} {
		t.Run(name, func(t *testing.T) {
			if name == "delays" {
				need.Slow(t)
			}
			w := worldtest.New(t, 3)
			w.Servers[2].Stop()

			var relays []*relay
			for _, s := range w.Servers[:2] {
				relays = append(relays, newRelay(w, s))
			}

			// The relays block the log as well, so the guesses need not wait for it.
			for i, s := range w.Servers[:2] {
				s.OrderTime = time.Millisecond
				storeAddress(w, s, w.Servers[1-i], public(relays[1-i].address))
			}
			card := client.Card{Address: public(relays[0].address) + "," + public(relays[1].address), Code: w.Card.Code}
			recovery := w.Find(card)
			for i, s := range w.Servers[:2] {
				relays[i].attack(t, s, how)
			}

			if got, err := recovery.Try(t.Context(), "right"); err != nil || got.Warning != nil {
				t.Errorf("%+v, %v", got, err)
			}
		})
	}
}

// Ben's server does not know the address at which others reach it, and the card lacks it too. Cleo's relay has reached the
// server first, so only Anna's server can tell the client another way.
func TestClientFallsBackToOtherServersHints(t *testing.T) {
	w := worldtest.New(t, 3)
	anna, ben := w.Servers[0], w.Servers[1]
	w.Servers[2].Stop()
	hostile := newRelay(w, ben)
	recoveryCard := client.Card{Address: anna.Address() + "," + public(hostile.address), Code: w.Card.Code}

	hostile.attack(t, ben, drop)
	testvault.Forge(ben, protocol.PathGossip, func(g *protocol.GossipResponse) { g.Addresses = nil })
	attacked := *ben.Fault.Load()
	loseRace := func(out http.ResponseWriter, q *http.Request, h http.Handler) {
		_, relayed := hostile.sources.Load(q.RemoteAddr)
		if isClient := len(q.TLS.PeerCertificates) == 0; isClient && !relayed && q.URL.Path == protocol.PathGossip {
			panic(http.ErrAbortHandler)
		}
		attacked(out, q, h)
	}
	ben.Fault.Store(&loseRace)

	if got, err := w.Find(recoveryCard).Try(t.Context(), "right"); err != nil || got.Warning != nil {
		t.Errorf("%+v, %v", got, err)
	}
}
