//go:build linux

package keystore_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"coffer/hsm"
	"coffer/hsm/keystore"
	"coffer/test/need"
	"coffer/test/testtoken"
	"coffer/vault/ppss"
)

// server is the folder of a server, with its token.
type server struct {
	*keystore.Store
	t     *testing.T
	kind  testtoken.Kind
	token *testtoken.Token
	dir   string
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newServer(t *testing.T, kind testtoken.Kind, token *testtoken.Token) *server {
	t.Helper()
	dir := t.TempDir()
	store, err := keystore.Create(dir, token.Settings)
	must(t, err)

	s := &server{Store: store, t: t, kind: kind, token: token, dir: dir}
	t.Cleanup(func() { must(t, s.Close()) })
	return s
}

func (s *server) restart() {
	s.t.Helper()
	must(s.t, s.Close())
	store, err := keystore.Open(s.dir, s.token.Settings)
	must(s.t, err)
	s.Store = store
}

type key struct {
	owner  []byte
	blob   []byte
	public [33]byte
}

func (s *server) newKey(owner string) key {
	s.t.Helper()
	blob, public, err := s.NewKey(s.t.Context(), []byte(owner))
	must(s.t, err)
	return key{[]byte(owner), blob, public}
}

// wantEvaluate checks that the token returns the error want. If want is nil, it compares the result with software.
func (s *server) wantEvaluate(k key, want error) {
	s.t.Helper()
	scalar, element := ppss.GenerateKey()
	got, err := s.Evaluate(s.t.Context(), k.owner, k.blob, element)
	if !errors.Is(err, want) {
		s.t.Errorf("evaluating: %v, want %v", err, want)
		return
	}
	if product, _ := ppss.Evaluate(scalar, k.public); want == nil && got != product {
		s.t.Errorf("the result is %x, want %x", got, product)
	}
}

// TestTokens is the contract of all tokens. Its parts run one after the other, because a process can open only one
// PKCS#11 token.
func TestTokens(t *testing.T) {
	need.Slow(t)
	for _, kind := range testtoken.Kinds {
		t.Run(string(kind), func(t *testing.T) {
			s := newServer(t, kind, testtoken.New(t, kind))
			checkConcurrentUse(s)
			checkBadInput(s)
			checkRestart(s)
			checkDestroy(s)
			if kind.StoresKeys() {
				checkFull(s)
				checkSharedToken(s)
			}
			if kind != testtoken.Default {
				checkClearedToken(s)
			}
		})
	}
}

func checkConcurrentUse(s *server) {
	var all sync.WaitGroup
	for range 4 {
		k := s.newKey("anna")
		all.Go(func() {
			for range 5 {
				s.wantEvaluate(k, nil)
			}
		})
	}
	all.Wait()
}

func checkBadInput(s *server) {
	k := s.newKey("anna")
	if _, err := s.Evaluate(s.t.Context(), k.owner, k.blob, [33]byte{9}); !errors.Is(err, hsm.ErrPoint) {
		s.t.Errorf("bytes that are no point: %v", err)
	}

	// A TPM with protection against dictionary attacks would lock itself.
	for range 10 {
		s.wantEvaluate(key{owner: []byte("ben"), blob: k.blob}, hsm.ErrBlob)
	}
	for i := range k.blob {
		damaged := bytes.Clone(k.blob)
		damaged[i] ^= 1
		s.wantEvaluate(key{owner: k.owner, blob: damaged}, hsm.ErrBlob)
		s.wantEvaluate(key{owner: k.owner, blob: k.blob[:i]}, hsm.ErrBlob)
	}
	s.wantEvaluate(k, nil)
}

func checkRestart(s *server) {
	k := s.newKey("anna")
	closed := s.Store
	s.restart()

	s.wantEvaluate(k, nil)
	if !bytes.Equal(s.Certificate.Leaf.RawSubjectPublicKeyInfo, closed.Certificate.Leaf.RawSubjectPublicKeyInfo) {
		s.t.Error("the server has another TLS key after a restart")
	}
	if _, _, err := closed.NewKey(s.t.Context(), k.owner); !errors.Is(err, hsm.ErrClosed) {
		s.t.Errorf("a closed token: %v", err)
	}
}

func checkDestroy(s *server) {
	old := s.newKey("anna")
	kept := s.newKey("anna")
	for range 2 {
		must(s.t, s.Destroy(s.t.Context(), old.owner, old.blob))
	}
	must(s.t, s.Destroy(s.t.Context(), []byte("ben"), kept.blob))
	s.restart()

	s.wantEvaluate(kept, nil)
	if s.kind.StoresKeys() {
		s.wantEvaluate(old, hsm.ErrBlob)
	}
}

func checkFull(s *server) {
	k := s.newKey("anna")
	s.token.SetFull(true)
	s.restart()

	s.wantEvaluate(k, nil)
	if _, _, err := s.NewKey(s.t.Context(), k.owner); !errors.Is(err, hsm.ErrFull) {
		s.t.Errorf("a full token: %v", err)
	}
	s.token.SetFull(false)

	// The caller gets the blob of each key that takes room, even if its client has hung up.
	ended, cancel := context.WithCancel(s.t.Context())
	cancel()
	_, _, err := s.NewKey(ended, k.owner)
	must(s.t, err)
}

// checkSharedToken erases a second server in the same token.
func checkSharedToken(s *server) {
	k := s.newKey("anna")
	must(s.t, s.Close())
	other := newServer(s.t, s.kind, s.token)
	other.wantEvaluate(k, hsm.ErrBlob)
	must(s.t, other.Close())

	must(s.t, keystore.Erase(other.dir, s.token.Settings))
	if _, err := keystore.Open(other.dir, s.token.Settings); !errors.Is(err, keystore.ErrOtherToken) {
		s.t.Errorf("opening an erased server: %v", err)
	}
	s.restart()
	s.wantEvaluate(k, nil)
}

func checkClearedToken(s *server) {
	must(s.t, s.Close())
	s.token.Clear(s.kind)
	if _, err := keystore.Open(s.dir, s.token.Settings); !errors.Is(err, keystore.ErrOtherToken) {
		s.t.Errorf("a cleared token: %v", err)
	}
	if err := keystore.Erase(s.dir, s.token.Settings); err == nil && s.kind != testtoken.TPM {
		s.t.Error("erasing the keys in another token succeeds")
	}

	must(s.t, newServer(s.t, s.kind, s.token).Close())
	if _, err := keystore.Open(s.dir, s.token.Settings); !errors.Is(err, keystore.ErrOtherToken) {
		s.t.Errorf("the token of another server: %v", err)
	}
}

// An unplugged token finds no keys. They must count neither as lost nor as destroyed.
func TestUnpluggedTokenLosesNoKey(t *testing.T) {
	s := newServer(t, testtoken.SoftHSM, testtoken.New(t, testtoken.SoftHSM))
	k := s.newKey("anna")
	moved := s.token.Dir + ".away"

	must(t, os.Rename(s.token.Dir, moved))
	s.wantEvaluate(k, hsm.ErrUnavailable)
	must(t, os.Rename(moved, s.token.Dir))
	s.wantEvaluate(k, nil)

	must(t, os.Rename(s.token.Dir, moved))
	if s.Destroy(t.Context(), k.owner, k.blob) == nil {
		t.Error("an unplugged token destroys a key")
	}
}

// Only the first start decides whether a server uses its optional TPM.
func TestOptionalTPM(t *testing.T) {
	token := testtoken.New(t, testtoken.TPM)
	token.PowerOff()
	if _, err := keystore.Create(t.TempDir(), token.Settings); !errors.Is(err, hsm.ErrUnavailable) {
		t.Errorf("a broken TPM that is not optional: %v", err)
	}

	token.Settings.Optional = true
	without := newServer(t, testtoken.TPM, token)
	token.PowerOn()
	without.restart()
	if without.Location.TPM || without.Location.NoTPM == "" {
		t.Errorf("after a first start with a broken TPM: %+v", without.Location)
	}
	must(t, without.Close())

	with := newServer(t, testtoken.TPM, token)
	if !with.Location.TPM {
		t.Errorf("after a first start with a TPM: %+v", with.Location)
	}
	token.PowerOff()
	if _, err := keystore.Open(with.dir, token.Settings); !errors.Is(err, hsm.ErrUnavailable) {
		t.Errorf("a TPM that fails later: %v", err)
	}
	if _, err := os.Stat(filepath.Join(with.dir, "token")); err == nil {
		t.Error("a server with a TPM has a SoftHSM token")
	}
}

func TestTokenMustDestroyKeys(t *testing.T) {
	token := testtoken.New(t, testtoken.SoftHSM)
	token.Break(testtoken.NoDestroy)
	store, err := keystore.Create(t.TempDir(), token.Settings)
	if err == nil {
		must(t, store.Close())
	}
	if !errors.Is(err, hsm.ErrProbe) {
		t.Errorf("got %v", err)
	}
}

// CloudHSM and a Luna in its default configuration keep every derived secret inside the device.
func TestTokenMustRevealECDH(t *testing.T) {
	for _, fault := range []testtoken.Fault{testtoken.OnlySensitive, testtoken.MakeSensitive} {
		token := testtoken.New(t, testtoken.SoftHSM)
		token.Break(fault)
		store, err := keystore.Create(t.TempDir(), token.Settings)
		if err == nil {
			must(t, store.Close())
		}
		if !errors.Is(err, hsm.ErrHiddenResult) {
			t.Errorf("%s: got %v", fault, err)
		}
	}
}

// A token that is offline for one search neither loses a key nor keeps a destroyed one.
func TestTokenMissesOneSearch(t *testing.T) {
	s := newServer(t, testtoken.SoftHSM, testtoken.New(t, testtoken.SoftHSM))
	k := s.newKey("anna")
	s.token.Break(testtoken.MissOnce)
	s.wantEvaluate(k, nil)

	s.token.Break(testtoken.MissOnce)
	must(t, s.Destroy(t.Context(), k.owner, k.blob))
	s.wantEvaluate(k, hsm.ErrBlob)
}

func TestFailedNewKeyTakesNoRoom(t *testing.T) {
	s := newServer(t, testtoken.SoftHSM, testtoken.New(t, testtoken.SoftHSM))
	objects := func() int {
		files, err := filepath.Glob(filepath.Join(s.token.Dir, "*", "*.object"))
		must(t, err)
		return len(files)
	}
	const pair = 2
	before := objects()

	s.token.Break(testtoken.LoseOnce)
	s.wantEvaluate(s.newKey("anna"), nil)
	if made := objects() - before; made != pair {
		t.Errorf("a retry has made %d objects", made)
	}

	before = objects()
	s.token.Break(testtoken.LoseNewKey)
	if _, _, err := s.NewKey(t.Context(), []byte("anna")); err == nil || objects() != before {
		t.Errorf("%v, with %d more objects", err, objects()-before)
	}
}

// A server with a damaged identity does not start, and destroys no keys, because they may belong to another server.
func TestDamagedIdentity(t *testing.T) {
	token := testtoken.New(t, testtoken.SoftHSM)
	s := newServer(t, testtoken.SoftHSM, token)
	anna := s.newKey("anna")
	file := filepath.Join(s.dir, "identity")
	intact, err := os.ReadFile(file)
	must(t, err)

	for _, damaged := range [][]byte{nil, intact[:len(intact)/2], []byte("{}")} {
		must(t, os.WriteFile(file, damaged, 0o600))
		if !keystore.Created(s.dir) {
			t.Errorf("with %d bytes: the server counts as new, so its keys would be replaced", len(damaged))
		}
		_, openErr := keystore.Open(s.dir, token.Settings)
		_, createErr := keystore.Create(s.dir, token.Settings)
		for _, err := range []error{openErr, createErr, keystore.Erase(s.dir, token.Settings)} {
			if err == nil || !strings.Contains(err.Error(), file) {
				t.Errorf("with %d bytes: got %v, want an error that names the file", len(damaged), err)
			}
		}
	}

	must(t, os.WriteFile(file, intact, 0o600))
	s.restart()
	s.wantEvaluate(anna, nil)
}

// Clients pin the TLS key, so a server must not start if its token derives another one.
func TestOtherTLSKeyIsRefused(t *testing.T) {
	s := newServer(t, testtoken.Default, testtoken.New(t, testtoken.Default))
	must(t, s.Close())
	if !keystore.Created(s.dir) {
		t.Error("a complete server counts as new, so its keys would be replaced")
	}
	file := filepath.Join(s.dir, "identity")
	intact, err := os.ReadFile(file)
	must(t, err)
	must(t, os.WriteFile(file, bytes.Replace(intact, []byte(`"id": "`), []byte(`"id": "AAAA`), 1), 0o600))

	store, err := keystore.Open(s.dir, s.token.Settings)
	if err == nil {
		must(t, store.Close())
	}
	if err == nil || !strings.Contains(err.Error(), "a different key") {
		t.Errorf("got %v", err)
	}
}

// Erasing a server destroys its own keys in a shared token, and no others. Unlike TestTokens, this test is short.
func TestEraseInSharedToken(t *testing.T) {
	checkSharedToken(newServer(t, testtoken.SoftHSM, testtoken.New(t, testtoken.SoftHSM)))
}

// A server whose first start was interrupted has no keys to lose, and must not run with a part of them.
func TestIncompleteIdentity(t *testing.T) {
	dir := t.TempDir()
	for _, when := range []string{"before the first start", "after an interrupted one"} {
		_, err := keystore.Open(dir, keystore.Settings{})
		if !errors.Is(err, keystore.ErrNoIdentity) || keystore.Created(dir) {
			t.Errorf("%s: %v", when, err)
		}
		must(t, os.WriteFile(filepath.Join(dir, "identity"), []byte(`{"name": "AAAAAAAAAAAAAAAAAAAAAA=="}`), 0o600))
	}
}
