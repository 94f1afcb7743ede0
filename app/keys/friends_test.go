package keys_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/app/keys"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
	"coffer/vault/protocol"
)

// friendGroup is a group of people who type into coffer.
type friendGroup struct {
	t     *testing.T
	vault *testvault.Vault
}

func newFriendGroup(t *testing.T) *friendGroup { return &friendGroup{t, testvault.New(t, 0)} }

// wantOutput fails the test unless out contains want, which is written as for [testuser.Transcript].
func (f *friendGroup) wantOutput(out, want string) {
	f.t.Helper()
	if !testuser.Contains(out, want) {
		f.t.Fatalf("got:\n%swant %q", out, want)
	}
}

// groupMember is a machine that is set up, and its server, if it has one.
type groupMember struct {
	*clitest.InProcessUser
	server *testvault.Server
}

func (f *friendGroup) newMember() *groupMember {
	c := clitest.NewInProcessUser(f.t)
	c.Coffer(cli.ExitOK, "setup", "--target", f.t.TempDir(), "--paper-key", filepath.Join(f.t.TempDir(), "key"))
	return &groupMember{InProcessUser: c}
}

// pair types a new line of the person's server, and returns the screen. The first call starts this server.
func (f *friendGroup) pair(m *groupMember, flags ...string) string {
	if m.server == nil {
		m.server = f.vault.NewServer()
	}
	return m.Pipe(cli.ExitOK, m.server.Pairing().String(), append([]string{"friends", "join"}, flags...)...)
}

// founder returns the only friend of a new vault, who has a password.
func (f *friendGroup) founder() *groupMember {
	anna := f.newMember()
	screen := f.pair(anna, "--password-file", anna.Write("password", clitest.Password))
	f.wantOutput(screen, "To invite one: coffer friends invite NAME")
	return anna
}

func (m *groupMember) invite(name string) string {
	var out keys.Invitation
	testfiles.Must(m.T, json.Unmarshal([]byte(m.Coffer(cli.ExitOK, "friends", "invite", name, "--json")), &out))
	return out.Line
}

func (m *groupMember) join(status int, line string) string {
	return m.Pipe(status, line, "friends", "join")
}

func (m *groupMember) confirm(status int, name, code string) string {
	return m.Pipe(status, code, "friends", "confirm", name)
}

// friendsResult is the part of "coffer friends --json" that the tests read.
type friendsResult struct {
	Friends []struct{ Name, Address string }
	Code    string
}

func (m *groupMember) friends() (shown friendsResult) {
	testfiles.Must(m.T, json.Unmarshal([]byte(m.Coffer(cli.ExitOK, "friends", "--json")), &shown))
	return shown
}

// candidate returns a new person who has used a line, and has a server.
func (f *friendGroup) candidate(line string) *groupMember {
	m := f.newMember()
	m.join(cli.ExitOK, line)
	screen := f.pair(m)
	f.wantOutput(screen, "○ Your server is ready. Call … and read out this confirmation code: "+m.friends().Code+".")
	return m
}

// Anna mistypes the public address of her server. Her card still works at home, and she can correct the address.
func TestPublicAddress(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	anna := f.founder()
	home := anna.friends().Friends[0].Address

	for _, address := range []string{"anna.exmaple.invalid", "anna.example.invalid"} {
		anna.Coffer(cli.ExitOK, "friends", "--address", address)
		f.wantOutput(anna.invite("Ben"), address+" ")

		// Two addresses of one server are not two friends.
		if screen := anna.Pipe(cli.ExitFailed, "", "status"); strings.Contains(screen, "too few of your friends") {
			t.Error(screen)
		}
		f.wantOutput(anna.Coffer(cli.ExitOK, "password", "--card"), " "+address+","+home+" ")
	}

	guest := f.newMember()
	guest.join(cli.ExitOK, strings.Replace(anna.invite("Cleo"), "anna.example.invalid", home, 1))
	f.wantOutput(guest.Pipe(cli.ExitFailed, "", "friends", "--address", "cleo.example.invalid"), "Only friends whose servers")
}

