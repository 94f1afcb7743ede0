package sheet

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"codeberg.org/go-pdf/fpdf"
	"rsc.io/qr"

	"coffer/keyring"
	"coffer/seal"
)

// The titles of the pages. They differ, because an owner who replaces one must not discard the other.
const (
	KeyTitle  = "coffer recovery sheet"
	CardTitle = "coffer password card"
)

// Text is the text on the recovery sheet or the card, next to the key or the card's code.
type Text struct {
	Host     string // the machine that printed it
	Date     time.Time
	Targets  []TargetText
	Servers  []Server // only for the card
	Download string   // the address of coffer; may be empty
	Number   string   // six digits
}

// TargetText describes a target on a printed page.
type TargetText struct {
	Text   string // such as `The disk "Backup", folder coffer`, or an address
	OnDisk bool
	Remote bool // it needs a login
}

const (
	sheetFont   = "Helvetica"
	sheetMono   = "Courier"
	qrSide      = 44.0 // mm
	sheetMargin = 20.0
	sheetWidth  = 210 - 2*sheetMargin
)

// newPage begins a document. Its page has the width of A4 and the height of US Letter, so it fits both kinds of paper.
func newPage(title string, date time.Time) *fpdf.Fpdf {
	f := fpdf.NewCustom(&fpdf.InitType{OrientationStr: "P", UnitStr: "mm", Size: fpdf.SizeType{Wd: 210, Ht: 279}})
	f.SetCompression(false)
	f.SetCatalogSort(true) // makes the result reproducible
	f.SetCreationDate(date)
	f.SetModificationDate(date)
	f.SetTitle(title, false)
	f.SetMargins(sheetMargin, sheetMargin, sheetMargin)
	f.SetAutoPageBreak(true, 12)
	f.AddPage()
	return f
}

// KeyPDF returns the page with the backup key.
func (t Text) KeyPDF(key seal.Key) ([]byte, error) {
	code, err := qr.Encode(keyring.QRText(key), qr.M)
	if err != nil {
		return nil, fmt.Errorf("drawing the QR code: %w", err)
	}

	return t.pdf(KeyTitle, func(p sheetWriter) {
		p.head("Your key")
		p.key(key, code)
		p.text("Keep this page in a safe place, away from the computer. Anyone who has it can read all your backups. " +
			"Never give it to anyone who asks for it, and do not take a photo.")

		t.drawTargets(p)
		t.drawSteps(p, "Then choose “My recovery sheet” and type the four lines.")
		if slices.ContainsFunc(t.Targets, func(target TargetText) bool { return target.OnDisk }) {
			p.text("Without coffer: if the folder on the disk has a file “Open the photos”, double-click that file.")
		}
	})
}

// CardAdvice tells the owner where to keep the card, and why.
const CardAdvice = "Keep it with your passport or in a password manager, but never at the provider that stores your backups. " +
	"Anyone who finds it gets ten guesses at your password, and can use them up."

// KeepSheetAdvice goes with every new card.
const KeepSheetAdvice = "A new card replaces only older cards. If you have a recovery sheet with your key, keep it: it stays valid."

// CardPDF renders the printed page for password recovery. It shows the secret code and the addresses of the key
// recovery servers.
func (t Text) CardPDF(code string) ([]byte, error) {
	return t.pdf(CardTitle, func(p sheetWriter) {
		p.head("Your card")
		p.secret("Code", code)
		p.Ln(1)
		for _, server := range t.Servers {
			p.labelled(server.Label(), server.Address)
		}
		p.Ln(1)
		if len(t.Servers) > 1 {
			p.text("Type all addresses, because a server may be off.")
		}
		p.text("You need this card together with your password, which you should not write on it. " + CardAdvice)
		p.text(KeepSheetAdvice)

		t.drawTargets(p)
		t.drawSteps(p, "Then choose “A card and a password”.")
	})
}

// Handwritten returns the words that the PDF font cannot print. The page leaves a blank for each, to be filled in by
// hand.
func (t Text) Handwritten() []string {
	texts := []string{t.Host}
	for _, server := range t.Servers {
		texts = append(texts, server.Label(), server.Address)
	}
	for _, target := range t.Targets {
		texts = append(texts, target.Text)
	}

	words := strings.Fields(strings.Join(texts, " "))
	return slices.DeleteFunc(words, func(word string) bool { return toWindows1252(word) != blank })
}

// The sizes of the text, in points.
const (
	maxFontSize = 13.0
	minFontSize = 8.0
)

// pdf renders a document whose content is drawn by the body function, in the largest font size that fits on one page.
// If even the smallest size does not fit, the text continues on further pages.
func (t Text) pdf(title string, body func(sheetWriter)) ([]byte, error) {
	p := t.draw(title, body, maxFontSize)
	for p.PageNo() > 1 && p.size > minFontSize {
		p = t.draw(title, body, p.size-0.5)
	}

	var b bytes.Buffer
	if err := p.Output(&b); err != nil {
		return nil, fmt.Errorf("drawing the %s: %w", title, err)
	}
	return b.Bytes(), nil
}

