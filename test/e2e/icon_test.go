//go:build linux

package e2e

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"golang.org/x/sys/unix"

	"coffer/test/need"
	"coffer/test/testuser"
)

// laptop is a booted machine with coffer's package, at which alice sits.
type laptop struct {
	*browserUser
	system *systemdMachine
	alice  *machine
}

// fakeXDGOpen plays xdg-open. It runs as long as a browser, as xdg-open does on some desktops.
const fakeXDGOpen = `#!/bin/sh
echo "$1" >/tmp/link.new && mv /tmp/link.new /tmp/link
exec sleep infinity
`

// newLaptop boots a laptop, and plugs a disk in.
func newLaptop(t *testing.T, device string) *laptop {
	t.Helper()
	b := boot(t, "coffer")
	l := &laptop{system: b, alice: b.login("alice")}

	// The kernel may have no driver for exFAT.
	b.Sh("mknod -m 666 /dev/fuse c 10 229; ln -sf mount.exfat-fuse /usr/sbin/mount.exfat")
	b.attach(device)

	b.Write("usr/local/bin/xdg-open", fakeXDGOpen)
	b.Must("chmod", "755", "/usr/local/bin/xdg-open")

	// Chromium runs outside the laptop. Through this proxy, its connections come from alice.
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite:       func(*httputil.ProxyRequest) {},
		Transport:     &http.Transport{DialContext: b.dialAsAlice, DisableKeepAlives: true},
		FlushInterval: -1,

		// A closed port sends no reply. The page would take a 502 to mean that another program has taken the port.
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	})
	t.Cleanup(proxy.Close)
	browser := startChromium(t, chromedp.ProxyServer(proxy.URL), chromedp.Flag("proxy-bypass-list", "<-loopback>"))
	l.browserUser = &browserUser{t: t, ctx: browser}
	return l
}

// dialAsAlice connects to the port of address on the loopback interface of m.
func (m *systemdMachine) dialAsAlice(ctx context.Context, _, address string) (conn net.Conn, err error) {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	network, err := os.Open("/proc/" + m.PID + "/ns/net")
	if err != nil {
		return nil, err
	}
	defer network.Close()

	done := make(chan struct{})
	go func() {
		defer close(done)

		// The thread stays locked, so it ends with this goroutine.
		runtime.LockOSThread()
		if err = unix.Setns(int(network.Fd()), unix.CLONE_NEWNET); err == nil {
			conn, err = testuser.TransportOf(4711).DialContext(ctx, "tcp4", "127.0.0.1:"+port)
		}
	}()
	<-done
	return conn, err
}

// clickIcon starts the menu entry as GNOME does, with the journal as its output.
func (l *laptop) clickIcon() {
	l.t.Helper()
	l.alice.Sh(`systemd-run --user --quiet --collect -p ExitType=cgroup -E DISPLAY=:0 \
		gio launch /usr/share/applications/coffer.desktop`)
	testuser.Eventually(l.t, "the browser", func() bool { return l.system.Succeeds("test", "-e", "/tmp/link") })
	l.open(strings.TrimSpace(l.system.Sh("cat /tmp/link; rm /tmp/link")))
}

// countWebProcesses counts the processes of "coffer web".
func (l *laptop) countWebProcesses() string {
	count, _, _ := l.system.Run("pgrep", "--count", "--full", "^coffer web$")
	return strings.TrimSpace(count)
}

// TestDesktopWithoutTerminal follows a user of the package who never opens a terminal, under the real units.
func TestDesktopWithoutTerminal(t *testing.T) {
	t.Parallel()
	device := testuser.New(t).Loop("256M", "mkfs.exfat -L Backup")
	l := newLaptop(t, device)
	l.system.Must("desktop-file-validate", "/usr/share/applications/coffer.desktop")
	l.system.Must("test", "-s", "/usr/share/icons/hicolor/scalable/apps/coffer.svg")
	l.alice.Sh(`mkdir Letters; echo "Dear Anna" >Letters/anna.txt`)

	// After a closed tab, the icon returns to the same question.
	l.clickIcon()
	l.click("Back up this computer")
	l.waitFor("What should coffer back up?")
	l.clickIcon()
	l.waitFor("What should coffer back up?")
	l.click("Back")
	l.checkEffort("going back", 2, 0)

	lines := l.setUp()
	testuser.Eventually(t, "the end of the setup's process", func() bool { return l.countWebProcesses() == "0" })

	// The icon also starts a service that does not run.
	l.alice.Sh(`rm -r Letters; coffer backup; systemctl --user stop coffer`)
	l.clickIcon()
	l.click("Files")
	l.click("Letters")
	l.waitFor("The folder “Letters” was deleted")
	l.click("Put back")
	l.waitFor("Undo")
	l.checkEffort("a deleted folder", 3, 0)
	if got := l.alice.Read("Letters/anna.txt"); got != "Dear Anna\n" {
		t.Errorf("the letter contains %q", got)
	}

	l.makeHeirSheets()
	l.checkSettingsError()
	if journal := l.system.Must("journalctl", "-o", "cat"); strings.Contains(journal, "/login#") {
		t.Errorf("the journal contains a link:\n%s", journal)
	}
	l.alice.runInSession("coffer backup; systemctl --user stop coffer; udisksctl unmount -b " + device)
	l.system.powerOff()

	l = newLaptop(t, device)
	l.alice.runInSession("udisksctl mount -b " + device)
	l.checkReadOnlySession(lines)
	l.clickIcon()
	l.recoverMachine(lines)
	l.waitFor("Everything is backed up")
	if got := l.alice.Read("Letters/anna.txt"); got != "Dear Anna\n" {
		t.Errorf("the recovered letter contains %q", got)
	}
}

