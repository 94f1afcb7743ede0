package ppss

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cloudflare/circl/oprf"
	"pgregory.net/rapid"
)

// cheap keeps tests fast. Only the vectors use real parameters.
var cheap = Argon2Params{Time: 1, Memory: 64, Threads: 1}

// vault is n nodes in software that store one account.
type vault struct {
	header, epoch []byte
	keys          [][32]byte
	dealt         *Dealing
}

func nodeID(i int) []byte { return fmt.Appendf(nil, "node-%d", i) }

// rhos returns the outputs of all nodes for a password.
func (v *vault) rhos(tb testing.TB, password string) [][32]byte {
	tb.Helper()
	pwh, err := Stretch(password, bytes.Repeat([]byte{7}, 16), []byte("vault"), []byte("anna"), cheap)
	if err != nil {
		tb.Fatal(err)
	}
	b, err := Blind(Input([]byte("vault"), []byte("anna"), v.epoch, pwh))
	if err != nil {
		tb.Fatal(err)
	}
	var out [][32]byte
	for _, k := range v.keys {
		p, err := Evaluate(k, b.Element())
		if err != nil {
			tb.Fatal(err)
		}
		rho, err := b.Finalize(p)
		if err != nil {
			tb.Fatal(err)
		}
		out = append(out, rho)
	}
	return out
}

func register(tb testing.TB, n, t int, password string, key [32]byte) *vault {
	tb.Helper()
	f := &vault{header: []byte("header"), epoch: []byte("epoch")}
	for range n {
		k, _ := GenerateKey()
		f.keys = append(f.keys, k)
	}
	var nodes []Node
	for i, rho := range f.rhos(tb, password) {
		nodes = append(nodes, Node{ID: nodeID(i), Rho: rho})
	}
	var err error
	if f.dealt, err = Deal(f.header, f.epoch, key, t, nodes); err != nil {
		tb.Fatal(err)
	}
	return f
}

func (v *vault) responses(rhos [][32]byte) []NodeResponse {
	var as []NodeResponse
	for i, rho := range rhos {
		as = append(as, NodeResponse{Index: i, ID: nodeID(i), Masked: v.dealt.Masked[i], Rho: rho})
	}
	return as
}

// TestRecoverEndToEnd recovers with every smallest set of nodes, for each size of a vault. A wrong password must fail
// with all of them.
func TestRecoverEndToEnd(t *testing.T) {
	for _, n := range []int{1, 3, 5, 7} {
		th := n/2 + 1
		var key [32]byte
		rand.Read(key[:])
		f := register(t, n, th, "correct horse", key)
		right, wrong := f.responses(f.rhos(t, "correct horse")), f.responses(f.rhos(t, "correct house"))
		if _, err := Recover(f.header, f.epoch, f.dealt.Envelope, n, th, wrong); !errors.Is(err, ErrSecret) {
			t.Errorf("n=%d: wrong password: %v, want %v", n, err, ErrSecret)
		}
		tried := 0
		for set := range 1 << n {
			var some []NodeResponse
			for i, a := range right {
				if set>>i&1 == 1 {
					some = append(some, a)
				}
			}
			got, err := Recover(f.header, f.epoch, f.dealt.Envelope, n, th, some)
			if len(some) < th {
				if !errors.Is(err, ErrSecret) {
					t.Fatalf("n=%d: %d answers: %v, want %v", n, len(some), err, ErrSecret)
				}
				continue
			}
			tried++
			if err != nil || got != key {
				t.Fatalf("n=%d, answers %b: %v", n, set, err)
			}
		}
		if tried == 0 {
			t.Fatalf("n=%d: nothing tried", n)
		}
	}
}

// TestRecoverDespiteLiars lets as many nodes lie as possible. The recovery must succeed.
func TestRecoverDespiteLiars(t *testing.T) {
	const n, th = 5, 3
	key := [32]byte{1}
	f := register(t, n, th, "pw", key)
	rhos := f.rhos(t, "pw")
	for set := range 1 << n {
		as, lies := f.responses(rhos), 0
		for i := range as {
			if set>>i&1 == 1 {
				as[i].Rho[set%32] ^= 1 << (set % 8)
				lies++
			}
		}
		slices.Reverse(as)
		got, err := Recover(f.header, f.epoch, f.dealt.Envelope, n, th, as)
		if lies > n-th {
			if !errors.Is(err, ErrSecret) {
				t.Errorf("%d lies: %v, want %v", lies, err, ErrSecret)
			}
			continue
		}
		if err != nil || got != key {
			t.Errorf("lies %b: %v", set, err)
		}
	}
}

