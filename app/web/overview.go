package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"coffer/app/keys"
	"coffer/backup/change"
	"coffer/backup/report"
	"coffer/daemon"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/calendar"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/internal/udisks"
	"coffer/machine"
	"coffer/machine/catalog"
)

// canEject is false on the systems where people eject a disk on their desktop.
const canEject = runtime.GOOS == "linux"

type overviewView struct {
	daemon.Status
	Inventory catalog.Inventory
	Photos    []catalog.SavedFile

	Attack    *attack         // it takes the place of the headline
	Worst     problem.Problem // the problem in the headline
	Others    problem.List
	Reminders []report.Gap
	Deletions []change.Deletion // newest first

	Gateway  gatewayView
	Password passwordView

	PasswordReminder *button // nil unless it is time to practise the password

	Tomorrow time.Duration // until tomorrow morning
	CanEject bool
}

// overview shows the start page: what is safe or, in trouble, the worst problem and its steps. It reads no backups from a
// target. Its only access is the status's probe of folder targets, which the service makes every minute anyway.
func (w *Web) overview(*http.Request) (page, error) {
	m := w.config.Machine()
	st := w.config.Status()
	b := overviewView{
		Status:    st,
		Attack:    w.attackOf(m.Alerts(), st),
		Others:    withoutIncidents(st.OtherProblems()),
		Deletions: m.Deletions(),
		Gateway:   w.gateway(st),
		Password:  w.password(st),
		Tomorrow:  untilMorning(calendar.Now()),
		CanEject:  canEject,
	}
	for _, reminder := range m.Reminders() {
		b.Reminders = append(b.Reminders, machine.ReminderNotice(reminder))
	}
	slices.SortStableFunc(b.Deletions, func(x, y change.Deletion) int { return y.Time.Compare(x.Time) })

	switch {
	case b.Attack != nil:
		b.Others = withoutIncidents(st.Problems)
	case b.Headline.State == "problem":
		b.Worst = st.Problems[0]
		b.Headline.Text = cmp.Or(b.Worst.Summary, b.Headline.Text)
		b.Headline.Detail = human.Sentence(b.Worst.Reason)

		inHeadline := func(s advice.Step) bool { return slices.Contains(b.Omissions(), s.Text) }
		b.Worst.Hint = slices.DeleteFunc(slices.Clone(b.Worst.Hint), inHeadline)
	default:
		b.Inventory = w.currentInventory(st)
		b.Photos = w.overviewPhotos(b.Inventory)
		if w.config.User != 0 && m.PasswordCheckDue() { // root's service runs no flows
			b.PasswordReminder = &button{Text: "Check that I remember it", Flow: keys.PasswordReminderFlow}
		}
	}
	return page{Name: "overview", Title: "Overview", Live: true, Body: b}, nil
}

// withoutIncidents returns all but the ransomware and mass-deletion problems, which have sections of their own.
func withoutIncidents(all problem.List) problem.List {
	return slices.DeleteFunc(slices.Clone(all), func(p problem.Problem) bool {
		return p.Kind == problem.Ransomware || p.Kind == problem.MassDeletion
	})
}

// untilMorning returns the time until six o'clock tomorrow.
func untilMorning(now time.Time) time.Duration {
	return calendar.At(calendar.Day(now).AddDate(0, 0, 1), 6*time.Hour, now.Location()).Sub(now).Round(time.Minute)
}

// FirstBackup reports whether no folder has been backed up yet.
func (o overviewView) FirstBackup() bool {
	return !slices.ContainsFunc(o.Folders, func(f daemon.FolderStatus) bool { return !f.Saved.IsZero() })
}

// CanBackUp reports whether a connected target lacks changes that a backup could save now.
func (o overviewView) CanBackUp() bool {
	waits := func(b daemon.BackupStatus) bool {
		return b.State != "running" && (b.Failures > 0 || b.Reason == daemon.ReasonSchedule || b.Reason == daemon.ReasonHeld || !b.Changed.IsZero())
	}
	return slices.ContainsFunc(o.Targets, func(t daemon.TargetStatus) bool { return t.Online && slices.ContainsFunc(t.Backups, waits) })
}

