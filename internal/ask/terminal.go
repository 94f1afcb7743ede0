package ask

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"coffer/internal/human"
)

// Terminal is the command-line [Frontend], which prompts for one field at a time. The user goes back by typing "b", or
// an empty line in a hidden field.
type Terminal struct {
	Out io.Writer

	// ReadLine and ReadHidden show a prompt and return the user's input without the line ending.
	ReadLine   func(ctx context.Context, prompt string) (string, error)
	ReadHidden func(ctx context.Context, prompt string) (string, error)

	// ShowError prints an error and what to do about it.
	ShowError func(error)

	// ShowPaper opens a PDF file on the desktop. A non-nil remove is called once the question is answered, even if
	// err is set. ShowPaper is nil if there is no desktop or no safe place for the file.
	ShowPaper func(context.Context, Paper) (remove func(), err error)
}

// backLine is what the user types to go back.
const backLine = "b"

// CheckMark marks a result without gaps, and a check that has found nothing wrong.
const CheckMark = "✓"

// Mark returns the sign that a terminal shows before a message with this tone, or "".
func (t Tone) Mark() string {
	switch t {
	case Done, Success:
		return CheckMark
	case Pending:
		return "○"
	case Warning:
		return "!"
	case Failure:
		return "✗"
	}
	return ""
}

// String returns the message as a terminal shows it: a mark and the text, and then each step on an indented line.
func (m Message) String() string {
	var lines []string
	text := human.Line(m.Text)
	switch mark := m.Tone.Mark(); {
	case mark != "":
		lines = append(lines, mark+" "+text)
	case m.Tone == Detail:
		lines = append(lines, "  "+text)
	case m.Tone != Next:
		lines = append(lines, text)
	}
	for _, step := range m.Hint {
		lines = append(lines, "  "+step.String())
	}
	return strings.Join(lines, "\n")
}

// Tell implements [Frontend].
func (t *Terminal) Tell(m Message) { t.println(m.String()) }

func (t *Terminal) println(line string) { fmt.Fprintln(t.Out, human.Printable(line)) }

// Progress implements [Frontend]. It shows nothing, because the commands have their own bar for long work.
func (t *Terminal) Progress(Work) {}

// Ask implements [Frontend].
func (t *Terminal) Ask(ctx context.Context, s Screen) (Answer, error) {
	if s.Mistake != nil {
		t.ShowError(s.Mistake)
	}
	if !s.Repeated {
		t.introduce(s)
	}

	for _, paper := range s.Papers {
		remove := t.show(ctx, paper)
		defer remove()
	}

	switch {
	case s.Choices != nil:
		return t.choose(ctx, s)
	case len(s.Fields) == 0:
		return nil, t.waitForEnter(ctx, s)
	case s.Fields[0].Kind == Folders:
		return t.readFolders(ctx, s)
	default:
		return t.readFields(ctx, s)
	}
}

// introduce prints everything that precedes the first prompt.
func (t *Terminal) introduce(s Screen) {
	if heading := strings.TrimSpace(human.Line(s.Title) + "\n" + s.Text); heading != "" {
		t.println("\n" + heading)
	}

	if len(s.Secret) > 0 {
		t.println("")
		for _, line := range s.Secret {
			t.println(fmt.Sprintf("  %s   %s", line.Label, line.Text))
		}
		t.println("")
	}

	if s.Back && s.Choices == nil {
		if len(s.Fields) > 0 && s.Fields[0].Kind == Hidden {
			t.println("(Leave empty to go back.)")
		} else {
			t.println("(Type b to go back.)")
		}
	}
}

// show opens a PDF file on the desktop and returns a function that deletes it. Errors are printed rather than
// returned, because the user can still go back or cancel.
func (t *Terminal) show(ctx context.Context, paper Paper) (remove func()) {
	if t.ShowPaper == nil {
		t.println(fmt.Sprintf("! %q cannot be shown here.", paper.Name))
		return func() {}
	}

	remove, err := t.ShowPaper(ctx, paper)
	if err != nil {
		t.ShowError(fmt.Errorf("showing %q: %w", paper.Name, err))
	}
	if remove == nil {
		return func() {}
	}
	return remove
}

