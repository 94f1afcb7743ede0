package keys

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"coffer/app/getkey"
	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/setup"
	"coffer/machine/sheet"
	"coffer/seal"
	"coffer/vault/client"
)

// PasswordOptions answer the questions about a password and its vault.
type PasswordOptions struct {
	File     string // file with the password
	Vault    string // file with an invitation from a friend or from the user's own server
	Card     string // file with the line on a card
	NewVault bool   // allow switching to a different vault
}

// A PasswordDialog follows the password through one operation, which may set a new one or open backups with it. Either
// can result in a new card, so the operation must call [PasswordDialog.SaveCredentials] once the machine has the
// key, and end with [PasswordDialog.PresentNewCard]. Both do little if no password was involved.
type PasswordDialog struct {
	PasswordOptions
	Yes           bool // print a new card as text instead of asking the user to copy it
	NoSuggestions bool // omit optional next steps, for which the web UI would show a result screen

	// A recovery sets these two if the password has opened the backups.
	Recovery  *client.Recovery       // the vault of the card
	Recovered *client.RecoveryResult // its answer to the right password

	// Each of these is nil until its step has run.
	joined       *client.JoinResult   // the result of joining a vault
	registration *client.Registration // the result of setting a new password
	renewed      *client.Card         // replaces a card that somebody else has used
}

// NewCard returns the recovery card created during this operation, or nil if there is none.
func (p *PasswordDialog) NewCard() *client.Card {
	if p.registration != nil {
		return &p.registration.Card
	}
	return p.renewed
}

// newCardFlow replaces the card after a confirmation, and has the user put the new one on paper.
func newCardFlow(ctx context.Context, s *op.Session, m *machine.Machine) error {
	sure, err := s.ConfirmRisky(ctx, "Make a new card", "Keep my card", "Make a new card?\n"+
		"Do this if someone else has your card. The old card stops working immediately.")
	if err != nil {
		return err
	}
	if !sure {
		s.Done("You keep your current card.")
		return nil
	}
	return issueCard(ctx, s, m, renewCard)
}

// SetPassword protects m's backup key with a new password. The result includes the recovery card, which the user needs
// along with the password to get the key back.
func SetPassword(ctx context.Context, s *op.Session, m *machine.Machine, o PasswordOptions) (*client.Registration, error) {
	p := &PasswordDialog{PasswordOptions: o}
	err := p.setNewPassword(ctx, s, m)
	return p.registration, err
}

// setNewPassword sets a new password on a machine that is already set up, and updates its targets. A password works
// only together with a recovery card, so it also saves the card on the backup disks and shows it to the user.
func (p *PasswordDialog) setNewPassword(ctx context.Context, s *op.Session, m *machine.Machine) error {
	isFirst := !m.Ring.Profile().Has(keyring.MethodPassword)
	method, err := p.protectWithPassword(ctx, s, m.Settings, m.Ring.State().Own...)
	if err != nil {
		return err
	}
	if err := m.AddUnlockMethod(ctx, method); err != nil {
		s.Warn("%s", human.Sentence(err.Error()))
	}
	if err := p.SaveCredentials(ctx, s, m); err != nil {
		return err
	}

	switch stale := sheet.Check(m).Card; {
	// PresentNewCard reports the result together with the card.
	case !p.promptsForCard(s), stale == sheet.NewCard:
	case stale == "" && isFirst:
		s.Done("Your password is ready. With it and your backup disk, you can get your files back.")
	case stale == "":
		s.Done("Your new password is ready. Your card stays the same.")
	default:
		s.Done("Your new password is ready.")
	}
	return p.PresentNewCard(ctx, s, m)
}

