package ask

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// scriptedFrontend is a front end that gives each screen the next of its answers. "<" goes back. After the last answer, it
// cancels.
type scriptedFrontend struct {
	answers []string
	screens []Screen
}

func (f *scriptedFrontend) Tell(Message)  {}
func (f *scriptedFrontend) Progress(Work) {}

func (f *scriptedFrontend) Ask(_ context.Context, s Screen) (Answer, error) {
	f.screens = append(f.screens, s)
	if len(f.answers) == 0 {
		return nil, context.Canceled
	}

	next := f.answers[0]
	f.answers = f.answers[1:]
	if next == "<" {
		return nil, ErrBack
	}
	return strings.Split(next, ","), nil
}

// path returns the titles of all screens. "<" marks a screen with Back.
func (f *scriptedFrontend) path() string {
	var titles []string
	for _, s := range f.screens {
		if s.Back {
			s.Title = "<" + s.Title
		}
		titles = append(titles, s.Title)
	}
	return strings.Join(titles, " ")
}

var errWrong = errors.New("wrong")

func refuse(text string) error {
	if text == "bad" {
		return errWrong
	}
	return nil
}

func TestAskRepeatsAfterInvalidAnswer(t *testing.T) {
	p := &scriptedFrontend{answers: []string{"a,bad", "a,a", "a,b"}}
	checks := 0
	answer, err := Ask(t.Context(), p, Question{
		Fields: []Field{{}, {Check: refuse}},
		Check: func(a Answer) error {
			checks++
			if a[0] == a[1] {
				return errWrong
			}
			return nil
		},
	})
	if err != nil || !slices.Equal(answer, Answer{"a", "b"}) {
		t.Fatalf("got %q, %v", answer, err)
	}

	if checks != 2 {
		t.Errorf("Check ran %d times; it must not see an answer with a wrong field", checks)
	}
	if s := p.screens[0]; s.Repeated || s.Mistake != nil || s.Back {
		t.Errorf("the first screen is %+v", s)
	}
	if field, ok := errors.AsType[*FieldError](p.screens[1].Mistake); !ok || field.Field != 1 || field.Err != errWrong {
		t.Errorf("the second screen has the mistake %v", p.screens[1].Mistake)
	}
	if s := p.screens[2]; !s.Repeated || s.Mistake != errWrong {
		t.Errorf("the third screen is %+v", s)
	}
}

func TestAskChecksEachFolder(t *testing.T) {
	p := &scriptedFrontend{answers: []string{"a,b,bad", "a,b,c"}}
	answer, err := Ask(t.Context(), p, Question{Fields: []Field{{Kind: Folders, Check: refuse}}})
	if err != nil || len(answer) != 3 || !errors.Is(p.screens[1].Mistake, errWrong) {
		t.Errorf("got %q, %v", answer, err)
	}
}

func TestAskRefusesOtherShape(t *testing.T) {
	for _, q := range []Question{{}, {Choices: FixedChoices()}, {Fields: make([]Field, 3)}} {
		q.Check = func(Answer) error { panic("the check got the answer") }
		if _, err := Ask(t.Context(), &scriptedFrontend{answers: []string{"a,b"}}, q); err == nil {
			t.Errorf("%+v accepts two values", q)
		}
	}
}

// A check that fails because of Cancel is no mistake of the user.
func TestAskEndsWithContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	p := &scriptedFrontend{answers: []string{"a", "a"}}
	_, err := Ask(ctx, p, Question{Fields: []Field{{}}, Check: func(Answer) error {
		cancel()
		return errWrong
	}})
	if !errors.Is(err, context.Canceled) || len(p.screens) != 1 {
		t.Errorf("got %v after %d screens", err, len(p.screens))
	}
}

type stage = func(context.Context) error

// inOrder runs stages until one fails.
func inOrder(stages ...stage) stage {
	return func(ctx context.Context) error {
		for _, do := range stages {
			if err := do(ctx); err != nil {
				return err
			}
		}
		return nil
	}
}

