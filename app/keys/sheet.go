package keys

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/sheet"
	"coffer/seal"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// The ways to keep a page. Only the card, which opens nothing by itself, may go into a password manager.
var (
	choicePrint = ask.Choice{Value: "print", Name: "Print it", Icon: "print", Prints: true, Suggested: true}
	choiceWrite = ask.Choice{Value: "write", Name: "Write it by hand", Icon: "pen"}
	choiceSave  = ask.Choice{Value: "save", Name: "Save it in a password manager", Icon: "locked"}
)

// choiceNotNow leaves a stale page as it is.
var choiceNotNow = ask.Choice{Value: "later", Name: "Not now", Rare: true}

// sheetPage contains the screens for the recovery sheet or the card.
type sheetPage struct {
	noun    string // "sheet" or "card"
	heading string // at the top of the paper
	content sheet.Page
	text    sheet.Text
	pdf     func() ([]byte, error)
	mayHold func(path string) bool // see [ask.Question.MayHoldPaper]

	title, why string // of the first screen

	printCheck   ask.Field     // verifies a printed page, together with its checksum
	write, check ask.Question  // show the secret for handwriting, and ask for all of it
	save         *ask.Question // shows the secret for a password manager; nil if it must not go there
}

// unprintableNote returns a note listing the words that the PDF font cannot print, or "" if there are none.
func (p sheetPage) unprintableNote() string {
	words := p.text.Handwritten()
	if len(words) == 0 {
		return ""
	}
	return "The " + p.noun + " has gaps for words that it cannot print. Write them in by hand: " + strings.Join(words, ", ")
}

// issuePage asks the owner to print or hand-copy a page of the recovery sheet, and to verify the copy by typing from
// it. It returns "" once the copy is verified. The caller may pass extra menu choices. If the owner picks one of
// those instead, issuePage returns the value of that choice.
func issuePage(ctx context.Context, s *op.Session, page sheetPage, other []ask.Choice) (chosen string, err error) {
	// The steps run in this order: choose a way, show the page, and check a handwritten page. A printed page is checked
	// on the screen that shows it.
	choose := func(ctx context.Context) error {
		choices := []ask.Choice{choicePrint, choiceWrite}
		if page.save != nil {
			choices = append(choices, choiceSave)
		}

		answer, err := s.Ask(ctx, ask.Question{
			Title:        page.title,
			Text:         page.why,
			Choices:      ask.FixedChoices(append(choices, other...)...),
			MayHoldPaper: page.mayHold,
		})
		chosen = answer.First()
		return err
	}
	show := func(ctx context.Context) (err error) {
		switch chosen {
		case choicePrint.Value:
			err = printPage(ctx, s, page)
		case choiceWrite.Value:
			_, err = s.Ask(ctx, page.write)
		case choiceSave.Value:
			_, err = s.Ask(ctx, *page.save)
		}
		return err
	}
	check := func(ctx context.Context) (err error) {
		if chosen == choiceWrite.Value {
			_, err = s.Ask(ctx, page.check)
		}
		return err
	}

	// The printer may fail, or a written line may be wrong. So Back works here, even at the end of a flow.
	if err := ask.Steps(ctx, ask.Step{Run: choose}, ask.Step{Run: show}, ask.Step{Run: check}); err != nil {
		return "", err
	}
	if chosen == choicePrint.Value || chosen == choiceWrite.Value || chosen == choiceSave.Value {
		return "", nil
	}
	return chosen, nil
}

// printPage shows the PDF and verifies the printout by asking for part of the secret and the page's checksum.
func printPage(ctx context.Context, s *op.Session, page sheetPage) error {
	pdf, err := page.pdf()
	if err != nil {
		return err
	}

	const text = "Afterwards, type two things from the paper to confirm that it is readable."
	_, err = s.Ask(ctx, ask.Question{
		Title:        "Print the " + page.noun,
		Text:         strings.TrimSpace(text + "\n" + page.unprintableNote()),
		Papers:       []ask.Paper{{Name: page.heading, PDF: pdf}},
		MayHoldPaper: page.mayHold,
		Fields:       []ask.Field{page.printCheck, checksumField(page)},
		Button:       "Check my " + page.noun,
	})
	return err
}

// checksumField returns the input field for a page's six-digit checksum.
func checksumField(page sheetPage) ask.Field {
	want := page.content.Number()
	check := func(typed string) error {
		typed = strings.NewReplacer(" ", "", "-", "").Replace(typed)
		switch {
		case len(typed) != len(want) || strings.Trim(typed, "0123456789") != "":
			return errhint.With(errors.New("the number has six digits"), "It is in the last line of the "+page.noun+".")
		case typed != want:
			err := fmt.Errorf("this is an older %s. Print the new one", page.noun)
			return errhint.With(err, "If you have just printed it, compare the number again.")
		}
		return nil
	}
	return ask.Field{Label: "The number at the bottom", Check: check}
}

