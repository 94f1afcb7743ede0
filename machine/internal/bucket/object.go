package bucket

import (
	"context"
	"encoding/xml"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// Objects larger than maxPut bytes are uploaded in parts of partSize bytes. Tests lower both.
var (
	maxPut   int64 = 5 << 30
	partSize int64 = 1 << 30
)

// head returns the state of an object, or nil if it does not exist.
func (c *client) head(ctx context.Context, key string) (*state, error) {
	r, err := c.exchange(ctx, request{method: http.MethodHead, key: key})
	tags := ""
	if err == nil && r.Header.Get("X-Amz-Tagging-Count") != "" {
		tags, err = c.tags(ctx, key)
	}
	if statusOf(err) == http.StatusNotFound {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return new(stateOf(r, tags)), nil
}

// tags returns the tags of an object in the form of [encodeTags].
func (c *client) tags(ctx context.Context, key string) (string, error) {
	var tagging struct {
		Tags []struct{ Key, Value string } `xml:"TagSet>Tag"`
	}
	if err := c.decode(ctx, request{method: http.MethodGet, key: key, query: url.Values{"tagging": {""}}}, &tagging); err != nil {
		return "", err
	}

	all := make(map[string]string)
	for _, tag := range tagging.Tags {
		all[tag.Key] = tag.Value
	}
	return encodeTags(all), nil
}

// decode sends a request, and reads the XML document in its response into v.
func (c *client) decode(ctx context.Context, q request, v any) error {
	r, err := c.send(ctx, q)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	return xml.NewDecoder(r.Body).Decode(v)
}

// put stores an object with the headers h, on the given condition, and returns its ETag.
func (c *client) put(ctx context.Context, key string, h, condition headers, content *io.SectionReader) (etag string, err error) {
	if content.Size() > maxPut {
		return c.putInParts(ctx, key, h, condition, content)
	}

	all := maps.Clone(h)
	maps.Copy(all, condition)
	r, err := c.exchange(ctx, request{method: http.MethodPut, key: key, header: all, body: content})
	if err != nil {
		return "", err
	}
	return etagOf(r), nil
}

// putInParts is [client.put] with a multipart upload, whose completion carries the condition.
func (c *client) putInParts(ctx context.Context, key string, h, condition headers, content *io.SectionReader) (etag string, err error) {
	var upload struct {
		ID string `xml:"UploadId"`
	}
	if err := c.decode(ctx, request{method: http.MethodPost, key: key, query: url.Values{"uploads": {""}}, header: h}, &upload); err != nil {
		return "", err
	}

	core := minio.Core{Client: c.Client}
	defer func() {
		if err != nil {
			// If this fails too, the status counts the upload until it expires.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
			defer cancel()
			_ = core.AbortMultipartUpload(ctx, c.bucket, key, upload.ID)
		}
	}()

	var parts []minio.CompletePart
	for offset := int64(0); offset < content.Size(); offset += partSize {
		number := len(parts) + 1
		r, err := c.exchange(ctx, request{
			method: http.MethodPut,
			key:    key,
			query:  url.Values{"uploadId": {upload.ID}, "partNumber": {strconv.Itoa(number)}},
			body:   io.NewSectionReader(content, offset, min(partSize, content.Size()-offset)),
		})
		if err != nil {
			return "", err
		}
		parts = append(parts, minio.CompletePart{PartNumber: number, ETag: etagOf(r)})
	}

	var options minio.PutObjectOptions
	if match, ok := condition["If-Match"]; ok {
		options.SetMatchETag(strings.Trim(match, `"`))
	} else {
		options.SetMatchETagExcept("*")
	}
	info, err := core.CompleteMultipartUpload(ctx, c.bucket, key, upload.ID, parts, options)
	return info.ETag, err
}
