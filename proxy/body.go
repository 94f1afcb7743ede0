package proxy

import (
	"bytes"
	"crypto/md5"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"hash"
	"io"
	"net/http"
	"strconv"

	"coffer/proxy/internal/s3"
	"coffer/proxy/internal/sign"
	"coffer/proxy/objects"
	"coffer/seal"
	"coffer/upstream"
)

const (
	maxObjectPut = 5 << 30 // bytes in one PUT or part

	// readAhead is how many bytes of a body of unknown size are buffered before it is stored. Most bodies are
	// shorter, so this reveals their size.
	readAhead = 1 << 20

	// Size and number of the buffers between the connection and the encryption of a long body.
	pipeBuffer  = 128 << 10
	pipeBuffers = 4
)

// lengthChecker is a reader that fails if a body exceeds limit or differs from its declared size.
type lengthChecker struct {
	source   io.Reader
	size     int64 // declared; -1 if unknown
	limit    int64
	tooLarge error // for more than limit bytes
	read     int64
}

func (c *lengthChecker) Read(b []byte) (int, error) {
	n, err := c.source.Read(b)
	c.read += int64(n)

	tooLong := c.size >= 0 && c.read > c.size
	tooShort := err == io.EOF && c.read < c.size
	switch {
	case c.read > c.limit:
		return n, c.tooLarge
	case tooLong, tooShort:
		return n, s3.ErrIncompleteBody
	}
	return n, err
}

// body is the plaintext content of a request. It implements [objects.Body].
type body struct {
	src       lengthChecker
	size      int64             // -1 if unknown
	chunked   *sign.ChunkReader // nil for a plain body
	payload   sign.Payload
	sha       hash.Hash // nil unless a SHA-256 is declared
	md5       hash.Hash // nil if nobody needs it
	md5Want   []byte
	declared  s3.ChecksumSpec
	checksum  hash.Hash // the declared checksum; nil if nobody needs it
	sum       string    // of checksum, in base64; set by verify
	uploadCRC hash.Hash // for a part: CRC64NVME for the object's checksum, if the client chose another algorithm
}

// The values of isContent in [openBody].
const (
	asContent  = true  // of an object or a part
	asDocument = false // XML
)

// openBody returns the request body, wrapped to verify the size and digests declared in the headers. Set isContent for
// object data, which is always checksummed. Other bodies are limited to maxXML bytes.
func openBody(rq *request, isContent bool) (*body, error) {
	size, err := declaredSize(rq)
	if err != nil {
		return nil, err
	}

	// net/http also reports the size 0 if the header Content-Length is missing.
	lacksLength := size == 0 && rq.Header.Get("Content-Length") == "" && !rq.payload.Chunked()
	if isContent && lacksLength {
		return nil, s3.ErrMissingLength
	}
	src := lengthChecker{source: rq.Body, size: size, limit: maxXML, tooLarge: s3.ErrMessageTooLong}
	if isContent {
		src.limit = maxObjectPut
		src.tooLarge = s3.ErrEntityTooLarge
	}
	if size > src.limit {
		return nil, src.tooLarge
	}

	b := &body{src: src, size: size, payload: rq.payload}
	if rq.payload.Chunked() {
		b.chunked = sign.NewChunkReader(rq.Body, rq.payload)
		b.src.source = b.chunked
	}
	if err := b.prepareHashes(rq.Header, isContent); err != nil {
		return nil, err
	}

	if isContent && size < 0 {
		return b, b.peek()
	}
	return b, nil
}

// declaredSize returns the size of the plain content according to the headers, or -1 if it is unknown.
func declaredSize(rq *request) (int64, error) {
	// A client may use chunked encoding without declaring it in x-amz-content-sha256. Honoring this header for
	// unchunked bodies too makes such a request fail as too long, instead of storing the framing as content.
	decoded := rq.Header.Get("X-Amz-Decoded-Content-Length")
	if decoded == "" && !rq.payload.Chunked() {
		return rq.ContentLength, nil
	}

	size, err := strconv.ParseInt(decoded, 10, 64)
	if err != nil || size < 0 {
		return 0, s3.ErrMissingLength
	}
	return size, nil
}

