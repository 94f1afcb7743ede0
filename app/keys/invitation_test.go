package keys_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/ask"
	"coffer/keyring"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testvault"
)

// invitationScript returns the answers of a person who has an invitation.
func invitationScript(line string, pad *clitest.Notepad) clitest.Script {
	return clitest.Script{
		"Make your recovery sheet": func(s clitest.Screen) clitest.Response {
			if r := clitest.Click("Add a password")(s); r.Answer != nil {
				return r
			}
			return pad.Respond(s)
		},
		"Enter your invitation": clitest.Enter(line),
		"Choose a password":     clitest.Enter(clitest.Password, clitest.Password),
		"":                      pad.Respond,
	}
}

// cardAgain returns args until the person has a password. Then only the card is left to do.
func cardAgain(p *clitest.User, args ...string) func() []string {
	return func() []string {
		if p.Ring().Profile.Has(keyring.MethodPassword) {
			return []string{"key", "print"}
		}
		return args
	}
}

func TestSetupWithInvitation(t *testing.T) {
	need.Slow(t)
	straight := clitest.RunWithInterruptions(t, func(t *testing.T) clitest.FlowCase {
		p := clitest.NewUser(t).WithSystemd("")
		sc := invitationScript(testvault.New(t, 1).Invite(), clitest.NewNotepad(t))
		sc["What should"] = clitest.Click("All my files")
		sc[clitest.TitleTarget] = clitest.Click("A folder")
		sc["A folder"] = clitest.Enter(clitest.NewDisk(t, "usb"))

		end := func(*clitest.FlowRun) string { return p.Summary() + p.WrongTries(clitest.Password) }
		return clitest.FlowCase{
			User: p, Args: []string{"setup"}, Script: sc,
			From: "Enter your invitation", Again: cardAgain(p, "setup"), End: end,
		}
	}).WantStatus(t, cli.ExitOK)

	straight.WantNoSecrets(t, clitest.Password)
	if slices.Contains(straight.Titles(), "Keep a copy of your card") {
		t.Error("the setup asks for a second printout, although the disk holds the card")
	}
	at := slices.Index(straight.Titles(), "Choose a password")
	if s := straight.Screens[at]; s.Back || len(s.Secret) != 1 || len(strings.Fields(s.Secret[0].Text)) != 6 {
		t.Errorf("the question for the password has Back, or proposes none: %+v", s)
	}
}

// withBackupDisk returns a person who is set up with a target that may hold the card.
func withBackupDisk(t *testing.T) *clitest.User {
	p := clitest.NewUser(t)
	p.Coffer(cli.ExitOK, "setup", "--yes", "--target", clitest.NewDisk(t, "target"), "--paper-key", filepath.Join(t.TempDir(), "key"))
	return p
}

// withPassword returns a person who is set up, and has a password at a new vault.
func withPassword(t *testing.T) *clitest.User {
	p := withBackupDisk(t)
	p.Flow(invitationScript(testvault.New(t, 1).Invite(), clitest.NewNotepad(t)), "page", "password").WantStatus(t, cli.ExitOK)
	return p
}

// TestJoinFlow uses the line of an own server, because TestSetupWithInvitation has the line of a friend.
func TestJoinFlow(t *testing.T) {
	need.Slow(t)
	clitest.RunWithInterruptions(t, func(t *testing.T) clitest.FlowCase {
		p := withBackupDisk(t)
		args := []string{"page", "friends", "join"}
		end := func(*clitest.FlowRun) string { return p.Summary() + p.WrongTries(clitest.Password) }
		sc := invitationScript(testvault.New(t, 0).NewServer().Pairing().String(), clitest.NewNotepad(t))
		return clitest.FlowCase{User: p, Args: args, Script: sc, To: "Choose a password", End: end}
	}).WantStatus(t, cli.ExitOK)
}

func TestPasswordFlow(t *testing.T) {
	need.Slow(t)
	p := withPassword(t)
	password := clitest.Password
	for _, choice := range []string{"remember", "Change"} {
		t.Run(choice, func(t *testing.T) {
			clitest.RunWithInterruptions(t, func(t *testing.T) clitest.FlowCase {
				if choice == "Change" {
					password += "-7"
				}
				sc := clitest.Script{
					"Your password":     clitest.Click(choice),
					"Do you remember":   clitest.Enter(password),
					"Choose a password": clitest.Enter(password, password),
					"":                  clitest.NewNotepad(t).Respond,
				}
				own := p.ForSubtest(t)
				end := func(*clitest.FlowRun) string { return own.WrongTries(password) }
				return clitest.FlowCase{User: own, Args: []string{"page", "password"}, Script: sc, End: end}
			}).WantStatus(t, cli.ExitOK).WantNoSecrets(t, clitest.Password)
		})
	}
}

func TestPasswordErrors(t *testing.T) {
	need.Slow(t)
	p := withPassword(t)
	card := p.Coffer(cli.ExitOK, "password", "--card")
	p.Flow(clitest.Script{"Make a new card": clitest.Click("No")}, "page", "password new card").WantStatus(t, cli.ExitOK)
	if p.Coffer(cli.ExitOK, "password", "--card") != card {
		t.Error("the card was replaced without consent")
	}

	run := p.Flow(clitest.Script{
		"Choose a password": clitest.InSequence(clitest.Enter("", ""), clitest.Enter("secret", "secret"), clitest.Enter(clitest.Password, "other"),
			clitest.CancelFlow),
	}, "page", "password").WantStatus(t, cli.ExitInterrupted)
	tried := p.Flow(clitest.Script{
		"Do you remember": clitest.InSequence(clitest.Enter(""), clitest.Enter("something else entirely")),
	}, "page", "password try").WantStatus(t, cli.ExitWrongKey)

	if s := run.Screens[slices.Index(run.Titles(), "Choose a password")]; s.Grants == "" {
		t.Errorf("the service would not report %q", s.Title)
	}

	mistakes := slices.DeleteFunc(append(run.Screens, tried.Screens...), func(s clitest.Screen) bool { return s.Mistake == "" })
	if len(mistakes) != 4 {
		t.Errorf("want an empty, a weak and a different password, and an empty try: %+v", mistakes)
	}
	if got := p.WrongTries(clitest.Password); !strings.HasSuffix(got, ": 0") {
		t.Error(got)
	}

	// Cancel never interrupts a try.
	impatient := func(clitest.Screen) clitest.Response {
		return clitest.Response{Answer: ask.Answer{clitest.Password}, ThenCancel: true}
	}
	p.Flow(clitest.Script{"Do you remember": impatient}, "password", "--try").WantStatus(t, cli.ExitOK)
}
