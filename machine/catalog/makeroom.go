package catalog

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"

	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/internal/config"
)

// displacedFile is a file that a rewind would move away, after which it would still take space.
type displacedFile struct {
	path  string
	disk  string     // see [restore.Difference.Disk]
	entry tree.Entry // as the preflight found it

	// backup is the same content in a reachable snapshot. It is set only if the file looks encrypted, because intact work
	// must outlast the snapshots.
	backup *laterFile
}

func (f *displacedFile) saved() bool { return f.backup != nil }

// recordDisplaced records a file that the rewind would displace, if deleting it would free space. It has to be examined before
// it is compared with any snapshot, so that [displacedFile.remove] notices every later change.
func (pf *preflight) recordDisplaced(path, disk string) {
	path = filepath.FromSlash(path)
	if e, err := osfs.Stat(path); err == nil && e.Type == tree.File && e.Size > 0 && e.Flags&tree.Linked == 0 {
		pf.displaced[path] = &displacedFile{path: path, disk: disk, entry: e}
	}
}

// deletable returns the bytes of the displaced files that the options allow a rewind to delete.
func (s Shortage) deletable(o RestoreOptions) int64 {
	switch {
	case o.Discard:
		return s.Saved + s.Unsaved
	case o.MakeRoom:
		return s.Saved
	}
	return 0
}

// blocks reports whether s prevents a restore with the given options. Those that delete files go ahead even if only
// a part of the later work fits.
func (s Shortage) blocks(o RestoreOptions) bool {
	return (!o.MakeRoom && !o.Discard) || s.Need-s.LaterWork > s.Free+s.deletable(o)
}

// MakeRoomHelps reports whether [RestoreOptions.MakeRoom] gets a rewind past s.
func (s Shortage) MakeRoomHelps() bool { return !s.blocks(RestoreOptions{MakeRoom: true}) }

// DiscardHelps reports whether [RestoreOptions.Discard] gets a rewind past s.
func (s Shortage) DiscardHelps() bool { return !s.blocks(RestoreOptions{Discard: true}) }

// DeletedFiles counts the files that a rewind has deleted for lack of space, instead of moving them to Replaced.
type DeletedFiles struct {
	Saved   FileSet `json:"saved"`   // the backups still have them
	Unsaved FileSet `json:"unsaved"` // only with --discard
}

// makeRoom resolves the preflight's shortages by deleting as few of the displaced files as necessary, as far as the options
// allow. It then gives up the later work that still does not fit.
func (pf *preflight) makeRoom(ctx context.Context, o RestoreOptions) (deleted DeletedFiles) {
	for _, short := range pf.Shortages {
		// Directories, temporary files and the undo log need space too.
		margin := short.Need/50 + 256<<10
		lacking := short.Need + margin - short.Free

		for _, f := range pf.deletableFiles(short.disk, o) {
			if lacking <= 0 || (!f.saved() && lacking <= short.LaterWork) {
				break
			}
			if (f.saved() && !pf.canReadBack(ctx, f)) || f.remove() != nil {
				continue // the rewind moves it away as usual
			}
			lacking -= blocksOf(f.entry.Size)
			if f.saved() {
				deleted.Saved.add(f.path, f.entry.Size)
			} else {
				deleted.Unsaved.add(f.path, f.entry.Size)
			}
		}
		if lacking > 0 {
			pf.trimLaterWork(short.disk, short.LaterWork-lacking+margin/2)
		}
	}
	return deleted
}

// canReadBack reports whether the backup of f is intact, since the index also lists data that has been damaged. It notes
// the first failure for the user.
func (pf *preflight) canReadBack(ctx context.Context, f *displacedFile) bool {
	err := pf.readBack(ctx, f.backup)
	if err != nil && len(pf.readBackGaps) == 0 {
		effect := config.FolderName(f.path) + " was kept, because its backup cannot be read"
		pf.readBackGaps = append(pf.readBackGaps, unreadableGap(effect, err))
	}
	return err == nil
}

func (pf *preflight) readBack(ctx context.Context, v *laterFile) error {
	defer pf.fullCatalog.listingOf(v.snapshot).Target.DiskUse().Hold()()
	content, err := pf.fullCatalog.Repository(v.snapshot).ReadFile(ctx, v.snapshot, "/"+v.name)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, content)
	return err
}

// deletableFiles returns the displaced files on a disk that the options allow a rewind to delete. Those that a snapshot holds
// come first. Within each group, the files that the user is least likely to want come first: those that look encrypted,
// and then the most recently changed.
func (pf *preflight) deletableFiles(disk int64, o RestoreOptions) []*displacedFile {
	files := slices.DeleteFunc(slices.Collect(maps.Values(pf.displaced)), func(f *displacedFile) bool {
		allowed := o.Discard || (o.MakeRoom && f.saved())
		return !allowed || pf.disks[f.disk] != disk
	})

	ranks := make(map[*displacedFile]int, len(files))
	for _, f := range files {
		if !f.saved() {
			ranks[f] += 2
		}
		if !looksEncrypted(f.path) {
			ranks[f]++
		}
	}
	slices.SortFunc(files, func(a, b *displacedFile) int {
		x, y := a.entry.Ctime, b.entry.Ctime
		return cmp.Or(ranks[a]-ranks[b], cmp.Compare(y.Sec, x.Sec), cmp.Compare(y.Nsec, x.Nsec), cmp.Compare(a.path, b.path))
	})
	return files
}

// looksEncrypted reports whether a local file starts with what looks like random bytes. An unreadable file does not.
func looksEncrypted(file string) bool {
	dir, err := osfs.Open(filepath.Dir(file))
	if err != nil {
		return false
	}
	defer dir.Close()
	head, err := dir.ReadSmall(filepath.Base(file), tree.EntropySample)
	return err == nil && tree.LooksEncrypted(head)
}

// remove deletes the file, unless it has changed since the preflight.
func (f *displacedFile) remove() error {
	dir, err := osfs.Open(filepath.Dir(f.path))
	if err != nil {
		return err
	}
	defer dir.Close()

	var now tree.Entry
	name := filepath.Base(f.path)
	if err := dir.Stat(name, &now); err != nil {
		return err
	}
	if was := f.entry; now.Inode != was.Inode || now.Size != was.Size || now.Mtime != was.Mtime || now.Ctime != was.Ctime {
		return fmt.Errorf("%s has changed", f.path)
	}
	return dir.Remove(name)
}

// blocksOf estimates the disk space of a file with the given size.
func blocksOf(size int64) int64 {
	const block = 4 << 10 // the allocation unit of most file systems
	return (size + block - 1) / block * block
}