// prepareHashes parses the digests declared in the request headers and creates the hashes needed to verify them. If
// isContent is set, the body is object data, which gets an MD5 and a checksum even if none is declared.
func (b *body) prepareHashes(h http.Header, isContent bool) (err error) {
	b.md5Want, err = contentMD5(h)
	if err != nil {
		return err
	}
	b.declared, err = s3.DeclaredChecksum(h)
	if err != nil {
		return err
	}
	if b.declared.Trailer && b.chunked == nil {
		return s3.ErrInvalidRequest.WithMessage("x-amz-trailer needs a chunked body.")
	}

	// Compute each digest that the client declares. Content always needs an MD5 for its ETag, and a checksum.
	if b.payload.Kind == sign.Hashed {
		b.sha = sha256.New()
	}
	if isContent || b.md5Want != nil {
		b.md5 = md5.New()
	}
	if isContent || b.declared.Value != "" || b.declared.Trailer {
		b.checksum = b.declared.Algorithm.Hasher()
	}
	return nil
}

// copiedBody returns a body for content that is re-encrypted during a copy.
func copiedBody(src io.Reader, size int64, algorithm s3.Algorithm) *body {
	return &body{
		src:      lengthChecker{source: src, size: size, limit: size, tooLarge: s3.ErrEntityTooLarge},
		size:     size,
		md5:      md5.New(),
		declared: s3.ChecksumSpec{Algorithm: algorithm},
		checksum: algorithm.Hasher(),
	}
}

// contentMD5 returns the Content-MD5 header, or nil.
func contentMD5(h http.Header) ([]byte, error) {
	if len(h.Values("Content-Md5")) == 0 {
		return nil, nil
	}
	sum, err := base64.StdEncoding.DecodeString(h.Get("Content-Md5"))
	if err != nil || len(sum) != md5.Size {
		return nil, s3.ErrInvalidDigest
	}
	return sum, nil
}

// Size implements [objects.Body].
func (b *body) Size() int64 { return b.size }

// Digests implements [objects.Body].
func (b *body) Digests() objects.Digests {
	d := objects.Digests{Size: b.src.read}
	if b.md5 != nil {
		d.MD5 = b.md5.Sum(nil)
	}
	d.Checksum = seal.Checksum{Type: s3.FullObject, Algo: b.declared.Algorithm.String(), Value: s3.EncodeChecksum(b.checksum)}

	// The client's algorithm applied only to this part, whereas the upload needs the default one.
	if b.uploadCRC != nil {
		d.Checksum.Algo = s3.DefaultAlgorithm.String()
		d.Checksum.Value = s3.EncodeChecksum(b.uploadCRC)
	}
	return d
}

// peek reads ahead in a body of unknown size, and keeps the bytes for later reads. If the body has at most readAhead
// bytes, it sets b.size.
func (b *body) peek() error {
	// One more byte shows whether a body of exactly readAhead bytes ends there.
	ahead := make([]byte, readAhead+1)
	n, end, err := upstream.Fill(b.src.source, ahead)
	if end {
		b.size = int64(n)
	}
	b.src.source = io.MultiReader(bytes.NewReader(ahead[:n]), b.src.source)
	return err
}

// verify returns an error unless the content matches everything that the client declared about it. Call it after the
// last byte.
func (b *body) verify() error {
	if b.sha != nil && subtle.ConstantTimeCompare(b.sha.Sum(nil), b.payload.SHA256) != 1 {
		return s3.ErrContentSHA256Mismatch
	}
	if b.md5Want != nil && !bytes.Equal(b.md5.Sum(nil), b.md5Want) {
		return s3.ErrBadDigest
	}
	if b.checksum == nil {
		return nil
	}

	b.sum = s3.EncodeChecksum(b.checksum)
	algorithm := b.declared.Algorithm
	want := b.declared.Value
	if b.declared.Trailer {
		want = b.chunked.Trailer(algorithm.Key())
		if want == "" {
			return s3.ErrMalformedTrailer
		}
	}
	if want != "" && want != b.sum {
		return s3.ErrBadDigest.WithMessage("The %s you specified did not match the calculated checksum.", algorithm)
	}
	return nil
}

