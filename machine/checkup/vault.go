package checkup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// Vault checks the servers that protect the user's password, and returns findings with the most urgent first. If
// necessary, it also registers the password again and updates the vault's address and secret code on the backup disks.
// The report is nil if the check fails. Both results are nil if this machine has no vault.
//
// The duration is a grace period before an unreachable server causes a warning. If it is nonzero, having too few
// reachable servers counts as a failure only after a week, and never if the user has a printed key.
func Vault(ctx context.Context, m *machine.Machine, grace time.Duration) (*client.Report, problem.List) {
	v := m.VaultClient()
	if !v.Joined() {
		return nil, nil
	}

	f := &vaultFindings{Machine: m, hasPaper: m.Ring.Profile().Has(keyring.MethodPaper)}
	r, err := v.Check(ctx)
	if err != nil {
		f.Fail(problem.Vault, err, machine.HintOf(err))
		return nil, f.List
	}

	if p := r.Password; p != nil {
		err = m.RefreshCard(ctx, p.Card, grace)
		// Unreachable servers are reported separately below.
		if errors.As(err, new(*client.QuorumError)) {
			err = nil
		}
		f.password(r, grace)
		f.List = slices.Concat(f.List, m.OutdatedCards(p.Card), m.ExposedCards())
	}
	if err != nil {
		f.Warn(problem.Vault, nil, "storing the card and the metadata: %v", err)
	}

	f.olderPasswords(ctx, r)
	f.servers(r, grace)
	f.coverage(r)
	f.votes(r)
	if r.Password == nil {
		f.OK(problem.Vault, "you can use the vault but have not set a password yet")
	}
	return r, f.List
}

// olderPasswords disables the passwords of old backup keys after a key rotation. It waits until this is safe: the new
// key is printed, its password (if any) works, and every target has a backup made with it. Until then, it reports any
// attempts to guess the old passwords.
func (f *vaultFindings) olderPasswords(ctx context.Context, r *client.Report) {
	if len(f.Ring.State().Own) < 2 {
		return
	}

	p := r.Password
	passwordWorks := !f.Ring.Profile().Has(keyring.MethodPassword) || (p != nil && p.Working >= p.Needed)
	retire := f.hasPaper && passwordWorks
	for _, t := range f.Targets() {
		renewed, err := t.BackupKeys().HasBackupWithNewest(ctx)
		if err != nil {
			f.Fail(problem.Vault, err, nil)
		}
		retire = retire && renewed
	}

	const until = "It stops working once the new key is on paper, its password works, and every target has a backup with it."
	switch older, err := f.VaultClient().CheckOldKeys(ctx, retire); {
	case err != nil:
		f.Warn(problem.Vault, nil, "the password of your old key may still work: %v", err)
	case older.Guesses > 0:
		f.Warn(problem.Vault, advice.Say(until),
			"someone has tried %s with the card of your old key", human.Count(older.Guesses, "password"))
	case older.Passwords > 0:
		f.OK(problem.Vault, "the password of your old key still opens older backups. %s", until)
	}
}

// VaultVote reminds the user, after a key rotation, to transfer their voting right in the vault to the new backup key. It
// also reports unreadable local vault state. Unlike [Vault], it does not contact any server.
func VaultVote(m *machine.Machine) (found problem.List) {
	oldKeyVotes, err := m.VaultClient().OldKeyIsMember()
	switch {
	case errors.Is(err, client.ErrNoVault):
	case err != nil:
		found.Fail(problem.Vault, err, machine.HintOf(err))
	case oldKeyVotes:
		found.Inform(problem.Vault, nil, `your old key still has your vote in the vault. %q explains how to move it`, action.ShowFriends)
	}
	return found
}

// vaultModTime returns a value that changes whenever any process on this machine uses the vault.
func vaultModTime(m *machine.Machine) any {
	info, err := os.Stat(keyring.Vault(m.Settings.StateDir).Path)
	if err != nil {
		return nil
	}
	return info.ModTime().UnixNano()
}

