package loss

import (
	"context"
	"slices"
	"sync"
	"time"

	"coffer/backup/tree"
)

// diskSearch is how long to look for moved files on the disks. The user must hear of a loss within a minute.
const diskSearch = 30 * time.Second

// confirmed reports whether the list is still alarming after a thorough search for its files. A comparison sees only
// the directories that have changed, and it may have seen only half of a move. The search costs as much as a scan, so
// it runs only before a loss opens.
func (j *Judgment) confirmed(ctx context.Context) bool {
	o := &j.w.o
	l := j.record.List
	if o.LeftOut != nil {
		l = slices.DeleteFunc(l, func(i item) bool { return i.Missing && o.LeftOut(string(i.Path)) })
	}

	// An error only hides copies, so it leads to a loss, which is the safe side.
	copies := newSearch(j.now)
	for _, g := range l.deleted() {
		copies.want(g.content)
	}
	_ = copies.look(ctx, "/", &j.now.Root)
	l = slices.DeleteFunc(l, func(i item) bool { return i.Kind == Deleted && copies.has(i.Content) })

	j.record.List = l
	opensAnyway := j.ransomware() || j.tally().absent > 0
	if opensAnyway || !j.alarming() {
		return opensAnyway
	}

	neighbors := j.neighbors(j.w.everywhere(ctx, j.now.Sources...))
	l.excuse(findElsewhere(ctx, j.now, neighbors, l.deleted()))
	if j.alarming() && o.OnDisk != nil {
		l.excuse(j.findOnDisk(ctx, l.deleted(), append(neighbors, j.now)))
	}
	return j.alarming()
}

// inode identifies a file on a disk.
type inode struct {
	content content // only size and time
	number  uint64
}

func inodeOf(e *tree.Entry) inode {
	return inode{content: content{Size: e.Size, Mtime: e.Mtime}, number: e.Inode}
}

// findOnDisk returns the paths of those deleted files that have moved to a place which no backup has seen yet. A move
// keeps size and time. present are the present backups of all sources.
func (j *Judgment) findOnDisk(ctx context.Context, deleted []*Gone, present []Side) map[string]bool {
	wanted := make(map[content]bool)
	for _, g := range deleted {
		wanted[g.content.byTime()] = g.content.Size > 0
	}

	// Files that a backup has seen were compared by their content. If they have the same size and time, that is chance.
	seen := make(map[inode]bool)
	for _, b := range present {
		// After an error, chance may excuse some files, but hardly enough to hide a loss.
		_ = b.eachFile(ctx, "/", &b.Root, func(_ string, e *tree.Entry) {
			if file := inodeOf(e); wanted[file.content] {
				seen[file] = true
			}
		})
	}

	// A share that hangs ignores ctx, so the search runs in a goroutine that may be left behind.
	ctx, cancel := context.WithTimeout(ctx, diskSearch)
	defer cancel()
	var found sync.Map
	go func() {
		defer cancel()
		j.w.o.OnDisk(ctx, func(e *tree.Entry) {
			if file := inodeOf(e); wanted[file.content] && !seen[file] {
				found.Store(file.content, true)
			}
		})
	}()
	<-ctx.Done()

	moved := make(map[string]bool)
	for _, g := range deleted {
		_, moved[g.Path] = found.Load(g.content.byTime())
	}
	return moved
}
