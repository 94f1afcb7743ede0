package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"coffer/ppss"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// TestMain lets the test binary be the program, so that tests run real processes.
func TestMain(m *testing.M) {
	if os.Getenv("COFFER_VAULT_TEST") != "" {
		main()
		os.Exit(0)
	}
	client.Cost = ppss.Argon{Time: 1, Memory: 64, Threads: 1}
	os.Exit(m.Run())
}

// laptop is the home folder of a person.
type laptop struct {
	t    *testing.T
	home string
}

func (l laptop) command(args ...string) *exec.Cmd {
	c := exec.Command(os.Args[0], args...)
	c.Env = append(os.Environ(), "COFFER_VAULT_TEST=1", "HOME="+l.home, "XDG_CONFIG_HOME="+filepath.Join(l.home, ".config"), "SUDO_USER=")
	return c
}

// run returns what a command prints. want is its exit status.
func (l laptop) run(want int, input string, args ...string) string {
	l.t.Helper()
	c := l.command(args...)
	c.Stdin = strings.NewReader(input)
	out, err := c.CombinedOutput()
	if c.ProcessState == nil || c.ProcessState.ExitCode() != want {
		l.t.Fatalf("%q: %v, want exit status %d\n%s", args, err, want, out)
	}
	return string(out)
}

// expect compares output with a transcript, in which "*" stands for anything within a line.
func expect(t *testing.T, got, want string) {
	t.Helper()
	pattern := strings.ReplaceAll(regexp.QuoteMeta(strings.TrimSpace(want)), `\*`, `[^\n]*`)
	if !regexp.MustCompile("^" + pattern + "$").MatchString(strings.TrimSpace(got)) {
		t.Fatalf("got:\n%s\nwant:\n%s", got, want)
	}
}

// machine runs a vault server.
type machine struct {
	t       *testing.T
	dir     string
	address string
	name    string
	flags   []string
	env     []string
	process *exec.Cmd
	ended   chan struct{}
	log     bytes.Buffer
}

func newMachine(t *testing.T, name string) *machine {
	t.Helper()
	m := prepareMachine(t, name)
	m.start()
	return m
}

func prepareMachine(t *testing.T, name string) *machine {
	t.Helper()
	dir, err := os.MkdirTemp("", "vault") // short enough for a socket
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	m := &machine{t: t, dir: dir, address: l.Addr().String(), name: name}
	t.Cleanup(func() {
		m.kill()
		os.RemoveAll(dir)
		if t.Failed() {
			t.Logf("log of %s:\n%s", name, m.log.String())
		}
	})
	return m
}

// launch starts the server, but does not wait until it is ready. A server that runs already must be about to end.
func (m *machine) launch() {
	m.t.Helper()
	if m.ended != nil {
		<-m.ended
	}
	flags := append([]string{"up", "--foreground", "--dir", m.dir, "--listen", m.address, "--name", m.name}, m.flags...)
	m.process = laptop{m.t, m.dir}.command(flags...)
	m.process.Stdout, m.process.Stderr, m.process.Env = &m.log, &m.log, append(m.process.Env, m.env...)
	if err := m.process.Start(); err != nil {
		m.t.Fatal(err)
	}
	m.ended = make(chan struct{})
	go func() {
		m.process.Wait()
		close(m.ended)
	}()
}

