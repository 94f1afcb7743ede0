package e2e

import (
	"bufio"
	"errors"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/minio/minio-go/v7"

	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// write writes a file in the home folder.
func (w *windowsMachine) write(name, text string) { testfiles.Write(w.t, w.home(), name, text) }

// countInLog counts a message in the log of the service.
func (w *windowsMachine) countInLog(message string) int {
	log, _ := os.ReadFile(w.home(stateOnWindows, "service.log"))
	return strings.Count(string(log), `"message":"`+message+`"`)
}

// doubleClick starts the program as Explorer does, and shows the page that it gives to the browser.
func (w *windowsMachine) doubleClick(user *browserUser, args ...string) *testuser.Process {
	w.t.Helper()
	args = append([]string{windowsProgram(w.t, "explorer.exe"), "open", w.path(w.program)}, args...)
	click := w.linux.Start("wine", args...)

	opened := filepath.Join(w.at, "drive_c/opened.html")
	testuser.Eventually(w.t, "the browser", func() bool {
		_, err := os.Stat(opened)
		return err == nil
	})
	user.open("file://" + opened)
	must(w.t, os.Remove(opened))
	return click
}

// wantCleanExit waits for the end of a program that doubleClick has started.
func (w *windowsMachine) wantCleanExit(click *testuser.Process) {
	w.t.Helper()
	testuser.Eventually(w.t, "the end of the program", func() bool { return strings.Contains(click.Log(), "Ended:") })
	if said := click.Log(); !strings.Contains(said, "Ended: <nil>") || strings.Contains(said, "http://") {
		w.t.Errorf("after a double-click, the output is %q", said)
	}
}

// TestWindowsService follows a new user from the download to the day on which the machine is lost.
func TestWindowsService(t *testing.T) {
	t.Parallel()
	w := newWindows(t, true)
	w.write("Letters/2025/old.txt", "Dear Ben")
	w.program = w.home("Downloads", "coffer.exe")
	w.linux.Must("install", "-D", windowsProgram(t, "coffer.exe"), w.program)
	inHome := `C:\users\` + filepath.Base(w.home()) + `\`

	user := &browserUser{t: t, ctx: startChromium(t)}
	click := w.doubleClick(user)
	paper := user.setUp()
	w.wantCleanExit(click)

	shortcut, err := os.ReadFile(w.home("AppData/Roaming/Microsoft/Windows/Start Menu/Programs/coffer.lnk"))
	must(t, err)
	for _, want := range []string{`coffer.exe`, "web", `coffer\coffer.ico`} {
		// The file contains UTF-16.
		if !strings.Contains(strings.ReplaceAll(string(shortcut), "\x00", ""), want) {
			t.Errorf("the entry in the Start menu lacks %q: %q", want, shortcut)
		}
	}

	must(t, os.Remove(w.program))
	w.program = w.home("AppData/Local/coffer/coffer.exe")
	const runKey = `Software\Microsoft\Windows\CurrentVersion\Run`
	if got, want := w.explorer("get", runKey, "coffer"), `conhost.exe --headless `+inHome+`AppData\Local\coffer\coffer.exe service --supervise`; got != want {
		t.Errorf("at login, Windows runs\n%s\nwant\n%s", got, want)
	}
	w.waitForOutput(0, "Everything is backed up", "status")
	w.write("Letters/2025/new.txt", "Dear Anna")
	w.waitForOutput(0, "Dear Anna", "restore", "~/Letters/2025/new.txt", "--to", "-")
	w.explorer("rename", inHome+"Letters", inHome+"Post")
	w.waitForOutput(0, "Dear Anna", "restore", "~/Post/2025/new.txt", "--to", "-")

	w.must("s3", "on", "--listen", testuser.FreeAddress(t))
	s3 := s3Client(t, w.must("s3", "env", "--json"))
	testuser.Retry(t, "the S3 gateway", func() error {
		_ = s3.MakeBucket(t.Context(), "notes", minio.MakeBucketOptions{})
		return putObject(t, s3, "notes", "a/b", "milk")
	})
	w.must("s3", "add", "notes", "--no-backup")
	if got, err := getObject(t, s3, "notes", "a/b"); got != "milk" {
		t.Errorf("the S3 gateway returns %q, %v", got, err)
	}
	for _, noFileName := range []string{"2025-01-02T03:04:05Z.log", "c:/sha256:00", "logs/nul", `..\a`} {
		must(t, putObject(t, s3, "notes", noFileName, "eggs"))
		if got, err := getObject(t, s3, "notes", noFileName); got != "eggs" {
			t.Errorf("for the key %s, the S3 gateway returns %q, %v", noFileName, got, err)
		}
	}

	// After a power cut, another program has the port of the service.
	w.powerOff()
	w.powerOn()
	stranger, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer stranger.Close()
	go http.Serve(stranger, nil)
	w.write(stateOnWindows+"/control.sock", stranger.Addr().String()+" "+strings.Repeat("00", 32))
	w.waitForOutput(1, "so new changes are not backed up.\n  Start it: coffer service start", "status")
	click = w.doubleClick(user, "web")
	user.waitFor("Everything is backed up")
	w.wantCleanExit(click)

	// A newer program replaces the copy, although it runs.
	newer := *w
	newer.program = filepath.Join(t.TempDir(), "coffer.exe")
	w.linux.Must("cp", w.program, newer.program)
	released := time.Now().Add(time.Hour).Truncate(time.Second)
	must(t, os.Chtimes(newer.program, released, released))
	newer.must("service", "start")
	if info, err := os.Stat(w.program); err != nil || !info.ModTime().Equal(released) || w.countInLog("control socket") != 3 {
		t.Errorf("after the update: %v, %v, %d starts", info, err, w.countInLog("control socket"))
	}

	w.waitForOutput(0, "Everything is backed up", "status")
	page := w.openWebUI()
	page("/", "keep it plugged in", "safe to unplug") // the S3 gateway uses the disk
	page("/files?find=new.txt", "Post/2025", "Never saved")
	page("/files/file?path="+url.QueryEscape(inHome+`Post\2025\new.txt`), "Dear Anna", "never saved")

	w.must("off", "--yes")
	if _, err := os.Stat(w.home(stateOnWindows, "control.sock")); err == nil || w.explorer("get", runKey, "coffer") != "" {
		t.Error("the service runs after coffer off, or starts at the next login")
	}
	w.powerOff()

	// The new machine has the old disk.
	next := newWindows(t, true)
	next.linux.Must("cp", "-a", filepath.Join(w.disk, "coffer"), next.disk)
	click = next.doubleClick(user)
	user.recoverMachine(paper, "Do it later") // the takeover of the S3 gateway
	next.wantCleanExit(click)
	if b, err := os.ReadFile(next.home("Post/2025/new.txt")); string(b) != "Dear Anna" {
		t.Errorf("recovered on Windows: %q, %v", b, err)
	}

	linux := newMachine(t)
	linux.Write("key", strings.Join(paper, "\n"))
	linux.Must("coffer", "recover", "--yes", "--target", filepath.Join(w.disk, "coffer"), "--paper-key", linux.Path("key"))
	if b, err := os.ReadFile(linux.Path("Post/2025/new.txt")); string(b) != "Dear Anna" {
		t.Errorf("recovered on Linux: %q, %v", b, err)
	}
}

// openWebUI signs in with Chromium. The result waits until a view shows one text and not another one.
func (w *windowsMachine) openWebUI() func(path, want, not string) {
	link := strings.TrimSpace(w.must("web", "--print"))
	ctx := startChromium(w.t.(*testing.T))
	_ = chromedp.Do(ctx, chromedp.Navigate(link)) // the script of the page may interrupt this
	var base string
	testuser.Eventually(w.t, "the login", func() bool {
		const root = `document.readyState === "complete" && document.body.dataset.root ? location.href.slice(0, -1) : ""`
		base, _ = chromedp.Run(ctx, chromedp.Evaluate[string](root))
		return base != ""
	})
	return func(path, want, not string) {
		w.t.Helper()
		testuser.Eventually(w.t, path+" shows "+want+", and not "+not, func() bool {
			err := chromedp.Do(ctx, chromedp.Navigate(base+path))
			text, _ := chromedp.Run(ctx, chromedp.Evaluate[string]("document.body.innerText"))
			return err == nil && strings.Contains(text, want) && !strings.Contains(text, not)
		})
	}
}

// TestWindowsDisk backs up a whole home folder to a disk that comes and goes, while a program locks files.
func TestWindowsDisk(t *testing.T) {
	t.Parallel()
	w := newWindows(t, true)
	w.write("mail.pst", "first")
	w.must("setup", "--yes", "--target", `E:\`, "--paper-key", `C:\key`)
	w.waitForOutput(0, "Everything is backed up", "status")
	time.Sleep(7 * time.Second) // a backup would follow 5 seconds after a change
	if n := w.countInLog("backup started"); n != 1 {
		t.Errorf("%d backups without a change: the service has noticed its own files", n)
	}

	testuser.Shell(t, w.at, "mv dosdevices/e: .")
	w.waitForOutput(0, "not plugged in", "status")
	w.write("mail.pst", "second")
	w.write("always.pst", "third")
	lock := w.linux.Command("wine", windowsProgram(t, "explorer.exe"), "lock", w.path(w.home("mail.pst")), w.path(w.home("always.pst")))
	release, err := lock.StdinPipe()
	must(t, err)
	out, err := lock.StdoutPipe()
	must(t, errors.Join(err, lock.Start()))
	_, err = bufio.NewReader(out).ReadString('\n')
	must(t, err)
	testuser.Shell(t, w.at, "mv e: dosdevices")
	w.waitForOutput(0, "○ Waiting for 2 files in use by other programs", "status")
	w.waitForOutput(3, "! ~/mail.pst: it is in use by another program", "backup")
	w.waitForOutput(0, "first", "restore", "~/mail.pst", "--to", "-")
	w.waitForOutput(3, "never saved", "find", "always")
	w.waitForOutput(3, "never saved", "restore", "~/always.pst", "--to", `C:\out`)
	page := w.openWebUI()
	page("/", "See which", "Eject")
	page("/files?find=always", "Never saved", "1 version")
	page("/files/file?path=~/always.pst", "never saved", "Download")

	must(t, errors.Join(release.Close(), lock.Wait()))
	w.must("backup")
	w.must("forget", "--now")
	w.waitForOutput(0, "secondthird", "restore", "~/mail.pst", "~/always.pst", "--to", "-")
	if w.countInLog("could not cache directories; the next run will fetch them") > 0 {
		t.Error("the web UI prevents backups from replacing their cache")
	}
}
