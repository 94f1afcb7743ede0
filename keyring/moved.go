package keyring

import (
	"context"
	"encoding/json"

	"coffer/seal"
	"coffer/upstream"
)

// movedFolder is the folder of a repository that holds the notes of machines which have moved to another target.
const movedFolder = "moved/"

// AddMoveNote seals note as JSON, and adds it to the repository of keys on target b. It does nothing if that repository does
// not exist there.
func AddMoveNote(ctx context.Context, b upstream.Backend, keys *seal.Keys, note any) error {
	exists, err := HasRepository(ctx, b, keys.RepositoryID())
	if err != nil || !exists {
		return err
	}
	return ensureSealed(ctx, b, keys, movedFolder+seal.NewID().String(), encode(note))
}

// ReadMoveNotes returns the notes that [AddMoveNote] has stored, except those that cannot be opened or decoded.
func ReadMoveNotes[Note any](ctx context.Context, b upstream.Backend, keys *seal.Keys) (notes []Note, err error) {
	all, err := readSealed(ctx, b, keys, movedFolder)
	for _, plain := range all {
		var note Note
		if json.Unmarshal([]byte(plain), &note) == nil {
			notes = append(notes, note)
		}
	}
	return notes, err
}
