package web

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

func (s *site) settingsInFile() *config.Settings {
	s.t.Helper()
	u, err := config.Load(s.Machine().File)
	testfiles.Must(s.t, err)
	return u
}

func TestSettingsAreUndone(t *testing.T) {
	s := emptySite(t)
	testfiles.Must(t, config.Edit(s.Machine().File, func(u *config.Settings) { u.Schedule = []string{"Mon,Thu 06:00", "20:00"} }))
	_, u := s.serveFlows(t, ordinaryUser, offers...)
	u.get("/settings")
	u.checkText("!<code>", "!target<", "!Undo")

	for name, value := range map[string]string{"when": "change", "mobile": "yes", "all": "yes", "keep": "month", "hourly": "no"} {
		before := valueOf(s.settingsInFile(), name)
		u.post("/settings", "name", name, "value", value, "sure", "1")
		if got := valueOf(s.settingsInFile(), name); got != value || got == before {
			t.Errorf("%s has changed from %q to %q", name, before, got)
		}
		u.post("/settings", "name", name, "value", u.find(`id="undo" name="value" value="([^"]+)"`), "sure", "1")
		if got := valueOf(s.settingsInFile(), name); got != before {
			t.Errorf("after Undo, %s is %q instead of %q", name, got, before)
		}
	}
}

func TestSettingsNameOwnPolicies(t *testing.T) {
	s := emptySite(t)
	testfiles.Must(t, config.Edit(s.Machine().File, func(u *config.Settings) { u.Folders[0].Keep = config.Keep{Daily: 7} }))
	_, u := s.serveFlows(t, ordinaryUser)
	u.get("/settings")
	u.checkText("which keeps daily for 7 days, and nothing older.")
}

func TestUndoKeepsNoLess(t *testing.T) {
	s := emptySite(t)
	_, u := s.serveFlows(t, ordinaryUser)
	u.post("/settings", "name", "all", "value", "yes")
	u.post("/settings", "name", "keep", "value", "year", "sure", "1")
	u.post("/settings", "name", "keep", "value", u.find(`id="undo" name="value" value="([^"]+)"`))
	if keep := s.settingsInFile().Keep; !keep.All {
		t.Errorf("after Undo, the policy is %v", keep)
	}

	testfiles.Must(t, config.Edit(s.Machine().File, func(u *config.Settings) { u.Keep = config.Keep{Hourly: new(90)} }))
	u.post("/settings", "name", "hourly", "value", "no", "sure", "1")
	u.checkText("Saved", "!Undo")
}

func TestKeepingLessAsksFirst(t *testing.T) {
	s := emptySite(t)
	testfiles.Must(t, s.Machine().ConfirmKeep(s.Machine().Settings.Keep)) // as after the first backup
	_, u := s.serveFlows(t, ordinaryUser)
	for _, c := range []struct {
		name, value string
		asks        bool
	}{
		{"all", "yes", false}, {"all", "no", true}, {"keep", "year", true}, {"keep", "month", true}, {"hourly", "no", true},
		{"hourly", "yes", false}, {"keep", "default", false}, {"all", "yes", false}, {"keep", "default", true},
	} {
		before := s.state()
		u.post("/settings", "name", c.name, "value", c.value)
		asked := strings.Contains(u.page, "Keep fewer old versions?")
		if unchanged := s.state() == before; asked != c.asks || unchanged != c.asks {
			t.Fatalf("%+v: asked %v, unchanged %v", c, asked, unchanged)
		}
		if asked {
			if got := u.suggestion(); !strings.Contains(got, "Keep my versions") {
				t.Errorf("the page suggests %s", got)
			}
			u.post("/settings", "name", c.name, "value", c.value, "sure", "1")
			if m := s.Machine(); m.KeepNeedsConfirmation() {
				t.Errorf("%+v: %v is still in force", c, m.KeepInForce())
			}
		}
	}
}

