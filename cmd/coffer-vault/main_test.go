//go:build linux

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"coffer/hsm/keystore"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/vault/client"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

func TestMain(m *testing.M) {
	client.Argon2Cost = ppss.Argon2Params{Time: 1, Memory: 64, Threads: 1}
	protocol.CardMemory = 64
	testuser.Main(m, "coffer-vault", main)
}

// machine runs a vault server.
type machine struct {
	*testuser.Machine
	*testuser.Process
	t       *testing.T
	dir     string
	address string
	flags   []string
}

func newMachine(t *testing.T, name string) *machine {
	t.Helper()
	m := prepareMachine(t, name)
	m.start()
	return m
}

func prepareMachine(t *testing.T, name string) *machine {
	t.Helper()
	need.SoftHSM(t)
	dir, err := os.MkdirTemp("", "vault") // short enough for a socket
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	address := testuser.FreeAddress(t)
	return &machine{Machine: testuser.New(t), t: t, dir: dir, address: address, flags: []string{"--listen", address, "--name", name}}
}

var must = testfiles.Must

// wantOutput runs a command for the server, compares its output with a transcript, and returns the output.
func (m *machine) wantOutput(status int, want string, args ...string) string {
	m.t.Helper()
	out, errOut, got := m.Pipe("yes\n", "coffer-vault", append(args, "--dir", m.dir)...)
	if got != status || !testuser.Transcript(want).MatchString(errOut+out) {
		m.t.Fatalf("%q ends with %d and prints\n%s%s\nwant %d and\n%s", args, got, errOut, out, status, want)
	}
	return out
}

// launch starts the server, but does not wait until it is ready. A server that runs already must be about to end.
func (m *machine) launch() {
	m.t.Helper()
	if m.Process != nil {
		m.Wait()
	}
	m.Process = m.Start("coffer-vault", append([]string{"up", "--foreground", "--dir", m.dir}, m.flags...)...)
}

func (m *machine) start() {
	m.t.Helper()
	m.launch()
	m.WaitUntil("the server", m.online)
}

// waitForLeader waits until the status reports no problem. A recovery does not wait for the log's election.
func (m *machine) waitForLeader() {
	m.t.Helper()
	m.WaitUntil("the election", func() bool { return m.Succeeds("coffer-vault", "status", "--dir", m.dir) })
}

// up runs "coffer-vault up" on the machine, and returns the line with address and code.
func (m *machine) up() string {
	m.t.Helper()
	out := m.wantOutput(0, `The keys are …
✓ This server is ready. Pair it with your own computer within a day.
There, enter this pairing code in "coffer setup", or in "coffer friends join" if coffer is set up.
If a friend…
`+m.address+" …", "up")
	_, line, _ := strings.Cut(out, "first.\n")
	return strings.TrimSpace(line)
}

// testUser keeps a backup key in a vault, as coffer does.
type testUser struct {
	t    *testing.T
	key  [32]byte
	card protocol.Credential

	laptop *client.Client
}

func (u *testUser) wantRecovers() {
	u.t.Helper()
	testuser.Retry(u.t, "the right password", func() error {
		r, err := client.Find(u.t.Context(), u.card)
		if err != nil {
			return err
		}
		got, err := r.Try(u.t.Context(), "right")
		if err == nil && got.Key != u.key {
			u.t.Fatal("the vault returns another key")
		}
		return err
	})
}

// registerOnSingleServer protects a key with a vault that has only this server.
func (m *machine) registerOnSingleServer() *testUser {
	m.t.Helper()
	access, err := protocol.ParseCredential(m.up())
	must(m.t, err)
	c := &client.Client{Path: filepath.Join(m.t.TempDir(), "vault"), Keys: [][32]byte{{1}}}
	var r *client.Registration
	if _, err = c.Join(m.t.Context(), access, "", false); err == nil {
		r, err = c.Register(m.t.Context(), "right", false)
	}
	must(m.t, err)
	return &testUser{m.t, c.Keys[0], r.Card, c}
}

