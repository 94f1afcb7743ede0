package sheet

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"codeberg.org/go-pdf/fpdf"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/unicode/norm"

	"coffer/keyring"
)

// HeirPage is the text on the printed sheets of the heirs.
type HeirPage struct {
	Owner   string   // such as "Anna"
	People  []string // name and telephone number of each of the [keyring.HeirCount]
	Place   string   // where the disk is, in the owner's words
	Folders []string // of the disks that contain "Open the photos.html"; none if it is at the top
	Date    time.Time
}

// Handwritten returns the words that the PDF font cannot print. The sheet leaves a blank for each, to be filled in by
// hand.
func (h HeirPage) Handwritten() []string {
	all := strings.Fields(strings.Join(slices.Concat([]string{h.Owner, h.Place}, h.People, h.Folders), " "))
	return slices.DeleteFunc(all, func(word string) bool { return toWindows1252(word) != blank })
}

// blank is the line on which the owner writes a word by hand.
const blank = "______________"

// toWindows1252 encodes text for the standard PDF fonts. A word with an unsupported character is replaced by a line
// of underscores, to be filled in by hand.
func toWindows1252(text string) string {
	words := strings.Fields(norm.NFC.String(text))
	for i, word := range words {
		encoded, err := charmap.Windows1252.NewEncoder().String(word)
		if err != nil {
			encoded = blank
		}
		words[i] = encoded
	}
	return strings.Join(words, " ")
}

// PDF renders the printout that gives an heir instructions and their share s of the key. It uses the largest font that
// fits on one page.
func (h HeirPage) PDF(s keyring.HeirSheet) ([]byte, error) {
	for size := 13.5; size >= 12; size -= 0.5 {
		if f := h.draw(s, size); f.PageNo() == 1 {
			var b bytes.Buffer
			err := f.Output(&b)
			return b.Bytes(), err
		}
	}
	return nil, errors.New("the names and the disk's location are too long for one page")
}

// draw lays out an heir's sheet with the given font size, in points.
func (h HeirPage) draw(s keyring.HeirSheet, size float64) *fpdf.Fpdf {
	p := heirWriter{Fpdf: newPage(fmt.Sprintf("Sheet %d", s.Person()), h.Date), size: size}
	p.SetMargins(heirMargin, 14, heirMargin)
	p.SetY(12)

	p.write("B", 22, 0, "%s’s photos and papers", h.Owner)
	p.text("Sheet %d of 3, for %s. Date of the sheets: %s.", s.Person(), h.People[s.Person()-1],
		keyring.SheetDate(h.Date))
	p.Ln(3)
	p.text("%s keeps copies of photos, letters and papers on a disk. The disk is locked. This sheet is half of its key. "+
		"Each of these two people has another half:", h.Owner)
	p.Ln(1)
	for i, person := range h.People {
		if i+1 != s.Person() {
			p.emphasis(person)
		}
	}

	p.head("What to do now")
	p.text("Nothing. Keep this sheet with your own important papers.")

	h.drawSteps(p)
	p.numbers(s)

	p.head("If somebody asks you for these numbers")
	p.text("Give them only to the two people above: face to face, or when you have called them yourself. "+
		"Voices can be faked. No bank, company or helpdesk needs them. Once a year, %s asks you for number 1, "+
		"to know that you still have this sheet. Number 1 alone is harmless.", h.Owner)

	p.head("Good to know")
	p.text("This sheet alone opens nothing. Two sheets and the disk open everything, even today. "+
		"This sheet is not a will: it does not say who may keep what. If you lose it, tell %s.", h.Owner)
	return p.Fpdf
}

// drawSteps draws the numbered instructions that tell the heirs how to open the backup disk.
func (h HeirPage) drawSteps(p heirWriter) {
	folder := ""
	if len(h.Folders) > 0 {
		folder = ", then its folder “" + strings.Join(h.Folders, "” or “") + "”"
	}

	p.head("If %s has died, or needs you to take over", h.Owner)
	p.text("There is no hurry, but do it within a year, because disks age. "+
		"Until then, keep %s’s phone, its contract and the computers. Many accounts send a code to the phone.", h.Owner)
	p.step(1, "Call one of the two people above. One is enough. Meet and bring both sheets.")
	p.step(2, "Fetch the disk together. %s wrote: “%s”", h.Owner, h.Place)
	p.step(3, "Plug it into any computer: Windows, Mac or Linux, but no phone or tablet. Turn off Wi-Fi.")
	p.emphasis("If the computer offers to format, erase or repair the disk, or to use it for Time Machine, press Cancel.")
	p.step(4, "Open the disk%s. Double-click the file “Open the photos”. A page opens and guides you. "+
		"If not, open “READ ME”. You cannot break anything, and someone you trust may help you.", folder)
	p.step(5, "The page asks for the nine numbers of two sheets. These are yours:")
}

// heirWriter draws the parts of a sheet for heirs. size is that of its ordinary text, in points.
type heirWriter struct {
	*fpdf.Fpdf
	size float64
}

// Dimensions of an heir's sheet, in mm.
const (
	heirMargin     = 16
	heirIndent     = 7
	heirLineHeight = 0.44 // for each point of the text
)

// write draws a paragraph. indent is in mm.
func (w heirWriter) write(style string, points, indent float64, format string, args ...any) {
	w.SetFont(sheetFont, style, points)
	w.SetX(heirMargin + indent)
	w.MultiCell(0, points*heirLineHeight, toWindows1252(fmt.Sprintf(format, args...)), "", "L", false)
}

func (w heirWriter) text(format string, args ...any) { w.write("", w.size, 0, format, args...) }

func (w heirWriter) emphasis(text string) { w.write("B", w.size, heirIndent, "%s", text) }

func (w heirWriter) head(format string, args ...any) {
	w.Ln(3)
	w.write("B", w.size+2, 0, format, args...)
}

func (w heirWriter) step(n int, format string, args ...any) {
	w.Ln(1)
	w.SetFont(sheetFont, "B", w.size)
	w.Cell(heirIndent, w.size*heirLineHeight, fmt.Sprintf("%d.", n))
	w.write("", w.size, heirIndent, format, args...)
}

// numbers draws the nine numbers that encode the heir's key share, in three rows.
func (w heirWriter) numbers(s keyring.HeirSheet) {
	for i := range keyring.SheetNumbers {
		// A row begins with some space, and its third number ends the line.
		lineBreaks := 0
		switch i % 3 {
		case 0:
			w.Ln(2.5)
		case 2:
			lineBreaks = 1
		}

		w.SetFont(sheetFont, "", 12)
		w.CellFormat(25, 11, fmt.Sprintf("Number %d", i+1), "", 0, "R", false, 0, "")
		w.SetFont(sheetFont, "B", 21)
		w.CellFormat(34, 11, s.Number(i+1), "1", lineBreaks, "C", false, 0, "")
	}
}