func (m *machine) start() {
	m.t.Helper()
	m.launch()
	for {
		if m.answers() {
			return
		}
		select {
		case <-m.ended:
			m.t.Fatalf("%s does not start", m.name)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func (m *machine) kill() {
	if m.process == nil {
		return
	}
	m.process.Process.Signal(syscall.SIGKILL)
	<-m.ended
}

// up runs "coffer-vault up" on the machine, and returns the line with address and code.
func (m *machine) up() string {
	m.t.Helper()
	out := laptop{m.t, m.dir}.run(0, "", "up", "--dir", m.dir)
	expect(m.t, out, "✓ This server is ready. Within a day, type this line on your own computer: coffer friends join\n    "+m.address+"   *")
	lines := strings.Split(strings.TrimSpace(out), "\n")
	return strings.TrimSpace(lines[len(lines)-1])
}

// person keeps a backup key in a vault, as coffer does.
type person struct {
	t    *testing.T
	key  [32]byte
	card protocol.Access
}

func (p *person) recovers() {
	p.t.Helper()
	var err error
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		var r *client.Recovery
		if r, err = client.Find(p.t.Context(), p.card); err != nil {
			continue
		}
		var got *client.Recovered
		if got, err = r.Try(p.t.Context(), "right"); err != nil {
			continue
		}
		if got.Key != p.key {
			p.t.Fatal("the vault returns another key")
		}
		return
	}
	p.t.Fatalf("the right password does not work: %v", err)
}

// registerAlone protects a key with a vault that has only this server.
func (m *machine) registerAlone() *person {
	m.t.Helper()
	access, err := protocol.ParseAccess(m.up())
	if err != nil {
		m.t.Fatal(err)
	}
	c := &client.Client{Path: filepath.Join(m.t.TempDir(), "vault"), Keys: [][32]byte{{1}}}
	var r *client.Registration
	if _, err = c.Join(m.t.Context(), access, "", false); err == nil {
		r, err = c.Register(m.t.Context(), "right", false)
	}
	if err != nil {
		m.t.Fatal(err)
	}
	return &person{m.t, c.Keys[0], r.Card}
}

func TestUpStatusDown(t *testing.T) {
	t.Parallel()
	pi := newMachine(t, "Anna")
	root := laptop{t, pi.dir}
	expect(t, root.run(1, "", "status", "--dir", pi.dir), "! This server belongs to nobody yet. *")
	anna := pi.registerAlone()
	pi.kill()
	expect(t, root.run(1, "", "status", "--dir", pi.dir), "! the server is not running*\n  start it: *")
	pi.start()
	anna.recovers()
	expect(t, root.run(0, "", "status", "--dir", pi.dir), "✓ Anna's server works, and keeps 1 password. Friends: Anna.")
	expect(t, root.run(1, "", "up", "--foreground", "--dir", pi.dir, "--name", "Ben"), "! this server has other settings already\n  change them in *")
	expect(t, root.run(2, "", "up", "--nonsense"), "! unknown flag: --nonsense\n  see: coffer-vault up --help")
	expect(t, root.run(0, "yes\n", "down", "--dir", pi.dir), "Destroy all keys on this server? Type yes: ✓ This machine is not a server any more. Its keys are destroyed.")
	pi.start()
	pi.registerAlone().recovers()
}

// TestLostFile starts a server without one of its files. It may refuse to start. It never makes a new token or forgets
// a guess, and the password works when the file is back.
func TestLostFile(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "Anna")
	anna := m.registerAlone()
	m.kill()
	files, _ := os.ReadDir(m.dir)
	for _, file := range slices.DeleteFunc(files, func(f fs.DirEntry) bool { return f.Name() == "token.copy" }) { // each start replaces it
		path, away := filepath.Join(m.dir, file.Name()), m.dir+".away"
		if err := os.Rename(path, away); err != nil {
			t.Fatal(err)
		}
		m.launch()
		ended := false
		for !ended && !m.answers() {
			select {
			case <-m.ended:
				ended = true
			case <-time.After(20 * time.Millisecond):
			}
		}
		m.kill()
		if want := slices.Contains([]string{"ledger", "pin", "tls.pem", "token"}, file.Name()); ended != want {
			t.Errorf("without %s, the server refuses to start: %v", file.Name(), ended)
		}
		if err := errors.Join(os.RemoveAll(path), os.Rename(away, path)); err != nil {
			t.Fatal(err)
		}
	}
	m.start()
	anna.recovers()
}

// TestKilledFirstStart kills a server during its first start, each time after it has created another file. This
// includes the files of the token. The next start continues.
func TestKilledFirstStart(t *testing.T) {
	t.Parallel()
	for name, hardware := range map[string]bool{"SoftHSM": false, "an HSM with its own token": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := prepareMachine(t, "Anna")
			run := filepath.Join(m.dir, "run")
			m.env = []string{"RUNTIME_DIRECTORY=" + run}
			keepToken := func() {}
			if hardware {
				keepToken = m.initToken()
			}
			seen := make(map[string]bool)
			for _, name := range m.files() {
				seen[name] = true
			}
			kills := 0
			for killed := true; killed; {
				m.launch()
				killed = false
				for !killed && !m.answers() {
					select {
					case <-m.ended:
						t.Fatalf("after %d kills, the server does not start", kills)
					default:
					}
					for _, name := range m.files() {
						killed = killed || !seen[name]
						seen[name] = true
					}
				}
				m.kill()
				keepToken()
				if killed {
					kills++
				}
			}
			if hardware { // as if the server was killed after the token had made the keys
				if err := errors.Join(os.Rename(filepath.Join(m.dir, "tls.pem"), filepath.Join(m.dir, "tls.new")), os.Remove(filepath.Join(m.dir, "ledger"))); err != nil {
					t.Fatal(err)
				}
			}
			m.start()
			m.up()
			if kills < 3 { // a busy machine misses some steps
				t.Errorf("only %d steps were interrupted", kills)
			}
		})
	}
}

