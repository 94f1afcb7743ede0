package bucket

import (
	"net/url"
	"strings"
)

// Names of files and directories are the segments of keys, so people recognise them. An empty segment becomes "%". %XX
// replaces the characters "%" and NUL, the dots in the segments "." and "..", and "=" at the end of a segment. If a
// bucket has the object "a" and objects "a/...", the file of "a" is called "a=".
const (
	emptySegment = "%"
	besideFolder = "="
)

// escape returns the name of a segment.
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

// unescape is the inverse of escape. It also removes besideFolder from the end.
func unescape(name string) (segment string, ok bool) {
	name = strings.TrimSuffix(name, besideFolder)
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
