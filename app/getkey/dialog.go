// Package getkey implements the [Dialog] with which coffer and coffer-restore ask the user for the backup key.
//
// It offers three unlock methods: the paper key on the recovery sheet, two heirs' sheets
// (which decrypt a [keyring.Kit] stored at the target), or a password together with a card (a vault's address and a
// code).
package getkey

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/keyring"
	"coffer/seal"
	"coffer/vault/client"
)

// Dialog asks the user for the backup key. Call its methods within [ask.Steps], so that the user can go back and
// choose another unlock method.
type Dialog struct {
	keyring.Public // of the backups found, if any; with a card, the password is enough

	// SharedCards are the cards on a disk that several people use. The person must choose one.
	SharedCards []OwnedCard

	Frontend ask.Frontend

	// FirstAnswer, if set, answers the first question. It is text that the user entered at an earlier prompt, such as line
	// 1 of the key.
	FirstAnswer string

	// Verify, if set, verifies a key entered from paper. If it fails, the user can retry or go back.
	Verify func(seal.Key) error

	Password   string     // if not empty, it is tried once, and nobody is asked for another
	TriesFile  string     // see [client.Recovery.TrackGuesses]; may be empty
	Recoveries Recoveries // shared by all dialogs of one run; may be nil

	Recovery  *client.Recovery       // set by UseCard
	Recovered *client.RecoveryResult // set if the key came from the vault
	UsedHeirs bool                   // set if the key came from two sheets for heirs

	UsedCardOnDisk bool // set if the code for Recovery came from a backup disk
}

// OwnedCard is a card together with the machine whose key it protects, and a description of where it was found.
type OwnedCard struct {
	client.Card
	Host, Where string
}

// cardsOnDisk returns one menu choice for each card found on a backup disk. A card holds the vault address and secret
// code needed to unlock with a password. The map gives the card for each choice's Value.
func (d *Dialog) cardsOnDisk() (choices []ask.Choice, cards map[string]*client.Card) {
	if d.Card != nil {
		return []ask.Choice{byPassword}, map[string]*client.Card{byPassword.Value: d.Card}
	}

	cards = make(map[string]*client.Card)
	for i, c := range d.SharedCards {
		choice := byPassword
		choice.Value = fmt.Sprint(byPassword.Value, i)
		choice.Name = fmt.Sprintf("The password of %q", c.Host)
		choice.Detail = fmt.Sprintf("Its card is in %s. A wrong password uses up one of its owner's tries.", c.Where)
		choices = append(choices, choice)
		cards[choice.Value] = &c.Card
	}
	return choices, cards
}

// The unlock methods.
var (
	bySheet = ask.Choice{
		Value:  "sheet",
		Name:   "My recovery sheet",
		Detail: "It has a four-line key.",
		Icon:   "key",
	}
	byHeirs = ask.Choice{
		Value:  "family",
		Name:   "Two sheets for the family",
		Detail: "Each has nine numbers.",
		Icon:   "people",
	}
	byPassword = ask.Choice{
		Value:  "password",
		Name:   "My password",
		Detail: "Your card is on the disk.",
		Icon:   "locked",
	}
	byCard = ask.Choice{
		Value:  "card",
		Name:   "A card and a password",
		Detail: "The card has a code and addresses.",
		Icon:   "card",
	}
)

// typedMark prefixes an answer that the user typed instead of picking a choice.
const typedMark = "typed:"

// compareHint is the hint for a typo.
const compareHint = "Compare it with the paper."

// Keys lets the user choose an unlock method and returns the backup key as the first element. If the key was
// recovered from a vault, the older keys stored there follow it.
func (d *Dialog) Keys(ctx context.Context) ([]seal.Key, error) {
	method, err := d.askMethod(ctx)
	if err != nil {
		return nil, err
	}

	line, typed := strings.CutPrefix(method, typedMark)
	_, cards := d.cardsOnDisk()
	switch {
	case typed && startsPaper(line):
		return d.askPaper(ctx, line)
	case method == bySheet.Value:
		return d.askKey(ctx, "")
	case method == byHeirs.Value:
		return d.askHeirs(ctx, "")
	case method == byCard.Value:
		err = d.askCard(ctx)
	case cards[method] != nil && d.Recovery == nil:
		err = d.askAddress(ctx, *cards[method])
	}
	if err != nil {
		return nil, err
	}

	// In all remaining cases, the card's vault has been located.
	return d.AskPassword(ctx)
}

