package web

import (
	"archive/zip"
	"bufio"
	"crypto/rand"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"coffer/daemon"
	"coffer/internal/config"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// readable are addresses that a signed-in user can read.
func readable() []string {
	all := []string{"/", "/files/download?path=~/Recipes/cake.md", "/files/download?path=~/Recipes", "/files/image?path=~/Photos/1.jpg"}
	for _, path := range views {
		all = append(all, path)
	}
	return all
}

// writable are addresses that change something.
var writable = []string{"/backup", "/pause", "/resume", "/eject", "/cleaned", "/settings", "/settings/phone", "/settings/mute", "/settings/off", "/notify", "/folders/add", "/folders/exclude", "/folders/choose", "/folders/remove", "/flow/start", "/flow", "/flow/again", "/flow/leave", "/files", "/files/undo", "/files/cancel", "/dismiss/deleted", "/files/back", "/dismiss", "/dismiss/rewind", "/dismiss/folder", "/dismiss/cloud", "/dismiss/db", "/logout"}

// TestHeaders: each answer tells the browser what it must not do. It never shows files from backups as pages.
func TestHeaders(t *testing.T) {
	need.Slow(t)
	s := newSite(t)
	c := s.client(t)
	addresses := []string{s.origin + "/login", s.origin + "/assets/none", s.origin + "/nothing"}
	for _, path := range append(readable(), "/nothing", "/files/file?path=~/none") {
		addresses = append(addresses, s.url+path)
	}
	for _, path := range addresses {
		resp, err := c.Get(path)
		if err != nil {
			t.Fatal(err)
		}
		body := readBody(t, resp)
		h := resp.Header
		policy := h.Get("Content-Security-Policy")
		if h.Get("X-Content-Type-Options") != "nosniff" || h.Get("X-Frame-Options") != "DENY" || h.Get("Referrer-Policy") != "no-referrer" || !strings.Contains(policy, "default-src 'none'") {
			t.Errorf("%s: headers %v", path, h)
		}
		if strings.Contains(path, "/download") || strings.Contains(path, "/image") {
			if !strings.HasPrefix(policy, "sandbox") || !strings.HasPrefix(h.Get("Content-Disposition"), "attachment") || h.Get("Cache-Control") != "no-store" || resp.StatusCode != http.StatusOK {
				t.Errorf("%s: %d, %v", path, resp.StatusCode, h)
			}
		} else if strings.Contains(body, " style=") || strings.Contains(body, " onclick=") || strings.Contains(body, "<script>") {
			t.Errorf("%s: inline style or script", path)
		}
	}
}

// TestUnauthorizedRequests: requests without a session, from another site, or for another host name get nothing
// and change nothing.
func TestUnauthorizedRequests(t *testing.T) {
	s := newSite(t)
	mine, before := s.client(t), s.state()
	ask := func(c *http.Client, method, path string, change func(*http.Request)) int {
		t.Helper()
		r, err := http.NewRequest(method, s.url+path, strings.NewReader("for=1h&folder=~&target=Backup&path=~/a"))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		if change != nil {
			change(r)
		}
		resp, err := c.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.StatusCode
	}
	other := func(site, mode, dest string) func(*http.Request) {
		return func(r *http.Request) {
			r.Header.Set("Sec-Fetch-Site", site)
			r.Header.Set("Sec-Fetch-Mode", mode)
			r.Header.Set("Sec-Fetch-Dest", dest)
		}
	}
	for _, path := range readable() {
		if code := ask(new(http.Client), "GET", path, nil); code != http.StatusUnauthorized {
			t.Errorf("%s without a session: %d", path, code)
		}
		if code := ask(mine, "GET", path, other("cross-site", "no-cors", "image")); code != http.StatusForbidden {
			t.Errorf("%s embedded in another site: %d", path, code)
		}
		if code := ask(mine, "GET", path, func(r *http.Request) { r.Host = "evil.example.org" }); code != http.StatusMisdirectedRequest {
			t.Errorf("%s under another name: %d", path, code)
		}
		rebound := func(r *http.Request) { r.Host = "localhost.evil.example.org:" + r.URL.Port() }
		if code := ask(mine, "GET", path, rebound); code != http.StatusMisdirectedRequest {
			t.Errorf("%s under a name that begins with localhost: %d", path, code)
		}
	}
	for _, path := range writable {
		if code := ask(new(http.Client), "POST", path, nil); code != http.StatusUnauthorized {
			t.Errorf("%s without a session: %d", path, code)
		}
		for _, site := range []string{"cross-site", "same-site"} {
			if code := ask(mine, "POST", path, other(site, "navigate", "document")); code != http.StatusForbidden {
				t.Errorf("%s from another site: %d", path, code)
			}
		}
		if code := ask(mine, "POST", path, func(r *http.Request) { r.Header.Set("Origin", "http://evil.example.org") }); code != http.StatusForbidden {
			t.Errorf("%s from another origin: %d", path, code)
		}
	}
	if after := s.state(); after != before {
		t.Errorf("unauthorized requests changed\n%s\nto\n%s", before, after)
	}
	if code := ask(mine, "GET", "/", other("cross-site", "navigate", "document")); code != http.StatusOK {
		t.Errorf("a link on another site: %d", code)
	}
}

// If the record for Undo cannot be written, the page says so, and has no button for it.
func TestRestoreWithoutUndo(t *testing.T) {
	s := newSite(t)
	record := filepath.Join(s.Machine().Settings.StateDir, "last-restore")
	if err := os.MkdirAll(filepath.Join(record, "in the way"), 0o700); err != nil {
		t.Fatal(err)
	}

	body := s.restore(t, s.client(t), "/files", url.Values{"path": {"~/Recipes/cake.md"}, "to": {"~/Desktop"}})
	if !strings.Contains(body, `data-state="ok"`) || !strings.Contains(body, "cannot be undone") || strings.Contains(body, "/files/undo") {
		t.Error(body)
	}
}

// TestForms: each form does what its button says.
func TestForms(t *testing.T) {
	need.Slow(t)
	s := newSite(t)
	c := s.client(t)
	for _, f := range []struct{ path, form, want string }{ // the new state contains want; after "!", it must not
		{"/backup", "", "backup"}, {"/pause", "for=1h", "pause 1h0m0s"}, {"/resume", "", "resume"}, {"/eject", "target=Backup", "eject Backup"},
		{"/settings", "name=when&value=12:30", `'12:30'`}, {"/settings", "name=when&value=change", `!'12:30'`}, {"/notify", "", "test"},
		{"/folders/add", "path=" + s.dir + "/music&path=" + s.dir + "/films", "/films"}, {"/folders/add", "path=" + s.dir + "/films", "/films"}, {"/folders/remove", "folder=" + s.dir + "/music", "!/music"},
		{"/folders/exclude", "folder=~&patterns=*.iso%0D%0A%0D%0A+/a+b+", "['*.iso', '/a b']"},
	} {
		form, _ := url.ParseQuery(f.form)
		resp, body := s.post(t, c, f.path, form)
		want, gone := strings.CutPrefix(f.want, "!")
		if got := s.state(); resp.StatusCode >= 400 || strings.Contains(got, want) == gone {
			t.Errorf("%s %s: %d, %s, want %q\n%s", f.path, f.form, resp.StatusCode, got, f.want, body)
		}
	}
	for path, form := range map[string]string{"/pause": "for=soon", "/folders/add": "", "/files": "path=relative", "/flow/start": "flow=none", "/folders/exclude": "folder=~&patterns=../Videos"} {
		values, _ := url.ParseQuery(form)
		resp, body := s.post(t, c, path, values)
		if resp.StatusCode < 400 || !strings.Contains(body, "<h1>") {
			t.Errorf("%s %s: %d\n%s", path, form, resp.StatusCode, body)
		}
	}
}

func TestAddRefusesLinkToOwnFiles(t *testing.T) {
	s := emptySite(t)
	alias := filepath.Join(t.TempDir(), "alias")
	if err := os.Symlink(s.Machine().Settings.StateDir, alias); err != nil {
		t.Fatal(err)
	}

	_, body := s.post(t, s.client(t), "/folders/add", url.Values{"path": {alias}})
	if !strings.Contains(body, "coffer writes its own files there") || strings.Contains(s.state(), alias) {
		t.Error(body)
	}
}

// TestAddLooksForApps: like "coffer add", the page asks Docker what a project stores, and says if it cannot.
func TestAddLooksForApps(t *testing.T) {
	s := emptySite(t)
	s.write("shop/compose.yml", "")
	t.Setenv("PATH", "")
	if _, body := s.post(t, s.client(t), "/folders/add", url.Values{"path": {"~/shop"}}); !strings.Contains(body, "Docker is not responding") {
		t.Error(body)
	}
}

// TestSettingsShare: the settings appear although the target is on a network disk that hangs.
func TestSettingsShare(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	s := emptySite(t)
	c := s.client(t)
	s.write("letter", "Dear Anna,")
	testuser.HungShare(t, s.disk())
	for _, view := range []string{"/settings", "/"} {
		if resp, body := s.get(t, c, view); resp.StatusCode != http.StatusOK {
			t.Errorf("%s\n%s", resp.Status, body)
		}
	}
}

// TestRestoreUnchanged: if a restore changes nothing, the page offers no Undo, which would undo the restore before it.
func TestRestoreUnchanged(t *testing.T) {
	s := newSite(t)
	c := s.client(t)
	for path, undo := range map[string]bool{"~/Recipes/cake.md": false, "~/Recipes/old/cheese cake.md": true} {
		body := s.restore(t, c, "/files", url.Values{"path": {path}})
		if strings.Contains(body, "Undo") != undo || strings.Contains(body, "is already as it was") == undo {
			t.Errorf("%s:\n%s", path, body)
		}
	}
}

// TestDownload: a file and a folder arrive as they are. If the target fails, the browser notices that the file is
// incomplete. The log contains no names of files.
func TestDownload(t *testing.T) {
	need.Slow(t)
	core, logs := observer.New(zapcore.DebugLevel)
	s := newSite(t)
	s.Web.log = zap.New(core)
	c := s.client(t)
	if _, body := s.get(t, c, "/files/download?path=~/Recipes/cake.md"); body != recipeText {
		t.Errorf("got %q", body)
	}
	_, body := s.get(t, c, "/files/download?path=~/Recipes")
	z, err := zip.NewReader(strings.NewReader(body), int64(len(body)))
	if err != nil || len(z.File) != 3 || z.File[2].Name != "Recipes/cake.md" {
		t.Fatalf("archive: %v", err)
	}
	_, body = s.post(t, c, "/files/download", url.Values{"pick": {"?path=~/Photos/1.jpg", "?path=~/Photos/gone.jpg"}})
	if z, err := zip.NewReader(strings.NewReader(body), int64(len(body))); err != nil || len(z.File) != 2 {
		t.Fatalf("archive of two files: %v", err)
	}
	long := make([]byte, 32<<20) // more than the service has sent or read ahead when the target fails
	rand.Read(long)
	s.write("long cake.mp4", string(long))
	s.backUp(time.Now())
	resp, err := c.Get(s.url + "/files/download?path=~/long%20cake.mp4")
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatal(resp, err)
	}
	defer resp.Body.Close()
	if err := os.RemoveAll(filepath.Join(s.disk(), "repo")); err != nil {
		t.Fatal(err)
	}
	if _, err = io.ReadAll(resp.Body); err == nil {
		t.Error("half a file looks complete")
	}
	for _, e := range logs.All() {
		if text := fmt.Sprint(e.Message, e.ContextMap()); strings.Contains(text, "cake") {
			t.Errorf("the log contains a file name: %s", text)
		}
	}
	if logs.Len() == 0 {
		t.Error("the failure is not in the log")
	}
}

