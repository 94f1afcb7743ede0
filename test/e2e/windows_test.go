package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// windowsMachine is coffer.exe under Wine, with a drive C: of its own. Z: is the file system of Linux.
type windowsMachine struct {
	linux       *testuser.Machine // runs Wine
	t           testing.TB
	program, at string
	typed       string // standard input
	disk        string // Linux path of the drive E:
}

// windowsProgram returns the path of coffer.exe, coffer-restore.exe or explorer.exe.
func windowsProgram(t testing.TB, name string) string {
	return filepath.Join(testuser.Build(t, "test/windows", `cd test/e2e; GOOS=windows CGO_ENABLED=0 go build -buildvcs=false `+
		`-overlay=testdata/wine.json -ldflags='-s -w -checklinkname=0' -o "$OUT/" `+
		`../../cmd/coffer{,-restore} ./testdata/explorer`), name)
}

// newWindows starts a machine. If withDisk is true, its drive E: is the disk "Backup".
func newWindows(t testing.TB, withDisk bool) *windowsMachine {
	t.Helper()
	need.Programs(t, "wine")
	linux := testuser.New(t)
	w := &windowsMachine{linux: linux, t: t, program: windowsProgram(t, "coffer.exe"), at: linux.Path("wine")}
	// A normal drive C: has 700 MB of programs and libraries. With WINEBOOTSTRAPMODE, Wine needs none of them.
	const wine, system = "/usr/lib/x86_64-linux-gnu/wine/x86_64-windows/", "drive_c/windows/system32/"
	testfiles.Write(t, w.at, system+"bcryptprimitives.dll", prngDLL())
	testfiles.Write(t, w.at, ".update-timestamp", "disable\n")
	if withDisk { // only Wine's driver for disks reports serial numbers
		linux.Must("install", "-D", wine+"mountmgr.sys", filepath.Join(w.at, system, "drivers/mountmgr.sys"))
		linux.Must("install", wine+"winedevice.exe", filepath.Join(w.at, system))
		linux.Must("install", wine+"rundll32.exe", filepath.Join(w.at, system))
		linux.Must("install", windowsProgram(t, "explorer.exe"), filepath.Join(w.at, system, "browser.exe"))
		testfiles.Write(t, w.at, "system.reg", diskDriver+desktopClasses)
		w.disk = t.TempDir()
		testfiles.Write(t, w.disk, ".windows-serial", "1234ABCD")
		testfiles.Write(t, w.disk, ".windows-label", "Backup")
		testuser.Shell(t, w.at, "mkdir dosdevices; ln -s ../drive_c dosdevices/c:; ln -s / dosdevices/z:; ln -s "+w.disk+" dosdevices/e:")
	}
	linux.Env = []string{"PATH=" + os.Getenv("PATH"), "LANG=C.UTF-8", "HOME=" + linux.Home, "WINEPREFIX=" + w.at, "WINEBOOTSTRAPMODE=1",
		"WINEDEBUG=-all", "WINEDLLOVERRIDES=mscoree,mshtml=", "COMPUTERNAME=anna-pc", `WINEPATH=C:\windows\system32`}
	t.Cleanup(func() {
		if t.Failed() {
			log, _ := os.ReadFile(w.home(stateOnWindows, "service.log"))
			t.Logf("service.log:\n%s", log)
		}
	})
	w.powerOn()
	return w
}

const diskDriver = `WINE REGISTRY Version 2
#arch=win64
[System\\CurrentControlSet\\Services\\MountMgr]
"ImagePath"="C:\\windows\\system32\\drivers\\mountmgr.sys"
"Type"=dword:1
"Start"=dword:2
"ErrorControl"=dword:1
"ObjectName"="LocalSystem"
`

// desktopClasses names the browser, and the class that writes shortcuts.
const desktopClasses = `[Software\\Classes\\.html]
@="htmlfile"
[Software\\Classes\\htmlfile\\shell\\open\\command]
@="C:\\windows\\system32\\browser.exe browse \"%1\""
[Software\\Classes\\CLSID\\{00021401-0000-0000-C000-000000000046}\\InprocServer32]
@="shell32.dll"
"ThreadingModel"="Apartment"
`

const stateOnWindows = "AppData/Local/coffer/state"