// askMethod asks the user how to unlock the backups, and returns the chosen menu value. The user may also type a key or
// a vault code directly; that text is returned with the prefix [typedMark]. If the answer selects a vault, askMethod
// contacts it.
func (d *Dialog) askMethod(ctx context.Context) (string, error) {
	passwords, _ := d.cardsOnDisk()
	printedCard := byCard
	printedCard.Rare = len(passwords) > 0
	choices := slices.Concat([]ask.Choice{bySheet, byHeirs}, passwords, []ask.Choice{printedCard})

	q := ask.Question{
		Title:    "How can you open the backups?",
		Choices:  ask.FixedChoices(choices...),
		Shortcut: func(line string) (string, bool) { return typedMark + line, MayStartKey(line) },
		Check:    func(answer ask.Answer) error { return d.checkMethod(ctx, answer[0]) },
	}

	// Use previously typed text as the answer. If it is invalid, show the error with the question.
	if d.FirstAnswer != "" {
		method := typedMark + d.FirstAnswer
		d.FirstAnswer = ""
		q.Mistake = d.checkMethod(ctx, method)
		if q.Mistake == nil {
			return method, nil
		}
	}

	answer, err := ask.Ask(ctx, d.Frontend, q)
	if err != nil {
		return "", err
	}
	return answer[0], nil
}

// MayStartKey reports whether an input line is too long to be a menu number, and so may be the start of a key or vault
// code. See [Dialog.FirstAnswer].
func MayStartKey(line string) bool { return len(line) > 3 }

// checkMethod validates an answer to [Dialog.askMethod], which is either a menu choice or typed text. If the answer
// identifies a card (a vault's address and secret code), checkMethod also contacts that vault.
func (d *Dialog) checkMethod(ctx context.Context, method string) error {
	line, typed := strings.CutPrefix(method, typedMark)
	_, cards := d.cardsOnDisk()
	switch {
	case cards[method] != nil:
		err := d.UseCardOnDisk(ctx, *cards[method], "")
		if errors.Is(err, client.ErrOffline) {
			return nil // the next question deals with it
		}
		return err
	case method == byHeirs.Value, typed && keyring.StartsSheet(line):
		return d.checkKits()
	case !typed, startsPaper(line):
		return nil
	case looksLikeSheetNumber(line):
		return errhint.With(new(keyring.HeirSheet).Set(1, line), compareHint)
	}

	// The text does not start a paper key or an heir's sheet. Try it as a card, and otherwise guess what was meant so
	// as to give a helpful error.
	card, cardErr := client.ParseCard(line)
	likeCard := strings.ContainsAny(line, ".:") || len(strings.Fields(line)) == 2
	switch {
	case cardErr == nil:
		return d.UseCard(ctx, card)
	case likeCard:
		return errhint.With(fmt.Errorf("this looks like a card: %w", cardErr), "Compare it with your card.")
	default:
		_, paperErr := keyring.ParsePaperLine(1, line)
		return errhint.With(fmt.Errorf("this looks like a key: %w", paperErr), compareHint)
	}
}

// checkKits returns an error if none of the backups accept heirs' sheets.
func (d *Dialog) checkKits() error {
	if len(d.Kits) > 0 {
		return nil
	}
	err := errors.New("no backups here accept sheets for the family")
	return errhint.With(err, "Plug in the disk that the sheets describe and start again.")
}

// startsPaper reports whether line is the first line of a paper key or the first number on an heir's sheet.
func startsPaper(line string) bool {
	_, err := keyring.ParsePaperLine(1, line)
	return err == nil || keyring.StartsSheet(line)
}

// looksLikeSheetNumber reports whether text looks like a number from an heir's sheet, possibly mistyped.
func looksLikeSheetNumber(text string) bool {
	return text != "" && len(text) < 10 && strings.Trim(text, "0123456789 ") == ""
}

// askPaper asks for the rest of a paper key or of the heirs' sheets, given the first line.
func (d *Dialog) askPaper(ctx context.Context, first string) ([]seal.Key, error) {
	if keyring.StartsSheet(first) {
		return d.askHeirs(ctx, first)
	}
	return d.askKey(ctx, first)
}