// A download does not separate a database from the log that contains its last changes.
func TestDownloadDatabase(t *testing.T) {
	s := emptySite(t)
	for name, content := range map[string]string{"db": "pages", "db-wal": "\x37\x7f\x06\x82", "other": ""} {
		s.write(name, content)
	}
	s.backUp(time.Now())
	for second, want := range map[string]int{"db-wal": http.StatusOK, "other": http.StatusConflict} {
		resp, _ := s.post(t, s.client(t), "/files/download", url.Values{"pick": {"?path=~/db", "?path=~/" + second}})
		if resp.StatusCode != want {
			t.Errorf("with %s: %s", second, resp.Status)
		}
	}
}

// TestSameMinute: the page shows seconds if several versions are from the same minute.
func TestSameMinute(t *testing.T) {
	s := newSite(t)
	for i, text := range []string{"a", "b"} {
		s.write("Recipes/cake.md", text)
		s.backUp(yesterday().Add(time.Duration(i) * time.Second))
	}
	_, body := s.get(t, s.client(t), "/files/file?path=~/Recipes/cake.md")
	for _, seconds := range []string{":00</span>", ":01</span>"} {
		if !regexp.MustCompile(`\d\d:\d\d` + seconds).MatchString(body) {
			t.Errorf("no version with %s in %s", seconds, body)
		}
	}
}

