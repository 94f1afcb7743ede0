package space_test

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/apptest"
	"coffer/app/op"
	"coffer/app/restore"
	"coffer/app/space"
	"coffer/app/targets"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/room"
	"coffer/test/testfiles"
)

func purge(c *apptest.Machine, name string) (string, error) {
	return c.RunUnattended(func(ctx context.Context, s *op.Session, m *machine.Machine) error {
		return space.Purge(ctx, s, m, c.Doc(name), space.PurgeOptions{Yes: true})
	})
}

// packBytes returns the size of the packs on the target.
func packBytes(c *apptest.Machine) (sum int64) {
	testfiles.Must(c.T, filepath.Walk(c.Open().Targets()[0].Path, func(path string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() && strings.Contains(filepath.ToSlash(path), "/packs/") {
			sum += info.Size()
		}
		return err
	}))
	return sum
}

func TestLoss(t *testing.T) {
	c := apptest.SetUpWithDocs(t)
	for _, name := range []string{"deleted", "emptied", "edited", "moved", "same"} {
		c.Write("old/"+name, "the text of "+name)
	}
	first := c.BackUp()
	c.Remove("old/deleted")
	c.Write("old/emptied", "")
	c.Write("old/edited", "new")
	testfiles.Must(t, os.Rename(c.Doc("old/moved"), c.Doc("moved")))
	second := c.BackUp()

	for _, test := range []struct {
		room.Deletion
		want string
	}{
		{room.Deletion{Snapshots: []*snapshot.Snapshot{first}}, "" +
			"• 2 files no longer on this computer (38 B): ~/docs/old/deleted, ~/docs/old/emptied\n" +
			"• 1 earlier version of changed files (18 B): ~/docs/old/edited"},
		{room.Deletion{Snapshots: []*snapshot.Snapshot{second}}, "• 1 file still on this computer (3 B): ~/docs/old/edited"},
		{room.Deletion{Path: c.Doc("old")}, "" +
			"• 2 files no longer on this computer (38 B): ~/docs/old/deleted, ~/docs/old/emptied\n" +
			"• 1 earlier version of changed files (18 B): ~/docs/old/edited\n" +
			"• 2 files still on this computer (19 B): ~/docs/old/same, ~/docs/old/edited"},
		{room.Deletion{Path: c.Doc("moved")}, ""},
		{room.Deletion{Snapshots: []*snapshot.Snapshot{{ID: "unreadable"}}}, "• any files in the parts of these backups that cannot be read now"},
	} {
		loss, err := room.AssessLoss(t.Context(), c.Open().Targets()[0], test.Deletion)
		testfiles.Must(t, err)
		if got := filepath.ToSlash(strings.Join(space.DescribeLoss("Disk", loss)[1:], "\n")); got != test.want {
			t.Errorf("got\n%s\nwant\n%s", got, test.want)
		}
	}
}

func TestForgetAsksFirst(t *testing.T) {
	c := apptest.SetUpWithDocs(t)
	c.Write("photo", "the only copy")
	id := c.BackUp().ID
	c.Remove("photo")
	c.BackUp()
	before := len(c.Snapshots())

	forget := func(ctx context.Context, s *op.Session) error {
		_, err := space.Forget(ctx, s, c.Open(), []string{id}, space.ForgetOptions{FreeNow: true})
		return err
	}
	if err := forget(t.Context(), c.Unattended()); err == nil {
		t.Error("there is no error although nobody has agreed")
	}
	c.Run(context.Canceled, apptest.Answers{"Delete 1 backup": func(screen ask.Screen) (ask.Answer, error) {
		apptest.WantText(t, screen.Text, "1 file no longer on this computer", "photo")
		return ask.Answer{screen.Choices()[0].Value}, nil
	}}, forget)
	if len(c.Snapshots()) != before {
		t.Fatal("the backup was deleted without consent")
	}

	c.Run(nil, apptest.Answers{"Delete 1 backup": apptest.Pick("Yes")}, forget)
	if len(c.Snapshots()) != before-1 {
		t.Error("the backup was not deleted")
	}
}

func TestPurgeReportsEarlierPath(t *testing.T) {
	c := apptest.SetUpWithDocs(t)
	c.Write("downloaded", "secret")
	c.Write("copy", "secret")
	c.BackUp()
	testfiles.Must(t, os.Rename(c.Doc("downloaded"), c.Doc("passwords")))
	c.BackUp()

	got, err := purge(c, "passwords")
	if gaps, rest := op.SplitGaps(err); len(gaps) != 1 || len(rest) > 0 || !gaps[0].Hint.Offers(action.Purge) {
		t.Fatalf("%v after\n%s", err, got)
	}
	apptest.WantText(t, filepath.ToSlash(got), "not on this computer now, for 1 file: ~/docs/downloaded", "still backed up in 1 file: ~/docs/copy")
}

