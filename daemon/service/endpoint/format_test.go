package endpoint

import (
	"testing"

	"coffer/test/testvector"
)

// The claim in the vectors of proxy/FORMAT.md must stay readable.
func TestClaimVector(t *testing.T) {
	target := newTestTarget(t)
	keys, _ := testvector.Endpoint(t, "../../../proxy/testdata/vectors2.json", target.Backend())
	c := claimsOf(target, keys)
	want := claim{Format: 2, Number: 1, ID: "A", Machine: "B", Host: "laptop"}
	if err := c.get(t.Context()); err != nil || c.stored != want {
		t.Errorf("got %+v, %v", c.stored, err)
	}
}
