package web

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"coffer/app/op"
	"coffer/app/restore"
	"coffer/backup/report"
	"coffer/daemon"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
)

// restoreRun is the state of a restore. It either puts back the items that the user has picked, or restores a folder in
// one of the modes of the preview. A value is never changed once it is shared.
type restoreRun struct {
	ID    string
	Path  backupPath // the folder, or the first item
	Time  time.Time  // of the snapshot; zero if the items come from several
	Items int

	Modified time.Time // of the only item if that is a file, since its page lists the versions by this time

	Noun   string // for the items, or in modeMissing for the files that were put back
	Photos []item // a few of those

	Mode   string // modeMissing, modeExact, or "" for picked items
	Backup string // only with a mode: the ID of the snapshot
	To     string // only without a mode: the folder for the items, if they are not restored in place

	Running  bool
	Started  int             // items
	Progress report.Progress // of the item that was started last

	restore.ItemsResult
	Warnings []ask.Message // other than those in Total.Gaps and Total.Notes
	Failure  *pageError    // why it did not start or finish

	Undone    bool
	NotUndone []report.Gap // files that the undo did not change back
}

// undoable reports whether run can still be undone, which requires that it changed files and is the machine's most
// recent restore. run may be nil.
func (run *restoreRun) undoable(m *machine.Machine) bool {
	return run != nil && run.UndoID != "" && run.UndoID == catalog.LastRestore(m)
}

// Summary describes the run in one sentence without a full stop.
func (run *restoreRun) Summary() string {
	name := run.Path.Name()
	when := human.When(cmp.Or(run.Modified, run.Time), time.Now())
	subject, then := name+" is", "as it was "+when
	if run.Path.Path == "~" {
		name = "your files"
		subject, then = "Your files are", "as they were "+when
	}
	switch {
	case run.Running && run.Mode == modeExact:
		return fmt.Sprintf("Taking %s back to %s", name, when)
	case run.Running && run.Mode == modeMissing:
		return "Putting back the deleted files"
	case run.Running && run.Items > 1:
		return "Putting back " + human.Count(run.Items, run.Noun)
	case run.Running:
		return "Putting back " + name

	case run.Undone && len(run.NotUndone) > 0:
		return "Undone, except for " + human.Count(len(run.NotUndone), "file")
	case run.Undone:
		return "Undone: your files are as they were before"
	case run.Failure != nil && run.UndoID == "" && run.Total.NoUndo == "" && run.Total.Bucket == nil:
		return "Nothing was changed"
	case run.Failure != nil:
		return "Stopped before all files were back"
	case run.Failed > 0:
		return human.Count(run.Failed, "file") + " could not be restored"

	case run.Mode == "":
		return run.pickedSummary(human.Folder(run.Path.Name()), when)
	case run.Mode == modeExact && len(run.Total.Gaps) > 0:
		return subject + " " + then + ", but check the warnings below"
	case run.Mode == modeExact:
		return subject + " back " + then
	}

	written, verb := run.Total.Comparison.Missing.Count, "are"
	if written == 0 {
		return "No file was put back"
	}
	if written == 1 {
		verb = "is"
	}
	text := fmt.Sprintf("%s %s back", human.Count(written, "deleted "+run.Noun), verb)
	if run.Path.Path != "~" {
		text += " in " + name
	}
	if len(run.Total.Gaps) > 0 {
		text += ", but check the warnings below"
	}
	return text
}

