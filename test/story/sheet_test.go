//go:build linux

package story

// This file contains the verbs of the recovery sheet, which run flows as the web UI does, and their oracles:
//
//   - With a ✓ in the status, the newest page that the user has confirmed opens the backups.
//   - The status is bad because of the sheet only if they have confirmed neither the current key nor the current card.
//   - coffer accepts what they type from a new page, and shows no secret outside a question.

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

	"coffer/app/cli"
	"coffer/app/install"
	"coffer/app/keys"
	"coffer/app/op"
	"coffer/internal/ask"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/clitest"
)

// sheetVerbs are like verbs, but random stories have them only after their end.
var sheetVerbs = map[string]func(w *world, n int){
	"end":      func(w *world, _ int) { w.end() },
	"print":    (*world).printSheet,
	"newsheet": (*world).replaceKeyInWebUI,
	"nopaper":  (*world).usePasswordOnly,
	"proof":    (*world).trySheet,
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

// storyFrontend is the web UI, as the user of a story sees it.
type storyFrontend struct {
	respond  clitest.Responder
	override clitest.Response // replaces the user's response to the screen with the index at, if this screen allows it
	at       int
	cancel   func()

	mu  sync.Mutex
	run clitest.FlowRun
}

func (f *storyFrontend) Tell(m ask.Message) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.run.Messages = append(f.run.Messages, m.String())
}

func (f *storyFrontend) Progress(ask.Work) {}

