package layout

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"coffer/upstream"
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

func TestReadTailDetectsDamage(t *testing.T) {
	tail, _ := NewTail(4, map[string]string{"k": "v"})
	for name, file := range map[string][]byte{
		"truncated":        []byte("data"),
		"shorter content":  slices.Concat([]byte("dat"), tail),
		"written twice":    slices.Concat([]byte("data"), tail, []byte("data"), tail),
		"changed metadata": slices.Concat([]byte("dataK"), tail[1:]),
	} {
		info, err := ReadTail(bytes.NewReader(file), int64(len(file)))
		if !errors.Is(err, upstream.ErrDamaged) || info.Size != int64(len(file)) {
			t.Errorf("%s: got %+v, %v", name, info, err)
		}
	}
}

// A folder counts as a downloaded bucket only if it certainly has none of coffer's own files. Nothing is written to it.
func TestDetect(t *testing.T) {
	for _, own := range []string{"", Marker, Native.TargetFile()} {
		for _, result := range []error{nil, fs.ErrPermission} {
			form := Detect(func(path string) error {
				switch path {
				case Download.TargetFile():
					return nil
				case own:
					return result
				}
				return fs.ErrNotExist
			})
			if isDownload := own == ""; (form == Download) != isDownload || (form.CheckWritable() != nil) != isDownload {
				t.Errorf("if looking for %q returns %v, the form is %d", own, result, form)
			}
		}
	}
}