// vaultFindings collects the results of checks.
type vaultFindings struct {
	*machine.Machine
	problem.List
	hasPaper bool // a paper key opens the backups, too
}

// SeeFriendsHint is the final step in the advice of a vault finding, shown everywhere except in "coffer friends" itself.
var SeeFriendsHint = advice.Do("To see what is wrong", action.ShowFriends)

// numberWords has the word for each number of servers.
var numberWords = []string{"No", "One", "Two", "Three", "Four", "Five", "Six", "Seven"}

// DescribeProtection returns a message that explains who protects the user's password and who could try to guess it. The
// wording is deliberately cautious, because servers that were used earlier may have kept their keys.
func DescribeProtection(r *client.Report) string {
	var names []string
	for _, f := range r.Friends {
		names = append(names, f.Name)
	}

	switch {
	case len(names) > 1:
		return human.And(names) +
			" protect your password. Without your card, nobody can guess it, not even these servers together."
	case r.IsMember:
		return "Your server protects your password. Anyone with this server plus your card or a backup disk can try to guess it without a limit."
	}
	return fmt.Sprintf("%s's server protects your password. "+
		"If %[1]s ever gets your card or a backup disk, %[1]s can try to guess it without a limit.", names[0])
}

// blocked warns about each vault server that is preventing coffer from renewing the password, that is, from
// registering it with the servers again.
func (f *vaultFindings) blocked(r *client.Report, blocked *client.BlockedError) {
	for _, name := range blocked.Names {
		text := "is blocking your password's renewal"
		if reason := blocked.Reasons[name]; reason != nil {
			text += ": " + reason.Error()
		}

		if r.IsMember && name == r.Name {
			f.Warn(problem.Vault, advice.Do("Check it", action.CheckServer), "your server %s", text)
			continue
		}

		// The friend may not be at fault: their disk may be full, or others may have used up the daily quota of
		// changes.
		fix := advice.Do("Call "+name+". If this lasts for days", action.RemoveFriend.For(name))
		if !r.IsMember {
			fix = advice.Say("Call " + name + ". If this lasts for days, tell the other friends.")
		}
		f.Warn(problem.Vault, fix, "%s's server %s", name, text)
	}
}

// password adds the findings about the user's vault password: guesses made against it, problems with renewing its
// registration, and whether enough servers are available to use it.
func (f *vaultFindings) password(r *client.Report, grace time.Duration) {
	f.passwordGuesses(r)
	f.passwordRenewal(r)
	f.passwordServers(r, grace)
}

// passwordGuesses reports that someone has used up some or all of the ten password attempts that the vault allows. Fewer
// than ten are only a warning, because they may be the owner's typos.
func (f *vaultFindings) passwordGuesses(r *client.Report) {
	p := r.Password
	found := describeLockout(f.Machine, p.Guesses, p.NewCard)
	if len(found) == 0 && p.Guesses > 0 {
		// The right password gives an attacker ten new tries too, so that step comes second.
		found.Warn(problem.Vault, advice.Do("If that was not you", action.ReplaceCard).Do("If it was", action.TryPassword),
			"someone has tried %d of 10 passwords with your card", p.Guesses)
		found[0].Incident = true
	}
	f.List = append(f.List, found...)
}

// lockoutID is the [problem.Problem.ID] of the results of [describeLockout].
const lockoutID = "lockout"

// lockout reports what the last check of the vault has recorded about a lockout. It contacts no server, so the status
// stays bad even while the service is not running.
func lockout(m *machine.Machine) problem.List {
	guesses, newCard, err := m.VaultClient().KnownGuesses()
	if err != nil {
		// VaultVote reports a file that cannot be read.
		return nil
	}
	return describeLockout(m, guesses, newCard)
}

