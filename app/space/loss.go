package space

import (
	"context"
	"fmt"
	"strings"

	"coffer/app/op"
	"coffer/internal/ask"
	"coffer/internal/human"
	"coffer/machine/room"
)

// deletion explains to the user what is about to be deleted.
type deletion struct {
	title  string
	losses []targetLoss
	notes  []string
	effect string // may be empty

	rewrites bool // see [ask.Deletion.Rewrites]
}

// targetLoss is what the target with this name loses.
type targetLoss struct {
	target string
	room.Loss
}

// lines returns the explanation as a terminal shows it, without the title.
func (d deletion) lines() (lines []string) {
	for _, l := range d.losses {
		lines = append(lines, describeLoss(l.target, l.Loss)...)
	}
	lines = append(lines, d.notes...)
	if d.rewrites {
		lines = append(lines, "These backups then count as stored today, so a recovery after a theft must not go back further.")
	}
	if d.effect != "" {
		lines = append(lines, d.effect)
	}
	return lines
}

// details returns the explanation as the web UI shows it.
func (d deletion) details() *ask.Deletion {
	parts := &ask.Deletion{Effect: d.effect, Rewrites: d.rewrites}
	for _, l := range d.losses {
		add := func(files room.Files, permanent bool, title, text string) {
			if files.Count == 0 {
				return
			}
			text = fmt.Sprintf(text, l.target, human.Size(files.Bytes))
			loss := ask.Loss{Title: title, Text: text, Count: files.Count, Permanent: permanent}
			for i, path := range files.Examples {
				loss.Examples = append(loss.Examples, ask.File{Path: path, Saved: files.SnapshotTimes[i]})
			}
			parts.Losses = append(parts.Losses, loss)
		}
		add(l.Gone, true, "You lose "+human.Count(l.Gone.Count, "file")+" that this computer no longer has",
			"%q can then no longer restore them (%s).")
		add(l.Versions, true, "You lose "+human.Count(l.Versions.Count, "earlier version")+" of changed files",
			"This computer has only the newest version, and %q can then no longer restore these (%s).")
		add(l.Unchanged, false, "You lose the backup of "+human.Count(l.Unchanged.Count, "file"),
			"They stay "+l.Unchanged.Place()+", but %q keeps no copy of them (%s).")

		if l.Unknown {
			parts.Losses = append(parts.Losses, ask.Loss{
				Title:     "You may lose files that coffer cannot list",
				Text:      fmt.Sprintf("Parts of the backups on %q cannot be read now.", l.target),
				Permanent: true,
			})
		}
		if !l.Any() {
			parts.Notes = append(parts.Notes, describeLoss(l.target, l.Loss)...)
		} else {
			parts.Notes = append(parts.Notes, l.Notes()...)
		}
	}
	parts.Notes = append(parts.Notes, d.notes...)
	return parts
}

// button returns the label of the button that carries the deletion out.
func (d deletion) button() string {
	if len(d.losses) == 1 && d.losses[0].Gone.Count > 0 {
		return "Delete and lose " + human.Count(d.losses[0].Gone.Count, "file")
	}
	return "Delete permanently"
}

// confirmDeletion explains a deletion, and returns nil if the user agrees or has passed --yes. The error is ErrDeclined
// if the user says no, and a usage error if there is nobody to ask.
func confirmDeletion(ctx context.Context, s *op.Session, yes bool, d deletion) error {
	lines := d.lines()
	if yes || !s.Interactive {
		sayLines(s, lines)
	}
	switch {
	case yes:
		return nil
	case !s.Interactive:
		return op.ErrNeedsConfirmation
	}

	sure, err := ask.Decide(ctx, s.Frontend, ask.Decision{
		Title:    d.title,
		Text:     strings.Join(lines, "\n") + "\nSay no if you see files that you did not delete or change yourself.",
		Accept:   d.button(),
		Decline:  "Keep my backups",
		Deletion: d.details(),
	})
	if err == nil && !sure {
		return op.ErrDeclined
	}
	return err
}

func sayLines(s *op.Session, lines []string) {
	for _, line := range lines {
		s.Say("%s", line)
	}
}

// describeLoss returns the lines that tell the user what a target can no longer restore after a deletion.
func describeLoss(target string, l room.Loss) []string {
	if !l.Any() {
		return []string{fmt.Sprintf("%q keeps the content of every file and version that it has now.", target)}
	}

	return append([]string{fmt.Sprintf("%q can then no longer restore:", target)}, l.Lines()...)
}

// briefLoss describes a loss in a few words. It returns a warning if this machine has no copy of what is lost, and
// otherwise a remark.
func briefLoss(l room.Loss) (warning, remark string) {
	switch {
	case l.Gone.Count > 0:
		return "loses " + human.Count(l.Gone.Count, "file") + " permanently", ""
	case l.Versions.Count > 0:
		return "loses " + human.Count(l.Versions.Count, "earlier version") + " permanently", ""
	case l.Unknown:
		return "may lose files", ""
	case l.Unchanged.Count > 0:
		return "", "The files stay " + l.Unchanged.Place() + "."
	}
	return "", "No file's content is lost."
}
