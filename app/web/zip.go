package web

import (
	"archive/zip"
	"cmp"
	"compress/flate"
	"context"
	"fmt"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"strings"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/human"
	"coffer/machine/catalog"
)

// zipPlan says what an archive will contain.
type zipPlan struct {
	items []zipItem
	gaps  []report.Gap
}

// zipItem is a file or folder at the top of an archive.
type zipItem struct {
	version
	parts []catalog.PlanEntry
}

// notesFile is the file in an archive that says how it differs from the original files.
const notesFile = "Files may be missing.txt"

// planZip plans a zip archive of the selected files and folders. It chooses the same snapshots as a restore would.
func planZip(ctx context.Context, all []version) (zipPlan, error) {
	var archive zipPlan
	for _, v := range all {
		plan, err := v.catalog.Plan(ctx, catalog.RestoreOptions{Path: v.absolute(), At: v.At})
		if err != nil {
			return zipPlan{}, err
		}
		archive.gaps = append(archive.gaps, plan.Gaps...)
		archive.items = append(archive.items, zipItem{v, plan.Entries})
	}
	return archive, nil
}

// write streams the zip archive to out, reading the files from the backups as it goes.
func (zp zipPlan) write(ctx context.Context, out io.Writer) error {
	z := &zipWriter{Writer: zip.NewWriter(out), taken: map[string]bool{notesFile: true}}
	z.RegisterCompressor(zip.Deflate, func(w io.Writer) (io.WriteCloser, error) {
		return flate.NewWriter(w, flate.BestSpeed)
	})
	for _, g := range report.Distinct(zp.gaps) {
		z.notes = append(z.notes, strings.TrimSpace(g.Text+" "+g.Hint.Line()))
	}

	for _, item := range zp.items {
		z.names = map[string]string{".": z.claim("", item.Name())}
		z.inBucket = catalog.InBucket(item.Path)
		for _, part := range item.parts {
			if err := z.addPart(ctx, item.absolute(), part); err != nil {
				return err
			}
		}
	}
	if len(z.notes) == 0 {
		return z.Close()
	}

	f, err := z.CreateHeader(&zip.FileHeader{Name: notesFile, Modified: time.Now()})
	if err != nil {
		return err
	}
	if _, err := fmt.Fprintln(f, strings.Join(z.notes, "\n")); err != nil {
		return err
	}
	return z.Close()
}

// zipWriter writes an archive in which every file has a name of its own.
type zipWriter struct {
	*zip.Writer
	taken map[string]bool // names in the archive
	notes []string        // the lines of notesFile

	// These fields belong to the current item.
	names    map[string]string // in the archive, by the path within the item
	inBucket bool
}

func (z *zipWriter) note(name, text string) { z.notes = append(z.notes, human.Line(name)+" "+text) }

// addPart adds the files of p, which is the folder top or lies inside it.
func (z *zipWriter) addPart(ctx context.Context, top string, p catalog.PlanEntry) error {
	defer p.Listing.Target.DiskUse().Hold()()
	rel, err := filepath.Rel(top, p.Path)
	if err != nil {
		return fmt.Errorf("naming a folder in the archive: %w", err)
	}

	return p.Repo().Walk(ctx, p.Snapshot, p.SnapshotPath, func(file string, e snapshot.Entry) error {
		if p.Skips(file, e.Dir()) {
			return nil
		}
		name := z.nameOf(path.Join(filepath.ToSlash(rel), strings.TrimPrefix(file, p.SnapshotPath)))
		return z.add(name, e, func() (io.Reader, error) { return p.Repo().ReadFile(ctx, p.Snapshot, file) })
	})
}

// nameOf returns the name in the archive for a path within the current item.
func (z *zipWriter) nameOf(file string) string {
	if name, known := z.names[file]; known {
		return name
	}
	base := path.Base(file)
	if z.inBucket {
		base = catalog.ReadableObject(base)
	}
	z.names[file] = z.claim(z.nameOf(path.Dir(file)), base)
	return z.names[file]
}

// claim returns an unused name in the archive's folder dir that is as close to base as all systems allow.
func (z *zipWriter) claim(dir, base string) string {
	storable := strings.NewReplacer(`\`, "%5C", "/", "%2F").Replace(strings.ToValidUTF8(base, "\uFFFD"))
	ext := path.Ext(storable)
	name := path.Join(dir, storable)
	for n := 2; z.taken[name]; n++ {
		name = path.Join(dir, fmt.Sprintf("%s (%d)%s", strings.TrimSuffix(storable, ext), n, ext))
	}

	z.taken[name] = true
	if path.Base(name) != base {
		z.note(name, fmt.Sprintf("was called “%s”.", human.Line(base)))
	}
	return name
}

// add writes one entry, or notes why the archive lacks it. A symlink becomes a regular file that contains the link's target,
// so that unpacking the archive cannot write through it.
func (z *zipWriter) add(name string, e snapshot.Entry, open func() (io.Reader, error)) error {
	h := &zip.FileHeader{Name: name, Modified: e.ModTime, Method: zip.Deflate}
	mode := fs.FileMode(e.Mode) & fs.ModePerm
	switch {
	case e.Missing:
		z.note(name, "is missing. It was never saved, because it was unreadable or did not fit.")
		return nil
	case e.Dir():
		h.Name += "/"
		mode |= fs.ModeDir | 0o700 // or its files could not be unpacked
	case e.Type == "symlink":
		z.note(name, "was a link. Here it is a file that says where the link led.")
		mode = 0o600
	case e.Type != "file":
		z.note(name, "is missing, because a zip file cannot hold a device or a pipe.")
		return nil
	case e.Changed:
		z.note(name, "may be old or damaged, because it was changing or unreadable during the backup.")
	}

	h.SetMode(cmp.Or(mode, 0o600))
	f, err := z.CreateHeader(h)
	if err != nil || e.Dir() {
		return err
	}
	if e.Type == "symlink" {
		_, err = io.WriteString(f, e.Target)
		return err
	}

	content, err := open()
	if err != nil {
		return err
	}
	_, err = io.CopyN(f, content, e.Size)
	return err
}