// protectWithPassword obtains a new password and has the vault servers protect the backup key with it. It joins a vault
// first if necessary. The first key is the one to protect; the rest are the user's older keys. The resulting recovery
// card is kept in p for [PasswordDialog.PresentNewCard].
func (p *PasswordDialog) protectWithPassword(
	ctx context.Context, s *op.Session, settings *config.Settings, keys ...seal.Key,
) (method keyring.Method, err error) {
	v := keyring.Vault(settings.StateDir, keys...)
	switch {
	case p.joined != nil:
	case p.Vault != "":
		p.joined, err = p.readInvitation(ctx, s, v, p.Vault)
	case v.Joined():
	case !s.Interactive:
		err = errhint.Do(op.Usagef("which vault?"), "", action.SetPasswordAt)
	default:
		p.joined, err = p.askInvitation(ctx, s, v)
	}
	if err != nil {
		return method, err
	}

	singleServer, err := v.HasSingleServer()
	if err != nil {
		return method, err
	}
	password, err := readNewPassword(ctx, s, p.File, singleServer, func(password string) error {
		if len(keys) > 1 && keyring.Vault(settings.StateDir, keys[1:]...).ComparePassword(password) == nil {
			return errhint.With(errors.New("this is the password of your old key"), "Choose another one. "+
				"Anyone who steals your computer can find out the old one, so change it wherever else you use it.")
		}
		return checkNewPassword(password, singleServer, settings.Host, op.UserName())
	})
	if err != nil {
		return method, err
	}

	ask.DisableBack(ctx)
	s.ShowStatus("Protecting your key with the password")
	const needSpareServer, acceptNoSpareServer = false, true
	p.registration, err = v.Register(ctx, password, needSpareServer)

	// If enough servers answer, but none to spare, the user may accept this risk.
	if missing, ok := errors.AsType[*client.QuorumError](err); ok && missing.NoSpare && s.Interactive {
		s.Note("%s", human.Sentence(err.Error()))
		yes, e := s.Confirm(ctx, "Set the password now", "Try again later", "Continue without them?\nUntil they are back, no other server may fail.")
		if e != nil || !yes {
			return method, errors.Join(err, e)
		}
		p.registration, err = v.Register(ctx, password, acceptNoSpareServer)
	}
	if _, ok := errors.AsType[*client.QuorumError](err); ok {
		err = errhint.Advise(err, advice.Say("Try again later.").Then(checkup.SeeFriendsHint))
	}
	if err != nil {
		return method, err
	}

	if len(p.registration.Missing) > 0 {
		s.Warn("Offline: %s. coffer will send them the new password when they are back.",
			strings.Join(p.registration.Missing, ", "))
	}
	return keyring.Method{Kind: keyring.MethodPassword, Since: now()}, nil
}

// SaveCredentials saves the credentials that result from setting or using a password.
//
// After a password was set, it writes the recovery card to the backup disks. After a recovery by password, it saves the
// vault credentials needed to renew the password. In that case it also replaces the card if someone else has used it to
// guess passwords.
//
// Call it only after switching to the key that the password protects, then call [PasswordDialog.PresentNewCard].
func (p *PasswordDialog) SaveCredentials(ctx context.Context, s *op.Session, m *machine.Machine) error {
	if p.registration != nil {
		// The password works despite an error here, and the hourly check will retry.
		if err := m.StoreCard(ctx, p.registration.Card); err != nil {
			s.Warn("%s", human.Sentence(err.Error()))
		}
		s.TellProblems(m.OutdatedCards(p.registration.Card))
		return nil
	}
	if p.Recovered == nil {
		return nil
	}

	if err := p.Recovery.Save(m.VaultClient()); err != nil {
		return err
	}
	if p.Recovered.ForeignGuesses {
		card, err := m.Card(ctx, renewCard)
		if err != nil {
			return errhint.Do(fmt.Errorf("replacing your card: %w", err), "", action.ReplaceCard)
		}
		p.renewed = &card
	}
	return m.RecordPasswordCheck()
}

// promptsForCard reports whether a new recovery card should be presented interactively, as a page to print and
// confirm. If no user is present or flags supply the answers, the card is written to the output as a line of text
// instead.
func (p *PasswordDialog) promptsForCard(s *op.Session) bool {
	return s.Interactive && p.File == "" && p.Vault == "" && !p.Yes
}

