package web

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"image/jpeg"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/bep/imagemeta"

	"coffer/machine"
)

// The service never decodes images, because a photo may be malicious and this process holds the key. It serves the
// raw bytes and leaves rendering to assets/media.js.

const (
	thumbnailBytes  = 128 << 10 // the thumbnail of a camera is in this first part of a photo
	thumbnailPixels = 1 << 20
	previewBytes    = 8 << 20 // the preview of a RAW photo begins in this first part
	previewPixels   = 128 << 20
)

// image serves a photo or video, with support for range requests. The "part" field selects a JPEG embedded by the
// camera instead, and yields an empty response if there is none:
//
//	thumbnail  the first JPEG, which is blurry but needs only one chunk
//	preview    the largest JPEG, since browsers cannot display RAW data
func (w *Web) image(rw http.ResponseWriter, r *http.Request) error {
	all, err := w.picked(r.Context(), r.Form)
	if err != nil {
		return err
	}
	v := all[0]
	defer v.Listing.Target.DiskUse().Hold()()

	f, sniffed, err := v.open(r.Context())
	if err != nil {
		return err
	}
	if part := r.FormValue("part"); part != "" {
		return w.sendEmbedded(rw, v.Name(), f, part == "thumbnail")
	}

	// Each range may cost a chunk, so a request with several ranges gets the whole file.
	if strings.Contains(r.Header.Get("Range"), ",") {
		r.Header.Del("Range")
	}
	return w.send(rw, v.Name(), mediaType(v.Name(), sniffed), func() error {
		// On error the response falls short of its Content-Length, which the browser detects.
		http.ServeContent(rw, r, "", time.Time{}, f)
		return nil
	})
}

// mediaType returns an image or video MIME type, or application/octet-stream. It never returns a type that can
// contain scripts, such as SVG.
func mediaType(name, sniffed string) string {
	switch {
	case showable(sniffed), sniffed == "video/webm":
		return sniffed
	case hasExtension(name, videoExtensions):
		return "video/mp4"
	}
	return "application/octet-stream"
}

// showable reports whether browsers show files of a media type as pictures, without running anything in them.
func showable(kind string) bool {
	return kind == "image/jpeg" || kind == "image/png" || kind == "image/gif" || kind == "image/webp"
}

// Extensions of the files shown in the grid.
const (
	photoExtensions = ".jpg .jpeg .png .gif .webp .heic .heif .avif .tif .tiff"
	rawExtensions   = ".arw .cr2 .cr3 .dng .nef .orf .pef .raf .rw2"
	videoExtensions = ".mp4 .m4v .mov .avi .mts .mpg .mpeg .3gp .mkv .webm .wmv"
)

func hasExtension(name, extensions string) bool {
	extension := strings.ToLower(path.Ext(name))
	for candidate := range strings.FieldsSeq(extensions) {
		if candidate == extension {
			return true
		}
	}
	return false
}

// sendEmbedded sends a photo's embedded thumbnail or preview, or 204 No Content if it has none.
func (w *Web) sendEmbedded(rw http.ResponseWriter, name string, f *io.SectionReader, thumbnail bool) error {
	picture, err := embedded(f, thumbnail)
	if err != nil {
		return err
	}
	if picture == nil {
		rw.WriteHeader(http.StatusNoContent)
		return nil
	}

	return w.send(rw, name, "image/jpeg", func() error {
		_, err := io.Copy(rw, picture)
		return err
	})
}

// embedded extracts the JPEG that the camera embedded in the photo f: the small thumbnail if thumbnail is set, and
// otherwise the large preview. The result is given the photo's EXIF orientation. It is nil if the photo has no such
// JPEG.
func embedded(f *io.SectionReader, thumbnail bool) (io.Reader, error) {
	limit := int64(previewBytes)
	if thumbnail {
		limit = thumbnailBytes
	}
	head := make([]byte, min(f.Size(), limit))
	if _, err := io.ReadFull(f, head); err != nil {
		return nil, fmt.Errorf("reading the beginning of a photo: %w", err)
	}

	start := findJPEG(head, thumbnail)
	if start == 0 {
		return nil, nil
	}
	header := bytes.NewReader(jpegHeader(orientation(head)))
	segments := head[start+len(jpegStart):]
	if n := jpegEnd(segments); n > 0 {
		return io.MultiReader(header, bytes.NewReader(segments[:n])), nil
	}
	if thumbnail {
		return nil, nil
	}

	// The preview ends somewhere after head. Browsers ignore the bytes that follow a JPEG.
	return io.MultiReader(header, bytes.NewReader(segments), f), nil
}

// jpegStart is the marker with which each JPEG file begins.
const jpegStart = "\xff\xd8"

