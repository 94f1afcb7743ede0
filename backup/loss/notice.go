package loss

import (
	"fmt"
	"path"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/human"
)

// GapKind is the kind of the [report.Gap] of an open loss.
const GapKind = "loss"

// Notice describes a loss to the user.
type Notice struct {
	snapshot.Loss
	Source string
	Dir    string        // inside the source; contains all lost files. It may be empty
	Ahead  time.Duration // how far the times of Loss are ahead of the machine's clock
}

// NoticeOf returns the last loss in the snapshots of one source and one machine.
func NoticeOf(source string, all []*snapshot.Snapshot) Notice {
	var state sourceState
	state.absorb(all)
	return state.notice(source)
}

// About returns a notice that counts only the files in found.
func (n Notice) About(found Found) Notice {
	n.Files = int64(len(found.Lost))
	n.Dir = found.Dir()
	return n
}

// Include widens the loss to the backup of an earlier machine with the given order. It opens a closed loss again.
func (n *Notice) Include(order time.Time) {
	if !n.Open() {
		n.Loss = snapshot.Loss{From: order, To: order, Files: 1}
	}
	if order.Before(n.From) {
		n.From = order
	}
	if order.After(n.To) {
		n.To = order
	}
	n.Absent = true
}

// Text says what has happened.
func (n Notice) Text() string {
	files := human.Count(n.Files, "file")
	place := path.Join(n.Source, n.Dir)
	have, are := "have", "are"
	if n.Files == 1 {
		have, are = "has", "is"
	}

	switch {
	case n.Garbled:
		return fmt.Sprintf("%s in %s %s become unreadable since %s, as if encrypted. This may be ransomware.",
			files, place, have, n.when(n.From))
	case n.Absent:
		return fmt.Sprintf("%s of %s %s in your backups, but not on this machine.", files, place, are)
	}
	return fmt.Sprintf("%s disappeared from %s %s. The last good backup is kept.", files, place, n.when(n.To))
}

func (n Notice) when(order time.Time) string { return human.When(order.Add(-n.Ahead), time.Now()) }

// Hint says how to end the loss, in two lines.
func (n Notice) Hint() string {
	switch {
	case n.Garbled:
		return "Clean or replace this machine first. Then: coffer restore --lost\n" +
			"If you have encrypted them yourself: coffer backup --accept"
	case n.Absent:
		return "Get them back: coffer restore --lost\nIf you do not want them: coffer backup --accept"
	}
	return "Get them back: coffer restore --lost\nIf that was you: coffer backup --accept"
}

// Gap returns the loss as a gap of a result.
func (n Notice) Gap() report.Gap { return report.Gap{Kind: GapKind, Text: n.Text(), Hint: n.Hint()} }