// handwritingInstructions returns the instructions for what to write on a handwritten page besides the secret.
func handwritingInstructions(heading string, words sheet.Text) string {
	lines := []string{fmt.Sprintf("Above them, write %q. Do not take a photo.", heading)}
	lines = append(lines, "Below them, write where your backups are:")
	for _, target := range words.Targets {
		lines = append(lines, human.Line(target.Text))
	}
	if slices.ContainsFunc(words.Targets, func(t sheet.TargetText) bool { return t.Remote }) {
		lines = append(lines, "Also note where you keep your login for the online storage.")
	}
	return strings.Join(lines, "\n")
}

// typedLine is the line of a printed key that the owner types.
const typedLine = 3

// newKeyPage returns the dialog that has the user print or write down the backup key and verify the copy.
func newKeyPage(settings *config.Settings, key seal.Key) sheetPage {
	content := sheet.KeyPage(key, settings.Targets)
	words := content.Text(settings)
	page := sheetPage{
		noun:       "sheet",
		heading:    sheet.KeyTitle,
		content:    content,
		text:       words,
		pdf:        func() ([]byte, error) { return words.KeyPDF(key) },
		mayHold:    outsideBackups(settings),
		title:      "Make your recovery sheet",
		why:        "If this computer is lost, this sheet opens your backups. Nobody can replace it for you.",
		printCheck: lineField(typedLine, key),
		write: ask.Question{
			Title:  "Write these four lines on paper",
			Text:   handwritingInstructions(sheet.KeyTitle, words),
			Button: "I have written them",
		},
		check: ask.Question{
			Title:  "Type the four lines from your paper",
			Text:   "This confirms that each line is right.",
			Button: "Check my sheet",
		},
	}

	for i, line := range keyring.Paper(key) {
		field := lineField(i+1, key)
		page.write.Secret = append(page.write.Secret, ask.Line{Label: field.Label, Text: line})
		page.check.Fields = append(page.check.Fields, field)
	}
	return page
}

// lineField returns an input field that verifies line n (1-based) of the paper key.
func lineField(n int, key seal.Key) ask.Field {
	check := func(typed string) error {
		got, err := keyring.ParsePaperLine(n, typed)
		if err != nil {
			return err
		}
		if !hasLine(key, n, got) {
			return errhint.With(errors.New("this line belongs to another key"),
				"Use the newest recovery sheet of this computer.")
		}
		return nil
	}
	return ask.Field{Label: fmt.Sprint("Line ", n), Kind: ask.Code, Check: check}
}

// hasLine reports whether line n of the key's paper form decodes to the given bytes. Lines are numbered from 1.
func hasLine(key seal.Key, n int, part []byte) bool {
	want, err := keyring.ParsePaperLine(n, keyring.Paper(key)[n-1])
	return err == nil && bytes.Equal(part, want)
}

// newCardPage returns the dialog that has the user print or write down the recovery card and verify the copy.
func newCardPage(m *machine.Machine, card client.Card) sheetPage {
	content := sheet.CardPageOf(m, card)
	words := content.Text(m.Settings)
	code := codeField(card)

	page := sheetPage{
		noun:    "card",
		heading: sheet.CardTitle,
		content: content,
		text:    words,
		pdf:     func() ([]byte, error) { return words.CardPDF(card.Code.String()) },
		mayHold: outsideBackups(m.Settings),
		title:   "Keep a copy of your card",
		why: "Your password works only together with your card, a code that coffer never stores online. " +
			"If this computer is lost and you have no backup disk, you need your own copy.",
		printCheck: code,
		write: ask.Question{
			Title:  "Write these lines on paper",
			Text:   handwritingInstructions(sheet.CardTitle, words),
			Secret: []ask.Line{{Label: "Code", Text: card.Code.String()}},
			Button: "I have written them",
		},
		check: ask.Question{
			Title:  "Type the code from your paper",
			Text:   "This confirms that it is right.",
			Fields: []ask.Field{code},
			Button: "Check my card",
		},
		save: &ask.Question{
			Title: "Copy this line into your password manager",
			Text: "Choose one that you can open without this computer, and not from the company that stores your backups. " +
				"Also keep your login for the online storage there.",
			Secret: []ask.Line{{Label: "Your card", Text: card.String()}},
			Button: "I have saved it",
		},
	}

	for _, s := range words.Servers {
		page.write.Secret = append(page.write.Secret, ask.Line{Label: s.Label(), Text: s.Address})
	}
	return page
}

