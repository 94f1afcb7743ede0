package web

import (
	"archive/zip"
	"compress/flate"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"coffer/app"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/daemon"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine/history"
	"coffer/upstream"
)

// restoredView is the result of a restore.
type restoredView struct {
	Folder backupPath // to return to
	Item   string     // the name in Folder that gets the focus then
	Text   string
	Kept   string // the folder with the files that were replaced
	Gaps   []report.Gap
	Notes  []ask.Message
	Undo   bool
}

// putBack restores the picked files and folders, and shows the result. One undo reverses all of them.
func (w *Web) putBack(r *http.Request) (page, error) {
	all, err := w.picked(r)
	if err != nil {
		return page{}, err
	}

	var o history.RestoreOptions
	if to := trimmedField(r, "to"); to != "" {
		dir, _ := os.UserHomeDir() // the settings need it, too
		if o.To, err = config.Expand(dir, to); err != nil {
			return page{}, err
		}
	}
	var items []app.RestoreItem
	for _, v := range all {
		items = append(items, app.RestoreItem{Path: v.absolute(), At: v.At})
	}

	// The restore finishes even if the user closes the tab.
	a, t := w.newApp()
	result, err := a.RestoreItems(context.WithoutCancel(r.Context()), all[0].history, items, o)
	if result == nil {
		return page{}, err
	}

	b := restoredView{Folder: all[0].Up().Then(time.Time{}), Item: all[0].Name(), Gaps: result.Gaps}
	b.Notes = t.warnings(result.Gaps...)
	for _, got := range result.Restored {
		if len(got.Replaced) > 0 {
			b.Kept = config.FolderName(filepath.Dir(got.Replaced[0].To))
		}
		for _, owner := range got.NewOwners {
			b.Notes = append(b.Notes, ask.Message{Text: owner.String()})
		}
	}
	b.Notes = ask.Distinct(b.Notes)

	cannotUndo := func(got history.Restored) bool { return got.NoUndo != "" }
	b.Undo = changedFiles(result) && !slices.ContainsFunc(result.Restored, cannotUndo)
	b.Text = restoredText(all, result, o.To)
	w.config.Note(daemon.Event{Kind: daemon.Restored, Result: b.Text})
	return page{Name: "restored", Title: "Restored", Body: b}, nil
}

// changedFiles reports whether a restore has written or moved anything.
func changedFiles(result *app.RestoreResult) bool {
	return slices.ContainsFunc(result.Restored, func(got history.Restored) bool {
		return !got.Unchanged() && !got.Time.IsZero()
	})
}

// restoredText sums up the restore of the picked items in one sentence. The folder to is empty if they were restored in
// place.
func restoredText(picked []version, result *app.RestoreResult, to string) string {
	failed := len(picked) - len(result.Restored)
	for _, got := range result.Restored {
		failed += len(got.Failed)
	}

	what := picked[0].Name() + " is"
	when := human.When(picked[0].Time, time.Now())
	many := len(picked) > 1
	switch {
	case failed > 0:
		return human.Count(failed, "file") + " could not be restored"
	case !result.OK && many:
		return human.Count(len(picked), "item") + " are restored, but files may be missing or old"
	case result.Restored[0].Time.IsZero(): // a system folder of another machine
		return what + " not restored"
	case !result.OK:
		return fmt.Sprintf("%s as it was %s, but files may be missing or old", what, when)
	case many && to != "":
		return fmt.Sprintf("%s are in %s", human.Count(len(picked), "item"), home(config.FolderName(to)))
	case many:
		return human.Count(len(picked), "item") + " are back"
	case !changedFiles(result):
		return fmt.Sprintf("%s already as it was %s", what, when)
	case to != "":
		return fmt.Sprintf("%s in %s, as of %s", what, home(config.FolderName(to)), when)
	}
	return fmt.Sprintf("%s back, as of %s", what, when)
}

