package coffer_test

import (
	"os"
	"strings"
	"testing"

	"coffer"
)

// A plain "go build" reports the release's version.
func TestVersion(t *testing.T) {
	want, err := os.ReadFile("packaging/VERSION")
	if err != nil {
		t.Fatal(err)
	}
	if got := coffer.Version(); got != strings.TrimSpace(string(want)) || !strings.HasPrefix(coffer.Build(), got) {
		t.Errorf("the version is %q and the build %q, want %q", got, coffer.Build(), want)
	}
}