// pickedSummary sums up a finished restore of picked items, the first of which has the given name and time.
func (run *restoreRun) pickedSummary(name, when string) string {
	many := human.Count(run.Items, run.Noun)
	incomplete := len(run.Total.Gaps) > 0
	switch {
	case incomplete && !run.Changed && (run.Total.Comparison != nil || !run.Total.Time.IsZero()): // the items exist already
		return "No file was put back"
	case run.Items > 1 && incomplete:
		return fmt.Sprintf("Some of the %s may be missing or old", many)
	case run.Total.Overlaid && !incomplete && !run.Changed:
		return "No file was put back"
	case run.Total.Overlaid && !incomplete:
		return "Put back " + human.Count(run.Written, "file")
	case run.Items > 1 && run.To != "":
		return fmt.Sprintf("%s are in %s", many, displayPath(run.To))
	case run.Items > 1 && run.Time.IsZero():
		return many + " are back"
	case run.Items > 1:
		return many + " are back, as of " + when
	case run.Total.Time.IsZero(): // a system folder of another machine
		return name + " is not restored"
	case incomplete:
		return fmt.Sprintf("%s is as it was %s, but files may be missing or old", name, when)
	case run.Differing > 0:
		return "The deleted files are back in " + name
	case run.Total.Unchanged():
		return fmt.Sprintf("%s is already as it was %s", name, when)
	case run.To != "":
		return fmt.Sprintf("%s is in %s, as of %s", name, displayPath(run.To), when)
	}
	return fmt.Sprintf("%s is back, as of %s", name, when)
}

// State returns the display style of the result, as one of the [daemon.Headline] states.
func (run *restoreRun) State() string {
	switch {
	case run.Running:
		return "busy"
	case run.Undone && len(run.NotUndone) == 0:
		return "ok"
	case run.Undone || run.Failure != nil || len(run.Total.Gaps) > 0:
		return "problem"
	}
	return "ok"
}

// restorer runs one restore at a time in the background, because a large folder can take hours, and the user may close
// the tab. It remembers the last run.
type restorer struct {
	ctx  context.Context // ends when the service stops
	idle *idleTimer      // does not expire during a restore; may be nil

	undoing sync.Mutex // keeps a restore or a second undo from starting during an undo

	mu      sync.Mutex
	run     *restoreRun
	running sync.WaitGroup
}

// last returns the current state of the last run, or nil.
func (rs *restorer) last() *restoreRun {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.run
}

// update applies edit to a copy of the latest run's state, then stores and returns the copy. The old value is left
// unchanged because other goroutines may be reading it.
func (rs *restorer) update(edit func(*restoreRun)) *restoreRun {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	next := *rs.run
	edit(&next)
	rs.run = &next
	return rs.run
}

// start runs work in the background, and returns a channel that is closed when it has ended. It fails if another restore
// is under way or the service is stopping.
func (rs *restorer) start(run restoreRun, work func(context.Context)) (<-chan struct{}, error) {
	rs.undoing.Lock()
	defer rs.undoing.Unlock()
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.run != nil && rs.run.Running {
		return nil, &pageError{http.StatusConflict, "coffer is still bringing other files back.",
			advice.Say("Wait until it has finished.")}
	}
	if err := rs.ctx.Err(); err != nil {
		return nil, err
	}

	run.ID = rand.Text()
	run.Running = true
	rs.run = &run
	done := make(chan struct{})
	rs.running.Go(func() {
		defer close(done)
		if rs.idle != nil {
			rs.idle.suspend()
			defer rs.idle.resume()
		}
		work(rs.ctx)
	})
	return done, nil
}

// wait blocks until the background restore, if any, has finished. The caller must cancel rs.ctx first, so that no new
// restore can start.
func (rs *restorer) wait() {
	// Taking the lock lets a concurrent start finish.
	rs.last()
	rs.running.Wait()
}

// restorePicked starts to restore the picked files and folders, in place or into the folder in the form field "to". One undo
// reverses all of them.
func (w *Web) restorePicked(r *http.Request) error {
	all, err := w.picked(r)
	if err != nil {
		return err
	}

	var o catalog.RestoreOptions
	if to := trimmedField(r, "to"); to != "" {
		dir, _ := os.UserHomeDir() // the settings need it, too
		if o.To, err = config.Expand(dir, to); err != nil {
			return err
		}
	}

	run := restoreRun{Path: all[0].backupPath, Time: all[0].Time, To: o.To}
	var items []restore.Item
	var picked []*item
	for _, v := range all {
		items = append(items, restore.Item{Path: v.absolute(), At: v.At, Missing: v.deleted && o.To == ""})

		i := item{backupPath: v.backupPath, Entry: v.Entry, Saved: v.Time}
		picked = append(picked, &i)
		if i.Kind() == "photo" && len(run.Photos) < maxSamplePhotos {
			run.Photos = append(run.Photos, i)
		}
		if !v.Time.Equal(run.Time) {
			run.Time = time.Time{}
		}
	}
	run.Noun = nounFor(picked)
	if len(all) == 1 && all[0].Entry.Type == "file" {
		run.Modified = all[0].Entry.ModTime
	}
	return w.restore(run, all[0].catalog, items, o)
}

