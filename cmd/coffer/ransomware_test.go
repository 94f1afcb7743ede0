package main

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"coffer/internal/config"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

const lostPhotos = 12

func photoName(i int) string { return fmt.Sprintf("files/album/%d.jpg", i) }

// withPhotos sets a person up who has backed up an album, which makes up most of their files.
func withPhotos(t *testing.T) *testUser {
	t.Helper()
	p := withFilesFolder(t)
	for i := range lostPhotos {
		p.write(photoName(i), fmt.Sprint("photo ", i))
	}
	p.run(exitOK, "backup")
	return p
}

// encryptAlbum replaces each photo by random bytes.
func (p *testUser) encryptAlbum() {
	for i := range lostPhotos {
		p.write(photoName(i), string(noiseOf(uint64(i), 300)))
	}
}

// noiseOf returns n random bytes, which depend only on the seed. No file format starts with the first one.
func noiseOf(seed uint64, n int) []byte {
	random := rand.New(rand.NewPCG(seed, 1))
	data := make([]byte, n)
	for i := range data {
		data[i] = byte(random.Uint32())
	}
	if n > 0 {
		data[0] = 0xfe
	}
	return data
}

func (p *testUser) deleteAlbum() {
	p.t.Helper()
	p.check(os.RemoveAll(p.path("files/album")))
	p.wantOutput("! 12 files disappeared from ~/files/album today", exitOK, "backup")
}

func (p *testUser) wantAlbum(in string) {
	p.t.Helper()
	for i := range lostPhotos {
		p.wantFile(filepath.Join(in, photoName(i)), fmt.Sprint("photo ", i))
	}
}

func (p *testUser) wantNoFile(name string) {
	p.t.Helper()
	if _, err := os.Lstat(p.path(name)); !os.IsNotExist(err) {
		p.t.Errorf("%s is there: %v", name, err)
	}
}

// keepOnlyLastBackup sets the harshest retention policy.
func (p *testUser) keepOnlyLastBackup() {
	p.check(config.Edit(p.open().File, func(u *config.Settings) { u.Keep = config.Keep{Monthly: 1} }))
}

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
func withHome(t *testing.T) *testUser {
	p := withFilesFolder(t)
	text := func(n int) string {
		return strings.Repeat(fmt.Sprint("dear anna, the bill no. ", n, " is due in may. "), 150)
	}
	for i := range 15 {
		p.write(fmt.Sprintf("files/Photos/%d/IMG_%04d.jpg", 2020+i%3, i), "\xff\xd8\xff\xe1"+string(noiseOf(uint64(i), 9000+i)))
		p.write(fmt.Sprintf("files/Documents/bill-%d.pdf", i), "%PDF-1.7\n"+text(i))
		p.write(fmt.Sprintf("files/Documents/note-%d.txt", i), text(100+i))
	}
	for i, name := range []string{
		".gnupg/pubring.kbx", ".ssh/id_ed25519", ".config/app/settings.ini", ".mozilla/firefox/x.default/prefs.js",
		".mozilla/firefox/x.default/logins.json", "Thesis/thesis.tex", "Thesis/.git/HEAD", "Thesis/.git/refs/heads/main",
	} {
		p.write("files/"+name, text(200+i))
	}
	p.write("files/.mozilla/firefox/x.default/places.sqlite", "SQLite format 3\x00"+string(make([]byte, 4080)))
	p.write("files/Thesis/.git/objects/ab/cdef", "\x78\x01"+string(noiseOf(99, 500)))
	return p
}

// attack applies a pattern to the files that selected accepts, and leaves a ransom note in their folders.
func (p *testUser) attack(how attackPattern, files map[string]string, selected func(name string) bool) {
	for i, name := range slices.Sorted(maps.Keys(files)) {
		if !selected(name) {
			continue
		}
		path := p.path("files", name)
		data := []byte(files[name])
		p.check(os.WriteFile(path, how.content(data, noiseOf(uint64(1000+i), len(data)+300)), 0o600))
		p.check(os.Rename(path, filepath.Join(filepath.Dir(path), how.rename(filepath.Base(path)))))
		testfiles.Write(p.t, filepath.Dir(path), "_note.txt", "Pay us.")
	}
}

