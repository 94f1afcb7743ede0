package keyring

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"coffer/internal/human"
	"coffer/seal"
	"coffer/upstream"
	"coffer/vault/client"
)

// Dialog asks a person for the backup key: as a paper key, as two sheets, or with a card and a password.
type Dialog struct {
	Public // of the backups, as far as they are found; if there is a card, an empty line selects it

	Ask, AskSecret func(prompt string) (string, error) // show a prompt, and return the line that the person types
	Password       string                              // if not empty, it is tried once, and nobody is asked for another
	Tries          string                              // see [client.Recovery.Remember]; may be empty

	// Wait tells the person that the vault allows the next try at this time, and returns then. It is needed only with
	// Password.
	Wait func(ctx context.Context, until time.Time) error

	Recovery *client.Recovery  // set by UseCard
	Got      *client.Recovered // set by Keys if the key came from the vault

	UsedHeirs bool // set by Keys if the key came from two sheets for heirs
}

// UseCard finds the vault of a card. Then [Dialog.Keys] begins with the password.
func (d *Dialog) UseCard(ctx context.Context, card client.Card) (err error) {
	d.Recovery, err = client.Find(ctx, card)
	if errors.Is(err, client.ErrCard) {
		// Another server may have the address now, for example the new server of the same person.
		return upstream.WithHint(err, "Compare the line with your card. No try was counted. "+client.AskForAddress+".")
	}
	if err != nil || d.Tries == "" {
		return err
	}
	return d.Recovery.Remember(d.Tries)
}

// Keys returns the key. If it comes from a vault, the older keys follow.
func (d *Dialog) Keys(ctx context.Context) ([]seal.Key, error) {
	paper := "line 1 of your paper key"
	if len(d.Kits) > 0 {
		paper += ", or number 1 of a sheet"
	}
	if d.Recovery != nil {
		return d.password(ctx, "Password, or "+paper)
	}
	question := "Card, or " + paper + ": "
	if d.Card != nil {
		question = "Press Enter to use your password. Or type " + paper + ": "
	}
	for prompt := question; ; {
		line, err := d.Ask(prompt)
		if err != nil {
			return nil, err
		}
		if line == "" && d.Card != nil {
			line = d.Card.String()
		}
		card, noCard := client.ParseCard(line)
		switch _, noPaper := ParsePaperLine(1, line); {
		case noCard == nil:
			if err = d.UseCard(ctx, card); err == nil {
				return d.password(ctx, "Password")
			}
		case noPaper == nil, likeNumber(line):
			return d.paper(line)
		case strings.ContainsAny(line, ".:") || len(strings.Fields(line)) == 2: // an address, and a code
			err = upstream.WithHint(fmt.Errorf("this looks like a card: %w", noCard), "Compare it with your card, and type it again.")
		default:
			err = upstream.WithHint(fmt.Errorf("this looks like a paper key: %w", noPaper), "Compare it with the paper, and type it again.")
		}
		prompt = again(err, question)
	}
}

// again returns a prompt that explains a mistake first. The mistake may be nil.
func again(mistake error, prompt string) string {
	if mistake == nil {
		return prompt
	}
	return human.Printable(strings.TrimSpace("✗ "+human.Sentence(mistake.Error())+" "+upstream.Hint(mistake))) + "\n" + prompt
}

// paper asks for the paper key or the sheets. line is what the person has typed first.
func (d *Dialog) paper(line string) (_ []seal.Key, err error) {
	var raw []byte
	for n := 1; err == nil; {
		if n == 1 && BeginsSheet(line) {
			d.UsedHeirs = true
			key, err := askSheets(line, d.Ask, d.Kits)
			return []seal.Key{key}, err
		}
		part, mistake := ParsePaperLine(n, line)
		if n == 1 && likeNumber(line) {
			mistake = new(HeirSheet).Set(1, line)
		}
		if mistake != nil {
			line, err = d.Ask(fmt.Sprintf("✗ %s Again: ", human.Sentence(mistake.Error())))
		} else if raw, n = append(raw, part...), n+1; n <= PaperLines {
			line, err = d.Ask(fmt.Sprintf("Line %d: ", n))
		} else {
			key, err := seal.KeyFromBytes(raw)
			return []seal.Key{key}, err
		}
	}
	return nil, err
}