func TestUpStatusDown(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	pi := newMachine(t, "Anna")
	pi.wantOutput(1, "! This server has no owner yet. …\nThe keys are on this disk.", "status")
	anna := pi.registerOnSingleServer()
	pi.Kill()
	pi.wantOutput(1, "! the server is not running…\n  start it: …", "status")
	pi.start()
	anna.wantRecovers()
	pi.waitForLeader()
	pi.wantOutput(0, "✓ Anna's server is running and counts guesses for 1 password. Friends: Anna.\nThe keys are on this disk.", "status")
	pi.wantOutput(2, "! unknown flag: --nonsense\n  see: coffer-vault up --help", "up", "--nonsense")
	pi.wantOutput(0, `! This is the only server for 1 password. Without it, a lost computer needs its paper key.
  A computer that has since joined another vault does not need this server.
Destroy all keys on this server? Type yes: ✓ This computer is no longer a server. Its keys are destroyed.`, "down")
	pi.wantOutput(1, "! there is no server in …", "down")
	pi.start()
	pi.registerOnSingleServer().wantRecovers()
}

// A server gets a name in the DNS after its first start, and keeps its keys.
func TestAddressSetAfterFirstStart(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	pi := newMachine(t, "Anna")
	anna := pi.registerOnSingleServer()
	pi.Stop()

	pi.flags = []string{"--address", "anna.example.org"}
	pi.address = "anna.example.org"
	pi.start()
	pi.up()
	anna.wantRecovers()
}

// The port of the address is also the port to listen on, unless the user has ever named another one.
func TestListenFollowsAddress(t *testing.T) {
	for _, c := range []struct {
		old, flags settings
		want       string
	}{
		{want: ":8470"},
		{flags: settings{Address: "pi:9000"}, want: ":9000"},
		{old: settings{Listen: ":8470"}, flags: settings{Address: "pi:9000"}, want: ":9000"},
		{old: settings{Address: "pi:9000", Listen: ":9000"}, flags: settings{Address: "pi"}, want: ":8470"},
		{old: settings{Address: "pi:9000", Listen: ":8470"}, want: ":8470"},
		{old: settings{Listen: "10.0.0.1:8470"}, flags: settings{Address: "pi:9000"}, want: "10.0.0.1:8470"},
	} {
		if got, err := c.old.withFlags(&c.flags); err != nil || got.Listen != c.want {
			t.Errorf("%+v with %+v: %+v, %v", c.old, c.flags, got, err)
		}
	}
}

// TestLostFile starts a server without one of its files. It may refuse to start. It never makes a new token or forgets
// a guess, and the password works when the file is back.
func TestLostFile(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := newMachine(t, "Anna")
	anna := m.registerOnSingleServer()
	m.Kill()
	files, _ := os.ReadDir(m.dir)
	for _, file := range slices.DeleteFunc(files, func(f fs.DirEntry) bool { return f.Name() == "token.copy" }) { // each start replaces it
		path, moved := filepath.Join(m.dir, file.Name()), m.dir+".away"
		must(t, os.Rename(path, moved))
		m.launch()
		testuser.Eventually(t, "the start", func() bool { return m.Exited() || m.online() })
		ended := m.Exited()
		m.Kill()
		if want := slices.Contains([]string{"identity", "ledger", "pin", "token"}, file.Name()); ended != want {
			t.Errorf("without %s, the server refuses to start: %v", file.Name(), ended)
		}
		must(t, errors.Join(os.RemoveAll(path), os.Rename(moved, path)))
	}
	m.start()
	anna.wantRecovers()
}

// TestKilledFirstStart kills a server during its first start, each time after it has created another file. This
// includes the files of the token. The next start continues.
func TestKilledFirstStart(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	for name, hardware := range map[string]bool{"SoftHSM": false, "an HSM with its own token": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			// On a busy machine, the server may take many steps between two looks at its files.
			testuser.Eventually(t, "a first start with three kills", func() bool {
				return killFirstStart(t, hardware) >= 3
			})
		})
	}
}