// contents returns the files of the backed-up folder, without those in Replaced.
func (p *testUser) contents() map[string]string {
	files := make(map[string]string)
	top := os.DirFS(p.path("files"))
	p.check(fs.WalkDir(top, ".", func(name string, e fs.DirEntry, err error) error {
		if name == "Replaced" || strings.HasPrefix(name, "Later work ") {
			return fs.SkipDir
		}
		if err != nil || e.IsDir() {
			return err
		}
		data, err := fs.ReadFile(top, name)
		files[name] = string(data)
		return err
	}))
	return files
}

func (p *testUser) wantContents(want map[string]string) {
	p.t.Helper()
	if got := p.contents(); !maps.Equal(got, want) {
		p.t.Errorf("the files are\n%.12q\nwant\n%.12q", got, want)
	}
}

var rewindHint = regexp.MustCompile(`coffer restore ~/files --at (\w+) --exact`)

// suggestedRewind returns the ID in the rewind that an output suggests, or "".
func suggestedRewind(output string) string {
	if found := rewindHint.FindStringSubmatch(output); found != nil {
		return found[1]
	}
	return ""
}

// The attack starts in the hidden folders, and the service backs up in the middle of it.
func TestRewindUndoesRansomware(t *testing.T) {
	need.Slow(t)
	for _, how := range attackPatterns {
		t.Run(how.name, func(t *testing.T) {
			p := withHome(t)
			p.startService()
			p.run(exitOK, "backup")
			p.write("files/Documents/last.txt", strings.Repeat("the last edit before the attack ", 20))
			p.run(exitOK, "backup")
			want := p.contents()
			_, last := p.lastBackup("target")
			good := last.ID[:8]

			hidden := func(name string) bool { return name[0] == '.' }
			p.attack(how, want, hidden)
			p.run(exitOK, "backup")
			p.attack(how, want, func(name string) bool { return !hidden(name) })
			p.run(exitOK, "backup")
			p.write("files/later", "written after the attack")
			p.run(exitOK, "backup")

			status, recovery, suggestion := exitOK, exitOK, ""
			if how.noticed {
				status, recovery, suggestion = exitFailed, exitIncomplete, good
			}
			if out := p.run(status, "status"); suggestedRewind(out) != suggestion {
				t.Errorf("status must suggest %q:\n%s", suggestion, out)
			}
			next, out := p.recoverOnNewMachine(recovery)
			if suggestedRewind(out) != suggestion {
				t.Errorf("recover must suggest %q:\n%s", suggestion, out)
			}

			for _, machine := range []*testUser{next, p} {
				machine.run(exitOK, "restore", machine.path("files"), "--at", good, "--exact")
				machine.wantContents(want)
				if out := machine.run(exitOK, "backup"); strings.Contains(out, "!") {
					t.Errorf("the backup after the rewind warns:\n%s", out)
				}
			}
			p.run(exitOK, "status")
			p.run(exitOK, "restore", p.path("files"), "--to", p.path("out"))
		})
	}
}

// Only the disk that is offline has the later work, which would expire without the alert.
func TestAlertStaysOpenForOfflineLaterWork(t *testing.T) {
	need.Slow(t)
	p := withPhotos(t)
	p.addSecondTarget()
	p.run(exitOK, "backup")
	_, good := p.lastBackup("target")
	p.write("files/draft", "later work")
	p.backUpWithOffline("target")

	p.check(os.Rename(p.path("second"), p.path("safe")))
	p.check(os.Remove(p.path("files/draft")))
	p.encryptAlbum()
	p.wantOutput("look encrypted", exitTemporary, "backup")
	rewind := []string{"restore", "~/files", "--at", good.ID, "--exact"}
	p.wantGap("may have more of your later work", exitIncomplete, rewind...)
	p.wantAlbum(".")
	p.wantOutput("look encrypted", exitFailed, "status")

	p.check(os.Rename(p.path("safe"), p.path("second")))
	p.run(exitOK, rewind...)
	p.wantLaterWork("draft", "later work")
	p.wantOutput("No alert is open", exitOK, "dismiss")
}

func TestRewindClosesAlertDespiteUnreadableFile(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	p := withPhotos(t)
	p.Sh("echo secret >files/.viminfo; chmod 0 files/.viminfo")
	p.run(exitIncomplete, "backup")
	p.encryptAlbum()
	good := suggestedRewind(p.run(exitIncomplete, "backup"))

	p.wantOutput(".viminfo", exitIncomplete, "restore", "~/files", "--at", good, "--exact")
	p.wantAlbum(".")
	p.wantOutput("No alert is open", exitOK, "dismiss")
}

