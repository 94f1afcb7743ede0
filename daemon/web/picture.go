package web

import (
	"bytes"
	"context"
	"errors"
	"image"
	"image/color"
	_ "image/gif" // for image.Decode
	"image/jpeg"
	_ "image/png" // for image.Decode
	"io"
	"math"
	"net/http"
	"sync"
	"time"

	"github.com/bep/imagemeta"
	"golang.org/x/image/draw"
	"golang.org/x/image/math/f64"
	"golang.org/x/sync/semaphore"
)

const (
	tilePixels  = 480 * 360
	largePixels = 1800 * 1200

	quickBytes    = 128 << 10 // the thumbnail of a camera is in this first part of a photo
	searchBytes   = 8 << 20   // the preview of a RAW photo begins in this first part
	originalBytes = 64 << 20  // the largest picture that the browser gets as it is
	decodeBytes   = 400 << 20 // memory for all pictures that are decoded at the same time
	maxScans      = 64        // of a JPEG; real ones have about 10

	keptTiles = 1000 // of about 30 kB
	tileLife  = 10 * time.Minute
)

var (
	errNoPicture = errors.New("the file has no picture that the page can show")
	decoding     = semaphore.NewWeighted(decodeBytes)
)

// image sends a picture of a file. If there is none, the answer is empty, and the view shows an icon. The sizes are:
//
//	quick  the thumbnail that the camera has put into the file; it is blurred, but needs only one chunk
//	tile   a sharp picture for the grid
//	large  the file itself, or the preview in a RAW photo
func (w *Web) image(rw http.ResponseWriter, r *http.Request) error {
	all, err := w.picked(r)
	if err != nil {
		return err
	}
	v, size := all[0], r.FormValue("size")
	key := tileKey{v.Backup.ID, v.Inside}
	picture := w.tiles.get(key)
	if picture == nil || size == "large" {
		f, kind, err := v.open(r.Context())
		if err != nil {
			return err
		}
		// The service does not decode WebP, because the header of such a file does not limit the memory.
		if (size == "large" && showable(kind) || size == "tile" && kind == "image/webp") && f.Size() <= originalBytes {
			return w.sendFile(rw, v.Name(), kind, f)
		}
		if picture, err = shrink(r.Context(), f, size); err != nil {
			rw.WriteHeader(http.StatusNoContent)
			return nil
		}
		if size == "tile" {
			w.tiles.put(key, picture)
		}
	}
	return w.sendFile(rw, v.Name(), "image/jpeg", io.NewSectionReader(bytes.NewReader(picture), 0, int64(len(picture))))
}

// showable reports whether browsers show files of a media type as pictures, without running anything in them.
func showable(kind string) bool {
	return kind == "image/jpeg" || kind == "image/png" || kind == "image/gif" || kind == "image/webp"
}

// shrink returns an upright JPEG of the picture in a file, in one of the sizes of [Web.image].
func shrink(ctx context.Context, f *io.SectionReader, size string) ([]byte, error) {
	pixels, first := tilePixels, int64(searchBytes)
	switch size {
	case "quick":
		first = quickBytes
	case "large":
		pixels = largePixels
	}
	head := make([]byte, min(f.Size(), first))
	if _, err := io.ReadFull(f, head); err != nil {
		return nil, err
	}
	at, memory := findPicture(head, size == "quick" && f.Size() > first)
	if memory == 0 {
		return nil, errNoPicture
	}
	if err := decoding.Acquire(ctx, memory); err != nil {
		return nil, err
	}
	defer decoding.Release(memory)
	whole, _, err := image.Decode(&impatient{ctx: ctx, r: io.MultiReader(bytes.NewReader(head[at:]), f)})
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	err = jpeg.Encode(&b, scale(whole, orientation(head), pixels), &jpeg.Options{Quality: 82})
	return b.Bytes(), err
}

// findPicture looks at the beginning of a file. It chooses the file itself, or otherwise the largest JPEG inside it. If
// thumbnail is set, it chooses the first JPEG inside it. It returns the offset of the picture, and the bytes of memory
// that decoding needs. If no picture fits into decodeBytes, memory is 0.
func findPicture(head []byte, thumbnail bool) (best int, memory int64) {
	const most = 16 // a hostile file may have millions of headers
	for at, n := 0, 0; n < most; n++ {
		if need := memoryFor(head[at:]); need > memory && (at > 0 || !thumbnail) {
			if best, memory = at, need; at == 0 || thumbnail {
				break
			}
		}
		next := bytes.Index(head[min(at+1, len(head)):], []byte("\xff\xd8\xff"))
		if next < 0 {
			break
		}
		at += 1 + next
	}
	return best, memory
}

