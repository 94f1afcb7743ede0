//go:build exhaustive

package mobile_test

// "make test-phones" runs these tests, and installs what they need. CI runs only the part "make test-bindings".

import (
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// generate returns the folder with gobind's code.
func generate(t *testing.T) string {
	return testuser.Build(t, "test/gobind", "appbackup/mobile/testdata/generate.sh")
}

// startServers starts the example's server and its three vault servers. It returns the address of the former.
func startServers(t *testing.T) string {
	out := testuser.Build(t, "test/example", `go build -buildvcs=false -o "$OUT/" ./appbackup/example`)
	address := testuser.FreeAddress(t)
	servers := testuser.New(t, "TMPDIR="+t.TempDir()).Start(filepath.Join(out, "example"), "-serve", address)
	servers.Until("the servers", func() bool { return strings.Contains(servers.Log(), address) })
	return "http://" + address
}

// readAll returns the files below dir by path.
func readAll(t *testing.T, dir string) map[string][]byte {
	files := make(map[string][]byte)
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		files[strings.TrimPrefix(path, dir)], err = os.ReadFile(path)
		return err
	})
	testfiles.Must(t, err)
	if len(files) == 0 {
		t.Fatalf("%s is empty", dir)
	}
	return files
}

// gobind leaves out a name whose type it cannot pass, and only writes a comment.
func TestGobindSkipsNoName(t *testing.T) {
	bindings := generate(t)
	skipped := regexp.MustCompile(`// skipped .*`)
	for _, dir := range []string{"java", "src/gobind"} {
		for path, code := range readAll(t, filepath.Join(bindings, dir)) {
			if comment := skipped.Find(code); comment != nil {
				t.Errorf("%s: %s", path, comment)
			}
		}
	}
}

func TestObjectiveC(t *testing.T) {
	script, err := filepath.Abs("testdata/objc/check.sh")
	testfiles.Must(t, err)
	testuser.Shell(t, t.TempDir(), fmt.Sprintf("%q %q", script, generate(t)))
}

func TestJava(t *testing.T) {
	out := testuser.Build(t, "test/jvm", fmt.Sprintf("appbackup/mobile/testdata/jvm/build.sh %q", generate(t)))
	classpath := filepath.Join(out, "classes") + ":/usr/share/java/sqlite-jdbc.jar"
	m := testuser.New(t)
	output := m.Must(filepath.Join(out, "jvm"), classpath, m.Home, startServers(t))
	t.Log(output)
	if !strings.HasSuffix(strings.TrimSpace(output), "The end.") {
		t.Fatal("the story has no end")
	}

	photo := m.Read("lost/media/beach.jpg")
	secrets := map[string]string{
		"a message":             "meet me at noon",
		"a database":            "SQLite format",
		"a photo":               photo[1<<20:][:32],
		"the name of a photo":   "beach.jpg",
		"the name of a file":    "chats.db",
		"the name of a folder":  m.Home,
		"a password":            "harbour",
		"the address of a card": "127.0.0.1",
	}
	uploads := readAll(t, m.Path("cloud", "uploads"))
	for i, code := range cardCodes(t, m.Read("notes"), uploads) {
		secrets[fmt.Sprint("card code ", i)] = code.String()
		secrets[fmt.Sprint("card code ", i, " without hyphens")] = string(code)
	}
	for name, content := range uploads {
		for what, secret := range secrets {
			if strings.Contains(name, secret) || bytes.Contains(content, []byte(secret)) {
				t.Errorf("the drive has received %s in %s", what, name)
			}
		}
	}
}

// cardCodes returns the code of each card that the notes have described, and the account's half of each.
func cardCodes(t *testing.T, notes string, uploads map[string][]byte) (codes []protocol.Code) {
	var driveHalf protocol.Code
	for name, content := range uploads {
		if strings.HasSuffix(name, "card.half") {
			half, err := protocol.ParseCode(strings.TrimSpace(string(content)))
			testfiles.Must(t, err)
			driveHalf = half
		}
	}
	cards := regexp.MustCompile(`"card":"(.*?)"`).FindAllStringSubmatch(notes, -1)
	if driveHalf == "" || len(cards) == 0 {
		t.Fatal("the drive or the account lacks its half of the card")
	}

	for _, match := range cards {
		card, err := client.ParseCard(match[1])
		testfiles.Must(t, err)
		codes = append(codes, card.Code, card.Code.XOR(driveHalf))
	}
	return codes
}

