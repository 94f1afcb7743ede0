package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/upstream"
)

// question asks q with the face of this run. A face shows the questions of a flow: it is the terminal or the page.
func (a *app) question(ctx context.Context, q ask.Question) (ask.Answer, error) {
	return ask.Ask(ctx, a.face(), q)
}

// pick asks for one of some choices, and returns its value.
func (a *app) pick(ctx context.Context, title, text string, choices ...ask.Choice) (string, error) {
	answer, err := a.question(ctx, ask.Question{Title: title, Text: text, Choices: ask.Among(choices...)})
	return firstArg(answer), err
}

// The answers to a yes-or-no question.
var (
	choiceYes = ask.Choice{Value: "yes", Name: "Yes"}
	choiceNo  = ask.Choice{Value: "no", Name: "No"}
)

// yes asks a yes-or-no question. The first line of question is the title, and further lines are the text.
func (a *app) yes(ctx context.Context, question string) (bool, error) {
	return a.yesOrNo(ctx, question, choiceYes, choiceNo)
}

// sure is like [app.yes] for a risky step, so No comes first.
func (a *app) sure(ctx context.Context, question string) (bool, error) {
	return a.yesOrNo(ctx, question, choiceNo, choiceYes)
}

func (a *app) yesOrNo(ctx context.Context, question string, choices ...ask.Choice) (bool, error) {
	title, text, _ := strings.Cut(question, "\n")
	q := ask.Question{Title: title, Text: text, Choices: ask.Among(choices...), Shortcut: typedYesOrNo}
	answer, err := a.question(ctx, q)
	return firstArg(answer) == choiceYes.Value, err
}

// typedYesOrNo is the [ask.Question.Shortcut] for choiceYes and choiceNo.
func typedYesOrNo(line string) (value string, ok bool) {
	switch strings.ToLower(line) {
	case "y", "yes":
		return choiceYes.Value, true
	case "n", "no":
		return choiceNo.Value, true
	}
	return "", false
}

// required is the check of a field that must not be empty.
func required(text string) error {
	if text == "" {
		return errors.New("this field is empty")
	}
	return nil
}

// working says what takes time until the next question.
func (a *app) working(what string) { a.face().Progress(what, 0, 0) }

// face returns the page that has started this run, or else the terminal.
func (a *app) face() ask.Face {
	if a.page != nil {
		return a.page
	}

	t := &ask.Terminal{Out: a.err, ReadLine: a.ask, ReadHidden: a.askSecret, ShowError: a.printError}
	if a.mayOpenPapers() {
		t.ShowPaper = func(ctx context.Context, p ask.Paper) (func(), error) {
			return openFile(ctx, p.Name+".pdf", p.PDF)
		}
	}
	return t
}

// mayOpenPapers reports whether the terminal may open a secret PDF file in a viewer. [openFile] needs a desktop, and a
// folder in memory that no backup contains. Windows and macOS have no such folder, so there only the page in the
// browser can print.
func (a *app) mayOpenPapers() bool {
	if !hasDesktop() {
		return false
	}

	// During a setup, there is no settings file yet.
	settings := a.planned
	if settings == nil {
		var err error
		if settings, err = config.LoadUser(a.configFile); err != nil {
			return false
		}
	}
	_, err := paperKeyPath(settings, filepath.Join(os.Getenv("XDG_RUNTIME_DIR"), "coffer"))
	return err == nil
}

// flowOf returns a flow that runs do like a command, with any face instead of the terminal. The face receives each line
// that do prints.
func flowOf(configFile string, do func(*app, context.Context) error) ask.Flow {
	return func(ctx context.Context, f ask.Face) error {
		out := &lineWriter{tell: f.Tell}
		a := &app{out: out, err: out, configFile: configFile, page: explainingFace{f}}

		reportChangedSettings := a.watchSettings()
		err := do(a, upstream.LongTask(ctx))
		reportChangedSettings()

		return resultFor(err)
	}
}

// resultFor converts the error of a command to the result of a flow. If err contains only gaps, the result is
// [ask.ErrGaps], because [app.conclude] has already shown them. Otherwise, it is the other errors with their remedy.
func resultFor(err error) error {
	gaps, failures := splitGaps(err)
	if len(gaps) > 0 && len(failures) == 0 {
		return ask.ErrGaps
	}
	return withRemedy(errors.Join(failures...))
}

// withRemedy adds the hint that the terminal prints below err, which may be nil.
func withRemedy(err error) error {
	if _, remedy := explain(err); err != nil && remedy != "" {
		return hint(err, remedy)
	}
	return err
}

// explainingFace adds the remedy to each mistake.
type explainingFace struct{ ask.Face }

// Ask implements [ask.Face].
func (f explainingFace) Ask(ctx context.Context, s ask.Screen) (ask.Answer, error) {
	s.Mistake = withRemedy(s.Mistake)
	return f.Face.Ask(ctx, s)
}

// lineWriter calls tell for each complete line.
type lineWriter struct {
	tell func(string)

	mu   sync.Mutex
	rest []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.rest = append(w.rest, p...)
	for {
		line, rest, found := bytes.Cut(w.rest, []byte("\n"))
		if !found {
			return len(p), nil
		}
		w.tell(string(line))
		w.rest = rest
	}
}