// memoryFor estimates the bytes that decoding the picture at the beginning of b needs. It returns 0 if there is no
// picture, or if it needs more than decodeBytes.
func memoryFor(b []byte) int64 {
	r := bytes.NewReader(b)
	c, format, err := image.DecodeConfig(r)
	perPixel := int64(16) // for a progressive JPEG, and for an interlaced PNG with 16 bits
	progressive := bytes.Contains(b[:len(b)-r.Len()], []byte("\xff\xc2\x00"))
	if format == "jpeg" && c.ColorModel == color.YCbCrModel && !progressive {
		perPixel = 4
	}
	pixels := int64(c.Width) * int64(c.Height)
	if err != nil || pixels > decodeBytes/perPixel {
		return 0
	}
	return pixels * perPixel
}

// impatient is a reader that fails when ctx is done, so that decoding stops when the user scrolls on. It also
// fails after maxScans: a scan of 50 bytes can make the decoder visit all pixels, so a small file could take minutes.
type impatient struct {
	ctx   context.Context
	r     io.Reader
	last  uint32 // the last four bytes
	scans int
}

func (r *impatient) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := r.r.Read(p)
	for _, b := range p[:n] {
		if r.last = r.last<<8 | uint32(b); r.last&^7 == 0xffda0008 { // the marker, and a length from 8 to 15
			r.scans++
		}
	}
	if r.scans > maxScans {
		return 0, errNoPicture
	}
	return n, err
}

// turns contains the matrix that makes a picture upright, for each EXIF orientation.
var turns = [][4]float64{
	1: {1, 0, 0, 1}, 2: {-1, 0, 0, 1}, 3: {-1, 0, 0, -1}, 4: {1, 0, 0, -1},
	5: {0, 1, 1, 0}, 6: {0, -1, 1, 0}, 7: {0, -1, -1, 0}, 8: {0, 1, -1, 0},
}

// orientation returns the one of turns that the EXIF data of a JPEG or RAW photo asks for.
func orientation(head []byte) [4]float64 {
	turn := turns[1]
	o := imagemeta.Options{R: bytes.NewReader(head), ImageFormat: imagemeta.TIFF, Sources: imagemeta.EXIF}
	if head[0] == 0xff {
		o.ImageFormat = imagemeta.JPEG
	}
	o.HandleTag = func(tag imagemeta.TagInfo) error {
		if n, _ := tag.Value.(uint16); tag.Tag == "Orientation" && n >= 1 && n <= 8 {
			turn = turns[n]
			return imagemeta.ErrStopWalking
		}
		return nil
	}
	_, _ = imagemeta.Decode(o) // a picture without EXIF data is upright
	return turn
}

// scale turns a picture, and reduces it to a number of pixels. It goes through twice the size, because one cheap step
// would leave jagged lines, and a good filter takes as long as decoding.
func scale(src image.Image, turn [4]float64, pixels int) image.Image {
	w, h := float64(src.Bounds().Max.X), float64(src.Bounds().Max.Y)
	k := 2 * min(1, math.Sqrt(float64(pixels)/(w*h)))
	x, y := k*(turn[0]*w+turn[1]*h), k*(turn[2]*w+turn[3]*h) // where the far corner goes
	small := image.NewRGBA(image.Rect(0, 0, max(1, int(math.Abs(x)/2)), max(1, int(math.Abs(y)/2))))
	twice := image.NewRGBA(image.Rectangle{Max: small.Rect.Max.Mul(2)})
	draw.Draw(twice, twice.Rect, image.White, image.Point{}, draw.Src) // JPEG has no transparency
	matrix := f64.Aff3{k * turn[0], k * turn[1], max(0, -x), k * turn[2], k * turn[3], max(0, -y)}
	draw.ApproxBiLinear.Transform(twice, matrix, src, src.Bounds(), draw.Over, nil)
	draw.ApproxBiLinear.Scale(small, small.Rect, twice, twice.Rect, draw.Src, nil)
	return small
}

// tiles keeps the sharp pictures of the grid in memory, because the browser must not cache them on its disk.
type tiles struct {
	mu  sync.Mutex
	all map[tileKey][]byte
}

// tileKey identifies a version of a file. Its size and time would not do, because a spoiled file may keep them.
type tileKey struct{ backup, path string }

func (t *tiles) get(k tileKey) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.all[k]
}

func (t *tiles) put(k tileKey, picture []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.all == nil || len(t.all) >= keptTiles {
		t.all = make(map[tileKey][]byte)
	}
	t.all[k] = picture
	time.AfterFunc(tileLife, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.all, k)
	})
}
