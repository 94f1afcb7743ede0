package recovery

import (
	"context"
	"fmt"
	"time"

	"coffer/backup/report"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
)

// movedGaps returns a gap for each of the plan's targets which the old machine had left for another one after the snapshot
// that is being recovered. It never connects to that place, because whoever has the key can forge the note. For the same
// reason, it must not be called after a theft, and it reads only notes that are sealed with the newest key.
func (s *Search) movedGaps(ctx context.Context, plan *Plan) (gaps []report.Gap) {
	for _, l := range plan.listings {
		note, err := s.lastMoveNote(ctx, plan, l)
		if err != nil {
			gaps = append(gaps, listingGap(l.Target.Name, err, nil))
		}
		if note.Place == "" {
			continue
		}

		plan.MovedAway = true
		gaps = append(gaps, report.Gap{
			Kind: report.Offline,
			Text: fmt.Sprintf("Your backups moved away from %q (%s), so newer files may be at the new place: %.300s",
				l.Target.Name, human.When(note.Since, time.Now()), human.Line(note.Place)),
			Hint: plan.OpenHint(config.Target{}),
		})
	}
	return gaps
}

// lastMoveNote returns the latest note on the target of l that concerns plan, or the zero value.
func (s *Search) lastMoveNote(ctx context.Context, plan *Plan, l *catalog.Listing) (last machine.MoveNote, err error) {
	keys := s.keys[0].Repository(l.Target.State().ID)
	notes, err := keyring.ReadMoveNotes[machine.MoveNote](ctx, l.Target.Backend(), keys)
	for _, note := range notes {
		if note.Contains(plan.last) && note.Order.After(last.Order) {
			last = note
		}
	}
	return last, err
}
