package cli

import (
	"context"
	"os"
	"path/filepath"

	"coffer/app/op"
	"coffer/internal/ask"
)

// terminalFrontend is the [ask.Frontend] of the command line.
type terminalFrontend struct{ *cli }

// Ask implements [ask.Frontend].
func (f terminalFrontend) Ask(ctx context.Context, s ask.Screen) (ask.Answer, error) {
	t := &ask.Terminal{Out: f.err, ReadLine: f.readLine, ReadHidden: f.readHidden, ShowError: f.printError}
	if mayOpenPDF(s.Question) {
		t.ShowPaper = func(ctx context.Context, p ask.Paper) (func(), error) {
			return openFile(ctx, p.Name+".pdf", p.PDF)
		}
	}
	return t.Ask(ctx, s)
}

// Tell implements [ask.Frontend]. The result goes to standard output, and everything else to standard error.
func (f terminalFrontend) Tell(m ask.Message) {
	if f.quiet && m.Tone != ask.Detail && m.Tone != ask.Next {
		f.muted.Store(m.Tone == ask.Success || m.Tone == ask.Done || m.Tone == ask.Commentary)
	}
	if f.muted.Load() {
		return
	}

	if m.IsProblem() || m.Tone == ask.Commentary {
		f.note("%s", m)
	} else {
		f.printText("%s", m)
	}
}

// Progress implements [ask.Frontend]. It does nothing, because the CLI shows the progress of long operations through
// a [meter] instead.
func (terminalFrontend) Progress(ask.Work) {}

// mayOpenPDF reports whether the CLI may open a PDF that contains secrets, such as the paper key, in a viewer.
// This requires a desktop and an in-memory directory that is not backed up. Windows and macOS have no such directory,
// so their users must print from the web UI.
func mayOpenPDF(q ask.Question) bool {
	return op.HasDesktop() && q.MayHoldPaper != nil && q.MayHoldPaper(filepath.Join(os.Getenv("XDG_RUNTIME_DIR"), "coffer"))
}
