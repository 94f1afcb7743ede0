package bucket

import (
	"context"
	"encoding/xml"
	"io"
	"maps"
	"net/http"
	"net/url"
)

// withChecksum makes a GET or HEAD return the object's checksum.
var withChecksum = headers{"X-Amz-Checksum-Mode": "ENABLED"}

// head returns the state of an object, or nil if it does not exist.
func (c *client) head(ctx context.Context, key string) (*state, error) {
	r, err := c.exchange(ctx, request{method: http.MethodHead, key: key, header: withChecksum})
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
	sizes, err := partsFor(content.Size(), h[partsHeader])
	if err != nil {
		return "", err
	}
	h = maps.Clone(h)
	delete(h, partsHeader)
	if sizes != nil {
		return c.putInParts(ctx, key, h, condition, content, sizes)
	}

	// A PUT takes the algorithm in another header than a multipart upload does.
	if algorithm, ok := h[algorithmHeader]; ok {
		h["X-Amz-Sdk-Checksum-Algorithm"] = algorithm
	}
	maps.Copy(h, condition)
	r, err := c.exchange(ctx, request{method: http.MethodPut, key: key, header: h, body: content})
	if err != nil {
		return "", err
	}
	return etagOf(r), nil
}

// get opens an object, whose tags come from a listing. The caller must close its content.
func (c *client) get(ctx context.Context, key, tags string) (content io.ReadCloser, s state, err error) {
	r, err := c.send(ctx, request{method: http.MethodGet, key: key, header: withChecksum})
	if err != nil {
		return nil, s, err
	}

	s = stateOf(r, tags)
	sizes, err := c.partSizes(ctx, key, s.etag)
	if err != nil {
		r.Body.Close()
		return nil, s, err
	}
	if sizes != nil {
		s.headers[partsHeader] = encodeParts(sizes)
	}
	return r.Body, s, nil
}
