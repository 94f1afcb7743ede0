package web

import (
	"bytes"
	"encoding/binary"
	"image"
	"image/draw"
	"image/jpeg"
	"io"
	"slices"
	"testing"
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
