package secret

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"coffer/internal/textfile"
)

func TestRootCAsRefusesDiskImage(t *testing.T) {
	image := filepath.Join(t.TempDir(), "image")
	if err := errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, 100<<20)); err != nil {
		t.Fatal(err)
	}
	if _, err := RootCAs(image); !errors.Is(err, textfile.ErrTooLarge) {
		t.Errorf("got %v", err)
	}
}
