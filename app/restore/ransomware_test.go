package restore_test

import (
	"encoding/hex"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// A attackPattern is how a family of ransomware changes the content and the name of a file, according to public analyses.
type attackPattern struct {
	name    string
	content func(data, noise []byte) []byte // noise is longer than data
	rename  func(name string) string
	noticed bool
}

// stripes overwrites length bytes from start, and again after each gap. It also appends a footer.
func stripes(start, length, gap int) func(data, noise []byte) []byte {
	return func(data, noise []byte) []byte {
		data = slices.Clone(data)
		for at := start; at < len(data); at += length + gap {
			copy(data[at:min(at+length, len(data))], noise[at:])
		}
		return append(data, noise[len(data):][:300]...)
	}
}

func withHeader(header string) func(data, noise []byte) []byte {
	return func(data, noise []byte) []byte { return append([]byte(header), noise[:len(data)+200]...) }
}

func suffix(s string) func(string) string { return func(name string) string { return name + s } }

const noRepeat = 1 << 30

var attackPatterns = []attackPattern{
	{"first-4k", stripes(0, 4096, noRepeat), suffix(".locked"), true},
	{"random-names", stripes(0, 1<<18, noRepeat), func(name string) string { return hex.EncodeToString([]byte(name)) + ".Qx7" }, true},
	{"first-half", func(d, noise []byte) []byte { return stripes(0, len(d)/2, noRepeat)(d, noise) }, suffix(".locked"), true},
	{"stripes-1m", stripes(0, 1<<20, 1<<20), suffix(".locked"), true},
	{"stripes-64", stripes(0, 64, 128), suffix(".locked"), true},
	{"stripes-16", stripes(16, 16, 16), func(name string) string { return strings.ToLower(name) + ".locked" }, true},
	{"keeps-5-bytes", stripes(5, 153600, noRepeat), suffix(".locked"), true},
	{"own-header", withHeader("LOCKED!!\x00\x01\x00\x00"), suffix(".locked"), true},
	{"archives", withHeader("7z\xbc\xaf\x27\x1c\x00\x04"), suffix(".7z"), true},
	{"as-text", func(d, noise []byte) []byte { return hex.AppendEncode(nil, noise[:len(d)]) }, suffix(".k9x2"), true},
	{"same-names", withHeader(""), suffix(""), true},
	{"keeps-5-bytes-same-names", stripes(5, 153600, noRepeat), suffix(""), true}, // but only in files without a signature
	{"zeros", func(d, _ []byte) []byte { return make([]byte, len(d)) }, suffix(""), false},
}

// withHome sets a person up whose folder resembles a home: it has hidden folders, a Git repository and a browser
// profile.
func withHome(t *testing.T) *clitest.User {
	p := clitest.WithFilesFolder(t)
	text := func(n int) string {
		return strings.Repeat(fmt.Sprint("dear anna, the bill no. ", n, " is due in may. "), 150)
	}
	for i := range 15 {
		p.Write(fmt.Sprintf("files/Photos/%d/IMG_%04d.jpg", 2020+i%3, i), "\xff\xd8\xff\xe1"+string(clitest.NoiseOf(uint64(i), 9000+i)))
		p.Write(fmt.Sprintf("files/Documents/bill-%d.pdf", i), "%PDF-1.7\n"+text(i))
		p.Write(fmt.Sprintf("files/Documents/note-%d.txt", i), text(100+i))
	}
	for i, name := range []string{
		".gnupg/pubring.kbx", ".ssh/id_ed25519", ".config/app/settings.ini", ".mozilla/firefox/x.default/prefs.js",
		".mozilla/firefox/x.default/logins.json", "Thesis/thesis.tex", "Thesis/.git/HEAD", "Thesis/.git/refs/heads/main",
	} {
		p.Write("files/"+name, text(200+i))
	}
	p.Write("files/.mozilla/firefox/x.default/places.sqlite", "SQLite format 3\x00"+string(make([]byte, 4080)))
	p.Write("files/Thesis/.git/objects/ab/cdef", "\x78\x01"+string(clitest.NoiseOf(99, 500)))
	return p
}

// attack applies a pattern to the files that selected accepts, and leaves a ransom note in their folders.
func attack(p *clitest.User, how attackPattern, files map[string]string, selected func(name string) bool) {
	for i, name := range slices.Sorted(maps.Keys(files)) {
		if !selected(name) {
			continue
		}
		path := p.Path("files", name)
		data := []byte(files[name])
		p.Check(os.WriteFile(path, how.content(data, clitest.NoiseOf(uint64(1000+i), len(data)+300)), 0o600))
		p.Check(os.Rename(path, filepath.Join(filepath.Dir(path), how.rename(filepath.Base(path)))))
		testfiles.Write(p.T, filepath.Dir(path), "_note.txt", "Pay us.")
	}
}

// The attack starts in the hidden folders, and the service backs up in the middle of it.
func TestRewindUndoesRansomware(t *testing.T) {
	need.Slow(t)
	for _, how := range attackPatterns {
		t.Run(how.name, func(t *testing.T) {
			p := withHome(t)
			p.StartService()
			p.Coffer(cli.ExitOK, "backup")
			p.Write("files/Documents/last.txt", strings.Repeat("the last edit before the attack ", 20))
			p.Coffer(cli.ExitOK, "backup")
			want := p.Contents()
			_, last := p.LastBackup("target")
			good := last.ID[:8]

			hidden := func(name string) bool { return name[0] == '.' }
			attack(p, how, want, hidden)
			p.Coffer(cli.ExitOK, "backup")
			attack(p, how, want, func(name string) bool { return !hidden(name) })
			p.Coffer(cli.ExitOK, "backup")
			p.Write("files/later", "written after the attack")
			p.Coffer(cli.ExitOK, "backup")

			status, recovery, suggestion := cli.ExitOK, cli.ExitOK, ""
			if how.noticed {
				status, recovery, suggestion = cli.ExitFailed, cli.ExitIncomplete, good
			}
			if out := p.Coffer(status, "status"); clitest.SuggestedRewind(out) != suggestion {
				t.Errorf("status must suggest %q:\n%s", suggestion, out)
			}
			next, out := p.RecoverOnNewMachine(recovery)
			if clitest.SuggestedRewind(out) != suggestion {
				t.Errorf("recover must suggest %q:\n%s", suggestion, out)
			}

			for _, machine := range []*clitest.User{next, p} {
				machine.Coffer(cli.ExitOK, "restore", machine.Path("files"), "--at", good, "--exact")
				machine.WantContents(want)
				if out := machine.Coffer(cli.ExitOK, "backup"); strings.Contains(out, "!") {
					t.Errorf("the backup after the rewind warns:\n%s", out)
				}
			}
			p.Coffer(cli.ExitOK, "status")
			p.Coffer(cli.ExitOK, "restore", p.Path("files"), "--to", p.Path("out"))
		})
	}
}

// Only the disk that is offline has the later work, which would expire without the reminder.
func TestReminderKeepsOfflineLaterWork(t *testing.T) {
	need.Slow(t)
	p := clitest.WithPhotos(t)
	p.AddSecondTarget()
	p.KeepOnlyLastBackup()
	p.Coffer(cli.ExitOK, "backup")
	_, good := p.LastBackup("target")
	p.Write("files/draft", "later work")
	p.BackUpWithOffline("target")

	p.Check(os.Rename(p.Path("second"), p.Path("safe")))
	p.Check(os.Remove(p.Path("files/draft")))
	p.EncryptAlbum()
	p.WantOutput("look encrypted", cli.ExitTemporary, "backup")
	rewind := []string{"restore", "~/files", "--at", good.ID, "--exact"}
	p.WantGap("may have more of your later work", cli.ExitIncomplete, rewind...)
	p.WantAlbum(".")

	p.Check(os.Rename(p.Path("safe"), p.Path("second")))
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "forget", "--now")

	// The last clean snapshot, to which the reminder offers another rewind, is the one with the draft.
	p.RunHint(p.Coffer(cli.ExitFailed, "status"))
	p.WantFile("files/draft", "later work")
}

