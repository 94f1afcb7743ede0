package tree

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

// A Selector agrees with Select on each version of a large leaf, including invalid ones.
func TestSelector(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	kinds := example()
	entry := func(n int) Entry {
		e := kinds[random.IntN(len(kinds))]
		e.Name = fmt.Sprintf("%05d", n)
		return e
	}
	var entries []Entry
	for n := range 1500 {
		entries = append(entries, entry(n))
	}

	asked := 0
	keep := func(e *Entry) bool { return e.Type == File }
	s := Selector{Keep: func(e *Entry) bool {
		asked++
		return keep(e)
	}}
	check := func(entries []Entry, damage func([]byte) []byte) {
		t.Helper()
		var body []byte
		for i := range entries {
			body = entries[i].Append(body)
		}
		node := damage(appendNode(nil, kindLeaf, len(entries), body))

		want, _, wantErr := Select(node, keep)
		got, _, err := s.Select(node)
		same := func(a *Entry, b Entry) bool { return reflect.DeepEqual(*a, b) }
		if (err == nil) != (wantErr == nil) || !slices.EqualFunc(got, want, same) {
			t.Fatalf("got %d entries and %v, want %d and %v", len(got), err, len(want), wantErr)
		}
	}
	intact := func(node []byte) []byte { return node }

	for round := range 40 {
		gone := 1 + random.IntN(len(entries)-1)
		entries = append(slices.Delete(entries, gone, gone+1), entry(2000+round))
		entries[1+random.IntN(len(entries)-1)].Inode++
		asked = 0
		check(entries, intact)
		if round > 0 && asked > 10 {
			t.Fatalf("round %d has decoded %d entries", round, asked)
		}

		check(slices.Insert(slices.Clone(entries), gone, entries[gone]), intact)
		check(entries, func(node []byte) []byte { return node[:len(node)-1-round] })
		check(entries, func(node []byte) []byte { return append(node, 0) })
		check(entries, func(node []byte) []byte {
			node[random.IntN(len(node))] ^= 1 << random.IntN(8)
			return node
		})
	}
}