// TestEvents: an open view is told to reload after a change. The stream ends when the service stops.
func TestEvents(t *testing.T) {
	s := newSite(t)
	resp, err := s.client(t).Get(s.url + "/events")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	next := func() string {
		for lines.Scan() {
			if name, ok := strings.CutPrefix(lines.Text(), "event: "); ok {
				return name
			}
		}
		return "end"
	}
	if got := next(); got != "hello" {
		t.Errorf("first %q", got)
	}
	s.fakeService.set("busy")
	if got := next(); got != "change" {
		t.Errorf("then %q", got)
	}
	s.stop()
	if got := next(); got != "end" {
		t.Errorf("last %q", got)
	}
}

func TestPlainText(t *testing.T) {
	for in, want := range map[string]string{
		"a\r\n\tb": "a\n\tb", "caf\xc3": "caf", "café": "café", "\x00": "", "\xff\xfe": "", "a\x1b[31mb": "a\uFFFD[31mb", "\u202egpj": "\uFFFDgpj",
	} {
		if got := plainText([]byte(in)); got != want {
			t.Errorf("%q: %q, want %q", in, got, want)
		}
	}
}

// If the folder of a target is missing, the page does not call it an unplugged disk.
func TestMissingFolder(t *testing.T) {
	now := time.Now()
	const want = `The folder of "home" is missing`
	if l := describeEvent(daemon.Event{Kind: daemon.Unplugged, Target: "home", Result: want}, now); l.Text != want {
		t.Errorf("the activity says %q", l.Text)
	}
}

