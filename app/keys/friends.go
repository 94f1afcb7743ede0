package keys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os/user"
	"slices"
	"strings"
	"time"

	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/internal/secret"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/sheet"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// VaultState is the result of a check of the vault.
type VaultState struct {
	*client.Report
	Checks problem.List
}

// CheckVault checks the vault of m.
func CheckVault(ctx context.Context, m *machine.Machine) (*VaultState, error) {
	return vaultState(checkup.Vault(ctx, m, 0))
}

// vaultState combines the report and findings from [checkup.Vault] into a VaultState. A nil report yields an error:
// either the check failed or this machine has no vault.
func vaultState(r *client.Report, found problem.List) (*VaultState, error) {
	switch {
	case r != nil:
		return &VaultState{Report: r, Checks: found}, nil
	case len(found) > 0:
		return nil, problemError(found[0])
	}
	return nil, client.ErrNoVault
}

// reportVault is like [CheckVault], but also shows the findings.
func reportVault(ctx context.Context, s *op.Session, m *machine.Machine) (*VaultState, error) {
	state, err := CheckVault(ctx, m)
	if err == nil {
		tellVaultProblems(s, state.Checks)
	}
	return state, err
}

// problemError converts a failed check to an error, with its fix as the hint.
func problemError(p problem.Problem) error { return errhint.Advise(errors.New(p.Text), p.Hint) }

// VaultMessage converts a finding about the vault to a message. It drops any advice to run "coffer friends", because
// that command would only show the same finding again.
func VaultMessage(p problem.Problem) ask.Message {
	listsFriends := func(s advice.Step) bool { return s.Action.Is(action.ShowFriends) }
	hint := slices.DeleteFunc(slices.Clone(p.Hint), listsFriends)
	return ask.Message{Tone: op.ToneOf(p), Text: p.Text, Hint: hint}
}

func tellVaultProblems(s *op.Session, found problem.List) {
	for _, p := range found {
		s.Frontend.Tell(VaultMessage(p))
	}
}

// joinFlow is the web UI's equivalent of "coffer friends join": it prompts for an invitation and joins that vault.
func joinFlow(ctx context.Context, s *op.Session) error {
	m, err := s.Open()
	if err != nil {
		return err
	}
	if _, err := JoinVault(ctx, s, m, PasswordOptions{}); err != nil {
		return err
	}
	s.Tell(ask.Success, "Your invitation is accepted.", nil)
	return nil
}

// JoinVault joins a vault, the group of servers that protects the user's password, and reports its state. The user
// supplies a friend's invitation or their own server's pairing code.
//
// If the user has no password there yet, it sets one from the password file or, if possible, a prompt. Without a
// password file, it also offers to reprint outdated pages of the recovery sheet.
func JoinVault(ctx context.Context, s *op.Session, m *machine.Machine, o PasswordOptions) (_ *VaultState, err error) {
	p := &PasswordDialog{PasswordOptions: o}
	v := m.VaultClient()
	staleBefore := sheet.Check(m)
	if s.Interactive {
		p.joined, err = p.askInvitation(ctx, s, v)
	} else {
		p.joined, err = p.readInvitation(ctx, s, v, "-")
	}
	if err != nil {
		return nil, err
	}

	if p.joined.Password == nil && (s.Interactive || p.File != "") {
		if err := p.setNewPassword(ctx, s, m); err != nil {
			return nil, err
		}
	}

	// The question does not mention a lower threshold, so that case is left to the report.
	password := p.joined.Password
	onlyExtraTries := password != nil && errors.Is(password.RenewalErr, client.ErrExtraTries) &&
		!errors.Is(password.RenewalErr, client.ErrLowerThreshold)
	if onlyExtraTries && s.Interactive {
		if err := offerRenewal(ctx, s, v); err != nil {
			return nil, err
		}
	}
	state, err := reportVault(ctx, s, m)
	if err != nil || p.File != "" {
		return state, err
	}
	return state, OfferSheet(ctx, s, staleBefore)
}

