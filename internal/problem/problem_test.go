package problem

import (
	"encoding/json"
	"slices"
	"testing"
)

func TestRanked(t *testing.T) {
	list := List{
		{Kind: Share, Severity: Info},
		{Kind: FillingUp, Severity: Warning, Target: "USB"},
		{Kind: MassDeletion, Severity: Warning, Urgent: true},
		{Kind: Failing, Folder: "~"},
		{Kind: Failing, Folder: "~"},
		{ID: "away", Kind: Overdue, Target: "USB"},
		{Kind: Ransomware, Urgent: true},
	}

	var ids []string
	for _, p := range list.Ranked() {
		ids = append(ids, p.ID)
	}
	want := []string{"ransomware", "failing:~", "failing:~#2", "away:USB", "mass deletion", "filling up:USB", "share"}
	if !slices.Equal(ids, want) {
		t.Errorf("got %q, want %q", ids, want)
	}
}

func TestSeverityInJSON(t *testing.T) {
	for _, want := range []Severity{Error, Warning, Info, Passed} {
		text, err := json.Marshal(Problem{Severity: want})
		if err != nil {
			t.Fatal(err)
		}
		var got Problem
		if err := json.Unmarshal(text, &got); err != nil || got.Severity != want {
			t.Errorf("%s is read as %v, %v", text, got.Severity, err)
		}
	}

	got := Problem{Severity: Passed}
	if err := json.Unmarshal([]byte(`{"severity": "fatal"}`), &got); err != nil || got.Severity != Error {
		t.Errorf("an unknown severity is read as %v, %v", got.Severity, err)
	}
}