// startRewind starts to restore the folder in the form field "path" from the snapshot in "backup". With "anyway", the
// modes that delete files also ignore other obstacles.
func (w *Web) startRewind(r *http.Request) error {
	folder, _, err := w.rewindFolder(r)
	if err != nil {
		return err
	}

	mode := r.FormValue("mode")
	o := catalog.RestoreOptions{
		Missing:  mode == modeMissing,
		Exact:    slices.Contains([]string{modeExact, modeForce, modeRoom, modeDiscard}, mode),
		Force:    mode == modeForce,
		MakeRoom: mode == modeRoom,
		Discard:  mode == modeDiscard,
	}
	o.Force = o.Force || ((o.MakeRoom || o.Discard) && r.FormValue("anyway") != "")
	if !o.Missing && !o.Exact {
		return &pageError{http.StatusBadRequest, "The request is missing a mode.", nil}
	}

	all, err := w.config.Catalog(r.Context(), "")
	if err != nil {
		return err
	}
	b, err := all.ByID(r.FormValue("backup"))
	if err != nil {
		return errBackupExpired
	}
	cat, err := openCatalogAt(r.Context(), w.config.Machine(), b)
	if err != nil {
		return err
	}

	run := restoreRun{Path: folder, Time: b.Time, Mode: modeExact, Backup: b.ID}
	if o.Missing {
		run.Mode = modeMissing
	}
	return w.restore(run, cat, []restore.Item{{Path: folder.absolute()}}, o)
}

// restore starts a run. It waits a moment, so that a quick one goes straight to its result.
func (w *Web) restore(run restoreRun, cat *catalog.Catalog, items []restore.Item, o catalog.RestoreOptions) error {
	run.Items = len(items)
	done, err := w.restorer.start(run, func(ctx context.Context) { w.runRestore(ctx, cat, items, o) })
	if err != nil {
		return err
	}

	select {
	case <-done:
	case <-time.After(time.Second):
	}
	return nil
}

func (w *Web) runRestore(ctx context.Context, cat *catalog.Catalog, items []restore.Item, o catalog.RestoreOptions) {
	s, t := w.newSession()
	s.NewMeter = func(string) op.Meter {
		w.restorer.update(func(run *restoreRun) {
			run.Started++
			run.Progress = report.Progress{}
		})
		return restoreMeter{w.restorer}
	}
	summary, err := restore.Items(ctx, s, cat, items, o)
	result := summary.Total

	final := *w.restorer.last()
	final.ItemsResult = summary
	if len(items) == 1 && !result.Time.IsZero() {
		final.Time = result.Time
	}
	if result.Comparison != nil && o.Missing {
		final.Photos, final.Noun = samplePhotos(ctx, cat, result.Comparison.Missing)
	}

	final.Running = false
	final.Warnings = t.warnings(slices.Concat(result.Gaps, result.Notes)...)
	if blocked, ok := errors.AsType[*catalog.BlockedError](err); ok {
		final.Failure = explainBlocked(blocked)
	} else if err != nil {
		final.Failure = explain(err)
	}

	// The activity has the result by the time that the page shows it.
	w.config.Publish(daemon.Event{Kind: daemon.Restored, Result: final.Summary()})
	w.restorer.update(func(run *restoreRun) { *run = final })
}

// restoreMeter passes the progress of a restore on to its page.
type restoreMeter struct{ *restorer }

func (m restoreMeter) Update(p report.Progress) { m.update(func(run *restoreRun) { run.Progress = p }) }
func (restoreMeter) Stop()                      {}

