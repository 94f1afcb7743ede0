package proxy

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/upstream"
)

const maxPageSize = 1000 // names in one response

// listRequest contains the parameters that all list operations share.
type listRequest struct {
	index.Query
	encoding string
	encode   func(string) string
}

// readListing parses the query of a list operation. limit and marker are the names of the parameters that hold the
// page size and the key to start after.
func readListing(q url.Values, limit, marker string) (listRequest, error) {
	// A marker is a token or a plain name.
	after, err := readToken(q.Get(marker))
	if err != nil {
		after = q.Get(marker)
	}

	encoding := q.Get("encoding-type")
	encode, err := s3.Encoder(encoding)
	if err != nil {
		return listRequest{}, err
	}
	count, err := readCount(q, limit, maxPageSize)
	if err != nil {
		return listRequest{}, err
	}

	count = min(count, maxPageSize)
	query := index.Query{Prefix: q.Get("prefix"), Delimiter: q.Get("delimiter"), After: after, Max: count}
	return listRequest{Query: query, encoding: encoding, encode: encode}, nil
}

// marker returns the pagination marker that resumes a listing after name. This is normally the name itself, in the
// requested encoding. A name that would be invalid in XML becomes a continuation token instead, which [readListing]
// also accepts.
func (l *listRequest) marker(name string) string {
	unfitForXML := func(c rune) bool { return c < ' ' || c == 0xfffe || c == 0xffff }
	if l.encoding == "" && strings.ContainsFunc(name, unfitForXML) {
		return newToken(name)
	}
	return l.encode(name)
}

// result returns the fields that the responses of all list operations share, including the common prefixes of page.
func (l *listRequest) result(page index.Page) s3.Listing {
	out := s3.Listing{
		Prefix:       l.encode(l.Prefix),
		Delimiter:    l.encode(l.Delimiter),
		EncodingType: l.encoding,
		IsTruncated:  page.Truncated,
	}
	for _, name := range page.Prefixes {
		out.CommonPrefixes = append(out.CommonPrefixes, s3.CommonPrefix{Prefix: l.encode(name)})
	}
	return out
}

// readCount reads a number from a query or from headers. It returns fallback if there is none.
func readCount(from interface{ Get(string) string }, name string, fallback int) (int, error) {
	s := from.Get(name)
	if s == "" {
		return fallback, nil
	}
	n, err := strconv.ParseUint(s, 10, 31)
	if err != nil {
		return 0, s3.ErrInvalidArgument.WithMessage("Argument %s must be an integer between 0 and 2147483647", name)
	}
	return int(n), nil
}

// listObjects handles version 1 of ListObjects.
func (e *Endpoint) listObjects(w http.ResponseWriter, rq *request) error {
	l, err := readListing(rq.query, "max-keys", "marker")
	if err != nil {
		return err
	}
	page, err := rq.store.List(rq.Context(), rq.bucket, l.Query)
	if err != nil {
		return err
	}

	const withOwner = true
	result := newObjectList(rq, l, page, withOwner)
	marker := l.encode(l.After)
	result.Marker = &marker
	if page.Truncated {
		result.NextMarker = l.marker(page.Last)
	}
	return writeXML(w, http.StatusOK, result)
}

// A continuation token starts with tokenHashSize bytes of a hash, so that the gateway detects tokens that it did not
// issue.
const tokenHashSize = 6

// newToken returns the continuation token of the page that follows name.
func newToken(name string) string {
	sum := sha256.Sum256([]byte(name))
	return base64.RawURLEncoding.EncodeToString(append(sum[:tokenHashSize:tokenHashSize], name...))
}

// readToken is the inverse of newToken. It refuses a token that the gateway did not issue.
func readToken(token string) (name string, err error) {
	if token == "" {
		return "", nil
	}
	raw, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil || len(raw) <= tokenHashSize || newToken(string(raw[tokenHashSize:])) != token {
		return "", s3.ErrInvalidArgument.WithMessage("The continuation token provided is incorrect")
	}
	return string(raw[tokenHashSize:]), nil
}

