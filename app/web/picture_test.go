package web

import (
	"bytes"
	"encoding/binary"
	"image"
	"image/draw"
	"image/jpeg"
	"io"
	"net/http"
	"slices"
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

// jpegClaimingSize returns a small JPEG whose header claims a size. sof is 0xc0, or 0xc2 for a progressive one.
func jpegClaimingSize(sof, size byte) []byte {
	return bytes.Replace(photo(8, 8, 1, nil), []byte("\xc0\x00\x11\x08\x00\x08\x00\x08"), []byte{sof, 0, 0x11, 8, size, 0, size, 0}, 1)
}

func TestEmbedded(t *testing.T) {
	small := photo(160, 120, 1, nil)
	preview := photo(640, 480, 1, small)

	// After this padding, the end of the preview is not among the first previewBytes.
	padding := make([]byte, previewBytes-len(preview)+100)

	for _, c := range []struct {
		name        string
		thumbnail   bool
		file        []byte
		want        []byte // the JPEG inside the file; nil: none
		orientation byte
	}{
		{"thumbnail", true, photo(960, 720, 6, small), small, 6},
		{"wrong orientation", true, photo(960, 720, 9, small), small, 1},
		{"RAW", false, slices.Concat(tiff(8), small, preview, small), preview, 8},
		{"preview that ends late", false, slices.Concat(tiff(3), padding, preview), preview, 3},
		{name: "no thumbnail", thumbnail: true, file: small},
		{name: "huge thumbnail", thumbnail: true, file: photo(8, 8, 1, jpegClaimingSize(0xc0, 0x20))},
		{name: "huge preview", file: append(tiff(1), jpegClaimingSize(0xc0, 0xff)...)},
		{name: "truncated", thumbnail: true, file: append(tiff(1), small[:len(small)-100]...)},
		{name: "empty"},
		{name: "only headers", file: bytes.Repeat([]byte("\xff\xd8\xff\xfe\x00\x02"), 100_000)},
	} {
		r, err := embedded(io.NewSectionReader(bytes.NewReader(c.file), 0, int64(len(c.file))), c.thumbnail)
		if err != nil || (r == nil) != (c.want == nil) {
			t.Errorf("%s: a picture: %t, %v", c.name, r != nil, err)
		}
		if r == nil || c.want == nil {
			continue
		}

		got, err := io.ReadAll(r)
		if err != nil || !bytes.Equal(got[len(jpegHeader(1)):], c.want[len(jpegStart):]) {
			t.Errorf("%s: got %d bytes for a JPEG of %d, %v", c.name, len(got), len(c.want), err)
		}
		if _, err := jpeg.Decode(bytes.NewReader(got)); err != nil || orientation(got) != c.orientation {
			t.Errorf("%s: orientation %d, %v", c.name, orientation(got), err)
		}
	}
}

// The service sends the bytes of a file with a harmless type, and at most one range of them.
func TestImageBytes(t *testing.T) {
	const script = `<svg xmlns="http://www.w3.org/2000/svg" onload="alert(1)"/>`
	const page = "<html><script>alert(1)</script>"
	small := string(photo(64, 48, 1, nil))

	s := emptySite(t)
	s.write("a.jpg", small)
	s.write("b.svg", script)
	s.write("c.jpg", page)
	s.write("d.MOV", page)
	s.backUp(time.Now())
	c := s.client(t)

	for _, want := range []struct{ name, ranges, kind, body string }{
		{"a.jpg", "", "image/jpeg", small},
		{"b.svg", "", "application/octet-stream", script},
		{"c.jpg", "", "application/octet-stream", page},
		{"d.MOV", "bytes=1-4", "video/mp4", "html"},
		{"d.MOV", "bytes=1-4,6-7", "video/mp4", page},
	} {
		r, err := http.NewRequest(http.MethodGet, s.url+"/files/image?path=~/"+want.name, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Range", want.ranges)
		resp, err := c.Do(r)
		if err != nil {
			t.Fatal(err)
		}

		sandboxed := resp.Header.Get("Content-Security-Policy") == sandboxCSP
		if body := readBody(t, resp); body != want.body || resp.Header.Get("Content-Type") != want.kind || !sandboxed {
			t.Errorf("%s %s: %d bytes with %v", want.name, want.ranges, len(body), resp.Header)
		}
	}
}
