package app

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/backup/snapshot"
	"coffer/daemon"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/room"
	"coffer/test/testfiles"
)

// newBackedUpMachine returns a computer whose folder "docs" is backed up to one target.
func newBackedUpMachine(t *testing.T) *testMachine {
	c := newTestMachine(t)
	c.write("letter", "dear")
	o := SetupOptions{Yes: true, Folders: []string{c.doc("")}, Target: t.TempDir(), PaperKey: filepath.Join(t.TempDir(), "key")}
	_, err := c.unattended().Setup(t.Context(), o)
	testfiles.Must(t, err)
	return c
}

func (tm *testMachine) doc(name string) string { return filepath.Join(tm.home, "docs", name) }

func (tm *testMachine) write(name, text string) { testfiles.Write(tm.t, tm.doc(""), name, text) }

func (tm *testMachine) remove(name string) { testfiles.Must(tm.t, os.RemoveAll(tm.doc(name))) }

// backUp makes a backup, and returns the newest snapshot.
func (tm *testMachine) backUp() *snapshot.Snapshot {
	tm.t.Helper()
	_, err := tm.unattended().Backup(tm.t.Context(), tm.open(), nil, daemon.BackupRequest{})
	testfiles.Must(tm.t, err)
	all := tm.snapshots()
	return all[len(all)-1]
}

func (tm *testMachine) repository() *machine.Repository {
	tm.t.Helper()
	repos, err := tm.open().Targets()[0].Repositories().All(tm.t.Context())
	testfiles.Must(tm.t, err)
	return repos[0]
}

func (tm *testMachine) snapshots() []*snapshot.Snapshot {
	tm.t.Helper()
	all, err := tm.repository().Snapshots(tm.t.Context())
	testfiles.Must(tm.t, err)
	return all
}

// runUnattended runs an operation without a terminal, and returns its messages.
func (tm *testMachine) runUnattended(do func(*App, context.Context, *machine.Machine) error) (string, error) {
	p := &scriptedUser{t: tm.t}
	err := do(&App{ConfigFile: tm.file, Frontend: p}, tm.t.Context(), tm.open())
	return p.transcript(), err
}

func (tm *testMachine) purge(name string) (string, error) {
	return tm.runUnattended(func(a *App, ctx context.Context, m *machine.Machine) error {
		return a.Purge(ctx, m, tm.doc(name), PurgeOptions{Yes: true})
	})
}

// packBytes returns the size of the packs on the target.
func (tm *testMachine) packBytes() (sum int64) {
	testfiles.Must(tm.t, filepath.Walk(tm.open().Targets()[0].Path, func(path string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() && strings.Contains(filepath.ToSlash(path), "/packs/") {
			sum += info.Size()
		}
		return err
	}))
	return sum
}

// randomBytes returns n random bytes, which depend only on the seed. No file format starts with the first one.
func randomBytes(seed, n int) string {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(data)
	data[0] = 0xfe
	return string(data)
}

func wantText(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, text := range want {
		if !strings.Contains(got, text) {
			t.Errorf("got\n%s\nwant %q", got, text)
		}
	}
}

func TestLoss(t *testing.T) {
	c := newBackedUpMachine(t)
	for _, name := range []string{"deleted", "emptied", "edited", "moved", "same"} {
		c.write("old/"+name, "the text of "+name)
	}
	first := c.backUp()
	c.remove("old/deleted")
	c.write("old/emptied", "")
	c.write("old/edited", "new")
	testfiles.Must(t, os.Rename(c.doc("old/moved"), c.doc("moved")))
	second := c.backUp()

	for _, test := range []struct {
		room.Deletion
		want string
	}{
		{room.Deletion{Snapshots: []*snapshot.Snapshot{first}}, "" +
			"• 2 files no longer on this computer (38 B): ~/docs/old/deleted, ~/docs/old/emptied\n" +
			"• 1 earlier version of changed files (18 B): ~/docs/old/edited"},
		{room.Deletion{Snapshots: []*snapshot.Snapshot{second}}, "• 1 file still on this computer (3 B): ~/docs/old/edited"},
		{room.Deletion{Path: c.doc("old")}, "" +
			"• 2 files no longer on this computer (38 B): ~/docs/old/deleted, ~/docs/old/emptied\n" +
			"• 1 earlier version of changed files (18 B): ~/docs/old/edited\n" +
			"• 2 files still on this computer (19 B): ~/docs/old/same, ~/docs/old/edited"},
		{room.Deletion{Path: c.doc("moved")}, ""},
		{room.Deletion{Snapshots: []*snapshot.Snapshot{{ID: "unreadable"}}}, "• any files in the parts of these backups that cannot be read now"},
	} {
		loss, err := room.AssessLoss(t.Context(), c.open().Targets()[0], test.Deletion)
		testfiles.Must(t, err)
		if got := filepath.ToSlash(strings.Join(describeLoss("Disk", loss)[1:], "\n")); got != test.want {
			t.Errorf("got\n%s\nwant\n%s", got, test.want)
		}
	}
}

func TestForgetAsksFirst(t *testing.T) {
	c := newBackedUpMachine(t)
	c.write("photo", "the only copy")
	id := c.backUp().ID
	c.remove("photo")
	c.backUp()
	before := len(c.snapshots())

	forget := func(a *App, ctx context.Context) error {
		_, err := a.Forget(ctx, c.open(), []string{id}, ForgetOptions{FreeNow: true})
		return err
	}
	if err := forget(c.unattended(), t.Context()); err == nil {
		t.Error("there is no error although nobody has agreed")
	}
	c.run(context.Canceled, map[string]answer{"Delete 1 backup": func(s ask.Screen) (ask.Answer, error) {
		wantText(t, s.Text, "1 file no longer on this computer", "photo")
		return ask.Answer{s.Choices()[0].Value}, nil
	}}, forget)
	if len(c.snapshots()) != before {
		t.Fatal("the backup was deleted without consent")
	}

	c.run(nil, map[string]answer{"Delete 1 backup": pickChoice("Yes")}, forget)
	if len(c.snapshots()) != before-1 {
		t.Error("the backup was not deleted")
	}
}

