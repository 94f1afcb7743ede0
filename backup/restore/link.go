package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/backup/tree"
)

// linkKey identifies a file with several names on the machine that was backed up.
type linkKey struct{ dev, ino uint64 }

// hardLink is another name for a restored file.
type hardLink struct {
	f    *outFile
	dir  *outDir
	name string

	replaces fileVersion // the existing file when the link was planned
}

// noteFirst remembers f, so that other names of the same file become links to it.
func (x *restorer) noteFirst(f *outFile) {
	if f.e.Flags&tree.Linked != 0 {
		x.first[linkKey{f.e.Device, f.e.Inode}] = f
	}
}

// linkOf returns the restored file of which e is another name, or nil. If a file changes during a backup, the snapshot
// can contain different contents for its names. Then they become separate files.
func (x *restorer) linkOf(e *tree.Entry) *outFile {
	f := x.first[linkKey{e.Device, e.Inode}]
	if e.Flags&tree.Linked == 0 || f == nil {
		return nil
	}

	sameKind := f.e.Type == e.Type && f.e.Size == e.Size && f.e.Target == e.Target
	if !sameKind || !slices.Equal(f.e.Content, e.Content) || !slices.Equal(f.e.Holes, e.Holes) {
		return nil
	}
	return f
}

// further plans a hard link to f for e, which is another name of the same file. If the target has a file with the name
// of e, this file stays until f is complete.
func (x *restorer) further(f *outFile, d *outDir, e *tree.Entry) {
	var old tree.Entry
	if !d.fresh && d.Stat(e.Name, &old) == nil && x.isOwn(&old) {
		x.kept.Add(1)
		x.doneFiles.Add(1)
		return
	}
	x.links = append(x.links, hardLink{f: f, dir: d, name: e.Name, replaces: versionOf(&old)})
}

// link creates the planned hard links. If the file system refuses a link, the name becomes a separate file.
func (x *restorer) link(ctx context.Context) error {
	for _, l := range x.links {
		path := tree.Join(l.dir.path, l.name)
		if l.f.failed.Load() {
			first := tree.Join(l.f.dir.path, l.f.e.Name)
			x.log.Failed(path, fmt.Errorf("is a link to %s, which could not be restored", first))
			continue
		}

		err := x.linkTo(l)
		switch {
		case errors.Is(err, errNoLink):
			x.log.Warn(path, err)
			if err := x.planCopy(ctx, l); err != nil {
				return err
			}
		case err != nil:
			x.log.Failed(path, fmt.Errorf("linking: %w", err))
		case l.f.e.Type == tree.File:
			x.doneFiles.Add(1)
		}
	}
	return x.finishBatch(ctx)
}

// errNoLink means that the file system has refused a hard link.
var errNoLink = errors.New("needs a copy, because a hard link cannot be made")

// planCopy plans a separate file for a name. Its content comes from the backup, because a program may have changed the
// first restored file already.
func (x *restorer) planCopy(ctx context.Context, l hardLink) error {
	e := *l.f.e
	e.Name = l.name
	e.Flags &^= tree.Linked
	if e.Type != tree.File {
		x.makeSpecial(l.dir, &e)
		return nil
	}
	return x.planFile(ctx, l.dir, &e)
}

// sameFile reports whether two names belong to one file.
func sameFile(a, b *tree.Entry) bool {
	return a.Inode == b.Inode && a.Device == b.Device && a.Inode != 0
}

// linkTo creates a link, and replaces an existing file of that name.
func (x *restorer) linkTo(l hardLink) error {
	var file, old tree.Entry
	if err := l.f.dir.Stat(l.f.e.Name, &file); err != nil {
		return err
	}
	if l.dir.Stat(l.name, &old) == nil && sameFile(&file, &old) {
		return nil
	}

	return x.create(l.dir, l.name, l.replaces, func(name string) error {
		if err := l.f.dir.Link(l.f.e.Name, l.dir.Dir, name); err != nil {
			return fmt.Errorf("%w: %w", errNoLink, err)
		}
		return nil
	})
}
