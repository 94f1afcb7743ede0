package web

import (
	"context"
	"fmt"
	"html"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"coffer/app/restore"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/action"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testmount"
)

// writeMany writes n text files, whose names follow a pattern with one %d.
func writeMany(t *testing.T, dir, pattern string, n int, text string) {
	for i := range n {
		name := fmt.Sprintf(pattern, i)
		testfiles.Write(t, dir, name, strings.Repeat(text+" "+name+"\n", 20))
	}
}

// encryptAll plays ransomware. It replaces each file that matches one of the patterns by noise under a new name, and
// leaves a note.
func encryptAll(t *testing.T, dir string, patterns ...string) {
	t.Helper()
	random := rand.NewChaCha8([32]byte{})
	for _, pattern := range patterns {
		files, err := filepath.Glob(filepath.Join(dir, pattern))
		testfiles.Must(t, err)
		for _, file := range files {
			info, err := os.Stat(file)
			testfiles.Must(t, err)
			noise := make([]byte, info.Size()+256)
			for !tree.LooksEncrypted(noise) {
				_, _ = random.Read(noise) // it cannot fail
			}
			testfiles.Must(t, os.WriteFile(file, noise, 0o600))
			testfiles.Must(t, os.Rename(file, file+".locked"))
		}
	}
	testfiles.Write(t, dir, "HOW TO DECRYPT.txt", "Pay us.")
}

// holdOpen lets the program "sleep" keep a file open until release is called or the test ends.
func holdOpen(t *testing.T, path string) (release func()) {
	t.Helper()
	file, err := os.Open(path)
	testfiles.Must(t, err)
	defer file.Close()

	ctx, kill := context.WithCancel(t.Context())
	holder := exec.CommandContext(ctx, "sleep", "3600")
	holder.Stdin = file
	testfiles.Must(t, holder.Start())
	release = func() {
		kill()
		_ = holder.Wait() // it reports the kill
	}
	t.Cleanup(release)
	return release
}

// rewindUser is a signed-in user who follows links and submits the forms of the page that they see.
type rewindUser struct {
	*site
	client *http.Client
	page   string
}

// newRewindUser returns a user with 60 letters and 60 photos, and a backup from two hours ago.
func newRewindUser(t *testing.T) *rewindUser {
	s := emptySite(t)
	writeMany(t, s.home(""), "Documents/letter %d.txt", 60, "Dear Anna")
	writeMany(t, s.home(""), "Photos/Rome/%d.jpg", 60, "photo")
	s.write(".config/editor", "dark")
	s.backUp(time.Now().Add(-2 * time.Hour))
	return &rewindUser{site: s, client: s.client(t)}
}

func (u *rewindUser) open(path string) {
	u.t.Helper()
	resp, body := u.get(u.t, u.client, path)
	u.page = html.UnescapeString(body)
	if resp.StatusCode != http.StatusOK {
		u.t.Fatalf("%s: %s\n%s", path, resp.Status, u.page)
	}
}

// checkText checks that the page contains each text, or lacks it if it begins with "!".
func (u *rewindUser) checkText(texts ...string) {
	u.t.Helper()
	for _, text := range texts {
		if text, unwanted := strings.CutPrefix(text, "!"); strings.Contains(u.page, text) == unwanted {
			u.t.Fatalf("contains %q: %v, in\n%s", text, unwanted, u.page)
		}
	}
}

func (u *rewindUser) find(pattern string) string {
	u.t.Helper()
	found := regexp.MustCompile(pattern).FindStringSubmatch(u.page)
	if found == nil {
		u.t.Fatalf("no %s in\n%s", pattern, u.page)
	}
	return found[1]
}

func (u *rewindUser) followLink(text string) {
	u.t.Helper()
	u.open(strings.TrimPrefix(u.find(`href="([^"]+)"[^>]*>`+text), u.access.root))
}

