// Package need lets a test declare what it needs besides Go and gcc: a program, a privilege, or more time than "make
// test" can spare. It is the only package that skips tests, so that every skip has a stated reason.
//
// Tests have three tiers, and what a test needs decides its tier whether or not that is installed, so that a run does the same
// work on every machine:
//
//   - Short tests run with -short, which "make test" passes.
//   - Slow tests call [Slow] or need a heavy program. CI runs them too.
//   - Nightly tests call [Nightly] or need a program that is off the main path. They are skipped if COFFER_TESTS is "ci".
//
// A test whose needs are not met is skipped as well, unless COFFER_TESTS is set, as it is by the Makefile. The test then
// fails instead, except that an ordinary user's short run may still skip the tests that need privileges.
package need

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"testing"
)

const modeVariable = "COFFER_TESTS"

// OuterUser is the environment variable that holds the real user's ID while a test runs as root in a new user
// namespace.
const OuterUser = "COFFER_TEST_OUTER_USER"

// SoftHSMLibrary is the PKCS#11 module in Debian's package.
const SoftHSMLibrary = "/usr/lib/softhsm/libsofthsm2.so"

// searchPath is PATH before tests have changed it.
var searchPath = filepath.SplitList(os.Getenv("PATH"))

// Slow marks a test that takes too long for "make test", which as a rule means more than half a second of CPU time.
// "make test-full" and CI run it.
func Slow(t testing.TB) {
	t.Helper()
	if Short(t) {
		t.Skipf(`slow; "make test-full" runs it`)
	}
}

// Nightly marks a test that is off the main path and too costly for CI. "make test-full" runs it, and so does .ci/nightly.
func Nightly(t testing.TB) {
	t.Helper()
	Slow(t)
	if InCI() {
		t.Skipf(`nightly; "make test-full" runs it`)
	}
}

// InCI reports whether the nightly tests are left out. A slow test may then try fewer of its cases.
func InCI() bool { return os.Getenv(modeVariable) == "ci" }

// Flag marks an experiment that only its own make target runs, by setting the flag with this name.
func Flag(t testing.TB, isSet bool, name string) {
	t.Helper()
	if !isSet {
		t.Skipf("runs only with %s", name)
	}
}

// Short is like [testing.Short], but also works in benchmark programs, which are not built by "go test". In a short run
// it marks t, so that "make test-slow" runs the test again in full.
func Short(t testing.TB) bool {
	if !testing.Testing() || !testing.Short() {
		return false
	}
	t.Attr("short", "true")
	return true
}

// Rounds returns short with -short, and full otherwise. It lets a test of many rounds stay in "make test".
func Rounds(t testing.TB, short, full int) int {
	if Short(t) {
		return short
	}
	return full
}

// Programs declares that the test needs the given programs, each a command in PATH or an absolute path. They must be
// listed in programs.go.
func Programs(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		if nightly[name] != "" {
			Nightly(t)
		}
		if heavy[name] != "" {
			Slow(t)
		}
	}

	for _, name := range names {
		debianPackage := cmp.Or(light[name], heavy[name], nightly[name])
		switch {
		case debianPackage == "":
			t.Fatalf("add %s to a table in test/need, and its package to the Makefile", name)
		case !Installed(name):
			missing(t, fmt.Sprintf("%s (Debian package %s)", name, debianPackage))
		}
	}
}

// Installed reports whether a program exists. name is as for [Programs].
func Installed(name string) bool {
	if filepath.IsAbs(name) {
		return exists(name)
	}
	return slices.ContainsFunc(searchPath, func(dir string) bool { return exists(filepath.Join(dir, name)) })
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// SoftHSM declares that the test needs the SoftHSM library and softhsm2-util.
func SoftHSM(t testing.TB) {
	t.Helper()
	Programs(t, SoftHSMLibrary, "softhsm2-util")
}

// Tool declares that the test needs a file that the Makefile builds or downloads. Because that can take minutes, a
// plain "go test" skips the test if the file is missing; when the test must run, the caller builds it. Every tool
// except MinIO is heavy or nightly.
func Tool(t testing.TB, path string) {
	t.Helper()
	name := filepath.Base(path)
	switch {
	case slices.Contains(heavyTools, name):
		Slow(t)
	case name != "minio":
		Nightly(t)
	}
	if os.Getenv(modeVariable) == "" && !exists(path) {
		missing(t, name+` (run "make test-full")`)
	}
}

// Linux declares that the test needs Linux.
func Linux(t testing.TB) {
	t.Helper()
	if runtime.GOOS != "linux" {
		missing(t, "Linux")
	}
}

// Root declares that the test must run as root.
func Root(t testing.TB) {
	t.Helper()
	privilege(t, isRoot(), "root")
}

// Mounts declares that the test needs root with permission to mount file systems, which most containers lack.
func Mounts(t testing.TB) {
	t.Helper()
	Root(t)
	privilege(t, mayMount(), "the right to mount file systems")
}

// Disks declares that the test needs [Mounts], loop devices and mkfs.ext4.
func Disks(t testing.TB) {
	t.Helper()
	Mounts(t)
	privilege(t, hasLoopDevices(), "loop devices")
	Programs(t, "mkfs.ext4")
}

// Namespaces declares that the test needs permission to create user namespaces.
func Namespaces(t testing.TB) {
	t.Helper()
	privilege(t, HasNamespaces(), "user namespaces")
}

// FUSE declares that the test needs permission to mount FUSE file systems.
func FUSE(t testing.TB) {
	t.Helper()
	privilege(t, mayOpenFUSE(), "access to /dev/fuse")
	if os.Geteuid() != 0 {
		Programs(t, "fusermount3")
	}
}

// Skipped propagates a skip from the test's subprocess or first subtest, with output as the reason.
func Skipped(t testing.TB, output []byte) {
	t.Helper()
	t.Skipf("%s", output)
}

var (
	mayMount       = succeeds("unshare", "--mount", "true")
	hasLoopDevices = succeeds("losetup", "--find")

	// HasNamespaces reports whether user namespaces are available. It is meant for TestMain; tests call [Namespaces].
	HasNamespaces = succeeds("unshare", "--map-root-user", "--mount", "--net", "true")
)

// succeeds returns a function that tries a command once.
func succeeds(name string, args ...string) func() bool {
	command := exec.Command(name, args...)
	return sync.OnceValue(func() bool { return command.Run() == nil })
}

func mayOpenFUSE() bool {
	device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	return err == nil && device.Close() == nil
}

func isRoot() bool {
	outer := os.Getenv(OuterUser)
	return os.Geteuid() == 0 && (outer == "" || outer == "0")
}

// privilege skips or fails the test if the user lacks a privilege, which installing a package cannot fix.
func privilege(t testing.TB, has bool, what string) {
	t.Helper()
	Linux(t)
	if has {
		return
	}

	if Short(t) && !isRoot() {
		t.Skipf("needs %s", what)
	}
	missing(t, what)
}

// missing skips the test because of an unmet need, or fails it if skipping is not allowed.
func missing(t testing.TB, what string) {
	t.Helper()
	if mode := os.Getenv(modeVariable); mode != "" {
		t.Fatalf("needs %s, and must not skip, because %s is %q", what, modeVariable, mode)
	}
	t.Skipf("needs %s", what)
}
