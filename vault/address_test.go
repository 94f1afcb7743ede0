package vault_test

import (
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// relay returns an address that passes connections on to another address.
func (w *world) relay(to string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	w.must(err)
	w.t.Cleanup(func() { l.Close() })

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
			out, err := net.Dial("tcp", to)
			if err != nil {
				in.Close()
				continue
			}
			go pipe(out, in)
			go pipe(in, out)
		}
	}()
	return l.Addr().String()
}

// Cleo's server names ports of its own that lead to the honest servers. When those move, the laptop finds them there
// first. The card must still name each server's own address, or Cleo could close all of them.
func TestHostileRelayStaysOffCard(t *testing.T) {
	need.Slow(t)
	w := newWorld(t, 3)
	var relays []string
	for _, s := range w.Servers[:2] {
		s.Move()
		relays = append(relays, w.relay(s.Address()))
	}
	forge(w.Servers[2], protocol.PathGossip, func(n *protocol.GossipResponse) { n.Addresses = relays })
	w.waitWorking(w.anna, 3)

	var want []string
	for _, s := range w.Servers {
		want = append(want, s.Address())
	}
	if got := w.check(w.anna).Password.Card.Address; got != strings.Join(want, ",") {
		t.Errorf("the card has %s, want %s. Cleo's ports are %s", got, want, relays)
	}
}

// Each offline address on a card costs five seconds, so a recovery asks all of them at once.
func TestFindAsksAllAddressesAtOnce(t *testing.T) {
	w := newWorld(t, 1)
	card := w.card
	var silent []net.Listener
	for range 2 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		w.must(err)
		defer l.Close()
		silent = append(silent, l)
		card.Address += "," + l.Addr().String()
	}
	found := make(chan error)
	go func() {
		_, err := client.Find(t.Context(), card)
		found <- err
	}()

	first, err := silent[0].Accept()
	w.must(err)
	second, err := silent[1].Accept()
	w.must(err)
	second.Close()

	// This ends with nil only if the client has hung up.
	w.must(first.SetReadDeadline(time.Now().Add(50 * time.Millisecond)))
	if _, err := io.Copy(io.Discard, first); err == nil {
		t.Error("the client has given up the first address before it tried the second")
	}
	first.Close()
	w.must(<-found)
}
