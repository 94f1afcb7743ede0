package ask

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
)

// newTestTerminal returns a terminal at which the user types lines, and what it shows.
func newTestTerminal(lines ...string) (*Terminal, *strings.Builder) {
	screen := new(strings.Builder)
	reader := func(echo bool) func(context.Context, string) (string, error) {
		return func(_ context.Context, prompt string) (string, error) {
			if len(lines) == 0 {
				return "", io.EOF
			}

			line := lines[0]
			lines = lines[1:]
			screen.WriteString(prompt)
			if echo {
				screen.WriteString(line)
			}
			screen.WriteString("\n")
			return line, nil
		}
	}
	showError := func(err error) { fmt.Fprintf(screen, "error: %v\n", err) }
	return &Terminal{Out: screen, ReadLine: reader(true), ReadHidden: reader(false), ShowError: showError}, screen
}

func TestTerminalListsAgain(t *testing.T) {
	lists := [][]Choice{
		{{Name: "Plug in a disk"}, {Value: "folder", Name: "A folder"}},
		{{Value: "disk", Name: "Disk\x1b[2J", Detail: "1 GB", Warning: "too small"}, {Value: "folder", Name: "A folder"}},
	}
	next := func() []Choice {
		list := lists[0]
		lists = lists[1:]
		return list
	}
	term, screen := newTestTerminal("2", "", "b", "2")
	answer, err := Ask(t.Context(), term, Question{Title: "Where?", Text: "Choose.", Choices: next})
	if err != nil || answer[0] != "folder" {
		t.Errorf("got %q, %v", answer, err)
	}

	for _, want := range []string{
		"\nWhere?\nChoose.\n     Plug in a disk, then press Enter.\n  1  A folder\n> 2\nerror: this is not in the list",
		"  (1 GB, too small)\n  2  A folder\n> b\nerror: this is not in the list; type a number from 1 to 2\n> 2\n",
	} {
		if got := screen.String(); !strings.Contains(got, want) || strings.Contains(got, "\x1b") {
			t.Errorf("got %q, want %q and no escape code", got, want)
		}
	}
}

func TestTerminalAnswers(t *testing.T) {
	list := Question{
		Choices:  FixedChoices(Choice{Value: "print", Prints: true}, Choice{Value: "write"}),
		Shortcut: func(line string) (string, bool) { return "path " + line, strings.HasPrefix(line, "/") },
	}
	login := Question{Fields: []Field{{Check: refuse}, {Kind: Hidden}}}
	folders := Question{Fields: []Field{{Kind: Folders, Check: refuse}}}

	for _, tt := range []struct {
		name    string
		screen  Screen
		typed   []string
		want    Answer
		wantErr error
	}{
		{"no printing without a desktop", Screen{Question: list}, []string{"2", "0", " 1 "}, Answer{"write"}, nil},
		{"no preselection", Screen{Question: list}, []string{"", ""}, nil, io.EOF},
		{"shortcut", Screen{Question: list}, []string{"usb", "/usb"}, Answer{"path /usb"}, nil},
		{"back from a list", Screen{Question: list, Back: true}, []string{"b"}, nil, ErrBack},
		{"spaces", Screen{Question: login}, []string{" a ", " p "}, Answer{"a", " p "}, nil},
		{"a wrong field at once", Screen{Question: login}, []string{"bad", "b", ""}, Answer{"b", ""}, nil},
		{"back from a field", Screen{Question: login, Back: true}, []string{"b"}, nil, ErrBack},
		{"b as a password", Screen{Question: login, Back: true}, []string{"a", "b"}, Answer{"a", "b"}, nil},
		{"back from a password", Screen{Question: login, Back: true}, []string{"a", ""}, nil, ErrBack},
		{"folders", Screen{Question: folders}, []string{"x", "bad", "y", ""}, Answer{"x", "y"}, nil},
		{"back from folders", Screen{Question: folders, Back: true}, []string{"x", "b"}, nil, ErrBack},
		{"button", Screen{}, []string{"b"}, nil, nil},
		{"back from a button", Screen{Back: true}, []string{"b"}, nil, ErrBack},
	} {
		term, _ := newTestTerminal(tt.typed...)
		if got, err := term.Ask(t.Context(), tt.screen); !slices.Equal(got, tt.want) || err != tt.wantErr {
			t.Errorf("%s: got %q and %v, want %q and %v", tt.name, got, err, tt.want, tt.wantErr)
		}
	}
}

// A question that starts with a mistake shows its title. After a failed check, the title is still on the screen.
func TestTerminalInvalidAnswers(t *testing.T) {
	term, screen := newTestTerminal("bad", "good")
	_, err := Ask(t.Context(), term, Question{
		Title:   "Title",
		Secret:  []Line{{"Line 1", "ABC"}},
		Fields:  []Field{{Label: "Name", Example: "Anna"}},
		Mistake: errors.New("earlier"),
		Check:   func(a Answer) error { return refuse(a[0]) },
	})

	const want = "error: earlier\n\nTitle\n\n  Line 1   ABC\n\n" +
		"Name (such as Anna): bad\nerror: wrong\nName (such as Anna): good\n"
	if err != nil || screen.String() != want {
		t.Errorf("got %q and %v, want %q", screen, err, want)
	}
}

// Each file is removed, also if it cannot be shown, and if the question gets no answer.
func TestTerminalRemovesPapers(t *testing.T) {
	var open []string
	term, screen := newTestTerminal()
	term.ShowPaper = func(_ context.Context, p Paper) (func(), error) {
		if p.Name == "not written" {
			return nil, errWrong
		}
		open = append(open, p.Name)
		return func() { open = open[1:] }, refuse(p.Name)
	}
	term.ReadLine = func(context.Context, string) (string, error) {
		if len(open) != 2 {
			t.Errorf("during the question, these files exist: %q", open)
		}
		return "", context.Canceled
	}

	_, err := Ask(t.Context(), term, Question{Papers: []Paper{{Name: "good"}, {Name: "bad"}, {Name: "not written"}}})
	if !errors.Is(err, context.Canceled) || len(open) > 0 || strings.Count(screen.String(), "error: showing") != 2 {
		t.Errorf("got %v, the files %q, and the screen %q", err, open, screen)
	}
}
