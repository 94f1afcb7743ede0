package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
	"coffer/vault/protocol"
)

// pipe runs a command that reads a line from standard input, and returns all of its output.
func (c *inProcessUser) pipe(status int, line string, args ...string) string {
	c.t.Helper()
	c.coffer(exitOK, "--version") // sets the environment
	in, err := os.Open(c.write("input", line+"\n"))
	testfiles.Must(c.t, err)
	defer in.Close()

	var out bytes.Buffer
	if got := runInProcess(args, newCLI(in, &out, &out)); got != status {
		c.t.Fatalf("coffer %s: exit status %d, want %d\n%s", strings.Join(args, " "), got, status, &out)
	}
	return out.String()
}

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
	*inProcessUser
	server *testvault.Server
}

func (f *friendGroup) newMember() *groupMember {
	c := newInProcessUser(f.t)
	c.coffer(exitOK, "setup", "--target", f.t.TempDir(), "--paper-key", filepath.Join(f.t.TempDir(), "key"))
	return &groupMember{inProcessUser: c}
}

// pair types a new line of the person's server, and returns the screen. The first call starts this server.
func (f *friendGroup) pair(m *groupMember, flags ...string) string {
	if m.server == nil {
		m.server = f.vault.NewServer()
	}
	return m.pipe(exitOK, m.server.Pairing().String(), append([]string{"friends", "join"}, flags...)...)
}

// founder returns the only friend of a new vault, who has a password.
func (f *friendGroup) founder() *groupMember {
	anna := f.newMember()
	screen := f.pair(anna, "--password-file", anna.write("password", vaultPassword))
	f.wantOutput(screen, "To invite one: coffer friends invite NAME")
	return anna
}

func (m *groupMember) invite(name string) string {
	var out app.Invitation
	testfiles.Must(m.t, json.Unmarshal([]byte(m.coffer(exitOK, "friends", "invite", name, "--json")), &out))
	return out.Line
}

func (m *groupMember) join(status int, line string) string {
	return m.pipe(status, line, "friends", "join")
}

func (m *groupMember) confirm(status int, name, code string) string {
	return m.pipe(status, code, "friends", "confirm", name)
}

func (m *groupMember) wantFriendsOutput() (shown friendsResult) {
	testfiles.Must(m.t, json.Unmarshal([]byte(m.coffer(exitOK, "friends", "--json")), &shown))
	return shown
}

// candidate returns a new person who has used a line, and has a server.
func (f *friendGroup) candidate(line string) *groupMember {
	m := f.newMember()
	m.join(exitOK, line)
	screen := f.pair(m)
	f.wantOutput(screen, "○ Your server is ready. Call … and read out this confirmation code: "+m.wantFriendsOutput().Code+".")
	return m
}

// Anna mistypes the public address of her server. Her card still works at home, and she can correct the address.
func TestPublicAddress(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	anna := f.founder()
	home := anna.wantFriendsOutput().Friends[0].Address

	for _, address := range []string{"anna.exmaple.invalid", "anna.example.invalid"} {
		anna.coffer(exitOK, "friends", "--address", address)
		f.wantOutput(anna.invite("Ben"), address+" ")

		// Two addresses of one server are not two friends.
		if screen := anna.pipe(exitFailed, "", "status"); strings.Contains(screen, "too few of your friends") {
			t.Error(screen)
		}
		f.wantOutput(anna.coffer(exitOK, "password", "--card"), " "+address+","+home+" ")
	}

	guest := f.newMember()
	guest.join(exitOK, strings.Replace(anna.invite("Cleo"), "anna.example.invalid", home, 1))
	f.wantOutput(guest.pipe(exitFailed, "", "friends", "--address", "cleo.example.invalid"), "Only friends whose servers")
}

