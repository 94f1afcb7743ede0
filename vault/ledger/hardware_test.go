package ledger

import (
	"testing"
	"time"

	"coffer/vault/protocol"
)

// Any stranger can read boxes. This must not keep a slow HSM busy.
func TestReadsUseTheHSMRarely(t *testing.T) {
	s := newServer(t)
	var owners []*owner
	for range 40 {
		o := newOwner()
		s.register(o, 5)
		owners = append(owners, o)
	}
	s.restart()
	s.keys.evaluations = 0
	s.keys.fail = ErrKeyLost

	readAll := func(want int) {
		t.Helper()
		lost := 0
		for _, o := range owners {
			if !must(s.State(t.Context(), o.id)).Key {
				lost++
			}
		}
		if lost != want || s.keys.evaluations != want {
			t.Errorf("%d keys are lost after %d evaluations, want %d", lost, s.keys.evaluations, want)
		}
	}
	readAll(30)
	readAll(30)
	s.ahead += 25 * time.Second
	readAll(32)
}

func TestRepeatedKeyRequestNeedsNoHSM(t *testing.T) {
	s := newServer(t)
	o := newOwner()
	s.register(o, 5)
	request := protocol.NewKeyRequest(o.key, [32]byte{}, 6, element())
	first := must(s.MakeKey(t.Context(), request))

	s.keys.evaluations = 0
	if again := must(s.MakeKey(t.Context(), request)); *again != *first || s.keys.evaluations != 0 {
		t.Errorf("%+v after %d evaluations, want %+v", again, s.keys.evaluations, first)
	}
}
