package testuser

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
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
	self     string   // the name of the program that the test binary doubles as
	built    sync.Map // the result of each script of Build, as func() error
	repoRoot = findRepoRoot()
)

// coverDir is set by "make cover". Programs write their coverage counters there when they end, unless they are killed.
var coverDir = os.Getenv("COFFER_COVER")

// counterDir is like coverDir, but is also set by "go test -cover", which then counts what the test binary runs in other
// processes.
var counterDir = cmp.Or(coverDir, os.Getenv("GOCOVERDIR"))

// findRepoRoot returns the root of the repository. It runs before a test can change the working directory.
func findRepoRoot() string {
	dir, _ := os.Getwd()
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "tools", "go.mod")); err == nil {
			break
		}
	}
	return dir
}

// Main implements TestMain for the packages that make up a program. The test binary doubles as the named program by calling main,
// so that the program is built with the same flags as the tests, such as -race.
func Main(m *testing.M, name string, main func()) {
	if os.Getenv(isProgram) != "" {
		main()
		os.Exit(0)
	}
	self = name
	os.Exit(m.Run())
}

// Build runs a bash script in the repository root, once per test binary, and returns the script's output folder,
// $OUT. The folder is kept so that "go build" does not relink unchanged programs.
//
// Other test binaries may be using the folder, so a script shared by several packages must replace its files
// atomically or leave them alone.
func Build(t testing.TB, folder, script string) string {
	t.Helper()
	must(t, statSources())
	return runOnce(t, folder, script)
}

func runOnce(t testing.TB, folder, script string) string {
	t.Helper()
	out := filepath.Join(repoRoot, ".cache", folder)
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
		cmd.Dir, cmd.Env = repoRoot, append(environ, "OUT="+out)
		if output, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", script, err, output)
		}
		return nil
	}))
	must(t, once.(func() error)())
	return out
}

// environ is the environment before tests have changed it. With another HOME, go would have no cache.
var environ = slices.Clip(os.Environ())

// Program returns the path of one of coffer's programs, or of a tool such as minio, and builds it if it is out of date.
func Program(t testing.TB, name string) string {
	t.Helper()
	switch {
	case name == self:
		path, err := os.Executable()
		must(t, err)
		return path
	case !strings.HasPrefix(name, "coffer"):
		return Tool(t, "bin/"+name)
	}

	// The programs are built like the tests, so that no package is compiled twice.
	folder, flags := "test/bin", "-trimpath -buildvcs=false -ldflags='-s -w'"
	if coverDir != "" {
		folder = "test/cover"
		flags += " -cover -covermode=atomic -coverpkg=./..."
	}

	build := "go build " + flags + ` -o "$OUT/" ./cmd/`
	script := build + name
	if name == "coffer" || name == "cofferd" {
		script = build + `coffer; [ -e "$OUT/cofferd" ] || ln -s coffer "$OUT/cofferd"`
	}
	return filepath.Join(Build(t, folder, script), name)
}

// Tool returns the path of a third-party file that the Makefile provides, and runs make to bring it up to date. name is
// relative to .cache, as in "bin/minio".
func Tool(t testing.TB, name string) string {
	t.Helper()
	path := filepath.Join(repoRoot, ".cache", name)
	need.Tool(t, path)
	runOnce(t, "bin", "make .cache/"+name)

	// A new version of the tool invalidates the test's cached result.
	_, err := os.Stat(path)
	must(t, err)
	return path
}

// statSources makes the cached result of the test depend on the whole source tree. "go test" tracks only the files that
// the test process itself opens or stats, so it would miss a change to a program that the test builds.
var statSources = sync.OnceValue(func() error {
	// The test must not list the root itself, because .git and .cache in it change all the time.
	find := exec.Command("find", repoRoot, "-mindepth", "1", "(", "-name", ".*", "-o", "-path", filepath.Join(repoRoot, "bin"), ")",
		"-prune", "-o", "!", "-name", "*_test.go", "-print0")
	paths, err := find.Output()
	if err != nil {
		return fmt.Errorf("listing the sources: %w", err)
	}

	for path := range strings.SplitSeq(strings.TrimSuffix(string(paths), "\x00"), "\x00") {
		if _, err := os.Lstat(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
})
