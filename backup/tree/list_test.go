package tree

import (
	"crypto/sha256"
	"slices"
	"testing"

	"coffer/backup/internal/chunk"
)

// In a database of 10 GB, the ids for a changed chunk cost no more than the chunk.
func TestChangedChunkCostsFewIDs(t *testing.T) {
	ids := make([]chunk.ID, 160_000)
	for i := 1; i < len(ids); i++ {
		ids[i] = sha256.Sum256(ids[i-1][:])
	}
	stored := make(map[chunk.ID][]byte)
	save := func() (cost int) {
		e := Entry{Size: int64(len(ids)) * smallChunk}
		err := e.SetContent(ids, func(list []byte) (chunk.ID, error) {
			id := chunk.ID(sha256.Sum256(list))
			if stored[id] == nil {
				stored[id] = slices.Clone(list)
				cost += len(list)
			}
			return id, nil
		})
		if err != nil {
			t.Fatal(err)
		}

		got, err := e.ChunkIDs(func(id chunk.ID) ([]byte, error) { return stored[id], nil })
		if err != nil || !slices.Equal(got, ids) {
			t.Fatalf("%d of %d ids come back: %v", len(got), len(ids), err)
		}
		return cost + len(e.Content)*len(chunk.ID{})
	}

	save()
	ids[len(ids)/2] = chunk.ID{1}
	if cost := save(); cost > smallChunk {
		t.Errorf("the ids cost %d bytes", cost)
	}
}