func TestPhoneAlerts(t *testing.T) {
	s := emptySite(t)
	var messages atomic.Int32
	ntfy := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		messages.Add(1)
		if r.URL.Path != "/topic" {
			rw.WriteHeader(http.StatusForbidden)
		}
	}))
	defer ntfy.Close()
	isOn := func() bool { return s.settingsInFile().Notify.Ntfy.URLFile != "" }

	_, root := s.serveFlows(t, 0)
	if root.post("/settings/phone", "address", ntfy.URL+"/topic"); messages.Load() > 0 {
		t.Error("root's service has sent a request for the browser")
	}

	_, u := s.serveFlows(t, ordinaryUser)
	u.get("/settings/phone")
	topic := u.find(`>(coffer-\w{20})</code>`)
	u.checkText(`value="https://ntfy.sh/`+topic, `class="qr"`)
	u.get("/settings/phone")
	u.checkText(topic)

	u.post("/settings/phone", "address", "http://127.0.0.1:1/topic")
	u.checkText("Check your internet connection")

	if u.post("/settings/phone", "address", ntfy.URL+"/refused"); isOn() {
		t.Error("a refused address was saved")
	}
	u.checkText("403", ntfy.URL+"/refused")
	if u.post("/settings/phone", "address", ntfy.URL+"/topic"); !isOn() || messages.Load() != 2 {
		t.Errorf("%d messages:\n%s", messages.Load(), u.page)
	}
	if u.post("/settings/mute"); isOn() {
		t.Error("the alerts are still on")
	}
	u.get("/settings/phone")
	u.checkText("!" + topic)
	s.checkCalls(t, "Alerts on a phone were turned on in a browser", "Alerts on a phone were turned off in a browser")
}

// A forgotten tab is not enough to silence the owner's alerts or to remove the key.
func TestOldSessionKeepsAlerts(t *testing.T) {
	s := emptySite(t)
	testfiles.Must(t, config.Edit(s.Machine().File, func(u *config.Settings) { u.Notify.Desktop = new(true) }))
	inBubble(t, "old session", func(t *testing.T) {
		_, u := s.serveFlows(t, ordinaryUser)
		before := s.state()
		time.Sleep(flowWindow)
		for _, path := range []string{"/settings", "/settings/phone", "/settings/mute", "/settings/off"} {
			if got := u.post(path, "name", "desktop", "value", "no", "sure", "1"); got.Code != http.StatusForbidden || s.state() != before {
				t.Errorf("%s: status %d", path, got.Code)
			}
		}
		if got := u.post("/settings", "name", "keep", "value", "month", "sure", "1"); got.Code != http.StatusForbidden {
			t.Errorf("keeping less: status %d", got.Code)
		}
	})
}

func TestTurnOffInService(t *testing.T) {
	need.Slow(t)
	c, u := runningService(t)
	c.Sh("test -e .local/state/coffer/backup.key")
	u.submit("/settings/off", nil)
	u.checkText("Nothing was changed")
	turnOff := func() {
		testuser.Retry(t, "the end of all work", func() error {
			if resp := u.submit("/settings/off", url.Values{"sure": {"1"}}); resp.StatusCode == http.StatusConflict {
				return fmt.Errorf("the page says\n%s", u.page)
			}
			return nil
		})
	}

	// The key stays if the service would start again.
	c.Sh("touch .broken")
	turnOff()
	u.checkText("its automatic start could not be turned off", "!coffer is off")
	c.Sh("rm .broken; test -e .config/coffer/coffer.toml; test -e .local/state/coffer/backup.key")

	turnOff()
	u.checkText("coffer is off")

	// The service ends, the key is gone, and the paper key still opens the backups.
	c.Sh(`flock .local/state/coffer/daemon.lock true
		test ! -e .config/coffer/coffer.toml; test -e .config/coffer/coffer.toml.off; test ! -e .local/state/coffer/backup.key`)
	if got := c.Sh("coffer restore ~/docs/letter --target ~/first --paper-key ~/key --to - 2>/dev/null"); got != "Dear Anna\n" {
		t.Errorf("the letter contains %q", got)
	}
}

// A switch saves without leaving the page, and keeps the focus.
func TestBrowserSettings(t *testing.T) {
	s := emptySite(t)
	b := newTab(t)
	b.signIn(s)
	b.open("/settings")
	eval[bool](b, "window.same = true")
	switched := func(on bool) {
		t.Helper()
		b.wait(fmt.Sprintf(`window.same && document.activeElement.id === "mobile" && document.activeElement.ariaChecked === "%v"`, on))
		if waits := *s.settingsInFile().Power.Metered; waits == on {
			t.Errorf("the switch is %v, and so is power.metered", on)
		}
	}

	b.click("#mobile")
	switched(true)
	b.click("#undo")
	switched(false)
	b.press("#keep-month")
	b.waitForFocus("Keep fewer old versions?")
}
