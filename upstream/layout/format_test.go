package layout

import (
	"bytes"
	"encoding/hex"
	"os"
	"regexp"
	"strings"
	"testing"
)

// The vectors in FORMAT.md were made without this package.
func TestVectors(t *testing.T) {
	raw, err := os.ReadFile("FORMAT.md")
	if err != nil {
		t.Fatal(err)
	}
	text := strings.ReplaceAll(string(raw), "x{118}", strings.Repeat("x", 118))

	rows := regexp.MustCompile("\\| `(.*)` \\| `(.*)` \\|").FindAllStringSubmatch(text, -1)
	if len(rows) < 5 {
		t.Errorf("only %d names found", len(rows))
	}
	for _, row := range rows {
		if got := Path(row[1]); got != row[2] {
			t.Errorf("%q has the path %q, want %q", row[1], got, row[2])
		}
	}

	file, err := hex.DecodeString(regexp.MustCompile("[0-9a-f]{80,}").FindString(text))
	if err != nil {
		t.Fatal(err)
	}
	info, err := ReadTail(bytes.NewReader(file), int64(len(file)))
	if err != nil || info.Size != 4 || info.Meta["k"] != "v" || info.ETag != "000102030405060708090a0b0c0d0e0f" {
		t.Errorf("got %+v, %v", info, err)
	}
}
