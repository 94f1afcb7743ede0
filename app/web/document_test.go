package web

import (
	"archive/zip"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"coffer/test/testfiles"
)

func zipped(t *testing.T, member, content string) string {
	t.Helper()
	var file strings.Builder
	archive := zip.NewWriter(&file)
	w, err := archive.Create(member)
	testfiles.Must(t, err)
	_, err = io.WriteString(w, content)
	testfiles.Must(t, err)
	testfiles.Must(t, archive.Close())
	return file.String()
}

func TestDocumentText(t *testing.T) {
	odt := func(content string) string { return zipped(t, "content.xml", content) }
	for _, c := range []struct{ name, file, want string }{
		{"letter.ODT", odt(`<office:text><text:tracked-changes><text:p>cut</text:p></text:tracked-changes>
			<text:h>Dear<text:s/>Paul</text:h><text:p>How <text:span>are</text:span> you?</text:p></office:text>`),
			"Dear Paul\nHow are you?"},
		{"letter.docx", zipped(t, "word/document.xml", `<w:p><w:r><w:t>De</w:t><w:t>ar</w:t><w:tab/></w:r></w:p>
			<w:p><w:pPr><w:tab/></w:pPr><w:instrText>PAGE</w:instrText><w:t>Paul</w:t></w:p>`), "Dear\t\nPaul"},
		{"long.odt", odt("<p>a" + strings.Repeat("é", maxPreview) + "</p>"), "a" + strings.Repeat("é", maxPreview/2-1) + "\n…"},
		{"bomb.odt", odt("<a><p>start</p>" + strings.Repeat(" ", maxDocumentXML) + "<p>end</p></a>"), "start\n…"},
		{"entity.odt", odt(`<!DOCTYPE p [<!ENTITY x SYSTEM "file:///etc/passwd">]><p>&x;</p>`), ""},
		{"other.docx", odt("<p>text</p>"), ""},
		{"truncated.odt", "PK\x03\x04", ""},
	} {
		got, err := documentText(c.name, io.NewSectionReader(strings.NewReader(c.file), 0, int64(len(c.file))))
		if got != c.want || err != nil {
			t.Errorf("%s: got %.60q, %v", c.name, got, err)
		}
	}

	unreadable := (*os.File)(nil)
	if _, err := documentText("letter.odt", io.NewSectionReader(unreadable, 0, 100)); err == nil {
		t.Error("a read error was dropped")
	}
}

func TestVersionChooserInChromium(t *testing.T) {
	s := emptySite(t)
	b := newTab(t)
	pdf, err := samplePDF()
	testfiles.Must(t, err)
	s.write("tax.pdf", string(pdf)+"<script>parent.attacked = true</script>")
	s.write("letter.odt", zipped(t, "content.xml", "<p>Dear &lt;b>Paul</p>"))
	written := time.Date(2019, 5, 3, 12, 0, 0, 0, time.Local)
	testfiles.Must(t, os.Chtimes(s.home("letter.odt"), written, written))
	s.backUp(yesterday())
	s.write("letter.odt", zipped(t, "content.xml", "<p>Dear Anna</p>"))
	s.backUp(time.Now())

	b.signIn(s)
	b.open("/files/file?path=~/letter.odt")
	b.press(`[aria-label="Newer version"]`)
	b.wait(`document.querySelector("pre").innerText === "Dear Anna"`)
	b.press(`[aria-label="Older version"]`)
	b.wait(`document.querySelector("pre").innerText === "Dear <b>Paul"`)
	b.wait(`document.querySelector(".preview h2").innerText === "Modified 3 May 2019"`)

	b.press(`[rel=next]`)
	b.wait(`document.querySelector("iframe").contentDocument.contentType === "application/pdf" && !window.attacked`)
}
