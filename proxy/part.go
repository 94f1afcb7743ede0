package proxy

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
	"coffer/seal"
	"coffer/upstream"
)

func (p *Endpoint) uploadPart(w http.ResponseWriter, rq *request) error {
	number, err := partNumber(rq.query.Get("partNumber"))
	if err != nil {
		return err
	}
	u, err := rq.store.Upload(rq.bucket, rq.key, rq.query.Get("uploadId"))
	if err != nil {
		return err
	}
	b, err := openBody(rq, true)
	if err != nil {
		return err
	}
	if b.size < 0 {
		return s3.ErrMissingLength
	}
	if err := b.choosePartChecksum(u); err != nil {
		return err
	}
	part, err := rq.store.PutPart(rq.Context(), rq.bucket, rq.key, u, number, b)
	if err != nil {
		return err
	}
	h := w.Header()
	h.Set("Etag", s3.Quote(part.ETag))
	h.Set(b.declared.Algorithm.Key(), b.sum)
	h.Set("X-Amz-Server-Side-Encryption", "AES256")
	return nil
}

// choosePartChecksum makes b compute the checksum that the upload needs.
func (b *body) choosePartChecksum(u *index.Upload) error {
	needed := uploadAlgorithm(u)
	switch {
	case b.declared.Algorithm == needed:
	case u.Algorithm == "": // the client's checksum is only for this part
		b.crc = needed.Hasher()
	case b.declared.Chosen:
		return s3.ErrInvalidRequest.WithMessage("Checksum Type mismatch occurred, expected checksum Type: %s, actual checksum Type: %s", needed, b.declared.Algorithm)
	default:
		b.declared.Algorithm, b.check = needed, needed.Hasher()
	}
	return nil
}

// uploadAlgorithm returns the algorithm of the checksums of all parts.
func uploadAlgorithm(u *index.Upload) s3.Algorithm {
	return cmp.Or(s3.ParseAlgorithm(u.Algorithm), s3.DefaultAlgorithm)
}

func (p *Endpoint) completeUpload(w http.ResponseWriter, rq *request) error {
	wr, err := newWrite(rq) // only its conditions count: the upload has its attributes already
	if err != nil {
		return err
	}
	// The checksum headers describe the object, not the body of the request.
	expected := rq.Header.Clone()
	maps.DeleteFunc(rq.Header, func(name string, _ []string) bool {
		return strings.HasPrefix(name, "X-Amz-Checksum-") || name == "X-Amz-Sdk-Checksum-Algorithm"
	})
	var in s3.CompleteUpload
	if err := readXML(rq, &in); err != nil {
		return err
	}
	id := rq.query.Get("uploadId")
	describeWrite(w.Header(), rq.store.UploadVersion(rq.bucket, rq.key, id))
	var o *index.Object
	err = p.keepAlive(rq, func() (err error) {
		o, err = rq.store.Complete(rq.Context(), wr, id, func(u *index.Upload, stored []index.Part) (objects.Choice, error) {
			return chooseParts(u, stored, in.Parts, expected)
		})
		return err
	})
	if err != nil {
		return err
	}
	return writeXML(w, http.StatusOK, s3.CompleteResult{
		Location: p.location(rq), Bucket: rq.bucket, Key: rq.key, ETag: s3.Quote(o.ETag),
		Checksum: s3.ChecksumXML(o.Checksum.Algo, o.Checksum.Value, o.Checksum.Type),
	})
}

// chooseParts returns the stored parts that the client lists, and computes the checksum of the object. expected are
// headers with the size and checksum that the client expects.
func chooseParts(u *index.Upload, stored []index.Part, list []s3.CompletedPart, expected http.Header) (objects.Choice, error) {
	var c objects.Choice
	if len(list) == 0 || len(list) > upstream.MaxParts {
		return c, s3.ErrMalformedXML
	}
	byNumber := make(map[int]index.Part, len(stored))
	for _, part := range stored {
		byNumber[part.Number] = part
	}
	for i, wanted := range list {
		if i > 0 && wanted.PartNumber <= list[i-1].PartNumber {
			return c, s3.ErrInvalidPartOrder
		}
		part, ok := byNumber[wanted.PartNumber]
		if !ok || s3.Unquote(wanted.ETag) != part.ETag {
			return c, s3.ErrInvalidPart
		}
		if err := checkPartSum(u, part, wanted); err != nil {
			return c, err
		}
		if i < len(list)-1 && part.Size < upstream.MinPart {
			return c, s3.ErrEntityTooSmall
		}
		c.Parts = append(c.Parts, part)
	}
	var err error
	c.Checksum, err = sumParts(u, c.Parts, expected)
	return c, err
}

// checkPartSum compares the checksum that the client sends with the stored part. If the upload has no algorithm, the
// checksum was verified when the part arrived.
func checkPartSum(u *index.Upload, part index.Part, wanted s3.CompletedPart) error {
	if u.Algorithm == "" {
		return nil
	}
	given := false
	for _, e := range wanted.Checksums {
		algorithm, ok := strings.CutPrefix(e.XMLName.Local, "Checksum")
		if ok && (algorithm != u.Algorithm || e.Value != part.Checksum.Value) {
			return s3.ErrInvalidPart
		}
		given = given || ok
	}
	if !given && u.Type == s3.Composite {
		return s3.ErrInvalidRequest.WithMessage("The upload was created using a %s checksum. The complete request must include the checksum for each part. It was missing for part %d in the request.", strings.ToLower(u.Algorithm), part.Number)
	}
	return nil
}

// sumParts computes the checksum of the object, and compares it and the size with what the client expects.
func sumParts(u *index.Upload, parts []index.Part, expected http.Header) (seal.Checksum, error) {
	sums, size := make([]s3.PartSum, len(parts)), int64(0)
	for i, part := range parts {
		sums[i] = s3.PartSum{Sum: part.Checksum.Value, Size: part.Size}
		size += part.Size
	}
	algorithm := uploadAlgorithm(u)
	c := seal.Checksum{Type: cmp.Or(u.Type, s3.FullObject), Algo: algorithm.String()}
	if want := expected.Get("X-Amz-Mp-Object-Size"); want != "" && want != strconv.FormatInt(size, 10) {
		return c, s3.ErrInvalidRequest.WithMessage("The provided 'x-amz-mp-object-size' header value %s does not match what was computed: %d", want, size)
	}
	if want := expected.Get("X-Amz-Checksum-Type"); want != "" && !strings.EqualFold(want, c.Type) {
		return c, s3.ErrInvalidRequest.WithMessage("The upload was created using the %s checksum mode. The complete request must use the same checksum mode.", c.Type)
	}
	var err error
	if c.Value, err = s3.Combine(algorithm, c.Type, sums); err != nil {
		return c, err
	}
	count := fmt.Sprintf("-%d", len(parts))
	for _, a := range s3.Algorithms {
		if want := expected.Get(a.Key()); want != "" && (a != algorithm || strings.TrimSuffix(want, count) != c.Value) {
			return c, s3.ErrBadDigest.WithMessage("The %s you specified did not match the calculated %s.", a, algorithm)
		}
	}
	if c.Type == s3.Composite {
		c.Value += count
	}
	return c, nil
}