// offerRenewal asks whether to renew the password although its guess count cannot be carried over, and does so.
func offerRenewal(ctx context.Context, s *op.Session, v *client.Client) error {
	yes, err := s.Confirm(ctx, "Move the password", "Not now", "Move your password to the new server?\n"+
		"If the old one still runs, someone with your card could get ten tries at each.")
	if err != nil || !yes {
		return err
	}
	return v.Renew(ctx)
}

// askInvitation prompts for an invitation to a vault until joining succeeds. The user cannot go back to earlier
// questions afterwards, because an invitation works only once.
func (p *PasswordDialog) askInvitation(ctx context.Context, s *op.Session, v *client.Client) (j *client.JoinResult, err error) {
	q := ask.Question{
		Title: "Enter your invitation",
		Text: "A password needs a coffer server, which stops anyone from guessing it. " +
			"Ask someone who has one to invite you. If the server is yours, enter the address and code that it showed you.",
		Fields: []ask.Field{{Label: "Invitation or code", Example: "anna.example.org ABCD-EFGH-JKMN-PQRS", Kind: ask.Code, Check: op.Required}},
		Button: "Use the invitation",
	}
	q.Check = func(answer ask.Answer) (err error) {
		s.ShowStatus("Contacting the server")
		j, err = p.useInvitation(ctx, s, v, answer[0])
		return err
	}
	if _, err := s.Ask(ctx, q); err != nil {
		return nil, err
	}

	ask.DisableBack(ctx)
	return j, nil
}

// readInvitation is like [PasswordDialog.useInvitation] but reads the invitation from file, where "-" is standard input.
func (p *PasswordDialog) readInvitation(ctx context.Context, s *op.Session, v *client.Client, file string) (*client.JoinResult, error) {
	line, err := s.ReadSecret(file)
	if err != nil {
		return nil, err
	}
	return p.useInvitation(ctx, s, v, line)
}

// useInvitation joins a vault with the invitation in text (an address and a code) and reports the result. If this
// machine already has a vault, text may instead be just a server's new address.
func (p *PasswordDialog) useInvitation(ctx context.Context, s *op.Session, v *client.Client, text string) (*client.JoinResult, error) {
	_, codeErr := protocol.ParseCode(text)
	text = strings.TrimSpace(secret.Plain(text))
	onlyAddress := len(strings.Fields(text)) == 1 && codeErr != nil
	if v.Joined() && onlyAddress {
		if err := v.AddAddress(ctx, text); err != nil {
			return nil, err
		}
		r, err := v.Check(ctx)
		return &client.JoinResult{Report: r}, err
	}

	if codeErr == nil && v.Joined() {
		err := errors.New("this is a code without an address")
		return nil, errhint.Do(err, "Type the address, too. For a friend's confirmation code",
			action.ConfirmFriend)
	}
	line, err := client.ParseCard(text)
	if err != nil {
		return nil, err
	}

	j, err := v.Join(ctx, line, firstName(), p.NewVault)
	switch {
	case errors.As(err, new(*net.OpError)):
		return nil, errhint.With(err, "Is the server on? If it is in another home, "+
			"that router must forward TCP port "+invitationPort(line)+" to it.\n"+
			"Then type the same address and code again.")
	case err != nil:
		return nil, err
	case j.Replaced:
		s.Tell(ask.Done, "This server replaces your old one.",
			advice.Do("If the old one is still running, retire it once everybody's password has moved", action.DestroyServer))
	// The user has a password in this vault already, and needs no greeting.
	case j.Password != nil:
	case j.OwnServer:
		s.Done("%s", checkup.DescribeProtection(j.Report))
	default:
		s.Done("Hello %s. %s", j.Name, checkup.DescribeProtection(j.Report))
		if j.Server == "" && !p.NoSuggestions {
			s.Suggest(advice.Do("Do you have a server, too? Enter its code later", action.JoinVault))
		}
	}

	vaultHasOthers := !j.IsMember || len(j.Friends) > 1
	if j.OwnServer && vaultHasOthers {
		s.TellPending("Your friends must reach this server. In your router, forward TCP port %s to it.", invitationPort(line))
	}
	return j, nil
}

