package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"coffer/backup/internal/store"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/tree"
	"coffer/internal/ignore"
)

// DiffKind says how a file in the destination differs from the snapshot.
type DiffKind int

// The kinds of a [Difference].
const (
	Absent     DiffKind = iota // only the snapshot has the file or any of its content, so a restore creates it
	Modified                   // the content or type differs, so a restore replaces the file
	Extra                      // only the destination has the file, so [Options.Exact] moves it to Replaced
	Incomplete                 // an interrupted restore has created the directory, and the next one sets its attributes
	WrongOwner                 // the content is the same, but root replaces the file in order to change its owner
)

// Difference is a file that a restore would create, replace or move. A directory is represented by the files in it,
// unless it is empty or [Incomplete].
type Difference struct {
	Kind    DiffKind
	Name    string // path in the snapshot, in the form that [Options.Skip] gets
	Path    string // path in the destination
	Size    int64  // bytes that a restore would write
	OldSize int64  // size of the existing file
	Disk    string // the destination, or the mount point inside it that contains Path

	// Changed is when the snapshot's version of a Modified file was last written or moved.
	Changed time.Time

	// Conflict is set if an Absent file must not be added without replacing existing ones.
	Conflict Conflict
}

// Conflict is something in the destination to which old files must not be added.
type Conflict struct {
	Kind ConflictKind `json:"kind"`
	Path string       `json:"path"`
}

// ConflictKind is the reason for a [Conflict]. It is empty if there is none.
type ConflictKind string

// The kinds of a [Conflict].
const (
	GitConflict      ConflictKind = "git"    // an old loose ref would hide a newer packed one
	DatabaseConflict ConflictKind = "sqlite" // SQLite would apply a log to a database from another time
	TypeConflict     ConflictKind = "type"   // a file or symlink has taken the name of a directory
)

// previewer is the state of one [Preview]. It shares the restorer's comparisons, and none of its methods that write.
type previewer struct {
	*restorer
	visit func(Difference)
}

// previewDir is a directory that the previewer compares. If the destination lacks it, it counts as created and has no Dir.
type previewDir struct {
	*outDir
	conflict Conflict // applies to all absent files at or below it
}

// Preview calls visit for each file that [Run] would create, replace or move with the same arguments, and returns the
// files that it could not compare. Differences in attributes are not reported, except for [WrongOwner]. Preview changes
// nothing, although it may create a temporary file to find out which names and owners the file system allows, and unlocks a
// directory with mode 000 while it reads it.
//
// Like a backup, Preview assumes that a file is unchanged if its inode, size, mtime and ctime all match the snapshot.
// Otherwise, if the size matches, Preview compares the content, because ransomware may preserve both the size and the
// mtime.
func Preview(
	ctx context.Context, st *store.Store, s Snapshot, o Options, visit func(Difference),
) ([]report.FileError, error) {
	if s.Root.Flags&tree.Missing != 0 {
		return nil, report.ErrNeverSaved
	}
	if err := st.Skim(ctx); err != nil {
		return nil, err
	}

	r := &restorer{store: st, saved: &s, options: &o, ctx: ctx, rules: ignore.New(o.Exclude)}
	r.owners = newOwners(s.Users, s.Groups)
	r.findOwn()
	p := previewer{restorer: r, visit: visit}
	top, err := p.openTop()
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", o.To, err)
	}
	defer p.close(top)

	if len(o.Paths) == 0 {
		p.compareDir(top, s.Root)
	}
	for _, path := range o.Paths {
		if err := p.comparePath(top, path); err != nil {
			return nil, fmt.Errorf("%q: %w", path, err)
		}
	}
	return r.log.Report(report.Statistics{}).Failed, ctx.Err()
}

