package machine

import (
	"errors"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/errhint"
	"coffer/upstream"
	"coffer/upstream/layout"
)

// HintOf is like [errhint.Of], for an error that may come from writing to a target. Backends know nothing about commands,
// so it supplies the advice for those of their errors whose remedy is one.
func HintOf(err error) advice.Hint {
	var remedy advice.Hint
	switch {
	case errors.Is(err, upstream.ErrWriteProtected):
		remedy = advice.Do("The disk may be failing, so replace it", action.MoveTarget)
	case errors.Is(err, layout.ErrDownload):
		remedy = advice.Do("Move its backups to another place", action.MoveTarget)
	}
	return errhint.Of(err).Or(remedy)
}

// ReasonOf returns the message of err for the user. If a target is unreachable, it omits the request that happened to
// notice that, which is of no help.
func ReasonOf(err error) string {
	if errors.Is(err, upstream.ErrUnavailable) {
		return errhint.Subject(err).Error()
	}
	return err.Error()
}