// An attacker reads Anna's first line for Ben, and uses it with a server. They get no vote, because their code differs.
// After each mistake with a code, coffer says what to do.
func TestConfirmFriend(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	anna := f.founder()
	anyCode := protocol.NewCode().String()
	f.wantOutput(anna.confirm(exitFailed, "Cleo", anyCode), "✗ You have not invited…\n…coffer friends invite Cleo")

	line := anna.invite("Cleo")
	f.wantOutput(anna.join(exitFailed, line), "✗ This invitation is for Cleo.")
	f.wantOutput(anna.confirm(exitFailed, "Cleo", anyCode), "✗ Nobody has used your latest invitation for Cleo.")
	cleo := f.newMember()
	cleo.join(exitOK, line)
	f.wantOutput(anna.confirm(exitFailed, "Cleo", anyCode), "✗ Cleo has no server")

	f.wantOutput(f.pair(cleo), "It will join once … has the confirmation codes of two friends.")
	cleosCode := cleo.wantFriendsOutput().Code
	f.wantOutput(anna.coffer(exitOK, "friends"),
		"! Cleo has a server.\n…ask for the confirmation code: coffer friends confirm Cleo")
	f.wantOutput(anna.join(exitFailed, cleosCode), "coffer friends confirm NAME")
	anna.server.Stop()
	f.wantOutput(anna.confirm(exitVaultOffline, "Cleo", cleosCode), "Nothing has changed.\nTry again later.\nTo see what is wrong")
	anna.server.Start()
	f.wantOutput(anna.confirm(exitOK, "cleo", cleosCode), "✓ You have voted for Cleo.\n…\n○ …coffer friends invite NAME")

	f.candidate(anna.invite("Ben"))
	f.wantOutput(anna.confirm(exitUsage, "Ben", "yes"), "It has 16 characters.")
	f.wantOutput(anna.confirm(exitWrongKey, "Ben", cleosCode), "✗ This code belongs to … your invitation for Cleo.")
	f.wantOutput(anna.confirm(exitWrongKey, "Ben", anyCode), `
		✗ This code does not match. If you typed it correctly, someone else used your invitation.
		Is it the confirmation code that "coffer friends" shows on Ben's computer? If not, try again. Otherwise:
		Remove Ben and invite Ben again:
		coffer friends remove Ben
		coffer friends invite Ben`)
	if n := len(anna.wantFriendsOutput().Friends); n != 1 {
		t.Fatalf("the vault has %d friends", n)
	}

	f.wantOutput(anna.coffer(exitOK, "friends", "remove", "Ben"), "✓ Ben is removed.")
	bensCode := f.candidate(anna.invite("Ben")).wantFriendsOutput().Code
	f.wantOutput(anna.confirm(exitOK, "Ben", bensCode), "Print yours again…coffer key print")
	if n := len(anna.wantFriendsOutput().Friends); n != 3 {
		t.Errorf("the vault has %d friends", n)
	}
	f.wantOutput(anna.confirm(exitFailed, "Ben", bensCode), "✗ Ben is already a friend.")

	// Now a removal would be a vote against a true friend.
	f.candidate(anna.invite("Ben"))
	if screen := anna.confirm(exitWrongKey, "Ben", anyCode); strings.Contains(screen, "remove") {
		t.Errorf("for a friend in the list:\n%s", screen)
	}
}

func TestInviteExplainsConsequences(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	anna := f.founder()
	anna.confirm(exitOK, "Ben", f.candidate(anna.invite("Ben")).wantFriendsOutput().Code)
	f.wantOutput(anna.pipe(exitOK, "", "friends", "invite", "Ben"), "! This invitation takes back your vote for Ben.")

	for range 18 {
		anna.invite("Cleo")
	}
	f.wantOutput(anna.pipe(exitOK, "", "friends", "invite", "Cleo"), "! You can make 9 invitations after this one.")
}

// After a reinstallation, a person sets coffer up again, and types an old line or the card. Each answer names the
// recovery, and names it before any advice that destroys keys.
func TestOldInvitationsOnNewMachine(t *testing.T) {
	f := newFriendGroup(t)
	anna := f.founder()
	used := anna.invite("Ben")
	f.newMember().join(exitOK, used)
	var set passwordResult
	testfiles.Must(t, json.Unmarshal([]byte(anna.coffer(exitOK, "password", "--card", "--json")), &set))

	empty := f.newMember()
	f.wantOutput(empty.join(exitFailed, used), "✗ This invitation was already used.…\n…coffer recover")
	f.wantOutput(empty.join(exitFailed, set.Card), "If this is your card: coffer recover")
	f.wantOutput(empty.join(exitFailed, anna.server.Pairing().String()), "coffer recover\nOtherwise, destroy its keys")

	// The address on the card leads to a new server, or to none.
	other := f.vault.NewServer()
	card := other.Address() + " " + strings.Fields(set.Card)[1]
	password := anna.write("password", vaultPassword)
	recovers := func(status int) string {
		return newInProcessUser(t).pipe(status, card, "recover", "--yes", "--card", "-", "--password-file", password)
	}
	f.wantOutput(recovers(exitWrongKey), "ask a friend for those")
	other.Stop()
	f.wantOutput(recovers(exitVaultOffline), "ask a friend for those")
}

