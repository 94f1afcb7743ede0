package notify

import (
	"bufio"
	"encoding/json"
	"encoding/xml"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/godbus/dbus/v5"

	"coffer/internal/config"
	"coffer/test/need"
)

// sessionBus starts a real bus and returns its address.
func sessionBus(t *testing.T) string {
	t.Helper()
	need.Programs(t, "dbus-daemon")
	cmd := exec.Command("dbus-daemon", "--session", "--nofork", "--nopidfile", "--print-address")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	address, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(address)
}

// fakeDesktop plays the desktop.
type fakeDesktop struct {
	got chan []any
}

func (d fakeDesktop) Notify(app string, replaces uint32, icon, title, body string, actions []string, hints map[string]dbus.Variant, expires int32) (uint32, *dbus.Error) {
	d.got <- []any{app, title, body, hints["urgency"].Value()}
	return 1, nil
}

// TestDesktop shows a notification over a real bus.
func TestDesktop(t *testing.T) {
	address := sessionBus(t)
	t.Setenv("DBUS_SESSION_BUS_ADDRESS", address)
	c := config.Notify{Desktop: new(true), Details: true}
	n, _ := newTestNotifier(t)
	if all := Test(t.Context(), newSettings(c)); !strings.Contains(all[0].Error, "org.freedesktop.Notifications") {
		t.Errorf("without a desktop: %+v", all)
	}
	conn, err := dbus.Connect(address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	desktop := fakeDesktop{make(chan []any, 10)}
	if err := conn.Export(desktop, "/org/freedesktop/Notifications", "org.freedesktop.Notifications"); err != nil {
		t.Fatal(err)
	}
	if r, err := conn.RequestName("org.freedesktop.Notifications", 0); err != nil || r != dbus.RequestNameReplyPrimaryOwner {
		t.Fatal(r, err)
	}
	n.Notify(t.Context(), newSettings(c), notice)
	got := receive(t, desktop.got)
	if got[0] != "coffer" || got[1] != "coffer: a problem with the backups on laptop" || !strings.Contains(got[2].(string), "source letters has not been") || got[3] != byte(2) {
		t.Errorf("got %q", got)
	}
	if strings.ContainsAny(got[2].(string), "<>") {
		t.Errorf("markup in %q", got[2])
	}
}

// On Windows and macOS, the name of a file stays text, and is not in the arguments of a process.
func TestDesktopQuoting(t *testing.T) {
	const name = `'"; $(calc) <b>&`
	var shown struct {
		Lines []string `xml:"visual>binding>text"`
	}
	windows, mac := toast(t.Context(), "title", name, true), banner(t.Context(), "title", name)
	err := xml.Unmarshal([]byte(strings.TrimPrefix(windows.Env[len(windows.Env)-1], "COFFER_TOAST=")), &shown)
	if err != nil || strings.Join(shown.Lines, "|") != "coffer|title|"+name {
		t.Errorf("Windows shows %q, %v", shown.Lines, err)
	}
	line, _ := bufio.NewReader(mac.Stdin).ReadString('\n')
	if err := json.Unmarshal([]byte(strings.TrimPrefix(line, "var texts = ")), &shown.Lines); err != nil || strings.Join(shown.Lines, "|") != "title|"+name {
		t.Errorf("macOS shows %q, %v", shown.Lines, err)
	}
	if args := windows.String() + mac.String(); strings.Contains(args, "calc") {
		t.Errorf("the name is in the arguments: %s", args)
	}
}

// Only what leaves the computer or reaches another user is anonymized.
func TestOwnDesktopGetsDetails(t *testing.T) {
	wantDetails := func(address string, want bool) {
		t.Helper()
		t.Setenv("DBUS_SESSION_BUS_ADDRESS", address)
		settings := newSettings(config.Notify{Desktop: new(true), Webhook: config.NotifyWebhook{URLFile: "url"}})
		for _, ch := range channels(&settings.Notify) {
			text := message(settings, ch, notice).Text
			if strings.Contains(text, "letters") != (want && ch.name == "desktop") {
				t.Errorf("with the bus %s, %s gets\n%s", address, ch.name, text)
			}
		}
	}

	need.Root(t)
	socket := filepath.Join(t.TempDir(), "bus")
	if err := os.WriteFile(socket, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	wantDetails("unix:path="+socket+",guid=1", true)
	wantDetails("tcp:host=example.org,port=1", false)
	if err := os.Chown(socket, 4711, 4711); err != nil {
		t.Fatal(err)
	}
	wantDetails("unix:path="+socket, false)
}
