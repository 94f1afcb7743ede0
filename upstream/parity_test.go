package upstream_test

import (
	"context"
	"errors"
	"testing"

	"coffer/test/testbackend"
	"coffer/upstream"
)

// scriptedParity is a backend whose parity returns the given errors.
type scriptedParity struct {
	upstream.Backend
	parityResults
}

type parityResults struct {
	upstream.Parity
	verify, repair error
	repaired       bool
}

func (b *scriptedParity) Parity() upstream.Parity { return &b.parityResults }

func (p *parityResults) Verify(context.Context, string) error { return p.verify }

func (p *parityResults) Repair(context.Context, string) error {
	p.repaired = true
	return p.repair
}

// Parity is untrusted, so a file is replaced only after its repaired content has been authenticated. An object counts
// as damaged only if it cannot be read even with parity.
func TestScrub(t *testing.T) {
	damaged, offline, gone := upstream.ErrDamaged, upstream.ErrUnavailable, upstream.ErrNotExist
	for name, tt := range map[string]struct {
		stored, withParity, verify, repair, want error
		repaired                                 bool
	}{
		"intact":            {},
		"repairable":        {stored: damaged, repaired: true},
		"beyond repair":     {stored: damaged, withParity: damaged, want: damaged},
		"missing":           {stored: gone, want: gone},
		"offline":           {stored: offline, want: offline},
		"goes offline":      {stored: damaged, withParity: offline, want: offline},
		"parity is offline": {verify: offline, want: offline},
		"damaged tail":      {verify: damaged, repair: damaged, repaired: true},
		"failed repair":     {stored: damaged, repair: damaged, repaired: true, want: upstream.ErrNotRepaired},
	} {
		b := &scriptedParity{verify: tt.verify, repair: tt.repair}
		err := upstream.Scrub(t.Context(), b, "name", func(ctx context.Context) error {
			if upstream.RepairEnabled(ctx) {
				return tt.withParity
			}
			return tt.stored
		})
		if !errors.Is(err, tt.want) || errors.Is(err, damaged) != (tt.want == damaged) || b.repaired != tt.repaired {
			t.Errorf("%s: got %v, repaired: %t", name, err, b.repaired)
		}
	}

	fail := func(context.Context) error { return damaged }
	if err := upstream.Scrub(t.Context(), testbackend.New(), "name", fail); err == nil {
		t.Error("without parity, damage is not reported")
	}
}