func (l *laptop) makeHeirSheets() {
	l.t.Helper()
	l.click("Settings")
	l.click("Set up") // the sheets for the family come before the phone
	l.waitFor("Name three people")
	l.fill("Alice", "Anna, 555 0101", "Ben, 555 0102", "Cleo, 555 0103", "in my desk")
	l.click("Continue")
	l.click("Print here")

	l.waitFor("Number 1 from Anna's sheet")
	sheet := l.printPaper()
	number := regexp.MustCompile(`Number 1 +(\d{3} \d{3})`).FindStringSubmatch(sheet)
	if number == nil {
		l.t.Fatalf("the sheet says\n%s", sheet)
	}
	l.fill(number[1])
	l.click("Continue")
	l.waitFor("The sheets are ready")
	l.checkEffort("the first of the sheets for heirs", 6, 6)
}

// checkSettingsError checks that the web UI shows an error which the icon cannot print.
func (l *laptop) checkSettingsError() {
	l.t.Helper()
	const file = ".config/coffer/coffer.toml"
	l.alice.Sh(`systemctl --user stop coffer; cp ` + file + ` /tmp/good; echo "[nonsense" >>` + file)
	l.clickIcon()
	l.waitFor("coffer.toml")

	l.alice.Must("cp", "/tmp/good", file)
	l.click("Start again")
	l.waitFor("Everything is backed up")
	l.checkEffort("a start after an error", 1, 0)
}

// checkReadOnlySession reads the backups on a borrowed laptop. Afterwards, neither its files nor its icon give access to them.
func (l *laptop) checkReadOnlySession(lines []string) {
	l.t.Helper()
	l.clickIcon()
	l.click("Only look at my backups")
	l.enterKey(lines)
	l.waitFor("Letters")
	l.checkEffort("only looking", 4, 4)

	l.clickIcon()
	l.waitFor("Welcome to coffer")
	if left := l.alice.Sh("find . -path '*coffer*' -type f -size +0"); left != "" {
		l.t.Errorf("the read-only session has left\n%s", left)
	}
}

// The script of coffer.app starts the web UI only in Applications, and does not wait for it.
func TestAppLauncher(t *testing.T) {
	need.Programs(t, "python3")
	t.Parallel()
	m := testuser.New(t)
	source, err := os.Getwd()
	must(t, err)
	m.Env = append(m.Env, "PATH="+m.Path("bin")+":"+os.Getenv("PATH"), "SOURCE="+source+"/../../packaging/macos")
	m.Write("bin/osascript", "#!/bin/sh\necho \"$2\" >~/alert\n")
	m.Write("coffer", "#!/bin/sh\necho \"$@\" >~/started.new; mv ~/started.new ~/started\ncat ~/end\n")
	m.Sh(`chmod +x bin/osascript coffer; mkfifo end
		python3 -c 'import plistlib, sys; plistlib.load(open(sys.argv[1], "rb"))' "$SOURCE/Info.plist"
		for place in Downloads Applications; do
			install -D -t $place/coffer.app/Contents/MacOS coffer "$SOURCE/open-page"
		done`)

	refused := !m.Succeeds(m.Path("Downloads/coffer.app/Contents/MacOS/open-page"))
	if !refused || !strings.Contains(m.Read("alert"), "Move coffer to Applications first.") {
		t.Errorf("in Downloads, the app starts, or says %q", m.Read("alert"))
	}

	m.Must(m.Path("Applications/coffer.app/Contents/MacOS/open-page"))
	m.Sh("echo >end")
	if got := m.Read("started"); got != "web\n" {
		t.Errorf("the app runs coffer %s", got)
	}
}
