package change_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/backup/change"
	"coffer/backup/snapshot"
)

func TestOnlyUserEndsHold(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2027, time.January, n, 0, 0, 0, 0, time.UTC) }

	// Each attack has its last clean snapshot on a day, and is noticed two days later.
	tests := []struct {
		steps    string
		alert    bool
		held     []string // the days that a reminder pins
		harmless bool
	}{
		{steps: "attack", alert: true},
		{steps: "attack inherit", alert: true},
		{steps: "attack dismiss", harmless: true},
		{steps: "attack rewind", held: []string{"1-3"}},
		{steps: "attack rewind rewind", held: []string{"1-3"}},
		{steps: "attack rewind dismiss", held: []string{"1-3"}},
		{steps: "attack rewind release"},
		{steps: "attack rewind undo", alert: true},
		{steps: "attack rewind release undo", alert: true},
		{steps: "attack rewind release restore undo"},
		{steps: "attack rewind restore undo", held: []string{"1-3"}},
		{steps: "attack release", alert: true},
		{steps: "attack rewind attack", alert: true, held: []string{"1-3"}},
		{steps: "attack rewind attack dismiss", held: []string{"1-3"}, harmless: true},
		{steps: "attack rewind attack rewind", held: []string{"11-13", "1-3"}},
		{steps: "attack rewind attack rewind undo", alert: true, held: []string{"1-3"}},
		{steps: "attack rewind attack rewind release"},
	}
	for _, tt := range tests {
		j := change.Journal{Dir: t.TempDir()}
		clean, lastRestore := 1, ""
		for i, step := range strings.Fields(tt.steps) {
			var err error
			switch step {
			case "attack":
				s := &snapshot.Snapshot{Source: source, Time: day(clean + 2)}
				err = j.Inherit(s, &change.Alert{Source: source, Before: change.Ref{Order: day(clean)}})
				clean += 10
			case "inherit":
				err = j.Inherit(&snapshot.Snapshot{Source: source, Time: day(1)}, nil)
			case "restore":
				lastRestore = fmt.Sprint(i)
			case "rewind":
				lastRestore = fmt.Sprint(i)
				err = j.MarkRewound(source, lastRestore)
			case "undo":
				err = j.MarkUndone(source, lastRestore)
			case "dismiss":
				_, err = j.Dismiss(source)
			case "release":
				_, err = j.DismissReminder(source)
			}
			if err != nil {
				t.Fatalf("%s: %v", tt.steps, err)
			}
		}

		r, err := j.Read(source)
		var held []string
		for _, pin := range r.Pins(day(400)) {
			held = append(held, fmt.Sprint(pin.From.Day(), "-", pin.To.Day()))
		}
		harmless := !r.DismissedOrder.IsZero()
		if err != nil || (r.Alert != nil) != tt.alert || !slices.Equal(held, tt.held) || harmless != tt.harmless {
			t.Errorf("%s: alert %+v, held %q, harmless %v, %v", tt.steps, r.Alert, held, harmless, err)
		}
	}
}