// invitationPort returns the port of the first address in an invitation.
func invitationPort(line client.Card) string {
	first, _, _ := strings.Cut(line.Address, ",")
	address, _ := protocol.HostPort(first)
	_, port, _ := net.SplitHostPort(address)
	return port
}

// firstName returns the first name of the user, or else the name of the account.
func firstName() string {
	u, err := user.Current()
	if err != nil {
		return "Owner"
	}
	name, _, _ := strings.Cut(strings.ReplaceAll(u.Name, ",", " "), " ")
	return cmp.Or(name, u.Username)
}

// Invitation is the output of "friends invite" with --json.
type Invitation struct {
	Name  string    `json:"name"`
	Line  string    `json:"line"`
	Until time.Time `json:"until"`
}

// Invite creates and displays an invitation for the named person, with warnings about its effects. It may ask for the
// public address of the user's server.
func Invite(ctx context.Context, s *op.Session, m *machine.Machine, name string) (*Invitation, error) {
	i, err := invite(ctx, s, m, name, func() (string, error) {
		if !s.Interactive {
			return "", nil
		}
		s.Note("First, forward TCP port %s in your router to your server. Tailscale or IPv6 also works.",
			protocol.DefaultPort)
		s.Note("You can change the next answer later: %s", action.SetAddress)
		return s.AskField(ctx, "", ask.Field{Label: "How do friends reach your server? A name, or your router's public address"})
	})
	if err != nil {
		return nil, err
	}

	s.Say("Each server needs its own home and owner. " +
		"Whoever has a card and most of the servers can try passwords without a limit.")
	s.Say("Send %s this invitation, to a number or address that you know. It works once, until %s:",
		i.Name, i.Expires.Format("2 January"))
	s.Detail("  %s", i.Credential)
	return &Invitation{i.Name, i.Credential.String(), i.Expires.UTC()}, nil
}

// addressOrBlank validates a field for the optional address of a server.
func addressOrBlank(text string) error {
	if text == "" {
		return nil
	}
	_, err := protocol.HostPort(text)
	return err
}

// inviteFlow is the web UI's equivalent of "coffer friends invite". It shows the invitation as a secret.
func inviteFlow(ctx context.Context, s *op.Session) error {
	m, err := s.Open()
	if err != nil {
		return err
	}
	s.ShowStatus("Contacting your server")
	state, err := CheckVault(ctx, m)
	if errors.Is(err, client.ErrNoVault) || (err == nil && !state.IsMember) {
		return errhint.With(errors.New("only someone with a coffer server can invite people"),
			"Ask the person who has one, for example whoever invited you.")
	}
	if err != nil {
		return err
	}

	var i *client.Invitation
	err = ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) error {
		name, err := s.Ask(ctx, ask.Question{
			Title: "Who do you want to invite?",
			Text: "They can then protect their own backups with a password. Your server never sees their files or their password. " +
				"They still have to trust you, because with their disk and the only server you could try passwords without a limit.",
			Fields: []ask.Field{{Label: "First name", Example: "Ben", Check: op.Required}},
			Button: "Make the invitation",
		})
		if err != nil {
			return err
		}
		i, err = invite(ctx, s, m, name.First(), func() (string, error) {
			address, err := s.Ask(ctx, ask.Question{
				Title: fmt.Sprintf("How does %s reach your server?", name.First()),
				Text: "Leave this empty if you live in the same home. Otherwise, enter the server's name in a private network " +
					"such as Tailscale, or the public address of a router that forwards port " + protocol.DefaultPort + " to it.",
				Fields: []ask.Field{{Label: "Address, or blank for the same home", Check: addressOrBlank}},
				Button: "Make the invitation",
			})
			return address.First(), err
		})
		return err
	}})
	if err != nil {
		return err
	}

	_, err = s.Ask(ctx, ask.Question{
		Title: fmt.Sprintf("Send %s this invitation", i.Name),
		Text: fmt.Sprintf("Use a number or address that you know. %s enters it under \"Add a password\". It works once, until %s.",
			i.Name, i.Expires.Format("2 January")),
		Secret: []ask.Line{{Label: "Invitation", Text: i.Credential.String()}},
		Button: "I have sent it",
	})
	if err != nil {
		return err
	}
	s.Done("%s is invited.", i.Name)
	return nil
}