// TestRecoverRefuses checks that misuse returns an error and does not panic.
func TestRecoverRefuses(t *testing.T) {
	f := register(t, 3, 2, "pw", [32]byte{})
	as := f.responses(f.rhos(t, "pw"))
	twice := []NodeResponse{as[0], as[0]}
	beyond := []NodeResponse{{Index: MaxNodes}, as[0]}
	for name, tt := range map[string]struct {
		t  int
		as []NodeResponse
	}{
		"threshold 0":     {0, as},
		"no majority":     {1, as},
		"one node twice":  {2, twice},
		"place 7":         {2, beyond},
		"place -1":        {2, []NodeResponse{{Index: -1}, as[0]}},
		"eight answers":   {2, append(slices.Repeat(as, 2), as[:2]...)},
		"no answers":      {1, nil},
		"threshold large": {9, as},
	} {
		if r, err := Recover(f.header, f.epoch, f.dealt.Envelope, 3, tt.t, tt.as); err == nil {
			t.Errorf("%s: %v, want an error", name, r)
		}
	}
	if _, err := Recover(f.header, f.epoch, f.dealt.Envelope[1:], 3, 2, as); !errors.Is(err, ErrEnvelope) {
		t.Errorf("cut envelope: %v, want %v", err, ErrEnvelope)
	}
	for _, tt := range [][2]int{{0, 0}, {3, 0}, {3, 4}, {8, 4}, {-1, -1}} {
		if _, err := Split([32]byte{}, tt[0], tt[1]); err == nil {
			t.Errorf("%d of %d: no error", tt[1], tt[0])
		}
	}
}

// TestRecoverRefusesHalf forges a record that one of two nodes can open, which Deal refuses to do. Two halves need not
// overlap, so each could test a different password.
func TestRecoverRefusesHalf(t *testing.T) {
	header, epoch := []byte("header"), []byte("epoch")
	secret, key, rho := [32]byte{1}, [32]byte{2}, [32]byte{3}
	shares, err := Split(secret, 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	envelope := sealEnvelope(secret, key, header, shares, [12]byte{})
	half := []NodeResponse{{ID: nodeID(0), Masked: XOR(shares[0].Y, Mask(rho, nodeID(0), epoch)), Rho: rho}}

	if _, err := Recover(header, epoch, envelope, 2, 1, half); err == nil {
		t.Error("a threshold of 1 of 2 nodes was accepted")
	}
}

// With a predictable secret, anybody could open the envelope without a password.
func TestDealChoosesRandomSecret(t *testing.T) {
	nodes := []Node{{ID: nodeID(0)}}
	first, firstErr := Deal(nil, nil, [32]byte{}, 1, nodes)
	second, secondErr := Deal(nil, nil, [32]byte{}, 1, nodes)
	if err := errors.Join(firstErr, secondErr); err != nil || first.Masked[0] == second.Masked[0] {
		t.Errorf("want two different shares: %v", err)
	}
}

// TestSplitCombine checks that any t shares determine the secret and all other shares.
func TestSplitCombine(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(1, MaxNodes).Draw(t, "n")
		th := rapid.IntRange(1, n).Draw(t, "t")
		secret := [32]byte(rapid.SliceOfN(rapid.Byte(), 32, 32).Draw(t, "secret"))
		shares, err := Split(secret, n, th)
		if err != nil {
			t.Fatal(err)
		}
		some := rapid.Permutation(shares).Draw(t, "order")[:th]
		if got := interpolate(some, 0); got != secret {
			t.Fatalf("combined %x, want %x", got, secret)
		}
		if th > 1 && interpolate(some[1:], 0) == secret {
			t.Fatalf("%d shares give the secret", th-1)
		}
		if all := extend(some, n); !slices.Equal(all, shares) {
			t.Fatalf("shares %x, want %x", all, shares)
		}
	})
}

