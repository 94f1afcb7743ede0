package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"slices"
	"time"

	"coffer/backup/change"
	"coffer/daemon"
	"coffer/internal/advice"
	"coffer/internal/calendar"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/internal/udisks"
)

type overviewBody struct {
	daemon.Status
	Alerts    []change.Alert    // they take the place of the headline
	Deletions []change.Deletion // newest first
	First     problem.Problem   // the problem in the headline
	Others    problem.List
	Tomorrow  time.Duration // until tomorrow morning
	CanEject  bool          // on other systems than Linux, people eject on their desktop
}

// overview shows the start page: the overall status, any problems, and recent mass deletions. Ransomware alerts take
// the place of the overall status.
func (w *Web) overview(*http.Request) (page, error) {
	m := w.config.Machine()
	st := withoutIncidents(w.config.Status())
	b := overviewBody{
		Status:    st,
		Alerts:    m.Alerts(),
		Deletions: m.Deletions(),
		Others:    st.Rest(),
		Tomorrow:  untilMorning(calendar.Now()),
		CanEject:  runtime.GOOS == "linux",
	}
	slices.SortStableFunc(b.Deletions, func(x, y change.Deletion) int { return y.Time.Compare(x.Time) })
	if len(b.Alerts) > 0 {
		b.Others = st.Problems
	}

	if b.Headline.State == "problem" {
		b.First = st.Problems[0]
		b.Headline.Text = cmp.Or(b.First.Summary, b.Headline.Text)
		b.Headline.Detail = human.Sentence(b.First.Reason)
	}
	return page{Name: "overview", Title: "Overview", Live: true, Body: b}, nil
}

// withoutIncidents returns st without its ransomware and mass-deletion problems. The overview reads those directly from
// the change journal, so that an alert disappears as soon as the user has dealt with it.
func withoutIncidents(st daemon.Status) daemon.Status {
	alerted := slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.Kind == problem.Ransomware })
	st.Problems = slices.DeleteFunc(slices.Clone(st.Problems), func(p problem.Problem) bool {
		return p.Kind == problem.Ransomware || p.Kind == problem.MassDeletion
	})
	if alerted {
		st.Headline = daemon.Verdict(&st)
	}
	return st
}

// untilMorning returns the time until six o'clock tomorrow.
func untilMorning(now time.Time) time.Duration {
	return calendar.At(calendar.Day(now).AddDate(0, 0, 1), 6*time.Hour, now.Location()).Sub(now).Round(time.Minute)
}

// FirstBackup reports whether no folder has been backed up yet.
func (o overviewBody) FirstBackup() bool {
	return !slices.ContainsFunc(o.Folders, func(f daemon.FolderStatus) bool { return !f.Saved.IsZero() })
}

// AwaitsRetry reports whether the service is waiting to repeat a failed backup to a connected target.
func (o overviewBody) AwaitsRetry() bool {
	return o.Headline.State == "waiting" &&
		slices.ContainsFunc(o.Targets, func(t daemon.TargetStatus) bool { return t.Here && hasFailedBackup(t) })
}

func hasFailedBackup(t daemon.TargetStatus) bool {
	return slices.ContainsFunc(t.Backups, func(b daemon.BackupStatus) bool { return b.Failures > 0 })
}

// Attention returns a link that explains what is wrong with target t. It returns "" unless t has a failed backup or a
// major problem.
func (o overviewBody) Attention(t daemon.TargetStatus) string {
	concerns := func(p problem.Problem) bool { return p.Target == t.Name && p.Severity == problem.Error }
	if !hasFailedBackup(t) && !slices.ContainsFunc(o.Problems, concerns) {
		return ""
	}
	return o.problemLink(concerns)
}

// EndpointAttention returns the link to what is wrong with the S3 endpoint.
func (o overviewBody) EndpointAttention() string {
	return o.problemLink(func(p problem.Problem) bool { return p.Kind == problem.Endpoint })
}

// problemLink returns a link to the first matching problem on the overview page. If none matches, it links to the
// activity log, which also shows failures that are too recent to be reported as problems.
func (o overviewBody) problemLink(matches func(problem.Problem) bool) string {
	if len(o.Alerts) == 0 && matches(o.First) {
		return "/#headline"
	}
	if i := slices.IndexFunc(o.Others, matches); i >= 0 {
		return fmt.Sprintf("/#problem-%d", i)
	}
	return "/activity"
}

// Scheduled returns when the schedule starts the next backup of a folder. It returns the zero time if there is no
// schedule.
func (o overviewBody) Scheduled(folder string) (next time.Time) {
	for _, t := range o.Targets {
		for _, b := range t.Backups {
			if b.Folder == folder && b.Reason == "schedule" && (next.IsZero() || b.Next.Before(next)) {
				next = b.Next
			}
		}
	}
	return next
}

func (w *Web) backUp(r *http.Request) error {
	return w.startBackup(r.Context(), daemon.BackupRequest{})
}

// startBackup requests a backup and waits up to a second for it to start. The backup outlives the request.
func (w *Web) startBackup(ctx context.Context, q daemon.BackupRequest) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	// The first event cancels ctx, so an error is meaningful only while ctx is still live.
	_, err := w.config.Backup(ctx, q, func(daemon.Event) { cancel() })
	if ctx.Err() == nil {
		return err
	}
	return nil
}

func (w *Web) pause(r *http.Request) error {
	length, err := time.ParseDuration(r.FormValue("for"))
	if err != nil || length < 0 {
		return &pageError{http.StatusBadRequest, "The request has no valid duration.", nil}
	}
	w.config.Pause(length)
	return nil
}

func (w *Web) resume(*http.Request) error {
	w.config.Resume()
	return nil
}

func (w *Web) eject(r *http.Request) error {
	err := w.config.Eject(r.Context(), r.FormValue("target"))
	switch {
	case errors.Is(err, udisks.ErrBusy):
		return &pageError{
			status: http.StatusConflict,
			Text:   "The disk is still in use.",
			Hint:   advice.Say("Close the programs that use it, or eject it on your desktop."),
		}
	case err != nil:
		return &pageError{
			status: http.StatusConflict,
			Text:   human.Sentence("the disk was not ejected: " + err.Error()),
			Hint:   advice.Say("Eject it on your desktop."),
		}
	}
	return nil
}

// Omissions returns a message for each target that is too full to hold a complete backup of folder.
func (o overviewBody) Omissions(folder string) (all []string) {
	for _, t := range o.Targets {
		for _, b := range t.Backups {
			if b.Folder == folder && b.LacksRoom() {
				all = append(all, human.Sentence(b.Error))
			}
		}
	}
	return all
}