// TestStartedTwice starts two servers in one directory, as two containers do. Only one of them runs, and its keys
// remain.
func TestStartedTwice(t *testing.T) {
	t.Parallel()
	m := prepareMachine(t, "Anna")
	other := &machine{t: t, dir: m.dir, address: m.address, name: m.name}
	m.launch()
	for len(m.files()) < 5 { // wait until the server creates its keys
		time.Sleep(time.Millisecond)
	}
	other.launch()
	t.Cleanup(other.kill)
	select {
	case <-other.ended:
	case <-m.ended:
		t.Fatal("the first server has ended")
	case <-time.After(time.Minute):
		t.Fatal("both servers run")
	}
	if want := "another server runs in " + m.dir; !strings.Contains(other.log.String(), want) {
		t.Errorf("the second server prints %q, want %q", other.log.String(), want)
	}
	for !m.answers() {
		select {
		case <-m.ended:
			t.Fatal("the first server has ended")
		case <-time.After(20 * time.Millisecond):
		}
	}
	anna := m.registerAlone()
	m.kill()
	m.start()
	anna.recovers()
}

func (m *machine) answers() bool {
	return ask(m.dir, "/status", new(any)) == nil
}

// initToken makes a SoftHSM token, which the server uses like the token of a real HSM. But if SoftHSM is killed, it may
// leave half a key or lose the token. So call keep after each kill to repair the token.
func (m *machine) initToken() (keep func()) {
	m.t.Helper()
	conf, pin := filepath.Join(m.dir, "softhsm2.conf"), filepath.Join(m.dir, "hsm-pin")
	tokens := filepath.Join(m.dir, "hsm")
	err := errors.Join(os.Mkdir(tokens, 0o700), os.WriteFile(pin, []byte("1234\n"), 0o600),
		os.WriteFile(conf, []byte("directories.tokendir = "+tokens+"\n"), 0o600))
	if err != nil {
		m.t.Fatal(err)
	}
	m.env = append(m.env, "SOFTHSM2_CONF="+conf)
	m.flags = []string{"--hsm", softHSM[0], "--hsm-pin", pin}
	c := exec.Command("softhsm2-util", "--init-token", "--free", "--label", "coffer", "--so-pin", "12345678", "--pin", "1234")
	c.Env = append(os.Environ(), m.env...)
	if out, err := c.CombinedOutput(); err != nil {
		m.t.Fatalf("%v\n%s", err, out)
	}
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
		if _, missing := os.Stat(filepath.Join(m.dir, "tls.pem")); missing == nil {
			err = os.WriteFile(object[0], token, 0o600)
		} else {
			err = errors.Join(os.RemoveAll(tokens), os.CopyFS(tokens, os.DirFS(before)))
		}
		if err != nil {
			m.t.Fatal(err)
		}
	}
}

// TestHSMIsGone unplugs the HSM of a server while its owner types the right password again and again. The password must
// not use up the tries.
func TestHSMIsGone(t *testing.T) {
	t.Parallel()
	m := prepareMachine(t, "Anna")
	m.initToken()
	m.start()
	anna, tokens := m.registerAlone(), filepath.Join(m.dir, "hsm")
	if err := os.Rename(tokens, tokens+".away"); err != nil {
		t.Fatal(err)
	}
	for range protocol.Budget {
		if r, err := client.Find(t.Context(), anna.card); err == nil {
			r.Try(t.Context(), "right")
		}
	}
	<-m.ended
	if err := os.Rename(tokens+".away", tokens); err != nil {
		t.Fatal(err)
	}
	m.start()
	anna.recovers()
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
	laptop{t, m.dir}.run(0, "", "down", "--yes", "--dir", m.dir)
	if after, err := os.ReadFile(disk); err != nil || bytes.Equal(before, after) {
		t.Errorf("the disk still contains the PIN, %v", err)
	}
}

// TestDownWithHSM destroys the keys in an HSM, so that the machine can become a new server.
func TestDownWithHSM(t *testing.T) {
	t.Parallel()
	m := prepareMachine(t, "Anna")
	m.initToken()
	m.start()
	c := laptop{t, m.dir}.command("down", "--yes", "--dir", m.dir)
	c.Env = append(c.Env, m.env...)
	if out, err := c.CombinedOutput(); err != nil || strings.Contains(string(out), "!") {
		t.Errorf("%v\n%s", err, out)
	}
	m.start()
	m.registerAlone().recovers()
}

// The service finds a PIN file whose path was relative.
func TestRelativePIN(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	for range 2 { // the second time, the settings exist
		s := &settings{HSM: token{Module: "module.so", PINFile: "pin"}}
		if err := s.prepare(dir); err != nil {
			t.Fatal(err)
		}
	}
	if s, err := readSettings(dir); err != nil || s.HSM.PINFile != filepath.Join(dir, "pin") {
		t.Errorf("got %+v, %v", s, err)
	}
}

// A server refuses a PIN that other users can read.
func TestExposedPIN(t *testing.T) {
	t.Parallel()
	m := prepareMachine(t, "Anna")
	m.initToken()
	if err := os.Chmod(filepath.Join(m.dir, "hsm-pin"), 0o644); err != nil {
		t.Fatal(err)
	}
	m.launch()
	select {
	case <-m.ended:
		expect(t, m.log.String(), "! reading the PIN of the HSM: *lets others read it\n  only the server may read it: *")
	case <-time.After(time.Minute):
		t.Error("the server runs")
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
