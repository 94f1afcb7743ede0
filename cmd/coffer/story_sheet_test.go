//go:build linux

package main

// This file contains the verbs of the recovery sheet, which run flows as the page does, and their oracles:
//
//   - With a ✓ in the status, the newest page that the user has confirmed opens the backups.
//   - The status is bad because of the sheet only if she has confirmed neither the present key nor the present card.
//   - coffer accepts what she types from a new page, and tells no secret outside a question.

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/app"
	"coffer/internal/ask"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/seal"
)

// sheetVerbs are like verbs, but random stories have them only after their end.
var sheetVerbs = map[string]func(w *world, n int){
	"end":      func(w *world, _ int) { w.end() },
	"print":    (*world).printSheet,
	"newsheet": (*world).replaceKeyOnPage,
	"nopaper":  (*world).giveUpPaper,
	"proof":    (*world).proveSheet,
}

// withEpilogue continues one story of ten after its end, and each story with a vault. It has its own random numbers, so
// that nothing changes before the end.
func withEpilogue(seed uint64, s story) story {
	random := rand.New(rand.NewPCG(seed, 2))
	hasVault := slices.ContainsFunc(s, func(s step) bool { return vaultVerbs[s.verb] != nil })
	if random.IntN(10) != 0 && !hasVault && !*sheetFlag {
		return s
	}

	s = append(s, step{verb: "end"})
	chosen := []string{"print", "print", "newsheet", "target", "untarget"}
	if hasVault {
		chosen = []string{"print", "print", "guess", "guess", "newcard", "proof"}
		if random.IntN(3) > 0 {
			s = append(s, step{verb: "nopaper"})
		}
	}
	for range 1 + random.IntN(3) {
		s = append(s, step{verb: chosen[random.IntN(len(chosen))], n: random.IntN(10)})
	}
	return append(s, step{verb: "proof", n: random.IntN(10)})
}

// storyFrontend is the page, as the user of a story sees it.
type storyFrontend struct {
	react  reacts
	detour reaction // replaces her reaction to the screen with the index at, if this screen allows it
	at     int
	cancel func()

	mu  sync.Mutex
	run flowRun
}

func (f *storyFrontend) Tell(m ask.Message) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.run.Told = append(f.run.Told, m.String())
}

func (f *storyFrontend) Progress(ask.Work) {}

// Ask cancels the flow after a mistake, because the user would only repeat her answer.
func (f *storyFrontend) Ask(_ context.Context, screen ask.Screen) (ask.Answer, error) {
	s := shownOf(screen)
	f.run.Screens = append(f.run.Screens, s)

	var r reaction
	switch {
	case s.Mistake != "", len(f.run.Screens) > maxScreens:
		r.Cancel = true
	case len(f.run.Screens)-1 == f.at && (f.detour.Cancel || s.Back):
		r = f.detour
	default:
		r = f.react(s)
	}

	switch {
	case r.Cancel:
		f.cancel()
		return nil, context.Canceled
	case r.Back:
		return nil, ask.ErrBack
	}
	return r.Answer, nil
}

// onPage runs a flow on the present machine. The digits 4 to 6 press Back at the second to fourth screen, and the
// digits 7 to 9 press Cancel at the first to third one.
func (w *world) onPage(name string, do func(*app.App, context.Context) error, n int, react reacts) *flowRun {
	w.observe()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	frontend := &storyFrontend{react: react, at: -1, cancel: cancel}
	switch {
	case n >= 7:
		frontend.at = n - 7
		frontend.detour.Cancel = true
	case n >= 4:
		frontend.at = n - 3
		frontend.detour.Back = true
	}

	err := app.Flow(os.Getenv("COFFER_CONFIG"), do)(ctx, frontend)
	run := &frontend.run
	if err != nil {
		run.Error = err.Error()
		status, hint := explain(err)
		run.Status, run.Hint = status, hint.String()
	}
	if errors.Is(err, ask.ErrGaps) {
		run.Status = exitIncomplete
	}
	w.commands++
	fmt.Fprintf(w.transcript, "on the page: %s\n%s\n[status %d]\n", name, run.words(), run.Status)
	w.sleep(0)

	if len(run.Screens) > maxScreens {
		w.complain(name+" never stops asking", "%s", run.words())
	}
	return run
}

// desk is where the user prints or writes the pages of one flow. She keeps a page only when she has typed from it.
type desk struct {
	byHand bool
	page   printedPage
	kept   []printedPage
}

