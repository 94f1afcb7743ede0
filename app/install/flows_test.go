package install_test

import (
	"context"
	"path/filepath"
	"slices"
	"testing"

	"coffer/app/apptest"
	"coffer/app/restore"
	"coffer/internal/action"
	"coffer/keyring"
	"coffer/test/testfiles"
)

func TestSetupAndRecovery(t *testing.T) {
	_, targetDir, key := apptest.SetUp(t)
	c, result := apptest.RecoverFrom(t, targetDir, nil, apptest.WithSheet(key))
	apptest.CheckHeadline(t, result, "Your files are back.")
	c.CheckLetter("Dear Anna")
}

func TestRecoveryWithoutFilesSuggestsRestore(t *testing.T) {
	_, targetDir, key := apptest.SetUp(t)
	answers := apptest.WithSheet(key)
	answers["Put your files back"] = apptest.Pick("No")
	c, result := apptest.RecoverFrom(t, targetDir, nil, answers)
	apptest.CheckHeadline(t, result, "Your settings are back.")
	if !result.Next.Offers(action.Restore) {
		t.Errorf("the next steps are %q", result.Next)
	}

	s := c.Unattended()
	_, err := restore.Run(t.Context(), s, c.Open(), restore.Request{Paths: []string{filepath.Join(c.Home, "docs")}})
	testfiles.Must(t, err)
	c.CheckLetter("Dear Anna")
}

// A user who stops at the new key has their files, and learns how to lock the attacker out.
func TestRecoveryAfterTheftStoppedAtNewKey(t *testing.T) {
	_, targetDir, key := apptest.SetUp(t)
	answers := apptest.WithSheet(key)
	answers["stolen?"] = apptest.Pick("Yes")
	answers["When did you last have it?"] = apptest.Enter("today", "")
	answers["Make your recovery sheet"] = apptest.Cancel

	c, result := apptest.RecoverFrom(t, targetDir, context.Canceled, answers)
	c.CheckLetter("Dear Anna")
	if !result.Offers(action.EnterNewKey) {
		t.Fatalf("got %+v", result)
	}

	next := new(apptest.Notepad)
	result = c.Press(nil, next.With(nil), action.EnterNewKey)
	apptest.CheckHeadline(t, result, "Your new key is ready.")
	if got := keyring.Paper(c.Open().Ring.Key()); !slices.Equal(got[:], next.Lines) || slices.Equal(next.Lines, key.Lines) {
		t.Error("the machine does not use the key on the new sheet")
	}
}