// codeField returns an input field that verifies the card's code.
func codeField(card client.Card) ask.Field {
	check := func(typed string) error {
		code, err := protocol.ParseCode(typed)
		if err != nil {
			return errhint.With(err, "Compare it with the paper.")
		}
		if code != card.Code {
			return errhint.With(errors.New("this code belongs to another card"), "Use the new card.")
		}
		return nil
	}
	return ask.Field{Label: "Code", Kind: ask.Code, Check: check}
}

// issueKeyPage has the owner print or hand-copy the page of the recovery sheet that holds the key. It returns "" once
// the page is verified and recorded. The caller may pass extra menu choices; if the owner picks one of them instead,
// issueKeyPage returns that choice's value. why, if not empty, replaces the usual reason for the page.
func issueKeyPage(
	ctx context.Context, s *op.Session, settings *config.Settings, key seal.Key, why string, other ...ask.Choice,
) (chosen string, err error) {
	page := newKeyPage(settings, key)
	page.why = cmp.Or(why, page.why)
	chosen, err = issuePage(ctx, s, page, other)
	if err != nil || chosen != "" {
		return chosen, err
	}
	return "", sheet.RecordKey(settings.StateDir, page.content)
}

// stalePageText returns the sentence that tells the user why their recovery sheet or card must be reprinted.
func stalePageText(page string, reason sheet.Reason) string {
	return fmt.Sprintf("You need a new %s, because %s.", page, reason)
}

// renewKeyPage has the user put the current backup key on paper, and registers that copy as an unlock method. A
// non-empty reason explains why the old copy is outdated. Extra menu choices and the result are as for
// [issueKeyPage].
func renewKeyPage(
	ctx context.Context, s *op.Session, m *machine.Machine, reason sheet.Reason, other ...ask.Choice,
) (chosen string, err error) {
	page := newKeyPage(m.Settings, m.Ring.Key())
	switch {
	case reason != "":
		page.why = stalePageText("recovery sheet", reason)
	// The owner also has a card and password, so this page is not the only unlock method.
	case sheet.CurrentPages(m).Card.ID != "":
		page.why = "This sheet opens your backups without your password. Keep it in a safe place."
	}

	chosen, err = issuePage(ctx, s, page, other)
	if err != nil || chosen != "" {
		return chosen, err
	}

	hasOldPage := reason != "" && sheet.Replaces(m.Settings.StateDir, page.content)
	if err := sheet.RecordKey(m.Settings.StateDir, page.content); err != nil {
		return "", err
	}
	if err := AddPaperMethod(m); err != nil {
		return "", err
	}

	s.Tell(ask.Done, "Your recovery sheet is ready.", advice.Say("Keep the sheet away from this computer."))
	if hasOldPage {
		s.Suggest(advice.Say("The old sheet still opens your backups. Destroy it."))
	}
	return "", nil
}

// AddPaperMethod registers the paper key as an unlock method. Targets are updated by their next backup.
func AddPaperMethod(m *machine.Machine) error {
	if m.Ring.Profile().Has(keyring.MethodPaper) {
		return nil
	}
	return m.Ring.Add(PaperMethod())
}

// issueCardPage asks the owner to print or hand-copy the card. A non-empty reason says why
// the old page is out of date.
//
// It returns "" once the page is verified and recorded. The variadic arguments are extra menu choices. If the owner
// picks one of them instead, issueCardPage returns that choice's value.
func issueCardPage(
	ctx context.Context, s *op.Session, m *machine.Machine, card client.Card, reason sheet.Reason, other ...ask.Choice,
) (chosen string, err error) {
	page := newCardPage(m, card)
	if reason != "" && reason != sheet.NewCard {
		page.why = stalePageText("card", reason) + " " + page.why
	}

	chosen, err = issuePage(ctx, s, page, other)
	if err != nil || chosen != "" {
		return chosen, err
	}

	if err := confirmCardCopy(ctx, s, m, page.content); err != nil {
		return "", err
	}

	s.Tell(ask.Done, "Your card is ready.", advice.Say(sheet.CardAdvice).Say(sheet.KeepSheetAdvice))
	return "", nil
}

// renewCardPage fetches the current recovery card and has the user put it on paper; see [issueCardPage].
func renewCardPage(
	ctx context.Context, s *op.Session, m *machine.Machine, reason sheet.Reason, other ...ask.Choice,
) (chosen string, err error) {
	card, err := fetchCard(ctx, s, m, sameCard)
	if err != nil {
		return "", err
	}
	return issueCardPage(ctx, s, m, card, reason, other...)
}

