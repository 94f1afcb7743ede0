package web

import (
	"archive/zip"
	"encoding/xml"
	"errors"
	"io"
	"path"
	"slices"
	"strings"
)

// A document may be hostile, so these limits bound the memory and time that its preview takes.
const (
	maxDocument    = 100 << 20 // size of the file; the browser holds a whole PDF in memory
	maxZipRead     = 8 << 20   // bytes read from an archive, including its directory
	maxDocumentXML = 4 << 20   // bytes of XML after decompression
)

// officeFormat says where a zipped XML document keeps its text. Elements are listed by their local names.
type officeFormat struct {
	member string   // of the archive
	text   []string // elements that contain visible text
	hidden []string // elements to skip, such as deleted passages
}

var officeFormats = map[string]officeFormat{
	".odt":  {member: "content.xml", text: []string{"p", "h"}, hidden: []string{"tracked-changes", "annotation", "binary-data"}},
	".docx": {member: "word/document.xml", text: []string{"t"}, hidden: []string{"pPr", "del", "moveFrom", "Fallback"}},
}

// separators has the white space that follows an element in either format.
var separators = map[string]string{"p": "\n", "h": "\n", "br": "\n", "line-break": "\n", "tab": "\t", "s": " "}

// documentText returns the start of an ODT or DOCX file as plain text. It returns "" for other files, including
// malformed and encrypted documents, and an error only if the backup cannot be read.
func documentText(name string, f *io.SectionReader) (string, error) {
	format, known := officeFormats[strings.ToLower(path.Ext(name))]
	if !known || f.Size() > maxDocument {
		return "", nil
	}

	source := &limitedReaderAt{from: f, left: maxZipRead}
	archive, err := zip.NewReader(source, f.Size())
	if err != nil {
		return "", source.err
	}
	i := slices.IndexFunc(archive.File, func(member *zip.File) bool { return member.Name == format.member })
	if i < 0 {
		return "", nil
	}
	content, err := archive.File[i].Open()
	if err != nil {
		return "", source.err
	}
	defer content.Close()

	raw, complete := format.extract(io.LimitReader(content, maxDocumentXML))
	text := strings.TrimSpace(plainText(raw))
	if text != "" && !complete {
		text += cutMark
	}
	return text, source.err
}

// extract returns up to maxPreview bytes of the text in an XML document, and whether that is all of it.
func (f officeFormat) extract(content io.Reader) (text []byte, complete bool) {
	decoder := xml.NewDecoder(content)

	// These count the open elements, because RawToken keeps no stack that deep nesting could inflate.
	var open, inText, inHidden int
	count := func(element string, step int) {
		open += step
		if slices.Contains(f.text, element) {
			inText += step
		}
		if slices.Contains(f.hidden, element) {
			inHidden += step
		}
	}

	for len(text) < maxPreview {
		token, err := decoder.RawToken()
		if err != nil {
			return text, err == io.EOF && open == 0
		}

		switch token := token.(type) {
		case xml.StartElement:
			count(token.Name.Local, 1)
		case xml.EndElement:
			count(token.Name.Local, -1)
			if inHidden == 0 {
				text = append(text, separators[token.Name.Local]...)
			}
		case xml.CharData:
			if inText > 0 && inHidden == 0 {
				text = append(text, token...)
			}
		}
	}
	return text[:maxPreview], false
}

// limitedReaderAt reads a limited number of bytes in total. It records read errors, so that a damaged backup is not
// mistaken for a malformed document.
type limitedReaderAt struct {
	from io.ReaderAt
	left int
	err  error
}

func (r *limitedReaderAt) ReadAt(p []byte, off int64) (int, error) {
	r.left -= len(p)
	if r.left < 0 {
		return 0, errors.New("the document is too large for a preview")
	}

	n, err := r.from.ReadAt(p, off)
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}
