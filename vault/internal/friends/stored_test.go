package friends

import (
	"os"
	"slices"
	"testing"

	"coffer/test/testfiles"
	"coffer/vault/protocol"
)

func TestHasStoredServers(t *testing.T) {
	example, err := os.ReadFile("../../client/testdata/v1/gossip")
	testfiles.Must(t, err)
	v := new(Vault)
	testfiles.Must(t, v.UnmarshalBinary(example))
	number := v.Membership().Number

	nothing := func(protocol.Item) bool { return false }
	for name, c := range map[string]struct {
		lacks      func(protocol.Item) bool
		membership uint64
		full, want bool
	}{
		"it has everything":             {nothing, number, false, true},
		"its disk is full":              {nothing, number, true, false},
		"the membership lacks votes":    {nothing, number - 1, false, false},
		"it follows another one":        {func(i protocol.Item) bool { return i.Membership != nil }, number, false, false},
		"it lacks a choice of a server": {func(i protocol.Item) bool { return i.Server != nil }, number, false, false},
	} {
		p := &Peer{Status: protocol.Status{Membership: c.membership}, wasFull: c.full, knownItems: make(map[string]bool)}
		p.markKnown(slices.DeleteFunc(v.Items(), c.lacks))
		if got := p.HasStoredServers(v, v.ServerItems()); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
