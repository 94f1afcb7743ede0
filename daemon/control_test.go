package daemon

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// beginReal runs a daemon with a control socket, in real time.
func beginReal(t *testing.T, change func(bench, *Config)) (bench, *Client, string) {
	t.Helper()
	socket := filepath.Join(t.TempDir(), strings.Repeat("long", 30), "control.sock") // the kernel accepts only 107 bytes
	b := begin(t, t.TempDir(), func(b bench, c *Config) {
		c.Control, c.Version, c.Host = socket, "1.2.3", "laptop"
		b.home.set(func() { b.home.takes["docs"], b.home.takes["pics"] = time.Millisecond, time.Millisecond })
		if change != nil {
			change(b, c)
		}
	}, testFolder("docs"), testFolder("pics"))
	c := NewClient(socket)
	for end := time.Now().Add(10 * time.Second); ; time.Sleep(time.Millisecond) {
		_, err := c.Status(t.Context())
		if err == nil {
			return b, c, socket
		}
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
}

// TestNoControl: without its socket, the service ends, so that systemd reports the error.
func TestNoControl(t *testing.T) {
	b, _, socket := beginReal(t, nil)
	c := b.c
	c.StateDir, c.Control, c.Metrics = t.TempDir(), filepath.Dir(socket), prometheus.NewRegistry()
	d := New(c)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if err := d.Run(ctx); err == nil || ctx.Err() != nil {
		t.Errorf("got %v, %v", err, ctx.Err())
	}
}

func TestControl(t *testing.T) {
	b, c, socket := beginReal(t, nil)
	info, err := os.Stat(socket)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("socket: %v, %v", info.Mode(), err)
	}
	ctx := t.Context()
	var kinds []Kind
	last, err := c.Backup(ctx, BackupRequest{Folders: []string{"docs"}}, func(e Event) { kinds = append(kinds, e.Kind) })
	if err != nil || len(last) != 1 || last[0].Kind != Saved || last[0].Folder != "docs" || last[0].Report == nil {
		t.Errorf("got %+v, %v", last, err)
	}
	if at := b.at(0).Saved; at != at.Round(0) {
		t.Errorf("%v has a monotonic clock reading, so the service would not notice that a user has set the clock", at)
	}
	for len(kinds) > 0 && kinds[0] == Progress { // from the first backup, which started by itself
		kinds = kinds[1:]
	}
	if len(kinds) < 2 || kinds[0] != Started || kinds[len(kinds)-1] != Saved {
		t.Errorf("told of %v", kinds)
	}
	if _, err := c.Backup(ctx, BackupRequest{Folders: []string{"nope"}}, nil); !errors.Is(err, ErrUnknown) {
		t.Errorf("got %v, want %v", err, ErrUnknown)
	}
	st, err := c.Pause(ctx, 2*time.Hour)
	if err != nil || !st.Paused || time.Until(st.PausedUntil) < time.Hour {
		t.Errorf("got %+v, %v", st, err)
	}
	if st, err = c.Pause(ctx, 0); err != nil || !st.Paused || !st.PausedUntil.IsZero() {
		t.Errorf("got %+v, %v", st, err)
	}
	if st, err = c.Resume(ctx); err != nil || st.Paused {
		t.Errorf("got %+v, %v", st, err)
	}
	if st.Version != "1.2.3" || st.PID != os.Getpid() || st.Host != "laptop" {
		t.Errorf("got %+v", st)
	}
	if last, err = c.Backup(ctx, BackupRequest{}, nil); err != nil || len(last) != 2 {
		t.Errorf("got %+v, %v", last, err)
	}
}

