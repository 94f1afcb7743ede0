// Package layout maps objects to files. Folders, SFTP servers and cloud drives use
// the same layout, so a disk that was filled over the network can be plugged in and
// read as a folder. FORMAT.md specifies the layout.
package layout

import (
	"encoding/hex"
	"fmt"
	"strings"
)

// Files of the layout itself.
const (
	Own     = ".coffer"           // folder of everything that is not an object
	Marker  = Own + "/layout"     // if it and Profile are missing, the disk is not mounted
	Tmp     = Own + "/tmp"        // files that are being written
	Reserve = Own + "/reserve"    // space that is freed when the backend is full
	Version = "coffer folder 1\n" // content of Marker

	// Profile is the file of the object coffer.json. If only Marker is missing, the folder is a copy without the hidden
	// files. Then the backend creates them again.
	Profile = "coffer.json="
)

const (
	pieceSize  = 120 // escaped bytes of a piece; eCryptfs allows names of 143 bytes
	objectMark = '=' // last byte of a file name
	cutMark    = '+' // last byte of a folder name, if the segment continues inside
	emptyPiece = "%"
)

// Path returns the path of an object's file, relative to the top folder.
func Path(name string) string {
	return encodeSegments(name) + string(objectMark)
}

// IsObject reports whether a name in a folder is that of an object's file.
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

func encodeSegments(name string) string {
	var b strings.Builder
	for i, segment := range strings.Split(name, "/") {
		if i > 0 {
			b.WriteByte('/')
		}
		start := b.Len()
		for _, c := range []byte(segment) {
			if b.Len()-start >= pieceSize-2 { // the rest of the name must not change where a piece ends
				b.WriteByte(cutMark)
				b.WriteByte('/')
				start = b.Len()
			}
			if isPlain(c) && (c != '.' || b.Len() > start) {
				b.WriteByte(c)
			} else {
				fmt.Fprintf(&b, "%%%02x", c)
			}
		}
		switch {
		case b.Len() == start:
			b.WriteString(emptyPiece)
		case b.Len()-start >= pieceSize-2:
			b.WriteByte(cutMark)
			b.WriteString("/" + emptyPiece)
		}
	}
	return b.String()
}

// isPlain reports whether c is not escaped. Capital letters are escaped, because some
// file systems ignore case.
func isPlain(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '-' || c == '_' || c == '.'
}

// decodePiece decodes the name of a file or folder, which stands for a part of an object name. If a folder is the last
// one of a segment, the part ends with "/". ok is false if encodeSegments never returns entry.
func decodePiece(entry string, isDir bool) (piece string, ok bool) {
	rest, end := entry, ""
	switch {
	case entry == "":
		return "", false
	case !isDir:
		if entry[len(entry)-1] != objectMark {
			return "", false
		}
		rest = entry[:len(entry)-1]
	case entry[len(entry)-1] == cutMark:
		rest = entry[:len(entry)-1]
	default:
		end = "/"
	}
	cut := isDir && end == ""
	if rest == emptyPiece {
		return end, !cut
	}
	var b strings.Builder
	for i := 0; i < len(rest); i++ {
		if c := rest[i]; isPlain(c) && (c != '.' || i > 0) {
			b.WriteByte(c)
			continue
		}
		if rest[i] != '%' || i+3 > len(rest) {
			return "", false
		}
		c, err := hex.DecodeString(rest[i+1 : i+3])
		if err != nil || rest[i+1:i+3] != strings.ToLower(rest[i+1:i+3]) || isPlain(c[0]) && (c[0] != '.' || i > 0) || c[0] == '/' {
			return "", false
		}
		b.WriteByte(c[0])
		i += 2
	}
	if rest == "" || cut != (len(rest) >= pieceSize-2) || len(rest) > pieceSize {
		return "", false
	}
	return b.String() + end, true
}
