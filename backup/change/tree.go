// Package change compares snapshots to detect mass deletions and ransomware. It reads only directories, never file
// contents.
//
// [Compare] counts the files that were added, changed, deleted or moved between two snapshots, and those that show a
// sign of encryption: content that has turned into random bytes, or a name that has gained a common suffix.
// Everything else builds on these counts:
//
//   - [FindDeleted] and [FindEncrypted] search a folder's history for its state before the damage. Restores use them.
//   - A [Detector] compares each new snapshot with the machine's previous one, and records mass deletions and
//     ransomware alerts in a [Journal].
//
// All results are heuristics. They may trigger warnings and keep snapshots for longer, but must never select the
// files of a restore or fail a backup.
package change

import (
	"context"
	"encoding/binary"
	"fmt"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// Tree is a snapshot whose directories can be read.
type Tree struct {
	*snapshot.Snapshot
	key   uint64 // equal for repositories that give the same IDs to the same content
	nodes nodeReader
}

// nodeReader reads the encoded nodes of directories, like [store.Store].
type nodeReader interface {
	NodeData(ctx context.Context, id chunk.ID) ([]byte, error)
	Prefetch(ctx context.Context, ids []chunk.ID)
}

// NewTree returns a Tree that reads the directories of s from st.
func NewTree(st *store.Store, s *snapshot.Snapshot) Tree {
	return Tree{Snapshot: s, key: keyOf(st), nodes: st}
}

// keyOf returns a fingerprint of a repository's key. It is derived from the keyed hash of empty data, so it reveals
// nothing about the key.
func keyOf(st *store.Store) uint64 {
	id := st.Sum(nil)
	return binary.LittleEndian.Uint64(id[:])
}

// Same reports whether t and other are known to contain the same files.
func (t Tree) Same(other Tree) bool {
	return t.key == other.key && t.Root.Subtree == other.Root.Subtree
}

// folder returns the entry of a directory, or nil if the snapshot has no directory at this path.
func (t Tree) folder(ctx context.Context, path string) (*tree.Entry, error) {
	dir := &t.Root
	for _, name := range tree.Split(path) {
		entries, err := store.ReadDir(dir.Subtree, func(id chunk.ID) ([]tree.Entry, []tree.LeafRef, error) {
			return t.node(ctx, id, func(e *tree.Entry) bool { return e.Name == name })
		})
		if err != nil {
			return nil, fmt.Errorf("looking up %q: %w", path, err)
		}
		if len(entries) == 0 || !isDir(&entries[0]) {
			return nil, nil
		}
		dir = &entries[0]
	}
	return dir, nil
}

// node reads and decodes the directory node with the given ID. If the filter keep is not nil, only the entries that
// pass it are returned.
func (t Tree) node(ctx context.Context, id chunk.ID, keep func(*tree.Entry) bool) ([]tree.Entry, []tree.LeafRef, error) {
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}
	data, err := t.nodes.NodeData(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	return store.Decode(id, data, keep)
}

func isDir(e *tree.Entry) bool { return e != nil && e.Type == tree.Dir && e.Flags&tree.Missing == 0 }

// isUnread reports whether the backup is known not to have looked for files at name.
func (t Tree) isUnread(name string) bool {
	if len(t.Unread) == 0 {
		return false
	}
	u, unread := t.UnreadAt(name)
	return unread && u.Reason != snapshot.Omitted && (!u.Partial || u.Reason == snapshot.NotMounted)
}
