package ledger

import (
	"math"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/vault/internal/friends"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// A hostile friend changes all of their accounts as often as possible, with each kind of part, and uses all guesses.
func TestHostileFriendAddsAtMostTenMegabytes(t *testing.T) {
	need.Slow(t)
	const first = math.MaxUint64 - 1000 // large numbers need the most bytes
	for kind, part := range map[string]func(o *owner, number uint64) protocol.AccountPart{
		"card":   func(o *owner, n uint64) protocol.AccountPart { return protocol.NewCardPart(o.key, o.card, n) },
		"record": largestRecord,
		"reset":  func(o *owner, n uint64) protocol.AccountPart { return o.part(protocol.KindReset, n, nil) },
		"metadata": func(o *owner, n uint64) protocol.AccountPart {
			return o.part(protocol.KindMetadata, n, make([]byte, protocol.MetadataSize))
		},
	} {
		s := newServer(t)
		o := newOwner()
		s.register(o, first)
		s.put(o, protocol.NewCardPart(o.key, o.card, first), o.part(protocol.KindReset, first, nil))
		s.ahead += 24 * time.Hour

		before := s.file.size
		for n := range uint64(maxChanges + 2) {
			// A hostile server writes to the log directly.
			entry := &protocol.PutBatch{Owner: protocol.Public(o.key), Parts: []protocol.AccountPart{part(o, first+1+n)}}
			if err := s.Apply([]*protocol.PutBatch{entry}); err != nil {
				t.Fatal(err)
			}

			at := must(s.account(o.id)).Numbers.Scope()
			entry.Parts = nil
			for range protocol.GuessBudget {
				entry.Guesses = append(entry.Guesses, *o.guess(at, element()))
			}
			if err := s.Apply([]*protocol.PutBatch{entry}); err != nil {
				t.Fatal(err)
			}
			s.cleanUp()
		}

		total := (s.file.size - before) * friends.MaxAccounts
		t.Logf("%s: %d bytes a day", kind, total)
		if total > 10_000_000 {
			t.Errorf("with %ss, a friend adds %d bytes a day", kind, total)
		}
	}
}

// largestRecord returns a record for the most friends, with the longest names.
func largestRecord(o *owner, number uint64) protocol.AccountPart {
	small := o.record(number, element())
	r := must(small.Record())
	r.Membership.Number = math.MaxUint64
	r.Membership.Friends = nil
	r.Shares = nil
	for i := range byte(ppss.MaxNodes) {
		name := string('A' + rune(i))
		for protocol.CheckName(name+"a") == nil {
			name += "a"
		}
		r.Membership.Friends = append(r.Membership.Friends, protocol.Friend{Name: name, Key: protocol.PublicKey{i}})
		r.Shares = append(r.Shares, protocol.RecordShare{Server: protocol.ServerID{i}, Public: element()})
	}
	return o.part(protocol.KindRecord, number, protocol.Encode(r))
}