func (e *Endpoint) listObjectsV2(w http.ResponseWriter, rq *request) error {
	l, err := readListing(rq.query, "max-keys", "start-after")
	if err != nil {
		return err
	}
	after, err := readToken(rq.query.Get("continuation-token"))
	if err != nil {
		return err
	}

	// The token takes precedence, because clients repeat start-after on every page.
	startAfter := l.After
	l.After = cmp.Or(after, startAfter)
	page, err := rq.store.List(rq.Context(), rq.bucket, l.Query)
	if err != nil {
		return err
	}

	result := newObjectList(rq, l, page, rq.query.Get("fetch-owner") == "true")
	count := len(page.Entries) + len(page.Prefixes)
	result.KeyCount = &count
	if rq.query.Has("continuation-token") {
		token := rq.query.Get("continuation-token")
		result.ContinuationToken = &token
	}
	result.StartAfter = l.encode(startAfter)
	if page.Truncated {
		result.NextContinuationToken = newToken(page.Last)
	}
	return writeXML(w, http.StatusOK, result)
}

// newObjectList converts a page of index entries into a ListObjects or ListObjectsV2 response. The caller adds the
// markers or continuation tokens.
func newObjectList(rq *request, l listRequest, page index.Page, withOwner bool) s3.ObjectList {
	result := s3.ObjectList{Listing: l.result(page), Name: rq.bucket, MaxKeys: l.Max}
	for _, e := range page.Entries {
		o := e.Object
		entry := s3.ObjectEntry{
			Key:               l.encode(e.Key),
			LastModified:      s3.Timestamp(o.ModTime()),
			ETag:              s3.Quote(o.ETag),
			Size:              o.Size,
			StorageClass:      storageClass(o.Headers),
			ChecksumAlgorithm: o.Checksum.Algo,
			ChecksumType:      o.Checksum.Type,
		}
		if withOwner {
			entry.Owner = rq.accessKey.owner()
		}
		if rq.query.Get("metadata") == "true" {
			entry.UserTags = o.Headers[s3.TagsAttribute]
			entry.UserMetadata = s3.NewListedLock(o.Headers)
		}
		result.Contents = append(result.Contents, entry)
	}
	return result
}

// storageClass returns the class to report for an object. Earlier releases stored archive classes, although every object can be read at once.
func storageClass(headers map[string]string) string {
	if c := headers["x-amz-storage-class"]; c != "" && !upstream.IsArchiveClass(c) {
		return c
	}
	return "STANDARD"
}

// listVersions handles ListObjectVersions.
func (e *Endpoint) listVersions(w http.ResponseWriter, rq *request) error {
	l, err := readListing(rq.query, "max-keys", "key-marker")
	if err != nil {
		return err
	}
	idMarker := rq.query.Get("version-id-marker")
	if idMarker != "" && l.After == "" {
		return s3.ErrInvalidArgument.WithMessage("A version-id marker cannot be specified without a key marker.")
	}
	page, err := rq.store.Versions(rq.Context(), rq.bucket, l.Query, idMarker)
	if err != nil {
		return err
	}

	out := s3.VersionList{
		Listing:         l.result(page),
		Name:            rq.bucket,
		KeyMarker:       l.encode(l.After),
		VersionIDMarker: idMarker,
		MaxKeys:         l.Max,
	}
	for _, entry := range page.Entries {
		out.Versions = append(out.Versions, newVersionEntry(rq, l, entry))
	}
	if page.Truncated {
		out.NextKeyMarker = l.marker(page.Last)
		out.NextVersionIDMarker = page.LastID
	}
	return writeXML(w, http.StatusOK, out)
}

func newVersionEntry(rq *request, l listRequest, e index.Entry) s3.VersionEntry {
	o := e.Object
	out := s3.VersionEntry{
		XMLName: xmlName("Version"), Key: l.encode(e.Key), VersionID: o.VersionID(), IsLatest: e.Latest,
		LastModified: s3.Timestamp(o.ModTime()), Owner: rq.accessKey.owner(),
	}
	if o.DeleteMarker {
		out.XMLName.Local = "DeleteMarker"
		return out
	}

	out.Algorithm = o.Checksum.Algo
	out.Type = o.Checksum.Type
	out.ETag = s3.Quote(o.ETag)
	out.Size = &o.Size
	out.StorageClass = storageClass(o.Headers)
	return out
}
