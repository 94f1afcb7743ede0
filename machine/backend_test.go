package machine

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"coffer/internal/config"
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