// draw lays out a page with the given font size, in points: the title, the content drawn by the body function, and
// the page's checksum at the bottom.
func (t Text) draw(title string, body func(sheetWriter), size float64) sheetWriter {
	p := sheetWriter{Fpdf: newPage(title, t.Date), size: size}
	p.SetY(15)
	p.write(sheetFont, "B", 24, 0, title)
	p.Ln(1)
	p.text(fmt.Sprintf("For the computer “%s”. Printed on %s.", t.Host, t.Date.Format("2 January 2006")))

	body(p)
	p.number(t.Number)
	return p
}

// drawTargets draws the list of backup targets. Each remote one gets a blank for noting where its login is kept, because
// even the vault does not store every login.
func (t Text) drawTargets(p sheetWriter) {
	p.head("Your backups")
	for _, target := range t.Targets {
		// The owner may have to type an address, so l, I and 1 must differ.
		font := sheetFont
		if target.Remote {
			font = sheetMono
		}
		p.write(font, "B", p.size, 0, target.Text)
		if target.Remote {
			p.fillIn("You may need a login to reach this place. Mine is kept:")
		}
		p.Ln(p.size * 0.2)
	}
}

// drawSteps draws the instructions for starting a recovery. The caller supplies the last sentence.
func (t Text) drawSteps(p sheetWriter, last string) {
	from := ""
	if t.Download != "" {
		from = " from " + t.Download
	}
	p.head("If this computer is lost")
	p.text("On any computer, install coffer" + from + ", open it, and choose “Get my files back”. " + last)
}

// sheetWriter draws the parts of a page. size is that of its ordinary text, in points.
type sheetWriter struct {
	*fpdf.Fpdf
	size float64
}

// lineHeight is the height of a line in mm, for each point of its text.
const lineHeight = 0.46

// write draws a paragraph. indent is in mm.
func (w sheetWriter) write(font, style string, points, indent float64, text string) {
	w.SetFont(font, style, points)
	w.SetX(sheetMargin + indent)
	w.MultiCell(0, points*lineHeight, toWindows1252(text), "", "L", false)
}

func (w sheetWriter) text(text string) { w.write(sheetFont, "", w.size, 0, text) }

func (w sheetWriter) head(text string) {
	w.Ln(w.size * 0.45)
	w.write(sheetFont, "B", w.size+3, 0, text)
	w.Line(sheetMargin, w.GetY(), sheetMargin+sheetWidth, w.GetY())
	w.Ln(2)
}

// fillIn draws text followed by a blank for the owner to fill in, which moves to the next line if space is short.
func (w sheetWriter) fillIn(text string) {
	const indent, shortest = 5, 70
	w.write(sheetFont, "", w.size-1, indent, text)

	left := sheetMargin + indent + w.GetStringWidth(text) + 3
	right := sheetMargin + sheetWidth
	if right-left < shortest {
		left = sheetMargin + indent + 1
		w.Ln(w.size * 0.6)
	}
	w.Line(left, w.GetY(), right, w.GetY())
}

// secret draws a label followed by a line of the paper key or the card's code, in large monospaced type.
func (w sheetWriter) secret(label, text string) {
	const height = 11
	w.SetFont(sheetFont, "", 12)
	w.CellFormat(17, height, label, "", 0, "", false, 0, "")
	w.SetFont(sheetMono, "B", 22)
	w.CellFormat(0, height, text, "", 1, "", false, 0, "")
}

// labelled draws a label followed by monospaced text that the owner may have to type. The text moves to the next line
// if the label is long.
func (w sheetWriter) labelled(label, text string) {
	const column = 48
	w.SetFont(sheetFont, "", w.size)
	if w.GetStringWidth(toWindows1252(label)) < column-2 {
		w.CellFormat(column, w.size*lineHeight, toWindows1252(label), "", 0, "", false, 0, "")
	} else {
		w.text(label)
	}
	w.write(sheetMono, "B", w.size, column, text)
}

// key draws the four lines of the paper key and its QR code.
func (w sheetWriter) key(key seal.Key, code *qr.Code) {
	w.Ln(2)
	top := w.GetY()
	for i, line := range keyring.Paper(key) {
		w.secret(fmt.Sprint("Line ", i+1), line)
	}

	module := qrSide / float64(code.Size)
	left := sheetMargin + sheetWidth - qrSide
	for y := range code.Size {
		for x := range code.Size {
			if code.Black(x, y) {
				w.Rect(left+float64(x)*module, top+float64(y)*module, module, module, "F")
			}
		}
	}
	w.SetY(top + qrSide + 5)
}

// number draws the footer, which shows the page's checksum in two groups of digits.
func (w sheetWriter) number(digits string) {
	const bottom, height = 254, 11
	half := len(digits) / 2
	w.SetY(max(w.GetY()+3, bottom))
	w.SetFont(sheetFont, "", 12)
	w.CellFormat(55, height, "The number of this sheet", "T", 0, "", false, 0, "")
	w.SetFont(sheetMono, "B", 22)
	w.CellFormat(0, height, digits[:half]+" "+digits[half:], "T", 1, "", false, 0, "")
}
