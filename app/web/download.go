package web

import (
	"archive/zip"
	"compress/flate"
	"context"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"net/http"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/human"
	"coffer/machine/catalog"
	"coffer/upstream"
)

// download sends the selected items from the backups. A single file is sent unchanged, while a folder or several
// items are sent as a zip archive.
func (w *Web) download(rw http.ResponseWriter, r *http.Request) error {
	ctx := upstream.LongTask(r.Context())
	all, err := w.picked(r)
	if err != nil {
		return err
	}

	for _, v := range all {
		// Refuse an SQLite database that is incomplete without its log, unless the log is downloaded, too.
		isLog := func(o version) bool { return o.Path == v.Path+"-wal" || o.Path == v.Path+"-journal" }
		if err := v.CheckStandalone(ctx); err != nil && !slices.ContainsFunc(all, isLog) {
			return &pageError{http.StatusConflict, human.Sentence(err.Error()), nil}
		}
	}

	v := all[0]
	defer v.Listing.Target.DiskUse().Hold()()

	// An archive of several items gets the name of their folder.
	if len(all) > 1 {
		v.backupPath = v.Parent()
	}
	if len(all) > 1 || v.Entry.Type != "file" {
		archive, err := planZip(ctx, all)
		if err != nil {
			return err
		}
		return w.send(rw, v.Name()+".zip", "application/zip", func() error { return archive.write(ctx, rw) })
	}

	f, _, err := v.open(ctx)
	if err != nil {
		return err
	}
	return w.sendFile(rw, v.Name(), "application/octet-stream", f)
}

func (w *Web) sendFile(rw http.ResponseWriter, name, kind string, f *io.SectionReader) error {
	rw.Header().Set("Content-Length", strconv.FormatInt(f.Size(), 10))
	return w.send(rw, name, kind, func() error {
		_, err := io.Copy(rw, f)
		return err
	})
}

// send serves backup content, produced by write, as an attachment that browsers will not render as a page. It never
// returns an error; if write fails, it aborts the connection.
func (w *Web) send(rw http.ResponseWriter, name, kind string, write func() error) error {
	h := rw.Header()
	h.Set("Content-Security-Policy", sandboxCSP)
	h.Set("Content-Type", kind)
	h.Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": human.Line(name)}))
	if err := write(); err != nil {
		w.log.Info("web: a download was interrupted", zap.Error(innermostError(err)))
		panic(http.ErrAbortHandler) // otherwise, the browser does not notice that the file is incomplete
	}
	return nil
}

// zipPlan says what an archive will contain.
type zipPlan struct {
	entries []zipEntry
	gaps    []report.Gap
}

// zipEntry is a part of a restore, and its name in an archive.
type zipEntry struct {
	catalog.PlanEntry
	name string
}

// gapsFile is the file in an archive that says why other files may be missing or old.
const gapsFile = "Files may be missing.txt"

// planZip plans a zip archive of the selected files and folders: which snapshots to read them from, and what to name
// them in the archive. It chooses the same snapshots as a restore would.
func planZip(ctx context.Context, all []version) (zipPlan, error) {
	var archive zipPlan
	for _, v := range all {
		plan, err := v.catalog.Plan(ctx, catalog.RestoreOptions{Path: v.absolute(), At: v.At})
		if err != nil {
			return zipPlan{}, err
		}

		archive.gaps = append(archive.gaps, plan.Gaps...)
		for _, p := range plan.Entries {
			rel, err := filepath.Rel(v.absolute(), p.Path)
			if err != nil {
				return zipPlan{}, fmt.Errorf("naming a folder in the archive: %w", err)
			}
			archive.entries = append(archive.entries, zipEntry{
				PlanEntry: p,
				name:      path.Join(".", v.Name(), filepath.ToSlash(rel)),
			})
		}
	}
	return archive, nil
}

// write streams the zip archive to out, reading the files from the backups as it goes. If the plan warns that files
// may be missing or outdated, the warnings are added as a text file named gapsFile.
func (zp zipPlan) write(ctx context.Context, out io.Writer) error {
	z := zip.NewWriter(out)
	z.RegisterCompressor(zip.Deflate, func(w io.Writer) (io.WriteCloser, error) {
		return flate.NewWriter(w, flate.BestSpeed)
	})

	for _, p := range zp.entries {
		defer p.Listing.Target.DiskUse().Hold()()
		err := p.Repo().Walk(ctx, p.Snapshot, p.SnapshotPath, func(name string, e snapshot.Entry) error {
			if p.Skips(name, e.Dir()) {
				return nil
			}
			return p.zip(ctx, z, name, e)
		})
		if err != nil {
			return err
		}
	}
	if len(zp.gaps) == 0 {
		return z.Close()
	}

	note, err := z.CreateHeader(&zip.FileHeader{Name: gapsFile, Modified: time.Now()})
	if err != nil {
		return err
	}
	for _, g := range report.Distinct(zp.gaps) {
		_, err = fmt.Fprintln(note, strings.TrimSpace(g.Text+" "+g.Hint.Line()))
		if err != nil {
			return err
		}
	}
	return z.Close()
}

// zip adds one backed-up file or directory to the archive. p is its path in the snapshot, and must lie within the tree
// that ze covers. A symlink becomes a regular file that contains the link's target.
func (ze zipEntry) zip(ctx context.Context, z *zip.Writer, p string, e snapshot.Entry) error {
	storable := e.Type == "file" || e.Type == "symlink" || e.Dir()
	if e.Missing || !storable {
		return nil
	}

	name := path.Join(ze.name, strings.TrimPrefix(p, ze.SnapshotPath))
	h := &zip.FileHeader{Name: strings.ReplaceAll(strings.ToValidUTF8(name, "\uFFFD"), `\`, "_"), Modified: e.ModTime}
	if e.Dir() {
		h.Name += "/"
		h.SetMode(fs.ModeDir | 0o755)
	} else {
		h.Method = zip.Deflate
		h.SetMode(0o644)
	}

	f, err := z.CreateHeader(h)
	if err != nil || e.Dir() {
		return err
	}
	if e.Type == "symlink" {
		_, err = io.WriteString(f, e.Target)
		return err
	}

	content, err := ze.Repo().ReadFile(ctx, ze.Snapshot, p)
	if err != nil {
		return err
	}
	_, err = io.CopyN(f, content, e.Size)
	return err
}
