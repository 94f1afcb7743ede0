package s3

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/testtext"
)

const exampleSecret = "wJalr/K7MDENG+bPx-RfiCY"

// wantKey checks the key that c leads to.
func wantKey(t *testing.T, name string, c Config) {
	t.Helper()
	found, err := findCredentials(c)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := found.GetWithContext(nil); err != nil || got.AccessKeyID != "id" || got.SecretAccessKey != exampleSecret {
		t.Errorf("%s: got %q, %q and %v", name, got.AccessKeyID, got.SecretAccessKey, err)
	}
}

func fileWith(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestKeyFilesAsSavedOrPasted(t *testing.T) {
	secrets := testtext.Pasted(t, exampleSecret)
	for name, id := range testtext.Pasted(t, "id") {
		wantKey(t, name, Config{AccessKeyFile: fileWith(t, id), SecretKeyFile: fileWith(t, secrets[name])})
	}

	both := fileWith(t, "id\n"+exampleSecret)
	_, err := (&keyFiles{access: both, secret: both}).Retrieve()
	if err == nil || !strings.Contains(err.Error(), "one line") || strings.Contains(err.Error(), exampleSecret) {
		t.Errorf("both keys in one file: %v", err)
	}
}

func TestKeyVariablesAsSaved(t *testing.T) {
	for _, extra := range []string{"\n", "\r", "\r\n", " ", "\u00a0", "\ufeff"} {
		t.Setenv("AWS_ACCESS_KEY_ID", extra+"id"+extra)
		t.Setenv("AWS_SECRET_ACCESS_KEY", extra+exampleSecret+extra)
		wantKey(t, extra, Config{})
	}
}

func TestCredentialsFileAsSaved(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_PROFILE", "")
	for _, spell := range []func(string) string{strings.ToLower, strings.ToUpper} {
		lines := []string{"[default]", spell("aws_access_key_id") + " = id", spell("aws_secret_access_key") + "=" + exampleSecret}
		for name, file := range testtext.Saved(t, lines...) {
			t.Setenv("AWS_SHARED_CREDENTIALS_FILE", fileWith(t, file))
			wantKey(t, name, Config{})
		}
	}
}