// PresentNewCard presents the recovery card that the current operation created, if any, and records that the owner has it.
// Call it last, because the user may abort the operation when asked to print the card.
func (p *PasswordDialog) PresentNewCard(ctx context.Context, s *op.Session, m *machine.Machine) error {
	var err error
	if p.promptsForCard(s) {
		if p.renewed != nil {
			s.Say("Because of those tries, you have a new card. The old one no longer works.")
		}
		err = completeSheet(ctx, s, m, p.NewCard())
	} else if card := p.NewCard(); card != nil {
		p.reportNewCard(s, m)
		err = sheet.RecordCard(m.Settings.StateDir, sheet.CardPageOf(m, *card))
	}

	if p.NewCard() != nil {
		for _, t := range m.Targets() {
			WarnOfSharedCard(s, t)
		}
	}

	// The user has just created a vault with only one server.
	if err == nil && p.registration != nil && p.joined != nil && p.joined.IsMember && len(p.joined.Friends) == 1 && !p.NoSuggestions {
		s.Suggest(advice.Do("With the servers of two friends, one server may fail. To invite one", action.InviteFriend))
	}
	return err
}

// reportNewCard prints the new recovery card as text, with advice on storing it. Only the CLI uses this method. The
// caller must ensure that there is a new card, meaning that p.NewCard returns non-nil.
func (p *PasswordDialog) reportNewCard(s *op.Session, m *machine.Machine) {
	if p.registration == nil {
		s.Done("Because of those tries, you have a new card. The old one no longer works:")
		s.Detail("%s", *p.renewed)
		return
	}

	s.Done("Your card:   %s", p.registration.Card)
	if slices.ContainsFunc(m.Targets(), (*machine.Target).MayHoldCard) {
		s.Detail("It is stored on your disks too, so a disk and your password are enough. Without the disk, you need the card.")
	} else {
		s.Detail("You need it together with your password.")
	}
	s.Suggest(advice.Say(sheet.CardAdvice))
}

// Values for the renew argument of the functions that fetch the card.
const (
	sameCard  = false
	renewCard = true
)

// fetchCard asks the vault servers for the user's recovery card. If renew is set, they issue a new card and the old one
// stops working.
func fetchCard(ctx context.Context, s *op.Session, m *machine.Machine, renew bool) (client.Card, error) {
	s.ShowStatus("Asking the servers for your card")
	card, err := m.Card(ctx, renew)
	if errors.Is(err, client.ErrNoVault) && m.Ring.Profile().Has(keyring.MethodPassword) {
		err = errors.New("this computer does not know the card, because it was set up with the paper key")
		return card, errhint.Do(err, "Your card and password still work. To find your vault again", action.JoinVault)
	}
	if errors.Is(err, client.ErrSpent) {
		return card, errhint.Do(err, "Your password stays the same. Make a new card", action.ReplaceCard)
	}
	if err == nil && renew {
		s.Done("The old card no longer works.")
	}
	return card, err
}

// ShowCard prints the recovery card as text and records that the owner has a copy. If renew is set, it first issues a
// new card. Only the CLI calls ShowCard.
func ShowCard(ctx context.Context, s *op.Session, m *machine.Machine, renew bool) (client.Card, error) {
	card, err := fetchCard(ctx, s, m, renew)
	if err != nil {
		return card, err
	}

	s.Say("Your card:   %s", card)
	s.TellProblems(m.OutdatedCards(card))

	return card, confirmCardCopy(ctx, s, m, sheet.CardPageOf(m, card))
}

// confirmCardCopy records that the owner has asked for the current card and has a copy of it. It then removes the card from the
// folders that kept it only in case there was no other copy.
func confirmCardCopy(ctx context.Context, s *op.Session, m *machine.Machine, page sheet.Page) error {
	if err := sheet.RecordCard(m.Settings.StateDir, page); err != nil {
		return err
	}

	removed, err := m.RemoveExposedCards(ctx)
	for _, name := range removed {
		s.Tell(ask.Warning, fmt.Sprintf("Your card is no longer stored in %q, so keep your copy.", name),
			advice.Do("If a sync program uploads that folder, its provider has the card. Make a new one", action.ReplaceCard))
	}
	return err
}

