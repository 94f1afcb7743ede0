package testuser

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"coffer/internal/flock"
	"coffer/test/need"
)

const isProgram = "COFFER_TEST_IS_PROGRAM"

var (
	self  string   // the name of the program that the test binary plays
	built sync.Map // the result of each script of Build, as func() error
	top   = findTop()
)

// coverDir is set by "make cover". Programs write their coverage counters there when they end, unless they are killed.
var coverDir = os.Getenv("COFFER_COVER")

// findTop returns the root of the repository. It runs before a test can change the working directory.
func findTop() string {
	dir, _ := os.Getwd()
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "tools", "go.mod")); err == nil {
			break
		}
	}
	return dir
}

// Main is the TestMain of a program's own package. The test binary then plays the program name, by calling main. So the
// program has the same build flags as the tests, such as -race.
func Main(m *testing.M, name string, main func()) {
	if os.Getenv(isProgram) != "" {
		main()
		os.Exit(0)
	}
	self = name
	os.Exit(m.Run())
}

// Build runs a bash script in the root of the repository, once for each test binary. The script writes to the folder
// $OUT, which Build returns. The folder stays, so that "go build" does not link an unchanged program again.
//
// Other test binaries may use the folder while the script runs. So a script that several packages call must replace its
// files atomically, or leave them alone.
func Build(t testing.TB, folder, script string) string {
	t.Helper()
	out := filepath.Join(top, ".cache", folder)
	once, _ := built.LoadOrStore(script, sync.OnceValue(func() error {
		if err := os.MkdirAll(out, 0o755); err != nil {
			return err
		}
		unlock, err := flock.Lock(filepath.Join(out, ".lock")) // the tests of several packages run at the same time
		if err != nil {
			return err
		}
		defer unlock()
		cmd := exec.Command("bash", "-euc", script)
		cmd.Dir, cmd.Env = top, append(environ, "OUT="+out)
		if said, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", script, err, said)
		}
		return nil
	}))
	must(t, once.(func() error)())
	return out
}

// environ is the environment before tests have changed it. With another HOME, go would have no cache.
var environ = slices.Clip(os.Environ())

// Program returns the path of one of coffer's programs, or of a tool of the Makefile, such as minio. It builds the
// program if it is not up to date.
func Program(t testing.TB, name string) string {
	t.Helper()
	folder, flags := "test/bin", "-trimpath -buildvcs=false -ldflags='-s -w'"
	if coverDir != "" {
		folder = "test/cover"
		flags += " -cover -covermode=atomic -coverpkg=./..."
	}

	build := "go build " + flags + ` -o "$OUT/" ./cmd/`
	script := "CGO_ENABLED=0 " + build + name
	switch {
	case name == self:
		path, err := os.Executable()
		must(t, err)
		return path
	case name == "coffer" || name == "cofferd":
		script = "CGO_ENABLED=0 " + build + `coffer; [ -e "$OUT/cofferd" ] || ln -s coffer "$OUT/cofferd"`
	case name == "coffer-vault":
		script = "CGO_ENABLED=1 " + build + name
	case !strings.HasPrefix(name, "coffer"):
		need.Tool(t, filepath.Join(top, ".cache", "bin", name))
		folder, script = "bin", "make .cache/bin/"+name
	}
	return filepath.Join(Build(t, folder, script), name)
}
