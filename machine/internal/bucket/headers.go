package bucket

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"coffer/backup/tree"
)

const (
	// headersXattr is the name of the extended attribute that contains the [headers] of an object, as a JSON object.
	headersXattr = "user.coffer.s3"

	// escapedSuffix follows the name of a header in that attribute if its value is percent-encoded, because it is not UTF-8.
	// No real header has this character in its name.
	escapedSuffix = ":"

	// tagsHeader holds the tags of an object; see [encodeTags].
	tagsHeader = "X-Amz-Tagging"

	// lostHeader is the header with which the gateway marks an object that its target has lost or damaged.
	lostHeader = "X-Coffer-Lost"
)

// storedHeaders are the headers that a backup keeps, besides the metadata and the tags.
var storedHeaders = []string{
	"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Content-Type", "Expires",
	"X-Amz-Storage-Class",
}

// headers holds an object's headers, metadata and tags, in the form in which a PUT sets them.
type headers map[string]string

// state describes an object as a GET or HEAD has found it.
type state struct {
	version
	etag    string // without quotes
	headers headers
	lost    bool
}

// stateOf reads the response to a GET or HEAD. The tags come from a listing.
func stateOf(r *http.Response, tags string) state {
	h := make(headers)
	for name := range r.Header {
		if strings.HasPrefix(name, "X-Amz-Meta-") || slices.Contains(storedHeaders, name) {
			h[name] = r.Header.Get(name)
		}
	}
	if tags != "" {
		h[tagsHeader] = tags
	}

	// A wrong time only makes the object look changed.
	modified, _ := http.ParseTime(r.Header.Get("Last-Modified"))
	etag := etagOf(r)
	return state{
		size:     r.ContentLength,
		modified: modified.Unix(),
		hash:     hashOf(etag, tags),
		etag:     etag,
		headers:  h,
		lost:     r.Header.Get(lostHeader) != "",
	}
}

func etagOf(r *http.Response) string { return strings.Trim(r.Header.Get("Etag"), `"`) }

// encodeTags returns tags in the form of a URL query, sorted by key.
func encodeTags(all map[string]string) string {
	query := make(url.Values)
	for key, value := range all {
		query.Set(key, value)
	}
	return query.Encode()
}

// encode returns the value of [headersXattr].
func (h headers) encode() ([]byte, error) {
	stored := make(map[string]string, len(h))
	for name, value := range h {
		if utf8.ValidString(value) {
			stored[name] = value
		} else {
			stored[name+escapedSuffix] = url.PathEscape(value)
		}
	}
	return json.Marshal(stored)
}

// headersOf returns the headers that a backup has stored with the file e.
func headersOf(e *tree.Entry) (headers, error) {
	var stored map[string]string
	for _, x := range e.Xattrs {
		if x.Name != headersXattr {
			continue
		}
		if err := json.Unmarshal(x.Value, &stored); err != nil {
			return nil, fmt.Errorf("headers: %w", err)
		}
	}

	h := make(headers, len(stored))
	for name, value := range stored {
		name, isEscaped := strings.CutSuffix(name, escapedSuffix)
		if isEscaped {
			var err error
			if value, err = url.PathUnescape(value); err != nil {
				return nil, fmt.Errorf("header %s: %w", name, err)
			}
		}
		h[name] = value
	}
	return h, nil
}

// matches reports whether h are the headers that a backup has stored with the file e.
func (h headers) matches(e *tree.Entry) bool {
	saved, err := headersOf(e)
	if err != nil {
		return false
	}

	// Until 1.0.0-rc.4, backups did not store this header, and later ones inherit the entries of unchanged objects.
	if expires, ok := h["Expires"]; ok && saved["Expires"] == "" {
		saved["Expires"] = expires
	}
	return maps.Equal(h, saved)
}

// headerCache lets objects with the same headers, as most have, share the memory for them. The zero value is ready to use.
type headerCache struct {
	mu     sync.Mutex
	values map[string][]byte
}

// share returns an earlier value that equals this one, or else value itself.
func (c *headerCache) share(value []byte) []byte {
	const maxValues = 256

	c.mu.Lock()
	defer c.mu.Unlock()
	if earlier, ok := c.values[string(value)]; ok {
		return earlier
	}
	if c.values == nil || len(c.values) == maxValues {
		c.values = make(map[string][]byte)
	}
	c.values[string(value)] = value
	return value
}