// CanRetry reports whether another backup may end the worst problem.
func (o overviewView) CanRetry() bool {
	kinds := []problem.Kind{problem.Failing, problem.Unreadable, problem.CommandFailed, problem.Busy}
	return slices.Contains(kinds, o.Worst.Kind)
}

// Advice returns the steps of the headline's hint, except for the one that has a button of its own.
func (o overviewView) Advice() advice.Hint {
	return slices.DeleteFunc(slices.Clone(o.Headline.Hint), func(s advice.Step) bool { return s.Action.Is(action.BackUp) })
}

// Total returns the number and size of the files in the latest backups.
func (o overviewView) Total() (sum daemon.FolderStatus) {
	for _, f := range o.Folders {
		sum.Files += f.Files
		sum.Bytes += f.Bytes
		sum.InCloud += f.InCloud
	}
	return sum
}

// NewestPhotos returns the photos for the row of newest photos.
func (o overviewView) NewestPhotos() []catalog.SavedFile { return o.Photos[:min(len(o.Photos), 6)] }

// ChestPhotos returns the three photos for the picture of the chest, or nil if there are fewer.
func (o overviewView) ChestPhotos() []catalog.SavedFile {
	if len(o.Photos) < 3 {
		return nil
	}
	return o.Photos[len(o.Photos)-3:]
}

// Recent returns the last modified files other than photos.
func (o overviewView) Recent() []catalog.SavedFile {
	return o.Inventory.Others[:min(len(o.Inventory.Others), 4)]
}

// chartSegment is one part of the chart of what takes the space. Start and Width are percentages.
type chartSegment struct {
	Name         string
	Size         int64
	Start, Width float64
}

// Segments returns the three largest folders, and the rest as a fourth share.
func (o overviewView) Segments() (all []chartSegment) {
	total := o.Total().Bytes
	rest := total
	add := func(name string, size int64) {
		if size > 0 && size <= rest { // the inventory may be older than the total
			all = append(all, chartSegment{name, size, percent(total-rest, total), percent(size, total)})
			rest -= size
		}
	}
	for _, part := range o.Inventory.Folders[:min(len(o.Inventory.Folders), 3)] {
		add(displayName(part.Path), part.Size)
	}
	if len(all) > 0 {
		add("Everything else", rest)
	}
	return all
}

// percent returns part as a percentage of whole, with one decimal.
func percent(part, whole int64) float64 {
	return math.Round(1000*float64(part)/float64(max(whole, 1))) / 10
}

// restoreTest is the outcome of the restore tests on all targets.
type restoreTest struct {
	Text   string
	Passed bool
}

// RestoreTest says when a restore was last tested, and with what result. A failure on any target outranks a success,
// and a run without a result does not count, because it found nothing to restore.
func (o overviewView) RestoreTest() restoreTest {
	day := func(t time.Time) string { return capitalize(human.Day(t, time.Now())) }
	var last daemon.TaskStatus
	for _, t := range o.Targets {
		for _, task := range t.Tasks {
			switch {
			case task.Name != "restore_test":
			case task.Error != "":
				return restoreTest{Text: day(task.LastRun) + ", and it failed"}
			case task.Result != "" && task.LastRun.After(last.LastRun):
				last = task
			}
		}
	}

	switch {
	case last.LastRun.IsZero():
		return restoreTest{Text: "Not yet"}
	case slices.ContainsFunc(o.DumpTests(), func(p problem.Problem) bool { return p.Severity == problem.Warning }):
		return restoreTest{Text: day(last.LastRun) + ", but only in part"}
	}
	return restoreTest{Text: day(last.LastRun) + ", without errors", Passed: true}
}

// SheetWorks reports whether no problem casts doubt on the recovery sheet.
func (o overviewView) SheetWorks() bool { return sheetWorks(o.Problems) }

func sheetWorks(all problem.List) bool {
	return !slices.ContainsFunc(all, func(p problem.Problem) bool { return p.Kind == problem.Key || p.Kind == problem.Sheet })
}

// capitalize returns text with its first letter in upper case.
func capitalize(text string) string {
	_, size := utf8.DecodeRuneInString(text)
	return strings.ToUpper(text[:size]) + text[size:]
}