// Menu choices for the card and the recovery sheet.
var (
	choiceCard = ask.Choice{Value: "card", Name: "My card", Detail: "It works only with your password", Icon: "card"}
	choiceKey  = ask.Choice{
		Value:  "key",
		Name:   "My key",
		Detail: "It opens your backups without a password",
		Icon:   "key",
	}
)

// PrintSheet implements "coffer key print". It offers to reprint the pages of the recovery sheet that no longer match
// the current key, card or targets. If all pages are up to date, the owner chooses which to print.
func PrintSheet(ctx context.Context, s *op.Session, m *machine.Machine) error {
	stale := sheet.Check(m)

	// Without a card, the sheet has only the page with the key.
	if sheet.CurrentPages(m).Card.ID == "" {
		_, err := renewKeyPage(ctx, s, m, stale.Key)
		return err
	}

	instead := func(page ask.Choice) ask.Choice {
		return ask.Choice{Value: page.Value, Name: page.Name + " instead", Rare: true}
	}
	var chosen string
	var err error
	switch {
	case stale.Card != "":
		chosen, err = renewCardPage(ctx, s, m, stale.Card, instead(choiceKey))

		// Check again, because the new card may have made a new page for the key unnecessary.
		if reason := sheet.Check(m).Key; err == nil && chosen == "" && reason != "" {
			_, err = renewKeyPage(ctx, s, m, reason, choiceNotNow)
		}
	case stale.Key != "":
		chosen, err = renewKeyPage(ctx, s, m, stale.Key, instead(choiceCard))
	default:
		return ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) error { return choosePage(ctx, s, m) }})
	}
	if err != nil {
		return err
	}
	return renewPage(ctx, s, m, chosen)
}

// choosePage asks which page of the recovery sheet to reprint, and reprints it.
func choosePage(ctx context.Context, s *op.Session, m *machine.Machine) error {
	chosen, err := s.Pick(ctx, "What do you want to print?", "Everything that you have printed is up to date.",
		choiceCard, choiceKey)
	if err != nil {
		return err
	}
	return renewPage(ctx, s, m, chosen)
}

// renewPage reprints the chosen page of the recovery sheet. It does nothing if chosen is "".
func renewPage(ctx context.Context, s *op.Session, m *machine.Machine, chosen string) (err error) {
	switch stale := sheet.Check(m); chosen {
	case choiceCard.Value:
		_, err = renewCardPage(ctx, s, m, stale.Card)
	case choiceKey.Value:
		_, err = renewKeyPage(ctx, s, m, stale.Key)
	}
	return err
}

// OfferSheet offers to reprint each page of the recovery sheet that the current operation has made outdated. The
// before parameter is the result of [sheet.Check] at the start of the operation. In non-interactive mode OfferSheet
// does nothing, and "coffer status" reports the outdated pages instead.
func OfferSheet(ctx context.Context, s *op.Session, before sheet.Reasons) error {
	if !s.Interactive {
		return nil
	}
	m, err := s.Open()
	if err != nil {
		return err
	}

	// The flow's work is done, so Back must not lead to earlier questions.
	ask.DisableBack(ctx)
	if reason := sheet.Check(m).Card; reason != "" && before.Card == "" {
		if _, err := renewCardPage(ctx, s, m, reason, choiceNotNow); err != nil {
			return err
		}
	}
	if reason := sheet.Check(m).Key; reason != "" && before.Key == "" {
		if _, err := renewKeyPage(ctx, s, m, reason, choiceNotNow); err != nil {
			return err
		}
	}
	return nil
}

// completeSheet makes sure that the user ends an operation with a printout that can unlock the backups. If the
// operation created a recovery card, pass it so that it gets printed unless a disk holds it; otherwise pass nil. If
// the user still has no valid printout, they are asked to print the key or the current card.
func completeSheet(ctx context.Context, s *op.Session, m *machine.Machine, made *client.Card) (err error) {
	ask.DisableBack(ctx)

	// After a theft, the flow may since have replaced the key that this card belongs to.
	isCurrent := made != nil && sheet.CardPageOf(m, *made).ID == sheet.CurrentPages(m).Card.ID
	if isCurrent && sheet.Check(m).Card == sheet.NewCard {
		_, err = issueCardPage(ctx, s, m, *made, sheet.NewCard)
	}
	if stale := sheet.Check(m); err == nil && stale.Missing {
		if stale.Key != "" {
			_, err = renewKeyPage(ctx, s, m, stale.Key)
		} else {
			_, err = renewCardPage(ctx, s, m, stale.Card)
		}
	}

	if err != nil {
		s.Tell(ask.Warning, "Your recovery sheet or card is not printed yet.",
			advice.Do("Print it", action.PrintSheet))
	}
	return err
}
