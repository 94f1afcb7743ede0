package vault_test

import (
	"io"
	"net"
	"strings"
	"testing"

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
	w := newWorld(t, 3)
	var relays []string
	for _, s := range w.Servers[:2] {
		s.Move()
		relays = append(relays, w.relay(s.Address()))
	}
	forge(w.Servers[2], protocol.PathNews, func(n *protocol.News) { n.Addresses = relays })
	w.works(w.anna, 3)

	var want []string
	for _, s := range w.Servers {
		want = append(want, s.Address())
	}
	if got := w.check(w.anna).Password.Card.Address; got != strings.Join(want, ",") {
		t.Errorf("the card has %s, want %s. Cleo's ports are %s", got, want, relays)
	}
}
