package service

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/maintenance"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/daemon"
	"coffer/daemon/service/endpoint"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/sheet"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testmount"
	"coffer/test/testuser"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// testMachine is a machine that was set up, with a folder, a target and a key.
type testMachine struct {
	*testuser.Machine
	t      *testing.T
	key    seal.Key
	config *config.Settings
}

var must = testfiles.Must

const secretKey = "canary-secret-of-the-endpoint"

func newTestMachine(t *testing.T) *testMachine {
	t.Helper()
	m := &testMachine{Machine: testuser.New(t), t: t, key: seal.NewKey()}
	t.Setenv("HOME", m.Home) // as the service sees it, because names of folders depend on it
	m.Write("s3.secret", secretKey+"\n")
	m.config = &config.Settings{
		StateDir: m.Path("state"), CacheDir: m.Path("cache"), Control: m.Path("control.sock"), Host: "laptop",
		Targets: []config.Target{{Name: "disk", Path: m.Path("upstream")}},
		Folders: []config.Folder{m.source("docs")},
		S3:      config.S3{Listen: "127.0.0.1:0", Keys: []config.S3Key{{AccessKey: "anna", SecretFile: m.Path("s3.secret")}}},
		Metrics: config.Metrics{Listen: "127.0.0.1:0"},
	}
	m.config.S3.NoBackup = []string{"*"} // a backup would not find the gateway's port in the settings
	m.writeConfig()
	profile := keyring.NewProfile(m.key.Repository(seal.NewID()), "laptop", time.Now(), keyring.Method{Kind: keyring.MethodPaper, Since: time.Now()},
		keyring.Method{Kind: keyring.MethodPassword, Since: time.Now()})
	must(t, keyring.At(m.config.StateDir).Init(profile, m.key))
	must(t, sheet.RecordKeyWithoutTargets(m.config.StateDir, m.key))
	m.putProfile()
	return m
}

// putProfile stores the public files at the target, like "coffer setup".
func (m *testMachine) putProfile() {
	m.t.Helper()
	ring, err := keyring.Load(m.config.StateDir)
	must(m.t, err)
	b, err := folder.Create(m.Path("upstream"))
	must(m.t, err)
	defer b.Close()
	keys := m.key.Keys(ring.Profile().Repository)
	if _, err := keyring.SyncProfile(m.t.Context(), b, keys, ring.Profile()); err != nil {
		m.t.Fatal(err)
	}
	must(m.t, keyring.SaveTarget(m.t.Context(), b, keys.Target(), upstream.PutOptions{}))
}

func (m *testMachine) source(name string) config.Folder {
	m.mkdir(name)
	return config.Folder{Path: m.Path(name), Quiet: config.Duration(100 * time.Millisecond), Exclude: []string{"*.tmp"}}
}

func (m *testMachine) mkdir(name string) {
	m.t.Helper()
	must(m.t, os.MkdirAll(m.Path(name), 0o700))
}

func (m *testMachine) writeConfig() {
	m.t.Helper()
	must(m.t, config.Write(m.Path("coffer.toml"), m.config))
}

func (m *testMachine) repoConfig(p keyring.Profile) backup.Config {
	m.t.Helper()
	b, err := folder.Create(m.Path("upstream"))
	must(m.t, err)
	m.t.Cleanup(func() { b.Close() })
	return backup.Config{Backend: keyring.Repository(b, p.Repository), Keys: m.key.Keys(p.Repository)}
}

// repo opens the repository like another machine with the key.
func (m *testMachine) repo() *backup.Repo {
	m.t.Helper()
	ring, err := keyring.Load(m.config.StateDir)
	must(m.t, err)
	r, err := backup.Open(m.repoConfig(ring.Profile()))
	must(m.t, err)
	return r
}

type daemonStatus = daemon.Status

// process is a running cofferd.
type process struct {
	*Client
	program   *testuser.Process
	m         *testMachine
	logOffset int // bytes of the log before the next line for logged
}

func (m *testMachine) start() *process {
	m.t.Helper()
	p := &process{Client: NewClient(m.config.Control), program: m.Start("cofferd"), m: m}
	m.t.Cleanup(func() {
		p.program.Kill()
		if text := p.program.Log(); strings.Contains(text, "canary") || strings.Contains(text, keyring.Paper(m.key)[0]) {
			m.t.Error("the log shows a secret")
		}
	})
	return p
}

