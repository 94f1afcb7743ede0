package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

// minimal is the shortest valid file.
const minimal = `
[[target]]
name = "disk"
path = "/srv/backup"
`

func write(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "coffer.toml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// plainEnvironment unsets the variables that a service manager or a desktop sets.
func plainEnvironment(t *testing.T) {
	t.Helper()
	for _, v := range []string{"XDG_STATE_HOME", "XDG_CACHE_HOME", "XDG_RUNTIME_DIR", "XDG_CONFIG_HOME", "COFFER_CONFIG"} {
		t.Setenv(v, "")
	}
	t.Setenv("HOME", "/home/anna")
}

// TestCommandSchedule: commands that stop a program run once a day, not after each change.
func TestCommandSchedule(t *testing.T) {
	plainEnvironment(t)
	for text, want := range map[string]string{"": "[]", "before = 'a'": "[03:00]", "after = 'a'": "[03:00]", "before = 'a'\nschedule = ['12:00']": "[12:00]"} {
		u, err := Load(write(t, minimal+"\n[[folder]]\npath = '/srv/wiki'\n"+text+"\n"))
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(u.Folders[0].Schedule); got != want {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}

// TestDefaults: the default folders must never change. Otherwise, a new version of coffer would not find the key.
func TestDefaults(t *testing.T) {
	plainEnvironment(t)
	u, err := Load(write(t, minimal+`
[[folder]]
path = "~/Documents"
`))
	if err != nil {
		t.Fatal(err)
	}
	host, _ := os.Hostname()
	want := &Settings{
		StateDir: "/home/anna/.local/state/coffer", CacheDir: "/home/anna/.cache/coffer",
		Control: "/home/anna/.local/state/coffer/control.sock", Host: host,
		Targets: []Target{{Name: "disk", Path: "/srv/backup"}},
		Folders: []Folder{{Name: "~/Documents", Path: "/home/anna/Documents", Quiet: Duration(5 * time.Second),
			MaxWait: Duration(5 * time.Minute), Scan: Duration(time.Hour)}},
		S3:          S3{Target: "disk", Region: "us-east-1"},
		Keep:        Keep{Within: Duration(2 * day), Daily: 30, Weekly: 52, Monthly: 1200},
		Maintenance: Maintenance{Prune: Interval(day), Check: Interval(week), RestoreTest: Interval(week), Download: 10e9},
		Notify:      Notify{After: Duration(10 * time.Minute), Remind: Interval(3 * day)},
		Power:       Power{Battery: new(20), Metered: new(true)},
		Log:         Log{Level: "info"},
	}
	if !reflect.DeepEqual(u, want) {
		t.Errorf("got  %+v\nwant %+v", u, want)
	}
}

// Only the user decides which file is used, not the files that exist.
func TestSettingsFile(t *testing.T) {
	plainEnvironment(t)
	is := func(got, want string) {
		t.Helper()
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	is(defaultFile(1000), "/home/anna/.config/coffer/coffer.toml")
	t.Setenv("XDG_CONFIG_HOME", "/etc/anna")
	is(defaultFile(1000), "/etc/anna/coffer/coffer.toml")
	is(defaultFile(0), "/etc/coffer/coffer.toml")
	is(SettingsFile(), defaultFile(os.Geteuid()))
	t.Setenv("COFFER_CONFIG", "/tmp/x.toml")
	is(SettingsFile(), "/tmp/x.toml")

	for dir, want := range map[string]string{"/etc/coffer": "/var/lib/coffer /var/cache/coffer", "/tmp": "/home/anna/.local/state/coffer /home/anna/.cache/coffer"} {
		u, _ := (&Settings{Targets: []Target{{Name: "a", Path: "/a"}}}).Completed(dir)
		is(u.StateDir+" "+u.CacheDir, want)
	}
}

// TestInvalidSettings: each mistake is reported with its line and field.
func TestInvalidSettings(t *testing.T) {
	plainEnvironment(t)
	for _, tt := range []struct{ name, text, want string }{
		{"syntax", "state_dir = \n", ":1:13: "},
		{"unknown key", minimal + "quite = '5s'\n", ":5:1: target.quite: unknown key"},
		{"text for a section", minimal + "[notify]\nwebhook = 'https://x'\n", ":6:11: notify.webhook: this must be a section of its own: [notify.webhook]"},
		{"text for a list", minimal + "[[folder]]\nexclude = '*.iso'\n", `:6:11: folder.exclude: this must be a list: ["...", "..."]`},
		{"text for a number", minimal + "[power]\nbattery = '20'\n", ":6:11: power.battery: this must be a number, without quotes"},
		{"number for text", "host = 5\n", ":1:8: host: this must be text in quotes"},
		{"unknown table", minimal + "[gatway]\nlisten = ''\n", ":5:2: gatway: unknown key"},
		{"wrong type", "state_dir = 3\n" + minimal, ":1:13: state_dir: "},
		{"no target", "state_dir = '/s'\n", ": target: missing"},
		{"scheme", "[[target]]\nname = 'a'\nurl = 'ftp://x/y'\n", ":3:1: target[0].url: ftp:// is not supported"},
		{"disk", "[[target]]\nname = 'a'\ndisk = '12-34'\npath = '/x'\n", ":4:1: target[0].path: \"/x\" must be relative"},
		{"missing path", "[[target]]\nname = 'd'\n", ":1:3: target[0].path: a target needs either"},
		{"second target of one name", minimal + "[[target]]\nname = 'disk'\npath = '/b'\n", `:6:1: target[1].name: "disk" appears twice`},
		{"second of its path", minimal + "[[folder]]\npath = '/a'\n[[folder]]\npath = '/a/'\n", ":8:1: folder[1].path: /a appears twice"},
		{"password", "[[target]]\nname = 'b'\nurl = 'https://me:hunter2@x/b'\n", ":3:1: target[0].url: the address contains a user or a password"},
		{"no address", "[[target]]\nname = 'b'\nurl = 'me:hunter2@x'\n", ":3:1: target[0].url: not an address"},
		{"half a key", "[[target]]\nname = 'b'\nurl = 'https://x/b'\naccess_key_file = '/k'\n", ":4:1: target[0].access_key_file: "},
		{"duration", minimal + "[[folder]]\npath = '/a'\nquiet = '5'\n", `:7:9: folder.quiet: "5" is not a duration`},
		{"negative", minimal + "[[folder]]\npath = '/a'\nquiet = '-5s'\n", "is not a duration"},
		{"size", minimal + "[[folder]]\npath = '/a'\nexclude_larger = '5XB'\n", "is not a size"},
		{"scan", minimal + "[[folder]]\npath = '/a'\nscan = '1s'\n", ":7:1: folder[0].scan: 1s is too short"},
		{"target as a folder", minimal + "[[folder]]\npath = '/srv/backup/'\n", ":6:1: folder[0].path: coffer writes its own files there"},
		{"variable", minimal + "[[folder]]\npath = '$HOME/a'\n", ":6:1: folder[0].path: \"$HOME/a\": variables are not expanded"},
		{"other home", minimal + "[[folder]]\npath = '~bob/a'\n", ":6:1: folder[0].path: "},
		{"name", "[[target]]\nname = 'a/b'\npath = '/a'\n", ":2:1: target[0].name: "},
		{"former name of [s3]", minimal + "[gateway]\nlisten = '127.0.0.1:1'\n", ":5:2: gateway: unknown key"},
		{"listen", minimal + "[s3]\nlisten = ':9000'\n", ":6:1: s3.listen: "},
		{"port", minimal + "[s3]\nlisten = 'localhost:http'\n", "the port must be a number"},
		{"plain", minimal + "[s3]\nlisten = '192.168.1.2:9000'\nkey = [{access_key = 'abc', secret_file = '/s'}]\n", ":6:1: s3.listen: \"192.168.1.2:9000\" can be reached"},
		{"plain name", minimal + "[s3]\nlisten = 'laptop.example:9000'\nkey = [{access_key = 'abc', secret_file = '/s'}]\n", "allow_plain"},
		{"domain", minimal + "[s3]\ndomain = 's3.home:9421'\n", ":6:1: s3.domain: "},
		{"half a certificate", minimal + "[s3]\ntls_cert = '/c'\n", ":6:1: s3.tls_cert: tls_cert and tls_key must be set together"},
		{"inline", minimal + "[s3]\nkey = [{access_key = 'abc', secret_file = '/s', rights = 'all'}]\n", ":6:1: s3.key[0].rights: "},
		{"page for all", minimal + "[web]\nlisten = '0.0.0.0:9921'\n", ":6:1: web.listen: \"0.0.0.0:9921\" is not a loopback address"},
		{"page by name", minimal + "[web]\nlisten = 'localhost:9921'\n", "is not a loopback address"},
		{"clock", minimal + "[[limit]]\nfrom = '8'\n", `:6:8: limit.from: "8" is not a time of day`},
		{"bits", minimal + "[[limit]]\nupload = '8Mb/s'\n", "is not a rate"},
		{"pattern", minimal + "[[folder]]\npath = '/a'\nexclude = ['']\n", ":7:1: folder[0].exclude: "},
		{"level", minimal + "[log]\nlevel = 'loud'\n", ":6:1: log.level: "},
	} {
		t.Run(tt.name, func(t *testing.T) {
			file := write(t, tt.text)
			u, err := Load(file)
			if err == nil {
				err = u.S3.Check()
			}
			if _, ok := errors.AsType[*Error](err); !ok {
				t.Fatalf("got %+v, %v, want an *Error", u, err)
			}
			got, found := strings.CutPrefix(err.Error(), file)
			if !found || !strings.Contains(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
			if strings.Contains(got, "hunter2") {
				t.Errorf("%q shows a password", got)
			}
		})
	}
}

func TestDurationAndSize(t *testing.T) {
	for text, want := range map[string]time.Duration{"5s": 5 * time.Second, "1h30m": 90 * time.Minute, "2d": 48 * time.Hour, "1w": 7 * 24 * time.Hour, "0": 0} {
		var d Duration
		if err := d.UnmarshalText([]byte(text)); err != nil || time.Duration(d) != want {
			t.Errorf("%q: got %v, %v, want %v", text, d, err, want)
		}
	}
	for text, want := range map[string]Size{"512": 512, "16MiB": 16 << 20, "2GB": 2e9, "1 KiB": 1024, "7B": 7, "0": 0} {
		var s Size
		if err := s.UnmarshalText([]byte(text)); err != nil || s != want {
			t.Errorf("%q: got %v, %v, want %v", text, s, err, want)
		}
		again := Size(-1)
		if err := again.UnmarshalText([]byte(s.String())); err != nil || again != s {
			t.Errorf("%v: read again as %v, %v", s, again, err)
		}
	}
	for _, text := range []string{"", "d", "1,5d", "99999999999d", "-1w", "5"} {
		if err := new(Duration).UnmarshalText([]byte(text)); err == nil {
			t.Errorf("duration %q was taken", text)
		}
	}
	for _, text := range []string{"", "MiB", "1,5GiB", "-1", "9000000TiB", "1e3"} {
		if err := new(Size).UnmarshalText([]byte(text)); err == nil {
			t.Errorf("size %q was taken", text)
		}
	}
}

func TestMaintenance(t *testing.T) {
	plainEnvironment(t)
	u, err := Load(write(t, minimal+"[keep]\ndaily = 7\nwithin = '2d'\n[maintenance]\nprune = 'never'\nrestore_test = '1d'\n"))
	if err != nil {
		t.Fatal(err)
	}
	if u.Keep != (Keep{Within: Duration(2 * day), Daily: 7}) {
		t.Errorf("defaults were added to the rule in the file: %+v", u.Keep)
	}
	if m := u.Maintenance; m.Prune != never || m.RestoreTest != Interval(day) || m.Check != Interval(week) || m.Prune.String() != "never" {
		t.Errorf("got %+v", m)
	}
	for text, want := range map[string]string{
		"[keep]\nhourly = -1\n":            ":6:1: keep.hourly: ",
		"[keep]\ndaily = -1\n":             ":6:1: keep.daily: ",
		"[keep]\ndayly = 7\n":              ":6:1: keep.dayly: unknown key",
		"[maintenance]\ncheck = '1m'\n":    ":6:1: maintenance.check: 1m is too short",
		"[maintenance]\ndownload = '0'\n":  `maintenance.download: "0" is too small`,
		"[maintenance]\ncheck = 'often'\n": ":6:9: maintenance.check: ",
	} {
		if _, err := Load(write(t, minimal+text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestNotify(t *testing.T) {
	plainEnvironment(t)
	u, err := Load(write(t, minimal+`
[notify]
remind = "never"
[notify.webhook]
url_file = "$CREDENTIALS_DIRECTORY/hook"
[notify.mail]
server = "smtp.example.org:587"
from = "coffer <a@example.org>"
to = ["b@example.org"]
[power]
battery = 0
metered = false
`))
	if err != nil {
		t.Fatal(err)
	}
	if n := u.Notify; n.Remind != never || n.Webhook.URLFile != "$CREDENTIALS_DIRECTORY/hook" || n.Mail.TLS != "starttls" || *u.Power.Battery != 0 || *u.Power.Metered {
		t.Errorf("got %+v, %+v", n, u.Power)
	}
	const source = "[[folder]]\npath = '/docs'\n"
	for text, want := range map[string]string{
		"[notify.mail]\nto = ['b@example.org']\n":                                       ":5:9: notify.mail.server: missing",
		"[notify.mail]\nserver = 's:1'\nfrom = 'a@example.org'\n":                       ":5:9: notify.mail.to: missing",
		"[notify.mail]\nserver = 's:1'\nfrom = 'a@example.org'\nto = ['b@c.d', 'b']\n":  ":8:1: notify.mail.to: \"b\" is not",
		"[notify.mail]\nserver = 's:1'\nfrom = 'a@b.c'\nto = ['b@c.d']\ntls = 'none'\n": ":9:1: notify.mail.tls: ",
		"[notify.mail]\nserver = 's:1'\nfrom = 'a@b.c'\nto = ['b@c.d']\nuser = 'a'\n":   ":9:1: notify.mail.user: ",
		"[power]\nbattery = 120\n":                                                      ":6:1: power.battery: ",
		source + "schedule = ['noon']\n":                                                ":7:1: folder[0].schedule: \"noon\"",
	} {
		if _, err := Load(write(t, minimal+text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

// FuzzLoad: no file makes the reader panic, and every error contains the line of the mistake.
func FuzzLoad(f *testing.F) {
	f.Add(minimal)
	f.Add("[[folder]]\nexclude = ['a', {b = 1}]\n[a.b]\n'' = 1\n")
	f.Add("s3.key = [{access_key = 'a'}]\nupstream = [{}]\n[[target]]")
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, text string) {
		file := filepath.Join(dir, "coffer.toml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := Load(file)
		var e *Error
		if errors.As(err, &e) && e.Line > strings.Count(text, "\n")+1 {
			t.Errorf("%v: the file has %d lines", err, strings.Count(text, "\n")+1)
		}
	})
}

// LoadNotify reads the settings for notifications even if other parts of the file are wrong.
func TestLoadNotify(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	const hook = "[notify.webhook]\nurl_file = 'hook'\n"
	for _, text := range []string{
		hook,
		"nonsense = 1\n[[folder]]\nnme = 'x'\n" + hook,
		"[[source]\nname = \n" + hook + "[log]\nlevel = 'loud'\n",
		"[[folder]]\nexclude = [ 'a',\n" + hook,
		"[notify]\nremind = true\n[notify.mail]\nfrom = 'a@b'\n" + hook,
	} {
		if err := os.WriteFile(file, []byte("host = 'h'\n"+text), 0o600); err != nil {
			t.Fatal(err)
		}
		if u := LoadNotify(file); u.Host != "h" || u.Notify.Webhook.URLFile != filepath.Join(filepath.Dir(file), "hook") {
			t.Errorf("%q: got %q, %+v", text, u.Host, u.Notify)
		}
	}
	t.Setenv("DBUS_SESSION_BUS_ADDRESS", "unix:path=/bus")
	if u := LoadNotify(filepath.Join(t.TempDir(), "none")); !u.Notify.OnDesktop() {
		t.Error("without a file the desktop is not told")
	}
}

// Backups do not depend on the S3 gateway, so a wrong value in its settings does not make the other settings invalid.
func TestInvalidS3Settings(t *testing.T) {
	file := write(t, minimal+"[s3]\ntarget = 'gone'\n")
	if err := Add(file, &Settings{Folders: []Folder{{Path: "/a"}}}); err != nil {
		t.Error(err)
	}
	if u, err := Load(file); err != nil || u.S3.Check() == nil {
		t.Errorf("got %+v, %v", u, err)
	}
}

func TestKeepPresets(t *testing.T) {
	if got := (Keep{Daily: forever}).String(); !strings.HasSuffix(got, "200 days") {
		t.Errorf("daily = 1200 is called %q", got)
	}
	for i, want := range []string{
		"everything for 2 days, then hourly for a month, weekly for a year, monthly forever",
		"everything for 2 days, then hourly for a month, weekly for a year",
		"everything for 2 days, then hourly for a month",
		"everything",
	} {
		if !KeepPresets[i].Keep.KeepsPromise() {
			t.Errorf("the preset %q breaks the retention promise", KeepPresets[i].Name)
		}
		if got := KeepPresets[i].Keep.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestHourlyDefault(t *testing.T) {
	for rules, want := range map[string]string{
		"within = '2d'\ndaily = 30\nweekly = 52": "everything for 2 days, then hourly for a month, weekly for a year",

		"daily = 7":             "daily for 7 days",
		"daily = 90":            "hourly for a month, daily for 90 days",
		"daily = 7\nhourly = 2": "hourly for 2 days, daily for 7 days",
		"hourly = 0":            "everything for 2 days, then daily for a month, weekly for a year, monthly forever",
		"hourly = 60":           "everything for 2 days, then hourly for 60 days, weekly for a year, monthly forever",
	} {
		u, err := Load(write(t, minimal+"[keep]\n"+rules+"\n"))
		if err != nil {
			t.Fatal(err)
		}
		if got := u.Keep.String(); got != want {
			t.Errorf("%q keeps %q, want %q", rules, got, want)
		}
	}
}
