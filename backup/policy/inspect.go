package policy

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/change"
	"coffer/backup/choose"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/human"
	"coffer/upstream"
)

// deletionTime is how long deleting a folder may take. A snapshot made in that window contains only part of it.
const deletionTime = time.Hour

// Source gives [Inspect] access to the snapshots of the source that a selection belongs to.
type Source struct {
	Chosen change.Tree // the selection's own snapshot

	// Complete returns the source's complete snapshots, oldest first.
	Complete func() []change.Tree

	// Dismissed is the machine's own record of [snapshot.Exceptions.Dismissed], which may be later than its snapshots.
	Dismissed time.Time

	// Name returns how a local path is shown to the user.
	Name func(path string) string

	// Excluded returns a function that reports whether the chosen snapshot lacks a file of previous because of an
	// exclusion rule. It may be nil.
	Excluded func(previous *snapshot.Snapshot) func(name string, size int64) bool

	// Cached reports whether a snapshot is read from the cache because its target is offline. It may be nil.
	Cached func(change.Tree) bool
}

// Inspection is the comparison of a folder with its states in the 30 days before its snapshot. It needs no local
// state, so it also works on a new machine.
type Inspection struct {
	Encrypted       change.Finding
	Deleted         change.Finding
	Dismissed       change.Finding // looks encrypted too, but the user has declared that harmless
	DeletedLastHour change.Finding // only if the whole folder was deleted afterwards
	Err             error          // some earlier states could not be read

	selection choose.Selection
	name      func(string) string
	alert     *change.Alert      // in the selection's snapshot, unless it was dismissed later
	clean     *snapshot.Snapshot // the last one before that alert; may be nil
}

// Inspect looks for signs of ransomware and for deleted files in the folder that p restores.
func Inspect(ctx context.Context, p choose.Selection, source Source) Inspection {
	x := Inspection{selection: p, name: source.Name}
	now := source.Chosen
	all := source.Complete()
	dismissed := source.Dismissed
	for _, t := range append(slices.Clip(all), now) {
		if t.Dismissed.After(dismissed) {
			dismissed = t.Dismissed
		}
	}
	if now.Order().After(dismissed) {
		x.findAlert(all, now)
	}
	if !p.Entry.Dir() || p.Backup.SingleFile {
		return x
	}
	earlier := change.Window(all, now, change.Lookback)

	excluded := func(string, int64) bool { return false }
	if source.Excluded != nil {
		// Even if nothing has changed for a month, a disk may have been missing for longer.
		previous := now
		if len(earlier) > 0 {
			previous = earlier[len(earlier)-1]
		}
		excluded = source.Excluded(previous.Snapshot)
	}
	o := change.Options{
		Folder:   p.Name,
		Excluded: func(name string, size int64) bool { return p.Skips(name, true) || excluded(name, size) },
	}

	var errs [4]error
	x.Encrypted, errs[0] = change.FindEncrypted(ctx, earlier, now, o)
	x.Deleted, errs[1] = change.FindDeleted(ctx, earlier, now, o)
	if p.Deleted {
		x.DeletedLastHour, errs[2] = change.FindDeleted(ctx, change.Window(earlier, now, deletionTime), now, o)
	}

	// Only what has been encrypted since a dismissal counts. Malware can dismiss too, though, so not if most files are hit.
	if found := x.Encrypted; found.LooksEncrypted() && found.Before.Order().Before(dismissed) {
		since := slices.DeleteFunc(slices.Clone(earlier), func(t change.Tree) bool { return t.Order().Before(dismissed) })
		x.Encrypted, errs[3] = change.FindEncrypted(ctx, since, now, o)
		whole, err := change.Compare(ctx, found.Before, now, change.Options{})
		switch {
		case x.Encrypted.LooksEncrypted():
		case err != nil || 2*int64(whole.Encrypted) > found.Before.Stats.Files:
			x.Encrypted = found
		default:
			x.Dismissed = found
		}
	}

	// The cache need not have the old directories of an offline target.
	readsCache := source.Cached != nil && slices.ContainsFunc(earlier, source.Cached)
	for _, err := range errs {
		if err != nil && !(readsCache && errors.Is(err, upstream.ErrUnavailable)) {
			x.Err = err
		}
	}
	return x
}

