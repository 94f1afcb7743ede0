package web

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"coffer/app"
	"coffer/backup/report"
	"coffer/daemon"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/history"
)

// rewindRun is the state of a restore that was started from the timeline. A value is never changed once it is shared.
type rewindRun struct {
	ID      string
	Folder  backupPath
	Backup  string    // the ID of the snapshot
	Time    time.Time // of the snapshot
	Missing bool      // it writes only missing files; otherwise, it is exact

	Running  bool
	Progress report.Progress
	Result   history.Restored
	Warnings []ask.Message // other than those in Result.Gaps and Result.Notes
	Failure  *pageError    // why it did not start or finish
	undoID   string        // from [history.LastRestore]; "" if the run has changed nothing

	Undone bool
	Stayed []report.Gap // files that the undo did not change back
}

// undoable reports whether run can still be undone, which requires that it changed files and is the machine's most
// recent restore. run may be nil.
func (run *rewindRun) undoable(m *machine.Machine) bool {
	return run != nil && run.undoID != "" && run.undoID == history.LastRestore(m)
}

// Summary describes the run in one sentence without a full stop.
func (run *rewindRun) Summary() string {
	folder := home(run.Folder.Path)
	when := human.When(run.Time, time.Now())
	switch {
	case run.Running && run.Missing:
		return "Bringing back the deleted files of " + folder
	case run.Running:
		return fmt.Sprintf("Rewinding %s to %s", folder, when)
	case run.Undone && len(run.Stayed) > 0:
		return "Undone, except for " + human.Count(len(run.Stayed), "file")
	case run.Undone:
		return fmt.Sprintf("Undone: %s is as it was before", folder)
	case run.Failure != nil && run.undoID == "" && run.Result.NoUndo == "":
		return "Nothing was changed"
	case run.Failure != nil:
		return "Stopped before all files were back"
	case len(run.Result.Failed) > 0:
		return human.Count(len(run.Result.Failed), "file") + " could not be restored"
	case !run.Missing && len(run.Result.Gaps) > 0:
		return fmt.Sprintf("%s is as it was %s, but check the warnings below", folder, when)
	case !run.Missing:
		return fmt.Sprintf("%s is back as it was %s", folder, when)
	}

	switch written := run.Result.Before.Missing.Count; written {
	case 0:
		return "No file was brought back"
	case 1:
		return "1 deleted file is back in " + folder
	default:
		return fmt.Sprintf("%s are back in %s", human.Count(written, "deleted file"), folder)
	}
}

// State returns the display style of the result, as one of the [daemon.Headline] states.
func (run *rewindRun) State() string {
	switch {
	case run.Running:
		return "busy"
	case run.Undone && len(run.Stayed) == 0:
		return "ok"
	case run.Undone || run.Failure != nil || len(run.Result.Gaps) > 0:
		return "problem"
	}
	return "ok"
}

// rewinder runs one restore at a time in the background, because rewinding a home folder can take hours, and the user
// may close the tab. It remembers the last run.
type rewinder struct {
	ctx context.Context // ends when the service stops

	mu      sync.Mutex
	run     *rewindRun
	running sync.WaitGroup
}

// last returns the current state of the last run, or nil.
func (rw *rewinder) last() *rewindRun {
	rw.mu.Lock()
	defer rw.mu.Unlock()
	return rw.run
}

// update applies edit to a copy of the latest run's state, then stores and returns the copy. The old value is left
// unchanged because other goroutines may be reading it.
func (rw *rewinder) update(edit func(*rewindRun)) *rewindRun {
	rw.mu.Lock()
	defer rw.mu.Unlock()
	next := *rw.run
	edit(&next)
	rw.run = &next
	return rw.run
}

// start begins a rewind by running the given function in the background. It returns an error if another rewind is
// under way or the service is stopping.
func (rw *rewinder) start(run rewindRun, work func(context.Context)) error {
	rw.mu.Lock()
	defer rw.mu.Unlock()
	if rw.run != nil && rw.run.Running {
		return &pageError{http.StatusConflict, "Another rewind is still running.",
			advice.Say("Wait until it has finished.")}
	}
	if err := rw.ctx.Err(); err != nil {
		return err
	}

	run.Running = true
	rw.run = &run
	rw.running.Go(func() { work(rw.ctx) })
	return nil
}

// wait blocks until the background restore, if any, has finished. The caller must cancel rw.ctx first, so that no new
// restore can start.
func (rw *rewinder) wait() {
	// Taking the lock lets a concurrent start finish.
	rw.last()
	rw.running.Wait()
}

