package e2e

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/internal/testminio"
	"coffer/internal/testssh"
	"coffer/upstream/retry"
)

// TestRemoteTargets backs up to an SFTP server and over rclone. It kills coffer, the
// server and rclone with SIGKILL at random moments of backups and prunes. Whatever was
// reported as saved must restore.
func TestRemoteTargets(t *testing.T) {
	t.Parallel()
	t.Run("sftp", func(t *testing.T) {
		server, dir := testssh.Start(t), t.TempDir()
		m := newMachine(t)
		if err := os.Mkdir(m.path(".ssh"), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(server.Config, m.path(".ssh", "config")); err != nil {
			t.Fatal(err)
		}
		testRemote(t, m, "sftp://"+server.Address+dir, func(int) {
			server.Kill()
			server.Restart()
		})
	})
	t.Run("rclone", func(t *testing.T) {
		remote := "disk:" + t.TempDir()
		m := newMachine(t, "RCLONE_CONFIG_DISK_TYPE=local")
		testRemote(t, m, "rclone:"+remote, testssh.KillChildren) // coffer starts nothing else
	})
}

// TestShortOutage: a backup and a restore go on after the server was away for longer than a router needs to reconnect.
func TestShortOutage(t *testing.T) {
	t.Parallel()
	server, dir := testssh.Start(t), t.TempDir()
	m := newMachine(t)
	if err := os.Mkdir(m.path(".ssh"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(server.Config, m.path(".ssh", "config")); err != nil {
		t.Fatal(err)
	}
	data := make([]byte, 64<<20)
	rand.NewChaCha8([32]byte{}).Read(data)
	m.write("files/big", string(data))
	m.must("coffer", "setup", "--yes", "--folder", m.path("files"), "--target", "sftp://"+server.Address+dir, "--paper-key", m.path("key"))
	during := func(begun func() bool, args ...string) {
		t.Helper()
		cmd := exec.Command(program(t, "coffer"), args...)
		var out strings.Builder
		cmd.Env, cmd.Dir, cmd.Stderr = m.env, m.home, &out
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		eventually(t, "data is on its way", time.Minute, begun)
		server.Kill()
		time.Sleep(12 * time.Second)
		server.Restart()
		if err := cmd.Wait(); err != nil {
			t.Errorf("coffer %s: %v\n%s", args[0], err, out.String())
		}
	}
	any := func(pattern ...string) func() bool {
		return func() bool {
			found, _ := filepath.Glob(filepath.Join(pattern...))
			return len(found) > 0
		}
	}
	during(any(dir, "repo", "*", "packs", "*", "*"), "backup")
	during(any(m.path("back"), "*", "*"), "restore", m.path("files"), "--to", m.path("back"))
	if back, err := os.ReadFile(m.path("back", "files", "big")); err != nil || string(back) != string(data) {
		t.Errorf("%d bytes came back, %v", len(back), err)
	}
}

// The requests before and after the real work of a backup wait for the storage, too.
func TestOutageAtBothEnds(t *testing.T) {
	t.Parallel()
	s3 := testminio.Start(t)
	to, err := url.Parse(s3.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var begins []func(*http.Request) bool // each of them begins an outage, in this order
	var down, seen int
	var saved bool
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		saved = saved || r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/snapshots/")
		if down == 0 && len(begins) > 0 && begins[0](r) {
			down, begins = retry.Default+1, begins[1:]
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
	m := newMachine(t, "AWS_ACCESS_KEY_ID="+s3.Access, "AWS_SECRET_ACCESS_KEY="+s3.Secret)
	m.setUp(front.URL+"/both-ends", "")
	m.write("src/letter", "Dear Anna,")
	mu.Lock()
	begins = append(begins,
		func(*http.Request) bool { seen++; return seen == 3 }, // the first two ask for the region, and get the first answer
		func(r *http.Request) bool { return saved && strings.HasSuffix(r.URL.Path, ".json") })
	mu.Unlock()
	m.must("coffer", "backup")
}

func testRemote(t *testing.T, m *machine, target string, killServer func(coffer int)) {
	rng := rand.New(rand.NewPCG(1, 2))
	edit := func(round int) {
		for i := range 4 {
			data := make([]byte, 6<<20)
			for j := range data {
				data[j] = byte(rng.Uint32())
			}
			m.write(filepath.Join("files", fmt.Sprintf("%d-%d", round%2, i)), string(data))
		}
	}
	edit(0)
	m.must("coffer", "setup", "--yes", "--folder", m.path("files"), "--target", target, "--paper-key", m.path("key"))
	m.must("coffer", "backup")
	killed := 0
	for round := 1; round <= 4; round++ {
		edit(round)
		for _, args := range [][]string{{"backup"}, {"forget", "--now"}} {
			cmd := exec.Command(program(t, "coffer"), args...)
			cmd.Env, cmd.Dir = m.env, m.home
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Duration(rng.IntN(500)) * time.Millisecond)
			if round%2 == 0 {
				_ = cmd.Process.Kill() // it may have ended
			} else {
				killServer(cmd.Process.Pid)
			}
			if cmd.Wait() != nil {
				killed++
			}
		}
		m.must("coffer", "backup")
		to := m.path(fmt.Sprintf("restored-%d", round))
		m.must("coffer", "restore", m.path("files"), "--to", to)
		if out, err := exec.Command("diff", "-r", m.path("files"), filepath.Join(to, "files")).CombinedOutput(); err != nil {
			t.Fatalf("round %d: %v\n%s", round, err, out)
		}
	}
	if out := m.must("coffer", "check"); strings.Contains(out, "damage") {
		t.Error(out)
	}
	if killed == 0 {
		t.Error("no command was interrupted")
	}
}