func TestAlertStopsExpiryUntilDismissed(t *testing.T) {
	p := withPhotos(t)
	p.keepOnlyLastBackup()
	p.encryptAlbum()
	p.wantOutput("! 12 files in ~/files look encrypted", exitOK, "backup")
	p.write("files/notes", "two")
	p.run(exitOK, "backup")

	// Restoring a part of the folder is no answer.
	ids := p.backupIDs("target")
	good := suggestedRewind(p.run(exitFailed, "status"))
	p.run(exitOK, "restore", p.path("files/album"), "--at", good, "--exact")
	p.run(exitOK, "forget", "--now")
	if got := p.backupIDs("target"); !slices.Equal(got, ids) {
		t.Errorf("the backups are %q, want %q", got, ids)
	}

	p.wantOutput("The alert for ~/files is dismissed", exitOK, "dismiss")
	p.wantOutput("No alert is open", exitOK, "dismiss")
	p.run(exitOK, "forget", "--now")
	if got := p.backupIDs("target"); len(got) != 1 {
		t.Errorf("the backups are %q, want only one", got)
	}
}

func TestRestoreAtChecksItsOwnSnapshot(t *testing.T) {
	p := withPhotos(t)
	p.encryptAlbum()
	p.run(exitOK, "backup")
	_, attacked := p.lastBackup("target")

	p.wantGap("12 files in ~/files/album look encrypted", exitIncomplete, "restore", p.path("files/album"))
	out := p.wantGap("look encrypted", exitIncomplete, "restore", p.path("files"), "--at", attacked.ID, "--exact")
	p.wantOutput("look encrypted", exitFailed, "status")
	p.runHint(out)
	p.wantAlbum("")
}

// The hidden files are too few for the restore's own check, so only the alert knows that the attack had started.
func TestRewindIntoAttackIsIncomplete(t *testing.T) {
	need.Slow(t)
	p := withPhotos(t)
	const key = "files/.ssh/key"
	p.write(key, strings.Repeat("private key\n", 400))
	p.run(exitOK, "backup")
	p.write(key, string(noiseOf(1, 4800)))
	p.run(exitOK, "backup")
	_, during := p.lastBackup("target")
	p.encryptAlbum()
	p.run(exitOK, "backup")

	const warning = "may contain files encrypted by ransomware"
	p.wantGap(warning, exitIncomplete, "restore", p.path(key), "--to", p.path("out"))
	out := p.wantGap(warning, exitIncomplete, "restore", p.path("files"), "--at", during.ID, "--exact")
	p.wantOutput("look encrypted", exitFailed, "status")

	p.runHint(out)
	if got := p.Read(key); !strings.HasPrefix(got, "private key") {
		t.Errorf("the key is still encrypted: %.20q", got)
	}
}

func TestUndoneRewindReopensAlert(t *testing.T) {
	need.Slow(t)
	p := withPhotos(t)
	p.encryptAlbum()
	good := suggestedRewind(p.run(exitOK, "backup"))
	p.run(exitOK, "restore", p.path("files"), "--at", good, "--exact")
	p.wantOutput("No alert is open", exitOK, "dismiss")

	p.run(exitOK, "restore", "--undo")
	p.wantOutput("look encrypted", exitOK, "backup")
	p.wantOutput("Its ransomware alert is closed", exitOK, "remove", p.path("files"))
}

func TestIgnoredAlertHidesNoDeletion(t *testing.T) {
	need.Slow(t)
	p := withPhotos(t)
	for i := range 60 {
		p.write(fmt.Sprintf("files/letters/%d.txt", i), fmt.Sprint("letter ", i))
	}
	p.run(exitOK, "backup")
	p.encryptAlbum()
	p.wantOutput("look encrypted", exitOK, "backup")

	p.Sh("rm -r files/letters")
	p.wantOutput("--missing", exitOK, "backup")
}

func TestRecoverOffersEarlierTime(t *testing.T) {
	p := withPhotos(t)
	p.write("files/draft", "later work")
	p.encryptAlbum()
	p.run(exitOK, "backup")

	next := newTestUser(t)
	s := next.startTerminal("recover", "--target", p.path("target"), "--paper-key", p.path("key"))
	s.Converse(titleWasStolen, "n", "Put your files back now?", "y")
	s.ExpectMatch(`Which backup of ~/files do you want(?s:.*)look encrypted(?s:.*)1  The one from before that(?s:.*)> `)
	s.SendLine("1")
	s.ExpectMatch(`Later backups have other versions of 13 files(?s:.*)✓ Your files are back`)
	next.wantAlbum("")
	next.wantLaterWork("draft", "later work")
}

