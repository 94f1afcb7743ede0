package scan

import (
	"cmp"

	"coffer/backup/tree"
)

// gatedDir is a directory of the source. Its callers hold a read lock on run.gate. gatedDir releases this lock while it
// waits for the source. So a checkpoint can begin although a network disk does not answer.
type gatedDir struct {
	source tree.SourceDir
	run    *run
	path   string
}

// ask calls fn, which waits for the source. name is the entry that fn reads, or "" for the directory itself.
func (d gatedDir) ask(name string, fn func()) {
	d.run.gate.RUnlock()
	defer d.run.gate.RLock()
	d.run.watch(func() string {
		if name == "" {
			return d.path
		}
		return tree.Join(d.path, name)
	}, fn)
}

func (d gatedDir) Names() (names []string, err error) {
	d.ask("", func() { names, err = d.source.Names() })
	return names, err
}

func (d gatedDir) Stat(name string, e *tree.Entry) (err error) {
	d.ask(name, func() { err = d.source.Stat(name, e) })
	return err
}

func (d gatedDir) Details(name string, e *tree.Entry) (err error) {
	d.ask(name, func() { err = d.source.Details(name, e) })
	return cmp.Or(err, e.FitXattrs())
}

func (d gatedDir) Dir(name string) (sub tree.SourceDir, err error) {
	d.ask(name, func() { sub, err = d.source.Dir(name) })
	return gatedDir{sub, d.run, tree.Join(d.path, name)}, err
}

func (d gatedDir) File(name string) (f tree.SourceFile, err error) {
	d.ask(name, func() { f, err = d.source.File(name) })
	return gatedFile{f, d, name}, err
}

func (d gatedDir) Close() error { return d.source.Close() }

type gatedFile struct {
	tree.SourceFile
	dir  gatedDir
	name string
}

func (f gatedFile) Read(b []byte) (n int, err error) {
	f.dir.ask(f.name, func() { n, err = f.SourceFile.Read(b) })
	return n, err
}

func (f gatedFile) Stat(e *tree.Entry) (err error) {
	f.dir.ask(f.name, func() { err = f.SourceFile.Stat(e) })
	return err
}

func (f gatedFile) Details(e *tree.Entry) (err error) {
	f.dir.ask(f.name, func() { err = f.SourceFile.Details(e) })
	return cmp.Or(err, e.FitXattrs())
}

func (f gatedFile) Close() (err error) {
	f.dir.ask(f.name, func() { err = f.SourceFile.Close() })
	return err
}

// Holes implements [sparse]. A source that does not know its holes has none.
func (f gatedFile) Holes(size int64) (holes []tree.Hole, err error) {
	if s, ok := f.SourceFile.(sparse); ok {
		f.dir.ask(f.name, func() { holes, err = s.Holes(size) })
	}
	return holes, err
}

func (f gatedFile) Seek(off int64, whence int) (int64, error) {
	return f.SourceFile.(sparse).Seek(off, whence)
}
