package loss

import (
	"context"
	"slices"
	"sync"
	"time"

	"coffer/backup/tree"
)

// diskSearch is how long to look for moved files on the disks. The user must be told within a minute.
const diskSearch = 30 * time.Second

// confirmed reports whether the list is still alarming after a thorough search for its files. A comparison sees only
// the directories that have changed, and it may have seen only half of a move. The search costs as much as a scan, so
// it runs only before a loss opens.
//
// It looks in the new backup, then in the backups of the other sources, and last on the disks. It updates the list with
// what it finds.
func (j *Judgment) confirmed(ctx context.Context) bool {
	o := &j.watch.options
	l := j.state.List

	// A file that backups leave out now is not gone.
	if o.LeftOut != nil {
		l = slices.DeleteFunc(l, func(i item) bool { return i.Missing && o.LeftOut(string(i.Path)) })
	}

	// An error only hides copies, so it leads to a loss, which is the safe side.
	copies := newSearch(j.now.Key)
	for _, g := range l.deleted() {
		copies.want(g.content)
	}
	_ = copies.lookIn(ctx, j.now)
	l = slices.DeleteFunc(l, func(i item) bool { return i.Kind == Deleted && copies.has(i.Content) })

	j.state.List = l

	// The further searches look only for deleted files, so they cannot clear garbled or absent ones.
	opensAnyway := j.ransomware() || j.tally().absent > 0
	if opensAnyway || !j.alarming() {
		return opensAnyway
	}

	neighbors := j.otherSources(j.watch.everywhere(ctx, j.now.Sources...))
	l.markMoved(findElsewhere(ctx, j.now, neighbors, l.deleted()))
	if j.alarming() && o.OnDisk != nil {
		l.markMoved(j.findOnDisk(ctx, l.deleted(), append(neighbors, j.now)))
	}
	return j.alarming()
}

// nameAndSize reduces c to the properties that a copy with a new time still has. key is the key of the original.
func nameAndSize(c content, key Key) content { return content{Key: key, Size: c.Size, Name: c.Name} }

// findOnDisk returns the paths of those deleted files that were moved or copied to a place which no backup has seen
// yet. present are the backups that lack their contents.
//
// It reads no content. A moved file is recognised by [content.fingerprints], and a copy by its name and size. The
// search ends after diskSearch, with what it has found until then.
func (j *Judgment) findOnDisk(ctx context.Context, deleted []*Gone, present []Side) map[string]bool {
	// moves finds moved files. copied has a key for each wanted copy, and its value becomes true when the copy is
	// seen.
	var mu sync.Mutex
	moves := newSearch(onDisk)
	copied := make(map[content]bool)
	keys := make(map[Key]bool)
	written := make(map[content]int64) // the time of the original, in Unix seconds
	for _, g := range deleted {
		moves.want(g.content)
		copied[nameAndSize(g.content, g.content.Key)] = false
		written[nameAndSize(g.content, g.content.Key)] = g.content.Mtime.Sec
		keys[g.content.Key] = true
	}

	different, err := lookalikes(ctx, present, copied)
	if err != nil {
		// If a present backup cannot be read, no file counts as a copy.
		clear(copied)
	}

	// A share that hangs ignores ctx, so the search runs in a goroutine that may be left behind.
	ctx, cancel := context.WithTimeout(ctx, diskSearch)
	defer cancel()
	go func() {
		defer cancel()
		j.watch.options.OnDisk(ctx, func(e *tree.Entry) {
			mu.Lock()
			defer mu.Unlock()
			moves.see(e.Name, e)
			for key := range keys {
				c := nameAndSize(contentOf(e, onDisk), key)
				_, wanted := copied[c]

				// With another key, only its age shows that a file is no copy.
				tooOld := key != j.now.Key && e.Mtime.Sec < written[c]
				if wanted && !tooOld && !different[fileVersion{file: c, mtime: e.Mtime}] {
					copied[c] = true
				}
			}
		})
	}()
	<-ctx.Done()

	mu.Lock()
	defer mu.Unlock()
	moved := make(map[string]bool)
	for _, g := range deleted {
		moved[g.Path] = g.content.Size > 0 && (copied[nameAndSize(g.content, g.content.Key)] || moves.has(g.content))
	}
	return moved
}

// fileVersion is a result of [nameAndSize], with the time of the file.
type fileVersion struct {
	file  content
	mtime tree.Time
}

// lookalikes returns the files in backups that have the name and size of a deleted file in copies, but another content.
// Such files must not count as copies. It need not compare contents: the earlier search in these backups would have
// found an equal one.
func lookalikes(ctx context.Context, backups []Side, copies map[content]bool) (map[fileVersion]bool, error) {
	others := make(map[fileVersion]bool)
	for _, b := range backups {
		err := b.eachFile(ctx, "/", &b.Root, func(_ string, e *tree.Entry) {
			c := nameAndSize(contentOf(e, onDisk), b.Key)
			if _, wanted := copies[c]; wanted {
				others[fileVersion{file: c, mtime: e.Mtime}] = true
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return others, nil
}