const reminderText = "You rewound ~/files after a ransomware alert"

func TestReminderHoldsOnlyTheAttack(t *testing.T) {
	need.Slow(t)
	p := clitest.WithPhotos(t)
	p.KeepOnlyLastBackup()
	p.EncryptAlbum()
	p.RunHint(p.Coffer(cli.ExitOK, "backup"))
	held := p.BackupIDs("target")

	for _, text := range []string{"two", "three"} {
		p.Write("files/notes", text)
		p.Coffer(cli.ExitOK, "backup")
	}
	_, last := p.LastBackup("target")
	p.Coffer(cli.ExitOK, "forget", "--now")
	if got := p.BackupIDs("target"); len(got) != len(held)+1 || last.Alert != nil {
		t.Errorf("the backups are %q, want %q and the last one, whose alert is %+v", got, held, last.Alert)
	}

	p.WantOutput("coffer key replace", cli.ExitFailed, "status")
	p.WantOutput("The reminder for ~/files is dismissed", cli.ExitOK, "dismiss", "--reminder", p.Path("files"))
	p.Coffer(cli.ExitOK, "forget", "--now")
	if got := p.BackupIDs("target"); len(got) != 1 {
		t.Errorf("the backups are %q, want only one", got)
	}
}

// The ransomware has also destroyed the connected disk, which had the suggested snapshot.
func TestRewindOffersEarlierBackupOnOtherDisk(t *testing.T) {
	need.Slow(t)
	p := clitest.WithPhotos(t)
	p.AddSecondTarget()
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/notes", "two")
	p.BackUpWithOffline("second")
	p.Sh("mv second drawer")
	p.EncryptAlbum()
	good := clitest.SuggestedRewind(p.Coffer(cli.ExitTemporary, "backup"))
	p.Sh("rm -r target; mv drawer second")

	attacked := p.Contents()
	out := p.Coffer(cli.ExitTemporary, "restore", "~/files", "--at", good, "--exact")
	p.WantContents(attacked)
	_, advice, _ := strings.Cut(out, "If that backup is lost, use the earlier one from")
	p.Coffer(cli.ExitIncomplete, "restore", "~/files", "--at", clitest.SuggestedRewind(advice), "--exact")
	p.WantAlbum(".")
}

