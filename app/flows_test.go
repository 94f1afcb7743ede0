package app

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/sheet"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testvault"
)

// setUp answers the questions of the setup on a new machine, and makes a first backup. It returns the folder of the
// target, and the notepad with the key.
func setUp(t *testing.T) (c *testMachine, targetDir string, key *notepad) {
	c, targetDir, key = newTestMachine(t), t.TempDir(), new(notepad)
	testfiles.Write(t, c.home, "docs/letter", "")
	answers := key.with(map[string]answer{
		"What should coffer back up?": pickChoice("Only some folders"),
		"Which folders?":              enterText(filepath.Join(c.home, "docs")),
		targetQuestion:                pickChoice("A folder"),
		"A folder":                    enterText(targetDir),
	})

	// Nothing can start the service here, which the setup must not call a success.
	result := c.run(ask.ErrIncomplete, answers, func(a *App, ctx context.Context) error {
		_, err := a.Setup(ctx, SetupOptions{})
		return err
	})
	if result.Headline != "" || !result.Offers(service.Command("start")) {
		t.Fatalf("got %+v", result)
	}
	c.saveLetter("Dear Anna")
	return c, targetDir, key
}

// recoverFrom runs the recovery on a new machine. answers add to those of a user whose machine was not stolen.
func recoverFrom(t *testing.T, targetDir string, want error, answers map[string]answer) (*testMachine, ask.Result) {
	all := map[string]answer{"stolen?": pickChoice("No"), "Put your files back": pickChoice("Yes")}
	maps.Copy(all, answers)
	c := newTestMachine(t)
	return c, c.run(want, all, func(a *App, ctx context.Context) error {
		_, err := a.Recover(ctx, RecoverOptions{Target: targetDir})
		return err
	})
}

func withSheet(key *notepad) map[string]answer {
	return map[string]answer{"How can you open": pickChoice("My recovery sheet"), "Type the key": enterText(key.lines...)}
}

func checkHeadline(t *testing.T, r ask.Result, want string) {
	t.Helper()
	if r.Headline != want {
		t.Errorf("the headline is %q, want %q: %+v", r.Headline, want, r)
	}
}

func TestSetupAndRecovery(t *testing.T) {
	_, targetDir, key := setUp(t)
	c, result := recoverFrom(t, targetDir, nil, withSheet(key))
	checkHeadline(t, result, "Your files are back.")
	c.checkLetter("Dear Anna")
}

func TestRecoveryWithoutFilesSuggestsRestore(t *testing.T) {
	_, targetDir, key := setUp(t)
	answers := withSheet(key)
	answers["Put your files back"] = pickChoice("No")
	c, result := recoverFrom(t, targetDir, nil, answers)
	checkHeadline(t, result, "Your settings are back.")
	if !result.Next.Offers(action.Restore) {
		t.Errorf("the next steps are %q", result.Next)
	}

	a := c.unattended()
	_, err := a.Restore(t.Context(), c.open(), RestoreRequest{Paths: []string{filepath.Join(c.home, "docs")}})
	testfiles.Must(t, err)
	c.checkLetter("Dear Anna")
}

// A user who stops at the new key has their files, and learns how to lock the attacker out.
func TestRecoveryAfterTheftStoppedAtNewKey(t *testing.T) {
	_, targetDir, key := setUp(t)
	answers := withSheet(key)
	answers["stolen?"] = pickChoice("Yes")
	answers["When did you last have it?"] = enterText(time.Now().AddDate(0, 0, 1).Format(time.DateOnly), "")
	answers["Make your recovery sheet"] = cancelFlow

	c, result := recoverFrom(t, targetDir, context.Canceled, answers)
	c.checkLetter("Dear Anna")
	if !result.Offers(action.EnterNewKey) {
		t.Fatalf("got %+v", result)
	}

	next := new(notepad)
	result = c.run(nil, next.with(nil), (*App).enterKeyFlow)
	checkHeadline(t, result, "Your new key is ready.")
	if got := keyring.Paper(c.open().Ring.Key()); !slices.Equal(got[:], next.lines) || slices.Equal(next.lines, key.lines) {
		t.Error("the machine does not use the key on the new sheet")
	}
}

func TestReplacedKeyOpensNewBackups(t *testing.T) {
	c, targetDir, _ := setUp(t)
	next := new(notepad)
	answers := next.with(map[string]answer{"Make a new key?": pickChoice("Yes")})
	result := c.run(nil, answers, func(a *App, ctx context.Context) error {
		_, err := a.ReplaceKey(ctx, c.open(), ReplaceKeyOptions{})
		return err
	})
	checkHeadline(t, result, "Your new key is ready.")
	if result.Next.Offers(action.ForgetOldKey) {
		t.Errorf("the next steps suggest deleting the older backups: %q", result.Next)
	}

	c.saveLetter("Dear Ben")
	c, _ = recoverFrom(t, targetDir, nil, withSheet(next))
	c.checkLetter("Dear Ben")
}

