package scan

import (
	"cmp"
	"errors"
	"io/fs"

	"coffer/backup/tree"
)

// watchedDir wraps a source directory with a watchdog that detects hanging calls; see [run.withWatchdog].
type watchedDir struct {
	source tree.SourceDir
	run    *run
	path   string
}

// watchCall runs fn under the watchdog. name is the entry that fn accesses, or "" for the directory itself.
func (d watchedDir) watchCall(name string, fn func()) {
	d.run.withWatchdog(func() string {
		if name == "" {
			return d.path
		}
		return tree.Join(d.path, name)
	}, fn)
}

func (d watchedDir) Names() (names []string, err error) {
	d.watchCall("", func() { names, err = d.source.Names() })
	return names, err
}

func (d watchedDir) Stat(name string, e *tree.Entry) (err error) {
	d.watchCall(name, func() { err = d.source.Stat(name, e) })
	return err
}

func (d watchedDir) Details(name string, e *tree.Entry) (err error) {
	d.watchCall(name, func() { err = d.source.Details(name, e) })
	return finishDetails(e, err)
}

// finishDetails limits the size of e's extended attributes and handles err, the error from reading them. A failure
// clears e's ctime, which makes the next backup read the file again. Permission errors do not, because they would recur
// in every backup.
func finishDetails(e *tree.Entry, err error) error {
	if err != nil && !errors.Is(err, fs.ErrPermission) {
		e.Ctime = tree.Time{}
	}
	return cmp.Or(err, e.LimitXattrs())
}

func (d watchedDir) Dir(name string) (sub tree.SourceDir, err error) {
	d.watchCall(name, func() { sub, err = d.source.Dir(name) })
	return watchedDir{sub, d.run, tree.Join(d.path, name)}, err
}

func (d watchedDir) File(name string) (f tree.SourceFile, err error) {
	d.watchCall(name, func() { f, err = d.source.File(name) })
	return watchedFile{f, d, name}, err
}

func (d watchedDir) Close() error { return d.source.Close() }

type watchedFile struct {
	tree.SourceFile
	dir  watchedDir
	name string
}

func (f watchedFile) Read(b []byte) (n int, err error) {
	f.dir.watchCall(f.name, func() { n, err = f.SourceFile.Read(b) })
	return n, err
}

func (f watchedFile) Stat(e *tree.Entry) (err error) {
	f.dir.watchCall(f.name, func() { err = f.SourceFile.Stat(e) })
	return err
}

func (f watchedFile) Details(e *tree.Entry) (err error) {
	f.dir.watchCall(f.name, func() { err = f.SourceFile.Details(e) })
	return finishDetails(e, err)
}

func (f watchedFile) Close() (err error) {
	f.dir.watchCall(f.name, func() { err = f.SourceFile.Close() })
	return err
}

// Holes implements [sparse]. It returns no holes if the source cannot detect them.
func (f watchedFile) Holes(size int64) (holes []tree.Hole, err error) {
	if s, ok := f.SourceFile.(sparse); ok {
		f.dir.watchCall(f.name, func() { holes, err = s.Holes(size) })
	}
	return holes, err
}

func (f watchedFile) Seek(off int64, whence int) (int64, error) {
	return f.SourceFile.(sparse).Seek(off, whence)
}
