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

	name := strings.NewReplacer("%", "%25", "\x00", "%00").Replace(segment)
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

// keyOf returns the key of an object from the path of its file in the backup.
func keyOf(path string) (key string, ok bool) {
	segments := strings.Split(path, "/")
	for i, name := range segments {
		segments[i], ok = unescape(name)
		if !ok {
			return "", false
		}
	}
	return strings.Join(segments, "/"), true
}