// openTop opens the destination, if it exists.
func (p previewer) openTop() (previewDir, error) {
	top := previewDir{outDir: &outDir{path: p.options.To}}
	top.replaced = &replacedDir{top: top.outDir}

	top.oldMode = unlockPath(top.path)
	dir, err := osfs.Open(top.path)
	if errors.Is(err, fs.ErrNotExist) {
		top.created = true
		p.naming = func() osfs.Naming { return osfs.AnyName }
		p.isTooLong = (*osfs.Dir)(nil).IsTooLong
		return top, nil
	}
	if err != nil {
		return top, err
	}

	top.Dir = dir
	p.naming = sync.OnceValue(func() osfs.Naming { return dir.Naming(tempName("preview")) })
	p.isTooLong = dir.IsTooLong
	if slices.Contains(tree.Split(top.path), ".git") && !top.unfinished() {
		top.conflict = Conflict{GitConflict, top.path}
	}
	return top, nil
}

func (p previewer) close(d previewDir) {
	if d.Dir != nil {
		p.restoreMode(d.outDir)
		d.Close()
	}
}

// comparePath compares one snapshot path from Options.Paths with its counterpart below the destination d. It maps the
// path to the destination in the same way as a real restore; see [restorer.planPath].
func (p previewer) comparePath(d previewDir, path string) error {
	names := tree.Split(path)
	saved := p.saved.Root
	if len(names) == 0 {
		p.compareDir(d, saved)
		return nil
	}

	for _, name := range names[:len(names)-1] {
		e, err := p.store.Child(p.ctx, saved.Subtree, name)
		if err != nil {
			return err
		}
		if e.Type != tree.Dir {
			return report.ErrNotExist
		}

		if p.options.Strip {
			d.rel = tree.Join(d.rel, name)
		} else {
			sub, ok := p.enter(d, &e, p.destName(p.ctx, saved, name))
			if !ok {
				return nil
			}
			defer p.close(sub)
			d = sub
		}
		saved = &e
	}

	e, l, err := p.childWithLogs(p.ctx, saved, names[len(names)-1])
	if err != nil {
		return err
	}
	if p.options.Strip && e.Type == tree.Dir && e.Flags&tree.Missing == 0 {
		d.rel = tree.Join(d.rel, e.Name)
		p.compareDir(d, &e)
		return nil
	}

	entries := []tree.Entry{e}
	if p.isSavedDatabase(&e, e.Name, l) {
		for _, log := range l {
			entries = append(entries, log)
		}
	}
	for i := range entries {
		p.compare(d, &entries[i], p.destName(p.ctx, saved, entries[i].Name), entries)
	}
	return nil
}

// compareDir compares the entries of the saved directory e with those of d.
func (p previewer) compareDir(d previewDir, e *tree.Entry) {
	entries, err := p.store.Dir(p.ctx, e.Subtree)
	if err != nil {
		p.log.Failed(d.path, err)
		return
	}
	if d.isVaultServer() {
		if len(entries) > 0 {
			p.log.Failed(d.path, osfs.ErrVaultServer)
		}
		return
	}
	p.store.Prefetch(p.ctx, store.Subtrees(entries))

	if len(entries) == 0 && d.created {
		p.visit(Difference{Kind: Absent, Name: d.rel, Path: d.path, Disk: d.replaced.top.path, Conflict: d.conflict})
	}
	if p.options.Exact && !p.saved.SingleFile {
		p.findExtras(d, entries)
	}

	for i, name := range p.destNames(entries) {
		child := &entries[i]
		if p.ctx.Err() == nil && !p.skips(tree.Join(d.rel, child.Name), child.Type == tree.Dir) {
			p.compare(d, child, name, entries)
		}
	}
}

