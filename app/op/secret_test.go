package op

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/testtext"
)

func readPasswordFile(t *testing.T, content string) (string, error) {
	path := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return new(Session).ReadPassword(t.Context(), path, "")
}

// Spaces and dashes are part of a password, so only the encoding and the line ends may change.
func TestPasswordFileAsSaved(t *testing.T) {
	for _, want := range []string{"Straße – über\u00a0dem Fluß", "> an old one "} {
		for name, file := range testtext.Saved(t, want) {
			if got, err := readPasswordFile(t, file); err != nil || got != want {
				t.Errorf("%s: got %q and %v, want %q", name, got, err, want)
			}
		}
	}
}

func TestFilesWithoutSecret(t *testing.T) {
	for want, file := range map[string]string{
		"is empty":  "\ufeff\r\n",
		"is a PDF":  "%PDF-1.3\n" + strings.Repeat("x", 1<<20),
		"more than": strings.Repeat("x", 1<<20),
	} {
		if _, err := readPasswordFile(t, file); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