// killFirstStart starts a new server, and kills it whenever it has a new file. In the end, the server must work.
func killFirstStart(t *testing.T, hardware bool) (kills int) {
	m := prepareMachine(t, "Anna")
	run := filepath.Join(m.dir, "run")
	m.Env = append(m.Env, "RUNTIME_DIRECTORY="+run)
	keepToken := func() {}
	if hardware {
		keepToken = m.initToken()
	}

	seen := make(map[string]bool)
	for _, name := range m.files() {
		seen[name] = true
	}

	for killed := true; killed; {
		m.launch()
		killed = false
		for !killed && !m.online() {
			if m.Exited() {
				t.Fatalf("after %d kills, the server does not start", kills)
			}
			for _, name := range m.files() {
				killed = killed || !seen[name]
				seen[name] = true
			}
		}
		m.Kill()
		keepToken()
		if killed {
			kills++
		}
	}

	// This is as if the server was killed after the token had made the keys.
	if hardware {
		m.undoFirstStart()
	}
	m.start()
	m.up()
	return kills
}

// TestStartedTwice starts two servers in one directory, as two containers do. Only one of them runs, and its keys
// remain.
func TestStartedTwice(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := prepareMachine(t, "Anna")
	other := *m
	m.launch()
	m.WaitUntil("the first keys", func() bool { return len(m.files()) >= 5 })
	other.launch()
	m.WaitUntil("the end of the second server", other.Exited)
	if want := "another server is running in " + m.dir; !strings.Contains(other.Log(), want) {
		t.Errorf("the second server does not print %q", want)
	}
	m.WaitUntil("the first server", m.online)
	anna := m.registerOnSingleServer()
	m.Kill()
	m.start()
	anna.wantRecovers()
}

// identity returns the fields of the file "identity", or nil.
func (m *machine) identity() (fields map[string]any) {
	if content, err := os.ReadFile(filepath.Join(m.dir, "identity")); err == nil {
		must(m.t, json.Unmarshal(content, &fields))
	}
	return fields
}

// undoFirstStart leaves only the name in the file "identity", and removes the ledger.
func (m *machine) undoFirstStart() {
	content := fmt.Appendf(nil, `{"name": %q}`, m.identity()["name"])
	must(m.t, os.WriteFile(filepath.Join(m.dir, "identity"), content, 0o600))
	must(m.t, os.Remove(filepath.Join(m.dir, "ledger")))
}

func (m *machine) online() bool {
	return callServer(m.dir, "/status", new(any)) == nil
}

// initToken makes a SoftHSM token, which the server uses like the token of a real HSM. But if SoftHSM is killed, it may
// leave half a key or lose the token. So call keep after each kill to repair the token.
func (m *machine) initToken() (keep func()) {
	m.t.Helper()
	conf, pin := filepath.Join(m.dir, "softhsm2.conf"), filepath.Join(m.dir, "hsm-pin")
	tokens := filepath.Join(m.dir, "hsm")
	err := errors.Join(os.Mkdir(tokens, 0o700), os.WriteFile(pin, []byte("1234\n"), 0o600),
		os.WriteFile(conf, []byte("directories.tokendir = "+tokens+"\n"), 0o600))
	must(m.t, err)
	m.Env = append(m.Env, "SOFTHSM2_CONF="+conf)
	m.flags = append(m.flags, "--hsm", "/usr/lib/softhsm/libsofthsm2.so", "--hsm-pin", pin)
	m.Must("softhsm2-util", "--init-token", "--free", "--label", "coffer", "--so-pin", "12345678", "--pin", "1234")
	object, err := filepath.Glob(filepath.Join(tokens, "*", "token.object"))
	if err != nil || len(object) != 1 {
		m.t.Fatalf("tokens: %q, %v", object, err)
	}
	token, err := os.ReadFile(object[0])
	before := m.t.TempDir()
	if err = errors.Join(err, os.CopyFS(before, os.DirFS(tokens))); err != nil {
		m.t.Fatal(err)
	}
	return func() {
		var err error
		if m.identity()["blob"] != nil {
			err = os.WriteFile(object[0], token, 0o600)
		} else {
			err = errors.Join(os.RemoveAll(tokens), os.CopyFS(tokens, os.DirFS(before)))
		}
		must(m.t, err)
	}
}