// TestLoginLink: the client gets a link to the page, or the reason why there is none.
func TestLoginLink(t *testing.T) {
	var fault error
	_, c, _ := beginReal(t, func(_ bench, c *Config) {
		c.Login = func(context.Context) (string, error) { return "http://x/login#t", fault }
	})
	if url, err := c.LoginURL(t.Context()); url != "http://x/login#t" || err != nil {
		t.Errorf("got %q, %v", url, err)
	}
	fault = errors.New("the port is taken")
	if _, err := c.LoginURL(t.Context()); err == nil || err.Error() != fault.Error() {
		t.Errorf("got %v, want %v", err, fault)
	}
}

// TestBackupTellsAll: a slow client gets the events of each backup in order.
func TestBackupTellsAll(t *testing.T) {
	b, _, _ := beginReal(t, nil)
	for range 10 {
		begun := make(map[string]bool)
		_, err := b.Backup(t.Context(), BackupRequest{}, func(e Event) {
			if len(begun) == 0 {
				time.Sleep(50 * time.Millisecond)
			}
			begun[e.Folder] = begun[e.Folder] || e.Kind == Started
			if e.Kind == Saved && !begun[e.Folder] {
				t.Errorf("%s has ended and never began", e.Folder)
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestStateDiskFull: if the state cannot be written, commands and the status say that a restart would
// undo the change.
func TestStateDiskFull(t *testing.T) {
	b, c, _ := beginReal(t, nil)
	dir := b.c.StateDir
	if _, err := b.Backup(t.Context(), BackupRequest{}, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Pause(t.Context(), time.Hour); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(dir, dir+".away"); err != nil { // the service cannot write its state any more
		t.Fatal(err)
	}
	if _, err := c.Resume(t.Context()); err == nil || !strings.Contains(err.Error(), "restart") {
		t.Errorf("Resume does not say that a restart would undo it: %v", err)
	}
	if st, err := c.Status(t.Context()); err != nil || st.Paused || len(st.Problems) != 1 || st.Problems[0].ID != "state" {
		t.Errorf("got %+v, %v", st, err)
	}
	if err := os.Rename(dir+".away", dir); err != nil {
		t.Fatal(err)
	}
	b.lookForProblems()
	if st, err := c.Status(t.Context()); err != nil || len(st.Problems) != 0 {
		t.Errorf("got %+v, %v", st, err)
	}
	if kept, err := readState(b.state.file); err != nil || kept.Pause != 0 {
		t.Errorf("%+v, %v", kept.Pause, err)
	}
}

// TestStopDuringBackup: a client that waits for a backup is told that the backup stopped. The client does not keep the
// service from stopping.
func TestStopDuringBackup(t *testing.T) {
	b, c, socket := beginReal(t, nil)
	if _, err := c.Backup(t.Context(), BackupRequest{}, nil); err != nil {
		t.Fatal(err)
	}
	b.home.set(func() { b.home.takes["docs"] = time.Hour })
	begun := make(chan struct{}, 100)
	type answer struct {
		last []Event
		err  error
	}
	answered := make(chan answer, 1)
	go func() {
		last, err := c.Backup(t.Context(), BackupRequest{Folders: []string{"docs"}}, func(e Event) { begun <- struct{}{} })
		answered <- answer{last, err}
	}()
	<-begun
	start := time.Now()
	b.stop()
	if took := time.Since(start); took >= controlDrain {
		t.Errorf("stopping took %v", took)
	}
	a := <-answered
	if a.err != nil || len(a.last) != 1 || a.last[0].Kind != Stopped {
		t.Errorf("got %+v, %v", a.last, a.err)
	}
	if _, err := c.Status(t.Context()); !errors.Is(err, ErrNotRunning) {
		t.Errorf("got %v, want %v", err, ErrNotRunning)
	}
	if _, err := os.Lstat(socket); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket is left: %v", err)
	}
}

// TestStaleSocket: the service replaces the socket that a killed service left. It replaces no other file, and not the
// socket of a running service.
func TestStaleSocket(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "control.sock")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket, Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	d := &Daemon{c: Config{Control: socket}}
	if _, err := d.listen(); !errors.Is(err, ErrRunning) {
		t.Errorf("next to a running service: got %v, want %v", err, ErrRunning)
	}
	l.Close()
	again, err := d.listen()
	if err != nil {
		t.Fatal(err)
	}
	again.Close()
	os.Remove(socket)
	write(t, socket, "mine")
	if _, err := d.listen(); err == nil {
		t.Error("a file was replaced")
	}
}

// TestPeer: only the user of the service and root get an answer.
func TestPeer(t *testing.T) {
	if own := uint32(os.Geteuid()); !trusted(own) || !trusted(0) || trusted(own+4242) {
		t.Error("the wrong users are trusted")
	}
	w := httptest.NewRecorder()
	if onlyOwner(http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest("GET", "/v1/status", nil)); w.Code != http.StatusBadRequest {
		t.Errorf("an unknown user gets the status %d", w.Code)
	}
	if _, err := peer(new(net.TCPConn)); err == nil {
		t.Error("a TCP connection has a peer")
	}
}

// TestControlRefusals: an error never contains the request.
func TestControlRefusals(t *testing.T) {
	_, c, _ := beginReal(t, nil)
	for _, tt := range []struct {
		method, path, body string
		status             int
		holds              string
	}{
		{"POST", "pause", `{"for":"canary"}`, 400, "reading the request"},
		{"POST", "pause", `{"until":7}`, 400, "until"},
		{"POST", "backup", `{`, 400, "reading the request"},
		{"POST", "backup", `{"folders":["` + strings.Repeat("x", maxBody) + `"]}`, 400, "reading the request"},
		{"GET", "pause", "", 405, ""},
		{"GET", "nothing", "", 404, ""},
	} {
		req, err := http.NewRequestWithContext(t.Context(), tt.method, "http://cofferd/v1/"+tt.path, strings.NewReader(tt.body))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := c.http.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		b, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != tt.status || !strings.Contains(string(b), tt.holds) || strings.Contains(string(b), "canary") {
			t.Errorf("%s %.40s: got %d %s", tt.path, tt.body, resp.StatusCode, b)
		}
	}
}

// TestStatusJSON: scripts depend on the names in the JSON.
func TestStatusJSON(t *testing.T) {
	_, c, _ := beginReal(t, nil)
	if _, err := c.Backup(t.Context(), BackupRequest{}, nil); err != nil {
		t.Fatal(err)
	}
	resp, err := c.http.Get("http://cofferd/v1/status")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var st map[string]any
	if err := json.NewDecoder(bufio.NewReader(resp.Body)).Decode(&st); err != nil {
		t.Fatal(err)
	}
	for _, k := range []string{"version", "pid", "started", "host", "paused", "seq", "headline", "folders", "targets", "problems"} {
		if _, ok := st[k]; !ok {
			t.Errorf("%s is missing", k)
		}
	}
	target := st["targets"].([]any)[0].(map[string]any)
	for _, k := range []string{"name", "kind", "here", "saved", "safe_to_remove", "backups", "tasks"} {
		if _, ok := target[k]; !ok {
			t.Errorf("%s of the target is missing", k)
		}
	}
}

func TestMetrics(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	_, c, _ := beginReal(t, func(_ bench, c *Config) { c.Metrics = reg })
	if _, err := c.Backup(t.Context(), BackupRequest{Folders: []string{"docs"}}, nil); err != nil {
		t.Fatal(err)
	}
	got := gathered(t, reg)
	if got["backup_runs_total,ok,home"] < 1 || got["backup_last_success_timestamp_seconds,home"] < 1.7e9 || got["target_present,home"] != 1 {
		t.Errorf("got %v", got)
	}
}

// gathered are the gauges and counters by name and labels, as "backup_failures,home".
func gathered(t *testing.T, reg *prometheus.Registry) map[string]float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := make(map[string]float64)
	for _, f := range families {
		for _, m := range f.Metric {
			name := f.GetName()
			for _, l := range m.Label {
				name += "," + l.GetValue()
			}
			got[name] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	return got
}