// describeLockout returns an error if all guesses are used up, or if the card was replaced for that reason and the owner
// has not seen the new one. Its only copy may then be on the machine that the password is meant to replace.
func describeLockout(m *machine.Machine, guesses int, newCard bool) (found problem.List) {
	switch {
	case guesses == protocol.GuessBudget:
		var disks []string
		for _, t := range m.Targets() {
			if t.State().CardChecksum != 0 {
				disks = append(disks, fmt.Sprintf("%q", t.Name))
			}
		}
		fix := advice.Do("Then make a new card", action.ReplaceCard)
		if len(disks) > 0 {
			fix = advice.Say("The card is on " + human.And(disks) + ". Who can read it there?").Then(fix)
		}
		found.Fail(problem.Vault, errors.New("someone has used up all ten tries, so your password does not work. "+
			"Find out how they got your card"), fix)
	case newCard:
		found.Fail(problem.Vault, errors.New("someone has used up all ten tries. You have a new card, and the old one no longer works"),
			advice.Do("Your password stays the same. Print the card", action.PrintSheet).Do("Or show it as text", action.PrintCard))
	default:
		return nil
	}

	found[0].ID = lockoutID
	found[0].Incident = true
	return found
}

// withoutLockout removes from the findings of [Vault] what [lockout] reports as well.
func withoutLockout(found problem.List) problem.List {
	return slices.DeleteFunc(found, func(p problem.Problem) bool { return p.ID == lockoutID })
}

// passwordRenewal adds a warning if coffer cannot renew the password, that is, register it again with the vault's
// current servers.
func (f *vaultFindings) passwordRenewal(r *client.Report) {
	p := r.Password
	blocked, isBlocked := errors.AsType[*client.BlockedError](p.RenewalErr)
	switch {
	case r.Name == "":
		f.Warn(problem.Vault, advice.Do("Ask a friend for an invitation and enter it here", action.JoinVault),
			"you were removed or the friend who invited you has left, so coffer cannot renew your password")
	case errors.Is(p.RenewalErr, client.ErrUnknownPassword):
		f.Warn(problem.Vault, advice.Do("Type it once", action.TryPassword).
			Do("Or set a new one", action.SetPassword),
			"the servers have changed, and this computer does not know your password")
	case errors.Is(p.RenewalErr, client.ErrLowerThreshold):
		text := fmt.Sprintf("there are fewer friends now. With your card, %s of them together could guess your password",
			strings.ToLower(numberWords[r.Threshold]))
		if errors.Is(p.RenewalErr, client.ErrExtraTries) {
			text += ", and the old servers could allow ten more tries"
		}
		f.Warn(problem.Vault, advice.Do("If you agree", action.RenewPassword), "%s", text)
	case errors.Is(p.RenewalErr, client.ErrExtraTries):
		f.Warn(problem.Vault, advice.Do("If you agree", action.RenewPassword),
			"your password must move to the new servers, but too many of the old ones have left the vault. "+
				"Moving it anyway could give someone with your card ten more tries")
	case isBlocked:
		f.blocked(r, blocked)
	case p.RenewalErr != nil:
		f.Warn(problem.Vault, nil, "renewing your password: %v", p.RenewalErr)
	}
}

