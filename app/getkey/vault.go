package getkey

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/secret"
	"coffer/keyring"
	"coffer/seal"
	"coffer/vault/client"
)

// Recoveries caches the recovery for each card used, keyed by the card without its address. Repeating a password is free
// only within one recovery, so the recovery must survive the user going back.
type Recoveries map[client.Card]*client.Recovery

// addressHint is the hint for a card whose addresses may be out of date.
var addressHint = `If the server has a new address, enter that with the code on your card. Look it up in your router, ` +
	`or ask a friend for those that "` + action.ShowFriends.String() + `" shows.`

// replacedHint is the hint for a card that has been replaced.
const replacedHint = "Use your newest card, or the paper key on your recovery sheet. " +
	"coffer replaces a card by itself after ten wrong passwords. No try was counted."

// UseCard contacts the vault servers listed on card and sets d.Recovery, in preparation for [Dialog.AskPassword]. It
// does not use up a password attempt.
func (d *Dialog) UseCard(ctx context.Context, card client.Card) error {
	d.Recovery = nil
	d.UsedCardOnDisk = false
	if d.Recoveries == nil {
		d.Recoveries = make(Recoveries)
	}

	code := client.Card{Code: card.Code}
	if d.Recoveries[code] == nil {
		d.showProgress("Looking for the server that checks your password")
		found, err := client.Find(ctx, card)
		switch {
		case errors.Is(err, client.ErrUnknownCard):
			// Another server may also have the address now, for example the new server of the same person.
			return errhint.With(err, replacedHint+" If only the server's address has changed, enter the new one with the card's code.")
		case errors.Is(err, client.ErrOffline):
			err = errhint.Reword(err, "no server responded at "+card.Address)
			return errhint.With(err, "Is it switched on? No try was counted. "+addressHint)
		case errors.Is(err, client.ErrOldCard):
			return errhint.With(err, replacedHint)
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

// UseCardOnDisk is like [Dialog.UseCard] for a card from a backup disk, which the user may never have seen. Unless address
// is empty, it also looks for the server there.
func (d *Dialog) UseCardOnDisk(ctx context.Context, card client.Card, address string) error {
	if address != "" {
		card.Address = address + "," + card.Address
	}

	err := d.UseCard(ctx, card)
	d.UsedCardOnDisk = err == nil
	switch {
	case errors.Is(err, client.ErrOffline):
		return errhint.With(err, "No try was counted. Your recovery sheet works without the server.")
	case errors.Is(err, client.ErrUnknownCard) && address != "":
		err = errhint.Reword(err, "no server that responded knows your card")
		return errhint.With(err, "Check the address, or use your recovery sheet or a newer card. No try was counted.")
	case err != nil:
		err = fmt.Errorf("the card on the disk does not work: %w", err)
		return errhint.With(err, "Use the paper key on your recovery sheet, or a newer card if you have one.")
	}
	return nil
}

// askAddress asks the user to switch the server on or to enter its new address, until the card from a disk leads to a vault.
func (d *Dialog) askAddress(ctx context.Context, card client.Card) error {
	check := func(text string) error {
		if text != "" && !client.IsAddress(text) {
			return errors.New("an address looks like 192.168.1.20 or anna.example.org")
		}
		return nil
	}

	_, err := ask.Ask(ctx, d.Frontend, ask.Question{
		Title: "Is your server switched on?",
		Text: "A coffer server checks your password, but none responds at " + card.Address + ". Make sure that it is on, " +
			"and that this computer is online or in the same network. If the server has a new address, " +
			"you can find that in your router's list of devices, or ask its owner.",
		Fields: []ask.Field{{Label: "New address, or blank", Example: "192.168.1.20", Check: check}},
		Button: "Look again",
		Check:  func(answer ask.Answer) error { return d.UseCardOnDisk(ctx, card, answer[0]) },
	})
	return err
}

func (d *Dialog) showProgress(what string) { d.Frontend.Progress(ask.Work{What: what}) }

// askCard prompts for the code and server addresses on the user's vault card, and asks again until they lead to a
// vault.
func (d *Dialog) askCard(ctx context.Context) error {
	// ParseCard needs an address, so any address serves to check the code alone.
	checkCode := func(code string) error {
		_, err := cardFromFields(code, "localhost")
		return err
	}

	_, err := ask.Ask(ctx, d.Frontend, ask.Question{
		Title: "Type what is on your card",
		Text: "If the card has several addresses, type them all, separated by commas, in case a server is down. " +
			"If you have saved it as one line, paste that as the code, and leave the address blank.",
		Fields: []ask.Field{
			{Label: "Code", Kind: ask.Code, Check: checkCode},
			{Label: "Address", Example: "anna.example.org"},
		},
		Check: func(answer ask.Answer) error {
			card, err := cardFromFields(answer[0], answer[1])
			if err != nil {
				return err
			}
			return d.UseCard(ctx, card)
		},
	})
	return err
}

// cardFromFields returns the card with the given code and list of addresses. The first field may also hold a whole card
// that the user has pasted.
func cardFromFields(code, addresses string) (client.Card, error) {
	if pasted, err := client.ParseCard(code); err == nil {
		code = pasted.Code.String()
		addresses += "," + pasted.Address
	}

	list := strings.Fields(strings.ReplaceAll(addresses, ",", " "))
	card, err := client.ParseCard(strings.Join(list, ",") + " " + code)
	return card, withCompareHint(err)
}

// AskPassword prompts for the password until the vault accepts it or no attempts are left. It returns the backup key
// followed by any older keys. If the user types the start of a paper key or an heir's sheet instead, AskPassword
// switches to that unlock method without using up an attempt. Call [Dialog.UseCard] first.
func (d *Dialog) AskPassword(ctx context.Context) ([]seal.Key, error) {
	if d.Password != "" {
		WarnOfOuterSpace(d.Frontend, d.Password)
		return d.try(ctx, d.Password)
	}

	var mistake error
	var questioned string // the last password that was held back because of a space
	for {
		label := fmt.Sprintf("Password (%s left)", tries(d.Recovery.TriesLeft()))
		answer, err := ask.Ask(ctx, d.Frontend, ask.Question{
			Title:   "Type your password",
			Text:    "If you run out of tries, the password stops working and you need your recovery sheet.",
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

		if secret.HasOuterSpace(answer[0]) && answer[0] != questioned {
			questioned = answer[0]
			mistake = errhint.With(secret.ErrOuterSpace,
				"No try was counted. Type it without the space, or the same way again if the space is part of it.")
			continue
		}

		keys, err := d.try(ctx, answer[0])
		mistake = explainTry(err)

		// The password was right, or another password cannot help.
		if mistake == nil {
			return keys, err
		}
	}
}

// WarnOfOuterSpace warns if a password that is about to be tried begins or ends with a space. It is not trimmed, because a
// password from 1.0.0-rc.5 may have one.
func WarnOfOuterSpace(to ask.Frontend, password string) {
	if secret.HasOuterSpace(password) {
		to.Tell(ask.Message{
			Tone: ask.Warning,
			Text: human.Sentence(secret.ErrOuterSpace.Error()),
			Hint: advice.Say("coffer tries it with the space. If that is not part of your password, remove it."),
		})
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

	d.Frontend.Progress(ask.Work{What: "Checking the password", Uninterruptible: true})
	got, err := d.Recovery.Try(context.WithoutCancel(ctx), password)
	if err != nil {
		return nil, err
	}

	ask.DisableBack(ctx)
	d.Recovered = got
	return keyring.RecoveredKeys(got), nil
}

// explainTry converts the error from a password attempt into the message to show with the next prompt. It returns nil
// if err is nil or prompting again cannot help.
func explainTry(err error) error {
	if offline, ok := errors.AsType[*client.QuorumError](err); ok {
		if !offline.GuessSent {
			return errhint.With(err, "Enter the password again when more servers work.")
		}

		// The same password counts only once in this recovery. In a new one, it would count again.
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