// compare compares the snapshot entry e with the named file in the destination directory d, and passes any
// differences to p.visit. siblings holds the entries of e's directory in the snapshot, which are needed to recognise
// the files of an SQLite database.
func (p previewer) compare(d previewDir, e *tree.Entry, name string, siblings []tree.Entry) {
	diff := d.difference(Modified, e.Name, name)
	if e.Flags&tree.Missing != 0 {
		p.log.Failed(diff.Path, report.ErrNeverSaved)
		return
	}
	if e.Type == tree.Dir {
		if sub, ok := p.enter(d, e, name); ok {
			p.compareDir(sub, e)
			p.close(sub)
		}
		return
	}

	diff.Size = e.Size
	for _, hole := range e.Holes {
		diff.Size -= hole.Len
	}

	old, err := d.stat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		diff.Kind = Absent
		diff.Conflict = d.conflict
		if db, ok := p.existingDatabase(d, e.Name, siblings); ok {
			if name != db && holdsNoData(e) {
				return
			}
			diff.Conflict = Conflict{DatabaseConflict, tree.Join(d.path, db)}
		}
		p.visit(diff)
	case err != nil:
		p.log.Failed(diff.Path, err)
	case p.isOwn(&old):
	case d.wasEmptied(e, &old):
		diff.Kind = Absent
		diff.Conflict = d.conflict
		p.visit(diff)
	case !p.isUnchanged(d, *e, &old):
		diff.OldSize = old.Size
		changed := cmp.Or(e.Ctime, e.Mtime)
		diff.Changed = time.Unix(changed.Sec, int64(changed.Nsec))
		p.visit(diff)
	case e.Type == tree.File && !p.hasOwner(d.outDir, &old, p.owners.users.find(e.UID)):
		diff.Kind = WrongOwner
		diff.OldSize = old.Size
		p.visit(diff)
	}
}

// difference returns a Difference of the given kind for a file in d. It takes both the file's name in the snapshot and
// its name on disk, which may differ.
func (d previewDir) difference(kind DiffKind, savedName, name string) Difference {
	return Difference{
		Kind: kind,
		Name: tree.Join(d.rel, savedName),
		Path: tree.Join(d.path, name),
		Disk: d.replaced.top.path,
	}
}

func (d previewDir) stat(name string) (e tree.Entry, err error) {
	if d.created {
		return e, fs.ErrNotExist
	}
	err = d.Stat(name, &e)
	return e, err
}

// wasEmptied reports whether the existing file old in d is the saved file e, cut to zero bytes. That excludes the files
// that SQLite leaves empty in normal use.
func (d previewDir) wasEmptied(e, old *tree.Entry) bool {
	if e.Type != tree.File || e.Size == 0 || old.Type != tree.File || old.Size > 0 {
		return false
	}
	_, isLog := osfs.DatabaseOf(old.Name)
	hasLog := slices.ContainsFunc(osfs.Logs, func(suffix string) bool { return d.statRegular(old.Name+suffix).Size > 0 })
	return !isLog && !hasLog
}

// isUnchanged reports whether an existing file in d has the same type and content as the snapshot entry e.
func (p previewer) isUnchanged(d previewDir, e tree.Entry, old *tree.Entry) bool {
	hasCtime := d.Kind().HasChangeTime() && e.Ctime != tree.Time{}
	if hasCtime && e.Ctime == old.Ctime && versionOf(&e) == versionOf(old) {
		return true
	}
	e.Name = old.Name
	return p.sameContent(d.outDir, &e, old)
}

// enter opens the named subdirectory of a destination directory, for comparison with the snapshot's directory e. A
// subdirectory that does not exist is treated as empty. The boolean result is false if the subdirectory is one of
// coffer's own or if an error occurs. Errors are logged.
func (p previewer) enter(up previewDir, e *tree.Entry, name string) (previewDir, bool) {
	d := up.child(e.Name, name)
	d.entry = e

	old, err := up.stat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		d.created = true
		return d, true
	case err != nil:
		p.log.Failed(d.path, err)
		return d, false
	case p.isOwn(&old):
		return d, false
	case old.Type != tree.Dir:
		p.visit(up.difference(Modified, e.Name, name))
		d.created = true
		d.conflict = Conflict{TypeConflict, d.path}
		return d, true
	}

	if d.Dir, d.oldMode, err = openUnlocked(up.Dir, name); err != nil {
		p.log.Failed(d.path, err)
		return d, false
	}
	d.mounted = old.Flags&tree.Mounted != 0
	if d.mounted {
		d.replaced = &replacedDir{top: d.outDir}
	}

	// A Git repository created by an interrupted restore has no newer commits and must be completed.
	if d.unfinished() {
		p.visit(up.difference(Incomplete, e.Name, name))
	} else if name == ".git" {
		d.conflict = Conflict{GitConflict, d.path}
	}
	return d, true
}