// issueCard fetches the user's recovery card and has them put it on paper and verify the copy. If renew is set, it first
// issues a new card. It is the interactive form of [ShowCard].
func issueCard(ctx context.Context, s *op.Session, m *machine.Machine, renew bool) error {
	card, err := fetchCard(ctx, s, m, renew)
	if err != nil {
		return err
	}

	s.TellProblems(m.OutdatedCards(card))
	if renew {
		return completeSheet(ctx, s, m, &card)
	}
	_, err = issueCardPage(ctx, s, m, card, sheet.Check(m).Card)
	return err
}

// passwordToTry reads a password from file or prompts for it. Empty passwords are rejected because they could waste a
// guess.
func passwordToTry(ctx context.Context, s *op.Session, file string) (string, error) {
	if file != "" || !s.Interactive {
		return s.ReadPassword(ctx, file, "")
	}

	answer, err := s.Ask(ctx, rememberQuestion)
	return answer.First(), err
}

// rememberQuestion asks for the password on a machine that is set up.
var rememberQuestion = ask.Question{
	Title:  "Do you remember your password?",
	Fields: []ask.Field{{Label: "Password", Kind: ask.Hidden, Check: op.Required}},
	Button: "Check the password",
}

// passwordReminderFlow compares the password with the hash on this machine. Unlike [TryPassword], it never contacts the
// vault, so it neither spends a try nor gives an attacker new ones.
func passwordReminderFlow(ctx context.Context, s *op.Session) error {
	m, err := s.Open()
	if err != nil {
		return err
	}

	q := rememberQuestion
	q.Text = "This is only practice, so you can try as often as you like."
	q.Check = func(answer ask.Answer) error {
		if err := m.VaultClient().ComparePassword(answer[0]); err != nil {
			return errhint.With(err, "If you have forgotten it, cancel and change it under Password. You do not need the old one for that.")
		}
		return nil
	}
	if _, err := s.Ask(ctx, q); err != nil {
		return err
	}
	s.Done("Correct.")
	return m.RecordPasswordCheck()
}

// TryPassword verifies the password (see [client.Client.VerifyPassword]), and fails if it is correct but a recovery would
// not work now.
func TryPassword(ctx context.Context, s *op.Session, m *machine.Machine, file string) error {
	password, err := passwordToTry(ctx, s, file)
	if err != nil {
		return err
	}

	getkey.WarnOfOuterSpace(s.Frontend, password)

	// Do not allow cancellation, since the servers would count an interrupted attempt as a wrong guess.
	ask.DisableBack(ctx)
	s.Frontend.Progress(ask.Work{What: "Checking the password", Uninterruptible: true})
	ctx = context.WithoutCancel(ctx)
	if err := m.VaultClient().VerifyPassword(ctx, password); err != nil {
		return err
	}

	// The hash on this machine confirms a password even if no server would.
	report, err := m.VaultClient().Inspect(ctx)
	if err != nil {
		return fmt.Errorf("the password is correct, but the vault cannot be checked: %w", err)
	}
	if err := m.RecordPasswordCheck(); err != nil {
		return err
	}
	if err := checkup.PasswordError(m, report); err != nil {
		return errhint.Advise(fmt.Errorf("correct, but %w", err), machine.HintOf(err).Or(checkup.SeeFriendsHint))
	}
	s.Done("Correct.")
	return nil
}

// RenewPassword re-registers the password with the vault's current servers. It does so even if this weakens the
// protection, meaning that fewer server owners would have to collude to guess the password, or that the old servers
// could allow ten tries of their own.
func RenewPassword(ctx context.Context, s *op.Session, m *machine.Machine) error {
	if err := m.VaultClient().Renew(ctx); err != nil {
		return err
	}
	_, found := checkup.Vault(ctx, m, 0)
	tellVaultProblems(s, found)
	return nil
}

// WarnOfSharedCard warns if the card is stored on t, and other people back up to the same disk.
func WarnOfSharedCard(s *op.Session, t *machine.Target) {
	if setup.SharesCard(t) {
		s.Tell(ask.Warning, fmt.Sprintf("Your card is stored on %q, so anyone who shares it can use up "+
			"the ten tries of your password.", t.Name), advice.Say("Keep your recovery sheet, which works regardless."))
	}
}