// startRewind starts a background restore. The form fields "path" and "backup" select the folder and the snapshot.
// The "mode" field is "missing" to restore only missing files, "exact" to make the folder match the snapshot, or
// "force" for an exact restore that ignores obstacles such as open files. "room" and "discard" are exact restores that
// delete set-aside files if space is short.
func (w *Web) startRewind(r *http.Request) error {
	folder, source, err := w.rewindFolder(r)
	if err != nil {
		return err
	}

	mode := r.FormValue("mode")
	o := history.RestoreOptions{
		Path:     folder.absolute(),
		Missing:  mode == "missing",
		Exact:    slices.Contains([]string{"exact", "force", "room", "discard"}, mode),
		Force:    mode == "force",
		MakeRoom: mode == "room",
		Discard:  mode == "discard",
	}
	o.Force = o.Force || ((o.MakeRoom || o.Discard) && r.FormValue("anyway") != "")
	if r.FormValue("path") == "" || (!o.Missing && !o.Exact) {
		return &pageError{http.StatusBadRequest, "The request is missing a folder or a mode.", nil}
	}

	all, err := w.config.History(r.Context(), "")
	if err != nil {
		return err
	}
	b, err := all.ByID(r.FormValue("backup"))
	if err != nil || b.Source != source {
		return errExpired
	}
	h, err := openAt(r.Context(), w.config.Machine(), b)
	if err != nil {
		return err
	}

	run := rewindRun{ID: rand.Text(), Folder: folder, Backup: b.ID, Time: b.Time, Missing: o.Missing}
	return w.rewinder.start(run, func(ctx context.Context) { w.runRewind(ctx, h, o) })
}

func (w *Web) runRewind(ctx context.Context, h *history.History, o history.RestoreOptions) {
	m := h.Machine
	earlier := history.LastRestore(m)

	a, t := w.newApp()
	a.NewMeter = func(string) app.Meter { return rewindMeter{w.rewinder} }
	all, err := a.RestoreItems(ctx, h, []app.RestoreItem{{Path: o.Path}}, o)
	err = failure(err)

	var result history.Restored
	if all != nil {
		result = all.Restored[0]
	}
	latest := history.LastRestore(m)

	// A run that continues an interrupted one adds to its record, so the ID stays the same.
	changed := result.Files > result.Same || result.KeptIn != ""
	resumed := changed && result.NoUndo == ""

	run := w.rewinder.update(func(run *rewindRun) {
		run.Running = false
		run.Result = result
		run.Warnings = t.warnings(slices.Concat(result.Gaps, result.Notes)...)
		if latest != earlier || resumed {
			run.undoID = latest
		}

		if blocked, ok := errors.AsType[*history.BlockedError](err); ok {
			run.Failure = explainBlocked(blocked)
		} else if err != nil {
			run.Failure = explain(err)
		}
	})
	w.config.Note(daemon.Event{Kind: daemon.Restored, Result: run.Summary()})
}

// rewindMeter passes the progress of a rewind on to its page.
type rewindMeter struct{ *rewinder }

func (m rewindMeter) Update(p report.Progress) { m.update(func(run *rewindRun) { run.Progress = p }) }
func (rewindMeter) Stop()                      {}

// explainBlocked returns the error to show when a rewind is blocked by something that has appeared since the preview,
// such as a program with an open file.
func explainBlocked(blocked *history.BlockedError) *pageError {
	if len(blocked.Shortages) > 0 {
		return &pageError{http.StatusConflict, blocked.Shortages[0].String(), nil}
	}
	first := blocked.InUse[0]
	return &pageError{http.StatusConflict, fmt.Sprintf("%s has %s open.", first.Program, first.File),
		advice.Say("Close it first.")}
}

// rewoundView is the progress or the result of a run.
type rewoundView struct {
	*rewindRun
	Undoable bool
	Kept     string   // the folder with the files that were replaced
	Later    []string // the folders with later work
}

// Status describes the progress of a running restore.
func (v rewoundView) Status() string {
	p := v.Progress
	switch {
	case p.AllFiles == 0:
		return "Comparing your files with the backup."
	case !p.Counted:
		return human.Count(p.Files, "file") + " so far."
	}
	return fmt.Sprintf("%s of %s.", number(int(p.Files)), human.Count(p.AllFiles, "file"))
}

// Written returns the number of files that the run has written.
func (v rewoundView) Written() int { return int(v.Result.Files - v.Result.Same) }

// rewound shows the progress or result of the latest rewind. The page refreshes until the rewind has finished.
func (w *Web) rewound(rw http.ResponseWriter, r *http.Request) error {
	run := w.rewinder.last()
	if run == nil {
		w.redirect(rw, r, "/rewind")
		return nil
	}

	v := rewoundView{rewindRun: run, Undoable: run.undoable(w.config.Machine())}
	if run.Result.KeptIn != "" {
		v.Kept = config.FolderName(run.Result.KeptIn)
	}
	for _, dir := range run.Result.Later.Folders {
		v.Later = append(v.Later, config.FolderName(dir))
	}
	w.render(rw, r, http.StatusOK, page{Name: "rewound", Title: run.Summary(), Live: run.Running, Body: v})
	return nil
}

// undoRewind undoes the rewind whose ID is in the form field "run". It refuses if anything else has been restored
// since.
func (w *Web) undoRewind(r *http.Request) error {
	m := w.config.Machine()
	run := w.rewinder.last()
	if !run.undoable(m) || run.ID != r.FormValue("run") {
		return &pageError{http.StatusConflict, "This can no longer be undone.",
			advice.Say("Only the last restore can be undone, and only once.")}
	}

	a, _ := w.newApp()
	result, err := a.UndoRestore(m, false)
	if result == nil {
		return err
	}
	run = w.rewinder.update(func(last *rewindRun) {
		if last.ID == run.ID {
			last.Undone = true
			last.Stayed = result.Gaps
		}
	})
	w.config.Note(daemon.Event{Kind: daemon.Restored, Result: run.Summary()})
	return nil
}