// child describes a subdirectory of d without opening it. The arguments are the subdirectory's name in the snapshot
// and its name in the destination.
func (d previewDir) child(savedName, name string) previewDir {
	sub := &outDir{
		parent:   d.outDir,
		name:     name,
		path:     tree.Join(d.path, name),
		rel:      tree.Join(d.rel, savedName),
		replaced: d.replaced,
	}
	return previewDir{outDir: sub, conflict: d.conflict}
}

// existingDatabase reports whether restoring the named file would affect an existing SQLite database in d. Leftover
// logs count as a database too. If so, db is the name of the database's main file. siblings lists the file's directory
// in the snapshot.
func (p previewer) existingDatabase(d previewDir, name string, siblings []tree.Entry) (db string, ok bool) {
	db, isLog := osfs.DatabaseOf(name)
	if !isLog {
		db = name
	}

	exists := func(suffix string) bool { return d.statRegular(db+suffix).Type != 0 }
	if !exists("") && !slices.ContainsFunc(osfs.Logs, exists) {
		return "", false
	}
	if d.hasDatabase(db) {
		return db, true
	}

	// The existing files may be empty or encrypted, in which case only the snapshot tells what they are.
	saved := tree.Entry{Name: db}
	l := make(logs)
	for i := range siblings {
		l.add(&siblings[i])
		if siblings[i].Name == db && siblings[i].Type == tree.File {
			saved = siblings[i]
		}
	}
	return db, p.isSavedDatabase(&saved, db, l)
}

// holdsNoData reports whether an auxiliary file of an SQLite database is empty or is the -shm file, which contains
// only locks and an index.
func holdsNoData(log *tree.Entry) bool {
	db, _ := osfs.DatabaseOf(log.Name)
	return log.Size == 0 || log.Name == db+osfs.Shm
}

// findExtras reports the files in d that a restore with [Options.Exact] would move away because they are not in the
// snapshot. These include non-empty SQLite WAL and journal files.
func (p previewer) findExtras(d previewDir, entries []tree.Entry) {
	others, err := p.extrasIn(d.outDir, entries)
	if err != nil {
		p.log.Failed(d.path, err)
	}

	for _, name := range others.logs {
		if log := d.statRegular(name); !holdsNoData(&log) {
			others.files = append(others.files, name)
		}
	}
	for _, name := range others.files {
		const mayBeProtected = true
		p.reportExtra(d, name, mayBeProtected)
	}
}

// reportExtra reports that the named file in d is not in the snapshot ([Extra]). For a directory, it reports the files
// inside. If mayBeProtected is set, it skips protected files, which a restore never clears away.
func (p previewer) reportExtra(d previewDir, name string, mayBeProtected bool) {
	if err := unlessGone(p.walkExtra(d, name, mayBeProtected)); err != nil {
		p.log.Failed(tree.Join(d.path, name), err)
	}
}

func (p previewer) walkExtra(d previewDir, name string, mayBeProtected bool) error {
	diff := d.difference(Extra, name, name)
	if mayBeProtected {
		some, all, err := p.protects(d.Dir, name, diff.Name)
		if all || err != nil {
			return err
		}
		mayBeProtected = some
	}

	old, err := d.stat(name)
	if err != nil {
		return err
	}
	if old.Type != tree.Dir {
		diff.OldSize = old.Size
		p.visit(diff)
		return nil
	}

	sub := d.child(name, name)
	if sub.Dir, sub.oldMode, err = openUnlocked(d.Dir, name); err != nil {
		return err
	}
	defer p.close(sub)
	names, err := sub.Names()
	if err != nil {
		return err
	}

	if len(names) == 0 {
		p.visit(diff)
	}
	for _, child := range names {
		p.reportExtra(sub, child, mayBeProtected)
	}
	return p.ctx.Err()
}