func (t *Terminal) readTrimmed(ctx context.Context, prompt string) (string, error) {
	line, err := t.ReadLine(ctx, human.Printable(prompt))
	return strings.TrimSpace(line), err
}

func (t *Terminal) waitForEnter(ctx context.Context, s Screen) error {
	line, err := t.readTrimmed(ctx, cmp.Or(s.Button, "Continue")+" (Enter): ")
	if err == nil && s.Back && line == backLine {
		return ErrBack
	}
	return err
}

// choose reads the number of a choice. An empty line lists the choices again, because they may have changed.
func (t *Terminal) choose(ctx context.Context, s Screen) (Answer, error) {
	values := t.list(s)
	for {
		line, err := t.readTrimmed(ctx, "> ")
		if err != nil {
			return nil, err
		}

		n, parseErr := strconv.Atoi(line)
		switch {
		case line == "":
			values = t.list(s)
			continue
		case line == backLine && s.Back:
			return nil, ErrBack
		case parseErr == nil && n >= 1 && n <= len(values):
			return Answer{values[n-1]}, nil
		}

		if s.Shortcut != nil {
			if value, ok := s.Shortcut(line); ok {
				return Answer{value}, nil
			}
		}

		// Do not echo the input, which may be a secret meant for the next question.
		t.ShowError(fmt.Errorf("this is not in the list; type a number from 1 to %d", len(values)))
	}
}

// list writes the choices with numbers, and returns their values in the same order.
func (t *Terminal) list(s Screen) (values []string) {
	for _, c := range s.Choices() {
		if c.Prints && t.ShowPaper == nil {
			continue
		}
		if c.Value == "" {
			t.println(strings.TrimRight(fmt.Sprintf("     %s, then press Enter. %s", c.Name, c.Warning), " "))
			continue
		}

		values = append(values, c.Value)
		remarks := slices.DeleteFunc([]string{c.Detail, c.Warning}, func(text string) bool { return text == "" })
		line := fmt.Sprintf("  %d  %s", len(values), cmp.Or(c.typed, c.Name))
		if len(remarks) > 0 {
			line += "  (" + strings.Join(remarks, ", ") + ")"
		}
		t.println(human.Line(line))
	}

	if s.Back {
		t.println("  " + backLine + "  Back")
	}
	return values
}

func (t *Terminal) readFields(ctx context.Context, s Screen) (Answer, error) {
	var answer Answer
	for _, f := range s.Fields {
		text, err := t.readField(ctx, s, f, f.Check)
		if err != nil {
			return nil, err
		}
		answer = append(answer, text)
	}
	return answer, nil
}

// readFolders reads one path on each line, until a line is empty.
func (t *Terminal) readFolders(ctx context.Context, s Screen) (Answer, error) {
	field := s.Fields[0]
	check := func(path string) error {
		if path == "" || field.Check == nil {
			return nil
		}
		return field.Check(path)
	}

	t.println("Type one folder per line. An empty line ends the list.")
	var paths Answer
	for {
		path, err := t.readField(ctx, s, field, check)
		if err != nil {
			return nil, err
		}
		if path == "" {
			return paths, nil
		}
		paths = append(paths, path)
	}
}

// readField prompts for the field f until check(text) succeeds. A nil check function accepts any text.
func (t *Terminal) readField(ctx context.Context, s Screen, f Field, check func(string) error) (string, error) {
	prompt := f.Label + ": "
	if f.Example != "" && f.Kind == Text {
		prompt = fmt.Sprintf("%s (such as %s): ", f.Label, f.Example)
	}

	// In a hidden field, "b" could be a secret, so an empty line goes back.
	read := t.readTrimmed
	back := backLine
	if f.Kind == Hidden {
		read = t.ReadHidden
		back = ""
	}

	for {
		text, err := read(ctx, prompt)
		switch {
		case err != nil:
			return "", err
		case s.Back && text == back:
			return "", ErrBack
		case check == nil:
			return text, nil
		}

		mistake := check(text)
		if mistake == nil {
			return text, nil
		}
		t.ShowError(mistake)
	}
}
