package config

import (
	"errors"
	"os"
	"reflect"
	"strings"
	"testing"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"

	"coffer/internal/textfile"
)

// Whatever an editor, Windows or email has done to the file, it means the same, or the error names the cause.
func TestSettingsAsPeopleSaveThem(t *testing.T) {
	const clean = "host = \"Zoë\"\n\n[[target]]\nname = \"disk\"\npath = \"/srv/backup\"\n\n[keep]\nwithin = \"2 weeks\"\n"
	replace := func(pairs ...string) string { return strings.NewReplacer(pairs...).Replace(clean) }
	encode := func(e encoding.Encoding, text string) string {
		text, err := e.NewEncoder().String(text)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	unmarked := unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)
	want := mustLoad(t, write(t, clean))

	for name, tt := range map[string]struct{ text, err string }{
		"Windows line ends":         {text: replace("\n", "\r\n")},
		"mixed line ends":           {text: replace("\n\n", "\r\n\n")},
		"no last line end":          {text: strings.TrimSpace(clean)},
		"byte order mark":           {text: "\ufeff" + clean},
		"PowerShell":                {text: encode(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), replace("\n", "\r\n"))},
		"UTF-16, big-endian":        {text: encode(unicode.UTF16(unicode.BigEndian, unicode.UseBOM), clean)},
		"indented and padded":       {text: replace("\n", "  \n\t", " = ", "\t=  ")},
		"double spacing":            {text: replace("\n", "\n\n")},
		"capitalized":               {text: replace("host", "Host", "weeks", "Weeks")},
		"no-break space in a value": {text: replace("2 weeks", "2\u00a0weeks")},
		"curly quotes in a comment": {text: "# “mine”\n" + clean},

		"curly quotes":           {replace(`"disk"`, "“disk”"), `:4:8: unexpected character U+201C '“' at start of value: write straight quotes (")`},
		"German quotes":          {replace(`"disk"`, "„disk“"), "U+201E '„'"},
		"one curly quote":        {replace(`"disk"`, `"disk”`), `write straight quotes (") instead of ”`},
		"no-break space":         {replace("name = ", "name =\u00a0"), ":4:7: unexpected character U+00A0 at start of value: delete this invisible"},
		"no-break indentation":   {replace("name", "\u00a0name"), "U+00A0: delete this invisible"},
		"zero-width space":       {replace(`"disk"`, "\"disk\"\u200b"), "U+200B: delete this invisible"},
		"two files joined":       {replace("[keep]", "\ufeff[keep]"), "U+FEFF: delete this invisible"},
		"dash from a web page":   {clean + "daily = –1\n", "U+2013 '–'"},
		"ANSI":                   {encode(charmap.Windows1252, clean), "not text in UTF-8"},
		"UTF-16 without a mark":  {encode(unmarked, clean), "not text in UTF-8"},
		"appended by PowerShell": {clean + encode(unmarked, "daily = 7\r\n"), "not text in UTF-8"},
		"classic Mac line ends":  {replace("\n", "\r"), "carriage return"},
		"Windows path":           {replace("/srv/backup", `D:\Sicherung`), "single quotes"},
		"Windows path, accented": {replace("/srv/backup", `D:\Überall`), "U+00DC 'Ü'"},
		"Windows user folder":    {replace("/srv/backup", `C:\Users\anna`), "single quotes"},
		"quoted in a reply":      {"> " + replace("\n", "\n> "), ":1:1: invalid character at start of key: U+003E '>'"},
		"wrapped by email":       {replace("2 weeks", "2\nweeks"), ":8:"},
		"title line":             {"My settings\n" + clean, ":1:"},
	} {
		t.Run(name, func(t *testing.T) {
			file := write(t, tt.text)
			got, err := Load(file)
			if tt.err != "" {
				if err == nil || !strings.Contains(err.Error(), tt.err) || strings.ContainsAny(err.Error(), "âÂÃïÿ") {
					t.Errorf("got %v, want %q", err, tt.err)
				}
				return
			}

			if err != nil || !reflect.DeepEqual(got, want) {
				t.Fatalf("got %+v, %v", got, err)
			}
			if err := Add(file, &Settings{Folders: []Folder{{Path: "/a"}}}); err != nil {
				t.Fatal(err)
			}
			if edited := mustLoad(t, file); edited.Host != want.Host || edited.Keep != want.Keep || len(edited.Folders) != 1 {
				t.Errorf("after an edit: %+v", edited)
			}
		})
	}
}

func TestHugeSettingsAreRefused(t *testing.T) {
	file := write(t, minimal)
	if err := os.Truncate(file, 100<<20); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(file); !errors.Is(err, textfile.ErrTooLarge) {
		t.Errorf("got %v", err)
	}
}
