package web

import (
	"fmt"
	"net/http"
	"time"

	"coffer/app/restore"
	"coffer/internal/advice"
	"coffer/internal/human"
)

// resultView is the progress or the result of a run.
type resultView struct {
	*restoreRun
	Undoable bool
	Open     openWarnings
}

// Status describes the progress of a running restore.
func (v resultView) Status() string {
	switch p := v.Progress; {
	case v.Started == 0:
		return "Waiting for the place with your backups to answer"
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
	switch {
	case v.Mode == modeExact && v.Total.Bucket != nil:
		// Until its next backup, the newest one has the bucket as it was before.
		return v.Path.WithTime(v.Time).Link("/files")
	case v.Mode != "":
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
	if !run.Running && !run.Undone && run.To == "" && run.State() == "ok" && !w.isReadOnly() {
		v.Open = warningsAbout(w.config.Machine(), run.Path)
	}
	w.render(rw, r, http.StatusOK, page{Name: "result", Title: run.Summary(), Live: run.Running, Body: v})
	return nil
}

// undo reverses the restore whose ID is in the form field "run". It refuses if anything else has been restored
// since.
func (w *Web) undo(r *http.Request) error {
	w.restorer.undoing.Lock()
	defer w.restorer.undoing.Unlock()

	m := w.config.Machine()
	run := w.restorer.recall(r.FormValue("run"))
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
	w.config.Publish(run.event())
	return nil
}
