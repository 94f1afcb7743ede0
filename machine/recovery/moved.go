package recovery

import (
	"context"
	"strconv"

	"coffer/backup/policy"
	"coffer/backup/report"
	"coffer/internal/config"
	"coffer/keyring"
)

// movedGaps returns a gap for each of the plan's targets which the old machine had left for another one after the snapshot
// that is being recovered. It never connects to that place, because whoever has the key can forge the note. For the same
// reason, it must not be called after a theft, and it reads only notes that are sealed with the newest key.
func (s *Search) movedGaps(ctx context.Context, plan *Plan) (gaps []report.Gap) {
	for _, l := range plan.listings {
		keys := s.keys[0].Repository(l.Target.State().ID)
		notes, err := keyring.ReadMoveNotes[policy.MoveNote](ctx, l.Target.Backend(), keys)
		if err != nil {
			gaps = append(gaps, listingGap(l.Target.Name, err, nil))
		}
		note, moved := policy.LastMove(notes, plan.last)
		if !moved {
			continue
		}

		plan.MovedAway = true
		gaps = append(gaps, report.Gap{
			Kind: report.Offline,
			Text: note.Describe(strconv.Quote(l.Target.Name)),
			Hint: plan.OpenHint(config.Target{}),
		})
	}
	return gaps
}
