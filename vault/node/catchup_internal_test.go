package node

import (
	"testing"

	"coffer/vault/internal/ledger"
	"coffer/vault/protocol"
)

func TestIsQuorum(t *testing.T) {
	servers := func(letters string) (ids []protocol.ServerID) {
		for _, letter := range []byte(letters) {
			ids = append(ids, protocol.ServerID{letter})
		}
		return ids
	}

	for _, c := range []struct {
		answered, members, holders string
		threshold                  int
		want                       bool
	}{
		{"a", "a", "a", 1, true},
		{"a", "abc", "abc", 2, false},
		{"ab", "abc", "abc", 2, true},
		{"ac", "abc", "ab", 2, true},
		{"a", "abc", "ab", 2, false},
		{"ab", "abc", "", 0, true},
		{"bc", "abc", "a", 1, false},      // the vault has grown
		{"ade", "abcde", "abc", 2, false}, // likewise
		{"ad", "abd", "abc", 2, false},    // d has replaced c
		{"ab", "abd", "abc", 2, true},
		{"ad", "ade", "abc", 2, true}, // the record is stranded
	} {
		record := ledger.Placement{Threshold: c.threshold}
		copy(record.Servers[:], servers(c.holders))
		if got := isQuorum(servers(c.answered), servers(c.members), record); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
