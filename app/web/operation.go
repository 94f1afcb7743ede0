package web

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/internal/ask"
	"coffer/machine"
)

// transcript is the front end for an operation that asks no questions. It collects the messages for the next page.
type transcript struct {
	messages []ask.Message
}

// newSession returns a session that reports to a new transcript.
func (w *Web) newSession() (*op.Session, *transcript) {
	t := new(transcript)
	return &op.Session{ConfigFile: w.config.Machine().File, Frontend: t}, t
}

// Ask implements [ask.Frontend]. A session that is not interactive never calls it.
func (*transcript) Ask(context.Context, ask.Screen) (ask.Answer, error) {
	return nil, errors.New("this operation cannot ask questions here")
}

// Tell implements [ask.Frontend].
func (t *transcript) Tell(m ask.Message) { t.messages = append(t.messages, m) }

// Progress implements [ask.Frontend].
func (*transcript) Progress(ask.Work) {}

// warnings returns the distinct warnings, except those for the gaps that the page shows by itself.
func (t *transcript) warnings(shown ...report.Gap) []ask.Message {
	return slices.DeleteFunc(ask.Distinct(t.messages), func(m ask.Message) bool {
		return !m.IsProblem() || slices.ContainsFunc(shown, func(g report.Gap) bool { return g.Text == m.Text })
	})
}

// withoutGaps returns err without its gaps, which the operation has already reported as warnings.
func withoutGaps(err error) error {
	_, failures := op.SplitGaps(err)
	return errors.Join(failures...)
}

// operation applies a submitted form by calling an operation.
type operation func(r *http.Request, s *op.Session, m *machine.Machine) error

// operate returns a handler that runs an operation which changes the settings. If the operation has more to say than
// its outcome, the handler shows its messages under the given title. Otherwise, it redirects to the URL next.
//
// The operation must not change backup targets, because that requires a security alert; see [alertingFrontend].
func (w *Web) operate(do operation, title, next string) handler {
	return func(rw http.ResponseWriter, r *http.Request) error {
		ctx, cancel := context.WithTimeout(r.Context(), viewTimeout)
		defer cancel()

		s, t := w.newSession()
		if err := w.reload(withoutGaps(do(r.WithContext(ctx), s, w.config.Machine()))); err != nil {
			return err
		}

		// The title or the next page states the outcome itself.
		notes := slices.DeleteFunc(ask.Distinct(t.messages), func(m ask.Message) bool { return !m.IsProblem() && m.Tone != ask.Done })
		if len(notes) == 0 {
			w.redirect(rw, r, next)
			return nil
		}
		w.render(rw, r, http.StatusOK, page{Name: "outcome", Title: title, Body: outcomeView{Title: title, Notes: notes}})
		return nil
	}
}

// outcomeView is the result of an operation that has something to say.
type outcomeView struct {
	Title string
	Notes []ask.Message
}
