package machine

import (
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"coffer/internal/config"
	"coffer/test/testfiles"
)

// Buckets at two providers may have the same name. The second access key must not replace the first one.
func TestAccessKeysOfSameNamedBuckets(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	first, second := config.Target{Name: "b", URL: "https://one/b"}, config.Target{Name: "b", URL: "https://two/b"}
	err := errors.Join(SaveAccessKeys(file, &first, "1", "1"), SaveAccessKeys(file, &second, "2", "2"))
	if got, _ := os.ReadFile(filepath.Join(filepath.Dir(file), first.SecretKeyFile)); err != nil || string(got) != "1\n" {
		t.Errorf("got %q, %v", got, err)
	}
}

// The copy of a CA file enters every snapshot, so it must not contain the CA's private key.
func TestSavedCAHasNoPrivateKey(t *testing.T) {
	dir := t.TempDir()
	certificate := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("public")}))
	testfiles.Write(t, dir, "ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY"}))+certificate)
	target := config.Target{CAFile: filepath.Join(dir, "ca.pem")}
	testfiles.Must(t, SaveCA(filepath.Join(dir, "coffer.toml"), &target))

	saved := filepath.Join(dir, target.CAFile)
	if got, err := os.ReadFile(saved); err != nil || string(got) != certificate {
		t.Errorf("got %q, %v", got, err)
	}
	if info, err := os.Stat(saved); err != nil || (runtime.GOOS != "windows" && info.Mode()&0o077 != 0) {
		t.Errorf("others can read a file among the secrets: %v", err)
	}
}
