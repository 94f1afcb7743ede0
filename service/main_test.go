package service

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup"
	"coffer/backup/maintenance"
	"coffer/daemon"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// TestMain lets the tests start this binary as cofferd. So cofferd has the same build flags as the tests, such as
// -race.
func TestMain(m *testing.M) {
	if os.Getenv("COFFERD_TEST_IS_PROGRAM") != "" {
		os.Exit(Main(os.Args[1:]))
	}
	os.Exit(m.Run())
}

// computer is a machine that was set up, with a folder, a target and a key.
type computer struct {
	t      *testing.T
	dir    string
	key    seal.Key
	config *config.User
}

const secretKey = "canary-secret-of-the-gateway"

func newMachine(t *testing.T) *computer {
	t.Helper()
	m := &computer{t: t, dir: t.TempDir(), key: seal.NewKey()}
	t.Setenv("HOME", m.dir) // as the service sees it, because names of folders depend on it
	m.write("gateway.secret", secretKey+"\n")
	m.config = &config.User{
		StateDir: m.path("state"), CacheDir: m.path("cache"), Control: m.path("control.sock"), Host: "laptop",
		Targets: []config.Target{{Name: "disk", Path: m.path("upstream")}},
		Folders: []config.Folder{m.source("docs")},
		Gateway: config.Gateway{Listen: "127.0.0.1:0", Keys: []config.GatewayKey{{AccessKey: "anna", SecretFile: m.path("gateway.secret")}}},
		Metrics: config.Metrics{Listen: "127.0.0.1:0"},
	}
	m.writeConfig()
	profile := keyring.NewProfile(m.key.Repository(seal.NewStoreID()), "laptop", time.Now(), keyring.Method{Kind: keyring.MethodPaper, Since: time.Now()},
		keyring.Method{Kind: keyring.MethodPassword, Since: time.Now()})
	if err := keyring.At(m.config.StateDir).Begin(profile, m.key); err != nil {
		t.Fatal(err)
	}
	m.putProfile()
	return m
}

// putProfile stores the public files at the target, like "coffer setup".
func (m *computer) putProfile() {
	m.t.Helper()
	ring, err := keyring.Load(m.config.StateDir)
	if err != nil {
		m.t.Fatal(err)
	}
	b, err := folder.Create(m.path("upstream"))
	if err != nil {
		m.t.Fatal(err)
	}
	defer b.Close()
	keys := m.key.Keys(ring.Profile().Store)
	if _, err := keyring.SyncProfile(m.t.Context(), b, keys, ring.Profile()); err != nil {
		m.t.Fatal(err)
	}
	if err := keyring.SaveTarget(m.t.Context(), b, keys.Target(), upstream.PutOptions{}); err != nil {
		m.t.Fatal(err)
	}
}

func (m *computer) path(elem ...string) string {
	return filepath.Join(append([]string{m.dir}, elem...)...)
}

func (m *computer) source(name string) config.Folder {
	m.mkdir(name)
	return config.Folder{Path: m.path(name), Quiet: config.Duration(100 * time.Millisecond), MaxWait: config.Duration(2 * time.Second), Exclude: []string{"*.tmp"}}
}

func (m *computer) mkdir(name string) {
	m.t.Helper()
	if err := os.MkdirAll(m.path(name), 0o700); err != nil {
		m.t.Fatal(err)
	}
}

func (m *computer) write(name, text string) {
	m.t.Helper()
	if err := os.WriteFile(m.path(name), []byte(text), 0o600); err != nil {
		m.t.Fatal(err)
	}
}

func (m *computer) writeConfig() {
	m.t.Helper()
	if err := config.WriteUser(m.path("coffer.toml"), m.config); err != nil {
		m.t.Fatal(err)
	}
}

func (m *computer) repoConfig(p keyring.Profile) backup.Config {
	m.t.Helper()
	b, err := folder.Create(m.path("upstream"))
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { b.Close() })
	return backup.Config{Bucket: keyring.Repository(b, p.Store), Keys: m.key.Keys(p.Store)}
}

// repo opens the repository like another machine with the key.
func (m *computer) repo() *backup.Repo {
	m.t.Helper()
	ring, err := keyring.Load(m.config.StateDir)
	if err != nil {
		m.t.Fatal(err)
	}
	r, err := backup.Open(m.repoConfig(ring.Profile()))
	if err != nil {
		m.t.Fatal(err)
	}
	return r
}

