package keyring

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"coffer/internal/human"
	"coffer/seal"
	"coffer/upstream"
	"coffer/vault/client"
)

// AskPaper asks for the paper key, one line at a time. ask shows a prompt and returns what the user types. first is
// line 1 if the user has typed it already. With kits, the user may type two sheets instead.
func AskPaper(first string, ask func(prompt string) (string, error), kits ...Method) (seal.Key, error) {
	var raw []byte
	line, prompt := first, "Line 1 of your paper key"+Kits(kits).Or()+": "
	for n := 1; n <= PaperLines; {
		if line == "" {
			var err error
			if line, err = ask(prompt); err != nil {
				return seal.Key{}, err
			}
		}
		if n == 1 && BeginsSheet(line) {
			return askSheets(line, ask, kits)
		}
		part, err := ParsePaperLine(n, line)
		if n == 1 && LikeNumber(line) {
			err = new(HeirSheet).Set(1, line)
		}
		line = ""
		if err != nil {
			prompt = fmt.Sprintf("✗ %s Again: ", human.Sentence(err.Error()))
			continue
		}
		raw = append(raw, part...)
		n++
		prompt = fmt.Sprintf("Line %d: ", n)
	}
	return seal.KeyFromBytes(raw)
}

// Or returns the words that a prompt for the paper key needs if there are sheets, too.
func (kits Kits) Or() string {
	if len(kits) == 0 {
		return ""
	}
	return ", or number 1 of a sheet"
}

// LikeNumber reports whether text is meant as a number of a sheet, even if it has a mistake.
func LikeNumber(text string) bool {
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
			if mistake != nil {
				prompt = strings.TrimSpace("✗ "+human.Sentence(mistake.Error())+" "+upstream.Hint(mistake)) + "\n" + prompt
			}
			if line, err = ask(prompt); err != nil {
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

// AskPassword asks for the password until the vault returns the key, or no tries are left. ask shows a prompt and
// returns what the user types. If the user types a line of the paper key, got is nil.
func AskPassword(ctx context.Context, r *client.Recovery, question string, ask func(prompt string) (string, error)) (typed string, got *client.Recovered, err error) {
	prompt := fmt.Sprintf("%s (%s left): ", question, tries(r.Left()))
	for {
		if typed, err = ask(prompt); err != nil || IsPaperLine(typed) {
			return typed, nil, err
		}
		if typed == "" {
			continue
		}
		got, err = r.Try(ctx, typed)
		var wrong *client.WrongPassword
		var away *client.Unreachable
		switch {
		case errors.As(err, &away), errors.As(err, &wrong) && len(wrong.Missing) > 0:
			// Ask again, because the same password counts only once here. In a new recovery, it would count again.
			prompt = fmt.Sprintf("✗ %s Password: ", human.Sentence(err.Error()))
		case errors.As(err, &wrong) && wrong.Left > 0:
			prompt = fmt.Sprintf("✗ Wrong password. %s left: ", tries(wrong.Left))
		default:
			return typed, got, err
		}
	}
}

func tries(n int) string {
	if n == 1 {
		return "1 try"
	}
	return fmt.Sprintf("%d tries", n)
}
