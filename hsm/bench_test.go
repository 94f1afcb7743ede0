//go:build linux

package hsm

import "testing"

func BenchmarkEvaluate(b *testing.B) {
	tok := open(b, provisioned(b)())
	blob, _ := newKey(b, tok, anna)
	for b.Loop() {
		if _, err := tok.Evaluate(b.Context(), anna, blob, blinded); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkNewKey(b *testing.B) {
	tok := open(b, provisioned(b)())
	for b.Loop() {
		newKey(b, tok, anna)
	}
}
