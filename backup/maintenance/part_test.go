package maintenance

import (
	"math"
	"testing"
)

func TestPartCovers(t *testing.T) {
	const last = math.MaxUint32
	for _, c := range []struct {
		part, other Part
		want        bool
	}{
		{Part{}, Part{From: 7, Width: 9}, true},
		{Part{From: 7, Width: last}, Part{}, false},
		{Part{From: 7, Width: 9}, Part{From: 7, Width: 9}, true},
		{Part{From: 7, Width: 9}, Part{From: 8, Width: 9}, false},
		{Part{From: 7, Width: 9}, Part{From: 6, Width: 1}, false},
		{Part{From: last, Width: 9}, Part{From: 2, Width: 6}, true},
		{Part{From: last, Width: 9}, Part{From: 2, Width: 7}, false},
	} {
		if got := c.part.Covers(c.other); got != c.want {
			t.Errorf("%+v covers %+v: %t", c.part, c.other, got)
		}
	}
}
