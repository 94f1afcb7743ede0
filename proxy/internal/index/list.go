package index

import "strings"

// Query selects a page of names in a bucket.
type Query struct {
	Prefix    string
	Delimiter string // names that contain it after the prefix are combined into a common prefix
	After     string // names up to this one, and a common prefix equal to it, are left out
	Max       int    // entries in the result
}

// CommonPrefix returns the S3 common prefix under which a listing groups name: the name up to and including the first
// q.Delimiter after q.Prefix. It returns "" if there is none.
func (q *Query) CommonPrefix(name string) string {
	rest, ok := strings.CutPrefix(name, q.Prefix)
	if !ok || q.Delimiter == "" {
		return ""
	}
	i := strings.Index(rest, q.Delimiter)
	if i < 0 {
		return ""
	}
	return name[:len(q.Prefix)+i+len(q.Delimiter)]
}

// Entry is a version or an upload in a listing.
type Entry struct {
	Key    string
	Object *Object // nil for an upload
	Upload *Upload // nil for a version
	Latest bool    // no version of this key is newer
}

// Page is the result of a query.
type Page struct {
	Entries   []Entry
	Prefixes  []string // common prefixes
	Last      string   // last key or common prefix; the next page begins after it
	LastID    string   // id of the last version or upload; "" if the page ends with a common prefix
	Truncated bool     // there is a next page
}

// List returns a page of the objects in a bucket: the newest version of each key, unless this is a delete marker.
func (ix *Index) List(bucket string, q Query) (Page, error) {
	// The first row of a key is its newest version.
	previous := ""
	current := func(key string, o *Object) (Entry, string, rowUse) {
		if key == previous {
			return Entry{}, "", skipKey
		}
		previous = key
		if o.DeleteMarker {
			return Entry{}, "", skipRow
		}
		return Entry{Key: key, Object: o}, "", includeRow
	}
	return walk(ix, rowObject, bucket, q, ix.firstRowKey(rowObject, bucket, q), current)
}

// Versions returns a page of all versions in a bucket, newest first within each key. If id is set, the page starts
// after that version of the key q.After.
func (ix *Index) Versions(bucket string, q Query, id string) (Page, error) {
	from := ix.firstRowKey(rowObject, bucket, q)
	previous := ""
	if q.After != "" && id != "" {
		o, err := ix.Version(bucket, q.After, id)
		if err != nil {
			return Page{}, err
		}
		if o == nil {
			// The client has deleted this version since, so the page starts with the remaining versions of the key.
			from = nameKey(rowObject, bucket, q.After)
		} else {
			// The appended zero gives the first key after this version.
			from = append(versionKey(rowObject, bucket, q.After, o.Generation), 0)
			previous = q.After
		}
	}

	return walk(ix, rowObject, bucket, q, from, func(key string, o *Object) (Entry, string, rowUse) {
		e := Entry{Key: key, Object: o, Latest: key != previous}
		previous = key
		return e, o.VersionID(), includeRow
	})
}

// Uploads returns a page of the unfinished uploads in a bucket, ordered by key and start time. If id is set, the page
// starts after the upload identified by id and the key q.After.
func (ix *Index) Uploads(bucket string, q Query, id string) (Page, error) {
	from := ix.firstRowKey(rowUpload, bucket, q)
	if q.After != "" && id != "" {
		from = append(uploadKey(bucket, q.After, id), 0)
	}
	return walk(ix, rowUpload, bucket, q, from, func(key string, u *Upload) (Entry, string, rowUse) {
		return Entry{Key: key, Upload: u}, u.ID, includeRow
	})
}

// firstRowKey returns the row key at which the scan for a query begins: after q.After, or at q.Prefix for the first
// page.
func (ix *Index) firstRowKey(kind byte, bucket string, q Query) []byte {
	switch {
	case q.After == "":
		return prefixKey(kind, bucket, q.Prefix)
	case q.CommonPrefix(q.After) == q.After:
		// The last page ended with a common prefix, so skip all names that have it.
		return successor(prefixKey(kind, bucket, q.After))
	}
	return afterKey(kind, bucket, q.After)
}

// rowUse says what a listing does with a row.
type rowUse int

const (
	includeRow rowUse = iota
	skipRow
	skipKey // skip the remaining rows of this key without reading them
)

// walk builds one page of an S3 listing, starting at the given row key. It groups names into common prefixes. For each
// row, the callback returns the [Entry], an ID for pagination ([Page.LastID]), and what to do with the row.
func walk[T any](
	ix *Index, kind byte, bucket string, q Query, from []byte,
	entry func(key string, v *T) (e Entry, id string, use rowUse),
) (Page, error) {
	var page Page
	add := func(row []byte, v *T) (more bool, err error) {
		key, err := parseNameKey(row, bucket)
		if err != nil {
			return false, err
		}
		e, id, use := entry(key, v)
		switch use {
		case skipRow:
			return true, nil
		case skipKey:
			from = afterKey(kind, bucket, key)
			return false, nil
		}
		if len(page.Entries)+len(page.Prefixes) == q.Max {
			page.Truncated = true
			return false, nil
		}

		// A common prefix ends this scan. The next scan begins after all names with that prefix.
		if common := q.CommonPrefix(key); common != "" {
			page.Prefixes = append(page.Prefixes, common)
			page.Last = common
			page.LastID = ""
			from = successor(prefixKey(kind, bucket, common))
			return false, nil
		}

		page.Entries = append(page.Entries, e)
		page.Last = key
		page.LastID = id
		return true, nil
	}

	// add sets from again if it skips a key or a common prefix. Otherwise, one scan completes the page.
	for from != nil && q.Max > 0 {
		start := from
		from = nil
		if err := scan(ix, prefixKey(kind, bucket, q.Prefix), start, add); err != nil {
			return page, err
		}
	}
	return page, nil
}

// Empty reports whether a bucket contains no version of any object.
func (ix *Index) Empty(bucket string) (bool, error) {
	found, err := ix.hasObjectRow(prefixKey(rowObject, bucket, ""))
	return !found, err
}

// HasObjects reports whether any bucket contains a version.
func (ix *Index) HasObjects() (bool, error) { return ix.hasObjectRow([]byte{rowObject}) }

func (ix *Index) hasObjectRow(prefix []byte) (found bool, err error) {
	err = scan(ix, prefix, nil, func([]byte, *Object) (bool, error) {
		found = true
		return false, nil
	})
	return found, err
}

// Buckets calls fn for each bucket, by name, until fn returns false.
func (ix *Index) Buckets(fn func(name string, b *Bucket) bool) error {
	return scan(ix, []byte{rowBucket}, nil, func(key []byte, b *Bucket) (bool, error) {
		return fn(string(key[1:]), b), nil
	})
}

// EachUpload calls fn for the unfinished uploads of all buckets until fn returns an error.
func (ix *Index) EachUpload(fn func(bucket, key string, u *Upload) error) error {
	return each(ix, rowUpload, fn)
}

// EachObject is like [Index.EachUpload], but calls fn for every version of every object.
func (ix *Index) EachObject(fn func(bucket, key string, o *Object) error) error {
	return each(ix, rowObject, fn)
}

// each calls fn for all rows of a kind, until fn returns an error.
func each[T any](ix *Index, kind byte, fn func(bucket, key string, v *T) error) error {
	return scan(ix, []byte{kind}, nil, func(row []byte, v *T) (bool, error) {
		bucket, key, err := parseBucketAndName(row)
		if err != nil {
			return false, err
		}
		return true, fn(bucket, key, v)
	})
}