// An attacker reads Anna's first line for Ben, and uses it with a server. They get no vote, because their code differs.
// After each mistake with a code, coffer says what to do.
func TestConfirmFriend(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	anna := f.founder()
	anyCode := protocol.NewCode().String()
	f.wantOutput(anna.confirm(cli.ExitFailed, "Cleo", anyCode), "✗ You have not invited…\n…coffer friends invite Cleo")

	line := anna.invite("Cleo")
	f.wantOutput(anna.join(cli.ExitFailed, line), "✗ This invitation is for Cleo.")
	f.wantOutput(anna.confirm(cli.ExitFailed, "Cleo", anyCode), "✗ Nobody has used your latest invitation for Cleo.")
	cleo := f.newMember()
	cleo.join(cli.ExitOK, line)
	f.wantOutput(anna.confirm(cli.ExitFailed, "Cleo", anyCode), "✗ Cleo has no server")

	f.wantOutput(f.pair(cleo), "It will join once … has the confirmation codes of two friends.")
	cleosCode := cleo.friends().Code
	f.wantOutput(anna.Coffer(cli.ExitOK, "friends"),
		"! Cleo has a server.\n…ask for the confirmation code: coffer friends confirm Cleo")
	f.wantOutput(anna.join(cli.ExitFailed, cleosCode), "coffer friends confirm NAME")
	anna.server.Stop()
	f.wantOutput(anna.confirm(cli.ExitVaultOffline, "Cleo", cleosCode), "Nothing has changed.\nTry again later.\nTo see what is wrong")
	anna.server.Start()
	f.wantOutput(anna.confirm(cli.ExitOK, "cleo", cleosCode), "✓ You have voted for Cleo.\n…\n○ …coffer friends invite NAME")

	f.candidate(anna.invite("Ben"))
	f.wantOutput(anna.confirm(cli.ExitUsage, "Ben", "yes"), "It has 16 characters.")
	f.wantOutput(anna.confirm(cli.ExitWrongKey, "Ben", cleosCode), "✗ This code belongs to … your invitation for Cleo.")
	f.wantOutput(anna.confirm(cli.ExitWrongKey, "Ben", anyCode), `
		✗ This code does not match. If you typed it correctly, someone else used your invitation.
		Is it the confirmation code that "coffer friends" shows on Ben's computer? If not, try again. Otherwise:
		Remove Ben and invite Ben again:
		coffer friends remove Ben
		coffer friends invite Ben`)
	if n := len(anna.friends().Friends); n != 1 {
		t.Fatalf("the vault has %d friends", n)
	}

	f.wantOutput(anna.Coffer(cli.ExitOK, "friends", "remove", "Ben"), "✓ Ben is removed.")
	bensCode := f.candidate(anna.invite("Ben")).friends().Code
	f.wantOutput(anna.confirm(cli.ExitOK, "Ben", bensCode), "Print yours again…coffer key print")
	if n := len(anna.friends().Friends); n != 3 {
		t.Errorf("the vault has %d friends", n)
	}
	f.wantOutput(anna.confirm(cli.ExitFailed, "Ben", bensCode), "✗ Ben is already a friend.")

	// Now a removal would be a vote against a true friend.
	f.candidate(anna.invite("Ben"))
	if screen := anna.confirm(cli.ExitWrongKey, "Ben", anyCode); strings.Contains(screen, "remove") {
		t.Errorf("for a friend in the list:\n%s", screen)
	}
}

func TestInviteExplainsConsequences(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	anna := f.founder()
	anna.confirm(cli.ExitOK, "Ben", f.candidate(anna.invite("Ben")).friends().Code)
	f.wantOutput(anna.Pipe(cli.ExitOK, "", "friends", "invite", "Ben"), "! This invitation takes back your vote for Ben.")

	for range 18 {
		anna.invite("Cleo")
	}
	f.wantOutput(anna.Pipe(cli.ExitOK, "", "friends", "invite", "Cleo"), "! You can make 9 invitations after this one.")
}

// After a reinstallation, a person sets coffer up again, and types an old line or the card. Each answer names the
// recovery, and names it before any advice that destroys keys.
func TestOldInvitationsOnNewMachine(t *testing.T) {
	f := newFriendGroup(t)
	anna := f.founder()
	used := anna.invite("Ben")
	f.newMember().join(cli.ExitOK, used)
	var set struct{ Card string }
	testfiles.Must(t, json.Unmarshal([]byte(anna.Coffer(cli.ExitOK, "password", "--card", "--json")), &set))

	empty := f.newMember()
	f.wantOutput(empty.join(cli.ExitFailed, used), "✗ This invitation was already used.…\n…coffer recover")
	f.wantOutput(empty.join(cli.ExitFailed, set.Card), "If this is your card: coffer recover")
	f.wantOutput(empty.join(cli.ExitFailed, anna.server.Pairing().String()), "coffer recover\nOtherwise, destroy its keys")

	// The address on the card leads to a new server, or to none.
	other := f.vault.NewServer()
	card := other.Address() + " " + strings.Fields(set.Card)[1]
	password := anna.Write("password", clitest.Password)
	recovers := func(status int) string {
		return clitest.NewInProcessUser(t).Pipe(status, card, "recover", "--yes", "--card", "-", "--password-file", password)
	}
	f.wantOutput(recovers(cli.ExitWrongKey), "enter the new one with the card's code")
	other.Stop()
	f.wantOutput(recovers(cli.ExitVaultOffline), "ask a friend for those")
}