// The newest version of the thesis is in no backup, and the attack has missed it.
func TestLaterWorkHasNewestIntactVersion(t *testing.T) {
	p := clitest.WithPhotos(t)
	p.Write("files/thesis", "chapter 2")
	p.EncryptAlbum()
	good := clitest.SuggestedRewind(p.Coffer(cli.ExitOK, "backup"))
	p.Write("files/thesis", "chapter 3")

	p.WantOutput("Later versions of 1 file", cli.ExitOK, "restore", "~/files", "--at", good, "--exact")
	p.WantLaterWork("thesis", "chapter 3")
	if got := p.Sh("cat files/Replaced/*/Later*/thesis"); got != "chapter 2" {
		t.Errorf("Replaced has %q", got)
	}
}

// The newest snapshot only repeats an old copy of the file, which it could not read.
func TestLaterWorkPrefersVersionReadLast(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	p := clitest.WithFilesFolder(t)
	p.AddSecondTarget()
	p.Coffer(cli.ExitOK, "backup")
	_, good := p.LastBackup("target")
	p.Write("files/draft", "first")
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/draft", "second")
	p.BackUpWithOffline("second")
	p.Sh("chmod 0 files/draft")
	p.BackUpWithOffline("target")

	p.Check(os.Remove(p.Path("files/draft")))
	p.Coffer(cli.ExitOK, "restore", "~/files", "--at", good.ID, "--exact")
	p.WantLaterWork("draft", "second")
}

// The newest snapshot repeats the intact version, and an older one on another target has the encrypted one.
func TestLaterWorkShowsIntactVersion(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	p := clitest.WithFilesFolder(t)
	p.AddSecondTarget()
	p.Coffer(cli.ExitOK, "backup")
	_, good := p.LastBackup("target")
	p.Write("files/draft", "intact")
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/draft", string(clitest.NoiseOf(1, 300)))
	p.BackUpWithOffline("second")
	p.Sh("chmod 0 files/draft")
	p.BackUpWithOffline("target")

	p.Check(os.Remove(p.Path("files/draft")))
	p.Coffer(cli.ExitOK, "restore", "~/files", "--at", good.ID, "--exact")
	p.WantLaterWork("draft", "intact")
}

func TestIncompleteRewindAnswersAlert(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	p := clitest.WithPhotos(t)
	p.Sh("echo secret >files/.viminfo; chmod 0 files/.viminfo")
	p.Coffer(cli.ExitIncomplete, "backup")
	p.EncryptAlbum()
	good := clitest.SuggestedRewind(p.Coffer(cli.ExitIncomplete, "backup"))

	p.WantOutput(".viminfo", cli.ExitIncomplete, "restore", "~/files", "--at", good, "--exact")
	p.WantAlbum(".")
	p.WantOutput("The reminder for ~/files is dismissed", cli.ExitOK, "dismiss")
}

