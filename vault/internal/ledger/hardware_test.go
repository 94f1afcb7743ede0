package ledger

import (
	"context"
	"errors"
	"testing"
	"time"

	"coffer/vault/protocol"
)

// Any stranger can read accounts. This must not keep a slow HSM busy.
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
			if !must(s.State(t.Context(), o.id)).HasKey {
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

func TestCanceledRequestCostsOneEvaluation(t *testing.T) {
	s := newServer(t)
	o := newOwner()
	s.register(o, 5)
	request := protocol.NewKeyRequest(o.key, [32]byte{}, 6, element())
	guess := o.guess(protocol.GuessScope{5, 1, 0}, element())
	s.order(o, guess)

	s.keys.evaluations = 0
	connect := func() context.Context {
		ctx, hangUp := context.WithCancel(t.Context())
		s.keys.evaluating = hangUp
		return ctx
	}
	for range 5 {
		// The client does not see the results.
		_, _ = s.MakeKey(connect(), request)
		_, _ = s.Answer(connect(), guess, s.agreeing(guess))
	}
	if s.keys.evaluations != 2 {
		t.Errorf("two requests have cost %d evaluations", s.keys.evaluations)
	}
}

// Guesses at a lost key use the HSM rarely. If the key works again, the server says so.
func TestGuessesAtLostKey(t *testing.T) {
	s := newServer(t)
	o := newOwner()
	s.register(o, 5)
	s.keys.evaluations = 0
	s.keys.fail = ErrKeyLost

	e := element()
	for range 100 {
		if got := s.guess(o, e); got != protocol.NoKey {
			t.Fatal(got)
		}
	}
	if s.keys.evaluations > 31 {
		t.Errorf("one guess has cost %d evaluations", s.keys.evaluations)
	}

	s.keys.fail = nil
	s.ahead += time.Minute
	if got := s.guess(o, e); got != 0 || !must(s.State(t.Context(), o.id)).HasKey {
		t.Errorf("the key works, but counts as lost: %v", got)
	}
}

// The retries neither fill the ledger nor evaluate again. The key counts as lost, because a part of it may be gone.
func TestDestroyFails(t *testing.T) {
	s := newServer(t)
	o := newOwner()
	s.register(o, 5)
	for range protocol.GuessBudget {
		s.guess(o, element())
	}
	s.keys.failDestroy = errors.New("the HSM refuses")
	fails := func() {
		t.Helper()
		if err := s.CleanUp(t.Context()); !errors.Is(err, s.keys.failDestroy) {
			t.Fatal(err)
		}
	}

	fails()
	size := s.file.size
	s.keys.evaluations = 0
	fails()
	if s.file.size > size || s.keys.evaluations > 0 {
		t.Errorf("a retry costs %d bytes and %d evaluations", s.file.size-size, s.keys.evaluations)
	}

	s.put(o, o.part(protocol.KindReset, 1, nil))
	if must(s.State(t.Context(), o.id)).HasKey {
		t.Error("the server tells the owner that it has the key")
	}
}
