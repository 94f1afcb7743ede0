package targets_test

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testrclone"
)

// Setup ends with each version of rclone, and one small change costs few requests.
func TestCloudDriveRequests(t *testing.T) {
	need.Slow(t)
	// Without rclone's cache of listings, a change costs 164 requests. With the cache, it costs 42, and on a busy
	// machine a few more each time that the cache expires.
	const limit = 82

	for _, version := range testrclone.Versions(t) {
		t.Run(version.Name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			p := clitest.NewUser(t)

			// Over WebDAV, setup would take 15 seconds, because rclone pauses between its requests.
			p.ExtraEnv = []string{"PATH=" + version.Path, "RCLONE_CONFIG_DRIVE_TYPE=alias", "RCLONE_CONFIG_DRIVE_REMOTE=" + dir}
			p.Write("files/letter", "Dear Anna,")
			p.Coffer(cli.ExitOK, "setup", "--yes", "--folder", p.Path("files"), "--target", "rclone:drive:backup", "--paper-key", p.Path("key"))
			p.Coffer(cli.ExitOK, "backup")

			address, requests := countingWebDAV(t, dir)
			p.ExtraEnv = []string{"PATH=" + version.Path, "RCLONE_CONFIG_DRIVE_TYPE=webdav", "RCLONE_CONFIG_DRIVE_URL=" + address}
			p.Write("files/letter", "Dear Anna, how are you?")
			p.Coffer(cli.ExitOK, "backup")
			n := requests.Load()
			t.Logf("%d requests", n)
			if n > limit {
				t.Errorf("one change costs more than %d requests", limit)
			}
			p.WantTranscript("Dear Anna, how are you?", "restore", p.Path("files/letter"), "--to", "-")
		})
	}
}

// countingWebDAV serves dir over WebDAV, and counts the requests.
func countingWebDAV(t *testing.T, dir string) (address string, requests *atomic.Int64) {
	server, err := url.Parse(testrclone.ServeWebDAV(t, dir))
	if err != nil {
		t.Fatal(err)
	}

	requests = new(atomic.Int64)
	proxy := httputil.NewSingleHostReverseProxy(server)
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	return front.URL, requests
}

// No output has rclone's options, because they may contain a password.
func TestOutputHidesOptions(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.ExtraEnv = []string{"PATH=" + testrclone.Versions(t)[0].Path}

	// rclone fails at once, and repeats the address in its error.
	shown := p.Coffer(cli.ExitTemporary, "target", "add", "rclone:unknown,pass=canary:backups")

	shown += p.Coffer(cli.ExitOK, "target", "add", "rclone::alias,remote="+t.TempDir()+",pass=canary:backups")
	shown += p.Coffer(cli.ExitOK, "target", "list")
	p.StartService()
	shown += p.Coffer(cli.ExitOK, "status", "--json")
	if strings.Contains(shown, "canary") || strings.Count(shown, "rclone::alias (options hidden)") < 2 {
		t.Error(shown)
	}
}
