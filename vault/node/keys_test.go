package node

import (
	"bytes"
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"testing"

	"coffer/test/testfiles"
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
