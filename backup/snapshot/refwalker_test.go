package snapshot

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"

	"coffer/backup/internal/chunk"
	"coffer/backup/tree"
	"coffer/test/testfiles"
)

// A prune deletes every chunk that the walk does not report.
func TestWalkReportsEveryChunk(t *testing.T) {
	stored := make(map[chunk.ID][]byte)
	put := func(data []byte) (chunk.ID, error) {
		id := chunk.ID([]byte(fmt.Sprintf("%032d", len(stored))))
		stored[id] = data
		return id, nil
	}
	newID := func(data []byte) chunk.ID {
		id, _ := put(data)
		return id
	}
	newList := func() chunk.ID {
		content := newID(nil)
		return newID(content[:])
	}
	newDir := func(entries ...tree.Entry) tree.Entry {
		id, err := tree.Encode(entries, put)
		testfiles.Must(t, err)
		return tree.Entry{Name: "dir", Type: tree.Dir, Subtree: id}
	}

	var files []tree.Entry // so many that their directory has several leaves
	for i := range 2000 {
		files = append(files, tree.Entry{Name: fmt.Sprint(1000 + i), Type: tree.File, Content: []chunk.ID{newID(nil)}})
	}
	large := tree.Entry{Name: "large", Type: tree.File, Flags: tree.Indirect, Content: []chunk.ID{newList(), newList()}}
	checkpoint := &Snapshot{Root: newDir(newDir(files...), large), HalfReadLists: []chunk.ID{newList()}}

	reported := make(map[chunk.ID]bool)
	walker := RefWalker{
		Read: func(_ context.Context, id chunk.ID) ([]byte, error) { return stored[id], nil },
		Data: func(id chunk.ID) { reported[id] = true },
		Dir: func(id chunk.ID) (bool, error) {
			reported[id] = true
			return true, nil
		},
	}
	if err := walker.Walk(t.Context(), checkpoint); err != nil || len(reported) != len(stored) {
		t.Errorf("%d of %d chunks were reported: %v", len(reported), len(stored), err)
	}
}

// If the walk skipped an unreadable chunk, a prune would delete everything that only this chunk refers to.
func TestWalkFailsAtUnreadableChunk(t *testing.T) {
	stored := make(map[chunk.ID][]byte)
	put := func(data []byte) (chunk.ID, error) {
		id := chunk.ID{byte(len(stored))}
		stored[id] = data
		return id, nil
	}
	list, _ := put(make([]byte, len(chunk.ID{})))
	halfRead, _ := put(stored[list])
	inner, err := tree.Encode([]tree.Entry{{Name: "f", Type: tree.File, Flags: tree.Indirect, Content: []chunk.ID{list}}}, put)
	testfiles.Must(t, err)
	top, err := tree.Encode([]tree.Entry{{Name: "dir", Type: tree.Dir, Subtree: inner}}, put)
	testfiles.Must(t, err)

	for unreadable := range stored {
		walker := RefWalker{Data: func(chunk.ID) {}, Dir: func(chunk.ID) (bool, error) { return true, nil }}
		walker.Read = func(_ context.Context, id chunk.ID) ([]byte, error) {
			if id == unreadable {
				return nil, os.ErrPermission
			}
			return stored[id], nil
		}
		s := &Snapshot{Root: tree.Entry{Subtree: top}, HalfReadLists: []chunk.ID{halfRead}}
		if err := walker.Walk(t.Context(), s); !errors.Is(err, os.ErrPermission) {
			t.Errorf("chunk %d: got %v", unreadable[0], err)
		}
	}
}
