package web

import (
	"bytes"
	"encoding/binary"
	"image"
	"image/draw"
	"image/jpeg"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// photo returns a black JPEG whose upper left quarter is white. Its EXIF data contains an orientation, and extra.
func photo(width, height int, orientation byte, extra []byte) []byte {
	m := image.NewRGBA(image.Rect(0, 0, width, height))
	draw.Draw(m, image.Rect(0, 0, width/2, height/2), image.White, image.Point{}, draw.Src)
	var b bytes.Buffer
	jpeg.Encode(&b, m, nil)
	exif := slices.Concat([]byte("Exif\x00\x00"), tiff(orientation), extra)
	return slices.Concat(binary.BigEndian.AppendUint16([]byte("\xff\xd8\xff\xe1"), uint16(2+len(exif))), exif, b.Bytes()[2:])
}

// tiff returns the beginning of EXIF data, and of most RAW photos.
func tiff(orientation byte) []byte {
	return append([]byte("MM\x00*\x00\x00\x00\x08\x00\x01\x01\x12\x00\x03\x00\x00\x00\x01\x00"), orientation, 0, 0, 0, 0, 0, 0)
}

// claiming returns a small JPEG whose header claims a size. sof is 0xc0, or 0xc2 for a progressive one.
func claiming(sof, size byte) []byte {
	return bytes.Replace(photo(8, 8, 1, nil), []byte("\xc0\x00\x11\x08\x00\x08\x00\x08"), []byte{sof, 0, 0x11, 8, size, 0, size, 0}, 1)
}

// scans returns a grey progressive JPEG with n scans that add nothing.
func scans(n int) []byte {
	size := "\xff\xc2\x00\x0b\x08\x00\x08\x00\x08\x01\x01\x11\x00"
	codes := "\xff\xc4\x00\x14\x10\x01" + strings.Repeat("\x00", 16)
	return []byte("\xff\xd8" + size + codes + strings.Repeat("\xff\xda\x00\x08\x01\x01\x00\x01\x3f\x10\x00", n) + "\xff\xd9")
}

func TestShrink(t *testing.T) {
	small := photo(160, 120, 1, nil)
	camera := append(photo(960, 720, 6, small), make([]byte, quickBytes)...)
	for _, c := range []struct {
		name, size string
		file       []byte
		want       image.Point // zero: no picture
		white      image.Point // a pixel of the white quarter
	}{
		{"thumbnail", "quick", camera, image.Pt(120, 160), image.Pt(110, 10)},
		{"turned right", "tile", camera, image.Pt(360, 480), image.Pt(350, 10)},
		{"turned left", "tile", photo(160, 120, 8, nil), image.Pt(120, 160), image.Pt(10, 150)},
		{"upside down", "tile", photo(160, 120, 3, nil), image.Pt(160, 120), image.Pt(150, 110)},
		{"mirrored", "tile", photo(160, 120, 2, nil), image.Pt(160, 120), image.Pt(150, 10)},
		{"wrong orientation", "tile", photo(160, 120, 9, nil), image.Pt(160, 120), image.Pt(10, 10)},
		{"RAW", "large", slices.Concat(tiff(8), small, photo(640, 480, 1, nil), small), image.Pt(480, 640), image.Pt(10, 630)},
		{name: "truncated", size: "tile", file: small[:len(small)-100]},
		{"progressive", "tile", scans(10), image.Pt(8, 8), image.Pt(0, 0)},
		{name: "endless scans", size: "tile", file: scans(1000)},
		{name: "empty", size: "tile"},
		{name: "script", size: "large", file: []byte(`<svg xmlns="http://www.w3.org/2000/svg" onload="alert(1)"/>`)},
		{name: "only headers", size: "tile", file: bytes.Repeat([]byte("\xff\xd8\xff\xfe\x00\x02"), 100_000)},
	} {
		b, err := shrink(t.Context(), io.NewSectionReader(bytes.NewReader(c.file), 0, int64(len(c.file))), c.size)
		if m, _ := jpeg.Decode(bytes.NewReader(b)); (err != nil) != (c.want == image.Point{}) {
			t.Errorf("%s: %v", c.name, err)
		} else if m != nil {
			if red, _, _, _ := m.At(c.white.X, c.white.Y).RGBA(); m.Bounds().Max != c.want || red < 0x8000 {
				t.Errorf("%s: size %v, red %d", c.name, m.Bounds().Max, red)
			}
		}
	}
	// The service must not even try to decode a picture that needs gigabytes.
	if memoryFor(claiming(0xc0, 0x20)) == 0 || memoryFor(claiming(0xc2, 0x20)) > 0 || memoryFor(claiming(0xc0, 0xff)) > 0 {
		t.Error("the limit must allow 67 megapixels, but not progressive ones, and not 4,000")
	}
}

// A photo that was spoiled without a change of its size and time does not get the tile of its good version.
func TestTileOfOtherVersion(t *testing.T) {
	s := emptySite(t)
	c, good := s.client(t), string(photo(64, 48, 1, nil))
	for _, content := range []string{good, strings.Repeat("x", len(good))} {
		s.write("new", content)
		os.Chtimes(s.home("new"), yesterday(), yesterday())
		os.Rename(s.home("new"), s.home("1.jpg"))
		s.backUp(time.Now())
		if resp, tile := s.get(t, c, "/restore/image?path=~/1.jpg&size=tile"); (tile != "") != (content == good) {
			t.Errorf("%s with %d bytes", resp.Status, len(tile))
		}
	}
}