// passwordServers adds a finding that says whether enough vault servers are available to recover with the password,
// and how many more could fail. It does not report a shortage while an unreachable server is still within the given
// grace period, unless the password would not work with the unreachable servers either.
func (f *vaultFindings) passwordServers(r *client.Report, grace time.Duration) {
	p := r.Password
	waiting := slices.ContainsFunc(r.Friends, func(friend client.Friend) bool {
		return !friend.OfflineSince.IsZero() && time.Since(friend.OfflineSince) < grace
	})

	// spare is the number of servers that may still fail. It is negative if too few work.
	switch spare := p.Working - p.Needed; {
	case p.Guesses == protocol.GuessBudget, spare < 0 && waiting && f.mayBeOffline(r):
		// Either passwordGuesses has reported the failure, or an offline server still has time to return.
	case spare < 0 && grace > 0 && f.mayBeOffline(r):
		f.Warn(problem.Vault, advice.Say("If this computer is offline or away from home, that is normal.").Then(SeeFriendsHint),
			"this computer cannot reach enough servers to check your password")
	case spare < 0:
		fix := SeeFriendsHint
		if f.hasPaper {
			fix = advice.Say("The paper key needs no server.").Then(fix)
		}
		if p.Known && p.RenewalErr == nil && !f.mayBeOffline(r) {
			// The servers that answer have lost their shares, for example in a lockout.
			fix = advice.Say("coffer renews it once all servers work again.").Then(fix)
		}
		const text = "your password does not work now: it needs %s but has %d"
		f.Fail(problem.Vault, fmt.Errorf(text, human.Count(p.Needed, "server"), p.Working), fix)
	case p.Needed < r.Threshold:
		f.OK(problem.Vault, "your password works. coffer renews it for all friends as soon as their servers are online")
	case len(r.Friends) == 1:
		f.OK(problem.Vault, "%s", DescribeProtection(r))
	case spare > 1:
		f.OK(problem.Vault, "%s %s servers may fail.", DescribeProtection(r), numberWords[spare])
	default:
		f.OK(problem.Vault, "%s %s server may fail.", DescribeProtection(r), numberWords[spare])
	}
}

// maxUnverified is how long the only unlock method may go unverified. Unplugged disks have the same limit.
const maxUnverified = 7 * 24 * time.Hour

// mayBeOffline reports whether password recovery would work if the unreachable vault servers came back. If so, this
// machine may simply be offline. A server that has been unreachable for a week is presumed lost, unless the user has a
// printed key to fall back on.
func (f *vaultFindings) mayBeOffline(r *client.Report) bool {
	possible := r.Password.Working
	for _, o := range r.Friends {
		if !o.OfflineSince.IsZero() && (f.hasPaper || time.Since(o.OfflineSince) < maxUnverified) {
			possible++
		}
	}
	return possible >= r.Password.Needed
}

// servers warns about each vault server that is unreachable or reports a problem, at most once per server. grace
// is how long a server may be unreachable before it causes a warning.
func (f *vaultFindings) servers(r *client.Report, grace time.Duration) {
	for _, friend := range r.Friends {
		whose := friend.Name + "'s server"
		call := advice.Step{Text: "Call " + friend.Name + "."}
		mine := r.IsMember && friend.Name == r.Name
		if mine {
			whose = "your server"
			call = advice.Step{Text: "Check it", Action: action.CheckServer}
		}

		switch offlineFor, p := time.Since(friend.OfflineSince), r.Password; {
		case !friend.OfflineSince.IsZero() && offlineFor < grace:
			// It is too early for a warning.
		case !friend.OfflineSince.IsZero():
			text := whose + " is offline"
			if days := int(offlineFor / (24 * time.Hour)); days > 0 {
				text = whose + " has been offline for " + human.Count(days, "day")
			}
			// A password that needs fewer servers than the threshold predates this server, so the warning does not
			// apply.
			if p != nil && p.Working == p.Needed && p.Needed >= r.Threshold {
				text += ". Until it is back, no other server may fail"
			}
			if friend.Address == "" && !mine { // this machine has never reached it
				call.Text += " Does the router there forward TCP port " + protocol.DefaultPort + " to the server?"
			}
			moved := advice.Do("If it has a new address, enter it with", action.JoinVault)
			if mine {
				moved = advice.Do("Enter its new address, or a new server's pairing code, with", action.JoinVault)
			}
			f.Warn(problem.Vault, advice.Hint{call}.Then(moved), "%s", text)
		case friend.DiskFull:
			f.Warn(problem.Vault, advice.Hint{call}, "%s has a full disk", whose)
		case friend.WrongDate:
			f.Warn(problem.Vault, advice.Hint{call}, "the clock of %s differs from this computer's", whose)
		case friend.NoInbound && mine:
			address, _ := protocol.HostPort(friend.Address)
			host, port, _ := net.SplitHostPort(address)
			f.Warn(problem.Vault, advice.Sayf("In your router, forward TCP port %s to %s.", port, host),
				"your friends cannot reach your server")
		case friend.NoInbound:
			f.Warn(problem.Vault, advice.Hint{call}, "the other servers cannot reach %s", whose)
		case friend.Leaderless:
			f.Warn(problem.Vault, advice.Hint{call}, "%s is not connected to the others", whose)
		case p != nil && !friend.HasKey && f.mayBeOffline(r) && p.Needed == r.Threshold && p.RenewalErr == nil:
			// The server has no key share, although the password is not lost and no renewal problem is known.
			fix := advice.Say("This is normal if the server is new or was off. "+
				"coffer renews your password within a day.").
				Do("To do it now", action.RenewPassword).
				Do("If the warning persists: "+call.Text, call.Action)
			f.Warn(problem.Vault, fix, "%s reports that it has no share of your password", whose)
		}
	}
}

