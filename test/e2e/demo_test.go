package e2e

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

var updateDemo = flag.Bool("update", false, "write the output of TestDemo to testdata/demo.txt")

// demoMasks replace what differs between two runs of the demo.
var demoMasks = []struct{ pattern, mask string }{
	{`127\.0\.0\.1:\d+`, "127.0.0.1:PORT"},
	{`(today|yesterday) [\d:]+  [0-9a-f]{8}`, "TIME  ID"},
	{`just now|\d+ minutes? ago`, "TIME"},
	{`\d+ files, [\d.]+ .B`, "N files, SIZE"},
	{`(?m)^ +\d+ (repo|s3)/`, "       SIZE $1/"},
	{`(/[0-9a-z]{1,2})*/[0-9a-z]{12}…`, "/ID"},
	{`\b[0-9A-Z]{4}(-[0-9A-Z]{4}){3}\b`, "CODE"},
	{`kill -KILL \d+`, "kill -KILL PID"},
}

// TestDemo compares everything that "make demo" prints with testdata/demo.txt. After changing a message, run
//
//	go test ./test/e2e -run 'TestDemo$' -update
//
// and read the difference, because the demo picks the lines that it shows by patterns.
func TestDemo(t *testing.T) {
	needDemo(t)
	t.Parallel()
	temporary := t.TempDir()
	demo := exec.Command("make", "--no-print-directory", "--directory=../..", "demo", "FOLDER=", "KEEP=")
	demo.Env = append(os.Environ(), "MAKEFLAGS=", "TMPDIR="+temporary)
	out, err := demo.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	wantDemoGone(t, temporary)

	for _, m := range demoMasks {
		out = regexp.MustCompile(m.pattern).ReplaceAll(out, []byte(m.mask))
	}
	const expected = "testdata/demo.txt"
	if *updateDemo {
		must(t, os.WriteFile(expected, out, 0o644))
	}
	diff := exec.Command("diff", "--unified", expected, "-")
	diff.Stdin = strings.NewReader(string(out))
	if difference, err := diff.CombinedOutput(); err != nil {
		t.Errorf("the demo's output has changed; if that is intended, run this test with -update (%v)\n%s", err, difference)
	}
}

// TestDemoKeepsRunning uses everything that "make demo KEEP=1" offers.
func TestDemoKeepsRunning(t *testing.T) {
	need.Nightly(t)
	needDemo(t)
	t.Parallel()
	temporary := t.TempDir()
	demo := startTour(t, temporary, "--keep")
	folder := demo.ExpectMatch(`Watched folder +(\S+)\s`)[1]
	gateway := demo.ExpectMatch(`(http://\S+), region (\S+), bucket (\S+)\s+Access key +(\S+)\s+Secret key +(\S+)\s`)
	password := demo.ExpectMatch(`Password +(\S+)\s`)[1]
	shell := demo.ExpectMatch(`Command line +(\S+)\s`)[1]
	demo.Expect("Press Enter for a new one")
	demo.SendLine("")
	ask, login := webClient(t, demo.ExpectMatch(`(http://\S+)\s`)[1])

	ask("/login", login)
	must(t, os.WriteFile(filepath.Join(folder, "postcard.txt"), []byte("Dear Cleo,"), 0o600))
	testuser.Eventually(t, "the new file in the web UI", func() bool {
		_, page := ask("/files?find=postcard", nil)
		return strings.Contains(page, "postcard.txt")
	})

	const settings = `{"endpoint": %q, "region": %q, "access_key": %q, "secret_key": %q}`
	s3 := s3Client(t, fmt.Sprintf(settings, gateway[1], gateway[2], gateway[4], gateway[5]))
	if got, err := getObject(t, s3, gateway[3], "march.txt"); !strings.HasPrefix(got, "Ben owes") {
		t.Errorf("the gateway returned %q: %v", got, err)
	}
	if out := newMachine(t).Must(shell, "-c", "coffer password --try --password-file - 2>&1 <<<"+password); !strings.Contains(out, "Correct") {
		t.Errorf("the demo's command line says %q about the password", out)
	}

	demo.Interrupt()
	demo.ExpectExit(0)
	wantDemoGone(t, temporary)
}

// TestDemoIsInterrupted presses Ctrl-C while servers start, during a backup and during a recovery.
func TestDemoIsInterrupted(t *testing.T) {
	need.Nightly(t)
	needDemo(t)
	t.Parallel()
	for _, moment := range []string{"minio server", "coffer service", "coffer recover"} {
		t.Run(moment, func(t *testing.T) {
			temporary := t.TempDir()
			demo := startTour(t, temporary)
			demo.Expect("$ " + moment)
			demo.Interrupt()
			demo.ExpectExit(0)
			wantDemoGone(t, temporary)
			if strings.Contains(demo.Text(), "What to try next") {
				t.Errorf("the demo has continued:\n%s", demo.Text())
			}
		})
	}
}

// needDemo declares the demo's needs, and builds MinIO so that the demo has no reason to mention it.
func needDemo(t *testing.T) {
	t.Helper()
	need.Slow(t)
	need.Linux(t)
	need.SoftHSM(t)
	need.Programs(t, "/usr/bin/rclone")
	testuser.Program(t, "minio")
}

// startTour runs the script behind "make demo" on a terminal, with its files in the folder temporary.
func startTour(t *testing.T, temporary string, args ...string) *testuser.Terminal {
	t.Helper()
	script, err := filepath.Abs("../../tools/demo/tour.sh")
	must(t, err)

	programs := t.TempDir()
	for _, name := range []string{"coffer", "coffer-vault", "minio"} {
		must(t, os.Symlink(testuser.Program(t, name), filepath.Join(programs, name)))
	}
	return testuser.New(t, "TMPDIR="+temporary, "PATH="+programs+":"+os.Getenv("PATH")).StartTerminal(script, args...)
}

// wantDemoGone checks that a demo that has ended has left no file in the folder temporary, and no process whose home
// was there.
func wantDemoGone(t *testing.T, temporary string) {
	t.Helper()
	if left, err := os.ReadDir(temporary); err != nil || len(left) > 0 {
		t.Errorf("the demo has left %v (%v)", left, err)
	}

	environments, err := filepath.Glob("/proc/[0-9]*/environ")
	must(t, err)
	for _, name := range environments {
		environment, _ := os.ReadFile(name) // the process may have ended, or belong to another user
		if strings.Contains(string(environment), "HOME="+temporary+"/") {
			t.Errorf("the demo has left the process %s", filepath.Dir(name))
		}
	}
}
