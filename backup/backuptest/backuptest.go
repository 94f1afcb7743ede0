// Package backuptest provides repositories for tests.
//
// The engine's packages use a [Fixture] in their external tests when they need a whole repository. Tests outside the
// engine find here what only its internal packages can build, such as huge, damaged, forged or newer-format
// repositories.
package backuptest

import (
	"testing"

	"coffer/backup"
	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/scan"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/test/testfiles"
)

// The folders of a repository.
const (
	PackDir      = store.PackDir
	IndexDir     = store.IndexDir
	SnapshotDir  = store.SnapshotDir
	TombstoneDir = store.TombstoneDir
)

// UseSmallFormat makes all backups of this process write small chunks and packs, until the test ends.
func UseSmallFormat(t testing.TB) {
	usual := store.DefaultFormat
	t.Cleanup(func() { store.DefaultFormat = usual })

	store.DefaultFormat.Chunk.Min = 4 << 10
	store.DefaultFormat.Chunk.Normal = 8 << 10
	store.DefaultFormat.Chunk.Max = 32 << 10
	store.DefaultFormat.SegmentSize = 16 << 10
	store.DefaultFormat.PackSize = 128 << 10
}

// StartDecompressor initializes the process-wide decompressor. Call it outside any [testing/synctest] bubble, or its
// channel will belong to whichever bubble uses it first.
func StartDecompressor(t testing.TB) {
	_, err := pack.Decompress(nil, nil, 0)
	testfiles.Must(t, err)
}

// DamagedSnapshot returns an unpublished snapshot of path with three files: "lost", whose chunk is missing from the
// repository; "never", which is marked as unreadable at backup time; and "sound", an intact empty file.
func DamagedSnapshot(t testing.TB, repo *backup.Repo, path string) *snapshot.Snapshot {
	damaged := &snapshot.Snapshot{Path: path, Root: tree.Entry{Type: tree.Dir}}
	files := []tree.Entry{
		{Name: "lost", Type: tree.File, Size: 1, Content: []chunk.ID{{1}}},
		{Name: "never", Type: tree.File, Flags: tree.Missing},
		{Name: "sound", Type: tree.File},
	}

	intake := scan.NewIntake(t.Context(), repo.Store)
	testfiles.Must(t, intake.Dir(&damaged.Root, files))
	testfiles.Must(t, intake.Finish())
	return damaged
}
