package keyring

import (
	"strings"
	"testing"
)

func TestLetterForHeirs(t *testing.T) {
	edit := func(pairs ...string) string { return strings.NewReplacer(pairs...).Replace(Letter) }
	const pin = "Dear family,\n\nThe PIN of my phone, and of its SIM card: 1948"

	for _, c := range []struct{ name, text, want string }{
		{"untouched", Letter, ""},
		{"only saved on Windows", "\ufeff" + edit("\n", "\r\n"), ""},
		{"answer in the line", edit("SIM card:", "SIM card: 1948"), pin},
		{"note with other line breaks", edit("SIM card:", "SIM card: 1948", "disk.\nIf", "disk. If"), pin},
		{"answer below", edit("insurances:\n", "insurances:\n\nFirst Bank:\n"),
			"Dear family,\n\nMy banks and insurances:\n\nFirst Bank:"},
		{"text after the note", Letter + "Be kind.", "Dear family,\n\nWhat else I want to say:\n\n\n\nBe kind."},
		{"own letter", "Dear Ben,\n\nRemember:\n", "Dear Ben,\n\nRemember:"},
	} {
		if got := LetterForHeirs(c.text); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
