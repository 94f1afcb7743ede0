package main

import (
	"crypto/ed25519"
	"encoding/hex"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"coffer/appbackup"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

func TestMain(m *testing.M) { testuser.Main(m, "example", main) }

// The program runs as it does for a developer: without settings, and with the real cost of passwords.
func TestExampleTellsTheStory(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	temporary := t.TempDir()
	output := testuser.New(t, "TMPDIR="+temporary).Must(testuser.Program(t, "example"))
	t.Log(output)

	for _, line := range []string{
		`She mistypes → wrong-password: 9 tries left`,
		`On the screen: Ben: "Meet me at noon?"`,
		`On the screen: Anna: "Look where I am!"`,
		`On the screen: beach.jpg, still downloading`,
		`On the screen: beach.jpg, 300 kB`,
		`The passkey opens the backup, too.`,
		`They try "lemon harbour quiet nine" → wrong-password: 9 tries left`,
		`Now even the right password fails → no-tries: all ten tries are used up; the old phone can`,
		`Backup is off.`,
	} {
		if !strings.Contains(output, line) {
			t.Errorf("the story lacks %q", line)
		}
	}
	if left, err := os.ReadDir(temporary); len(left) > 0 || err != nil {
		t.Errorf("the program has left %v: %v", left, err)
	}
}

// The same story runs against the three coffer-vault processes of the guide.
func TestExampleWithRealCluster(t *testing.T) {
	need.Slow(t)
	need.Linux(t)
	need.SoftHSM(t)
	need.Programs(t, "openssl")
	t.Parallel()
	script, err := filepath.Abs("../../configs/vault-cluster/local.sh")
	testfiles.Must(t, err)
	var free []string
	for range 6 {
		free = append(free, testuser.FreeAddress(t))
	}
	vault := testuser.Program(t, "coffer-vault")
	m := testuser.New(t, "PATH="+filepath.Dir(vault)+":"+os.Getenv("PATH"),
		"ADDRESSES="+strings.Join(free[:3], " "), "METRICS="+strings.Join(free[3:], " "))

	servers := m.Start(script, "v")
	servers.WaitUntil("the cluster", func() bool { return strings.Contains(servers.Log(), "The vault is running") })
	if output := m.Must(testuser.Program(t, "example"), "-cluster", "v"); !strings.Contains(output, "beach.jpg, 300 kB") {
		t.Errorf("the story has not restored the photo:\n%s", output)
	}
	m.Must(vault, "cluster", "status", "--keys", "v/operator")
}

func TestFirstProgramOfTheGuide(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	guide, err := os.ReadFile("../../docs/how-to/app-backups.md")
	testfiles.Must(t, err)
	_, program, _ := strings.Cut(string(guide), "```go\n")
	program, _, _ = strings.Cut(program, "```")
	drive, err := os.ReadFile("drive.go")
	testfiles.Must(t, err)

	app := testuser.New(t)
	app.Write("main.go", program)
	app.Write("drive.go", string(drive))
	output, err := exec.Command("go", "run", app.Path("main.go"), app.Path("drive.go")).CombinedOutput()
	if err != nil || !strings.HasSuffix(string(output), "Dear diary\n") {
		t.Errorf("%v: %s", err, output)
	}
}

func TestFolderDrivePassesTheCheck(t *testing.T) {
	t.Parallel()
	testfiles.Must(t, appbackup.CheckDrive(t.Context(), folderDrive{dir: t.TempDir()}))
}

// After a theft, a user needs tickets for the old and a new key on the same day.
func TestServerLimitsNewKeys(t *testing.T) {
	_, key, err := ed25519.GenerateKey(nil)
	testfiles.Must(t, err)
	server := httptest.NewServer(newServer(key, "group"))
	defer server.Close()

	want := func(signed bool, user, owner string) {
		t.Helper()
		_, err := account{url: server.URL, session: user}.Ticket(t.Context(), strings.Repeat("01", 16), owner)
		if signed != (err == nil) {
			t.Errorf("%s with %s: want signed = %t, got %v", user, owner, signed, err)
		}
	}
	owner := func(i int) string { return fmt.Sprintf("%064x", i) }

	want(false, "", owner(0))
	want(false, "anna", "nonsense")
	for i := range maxNewOwners {
		want(true, "anna", owner(i))
	}
	want(false, "anna", owner(maxNewOwners))
	want(true, "anna", owner(0))
	want(true, "ben", owner(maxNewOwners))
}

// docs/reference/appbackup.md gives this recipe to servers in other languages.
func TestTicketWithoutGo(t *testing.T) {
	_, key, err := ed25519.GenerateKey(nil)
	testfiles.Must(t, err)
	vault := strings.Repeat("01", 16)
	owner := strings.Repeat("02", 32)
	fields, err := hex.DecodeString("8250" + vault + "5820" + owner)
	testfiles.Must(t, err)
	want := hex.EncodeToString(ed25519.Sign(key, append([]byte("coffer vault ticket\n"), fields...)))

	if got, err := appbackup.SignTicket(key, vault, owner); got != want {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}
}