// stop stops the service like systemd, and checks its exit status.
func (p *process) stop() {
	p.m.t.Helper()
	if status := p.program.Stop(); status != 0 {
		p.m.t.Errorf("exit status %d after SIGTERM", status)
	}
}

// waitForLog waits for the next line of the log that has this message.
func (p *process) waitForLog(message string) (found map[string]any) {
	p.m.t.Helper()
	p.program.WaitUntil(message, func() bool {
		log := p.program.Log()
		for line := range strings.Lines(log[p.logOffset : strings.LastIndexByte(log, '\n')+1]) {
			p.logOffset, found = p.logOffset+len(line), nil
			if json.Unmarshal([]byte(line), &found) == nil && found["message"] == message {
				return true
			}
		}
		return false
	})
	return found
}

// address returns the URL at which a part of the service listens.
func (p *process) address(part string) (url string) {
	p.m.t.Helper()
	line := regexp.MustCompile(`"message":"` + part + `","listen":"([^"]+)"`)
	p.waitForStatus(part, func(daemon.Status) bool {
		m := line.FindStringSubmatch(p.program.Log())
		if m != nil {
			url = "http://" + m[1]
		}
		return m != nil
	})
	return url
}

// waitForStatus waits for a state of the daemon.
func (p *process) waitForStatus(what string, ok func(daemon.Status) bool) (st daemon.Status) {
	p.m.t.Helper()
	p.program.WaitUntil(what, func() bool {
		var err error
		st, err = p.Status(p.m.t.Context())
		return err == nil && ok(st)
	})
	return st
}

// waitForBackup waits until all earlier changes are at the target.
func (p *process) waitForBackup(since time.Time) daemon.Status {
	p.m.t.Helper()
	return p.waitForStatus("backup", func(st daemon.Status) bool {
		for _, s := range st.Targets[0].Backups {
			if s.State != "idle" || !s.Changed.IsZero() || s.Saved.Before(since) {
				return false
			}
		}
		return len(st.Folders) > 0
	})
}

// waitForIdle waits until the service has been idle for several times the folder's quiet period. Late events
// may still cause a backup or two, but a service that reacts to its own reads and writes never comes to rest.
func (p *process) waitForIdle() (st daemon.Status) {
	p.m.t.Helper()
	for range 4 {
		before := p.waitForBackup(time.Time{}).Targets[0].Backups[0].Saved
		time.Sleep(500 * time.Millisecond)
		st = p.waitForBackup(time.Time{})
		if st.Targets[0].Backups[0].Saved.Equal(before) {
			return st
		}
	}
	p.m.t.Fatalf("the service keeps backing up without a change: %+v", st.Targets[0].Backups[0])
	return st
}

// checkRestore restores the newest snapshot of a source and compares it with the source.
func (m *testMachine) checkRestore(source string) {
	m.t.Helper()
	r := m.repo()
	s, err := latest(m.t.Context(), r, config.FolderName(m.Path(source)))
	must(m.t, err)
	to := filepath.Join(m.t.TempDir(), "out") // must not exist, because an existing folder would keep its attributes
	if _, err := r.Restore(m.t.Context(), s, restore.Options{To: to, Verify: true}); err != nil {
		m.t.Fatal(err)
	}
	want := testfiles.Describe(m.t, m.Path(source))
	maps.DeleteFunc(want, func(name, _ string) bool { return strings.HasSuffix(name, ".tmp") })
	testfiles.WantEqual(m.t, testfiles.Describe(m.t, to), want)
}

