package keyring

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"codeberg.org/go-pdf/fpdf"
	"rsc.io/qr"

	"coffer/seal"
)

// Sheet is the text on a printed paper key, next to the key.
type Sheet struct {
	Host    string   // the machine that printed it
	Targets []string // names and addresses
	Made    time.Time
}

const (
	sheetFont   = "Helvetica"
	sheetMono   = "Courier"
	qrSide      = 46.0 // mm
	sheetMargin = 20.0
	sheetWidth  = 210 - 2*sheetMargin
)

// newPage begins a document. Its page has the width of A4 and the height of US Letter, so it fits both kinds of paper.
func newPage(title string, made time.Time) *fpdf.Fpdf {
	f := fpdf.NewCustom(&fpdf.InitType{OrientationStr: "P", UnitStr: "mm", Size: fpdf.SizeType{Wd: 210, Ht: 279}})
	f.SetCompression(false)
	f.SetCatalogSort(true) // makes the result reproducible
	f.SetCreationDate(made)
	f.SetModificationDate(made)
	f.SetTitle(title, false)
	f.SetMargins(sheetMargin, sheetMargin, sheetMargin)
	f.SetAutoPageBreak(true, 12)
	f.AddPage()
	return f
}

// PDF returns one page. It contains the backup key.
func (s Sheet) PDF(key seal.Key) ([]byte, error) {
	f := newPage("coffer paper key", s.Made)
	f.SetFont(sheetFont, "B", 20)
	f.CellFormat(0, 10, "coffer paper key", "", 1, "", false, 0, "")
	paragraph(f, 10, fmt.Sprintf("Opens the backups of %s. Printed on %s.", s.Host, s.Made.Format("2 January 2006")))
	f.Ln(4)
	if err := drawKey(f, key); err != nil {
		return nil, err
	}
	paragraph(f, 11, "Keep this page away from the computer. Anyone who has it can read all your backups. Never give it to anyone who asks for it.")
	f.Ln(5)
	facts(f, "To get your files back, install coffer on any machine and type:", "coffer recover")
	facts(f, "Your backups are here:", s.Targets...)
	var b bytes.Buffer
	if err := f.Output(&b); err != nil {
		return nil, fmt.Errorf("drawing the paper key: %w", err)
	}
	return b.Bytes(), nil
}

// drawKey draws the four lines and a QR code.
func drawKey(f *fpdf.Fpdf, key seal.Key) error {
	code, err := qr.Encode(qrText(key), qr.M)
	if err != nil {
		return fmt.Errorf("drawing the QR code: %w", err)
	}
	top := f.GetY()
	f.SetY(top + 3)
	for i, line := range Paper(key) {
		f.SetFont(sheetFont, "", 9)
		f.CellFormat(14, 10, fmt.Sprintf("Line %d", i+1), "", 0, "", false, 0, "")
		f.SetFont(sheetMono, "B", 16)
		f.CellFormat(sheetWidth-qrSide-20, 10, line, "", 1, "", false, 0, "")
	}
	f.SetFillColor(0, 0, 0)
	module := qrSide / float64(code.Size)
	left := sheetMargin + sheetWidth - qrSide
	for y := range code.Size {
		for x := range code.Size {
			if code.Black(x, y) {
				f.Rect(left+float64(x)*module, top+float64(y)*module, module, module, "F")
			}
		}
	}
	f.SetY(top + qrSide + 6)
	return nil
}

// qrText returns the text of the QR code, for [ParsePaper].
func qrText(key seal.Key) string {
	lines := Paper(key)
	return paperMark + strings.ReplaceAll(strings.Join(lines[:], ""), "-", "")
}

// facts draws a title and lines. Without lines, it draws nothing.
func facts(f *fpdf.Fpdf, title string, lines ...string) {
	if len(lines) == 0 {
		return
	}
	paragraph(f, 10, title)
	f.SetFont(sheetMono, "", 10)
	for _, l := range lines {
		f.MultiCell(0, 5, plain("  "+l), "", "L", false)
	}
	f.Ln(3)
}

func paragraph(f *fpdf.Fpdf, points float64, s string) {
	f.SetFont(sheetFont, "", points)
	f.MultiCell(0, points*0.5, plain(s), "", "", false)
}

// plain replaces characters that the standard fonts of PDF do not have.
func plain(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, s)
}