// TestUnpluggedHSM unplugs the HSM of a server while its owner types the right password again and again. The password
// must not use up the tries.
func TestUnpluggedHSM(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := prepareMachine(t, "Anna")
	m.initToken()
	m.start()
	anna, tokens := m.registerOnSingleServer(), filepath.Join(m.dir, "hsm")
	must(t, os.Rename(tokens, tokens+".away"))
	for range protocol.GuessBudget {
		if r, err := client.Find(t.Context(), anna.card); err == nil {
			r.Try(t.Context(), "right")
		}
	}
	m.Wait()
	must(t, os.Rename(tokens+".away", tokens))
	m.start()
	anna.wantRecovers()
}

// TestDownOverwritesPIN: nobody can find the PIN on the disk of a server that has left its vault.
func TestDownOverwritesPIN(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "Anna")
	pin, disk := filepath.Join(m.dir, "pin"), filepath.Join(t.TempDir(), "disk")
	before, err := os.ReadFile(pin)
	if err = errors.Join(err, os.Link(pin, disk)); err != nil {
		t.Fatal(err)
	}
	m.wantOutput(0, "✓ …", "down", "--yes")
	if after, err := os.ReadFile(disk); err != nil || bytes.Equal(before, after) {
		t.Errorf("the disk still contains the PIN, %v", err)
	}
}

// TestDownWithHSM destroys the keys in an HSM, so that the machine can become a new server.
func TestDownWithHSM(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := prepareMachine(t, "Anna")
	m.initToken()
	m.start()
	m.wantOutput(0, "✓ …", "down", "--yes")
	m.start()
	m.registerOnSingleServer().wantRecovers()
}

// The service finds a PIN file and a library whose paths were relative.
func TestRelativePIN(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	must(t, os.WriteFile("pin", nil, 0o600))
	must(t, os.WriteFile("module.so", nil, 0o600))
	for range 2 { // the second time, the settings exist
		s := &settings{HSM: keystore.Settings{Module: "./module.so", PINFile: "pin"}}
		_, err := s.storeFlags(dir)
		must(t, err)
	}

	s, err := readSettings(dir)
	if err != nil || s.HSM.PINFile != filepath.Join(dir, "pin") || s.HSM.Module != filepath.Join(dir, "module.so") {
		t.Errorf("got %+v, %v", s, err)
	}
}

// A server refuses a PIN that other users can read.
func TestExposedPIN(t *testing.T) {
	t.Parallel()
	m := prepareMachine(t, "Anna")
	m.initToken()
	must(t, os.Chmod(filepath.Join(m.dir, "hsm-pin"), 0o644))
	m.launch()
	m.WaitUntil("the end of the server", m.Exited)
	if !testuser.Transcript("! reading the HSM's PIN: …lets others read it\nonly the server may read it: …").MatchString(m.Log()) {
		t.Error("the server gives another reason")
	}
}

// random matches the parts of file names that are different after each start.
var random = regexp.MustCompile(`[0-9a-f-]{20,}|[0-9]{5,}`)

// files returns the names of all files of the server. It replaces random parts by "*", and numbers names that are then
// equal.
func (m *machine) files() (names []string) {
	count := make(map[string]int)
	filepath.WalkDir(m.dir, func(path string, _ fs.DirEntry, err error) error {
		if err == nil {
			path = random.ReplaceAllString(strings.TrimPrefix(path, m.dir), "*")
			count[path]++
			names = append(names, fmt.Sprint(path, count[path]))
		}
		return nil
	})
	return names
}

// By itself, pflag prints "--yes[=true|false]".
func TestHelpShowsPlainSwitches(t *testing.T) {
	if help := testuser.New(t).Must("coffer-vault", "down", "--help"); !strings.Contains(help, "  --yes  ") {
		t.Errorf("the help is\n%s", help)
	}
}
