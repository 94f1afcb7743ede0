// Package need lets a test declare what it needs besides Go and gcc: a program, a privilege, or more time than "make
// test" can spare. It is the only package that skips tests, so that every skip has a stated reason.
//
// With -short, which "make test" passes, a test is skipped if it calls [Slow] or needs a heavy program. That is the case
// even when the program is installed, so that a short run does the same work on every machine.
//
// A test whose needs are not met is skipped as well, unless COFFER_TESTS is set to "all", as it is by the Makefile. The
// test then fails instead, except that an ordinary user's short run may still skip the tests that need privileges.
package need

import (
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

// light has the Debian package of each program that "make test" installs.
var light = map[string]string{
	"/bin/busybox":     "busybox-static",
	"/usr/bin/python3": "python3",
	"/usr/bin/rclone":  "rclone",
	"/usr/sbin/sshd":   "openssh-server",
	"bindfs":           "bindfs",
	"certutil":         "libnss3-tools",
	"curl":             "curl",
	"dbus-daemon":      "dbus-daemon",
	"fusermount3":      "fuse3",
	"getfattr":         "attr",
	"ip":               "iproute2",
	"mandoc":           "mandoc",
	"mergerfs":         "mergerfs",
	"mkfs.btrfs":       "btrfs-progs",
	"mkfs.exfat":       "exfatprogs",
	"mkfs.ext4":        "e2fsprogs",
	"mount.exfat-fuse": "exfat-fuse",
	"openssl":          "openssl",
	"pdftotext":        "poppler-utils",
	"python3":          "python3",
	"softhsm2-util":    "softhsm2",
	"sqlite3":          "sqlite3",
	"ssh":              "openssh-client",
	"strace":           "strace",
	"swtpm":            "swtpm",
	"zbarimg":          "zbar-tools",
	SoftHSMLibrary:     "softhsm2",
}

// heavy has the Debian package of each program that only "make test-full" installs.
var heavy = map[string]string{
	"/usr/lib/polkit-1/polkitd":            "polkitd",
	"/usr/lib/postgresql":                  "postgresql",
	"/usr/lib/python3/dist-packages/boto3": "python3-boto3",
	"/usr/lib/python3/dist-packages/cbor2": "python3-cbor2",
	"/usr/sbin/mariadbd":                   "mariadb-server",
	"/usr/share/java/sqlite-jdbc.jar":      "libxerial-sqlite-jdbc-java",
	"/usr/bin/aws":                         "awscli",
	"aws":                                  "awscli",
	"bwrap":                                "bubblewrap",
	"gocryptfs":                            "gocryptfs",
	"chromium":                             "chromium",
	"clang":                                "clang",
	"desktop-file-validate":                "desktop-file-utils",
	"docker":                               "docker.io",
	"docker-compose":                       "docker-compose",
	"firefox-esr":                          "firefox-esr",
	"javac":                                "default-jdk-headless",
	"podman":                               "podman",
	"promtool":                             "prometheus",
	"rpm":                                  "rpm",
	"ruby":                                 "ruby",
	"s3cmd":                                "s3cmd",
	"s3fs":                                 "s3fs",
	"systemd-analyze":                      "systemd",
	"udisksctl":                            "udisks2",
	"wine":                                 "wine",
}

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

// Flag marks an experiment that only its own make target runs, by setting the flag with this name.
func Flag(t testing.TB, isSet bool, name string) {
	t.Helper()
	if !isSet {
		t.Skipf("runs only with %s", name)
	}
}

// Short is like [testing.Short], but also works in benchmark programs, which are not built by "go test". In a short run
// it marks t, so that "make test-rest" runs the test again in full.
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
// listed in light or heavy.
func Programs(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		debianPackage, isHeavy := heavy[name]
		if !isHeavy {
			debianPackage = light[name]
		}

		switch {
		case debianPackage == "":
			t.Fatalf("add %s to a table in test/need, and its package to the Makefile", name)
		case isHeavy && Short(t):
			t.Skipf(`needs %s; "make test-full" runs it`, name)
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
// except MinIO is heavy.
func Tool(t testing.TB, path string) {
	t.Helper()
	name := filepath.Base(path)
	if name != "minio" && Short(t) {
		t.Skipf(`needs %s; "make test-full" runs it`, name)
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
