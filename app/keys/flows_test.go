package keys_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"coffer/app/apptest"
	"coffer/app/keys"
	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/keyring"
	"coffer/machine/sheet"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testvault"
)

func TestReplacedKeyOpensNewBackups(t *testing.T) {
	c, targetDir, _ := apptest.SetUp(t)
	next := new(apptest.Notepad)
	answers := next.With(apptest.Answers{"Make a new key?": apptest.Pick("Yes")})
	result := c.Run(nil, answers, func(ctx context.Context, s *op.Session) error {
		_, err := keys.Replace(ctx, s, c.Open(), keys.ReplaceOptions{})
		return err
	})
	apptest.CheckHeadline(t, result, "Your new key is ready.")
	if result.Next.Offers(action.ForgetOldKey) {
		t.Errorf("the next steps suggest deleting the older backups: %q", result.Next)
	}

	c.SaveLetter("Dear Ben")
	c, _ = apptest.RecoverFrom(t, targetDir, nil, apptest.WithSheet(next))
	c.CheckLetter("Dear Ben")
}

func TestInvitationLeadsToRecoveryWithPassword(t *testing.T) {
	need.Slow(t)
	const password = "correct-horse-and-a-stapler"
	vault := testvault.New(t, 3)
	targetDir := testfiles.OtherDisk(t)
	c, _ := apptest.SetUpAt(t, targetDir)

	// The disk holds the card, so there is nothing to print.
	c.Press(nil, apptest.Answers{
		"Enter your invitation": apptest.Enter(vault.Invite()),
		"Choose a password":     apptest.Enter(password, password),
	}, action.JoinVault)
	if found := sheet.Problems(c.Open()); len(found) > 0 {
		t.Errorf("the status says %v", found)
	}

	tries := func(typed string) apptest.Answers {
		return apptest.Answers{"Do you remember": apptest.Enter(typed)}
	}
	apptest.CheckHeadline(t, c.Press(nil, tries(password), action.TryPassword), "Correct.")
	err := c.Offer(action.TryPassword)(t.Context(), &apptest.User{T: t, Answers: tries("wrong")})
	if cause, _ := op.Explain(err); cause != op.WrongKey {
		t.Errorf("a wrong password gives %v", err)
	}

	c, _ = apptest.RecoverFrom(t, targetDir, nil, apptest.Answers{
		"How can you open":   apptest.Pick("My password"),
		"Type your password": apptest.Enter(password),
	})
	c.CheckLetter("Dear Anna")
}

// The machine recognizes the password by itself, which must not pass for proof that a recovery would work.
func TestPasswordTestFailsWithTooFewServers(t *testing.T) {
	need.Slow(t)
	const password = "correct-horse-and-a-stapler"
	vault := testvault.New(t, 3)
	c, _ := apptest.SetUpAt(t, testfiles.OtherDisk(t))
	c.Press(nil, apptest.Answers{
		"Enter your invitation": apptest.Enter(vault.Invite()),
		"Choose a password":     apptest.Enter(password, password),
	}, action.JoinVault)

	answers := apptest.Answers{"Do you remember": apptest.Enter(password)}
	vault.Servers[1].Stop()
	apptest.CheckHeadline(t, c.Press(nil, answers, action.TryPassword), "Correct.")

	vault.Servers[2].Stop()
	err := c.Offer(action.TryPassword)(t.Context(), &apptest.User{T: t, Answers: answers})
	if cause, hint := op.Explain(err); cause != op.VaultOffline || !hint.Offers(action.ShowFriends) {
		t.Errorf("with one of three servers: %v", err)
	}
}

// Making the sheets needs an exFAT disk, so TestHeirsFlow tests that part.
func TestHeirSheetsWorkUntilRemoved(t *testing.T) {
	c, _, _ := apptest.SetUp(t)
	m := c.Open()
	kit := keyring.NewKit(m.Ring.Key())
	people := config.Heirs{Owner: "Anna", People: []string{"Ben", "Clara", "Emma"}, Place: "In my desk"}
	method := keyring.Method{Kind: keyring.MethodHeirs, Since: time.Now().UTC().Truncate(time.Second).Add(-time.Hour), Kit: kit}
	testfiles.Must(t, m.SetHeirs(t.Context(), people, method))

	number := kit.Sheet(m.Ring.Key(), 2).Number(1)
	result := c.Press(nil, apptest.Answers{
		"Sheets for your family": apptest.Pick("still has their sheet"),
		"Ask for number 1":       apptest.Enter(number),
	}, action.MakeHeirSheets)
	if !strings.HasPrefix(result.Headline, "This is Clara's sheet") {
		t.Errorf("got %+v", result)
	}

	testfiles.Must(t, keys.RemoveHeirSheets(t.Context(), c.Unattended(), c.Open()))
	err := keys.TryHeirSheet(t.Context(), c.Unattended(), c.Open(), number)
	if !errhint.Of(err).Offers(action.MakeHeirSheets) {
		t.Errorf("a removed sheet gives %v", err)
	}
}