// Ask cancels the flow after an invalid answer, because the user would only repeat that answer.
func (f *storyFrontend) Ask(_ context.Context, screen ask.Screen) (ask.Answer, error) {
	s := clitest.ScreenOf(screen)
	f.run.Screens = append(f.run.Screens, s)

	var r clitest.Response
	switch {
	case s.Mistake != "", len(f.run.Screens) > clitest.MaxScreens:
		r.Cancel = true
	case len(f.run.Screens)-1 == f.at && (f.override.Cancel || s.Back):
		r = f.override
	default:
		r = f.respond(s)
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

// runFlow runs a flow on the current machine. The digits 4 to 6 press Back at the second to fourth screen, and the
// digits 7 to 9 press Cancel at the first to third one.
func (w *world) runFlow(name string, do func(context.Context, *op.Session) error, n int, respond clitest.Responder) *clitest.FlowRun {
	w.observe()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	frontend := &storyFrontend{respond: respond, at: -1, cancel: cancel}
	switch {
	case n >= 7:
		frontend.at = n - 7
		frontend.override.Cancel = true
	case n >= 4:
		frontend.at = n - 3
		frontend.override.Back = true
	}

	err := op.Flow(os.Getenv("COFFER_CONFIG"), do)(ctx, frontend)
	run := &frontend.run
	if err != nil {
		run.Error = err.Error()
		status, hint := cli.Explain(err)
		run.Status, run.Hint = status, hint.String()
	}
	if errors.Is(err, ask.ErrIncomplete) {
		run.Status = cli.ExitIncomplete
	}
	w.commands++
	fmt.Fprintf(w.transcript, "in the web UI: %s\n%s\n[status %d]\n", name, run.VisibleText(), run.Status)
	w.sleep(0)

	if len(run.Screens) > clitest.MaxScreens {
		w.failf(name+" never stops asking", "%s", run.VisibleText())
	}
	return run
}

// sheetPrinter prints or writes the pages of one flow. The user keeps a page only after typing from it.
type sheetPrinter struct {
	byHand bool
	page   clitest.PrintedPage
	kept   []clitest.PrintedPage
}

// respond reacts to the screens of a page. It cancels at any other screen.
func (p *sheetPrinter) respond(s clitest.Screen) clitest.Response {
	method := "print"
	if p.byHand {
		method = "write"
	}

	switch {
	case s.Offers(method):
		return clitest.Response{Answer: ask.Answer{method}}
	case len(s.Papers) > 0:
		p.page = clitest.ReadPage(s.Papers[0].PDF)
	case len(s.Secret) > 0:
		p.page = nil
		for _, line := range s.Secret {
			p.page = append(p.page, line.Label, line.Text)
		}
		return clitest.Response{}
	case len(s.Fields) == 0:
		return clitest.CancelFlow(s)
	}

	p.kept = append(p.kept, p.page)
	return p.page.Respond(s)
}

// checkSheets requires that a flow has accepted the pages that it printed, and has not revealed their secrets.
func (w *world) checkSheets(name string, d *sheetPrinter, run *clitest.FlowRun) {
	if slices.ContainsFunc(run.Screens, func(s clitest.Screen) bool { return s.Mistake != "" }) {
		w.failf(name+" refuses its own page", "%s", run.VisibleText())
	}

	for _, page := range d.kept {
		for secret := range strings.FieldsSeq(page.Key() + page.After("Code")) {
			if strings.Contains(run.VisibleText(), secret) {
				w.failf(name+" reveals a secret", "%s", run.VisibleText())
			}
		}
	}
}

func (w *world) newestPaperKey() string { return w.paperKeys[len(w.paperKeys)-1] }

// keyIn returns the key in a file for --paper-key.
func (w *world) keyIn(file string) seal.Key {
	text, err := os.ReadFile(file)
	w.must(err)
	key, err := keyring.ParsePaper(string(text))
	w.must(err)
	return key
}

// printSheet prints a page again, or with an odd digit, writes it by hand. Given the choice, the user takes the
// card with the digits 0, 1, 4, 5, 8 and 9.
func (w *world) printSheet(n int) {
	if w.pc.hasOldKey {
		return
	}

	printSheet := func(ctx context.Context, s *op.Session) error {
		m, err := s.Open()
		if err != nil {
			return err
		}
		return keys.PrintSheet(ctx, s, m)
	}
	d := &sheetPrinter{byHand: n%2 == 1}
	run := w.runFlow("key print", printSheet, n, func(screen clitest.Screen) clitest.Response {
		if screen.Offers("card") {
			return clitest.Response{Answer: ask.Answer{pick(n/2, "card", "key")}}
		}
		return d.respond(screen)
	})
	w.checkSheets("key print", d, run)
	cancelled := n >= 7 && run.Status == cli.ExitInterrupted
	exhausted := w.vault.triesExhausted() && run.Status == cli.ExitKeyDestroyed
	if run.Status != cli.ExitOK && !cancelled && !exhausted && !w.vault.down {
		w.failf("key print fails without a cause", "%s", run.VisibleText())
	}

	for _, page := range d.kept {
		if page.After("Code") != "" {
			w.keepCard(page.Card())
			continue
		}
		if page.Key() != keyring.PaperText(w.keyIn(w.newestPaperKey())) {
			w.failf("a new page has another key", "%s", run.VisibleText())
		}
		w.pc.paperKey = w.newestPaperKey()
	}
}

// keepCard records a card that the user has confirmed on their machine. The service may have replaced a spent card.
func (w *world) keepCard(card string) {
	v := &w.vault
	switch {
	case card == v.card && v.triesExhausted() && !v.down:
		w.failf("coffer prints a card without tries", "%s", card)
	case card == v.card, v.triesExhausted() && !v.down:
		v.recordCard(card)
	case !v.down:
		w.failf("the card has changed without a cause", "%s, not %s", card, v.card)
	}
	w.pc.card = card
}

// replaceKeyInWebUI replaces the key of a user without a password. After Cancel, their old page must stay good.
func (w *world) replaceKeyInWebUI(n int) {
	if w.pc.hasOldKey || w.vault.joined[w.pc] {
		return
	}

	replace := func(ctx context.Context, s *op.Session) error {
		m, err := s.OpenToWrite()
		if err != nil {
			return err
		}
		_, err = keys.Replace(ctx, s, m, keys.ReplaceOptions{})
		return err
	}
	d := &sheetPrinter{byHand: n%2 == 1}
	run := w.runFlow("key replace", replace, n, func(screen clitest.Screen) clitest.Response {
		switch {
		case screen.Title == "Make a new key?":
			return clitest.Click("Yes")(screen)
		case screen.Offers("no"):
			return clitest.Click("No")(screen)
		}
		return d.respond(screen)
	})
	w.checkSheets("key replace", d, run)

	if len(d.kept) > 0 {
		w.paperKeys = append(w.paperKeys, w.secretFile(d.kept[0].Key()))
		w.pc.paperKey = w.newestPaperKey()
	}
}

// usePasswordOnly makes a new key that has only a password. The story still knows the key, so that the other verbs work. It
// becomes the user's page if they print it, or get it for a recovery.
func (w *world) usePasswordOnly(int) {
	if w.pc.hasOldKey || !w.managesPassword() || w.vault.down {
		return
	}

	password := w.newPassword()
	r := w.runWithPassword(password, "key", "replace")
	w.checkKeyReplacement(r)

	key := keyring.At(w.settings().StateDir).Key()
	w.paperKeys = append(w.paperKeys, w.secretFile(keyring.PaperText(key)))
	w.recordPassword(password, r)
}

// explainsMissingSheet reports whether the user may have confirmed neither the current key nor the current card on their
// machine. The service may have replaced a spent card.
func (w *world) explainsMissingSheet() bool {
	v := &w.vault
	hasKey := w.pc.hasOldKey || w.pc.paperKey == w.newestPaperKey()
	hasCard := w.managesPassword() && w.pc.card == v.card && !v.triesExhausted()
	return !hasKey && !hasCard
}

// trySheet looks at the status. If it shows ✓, the user opens the backups on another machine with their newest page.
func (w *world) trySheet(n int) {
	// A service asks the vault a minute after its start.
	w.stopService()
	w.startService()
	w.sleep(3 * time.Minute)
	st := w.readStatus()

	isMissing := slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.Kind == "sheet" && p.Severity == problem.Error })
	if isMissing && !w.explainsMissingSheet() {
		w.failf(`status has the problem "sheet" without a cause`, "%s", w.coffer("status"))
	}

	// A failing disk may not have the newest key yet.
	switch {
	case st.Headline.Symbol() != "✓", w.pc.hasOldKey, w.anyDrive((*drive).isFailing):
	case w.pc.paperKey == w.newestPaperKey():
		w.withDiskCopies(func() { w.recoverInWebUI(n) })
	case !w.vault.down:
		w.openWithCard()
	}
}

