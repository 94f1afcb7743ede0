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
	"coffer/upstream"
)

const (
	// headersXattr is the name of the extended attribute that contains the [headers] of an object, as a JSON object.
	headersXattr = "user.coffer.s3"

	// escapedSuffix follows the name of a header in that attribute if its value is percent-encoded, because it is not UTF-8.
	// No real header has this character in its name.
	escapedSuffix = ":"

	classHeader = "X-Amz-Storage-Class"

	// tagsHeader holds the tags of an object; see [encodeTags].
	tagsHeader = "X-Amz-Tagging"

	// checksumPrefix, followed by the name of an algorithm, is the header with an object's checksum. A backup keeps only the
	// algorithm and the type, from which the gateway computes the same checksum again, and neither for [defaultAlgorithm].
	checksumPrefix     = "X-Amz-Checksum-"
	algorithmHeader    = checksumPrefix + "Algorithm"
	checksumTypeHeader = checksumPrefix + "Type"
	defaultAlgorithm   = "CRC64NVME"

	// partsHeader is never sent. It holds the sizes of the parts of a multipart object; see [encodeParts].
	partsHeader = "X-Coffer-Parts"

	// lostHeader is the header with which the gateway marks an object that its target has lost or damaged.
	lostHeader = "X-Coffer-Lost"
)

// storedHeaders are the headers that a backup keeps, besides the metadata and the tags.
var storedHeaders = []string{
	"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Content-Type", "Expires",
	classHeader, lockModeHeader, lockUntilHeader, legalHoldHeader,
}

// listedHeaders are the headers that a listing reports too. A change to one of them makes the next backup read the object again,
// even if it keeps its ETag and time.
var listedHeaders = []string{tagsHeader, algorithmHeader, lockModeHeader, lockUntilHeader, legalHoldHeader}

// lateHeaders are those that the backups of earlier releases lack.
var lateHeaders = []string{"Expires", algorithmHeader, checksumTypeHeader}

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
		algorithm, isChecksum := strings.CutPrefix(name, checksumPrefix)
		if algorithm = strings.ToUpper(algorithm); isChecksum && name != checksumTypeHeader && algorithm != defaultAlgorithm {
			h[algorithmHeader] = algorithm
			h[checksumTypeHeader] = r.Header.Get(checksumTypeHeader)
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
		hash:     hashOf(etag, h),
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
	if err := decodeXattr(e, headersXattr, &stored); err != nil {
		return nil, fmt.Errorf("headers: %w", err)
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

	// Only earlier releases of the gateway accepted these classes. It now reports such an object as a standard one.
	if upstream.IsArchiveClass(h[classHeader]) {
		h[classHeader] = "STANDARD"
	}
	return h, nil
}

// decodeXattr decodes the JSON in the named extended attribute of e into v, if there is such an attribute.
func decodeXattr(e *tree.Entry, name string, v any) error {
	i := slices.IndexFunc(e.Xattrs, func(x tree.Xattr) bool { return x.Name == name })
	if i < 0 {
		return nil
	}
	return json.Unmarshal(e.Xattrs[i].Value, v)
}

// matches reports whether h, from a HEAD, are the headers that a backup has stored with the file e.
func (h headers) matches(e *tree.Entry) bool {
	saved, err := headersOf(e)
	if err != nil {
		return false
	}

	// The same content in other parts is the same object.
	delete(saved, partsHeader)
	for _, name := range lateHeaders {
		if value, ok := h[name]; ok && saved[name] == "" {
			saved[name] = value
		}
	}

	// A lock that has been extended or lifted since is no reason to write the object again.
	return maps.Equal(h.withoutLock(), saved.withoutLock())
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