// likeNumber reports whether text is meant as a number of a sheet, even if it has a mistake.
func likeNumber(text string) bool {
	return text != "" && len(text) < 10 && strings.Trim(text, "0123456789 ") == ""
}

// askSheets asks for the numbers of two sheets, until they open one of the kits. line is the first number.
func askSheets(line string, ask func(prompt string) (string, error), kits Kits) (key seal.Key, err error) {
	if len(kits) == 0 {
		return key, upstream.WithHint(errors.New("this is a number of a sheet, but no backups here accept sheets"), "Plug in the disk that the sheet describes.")
	}
	var sheets [2]HeirSheet
	var mistake error
	for i, n := 0, 1; ; line = "" {
		if line == "" {
			prompt := fmt.Sprintf("%s sheet, number %d: ", []string{"First", "Second"}[i], n)
			if line, err = ask(again(mistake, prompt)); err != nil {
				return key, err
			}
		}
		if mistake = sheets[i].Set(n, line); mistake == nil && i == 1 && sheets[0][0] == sheets[1][0] {
			mistake = ErrSameSheet
		}
		if mistake != nil {
			continue
		}
		if n++; n <= SheetNumbers {
			continue
		}
		if n, mistake = 1, kits.Check(sheets[i]); mistake != nil {
			continue
		}
		if i = 1 - i; i == 0 {
			if key, mistake = kits.Open(sheets[0], sheets[1]); mistake == nil {
				return key, nil
			}
		}
	}
}

// password asks for the password until the vault returns the key, or no tries are left. It also accepts the paper key.
func (d *Dialog) password(ctx context.Context, question string) ([]seal.Key, error) {
	prompt := fmt.Sprintf("%s (%s left): ", question, tries(d.Recovery.Left()))
	for {
		typed, err := d.Password, error(nil)
		if typed == "" {
			typed, err = d.AskSecret(prompt)
		}
		switch {
		case err != nil:
			return nil, err
		case IsPaperLine(typed):
			return d.paper(typed)
		case typed == "":
			continue
		}
		d.Got, err = d.try(ctx, typed)
		var wrong *client.WrongPassword
		var away *client.Unreachable
		switch {
		case err == nil:
			return Recovered(d.Got), nil
		case d.Password != "":
			return nil, err
		case errors.As(err, &away) && !away.Retry.IsZero():
			prompt = "✗ " + human.Sentence(err.Error()) + "\n" +
				"  Leave this program open, and enter the same password here then. A new start can cost a try.\nPassword: "
		case errors.As(err, &away):
			// Ask again, because the same password counts only once here. In a new recovery, it would count again.
			prompt = fmt.Sprintf("✗ %s Password: ", human.Sentence(err.Error()))
		case errors.As(err, &wrong) && len(wrong.Missing) > 0:
			prompt = perhapsWrong(wrong)
		case errors.As(err, &wrong) && wrong.Left > 0:
			prompt = fmt.Sprintf("✗ Wrong password. %s left: ", tries(wrong.Left))
		default:
			return nil, err
		}
	}
}

// try tries a password. If the vault allows the next try only later, and nobody can enter the password again, try waits
// and repeats the guess. A new start would make a new guess, and a hostile server can have both counted.
func (d *Dialog) try(ctx context.Context, password string) (*client.Recovered, error) {
	left := d.Recovery.Left()
	for waits := 0; ; waits++ {
		got, err := d.Recovery.Try(ctx, password)
		away, ok := errors.AsType[*client.Unreachable](err)
		slow := ok && !away.Retry.IsZero()

		// Honest servers count a guess after each wait, so more waits cannot help.
		if !slow || d.Password == "" || waits == left {
			return got, err
		}
		if err := d.Wait(ctx, away.Retry); err != nil {
			return nil, err
		}
	}
}

// perhapsWrong returns the prompt after a password that may be right, because one server may lie while others are
// offline.
func perhapsWrong(wrong *client.WrongPassword) string {
	back := wrong.Missing[0] + "'s server is back"
	if len(wrong.Missing) > 1 {
		back = "the servers of " + human.And(wrong.Missing) + " are back"
	}
	return "✗ Wrong password. " + tries(wrong.Left) + " left.\n" +
		"  Are you sure of it? Enter it here again when " + back + ". That costs no try.\nPassword: "
}

func tries(n int) string {
	if n == 1 {
		return "1 try"
	}
	return fmt.Sprintf("%d tries", n)
}
