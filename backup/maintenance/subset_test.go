package maintenance

import (
	"math"
	"testing"
)

func TestSubsetCovers(t *testing.T) {
	const last = math.MaxUint32
	for _, c := range []struct {
		part, other Subset
		want        bool
	}{
		{Subset{}, Subset{From: 7, Width: 9}, true},
		{Subset{From: 7, Width: last}, Subset{}, false},
		{Subset{From: 7, Width: 9}, Subset{From: 7, Width: 9}, true},
		{Subset{From: 7, Width: 9}, Subset{From: 8, Width: 9}, false},
		{Subset{From: 7, Width: 9}, Subset{From: 6, Width: 1}, false},
		{Subset{From: last, Width: 9}, Subset{From: 2, Width: 6}, true},
		{Subset{From: last, Width: 9}, Subset{From: 2, Width: 7}, false},
	} {
		if got := c.part.Covers(c.other); got != c.want {
			t.Errorf("%+v covers %+v: %t", c.part, c.other, got)
		}
	}
}
