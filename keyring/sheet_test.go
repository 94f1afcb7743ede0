package keyring

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/seal"
	"coffer/upstream"
)

// The printed sheet contains the key as text and as a QR code. Both can be read.
func TestSheet(t *testing.T) {
	key := seal.NewKey()
	s := Sheet{Host: "laptop", Targets: []string{"anna-backups https://s3.example.org/anna-backups"}, Made: time.Date(2026, 11, 25, 4, 0, 0, 0, time.UTC)}
	pdf, err := s.PDF(key)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	file := filepath.Join(dir, "sheet.pdf")
	if err := os.WriteFile(file, pdf, 0o600); err != nil {
		t.Fatal(err)
	}
	text := output(t, "pdftotext", "-layout", file, "-")
	lines := Paper(key)
	for _, want := range append(lines[:], "backups of laptop", s.Targets[0], "coffer recover") {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in:\n%s", want, text)
		}
	}
	if pages := strings.Count(text, "\f"); pages != 1 {
		t.Errorf("%d pages", pages)
	}
	output(t, "pdftoppm", "-r", "150", "-png", "-singlefile", file, filepath.Join(dir, "page"))
	code := output(t, "zbarimg", "-q", "--raw", filepath.Join(dir, "page.png"))
	if got, err := ParsePaper(code); err != nil || !got.Equal(key) {
		t.Errorf("the QR code contains another key: %v", err)
	}
}

func output(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.Command(name, args...).Output()
	if err != nil {
		t.Fatalf("%s (its package is in TEST_PACKAGES of the Makefile): %v", name, err)
	}
	return string(out)
}

// A profile that was changed without the key is replaced, and none of its methods counts.
func TestSyncProfile(t *testing.T) {
	ctx, b, p := t.Context(), newTarget(t), testProfile(t, testKey(t))
	keys := testKey(t).Keys(p.Store)
	forged := p.With(Method{Kind: MethodPassword})
	must(t, put(ctx, Repository(b, p.Store), profileNames[0], encode(forged), upstream.PutOptions{}))
	got, err := SyncProfile(ctx, b, keys, p)
	there, e := list(ctx, b)
	if err != nil || e != nil || got.MAC != p.MAC || !bytes.Equal(encode(there[0]), encode(p)) {
		t.Errorf("got %+v, %v; there is %+v, %v", got, err, there, e)
	}
}

func TestForget(t *testing.T) {
	dir, key := t.TempDir(), seal.NewKey()
	p := testProfile(t, key)
	if err := At(dir).Begin(p, key); err != nil {
		t.Fatal(err)
	}
	// A killed write leaves a part of the key in a temporary file.
	if err := os.WriteFile(filepath.Join(dir, "."+keyFile+".tmp123"), []byte(PaperText(key)), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := At(dir).Forget(); err != nil {
			t.Error(err)
		}
		if all, err := os.ReadDir(dir); err != nil || len(all) != 1 || all[0].Name() != "keys.lock" {
			t.Errorf("left: %v, %v", all, err)
		}
	}
}

// Each sheet fits A4 and US Letter without scaling.
func TestSheetsFitBothPapers(t *testing.T) {
	const widthOfA4, heightOfLetter = 595.28, 792 // points

	key, err := Sheet{Host: "laptop"}.PDF(seal.NewKey())
	if err != nil {
		t.Fatal(err)
	}
	heir, err := HeirPage{Owner: "Anna", People: []string{"Ben", "Clara", "Emma"}}.PDF(HeirSheet{3 << 14})
	if err != nil {
		t.Fatal(err)
	}

	for name, pdf := range map[string][]byte{"paper key": key, "heir": heir} {
		file := filepath.Join(t.TempDir(), "sheet.pdf")
		if err := os.WriteFile(file, pdf, 0o600); err != nil {
			t.Fatal(err)
		}

		_, size, _ := strings.Cut(output(t, "pdfinfo", file), "Page size:")
		var width, height float64
		if _, err := fmt.Sscanf(size, "%f x %f", &width, &height); err != nil {
			t.Fatal(err)
		}
		if width > widthOfA4 || height > heightOfLetter {
			t.Errorf("%s: %v x %v points", name, width, height)
		}
	}
}