// TestBackup: the service backs up changes within seconds. It omits excluded files and its own files.
func TestBackup(t *testing.T) {
	need.Slow(t)
	m := newTestMachine(t)
	m.Write("docs/before", "written before the daemon started")
	start := time.Now()
	p := m.start()
	p.waitForBackup(start)
	m.checkRestore("docs")

	m.mkdir("docs/new/tree/of/directories")
	m.Write("docs/new/tree/of/directories/file", "made at once")
	m.Write("docs/before", "changed")
	m.Write("docs/ignored.tmp", "x")
	if _, err := p.Backup(t.Context(), daemon.BackupRequest{}, nil); err != nil {
		t.Fatal(err)
	}
	m.checkRestore("docs")

	old := p.waitForBackup(start).Targets[0].Backups[0].Snapshot
	before := time.Now()
	m.replace("docs/new/tree/of/directories/file", "in a directory that was made later")
	p.waitForStatus("the change", func(st daemon.Status) bool { return st.Targets[0].Backups[0].Snapshot != old })
	p.waitForBackup(before)
	m.checkRestore("docs")

	st := p.waitForIdle()
	if st.Folders[0].Watch.Mode != "watching" || st.Folders[0].Watch.Directories != 5 {
		t.Errorf("watch: %+v", st.Folders[0].Watch)
	}
	p.stop()
	if _, err := p.Status(t.Context()); !errors.Is(err, ErrNotRunning) {
		t.Errorf("got %v, want %v", err, ErrNotRunning)
	}
}

// TestKill: after a kill during a backup, the next start backs up everything.
func TestKill(t *testing.T) {
	need.Slow(t)
	m := newTestMachine(t)
	p := m.start()
	p.waitForBackup(time.Time{})
	for round, kills := 0, 0; kills < 2; round++ {
		if round == 30 {
			t.Fatal("the status never shows a running backup")
		}
		before := time.Now()
		for i := range 8 {
			b := make([]byte, 4<<20)
			rand.Read(b)
			m.Write(fmt.Sprintf("docs/big-%d-%d", round, i), string(b))
		}

		// On a busy machine, the backup can start and end between two polls. That round does not count.
		st := p.waitForStatus("a backup", func(st daemon.Status) bool {
			return st.Targets[0].Backups[0].State == "running" || st.Targets[0].Backups[0].Saved.After(before)
		})
		if st.Targets[0].Backups[0].State != "running" {
			continue
		}

		time.Sleep(time.Duration(kills) * 40 * time.Millisecond) // varies the point of the kill; any point must be safe
		p.program.Kill()
		kills++
		start := time.Now()
		p = m.start()
		p.waitForBackup(start)
	}
	p.waitForBackup(time.Time{})
	m.checkRestore("docs")
	report, err := m.repo().Check(t.Context(), maintenance.CheckOptions{ReadData: true})
	if err != nil || len(report.Problems) != 0 {
		t.Errorf("check: %+v, %v", report.Problems, err)
	}
	p.stop()
}

// TestHome: the folder contains the state, cache and target of the service. They are excluded, and do not cause
// backups, even if the folder has a second name. For example, /home may be a link to /var/home.
func TestHome(t *testing.T) {
	m := newTestMachine(t)
	s := m.source("docs")
	home := filepath.Join(t.TempDir(), "home")
	must(t, os.Symlink(filepath.Dir(m.Home), home))
	s.Path = filepath.Join(home, filepath.Base(m.Home))
	m.config.Folders = []config.Folder{s}
	m.config.Metrics.Listen = ""
	m.writeConfig()
	m.Write("docs/file", "x")
	p := m.start()
	p.waitForIdle()
	r := m.repo()
	newest, err := latest(t.Context(), r, config.FolderName(s.Path))
	must(t, err)
	found := false
	err = r.Walk(t.Context(), newest, "/", func(path string, _ snapshot.Entry) error {
		found = found || strings.HasSuffix(path, "docs/file")
		for _, private := range []string{"state", "cache", "upstream"} {
			if strings.Contains(path, "/"+private+"/") || strings.HasSuffix(path, "/"+private) {
				t.Errorf("%s is in the snapshot", path)
			}
		}
		return nil
	})
	if err != nil || !found {
		t.Errorf("the file was found: %v, %v", found, err)
	}
	p.stop()
}

