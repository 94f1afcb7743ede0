package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/backup/tree"
)

// inodeKey identifies a file by device and inode.
type inodeKey struct{ dev, ino uint64 }

// hardLink is a planned hard link to a restored file.
type hardLink struct {
	first *outFile
	dir   *outDir
	name  string

	replaces fileVersion // the existing file when the link was planned
}

// noteLinkTarget remembers f so that later hard links to the same file can point to it.
func (r *restorer) noteLinkTarget(f *outFile) {
	if f.entry.Flags&tree.Linked != 0 {
		r.firstLinks[inodeKey{f.entry.Device, f.entry.Inode}] = f
	}
}

// linkOf returns the restored file that e is a hard link to, or nil. If the file changed during the backup, its links
// may have different contents in the snapshot, and are then restored as separate files.
func (r *restorer) linkOf(e *tree.Entry) *outFile {
	f := r.firstLinks[inodeKey{e.Device, e.Inode}]
	if e.Flags&tree.Linked == 0 || f == nil {
		return nil
	}

	sameKind := f.entry.Type == e.Type && f.entry.Size == e.Size && f.entry.Target == e.Target
	if !sameKind || !slices.Equal(f.entry.Content, e.Content) || !slices.Equal(f.entry.Holes, e.Holes) {
		return nil
	}
	return f
}

// planLink schedules e to be created as a hard link to f. Any existing file at that name stays until f is complete,
// and coffer's own files are never replaced.
func (r *restorer) planLink(f *outFile, d *outDir, e *tree.Entry) {
	var old tree.Entry
	if !d.created && d.Stat(e.Name, &old) == nil && r.isOwn(&old) {
		r.unchanged.Add(1)
		r.doneFiles.Add(1)
		return
	}
	r.links = append(r.links, hardLink{first: f, dir: d, name: e.Name, replaces: versionOf(&old)})
}

// createLinks creates the planned hard links. If the file system refuses a link, the name becomes a separate file.
func (r *restorer) createLinks(ctx context.Context) error {
	for _, l := range r.links {
		path := tree.Join(l.dir.path, l.name)
		if l.first.failed.Load() {
			first := tree.Join(l.first.dir.path, l.first.entry.Name)
			r.log.Failed(path, fmt.Errorf("is a link to %s, which could not be restored", first))
			continue
		}

		err := r.linkTo(l)
		switch {
		case errors.Is(err, errNoLink):
			r.log.Warn(path, err)
			if err := r.planCopy(ctx, l); err != nil {
				return err
			}
		case err != nil:
			r.log.Failed(path, fmt.Errorf("linking: %w", err))
		case l.first.entry.Type == tree.File:
			r.doneFiles.Add(1)
		}
	}
	return r.finishBatch(ctx)
}

// errNoLink means that the file system has refused a hard link.
var errNoLink = errors.New("cannot create a hard link, restoring a copy instead")

// planCopy restores a separate copy in place of a hard link. The content comes from the snapshot, since the first
// restored file may already have been modified.
func (r *restorer) planCopy(ctx context.Context, l hardLink) error {
	e := *l.first.entry
	e.Name = l.name
	e.Flags &^= tree.Linked
	if e.Type != tree.File {
		r.makeSpecial(l.dir, &e)
		return nil
	}
	return r.planFile(ctx, l.dir, &e)
}

// sameFile reports whether two entries refer to the same inode.
func sameFile(a, b *tree.Entry) bool {
	return a.Inode == b.Inode && a.Device == b.Device && a.Inode != 0
}

// linkTo creates a link, and replaces an existing file of that name.
func (r *restorer) linkTo(l hardLink) error {
	var file, old tree.Entry
	if err := l.first.dir.Stat(l.first.entry.Name, &file); err != nil {
		return err
	}
	if l.dir.Stat(l.name, &old) == nil && sameFile(&file, &old) {
		return nil
	}

	return r.create(l.dir, l.name, l.replaces, func(name string) error {
		if err := l.first.dir.Link(l.first.entry.Name, l.dir.Dir, name); err != nil {
			return fmt.Errorf("%w: %w", errNoLink, err)
		}

		// The owner of the first directory may have swapped the file, to get their own into the second one.
		var linked tree.Entry
		if err := l.dir.Stat(name, &linked); err != nil {
			return err
		}
		if !r.hasOwner(l.dir, &linked, l.first.entry.UID) {
			return fmt.Errorf("%w: another user has replaced the first file", errNoLink)
		}
		return nil
	})
}