// recoverInWebUI recovers on a new machine with the user's newest key. After Cancel, they start again.
func (w *world) recoverInWebUI(n int) {
	p := w.newPC()
	w.switchTo(p)
	lines := keyring.Paper(w.keyIn(w.pc.paperKey))
	answers := clitest.Script{
		"How can you open":    clitest.Click("My recovery sheet"),
		"Type the key":        clitest.Enter(lines[:]...),
		"stolen?":             clitest.Click("No"),
		"Put your files back": clitest.Click("Yes"),

		// The verb drill has the doubtful cases, such as several machines.
		"": clitest.CancelFlow,
	}
	respond := func(screen clitest.Screen) clitest.Response { return answers.Find(screen)(screen) }
	recoverFlow := func(ctx context.Context, s *op.Session) error {
		_, err := install.Recover(ctx, s, install.RecoverOptions{})
		return err
	}

	run := w.runFlow("recover", recoverFlow, n, respond)
	if run.Status == cli.ExitInterrupted && n >= 7 && !w.isSetUp(p) {
		run = w.runFlow("recover", recoverFlow, 0, respond)
	}

	typed := slices.ContainsFunc(run.Screens, func(screen clitest.Screen) bool { return strings.HasPrefix(screen.Title, "Type the key") })
	refused := slices.ContainsFunc(run.Screens, func(screen clitest.Screen) bool { return screen.Mistake != "" })
	if !typed || refused || run.Status == cli.ExitWrongKey {
		w.failf("status shows ✓, but the newest key does not open the backups", "%s", run.VisibleText())
	}
	if strings.Contains(run.MessageText(), ask.CheckMark+" Your files are back") {
		w.checkFiles("recover on the page", w.savedOnline(), []string{docs, pics}, w.readFiles(p.home, docs, pics))
	}
}

// openWithCard lists the backups on a friend's machine, with the last card that the user has confirmed on their machine.
func (w *world) openWithCard() {
	v := &w.vault
	w.switchTo(w.newPC())
	r := w.coffer("history", "--card", w.secretFile(w.pc.card), "--password-file", w.secretFile(v.password))
	w.switchTo(w.pc)

	if slices.Contains([]int{cli.ExitWrongKey, cli.ExitKeyDestroyed, cli.ExitVaultOffline}, r.status) || w.pc.card == "" {
		w.failf("status shows ✓, but the newest card does not open the backups", "%s", r)
	}
	v.tries = 0
}