// invite creates an invitation, and warns about its effects. askAddress is for [client.Client.Invite].
func invite(
	ctx context.Context, s *op.Session, m *machine.Machine, name string, askAddress func() (string, error),
) (*client.Invitation, error) {
	i, err := m.VaultClient().Invite(ctx, name, askAddress)
	if err != nil {
		return nil, err
	}

	if i.Replaces {
		s.Warn("%s is already a friend. If most friends vote for it, whoever uses this invitation replaces them.",
			i.Name)
	}
	if i.CancelsVote {
		s.Warn("This invitation takes back your vote for %s. Enter the confirmation code again when %s has used it.",
			i.Name, i.Name)
	}

	// The number of invitations is limited, so warn before they run out.
	if i.InvitationsLeft < 10 {
		s.Warn("You can make %s after this one. Used and expired ones count, too.", human.Count(i.InvitationsLeft, "invitation"))
	}
	return i, nil
}

// ConfirmFriend asks for an invited person's confirmation code and votes to admit that person to the vault. It then
// shows the vault's state and offers to reprint any pages of the recovery sheet that are now outdated.
func ConfirmFriend(ctx context.Context, s *op.Session, m *machine.Machine, name string) (*VaultState, error) {
	v := m.VaultClient()
	staleBefore := sheet.Check(m)
	before, err := v.Check(ctx)
	if err != nil {
		return nil, err
	}
	name, err = candidateName(before, name)
	if err != nil {
		return nil, err
	}
	code, err := readFriendCode(ctx, s, name)
	if err != nil {
		return nil, err
	}

	_, err = v.Confirm(ctx, name, code)
	switch {
	case errors.As(err, new(*client.OtherInviteeError)):
		return nil, errhint.With(err, "Ask for "+name+"'s confirmation code again. "+
			"If it is the same, your invitations were mixed up.\nThen invite both again.")
	case errors.Is(err, client.ErrFriendCode):
		return nil, errhint.Advise(err,
			advice.Sayf("Is it the confirmation code that %q shows on %s's computer? If not, try again. Otherwise:",
				action.ShowFriends, name).Then(checkup.InviteAgainHint(before, name)))
	case err != nil:
		return nil, err
	}

	s.Done("You have voted for %s.", name)
	after, found := checkup.Vault(ctx, m, 0)
	if after != nil && after.Password != nil && len(after.Friends) > len(before.Friends) {
		s.Tell(ask.Pending, "The printed cards do not list the new servers.",
			advice.Do("Print yours again, and tell your friends", action.PrintSheet))
	}
	state, err := vaultState(after, found)
	if err != nil {
		return state, err
	}
	tellVaultProblems(s, state.Checks)
	return state, OfferSheet(ctx, s, staleBefore)
}

// candidateName checks that the user can vote to admit the named person to the vault, and returns the name as the
// invitation spells it. If a vote is not possible, the error explains what must happen first. This saves the user
// from phoning that person for a confirmation code that cannot be used.
func candidateName(r *client.Report, name string) (string, error) {
	if !r.IsMember {
		return "", client.ErrNotMember
	}
	online := func(f client.Friend) bool { return f.OfflineSince.IsZero() }
	if !slices.ContainsFunc(r.Friends, online) {
		offline := &client.QuorumError{Needed: 1, Effect: "Nothing has changed."}
		for _, f := range r.Friends {
			offline.Missing = append(offline.Missing, f.Name)
		}
		return "", errhint.Advise(offline, advice.Say("Try again later.").Then(checkup.SeeFriendsHint))
	}

	invite := action.InviteFriend.For(name)
	at := slices.IndexFunc(r.Invitations, func(i client.SentInvitation) bool { return strings.EqualFold(i.Name, name) })
	isFriend := slices.ContainsFunc(r.Friends, func(f client.Friend) bool { return strings.EqualFold(f.Name, name) })
	switch {
	case at < 0 && isFriend:
		return "", errhint.Do(fmt.Errorf("%s is already a friend", name), "A new key needs a new invitation first", invite)
	case at < 0:
		return "", errhint.Do(fmt.Errorf("you have not invited %q, or your invitation has expired", name), "Send one",
			invite)
	}

	switch line := r.Invitations[at]; {
	case line.Redeemers == 0:
		err := fmt.Errorf("nobody has used your latest invitation for %s", line.Name)
		return "", errhint.With(err,
			fmt.Sprintf("%s must first type it into %q or %q.", line.Name, action.Setup, action.JoinVault))
	case line.Redeemers > 1:
		return "", errhint.Advise(fmt.Errorf("two people have used your invitation for %s", line.Name),
			checkup.InviteAgainHint(r, line.Name))
	case !line.HasServer:
		err := fmt.Errorf("%s has no server, so no vote is needed", line.Name)
		return "", errhint.With(err,
			fmt.Sprintf("With a server, %s types its pairing code into %q to get a confirmation code.",
				line.Name, action.JoinVault))
	default:
		return line.Name, nil
	}
}

