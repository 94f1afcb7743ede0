package sheet

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/keyring"
	"coffer/seal"
	"coffer/test/need"
)

// typicalSheet returns a sheet with a disk, a bucket, a server and three friends.
func typicalSheet() Text {
	return Text{
		Host: "Jürgens-laptop", Date: time.Date(2026, 11, 25, 4, 0, 0, 0, time.UTC), Number: "042917",
		Targets: []TargetText{
			{Text: `The disk "Backup", folder coffer`, OnDisk: true},
			{Text: "https://s3.example.org/anna-backups", Remote: true},
			{Text: "sftp://anna@nas.example.org/backups", Remote: true},
		},
		Servers: []Server{
			{Owner: "Anna", Address: "anna.example.org"},
			{Owner: "Ben", Address: "203.0.113.7:7443"},
			{Address: "cleo.example.org"},
		},
	}
}

const testCode = "NHNW-EQN4-RREV-F157"

// readPDF returns a file with pdf, and its text.
func readPDF(t *testing.T, pdf []byte, err error) (file, text string) {
	t.Helper()
	need.Programs(t, "pdftotext")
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
	need.Programs(t, "zbarimg")
	key := seal.NewKey()
	s := typicalSheet()
	pdf, err := s.KeyPDF(key)
	file, text := readPDF(t, pdf, err)

	lines := keyring.Paper(key)
	hasAll(t, text, lines[:]...)
	hasAll(t, text, "coffer recovery sheet", s.Host, "25 November 2026", "042 917", "install coffer, open it",
		"Get my files back", "Open the photos", s.Targets[0].Text+s.Targets[1].Text+"You may need a login")
	if strings.Count(text, "\f") != 1 || strings.Contains(text, s.Servers[0].Address) {
		t.Errorf("the key must have one page of its own:\n%s", text)
	}

	output(t, "pdftoppm", "-r", "150", "-png", "-singlefile", file, file)
	code := output(t, "zbarimg", "-q", "--raw", "-Sdisable", "-Sqrcode.enable", file+".png")
	if got, err := keyring.ParsePaper(code); err != nil || !got.Equal(key) {
		t.Errorf("the QR code contains another key: %v", err)
	}
}

func TestCardPage(t *testing.T) {
	s := typicalSheet()
	s.Download = "https://example.org/coffer"
	pdf, err := s.CardPDF(testCode)
	if _, text := readPDF(t, pdf, err); !strings.HasPrefix(strings.TrimSpace(text), CardTitle) || !strings.Contains(text, "stays valid") {
		t.Errorf("the card could be taken for a new recovery sheet:\n%s", text)
	}
	_, text := readPDF(t, pdf, err)

	hasAll(t, text, testCode, "Anna's server anna.example.org", "Ben's server 203.0.113.7:7443", "Server cleo.example.org",
		"Type all addresses", "install coffer from "+s.Download, "042 917",
		s.Targets[1].Text+"You may need a login", s.Targets[2].Text+"You may need a login")
}

// Long names, many targets and seven servers fit on one page. More targets get more pages, and none is dropped.
func TestFullSheet(t *testing.T) {
	for places, onePage := range map[int]bool{8: true, 60: false} {
		s := Text{Host: strings.Repeat("workstation-", 5), Number: "123456"}
		var texts []string
		for i := range places {
			address := fmt.Sprintf("sftp://%s.example.org/%d", strings.Repeat("archive", 12), i)
			s.Targets = append(s.Targets, TargetText{Text: address, Remote: true})
			texts = append(texts, address)
		}

		pdf, err := s.KeyPDF(seal.NewKey())
		_, keyText := readPDF(t, pdf, err)
		hasAll(t, keyText, append(texts, "123 456")...)

		for i := range 7 {
			address := fmt.Sprintf("[2001:db8:aaaa:bbbb:cccc::%d]:7443", i)
			server := Server{Owner: "Maximiliane-Wilhelmine von Hohenberg", Address: address}
			s.Servers = append(s.Servers, server)
			texts = append(texts, server.Label()+server.Address)
		}
		pdf, err = s.CardPDF(testCode)
		_, cardText := readPDF(t, pdf, err)
		hasAll(t, cardText, append(texts, "123 456")...)

		if pages := strings.Count(keyText+cardText, "\f"); (pages == 2) != onePage {
			t.Errorf("%d targets: key and card have %d pages", places, pages)
		}
	}
}

func TestSheetReportsHandwrittenWords(t *testing.T) {
	s := Text{Host: "Café", Targets: []TargetText{{Text: `The disk "Копия", folder coffer`}}}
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

// Each sheet fits A4 and US Letter without scaling.
func TestSheetsFitBothPapers(t *testing.T) {
	need.Programs(t, "pdftotext")
	const widthOfA4, heightOfLetter = 595.28, 792 // points

	key, err := typicalSheet().KeyPDF(seal.NewKey())
	must(t, err)
	card, err := typicalSheet().CardPDF(testCode)
	must(t, err)
	heir, err := HeirPage{Owner: "Anna", People: []string{"Ben", "Clara", "Emma"}}.PDF(keyring.HeirSheet{3 << 14})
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

// The longest answers fit on one page. Letters that the font lacks become a line.
func TestHeirPage(t *testing.T) {
	need.Programs(t, "pdftotext")
	long := func(n int) string { return strings.Repeat("Hanne ", n)[:n] }
	h := HeirPage{Owner: long(20), People: []string{"Ju\u0308rgen, 030", "Łucja, 040", long(60)}, Place: long(200), Folders: []string{"coffer"}}
	pdf, err := h.PDF(keyring.HeirSheet{3 << 14})
	cmd := exec.Command("pdftotext", "-", "-")
	cmd.Stdin = bytes.NewReader(pdf)
	text, e := cmd.Output()
	if err != nil || e != nil || !strings.Contains(string(text), "Jürgen, 030\n"+blank+" 040") || !slices.Equal(h.Handwritten(), []string{"Łucja,"}) {
		t.Errorf("%v, %v, %q\n%s", err, e, h.Handwritten(), text)
	}
	h.Place = long(2000)
	if _, err := h.PDF(keyring.HeirSheet{3 << 14}); err == nil {
		t.Error("a sheet has two pages")
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
