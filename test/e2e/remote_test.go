package e2e

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testssh"
	"coffer/test/testuser"
	"coffer/upstream"
)

// TestRemoteTargets backs up to an SFTP server and over rclone. It kills coffer, the
// server and rclone with SIGKILL at random moments of backups and prunes. Whatever was
// reported as saved must restore.
func TestRemoteTargets(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	t.Run("sftp", func(t *testing.T) {
		server, dir := testssh.Start(t), t.TempDir()
		m := newMachine(t, "PATH="+server.Path)
		testRemote(t, m, "sftp://"+server.Address+dir, func(int) {
			server.Kill()
			server.Restart()
		})
	})
	t.Run("rclone", func(t *testing.T) {
		need.Programs(t, "/usr/bin/rclone")
		remote := "disk:" + t.TempDir()
		m := newMachine(t, "RCLONE_CONFIG_DISK_TYPE=local")
		testRemote(t, m, "rclone:"+remote, testssh.KillChildren) // coffer starts nothing else
	})
}

// TestShortOutage: a backup and a restore go on after the server was offline for longer than a router needs to reconnect.
func TestShortOutage(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	server, dir := testssh.Start(t), t.TempDir()
	m := newMachine(t, "PATH="+server.Path)
	data := random(64 << 20)
	m.Write("files/big", data)
	m.Must("coffer", "setup", "--yes", "--folder", m.Path("files"), "--target", "sftp://"+server.Address+dir, "--paper-key", m.Path("key"))
	during := func(begun func() bool, args ...string) {
		t.Helper()
		p := m.Start("coffer", args...)
		testuser.Eventually(t, "data is on its way", begun)
		server.Kill()
		time.Sleep(12 * time.Second)
		server.Restart()
		if p.Wait() != 0 {
			t.Errorf("coffer %s has given up", args[0])
		}
	}
	any := func(pattern ...string) func() bool {
		return func() bool {
			found, _ := filepath.Glob(filepath.Join(pattern...))
			return len(found) > 0
		}
	}
	during(any(dir, "repo", "*", "packs", "*", "*"), "backup")
	during(any(m.Path("back"), "*", "*"), "restore", m.Path("files"), "--to", m.Path("back"))
	if m.Read("back/files/big") != data {
		t.Error("other bytes came back")
	}
}

// The requests before and after the real work of a backup wait for the backend, too.
func TestOutageAtBothEnds(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	s3 := testminio.Start(t)
	to, err := url.Parse(s3.Endpoint)
	must(t, err)
	var mu sync.Mutex
	var begins []func(*http.Request) bool // each of them starts an outage, in this order
	var down, seen int
	var saved bool
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		saved = saved || r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/snapshots/")
		if down == 0 && len(begins) > 0 && begins[0](r) {
			down, begins = upstream.DefaultRetries+1, begins[1:]
		}
		fail := down > 0
		down = max(down-1, 0)
		mu.Unlock()
		if fail {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		httputil.NewSingleHostReverseProxy(to).ServeHTTP(w, r)
	}))
	defer front.Close()
	m := newMachine(t, s3.Env()...)
	s3.Bucket(t, "both-ends")
	m.SetUp(front.URL + "/both-ends")
	m.Write("src/letter", "Dear Anna,")
	mu.Lock()
	begins = append(begins,
		func(*http.Request) bool { seen++; return seen == 3 }, // the first two ask for the region, and get the first answer
		func(r *http.Request) bool { return saved && strings.HasSuffix(r.URL.Path, ".json") })
	mu.Unlock()
	m.Must("coffer", "backup")
}

func testRemote(t *testing.T, m *machine, target string, killServer func(coffer int)) {
	rng := rand.New(rand.NewPCG(1, 2))
	edit := func(round int) {
		for i := range 4 {
			m.Write(fmt.Sprintf("files/%d-%d", round%2, i), random(6<<20))
		}
	}
	edit(0)
	m.Must("coffer", "setup", "--yes", "--folder", m.Path("files"), "--target", target, "--paper-key", m.Path("key"))
	m.Must("coffer", "backup")
	killed := 0
	for round := 1; round <= 4; round++ {
		edit(round)
		for _, args := range [][]string{{"backup"}, {"forget", "--now"}} {
			p := m.Start("coffer", args...)
			time.Sleep(time.Duration(rng.IntN(500)) * time.Millisecond)
			if round%2 == 0 {
				p.Kill()
			} else {
				killServer(p.Cmd.Process.Pid)
			}
			if p.Wait() != 0 {
				killed++
			}
		}
		m.Must("coffer", "backup")
		to := m.Path(fmt.Sprintf("restored-%d", round))
		m.Must("coffer", "restore", m.Path("files"), "--to", to)
		m.Must("diff", "-r", "files", filepath.Join(to, "files"))
	}
	if out := m.Must("coffer", "check"); strings.Contains(out, "damage") {
		t.Error(out)
	}
	if killed == 0 {
		t.Error("no command was interrupted")
	}
}
