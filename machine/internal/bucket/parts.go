package bucket

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/backup/report"
	"coffer/upstream"
)

// The ETag and the composite checksum of a multipart object depend on where its parts end. A backup therefore records their
// sizes, and a restore uploads the same parts.

// If a backup has no sizes, objects larger than maxPut bytes are uploaded in parts of partSize bytes. Tests lower both.
var (
	maxPut   int64 = 5 << 30
	partSize int64 = 1 << 30
)

// errReplaced means that a client has replaced an object between two requests that belong together.
var errReplaced = errors.New("the object was replaced while it was being read")

// partSizes returns the sizes of the parts of the object with the given ETag, or nil if it was not uploaded in parts.
func (c *client) partSizes(ctx context.Context, key, etag string) (sizes []int64, err error) {
	for more := strings.Contains(etag, "-"); more; {
		var page struct {
			ETag      string
			Truncated bool    `xml:"ObjectParts>IsTruncated"`
			Sizes     []int64 `xml:"ObjectParts>Part>Size"`
		}
		h := headers{"X-Amz-Object-Attributes": "ETag,ObjectParts", "X-Amz-Part-Number-Marker": strconv.Itoa(len(sizes))}
		if err := c.decode(ctx, request{method: http.MethodGet, key: key, query: url.Values{"attributes": {""}}, header: h}, &page); err != nil {
			return nil, err
		}
		if page.ETag != etag {
			return nil, errReplaced
		}
		sizes = append(sizes, page.Sizes...)
		more = page.Truncated
	}
	return sizes, nil
}

// encodeParts returns the value of [partsHeader]. It has a term SIZExCOUNT for each run of equal parts, as in "8388608x12,500x1".
func encodeParts(sizes []int64) string {
	var runs []string
	for len(sizes) > 0 {
		n := slices.IndexFunc(sizes, func(size int64) bool { return size != sizes[0] })
		if n < 0 {
			n = len(sizes)
		}
		runs = append(runs, fmt.Sprintf("%dx%d", sizes[0], n))
		sizes = sizes[n:]
	}
	return strings.Join(runs, ",")
}

// partsFor returns the sizes of the parts in which to upload an object of the given size, or nil if a single PUT will do.
// recorded is the result of [encodeParts].
func partsFor(size int64, recorded string) (sizes []int64, err error) {
	if recorded == "" {
		for rest := size; rest > 0 && size > maxPut; rest -= partSize {
			sizes = append(sizes, min(rest, partSize))
		}
		return sizes, nil
	}

	invalid := fmt.Errorf("%w: invalid sizes of parts", report.ErrVersion)
	for run := range strings.SplitSeq(recorded, ",") {
		var each, count int64
		_, err := fmt.Sscanf(run, "%dx%d", &each, &count)
		if err != nil || each < 0 || each > size || count < 1 || count > int64(upstream.MaxParts-len(sizes)) {
			return nil, invalid
		}
		sizes = append(sizes, slices.Repeat([]int64{each}, int(count))...)
		size -= each * count
	}
	if size != 0 {
		return nil, invalid
	}
	return sizes, nil
}

// uploadedPart is an element of a CompleteMultipartUpload request.
type uploadedPart struct {
	PartNumber int
	ETag       string
	Checksum   *partChecksum
}

type partChecksum struct {
	XMLName xml.Name
	Value   string `xml:",chardata"`
}

// putInParts is [client.put] with a multipart upload, whose completion carries the condition.
func (c *client) putInParts(
	ctx context.Context, key string, h, condition headers, content *io.SectionReader, sizes []int64,
) (etag string, err error) {
	var upload struct {
		ID string `xml:"UploadId"`
	}
	if err := c.decode(ctx, request{method: http.MethodPost, key: key, query: url.Values{"uploads": {""}}, header: h}, &upload); err != nil {
		return "", err
	}
	defer func() {
		if err != nil {
			// If this fails too, the status counts the upload until it expires.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
			defer cancel()
			_, _ = c.exchange(ctx, request{method: http.MethodDelete, key: key, query: url.Values{"uploadId": {upload.ID}}})
		}
	}()

	var parts []uploadedPart
	var offset int64
	for i, size := range sizes {
		r, err := c.exchange(ctx, request{
			method: http.MethodPut,
			key:    key,
			query:  url.Values{"uploadId": {upload.ID}, "partNumber": {strconv.Itoa(i + 1)}},
			body:   io.NewSectionReader(content, offset, size),
		})
		if err != nil {
			return "", err
		}
		offset += size

		algorithm := cmp.Or(h[algorithmHeader], defaultAlgorithm)
		checksum := &partChecksum{XMLName: xml.Name{Local: "Checksum" + algorithm}, Value: r.Header.Get(checksumPrefix + algorithm)}
		parts = append(parts, uploadedPart{PartNumber: i + 1, ETag: etagOf(r), Checksum: checksum})
	}
	return c.complete(ctx, request{method: http.MethodPost, key: key, query: url.Values{"uploadId": {upload.ID}}, header: condition}, parts)
}

// complete sends q with the list of parts, and returns the ETag of the new object.
func (c *client) complete(ctx context.Context, q request, parts []uploadedPart) (etag string, err error) {
	document, err := xml.Marshal(struct {
		XMLName xml.Name `xml:"CompleteMultipartUpload"`
		Part    []uploadedPart
	}{Part: parts})
	if err != nil {
		return "", err
	}
	q.body = bodyOf(string(document))

	// A slow completion has the status 200 even if it fails.
	var result struct{ ETag, Code, Message string }
	if err := c.decode(ctx, q, &result); err != nil {
		return "", err
	}
	if result.Code != "" {
		return "", minio.ErrorResponse{Code: result.Code, Message: result.Message}
	}
	return strings.Trim(result.ETag, `"`), nil
}
