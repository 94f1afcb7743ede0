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

// usualSheet returns a sheet with a disk, a bucket, a server and three friends.
func usualSheet() Sheet {
	return Sheet{
		Host: "Jürgens-laptop", Made: time.Date(2026, 11, 25, 4, 0, 0, 0, time.UTC), Number: "042917",
		Targets: []SheetTarget{
			{Text: `The disk "Backup", folder coffer`, OnDisk: true},
			{Text: "https://s3.example.org/anna-backups", Online: true, InVault: true},
			{Text: "sftp://anna@nas.example.org/backups", Online: true},
		},
		Servers: []SheetServer{{"Anna", "anna.example.org"}, {"Ben", "203.0.113.7:7443"}, {"", "cleo.example.org"}},
	}
}

const testCode = "NHNW-EQN4-RREV-F157"

// readPDF returns a file with pdf, and its text.
func readPDF(t *testing.T, pdf []byte, err error) (file, text string) {
	t.Helper()
	must(t, err)
	file = filepath.Join(t.TempDir(), "sheet.pdf")
	must(t, os.WriteFile(file, pdf, 0o600))
	return file, output(t, "pdftotext", "-layout", file, "-")
}

// hasAll fails unless text contains each of the phrases. It ignores spaces and line breaks.
func hasAll(t *testing.T, text string, phrases ...string) {
	t.Helper()
	squeeze := func(s string) string { return strings.Join(strings.Fields(s), "") }
	for _, want := range phrases {
		if !strings.Contains(squeeze(text), squeeze(want)) {
			t.Errorf("no %q in:\n%s", want, text)
		}
	}
}

// The page contains the key as text and as a QR code. Both can be read.
func TestSheet(t *testing.T) {
	key := seal.NewKey()
	s := usualSheet()
	pdf, err := s.KeyPDF(key)
	file, text := readPDF(t, pdf, err)

	lines := Paper(key)
	hasAll(t, text, lines[:]...)
	hasAll(t, text, "coffer recovery sheet", s.Host, "25 November 2026", "042 917", "install coffer, open it",
		"Get my files back", "Open the photos", s.Targets[0].Text+s.Targets[1].Text+"The key alone cannot reach this place")
	if strings.Count(text, "\f") != 1 || strings.Contains(text, s.Servers[0].Address) {
		t.Errorf("the key must have one page of its own:\n%s", text)
	}

	output(t, "pdftoppm", "-r", "150", "-png", "-singlefile", file, file)
	code := output(t, "zbarimg", "-q", "--raw", file+".png")
	if got, err := ParsePaper(code); err != nil || !got.Equal(key) {
		t.Errorf("the QR code contains another key: %v", err)
	}
}

func TestCardPage(t *testing.T) {
	s := usualSheet()
	s.Download = "https://example.org/coffer"
	pdf, err := s.CardPDF(testCode)
	_, text := readPDF(t, pdf, err)

	hasAll(t, text, testCode, "Anna's server anna.example.org", "Ben's server 203.0.113.7:7443", "Server cleo.example.org",
		"Any one address is enough.", "install coffer from "+s.Download, "042 917",
		s.Targets[1].Text+s.Targets[2].Text+"Card and password cannot reach this place")
}

// Long names, many targets and seven servers fit on one page. More targets get more pages, and none is left out.
func TestFullSheet(t *testing.T) {
	for places, onePage := range map[int]bool{8: true, 60: false} {
		s := Sheet{Host: strings.Repeat("workstation-", 5), Number: "123456"}
		var texts []string
		for i := range places {
			address := fmt.Sprintf("sftp://%s.example.org/%d", strings.Repeat("archive", 12), i)
			s.Targets = append(s.Targets, SheetTarget{Text: address, Online: true})
			texts = append(texts, address)
		}

		pdf, err := s.KeyPDF(seal.NewKey())
		_, keyText := readPDF(t, pdf, err)
		hasAll(t, keyText, append(texts, "123 456")...)

		for i := range 7 {
			server := SheetServer{"Maximiliane-Wilhelmine von Hohenberg", fmt.Sprintf("[2001:db8:aaaa:bbbb:cccc::%d]:7443", i)}
			s.Servers = append(s.Servers, server)
			texts = append(texts, server.Label()+server.Address)
		}
		pdf, err = s.CardPDF(testCode)
		_, cardText := readPDF(t, pdf, err)
		hasAll(t, cardText, append(texts, "123 456")...)

		if pages := strings.Count(keyText+cardText, "\f"); (pages == 2) != onePage {
			t.Errorf("%d places: key and card have %d pages", places, pages)
		}
	}
}

func TestSheetNamesItsGaps(t *testing.T) {
	s := Sheet{Host: "Café", Targets: []SheetTarget{{Text: `The disk "Копия", folder coffer`}}}
	if got := s.Handwritten(); len(got) != 1 || !strings.Contains(got[0], "Копия") {
		t.Errorf("got %q", got)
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
	keys := testKey(t).Keys(p.Repository)
	forged := p.With(Method{Kind: MethodPassword})
	must(t, put(ctx, Repository(b, p.Repository), profileNames[0], encode(forged), upstream.PutOptions{}))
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

	key, err := usualSheet().KeyPDF(seal.NewKey())
	must(t, err)
	card, err := usualSheet().CardPDF(testCode)
	must(t, err)
	heir, err := HeirPage{Owner: "Anna", People: []string{"Ben", "Clara", "Emma"}}.PDF(HeirSheet{3 << 14})
	if err != nil {
		t.Fatal(err)
	}

	for name, pdf := range map[string][]byte{"key": key, "card": card, "heir": heir} {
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
