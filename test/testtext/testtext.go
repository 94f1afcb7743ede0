// Package testtext changes the text of a secret as editors, Windows and email do.
package testtext

import (
	"maps"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

// Saved returns the files that editors and shells write for the given lines, by name. No line changes.
func Saved(t testing.TB, lines ...string) map[string]string {
	unix, windows := strings.Join(lines, "\n")+"\n", strings.Join(lines, "\r\n")+"\r\n"
	utf16 := func(order unicode.Endianness) string {
		encoded, err := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(windows)
		if err != nil {
			t.Fatal(err)
		}
		return encoded
	}

	return map[string]string{
		"clean":           unix,
		"no line end":     strings.Join(lines, "\n"),
		"CRLF":            windows,
		"CR":              strings.Join(lines, "\r") + "\r",
		"blank lines":     "\r\n" + windows + "\r\n\r\n",
		"byte order mark": "\ufeff" + windows,
		"UTF-16":          utf16(unicode.LittleEndian),
		"UTF-16BE":        utf16(unicode.BigEndian),
	}
}

// Pasted is like [Saved], and adds files with text around the lines.
func Pasted(t testing.TB, lines ...string) map[string]string {
	around := func(before, after string) string {
		return before + strings.Join(lines, after+"\n"+before) + after + "\n"
	}
	all := Saved(t, lines...)
	maps.Copy(all, map[string]string{
		"outer spaces":      around("\t ", " "),
		"no-break spaces":   around("\u00a0", "\u00a0"),
		"zero-width spaces": around("\u200b", "\u200b"),
		"a title":           "For my laptop, 2027\n\n" + around("", ""),
		"a label":           "Secret:\n" + around("", ""),
		"a reply":           "On Monday, Anna wrote:\n>\n" + around("> ", "") + "\nSent from my phone\n",
	})
	return all
}

// Mailed is like [Pasted], and adds files in which the spaces and hyphens inside the lines have changed.
func Mailed(t testing.TB, lines ...string) map[string]string {
	text := strings.Join(lines, "\n") + "\n"
	all := Pasted(t, lines...)
	maps.Copy(all, map[string]string{
		"HTML spaces":      strings.ReplaceAll(text, "  ", "\u00a0 "),
		"tabs":             strings.ReplaceAll(text, " ", "\t"),
		"en dashes":        strings.ReplaceAll(text, "-", "–"),
		"no-break hyphens": strings.ReplaceAll(text, "-", "\u2011"),
		"minus signs":      strings.ReplaceAll(text, "-", "\u2212"),
		"soft hyphens":     strings.ReplaceAll(text, "-", "-\u00ad"),
		"a nested reply":   ">> " + strings.Join(lines, "\n>> "),
		"quotation marks":  "It is “" + strings.TrimSpace(text) + "”.\n",
	})
	return all
}
