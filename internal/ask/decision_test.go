package ask

import (
	"context"
	"strings"
	"testing"
)

func TestDecisionNeedsVerbs(t *testing.T) {
	for _, d := range []Decision{{Accept: "Delete"}, {Accept: "Yes", Decline: "Keep"}, {Accept: "Delete", Decline: "no"}} {
		p := &scriptedFrontend{answers: []string{"."}}
		if accepted, err := Decide(t.Context(), p, d); accepted || err == nil || len(p.screens) > 0 {
			t.Errorf("%+v was asked: %v, %v", d, accepted, err)
		}
	}
}

// The first answer is the suggested one, and a terminal shows the words that the user may type.
func TestDecisionInTerminal(t *testing.T) {
	for _, c := range []struct {
		decision Decision
		list     string
		accepted bool
	}{
		{Decision{}, "1  Yes\n  2  No\n", true},
		{Decision{Risky: true}, "1  No\n  2  Yes\n", false},
		{Decision{Deletion: new(Deletion)}, "1  No\n  2  Yes\n", false},
	} {
		var out strings.Builder
		terminal := &Terminal{Out: &out, ReadLine: func(context.Context, string) (string, error) { return "1", nil }}
		c.decision.Accept, c.decision.Decline = "Delete", "Keep"
		accepted, err := Decide(t.Context(), terminal, c.decision)
		if err != nil || accepted != c.accepted || !strings.HasSuffix(out.String(), c.list) {
			t.Errorf("%+v: got %v, %v after\n%s", c.decision, accepted, err, &out)
		}
	}
}
