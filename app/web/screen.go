package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strings"
	"time"

	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/human"
	"coffer/machine"
)

// screenView is the template data for a screen.
type screenView struct {
	screen
	Cards, Rare, Folded []choiceView
	Rail                bool // the steps are listed beside the screen

	// These fields belong to a question.
	Fields     []fieldView
	Chooser    *chooser
	InputError *ask.Message // unless it belongs to a field

	Result result
}

// choiceView is a choice, and how the backups fit on its disk.
type choiceView struct {
	ask.Choice
	Fit *fit // nil if it is no disk, or a size is unknown
}

// fit divides a disk into what is in use, what the backups need and what then remains.
type fit struct {
	UsedPercent, NeedPercent float64
	Free                     int64
	Plenty                   bool // as much again remains for later versions
}

func fitOf(c ask.Choice) *fit {
	if c.Size <= 0 || c.Need <= 0 || c.Warning != "" {
		return nil
	}

	// A move may find a copy of the backups among the bytes in use.
	need := min(c.Need, c.Size-c.Used)
	percent := func(n int64) float64 { return math.Round(1000*float64(n)/float64(c.Size)) / 10 }
	const visible = 1.5
	free := c.Size - c.Used - need
	return &fit{UsedPercent: percent(c.Used), NeedPercent: max(percent(need), visible), Free: free, Plenty: free >= need}
}

// fieldView is a field, and what the user has entered.
type fieldView struct {
	ask.Field
	Text       string
	InputError *ask.Message
	Focus      bool
}

// result is the last screen of a flow.
type result struct {
	Title, Text, Icon, Tone string
	Footnote                string
	Origin                  string // the section to which the flow returns; "" for the overview
	Failure                 *ask.Message
	Warnings, Details       []ask.Message
	Next                    advice.Hint
	CanLeave, CanRetry      bool // the buttons
	AutoLeave               bool // the script presses "Show my backups"
}

// Suggests reports whether the advice for the failure begins with an action, which is then the primary button.
func (r result) Suggests() bool {
	return r.Failure != nil && len(r.Failure.Hint) > 0 && !r.Failure.Hint[0].Action.IsZero()
}

// liveView returns the template data for the self-refreshing part of screen s. It fetches the question's choices on
// every call, so that a newly connected disk appears. Rarely used choices are listed separately.
func liveView(s screen) screenView {
	v := screenView{screen: s}
	if s.Question == nil || s.Question.Choices == nil {
		return v
	}

	for _, c := range s.Question.Choices() {
		switch {
		case c.Folded:
			v.Folded = append(v.Folded, choiceView{Choice: c})
		case c.Rare && c.Value != "":
			v.Rare = append(v.Rare, choiceView{Choice: c})
		default:
			v.Cards = append(v.Cards, choiceView{c, fitOf(c)})
		}
	}
	return v
}

// addQuestion adds the open question's fields and validation error to v.
func (v *screenView) addQuestion() {
	q := v.Question
	for i, f := range q.Fields {
		v.Fields = append(v.Fields, fieldView{Field: f})
		if i < len(v.draft.texts) {
			v.Fields[i].Text = v.draft.texts[i]
		}
	}
	if choosesFolders(q.Question) {
		v.Chooser = listFolder(v.draft, q.Fields[0].Kind == ask.Folders)
	}

	// In a multi-folder chooser, the error may concern a checkbox rather than the typed path.
	wrong, inField := errors.AsType[*ask.FieldError](q.Mistake)
	aboutCheckboxes := v.Chooser != nil && v.Chooser.Multiple
	if inField && !aboutCheckboxes && wrong.Field >= 0 && wrong.Field < len(v.Fields) {
		v.Fields[wrong.Field].InputError = messageOf(q.Mistake)
		v.Fields[wrong.Field].Focus = true
		return
	}

	v.InputError = messageOf(q.Mistake)
	readsFirst := v.Chooser != nil || len(q.Papers)+len(q.Secret) > 0
	if len(v.Fields) > 0 && !readsFirst {
		v.Fields[0].Focus = true
	}
}

// addResult adds the outcome of a finished dialogue to the view, and marks the outcome as seen by the user.
func (w *wizard) addResult(v *screenView, f *frontend) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.frontend == f {
		w.resultShown = true
	}

	r := resultOf(v.outcome, v.err)
	r.CanLeave = w.mayLeave(v.screen)
	r.Origin = w.task.origin.Section
	if r.AutoLeave && r.Origin != "" {
		r.Title = "Done"
	}

	// The setup UI shuts down when the user leaves it.
	if r.Tone == "" && w.isStandalone() {
		r.Footnote = "To come back here later, open coffer from your menu."
	}

	// The user clicked "Show my backups", and that failed.
	if w.leaveErr != nil {
		r = result{Title: "coffer cannot show your backups", Icon: "problem", Tone: "bad", CanLeave: true, CanRetry: r.AutoLeave}
		r.Failure = messageOf(w.leaveErr)
	}
	v.Result = r
}

