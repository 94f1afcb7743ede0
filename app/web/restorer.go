package web

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"sync"
	"time"

	"coffer/app/restore"
	"coffer/backup/report"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/upstream"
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
	Outage   string          // why a running restore waits for its storage; "" if it does not
	Started  int             // items
	Progress report.Progress // of the item that was started last

	restore.ItemsResult
	Warnings []ask.Message // other than those in Total.Gaps and Total.Notes
	Failure  *pageError    // why it did not start or finish
	Stopped  bool          // the user has cancelled it before its end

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
	case run.Running && run.Mode == modeExact && run.Time.IsZero():
		return "Taking " + name + " back"
	case run.Running && run.Mode == modeExact:
		return fmt.Sprintf("Taking %s back to %s", name, when)
	case run.Running && run.Mode == modeMissing:
		return "Putting back the deleted files"
	case run.Running && run.Noun == "":
		return "Putting back your files"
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
	earlier *restoreRun             // the last one before run that has changed files, or nil
	cancel  context.CancelCauseFunc // of run
	done    chan struct{}           // closed when run has ended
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

	if rs.run != nil && rs.run.UndoID != "" {
		rs.earlier = rs.run
	}
	run.ID = rand.Text()
	run.Running = true
	rs.run = &run
	ctx, cancel := context.WithCancelCause(rs.ctx)
	done := make(chan struct{})
	rs.cancel, rs.done = cancel, done
	rs.running.Go(func() {
		defer close(done)
		defer cancel(nil)
		if rs.idle != nil {
			rs.idle.suspend()
			defer rs.idle.resume()
		}
		work(upstream.OnOutage(ctx, rs.setOutage))
	})
	return done, nil
}

// recall makes the earlier run the last one again if it has the given ID, and no run has changed files since. It returns the
// last run, or nil.
func (rs *restorer) recall(id string) *restoreRun {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.earlier != nil && rs.earlier.ID == id && !rs.run.Running && rs.run.UndoID == "" {
		rs.run = rs.earlier
	}
	return rs.run
}

// setOutage records why the storage does not respond, or with nil that it does.
func (rs *restorer) setOutage(err error) {
	if text := outageText(err); rs.last().Outage != text {
		rs.update(func(run *restoreRun) { run.Outage = text })
	}
}

// outageText says why a task waits for its storage. It returns "" if err is nil.
func outageText(err error) string {
	if err == nil {
		return ""
	}
	return human.Sentence(machine.ReasonOf(err)) + " coffer keeps trying for a few minutes."
}

var errStopped = &pageError{http.StatusConflict, "You have stopped this.", advice.Say("You can start it again at any time.")}

// stop cancels the run with the given ID, and returns a channel that is closed when that has ended. It returns nil if the
// last run is another one.
func (rs *restorer) stop(id string) <-chan struct{} {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.run == nil || rs.run.ID != id {
		return nil
	}
	rs.cancel(errStopped)
	return rs.done
}

// wait blocks until the background restore, if any, has finished. The caller must cancel rs.ctx first, so that no new
// restore can start.
func (rs *restorer) wait() {
	// Taking the lock lets a concurrent start finish.
	rs.last()
	rs.running.Wait()
}
