package service

import (
	"fmt"
	"html"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/test/need"
	"coffer/test/testuser"
)

// webClient is signed in to the web UI of a running service.
type webClient struct {
	t    *testing.T
	c    *http.Client
	base string
}

func (p *process) signIn(want string) webClient {
	p.m.t.Helper()
	links, err := p.LoginLinks(p.m.t.Context())
	must(p.m.t, err)
	u, err := url.Parse(links.UserBound)
	must(p.m.t, err)
	jar, _ := cookiejar.New(nil)
	v := webClient{p.m.t, &http.Client{Jar: jar}, "http://127.0.0.1:" + u.Port()}
	resp, err := v.c.PostForm(v.base+"/login", url.Values{"token": {u.Fragment}})
	v.check("/login", resp, err, want)
	v.base = strings.TrimSuffix(resp.Request.URL.String(), "/")
	return v
}

func (c webClient) post(path, form, want string) {
	c.t.Helper()
	resp, err := c.c.Post(c.base+path, "application/x-www-form-urlencoded", strings.NewReader(form))
	c.check(path, resp, err, want)
}

func (c webClient) get(path, want string) string {
	c.t.Helper()
	resp, err := c.c.Get(c.base + path)
	return c.check(path, resp, err, want)
}

func (c webClient) check(path string, resp *http.Response, err error, want string) string {
	c.t.Helper()
	must(c.t, err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	text := html.UnescapeString(string(b))
	if err != nil || !strings.Contains(text, want) {
		c.t.Errorf("%s: %s, %v; want %q in\n%s", path, resp.Status, err, want, text)
	}
	return text
}

// TestWebUI restores a file, undoes that, and changes the settings, in the web UI of a real service.
func TestWebUI(t *testing.T) {
	m := newTestMachine(t)
	m.mkdir("docs/Recipes")
	m.Write("docs/Recipes/cake.md", "butter, sugar")
	p := m.start()
	p.waitForBackup(time.Time{})
	v := p.signIn("Everything is backed up")
	v.get("/settings", "<b>docs</b>")
	p.waitForStatus("the gateway", func(st daemonStatus) bool { return st.EndpointHealth.String() == "works" })
	v.get("/", "The S3 gateway is working")
	if strings.Contains(p.program.Log(), "cannot be opened yet") {
		t.Error("the gateway has needed a second attempt")
	}
	v.get("/files", "Recipes")
	v.get("/files?path=~/docs/Recipes", "cake.md")
	v.get("/files?find=CAKE", "docs/Recipes/cake.md")
	v.get("/files/file?path=~/docs/Recipes/cake.md", "butter, sugar")
	v.get("/files/download?path=~/docs/Recipes/cake.md", "butter, sugar")

	before := time.Now()
	m.replace("docs/Recipes/cake.md", "spoiled")
	p.waitForBackup(before)
	text := v.get("/files/file?path=~/docs/Recipes/cake.md", "2 versions")
	v.post(regexp.MustCompile(`action="/\w+(/files\?at=[^"]*)`).FindStringSubmatch(text)[1], "", "cake.md") // the older version is chosen
	p.program.WaitUntil("the restore", func() bool {
		text = v.get("/files/result", "")
		return strings.Contains(text, "cake.md is back")
	})
	content := func(want string) {
		t.Helper()
		if b, err := os.ReadFile(m.Path("docs/Recipes/cake.md")); err != nil || string(b) != want {
			t.Errorf("the file contains %q, %v; want %q", b, err, want)
		}
	}
	content("butter, sugar")
	v.post("/files/undo", "run="+regexp.MustCompile(`name="run" value="(\w+)"`).FindStringSubmatch(text)[1], "Undone")
	content("spoiled")
	found := false // the change may be in any of several backups
	for _, link := range regexp.MustCompile(`/activity/changes\?[^"]*`).FindAllString(v.get("/activity", "What changed"), -1) {
		_, changed, _ := strings.Cut(v.get(link, "What changed"), "<h2>Changed")
		changed, _, _ = strings.Cut(changed, "</section>")
		found = found || strings.Contains(changed, "<b>cake.md</b><small>docs/Recipes<")
	}
	if !found {
		t.Error("the activity does not show the change")
	}

	m.mkdir("Music")
	m.Write("Music/song", "la")
	v.get("/folders/add", "Music")
	v.post("/folders/add", "path=~/Music", "The folder will be backed up")
	p.waitForStatus("second folder", func(st daemonStatus) bool { return len(st.Folders) == 2 && !st.Folders[1].Saved.IsZero() })
	v.post("/folders/exclude", "folder=~/docs&was=*.tmp&patterns=*.iso", "matches nothing that is backed up now")
	v.post("/settings", "name=when&value=12:30", "12:30")
	v.post("/settings", "name=hourly&value=no&sure=1", "One a day")
	v.post("/settings", "name=keep&value=month&sure=1", `value="month" aria-pressed="true"`)
	v.post("/settings", "name=hourly&value=yes", "One an hour")
	v.post("/folders/remove", "folder=~/Music", "no longer backed up")
	if os.Geteuid() == 0 {
		v.post("/flow/start", "flow=target+add", "sudo coffer target add")
	}
	u, err := config.Load(m.Path("coffer.toml"))
	if err != nil || len(u.Folders) != 1 || len(u.Folders[0].Exclude) != 1 || len(u.Schedule) != 1 || u.Keep.Weekly != 0 {
		t.Errorf("settings: %+v, %v", u, err)
	}
	v.get("/activity", "cake.md is back")
	p.stop()
}

func TestWebUIShowsExcludedFiles(t *testing.T) {
	m := newTestMachine(t)
	m.Write("docs/letter", "dear")
	m.Write("docs/disk.iso", "large")
	p := m.start()
	p.waitForBackup(time.Time{})
	v := p.signIn("")

	v.post("/folders/exclude", "folder=~/docs&was=*.tmp&patterns=*.iso", "1 thing excluded")
	p.waitForStatus("a backup of one file", func(st daemonStatus) bool { return st.Folders[0].Files == 1 })
	v.get("/files?find=disk", `">Excluded `)
	v.get("/files?path=~/docs", `">Excluded `)
	p.stop()
}

// Another machine deletes the only backup. The next backup does not hide this.
func TestDeletedBackups(t *testing.T) {
	need.Slow(t)
	m := newTestMachine(t)
	m.Write("docs/letter", "dear")
	p := m.start()
	p.waitForBackup(time.Time{})
	s, err := latest(t.Context(), m.repo(), "")
	must(t, err)
	_, err = m.repo().Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{s.ID}})
	must(t, err)
	m.Write("docs/letter", "dear Anna")
	p.waitForStatus("the problem", func(st daemonStatus) bool {
		return len(st.Problems) > 0 && st.Problems[0].Kind == problem.BackupsDeleted
	})
	p.signIn("Someone deleted 1 backup").get("/", "coffer forget --undo")
	p.stop()
}