// The paper key does not lead to the vault, so recover says how to find it again.
func TestPaperKeyThenVault(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	target := t.TempDir()
	paper := filepath.Join(t.TempDir(), "key")
	anna := &groupMember{inProcessUser: newInProcessUser(t)}
	anna.write("docs/letter", "Dear Ben")
	anna.coffer(exitOK, "setup", "--folder", "~/docs", "--target", target, "--paper-key", paper)
	f.pair(anna, "--password-file", anna.write("password", vaultPassword))
	anna.coffer(exitOK, "backup")
	card := anna.coffer(exitOK, "password", "--card", "--json")

	anna.inProcessUser = newInProcessUser(t)
	screen := anna.coffer(exitOK, "recover", "--yes", "--target", target, "--paper-key", paper)
	f.wantOutput(screen, "does not maintain your password…\n…coffer friends join")

	f.wantOutput(f.pair(anna), "✓ Your server protects your password.")
	if got := anna.coffer(exitOK, "password", "--card", "--json"); got != card {
		t.Errorf("got %s, want %s", got, card)
	}
}

// threeFriends returns a vault of three friends.
func (f *friendGroup) threeFriends() (anna, ben, cleo *groupMember) {
	anna = f.founder()
	ben = f.candidate(anna.invite("Ben"))
	anna.confirm(exitOK, "Ben", ben.wantFriendsOutput().Code)
	cleo = f.candidate(anna.invite("Cleo"))
	anna.confirm(exitOK, "Cleo", cleo.wantFriendsOutput().Code)
	testuser.Eventually(f.t, "all servers answer", func() bool {
		return strings.Count(ben.coffer(exitOK, "friends", "--json"), `"online": true`) == 3
	})
	return anna, ben, cleo
}

// A friend cannot remove the guest of another friend, and one vote is too few for this guest.
func TestGuestOfAnotherFriend(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	anna, ben, _ := f.threeFriends()
	dora := f.candidate(ben.invite("Dora"))
	f.wantOutput(ben.confirm(exitOK, "Dora", dora.wantFriendsOutput().Code), `○ Dora needs 2 votes and has 1.…"coffer friends invite Dora"`)

	screen := anna.coffer(exitOK, "friends", "remove", "Dora")
	f.wantOutput(screen, "○ Dora has no vote, but can still use the servers…\n…ask Ben to run: coffer friends remove Dora")
	if strings.Contains(screen, "is removed") {
		t.Errorf("Dora is not removed:\n%s", screen)
	}
	f.wantOutput(ben.coffer(exitOK, "friends", "remove", "Dora"), "✓ Dora is removed.")
}

// Commands report a damaged file of the vault, and their advice works.
func TestDamagedVaultFile(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	anna := f.founder()
	file := anna.write(".local/state/coffer/vault", "")

	const advice = "vault is damaged…Move this file aside…coffer friends join"
	for _, args := range [][]string{{"status"}, {"status", "--json"}, {"status", "--full"}, {"friends"}} {
		out := anna.pipe(exitFailed, "", args...)
		f.wantOutput(strings.ReplaceAll(out, "\n", " "), advice)
	}

	testfiles.Must(t, os.Remove(file))
	f.pair(anna)
	anna.coffer(exitOK, "password", "--try", "--password-file", anna.write("password", vaultPassword))

	// This is CBOR's null, which decodes without an error.
	anna.write(".local/state/coffer/vault", "\xf6")
	f.wantOutput(anna.pipe(exitFailed, "", "key", "replace", "--paper-key", filepath.Join(t.TempDir(), "key")), "is damaged")
}

// After "key replace", each screen names the next step, until the new key has the vote.
func TestVoteMovesToNewKey(t *testing.T) {
	need.Slow(t)
	f := newFriendGroup(t)
	anna, ben, cleo := f.threeFriends()
	const oldKey = "○ Your old key still has your vote"
	f.wantOutput(ben.coffer(exitOK, "key", "replace", "--paper-key", filepath.Join(t.TempDir(), "key")), oldKey)
	f.wantOutput(ben.coffer(exitFailed, "status"), oldKey) // it fails because no service runs
	f.wantOutput(ben.coffer(exitFailed, "status", "--json"), "Your old key still has your vote")
	f.wantOutput(ben.coffer(exitOK, "friends"), oldKey+`…"coffer friends invite Ben"`)

	f.wantOutput(ben.join(exitOK, anna.invite("Ben")), "○ Your new key needs your server.")
	f.wantOutput(f.pair(ben), "read out this confirmation code: …\n○ Your server also needs an invitation from …yourself")
	f.wantOutput(ben.join(exitOK, ben.invite("Ben")), `type this confirmation code into "coffer friends confirm Ben"`)
	code := ben.wantFriendsOutput().Code
	ben.confirm(exitOK, "Ben", code)
	anna.confirm(exitOK, "Ben", code)

	if screen := ben.coffer(exitOK, "friends"); strings.Contains(screen, "key") || strings.Contains(screen, "ready") {
		t.Errorf("after the votes:\n%s", screen)
	}
	f.wantOutput(cleo.confirm(exitFailed, "Ben", code), "✗ Ben is already a friend.")
}