// TestMetrics: the metrics have the names that the alerts use, and name no folder.
func TestMetrics(t *testing.T) {
	m := newTestMachine(t)
	m.Write("docs/file", "x")
	p := m.start()
	url := "http://" + p.waitForLog("metrics")["listen"].(string)
	p.waitForBackup(time.Time{})
	get := func(path string) (int, string) {
		resp, err := http.Get(url + path)
		must(t, err)
		defer resp.Body.Close()
		b, _ := io.ReadAll(resp.Body)
		return resp.StatusCode, string(b)
	}
	_, text := get("/metrics")
	for _, want := range []string{
		`coffer_backup_runs_total{result="ok",target="disk"} 1`, `coffer_backup_last_success_timestamp_seconds{target="disk"}`,
		`coffer_backup_uploaded_bytes_total`, `coffer_watch_directories 1`,
		`coffer_build_info{`, `coffer_problems{kind="settings"} 0`, `coffer_backup_lag_seconds{target="disk"} 0`,
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %s in the metrics", want)
		}
	}
	if strings.Contains(text, "docs") {
		t.Errorf("the metrics name a folder:\n%s", text)
	}
	p.stop()
}

// TestAddedTarget: a target that is added while the service runs has metrics, and the metrics of other targets stay.
// The S3 gateway still works.
func TestAddedTarget(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "curl")
	m := newTestMachine(t)
	m.Write("docs/file", "x")
	p := m.start()
	p.waitForBackup(time.Time{})
	s3, metrics := p.address("S3 gateway"), p.address("metrics")
	m.mkdir("second")
	now, err := machine.Open(m.Path("coffer.toml"), machine.Options{})
	must(t, err)
	must(t, now.AddTarget(t.Context(), config.Target{Name: "second", Path: m.Path("second")}))
	_, err = p.ReloadSettings(t.Context())
	must(t, err)
	p.waitForStatus("second target", func(st daemon.Status) bool { return len(st.Targets) == 2 && !st.Targets[1].Saved.IsZero() })
	if last, err := p.Backup(t.Context(), daemon.BackupRequest{}, nil); err != nil || len(last) != 2 {
		t.Errorf("got %+v, %v", last, err)
	}
	resp, err := http.Get(metrics + "/metrics")
	must(t, err)
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	for _, name := range []string{"disk", "second"} {
		if want := fmt.Sprintf(`coffer_backup_uploaded_bytes_total{target=%q}`, name); !strings.Contains(string(text), want) {
			t.Errorf("no %s in the metrics", want)
		}
	}
	list := []string{"-sSf", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "anna:" + secretKey, s3}
	if out, err := m.s3(s3, "curl", list...); err != nil {
		t.Errorf("the S3 gateway: %v\n%s", err, out)
	}
	p.stop()
}

// TestSwappedDisk: if another disk with backups is mounted at the path of a target, the target counts as unplugged. The
// service continues when the right disk is back.
func TestSwappedDisk(t *testing.T) {
	need.Slow(t)
	m := newTestMachine(t)
	m.Write("docs/file", "x")
	p := m.start()
	p.waitForBackup(time.Time{})
	swap := func(from, to string) {
		t.Helper()
		must(t, os.Rename(from, to))
	}
	other := newTestMachine(t)
	swap(m.Path("upstream"), m.Path("right"))
	swap(other.Path("upstream"), m.Path("upstream"))
	p.waitForStatus("missing disk", func(st daemon.Status) bool { return !st.Targets[0].Online })
	m.Write("docs/file", "y")
	swap(m.Path("upstream"), other.Path("upstream"))
	before := time.Now()
	swap(m.Path("right"), m.Path("upstream"))
	p.waitForBackup(before)
	p.stop()
}

// TestReadOnlyDisk: Linux makes a disk read-only after an error. The status says so at once, because waiting does not
// help.
func TestReadOnlyDisk(t *testing.T) {
	need.Mounts(t)
	m := newTestMachine(t)
	m.Write("docs/file", "x")
	disk := m.Path("upstream")
	must(t, testmount.Mount(disk, disk, "", testmount.Bind, ""))
	defer func() { _ = testmount.Unmount(disk, testmount.Detach) }()
	p := m.start()
	p.waitForBackup(time.Time{})
	p.waitForStatus("read-only disk", func(daemon.Status) bool { // mounting fails while a file is open for writing
		return testmount.Mount("", disk, "", testmount.Bind|testmount.Remount|testmount.ReadOnly, "") == nil
	})
	m.Write("docs/file", "y")
	st := p.waitForStatus("failure", func(st daemon.Status) bool { return st.Targets[0].Backups[0].Failures > 0 })
	if got := st.Headline.String(); got != `"disk" is read-only.` {
		t.Errorf("headline %q", got)
	}
	p.stop()
}