// askKey prompts for the lines of the paper key until the user enters a key that opens the backups. The string
// argument holds line 1 if the user has already typed that line.
func (d *Dialog) askKey(ctx context.Context, first string) ([]seal.Key, error) {
	q := ask.Question{
		Title:  "Type the key from your recovery sheet",
		Text:   "Capital letters and dashes do not matter.",
		Button: "Open my backups",
	}
	for n := 1; n <= keyring.PaperLines; n++ {
		check := func(text string) error {
			_, err := keyring.ParsePaperLine(n, text)
			return withCompareHint(err)
		}
		q.Fields = append(q.Fields, ask.Field{Label: fmt.Sprintf("Line %d", n), Kind: ask.Code, Check: check})
	}

	var key seal.Key
	q.Check = func(lines ask.Answer) (err error) {
		key, err = keyring.ParsePaper(strings.Join(lines, "\n"))
		if err != nil || d.Verify == nil {
			return err
		}
		return d.Verify(key)
	}
	if err := d.askFields(ctx, q, first); err != nil {
		return nil, err
	}
	return []seal.Key{key}, nil
}

// withCompareHint attaches the hint "Compare it with the paper." to a validation error. It returns nil for a nil
// error.
func withCompareHint(mistake error) error {
	if mistake == nil {
		return nil
	}
	return errhint.With(mistake, compareHint)
}

// askFields prompts for the fields of q until the answer is valid. The string argument, if not empty, prefills the
// first field, which is then not shown. If the answer with that value is invalid, the user is asked for all fields.
func (d *Dialog) askFields(ctx context.Context, q ask.Question, first string) error {
	if first != "" {
		q.Mistake = q.Fields[0].Check(first)
	}

	if first != "" && q.Mistake == nil {
		rest, err := ask.Ask(ctx, d.Frontend, ask.Question{Title: q.Title, Text: q.Text, Fields: q.Fields[1:], Button: q.Button})
		if err != nil {
			return err
		}
		q.Mistake = q.Check(slices.Insert(rest, 0, first))
		if q.Mistake == nil {
			return nil
		}
	}

	_, err := ask.Ask(ctx, d.Frontend, q)
	return err
}

// askHeirs prompts for the numbers on two heirs' recovery sheets until the numbers unlock the backups. The string
// argument is a sheet's first number if the user has already typed it, and "" otherwise.
func (d *Dialog) askHeirs(ctx context.Context, first string) ([]seal.Key, error) {
	if err := d.checkKits(); err != nil {
		return nil, err
	}

	var mistake error
	for {
		var one, two keyring.HeirSheet
		q := d.sheetQuestion("Type the numbers of the first sheet", &one, keyring.HeirSheet{})
		q.Text = "It does not matter which sheet comes first."
		q.Mistake = mistake
		if err := d.askFields(ctx, q, first); err != nil {
			return nil, err
		}
		first = ""
		if err := d.askFields(ctx, d.sheetQuestion("Type the numbers of the second sheet", &two, one), ""); err != nil {
			return nil, err
		}

		key, err := d.Kits.Open(one, two)
		if err == nil && d.Verify != nil {
			err = d.Verify(key)
		}
		if err == nil {
			d.UsedHeirs = true
			return []seal.Key{key}, nil
		}
		mistake = err
	}
}

// sheetQuestion builds the prompt for the numbers on an heir's recovery sheet. The prompt's Check function stores the
// numbers in *sheet. The last argument is the previously entered sheet, if any, so that entering the same sheet twice
// can be rejected.
func (d *Dialog) sheetQuestion(title string, sheet *keyring.HeirSheet, other keyring.HeirSheet) ask.Question {
	q := ask.Question{Title: title}
	for n := 1; n <= keyring.SheetNumbers; n++ {
		check := func(text string) error {
			var s keyring.HeirSheet
			if err := s.Set(n, text); err != nil {
				return withCompareHint(err)
			}
			if n == 1 && s[0] == other[0] {
				return keyring.ErrSameSheet
			}
			return nil
		}
		q.Fields = append(q.Fields, ask.Field{Label: fmt.Sprintf("Number %d", n), Kind: ask.Code, Check: check})
	}

	q.Check = func(numbers ask.Answer) error {
		for i, text := range numbers {
			if err := sheet.Set(i+1, text); err != nil {
				return err
			}
		}
		return d.Kits.Check(*sheet)
	}
	return q
}