// TestSingleFile: if a folder of the settings is a single file, its link leads to the versions of the file.
func TestSingleFile(t *testing.T) {
	s := newSite(t)
	m := s.machine.Load()
	f := config.Folder{Name: "~/Recipes/cake.md", Path: s.home("Recipes/cake.md")}
	if _, _, err := m.Targets()[0].Backup(t.Context(), f, m.BackupOptions(f)); err != nil {
		t.Fatal(err)
	}
	c := s.client(t)
	_, page := s.get(t, c, "/files")
	link := regexp.MustCompile(`href="/\w+(/files/file\?[^"]*)">.*>cake.md<`).FindStringSubmatch(page)
	if link == nil {
		t.Fatalf("no link to the file: %s", page)
	}
	if resp, file := s.get(t, c, html.UnescapeString(link[1])); resp.StatusCode != http.StatusOK || !strings.Contains(file, "Butter, sugar") {
		t.Errorf("%s: %s", resp.Status, file)
	}
}

// TestBreadcrumbLinks: all links above a folder work, also if the folders above it are not backed up.
func TestBreadcrumbLinks(t *testing.T) {
	s := newSite(t)
	m := s.machine.Load()
	dir := filepath.Join(t.TempDir(), "letters")
	if err := os.MkdirAll(filepath.Join(dir, "old"), 0o700); err != nil {
		t.Fatal(err)
	}
	f := config.Folder{Name: dir, Path: dir}
	if _, _, err := m.Targets()[0].Backup(t.Context(), f, m.BackupOptions(f)); err != nil {
		t.Fatal(err)
	}
	c := s.client(t)
	_, page := s.get(t, c, "/files?path="+url.QueryEscape(dir+"/old"))
	nav := regexp.MustCompile(`(?s)<nav class="crumbs".*?</nav>`).FindString(page)
	links := regexp.MustCompile(`href="/\w+([^"]*)"`).FindAllStringSubmatch(nav, -1)
	if len(links) != 2 {
		t.Errorf("got %s", nav)
	}
	for _, l := range links {
		if resp, _ := s.get(t, c, html.UnescapeString(l[1])); resp.StatusCode != http.StatusOK {
			t.Errorf("%s: %s", l[1], resp.Status)
		}
	}
}

// The web UI shows the same warnings as the CLI, because both call the same operation.
func TestRestoreWarnsOfOpenFile(t *testing.T) {
	s := newSite(t)
	s.write("Recipes/cake.md", "spoiled")
	file, err := os.OpenFile(s.home("Recipes/cake.md"), os.O_RDWR, 0)
	testfiles.Must(t, err)
	defer file.Close()

	editor := exec.Command("sleep", "600")
	editor.Stdout = file
	testfiles.Must(t, editor.Start())
	defer editor.Wait()
	defer editor.Process.Kill()

	body := s.restore(t, s.client(t), "/files", url.Values{"path": {"~/Recipes/cake.md"}})
	if !strings.Contains(body, "cake.md is back") || !strings.Contains(body, "Close it now") {
		t.Error(body)
	}
}