// explainBlocked returns the error to show when a rewind is blocked by something that has appeared since the preview,
// such as a program with an open file.
func explainBlocked(blocked *catalog.BlockedError) *pageError {
	if len(blocked.Shortages) > 0 {
		return &pageError{http.StatusConflict, blocked.Shortages[0].String(), nil}
	}
	first := blocked.InUse[0]
	return &pageError{http.StatusConflict, fmt.Sprintf("%s has %s open.", first.Program, first.File),
		advice.Say("Close it first.")}
}

// resultView is the progress or the result of a run.
type resultView struct {
	*restoreRun
	Undoable bool
}

// Status describes the progress of a running restore.
func (v resultView) Status() string {
	switch p := v.Progress; {
	case v.Items > 1:
		return fmt.Sprintf("Item %s of %s", number(max(v.Started, 1)), number(v.Items))
	case p.AllFiles == 0:
		return "Comparing your files with the backup"
	case !p.Counted:
		return fmt.Sprintf("%s so far · %s", human.Count(p.Files, "file"), human.Size(p.Bytes))
	default:
		// Files that are already in place add no bytes, so the total would mislead.
		return fmt.Sprintf("%s of %s · %s written", number(int(p.Files)), human.Count(p.AllFiles, "file"), human.Size(p.Bytes))
	}
}

// Done returns the finished part of a running restore from 0 to 1, or 0 if that is unknown. Files and bytes count half
// each, so that it moves during one large file as well as during many empty ones.
func (v resultView) Done() float64 {
	part := 0.0
	if p := v.Progress; p.Counted {
		part = (float64(p.Files)/float64(max(p.AllFiles, 1)) + float64(p.Bytes)/float64(max(p.AllBytes, 1))) / 2
	}
	return (float64(max(v.Started-1, 0)) + min(part, 1)) / float64(v.Items)
}

// ReturnLink returns the URL of the place where the user has come from.
func (v resultView) ReturnLink() string {
	if v.Mode != "" {
		return v.Path.Link("/files")
	}
	return v.Path.WithTime(time.Time{}).LinkInParent()
}

// ReturnName returns the name of the folder that Return leads to.
func (v resultView) ReturnName() string {
	folder := v.Path
	if v.Mode == "" {
		folder = folder.Parent()
	}
	if folder.Path == "" || folder.Path == "~" {
		return "all files"
	}
	return folder.Name()
}

// PreviewLink returns the URL of the preview from which the run was started, or "" if there was none.
func (v resultView) PreviewLink() string {
	if v.Mode == "" {
		return ""
	}
	return previewLink(v.Path.Path, v.Backup, v.Mode)
}

// result shows the progress or result of the latest restore. The page refreshes until the restore has finished.
func (w *Web) result(rw http.ResponseWriter, r *http.Request) error {
	run := w.restorer.last()
	if run == nil {
		w.redirect(rw, r, "/files")
		return nil
	}

	v := resultView{restoreRun: run, Undoable: run.undoable(w.config.Machine())}
	w.render(rw, r, http.StatusOK, page{Name: "result", Title: run.Summary(), Live: run.Running, Body: v})
	return nil
}

// undo reverses the restore whose ID is in the form field "run". It refuses if anything else has been restored
// since.
func (w *Web) undo(r *http.Request) error {
	w.restorer.undoing.Lock()
	defer w.restorer.undoing.Unlock()

	m := w.config.Machine()
	run := w.restorer.last()
	if !run.undoable(m) || run.ID != r.FormValue("run") {
		return &pageError{http.StatusConflict, "This can no longer be undone.",
			advice.Say("Only the last restore can be undone, and only once.")}
	}

	s, _ := w.newSession()
	result, err := restore.Undo(s, m, false)
	if result == nil {
		return err
	}
	run = w.restorer.update(func(last *restoreRun) {
		if last.ID == run.ID {
			last.Undone = true
			last.NotUndone = result.Gaps
		}
	})
	w.config.Publish(daemon.Event{Kind: daemon.Restored, Result: run.Summary()})
	return nil
}