// TestCommands: if the service is killed after it has run the command Before, it runs the command After when it starts
// again. The output of a command is backed up as a file.
func TestCommands(t *testing.T) {
	need.Slow(t)
	m := newTestMachine(t)
	wiki, dump := m.source("wiki"), config.Folder{Path: "/dumps/shop.sql", Command: []string{"echo", "insert into shop"}}
	wiki.Before = fmt.Sprintf("echo before >> %s; until test -e %s; do sleep 0.05; done", m.Path("said"), m.Path("again"))
	t.Cleanup(func() { m.Write("again", "") }) // ends the command if the test fails early
	wiki.After = fmt.Sprintf("echo after >> %s", m.Path("said"))
	m.config.Folders = []config.Folder{wiki, dump}
	m.writeConfig()
	output := func() string {
		b, _ := os.ReadFile(m.Path("said"))
		return strings.Join(strings.Fields(string(b)), " ")
	}
	p := m.start()
	p.waitForStatus("command", func(daemon.Status) bool { return output() == "before" })
	p.program.Kill()
	m.Write("again", "")
	start := time.Now()
	p = m.start()
	p.waitForBackup(start)
	if got := output(); got != "before after before after" {
		t.Errorf("the commands ran as %q", got)
	}
	r := m.repo()
	s, err := latest(t.Context(), r, "/dumps/shop.sql")
	must(t, err)
	to := t.TempDir()
	if _, err := r.Restore(t.Context(), s, restore.Options{To: to}); err != nil {
		t.Fatal(err)
	}
	if got := m.Must("grep", "-rh", "", to); got != "insert into shop\n" {
		t.Errorf("restored %s", got)
	}

	// A backup gets a name, although nothing has changed. The commands run as for any other backup.
	if _, err := p.Backup(t.Context(), daemon.BackupRequest{Keep: "before upgrade"}, nil); err != nil {
		t.Fatal(err)
	}
	all, err := r.Snapshots(t.Context())
	must(t, err)
	named := slices.DeleteFunc(all, func(s *snapshot.Snapshot) bool { return !slices.Equal(s.Tags, []string{"before upgrade"}) })
	if len(named) != 2 || output() != "before after before after before after" {
		t.Errorf("%d backups got the name; the commands ran as %q", len(named), output())
	}
	p.stop()
}

// TestReload: SIGHUP applies new folders without a restart, and an invalid file changes nothing.
func TestReload(t *testing.T) {
	need.Slow(t)
	m := newTestMachine(t)
	p := m.start()
	pid := p.waitForBackup(time.Time{}).PID
	m.config.Folders = append(m.config.Folders, m.source("pics"))
	m.Write("pics/file", "x")
	m.writeConfig()
	p.program.Signal(syscall.SIGHUP)
	p.waitForLog("configuration reloaded")
	st := p.waitForStatus("two sources", func(st daemon.Status) bool { return len(st.Folders) == 2 && !st.Targets[0].Backups[1].Saved.IsZero() })
	if st.PID != pid {
		t.Errorf("process %d, was %d", st.PID, pid)
	}
	m.checkRestore("pics")
	m.Write("coffer.toml", "sorce = 1\n")
	p.program.Signal(syscall.SIGHUP)
	if line := p.waitForLog("configuration was not reloaded"); !strings.Contains(fmt.Sprint(line["error"]), "coffer.toml:1:1: sorce: unknown key") {
		t.Errorf("got %v", line)
	}
	if st, err := p.Status(t.Context()); err != nil || len(st.Folders) != 2 {
		t.Errorf("got %+v, %v", st, err)
	}
	// A missing secret does not prevent backups of a new folder.
	m.config.S3.Keys = []config.S3Key{{AccessKey: "bob", SecretFile: m.Path("none")}}
	m.config.Folders = append(m.config.Folders, m.source("music"))
	m.writeConfig() // without SIGHUP
	p.waitForStatus("third folder", func(st daemon.Status) bool { return len(st.Folders) == 3 })
	m.config.Folders = append(m.config.Folders, m.source("films"))
	m.writeConfig()
	if _, err := p.Backup(t.Context(), daemon.BackupRequest{Folders: []string{"~/films"}}, nil); err != nil {
		t.Errorf("a backup just after the change: %v", err)
	}
	p.stop()
}