// coverage reports how many passwords still rely on a server that has left the vault. This is information rather than a
// warning, because only a password's owner can migrate it, and some owners may never come online again.
func (f *vaultFindings) coverage(r *client.Report) {
	c := r.Coverage
	if c.Former == 0 {
		return
	}

	text := fmt.Sprintf("a former server still holds a share of %s. If anyone still needs these, keep that "+
		"server and change no others until the owners' computers have been online", human.Count(int(c.Former), "password"))
	if c.Stranded > 0 {
		text += fmt.Sprintf(". Meanwhile, %s cannot be used", human.Count(int(c.Stranded), "password"))
	}
	f.Inform(problem.Vault, nil, "%s", text)
}

// votes reports pending membership changes.
func (f *vaultFindings) votes(r *client.Report) {
	for _, o := range r.Removals {
		if o.By == r.Name {
			f.OK(problem.Vault, "you have voted to remove %s. This takes %d of the %d friends. "+
				"If you invite %[1]s again, your vote expires at the next membership change",
				o.Name, len(r.Friends)/2+1, len(r.Friends))
			continue
		}
		f.Warn(problem.Vault, advice.Do("Do you agree?", action.RemoveFriend.For(o.Name)), "%s wants to remove %s", o.By,
			o.Name)
	}

	for _, invitation := range r.Invitations {
		switch {
		case invitation.Redeemers > 1:
			f.Warn(problem.Vault, InviteAgainHint(r, invitation.Name), "two people have used your invitation for %s", invitation.Name)
		case !invitation.HasServer, invitation.Name == r.Name:
			// Users without a server need no vote, and an invitation for our own new key is handled below.
		case invitation.Voted:
			f.voted(r, invitation)
		default:
			fix := advice.Do("Call "+invitation.Name+" and ask for the confirmation code",
				action.ConfirmFriend.For(invitation.Name))
			f.Warn(problem.Vault, fix, "%s has a server", invitation.Name)
		}
	}

	switch {
	case r.Candidacy != nil:
		f.candidacy(r)
	case r.NewKeyInvited:
		f.Inform(problem.Vault, nil, "your new key needs your server. Run %q there and enter its pairing code in %q",
			action.StartServer, action.JoinVault)
	case r.OldKeyIsMember:
		who := "most friends run"
		if len(r.Friends) == 1 {
			who = "run"
		}
		f.Inform(problem.Vault, nil, `your old key still has your vote. To move it to the new key, %s %q. `+
			`Enter each invitation in %q`, who, action.InviteFriend.For(r.Name), action.JoinVault)
	}
}

