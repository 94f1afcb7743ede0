//go:build unix

package store_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"testing"

	"coffer/backup/backuptest"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// The prune of a newer coffer has moved all chunks to packs that only a newer index object describes.
func TestNewerIndexHasMovedChunks(t *testing.T) {
	r := backuptest.NewMixedRepo(t)
	old := r.Objects(store.PackDir)
	r.AddNewer(backuptest.IndexFormat)
	testfiles.Must(t, upstream.DeleteAll(t.Context(), r.Config.Backend, old))

	_, err := r.Stat(t.Context(), r.Last, "/file")
	r.WantNewer("stat", err)
	_, _, err = r.Backup(t.Context(), r.Options)
	testfiles.Must(t, err)
}

func TestFlippedVersionIsNotNewer(t *testing.T) {
	r := backuptest.NewMixedRepo(t)
	name := r.Objects(store.TombstoneDir)[0]
	sealed, err := r.Store.Fetch(t.Context(), name)
	testfiles.Must(t, err)
	sealed[8] ^= 2
	r.Put(name, sealed)
	r.Reopen()

	_, err = r.Repair(t.Context(), maintenance.RepairOptions{GiveUp: true})
	testfiles.Must(t, err)
	_, _, err = r.Backup(t.Context(), r.Options)
	testfiles.Must(t, err)
}

// A later writer may cut a file anywhere, and pad a pack to any length.
func TestNewerCutsAndPadding(t *testing.T) {
	r := backuptest.NewMixedRepo(t)
	for _, padding := range []int{0, 77_777} {
		data := fmt.Append(nil, "padded with ", padding)
		file := tree.Entry{Name: "file", Type: tree.File, Size: int64(len(data))}
		var segment pack.Segment
		for piece := range slices.Chunk(data, 3) {
			file.Content = append(file.Content, r.Store.Sum(piece))
			segment.Chunks = append(segment.Chunks, pack.Chunk{ID: r.Store.Sum(piece), Len: uint32(len(piece))})
		}

		// The directory is in a segment for the data of files.
		node := tree.EncodeEntry(&file)
		segment.Chunks = append(segment.Chunks, pack.Chunk{ID: r.Store.Sum(node), Len: uint32(len(node))})
		segment.Stored = uint32(segment.Plain())
		manifest := &pack.Manifest{Name: pack.NewName(nil), Segments: []pack.Segment{segment}}
		manifest.Size = segment.Stored + uint32(padding+len(manifest.Trailer()))
		name := store.PackName(manifest.Name)
		r.Put(name, r.Config.Keys.Seal(name, slices.Concat(data, node, make([]byte, padding), manifest.Trailer())))

		// The repair adds the pack to the index.
		repaired, err := r.Repair(t.Context(), maintenance.RepairOptions{ReadData: true})
		if err != nil || repaired.IndexedPacks != 1 || len(repaired.DamagedPacks) > 0 {
			t.Fatalf("repair: %+v, %v", repaired, err)
		}

		s := &snapshot.Snapshot{Root: tree.Entry{Type: tree.Dir, Subtree: r.Store.Sum(node)}}
		content, err := r.ReadFile(t.Context(), s, "/file")
		testfiles.Must(t, err)
		if got, err := io.ReadAll(content); err != nil || !bytes.Equal(got, data) {
			t.Errorf("got %q, %v", got, err)
		}
	}
}

// staleIndex still lists a deleted index object. The file of another one has a damaged tail.
type staleIndex struct {
	upstream.Backend
	damaged string
}

func (i staleIndex) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	if prefix == store.IndexDir {
		if err := fn(upstream.Info{Name: prefix + pack.Name{15: 1}.String(), Size: 500}); err != nil {
			return err
		}
	}
	return i.Backend.List(ctx, prefix, after, fn)
}

func (i staleIndex) Head(ctx context.Context, name string) (upstream.Info, error) {
	if name == i.damaged {
		return upstream.Info{}, upstream.ErrDamaged
	}
	return i.Backend.Head(ctx, name)
}

// No repair replaces a damaged tail, so it must not stop a reader.
func TestDamagedTailInStaleList(t *testing.T) {
	r := backuptest.NewMixedRepo(t)
	r.Config.Backend = staleIndex{r.Config.Backend, r.Objects(store.IndexDir)[0]}
	r.Reopen()
	testfiles.Must(t, r.Store.Refresh(t.Context()))
}
