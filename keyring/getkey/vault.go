package getkey

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/seal"
	"coffer/vault/client"
)

// Recoveries caches the recovery for each card used, keyed by the card without its address. Repeating a password is free
// only within one recovery, so the recovery must survive the user going back.
type Recoveries map[client.Card]*client.Recovery

// UseCard contacts the vault servers listed on card and sets d.Recovery, in preparation for [Dialog.AskPassword]. It
// does not use up a password attempt.
func (d *Dialog) UseCard(ctx context.Context, card client.Card) error {
	if d.Recoveries == nil {
		d.Recoveries = make(Recoveries)
	}

	code := client.Card{Code: card.Code}
	if d.Recoveries[code] == nil {
		d.showProgress("Contacting the servers on your card")
		found, err := client.Find(ctx, card)
		switch {
		case errors.Is(err, client.ErrUnknownCard):
			// Another server may have the address now, for example the new server of the same person.
			return errhint.With(err, "Compare the line with your card. No try was counted. "+client.AddressHint+".")
		case errors.Is(err, client.ErrOldCard):
			return errhint.With(err, "Use the newer card, or your recovery sheet. No try was counted.")
		case err != nil:
			return err
		}
		d.Recoveries[code] = found
	}

	d.Recovery = d.Recoveries[code]
	if d.TriesFile == "" {
		return nil
	}
	return d.Recovery.TrackGuesses(d.TriesFile)
}

func (d *Dialog) showProgress(what string) { d.Frontend.Progress(ask.Work{What: what}) }

// askCard prompts for the code and server addresses on the user's vault card, and asks again until they lead to a
// vault.
func (d *Dialog) askCard(ctx context.Context) error {
	// ParseCard needs an address, so any address serves to check the code alone.
	checkCode := func(code string) error {
		_, err := client.ParseCard("localhost " + code)
		return withCompareHint(err)
	}

	_, err := ask.Ask(ctx, d.Frontend, ask.Question{
		Title: "Type what is on your card",
		Text:  "If the card has several addresses, type them all, separated by commas, in case a server is down.",
		Fields: []ask.Field{
			{Label: "Code", Kind: ask.Code, Check: checkCode},
			{Label: "Address", Example: "anna.example.org"},
		},
		Check: func(answer ask.Answer) error {
			addresses := strings.Fields(strings.ReplaceAll(answer[1], ",", " "))
			card, err := client.ParseCard(strings.Join(addresses, ",") + " " + answer[0])
			if err != nil {
				return withCompareHint(err)
			}
			return d.UseCard(ctx, card)
		},
	})
	return err
}

// AskPassword prompts for the password until the vault accepts it or no attempts are left. It returns the backup key
// followed by any older keys. If the user types the start of a paper key or an heir's sheet instead, AskPassword
// switches to that unlock method without using up an attempt. Call [Dialog.UseCard] first.
func (d *Dialog) AskPassword(ctx context.Context) ([]seal.Key, error) {
	if d.Password != "" {
		return d.tryAndWait(ctx)
	}

	var mistake error
	for {
		label := fmt.Sprintf("Password (%s left)", tries(d.Recovery.TriesLeft()))
		answer, err := ask.Ask(ctx, d.Frontend, ask.Question{
			Title:   "Type your password",
			Fields:  []ask.Field{{Label: label, Kind: ask.Hidden, Check: d.checkPassword}},
			Button:  "Open my backups",
			Mistake: mistake,
		})
		if err != nil {
			return nil, err
		}
		if keyring.IsPaperLine(answer[0]) {
			return d.askPaper(ctx, answer[0])
		}

		keys, err := d.try(ctx, answer[0])
		mistake = explainTry(err)

		// The password was right, or another password cannot help.
		if mistake == nil {
			return keys, err
		}
	}
}

// checkPassword rejects an empty or malformed password before it can use up one of the vault's limited attempts. It
// accepts the start of a printed recovery code that the backups support, because [Dialog.AskPassword] then switches to
// that unlock method.
func (d *Dialog) checkPassword(text string) error {
	switch {
	case strings.TrimSpace(text) == "":
		return errors.New("the password is empty. No try was counted")
	case keyring.StartsSheet(text):
		return d.checkKits()
	case keyring.IsPaperLine(text):
		return nil
	}

	if _, err := client.NormalizePassword(text); err != nil {
		return errhint.With(err, "No try was counted.")
	}
	return nil
}

// try submits a password to the vault. Once started, it ignores cancellation and relies on the vault's own timeouts,
// because an interrupted correct password would count as a wrong one.
func (d *Dialog) try(ctx context.Context, password string) ([]seal.Key, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	d.showProgress("Checking the password")
	got, err := d.Recovery.Try(context.WithoutCancel(ctx), password)
	if err != nil {
		return nil, err
	}

	ask.DisableBack(ctx)
	d.Recovered = got
	return keyring.RecoveredKeys(got), nil
}

// tryAndWait submits d.Password to the vault, and waits and retries if it is rate limited. Each retry resends the same
// signed attempt. This is safer than failing: a restarted program would sign a second attempt, and a hostile server
// could make both count against the limit.
func (d *Dialog) tryAndWait(ctx context.Context) ([]seal.Key, error) {
	left := d.Recovery.TriesLeft()
	for waits := 0; ; waits++ {
		keys, err := d.try(ctx, d.Password)
		offline, ok := errors.AsType[*client.QuorumError](err)
		mustWait := ok && !offline.RetryAt.IsZero()

		// Honest servers count a guess after each wait, so more waits than remaining tries cannot help.
		if !mustWait || waits == left {
			return keys, err
		}
		if err := d.Wait(ctx, offline.RetryAt); err != nil {
			return nil, err
		}
	}
}

// explainTry converts the error from a password attempt into the message to show with the next prompt. It returns nil
// if err is nil or prompting again cannot help.
func explainTry(err error) error {
	// The same password counts only once in this recovery. In a new one, it would count again.
	if _, offline := errors.AsType[*client.QuorumError](err); offline {
		return errhint.With(err, "Leave this program open and enter the same password here later. "+
			"Restarting it may cost a try.")
	}

	wrong, ok := errors.AsType[*client.WrongPasswordError](err)
	if !ok || (wrong.TriesLeft <= 0 && len(wrong.Missing) == 0) {
		return nil
	}
	mistake := fmt.Errorf("wrong password. %s left", tries(wrong.TriesLeft))
	if len(wrong.Missing) == 0 {
		return mistake
	}

	// The password may be right, because one server may lie while others are offline.
	back := wrong.Missing[0] + "'s server is back"
	if len(wrong.Missing) > 1 {
		back = "the servers of " + human.And(wrong.Missing) + " are back"
	}
	return errhint.With(mistake, "If you are sure of it, enter it here again when "+back+". That will not cost a try.")
}

func tries(n int) string {
	if n == 1 {
		return "1 try"
	}
	return fmt.Sprintf("%d tries", n)
}
