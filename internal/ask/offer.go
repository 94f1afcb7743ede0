package ask

import (
	"errors"
	"regexp"
)

// Results of a [Flow], besides nil, [context.Canceled] and a failure.
var (
	// ErrGaps means that the flow has not done everything. It has already told what is missing.
	ErrGaps = errors.New("not finished")

	// ErrLeave means that the user continues on another page, without a last screen.
	ErrLeave = errors.New("the flow continues elsewhere")
)

// Offer is a flow that the page of the service can start.
type Offer struct {
	Command string // the same flow in a terminal, without "coffer", such as "target add"
	Button  string // such as "Add a disk or storage"
	Flow    Flow

	// Arguments matches the arguments of the command for which the flow asks. A hint with such arguments gets the button,
	// too. It may be nil.
	Arguments *regexp.Regexp

	// Secret begins the sentence "… was shown in a browser". "" means "Your key".
	Secret string
}
