package web

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"syscall"

	"go.uber.org/zap"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/daemon"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/upstream"
)

// pageError is an error whose text is shown to the user verbatim.
type pageError struct {
	status int
	Text   string
	Hint   advice.Hint
}

func (p *pageError) Error() string { return p.Text }

var errNoPage = &pageError{http.StatusNotFound, "There is no such page.", nil}

// lastResortHint is for errors about which coffer knows nothing more.
var lastResortHint = advice.Say("Try again. If this keeps happening, see Help.")

// explain turns an error into a text for the user, with a next step. The status 503 means that a view should wait.
func explain(err error) *pageError {
	switch known, ok := errors.AsType[*pageError](err); {
	case ok:
		return known
	case errors.Is(err, catalog.ErrPending):
		return &pageError{http.StatusServiceUnavailable, "The place with your backups is slow to answer.", advice.Say(updatesHint)}
	case errors.Is(err, disk.ErrNotMounted):
		return &pageError{
			status: http.StatusServiceUnavailable,
			Text:   "This version is on a disk that is not plugged in.",
			Hint:   advice.Say("Plug it in; this page will update automatically.").Say(report.KeepUnpluggedAdvice),
		}
	case errors.As(err, new(op.UsageError)):
		return &pageError{http.StatusBadRequest, human.Sentence(err.Error()), errhint.Of(err)}
	case errors.Is(err, upstream.ErrUnavailable):
		return &pageError{http.StatusServiceUnavailable, human.Sentence(machine.ReasonOf(err)), remedyFor(err)}
	case len(machine.HintOf(err)) > 0:
		return &pageError{http.StatusBadGateway, human.Sentence(err.Error()), machine.HintOf(err)}
	case errors.Is(err, report.ErrVersion):
		return &pageError{http.StatusUnprocessableEntity, "This backup was made by a newer coffer.", report.UpdateHint}
	case errors.Is(err, report.ErrNeverSaved):
		return &pageError{
			status: http.StatusNotFound,
			Text:   "This file or folder was never saved in this backup, because it was unreadable or did not fit.",
			Hint:   advice.Say("Make it readable so that the next backup can save it."),
		}
	case errors.Is(err, report.ErrNotExist), errors.Is(err, snapshot.ErrNoPath),
		errors.Is(err, catalog.ErrNotBackedUp), errors.Is(err, daemon.ErrUnknown):
		return &pageError{http.StatusNotFound, "There is no such file, folder or backup.", nil}
	case errors.Is(err, report.ErrCorrupt):
		return &pageError{
			status: http.StatusUnprocessableEntity,
			Text:   "This part of the backup is damaged.",
			Hint:   advice.Do("Try an earlier version, or repair the backups", action.Repair),
		}
	case errors.Is(err, context.DeadlineExceeded):
		return &pageError{http.StatusGatewayTimeout, "The place with your backups did not respond in time.",
			advice.Say("Try again in a minute.")}
	}

	text := human.Sentence(err.Error())
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		text = fmt.Sprintf("coffer cannot use %s: %v.", displayPath(failed.Path), failed.Err)
	}
	return &pageError{http.StatusBadGateway, text, remedyFor(err)}
}

// remedyFor returns what the user can do about err. It is never empty.
func remedyFor(err error) advice.Hint {
	_, remedy := op.Explain(err)
	return remedy.Or(systemRemedy(err)).Or(lastResortHint)
}

// systemRemedy returns what the user can do about an error of the operating system, or nil if err is another one.
func systemRemedy(err error) advice.Hint {
	switch {
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return advice.Say("Choose another folder, or change its permissions in your file manager.")
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return advice.Say("Check the name, and that its disk is plugged in.")
	case errors.Is(err, syscall.ENOSPC):
		return advice.Say("Free some space on that disk, and try again.")
	case errors.As(err, new(syscall.Errno)):
		return lastResortHint
	}
	return nil
}

// fail responds with a page that explains err and what to do about it.
func (w *Web) fail(rw http.ResponseWriter, r *http.Request, err error) {
	if r.Context().Err() != nil {
		return // the browser has closed the request
	}

	p := explain(err)
	w.log.Info("web: request failed", zap.Int("status", p.status), zap.Error(innermostError(err)))

	// Only views may be retried automatically, never a restore or a download.
	isView := r.Method == http.MethodGet && r.URL.Path != "/files/download"
	waits := p.status == http.StatusServiceUnavailable && isView
	w.render(rw, r, p.status, page{Name: "problem", Title: "Problem", Live: waits, Body: p})
}

// innermostError returns the innermost error that err wraps. It is used for logging, because the outer errors may
// contain the names of the user's files.
func innermostError(err error) error {
	for next := errors.Unwrap(err); next != nil; next = errors.Unwrap(err) {
		err = next
	}
	return err
}