func TestAlertStopsExpiryUntilDismissed(t *testing.T) {
	p := clitest.WithPhotos(t)
	p.KeepOnlyLastBackup()
	p.EncryptAlbum()
	p.WantOutput("! 12 files in ~/files look encrypted", cli.ExitOK, "backup")
	p.Write("files/notes", "two")
	p.Coffer(cli.ExitOK, "backup")

	// Restoring a part of the folder is no answer.
	ids := p.BackupIDs("target")
	good := clitest.SuggestedRewind(p.Coffer(cli.ExitFailed, "status"))
	p.Coffer(cli.ExitOK, "restore", p.Path("files/album"), "--at", good, "--exact")
	p.Coffer(cli.ExitOK, "forget", "--now")
	if got := p.BackupIDs("target"); !slices.Equal(got, ids) {
		t.Errorf("the backups are %q, want %q", got, ids)
	}

	p.WantOutput("No reminder is open", cli.ExitOK, "dismiss", "--reminder")
	p.WantOutput("The alert for ~/files is dismissed", cli.ExitOK, "dismiss")
	p.WantOutput("No alert is open", cli.ExitOK, "dismiss")
	p.Coffer(cli.ExitOK, "forget", "--now")
	if got := p.BackupIDs("target"); len(got) != 1 {
		t.Errorf("the backups are %q, want only one", got)
	}
}

func TestRestoreAtChecksItsOwnSnapshot(t *testing.T) {
	p := clitest.WithPhotos(t)
	p.EncryptAlbum()
	p.Coffer(cli.ExitOK, "backup")
	_, attacked := p.LastBackup("target")

	p.WantGap("12 files in ~/files/album look encrypted", cli.ExitIncomplete, "restore", p.Path("files/album"))
	out := p.WantGap("look encrypted", cli.ExitIncomplete, "restore", p.Path("files"), "--at", attacked.ID, "--exact")
	p.WantOutput("look encrypted", cli.ExitFailed, "status")
	p.RunHint(out)
	p.WantAlbum("")
}

// The hidden files are too few for the restore's own check, so only the alert knows that the attack had started.
func TestRewindIntoAttackIsIncomplete(t *testing.T) {
	need.Slow(t)
	p := clitest.WithPhotos(t)
	const key = "files/.ssh/key"
	p.Write(key, strings.Repeat("private key\n", 400))
	p.Coffer(cli.ExitOK, "backup")
	p.Write(key, string(clitest.NoiseOf(1, 4800)))
	p.Coffer(cli.ExitOK, "backup")
	_, during := p.LastBackup("target")
	p.EncryptAlbum()
	p.Coffer(cli.ExitOK, "backup")

	const warning = "may contain files encrypted by ransomware"
	p.WantGap(warning, cli.ExitIncomplete, "restore", p.Path(key), "--to", p.Path("out"))
	out := p.WantGap(warning, cli.ExitIncomplete, "restore", p.Path("files"), "--at", during.ID, "--exact")
	p.WantOutput("look encrypted", cli.ExitFailed, "status")

	p.RunHint(out)
	if got := p.Read(key); !strings.HasPrefix(got, "private key") {
		t.Errorf("the key is still encrypted: %.20q", got)
	}
}

func TestUndoneRewindReopensAlert(t *testing.T) {
	need.Slow(t)
	p := clitest.WithPhotos(t)
	p.EncryptAlbum()
	good := clitest.SuggestedRewind(p.Coffer(cli.ExitOK, "backup"))
	p.Coffer(cli.ExitOK, "restore", p.Path("files"), "--at", good, "--exact")
	p.WantOutput(reminderText, cli.ExitFailed, "status")

	p.Coffer(cli.ExitOK, "restore", "--undo")
	p.WantOutput("look encrypted", cli.ExitOK, "backup")
	p.WantOutput("Its ransomware alert is closed", cli.ExitOK, "remove", p.Path("files"))
}

func TestIgnoredAlertHidesNoDeletion(t *testing.T) {
	need.Slow(t)
	p := clitest.WithPhotos(t)
	for i := range 60 {
		p.Write(fmt.Sprintf("files/letters/%d.txt", i), fmt.Sprint("letter ", i))
	}
	p.Coffer(cli.ExitOK, "backup")
	p.EncryptAlbum()
	p.WantOutput("look encrypted", cli.ExitOK, "backup")

	p.Sh("rm -r files/letters")
	p.WantOutput("--missing", cli.ExitOK, "backup")
}

func TestRecoverOffersEarlierTime(t *testing.T) {
	p := clitest.WithPhotos(t)
	p.Write("files/draft", "later work")
	p.EncryptAlbum()
	p.Coffer(cli.ExitOK, "backup")

	next := clitest.NewUser(t)
	s := next.Terminal("recover", "--target", p.Path("target"), "--paper-key", p.Path("key"))
	s.Converse(clitest.TitleWasStolen, "n", "Put your files back now?", "y")
	s.ExpectMatch(`Which backup of ~/files do you want(?s:.*)look encrypted(?s:.*)1  The one from before that(?s:.*)> `)
	s.SendLine("1")
	s.ExpectMatch(`Later versions of 13 files(?s:.*)✓ Your files are back(?s:.*)coffer key replace`)
	next.WantAlbum("")
	next.WantLaterWork("draft", "later work")
}

