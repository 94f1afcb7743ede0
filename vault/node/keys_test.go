package node

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"coffer/test/testfiles"
	"coffer/vault/internal/ledger"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// storingToken keeps its keys inside, as hardware does, so that a blob is only a key's name.
type storingToken struct {
	Token
	owners map[string]string // by blob
	fail   error             // what Destroy returns
}

func (s storingToken) NewKey(_ context.Context, owner []byte) (blob []byte, public [33]byte, err error) {
	name := rand.Text()
	s.owners[name] = string(owner)
	_, public = ppss.GenerateKey()
	return []byte(name), public, nil
}

func (s storingToken) Destroy(_ context.Context, owner, blob []byte) error {
	if s.fail == nil && s.owners[string(blob)] == string(owner) {
		delete(s.owners, string(blob))
	}
	return s.fail
}

func TestDestroyErasesTokenAndFile(t *testing.T) {
	token := storingToken{owners: make(map[string]string)}
	files := &keyFiles{dir: t.TempDir(), token: token}
	account := protocol.AccountID{1}
	old, err := files.Make(t.Context(), account, 1, protocol.Element{})
	testfiles.Must(t, err)
	current, err := files.Make(t.Context(), account, 2, protocol.Element{})
	testfiles.Must(t, err)

	// The link keeps the file's blocks readable, as they would be to someone who has the disk.
	blocks := filepath.Join(files.dir, "blocks")
	testfiles.Must(t, os.Link(files.path(account), blocks))
	testfiles.Must(t, files.Destroy(account, old))

	if _, kept := token.owners[string(current.Blob)]; !kept || len(token.owners) != 1 {
		t.Errorf("the token has %d keys, want only the current one", len(token.owners))
	}
	if content, err := os.ReadFile(blocks); err != nil || bytes.Contains(content, old.Blob) {
		t.Errorf("the disk still has the destroyed key: %v", err)
	}
	if keys, err := files.List(account); err != nil || len(keys) != 1 || keys[0].Public != current.Public {
		t.Errorf("the account has the keys %+v: %v", keys, err)
	}
}

// If the file forgot a key that the token still has, nobody would try to destroy it again.
func TestFailedDestroyKeepsKeyListed(t *testing.T) {
	files := &keyFiles{dir: t.TempDir(), token: storingToken{owners: make(map[string]string), fail: os.ErrPermission}}
	account := protocol.AccountID{1}
	key, err := files.Make(t.Context(), account, 1, protocol.Element{})
	testfiles.Must(t, err)

	destroyErr := files.Destroy(account, key)
	if keys, err := files.List(account); destroyErr == nil || len(keys) != 1 {
		t.Errorf("Destroy returns %v, and the account has %d keys: %v", destroyErr, len(keys), err)
	}
}

func (s storingToken) Evaluate(_ context.Context, owner, blob []byte, blinded [33]byte) ([33]byte, error) {
	if s.owners[string(blob)] != string(owner) {
		return [33]byte{}, os.ErrNotExist
	}
	return blinded, nil
}

// Whoever can write to the disk must not be able to use a key under the guess limit of another account or record.
func TestKeyIsBoundToAccountAndRecord(t *testing.T) {
	token := storingToken{owners: make(map[string]string)}
	files := &keyFiles{dir: t.TempDir(), token: token, errKeyLost: os.ErrNotExist, checkSpace: func() error { return nil }}
	account := protocol.AccountID{1}
	key, err := files.Make(t.Context(), account, 1, protocol.Element{})
	testfiles.Must(t, err)
	want := func(what string, account protocol.AccountID, key ledger.Key, want error) {
		t.Helper()
		if _, err := files.Evaluate(t.Context(), account, key, protocol.Element{}); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", what, err, want)
		}
	}

	want("the right account and record", account, key, nil)
	want("another account", protocol.AccountID{2}, key, ledger.ErrKeyLost)
	want("another record", account, ledger.Key{Number: 2, Blob: key.Blob}, ledger.ErrKeyLost)

	// The answers to ten guesses could not be saved.
	files.checkSpace = func() error { return errDiskFull }
	want("a full disk", account, key, errDiskFull)
}

// A record with a key that is not on the disk could not be opened, and the key could never be destroyed.
func TestUnstoredKeyIsNotReturned(t *testing.T) {
	token := storingToken{owners: make(map[string]string)}
	files := &keyFiles{dir: filepath.Join(t.TempDir(), "keys"), token: token}
	testfiles.Must(t, os.Symlink("missing/folder", files.dir))
	if _, err := files.Make(t.Context(), protocol.AccountID{1}, 1, protocol.Element{}); err == nil || len(token.owners) > 0 {
		t.Errorf("got %v, and the token has %d keys", err, len(token.owners))
	}
}

// A read error must not pass for an account without keys, whose clean-up would count as done.
func TestUnreadableKeyFileIsAnError(t *testing.T) {
	files := &keyFiles{dir: t.TempDir()}
	testfiles.Must(t, os.MkdirAll(files.path(protocol.AccountID{1}), 0o700))
	if _, err := files.List(protocol.AccountID{1}); err == nil {
		t.Error("the account seems to have no keys")
	}
}
