package clitest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"coffer/internal/ask"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/testfiles"
)

// Notepad is the paper on which a user writes secrets by hand.
type Notepad struct {
	t     *testing.T
	Lines map[string]string // by label
}

// NewNotepad returns an empty notepad.
func NewNotepad(t *testing.T) *Notepad { return &Notepad{t, make(map[string]string)} }

// Respond reacts to all screens of a handwritten page. A secret must stay the same when it is shown again.
func (n *Notepad) Respond(s Screen) Response {
	for _, line := range s.Secret {
		if earlier, ok := n.Lines[line.Label]; ok && earlier != line.Text && strings.HasPrefix(line.Label, "Line") {
			n.t.Errorf("%s differs from the line on the paper", line.Label)
		}
		n.Lines[line.Label] = line.Text
	}
	if s.Choices != nil {
		return Click("by hand")(s)
	}

	var typed ask.Answer
	for _, f := range s.Fields {
		for label, text := range n.Lines {
			if strings.Contains(strings.ToLower(f.Label), strings.ToLower(label)) {
				typed = append(typed, text)
				break
			}
		}
	}
	return Response{Answer: typed}
}

// Key returns the paper key that the user has written down.
func (n *Notepad) Key() seal.Key {
	n.t.Helper()
	var lines []string
	for i := range keyring.PaperLines {
		lines = append(lines, n.Lines[fmt.Sprint("Line ", i+1)])
	}
	key, err := keyring.ParsePaper(strings.Join(lines, "\n"))
	testfiles.Must(n.t, err)
	return key
}

// PrintedPage contains the pieces of text on a page of the recovery sheet, in their order.
type PrintedPage []string

// pdfText matches a piece of text in a PDF file that is not compressed.
var pdfText = regexp.MustCompile(`\((.*?)\) ?Tj`)

// ReadPage returns the text of a PDF file that is not compressed.
func ReadPage(pdf []byte) (page PrintedPage) {
	for _, piece := range pdfText.FindAllSubmatch(pdf, -1) {
		page = append(page, string(piece[1]))
	}
	return page
}

// After returns the text next to the label of a field, or "".
func (page PrintedPage) After(label string) string {
	label = strings.Replace(label, "at the bottom", "of this sheet", 1)
	if i := slices.Index(page, label); i >= 0 && i+1 < len(page) {
		return page[i+1]
	}
	return ""
}

// Respond types what a screen asks for from the page.
func (page PrintedPage) Respond(s Screen) (r Response) {
	for _, f := range s.Fields {
		r.Answer = append(r.Answer, page.After(f.Label))
	}
	return r
}

// Key returns the four lines, as in a file for --paper-key.
func (page PrintedPage) Key() (text string) {
	for i := range keyring.PaperLines {
		text += page.After(fmt.Sprint("Line ", i+1)) + "\n"
	}
	return text
}

// Card returns the address of the first server and the code, as in a file for --card.
func (page PrintedPage) Card() string {
	server := slices.IndexFunc(page, func(text string) bool { return strings.HasSuffix(text, "'s server") })
	return page[server+1] + "   " + page.After("Code")
}

// Printer prints each page that a flow offers.
type Printer struct{ Last PrintedPage }

// Respond reacts to all screens of a printed page.
func (p *Printer) Respond(s Screen) Response {
	if s.Choices != nil {
		return Click("Print it")(s)
	}
	p.Last = ReadPage(s.Papers[0].PDF)
	return p.Last.Respond(s)
}