// TestTooFewSharesRevealNothing fixes t-1 shares. For each possible secret, there must be a last share that
// fits.
func TestTooFewSharesRevealNothing(t *testing.T) {
	shares, err := Split([32]byte{42}, 3, 2)
	if err != nil {
		t.Fatal(err)
	}
	var seen [256]bool
	for y := range 256 {
		seen[interpolate([]Share{shares[0], {X: 2, Y: [32]byte{byte(y)}}}, 0)[0]] = true
	}
	for v, ok := range seen {
		if !ok {
			t.Errorf("the secret cannot begin with %d", v)
		}
	}
}

// TestField compares all products and inverses with long division.
func TestField(t *testing.T) {
	for a := range 256 {
		for b := range 256 {
			p := 0
			for i := range 8 {
				if b>>i&1 == 1 {
					p ^= a << i
				}
			}
			for i := 14; i >= 8; i-- {
				if p>>i&1 == 1 {
					p ^= 0x11b << (i - 8)
				}
			}
			if got := gfMul(byte(a), byte(b)); got != byte(p) {
				t.Fatalf("%d*%d = %d, want %d", a, b, got, p)
			}
		}
		if inv := gfInv(byte(a)); (a != 0 && gfMul(byte(a), inv) != 1) || (a == 0 && inv != 0) {
			t.Fatalf("inverse of %d is %d", a, inv)
		}
	}
}

// TestEvaluateAgrees compares evaluations with circl, which uses other arithmetic.
func TestEvaluateAgrees(t *testing.T) {
	for range 50 {
		key, public := GenerateKey()
		var sk oprf.PrivateKey
		if err := sk.UnmarshalBinary(oprf.SuiteP256, key[:]); err != nil {
			t.Fatal(err)
		}
		if want, err := sk.Public().MarshalBinary(); err != nil || !bytes.Equal(public[:], want) {
			t.Fatalf("public %x, want %x (%v)", public, want, err)
		}
		var input [40]byte
		rand.Read(input[:])
		b, err := Blind(input[:])
		if err != nil {
			t.Fatal(err)
		}
		p, err := Evaluate(key, b.Element())
		if err != nil {
			t.Fatal(err)
		}
		rho, err := b.Finalize(p)
		if err != nil {
			t.Fatal(err)
		}
		want, err := oprf.NewServer(oprf.SuiteP256, &sk).FullEvaluate(input[:])
		if err != nil || !bytes.Equal(rho[:], want) {
			t.Fatalf("rho %x, want %x (%v)", rho, want, err)
		}
	}
}

// TestBlindHides checks that two blindings of one input look unrelated, and have the same output.
func TestBlindHides(t *testing.T) {
	key, _ := GenerateKey()
	in := []byte("input")
	b1, err := Blind(in)
	if err != nil {
		t.Fatal(err)
	}
	b2, err := Blind(in)
	if err != nil {
		t.Fatal(err)
	}
	in[0] ^= 1 // Blind must have copied the input
	b3, err := Blind([]byte("input"))
	if err != nil {
		t.Fatal(err)
	}

	if b1.Element() == b2.Element() {
		t.Error("blinding is not random")
	}

	var rhos [3][32]byte
	for i, b := range []*Blinded{b1, b2, b3} {
		p, err := Evaluate(key, b.Element())
		if err != nil {
			t.Fatal(err)
		}
		if rhos[i], err = b.Finalize(p); err != nil {
			t.Fatal(err)
		}
	}
	if rhos[0] != rhos[1] || rhos[1] != rhos[2] {
		t.Error("output depends on the blind")
	}
}

func TestBlindLongInput(t *testing.T) {
	if _, err := Blind(make([]byte, maxInput)); err != nil {
		t.Errorf("%d bytes: %v", maxInput, err)
	}
	// RFC 9497 would reduce a longer length modulo 65,536.
	if _, err := Blind(make([]byte, maxInput+1)); err == nil {
		t.Errorf("%d bytes: no error", maxInput+1)
	}
}

func TestNormalize(t *testing.T) {
	for _, tt := range []struct{ in, want string }{
		{"correct horse", "correct horse"},
		{"Correct  Horse ", "Correct  Horse "}, // case and spaces count
		{"１２３４", "1234"},
		{"a\u00a0b\u3000c\u1680d", "a b c d"},
		{"e\u0301", "\u00e9"},
		{"\ufb01n", "fin"},
		{"пароль", "пароль"},
		{"🔑 and 🐎", "🔑 and 🐎"},
	} {
		if got, err := Normalize(tt.in); err != nil || got != tt.want {
			t.Errorf("%q: %q, %v, want %q", tt.in, got, err, tt.want)
		}
	}
	for _, in := range []string{"", "a\tb", "a\nb", "a\x00b", "\x7f", "\U000e0080x", "\ufffe", "a\u202eb", strings.Repeat("x", maxPassword+1), "bad\xffutf8"} {
		got, err := Normalize(in)
		if !errors.Is(err, ErrPassword) {
			t.Errorf("%q: %q, %v, want %v", in, got, err, ErrPassword)
		}
		if err != nil && len(in) > 3 && strings.Contains(err.Error(), in) {
			t.Errorf("%q: the error shows the password", in)
		}
	}
}

