package telemetry

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

func TestLogFormats(t *testing.T) {
	for _, tt := range []struct {
		name              string
		journal, terminal bool
		want              string // the line, or the start of it
	}{
		{"journal", true, false, `<4>careful {"n": 1}` + "\n"},
		{"pipe", false, false, `{"level":"warn","time":"`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var b bytes.Buffer
			log := newLogger(zapcore.AddSync(&b), zapcore.InfoLevel, tt.journal, tt.terminal)
			log.Debug("not shown")
			log.With(zap.Int("n", 1)).Warn("careful")
			if !strings.HasPrefix(b.String(), tt.want) {
				t.Errorf("got %q, want %q", b.String(), tt.want)
			}
			if got := strings.Count(b.String(), "\n"); got != 1 {
				t.Errorf("%d lines, want 1: %q", got, b.String())
			}
		})
	}
}

func TestLogJSON(t *testing.T) {
	var b bytes.Buffer
	log := newLogger(zapcore.AddSync(&b), zapcore.DebugLevel, false, false)
	log.Named("daemon").Error("backup failed", zap.Error(errors.New("no route")), zap.Duration("took", time.Second))
	var line map[string]string
	if err := json.Unmarshal(b.Bytes(), &line); err != nil {
		t.Fatalf("%v: %s", err, b.Bytes())
	}
	if _, err := time.Parse(time.RFC3339Nano, line["time"]); err != nil {
		t.Error(err)
	}
	delete(line, "time")
	for k, want := range map[string]string{"level": "error", "part": "daemon", "message": "backup failed", "error": "no route", "took": "1s"} {
		if line[k] != want {
			t.Errorf("%s: got %q, want %q", k, line[k], want)
		}
	}
}

func TestSyslogLevels(t *testing.T) {
	for l, want := range map[zapcore.Level]int{zap.DebugLevel: 7, zap.InfoLevel: 6, zap.WarnLevel: 4, zap.ErrorLevel: 3, zap.PanicLevel: 2} {
		if got := syslogLevel(l); got != want {
			t.Errorf("%v: got %d, want %d", l, got, want)
		}
	}
}

func TestHandler(t *testing.T) {
	for url, want := range map[string]int{
		"localhost:1/metrics": 200, "127.0.0.1/metrics": 200, "[::1]:9422/metrics": 200,
		"evil.example/metrics": 421, "10.0.0.1:80/metrics": 421, "localhost/debug/pprof/": 404,
	} {
		w := httptest.NewRecorder()
		Handler(NewRegistry("1.2.3"), true).ServeHTTP(w, httptest.NewRequest("GET", "http://"+url, nil))
		if w.Code != want || strings.Contains(w.Body.String(), "coffer_build_info{") != (want == 200) {
			t.Errorf("%s: got %d, want %d\n%s", url, w.Code, want, w.Body)
		}
	}
}

func TestHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewHeartbeat(time.Minute)
		if err := p.Check(); err != nil {
			t.Errorf("before the first beat: %v", err)
		}
		p.Beat()
		time.Sleep(time.Minute)
		if err := p.Check(); err != nil {
			t.Errorf("at the limit: %v", err)
		}
		time.Sleep(time.Millisecond)
		if err := p.Check(); err == nil {
			t.Error("beyond the limit: no error")
		}
		p.Beat()
		if err := p.Check(); err != nil {
			t.Errorf("after a beat: %v", err)
		}
	})
}

// fakeSystemd listens like systemd. next returns the next message from the service.
func fakeSystemd(t *testing.T) (next func() string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "notify")
	c, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	t.Setenv("NOTIFY_SOCKET", path)
	return func() string {
		b := make([]byte, 4096)
		_ = c.SetReadDeadline(time.Now().Add(10 * time.Second))
		n, err := c.Read(b)
		if err != nil {
			t.Errorf("systemd heard nothing: %v", err)
		}
		return string(b[:n])
	}
}

func TestNotify(t *testing.T) {
	next := fakeSystemd(t)
	n := NewNotifier(zap.NewNop())
	n.Ready()
	n.Status("waiting")
	n.Reloading()
	n.Stopping()
	for _, want := range []string{"READY=1", "STATUS=waiting", "RELOADING=1\nMONOTONIC_USEC=", "STOPPING=1"} {
		if got := next(); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// TestWatchdog: systemd gets pings only while the service is alive.
func TestWatchdog(t *testing.T) {
	next := fakeSystemd(t)
	t.Setenv("WATCHDOG_USEC", "20000")
	t.Setenv("WATCHDOG_PID", "")
	fault := make(chan error, 1)
	asked := make(chan struct{}, 1000)
	alive := func() error {
		asked <- struct{}{}
		select {
		case err := <-fault:
			fault <- err
			return err
		default:
			return nil
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	n := NewNotifier(zap.NewNop())
	go func() {
		defer close(done)
		n.Watchdog(ctx, alive)
	}()
	for range 3 {
		if got := next(); got != "WATCHDOG=1" {
			t.Errorf("got %q, want WATCHDOG=1", got)
		}
	}
	fault <- io.ErrUnexpectedEOF
	for range len(asked) + 3 { // at least two checks after the fault
		<-asked
	}
	cancel()
	<-done
	n.Status("end")
	for fed := 0; ; fed++ {
		if got := next(); got == "STATUS=end" {
			break
		}
		if fed > 2 {
			t.Fatal("systemd got a ping although a part hangs")
		}
	}
}

func TestWatchdogOff(t *testing.T) {
	t.Setenv("WATCHDOG_USEC", "")
	NewNotifier(zap.NewNop()).Watchdog(t.Context(), func() error {
		t.Fatal("the watchdog runs although the unit has none")
		return nil
	})
}

// TestScopedRegisterer restarts a part of the program several times. Each time, the part registers the same metrics again.
func TestScopedRegisterer(t *testing.T) {
	reg := prometheus.NewRegistry()
	l := ScopedRegisterer{Registerer: Prefix(reg, "")}
	for i := range 3 {
		l.MustRegister(prometheus.NewCounter(prometheus.CounterOpts{Name: "runs_total", Help: "Runs."}))
		second := prometheus.NewCounter(prometheus.CounterOpts{Name: "runs_total", Help: "Runs."})
		if err := l.Register(second); err != nil {
			t.Errorf("registering a name again: %v", err)
		}
		second.Add(7)
		families, err := reg.Gather()
		if err != nil || len(families) != 1 || families[0].GetName() != "coffer_runs_total" || families[0].Metric[0].Counter.GetValue() != 7 {
			t.Errorf("round %d: got %v, %v", i, families, err)
		}
		l.UnregisterAll()
		l.UnregisterAll()
	}
	if families, err := reg.Gather(); err != nil || len(families) != 0 {
		t.Errorf("left behind: %v, %v", families, err)
	}
}