func TestInvitationLeadsToRecoveryWithPassword(t *testing.T) {
	need.Slow(t)
	const password = "correct-horse-and-a-stapler"
	vault := testvault.New(t, 3)
	c, targetDir, _ := setUp(t)

	// The disk holds the card, so there is nothing to print.
	c.run(nil, map[string]answer{
		"Enter your invitation": enterText(vault.Invite()),
		"Choose a password":     enterText(password, password),
	}, (*App).joinFlow)
	if found := sheet.Problems(c.open()); len(found) > 0 {
		t.Errorf("the status says %v", found)
	}

	tries := func(typed string) map[string]answer {
		return map[string]answer{"Your password": pickChoice("Check that I remember"), "Do you remember": enterText(typed)}
	}
	checkHeadline(t, c.run(nil, tries(password), (*App).passwordFlow), "Correct.")
	err := Flow(c.file, (*App).passwordFlow)(t.Context(), &scriptedUser{t: t, answers: tries("wrong")})
	if cause, _ := Explain(err); cause != WrongKey {
		t.Errorf("a wrong password gives %v", err)
	}

	c, _ = recoverFrom(t, targetDir, nil, map[string]answer{
		"How can you open":   pickChoice("My password"),
		"Type your password": enterText(password),
	})
	c.checkLetter("Dear Anna")
}

func TestAddedTargetReplacesFirst(t *testing.T) {
	c, first, key := setUp(t)
	second := filepath.Join(t.TempDir(), "second")
	testfiles.Must(t, os.Mkdir(second, 0o700))
	answers := map[string]answer{targetQuestion: pickChoice("A folder"), "A folder": enterText(second), "sheet": pickChoice("Not now")}
	checkHeadline(t, c.run(nil, answers, (*App).targetAddFlow), `Backups now also go to "second".`)

	c.saveLetter("Dear Ben")
	testfiles.Must(t, c.unattended().RemoveTarget(t.Context(), c.open(), c.open().Targets()[0].Name))
	err := c.unattended().RemoveTarget(t.Context(), c.open(), "second")
	if cause, hint := Explain(err); cause != BadRequest || !hint.Offers(action.AddTarget) {
		t.Errorf("removing the only target gives %v and %q", err, hint)
	}

	testfiles.Must(t, os.RemoveAll(first))
	c.saveLetter("Dear Clara")
	c, _ = recoverFrom(t, second, nil, withSheet(key))
	c.checkLetter("Dear Clara")
}

// Making the sheets needs an exFAT disk, so TestHeirsFlow tests that part.
func TestHeirSheetsWorkUntilRemoved(t *testing.T) {
	c, _, _ := setUp(t)
	m := c.open()
	kit := keyring.NewKit(m.Ring.Key())
	people := config.Heirs{Owner: "Anna", People: []string{"Ben", "Clara", "Emma"}, Place: "In my desk"}
	method := keyring.Method{Kind: keyring.MethodHeirs, Since: now().Add(-time.Hour), Kit: kit}
	testfiles.Must(t, m.SetHeirs(t.Context(), people, method))

	number := kit.Sheet(m.Ring.Key(), 2).Number(1)
	result := c.run(nil, map[string]answer{
		"Sheets for your family": pickChoice("still has their sheet"),
		"Ask for number 1":       enterText(number),
	}, (*App).heirsFlow)
	if !strings.HasPrefix(result.Headline, "This is Clara's sheet") {
		t.Errorf("got %+v", result)
	}

	testfiles.Must(t, c.unattended().RemoveHeirSheets(t.Context(), c.open()))
	err := c.unattended().TryHeirSheet(t.Context(), c.open(), number)
	if !errhint.Of(err).Offers(action.MakeHeirSheets) {
		t.Errorf("a removed sheet gives %v", err)
	}
}

// Flows run in the service, so a disk that stayed held would never be safe to remove again.
func TestFlowReleasesItsDisks(t *testing.T) {
	c, _, _ := setUp(t)
	var use machine.DiskUse
	c.run(nil, nil, func(a *App, ctx context.Context) error {
		m, err := a.Open()
		testfiles.Must(t, err)
		target := m.Targets()[0]
		target.Disk = "1234-ABCD"
		use = target.DiskUse()

		_, err = target.ID(ctx)
		if held, _ := use.Held(); !held {
			t.Error("the disk is not held during the flow")
		}
		return err
	})
	if held, _ := use.Held(); held {
		t.Error("the disk is still held after the flow")
	}
}
