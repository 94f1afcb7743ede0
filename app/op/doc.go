// Package op provides the [Session] in which an operation runs.
//
// An operation is a function in one of the packages under app. It takes a context, a session, usually the machine, and
// its options:
//
//	func Purge(ctx context.Context, s *op.Session, m *machine.Machine, path string, o PurgeOptions) error
//
// It reaches the user only through the session, so the same code runs in a terminal, a browser or a test. Whatever else
// it needs is an argument, and whatever it must remember between its steps belongs in a type of its own.
//
// # Questions
//
// An operation may call [Session.Ask], [Session.Pick] or [Session.Confirm] only if [Session.Interactive] is set.
// Otherwise it takes the answer from its options, or fails with a [UsageError] that names the missing flag.
//
// # Messages
//
// Messages carry a tone, and leave their presentation to the front end; see [Session.Tell] and its shorthands. Use
// [Session.Say] for a fact that belongs to the result, and [Session.Note] for a remark on the way, which the CLI prints on
// standard error and --quiet suppresses. Next steps are actions from internal/action, which the CLI prints as commands and
// the web UI shows as buttons.
//
// # Results and errors
//
// A gap is a known reason why a result is incomplete. [Session.ReportOutcome] shows either success or the gaps, and
// returns the latter as an error, which [SplitGaps] tells apart from failures that nobody has seen yet. [Explain] finds
// an error's cause, from which the CLI derives its exit status, and the advice that goes with it.
//
// Operations with a machine-readable result return a pointer to it. It is nil if the operation failed before there was
// anything to report, and may otherwise accompany an error. The names and comments of these types are published in
// docs/json, which is why some of them repeat the name of their package.
//
// # Buttons
//
// A flow is an operation packaged for the web UI; see [Flow]. To turn a suggested action into a button that starts one,
// add it to the function Offers in the flows.go of its feature. Buttons that only lead to a page are in
// app/web/button.go.
package op
