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
	People  []string // name and telephone number of each of the [keyring.Heirs]
	Place   string   // where the disk is, in the owner's words
	Folders []string // of the disks that contain "Open the photos.html"; none if it is at the top
	Made    time.Time
}

// Handwritten returns the words that the font cannot print. A sheet has an empty line for each of them.
func (h HeirPage) Handwritten() []string {
	all := strings.Fields(strings.Join(slices.Concat([]string{h.Owner, h.Place}, h.People, h.Folders), " "))
	return slices.DeleteFunc(all, func(word string) bool { return latin(word) != blank })
}

const blank = "______________"

// latin converts text for the standard fonts of PDF.
func latin(text string) string {
	words := strings.Fields(norm.NFC.String(text))
	for i, word := range words {
		var err error
		if words[i], err = charmap.Windows1252.NewEncoder().String(word); err != nil {
			words[i] = blank
		}
	}
	return strings.Join(words, " ")
}

// PDF returns one page with the numbers of s, in the largest type that fits.
func (h HeirPage) PDF(s keyring.HeirSheet) ([]byte, error) {
	for size := 13.5; size >= 12; size -= 0.5 {
		if f := h.draw(s, size); f.PageNo() == 1 {
			var b bytes.Buffer
			err := f.Output(&b)
			return b.Bytes(), err
		}
	}
	return nil, errors.New("the names and the place of the disk are too long for one page")
}

// draw draws a sheet with text of size points.
func (h HeirPage) draw(s keyring.HeirSheet, size float64) *fpdf.Fpdf {
	f := newPage(fmt.Sprintf("Sheet %d", s.Person()), h.Made)
	f.SetMargins(16, 14, 16)
	f.SetY(12)
	write := func(style string, points, indent float64, format string, args ...any) {
		f.SetFont(sheetFont, style, points)
		f.SetX(16 + indent)
		f.MultiCell(0, points*0.44, latin(fmt.Sprintf(format, args...)), "", "L", false)
	}
	head := func(format string, args ...any) { f.Ln(3); write("B", size+2, 0, format, args...) }
	text := func(format string, args ...any) { write("", size, 0, format, args...) }
	step := func(n int, format string, args ...any) {
		f.Ln(1)
		f.SetFont(sheetFont, "B", size)
		f.Cell(7, size*0.44, fmt.Sprintf("%d.", n))
		write("", size, 7, format, args...)
	}
	folder := ""
	if len(h.Folders) > 0 {
		folder = ", then its folder “" + strings.Join(h.Folders, "” or “") + "”"
	}

	write("B", 22, 0, "%s’s photos and papers", h.Owner)
	text("Sheet %d of 3, for %s. Date of the sheets: %s.", s.Person(), h.People[s.Person()-1], keyring.SheetDate(h.Made))
	f.Ln(3)
	text("%s keeps copies of photos, letters and papers on a disk. The disk is locked. This sheet is half of its key. "+
		"Each of these two people has another half:", h.Owner)
	f.Ln(1)
	for i, p := range h.People {
		if i+1 != s.Person() {
			write("B", size, 7, "%s", p)
		}
	}
	head("What to do now")
	text("Nothing. Keep this sheet with your own important papers.")
	head("If %s has died, or needs you to take over", h.Owner)
	text("There is no hurry, but do it within a year, because disks age. Until then, keep %s’s phone, its contract and the computers. "+
		"Many accounts send a code to the phone.", h.Owner)
	step(1, "Call one of the two people above. One is enough. Meet, and bring both sheets.")
	step(2, "Fetch the disk. %s wrote: “%s”", h.Owner, h.Place)
	step(3, "Plug it into any computer: Windows, Mac or Linux. A phone or tablet is not enough.")
	write("B", size, 7, "If the computer offers to format, erase or repair the disk, or to use it for Time Machine, press Cancel.")
	step(4, "Open the disk%s. Double-click the file “Open the photos”. A page appears, and guides you. "+
		"If not, open “READ ME”. You cannot break anything, and someone you trust may help you.", folder)
	step(5, "The page asks for the nine numbers of two sheets. These are yours:")
	for i := range keyring.SheetNumbers {
		if i%3 == 0 {
			f.Ln(2.5)
		}
		f.SetFont(sheetFont, "", 12)
		f.CellFormat(25, 11, fmt.Sprintf("Number %d", i+1), "", 0, "R", false, 0, "")
		f.SetFont(sheetFont, "B", 21)
		f.CellFormat(34, 11, s.Number(i+1), "1", i%3/2, "C", false, 0, "")
	}
	head("If somebody asks you for these numbers")
	text("Give them only to the two people above: face to face, or when you have called them yourself. Voices can be faked. "+
		"No bank, company or helpdesk needs them. Once a year, %s asks you for number 1, to know that you still have this sheet. "+
		"Number 1 alone is harmless.", h.Owner)
	head("Good to know")
	text("This sheet alone opens nothing. Two sheets and the disk open everything, also today. "+
		"This sheet is not a will: it does not say who may keep what. If you lose it, tell %s.", h.Owner)
	return f
}