// form returns the fields that the button for a mode would send.
func (u *rewindUser) form(mode string) url.Values {
	u.t.Helper()
	u.checkText(`name="mode" value="` + mode + `"`)
	field := func(name string) []string { return []string{u.find(`name="` + name + `" value="([^"]+)"`)} }
	return url.Values{"path": field("path"), "backup": field("backup"), "mode": {mode}}
}

func (u *rewindUser) submit(path string, form url.Values, status int) {
	u.t.Helper()
	resp, body := u.post(u.t, u.client, path, form)
	u.page = html.UnescapeString(body)
	if resp.StatusCode != status {
		u.t.Fatalf("%s: %s\n%s", path, resp.Status, u.page)
	}
}

// submitRestore submits a form, and waits for the result.
func (u *rewindUser) submitRestore(path string, form url.Values) {
	u.t.Helper()
	u.page = u.restore(u.t, u.client, path, form)
}

func (u *rewindUser) submitRewind(form url.Values) {
	u.t.Helper()
	u.submitRestore("/files/back", form)
}

// reviewAttack opens the preview that the ransomware alert suggests.
func (u *rewindUser) reviewAttack() {
	u.t.Helper()
	u.open(rewindLink("~", u.Machine().Alerts()[0].Before.ID))
}

// checkSuggestion checks that the page has one primary control, and that its tag or text contains want.
func (u *rewindUser) checkSuggestion(want string) {
	u.t.Helper()
	all := regexp.MustCompile(`<\w+ class="[^"]*\bprimary\b.*?</(a|button)>`).FindAllString(u.page, -1)
	if len(all) != 1 || !strings.Contains(all[0], want) {
		u.t.Fatalf("the page suggests %q, want %q", all, want)
	}
}

func (u *rewindUser) undoForm() url.Values {
	u.t.Helper()
	return url.Values{"run": {u.find(`name="run" value="([^"]+)"`)}}
}

func (u *rewindUser) files(skip ...string) map[string]string {
	return testfiles.Describe(u.t, u.home(""), skip...)
}

// contents returns the text of each file in the home folder. Unlike files, it ignores the times of folders.
func (u *rewindUser) contents() map[string]string {
	all := make(map[string]string)
	home := os.DirFS(u.home(""))
	testfiles.Must(u.t, fs.WalkDir(home, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := fs.ReadFile(home, name)
		all[name] = string(content)
		return err
	}))
	return all
}

func (u *rewindUser) simulateAttack() {
	encryptAll(u.t, u.home(""), "Documents/*", ".config/*")
	u.backUp(time.Now())
}

func TestRewindAfterAttack(t *testing.T) {
	u := newRewindUser(t)
	good := u.files()
	u.simulateAttack()
	attacked := u.files()

	u.open("/")
	u.checkText("61 files suddenly look scrambled", "!Everything is backed up")
	u.open("/files?path=~/Documents")
	u.checkText("61 encrypted", "!Put back all")
	u.checkSuggestion("See what to do")
	u.reviewAttack()
	u.checkText("the first sign of the attack", "61 files come back", "62 encrypted or newer files are set aside", "HOW TO DECRYPT.txt")
	u.checkSuggestion(`value="exact"`)
	testfiles.WantEqual(t, u.files(), attacked)

	u.submitRewind(u.form("exact"))
	u.checkText("Your files are back as they were", `data-state="ok"`, "61 files restored", "Replaced/")
	testfiles.WantEqual(t, u.files("/Replaced", "/Later work *"), good)
	undo := u.undoForm()

	u.open("/")
	u.checkText("Everything is backed up", "!look scrambled")
	u.open("/files?path=~/Documents")
	u.checkText("Review or undo", "Before 61 files were encrypted", "letter 1.txt.locked", "!Put back all")

	u.submit("/files/undo", undo, http.StatusSeeOther)
	u.open("/files/result")
	u.checkText("Undone", `!name="run"`)
	testfiles.WantEqual(t, u.files(), attacked)
	u.submit("/files/undo", undo, http.StatusConflict)
}