// The purged file is a small part of a pack, which an ordinary prune would keep.
func TestPurgeErasesData(t *testing.T) {
	const size = 40 << 10
	for _, interrupted := range []bool{false, true} {
		c := apptest.SetUpWithDocs(t)
		c.Write("secret", apptest.RandomBytes(1, size))
		c.Write("video", apptest.RandomBytes(2, 10*size))
		c.BackUp()
		c.Remove("secret")
		before := packBytes(c)
		if interrupted {
			startPurge(c, "secret")
		}

		got, err := purge(c, "secret")
		if after := packBytes(c); err != nil || after > before-size/2 {
			t.Errorf("interrupted %v: %v, and the packs went from %d to %d bytes after\n%s", interrupted, err, before, after, got)
		}
		_, err = targets.Check(t.Context(), c.Unattended(), c.Open(), targets.CheckOptions{})
		testfiles.Must(t, err)
	}
}

// startPurge rewrites the snapshots like a purge that is interrupted before its prune.
func startPurge(c *apptest.Machine, name string) {
	repo := c.Repository()
	found, err := room.Find(c.T.Context(), repo, c.Doc(name))
	testfiles.Must(c.T, err)
	_, err = repo.Purge(c.T.Context(), found)
	testfiles.Must(c.T, err)
}

func TestRoomListsLosslessChoicesFirst(t *testing.T) {
	const size = 200 << 10
	c := apptest.SetUpWithDocs(t)
	c.Write("photos/a", apptest.RandomBytes(1, size))
	c.Write("videos/a", apptest.RandomBytes(2, size))
	c.BackUp()
	startPurge(c, "videos")
	before := packBytes(c)

	takesFirst := apptest.Answers{"Make room": func(s ask.Screen) (ask.Answer, error) {
		return ask.Answer{s.Choices()[0].Value}, nil
	}}
	c.Press(nil, takesFirst, action.MakeRoom)
	if after := packBytes(c); after > before-size*9/10 {
		t.Errorf("the packs went from %d to %d bytes", before, after)
	}

	r, err := space.MakeRoom(t.Context(), c.Unattended(), c.Open(), "")
	testfiles.Must(t, err)
	if len(r.Choices) != 2 || r.Choices[0].Kind != room.Move || r.Choices[1].Recommended || r.Choices[1].Loss.Unchanged.Count != 1 {
		t.Errorf("the choices are %+v", r.Choices)
	}
}

func TestAdviceSurvivesNewIDs(t *testing.T) {
	c := apptest.SetUpWithDocs(t)
	for i := range 20 {
		c.Write(fmt.Sprint("photos/", i), fmt.Sprint("photo ", i))
	}
	c.Write("video", "large")
	c.BackUp()
	c.Remove("photos")
	c.Remove("video")
	c.BackUp()

	_, err := purge(c, "video")
	testfiles.Must(t, err)
	_, err = catalog.Open(t.Context(), c.Open(), catalog.Query{UntilID: c.Open().Deletions()[0].Before.ID})
	testfiles.Must(t, err)

	testfiles.Must(t, targets.Move(t.Context(), c.Unattended(), c.Open(), targets.MoveOptions{Location: t.TempDir()}))
	q := restore.Request{Paths: []string{c.Doc("photos")}, From: catalog.Query{UntilID: c.Open().Deletions()[0].Before.ID}}
	_, err = restore.Run(t.Context(), c.Unattended(), c.Open(), q)
	testfiles.Must(t, err)
	if got, err := os.ReadFile(c.Doc("photos/7")); string(got) != "photo 7" {
		t.Errorf("got %q, %v", got, err)
	}
}

// The command that room recommends deletes no more than the service would.
func TestForgetKeepsRemovedFolder(t *testing.T) {
	c := apptest.SetUpWithDocs(t)
	for _, text := range []string{"first", "second"} {
		c.Write("letter", text)
		c.BackUp()
	}
	before := len(c.Snapshots())

	m := c.Open()
	testfiles.Must(t, m.ConfirmKeep(config.Keep{Monthly: 1}))
	for _, folders := range [][]config.Folder{nil, {{Path: m.Settings.Folders[0].Path}}} {
		testfiles.Must(t, config.Edit(m.File, func(u *config.Settings) {
			u.Keep = config.Keep{Monthly: 1}
			u.Folders = folders
		}))
		_, err := space.Forget(t.Context(), c.Unattended(), c.Open(), nil, space.ForgetOptions{FreeNow: true})
		testfiles.Must(t, err)
		if left := len(c.Snapshots()); (left == before) != (folders == nil) {
			t.Errorf("with %d folders, %d of %d snapshots are left", len(folders), left, before)
		}
	}
}
