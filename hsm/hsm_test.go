//go:build linux

package hsm

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/nistec"
	"github.com/miekg/pkcs11"

	"coffer/test/need"
)

const module = "/usr/lib/softhsm/libsofthsm2.so"

var (
	anna = []byte("anna")
	bob  = []byte("bob")
)

// original is the token that most tests copy; see TestMain.
var original struct {
	dir    string
	config func() Config
}

// provisioned returns a function that returns the Config of a SoftHSM token. The
// PIN is new each time, because Open wipes it.
func provisioned(tb testing.TB) func() Config {
	tb.Helper()
	if original.config == nil {
		original.config = provision(tb, original.dir)
	}
	dir := tb.TempDir()
	if err := os.CopyFS(dir, os.DirFS(original.dir)); err != nil {
		tb.Fatal(err)
	}
	return func() Config {
		c := original.config()
		c.TokenFile, c.RunDir = filepath.Join(dir, "token"), filepath.Join(dir, "run")
		return c
	}
}

// provision makes a token in dir that no other test uses.
func provision(tb testing.TB, dir string) func() Config {
	tb.Helper()
	need.SoftHSM(tb)
	pin := NewPIN()
	c := Config{Module: module, TokenLabel: "node", TokenFile: filepath.Join(dir, "token"), RunDir: tb.TempDir()}
	config := func() Config {
		c.PIN = bytes.Clone(pin)
		return c
	}
	if err := Provision(config()); err != nil {
		tb.Fatal(err)
	}
	return config
}

// open opens a token until the test ends.
func open(tb testing.TB, c Config) *Token {
	tb.Helper()
	t, err := Open(c)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := t.Close(); err != nil {
			tb.Error(err)
		}
	})
	return t
}

func newKey(tb testing.TB, t *Token, owner []byte) (blob []byte, public [33]byte) {
	tb.Helper()
	blob, public, err := t.NewKey(context.Background(), owner)
	if err != nil {
		tb.Fatal(err)
	}
	return blob, public
}

// scalarMult returns k·p in software.
func scalarMult(tb testing.TB, k []byte, p [33]byte) [33]byte {
	tb.Helper()
	q, err := nistec.NewP256Point().SetBytes(p[:])
	if err != nil {
		tb.Fatal(err)
	}
	if q, err = nistec.NewP256Point().ScalarMult(q, k); err != nil {
		tb.Fatal(err)
	}
	return compress(q)
}

func scalar() []byte {
	k := make([]byte, 32)
	rand.Read(k[1:]) // k[0] is 0, so k is below the order of the curve
	return k
}

// base is G. Tests that expect success use another point, because a token may refuse G.
var (
	base    = compress(nistec.NewP256Point().SetGenerator())
	blinded = compress(nistec.NewP256Point().Double(nistec.NewP256Point().SetGenerator()))
)

// TestVectors replays appendix A.3.1 of RFC 9497: P256-SHA256, mode OPRF.
func TestVectors(t *testing.T) {
	unhex := func(s string) []byte {
		b, _ := hex.DecodeString(s)
		return b
	}
	k := unhex("159749d750713afe245d2d39ccfaae8381c53ce92d098a9375ee70739c7ac0bf")
	tok, r := open(t, provisioned(t)()), &wrappedKey{public: scalarMult(t, k, base)}
	s := tok.session
	template := append(accountKeyTemplate(), attr(pkcs11.CKA_EC_PARAMS, oidP256), attr(pkcs11.CKA_VALUE, k))
	h, err := s.lib.CreateObject(s.handle, template)
	if err != nil {
		t.Fatal(err)
	}
	r.wrapped, _ = s.wrap(h)
	r.mac, _ = s.blobMAC(anna, r)
	for in, want := range map[string]string{
		"03723a1e5c09b8b9c18d1dcbca29e8007e95f14f4732d9346d490ffc195110368d": "030de02ffec47a1fd53efcdd1c6faf5bdc270912b8749e783c7ca75bb412958832",
		"03cc1df781f1c2240a64d1c297b3f3d16262ef5d4cf102734882675c26231b0838": "03a0395fe3828f2476ffcd1f4fe540e5a8489322d398be3c4e5a869db7fcb7c52c",
	} {
		if got, err := tok.Evaluate(t.Context(), anna, r.bytes(), [33]byte(unhex(in))); hex.EncodeToString(got[:]) != want {
			t.Errorf("%x, %v, want %s", got, err, want)
		}
	}
}

