package machine

import (
	"testing"

	"coffer/vault/client"
)

func TestOutdatedCard(t *testing.T) {
	current := client.Card{Address: "anna:8470,ben:8470", Code: "code"}
	sum := cardChecksum(current)
	for _, c := range []struct {
		name string
		disk State
		old  bool
	}{
		{"no card", State{}, false},
		{"a card from before addresses were recorded", State{CardChecksum: sum}, false},
		{"a server was added", State{CardChecksum: sum, CardAddress: "ben:8470"}, false},
		{"the only server was replaced", State{CardChecksum: sum, CardAddress: "cleo:8470"}, true},
		{"another code", State{CardChecksum: sum + 1, CardAddress: current.Address}, true},
	} {
		if got := c.disk.hasOutdatedCard(current); got != c.old {
			t.Errorf("%s: got %t", c.name, got)
		}
	}
}
