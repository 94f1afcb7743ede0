//go:build unix

package scan

import (
	"path/filepath"
	"slices"
	"testing"

	"coffer/backup/osfs"
	"coffer/backup/tree"
)

// cloudDir is a directory in which some names exist only in the cloud. The test fails if they are opened.
type cloudDir struct {
	osDir
	t     *testing.T
	names []string
}

func (d cloudDir) Stat(name string, e *tree.Entry) error {
	err := d.osDir.Stat(name, e)
	e.InCloud = slices.Contains(d.names, name)
	return err
}

func (d cloudDir) File(name string) (tree.SourceFile, error) {
	d.opening(name)
	return d.osDir.File(name)
}

func (d cloudDir) Dir(name string) (tree.SourceDir, error) {
	d.opening(name)
	return d.osDir.Dir(name)
}

func (d cloudDir) opening(name string) {
	if slices.Contains(d.names, name) {
		d.t.Errorf("%s was downloaded", name)
	}
}

// Files that exist only in the cloud are not read. Versions that a backup already has stay.
func TestCloudOnly(t *testing.T) {
	f := newFixture(t)
	f.write("evicted", "saved")
	f.write("edited", "old")
	f.write("album/photo", "photo")
	f.scan()

	f.write("edited", "edited elsewhere")
	f.write("new", "never here")
	f.write("new-wal", "")
	f.write("local", "local")
	dir, err := osfs.Open(filepath.ToSlash(f.src))
	must(t, err)
	defer dir.Close()

	cloud := cloudDir{osDir{dir}, t, []string{"evicted", "edited", "album", "new"}}
	r := f.scan(func(o *Options) { o.Files = cloud })
	f.want(r, map[string]string{
		"evicted": "saved", "edited": "old", "album": "/", "album/photo": "photo", "local": "local", "new-wal": "",
	})
	if r.Report.InCloud != 3 || len(r.Report.Failed) > 0 {
		t.Errorf("%d files are counted, want 3; failed: %v", r.Report.InCloud, r.Report.Failed)
	}
}