// The paper key does not lead to the vault, so recover says how to find it again.
func TestPaperKeyThenVault(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	target := t.TempDir()
	paper := filepath.Join(t.TempDir(), "key")
	anna := &groupMember{InProcessUser: clitest.NewInProcessUser(t)}
	anna.Write("docs/letter", "Dear Ben")
	anna.Coffer(cli.ExitOK, "setup", "--folder", "~/docs", "--target", target, "--paper-key", paper)
	f.pair(anna, "--password-file", anna.Write("password", clitest.Password))
	anna.Coffer(cli.ExitOK, "backup")
	card := anna.Coffer(cli.ExitOK, "password", "--card", "--json")

	anna.InProcessUser = clitest.NewInProcessUser(t)
	screen := anna.Coffer(cli.ExitOK, "recover", "--yes", "--target", target, "--paper-key", paper)
	f.wantOutput(screen, "does not maintain your password…\n…coffer friends join")

	f.wantOutput(f.pair(anna), "✓ Your server protects your password.")
	if got := anna.Coffer(cli.ExitOK, "password", "--card", "--json"); got != card {
		t.Errorf("got %s, want %s", got, card)
	}
}

// threeFriends returns a vault of three friends.
func (f *friendGroup) threeFriends() (anna, ben, cleo *groupMember) {
	anna = f.founder()
	ben = f.candidate(anna.invite("Ben"))
	anna.confirm(cli.ExitOK, "Ben", ben.friends().Code)
	cleo = f.candidate(anna.invite("Cleo"))
	anna.confirm(cli.ExitOK, "Cleo", cleo.friends().Code)
	testuser.Eventually(f.t, "all servers answer", func() bool {
		return strings.Count(ben.Coffer(cli.ExitOK, "friends", "--json"), `"online": true`) == 3
	})
	return anna, ben, cleo
}

// A friend cannot remove the guest of another friend, and one vote is too few for this guest.
func TestGuestOfAnotherFriend(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	anna, ben, _ := f.threeFriends()
	dora := f.candidate(ben.invite("Dora"))
	f.wantOutput(ben.confirm(cli.ExitOK, "Dora", dora.friends().Code), `○ Dora needs 2 votes and has 1.…"coffer friends invite Dora"`)

	screen := anna.Coffer(cli.ExitOK, "friends", "remove", "Dora")
	f.wantOutput(screen, "○ Dora has no vote, but can still use the servers…\n…ask Ben to run: coffer friends remove Dora")
	if strings.Contains(screen, "is removed") {
		t.Errorf("Dora is not removed:\n%s", screen)
	}
	f.wantOutput(ben.Coffer(cli.ExitOK, "friends", "remove", "Dora"), "✓ Dora is removed.")
}

// Commands report a damaged file of the vault, and their advice works.
func TestDamagedVaultFile(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	anna := f.founder()
	file := anna.Write(".local/state/coffer/vault", "")

	const advice = "vault is damaged…Move this file aside…coffer friends join"
	for _, args := range [][]string{{"status"}, {"status", "--json"}, {"status", "--full"}, {"friends"}} {
		out := anna.Pipe(cli.ExitFailed, "", args...)
		f.wantOutput(strings.ReplaceAll(out, "\n", " "), advice)
	}

	testfiles.Must(t, os.Remove(file))
	f.pair(anna)
	anna.Coffer(cli.ExitOK, "password", "--try", "--password-file", anna.Write("password", clitest.Password))

	// This is CBOR's null, which decodes without an error.
	anna.Write(".local/state/coffer/vault", "\xf6")
	f.wantOutput(anna.Pipe(cli.ExitFailed, "", "key", "replace", "--paper-key", filepath.Join(t.TempDir(), "key")), "is damaged")
}

// After "key replace", each screen names the next step, until the new key has the vote.
func TestVoteMovesToNewKey(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	anna, ben, cleo := f.threeFriends()
	const oldKey = "○ Your old key still has your vote"
	f.wantOutput(ben.Coffer(cli.ExitOK, "key", "replace", "--paper-key", filepath.Join(t.TempDir(), "key")), oldKey)
	f.wantOutput(ben.Coffer(cli.ExitFailed, "status"), oldKey) // it fails because no service runs
	f.wantOutput(ben.Coffer(cli.ExitFailed, "status", "--json"), "Your old key still has your vote")
	f.wantOutput(ben.Coffer(cli.ExitOK, "friends"), oldKey+`…"coffer friends invite Ben"`)

	f.wantOutput(ben.join(cli.ExitOK, anna.invite("Ben")), "○ Your new key needs your server.")
	f.wantOutput(f.pair(ben), "read out this confirmation code: …\n○ Your server also needs an invitation from …yourself")
	f.wantOutput(ben.join(cli.ExitOK, ben.invite("Ben")), `type this confirmation code into "coffer friends confirm Ben"`)
	code := ben.friends().Code
	ben.confirm(cli.ExitOK, "Ben", code)
	anna.confirm(cli.ExitOK, "Ben", code)

	if screen := ben.Coffer(cli.ExitOK, "friends"); strings.Contains(screen, "key") || strings.Contains(screen, "ready") {
		t.Errorf("after the votes:\n%s", screen)
	}
	f.wantOutput(cleo.confirm(cli.ExitFailed, "Ben", code), "✗ Ben is already a friend.")
}