func TestCompilesForIOS(t *testing.T) {
	testuser.Build(t, "test/ios", "CGO_ENABLED=0 GOOS=ios GOARCH=arm64 go build ./appbackup/mobile")
}

// emulator runs a program for android/arm64 under qemu, and records its system calls.
type emulator struct {
	*testuser.Machine
}

func newEmulator(t *testing.T, program []byte) emulator {
	e := emulator{testuser.New(t)}
	testfiles.Must(t, os.WriteFile(e.Path("program"), program, 0o755))
	e.Sh(`
		mkdir -p root/system/bin
		cp /usr/aarch64-linux-gnu/lib/ld-linux-aarch64.so.1 root/system/bin/linker64
		mkdir -m 777 traces`)

	// The users of the apps must reach their folders.
	for _, dir := range []string{e.Home, filepath.Dir(e.Home)} {
		testfiles.Must(t, os.Chmod(dir, 0o755))
	}
	return e
}

// run runs the program like an app: with its own user ID, and without a home folder or a temporary folder.
func (e emulator) run(user, role string, args ...string) string {
	e.Must("chown", "-R", user+":"+user, role)
	command := []string{
		"--reuid", user, "--regid", user, "--clear-groups", "env", "-i", "TMPDIR=/nowhere",
		"/usr/bin/qemu-aarch64", "-L", e.Path("root"), "-d", "strace,tid", "-D", e.Path("traces", role+"-%d"),
		e.Path("program"), role, e.Path(role),
	}
	return strings.TrimSpace(e.Must("setpriv", append(command, args...)...))
}

// systemCalls returns the names of all calls so far. If qemu knows no name, it returns the number.
func (e emulator) systemCalls(t *testing.T) []string {
	call := regexp.MustCompile(`(?m)^\d+ (?:(\w+)\(|Unknown syscall (\d+))`)
	calls := make(map[string]bool)
	for _, trace := range readAll(t, e.Path("traces")) {
		for _, match := range call.FindAllSubmatch(trace, -1) {
			calls[string(match[1])+string(match[2])] = true
		}
	}
	return slices.Sorted(maps.Keys(calls))
}

func TestAndroid(t *testing.T) {
	out := testuser.Build(t, "test/android", `CGO_ENABLED=0 GOOS=android GOARCH=arm64 `+
		`go build -buildvcs=false -ldflags='-s -w' -o "$OUT/" ./appbackup/mobile/testdata/android`)
	program, err := os.ReadFile(filepath.Join(out, "android"))
	testfiles.Must(t, err)
	t.Logf("the program has %.1f MB, and %.1f MB with gzip", float64(len(program))/1e6, float64(gzipSize(t, program))/1e6)

	e := newEmulator(t, program)
	e.Write("old/chat", "Meet me at noon?")
	e.Write("old/media/2026/beach.jpg", strings.Repeat(rand.Text(), 10_000))
	e.Must("mkdir", "-p", "new/media")

	minio := startBucket(t)
	args := []string{startServers(t), minio.Endpoint + "/chat/anna", minio.Access, minio.Secret}
	if state := e.run("10123", "old", args...); state != "on" {
		t.Errorf("the old phone ends in the state %q", state)
	}
	if state := e.run("10456", "new", args...); state != "off" {
		t.Errorf("the new phone ends in the state %q", state)
	}
	e.Sh("cmp old/chat new/chat; diff -r old/media new/media")

	text, err := os.ReadFile("testdata/android/calls.txt")
	testfiles.Must(t, err)
	allowed := strings.Split(string(text), "\n")
	calls := e.systemCalls(t)
	t.Log("system calls:", calls)
	if !slices.Contains(calls, "openat") || !slices.Contains(calls, "connect") {
		t.Error("the traces are incomplete")
	}
	for _, call := range calls {
		if !slices.Contains(allowed, call) {
			t.Errorf("the system call %s is not in testdata/android/calls.txt, so Android may kill the app", call)
		}
	}
}

func gzipSize(t *testing.T, data []byte) int {
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, err := w.Write(data)
	testfiles.Must(t, err)
	testfiles.Must(t, w.Close())
	return compressed.Len()
}
