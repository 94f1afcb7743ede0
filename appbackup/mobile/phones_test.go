package mobile_test

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// generate returns the folder with gobind's code.
func generate(t *testing.T) string {
	return testuser.Build(t, "test/gobind", "appbackup/mobile/testdata/generate.sh")
}

// startServers starts the example's server and its three vault servers. It returns the URL of the former, and the
// group of the latter.
func startServers(t *testing.T) (url, group string) {
	out := testuser.Build(t, "test/example", `go build -buildvcs=false -o "$OUT/" ./appbackup/example`)
	address := testuser.FreeAddress(t)
	servers := testuser.New(t, "TMPDIR="+t.TempDir()).Start(filepath.Join(out, "example"), "-serve", address)
	servers.WaitUntil("the servers", func() bool { return strings.Contains(servers.Log(), address) })
	return "http://" + address, regexp.MustCompile(`coffer-group-\S+`).FindString(servers.Log())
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
	need.Nightly(t)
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
	need.Programs(t, "clang")
	script, err := filepath.Abs("testdata/objc/check.sh")
	testfiles.Must(t, err)
	testuser.Shell(t, t.TempDir(), fmt.Sprintf("%q %q", script, generate(t)))
}

// buildJVM returns the folder with the program "jvm" and the Java classes.
func buildJVM(t *testing.T) string {
	need.Programs(t, "javac", "/usr/share/java/sqlite-jdbc.jar")
	return testuser.Build(t, "test/jvm", fmt.Sprintf("appbackup/mobile/testdata/jvm/build.sh %q", generate(t)))
}

func TestJava(t *testing.T) {
	out := buildJVM(t)
	classpath := filepath.Join(out, "classes") + ":/usr/share/java/sqlite-jdbc.jar"
	m := testuser.New(t)
	url, group := startServers(t)
	m.Write("vaults", group)
	output := m.Must(filepath.Join(out, "jvm"), classpath, m.Home, url)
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
	for i, code := range cardCodes(t, m.Read("manifests"), uploads) {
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

// cardCodes returns the code of each card that the manifests have described, and the account's half of each.
func cardCodes(t *testing.T, manifests string, uploads map[string][]byte) (codes []protocol.Code) {
	var driveHalf protocol.Code
	for name, content := range uploads {
		if strings.HasSuffix(name, "card.half") {
			half, err := protocol.ParseCode(strings.TrimSpace(string(content)))
			testfiles.Must(t, err)
			driveHalf = half
		}
	}
	cards := regexp.MustCompile(`"card":"(.*?)"`).FindAllStringSubmatch(manifests, -1)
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
