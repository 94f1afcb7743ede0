package tree

import (
	"bytes"
	"slices"
	"unicode/utf8"
)

const (
	EntropySample    = 256 // number of bytes that LooksEncrypted examines
	minEntropySample = 32  // fewer bytes do not tell whether they are random
)

// signatures are the magic numbers of formats whose first bytes would otherwise look random.
var signatures = []string{
	// Archives and compressed files.
	"\x1f\x8b\x08", "\x28\xb5\x2f\xfd", "\xfd7zXZ", "7z\xbc\xaf", "BZh", "PK\x03\x04", "Rar!",
	"\x04\x22\x4d\x18", "PACK",
	// zlib streams.
	"\x78\x01", "\x78\x5e", "\x78\x9c", "\x78\xda",
	// Pictures, documents and fonts.
	"\x89PNG", "\xff\xd8\xff", "\xff\x0a", "GIF8", "RIFF", "%PDF", "wOFF", "wOF2",
	// Audio.
	"OggS", "ID3", "\xff\xfb", "\xff\xf3", "\xff\xf1",
}

// LooksEncrypted reports whether a file that begins with head looks encrypted: its first 256 bytes look random, and
// have no known signature.
func LooksEncrypted(head []byte) bool {
	head = head[:min(len(head), EntropySample)]
	known := func(signature string) bool { return bytes.HasPrefix(head, []byte(signature)) }
	if len(head) < minEntropySample || utf8.Valid(head) || slices.ContainsFunc(signatures, known) {
		return false
	}

	// Among n random bytes, about n(n-1)/512 pairs are equal, while text and file headers have several times as many.
	// The threshold includes a margin for chance.
	var seen [256]int
	equalPairs := 0
	for _, b := range head {
		equalPairs += seen[b]
		seen[b]++
	}
	n := len(head)
	return equalPairs <= n*(n-1)/400+12
}