// CopyTo implements [objects.Body]. It hashes a long body in a separate goroutine, because MD5 takes longer than all
// other steps together.
func (b *body) CopyTo(w io.Writer) error {
	var err error
	if b.size < 0 || b.size > readAhead {
		err = copyHashing(w, &b.src, b.hashes())
	} else {
		// The buffer must not be empty, even for an empty body.
		buffer := make([]byte, min(b.size+1, seal.ChunkSize))
		_, err = io.CopyBuffer(w, io.TeeReader(&b.src, b.hashes()), buffer)
	}
	if err != nil {
		return fmt.Errorf("reading the body: %w", err)
	}
	return b.verify()
}

// hashes returns a writer that feeds all hashes of b.
func (b *body) hashes() io.Writer {
	var all []io.Writer
	for _, h := range []hash.Hash{b.sha, b.md5, b.checksum, b.uploadCRC} {
		if h != nil {
			all = append(all, h)
		}
	}
	return io.MultiWriter(all...)
}

// copyHashing copies src to w while a second goroutine writes the same bytes to hashes, recycling a fixed set of
// buffers. It returns only after everything has been hashed.
func copyHashing(w io.Writer, src io.Reader, hashes io.Writer) error {
	// Each channel has room for all buffers, so a send never blocks.
	free := make(chan []byte, pipeBuffers)
	hashing := make(chan []byte, pipeBuffers)
	for range pipeBuffers {
		free <- make([]byte, pipeBuffer)
	}

	hashed := make(chan struct{})
	go func() {
		defer close(hashed)
		for buf := range hashing {
			// Hash writes never fail.
			_, _ = hashes.Write(buf)
			free <- buf[:cap(buf)]
		}
	}()
	defer func() {
		close(hashing)
		<-hashed
	}()

	// Each buffer is written and hashed concurrently, and is refilled only after both are done.
	for {
		buf := <-free
		n, end, readErr := upstream.Fill(src, buf)
		hashing <- buf[:n]
		_, writeErr := w.Write(buf[:n])

		if readErr != nil {
			return readErr
		}
		if writeErr != nil || end {
			return writeErr
		}
	}
}

// readDocument reads and verifies a whole body of at most maxXML bytes.
func readDocument(rq *request) ([]byte, error) {
	b, err := openBody(rq, asDocument)
	if err != nil {
		return nil, err
	}
	var data bytes.Buffer
	if err := b.CopyTo(&data); err != nil {
		return nil, err
	}
	return data.Bytes(), nil
}

// readXML reads the request body and decodes it as XML into v.
func readXML(rq *request, v any) error {
	data, err := readDocument(rq)
	if err != nil {
		return err
	}
	return s3.ParseXML(data, v)
}

// readOptionalXML is like readXML, but leaves v unchanged if the body is empty.
func readOptionalXML(rq *request, v any) error {
	data, err := readDocument(rq)
	if err != nil || len(data) == 0 {
		return err
	}
	return s3.ParseXML(data, v)
}

// rejectBody returns an error unless the body of the request is empty.
func rejectBody(rq *request) error {
	if rq.ContentLength == 0 {
		return nil
	}

	// A chunked body may be empty even though its framing is not.
	if rq.ContentLength < 0 || rq.payload.Chunked() {
		data, err := readDocument(rq)
		if err != nil || len(data) == 0 {
			return err
		}
	}
	return s3.ErrUnexpectedContent.WithMessage("The operation %s does not take a body.", rq.op.name)
}

// maxXML is the size of the largest document: CompleteMultipartUpload with 10,000 parts.
const maxXML = 2 << 20