// findAlert takes the alert from the snapshot now, unless its files are those from before the attack.
func (in *Inspection) findAlert(all []change.Tree, now change.Tree) {
	in.alert = change.AlertOf(now.Snapshot)
	if in.alert == nil {
		return
	}
	for _, t := range slices.Backward(all) {
		if t.Order().After(in.alert.Before.Order) {
			continue
		}
		in.clean = t.Snapshot
		in.alert.Before = change.Ref{ID: t.ID, Time: t.Time, Order: t.Order()}
		if t.Same(now) {
			in.alert = nil
		}
		return
	}
}

// OpenAlert returns the ransomware alert that applies to the selection, or nil. That is the one in its snapshot, or
// else what the search has found.
func (in *Inspection) OpenAlert() *change.Alert {
	if in.alert != nil || !in.Encrypted.LooksEncrypted() {
		return in.alert
	}
	found := in.Encrypted.Alert(in.selection.Backup.Source)
	found.Time = in.selection.Backup.Time
	return &found
}

// StoredAlert describes the alert that was open when the selection's snapshot was made, unless the search has found the
// attack too.
func (in *Inspection) StoredAlert() (loss Loss, ok bool) {
	if in.alert == nil || in.Encrypted.LooksEncrypted() {
		return Loss{}, false
	}
	return Loss{Gap: in.alert.RestoreWarning(), Before: in.clean}, true
}

// DismissedNote returns a note about the files that look encrypted although the user has dismissed their alert.
func (in *Inspection) DismissedNote() (note report.Gap, ok bool) {
	found := in.Dismissed
	if !found.LooksEncrypted() {
		return note, false
	}
	text := fmt.Sprintf("%s in %s have looked encrypted since the backup from %s. You dismissed that alert.",
		human.Count(found.Encrypted, "file"), in.name(in.selection.Path), human.When(found.Before.Time, time.Now()))
	return report.Gap{Kind: report.Ransomware, Text: text}, true
}

// Loss describes files that a selection lacks, or has only in encrypted form. Its Hint is empty, because the remedy depends
// on the program.
type Loss struct {
	report.Gap
	Before     *snapshot.Snapshot // has the files; nil if no such snapshot is known
	Folder     string             // the local path that contains them; not set for a stored alert
	SingleFile bool               // it is only one file
}

// Encryption describes the files that look encrypted, if there are so many that the user probably wants an earlier snapshot
// instead of the chosen one.
func (in *Inspection) Encryption() (loss Loss, ok bool) {
	if !in.Encrypted.LooksEncrypted() {
		return Loss{}, false
	}
	text := in.Encrypted.Alert(in.name(in.selection.Path)).String()
	return Loss{Kind: report.Ransomware, Text: text, Before: in.Encrypted.Before.Snapshot, Folder: in.selection.Path}, true
}

// Deletion describes the files that found, which is in.Deleted or in.DeletedLastHour, counts as deleted.
func (in *Inspection) Deletion(found change.Finding) Loss {
	files := found.Deletion().Deleted
	verb := "were"
	if files == 1 {
		verb = "was"
	}
	folder := filepath.Join(in.selection.Backup.LocalDir, found.Deletion().Folder)
	text := fmt.Sprintf("%s that %s had %s %s %s.", human.Count(files, "file"), in.name(folder),
		human.When(found.Before.Time, time.Now()), verb, found.Deletion().Fate())
	gap := report.Gap{Kind: report.Deleted, Text: text, Paths: []string{folder}}
	return Loss{Gap: gap, Before: found.Before.Snapshot, Folder: folder, SingleFile: files == 1}
}
