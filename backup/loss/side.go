// Package loss notices that many files of a source are gone, and finds them in older backups.
//
// A file is gone if noise has replaced it, or if its content is nowhere in the new backup. Noise is content that looks
// encrypted; see [tree.IsNoise]. [Compare] lists such files. Only counted files can be lost: these are roughly the
// user's own files, as opposed to those that programs manage; see [Gone].
//
// An accident or an attack may be spread over many small backups, so a [Watch] adds them up. It sets pins, which keep
// backups, and it opens and closes the [snapshot.Loss] of a source. [Find] computes the files of an open loss.
//
// The package reads only directories. All limits are in list.go. They are not part of the format.
package loss

import (
	"context"
	"encoding/binary"
	"fmt"
	"path"
	"strings"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// Side is a snapshot whose directories can be read.
type Side struct {
	*snapshot.Snapshot
	Key  Key
	Node func(context.Context, chunk.ID) ([]byte, error) // reads a node of a directory
}

// Key identifies a backup key, and reveals nothing about it. Repositories with the same key have the same ids for the
// same content.
type Key uint64

// KeyOf returns the Key of a repository. It is a part of the id that the repository gives to empty data.
func KeyOf(st *store.Store) Key {
	id := st.Sum(nil)
	return Key(binary.LittleEndian.Uint64(id[:]))
}

// NewSide returns a Side that reads the directories of s from st.
func NewSide(st *store.Store, s *snapshot.Snapshot) Side {
	return Side{Snapshot: s, Key: KeyOf(st), Node: st.NodeData}
}

// Empty returns a backup of the same source that has no files, and that no machine has made.
func (s Side) Empty() Side {
	s.Snapshot = &snapshot.Snapshot{Source: s.Source, Path: s.Path}
	return s
}

// sameFiles reports whether s and other are known to have the same directories and files.
func (s Side) sameFiles(other Side) bool {
	return s.Key == other.Key && s.Root.Subtree == other.Root.Subtree
}

// entries returns the entries of the directory e at the path dir. It returns none if e is nil or no directory.
func (s Side) entries(ctx context.Context, dir string, e *tree.Entry) ([]tree.Entry, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if !isDir(e) || e.Count == 0 {
		return nil, nil
	}

	entries, err := store.ReadDir(e.Subtree, func(id chunk.ID) ([]tree.Entry, []tree.Branch, error) {
		node, err := s.Node(ctx, id)
		if err != nil {
			return nil, nil, err
		}
		return store.Decode(id, node, nil)
	})
	if err != nil {
		return nil, fmt.Errorf("reading the directory %q: %w", dir, err)
	}
	return entries, nil
}

// eachFile calls visit for each file with content at or below the entry e, which has the path name.
func (s Side) eachFile(ctx context.Context, name string, e *tree.Entry, visit func(name string, e *tree.Entry)) error {
	if hasContent(e) {
		visit(name, e)
		return nil
	}

	entries, err := s.entries(ctx, name, e)
	if err != nil {
		return err
	}
	for i := range entries {
		if err := s.eachFile(ctx, tree.Join(name, entries[i].Name), &entries[i], visit); err != nil {
			return err
		}
	}
	return nil
}

// fullPath returns the path of a file on its machine, in the form of the name of a source, such as "~/Photos/a.jpg".
func (s Side) fullPath(name string) string { return path.Join(s.Source, name) }

func isDir(e *tree.Entry) bool { return e != nil && e.Type == tree.Dir && e.Flags&tree.Missing == 0 }

func hasContent(e *tree.Entry) bool { return e != nil && e.Type == tree.File && e.Size > 0 }

func hasNoise(e *tree.Entry) bool { return e != nil && e.Flags&tree.Noise != 0 }

// within reports whether name is dir, or is below it.
func within(dir, name string) bool {
	rest, ok := strings.CutPrefix(name, strings.TrimSuffix(dir, "/"))
	return ok && (rest == "" || rest[0] == '/')
}