// powerOn starts Wine's server. If the test process is killed, the server ends with all its programs.
func (w *windowsMachine) powerOn() {
	server := w.linux.Command("wineserver", "--foreground", "--persistent")
	server.SysProcAttr = testuser.DiesWithTest(syscall.SIGINT)
	testuser.StartProcess(w.t, server)

	// This must run before the cleanup of Background, whose SIGTERM ends the server but not its programs.
	w.t.Cleanup(w.powerOff)

	// A program that starts before the server has made its folder would choose another folder.
	testuser.Eventually(w.t, "Wine's server", func() bool {
		files, _, _ := w.linux.Run("ls", "-l", fmt.Sprintf("/proc/%d/fd", server.Process.Pid))
		return strings.Contains(files, "/lock\n")
	})
	w.explorer("get", "", "") // the first program starts Wine's own programs, which keep its output open
}

// powerOff kills all programs.
func (w *windowsMachine) powerOff() {
	w.linux.Run("sh", "-c", "wineserver --kill; wineserver --wait") // it may be off
}

// path converts a Linux path to a Windows path.
func (w *windowsMachine) path(linux string) string {
	return `Z:` + strings.ReplaceAll(linux, "/", `\`)
}

// home returns the Linux path of a file in the Windows home folder.
func (w *windowsMachine) home(elem ...string) string {
	w.t.Helper()
	found, err := filepath.Glob(filepath.Join(w.at, "drive_c/users/*"))
	if err != nil || len(found) != 1 {
		w.t.Fatalf("home folders: %v, %v", found, err)
	}
	return filepath.Join(append(found, elem...)...)
}

func (w *windowsMachine) run(args ...string) (out string, code int) {
	w.t.Helper()
	cmd := w.linux.Command("wine", append([]string{w.program}, args...)...)
	cmd.Stdin = strings.NewReader(w.typed)
	p := testuser.StartProcess(w.t, cmd) // not Run, because the service would keep a pipe open
	code = p.Wait()
	return regexp.MustCompile(`wine: .*\n`).ReplaceAllString(p.Log(), ""), code
}

// explorer runs the program in testdata/explorer.
func (w *windowsMachine) explorer(args ...string) string {
	other := *w
	other.program = windowsProgram(w.t, "explorer.exe")
	return other.must(args...)
}

// waitForOutput waits until a command ends with a status, and its output contains want.
func (w *windowsMachine) waitForOutput(status int, want string, args ...string) {
	w.t.Helper()
	testuser.Retry(w.t, "coffer.exe "+args[0], func() error {
		if out, code := w.run(args...); code != status || !strings.Contains(out, want) {
			time.Sleep(time.Second) // each start is expensive
			return fmt.Errorf("it ends with %d and prints\n%s\nwant %d and %q", code, out, status, want)
		}
		return nil
	})
}

func (w *windowsMachine) must(args ...string) string {
	w.t.Helper()
	out, code := w.run(args...)
	if code != 0 {
		w.t.Fatalf("coffer.exe %s: exit status %d\n%s", strings.Join(args, " "), code, out)
	}
	return out
}

// TestWindows recovers the backups of a Linux machine on Windows, and the other way round. Files whose
// names Windows does not allow get another name there. Everything else is the same.
func TestWindows(t *testing.T) {
	t.Parallel()
	big := []byte(random(9 << 20))
	// Keys are names on Linux, values are names on Windows.
	names := map[string]string{
		"big.bin": "big.bin", "ümlaut.txt": "ümlaut.txt", "deep/er/still": "deep/er/still", "empty": "empty",
		"a:b": "a%3Ab", "aux": "%61ux", "con/nul.txt": "%63on/%6Eul.txt", "dots..": "dots.%2E", "space ": "space%20", `back\slash`: "back%5Cslash",
		"README": "README", "readMe": "%72eadMe", "readme": "%72%65adme", "\xff": "%FF",
	}
	content := func(name string) []byte {
		switch name {
		case "big.bin":
			return big
		case "empty":
			return nil
		}
		return []byte("this is " + name)
	}
	linux, windows, disk := newMachine(t), newWindows(t, false), t.TempDir()
	for name := range names {
		linux.Write(filepath.Join("src", name), string(content(name)))
	}

	// Windows cuts off the last two digits of this time. If the pause leaves a checkpoint, that is no newer version.
	recent := time.Now().Add(time.Hour).Truncate(time.Second).Add(123456789)
	must(t, os.Chtimes(linux.Path("src", "README"), recent, recent))

	linux.SetUp(disk)
	outside := t.TempDir() // Windows has no such path
	must(t, os.WriteFile(filepath.Join(outside, "aux"), []byte("outside"), 0o600))
	linux.Must("coffer", "add", outside)
	linux.Must("coffer", "backup")

	// To restore with the program on the disk, a user needs only the paper key.
	restore, to := *windows, t.TempDir()
	restore.program = filepath.Join(disk, "restore.exe")
	linux.Must("cp", windowsProgram(t, "coffer-restore.exe"), restore.program)
	for line := range strings.Lines(linux.Read("key")) {
		if !strings.HasPrefix(line, "#") {
			restore.typed += "a mistake\r\n" + line
		}
	}
	restore.typed += windows.path(to) + "\r\n"
	if out := restore.must(); !strings.Contains(out, "✗ Line 4 needs 16 characters") || !strings.Contains(out, "✓ Your files are in "+windows.path(to)) {
		t.Errorf("restore.exe says\n%s", out)
	}
	if found, err := filepath.Glob(to + "/*" + linux.Path("src", "big.bin")); err != nil || len(found) != 1 {
		t.Errorf("restore.exe restored %v, %v", found, err)
	} else if got, err := os.ReadFile(found[0]); err != nil || !bytes.Equal(got, big) {
		t.Errorf("restore.exe restored %d other bytes, %v", len(got), err)
	}

	out, code := windows.run("recover", "--yes", "--target", windows.path(disk), "--paper-key", windows.path(linux.Path("key")))
	if code != 3 { // one folder has no place on Windows
		t.Fatalf("recover: exit status %d\n%s", code, out)
	}
	if !strings.Contains(out, "coffer restore "+outside+" --to DIR") {
		t.Errorf("recover does not say how to get %s:\n%s", outside, out)
	}
	windows.must("restore", outside, "--to", `C:\elsewhere`)
	if got, err := os.ReadFile(filepath.Join(windows.at, "drive_c/elsewhere", filepath.Base(outside), "%61ux")); err != nil || string(got) != "outside" {
		t.Errorf("restored elsewhere: %q, %v", got, err)
	}
	windows.must("pause") // otherwise, the service may save the changes below before the restore
	windows.must("remove", outside)
	found := 0
	err := filepath.WalkDir(windows.home("src"), func(path string, d os.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			found++
		}
		return err
	})
	if err != nil || found != len(names) {
		t.Errorf("Windows has %d files, want %d (%v)", found, len(names), err)
	}
	for name, here := range names {
		got, err := os.ReadFile(windows.home("src", here))
		if err != nil || !bytes.Equal(got, content(name)) {
			t.Errorf("%s is not the same as %q: %d bytes, %v", here, name, len(got), err)
		}
		top, _, _ := strings.Cut(name, "/")
		if renamed, _, _ := strings.Cut(here, "/"); renamed != top && !strings.Contains(out, fmt.Sprintf("\"%s\" in ~/src is now called %s,", strings.ToValidUTF8(top, "\uFFFD"), renamed)) {
			t.Errorf("recover does not say that %q is now %s", top, renamed)
		}
	}
	before, err := os.Stat(linux.Path("src", "big.bin"))
	must(t, err)
	if after, err := os.Stat(windows.home("src", "big.bin")); err != nil || after.ModTime().Sub(before.ModTime()).Abs() > 100 {
		t.Errorf("big.bin has another time: %v, %v", after, err)
	}

	must(t, os.WriteFile(windows.home("src", "new.txt"), []byte("from Windows"), 0o600))
	must(t, os.WriteFile(windows.home("src", "README"), []byte("changed on Windows"), 0o600))
	for _, step := range [][]string{{"restore", `~\src\README`, "The file that was here"}, {"restore", "--undo", "1 file is back"}} {
		if out := windows.must(step[:2]...); !strings.Contains(out, step[2]) {
			t.Errorf("%q prints\n%s", step[:2], out)
		}
	}
	windows.must("backup")
	windows.waitForOutput(0, "new.txt", "find", "new")
	windows.waitForOutput(0, "is intact", "check")
	if out, code := windows.run("mount", `C:\`); code == 0 || !strings.Contains(out, "only possible on Linux") {
		t.Errorf("mount: exit status %d\n%s", code, out)
	}

	windows.powerOff()
	next := newMachine(t)
	next.Must("coffer", "recover", "--yes", "--target", disk, "--paper-key", linux.Path("key"))
	for name, want := range map[string]string{"new.txt": "from Windows", "README": "changed on Windows", "%61ux": "this is aux", "big.bin": string(big)} {
		if got, err := os.ReadFile(next.Path("src", name)); err != nil || string(got) != want {
			t.Errorf("%s of Windows is not the same on Linux: %d bytes, %v", name, len(got), err)
		}
	}
}
