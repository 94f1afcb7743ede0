package space_test

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"coffer/app/cli"
	"coffer/app/space"
	"coffer/machine/room"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

// A video in two backups has filled the disk. The printed command frees its space.
func TestFullDiskAdvice(t *testing.T) {
	need.Slow(t)
	p, disk := clitest.NewUser(t), testuser.PlugIn(t, "Full")
	p.Coffer(cli.ExitOK, "setup", "--yes", "--target", disk.Path, "--paper-key", filepath.Join(t.TempDir(), "key"))
	const size = 16 << 20
	noise := func() string {
		data := make([]byte, size)
		rand.Read(data)
		return string(data)
	}
	p.Write("film", noise())
	p.SaveLetter("dear")
	p.SaveLetter("hello")
	p.Check(os.Remove(p.Path("film")))
	p.SaveLetter("goodbye")
	if got := p.Coffer(cli.ExitOK, "forget", "--now"); strings.Contains(got, "was full") {
		t.Errorf("advice for a disk with room:\n%s", got)
	}

	testuser.Shell(t, disk.Path, fmt.Sprintf("fallocate -l $(($(stat -f -c '%%f * %%S' .) - %d)) filler", size*3/4))
	p.Write("photos", noise())
	p.WantOutput("is full", cli.ExitIncomplete, "backup")

	p.WantOutput("coffer room Full", cli.ExitOK, "forget", "--now")
	got := p.Coffer(cli.ExitOK, "room")
	advice := regexp.MustCompile(`\n  17 MB: Delete 2 backups of ~, .*\n(?:    !.*\n)?    coffer (forget .*)\n`).FindStringSubmatch(got)
	if advice == nil {
		t.Fatalf("got\n%s", got)
	}
	p.Coffer(cli.ExitOK, append(strings.Fields(advice[1]), "--yes")...)
	p.Coffer(cli.ExitOK, "backup")
	if got := p.Coffer(cli.ExitOK, "forget", "--now"); strings.Contains(got, "was full") {
		t.Errorf("advice after a backup has found room:\n%s", got)
	}
}

func TestRoomOffersReplacedMachine(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.Write("letter", "first")
	old.BackUpAt(time.Now().Add(-time.Hour))
	old.SaveLetter("second")
	p := old.MustRecover("second", old.Path("target"), old.Home+".key")
	got := p.Coffer(cli.ExitOK, "room")
	if !strings.Contains(got, "1 older backup of the replaced computer") || strings.Contains(got, "its last") {
		t.Fatalf("before its own first backup, the new machine offers\n%s", got)
	}

	p.SaveLetter("third")
	x := p.Terminal("room")
	x.Converse("including its last", "3", "cannot be undone", "n", "including its last", "2", "cannot be undone", "y")
	x.ExpectExit(cli.ExitOK)
	p.WantOutput("second", cli.ExitOK, "restore", "~/letter", "--at", p.BackupIDs("target")[1], "--to", "-")
	if ids := p.BackupIDs("target"); len(ids) != 2 {
		t.Errorf("%d backups are left, want 2", len(ids))
	}
}

func TestRoomOnSharedDisk(t *testing.T) {
	need.Slow(t)
	place := clitest.UsedDisk(t, "Family")
	p := clitest.FamilyAt(t, place, nil, "anna", "ben")["anna"]
	video := make([]byte, 4<<20)
	rand.Read(video)
	p.Write("video", string(video))
	p.Coffer(cli.ExitOK, "backup")
	p.WantOutput("Other backups share this disk", cli.ExitOK, "room")

	// Next to the video, the old versions take too little space to be worth losing.
	next := p.MustRecover("anna", place, p.Home+".key")
	if got := next.Coffer(cli.ExitOK, "room"); strings.Contains(got, "replaced computer") {
		t.Errorf("the new machine offers\n%s", got)
	}
}

func TestRoomStartsFromShortfall(t *testing.T) {
	need.Slow(t)
	p, fill := clitest.WithOldVideo(t)
	fill("6M")
	p.Write("our wedding/one", string(clitest.NoiseOf(2, 2*clitest.VideoSize)))
	p.Write("our wedding/two", string(clitest.NoiseOf(3, 2*clitest.VideoSize)))
	p.Coffer(cli.ExitIncomplete, "backup")

	var got space.RoomResult
	p.Check(json.Unmarshal([]byte(p.Coffer(cli.ExitOK, "room", "--json")), &got))
	if want := 4*clitest.VideoSize*21/20 - *got.Free; got.Shortfall != want {
		t.Errorf("the shortfall is %d, want %d", got.Shortfall, want)
	}
	for _, c := range got.Choices {
		if helps := c.Kind == room.Move || c.Kind == room.Exclude; helps == c.NotEnough {
			t.Errorf("wrongly marked: %+v", c)
		}
	}

	script := clitest.Script{"Make room": clitest.Click("Exclude ~/our wedding, which did not fit"), "Exclude": clitest.Click("Exclude it")}
	p.Flow(script, "room").WantStatus(t, cli.ExitOK)
	p.Coffer(cli.ExitOK, "backup")
}
