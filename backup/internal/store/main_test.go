package store

import (
	"log"
	"testing"

	"coffer/backup/internal/pack"
)

// TestMain starts the process-wide decompressor outside any [testing/synctest] bubble, because its channel would
// otherwise belong to the first test that uses it.
func TestMain(m *testing.M) {
	if _, err := pack.Decompress(nil, nil, 0); err != nil {
		log.Fatal(err)
	}
	m.Run()
}