// TestExit: the service explains each error, and ends with the right exit status.
func TestExit(t *testing.T) {
	need.Slow(t)
	m := newTestMachine(t)
	p := m.start()
	p.waitForStatus("answer", func(daemon.Status) bool { return true })
	other := *m.config
	other.S3.Listen, other.Metrics.Listen = "", ""
	must(t, config.Write(m.Path("second.toml"), &other))
	other.StateDir = m.Path("elsewhere")
	must(t, config.Write(m.Path("elsewhere.toml"), &other))
	m.Write("broken.toml", "[[folder]]\npath = 3\n")
	for _, tt := range []struct {
		args   []string
		status int
		want   string
	}{
		{[]string{"--config", m.Path("none.toml")}, 78, "cofferd: hint: "},
		{[]string{"--config", m.Path("broken.toml")}, 78, "broken.toml:2:8: "},
		{[]string{"--config", m.Path("elsewhere.toml")}, 78, `cofferd: hint: run "coffer setup"`},
		{[]string{"--config", m.Path("second.toml")}, 75, "is already running"},
		{[]string{"--speed"}, 2, "cofferd: hint: "},
		{[]string{"extra"}, 2, `unexpected argument "extra"`},
		{[]string{"--version"}, 0, ""},
		{[]string{"--help"}, 0, "-config"},
	} {
		if _, output, got := m.Run("cofferd", tt.args...); got != tt.status || !strings.Contains(output, tt.want) {
			t.Errorf("%v: exit status %d, want %d with %q:\n%s", tt.args, got, tt.status, tt.want, output)
		}
	}
	p.stop()
}

// The service notices a new key by itself. It backs up with both keys, and then only with the new one. Its S3 gateway
// keeps the old key, and the status says so.
func TestNewKey(t *testing.T) {
	need.Slow(t)
	c := newTestMachine(t)
	c.Write("docs/letter", "dear")
	p := c.start()
	p.waitForBackup(time.Time{})
	m, err := machine.Open(c.Path("coffer.toml"), machine.Options{})
	must(t, err)
	before, err := endpoint.ResolveKeys(t.Context(), m.Targets()[0])
	must(t, err)
	next, err := m.Ring.Next()
	must(t, errors.Join(err, sheet.RecordKeyWithoutTargets(m.Settings.StateDir, next), m.Ring.UseNext(next, "laptop")))
	p.waitForStatus("the new key", func(st daemonStatus) bool {
		return m.Targets()[0].BackupKeys().UsesNewest() && st.Targets[0].RotationProgress == ""
	})
	since := time.Now()
	c.Write("docs/letter", "only for the new key")
	st := p.waitForBackup(since)
	open := slices.DeleteFunc(st.Problems, func(p problem.Problem) bool { return p.Kind == checkup.KindDisk })
	if len(st.Targets) != 1 || len(open) != 1 || !strings.Contains(open[0].Hint.String(), "s3 move") {
		t.Errorf("%+v", st)
	}
	repo, err := backup.Open(c.repoConfig(keyring.Profile{Repository: before.RepositoryID()}))
	must(t, err)
	old, err := repo.Snapshots(t.Context())
	if err != nil || len(old) != 1 {
		t.Errorf("the old key opens %d backups, %v", len(old), err)
	}
	if m, err = machine.Open(c.Path("coffer.toml"), machine.Options{}); err != nil {
		t.Fatal(err)
	}
	if keys, err := endpoint.CachedKeys(m.Targets()[0]); err != nil || keys.KeyID() != before.KeyID() {
		t.Errorf("the gateway has another key: %v", err)
	}
}

// replace changes a file atomically, so that no backup sees it empty.
func (m *testMachine) replace(name, text string) {
	m.t.Helper()
	m.Write("replacement", text)
	must(m.t, os.Rename(m.Path("replacement"), m.Path(name)))
}
