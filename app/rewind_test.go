package app

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/test/testfiles"
)

// rewind returns the folder "docs" to the snapshot with the given ID.
func (tm *testMachine) rewind(id string) (r catalog.RestoreResult, messages string) {
	tm.t.Helper()
	q := RestoreRequest{Paths: []string{tm.doc("")}, From: catalog.Query{UntilID: id}, Options: catalog.RestoreOptions{Exact: true}}
	messages, err := tm.runUnattended(func(a *App, ctx context.Context, m *machine.Machine) error {
		result, err := a.Restore(ctx, m, q)
		if result != nil {
			r = result.Restored[0]
		}
		return err
	})
	if err != nil {
		tm.t.Fatalf("%v after\n%s", err, messages)
	}
	return r, messages
}

func TestRewindRestoresLaterWork(t *testing.T) {
	c := newBackedUpMachine(t)
	old := func(i int) string { return fmt.Sprint("old/", i) }
	for i := range 12 {
		c.write(old(i), fmt.Sprint("the text of letter ", i))
	}
	c.write("edited", "first")
	id := c.backUp().ID

	want := map[string]string{"edited": "third", "new/renamed": "a new letter", "script": "#!/bin/sh"}
	c.write("edited", "second")
	c.backUp()
	for name, text := range want {
		c.write(name, text)
	}
	want["intact"] = "never attacked"
	c.write("intact", want["intact"])
	testfiles.Must(t, os.Chmod(c.doc("script"), 0o755))
	c.backUp()

	// The attack renames one file only after a backup has seen it encrypted.
	for i := range 12 {
		c.write(old(i), randomBytes(i, 300))
	}
	c.write("edited", randomBytes(20, 300))
	c.write("new/renamed", randomBytes(21, 300))
	c.remove("script")
	c.backUp()
	testfiles.Must(t, os.Rename(c.doc("new/renamed"), c.doc("new/renamed.locked")))
	c.backUp()
	attacked := testfiles.Describe(t, c.doc("new"))

	r, messages := c.rewind(id)
	wantText(t, messages, "Later versions of 4 files", "Later work", "coffer key replace")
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

	_, err := c.unattended().UndoRestore(c.open(), false)
	testfiles.Must(t, err)
	testfiles.WantEqual(t, testfiles.Describe(t, c.doc("new")), attacked)
	if _, err := os.Stat(r.LaterWork.Folders[0]); err == nil {
		t.Error("the undo has left the later work")
	}

	// A repeated rewind keeps the later work in place, and does not mistake the encrypted files in Replaced for more.
	first, _ := c.rewind(id)
	second, _ := c.rewind(id)
	if _, err := os.Stat(filepath.Join(first.LaterWork.Folders[0], "script")); err != nil || second.LaterWork.Files > 0 {
		t.Errorf("%v, and the second rewind has restored %+v", err, second.LaterWork)
	}
}

// The encrypted version is no longer on the disk, as on a machine that was reinstalled.
func TestLaterWorkOnCleanedMachine(t *testing.T) {
	c := newBackedUpMachine(t)
	id := c.backUp().ID
	for _, text := range []string{"later work", randomBytes(1, 300)} {
		c.write("draft", text)
		c.backUp()
	}
	c.remove("draft")

	r, _ := c.rewind(id)
	if got, err := os.ReadFile(filepath.Join(r.LaterWork.Folders[0], "draft")); string(got) != "later work" {
		t.Errorf("got %.20q, %v", got, err)
	}
}
