package web

import (
	"archive/zip"
	"context"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"coffer/app/op"
	"coffer/app/targets"
	"coffer/backup/snapshot"
	"coffer/daemon"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// unzip returns the files of an archive that the site serves, by their names.
func (s *site) unzip(c *http.Client, path string) map[string]*zip.File {
	s.t.Helper()
	_, body := s.get(s.t, c, path)
	z, err := zip.NewReader(strings.NewReader(body), int64(len(body)))
	testfiles.Must(s.t, err)
	all := make(map[string]*zip.File)
	for _, f := range z.File {
		if all[f.Name] != nil {
			s.t.Errorf("the archive has %s twice", f.Name)
		}
		all[f.Name] = f
	}
	return all
}

func TestZipKeepsNamesAndModes(t *testing.T) {
	need.Linux(t) // other systems cannot store these names
	s := emptySite(t)
	names := []string{`a\b.txt`, "a_b.txt", "a%5Cb.txt", "\xfe", "\xff", `d\e/f`, "d%5Ce/f"}
	for _, name := range names {
		s.write("docs/"+name, name)
	}
	testfiles.Must(t, os.Chmod(s.home("docs/a_b.txt"), 0o640))
	s.backUp(time.Now())

	files := s.unzip(s.client(t), "/files/download?path=~/docs")
	var contents []string
	for _, f := range files {
		r, err := f.Open()
		testfiles.Must(t, err)
		text, err := io.ReadAll(r)
		testfiles.Must(t, err)
		contents = append(contents, string(text))
		if f.Name == notesFile && !strings.Contains(string(text), `was called “a\b.txt”`) {
			t.Errorf("the notes say\n%s", text)
		}
	}
	for _, name := range names {
		if !slices.Contains(contents, name) {
			t.Errorf("the archive lacks %q", name)
		}
	}
	for name, mode := range map[string]fs.FileMode{"docs/": fs.ModeDir | 0o700, "docs/a_b.txt": 0o640, "docs/a%5Cb.txt": 0o600} {
		if got := files[name].Mode(); got != mode {
			t.Errorf("%s has the mode %v", name, got)
		}
	}
	if files[notesFile] == nil {
		t.Error("the archive has no notes")
	}
}

func TestZipSaysWhatItLacks(t *testing.T) {
	for _, e := range []snapshot.Entry{{Type: "file", Missing: true}, {Type: "dir", Missing: true}, {Type: "fifo"}} {
		z := &zipWriter{Writer: zip.NewWriter(io.Discard)}
		testfiles.Must(t, z.add("docs/secret", e, nil))
		if len(z.notes) != 1 || !strings.HasPrefix(z.notes[0], "docs/secret is missing") {
			t.Errorf("%+v: the notes say %q", e, z.notes)
		}
	}
}

func TestSortKey(t *testing.T) {
	want := []string{"1", "02", "10", "a", "IMG_2.jpg", "img_10.jpg", "IMG_10b.jpg", "IMG_100000000000000000000.jpg", "IMG_a.jpg"}
	if !slices.IsSortedFunc(want, func(a, b string) int { return strings.Compare(sortKey(a), sortKey(b)) }) {
		t.Error("the names are in another order")
	}
}

func TestActivityTones(t *testing.T) {
	failed := restoreRun{Path: backupPath{Path: "~/letter"}, Failure: errBackupExpired}
	for tone, e := range map[string]daemon.Event{
		"bad": failed.event(),
		"ok":  {Kind: daemon.Restored, Result: "letter is back"},
		"":    {Kind: daemon.Alerted, Result: "Your recovery sheet was shown in a browser"},
	} {
		if l := describeEvent(e, time.Now()); l.Tone != tone {
			t.Errorf("%q has the tone %q", l.Text, l.Tone)
		}
	}
}

func TestSystemErrorsHaveNextStep(t *testing.T) {
	for _, cause := range []error{syscall.EACCES, syscall.ENOENT, syscall.ENOSPC, syscall.EIO} {
		why := explain(fmt.Errorf("listing: %w", &fs.PathError{Op: "openat", Path: "docs", Err: cause}))
		if len(why.Hint) == 0 || strings.Contains(why.Text, "openat") {
			t.Errorf("%v: %+v", cause, why)
		}
	}
}

func TestStaleRevokeSaysThatKeyWorks(t *testing.T) {
	s := emptySite(t)
	s.configureGateway()
	inBubble(t, "old session", func(t *testing.T) {
		_, u := s.serveFlows(t, ordinaryUser)
		before := s.state()
		time.Sleep(flowWindow)
		u.post("/buckets/revoke", "key", s.Machine().Settings.S3.Keys[0].AccessKey)
		u.checkText("was not revoked, and still works", "from your menu")
		if s.state() != before {
			t.Error("the settings have changed")
		}
	})
}

func TestRecoveryOpensBackups(t *testing.T) {
	_, u := runStandalone(t, StandaloneConfig{Flow: func(ctx context.Context, f ask.Frontend) error {
		connector := targets.Connector{Existing: true, Settings: new(config.Settings)}
		return connector.Choose(ctx, &op.Session{Frontend: f, Interactive: true}, "", 0, false, targets.DiskMenu{}, nil)
	}})
	waitFor := func(text string) {
		testuser.Eventually(t, text, func() bool { return strings.Contains(u.get("/flow").Body.String(), text) })
	}
	waitFor(`value="bucket"`)
	u.answer("bucket")
	waitFor(`value="other"`)
	u.answer("other")
	waitFor("Open the backups")
	u.checkText("!Back up there")
}

// A backup escapes the "%" in the name of an object.
func TestSearchFindsEscapedName(t *testing.T) {
	s := emptySite(t)
	s.write("50%25off.txt", "coupon")
	s.backUp(time.Now())
	if _, page := s.get(t, s.client(t), link("/files", "find", "50%off")); !strings.Contains(page, "50%25off.txt") {
		t.Errorf("the page says\n%s", page)
	}
}

// The pages say what is so, also in a large folder, after a mistake and with unusual settings.
func TestTruthfulPagesInChromium(t *testing.T) {
	s := emptySite(t)
	writeMany(t, s.home(""), "Scans/page %d.txt", pageSize+10, "scan")
	s.write("long.txt", strings.Repeat("A long line.\n", maxPreview))
	s.backUp(time.Now())
	b := newTab(t)
	b.expectErrors() // the mistake is refused
	b.signIn(s)

	b.open("/files?path=~/Scans")
	if got := b.value(`document.querySelectorAll(".entries li")[2].id`); got != "/page 2.txt" {
		t.Errorf("the third file is %s", got)
	}
	b.click(".more summary")
	b.clickOn("Choose all")
	b.checkText("All 210 chosen")
	b.review("choose-all")
	chosen := func() int {
		t.Helper()
		names := b.value(`{
			const download = new XMLHttpRequest();
			download.open("POST", root + "/files/download", false);
			download.send(new URLSearchParams(new FormData(document.querySelector(".choose"))));
			download.responseText.match(/page \d+\.txt/g).join("\n");
		}`)
		return len(slices.Compact(slices.Sorted(strings.SplitSeq(names, "\n"))))
	}
	if n := chosen(); n != pageSize+10 {
		t.Errorf("the archive has %d files", n)
	}
	b.click(`[id="/page 2.txt"] .tick`)
	b.checkText("199 chosen")
	if n := chosen(); n != pageSize-1 {
		t.Errorf("without one, the archive has %d files", n)
	}

	b.open("/files/file?path=~/long.txt")
	b.checkText("This is only the beginning.")
	b.review("long-text")

	b.open("/folders/add")
	b.click("#path")
	b.keys("/no/such/folder\r")
	b.wait(`document.querySelector("#problem") && document.querySelector("#path").value === "/no/such/folder"`)
	b.review("add-mistake")

	testfiles.Must(t, config.Edit(s.Machine().File, func(cfg *config.Settings) { cfg.Folders[0].Schedule = []string{"03:15"} }))
	b.open("/settings")
	b.checkText("Has its own schedule", "03:15", "Back up other folders")
	b.review("own-schedule")
}
