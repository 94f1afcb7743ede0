package tree

import (
	"encoding/binary"
	"fmt"

	"coffer/backup/internal/chunk"
)

const (
	// maxInlineIDs is the maximum number of chunk IDs stored inline in an entry. Larger files, from about 10 GB, use
	// separate ID lists.
	maxInlineIDs = 8192

	// maxInlineSmallIDs replaces maxInlineIDs if the chunks of a file are at most smallChunk bytes long on average, as in a
	// database. Otherwise, the ids would cost more than the changed chunks.
	maxInlineSmallIDs = 256
	smallChunk        = 64 << 10
)

// SetContent sets the chunks of a file, whose Size must already be set. If there are too many to store inline, it
// groups them into ID lists, passes each to store, and records the IDs of the lists instead.
func (e *Entry) SetContent(ids []chunk.ID, store func(list []byte) (chunk.ID, error)) (err error) {
	direct := maxInlineIDs
	if e.Size <= int64(len(ids))*smallChunk {
		direct = maxInlineSmallIDs
	}

	e.Content = ids
	if len(ids) > direct {
		e.Flags |= Indirect
		e.Content, err = storeLists(ids, direct, store)
	}
	return err
}

// IDList returns a stub entry for enumerating one portion of a large file's chunks. A large file stores its chunk IDs in
// several lists, and i selects one of them. e must have the [Indirect] flag.
func (e *Entry) IDList(i int) *Entry { return &Entry{Flags: Indirect, Content: e.Content[i : i+1]} }

// ChunkIDs returns the IDs of a file's chunks. If the IDs are stored in separate lists rather than inline, it calls
// fetch to load each list.
func (e *Entry) ChunkIDs(fetch func(chunk.ID) ([]byte, error)) ([]chunk.ID, error) {
	if e.Flags&Indirect == 0 {
		return e.Content, nil
	}

	var ids []chunk.ID
	for _, id := range e.Content {
		list, err := fetch(id)
		if err != nil {
			return nil, err
		}
		part, err := parseList(list)
		if err != nil {
			return nil, fmt.Errorf("list of chunks %s: %w", id, err)
		}
		ids = append(ids, part...)
	}
	return ids, nil
}

// StoreLists splits the chunk IDs of a large file into lists, calls store for each and returns the results. The boundaries
// are content-defined, so a local change affects only one list.
func StoreLists(ids []chunk.ID, store func(list []byte) (chunk.ID, error)) ([]chunk.ID, error) {
	return storeLists(ids, maxInlineIDs, store)
}

// storeLists splits chunk IDs into lists and stores them, like [StoreLists]. The integer argument controls the list
// length, which averages about 1.5 times its value. It must be a power of two.
func storeLists(ids []chunk.ID, typical int, store func(list []byte) (chunk.ID, error)) ([]chunk.ID, error) {
	var out []chunk.ID
	var b []byte
	for i := range ids {
		b = append(b, ids[i][:]...)
		n := len(b) / len(ids[i])

		// IDs are random, so a boundary has probability 1/typical. All lists but the last have typical/2 to 4*typical IDs.
		boundary := n >= typical/2 && int(binary.LittleEndian.Uint16(ids[i][:]))%typical == 0
		if boundary || n >= 4*typical || i == len(ids)-1 {
			id, err := store(b)
			if err != nil {
				return nil, err
			}
			out = append(out, id)
			b = b[:0]
		}
	}
	return out, nil
}

// parseList returns the ids in a list that [StoreLists] made.
func parseList(list []byte) ([]chunk.ID, error) {
	if len(list) == 0 || len(list)%len(chunk.ID{}) != 0 || len(list) > MaxNode {
		return nil, fmt.Errorf("%d bytes: %w", len(list), ErrFormat)
	}
	ids := make([]chunk.ID, len(list)/len(chunk.ID{}))
	for i := range ids {
		ids[i] = chunk.ID(list[i*32 : i*32+32])
	}
	return ids, nil
}