// TestStretchBinds checks that another salt, vault, account or cost gives another hash, even if the
// joined bytes are equal.
func TestStretchBinds(t *testing.T) {
	salt := bytes.Repeat([]byte{1}, 16)
	base := func() ([32]byte, error) { return Stretch("pw", salt, []byte("ab"), []byte("c"), cheap) }
	want, err := base()
	if err != nil {
		t.Fatal(err)
	}

	seen := map[[32]byte]string{want: "base"}
	for name, f := range map[string]func() ([32]byte, error){
		"password": func() ([32]byte, error) { return Stretch("pW", salt, []byte("ab"), []byte("c"), cheap) },
		"salt":     func() ([32]byte, error) { return Stretch("pw", make([]byte, 16), []byte("ab"), []byte("c"), cheap) },
		"vault":    func() ([32]byte, error) { return Stretch("pw", salt, []byte("xy"), []byte("c"), cheap) },
		"account":  func() ([32]byte, error) { return Stretch("pw", salt, []byte("ab"), []byte("z"), cheap) },
		"border":   func() ([32]byte, error) { return Stretch("pw", salt, []byte("a"), []byte("bc"), cheap) },
		"time": func() ([32]byte, error) {
			return Stretch("pw", salt, []byte("ab"), []byte("c"), Argon2Params{2, 64, 1})
		},
	} {
		got, err := f()
		if err != nil || seen[got] != "" {
			t.Errorf("%s: %v, equal to %q", name, err, seen[got])
		}
		seen[got] = name
	}

	for _, a := range []Argon2Params{{}, {0, 64, 1}, {1, 63, 1}, {1, 64, 0}, {65, 64, 1}, {1, 2<<20 + 1, 1}, {1, 64, 17}} {
		if _, err := Stretch("pw", salt, nil, nil, a); err == nil {
			t.Errorf("%+v: no error", a)
		}
	}
	for _, n := range []int{0, 15, 65} {
		if _, err := Stretch("pw", make([]byte, n), nil, nil, cheap); err == nil {
			t.Errorf("salt of %d bytes: no error", n)
		}
	}
	if err := DefaultArgon2.Check(); err != nil {
		t.Error(err)
	}
}

// weak reports whether a is below OWASP's minimum: 7 MiB with five passes, or more memory with fewer passes but as much
// work.
func weak(a Argon2Params) bool { return a.Memory < 7<<10 || uint64(a.Time)*uint64(a.Memory) < 5*7<<10 }

// OWASP's minimum is not weak.
func TestWeak(t *testing.T) {
	for _, a := range []Argon2Params{DefaultArgon2, {1, 47104, 1}, {2, 19456, 1}, {3, 12288, 1}, {4, 9216, 1}, {5, 7168, 1}} {
		if weak(a) {
			t.Errorf("%+v is weak", a)
		}
	}
	for _, a := range []Argon2Params{cheap, {4, 7168, 1}, {64, 1024, 1}, {1, 32768, 4}} {
		if !weak(a) {
			t.Errorf("%+v is not weak", a)
		}
	}
}

// TestSecretsAreRedacted checks that secrets do not appear in logs.
func TestSecretsAreRedacted(t *testing.T) {
	b, err := Blind([]byte("a very secret input"))
	if err != nil {
		t.Fatal(err)
	}
	outer := struct{ B any }{b}
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%x", "%d", "%q"} {
		if got := fmt.Sprintf(verb, outer); !strings.Contains(got, "(hidden)") || strings.Contains(got, hex.EncodeToString([]byte("secret"))) {
			t.Errorf("%s prints %s", verb, got)
		}
	}
}