// findJPEG returns the offset of a JPEG embedded in head, the first bytes of a photo, or 0 if there is none. It picks
// the first small JPEG if thumbnail is set, and otherwise the largest. It decodes only headers.
//
// The search begins at offset 1, because a JPEG at offset 0 is the photo itself.
func findJPEG(head []byte, thumbnail bool) (best int) {
	const maxHeaders = 16 // a hostile file may have millions

	at := 0
	var most int64
	for range maxHeaders {
		next := bytes.Index(head[min(at+1, len(head)):], []byte(jpegStart+"\xff"))
		if next < 0 {
			break
		}
		at += 1 + next

		size, err := jpeg.DecodeConfig(bytes.NewReader(head[at:]))
		if err != nil {
			continue
		}
		pixels := int64(size.Width) * int64(size.Height)
		if thumbnail && pixels <= thumbnailPixels {
			return at
		}
		if !thumbnail && pixels > most && pixels <= previewPixels {
			best = at
			most = pixels
		}
	}
	return best
}

// jpegEnd returns the offset just past a JPEG's end-of-image marker, or 0 if the marker is missing. segments is the
// data that follows the start-of-image marker. The markers are defined in ITU-T T.81, table B.1.
func jpegEnd(segments []byte) int {
	for at := 0; at+1 < len(segments); {
		marker := segments[at+1]
		restart := marker >= 0xd0 && marker <= 0xd7
		switch {
		case segments[at] != 0xff, marker == 0x00, marker == 0xff, restart:
			// These are bytes of the picture, padding, or markers without a length.
			at++
		case marker == 0xd9:
			// This is the marker "end of image".
			return at + 2
		case at+4 > len(segments):
			return 0
		default:
			// Skip the marker and its segment, which begins with its length.
			at += 2 + int(binary.BigEndian.Uint16(segments[at+2:]))
		}
	}
	return 0
}

// jpegHeader returns the start of a JPEG file with the given EXIF orientation. It replaces the start marker of an
// extracted preview, so that the preview is rotated like the original photo. Browsers ignore any later EXIF segment.
func jpegHeader(orientation byte) []byte {
	const (
		segment = "\xff\xe1\x00\x22Exif\x00\x00"
		tiff    = "MM\x00*\x00\x00\x00\x08\x00\x01"  // one entry follows
		entry   = "\x01\x12\x00\x03\x00\x00\x00\x01" // Orientation, one number of 16 bits
	)

	// The value of the entry is padded to four bytes. Four more zeros say that no further list of entries follows.
	return append([]byte(jpegStart+segment+tiff+entry), 0, orientation, 0, 0, 0, 0, 0, 0)
}

// orientation returns the EXIF orientation of a JPEG or RAW photo, from 1 to 8.
func orientation(head []byte) byte {
	options := imagemeta.Options{R: bytes.NewReader(head), ImageFormat: imagemeta.TIFF, Sources: imagemeta.EXIF}
	if bytes.HasPrefix(head, []byte(jpegStart)) {
		options.ImageFormat = imagemeta.JPEG
	}

	found := byte(1)
	options.HandleTag = func(tag imagemeta.TagInfo) error {
		n, _ := tag.Value.(uint16)
		if tag.Tag != "Orientation" || n < 1 || n > 8 {
			return nil
		}
		found = byte(n)
		return imagemeta.ErrStopWalking
	}

	// A photo without readable EXIF data counts as upright.
	_, _ = imagemeta.Decode(options)
	return found
}

// workerCSP is the policy of the worker that decodes HEIC photos. The worker can neither load nor send anything.
const workerCSP = "default-src 'none'; script-src 'wasm-unsafe-eval'"

// heicScript sends the script of the worker that decodes HEIC photos.
func (*Web) heicScript(rw http.ResponseWriter, _ *http.Request) error {
	own, err := files.ReadFile("assets/heic.js")
	if err != nil {
		return fmt.Errorf("reading the script of the HEIC decoder: %w", err)
	}
	return sendLibheif(rw, "libheif.js", "text/javascript; charset=utf-8", append([]byte("\n"), own...))
}

// heicCode sends the WebAssembly code of libheif.
func (*Web) heicCode(rw http.ResponseWriter, _ *http.Request) error {
	return sendLibheif(rw, "libheif.wasm", "application/wasm", nil)
}

// sendLibheif sends the named libheif file followed by suffix, or 204 No Content if libheif is not installed.
func sendLibheif(rw http.ResponseWriter, name, kind string, suffix []byte) error {
	content, err := readLibheif(name)
	if errors.Is(err, fs.ErrNotExist) {
		rw.WriteHeader(http.StatusNoContent)
		return nil
	}
	if err != nil {
		return fmt.Errorf("reading the HEIC decoder: %w", err)
	}

	rw.Header().Set("Content-Security-Policy", workerCSP)
	rw.Header().Set("Content-Type", kind)

	// This fails only if the browser has disconnected.
	_, _ = rw.Write(append(content, suffix...))
	return nil
}

// readLibheif returns the contents of the named file in the libheif directory, which is installed next to the restore
// programs.
func readLibheif(name string) ([]byte, error) {
	programs := machine.ProgramsDir()
	if programs == "" {
		return nil, fs.ErrNotExist
	}
	return os.ReadFile(filepath.Join(programs, "libheif", name))
}