// Following the suggestions from the alert takes four clicks, including Eject and Done.
func TestRansomwareClicks(t *testing.T) {
	u := newRewindUser(t)
	good := u.contents()
	u.simulateAttack()

	u.set("ok")
	u.open("/")
	u.checkSuggestion("Eject Backup")
	u.submit("/eject", url.Values{"target": {u.find(`primary" name="target" value="([^"]+)"`)}}, http.StatusSeeOther)

	u.set("waiting")
	u.open("/")
	u.checkSuggestion("The computer has been cleaned")
	resp, _ := u.post(t, u.client, "/cleaned", url.Values{"source": {u.find(`primary" name="source" value="([^"]+)"`)}})
	u.set("ok")
	u.open(strings.TrimPrefix(resp.Header.Get("Location"), u.access.root))

	u.checkSuggestion("Take everything back")
	u.submitRewind(u.form("exact"))
	u.checkText("The malware may have copied your backup key", "key replace")

	u.checkSuggestion(">Done<")
	u.followLink("Done")
	u.checkText("Everything is backed up")
	restored := u.contents()
	maps.DeleteFunc(restored, func(name, _ string) bool {
		return strings.HasPrefix(name, "Replaced/") || strings.HasPrefix(name, "Later work ")
	})
	testfiles.WantEqual(t, restored, good)

	// The advice about the key stays until the user dismisses it.
	u.checkText("Finish up after the attack", "The malware may have copied your backup key")
	u.submit("/dismiss/rewind", url.Values{"path": {u.find(`dismiss/rewind"(?s:.*?)name="path" value="([^"]+)"`)}}, http.StatusSeeOther)
	u.open("/")
	u.checkText("!Finish up after the attack")
}

// The disk cannot hold both the encrypted files and the restored ones.
func TestRewindMakesRoom(t *testing.T) {
	need.Slow(t)
	need.Mounts(t)
	for mode, saved := range map[string]bool{"room": true, "discard": false} {
		u := newRewindUser(t)
		disk := u.home("Disk")
		testfiles.Must(t, os.Mkdir(disk, 0o700))
		testfiles.Must(t, testmount.Mount("tmpfs", disk, "tmpfs", 0, "size=2m"))
		t.Cleanup(func() { testfiles.Must(t, testmount.Unmount(disk, testmount.Detach)) })
		writeMany(t, disk, "%d.txt", 20, strings.Repeat("long ", 700))
		u.backUp(time.Now().Add(-time.Hour))
		good := testfiles.Describe(t, disk)
		cat, err := catalog.Open(t.Context(), u.machine.Load(), catalog.Query{})
		testfiles.Must(t, err)

		encryptAll(t, disk, "*.txt")
		if saved {
			u.backUp(time.Now())
		}
		u.open(previewLink("~", cat.Current(time.Time{})[0].ID, modeExact))
		u.checkText("it has only", `!value="exact"`)
		u.submitRewind(u.form(mode))
		u.checkText("Your files are back as they were", "To make room", "!Nothing was deleted", `!name="run"`)
		testfiles.WantEqual(t, testfiles.Describe(t, disk, "/Replaced", "/Later work *"), good)
	}
}

func TestRewindAfterDeletion(t *testing.T) {
	u := newRewindUser(t)
	photos := testfiles.Describe(t, u.home("Photos/Rome"))
	testfiles.Must(t, os.RemoveAll(u.home("Photos/Rome")))
	u.backUp(time.Now())
	u.write("Documents/letter 1.txt", "newer")

	u.open("/")
	u.checkText("Everything is backed up", "60 files deleted")
	u.open("/files?path=~/Documents")
	u.checkText("!60 files were deleted", "Changes in all folders")
	u.open("/files?path=~/Photos")
	u.checkText("Before 60 files were deleted")
	deletion := u.Machine().Deletions()[0]
	u.open(rewindLink(deletion.Path, deletion.Before.ID))
	u.checkText("deleted from “Rome”", "before the deletion")
	u.checkSuggestion("Put back 60 photos")
	u.followLink("Do this for all my files")
	u.checkText("1 file keeps its changes")
	u.checkSuggestion(`value="missing"`)

	form := u.form("missing")
	u.submitRewind(form)
	u.checkText("60 deleted photos are back", "1 existing file had changed", `data-state="ok"`)
	testfiles.WantEqual(t, testfiles.Describe(t, u.home("Photos/Rome")), photos)
	if got, _ := os.ReadFile(u.home("Documents/letter 1.txt")); string(got) != "newer" {
		t.Errorf("the newer letter contains %q", got)
	}

	// Writing nothing is not a success, and must not offer to undo the restore before it.
	u.submitRewind(form)
	u.checkText("No file was put back", `data-state="problem"`, `!name="run"`)
}