// TestAccumulated compares a hash over 2,000 results with a constant, so that no change of the format
// goes unnoticed.
func TestAccumulated(t *testing.T) {
	const want = "67411e4dbc8655ba067ab5006023626d1b80d207218ef81e0cf16b304a001ac8"
	in := &counterStream{}
	sum := sha256.New()
	for range 2000 {
		secret := in.b32()
		key := in.b32()
		rho := in.b32()
		header := make([]byte, in.b32()[0])
		coeffs := [][32]byte{secret, in.b32(), in.b32()}
		for x := range byte(5) {
			s, m := evalPoly(coeffs, x+1), Mask(rho, []byte{x}, header)
			e := XOR(s.Y, m)
			sum.Write(e[:])
		}
		nonce := in.b32()
		sum.Write(sealEnvelope(secret, key, header, []Share{{1, rho}}, [12]byte(nonce[:])))
	}
	if got := hex.EncodeToString(sum.Sum(nil)); got != want {
		t.Errorf("accumulated hash %s, want %s", got, want)
	}
}

// counterStream is SHA-256 in counter mode.
type counterStream struct{ n uint64 }

func (c *counterStream) b32() [32]byte {
	c.n++
	return sha256.Sum256(fmt.Appendf(nil, "coffer ppss stream %d", c.n))
}

func FuzzOpenEnvelope(f *testing.F) {
	for _, v := range vectors(f, "envelope") {
		s := v.b32(f, "secret")
		f.Add(s[:], v.bytes(f, "header"), v.bytes(f, "envelope"))
	}
	f.Fuzz(func(t *testing.T, s, header, env []byte) {
		if len(s) != 32 {
			return
		}
		key, err := openEnvelope([32]byte(s), header, []Share{{1, [32]byte(s)}}, env)
		if err != nil {
			if !errors.Is(err, ErrSecret) && !errors.Is(err, ErrEnvelope) {
				t.Errorf("%v is neither ErrSecret nor ErrEnvelope", err)
			}
			return
		}
		if again := sealEnvelope([32]byte(s), key, header, []Share{{1, [32]byte(s)}}, [12]byte(env[nonceAt:])); !bytes.Equal(again, env) {
			t.Errorf("%x opens, and seals to %x", env, again)
		}
	})
}

func FuzzPoint(f *testing.F) {
	for _, v := range vectors(f, "point") {
		f.Add(v.bytes(f, "point"))
	}
	b, err := Blind([]byte("x"))
	if err != nil {
		f.Fatal(err)
	}
	key := [32]byte{31: 1}
	f.Fuzz(func(t *testing.T, raw []byte) {
		if len(raw) != 33 {
			return
		}
		p := [33]byte(raw)
		q, err := Evaluate(key, p)
		if err == nil && q != p {
			t.Errorf("1·%x is %x", p, q)
		}
		if _, e := b.Finalize(p); (e == nil) != (err == nil) || (err != nil && !errors.Is(e, ErrPoint)) {
			t.Errorf("%x: Evaluate says %v, Finalize %v", p, err, e)
		}
	})
}

func FuzzNormalize(f *testing.F) {
	for _, v := range vectors(f, "stretch") {
		f.Add(string(v.bytes(f, "password")))
	}
	f.Fuzz(func(t *testing.T, in string) {
		p, err := Normalize(in)
		if err != nil {
			if !errors.Is(err, ErrPassword) {
				t.Errorf("%v is not ErrPassword", err)
			}
			return
		}
		if len(p) <= maxPassword {
			if again, err := Normalize(p); err != nil || again != p {
				t.Errorf("%q becomes %q, and that %q, %v", in, p, again, err)
			}
		}
	})
}

func BenchmarkClient(b *testing.B) {
	f := register(b, 5, 3, "pw", [32]byte{})
	for b.Loop() {
		if _, err := Recover(f.header, f.epoch, f.dealt.Envelope, 5, 3, f.responses(f.rhos(b, "pw"))[:3]); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkStretch(b *testing.B) {
	for b.Loop() {
		if _, err := Stretch("pw", make([]byte, 16), nil, nil, DefaultArgon2); err != nil {
			b.Fatal(err)
		}
	}
}

// Half of the servers could otherwise test passwords without the other half counting them.
func TestDealRefusesHalf(t *testing.T) {
	if _, err := Deal(nil, nil, [32]byte{}, 2, make([]Node, 4)); err == nil {
		t.Error("two of four nodes are accepted as a threshold")
	}
}
