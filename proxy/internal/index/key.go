package index

import (
	"bytes"
	"encoding/binary"
	"strings"
)

// The kinds of rows, by the first byte of their keys. DESIGN.md describes them.
const (
	rowMeta         = 'm' // the head, the last generation, and the last takeover
	rowBucket       = 'b' // a bucket
	rowObject       = 'o' // a version of an object
	rowPointer      = 'v' // the generation of a version, by its ID
	rowPartTable    = 'd' // the table of parts of a version
	rowLost         = 'l' // a version that the backend has lost
	rowTombstone    = 'x' // a version or bucket that was deleted
	rowJournal      = 'j' // a version that has changed since the last base of the replica
	rowReplicaFile  = 'f' // a file of the replica
	rowReplacedFile = 'r' // a file that is yet to be deleted
	rowUpload       = 'u' // an unfinished upload
	rowUploadedPart = 'p' // a part of an unfinished upload
	rowIntent       = 'i' // a write whose result may be unknown
	rowUnidentified = 'n' // a damaged file whose key is unknown
)

var (
	headKey       = []byte{rowMeta, 'h'}
	generationKey = []byte{rowMeta, 'g'}
	takeoverKey   = []byte{rowMeta, 't'}
)

func bucketKey(bucket string) []byte { return append([]byte{rowBucket}, bucket...) }

func unidentifiedKey(file string) []byte { return append([]byte{rowUnidentified}, file...) }

func uploadKey(bucket, key, id string) []byte { return append(nameKey(rowUpload, bucket, key), id...) }

func (n Name) key(kind byte) []byte { return append(nameKey(kind, n.Bucket, n.Key), n.Version...) }

func partPrefix(id string) []byte { return append([]byte{rowUploadedPart}, id...) }

func partKey(id string, number int) []byte {
	return binary.BigEndian.AppendUint16(partPrefix(id), uint16(number))
}

// successor returns the first key after all keys that start with prefix, or nil if there is none.
func successor(prefix []byte) []byte {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] != 0xff {
			out := bytes.Clone(prefix[:i+1])
			out[i]++
			return out
		}
	}
	return nil
}

// nameKey returns the row key prefix shared by all rows of the given kind for one object name. It escapes 0x00 as
// 0x00 0xff and terminates the name with 0x00 0x01, so that row keys sort in the same order as object names.
func nameKey(kind byte, bucket, name string) []byte {
	return append(prefixKey(kind, bucket, name), 0, 1)
}

// prefixKey converts a prefix of object names in a bucket to the corresponding prefix of row keys.
func prefixKey(kind byte, bucket, prefix string) []byte {
	b := make([]byte, 0, len(bucket)+len(prefix)+32)
	b = append(b, kind)
	b = append(b, bucket...)
	b = append(b, 0)
	for i := range len(prefix) {
		b = append(b, prefix[i])
		if prefix[i] == 0 {
			b = append(b, 0xff)
		}
	}
	return b
}

// afterKey returns a database key that sorts after all rows of an object, but before those of the next one. A row's key
// is the object's name followed by at most eight bytes, so appending nine 0xff bytes is enough.
func afterKey(kind byte, bucket, name string) []byte {
	return append(nameKey(kind, bucket, name), bytes.Repeat([]byte{0xff}, 9)...)
}

// parseNameKey returns the name in a row key. It is the inverse of [nameKey].
func parseNameKey(key []byte, bucket string) (name string, err error) {
	// The kind, the bucket and a zero byte come before the name.
	start := len(bucket) + 2
	if len(key) < start {
		return "", ErrDamaged
	}
	key = key[start:]

	out := make([]byte, 0, len(key))
	for i := 0; i < len(key); i++ {
		if key[i] != 0 {
			out = append(out, key[i])
			continue
		}

		// The next byte says whether the zero ends the name or belongs to it.
		i++
		if i == len(key) {
			break
		}
		if key[i] == 1 {
			return string(out), nil
		}
		out = append(out, 0)
	}
	return "", ErrDamaged
}

// parseBucketAndName is like parseNameKey, for a row of any bucket.
func parseBucketAndName(key []byte) (bucket, name string, err error) {
	bucket, _, _ = strings.Cut(string(key[1:]), "\x00")
	name, err = parseNameKey(key, bucket)
	return bucket, name, err
}

// versionKey returns the row key of one version. It inverts the bits of the generation, so that newer versions sort
// first.
func versionKey(kind byte, bucket, name string, generation uint64) []byte {
	return binary.BigEndian.AppendUint64(nameKey(kind, bucket, name), ^generation)
}
