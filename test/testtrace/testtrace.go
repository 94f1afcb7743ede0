// Package testtrace checks the order in which code writes, syncs, renames and removes files. A missing sync has no effect
// until the power fails, so these tests watch the system calls with strace instead:
//
//	func TestSaveIsDurable(t *testing.T) {
//		if !testtrace.Enter(t) {
//			return
//		}
//		testtrace.Record(t, save).Want("write */temp", "sync */temp", "rename */temp */file")
//	}
package testtrace

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// logVariable holds the path of strace's output.
const logVariable = "COFFER_TEST_TRACE"

// verbs has the name under which a [Trace] lists each system call.
var verbs = map[string]string{
	"write":     "write",
	"pwrite64":  "write",
	"fsync":     "sync",
	"fdatasync": "sync",
	"syncfs":    "syncfs",
	"mkdirat":   "mkdir",
	"renameat":  "rename",
	"renameat2": "rename",
	"unlinkat":  "remove",
}

// Enter reruns the test in a subprocess under strace. Like [testuser.Isolate], it returns true in the subprocess, and
// false in the parent once the subprocess has ended.
func Enter(t *testing.T) (inside bool) {
	t.Helper()
	need.Programs(t, "strace")

	var calls []string
	for call := range verbs {
		calls = append(calls, "?"+call) // not every architecture has them all
	}
	log := filepath.Join(t.TempDir(), "trace")
	return testuser.Isolate(t, "strace", "--follow-forks", "--seccomp-bpf", "--successful-only", "--decode-fds=path",
		"--string-limit=0", "--trace="+strings.Join(calls, ","), "--output="+log, "--env="+logVariable+"="+log)
}

// Trace lists successful system calls in the order in which they returned. Each is a verb followed by absolute paths,
// such as "rename /a/temp /a/file".
type Trace struct {
	t     testing.TB
	calls []string
}

// Record returns the calls that the process makes while do runs, and fails the test if do fails. It needs [Enter].
func Record(t testing.TB, do func() error) Trace {
	t.Helper()
	before := readLog(t)
	if err := do(); err != nil {
		t.Fatal(err)
	}

	trace := Trace{t: t}
	for _, call := range callSyntax.FindAllStringSubmatch(readLog(t)[len(before):], -1) {
		words := []string{verbs[call[1]]}
		for _, path := range pathSyntax.FindAllStringSubmatch(call[2], -1) {
			dir, name := path[1], path[2]
			if filepath.IsAbs(name) {
				dir = ""
			}
			words = append(words, filepath.Join(dir, name))
		}
		trace.calls = append(trace.calls, strings.Join(words, " "))
	}
	return trace
}

var (
	// callSyntax matches a line such as `123 fsync(4</a/file>) = 0`.
	callSyntax = regexp.MustCompile(`(?m)^\d+ +(\w+)\((.*)$`)

	// pathSyntax matches the path of a descriptor, and the name that may follow it as the next argument.
	pathSyntax = regexp.MustCompile(`<(/[^>]*)>(?:, "([^"]*)")?`)
)

func readLog(t testing.TB) string {
	t.Helper()
	log, err := os.ReadFile(os.Getenv(logVariable))
	if err != nil {
		t.Fatal(err)
	}
	return string(log)
}

// Want fails the test unless the trace has calls that match the patterns in this order. Other calls may come between
// them. In a pattern, * stands for any text.
func (tr Trace) Want(patterns ...string) {
	tr.t.Helper()
	rest := tr.calls
	for i, pattern := range patterns {
		syntax := regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*") + "$")
		at := slices.IndexFunc(rest, syntax.MatchString)
		if at < 0 {
			tr.t.Fatalf("no %q after %q in\n%s", pattern, patterns[:i], strings.Join(tr.calls, "\n"))
		}
		rest = rest[at+1:]
	}
}
