package bucket

import (
	"net/url"
	"strings"
)

// File and directory names are the segments of the object key, so that users recognize them. An empty segment becomes
// "%". Percent-encoding is applied to "%", NUL, the dots of "." and "..", and a trailing "=". If a bucket contains
// both "a" and "a/...", the file for "a" is named "a=".
const (
	emptySegment   = "%"
	conflictSuffix = "="
)

var escaper = strings.NewReplacer("%", "%25", "\x00", "%00")

// escape converts a key segment to a file name.
func escape(segment string) string {
	switch segment {
	case "":
		return emptySegment
	case ".":
		return "%2e"
	case "..":
		return "%2e%2e"
	}

	name := escaper.Replace(segment)
	if rest, ok := strings.CutSuffix(name, "="); ok {
		name = rest + "%3d"
	}
	return name
}

// unescape converts a file name back to a key segment, reversing [escape]. It also strips the trailing "=" that
// distinguishes a file from a directory of the same name.
func unescape(name string) (segment string, ok bool) {
	name = strings.TrimSuffix(name, conflictSuffix)
	if name == emptySegment {
		return "", true
	}
	segment, err := url.PathUnescape(name)
	return segment, err == nil && segment != ""
}

// Readable returns a path in a backup with "%" and a trailing "=" as the object key has them. The other escapes stay,
// because what they stand for is no valid file name.
func Readable(path string) string { return readable.Replace(path) }

var readable = strings.NewReplacer("%25", "%", "%3d", "=")

// keyOf returns the key of an object from the path of its file in the backup, which has a leading slash.
func keyOf(path string) (key string, ok bool) {
	segments := strings.Split(strings.TrimPrefix(path, "/"), "/")
	for i, name := range segments {
		segments[i], ok = unescape(name)
		if !ok {
			return "", false
		}
	}
	return strings.Join(segments, "/"), true
}

// nameOf is the inverse of [keyOf] for a backup of the objects in l.
func (l listing) nameOf(key string) string {
	segments := strings.Split(key, "/")
	for i, segment := range segments {
		segments[i] = escape(segment)
	}
	return "/" + strings.Join(segments, "/") + l.suffixOf(key)
}

// suffixOf returns [conflictSuffix] if the file for key needs it, and otherwise "".
func (l listing) suffixOf(key string) string {
	if len(l.below(key+"/")) > 0 {
		return conflictSuffix
	}
	return ""
}
