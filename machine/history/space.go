package history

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

// asideFile is a file that a rewind would move to Replaced, where it would still take space.
type asideFile struct {
	path  string
	disk  string     // see [restore.Difference.Disk]
	entry tree.Entry // as the survey found it

	// backup is the same content in a reachable snapshot. It is set only if the file looks encrypted, because intact work
	// must outlast the snapshots.
	backup *laterFile
}

func (f *asideFile) saved() bool { return f.backup != nil }

// noteAside records a file that the rewind would set aside, if deleting it would free space. It has to be examined before
// it is compared with any snapshot, so that [asideFile.remove] notices every later change.
func (s *survey) noteAside(path, disk string) {
	path = filepath.FromSlash(path)
	if e, err := osfs.Stat(path); err == nil && e.Type == tree.File && e.Size > 0 && e.Flags&tree.Linked == 0 {
		s.aside[path] = &asideFile{path: path, disk: disk, entry: e}
	}
}

// deletable returns the bytes of the set-aside files that the options allow a rewind to delete.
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
	return (!o.MakeRoom && !o.Discard) || s.Need-s.Later > s.Free+s.deletable(o)
}

// MakeRoomHelps reports whether [RestoreOptions.MakeRoom] gets a rewind past s.
func (s Shortage) MakeRoomHelps() bool { return !s.blocks(RestoreOptions{MakeRoom: true}) }

// DiscardHelps reports whether [RestoreOptions.Discard] gets a rewind past s.
func (s Shortage) DiscardHelps() bool { return !s.blocks(RestoreOptions{Discard: true}) }

// Deleted counts the files that a rewind has deleted for lack of space, instead of moving them to Replaced.
type Deleted struct {
	Saved   FileSet `json:"saved"`   // the backups still have them
	Unsaved FileSet `json:"unsaved"` // only with --discard
}

// makeRoom resolves the survey's shortages by deleting as few of the set-aside files as necessary, as far as the options
// allow. It then gives up the later work that still does not fit.
func (s *survey) makeRoom(ctx context.Context, o RestoreOptions) (deleted Deleted) {
	for _, short := range s.Shortages {
		// Directories, temporary files and the undo log need space too.
		margin := short.Need/50 + 256<<10
		lacking := short.Need + margin - short.Free

		for _, f := range s.expendable(short.disk, o) {
			if lacking <= 0 || (!f.saved() && lacking <= short.Later) {
				break
			}
			if (f.saved() && !s.canReadBack(ctx, f)) || f.remove() != nil {
				continue // the rewind moves it to Replaced as usual
			}
			lacking -= blocksOf(f.entry.Size)
			if f.saved() {
				deleted.Saved.add(f.path, f.entry.Size)
			} else {
				deleted.Unsaved.add(f.path, f.entry.Size)
			}
		}
		if lacking > 0 {
			s.fitLater(short.disk, short.Later-lacking+margin/2)
		}
	}
	return deleted
}

// canReadBack reports whether the backup of f is intact, since the index also lists data that has been damaged. It notes
// the first failure for the user.
func (s *survey) canReadBack(ctx context.Context, f *asideFile) bool {
	err := s.readBack(ctx, f.backup)
	if err != nil && len(s.unreadBackups) == 0 {
		effect := config.FolderName(f.path) + " was kept, because its backup cannot be read"
		s.unreadBackups = append(s.unreadBackups, unreadable(effect, err))
	}
	return err == nil
}

func (s *survey) readBack(ctx context.Context, v *laterFile) error {
	defer s.everything.holder(v.in).Target.DiskUse().Hold()()
	content, err := s.everything.Repository(v.in).ReadFile(ctx, v.in, "/"+v.name)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, content)
	return err
}

// expendable returns the set-aside files on a disk that the options allow a rewind to delete. Those that a snapshot holds
// come first. Within each group, the files that the user is least likely to want come first: those that look encrypted,
// and then the most recently changed.
func (s *survey) expendable(disk int64, o RestoreOptions) []*asideFile {
	files := slices.DeleteFunc(slices.Collect(maps.Values(s.aside)), func(f *asideFile) bool {
		allowed := o.Discard || (o.MakeRoom && f.saved())
		return !allowed || s.disks[f.disk] != disk
	})

	ranks := make(map[*asideFile]int, len(files))
	for _, f := range files {
		if !f.saved() {
			ranks[f] += 2
		}
		if !f.looksEncrypted() {
			ranks[f]++
		}
	}
	slices.SortFunc(files, func(a, b *asideFile) int {
		x, y := a.entry.Ctime, b.entry.Ctime
		return cmp.Or(ranks[a]-ranks[b], cmp.Compare(y.Sec, x.Sec), cmp.Compare(y.Nsec, x.Nsec), cmp.Compare(a.path, b.path))
	})
	return files
}

func (f *asideFile) looksEncrypted() bool {
	dir, err := osfs.Open(filepath.Dir(f.path))
	if err != nil {
		return false
	}
	defer dir.Close()
	head, err := dir.ReadSmall(filepath.Base(f.path), tree.NoiseSample)
	return err == nil && tree.LooksEncrypted(head)
}

// remove deletes the file, unless it has changed since the survey.
func (f *asideFile) remove() error {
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
