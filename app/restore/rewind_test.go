package restore_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"coffer/app/apptest"
	"coffer/app/op"
	"coffer/app/restore"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/test/testfiles"
)

// rewind returns the folder "docs" to the snapshot with the given ID.
func rewind(c *apptest.Machine, id string) (r catalog.RestoreResult, messages string) {
	c.T.Helper()
	q := restore.Request{Paths: []string{c.Doc("")}, From: catalog.Query{UntilID: id}, Options: catalog.RestoreOptions{Exact: true}}
	messages, err := c.RunUnattended(func(ctx context.Context, s *op.Session, m *machine.Machine) error {
		result, err := restore.Run(ctx, s, m, q)
		if result != nil {
			r = result.Restored[0]
		}
		return err
	})
	if err != nil {
		c.T.Fatalf("%v after\n%s", err, messages)
	}
	return r, messages
}

func TestRewindRestoresLaterWork(t *testing.T) {
	c := apptest.SetUpWithDocs(t)
	old := func(i int) string { return fmt.Sprint("old/", i) }
	for i := range 12 {
		c.Write(old(i), fmt.Sprint("the text of letter ", i))
	}
	c.Write("edited", "first")
	id := c.BackUp().ID

	want := map[string]string{"edited": "third", "new/renamed": "a new letter", "script": "#!/bin/sh"}
	c.Write("edited", "second")
	c.BackUp()
	for name, text := range want {
		c.Write(name, text)
	}
	want["intact"] = "never attacked"
	c.Write("intact", want["intact"])
	testfiles.Must(t, os.Chmod(c.Doc("script"), 0o755))
	c.BackUp()

	// The attack renames one file only after a backup has seen it encrypted.
	for i := range 12 {
		c.Write(old(i), apptest.RandomBytes(i, 300))
	}
	c.Write("edited", apptest.RandomBytes(20, 300))
	c.Write("new/renamed", apptest.RandomBytes(21, 300))
	c.Remove("script")
	c.BackUp()
	testfiles.Must(t, os.Rename(c.Doc("new/renamed"), c.Doc("new/renamed.locked")))
	c.BackUp()
	attacked := testfiles.Describe(t, c.Doc("new"))

	r, messages := rewind(c, id)
	apptest.WantText(t, messages, "Later versions of 4 files", "Later work", "coffer key replace")
	if r.LaterWork.Files != len(want) || len(r.LaterWork.Folders) != 1 {
		t.Fatalf("the later work is %+v", r.LaterWork)
	}
	for name, text := range want {
		file := filepath.Join(r.LaterWork.Folders[0], name)
		got, err := os.ReadFile(file)
		testfiles.Must(t, err)
		info, err := os.Stat(file)
		testfiles.Must(t, err)
		if executable := runtime.GOOS != "windows" && info.Mode()&0o111 != 0; string(got) != text || executable {
			t.Errorf("%s has mode %v and contains %q, want %q", name, info.Mode(), got, text)
		}
	}

	_, err := restore.Undo(c.Unattended(), c.Open(), false)
	testfiles.Must(t, err)
	testfiles.WantEqual(t, testfiles.Describe(t, c.Doc("new")), attacked)
	if _, err := os.Stat(r.LaterWork.Folders[0]); err == nil {
		t.Error("the undo has left the later work")
	}

	// A repeated rewind keeps the later work in place, and does not mistake the encrypted files in Replaced for more.
	first, _ := rewind(c, id)
	second, _ := rewind(c, id)
	if _, err := os.Stat(filepath.Join(first.LaterWork.Folders[0], "script")); err != nil || second.LaterWork.Files > 0 {
		t.Errorf("%v, and the second rewind has restored %+v", err, second.LaterWork)
	}
}

// The encrypted version is no longer on the disk, as on a machine that was reinstalled.
func TestLaterWorkOnCleanedMachine(t *testing.T) {
	c := apptest.SetUpWithDocs(t)
	id := c.BackUp().ID
	for _, text := range []string{"later work", apptest.RandomBytes(1, 300)} {
		c.Write("draft", text)
		c.BackUp()
	}
	c.Remove("draft")

	r, _ := rewind(c, id)
	if got, err := os.ReadFile(filepath.Join(r.LaterWork.Folders[0], "draft")); string(got) != "later work" {
		t.Errorf("got %.20q, %v", got, err)
	}
}