// Copies says how many places have a backup, and how many of those are up to date.
func (o overviewView) Copies() string {
	var places, current int
	for _, t := range o.Targets {
		if t.Saved.IsZero() {
			continue
		}
		places++
		if t.UpToDate(time.Now()) {
			current++
		}
	}

	text := human.Count(places, "place")
	switch {
	case places == 0:
		return "No place yet"
	case current == 0:
		return text
	case current < places:
		return fmt.Sprintf("%s, %d up to date", text, current)
	case places == 1:
		return text + ", up to date"
	case places == 2:
		return text + ", both up to date"
	}
	return text + ", all up to date"
}

// TargetProblemLink returns a link that explains what is wrong with target t. It returns "" unless t has a failed backup or a
// major problem.
func (o overviewView) TargetProblemLink(t daemon.TargetStatus) string {
	concerns := func(p problem.Problem) bool { return p.Target == t.Name && p.Severity == problem.Error }
	failed := slices.ContainsFunc(t.Backups, func(b daemon.BackupStatus) bool { return b.Failures > 0 })
	if !failed && !slices.ContainsFunc(o.Problems, concerns) {
		return ""
	}
	return o.problemLink(concerns)
}

// problemLink returns a link to the first matching problem on the overview page. If none matches, it links to the
// activity log, which also shows failures that are too recent to be reported as problems.
func (o overviewView) problemLink(matches func(problem.Problem) bool) string {
	if matches(o.Worst) {
		return "/#headline"
	}
	if i := slices.IndexFunc(o.Others, matches); i >= 0 {
		return fmt.Sprintf("/#problem-%d", i)
	}
	return "/activity"
}

// Scheduled returns when the schedule starts the next backup, or the zero time if there is no schedule.
func (o overviewView) Scheduled() (next time.Time) {
	for _, t := range o.Targets {
		for _, b := range t.Backups {
			if b.Reason == daemon.ReasonSchedule && (next.IsZero() || b.Next.Before(next)) {
				next = b.Next
			}
		}
	}
	return next
}

// targetView is a target as the web UI describes it.
type targetView struct {
	daemon.TargetStatus
	Icon, What string
}

func isDisk(t daemon.TargetStatus) bool { return t.Kind == "USB disk" }

func newTargetView(t daemon.TargetStatus) targetView {
	switch t.Kind {
	case "bucket":
		return targetView{t, "cloud", "Online storage"}
	case "server", "folder":
		return targetView{t, t.Kind, capitalize(t.Kind)}
	}
	return targetView{t, "disk", t.Kind}
}

// State says whether the place is connected or, if that goes without saying, when it last got a backup.
func (v targetView) State() string {
	switch {
	case v.SafeToRemove:
		return "safe to unplug"
	case v.AvailabilityText() != "":
		return v.AvailabilityText()
	case v.Saved.IsZero():
		return v.LastBackupText()
	}
	return "saved " + v.LastBackupText()
}

// Fill returns how full the disk is, as a percentage.
func (v targetView) Fill() float64 { return max(1, percent(v.Size-v.Free, v.Size)) }

// fileIcon returns the name of the icon for a file.
func fileIcon(name string) string {
	switch {
	case hasExtension(name, ".xlsx .xls .ods .csv .numbers"):
		return "table"
	case hasExtension(name, ".mp3 .m4a .flac .ogg .wav"):
		return "music"
	case hasExtension(name, videoExtensions):
		return "film"
	case hasExtension(name, photoExtensions), hasExtension(name, rawExtensions):
		return "photo"
	}
	return "file"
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
	length, err := human.ParseDuration(r.FormValue("for"))
	if err != nil {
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
			Text:   "coffer could not eject the disk.",
			Hint:   advice.Say("Eject it in your file manager, and then unplug it.").Say("The reason was: " + err.Error()),
		}
	}
	return nil
}

// Omissions returns a message for each backup that its target had no room to complete.
func (o overviewView) Omissions() (all []string) {
	for _, t := range o.Targets {
		for _, b := range t.Backups {
			if b.OutOfSpace() {
				all = append(all, human.Sentence(b.Error))
			}
		}
	}
	return all
}
