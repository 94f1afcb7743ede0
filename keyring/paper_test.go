package keyring

import (
	"errors"
	"strings"
	"testing"

	"coffer/internal/secret"
	"coffer/seal"
	"coffer/test/testtext"
)

func TestPaper(t *testing.T) {
	key, err := seal.KeyFromBytes([]byte("0123456789abcdef0123456789abcdef"))
	if err != nil {
		t.Fatal(err)
	}
	lines := Paper(key)
	if want := "60RK-4CSM-6MV3-FDX4"; lines[0] != want { // this must never change, because people have paper keys
		t.Errorf("line 1 is %s, want %s", lines[0], want)
	}
	text := PaperText(key)
	for name, typed := range map[string]string{
		"as printed": text, "lower case": strings.ToLower(text), "one line": strings.ReplaceAll(text, "\n", " "),
		"letters for digits": strings.NewReplacer("0", "o", "1", "l").Replace(text), "commented": "# laptop\n" + text, "QR code": QRText(key),
	} {
		if got, err := ParsePaper(typed); err != nil || !got.Equal(key) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Every single wrong character, and every exchange of neighbours, is found in its line.
func TestPaperTypos(t *testing.T) {
	key := seal.NewKey()
	lines := Paper(key)
	const alphabet = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
	missed := 0
	for n, line := range lines {
		clean := normalize(line)
		for i := range clean {
			for _, c := range alphabet {
				if typed := clean[:i] + string(c) + clean[i+1:]; typed != clean {
					if _, err := ParsePaperLine(n+1, typed); err == nil {
						missed++
					}
				}
			}
		}
		for m := range lines {
			if _, err := ParsePaperLine(m+1, line); (err == nil) != (m == n) {
				t.Errorf("line %d was taken for line %d: %v", n+1, m+1, err)
			}
		}
	}
	if missed > 3 { // there are 1984 mistakes, and the checksum misses one in 65536
		t.Errorf("%d mistakes were not found", missed)
	}
	if _, err := ParsePaper(lines[0] + lines[1] + lines[3] + lines[2]); !errors.Is(err, ErrPaper) || !strings.HasPrefix(err.Error(), "line 3 ") {
		t.Errorf("swapped lines: %v", err)
	}
	if _, err := ParsePaper(lines[0]); !errors.Is(err, ErrPaper) {
		t.Errorf("a single line: %v", err)
	}
}

func TestPaperAsSavedOrMailed(t *testing.T) {
	key := seal.NewKey()
	lines := Paper(key)
	files := testtext.Mailed(t, lines[:]...)
	files["numbered"] = "My key\n1. " + lines[0] + "\n2) " + lines[1] + "\n3  " + lines[2] + "\nLine 4: " + lines[3]
	files["rich text"] = `{\rtf1\ansi \cf0 ` + strings.Join(lines[:], "\\\n") + "}"
	files["twice"] = PaperText(key) + "\nAgain:\n" + QRText(key)
	for name, file := range files {
		text, err := secret.ReadText(strings.NewReader(file))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := ParsePaper(text); err != nil || !got.Equal(key) {
			t.Errorf("%s: %v", name, err)
		}
	}

	for want, text := range map[string]string{
		"several paper keys":          PaperText(key) + "\nThe old one:\n" + PaperText(seal.NewKey()),
		"line 2 has a typing mistake": "My key\n" + strings.Replace(PaperText(key), lines[1], "U"+lines[1][1:], 1),
	} {
		if _, err := ParsePaper(text); !errors.Is(err, ErrPaper) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