// TestEvaluateEqualsSoftware compares evaluations in the token with software.
func TestEvaluateEqualsSoftware(t *testing.T) {
	need.Slow(t)
	tok := open(t, provisioned(t)())
	for range 50 {
		blob, public := newKey(t, tok, anna)
		r := scalar()
		got, err := tok.Evaluate(context.Background(), anna, blob, scalarMult(t, r, base))
		if want := scalarMult(t, r, public); err != nil || got != want {
			t.Fatalf("%x, %v, want %x", got, err, want)
		}
	}
}

// TestLeadingZeros looks for results whose x begins with a zero byte, because a
// token that drops it returns 31 bytes. This is one result in 256.
func TestLeadingZeros(t *testing.T) {
	tok := open(t, provisioned(t)())
	blob, public := newKey(t, tok, anna)
	for found := 0; found < 3; {
		r := scalar()
		want := scalarMult(t, r, public)
		if want[1] != 0 {
			continue
		}
		found++
		if got, err := tok.Evaluate(t.Context(), anna, blob, scalarMult(t, r, base)); got != want {
			t.Errorf("%x, %v, want %x", got, err, want)
		}
	}
}

// TestEdgePoints evaluates points for which two of the computed values coincide, and checks that
// invalid points never reach the token.
func TestEdgePoints(t *testing.T) {
	n1, _ := hex.DecodeString("ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632550") // -1
	n2, _ := hex.DecodeString("ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc63254f") // -2
	half, _ := hex.DecodeString("7fffffff800000007fffffffffffffffde737d56d38bcf4279dce5617e3192a8")
	tok := open(t, provisioned(t)())
	blob, public := newKey(t, tok, anna)

	for name, r := range map[string][]byte{
		"G": big.NewInt(1).FillBytes(make([]byte, 32)), "2G": big.NewInt(2).FillBytes(make([]byte, 32)), "-G": n1, "-2G": n2, "G/2": half,
	} {
		got, err := tok.Evaluate(context.Background(), anna, blob, scalarMult(t, r, base))
		if want := scalarMult(t, r, public); err != nil || got != want {
			t.Errorf("%s: %x, %v, want %x", name, got, err, want)
		}
	}
	for name, p := range map[string][33]byte{"K": public, "-K": scalarMult(t, n1, public)} {
		kp, err := tok.Evaluate(context.Background(), anna, blob, p)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		twice, err := tok.Evaluate(context.Background(), anna, blob, scalarMult(t, []byte{31: 2}, p))
		if err != nil || twice != scalarMult(t, []byte{31: 2}, kp) {
			t.Errorf("%s: not linear, %v", name, err)
		}
	}

	bad := map[string][33]byte{"zero": {}, "no such x": {0: 2, 32: 1}, "uncompressed": {0: 4}, "hybrid": {0: 6}}
	over := [33]byte{0: 2}
	copy(over[1:], bytes.Repeat([]byte{255}, 32))
	bad["x beyond p"] = over
	for name, p := range bad {
		if _, err := tok.Evaluate(context.Background(), anna, blob, p); !errors.Is(err, ErrPoint) {
			t.Errorf("%s: %v, want %v", name, err, ErrPoint)
		}
	}

	if err := tok.Close(); err != nil {
		t.Error(err)
	}
}

// TestBlobIsBoundToOwnerAndToken checks that a blob works only for its owner and its token.
func TestBlobIsBoundToOwnerAndToken(t *testing.T) {
	config := provisioned(t)
	tok := open(t, config())
	blob, _ := newKey(t, tok, anna)
	other, _ := newKey(t, tok, bob)
	refused := func(name string, owner, blob []byte) {
		t.Helper()
		if _, err := tok.Evaluate(context.Background(), owner, blob, blinded); !errors.Is(err, ErrBlob) {
			t.Errorf("%s: %v, want %v", name, err, ErrBlob)
		}
	}
	refused("another owner", bob, blob)
	refused("another owner of the same length", []byte("anne"), blob)
	refused("no owner", nil, blob)
	refused("another's blob", anna, other)
	for i := range blob {
		changed := bytes.Clone(blob)
		changed[i] ^= 0x80
		refused(fmt.Sprintf("byte %d changed", i), anna, changed)
	}
	for _, n := range []int{0, 1, wrappedOffset, len(blob) - 1} {
		refused(fmt.Sprintf("cut to %d", n), anna, blob[:n])
	}
	refused("longer", anna, append(bytes.Clone(blob), 0))
	mixed := slices.Concat(blob[:wrappedOffset], other[wrappedOffset:])
	refused("two records joined", anna, mixed)
	if err := tok.Close(); err != nil {
		t.Error(err)
	}

	tok = open(t, provision(t, t.TempDir())())
	refused("another token", anna, blob)
	if err := tok.Close(); err != nil {
		t.Error(err)
	}
	tok = open(t, config())
	if _, err := tok.Evaluate(context.Background(), anna, blob, blinded); err != nil {
		t.Errorf("after opening again: %v", err)
	}
	if err := tok.Close(); err != nil {
		t.Error(err)
	}
}