// TestBrowseWhileUnplugged searches and browses while the only target is unplugged, also after a restart. When the target is
// back, the page shows the contents.
func TestBrowseWhileUnplugged(t *testing.T) {
	need.Slow(t)
	m := newTestMachine(t)
	m.mkdir("docs/Recipes/old")
	m.Write("docs/Recipes/cake.md", "butter")
	m.Write("docs/Recipes/old/bread.md", "flour")
	p := m.start()
	p.waitForBackup(time.Time{})
	for _, change := range []func(){
		func() { m.replace("docs/Recipes/cake.md", "butter, sugar") },
		func() { must(t, os.RemoveAll(m.Path("docs/Recipes/old"))) },
	} {
		before := time.Now()
		change()
		p.waitForBackup(before)
	}
	p.stop()
	must(t, os.Rename(m.Path("upstream"), m.Path("unplugged")))
	p = m.start()
	p.waitForStatus("answer", func(daemonStatus) bool { return true })
	v := p.signIn("")
	v.get("/files", "Recipes")
	v.get("/files?path=~/docs/Recipes", "putting files back need “disk”.")
	v.get("/files?find=cake", "2 versions")
	v.get("/files?find=bread", "Deleted")
	const cake = "/files/file?path=~/docs/Recipes/cake.md"
	if text := v.get(cake, `This version is on "disk".`); !strings.Contains(text, "2 versions") {
		t.Errorf("no versions in\n%s", text)
	}
	v.get("/files/download?path=~/docs/Recipes/cake.md", `This version is on "disk".`)
	v.post("/files", "path=~/docs/Recipes/cake.md", `This version is on "disk".`)
	must(t, os.Rename(m.Path("unplugged"), m.Path("upstream")))
	p.program.WaitUntil("the file's contents", func() bool { return strings.Contains(v.get(cake, ""), "butter") })
	p.stop()
}

// TestHangingTarget: a target that accepts connections and never answers does not keep any view
// waiting.
func TestHangingTarget(t *testing.T) {
	need.Slow(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	m := newTestMachine(t)
	m.Write("access", "anna")
	m.config.Targets = append([]config.Target{{Name: "silent", URL: "http://" + l.Addr().String() + "/backups", AccessKeyFile: m.Path("access"), SecretKeyFile: m.Path("s3.secret")}}, m.config.Targets...)
	m.config.S3 = config.S3{}
	m.writeConfig()
	m.Write("docs/cake.md", "butter")

	// A view that waits for the target is slow after every start of the service, whereas a busy machine only spoils an
	// attempt now and then.
	testuser.Retry(t, "all views to answer promptly", func() error {
		p := m.start()
		defer p.stop()
		p.waitForStatus("backup", func(st daemonStatus) bool { return len(st.Targets) == 2 && !st.Targets[1].Saved.IsZero() })
		v := p.signIn("")
		for path, want := range map[string]string{
			"/":                               "silent",
			"/files":                          "cake.md",
			"/files?find=cake":                "cake.md",
			"/files/file?path=~/docs/cake.md": "butter",
			"/settings":                       "silent",
			"/activity":                       "Activity",
			"/folders/add":                    "docs",
		} {
			started := time.Now()
			v.get(path, want)
			if took := time.Since(started); took > 5*time.Second {
				return fmt.Errorf("%s took %v", path, took)
			}
		}
		return nil
	})
}