func TestPurgeReportsEarlierPath(t *testing.T) {
	c := newBackedUpMachine(t)
	c.write("downloaded", "secret")
	c.write("copy", "secret")
	c.backUp()
	testfiles.Must(t, os.Rename(c.doc("downloaded"), c.doc("passwords")))
	c.backUp()

	got, err := c.purge("passwords")
	if gaps, rest := SplitGaps(err); len(gaps) != 1 || len(rest) > 0 || !gaps[0].Hint.Offers(action.Purge) {
		t.Fatalf("%v after\n%s", err, got)
	}
	wantText(t, filepath.ToSlash(got), "not on this computer now, for 1 file: ~/docs/downloaded", "still backed up in 1 file: ~/docs/copy")
}

// The purged file is a small part of a pack, which an ordinary prune would keep.
func TestPurgeErasesData(t *testing.T) {
	const size = 40 << 10
	for _, interrupted := range []bool{false, true} {
		c := newBackedUpMachine(t)
		c.write("secret", randomBytes(1, size))
		c.write("video", randomBytes(2, 10*size))
		c.backUp()
		c.remove("secret")
		before := c.packBytes()
		if interrupted {
			c.startPurge("secret")
		}

		got, err := c.purge("secret")
		if after := c.packBytes(); err != nil || after > before-size/2 {
			t.Errorf("interrupted %v: %v, and the packs went from %d to %d bytes after\n%s", interrupted, err, before, after, got)
		}
		_, err = c.unattended().Check(t.Context(), c.open(), CheckOptions{})
		testfiles.Must(t, err)
	}
}

// startPurge rewrites the snapshots like a purge that is interrupted before its prune.
func (tm *testMachine) startPurge(name string) {
	repo := tm.repository()
	found, err := room.Find(tm.t.Context(), repo, tm.doc(name))
	testfiles.Must(tm.t, err)
	_, err = repo.Purge(tm.t.Context(), found)
	testfiles.Must(tm.t, err)
}

func TestRoomListsLosslessChoicesFirst(t *testing.T) {
	const size = 200 << 10
	c := newBackedUpMachine(t)
	c.write("photos/a", randomBytes(1, size))
	c.write("videos/a", randomBytes(2, size))
	c.backUp()
	c.startPurge("videos")
	before := c.packBytes()

	takesFirst := map[string]answer{"Make room": func(s ask.Screen) (ask.Answer, error) {
		return ask.Answer{s.Choices()[0].Value}, nil
	}}
	c.run(nil, takesFirst, (*App).makeRoomFlow)
	if after := c.packBytes(); after > before-size*9/10 {
		t.Errorf("the packs went from %d to %d bytes", before, after)
	}

	r, err := c.unattended().MakeRoom(t.Context(), c.open(), "")
	testfiles.Must(t, err)
	if len(r.Choices) != 2 || r.Choices[0].Kind != room.Move || r.Choices[1].Recommended || r.Choices[1].Loss.Unchanged.Count != 1 {
		t.Errorf("the choices are %+v", r.Choices)
	}
}

func TestAdviceSurvivesNewIDs(t *testing.T) {
	c := newBackedUpMachine(t)
	for i := range 20 {
		c.write(fmt.Sprint("photos/", i), fmt.Sprint("photo ", i))
	}
	c.write("video", "large")
	c.backUp()
	c.remove("photos")
	c.remove("video")
	c.backUp()

	_, err := c.purge("video")
	testfiles.Must(t, err)
	_, err = catalog.Open(t.Context(), c.open(), catalog.Query{UntilID: c.open().Deletions()[0].Before.ID})
	testfiles.Must(t, err)

	testfiles.Must(t, c.unattended().MoveTarget(t.Context(), c.open(), MoveOptions{Location: t.TempDir()}))
	q := RestoreRequest{Paths: []string{c.doc("photos")}, From: catalog.Query{UntilID: c.open().Deletions()[0].Before.ID}}
	_, err = c.unattended().Restore(t.Context(), c.open(), q)
	testfiles.Must(t, err)
	if got, err := os.ReadFile(c.doc("photos/7")); string(got) != "photo 7" {
		t.Errorf("got %q, %v", got, err)
	}
}

// The command that room recommends deletes no more than the service would.
func TestForgetKeepsRemovedFolder(t *testing.T) {
	c := newBackedUpMachine(t)
	for _, text := range []string{"first", "second"} {
		c.write("letter", text)
		c.backUp()
	}
	before := len(c.snapshots())

	m := c.open()
	for _, folders := range [][]config.Folder{nil, {{Path: m.Settings.Folders[0].Path}}} {
		testfiles.Must(t, config.Edit(m.File, func(u *config.Settings) {
			u.Keep = config.Keep{Monthly: 1}
			u.Folders = folders
		}))
		_, err := c.unattended().Forget(t.Context(), c.open(), nil, ForgetOptions{FreeNow: true})
		testfiles.Must(t, err)
		if left := len(c.snapshots()); (left == before) != (folders == nil) {
			t.Errorf("with %d folders, %d of %d snapshots are left", len(folders), left, before)
		}
	}
}