// undo reverses the last restore, and lists the files that it could not change back, if any.
func (w *Web) undo(rw http.ResponseWriter, r *http.Request) error {
	a, _ := w.newApp()
	result, err := a.UndoRestore(w.config.Machine(), false)
	switch {
	case errors.Is(err, history.ErrNoRestore):
		return &pageError{
			status: http.StatusConflict,
			Text:   human.Sentence(err.Error()),
			Hint:   advice.Say("Only the last restore can be undone, and only once."),
		}
	case result == nil:
		return err
	case result.OK:
		w.config.Note(daemon.Event{Kind: daemon.Restored, Result: "The last restore was undone"})
		w.redirect(rw, r, "/restore?done=undone")
		return nil
	}

	b := restoredView{Text: "Only part of the last restore was undone", Gaps: result.Gaps}
	w.config.Note(daemon.Event{Kind: daemon.Restored, Result: b.Text})
	w.render(rw, r, http.StatusOK, page{Name: "restored", Title: "Undone", Body: b})
	return nil
}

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
		if err := v.Whole(ctx); err != nil && !slices.ContainsFunc(all, isLog) {
			return &pageError{http.StatusConflict, human.Sentence(err.Error()), nil}
		}
	}

	v := all[0]
	defer v.In.Target.DiskUse().Hold()()

	// An archive of several items gets the name of their folder.
	if len(all) > 1 {
		v.backupPath = v.Up()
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
		w.log.Info("web: a download was interrupted", zap.Error(withoutName(err)))
		panic(http.ErrAbortHandler) // otherwise, the browser does not notice that the file is incomplete
	}
	return nil
}

// zipPlan says what an archive will contain.
type zipPlan struct {
	parts []zipPart
	gaps  []report.Gap
}

// zipPart is a part of a restore, and its name in an archive.
type zipPart struct {
	history.Part
	name string
}

// gapsFile is the file in an archive that says why other files may be missing or old.
const gapsFile = "Files may be missing.txt"

// planZip plans a zip archive of the selected files and folders: which snapshots to read them from, and what to name
// them in the archive. It chooses the same snapshots as a restore would.
func planZip(ctx context.Context, all []version) (zipPlan, error) {
	var archive zipPlan
	for _, v := range all {
		plan, err := v.history.Plan(ctx, history.RestoreOptions{Path: v.absolute(), At: v.At})
		if err != nil {
			return zipPlan{}, err
		}

		archive.gaps = append(archive.gaps, plan.Gaps...)
		for _, p := range plan.Parts {
			rel, err := filepath.Rel(v.absolute(), p.Path)
			if err != nil {
				return zipPlan{}, fmt.Errorf("naming a folder in the archive: %w", err)
			}
			archive.parts = append(archive.parts, zipPart{
				Part: p,
				name: path.Join(".", v.Name(), filepath.ToSlash(rel)),
			})
		}
	}
	return archive, nil
}

// write streams the zip archive to out, reading the files from the backups as it goes. If the plan warns that files
// may be missing or outdated, the warnings are added as a text file named gapsFile.
func (a zipPlan) write(ctx context.Context, out io.Writer) error {
	z := zip.NewWriter(out)
	z.RegisterCompressor(zip.Deflate, func(w io.Writer) (io.WriteCloser, error) {
		return flate.NewWriter(w, flate.BestSpeed)
	})

	for _, p := range a.parts {
		defer p.In.Target.DiskUse().Hold()()
		err := p.Repo().Walk(ctx, p.Backup, p.Inside, func(name string, e snapshot.Entry) error {
			if p.Skips(name, e.Dir()) {
				return nil
			}
			return p.zip(ctx, z, name, e)
		})
		if err != nil {
			return err
		}
	}
	if len(a.gaps) == 0 {
		return z.Close()
	}

	note, err := z.CreateHeader(&zip.FileHeader{Name: gapsFile, Modified: time.Now()})
	if err != nil {
		return err
	}
	for _, g := range report.Distinct(a.gaps) {
		_, err = fmt.Fprintln(note, strings.TrimSpace(g.Text+" "+g.Hint.Line()))
		if err != nil {
			return err
		}
	}
	return z.Close()
}

// zip adds one backed-up file or directory to the archive. p is its path in the snapshot, and must lie within the tree
// that v covers. A symlink becomes a regular file that contains the link's target.
func (v zipPart) zip(ctx context.Context, z *zip.Writer, p string, e snapshot.Entry) error {
	storable := e.Type == "file" || e.Type == "symlink" || e.Dir()
	if e.Missing || !storable {
		return nil
	}

	name := path.Join(v.name, strings.TrimPrefix(p, v.Inside))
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

	content, err := v.Repo().ReadFile(ctx, v.Backup, p)
	if err != nil {
		return err
	}
	_, err = io.CopyN(f, content, e.Size)
	return err
}
