package web

import (
	"context"
	"errors"
	"html"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"coffer/backup/report"
	"coffer/daemon"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/notify"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/checkup"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/test/testuser"
)

// site is the web UI of a machine that backs up its home folder to the target "Backup". The service is a fake.
type site struct {
	*Web
	*fakeService
	t   *testing.T
	dir string
	key seal.Key

	origin string // such as "http://127.0.0.1:9921"
	url    string // with the root

	stop func() // ends the event streams
}

// newSite makes a machine with backups of today, yesterday and 17 days ago.
func newSite(t *testing.T) *site {
	t.Helper()
	s := emptySite(t)
	day := time.Now().Truncate(24 * time.Hour)
	s.write("Recipes/cake.md", "Butter, sugar.\n")
	s.write("Recipes/old/cheese cake.md", "Cheese.\n")
	s.write("Photos/gone.jpg", string(photo(64, 48, 1, nil)))
	s.backUp(day.AddDate(0, 0, -17))
	s.write("Recipes/cake.md", "Butter, sugar, eggs.\n")
	if err := os.RemoveAll(s.home("Recipes/old")); err != nil {
		t.Fatal(err)
	}
	s.backUp(yesterday())
	s.write("Recipes/cake.md", recipeText)
	s.write(".config/editor", "dark")
	s.write(".bashrc", "")
	s.write("Recipes/bread.md", "Flour, water, salt.\n")
	for _, name := range []string{"1.jpg", "2.jpg", "3.jpg"} {
		s.write("Photos/"+name, string(photo(640, 480, 6, photo(16, 12, 1, nil)))+strings.Repeat(" ", thumbnailBytes))
	}
	s.write("Photos/4.jpg", string(jpegClaimingSize(0xc0, 0xff)))
	s.write("Photos/5.heic", "\x00")
	os.Remove(s.home("Photos/gone.jpg"))
	s.write("<script>alert(1)</script>\u202egpj.exe", "<script>alert(1)</script>")
	s.backUp(time.Now())
	for _, dir := range []string{"music", "films", "second"} {
		if err := os.Mkdir(filepath.Join(s.dir, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

const recipeText = "# Cake\n\nButter, sugar, four eggs, flour.\n\nBake for 50 minutes.\n"

// yesterday returns noon of the previous day. Shortly before midnight it first waits for the new day, so that the web
// UI still says "yesterday" when the test looks at it.
func yesterday() time.Time {
	y, m, d := time.Now().Add(5 * time.Minute).Date()
	time.Sleep(time.Until(time.Date(y, m, d, 0, 0, 0, 0, time.Local)))
	return time.Date(y, m, d-1, 12, 0, 0, 0, time.Local)
}

// emptySite makes a machine without backups.
func emptySite(t *testing.T) *site {
	t.Helper()
	s := &site{t: t, dir: t.TempDir(), key: seal.NewKey(), fakeService: newFakeService()}
	t.Setenv("HOME", s.home(""))
	m, err := setup.Create(t.Context(), filepath.Join(s.dir, "coffer.toml"), &config.Settings{
		Host: "laptop", StateDir: filepath.Join(s.dir, "state"), CacheDir: filepath.Join(s.dir, "cache"),
		Folders: []config.Folder{{Path: "~"}}, Targets: []config.Target{{Name: "Backup", Path: s.disk()}},
	}, s.key, keyring.Method{Kind: keyring.MethodPaper, Since: time.Now()}, keyring.Method{Kind: keyring.MethodPassword, Since: time.Now().AddDate(0, 0, -8)})
	if err != nil {
		t.Fatal(err)
	}
	s.machine.Store(m)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s.origin = "http://" + l.Addr().String()
	ctx, stop := context.WithCancel(context.Background())
	s.stop = stop
	s.Web = New(Config{
		API: s.fakeService, Port: l.Addr().(*net.TCPAddr).Port, Stop: ctx.Done(), Log: zap.NewNop(),
		Flows: offers, User: ordinaryUser,
	})
	s.timelines.wait, s.folderTimeout, s.searchTimeout = time.Hour, time.Hour, time.Hour
	s.url = s.origin + s.access.root
	server := &http.Server{Handler: s.Web}
	go server.Serve(l)
	t.Cleanup(func() { stop(); server.Close(); s.Close() })
	return s
}

func (s *site) home(name string) string { return filepath.Join(s.dir, "home", name) }

// disk is the folder of the target.
func (s *site) disk() string { return filepath.Join(s.dir, "disk") }

// write writes a file in the home folder.
func (s *site) write(name, text string) {
	s.t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(s.home(name)), 0o700), os.WriteFile(s.home(name), []byte(text), 0o600)); err != nil {
		s.t.Fatal(err)
	}
}

// state returns everything that a form can change: the requests to the service, and the settings.
func (s *site) state() string {
	s.t.Helper()
	settings, err := os.ReadFile(s.machine.Load().File)
	if err != nil {
		s.t.Fatal(err)
	}
	return strings.Join(s.calls, "\n") + "\n" + string(settings)
}

// backUp saves the home folder, as if it were another time.
func (s *site) backUp(at time.Time) {
	s.t.Helper()
	m := s.machine.Load()
	f := m.Settings.Folders[0]
	o := m.BackupOptions(f)
	o.Time = at
	if _, _, err := m.Targets()[0].Backup(s.t.Context(), f, o); err != nil {
		s.t.Fatal(err)
	}
}

// client returns an HTTP client that is signed in. All earlier clients are signed out.
func (s *site) client(t *testing.T) *http.Client {
	t.Helper()
	jar, _ := cookiejar.New(nil)
	c := &http.Client{Jar: jar, CheckRedirect: noRedirect}
	_, token, _ := strings.Cut(s.NewLoginURL(), "#")
	resp, err := c.PostForm(s.origin+"/login", url.Values{"token": {token}})
	if err != nil || resp.StatusCode != http.StatusSeeOther {
		t.Fatalf("signing in: %v, %v", resp, err)
	}
	resp.Body.Close()
	return c
}

func noRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// get returns the status and the text of an answer.
func (s *site) get(t *testing.T, c *http.Client, path string) (*http.Response, string) {
	t.Helper()
	resp, err := c.Get(s.url + path)
	if err != nil {
		t.Fatal(err)
	}
	return resp, readBody(t, resp)
}

func (s *site) post(t *testing.T, c *http.Client, path string, form url.Values) (*http.Response, string) {
	t.Helper()
	resp, err := c.PostForm(s.url+path, form)
	if err != nil {
		t.Fatal(err)
	}
	return resp, readBody(t, resp)
}

// restore submits a form that starts a restore, and returns the page with its result.
func (s *site) restore(t *testing.T, c *http.Client, path string, form url.Values) (result string) {
	t.Helper()
	if resp, body := s.post(t, c, path, form); resp.StatusCode != http.StatusSeeOther {
		t.Fatalf("%s: %s\n%s", path, resp.Status, body)
	}
	testuser.Eventually(t, "the end of the restore", func() bool {
		_, result = s.get(t, c, "/files/result")
		return !strings.Contains(result, "data-live")
	})
	return html.UnescapeString(result)
}

func readBody(t *testing.T, resp *http.Response) string {
	t.Helper()
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// fakeService is a fake service, in one of the states that [fakeStatus] returns.
type fakeService struct {
	machine atomic.Pointer[machine.Machine]
	vault   atomic.Pointer[checkup.Password]

	mu      sync.Mutex
	status  daemon.Status
	traffic daemon.Traffic
	events  []daemon.Event
	subs    []chan daemon.Event
	calls   []string

	ejectErr error
}

func newFakeService() *fakeService {
	now := time.Now()
	s := &fakeService{status: fakeStatus("ok", now)}
	s.vault.Store(&checkup.Password{State: checkup.NoPassword})
	saved := func(n, sent int64, failed ...report.FileError) *report.Report {
		return &report.Report{Changed: n, Uploaded: sent, Failed: failed}
	}
	day := 24 * time.Hour
	s.events = []daemon.Event{
		{Time: now.Add(-2 * time.Minute), Kind: daemon.Saved, Folder: "~", Target: "anna-backups", Report: saved(14, 2.1e6)},
		{Time: now.Add(-2*time.Minute - time.Second), Kind: daemon.Saved, Folder: "~", Target: "Backup", Report: saved(14, 2.1e6)},
		{Time: now.Add(-3 * time.Minute), Kind: daemon.PluggedIn, Target: "Backup"},
		{Time: now.Add(-2 * day), Kind: daemon.TaskDone, Target: "anna-backups", Task: "drill", Result: "Restore test: 20 of 20 files verified"},
		{Time: now.Add(-3 * day), Kind: daemon.Unplugged, Target: "Backup"},
		{Time: now.Add(-3*day - time.Hour), Kind: daemon.Saved, Folder: "/srv/photos", Target: "anna-backups", Report: saved(3, 48e6, report.FileError{Path: "/srv/photos/private.key", Err: "permission denied"})},
		{Time: now.Add(-5 * day), Kind: daemon.Failed, Folder: "~", Target: "anna-backups", Error: "the server does not answer"},
		{Time: now.Add(-9 * day), Kind: daemon.Saved, Folder: "~", Target: "anna-backups", Report: saved(1204, 91e6)},
	}
	return s
}

// fakeStatus is the status of a service in one of the states of the headline.
func fakeStatus(name string, now time.Time) daemon.Status {
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	idle := func(saved time.Time) []daemon.BackupStatus {
		return []daemon.BackupStatus{{Folder: "~", State: "idle", Saved: saved}, {Folder: "/srv/photos", State: "idle", Saved: saved}}
	}
	st := daemon.Status{
		Host: "laptop", Started: ago(50 * time.Hour), NotifyChannels: []string{"desktop", "anna@example.org"},
		Folders: []daemon.FolderStatus{
			{Name: "~", Path: "/home/anna", Saved: ago(2 * time.Minute), Bytes: 84e9, Files: 191204},
			{Name: "/srv/photos", Path: "/srv/photos", Saved: ago(2 * time.Minute), Bytes: 210e9, Files: 8123},
		},
		Targets: []daemon.TargetStatus{
			{Name: "Backup", Kind: "USB disk", Online: true, LastSeen: now, Saved: ago(2 * time.Minute), SafeToRemove: true, Free: 15e11, Size: 2e12, Backups: idle(ago(2 * time.Minute))},
			{Name: "anna-backups", Kind: "bucket", Online: true, Used: 294e9, Saved: ago(2 * time.Minute), Backups: idle(ago(2 * time.Minute))},
		},
		Headline: daemon.Headline{State: "ok", Text: "Everything is backed up", Detail: "2 minutes ago"},
	}
	disk, bucket := &st.Targets[0], &st.Targets[1]
	switch name {
	case "busy":
		disk.Busy, disk.SafeToRemove = true, false
		st.Headline = daemon.Headline{State: "busy", Text: "Backing up: 12 of 84 GB", Detail: "24 minutes left", Done: 0.143}
	case "waiting":
		st.Targets = st.Targets[:1]
		disk.Online, disk.SafeToRemove, disk.LastSeen = false, false, ago(74*time.Hour)
		st.Headline = daemon.Headline{State: "waiting", Text: `14 files are waiting for "Backup"`, Detail: "not plugged in since Thursday 18:40", Hint: advice.Say("Plug it in: the backup starts automatically.")}
	case "unplugged":
		disk.Online, disk.SafeToRemove, disk.LastSeen, disk.Saved = false, false, ago(74*time.Hour), ago(74*time.Hour)
	case "paused":
		st.Headline = daemon.Headline{State: "paused", Text: "Paused until 16:00"}
	case "access":
		bucket.Backups[0].Failures, bucket.Saved = 3, ago(74*time.Hour)
		p := problem.Problem{ID: "failing:anna-backups", Target: "anna-backups", Hint: advice.Do("Enter a new one", action.EditTarget.For("anna-backups")), Cause: "access"}
		p = p.WithReason(`Nothing has reached "anna-backups" since Thursday 18:40`, "the access key was rejected")
		st.Problems = problem.List{p, {Kind: "unreadable", Text: "3 files in ~ cannot be read.", Hint: advice.Do("List them", action.ListUnreadable.For("~"))}}
		st.Headline = daemon.Headline{State: "problem", Text: strings.TrimSuffix(p.Text, "."), Hint: p.Hint}
	case "full", "missing":
		p := problem.Problem{Folder: "/srv/photos", Text: "/srv/photos is missing on this computer.", Cause: problem.Cause(name)}
		p.Hint = advice.Do("Get it back", action.Restore.For(p.Folder))
		if st.Folders[1].Missing = name == "missing"; name == "full" {
			disk.Free, p.Text = 2e6, `"Backup" is full.`
			p.Hint = machine.FullHint("Backup")
		}
		st.Problems, st.Headline = problem.List{p}, daemon.Headline{State: "problem", Text: strings.TrimSuffix(p.Text, ".")}
	case "ransomware":
		st.Problems = problem.List{
			{Kind: "ransomware", Cause: "ransomware", Folder: "~", Text: "5,310 files in ~ look encrypted, which may be ransomware. The last backup before that is from 3 May 09:12."},
			{Kind: "mass deletion", Severity: problem.Warning, Folder: "/srv/photos", Text: "1,204 files disappeared from /srv/photos/2024 today 14:05."},
		}
		st.Headline = daemon.Verdict(&st)
	case "empty":
		st.Folders, st.Targets = nil, st.Targets[:1]
		disk.Backups, disk.Saved, disk.SafeToRemove = nil, time.Time{}, false
		st.Headline = daemon.Headline{State: "empty", Text: "Nothing is backed up yet"}
	}
	return st
}

func (s *fakeService) set(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status = fakeStatus(name, time.Now())
	for _, sub := range s.subs {
		sub <- daemon.Event{Kind: daemon.Saved}
	}
}

func (s *fakeService) record(what string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls = append(s.calls, what)
}

func (s *fakeService) Machine() *machine.Machine { return s.machine.Load() }

func (s *fakeService) Catalog(ctx context.Context, host string) (*catalog.Catalog, error) {
	return catalog.Open(ctx, s.Machine(), catalog.Query{Host: host, Wait: 10 * time.Second})
}

func (*fakeService) Listings() uint64 { return 0 }

func (s *fakeService) Status() daemon.Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

func (s *fakeService) Traffic() daemon.Traffic {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.traffic
}

func (s *fakeService) Password() checkup.Password { return *s.vault.Load() }

// CheckVault plays a vault that never answers.
func (s *fakeService) CheckVault(ctx context.Context) {
	s.record("check the vault")
	<-ctx.Done()
}

func (s *fakeService) Activity() []daemon.Event {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.events
}

func (s *fakeService) Subscribe(context.Context) <-chan daemon.Event {
	s.mu.Lock()
	defer s.mu.Unlock()
	sub := make(chan daemon.Event, 100)
	s.subs = append(s.subs, sub)
	return sub
}

func (s *fakeService) Backup(_ context.Context, q daemon.BackupRequest, fn func(daemon.Event)) ([]daemon.Event, error) {
	s.record("backup")
	fn(daemon.Event{Kind: daemon.Started})
	return nil, nil
}

func (s *fakeService) Pause(d time.Duration) { s.record("pause " + d.String()) }

func (s *fakeService) Resume() { s.record("resume") }

func (s *fakeService) Eject(_ context.Context, name string) error {
	s.record("eject " + name)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ejectErr
}

func (s *fakeService) Publish(e daemon.Event) { s.record(e.Result) }

func (s *fakeService) Alert(what string, _ advice.Hint) { s.record(what) }

func (s *fakeService) AwaitAlerts(context.Context) {}

func (s *fakeService) TestNotify(context.Context) []notify.Delivery { s.record("test"); return nil }

func (s *fakeService) ReloadSettings() daemon.ReloadResult {
	m := s.machine.Load()
	u, err := config.Load(m.File)
	if err == nil {
		m, err = m.With(u)
	}
	if err != nil {
		return daemon.ReloadResult{Error: err.Error()}
	}
	s.machine.Store(m)
	return daemon.ReloadResult{}
}