// resultOf builds the result screen for a flow that reported outcome and returned err.
func resultOf(outcome ask.Result, err error) result {
	leaves := errors.Is(err, ask.ErrRedirect)
	if leaves && len(outcome.Warnings) == 0 && len(outcome.Next) == 0 {
		return result{Title: "Opening your backups", Icon: "busy", Tone: "turning", AutoLeave: true}
	}

	r := result{Warnings: outcome.Warnings, Details: outcome.Details, Next: outcome.Next}
	headline := strings.TrimSuffix(outcome.Headline, ".")
	switch {
	case leaves:
		r.Title, r.Icon = cmp.Or(headline, "Your backups are ready"), "ok"
		return r
	case err == nil:
		r.Title, r.Icon = cmp.Or(headline, "Done"), "ok"
		return r
	}

	r.CanRetry = true
	switch {
	case errors.Is(err, ask.ErrIncomplete) && outcome.Partial:
		r.Title = headline
		r.Icon = "problem"
		r.Tone = "warn"
		return r
	case errors.Is(err, ask.ErrIncomplete):
		r.Title = "Not finished"
		r.Icon = "problem"
		r.Tone = "warn"
	case errors.Is(err, context.Canceled):
		r.Title = "Stopped"
		r.Icon = "paused"
		r.Tone = "idle"
		r.Text = "You can start again or close this tab."
	default:
		r.Title = "This did not work"
		r.Icon = "problem"
		r.Tone = "bad"
		r.Failure = messageOf(err)
		r.Failure.Hint = r.Failure.Hint.Or(systemRemedy(err))
	}

	// The flow did not finish, so demote its headline to a detail.
	if outcome.Headline != "" {
		r.Details = slices.Concat([]ask.Message{{Text: outcome.Headline}}, r.Details)
	}
	return r
}

// messageOf describes an error, and what to do about it. It returns nil if err is nil.
func messageOf(err error) *ask.Message {
	if err == nil {
		return nil
	}
	return &ask.Message{Tone: ask.Failure, Text: human.Sentence(machine.ReasonOf(err)), Hint: machine.HintOf(err)}
}

// toneClass returns the CSS class for a message.
func toneClass(tone ask.Tone) string {
	switch tone {
	case ask.Done, ask.Success:
		return "ok"
	case ask.Warning:
		return "warn"
	case ask.Failure:
		return "bad"
	}
	return ""
}

// Title returns the heading of the screen.
func (v screenView) Title() string {
	switch {
	case v.Question != nil:
		return v.Question.Title
	case v.Ended:
		return v.Result.Title
	}
	return cmp.Or(v.Work.What, "One moment, please")
}

// ListsDisks reports whether the choices include a connected disk.
func (v screenView) ListsDisks() bool {
	return slices.ContainsFunc(v.Cards, func(c choiceView) bool { return c.Size > 0 })
}

// Segments returns the used parts of the disk that the open question is about, or nil.
func (v screenView) Segments() []chartSegment {
	s := v.Question.Space
	if s == nil {
		return nil
	}
	size := s.Backups + s.Other + s.Free
	return []chartSegment{
		{"Your backups", s.Backups, 0, percent(s.Backups, size)},
		{"Everything else", s.Other, percent(s.Backups, size), percent(s.Other, size)},
	}
}

// Deletion returns what the open question would delete, or nil.
func (v screenView) Deletion() *ask.Deletion {
	if v.Question == nil || v.Question.Decision == nil {
		return nil
	}
	return v.Question.Decision.Deletion
}

// lostItem returns a file that a deletion would lose, as the file browser lists it.
func lostItem(f ask.File) item {
	return item{backupPath: backupPath{At: f.Saved}.WithPath(f.Path), Saved: f.Saved}
}

// Percent returns how much of the running work is done. Its amount must be known.
func (v screenView) Percent() int64 { return min(100*v.Work.Done/v.Work.All, 100) }

// Elapsed says how long the work has been running, so that work of unknown length still shows a sign of life. It is
// empty at first.
func (v screenView) Elapsed() string {
	seconds := int(time.Since(v.started).Seconds())
	if seconds < 5 {
		return ""
	}
	return fmt.Sprintf("%d:%02d", seconds/60, seconds%60)
}

// PaperLink returns the URL of the question's printable PDF with the given index. The URL ends with the document's
// name, because browsers use the last path element as the title.
func (v screenView) PaperLink(index int) string {
	return fmt.Sprintf("/flow/paper/%s/%d/%s.pdf", v.ID, index, url.PathEscape(v.Question.Papers[index].Name))
}
