package backuptest

import (
	"context"
	"time"

	"coffer/backup"
	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
)

// FormatChange is a format change that only a later release would write.
type FormatChange string

// The simulated format changes. Of these, only WriteVersion leaves a snapshot that this release can restore.
const (
	WriteVersion    FormatChange = "write version"
	ReadVersion     FormatChange = "read version"
	FieldType       FormatChange = "type of a field"
	EntryFlag       FormatChange = "flag of an entry"
	ListFormat      FormatChange = "list of chunks"
	IndexFormat     FormatChange = "index"
	TombstoneFormat FormatChange = "tombstone"
)

// FormatChanges lists every FormatChange.
var FormatChanges = []FormatChange{WriteVersion, ReadVersion, FieldType, EntryFlag, ListFormat, IndexFormat, TombstoneFormat}

// WriteNewer adds a snapshot in a simulated future format and returns its ID. The snapshot is slightly newer than base
// and holds one file, "letter". Unlike a real release, it raises the version required for writing only in the
// [WriteVersion] case.
func WriteNewer(ctx context.Context, repo *backup.Repo, base *snapshot.Snapshot, change FormatChange) (string, error) {
	root := base.Root
	if err := writeLetter(ctx, repo.Store, &root, change); err != nil {
		return "", err
	}

	payload, _, err := repo.Store.GetDoc(ctx, store.SnapshotDir+base.ID)
	if err != nil {
		return "", err
	}
	var fields map[int]any
	if err := store.Decoding.Unmarshal(payload, &fields); err != nil {
		return "", err
	}

	// FORMAT.md explains the keys.
	fields[2] = base.Time.Add(time.Microsecond).UTC()
	fields[9] = tree.EncodeEntry(&root)
	fields[99] = "unknown"
	threeLists := []byte{0, 0, 0}
	switch change {
	case WriteVersion:
		fields[29] = 2
	case ReadVersion:
		fields[1] = 2
	case FieldType:
		fields[7] = []string{base.Path}
	case IndexFormat:
		_, _, err = repo.Store.PutDoc(ctx, store.IndexDir, threeLists)
	case TombstoneFormat:
		_, _, err = repo.Store.PutDoc(ctx, store.TombstoneDir, threeLists)
	}
	if err != nil {
		return "", err
	}

	payload, err = store.Encoding.Marshal(fields)
	if err != nil {
		return "", err
	}
	name, _, err := repo.Store.PutDoc(ctx, store.SnapshotDir, payload)
	return name.String(), err
}

// writeLetter stores a directory with one file and points root at it.
func writeLetter(ctx context.Context, s *store.Store, root *tree.Entry, change FormatChange) error {
	text := []byte("only the newer coffer has saved this")
	letter := tree.Entry{
		Name:    "letter",
		Type:    tree.File,
		Mode:    0o600,
		UID:     root.UID,
		GID:     root.GID,
		Size:    int64(len(text)),
		Content: []chunk.ID{s.Sum(text)},
		Xattrs:  []tree.Xattr{{Name: "\x00birth", Value: []byte("today")}},
	}
	switch change {
	case EntryFlag:
		letter.Flags = 128
	case ListFormat:
		letter.Flags = tree.Indirect
	case IndexFormat:
		// Only the newer index knows this chunk.
		letter.Content = []chunk.ID{{1}}
	}

	node := tree.EncodeEntry(&letter)
	root.Subtree = s.Sum(node)
	w := s.NewWriter(ctx)
	for _, data := range [][]byte{text, node} {
		if err := w.AddNode(s.Sum(data), data); err != nil {
			w.Fail(err)
		}
	}
	return w.Finish()
}
