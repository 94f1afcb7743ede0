package ask

import (
	"cmp"
	"errors"
	"slices"

	"coffer/internal/action"
	"coffer/internal/advice"
)

// Results of a [Flow], besides nil, [context.Canceled] and a failure.
var (
	// ErrIncomplete means that the flow finished only part of its work and has already reported what is missing.
	ErrIncomplete = errors.New("not finished")

	// ErrRedirect means that the user continues on another page. The final screen is skipped unless it has warnings or
	// next steps to show.
	ErrRedirect = errors.New("the flow continues elsewhere")
)

// Offer is a flow that the web UI can start.
type Offer struct {
	ID string // only needed if several offers have the same subcommand

	// Actions lists the suggested actions for which the web UI shows a button that starts this flow. The flow asks
	// for their arguments itself. The first action is its command-line equivalent.
	Actions []action.Action

	Button string // such as "Make room"
	Flow   Flow

	// ForArg replaces Flow if the flow needs the first argument of its action, such as a path or the name of a target.
	ForArg func(arg string) Flow

	// Secret is the subject of the sentence "… was shown in a browser". The default is "Your recovery sheet".
	Secret string

	// Remedy tells the owner what to do if someone else has seen that secret. The default is to replace the key.
	Remedy advice.Hint
}

// Name returns the CLI subcommand that corresponds to o, such as "target add".
func (o Offer) Name() string { return cmp.Or(o.ID, o.Actions[0].Name()) }

// Performs reports whether o implements the given command. If so, the web UI can show a button in place of the command.
func (o Offer) Performs(a action.Action) bool { return slices.ContainsFunc(o.Actions, a.Is) }