// InviteAgainHint returns advice for when an impostor has used the named person's vault invitation. The advice is to remove
// that name, which locks out the impostor, and send a new invitation. It omits the removal if an existing member has
// the same name, because that would cast a permanent vote to expel the member.
func InviteAgainHint(r *client.Report, name string) advice.Hint {
	if slices.ContainsFunc(r.Friends, func(friend client.Friend) bool { return friend.Name == name }) {
		return advice.Do("Invite "+name+" again", action.InviteFriend.For(name)).
			Say("Whoever used the old invitation can still use the servers.")
	}

	return advice.Sayf("Remove %s and invite %[1]s again:", name).
		Do("", action.RemoveFriend.For(name)).
		Do("", action.InviteFriend.For(name))
}

// voted explains why an invitee is not yet a member of the vault although the user has voted for them.
func (f *vaultFindings) voted(r *client.Report, invitation client.SentInvitation) {
	needed := len(r.Friends)/2 + 1
	switch {
	case len(r.Friends) == 1:
		f.Inform(problem.Vault, nil, "%s's server will join once you have voted for a second friend. "+
			"Invite one with %q", invitation.Name, action.InviteFriend)
	case len(invitation.Voters) >= needed:
		f.Inform(problem.Vault, nil, "%s's server will join once the laptops of %s are online", invitation.Name,
			human.And(invitation.Voters))
	default:
		f.Inform(problem.Vault, nil, `%s needs %d votes and has %d. Each friend sends an invitation with %q `+
			"and then enters the confirmation code", invitation.Name, needed, len(invitation.Voters),
			action.InviteFriend.For(invitation.Name))
	}
}

// candidacy tells the user which steps remain before their server can join the vault. Joining takes the votes of a
// majority of members. To vote, a member sends an invitation and then confirms a code that the user reads out.
func (f *vaultFindings) candidacy(r *client.Report) {
	c := r.Candidacy
	votesLacking := len(r.Friends)/2 + 1 - len(c.Voters)
	firstFriends := fmt.Sprintf("It will join once %s has the confirmation codes of two friends", r.Friends[0].Name)

	// After key rotation, the old key can vote for the new one.
	isSelf := func(name string) bool { return r.IsMember && name == r.Name }
	toCall := slices.DeleteFunc(slices.Clone(c.Inviters), isSelf)
	readOut := fmt.Sprintf("Call %s and read out this confirmation code: %s", human.And(toCall), c.Code)
	if len(toCall) < len(c.Inviters) && votesLacking > 0 {
		f.Inform(problem.Vault, nil, `to vote for your new key, type this confirmation code into %q: %s`,
			action.ConfirmFriend.For(r.Name), c.Code)
	}

	switch alone := len(r.Friends) == 1; {
	case votesLacking <= 0 && alone:
		f.Inform(problem.Vault, nil, "your server is ready. %s", firstFriends)
	case votesLacking <= 0:
		f.Inform(problem.Vault, nil, "your server is ready. It will join once the laptops of %s are online", human.And(c.Voters))
	case len(toCall) > 0 && alone:
		f.Inform(problem.Vault, nil, "your server is ready. %s. %s", readOut, firstFriends)
	case len(toCall) > 0:
		f.Inform(problem.Vault, nil, "your server is ready. %s", readOut)
	}

	// If the votes of all inviters would not be enough, the person needs invitations from other friends.
	var others []string
	for _, o := range r.Friends {
		switch {
		case slices.Contains(c.Voters, o.Name), slices.Contains(c.Inviters, o.Name):
		case isSelf(o.Name):
			others = append(others, "yourself")
		default:
			others = append(others, o.Name)
		}
	}
	from := strings.Join(others, " or ")
	switch invitationsLacking := votesLacking - len(c.Inviters); {
	case invitationsLacking > 1:
		f.Inform(problem.Vault, nil, `your server needs %d more invitations from %s. Enter each one in %q`,
			invitationsLacking, from, action.JoinVault)
	case invitationsLacking == 1:
		f.Inform(problem.Vault, nil, `your server also needs an invitation from %s. Enter it in %q`, from, action.JoinVault)
	}
}