// answers reacts to the screens of a page. It cancels at any other screen.
func (d *desk) answers(s shown) reaction {
	way := "print"
	if d.byHand {
		way = "write"
	}

	switch {
	case s.offers(way):
		return reaction{Answer: ask.Answer{way}}
	case len(s.Papers) > 0:
		d.page = readPage(s.Papers[0].PDF)
	case len(s.Secret) > 0:
		d.page = nil
		for _, line := range s.Secret {
			d.page = append(d.page, line.Label, line.Text)
		}
		return reaction{}
	case len(s.Fields) == 0:
		return cancels(s)
	}

	d.kept = append(d.kept, d.page)
	return d.page.answers(s)
}

// judgeDesk requires that a flow has accepted the pages on the desk, and has not told their secrets.
func (w *world) judgeDesk(name string, d *desk, run *flowRun) {
	if slices.ContainsFunc(run.Screens, func(s shown) bool { return s.Mistake != "" }) {
		w.complain(name+" refuses its own page", "%s", run.words())
	}

	for _, page := range d.kept {
		for secret := range strings.FieldsSeq(page.key() + page.after("Code")) {
			if strings.Contains(run.words(), secret) {
				w.complain(name+" tells a secret", "%s", run.words())
			}
		}
	}
}

func (w *world) newestPaper() string { return w.papers[len(w.papers)-1] }

// keyIn returns the key in a file for --paper-key.
func (w *world) keyIn(file string) seal.Key {
	text, err := os.ReadFile(file)
	w.must(err)
	key, err := keyring.ParsePaper(string(text))
	w.must(err)
	return key
}

// printSheet prints a page again, or with an odd digit, writes it by hand. If she has the choice, the user takes the
// card with the digits 0, 1, 4, 5, 8 and 9.
func (w *world) printSheet(n int) {
	if w.pc.oldPaper {
		return
	}

	printSheet := func(a *app.App, ctx context.Context) error {
		m, err := a.Open()
		if err != nil {
			return err
		}
		return a.PrintSheet(ctx, m)
	}
	d := &desk{byHand: n%2 == 1}
	run := w.onPage("key print", printSheet, n, func(s shown) reaction {
		if s.offers("card") {
			return reaction{Answer: ask.Answer{pick(n/2, "card", "key")}}
		}
		return d.answers(s)
	})
	w.judgeDesk("key print", d, run)
	cancelled := n >= 7 && run.Status == exitInterrupted
	spent := w.vault.spent() && run.Status == exitDestroyed
	if run.Status != exitOK && !cancelled && !spent && !w.vault.down {
		w.complain("key print fails without a cause", "%s", run.words())
	}

	for _, page := range d.kept {
		if page.after("Code") != "" {
			w.keepCard(page.card())
			continue
		}
		if page.key() != keyring.PaperText(w.keyIn(w.newestPaper())) {
			w.complain("a new page has another key", "%s", run.words())
		}
		w.pc.paper = w.newestPaper()
	}
}

// keepCard records a card that the user has confirmed on her machine. The service may have replaced a spent card.
func (w *world) keepCard(card string) {
	v := &w.vault
	switch {
	case card == v.card && v.spent() && !v.down:
		w.complain("coffer prints a card without tries", "%s", card)
	case card == v.card, v.spent() && !v.down:
		v.noteCard(card)
	case !v.down:
		w.complain("the card has changed without a cause", "%s, not %s", card, v.card)
	}
	w.pc.card = card
}

// replaceKeyOnPage replaces the key of a user without a password. After Cancel, her old page must stay good.
func (w *world) replaceKeyOnPage(n int) {
	if w.pc.oldPaper || w.vault.joined[w.pc] {
		return
	}

	replace := func(a *app.App, ctx context.Context) error {
		m, err := a.OpenToWrite()
		if err != nil {
			return err
		}
		_, err = a.ReplaceKey(ctx, m, new(app.ReplaceKeyOptions))
		return err
	}
	d := &desk{byHand: n%2 == 1}
	run := w.onPage("key replace", replace, n, func(s shown) reaction {
		switch {
		case s.Title == "Make a new key?":
			return clicks("Yes")(s)
		case s.offers("no"):
			return clicks("No")(s)
		}
		return d.answers(s)
	})
	w.judgeDesk("key replace", d, run)

	if len(d.kept) > 0 {
		w.papers = append(w.papers, w.secretFile(d.kept[0].key()))
		w.pc.paper = w.newestPaper()
	}
}