// readFriendCode reads the named person's confirmation code from a prompt or standard input. There is no option to skip
// it.
func readFriendCode(ctx context.Context, s *op.Session, name string) (code protocol.Code, err error) {
	parse := func(typed string) (err error) {
		code, err = protocol.ParseCode(typed)
		if err != nil {
			return errhint.With(err,
				fmt.Sprintf("It has 16 characters. %q shows it on %s's computer.", action.ShowFriends, name))
		}
		return nil
	}

	if s.Interactive {
		s.Note("%q shows the confirmation code on %s's computer. Never ask for the code of a card.",
			action.ShowFriends, name)
		label := name + "'s confirmation code, by telephone or in person"
		_, err = s.AskField(ctx, "", ask.Field{Label: label, Kind: ask.Code, Check: parse})
		return code, err
	}

	typed, err := s.ReadSecret("-")
	if err != nil {
		return "", err
	}
	err = parse(typed)
	return code, err
}

// confirmBreakingPasswords asks for confirmation if removing the named friend's server would make other users' passwords
// unusable, and returns an error unless it is given.
func confirmBreakingPasswords(ctx context.Context, s *op.Session, v *client.Client, name string) error {
	stranded, err := v.StrandedByRemoval(ctx, name)
	if err != nil || stranded == 0 {
		return err
	}

	risk := fmt.Sprintf("without this friend's server, %s would stop working until the owners' computers have been on",
		human.Count(stranded, "password"))
	if !s.Interactive {
		return errhint.With(errors.New(risk), "To confirm this, repeat the command in a terminal.")
	}
	sure, err := s.ConfirmRisky(ctx, "Vote for the removal", "Keep the friend", "Vote for the removal anyway?\nThe servers say that "+risk+".")
	if err == nil && !sure {
		return errors.New("nothing was changed")
	}
	return err
}

// RemoveFriend votes to remove a friend from the vault and shows the result. It then offers to reprint any pages of
// the recovery sheet that are now outdated.
func RemoveFriend(ctx context.Context, s *op.Session, m *machine.Machine, name string) (*VaultState, error) {
	v := m.VaultClient()
	staleBefore := sheet.Check(m)
	if err := confirmBreakingPasswords(ctx, s, v, name); err != nil {
		return nil, err
	}
	name, err := v.Remove(ctx, name)
	var r *client.Report
	if err == nil {
		r, err = v.Check(ctx)
	}
	if err != nil {
		return nil, err
	}
	inviters, err := v.Inviters(name)
	if err != nil {
		return nil, err
	}

	switch {
	// The removal needs more votes.
	case slices.ContainsFunc(r.Friends, func(f client.Friend) bool { return f.Name == name }):
	case len(inviters) > 0:
		s.Tell(ask.Pending, name+" has no vote, but can still use the servers with an invitation.",
			advice.Do("To end this, ask "+human.And(inviters)+" to run", action.RemoveFriend.For(name)))
	default:
		s.Done("%s is removed.", name)
	}
	state, err := reportVault(ctx, s, m)
	if err != nil {
		return state, err
	}
	return state, OfferSheet(ctx, s, staleBefore)
}