type daemonStatus = daemon.Status

// process is a running cofferd.
type process struct {
	*Client
	m    *computer
	cmd  *exec.Cmd
	logs chan map[string]any // lines of the log; a line is dropped if nobody waits for it
	mu   sync.Mutex
	text bytes.Buffer // all of standard error
	done chan struct{}
}

func (m *computer) command(args ...string) *exec.Cmd {
	self, err := os.Executable()
	if err != nil {
		m.t.Fatal(err)
	}
	cmd := exec.Command(self, args...)
	cmd.Env = []string{"COFFERD_TEST_IS_PROGRAM=1", "GORACE=atexit_sleep_ms=10", // by default, the race detector waits for a second at the end
		"PATH=" + os.Getenv("PATH"), "HOME=" + m.dir, "COFFER_CONFIG=" + m.path("coffer.toml")}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (m *computer) start() *process { return m.startCommand(m.command()) }

func (m *computer) startCommand(cmd *exec.Cmd) *process {
	m.t.Helper()
	p := &process{Client: NewClient(m.config.Control), m: m, cmd: cmd, logs: make(chan map[string]any, 10000), done: make(chan struct{})}
	out, err := cmd.StderrPipe()
	if err != nil {
		m.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		m.t.Fatal(err)
	}
	go func() {
		defer close(p.done)
		for s := bufio.NewScanner(out); s.Scan(); {
			p.mu.Lock()
			fmt.Fprintln(&p.text, s.Text())
			p.mu.Unlock()
			var line map[string]any
			if json.Unmarshal(s.Bytes(), &line) == nil {
				select {
				case p.logs <- line:
				default:
				}
			}
		}
		cmd.Wait()
	}()
	m.t.Cleanup(func() {
		p.kill()
		if text := p.output(); m.t.Failed() {
			m.t.Logf("cofferd:\n%s", text[max(0, len(text)-6000):])
		} else if strings.Contains(text, "canary") || strings.Contains(text, keyring.Paper(m.key)[0]) {
			m.t.Errorf("the log shows a secret:\n%s", text)
		}
	})
	return p
}

func (p *process) output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.String()
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	<-p.done
}

func (p *process) signal(s os.Signal) {
	p.m.t.Helper()
	if err := p.cmd.Process.Signal(s); err != nil {
		p.m.t.Fatal(err)
	}
}

// stop stops the service like systemd, and checks its exit status.
func (p *process) stop() {
	p.m.t.Helper()
	p.signal(syscall.SIGTERM)
	<-p.done
	if code := p.cmd.ProcessState.ExitCode(); code != 0 {
		p.m.t.Errorf("exit status %d after SIGTERM\n%s", code, p.output())
	}
}

// logged waits for a message in the log.
func (p *process) logged(message string) map[string]any {
	p.m.t.Helper()
	limit := time.After(30 * time.Second)
	for {
		select {
		case line := <-p.logs:
			if line["message"] == message {
				return line
			}
		case <-p.done:
			p.m.t.Fatalf("cofferd ended before %q:\n%s", message, p.output())
		case <-limit:
			p.m.t.Fatalf("no %q in the log:\n%s", message, p.output())
		}
	}
}

// address returns the URL at which a part of the service listens.
func (p *process) address(part string) (url string) {
	p.m.t.Helper()
	line := regexp.MustCompile(`"message":"` + part + `","listen":"([^"]+)"`)
	p.until(part, func(daemon.Status) bool {
		m := line.FindStringSubmatch(p.output())
		if m != nil {
			url = "http://" + m[1]
		}
		return m != nil
	})
	return url
}

// until waits for a state of the daemon.
func (p *process) until(what string, ok func(daemon.Status) bool) daemon.Status {
	p.m.t.Helper()
	end := time.Now().Add(60 * time.Second)
	for {
		st, err := p.Status(p.m.t.Context())
		if err == nil && ok(st) {
			return st
		}
		select {
		case <-p.done:
			p.m.t.Fatalf("cofferd ended before %s:\n%s", what, p.output())
		case <-time.After(5 * time.Millisecond):
		}
		if time.Now().After(end) {
			p.m.t.Fatalf("no %s: %+v, %v\n%s", what, st, err, p.output())
		}
	}
}

