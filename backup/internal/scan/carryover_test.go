//go:build unix

package scan

import (
	"syscall"
	"testing"

	"coffer/backup/internal/chunk"
	"coffer/backup/tree"
)

// halfListed is a source whose subdirectories return their names together with an error, as after a bad sector.
type halfListed struct {
	tree.SourceDir
	isSubdirectory bool
}

func (l halfListed) Names() ([]string, error) {
	names, err := l.SourceDir.Names()
	if err == nil && l.isSubdirectory {
		err = syscall.EIO
	}
	return names, err
}

func (l halfListed) Dir(name string) (tree.SourceDir, error) {
	sub, err := l.SourceDir.Dir(name)
	return halfListed{SourceDir: sub, isSubdirectory: true}, err
}

// The first backup of a dying card may be its only one. No reader enters a missing directory.
func TestHalfListedDirectoryIsNotMissing(t *testing.T) {
	f := newFixture(t)
	card := &source{files: map[string]*sourceFile{"photos/one": file("readable")}}

	r := f.scan(func(o *Options) { o.Files = halfListed{SourceDir: card} })
	f.want(r, map[string]string{"photos": "/", "photos/one": "readable"})
	if len(r.Report.Failed) != 1 || !r.Partial {
		t.Errorf("failed %v, partial %v", r.Report.Failed, r.Partial)
	}

	photos, err := f.st.Child(t.Context(), r.Root.Subtree, "photos")
	must(t, err)
	if photos.Flags&(tree.Missing|tree.Changed) != tree.Changed {
		t.Errorf("the directory has the flags %b, want Changed", photos.Flags)
	}
}

func TestHalfReadFileKeepsLastVersion(t *testing.T) {
	f := newFixture(t)
	letter := file("first")
	files := from(&source{files: map[string]*sourceFile{"letter": letter}})
	f.scan(files)

	letter.overwrite("later")
	letter.err = syscall.EIO
	r := f.scan(files)
	f.want(r, map[string]string{"letter": "first"})
	if len(r.Report.Failed) != 1 || !r.Partial {
		t.Errorf("failed %v, partial %v", r.Report.Failed, r.Partial)
	}
}

// withXattr is a flat source in which the top and each file have an extended attribute. If err is set, reading it fails.
type withXattr struct {
	tree.SourceDir
	err error
}

func (x withXattr) Details(_ string, e *tree.Entry) error {
	if x.err == nil {
		e.Xattrs = []tree.Xattr{{Name: "user.tag", Value: []byte("red")}}
	}
	return x.err
}

func (x withXattr) File(name string) (tree.SourceFile, error) {
	f, err := x.SourceDir.File(name)
	return fileWithXattr{SourceFile: f, dir: x}, err
}

type fileWithXattr struct {
	tree.SourceFile
	dir withXattr
}

func (f fileWithXattr) Details(e *tree.Entry) error { return f.dir.Details("", e) }

func TestUnreadableXattrsAreReadAgain(t *testing.T) {
	f := newFixture(t)
	files := &source{files: map[string]*sourceFile{"letter": file("text")}}

	r := f.scan(func(o *Options) { o.Files = withXattr{SourceDir: files, err: syscall.EIO} })
	if len(r.Report.Warnings) != 2 {
		t.Errorf("the warnings are %v, want one for the top and one for the file", r.Report.Warnings)
	}

	r = f.scan(func(o *Options) { o.Files = withXattr{SourceDir: files} })
	must(t, f.st.Refresh(t.Context()))
	letter, err := f.st.Child(t.Context(), r.Root.Subtree, "letter")
	must(t, err)
	if len(r.Root.Xattrs) != 1 || len(letter.Xattrs) != 1 {
		t.Errorf("the top has the attributes %v, and the file has %v", r.Root.Xattrs, letter.Xattrs)
	}
}

func TestRefusedXattrsCauseNoSecondRead(t *testing.T) {
	f := newFixture(t)
	files := withXattr{SourceDir: &source{files: map[string]*sourceFile{"letter": file("text")}}, err: syscall.EACCES}

	f.scan(func(o *Options) { o.Files = files })
	if r := f.scan(func(o *Options) { o.Files = files }); r.Report.Read > 0 {
		t.Errorf("the second scan has read %d bytes", r.Report.Read)
	}
}

// unopenable is a source whose subdirectories cannot be opened.
type unopenable struct {
	tree.SourceDir
	err error
}

func (u unopenable) Dir(string) (tree.SourceDir, error) { return nil, u.err }

func TestUnopenableDirectoryKeepsItsFiles(t *testing.T) {
	for _, test := range []struct {
		name   string
		err    error
		mounts []string
		kept   bool
	}{
		{"unreadable", syscall.EACCES, nil, true},
		{"just deleted", syscall.ENOENT, nil, false},
		{"unreachable mount point", syscall.ENOENT, []string{"/nas"}, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			f := newFixture(t)
			files := &source{files: map[string]*sourceFile{"nas/photos/one": file("saved")}}
			f.scan(from(files))
			r := f.scan(func(o *Options) {
				o.Files = unopenable{files, test.err}
				o.Mounts = test.mounts
			})
			kept := f.files(r)["nas/photos/one"] == "saved"
			if kept != test.kept || r.Partial != test.kept || (len(r.Report.Failed) == 1) != test.kept {
				t.Errorf("kept %t, partial %t, failed %v", kept, r.Partial, r.Report.Failed)
			}
		})
	}
}

// An entry from another snapshot is not read, so only the index shows whether its content still exists.
func TestCarriedOverFileNeedsItsContent(t *testing.T) {
	f := newFixture(t)
	r := f.scan(func(o *Options) { o.Files = carriedOver{&source{files: map[string]*sourceFile{"letter": file("x")}}} })
	must(t, f.st.Refresh(t.Context()))
	letter, err := f.st.Child(t.Context(), r.Root.Subtree, "letter")
	if err != nil || letter.Flags&tree.Missing == 0 || len(r.Report.Failed) != 1 {
		t.Errorf("got %+v and the failures %v: %v", letter, r.Report.Failed, err)
	}
}

// carriedOver is a flat source whose files refer to a chunk that the repository lacks.
type carriedOver struct{ tree.SourceDir }

func (c carriedOver) Stat(name string, e *tree.Entry) error {
	err := c.SourceDir.Stat(name, e)
	if e.Type == tree.File {
		e.CarriedOver = true
		e.Content = []chunk.ID{{1}}
	}
	return err
}