func TestRenamedFolderIsNotDeleted(t *testing.T) {
	u := newRewindUser(t)
	testfiles.Must(t, os.Rename(u.home("Photos/Rome"), u.home("Photos/Italy")))
	u.backUp(time.Now())

	u.open("/files?path=~/Photos")
	u.checkText("Moved today", "!Deleted today", "!was deleted")
	u.open("/files?path=~/Photos/Rome")
	u.checkText("was moved or renamed")
}

func TestDismissAlert(t *testing.T) {
	u := newRewindUser(t)
	u.simulateAttack()
	u.submit("/dismiss", url.Values{"source": {"/elsewhere"}}, http.StatusConflict)

	// The status of the service may lag behind, but the overview does not.
	u.set("ransomware")
	u.open("/")
	u.submit("/dismiss", url.Values{"source": {u.find(`name="source" value="([^"]+)"`)}}, http.StatusSeeOther)
	u.open("/")
	u.checkText("!look scrambled", "!Ransomware")
	if alerts := u.Machine().Alerts(); len(alerts) > 0 {
		t.Errorf("still open: %v", alerts)
	}
}

// The button must not reverse a later restore, which the user may have made in a terminal.
func TestUndoOnlyOwnRewind(t *testing.T) {
	need.Slow(t)
	u := newRewindUser(t)
	u.simulateAttack()
	u.reviewAttack()
	u.submitRewind(u.form("exact"))
	undo := u.undoForm()

	s, _ := u.newSession()
	_, err := restore.Run(t.Context(), s, u.Machine(), restore.Request{
		Paths: []string{u.home("Photos/Rome/1.jpg")}, Options: catalog.RestoreOptions{To: u.home("Desktop"), At: time.Now().Add(-time.Hour)},
	})
	testfiles.Must(t, err)
	before := u.files()
	u.open("/files/result")
	u.checkText(`!name="run"`)
	u.submit("/files/undo", undo, http.StatusConflict)
	testfiles.WantEqual(t, u.files(), before)
}

func TestRewindWaitsForPrograms(t *testing.T) {
	need.Slow(t)
	u := newRewindUser(t)
	u.simulateAttack()
	u.reviewAttack()
	stale := u.form("exact")

	holdOpen(t, u.home("HOW TO DECRYPT.txt"))
	before := u.files()
	u.submitRewind(stale)
	u.checkText("Nothing was changed", "sleep has HOW TO DECRYPT.txt open", `!name="run"`)
	testfiles.WantEqual(t, u.files(), before)

	u.followLink("Check again")
	u.checkText("<b>sleep</b> is using", `!value="exact"`)
	u.submitRewind(u.form("force"))
	u.checkText("Your files are back as they were", "sleep still uses HOW TO DECRYPT.txt. Close it now")
}