// giveUpPaper makes a new key that has only a password. The story still knows the key, so that the other verbs work. It
// becomes the user's page if she prints it, or gets it for a recovery.
func (w *world) giveUpPaper(int) {
	if w.pc.oldPaper || !w.keepsPassword() || w.vault.down {
		return
	}

	password := w.inventPassword()
	r := w.typePassword(password, "key", "replace")
	w.requireCause(r, w.anyDrive((*drive).faulty))

	key := keyring.At(w.settings().StateDir).Key()
	w.papers = append(w.papers, w.secretFile(keyring.PaperText(key)))
	w.notePassword(password, r)
}

// explainsMissingSheet reports whether the user may have confirmed neither the present key nor the present card on her
// machine. The service may have replaced a spent card.
func (w *world) explainsMissingSheet() bool {
	v := &w.vault
	hasKey := w.pc.oldPaper || w.pc.paper == w.newestPaper()
	hasCard := w.keepsPassword() && w.pc.card == v.card && !v.spent()
	return !hasKey && !hasCard
}

// proveSheet looks at the status. If it shows ✓, the user opens the backups on another machine with her newest page.
func (w *world) proveSheet(n int) {
	// A service asks the vault a minute after its start.
	w.stopService()
	w.startService()
	w.sleep(3 * time.Minute)
	st := w.readStatus()

	isMissing := slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.Kind == "sheet" && p.Severity == problem.Error })
	if isMissing && !w.explainsMissingSheet() {
		w.complain(`status has the problem "sheet" without a cause`, "%s", w.coffer("status"))
	}

	// A disk with a fault may not have the newest key yet.
	switch {
	case st.Headline.Sign() != "✓", w.pc.oldPaper, w.anyDrive((*drive).faulty):
	case w.pc.paper == w.newestPaper():
		w.withoutTrace(func() { w.recoverOnPage(n) })
	case !w.vault.down:
		w.openWithCard()
	}
}

// recoverOnPage recovers on a new machine with the user's newest key. After Cancel, she begins again.
func (w *world) recoverOnPage(n int) {
	p := w.newPC()
	w.sitAt(p)
	lines := keyring.Paper(w.keyIn(w.pc.paper))
	answers := script{
		"How can you open":    clicks("My recovery sheet"),
		"Type the key":        enters(lines[:]...),
		"stolen?":             clicks("No"),
		"Put your files back": clicks("Yes"),

		// The verb drill has the doubtful cases, such as several machines.
		"": cancels,
	}
	react := func(s shown) reaction { return answers.find(s)(s) }
	recoverFlow := func(a *app.App, ctx context.Context) error {
		_, err := a.Recover(ctx, new(app.RecoverOptions))
		return err
	}

	run := w.onPage("recover", recoverFlow, n, react)
	if run.Status == exitInterrupted && n >= 7 && !w.isSetUp(p) {
		run = w.onPage("recover", recoverFlow, 0, react)
	}

	typed := slices.ContainsFunc(run.Screens, func(s shown) bool { return strings.HasPrefix(s.Title, "Type the key") })
	refused := slices.ContainsFunc(run.Screens, func(s shown) bool { return s.Mistake != "" })
	if !typed || refused || run.Status == exitWrongKey {
		w.complain("status shows ✓, but the newest key does not open the backups", "%s", run.words())
	}
	if strings.Contains(run.told(), ask.Tick+" Your files are back") {
		w.judgeFiles("recover on the page", w.reachable(), []string{docs, pics}, w.readFiles(p.home, docs, pics))
	}
}

// openWithCard lists the backups on a friend's machine, with the last card that the user has confirmed on her machine.
func (w *world) openWithCard() {
	v := &w.vault
	w.sitAt(w.newPC())
	r := w.coffer("history", "--card", w.secretFile(w.pc.card), "--password-file", w.secretFile(v.password))
	w.sitAt(w.pc)

	if slices.Contains([]int{exitWrongKey, exitDestroyed, exitNoVault}, r.status) || w.pc.card == "" {
		w.complain("status shows ✓, but the newest card does not open the backups", "%s", r)
	}
	v.clearTries()
}

// offers reports whether s has a choice with this value.
func (s shown) offers(value string) bool {
	return slices.ContainsFunc(s.Choices, func(c ask.Choice) bool { return c.Value == value })
}
