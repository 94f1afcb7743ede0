package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/app/op"
	"coffer/app/restore"
	"coffer/backup/report"
	"coffer/daemon"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/machine/catalog"
)

// restorePicked starts to restore the picked files and folders, in place or into the folder in the form field "to". One undo
// reverses all of them.
func (w *Web) restorePicked(r *http.Request) error {
	selected, err := parseSelection(r.Form)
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

	run := restoreRun{Path: selected.picks[0].backupPath, Items: len(selected.picks), To: o.To}
	return w.restore(run, o, func(ctx context.Context) (*catalog.Catalog, []restore.Item, error) {
		all, err := w.lookUp(ctx, selected)
		if err != nil {
			return nil, nil, err
		}
		w.restorer.update(func(run *restoreRun) { run.describe(all) })

		var items []restore.Item
		for _, v := range all {
			items = append(items, restore.Item{Path: v.absolute(), At: v.At, Missing: v.deleted && o.To == ""})
		}
		return all[0].catalog, items, nil
	})
}

// describe fills in what the pages say about the picked items.
func (run *restoreRun) describe(all []version) {
	run.Path = all[0].backupPath
	run.Time = all[0].Time
	run.Items = len(all)

	var picked []*item
	for _, v := range all {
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

	run := restoreRun{Path: folder, Items: 1, Mode: modeExact, Backup: r.FormValue("backup")}
	if o.Missing {
		run.Mode = modeMissing
	}
	return w.restore(run, o, func(ctx context.Context) (*catalog.Catalog, []restore.Item, error) {
		cat, err := untilAnswered(ctx, func() (*catalog.Catalog, error) { return w.openRewind(ctx, run.Backup) })
		return cat, []restore.Item{{Path: folder.absolute()}}, err
	})
}

// openRewind opens the catalog for a rewind to the snapshot id, and records its time in the run.
func (w *Web) openRewind(ctx context.Context, id string) (*catalog.Catalog, error) {
	all, err := w.config.Catalog(ctx, "")
	if err != nil {
		return nil, err
	}
	backup, cat, err := openCatalogAt(ctx, all, id)
	if backup != nil {
		w.restorer.update(func(run *restoreRun) { run.Time = backup.Time })
	}
	return cat, err
}

// findItems returns what to restore. It is a part of the run, so that the user can see and cancel a wait for the storage.
type findItems func(context.Context) (*catalog.Catalog, []restore.Item, error)

// restore starts a run.
func (w *Web) restore(run restoreRun, o catalog.RestoreOptions, find findItems) error {
	done, err := w.restorer.start(run, func(ctx context.Context) {
		final := w.runRestore(ctx, o, find)

		// The activity has the result by the time that the page shows it.
		w.config.Publish(final.event())
		w.restorer.update(func(run *restoreRun) { *run = final })
	})
	if err == nil {
		awaitBriefly(done)
	}
	return err
}

// awaitBriefly waits a moment for a run to end, so that a quick one goes straight to its result.
func awaitBriefly(done <-chan struct{}) {
	select {
	case <-done:
	case <-time.After(time.Second):
	}
}

// cancelRestore stops the run in the form field "run".
func (w *Web) cancelRestore(r *http.Request) error {
	if done := w.restorer.stop(r.FormValue("run")); done != nil {
		awaitBriefly(done)
	}
	return nil
}

// runRestore does the work of the last run, and returns its final state.
func (w *Web) runRestore(ctx context.Context, o catalog.RestoreOptions, find findItems) restoreRun {
	s, t := w.newSession()
	s.NewMeter = func(string) op.Meter {
		w.restorer.update(func(run *restoreRun) {
			run.Started++
			run.Progress = report.Progress{}
		})
		return restoreMeter{w.restorer}
	}

	var summary restore.ItemsResult
	cat, items, err := find(ctx)
	if err == nil {
		summary, err = restore.Items(ctx, s, cat, items, o)
	}
	result := summary.Total

	final := *w.restorer.last()
	final.ItemsResult = summary
	final.Running = false
	if len(items) == 1 && !result.Time.IsZero() {
		final.Time = result.Time
	}
	if result.Comparison != nil && o.Missing {
		final.Photos, final.Noun = samplePhotos(ctx, cat, result.Comparison.Missing)
	}
	if result.Bucket != nil && summary.Changed {
		w.saveBucket(ctx, final.Path)
	}

	final.Warnings = t.warnings(slices.Concat(result.Gaps, result.Notes)...)
	blocked, isBlocked := errors.AsType[*catalog.BlockedError](err)
	switch {
	case errors.Is(context.Cause(ctx), errStopped) && (err != nil || summary.Failed > 0):
		// The gaps would only list what the cancellation has interrupted.
		final.Total.Gaps, final.Warnings = nil, nil
		final.Stopped, final.Failure = true, errStopped
	case isBlocked:
		final.Failure = explainBlocked(blocked)
	case err != nil:
		final.Failure = explain(err)
	}
	return final
}

// saveBucket starts a backup of the bucket that contains p. Buckets are not watched, so its newest backup would otherwise
// show the state before the restore for minutes.
func (w *Web) saveBucket(ctx context.Context, p backupPath) {
	source := w.sourceOf(p)
	if source == "" || w.config.Status().Paused {
		return
	}
	if err := w.startBackup(ctx, daemon.BackupRequest{Folders: []string{source}}); err != nil {
		w.log.Info("web: no backup follows the restore of a bucket", zap.Error(innermostError(err)))
	}
}

// event returns the entry in the activity log for a finished or undone run.
func (run *restoreRun) event() daemon.Event {
	e := daemon.Event{Kind: daemon.Restored, Result: run.Summary()}
	switch {
	case run.Undone && len(run.NotUndone) > 0:
		e.Error = run.NotUndone[0].Text
	case run.Undone:
	case run.Failure != nil:
		e.Result = "The restore of " + run.Path.Name() + " did not finish"
		e.Error = run.Failure.Text
	case len(run.Total.Gaps) > 0:
		e.Error = run.Total.Gaps[0].Text
	}
	return e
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
