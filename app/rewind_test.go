package app

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"coffer/machine"
	"coffer/machine/history"
	"coffer/test/testfiles"
)

// rewinds returns the folder "docs" to the snapshot with the given ID.
func (c *computer) rewinds(id string) (r history.Restored, told string) {
	c.t.Helper()
	q := RestoreRequest{Paths: []string{c.doc("")}, From: history.From{Until: id}, Options: history.RestoreOptions{Exact: true}}
	told, err := c.tells(func(a *App, ctx context.Context, m *machine.Machine) error {
		result, err := a.Restore(ctx, m, q)
		if result != nil {
			r = result.Restored[0]
		}
		return err
	})
	if err != nil {
		c.t.Fatalf("%v after\n%s", err, told)
	}
	return r, told
}

func TestRewindRestoresLaterWork(t *testing.T) {
	c := backedUp(t)
	old := func(i int) string { return fmt.Sprint("old/", i) }
	for i := range 12 {
		c.write(old(i), fmt.Sprint("the text of letter ", i))
	}
	c.write("edited", "first")
	id := c.backsUp().ID

	want := map[string]string{"edited": "third", "new/renamed": "a new letter", "script": "#!/bin/sh"}
	c.write("edited", "second")
	c.backsUp()
	for name, text := range want {
		c.write(name, text)
	}
	c.write("intact", "never attacked")
	testfiles.Must(t, os.Chmod(c.doc("script"), 0o755))
	c.backsUp()

	// The attack renames one file only after a backup has seen it encrypted.
	for i := range 12 {
		c.write(old(i), noise(i, 300))
	}
	c.write("edited", noise(20, 300))
	c.write("new/renamed", noise(21, 300))
	c.remove("script")
	c.backsUp()
	testfiles.Must(t, os.Rename(c.doc("new/renamed"), c.doc("new/renamed.locked")))
	c.backsUp()
	attacked := testfiles.Describe(t, c.doc("new"))

	r, told := c.rewinds(id)
	wantText(t, told, "other versions of 3 files", "Later work", "coffer key replace")
	if r.Later.Files != len(want) || len(r.Later.Folders) != 1 {
		t.Fatalf("the later work is %+v", r.Later)
	}
	for name, text := range want {
		file := filepath.Join(r.Later.Folders[0], name)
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
	testfiles.Same(t, testfiles.Describe(t, c.doc("new")), attacked)
	if _, err := os.Stat(r.Later.Folders[0]); err == nil {
		t.Error("the undo has left the later work")
	}

	// A repeated rewind keeps the later work in place, and does not mistake the encrypted files in Replaced for more.
	first, _ := c.rewinds(id)
	second, _ := c.rewinds(id)
	if _, err := os.Stat(filepath.Join(first.Later.Folders[0], "script")); err != nil || second.Later.Files > 0 {
		t.Errorf("%v, and the second rewind has restored %+v", err, second.Later)
	}
}

// The encrypted version is no longer on the disk, as on a computer that was reinstalled.
func TestLaterWorkOnCleanedComputer(t *testing.T) {
	c := backedUp(t)
	id := c.backsUp().ID
	for _, text := range []string{"later work", noise(1, 300)} {
		c.write("draft", text)
		c.backsUp()
	}
	c.remove("draft")

	r, _ := c.rewinds(id)
	if got, err := os.ReadFile(filepath.Join(r.Later.Folders[0], "draft")); string(got) != "later work" {
		t.Errorf("got %.20q, %v", got, err)
	}
}
