//go:build linux

package hsm

import (
	"bufio"
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/miekg/pkcs11"

	"coffer/test/need"
	"coffer/test/testtrace"
)

// TestMain runs a child of the kill tests when the environment says so.
func TestMain(m *testing.M) {
	if os.Getenv("COFFER_HSM_CHILD") != "" {
		if err := child(os.Getenv("COFFER_HSM_CHILD")); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	dir, err := os.MkdirTemp("", "coffer-hsm-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	original.dir = dir
	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

// child works until it is killed. It prints what it has completed.
func child(role string) error {
	c := Config{
		Module: module, TokenLabel: "node", PIN: PIN(os.Getenv("COFFER_HSM_PIN")),
		TokenFile: os.Getenv("COFFER_HSM_DURABLE"), RunDir: os.Getenv("COFFER_HSM_RUN"),
	}
	ctx := context.Background()
	if role == "provision" {
		return Provision(c)
	}
	blob, err := hex.DecodeString(os.Getenv("COFFER_HSM_RECORD"))
	if err != nil {
		return err
	}
	t, err := Open(c)
	if err != nil {
		return err
	}
	t.succeeded = recycleAfter - 1
	for {
		if _, err := t.Evaluate(ctx, anna, blob, blinded); err != nil {
			return err
		}
		fmt.Println("evaluated")
		t.succeeded += recycleAfter/20 - 1 // so that kills hit logins too
	}
}

// kills returns the number of kills. COFFER_HSM_KILLS overrides n.
func kills(tb testing.TB, n int) int {
	if s := os.Getenv("COFFER_HSM_KILLS"); s != "" {
		var err error
		if n, err = strconv.Atoi(s); err != nil {
			tb.Fatal(err)
		}
	}
	return n
}

// randomDelay returns a random duration up to 1.5 times d, or 0 for 0.
func randomDelay(d time.Duration) time.Duration {
	if d == 0 {
		return 0
	}
	return 1 + rand.N(d+d/2)
}

// runAndKill starts a child and kills it after d. If d is 0, it kills the child after its first line. It
// returns the child's output and lifetime. If the child ends with an error before, the test fails.
func runAndKill(t *testing.T, role string, c Config, blob []byte, d time.Duration) (lines []string, took time.Duration) {
	t.Helper()
	begin := time.Now()
	var stderr bytes.Buffer
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "COFFER_HSM_CHILD="+role, "COFFER_HSM_PIN="+string(c.PIN), "COFFER_HSM_DURABLE="+c.TokenFile,
		"COFFER_HSM_RUN="+c.RunDir, "COFFER_HSM_RECORD="+hex.EncodeToString(blob))
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if d > 0 {
		timer := time.AfterFunc(d, func() { cmd.Process.Kill() })
		defer timer.Stop()
	}
	for sc := bufio.NewScanner(out); sc.Scan(); {
		lines = append(lines, sc.Text())
		if d == 0 {
			cmd.Process.Kill()
		}
	}
	if err := cmd.Wait(); err != nil && cmd.ProcessState.ExitCode() != -1 {
		t.Fatalf("child ended by itself: %v: %s", err, stderr.String())
	}
	return lines, time.Since(begin)
}

// TestKilled kills processes while they log in and evaluate. Afterwards, the token must open and
// evaluate the same blob to the same point.
func TestKilled(t *testing.T) {
	need.Slow(t)
	config := provisioned(t)
	tok := open(t, config())
	blob, _ := newKey(t, tok, anna)
	want, err := tok.Evaluate(context.Background(), anna, blob, blinded)
	if err != nil {
		t.Fatal(err)
	}
	if err := tok.Close(); err != nil {
		t.Fatal(err)
	}

	working := 0
	var start time.Duration // until a child has evaluated once
	for n := range kills(t, 30) {
		d := randomDelay(start) // 0 the first time
		lines, took := runAndKill(t, "work", config(), blob, d)
		if d == 0 {
			start = took
		}
		if len(lines) > 0 {
			working++
		}
		tok := open(t, config())
		got, err := tok.Evaluate(context.Background(), anna, blob, blinded)
		if err != nil || got != want {
			t.Fatalf("kill %d: %x, %v, want %x", n, got, err, want)
		}
		if err := tok.Close(); err != nil {
			t.Fatal(err)
		}
	}

	if working == 0 {
		t.Error("no child came to work before it was killed")
	}
	if left, err := filepath.Glob(filepath.Join(config().RunDir, "*")); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// TestProvisionKilled kills provisioning. Afterwards, there must be a complete token, or none, so that
// provisioning can start again.
func TestProvisionKilled(t *testing.T) {
	need.Slow(t)
	need.SoftHSM(t)
	made := 0
	c := Config{Module: module, TokenLabel: "node", TokenFile: filepath.Join(t.TempDir(), "token"), RunDir: t.TempDir(), PIN: NewPIN()}
	_, whole := runAndKill(t, "provision", c, nil, 0)
	for n := range kills(t, 100) / 10 {
		c := Config{Module: module, TokenLabel: "node", TokenFile: filepath.Join(t.TempDir(), "token"), RunDir: t.TempDir(), PIN: NewPIN()}
		pin := bytes.Clone(c.PIN)
		runAndKill(t, "provision", c, nil, randomDelay(whole))
		if _, err := os.Stat(c.TokenFile); err == nil {
			made++
		} else if err := Provision(c); err != nil {
			t.Fatalf("kill %d: provisioning again: %v", n, err)
		}
		c.PIN = pin
		if err := open(t, c).Close(); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("%d were done before they were killed", made)
}

// TestTokenFileIsNeverWritten checks that using a token does not change its durable file.
func TestTokenFileIsNeverWritten(t *testing.T) {
	config := provision(t, t.TempDir())
	before, err := os.ReadFile(config().TokenFile)
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		tok := open(t, config())
		newKey(t, tok, anna)
		if err := tok.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if after, err := os.ReadFile(config().TokenFile); err != nil || !bytes.Equal(after, before) {
		t.Errorf("the durable file has changed: %v", err)
	}
	if info, err := os.Stat(config().TokenFile); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info.Mode(), err)
	}
}

// TestDamageRefused checks that a damaged token is not used.
func TestDamageRefused(t *testing.T) {
	change := func(edit func([]byte) []byte) func(string) error {
		return func(path string) error {
			raw, err := os.ReadFile(path)
			return errors.Join(err, os.WriteFile(path, edit(raw), 0o600))
		}
	}
	for name, harm := range map[string]func(path string) error{
		"removed":       os.Remove,
		"emptied":       change(func([]byte) []byte { return nil }),
		"cut":           change(func(b []byte) []byte { return b[:len(b)-1] }),
		"a bit flipped": change(func(b []byte) []byte { b[bytes.Index(b, []byte("token.object"))+60] ^= 1; return b }),
		"zeros":         change(func(b []byte) []byte { clear(b[len(b)/4 : len(b)/2]); return b }),
	} {
		config := provisioned(t)
		if err := harm(config().TokenFile); err != nil {
			t.Fatal(err)
		}
		if tok, err := Open(config()); !errors.Is(err, ErrUnavailable) {
			t.Errorf("%s: %v, %v, want %v", name, tok, err, ErrUnavailable)
		}
	}
	config := provisioned(t)
	if err := Provision(config()); !errors.Is(err, os.ErrExist) {
		t.Errorf("provisioning twice: %v, want %v", err, os.ErrExist)
	}
	if err := open(t, config()).Close(); err != nil {
		t.Errorf("after provisioning twice: %v", err)
	}
}

// partition makes an empty SoftHSM token without a working copy, as for a real HSM.
func partition(t *testing.T) func() Config {
	t.Helper()
	need.SoftHSM(t)
	if err := (&Config{RunDir: t.TempDir()}).makeEmptyCopy(); err != nil {
		t.Fatal(err)
	}
	lib := pkcs11.New(module)
	if err := initToken(lib, "partition", "so-pin-1234", "user-pin-1234"); err != nil {
		t.Fatal(err)
	}
	return func() Config {
		return Config{Module: module, TokenLabel: "partition", PIN: PIN("user-pin-1234")}
	}
}

// TestExistingHardwareToken uses SoftHSM like a real HSM, whose token exists already.
func TestExistingHardwareToken(t *testing.T) {
	ctx := context.Background()
	config := partition(t)
	if _, err := Open(config()); !errors.Is(err, ErrNoKeys) {
		t.Errorf("empty token: %v, want %v", err, ErrNoKeys)
	}

	if err := Provision(config()); err != nil {
		t.Fatal(err)
	}
	other := config()
	other.Server = [16]byte{1}
	if err := Provision(other); err == nil || !strings.Contains(err.Error(), "another server") {
		t.Errorf("provisioning a token of another server: %v", err)
	}

	tok := open(t, config())
	blob, _ := newKey(t, tok, anna)
	if err := tok.Close(); err != nil {
		t.Fatal(err)
	}

	if err := Provision(config()); err != nil {
		t.Errorf("provisioning again after a crash: %v", err)
	}
	tok = open(t, config())
	if _, err := tok.Evaluate(ctx, anna, blob, blinded); err != nil {
		t.Errorf("provisioning again has replaced the keys: %v", err)
	}
	if err := tok.Close(); err != nil {
		t.Fatal(err)
	}

	c := config() // a crash after the first key
	c.lib = pkcs11.New(module)
	if err := c.withKeys(func(s *session, made []pkcs11.ObjectHandle) error { return s.lib.DestroyObject(s.handle, made[1]) }); err != nil {
		t.Fatal(err)
	}
	if err := Provision(c); err != nil {
		t.Errorf("provisioning again after a crash between the keys: %v", err)
	}

	tok = open(t, config())
	blob, _ = newKey(t, tok, anna)
	if err := tok.Close(); err != nil {
		t.Fatal(err)
	}
	tok = open(t, config())
	if _, err := tok.Evaluate(ctx, anna, blob, blinded); err != nil {
		t.Error(err)
	}

	wrong := config()
	if err := tok.Close(); err != nil {
		t.Fatal(err)
	}
	wrong.TokenLabel = "absent"
	if _, err := Open(wrong); !errors.Is(err, ErrUnavailable) {
		t.Errorf("no such token: %v, want %v", err, ErrUnavailable)
	}
}

// Erasing a server makes its blobs useless. Until then, no other owner can use them, and no other server can erase its keys.
func TestErase(t *testing.T) {
	for _, inToken := range []bool{false, true} {
		empty := partition(t)
		config := func(server byte) Config {
			c := empty()
			c.InToken, c.Server = inToken, [16]byte{server}
			return c
		}
		if err := Provision(config(1)); err != nil {
			t.Fatal(err)
		}
		tok := open(t, config(1))
		blob, _ := newKey(t, tok, anna)
		_, err := tok.Evaluate(t.Context(), bob, blob, blinded)
		if closeErr := tok.Close(); !errors.Is(err, ErrBlob) || closeErr != nil {
			t.Errorf("in token %t: another owner: %v, %v", inToken, err, closeErr)
		}

		if Erase(config(2)) == nil {
			t.Errorf("in token %t: another server has erased the keys", inToken)
		}
		if first, second := Erase(config(1)), Erase(config(1)); first != nil || !errors.Is(second, ErrNoKeys) {
			t.Errorf("in token %t: erasing: %v, and again: %v", inToken, first, second)
		}
	}
}

// provisionInToken is like partition, but also provisions the token to store the keys itself.
func provisionInToken(t *testing.T) func() Config {
	t.Helper()
	empty := partition(t)
	config := func() Config {
		c := empty()
		c.InToken = true
		return c
	}
	if err := Provision(config()); err != nil {
		t.Fatal(err)
	}
	return config
}

// A token that has been logged out returns empty searches. Its keys must count neither as lost nor as destroyed.
func TestLoggedOutTokenHidesKeys(t *testing.T) {
	config := provisionInToken(t)
	tok := open(t, config())
	blob, _ := newKey(t, tok, anna)
	newKey(t, tok, bob) // a token without any key would look unplugged
	logOut := func() {
		if err := tok.session.lib.Logout(tok.session.handle); err != nil {
			t.Fatal(err)
		}
	}

	logOut()
	if _, err := tok.Evaluate(t.Context(), anna, blob, blinded); err != nil {
		t.Fatalf("an intact key: %v", err)
	}

	logOut()
	if err := errors.Join(tok.Destroy(t.Context(), anna, blob), tok.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := open(t, config()).Evaluate(t.Context(), anna, blob, blinded); !errors.Is(err, ErrBlob) {
		t.Errorf("a destroyed key: %v, want %v", err, ErrBlob)
	}
}

// A token that a power cut tears or takes back would lose the keys of every password.
func TestTokenFileIsDurable(t *testing.T) {
	need.SoftHSM(t)
	if !testtrace.Enter(t) {
		return
	}
	dir := t.TempDir()
	trace := testtrace.Record(t, func() error {
		provision(t, dir)
		return nil
	})
	trace.Want("sync "+dir+"/*", "rename "+dir+"/* "+dir+"/token", "sync "+dir)
}

// A key that someone with the PIN could copy out of the token would survive its destruction.
func TestKeyCannotLeaveToken(t *testing.T) {
	tok := open(t, provisionInToken(t)())
	newKey(t, tok, anna)

	keys, err := tok.session.search(attr(pkcs11.CKA_CLASS, pkcs11.CKO_PRIVATE_KEY), attr(pkcs11.CKA_PRIVATE, true),
		attr(pkcs11.CKA_SENSITIVE, true), attr(pkcs11.CKA_EXTRACTABLE, false))
	if err != nil || len(keys) != 1 {
		t.Errorf("the token has %d protected keys: %v", len(keys), err)
	}
}