// steps makes a step without a name of each stage.
func steps(stages ...stage) stage {
	return func(ctx context.Context) error {
		var all []Step
		for _, do := range stages {
			all = append(all, Step{Run: do})
		}
		return Steps(ctx, all...)
	}
}

func disableBack(ctx context.Context) error {
	DisableBack(ctx)
	return nil
}

func TestSteps(t *testing.T) {
	var p *scriptedFrontend
	q := func(title string) stage {
		return func(ctx context.Context) error {
			_, err := Ask(ctx, p, Question{Title: title, Fields: []Field{{}}})
			return err
		}
	}
	a, b, c := q("a"), q("b"), q("c")
	silent := inOrder()
	settlesInCheck := func(ctx context.Context) error {
		_, err := Ask(ctx, p, Question{Title: "try", Fields: []Field{{}}, Check: func(typed Answer) error {
			DisableBack(ctx)
			return refuse(typed[0])
		}})
		return err
	}
	failsLate := func(ctx context.Context) error {
		err := steps(a, func(context.Context) error { return errWrong })(ctx)
		if errors.Is(err, errWrong) {
			return nil
		}
		return err
	}

	for _, tt := range []struct {
		name          string
		flow          stage
		answers, want string
	}{
		{"no steps", inOrder(a, b), ". .", "a b"},
		{"back twice", steps(a, b, c), ". . < < . . .", "a <b <c <b a <b <c"},
		{"over a step without questions", steps(a, silent, b), ". < . .", "a <b a <b"},
		{"no earlier question", steps(silent, a), ".", "a"},
		{"the step begins again", steps(a, inOrder(b, c)), ". . < < . . .", "a <b <c <b a <b <c"},
		{"out of inner steps", steps(a, steps(b, c)), ". . < < . . .", "a <b <c <b a <b <c"},
		{"into inner steps", steps(steps(a, b), c), ". . < . . .", "a <b <c a <b <c"},
		{"inner steps after a question", steps(inOrder(a, steps(b))), ". < . .", "a <b a <b"},
		{"inner steps that fail", steps(failsLate, b), ". < . .", "a <b a <b"},
		{"a loop in a step", steps(a, inOrder(b, c, b)), ". . . < . . . .", "a <b <c <b a <b <c <b"},
		{"a loop around inner steps", steps(inOrder(steps(a), b, steps(a))), ". . .", "a <b a"},
		{"settled", steps(a, disableBack, b, c), ". . .", "a b c"},
		{"settled by inner steps", steps(a, steps(b, disableBack), c), ". . .", "a <b c"},
		{"settled by a check", steps(a, settlesInCheck), ". bad .", "a <try try"},
		{"new steps after DisableBack", steps(a, disableBack, steps(b, c)), ". . < . .", "a b <c b <c"},
	} {
		p = &scriptedFrontend{answers: strings.Fields(tt.answers)}
		if err := tt.flow(t.Context()); err != nil || p.path() != tt.want {
			t.Errorf("%s: got %s and %v, want %s", tt.name, p.path(), err, tt.want)
		}
	}
}

func TestStepsStopAtError(t *testing.T) {
	fails := func(context.Context) error { return errWrong }
	never := func(context.Context) error { panic("the next step runs") }
	if err := steps(steps(fails, never), never)(t.Context()); err != errWrong {
		t.Errorf("got %v", err)
	}
}

func TestNamesOfSteps(t *testing.T) {
	p := &scriptedFrontend{answers: []string{".", ".", "."}}
	q := func(ctx context.Context) error {
		_, err := Ask(ctx, p, Question{Fields: []Field{{}}})
		return err
	}
	inner := func(ctx context.Context) error { return Steps(ctx, Step{Name: "Inner", Run: q}) }
	if err := Steps(t.Context(), Step{"A", "first", q}, Step{"B", "", steps(q)}, Step{"C", "", inner}); err != nil {
		t.Fatal(err)
	}

	for i, want := range []string{"[{A first} {B } {C }] 0", "[{A first} {B } {C }] 1", "[{Inner }] 0"} {
		if got := fmt.Sprint(p.screens[i].Steps, p.screens[i].Step); got != want {
			t.Errorf("screen %d is at %s, want %s", i, got, want)
		}
	}
}
