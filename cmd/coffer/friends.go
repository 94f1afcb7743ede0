package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/user"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"coffer/internal/ask"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/sheet"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

func (a *app) friendsCommand() *cobra.Command {
	show := a.on(func(ctx context.Context, m *machine.Machine, _ []string) error {
		return a.showFriends(ctx, m, withTable)
	})

	var address string
	cmd := &cobra.Command{
		Use:   "friends",
		Short: "Show or change who protects your password",
		Long: `Each friend runs one server, and has one vote. More than half of the friends decide who
else belongs to them. Without your card, nobody can guess your password. A thief of your card
has ten tries, or a few more if he keeps the servers apart for hours. If one of three friends
helps him, he has twenty. If two do, he has no limit.`,
		RunE: a.on(func(ctx context.Context, m *machine.Machine, _ []string) error {
			if address != "" {
				if err := m.VaultClient().SetPublicAddress(ctx, address); err != nil {
					return err
				}
				a.printText("New lines and cards name %s. To print your card again: coffer key print", address)
			}
			return a.showFriends(ctx, m, withTable)
		}),
	}
	cmd.Flags().StringVar(&address, "address", "", "change the public `ADDRESS` of your server in new lines and cards")

	var f passwordFlags
	join := &cobra.Command{
		Use:   "join",
		Short: "Type a line from a friend, or from your server",
		Long: `Join asks for a line. A line from a friend lets you use the servers of the friends. A line
from "coffer-vault up" makes this server your own, and replaces your old one. An address
without a code says where a server is now. In a script, write the line to standard input.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := os.Lstat(a.configFile); errors.Is(err, os.ErrNotExist) && a.interactive() {
				return a.setup(cmd.Context(), new(setupFlags))
			}
			run := func(ctx context.Context, m *machine.Machine, _ []string) error { return a.join(ctx, m, &f) }
			return a.on(run)(cmd, args)
		},
	}
	join.Flags().BoolVar(&f.newVault, "new", false,
		"leave your vault for the one of this line, or begin a new one with your server")
	f.addFile(join)

	listCmd := &cobra.Command{Use: "list", Short: "Show friends, servers, and what to do", RunE: show}
	invite := &cobra.Command{
		Use:   "invite NAME",
		Short: "Print a line for a person",
		Long: `Invite prints a line with which a person can use the servers. The line is no vote. If the
person has a server and should become a friend, also run "coffer friends confirm NAME".`,
		Args: arguments(1, 1),
		RunE: a.on(func(ctx context.Context, m *machine.Machine, args []string) error {
			return a.invite(ctx, m, args[0])
		}),
	}

	confirm := &cobra.Command{
		Use:   "confirm NAME",
		Short: "Vote to make an invited person a friend",
		Long: `Confirm asks for the code that "coffer friends" shows on the person's computer. Get it by
telephone or in person. It proves who has used your line. With a server and the votes of more
than half of the friends, the person becomes a friend, and replaces a friend of the same name.
In a script, write the code to standard input.`,
		Args: arguments(1, 1),
		RunE: a.on(func(ctx context.Context, m *machine.Machine, args []string) error {
			return a.confirmFriend(ctx, m, args[0])
		}),
	}

	remove := &cobra.Command{
		Use:   "remove NAME",
		Short: "Vote to remove a friend",
		Long: `Remove takes effect when more than half of the friends have run it. ` +
			`It also ends your lines for this name.`,
		Args: arguments(1, 1),
		RunE: a.on(func(ctx context.Context, m *machine.Machine, args []string) error {
			return a.removeFriend(ctx, m, args[0])
		}),
	}

	cmd.AddCommand(listCmd, join, invite, confirm, remove, a.groupCommand())
	return cmd
}

// friendsShown is the output of "friends" with --json.
type friendsShown struct {
	Friends  []friendShown     `json:"friends"`
	Findings []machine.Finding `json:"findings"`
	Code     string            `json:"code,omitempty"` // to read out to the friends, while you wait for their votes
}

type friendShown struct {
	Name    string `json:"name"`
	Address string `json:"address,omitempty"` // at which this machine has last reached the server
	Answers bool   `json:"answers"`
}

// The values of the argument table of [app.showFriends] and [app.printVaultReport].
const (
	withTable    = true
	withoutTable = false
)

// showFriends checks the vault, and prints what the user should know. With table, it also lists the friends.
func (a *app) showFriends(ctx context.Context, m *machine.Machine, table bool) error {
	r, found := checkup.Vault(ctx, m, 0)
	return a.printVaultReport(r, found, table)
}

// printVaultReport prints the results of [checkup.Vault]. With table, it also lists the friends and the open
// invitations. r is nil if this machine has no vault, or if the check has failed.
func (a *app) printVaultReport(r *client.Report, found []machine.Finding, table bool) error {
	if r == nil {
		if len(found) > 0 {
			return errorOf(found[0])
		}
		return client.ErrNoVault
	}

	a.printVaultFindings(found)
	out := friendsShown{Findings: append([]machine.Finding{}, found...)}
	// The table prints nothing until Flush.
	t := a.table()
	if r.Candidacy != nil {
		out.Code = r.Candidacy.Code.String()
	}
	if table {
		a.printText("")
	}

	for _, f := range r.Friends {
		out.Friends = append(out.Friends, friendShown{f.Name, f.Address, f.Silent.IsZero()})
		state := tick
		switch {
		case !f.Silent.IsZero():
			state = "! does not answer"
		case f.Unconnected:
			state = "○ is not connected to the others"
		case r.Password != nil && !f.Key:
			state = "○ has no part of your password"
		}
		fmt.Fprintf(t, "  %s\t%s\t%s\n", f.Name, f.Address, state)
	}

	for _, l := range r.Invitations {
		state := "○ has no server"
		switch {
		case l.Users == 0:
			state = "○ can use your line until " + l.Expires.Format("2 January")
		case l.Server && l.Voted:
			state = "○ has your vote, and waits for more friends"
		case l.Server:
			state = "○ has a server, and waits for your vote"
		}
		fmt.Fprintf(t, "  %s\t\t%s\n", l.Name, state)
	}
	if table {
		t.Flush()
	}
	return a.answer(out)
}

// markOf returns the sign that stands before a finding.
func markOf(f machine.Finding) string {
	switch {
	case f.Check == checkup.Joining:
		return "○"
	case f.State == "ok":
		return tick
	}
	return "!"
}

// errorOf converts a failed check to an error, with its fix as the hint.
func errorOf(f machine.Finding) error { return hint(errors.New(f.Text), f.Fix) }

// printVaultFindings prints each finding with its advice. It drops the advice to run "coffer friends", because this
// output is the same.
func (a *app) printVaultFindings(found []machine.Finding) {
	for _, f := range found {
		a.printText("%s %s", markOf(f), human.Sentence(f.Text))
		for line := range strings.Lines(strings.TrimSuffix(f.Fix, checkup.SeeFriends)) {
			a.printText("  %s", strings.TrimSpace(line))
		}
	}
}

// joinFlow is "friends join" without flags.
func (a *app) joinFlow(ctx context.Context) error {
	m, err := a.open()
	if err != nil {
		return err
	}
	return a.join(ctx, m, new(passwordFlags))
}

// join uses a line: an invitation from a friend, or the pairing code of the user's own server. If the vault has no
// password of this user yet, it sets one, provided that it can ask or has a password file. Then it shows the vault's
// state. Without a password file, it also offers the pages of the recovery sheet that have become stale.
func (a *app) join(ctx context.Context, m *machine.Machine, f *passwordFlags) (err error) {
	v := m.VaultClient()
	staleBefore := sheet.Check(m)
	if a.interactive() {
		f.joined, err = a.askLine(ctx, v, f.newVault)
	} else {
		f.joined, err = a.readLine(ctx, v, "-", f.newVault)
	}
	if err != nil {
		return err
	}

	if f.joined.Password == nil && (a.interactive() || f.file != "") {
		if err := a.newPasswordFor(ctx, m, f); err != nil {
			return err
		}
	}
	if err := a.showFriends(ctx, m, withoutTable); err != nil || f.file != "" {
		return err
	}
	return a.offerSheet(ctx, staleBefore)
}

// askLine asks for an invitation until it works. Then there is no way back, because an invitation works only once.
func (a *app) askLine(ctx context.Context, v *client.Client, newVault bool) (j *client.Joined, err error) {
	q := ask.Question{
		Title: "Enter your invitation",
		Text: "It is a line with an address and a code. " +
			"The servers limit the wrong tries, so that a password is safe.",
		Fields: []ask.Field{{Label: "Line from a friend, or from your own server", Kind: ask.Code, Check: required}},
	}
	q.Check = func(answer ask.Answer) (err error) {
		a.working("Calling the server")
		j, err = a.useLine(ctx, v, answer[0], newVault)
		return err
	}
	if _, err := a.question(ctx, q); err != nil {
		return nil, err
	}

	ask.Settle(ctx)
	return j, nil
}

// readLine is like [app.useLine] for the line in a file. "-" is standard input.
func (a *app) readLine(ctx context.Context, v *client.Client, file string, newVault bool) (*client.Joined, error) {
	line, err := a.readSecret(file)
	if err != nil {
		return nil, err
	}
	return a.useLine(ctx, v, line, newVault)
}

// useLine joins a vault with text, which is an address and a code, and tells the user the result. If this machine has a
// vault, text may also be only the new address of a server. With newVault, the machine may change to another vault.
func (a *app) useLine(ctx context.Context, v *client.Client, text string, newVault bool) (*client.Joined, error) {
	_, codeErr := protocol.ParseCode(text)
	text = strings.TrimSpace(text)
	onlyAddress := text != "" && !strings.Contains(text, " ") && codeErr != nil
	if v.Joined() && onlyAddress {
		if err := v.AddAddress(ctx, text); err != nil {
			return nil, err
		}
		r, err := v.Check(ctx)
		return &client.Joined{Report: r}, err
	}

	if codeErr == nil && v.Joined() {
		err := errors.New("this is a code without an address")
		return nil, hint(err, "Type the whole line. For the code of a new friend: coffer friends confirm NAME")
	}
	line, err := client.ParseCard(text)
	if err != nil {
		return nil, err
	}

	j, err := v.Join(ctx, line, firstName(), newVault)
	switch {
	case is[*net.OpError](err):
		return nil, hint(err, "Is the server on? If it is in another home, "+
			"that router must forward TCP port "+linePort(line)+" to it.\n"+
			"Then type the same line again.")
	case err != nil:
		return nil, err
	case j.Replaced:
		a.done("This server replaces your old one.\n" +
			"  If the old one still runs, destroy its keys there, because it never learns of a new password: " +
			"sudo coffer-vault down")
	// The user has a password in this vault already, and needs no greeting.
	case j.Password != nil:
	case j.Own:
		a.done("%s", checkup.Protection(j.Report))
	default:
		a.done("Hello %s. %s", j.Name, checkup.Protection(j.Report))
		if j.Server == "" {
			a.printText("  Do you have a server, too? Type its line later: coffer friends join")
		}
	}

	vaultHasOthers := !j.IsMember || len(j.Friends) > 1
	if j.Own && vaultHasOthers {
		a.printText("○ Your friends must reach this server. In your router, forward TCP port %s to it.", linePort(line))
	}
	return j, nil
}

// linePort returns the port of the first address in a line.
func linePort(line client.Card) string {
	first, _, _ := strings.Cut(line.Address, ",")
	address, _ := protocol.HostPort(first)
	return portOf(address)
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

// invited is the output of "friends invite" with --json.
type invited struct {
	Name  string    `json:"name"`
	Line  string    `json:"line"`
	Until time.Time `json:"until"`
}

// invite prints an invitation for a person, with warnings about its effects. It may ask for the public address of the
// user's server.
func (a *app) invite(ctx context.Context, m *machine.Machine, name string) error {
	v := m.VaultClient()
	i, err := v.Invite(ctx, name, func() (string, error) {
		if !a.interactive() {
			return "", nil
		}
		a.note("First, forward TCP port %s in your router to your server. Tailscale or IPv6 also works.",
			protocol.DefaultPort)
		a.note("You can change the next answer later: coffer friends --address ADDRESS")
		return a.ask(ctx, "How do friends reach your server? A name, or your router's public address: ")
	})
	if err != nil {
		return err
	}

	if i.Replaces {
		a.printText("! %s is a friend already. With the votes of most friends, the user of this line takes this place.",
			i.Name)
	}
	if i.EndsVote {
		a.printText("! This line takes back your vote for %s. Confirm the code again when %[1]s has used it.", i.Name)
	}

	// The number of invitations is limited, so warn before they run out.
	if i.Left < 10 {
		a.printText("! You can make %s after this one. Used and expired lines count, too.", human.Count(i.Left, "line"))
	}

	a.printText("Each server needs its own home and owner. " +
		"Whoever has a card and most of the servers can try passwords without a limit.")
	a.printText("Send %s this line, to a number or address that you know. It works once, until %s:\n    %s",
		i.Name, i.Expires.Format("2 January"), i.Access)
	return a.answer(invited{i.Name, i.Access.String(), i.Expires.UTC()})
}

// confirmFriend asks for the code of an invited person, and votes for this person. Then it shows the vault's state, and
// offers the pages of the recovery sheet that have become stale.
func (a *app) confirmFriend(ctx context.Context, m *machine.Machine, name string) error {
	v := m.VaultClient()
	staleBefore := sheet.Check(m)
	before, err := v.Check(ctx)
	if err != nil {
		return err
	}
	name, err = candidateName(before, name)
	if err != nil {
		return err
	}
	code, err := a.friendCode(ctx, name)
	if err != nil {
		return err
	}

	_, err = v.Confirm(ctx, name, code)
	switch {
	case is[*client.OtherCode](err):
		return hint(err, "Ask for "+name+"'s code again. If it is the same, your lines were mixed up.\n"+
			"Then invite both again.")
	case errors.Is(err, client.ErrFriendCode):
		return hint(err, `Is it the code that "coffer friends" shows on `+name+"'s computer? If not, try again. Otherwise:\n"+
			checkup.InviteAgain(before, name))
	case err != nil:
		return err
	}

	a.done("You have voted for %s.", name)
	after, found := checkup.Vault(ctx, m, 0)
	if after != nil && after.Password != nil && len(after.Friends) > len(before.Friends) {
		a.printText("○ The cards on paper lack the new servers. Print yours again, and tell your friends: " +
			"coffer key print")
	}
	if err := a.printVaultReport(after, found, withoutTable); err != nil {
		return err
	}
	return a.offerSheet(ctx, staleBefore)
}

// candidateName returns the name as the friends write it, if this person can show a code and get a vote. Otherwise, the
// error says what must happen first, so that nobody telephones in vain or types another kind of code.
func candidateName(r *client.Report, name string) (string, error) {
	if !r.IsMember {
		return "", client.ErrNoVote
	}
	answers := func(f client.Friend) bool { return f.Silent.IsZero() }
	if !slices.ContainsFunc(r.Friends, answers) {
		silent := &client.Unreachable{Needed: 1, Effect: "Nothing has changed."}
		for _, f := range r.Friends {
			silent.Missing = append(silent.Missing, f.Name)
		}
		return "", hint(silent, "Try later. "+checkup.SeeFriends)
	}

	invite := "coffer friends invite " + human.ShellWord(name)
	at := slices.IndexFunc(r.Invitations, func(l client.SentInvitation) bool { return strings.EqualFold(l.Name, name) })
	isFriend := slices.ContainsFunc(r.Friends, func(f client.Friend) bool { return strings.EqualFold(f.Name, name) })
	switch {
	case at < 0 && isFriend:
		return "", hint(fmt.Errorf("%s is a friend already", name), "A new key needs a new line first: "+invite)
	case at < 0:
		return "", hint(fmt.Errorf("you have not invited %q, or your line is too old", name), "Send a line: "+invite)
	}

	switch line := r.Invitations[at]; {
	case line.Users == 0:
		err := fmt.Errorf("nobody has used your newest line for %s", line.Name)
		return "", hint(err, line.Name+` must first type it into "coffer setup" or "coffer friends join".`)
	case line.Users > 1:
		return "", hint(fmt.Errorf("two people have used your line for %s", line.Name),
			checkup.InviteAgain(r, line.Name))
	case !line.Server:
		err := fmt.Errorf("%s has no server, and needs no vote without one", line.Name)
		return "", hint(err, "With a server, "+line.Name+` types its line into "coffer friends join", and gets a code.`)
	default:
		return line.Name, nil
	}
}

// friendCode gets a person's code from the terminal, or from standard input. No flag or answer can replace the code.
func (a *app) friendCode(ctx context.Context, name string) (code protocol.Code, err error) {
	parse := func(typed string) (err error) {
		code, err = protocol.ParseCode(typed)
		if err != nil {
			return hint(err, `It has 16 characters. "coffer friends" shows it on `+name+"'s computer.")
		}
		return nil
	}

	if a.interactive() {
		a.note(`"coffer friends" shows the code on %s's computer. Never ask for the code of a card.`, name)
		err = a.askUntil(ctx, name+"'s code, by telephone or in person: ", parse)
		return code, err
	}

	typed, err := a.readSecret("-")
	if err != nil {
		return "", err
	}
	err = parse(typed)
	return code, err
}

// removeFriend votes to remove a friend, and shows the result. Then it offers the pages of the recovery sheet that have
// become stale.
func (a *app) removeFriend(ctx context.Context, m *machine.Machine, name string) error {
	v := m.VaultClient()
	staleBefore := sheet.Check(m)
	name, err := v.Remove(ctx, name)
	var r *client.Report
	if err == nil {
		r, err = v.Check(ctx)
	}
	if err != nil {
		return err
	}
	inviters, err := v.Inviters(name)
	if err != nil {
		return err
	}

	switch {
	// The removal needs more votes.
	case slices.ContainsFunc(r.Friends, func(f client.Friend) bool { return f.Name == name }):
	case len(inviters) > 0:
		a.printText("○ %s has no vote, but can still use the servers with a line. To end this, ask %s to run: "+
			"coffer friends remove %s", name, human.And(inviters), human.ShellWord(name))
	default:
		a.done("%s is removed.", name)
	}
	if err := a.showFriends(ctx, m, withoutTable); err != nil {
		return err
	}
	return a.offerSheet(ctx, staleBefore)
}
