package textfile

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

func TestRead(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	for stored, want := range map[string]string{
		"": "", "a": "a", "aä": "aä", "\ufeffaä": "aä", "\xff\xfea\x00\xe4\x00": "aä", "\xfe\xff\x00a\x00\xe4": "aä", "a\xe4": "a\xe4",
	} {
		if err := os.WriteFile(file, []byte(stored), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := Read(file); err != nil || string(got) != want {
			t.Errorf("%q: got %q, %v", stored, got, err)
		}
	}
}

func TestReadRefusesLargeFiles(t *testing.T) {
	image := filepath.Join(t.TempDir(), "image")
	if err := errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, maxSize+1)); err != nil {
		t.Fatal(err)
	}
	files := []string{image}
	if runtime.GOOS != "windows" {
		files = append(files, "/dev/zero")
	}
	for _, file := range files {
		if _, err := Read(file); !errors.Is(err, ErrTooLarge) {
			t.Errorf("%s: got %v", file, err)
		}
	}
}