// TestWrongResultIsDetected simulates a token that makes errors. The result must be an error, never a wrong point.
func TestWrongResultIsDetected(t *testing.T) {
	k := scalar()
	public, err := nistec.NewP256Point().ScalarBaseMult(k)
	if err != nil {
		t.Fatal(err)
	}
	b, err := nistec.NewP256Point().ScalarBaseMult(scalar())
	if err != nil {
		t.Fatal(err)
	}

	honest := func(p *nistec.P256Point) ([]byte, error) {
		q, err := nistec.NewP256Point().ScalarMult(p, k)
		if err != nil {
			return nil, err
		}
		return q.BytesX()
	}
	if p, err := multiply(honest, public, b); err != nil || compress(p) != scalarMult(t, k, compress(b)) {
		t.Fatalf("honest: %v", err)
	}

	for wrong := range 2 {
		calls := 0
		lying := func(p *nistec.P256Point) ([]byte, error) {
			x, err := honest(p)
			if calls == wrong {
				x[31] ^= 1
			}
			calls++
			return x, err
		}
		if p, err := multiply(lying, public, b); !errors.Is(err, errWrongResult) {
			t.Errorf("answer %d wrong: %v, %v, want %v", wrong, p, err, errWrongResult)
		}
	}

	other, err := nistec.NewP256Point().ScalarBaseMult(scalar())
	if err != nil {
		t.Fatal(err)
	}
	if p, err := multiply(honest, other, b); !errors.Is(err, errWrongResult) {
		t.Errorf("another public key: %v, %v, want %v", p, err, errWrongResult)
	}
	if p, err := multiply(func(*nistec.P256Point) ([]byte, error) { return make([]byte, 31), nil }, public, b); !errors.Is(err, errWrongResult) {
		t.Errorf("31 bytes: %v, %v, want %v", p, err, errWrongResult)
	}
}

func TestConfigRefused(t *testing.T) {
	need.SoftHSM(t)
	for name, change := range map[string]func(*Config){
		"no module":      func(c *Config) { c.Module = "" },
		"no label":       func(c *Config) { c.TokenLabel = "" },
		"long label":     func(c *Config) { c.TokenLabel = strings.Repeat("x", 33) },
		"short PIN":      func(c *Config) { c.PIN = []byte("123") },
		"long PIN":       func(c *Config) { c.PIN = bytes.Repeat([]byte("x"), 256) },
		"line in a PIN":  func(c *Config) { c.PIN = []byte("1234\r") },
		"no such module": func(c *Config) { c.Module = "/nonexistent.so" },
	} {
		c := Config{Module: module, TokenLabel: "node", PIN: NewPIN(), TokenFile: filepath.Join(t.TempDir(), "token"), RunDir: t.TempDir()}
		change(&c)
		if tok, err := Open(c); err == nil {
			t.Errorf("%s: opened %v", name, tok)
		}
		if err := Provision(c); err == nil {
			t.Errorf("%s: provisioned", name)
		}
	}
	c := Config{Module: module, TokenLabel: "node", PIN: NewPIN(), TokenFile: filepath.Join(t.TempDir(), "token"), RunDir: filepath.Join(t.TempDir(), "a=b")}
	if err := Provision(c); err == nil || !strings.Contains(err.Error(), "a=b") {
		t.Errorf("a folder name that SoftHSM cannot read: %v", err)
	}
	odd := Config{Module: module, TokenLabel: "node", PIN: NewPIN(), TokenFile: filepath.Join(t.TempDir(), "a = b # c"), RunDir: filepath.Join(t.TempDir(), "with space")}
	if err := Provision(odd); err != nil {
		t.Errorf("folder names with spaces: %v", err)
	}
	open(t, odd)
}

// TestPINIsWipedAndRedacted checks that no memory contains the PIN after the token is open.
func TestPINIsWipedAndRedacted(t *testing.T) {
	c := provisioned(t)()
	pin := string(c.PIN)
	tok := open(t, c)
	if c.PIN[0] != 0 || bytes.ContainsAny(c.PIN, pin) {
		t.Error("the PIN of the caller is not wiped")
	}
	for _, verb := range []string{"%v", "%+v", "%#v", "%s"} {
		if got := fmt.Sprintf(verb, []any{tok, Config{PIN: PIN(pin)}}); strings.Contains(got, pin) || strings.Contains(got, fmt.Sprint([]byte(pin))) {
			t.Errorf("%s prints the PIN", verb)
		}
	}
}
