// Package layout maps objects to files, as specified in FORMAT.md. Local folders, SFTP servers and cloud drives share
// the layout, so a disk that was filled over the network can be plugged in and read directly.
//
// Object names are escaped, and long path segments are split into pieces that fit in a file name. Each file ends with
// a trailer, called the tail, that holds the object's size and ETag.
package layout

import (
	"encoding/hex"
	"fmt"
	"strings"
)

// Files of the layout itself.
const (
	MetaDir = ".coffer"            // folder of everything that is not an object
	Marker  = MetaDir + "/layout"  // if it and coffer.json are missing, the disk is not mounted
	Tmp     = MetaDir + "/tmp"     // files that are being written
	Reserve = MetaDir + "/reserve" // space that is freed when the backend is full
	Version = "coffer folder 1\n"  // content of Marker
)

const (
	pieceSize  = 120 // escaped bytes of a piece; eCryptfs allows names of 143 bytes
	objectMark = '=' // last byte of a file name
	cutMark    = '+' // last byte of a folder name, if the segment continues inside
	emptyPiece = "%"

	// A piece is split once it reaches this length, where an escaped byte might no longer fit, so that the split
	// point does not depend on the rest of the name.
	fullPiece = pieceSize - 2
)

// Path returns the path of an object's file, relative to the top folder.
func Path(name string) string {
	return encodeSegments(name) + string(objectMark)
}

// IsObject reports whether a file name belongs to an object.
func IsObject(file string) bool { return strings.HasSuffix(file, string(objectMark)) }

// Dir returns the path of the folder that contains all names with this prefix. The
// path is empty or ends in "/". It ignores the part of prefix after the last "/".
func Dir(prefix string) string {
	i := strings.LastIndexByte(prefix, '/')
	if i < 0 {
		return ""
	}
	return encodeSegments(prefix[:i]) + "/"
}

// encodeSegments escapes each slash-separated segment of an object name for use in a file path. A segment that is too
// long for a file name is split across nested directories.
func encodeSegments(name string) string {
	var path strings.Builder
	for i, segment := range strings.Split(name, "/") {
		if i > 0 {
			path.WriteByte('/')
		}

		start := path.Len() // of the current piece
		for _, c := range []byte(segment) {
			if isPlain(c, path.Len()-start) {
				path.WriteByte(c)
			} else {
				fmt.Fprintf(&path, "%%%02x", c)
			}

			if path.Len()-start >= fullPiece {
				path.WriteByte(cutMark)
				path.WriteByte('/')
				start = path.Len()
			}
		}

		if path.Len() == start {
			path.WriteString(emptyPiece)
		}
	}
	return path.String()
}

// isPlain reports whether c can appear unescaped at the given offset in a file name. Leading dots are escaped, as are
// capital letters, because some file systems ignore case.
func isPlain(c byte, offset int) bool {
	if c == '.' {
		return offset > 0
	}
	return (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '-' || c == '_'
}

// decodePiece converts one element of a file path back to a piece of an object name, reversing [Path]. ok is false if
// the encoding is invalid. A directory's piece ends with "/", unless the directory merely holds the first part of an
// overlong name.
func decodePiece(entry string, isDir bool) (piece string, ok bool) {
	var escaped string
	var isCut bool
	if isDir {
		escaped, isCut = strings.CutSuffix(entry, string(cutMark))
	} else {
		escaped, ok = strings.CutSuffix(entry, string(objectMark))
		if !ok {
			return "", false
		}
	}

	// A piece must have the continuation mark if and only if it is full.
	isFull := len(escaped) >= fullPiece
	if escaped == "" || len(escaped) > pieceSize || isCut != isFull {
		return "", false
	}

	piece, ok = unescape(escaped)
	if ok && isDir && !isCut {
		piece += "/"
	}
	return piece, ok
}

// unescape decodes a percent-escaped file or directory name, given without its "=" or "+" suffix. It accepts only the
// canonical encoding that encodeSegments produces.
func unescape(escaped string) (piece string, ok bool) {
	if escaped == emptyPiece {
		return "", true
	}

	var b strings.Builder
	for i := 0; i < len(escaped); {
		if isPlain(escaped[i], i) {
			b.WriteByte(escaped[i])
			i++
			continue
		}

		if escaped[i] != '%' || i+3 > len(escaped) {
			return "", false
		}
		digits := escaped[i+1 : i+3]
		c, err := hex.DecodeString(digits)
		if err != nil || digits != strings.ToLower(digits) || isPlain(c[0], i) || c[0] == '/' {
			return "", false
		}
		b.WriteByte(c[0])
		i += 3
	}
	return b.String(), true
}
