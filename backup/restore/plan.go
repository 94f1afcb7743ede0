package restore

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"coffer/backup/internal/store"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
)

// unfinishedDirMode is the mode of a new destination until the restore ends.
const unfinishedDirMode = 0o1700

// plan walks the snapshot, or only Options.Paths if set, creating directories and queuing files to be written.
func (r *restorer) plan(ctx context.Context) error {
	if r.saved.Root.Flags&tree.Missing != 0 {
		return report.ErrNeverSaved
	}

	// The directory of a command's output is invented, and only its owner can read the file.
	whole := len(r.options.Paths) == 0
	invented := r.saved.SingleFile && r.saved.TopDir == "/"
	if (whole || !r.options.Strip) && !invented {
		if err := r.checkTop(r.owners.users.find(r.saved.Root.UID)); err != nil {
			return err
		}
	}
	r.dirs = append(r.dirs, r.top)

	// The destination gets the root's attributes if it is a new copy of the root, or if all of it is restored in place.
	newRoot := r.topIsNew && (whole || !r.options.Strip)
	inPlace := whole && r.options.To == r.saved.TopDir && !r.options.Merge
	if !r.saved.SingleFile && (newRoot || inPlace) {
		root := *r.saved.Root
		root.Xattrs = slices.Clone(root.Xattrs)
		r.owners.apply(&root, &r.log, r.top.path)
		if err := r.checkChown(r.top, root.UID); err != nil {
			return fmt.Errorf("opening %s: %w", r.options.To, err)
		}
		r.keepPrivate(&root)
		r.top.entry = &root
	}

	if whole {
		return r.planChildren(ctx, r.top, r.saved.Root, "")
	}
	for _, p := range r.options.Paths {
		if err := r.planPath(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

// checkTop returns an error unless the destination may stand for a saved directory of the user uid.
func (r *restorer) checkTop(uid uint32) error {
	if err := r.checkOwner(r.top.Dir, uid); err != nil {
		return fmt.Errorf("opening %s: %w", r.options.To, err)
	}
	return nil
}

// planPath queues the snapshot path p for restoring and, unless Options.Strip is set, creates its parent directories.
func (r *restorer) planPath(ctx context.Context, p string) error {
	names := tree.Split(p)
	if len(names) == 0 {
		return r.planChildren(ctx, r.top, r.saved.Root, "")
	}

	// Walk down to the directory that contains the path. savedDir follows it in the snapshot, and destDir in the
	// destination. With Strip, destDir stays at the top.
	savedDir := r.saved.Root
	destDir := r.top
	rel := ""
	for _, name := range names[:len(names)-1] {
		e, err := r.store.Child(ctx, savedDir.Subtree, name)
		if err != nil {
			return fmt.Errorf("%q: %w", p, err)
		}
		e.Name = r.destName(ctx, savedDir, name)
		if !r.options.Strip {
			r.mapToLocal(destDir, &e, name)
		}
		if e.Type != tree.Dir {
			return fmt.Errorf("%q: %w", p, report.ErrNotExist)
		}

		savedDir = &e
		rel = tree.Join(rel, name)
		if !r.options.Strip {
			const keepAttributes = true
			destDir = r.makeDir(destDir, savedDir, rel, keepAttributes)
		}
		if destDir == nil {
			// makeDir has reported the error.
			return nil
		}
	}

	// Plan the last name of the path. With Strip, only the content of a directory is restored.
	e, logs, err := r.childWithLogs(ctx, savedDir, names[len(names)-1])
	if err != nil {
		return fmt.Errorf("%q: %w", p, err)
	}
	name := e.Name
	e.Name = r.destName(ctx, savedDir, name)
	rel = tree.Join(rel, name)

	if !r.options.Strip || e.Type != tree.Dir {
		r.mapToLocal(destDir, &e, name)
		if r.options.Strip {
			r.keepPrivate(&e)
			for name, log := range logs {
				r.keepPrivate(&log)
				logs[name] = log
			}
		}
		return r.planEntry(ctx, destDir, &e, rel, logs)
	}
	r.owners.apply(&e, &r.log, tree.Join(destDir.path, name))
	return r.planStripped(ctx, &e, rel)
}

// childWithLogs looks up a name in the snapshot directory dir and returns its entry, along with any SQLite logs
// (-wal, -journal and -shm files) that belong to it. Given the name of such a log, it returns the entry of the
// database instead, because a database and its logs are always restored together.
func (r *restorer) childWithLogs(ctx context.Context, dir *tree.Entry, name string) (tree.Entry, logs, error) {
	e, err := r.store.Child(ctx, dir.Subtree, name)
	if err != nil || e.Type != tree.File {
		return e, nil, err
	}
	return r.withLogs(dir, e)
}

// mapToLocal translates the user and group IDs of e to this machine's IDs. It also reports the file as renamed if e.Name
// differs from savedName, its name in the snapshot.
func (r *restorer) mapToLocal(d *outDir, e *tree.Entry, savedName string) {
	path := tree.Join(d.path, savedName)
	r.keepInert(d, e)
	r.owners.apply(e, &r.log, path)
	if e.Name != savedName {
		r.log.Renamed(path, e.Name)
	}
}

// planStripped queues the contents of the directory e to be restored directly into the destination, for Options.Strip.
func (r *restorer) planStripped(ctx context.Context, e *tree.Entry, rel string) error {
	if e.Flags&tree.Missing != 0 {
		r.log.Failed(tree.Join(r.top.path, e.Name), report.ErrNeverSaved)
		return nil
	}

	if err := r.checkTop(e.UID); err != nil {
		return err
	}

	// A new destination is a copy of this directory.
	if r.topIsNew && len(r.options.Paths) == 1 {
		r.keepPrivate(e)
		r.top.entry = e
	}
	return r.planChildren(ctx, r.top, e, rel)
}

// planChildren queues the contents of the snapshot directory e for restoring into the destination directory d. rel is
// the path of e in the snapshot. If the directory cannot be read from the repository, the failure is reported and the
// restore continues.
func (r *restorer) planChildren(ctx context.Context, d *outDir, e *tree.Entry, rel string) error {
	entries, err := r.store.Dir(ctx, e.Subtree)
	if err != nil {
		if ctx.Err() != nil {
			return err
		}
		r.log.Failed(d.path, err)
		return nil
	}

	// Backups store a vault server's folder empty, but those of 1.0.0-rc.4 and earlier have its files. Leaving
	// them out is a failure, because anyone who owns a folder can mark it, and so can their malware.
	if d.isVaultServer() {
		if len(entries) > 0 {
			r.log.Failed(d.path, osfs.ErrVaultServer)
		}
		return nil
	}

	r.store.Prefetch(ctx, store.Subtrees(entries))

	// First move away the existing files that must go.
	if r.options.Exact && !r.saved.SingleFile {
		r.clearExtras(d, entries)
	}

	names := r.destNames(entries)

	// A database is planned together with its logs, so collect them first.
	logs := make(logs)
	for i := range entries {
		if r.options.Quarantine && entries[i].Type == tree.File {
			entries[i].Mode &= 0o600
			entries[i].Xattrs = nil
		}
		logs.add(&entries[i])
	}

	for i := range entries {
		if err := ctx.Err(); err != nil {
			return err
		}
		child := &entries[i]
		childRel := tree.Join(rel, child.Name)
		if r.skips(childRel, child.Type == tree.Dir) {
			continue
		}

		if names[i] != child.Name {
			r.log.Renamed(tree.Join(d.path, child.Name), names[i])
			child.Name = names[i]
		}
		r.keepInert(d, child)
		r.owners.apply(child, &r.log, tree.Join(d.path, child.Name))
		if err := r.planEntry(ctx, d, child, childRel, logs); err != nil {
			return err
		}
	}
	return nil
}

// skips reports whether the restore does not write a path of the snapshot.
func (r *restorer) skips(rel string, isDir bool) bool {
	// A backup has saved the fragment that an interrupted restore left. It would take the place of the temporary file
	// that this restore is writing, and end up under the name of the complete file.
	if !isDir && isTempName(rel[strings.LastIndexByte(rel, '/')+1:]) {
		return true
	}
	return r.rules.Match(rel, isDir) || (r.options.Skip != nil && r.options.Skip(rel, isDir))
}

// destNames returns the names under which the destination stores the entries of a directory.
func (r *restorer) destNames(entries []tree.Entry) []string {
	names := make([]string, len(entries))
	for i := range entries {
		names[i] = entries[i].Name
	}

	names = osfs.EscapeNames(names, r.naming)
	for i, name := range names {
		if r.isTooLong(name) {
			names[i] = osfs.ShortenName(name)
		}
	}
	return names
}

// destName returns the file name under which the named entry of the snapshot directory dir is restored. Names are
// escaped if the destination cannot store them or if they would collide, for example by differing only in case. The
// result therefore depends on all entries of dir, even those that are not being restored.
func (r *restorer) destName(ctx context.Context, dir *tree.Entry, name string) string {
	// Damage elsewhere in the directory must not stop this restore.
	entries, _ := r.store.Dir(ctx, dir.Subtree)
	for i, fit := range r.destNames(entries) {
		if entries[i].Name == name {
			return fit
		}
	}
	return name
}

// planEntry creates a directory or special file in d, or queues a regular file for writing. If e is an SQLite database,
// l contains its logs.
func (r *restorer) planEntry(ctx context.Context, d *outDir, e *tree.Entry, rel string, l logs) error {
	if e.Flags&tree.Missing != 0 {
		r.log.Failed(tree.Join(d.path, e.Name), report.ErrNeverSaved)
		return nil
	}

	switch e.Type {
	case tree.Dir:
		keepAttributes := r.options.Merge || (r.options.MergeDir != nil && r.options.MergeDir(rel))
		sub := r.makeDir(d, e, rel, keepAttributes)
		if sub == nil {
			return nil
		}
		return r.planChildren(ctx, sub, e, rel)
	case tree.File:
		if e.Flags&tree.Changed != 0 {
			r.log.Unstable(tree.Join(d.path, e.Name))
		}

		isDatabase, err := r.planIfDatabase(d, e, path.Base(rel), l)
		if isDatabase {
			return err
		}
		return r.planFileOrLink(ctx, d, e)
	default:
		r.planSpecial(d, e)
		return nil
	}
}

// planFileOrLink queues a file for writing, or for linking if it is a hard link to a file seen earlier.
func (r *restorer) planFileOrLink(ctx context.Context, d *outDir, e *tree.Entry) error {
	r.allFiles.Add(1)
	if e.Flags&tree.Linked != 0 {
		if first := r.linkOf(e); first != nil {
			r.planLink(first, d, e)
			return nil
		}

		// Copy the entry, so that the whole list of entries need not stay in memory.
		e = new(*e)
	}
	return r.planFile(ctx, d, e)
}

// planFile queues a file's content for writing, unless the destination already has it. An empty file is created
// immediately.
func (r *restorer) planFile(ctx context.Context, d *outDir, e *tree.Entry) error {
	f := &outFile{restorer: r, dir: d, entry: e}
	r.allBytes.Add(e.Size)
	decision, err := r.decide(d, e)
	if err != nil {
		r.log.Failed(tree.Join(d.path, e.Name), err)
		return nil
	}

	if !decision.write {
		if decision.same {
			r.noteLinkTarget(f)
		}
		r.unchanged.Add(1)
		r.doneFiles.Add(1)
		return nil
	}
	f.replaces = decision.existing
	return r.planContent(ctx, f, decision.isNew)
}

// planContent queues the chunks of a file. isNew means that nothing exists at its name yet.
func (r *restorer) planContent(ctx context.Context, f *outFile, isNew bool) error {
	spans, err := r.store.Spans(ctx, f.entry)
	if err != nil {
		if ctx.Err() != nil {
			return err
		}
		f.fail(err)
		return nil
	}

	r.noteLinkTarget(f)

	// A file without data is created and completed by a single empty write.
	spans = slices.DeleteFunc(spans, func(s store.Span) bool { return s.Hole })
	if r.options.Resume {
		spans = r.adopt(f, spans)
	}
	if len(spans) == 0 {
		f.pending.Store(1)
		f.write(0, nil)
		return nil
	}

	// The undo steps for a batch's new files are written together, before fetch creates the files.
	if isNew {
		r.undo.plan(f.dir.relPathOf(f.entry.Name), creationStep(f.entry))
		f.logged = true
	}
	return r.addToBatch(ctx, f, spans)
}