// Most files of a home are in hidden folders, and a shell writes its history after the deletion.
func TestRecoverAfterWholeFolderWasDeleted(t *testing.T) {
	p := withHome(t)
	p.Coffer(cli.ExitOK, "backup")
	want := p.Contents()
	p.Check(os.RemoveAll(p.Path("files")))
	p.Write("files/.bash_history", "ls")
	want[".bash_history"] = "ls"
	p.Coffer(cli.ExitOK, "backup")

	next, out := p.RecoverOnNewMachine(cli.ExitIncomplete)
	next.RunHint(out)
	next.WantContents(want)
}

// A deletion never takes the other files back in time.
func TestRecoverOffersDeletedFiles(t *testing.T) {
	need.Slow(t)
	p := clitest.WithPhotos(t)
	p.DeleteAlbum()
	p.Write("files/notes", "written after the deletion")
	p.Coffer(cli.ExitOK, "backup")

	for answer, result := range map[string]string{"y": "✓ Your files are back", "n": "--missing"} {
		next := clitest.NewUser(t)
		s := next.Terminal("recover", "--target", p.Path("target"), "--paper-key", p.Path("key"))
		s.Converse(clitest.TitleWasStolen, "n", "lacks files that earlier ones have", "y", "Add the files that were deleted from ~/files/album?", answer, result)
		next.WantFile("files/notes", "written after the deletion")
		if answer == "y" {
			next.WantAlbum("")
		} else {
			next.WantNoFile(clitest.PhotoName(0))
		}
	}
}

func TestRecreatedProfileIsNotReportedAsRestored(t *testing.T) {
	p := withHome(t)
	p.Coffer(cli.ExitOK, "backup")
	p.Check(os.RemoveAll(p.Path("files/.mozilla")))
	p.Write("files/.mozilla/profiles.ini", "new")
	p.Coffer(cli.ExitOK, "backup")

	p.RunHint(p.WantGap("3 files that ~/files/.mozilla/firefox/x.default had", cli.ExitIncomplete, "restore", p.Path("files/.mozilla")))
	p.WantFile("files/.mozilla/firefox/x.default/places.sqlite", "SQLite format 3\x00"+string(make([]byte, 4080)))
}

// The command of an event works for as long as the event is listed.
func TestDeletionIsAnEvent(t *testing.T) {
	p := clitest.WithPhotos(t)
	p.KeepOnlyLastBackup()
	p.DeleteAlbum()
	p.Coffer(cli.ExitOK, "forget", "--now")

	p.StartService()
	p.Coffer(cli.ExitOK, "backup")
	out := p.Coffer(cli.ExitOK, "status")
	if !strings.Contains(out, "12 files disappeared from ~/files/album") {
		t.Errorf("status does not list the event:\n%s", out)
	}
	p.RunHint(out)
	p.WantAlbum("")
}

func TestCleanupNeverChangesExitStatus(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	each := func(do func(i int)) {
		for i := range 60 {
			do(i)
		}
	}
	each(func(i int) {
		for _, name := range []string{"Downloads/%d.pdf", "Screenshots/%d.png", "Photos/%d.jpg", "Music/%d.flac", "clone/%d.c", "clone/.git/%d"} {
			name = fmt.Sprintf(name, i)
			p.Write("files/"+name, strings.Repeat(name, 20))
		}
	})
	p.StartService()
	p.Coffer(cli.ExitOK, "backup")

	move := func(from, to string) {
		p.Check(os.MkdirAll(filepath.Dir(p.Path(to)), 0o700))
		p.Check(os.Rename(p.Path(from), p.Path(to)))
	}
	for _, tidy := range []func(){
		func() { p.Check(os.RemoveAll(p.Path("files/Downloads"))) },
		func() { move("files/Screenshots", ".local/share/Trash/files/Screenshots") },
		func() {
			each(func(i int) { move(fmt.Sprintf("files/Photos/%d.jpg", i), fmt.Sprintf("files/Sorted/%d/a.jpg", i)) })
		},
		func() {
			each(func(i int) {
				p.Check(os.Remove(p.Path(fmt.Sprintf("files/Music/%d.flac", i))))
				p.Write(fmt.Sprintf("files/Music/%d.flac.mp3", i), fmt.Sprint("ID3 song ", i))
			})
		},
		func() { p.Check(os.RemoveAll(p.Path("files/clone"))) },
	} {
		tidy()
		p.Coffer(cli.ExitOK, "backup")
		p.Coffer(cli.ExitOK, "status")
	}
}