// wantLaterWork requires a file in the only folder of later work.
func (p *testUser) wantLaterWork(name, want string) {
	p.t.Helper()
	found, _ := filepath.Glob(p.path("files/Later work *"))
	if len(found) != 1 {
		p.t.Fatalf("the folders of later work are %q", found)
	}
	p.wantFile(filepath.Join("files", filepath.Base(found[0]), name), want)
}

// Most files of a home are in hidden folders, and a shell writes its history after the deletion.
func TestRecoverAfterWholeFolderWasDeleted(t *testing.T) {
	p := withHome(t)
	p.run(exitOK, "backup")
	want := p.contents()
	p.check(os.RemoveAll(p.path("files")))
	p.write("files/.bash_history", "ls")
	want[".bash_history"] = "ls"
	p.run(exitOK, "backup")

	next, out := p.recoverOnNewMachine(exitIncomplete)
	next.runHint(out)
	next.wantContents(want)
}

func TestRecreatedProfileIsNotReportedAsRestored(t *testing.T) {
	p := withHome(t)
	p.run(exitOK, "backup")
	p.check(os.RemoveAll(p.path("files/.mozilla")))
	p.write("files/.mozilla/profiles.ini", "new")
	p.run(exitOK, "backup")

	p.runHint(p.wantGap("3 files that ~/files/.mozilla had", exitIncomplete, "restore", p.path("files/.mozilla")))
	p.wantFile("files/.mozilla/firefox/x.default/places.sqlite", "SQLite format 3\x00"+string(make([]byte, 4080)))
}

// The command of an event works for as long as the event is listed.
func TestDeletionIsAnEvent(t *testing.T) {
	p := withPhotos(t)
	p.keepOnlyLastBackup()
	p.deleteAlbum()
	p.run(exitOK, "forget", "--now")

	p.startService()
	p.run(exitOK, "backup")
	out := p.run(exitOK, "status")
	if !strings.Contains(out, "12 files disappeared from ~/files/album") {
		t.Errorf("status does not list the event:\n%s", out)
	}
	p.runHint(out)
	p.wantAlbum("")
}

func TestCleanupNeverChangesExitStatus(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	each := func(do func(i int)) {
		for i := range 60 {
			do(i)
		}
	}
	each(func(i int) {
		for _, name := range []string{"Downloads/%d.pdf", "Screenshots/%d.png", "Photos/%d.jpg", "Music/%d.flac", "clone/%d.c", "clone/.git/%d"} {
			name = fmt.Sprintf(name, i)
			p.write("files/"+name, strings.Repeat(name, 20))
		}
	})
	p.startService()
	p.run(exitOK, "backup")

	move := func(from, to string) {
		p.check(os.MkdirAll(filepath.Dir(p.path(to)), 0o700))
		p.check(os.Rename(p.path(from), p.path(to)))
	}
	for _, tidy := range []func(){
		func() { p.check(os.RemoveAll(p.path("files/Downloads"))) },
		func() { move("files/Screenshots", ".local/share/Trash/files/Screenshots") },
		func() {
			each(func(i int) { move(fmt.Sprintf("files/Photos/%d.jpg", i), fmt.Sprintf("files/Sorted/%d/a.jpg", i)) })
		},
		func() {
			each(func(i int) {
				p.check(os.Remove(p.path(fmt.Sprintf("files/Music/%d.flac", i))))
				p.write(fmt.Sprintf("files/Music/%d.flac.mp3", i), fmt.Sprint("ID3 song ", i))
			})
		},
		func() { p.check(os.RemoveAll(p.path("files/clone"))) },
	} {
		tidy()
		p.run(exitOK, "backup")
		p.run(exitOK, "status")
	}
}

func TestObsoleteSettingIsIgnored(t *testing.T) {
	p := withFilesFolder(t)
	file := p.open().File
	text, err := os.ReadFile(file)
	p.check(err)
	p.check(os.WriteFile(file, bytes.Replace(text, []byte("\n[[folder]]\n"), []byte("\n[[folder]]\nlosses = false\n"), 1), 0o600))

	p.run(exitOK, "backup")
	p.wantOutput("folder.losses no longer exists", exitFailed, "status")
	if _, out := p.recoverOnNewMachine(exitOK); !strings.Contains(out, "folder.losses") {
		t.Errorf("recover does not mention the setting:\n%s", out)
	}
}
