package osfs

import (
	"bytes"
	"cmp"
	"strings"
)

// Suffixes of the files that belong to an SQLite database. coffer calls all three its logs.
const (
	WAL     = "-wal"     // newer pages
	Journal = "-journal" // older pages, while a transaction runs
	Shm     = "-shm"     // only locks and an index
)

// Logs lists the suffixes.
var Logs = []string{WAL, Journal, Shm}

// Magic contains the first bytes of an SQLite database ("") and of its logs. SQLCipher encrypts only those of the
// database.
var Magic = map[string][]byte{
	"":      []byte("SQLite format 3\x00"),
	WAL:     {0x37, 0x7f, 0x06},
	Journal: {0xd9, 0xd5, 0x05, 0xf9, 0x20, 0xa1, 0x63, 0xd7},
	Shm:     {0x18, 0xe2, 0x2d, 0x00},
}

// DatabaseOf returns the name of the database to which a file would belong, if the file has the name of a log.
func DatabaseOf(log string) (name string, ok bool) {
	for _, suffix := range Logs {
		if name, ok := strings.CutSuffix(log, suffix); ok && name != "" {
			return name, true
		}
	}
	return "", false
}

// IsDatabase reports whether a file or one of its logs begins with SQLite's bytes. head returns at least the first 16
// bytes of a file, and nothing if there is no such file. After an error, the answer is unknown.
func IsDatabase(name string, head func(name string) ([]byte, error)) (is bool, failed error) {
	for _, suffix := range []string{"", WAL, Journal, Shm} {
		b, err := head(name + suffix)
		if bytes.HasPrefix(b, Magic[suffix]) {
			return true, nil
		}
		failed = cmp.Or(failed, err)
	}
	return false, failed
}