// saved waits until all earlier changes are at the target.
func (p *process) saved(since time.Time) daemon.Status {
	p.m.t.Helper()
	return p.until("backup", func(st daemon.Status) bool {
		for _, s := range st.Targets[0].Backups {
			if s.State != "idle" || !s.Changed.IsZero() || s.Saved.Before(since) {
				return false
			}
		}
		return len(st.Folders) > 0
	})
}

// tree describes what is below dir: kinds, modes, times and contents.
func tree(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := make(map[string]string)
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		rel, _ := filepath.Rel(dir, path)
		text := fmt.Sprint(info.Mode(), " ", info.ModTime().UnixNano())
		if info.Mode().IsRegular() {
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			text += fmt.Sprintf(" %d %x", len(b), b[:min(len(b), 64)])
		}
		all[rel] = text
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// restored restores the newest snapshot of a source and compares it with the source.
func (m *computer) restored(source string) {
	m.t.Helper()
	r := m.repo()
	s, err := r.Find(m.t.Context(), "latest", config.FolderName(m.path(source)))
	if err != nil {
		m.t.Fatal(err)
	}
	to := filepath.Join(m.t.TempDir(), "out") // must not exist, because an existing folder would keep its attributes
	if _, err := r.Restore(m.t.Context(), s, backup.RestoreOptions{To: to, Verify: true}); err != nil {
		m.t.Fatal(err)
	}
	want, got := tree(m.t, m.path(source)), tree(m.t, to)
	for name := range want {
		if strings.HasSuffix(name, ".tmp") {
			delete(want, name)
		}
	}
	for name := range want {
		if got[name] != want[name] {
			m.t.Errorf("%s/%s: restored as %q, want %q", source, name, got[name], want[name])
		}
	}
	if len(got) != len(want) {
		m.t.Errorf("%s: %d entries restored, want %d", source, len(got), len(want))
	}
}

// TestBackup: the service backs up changes within seconds. It leaves out excluded files and its own files.
func TestBackup(t *testing.T) {
	m := newMachine(t)
	m.write("docs/before", "written before the daemon started")
	start := time.Now()
	p := m.start()
	p.saved(start)
	m.restored("docs")

	m.mkdir("docs/new/tree/of/directories")
	m.write("docs/new/tree/of/directories/file", "made at once")
	m.write("docs/before", "changed")
	m.write("docs/ignored.tmp", "x")
	p.until("change", func(st daemon.Status) bool {
		return !st.Targets[0].Backups[0].Changed.IsZero() || st.Targets[0].Backups[0].Saved.After(start)
	})
	if _, err := p.Backup(t.Context(), daemon.BackupRequest{}, nil); err != nil {
		t.Fatal(err)
	}
	m.restored("docs")

	before := time.Now()
	m.write("docs/new/tree/of/directories/file", "in a directory that was made later")
	p.saved(before)
	m.restored("docs")

	// Nothing changes now, so there must be no backup. A service that reacted to its own reads and
	// writes would never stop.
	st := p.saved(before)
	time.Sleep(500 * time.Millisecond)
	again, err := p.Status(t.Context())
	if err != nil || again.Targets[0].Backups[0].Saved != st.Targets[0].Backups[0].Saved {
		t.Errorf("the service backs up without a change: %+v, %v", again, err)
	}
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
	m := newMachine(t)
	p := m.start()
	p.saved(time.Time{})
	for round := range 2 {
		for i := range 8 {
			b := make([]byte, 4<<20)
			rand.Read(b)
			m.write(fmt.Sprintf("docs/big-%d-%d", round, i), string(b))
		}
		p.until("running backup", func(st daemon.Status) bool { return st.Targets[0].Backups[0].State == "running" })
		time.Sleep(time.Duration(round) * 40 * time.Millisecond)
		p.kill()
		start := time.Now()
		p = m.start()
		p.saved(start)
	}
	m.restored("docs")
	report, err := m.repo().Check(t.Context(), maintenance.CheckOptions{ReadData: true})
	if err != nil || len(report.Problems) != 0 {
		t.Errorf("check: %+v, %v", report.Problems, err)
	}
	p.stop()
}

// TestHome: the folder contains the state, cache and target of the service. They are left out, and do not cause
// backups, even if the folder has a second name. For example, /home may be a link to /var/home.
func TestHome(t *testing.T) {
	m := newMachine(t)
	s := m.source("docs")
	home := filepath.Join(t.TempDir(), "home")
	if err := os.Symlink(filepath.Dir(m.dir), home); err != nil {
		t.Fatal(err)
	}
	s.Path = filepath.Join(home, filepath.Base(m.dir))
	m.config.Folders = []config.Folder{s}
	m.config.Metrics.Listen = ""
	m.writeConfig()
	m.write("docs/file", "x")
	p := m.start()
	st := p.saved(time.Time{})
	time.Sleep(500 * time.Millisecond)
	again, err := p.Status(t.Context())
	if err != nil || again.Targets[0].Backups[0].Saved != st.Targets[0].Backups[0].Saved {
		t.Errorf("the service backs up without a change: %+v, %v", again.Targets[0].Backups[0], err)
	}
	r := m.repo()
	snapshot, err := r.Find(t.Context(), "latest", config.FolderName(s.Path))
	if err != nil {
		t.Fatal(err)
	}
	found := false
	err = r.Walk(t.Context(), snapshot, "/", func(path string, _ backup.Entry) error {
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
	m := newMachine(t)
	m.write("docs/file", "x")
	p := m.start()
	url := "http://" + p.logged("metrics")["listen"].(string)
	p.saved(time.Time{})
	get := func(path string) (int, string) {
		resp, err := http.Get(url + path)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		b, _ := io.ReadAll(resp.Body)
		return resp.StatusCode, string(b)
	}
	_, text := get("/metrics")
	for _, want := range []string{
		`coffer_backup_runs_total{result="ok",target="disk"} 1`, `coffer_backup_last_success_timestamp_seconds{target="disk"}`,
		`coffer_backup_uploaded_bytes_total`, `coffer_watch_directories 1`,
		`coffer_build_info{`, `coffer_config_last_reload_success 1`, `coffer_backup_lag_seconds{target="disk"} 0`,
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
// The S3 endpoint still works.
func TestAddedTarget(t *testing.T) {
	m := newMachine(t)
	m.write("docs/file", "x")
	p := m.start()
	p.saved(time.Time{})
	s3, metrics := p.address("gateway"), p.address("metrics")
	v := p.visit("Everything is backed up")
	m.mkdir("second")
	v.post("/targets/add", "folder="+m.path("second"), "The first backup to the new target starts now")
	p.until("second target", func(st daemon.Status) bool { return len(st.Targets) == 2 && !st.Targets[1].Saved.IsZero() })
	if last, err := p.Backup(t.Context(), daemon.BackupRequest{}, nil); err != nil || len(last) != 2 {
		t.Errorf("got %+v, %v", last, err)
	}
	resp, err := http.Get(metrics + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	for _, name := range []string{"disk", "second"} {
		if want := fmt.Sprintf(`coffer_backup_uploaded_bytes_total{target=%q}`, name); !strings.Contains(string(text), want) {
			t.Errorf("no %s in the metrics", want)
		}
	}
	list := []string{"-sSf", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "anna:" + secretKey, s3}
	if out, err := m.s3(s3, "curl", list...); err != nil {
		t.Errorf("the S3 endpoint: %v\n%s", err, out)
	}
	p.stop()
}

// TestSwappedDisk: if another disk with backups is mounted at the path of a target, the target counts as unplugged. The
// service continues when the right disk is back.
func TestSwappedDisk(t *testing.T) {
	m := newMachine(t)
	m.write("docs/file", "x")
	p := m.start()
	p.saved(time.Time{})
	swap := func(from, to string) {
		t.Helper()
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	other := newMachine(t)
	swap(m.path("upstream"), m.path("right"))
	swap(other.path("upstream"), m.path("upstream"))
	p.until("missing disk", func(st daemon.Status) bool { return !st.Targets[0].Here })
	m.write("docs/file", "y")
	swap(m.path("upstream"), other.path("upstream"))
	swap(m.path("right"), m.path("upstream"))
	p.saved(time.Now())
	p.stop()
}

// TestReadOnlyDisk: Linux makes a disk read-only after an error. The status says so at once, because waiting does not
// help.
func TestReadOnlyDisk(t *testing.T) {
	m := newMachine(t)
	m.write("docs/file", "x")
	disk := m.path("upstream")
	if err := unix.Mount(disk, disk, "", unix.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Unmount(disk, unix.MNT_DETACH) }()
	p := m.start()
	p.saved(time.Time{})
	p.until("read-only disk", func(daemon.Status) bool { // mounting fails while a file is open for writing
		return unix.Mount("", disk, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, "") == nil
	})
	m.write("docs/file", "y")
	st := p.until("failure", func(st daemon.Status) bool { return st.Targets[0].Backups[0].Failures > 0 })
	if got := st.Headline.String(); got != `"disk" is read-only.` {
		t.Errorf("headline %q", got)
	}
	p.stop()
}

// TestCommands: if the service is killed after it has run the command Before, it runs the command After when it starts
// again. The output of a command is backed up as a file.
func TestCommands(t *testing.T) {
	m := newMachine(t)
	wiki, dump := m.source("wiki"), config.Folder{Path: "/dumps/shop.sql", Command: []string{"echo", "insert into shop"}}
	wiki.Before = fmt.Sprintf("echo before >> %s; test -e %s || exec sleep 3", m.path("said"), m.path("again"))
	wiki.After = fmt.Sprintf("echo after >> %s", m.path("said"))
	m.config.Folders = []config.Folder{wiki, dump}
	m.writeConfig()
	said := func() string {
		b, _ := os.ReadFile(m.path("said"))
		return strings.Join(strings.Fields(string(b)), " ")
	}
	p := m.start()
	p.until("command", func(daemon.Status) bool { return said() == "before" })
	p.kill()
	m.write("again", "")
	start := time.Now()
	p = m.start()
	p.saved(start)
	if got := said(); got != "before after before after" {
		t.Errorf("the commands ran as %q", got)
	}
	r := m.repo()
	s, err := r.Find(t.Context(), "latest", "/dumps/shop.sql")
	if err != nil {
		t.Fatal(err)
	}
	to := t.TempDir()
	if _, err := r.Restore(t.Context(), s, backup.RestoreOptions{To: to}); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(tree(t, to)); !strings.Contains(got, fmt.Sprintf("17 %x", "insert into shop\n")) {
		t.Errorf("restored %s", got)
	}

	// A backup gets a name, although nothing has changed. The commands run as for any other backup.
	if _, err := p.Backup(t.Context(), daemon.BackupRequest{Keep: "before upgrade"}, nil); err != nil {
		t.Fatal(err)
	}
	all, err := r.Snapshots(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	named := slices.DeleteFunc(all, func(s *backup.Snapshot) bool { return !slices.Equal(s.Tags, []string{"before upgrade"}) })
	if len(named) != 2 || said() != "before after before after before after" {
		t.Errorf("%d backups got the name; the commands ran as %q", len(named), said())
	}
	p.stop()
}

// TestReload: SIGHUP applies new folders without a restart, and a file with a mistake changes nothing.
func TestReload(t *testing.T) {
	m := newMachine(t)
	p := m.start()
	pid := p.saved(time.Time{}).PID
	m.config.Folders = append(m.config.Folders, m.source("pics"))
	m.write("pics/file", "x")
	m.writeConfig()
	p.signal(syscall.SIGHUP)
	p.logged("configuration reloaded")
	st := p.until("two sources", func(st daemon.Status) bool { return len(st.Folders) == 2 && !st.Targets[0].Backups[1].Saved.IsZero() })
	if st.PID != pid {
		t.Errorf("process %d, was %d", st.PID, pid)
	}
	m.restored("pics")
	m.write("coffer.toml", "sorce = 1\n")
	p.signal(syscall.SIGHUP)
	if line := p.logged("configuration was not reloaded"); !strings.Contains(fmt.Sprint(line["error"]), "coffer.toml:1:1: sorce: unknown key") {
		t.Errorf("got %v", line)
	}
	if st, err := p.Status(t.Context()); err != nil || len(st.Folders) != 2 {
		t.Errorf("got %+v, %v", st, err)
	}
	// A missing secret does not prevent backups of a new folder.
	good := m.config.Gateway.Keys
	m.config.Gateway.Keys = []config.GatewayKey{{AccessKey: "bob", SecretFile: m.path("none")}}
	m.config.Folders = append(m.config.Folders, m.source("music"))
	m.writeConfig() // without SIGHUP
	p.until("third folder", func(st daemon.Status) bool { return len(st.Folders) == 3 })
	m.config.Folders = append(m.config.Folders, m.source("films"))
	m.writeConfig()
	if _, err := p.Backup(t.Context(), daemon.BackupRequest{Folders: []string{"~/films"}}, nil); err != nil {
		t.Errorf("a backup just after the change: %v", err)
	}
	m.config.Gateway.Keys = good
	m.config.Metrics.Listen = "127.0.0.1:1"
	m.writeConfig()
	p.signal(syscall.SIGHUP)
	if line := p.logged("some changed settings need a restart"); fmt.Sprint(line["settings"]) != "[metrics]" {
		t.Errorf("got %v", line)
	}
	p.stop()
}

// TestExit: the service explains each mistake, and ends with the right exit status.
func TestExit(t *testing.T) {
	m := newMachine(t)
	p := m.start()
	p.until("answer", func(daemon.Status) bool { return true })
	other := *m.config
	other.Gateway.Listen, other.Metrics.Listen = "", ""
	if err := config.WriteUser(m.path("second.toml"), &other); err != nil {
		t.Fatal(err)
	}
	other.StateDir = m.path("elsewhere")
	if err := config.WriteUser(m.path("elsewhere.toml"), &other); err != nil {
		t.Fatal(err)
	}
	m.write("broken.toml", "[[folder]]\npath = 3\n")
	for _, tt := range []struct {
		args   []string
		status int
		want   string
	}{
		{[]string{"--config", m.path("none.toml")}, 78, "cofferd: hint: "},
		{[]string{"--config", m.path("broken.toml")}, 78, "broken.toml:2:8: "},
		{[]string{"--config", m.path("elsewhere.toml")}, 78, `cofferd: hint: run "coffer setup"`},
		{[]string{"--config", m.path("second.toml")}, 75, "is running already"},
		{[]string{"--speed"}, 2, "cofferd: hint: "},
		{[]string{"extra"}, 2, `unexpected argument "extra"`},
		{[]string{"--version"}, 0, ""},
		{[]string{"--help"}, 0, "-config"},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		cmd := m.command(tt.args...)
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		stop := context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })
		err := cmd.Run()
		stop()
		if got := cmd.ProcessState.ExitCode(); got != tt.status || !strings.Contains(stderr.String(), tt.want) {
			t.Errorf("%v: exit status %d (%v), want %d with %q:\n%s", tt.args, got, err, tt.status, tt.want, stderr.String())
		}
	}
	p.stop()
}

// The service notices a new key by itself. It backs up with both keys, and then only with the new one. Its S3 endpoint
// keeps the old key.
func TestNewKey(t *testing.T) {
	c := newMachine(t)
	c.write("docs/letter", "dear")
	p := c.start()
	p.saved(time.Time{})
	m, err := machine.Open(c.path("coffer.toml"), machine.Options{})
	must(t, err)
	endpoint, err := m.Targets()[0].MeetEndpoint(t.Context())
	must(t, err)
	next, err := m.Ring.Next()
	must(t, errors.Join(err, m.Ring.UseNext(next, "laptop")))
	p.until("the new key", func(st daemonStatus) bool { return m.Targets()[0].HasNewestKey() && st.Targets[0].NewKey == "" })
	since := time.Now()
	c.write("docs/letter", "only for the new key")
	if st := p.saved(since); len(st.Targets) != 1 || len(st.Problems) > 0 {
		t.Errorf("%+v", st)
	}
	repo, err := backup.Open(c.repoConfig(keyring.Profile{Store: endpoint.Store()}))
	must(t, err)
	old, err := repo.Snapshots(t.Context())
	if err != nil || len(old) != 1 {
		t.Errorf("the old key opens %d backups, %v", len(old), err)
	}
	if m, err = machine.Open(c.path("coffer.toml"), machine.Options{}); err != nil {
		t.Fatal(err)
	}
	if keys, err := m.Targets()[0].EndpointKeys(); err != nil || keys.ID() != endpoint.ID() {
		t.Errorf("the endpoint has another key: %v", err)
	}
}