// A page may stay open until its backup has expired. The rewind must then fail, and not take an earlier backup.
func TestRewindRefusals(t *testing.T) {
	need.Slow(t)
	u := newRewindUser(t)
	u.write("Documents/new", "new")
	u.backUp(time.Now().Add(-time.Hour))
	u.simulateAttack()
	u.reviewAttack()
	form := u.form("exact")
	before := u.files()

	for field, status := range map[string]int{
		"path=/etc": http.StatusNotFound, "path=": http.StatusBadRequest, "machine=other": http.StatusNotFound,
		"mode=": http.StatusBadRequest,
	} {
		name, value, _ := strings.Cut(field, "=")
		wrong := maps.Clone(form)
		wrong.Set(name, value)
		u.submit("/files/back", wrong, status)
	}

	cat, err := catalog.Open(t.Context(), u.Machine(), catalog.Query{})
	testfiles.Must(t, err)
	b, err := cat.ByID(form.Get("backup"))
	testfiles.Must(t, err)
	_, err = cat.Repository(b.Snapshot).Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{b.ID}})
	testfiles.Must(t, err)

	for _, id := range []string{"", b.ID} {
		form.Set("backup", id)
		u.submitRewind(form)
		u.checkText("Nothing was changed", "This backup no longer exists")
	}
	u.open(rewindLink("~", b.ID))
	u.checkText("This backup no longer exists", `!name="mode"`, "Choose another time", "use the earlier one from")
	testfiles.WantEqual(t, u.files(), before)
}

func TestRewindNeedsDisk(t *testing.T) {
	u := newRewindUser(t)
	u.simulateAttack()
	u.reviewAttack()
	form := u.form("exact")

	// An open target would follow its folder to the new name.
	testfiles.Must(t, os.Rename(u.disk(), u.disk()+".unplugged"))
	m, err := machine.Open(u.Machine().File, machine.Options{})
	testfiles.Must(t, err)
	u.machine.Store(m)

	u.reviewAttack()
	u.checkText("which is not connected", "data-live", `!name="mode"`)
	u.submitRewind(form)
	u.checkText("Nothing was changed", "which is not connected")
}

// Without the journal, as on a new machine, the timeline still finds an attack that several backups saw in parts.
func TestTimelineFindsSlowAttack(t *testing.T) {
	need.Slow(t)
	u := newRewindUser(t)
	good := u.files()
	for i := range 5 {
		encryptAll(t, u.home(""), fmt.Sprintf("Documents/letter %d[0-3].txt", i+1))
		u.backUp(time.Now().Add(time.Duration(i-5) * time.Minute))
	}
	testfiles.Must(t, os.RemoveAll(u.Machine().Journal().Dir))

	u.open("/files")
	u.followLink("20 encrypted")
	u.followLink("<svg.*Take everything back")
	u.submitRewind(u.form("exact"))
	testfiles.WantEqual(t, u.files("/Replaced", "/Later work *"), good)
}

// A hint to restore the missing files must not lead to a button that changes the others, even if no incident is known.
func TestHintPutsBackOnlyMissingFiles(t *testing.T) {
	u := newRewindUser(t)
	cat, err := u.Catalog(t.Context(), "")
	testfiles.Must(t, err)
	u.write("Documents/letter 1.txt", "newer")
	u.write("Documents/new", "new")
	want := u.contents()
	testfiles.Must(t, os.Remove(u.home("Documents/letter 2.txt")))

	id := cat.Current(time.Time{})[0].ID
	for _, link := range []string{rewindLink("~", id), u.buttonFor(action.RestoreMissing.For("~", id)).Link} {
		u.open(link)
		u.checkSuggestion(`value="missing">Put back 1 file`)
		u.checkText(`!value="exact"`)
	}
	u.submitRewind(u.form("missing"))
	testfiles.WantEqual(t, u.contents(), want)
}

// The preview of a backup from after the attack suggests the time before it.
func TestRewindToEncryptedBackup(t *testing.T) {
	u := newRewindUser(t)
	u.simulateAttack()
	u.open("/files")
	u.followLink("Take back to this time")
	u.checkSuggestion(u.Machine().Alerts()[0].Before.ID)

	testfiles.Must(t, os.Remove(u.home("Documents/letter 1.txt.locked")))
	u.open(previewLink("~", u.form("exact").Get("backup"), modeMissing))
	u.checkSuggestion(u.Machine().Alerts()[0].Before.ID)
}
