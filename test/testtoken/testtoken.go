//go:build linux

// Package testtoken creates tokens for tests using SoftHSM, the NSS software token or the TPM emulator swtpm. It
// never touches real hardware.
package testtoken

import (
	_ "embed"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"

	"coffer/hsm/keystore"
	"coffer/test/need"
	"coffer/test/testuser"
)

// Kind is a token, and a way to use it.
type Kind string

// The kinds.
const (
	Default Kind = "default" // SoftHSM in the server's folder
	TPM     Kind = "swtpm"
	SoftHSM Kind = "SoftHSM" // the keys are in the token
	NSS     Kind = "NSS"     // the keys are in the token
	Wrap    Kind = "wrap"    // SoftHSM wraps the keys
)

// Kinds lists all kinds.
var Kinds = []Kind{Default, TPM, SoftHSM, NSS, Wrap}

// StoresKeys reports whether the keys stay in the token.
func (k Kind) StoresKeys() bool { return k == SoftHSM || k == NSS }

// Token is a token without keys of a server.
type Token struct {
	Settings keystore.Settings
	Dir      string // contains the state of the token

	machine  *testuser.Machine
	emulator *testuser.Process
}

const pin = "12345678"

//go:embed shim.c.txt
var shim string

// New makes a token that exists until the test ends.
func New(t testing.TB, kind Kind) *Token {
	t.Helper()
	switch kind {
	case TPM:
		need.Programs(t, "swtpm")
	case NSS:
		need.Programs(t, "certutil")
	default:
		need.SoftHSM(t)
	}

	// The path of a socket must be short.
	dir, err := os.MkdirTemp("", "token")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	m := testuser.New(t, "SOFTHSM2_CONF="+filepath.Join(dir, "softhsm2.conf"))
	m.Home = dir
	token := &Token{Dir: m.Path("token"), machine: m}
	token.must(os.Mkdir(token.Dir, 0o700))
	m.Write("pin", pin+"\n")

	switch kind {
	case TPM:
		token.Settings.TPM = m.Path("socket")
		token.PowerOn()
	case SoftHSM, Wrap:
		m.Write("softhsm2.conf", "directories.tokendir = "+token.Dir+"\n")
		m.Must("softhsm2-util", "--init-token", "--free", "--label", "coffer", "--so-pin", pin, "--pin", pin)
		token.useLibrary(need.SoftHSMLibrary, "coffer")
		token.Settings.Wrap = kind == Wrap
	case NSS:
		m.Must("certutil", "-N", "-d", "sql:"+token.Dir, "-f", "pin")
		token.useLibrary("libsoftokn3.so", "NSS Certificate DB")
	}
	return token
}

// useLibrary compiles a shim module that binds library to this token, so that no process needs an environment
// variable to find it.
func (t *Token) useLibrary(library, label string) {
	m := t.machine
	m.Write("shim.c", shim)
	m.Must("gcc", "-std=gnu17", "-shared", "-fPIC", "-o", "module.so", "shim.c",
		fmt.Sprintf("-DLIBRARY=%q", library), fmt.Sprintf("-DFOLDER=%q", m.Home))
	t.Settings = keystore.Settings{Module: m.Path("module.so"), Label: label, PINFile: m.Path("pin")}
}

func (t *Token) must(err error) {
	t.machine.T.Helper()
	if err != nil {
		t.machine.T.Fatal(err)
	}
}

// Flags returns the flags of "coffer-vault up" that choose this token.
func (t *Token) Flags() []string {
	s := t.Settings
	switch {
	case s.TPM != "":
		return []string{"--tpm", s.TPM}
	case s.Module != "":
		return []string{"--hsm", s.Module, "--hsm-token", s.Label, "--hsm-pin", s.PINFile, fmt.Sprint("--hsm-wrap=", s.Wrap)}
	}
	return nil
}

// PowerOn starts the TPM, power-cycling it if it is already running.
func (t *Token) PowerOn() {
	t.PowerOff()
	socket := t.Settings.TPM
	t.must(os.RemoveAll(socket))
	t.emulator = t.machine.Start("swtpm", "socket", "--tpm2", "--tpmstate", "dir="+t.Dir,
		"--server", "type=unixio,path="+socket, "--flags", "not-need-init,startup-clear")
	t.emulator.WaitUntil("swtpm", func() bool {
		conn, err := net.Dial("unix", socket)
		return err == nil && conn.Close() == nil
	})
}

// PowerOff kills the TPM.
func (t *Token) PowerOff() {
	if t.emulator != nil {
		t.emulator.Kill()
	}
}

// Clear deletes all keys of the token, as if it was replaced with a new one. A PKCS#11 token must not be open.
func (t *Token) Clear(kind Kind) {
	t.PowerOff()
	fresh := New(t.machine.T, kind)
	fresh.PowerOff()
	t.must(os.RemoveAll(t.Dir))
	t.must(os.Rename(fresh.Dir, t.Dir))
	if kind == TPM {
		t.PowerOn()
	}
}

// SetFull makes a PKCS#11 token refuse new keys for lack of memory, or accept them again.
func (t *Token) SetFull(full bool) {
	if full {
		t.machine.Write("full", "")
	} else {
		t.must(os.Remove(t.machine.Path("full")))
	}
}

// KillAfterDestroy makes a PKCS#11 token kill its process once, after it has destroyed a stored object.
func (t *Token) KillAfterDestroy() { t.machine.Write("kill", "") }

// Fault is a defect of a PKCS#11 token.
type Fault string

// The faults.
const (
	NoDestroy  Fault = "no-destroy" // it refuses to destroy stored objects
	NoDerive   Fault = "no-derive"  // it fails to use its keys
	NoRandom   Fault = "no-random"  // it has no generator of random bytes
	MissOnce   Fault = "miss"       // its next search finds nothing
	LoseNewKey Fault = "lose"       // it makes keys, but reports an error
	LoseOnce   Fault = "lose-once"  // like LoseNewKey, but only for the next key

	OnlySensitive Fault = "only-sensitive" // it refuses to derive a secret that can be read
	MakeSensitive Fault = "make-sensitive" // it derives such a secret, but makes it unreadable
)

// Break injects a fault into a PKCS#11 token.
func (t *Token) Break(fault Fault) { t.machine.Write(string(fault), "") }
