package testfiles

import (
	"testing"

	"coffer/test/need"
)

// OtherDisk returns an empty folder that is not on the disk of [testing.T.TempDir], and needs no root. coffer takes it for a
// backup disk that may hold the card.
func OtherDisk(t testing.TB) string {
	need.Linux(t)
	return FastTempDir(t, "coffer-disk-")
}
