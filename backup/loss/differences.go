package loss

import (
	"slices"
	"sync"

	"coffer/backup/internal/chunk"
	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// mostDifferences limits the memory for one directory. If more entries differ, reading their files has taken much
// longer than decoding the directory again.
const mostDifferences = 32

// differences contains the few entries that matter in two states of a directory, so that a comparison need not decode
// both states again. The zero value is empty. It is safe for concurrent use.
type differences struct {
	mu   sync.Mutex
	dirs map[[2]chunk.ID][2][]tree.Entry // old and fresh
}

// add notes the entries that matter in two states of a directory. It notes nothing if there are too many.
func (d *differences) add(old, fresh tree.Listing) {
	var olds, news []tree.Entry
	for before, now := range tree.Pairs(old.Entries, fresh.Entries) {
		if before != nil && now != nil && !matters(before, now) {
			continue
		}

		// A log is recognised by its database, which may be unchanged. The comparison of such directories is not
		// shortened.
		if before != nil && isLogName(before.Name) {
			return
		}
		if before != nil {
			olds = append(olds, *before)
		}
		if now != nil {
			news = append(news, *now)
		}
		if max(len(olds), len(news)) > mostDifferences {
			return
		}
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dirs == nil {
		d.dirs = make(map[[2]chunk.ID][2][]tree.Entry)
	}
	d.dirs[[2]chunk.ID{old.ID, fresh.ID}] = [2][]tree.Entry{olds, news}
}

// matters reports whether a comparison must see the two entries of one name. It must see .git even if that is
// unchanged, to recognise a working tree.
func matters(old, fresh *tree.Entry) bool {
	sameKind := old.Type == fresh.Type && old.Flags == fresh.Flags
	sameContent := old.Size == fresh.Size && old.Subtree == fresh.Subtree && slices.Equal(old.Content, fresh.Content)
	return !sameKind || !sameContent || old.Name == gitDir
}

func isLogName(name string) bool {
	_, ok := osfs.DatabaseOf(name)
	return ok
}

// between returns the entries that matter in two directories, if they are known. d and fresh may be nil.
func (d *differences) between(old, fresh *tree.Entry) (olds, news []tree.Entry, ok bool) {
	if d == nil || !isDir(old) || !isDir(fresh) {
		return nil, nil, false
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	entries, ok := d.dirs[[2]chunk.ID{old.Subtree, fresh.Subtree}]
	return entries[0], entries[1], ok
}
