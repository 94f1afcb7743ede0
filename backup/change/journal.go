package change

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/human"
	"coffer/internal/statefile"
)

const (
	deletionWindow = time.Hour          // deletions in this period add up to one event
	eventRetention = 7 * 24 * time.Hour // how long an event is listed
)

// Ref identifies a snapshot.
type Ref struct {
	ID    string    `json:"id"`
	Time  time.Time `json:"time"`
	Order time.Time `json:"order"` // see [snapshot.Snapshot.Order]
}

func refOf(s *snapshot.Snapshot) Ref { return Ref{ID: s.ID, Time: s.Time, Order: s.Order()} }

// Deletion records that many files have disappeared from a source. It requires no response. It stays listed for a week, even
// if the files come back, unless the user dismisses it.
type Deletion struct {
	Source  string
	Path    string // the affected folder, written like the name of a source, such as "~/Photos"
	Files   int
	Emptied int       // how many of them still exist, with zero bytes
	Time    time.Time // of the first backup that lacked files
	Before  Ref       // the last snapshot that has them
}

// Detection describes the deletion.
func (d Deletion) Detection() report.Detection {
	what := "disappeared from"
	if d.Emptied > 0 {
		what = "were " + Counts{Deleted: d.Files, Emptied: d.Emptied}.Fate() + " in"
	}
	text := fmt.Sprintf("%s %s %s %s.", human.Count(d.Files, "file"), what, human.Folder(d.Path), when(d.Time))
	return report.Detection{Kind: report.Deleted, Text: text, Folder: d.Path, Before: d.Before.ID}
}

// Alert is a warning that ransomware may have encrypted files of a source. It stays open until it is dismissed, or until a
// rewind turns it into a [Reminder].
type Alert struct {
	Source string    `json:"source"`
	Files  int       `json:"files"`  // that look encrypted
	Time   time.Time `json:"time"`   // of the backup that raised the alert
	Before Ref       `json:"before"` // the last snapshot before the first sign

	EncryptedEarlier int `json:"strays,omitempty"` // see [Finding.EncryptedEarlier]
}

// Alert converts a result of [FindEncrypted] into a ransomware alert for the given folder. The folder has the form of a
// source name, such as "~/Photos".
func (f Finding) Alert(folder string) Alert {
	return Alert{Source: folder, Files: f.Encrypted, Before: refOf(f.Before.Snapshot), EncryptedEarlier: f.EncryptedEarlier}
}

// AlertOf returns the alert that was open when s was made, or nil.
func AlertOf(s *snapshot.Snapshot) *Alert {
	a := s.Alert
	if a == nil {
		return nil
	}
	before := Ref{ID: a.BeforeID, Time: a.BeforeTime, Order: a.BeforeOrder}
	return &Alert{Source: s.Source, Files: a.Files, Time: a.Time, Before: before}
}

// stored is the inverse of [AlertOf].
func (a Alert) stored() *snapshot.Alert {
	return &snapshot.Alert{
		Files:       a.Files,
		Time:        a.Time.UTC(),
		BeforeID:    a.Before.ID,
		BeforeOrder: a.Before.Order.UTC(),
		BeforeTime:  a.Before.Time.UTC(),
	}
}

// String describes the alert in full sentences.
func (a Alert) String() string {
	text := fmt.Sprintf("%s in %s look encrypted, which may be ransomware. The last backup before that is from %s.",
		human.Count(a.Files, "file"), human.Folder(a.Source), when(a.Before.Time))
	if a.EncryptedEarlier > 0 {
		text += fmt.Sprintf(" It has %s that already looked encrypted on an earlier day.", human.Count(a.EncryptedEarlier, "file"))
	}
	return text
}

// RestoreWarning returns the warning for a restore from a snapshot that the alert covers.
func (a Alert) RestoreWarning() report.Gap {
	return report.Gap{
		Kind: report.Ransomware,
		Text: fmt.Sprintf("This backup of %s may contain files encrypted by ransomware. "+
			"The last backup before the first sign is from %s.", a.Source, when(a.Before.Time)),
	}
}

// Detection describes the alert.
func (a Alert) Detection() report.Detection {
	return report.Detection{Kind: report.Ransomware, Text: a.String(), Folder: a.Source, Before: a.Before.ID}
}

func when(t time.Time) string { return human.When(t, time.Now()) }

// Journal stores the deletions, alerts and disks that backups have detected, in one file per source shared by all targets.
// Losing a file loses its warnings, except for an open alert, which snapshots record too. Several processes may use a Journal at once.
type Journal struct {
	Dir string // a private folder, which is created when needed
}

// Record is what a [Journal] knows about one source.
type Record struct {
	Source string `json:"-"`
	Alert  *Alert `json:"alert,omitempty"` // nil unless an alert is open

	Previous    *snapshotStub   `json:"previous,omitempty"` // the last complete backup at any target
	Tallies     []deletionTally `json:"declines,omitempty"` // oldest first
	PoolOutages []poolOutage    `json:"absences,omitempty"`
	DismissedAt *time.Time      `json:"dismissed,omitempty"` // signs from before this time raise no alert
	Reminder    *Reminder       `json:"rewind,omitempty"`
	Released    *Reminder       `json:"released,omitempty"` // the last dismissed reminder, whose rewind can still be undone

	LatestOrder    time.Time `json:"latest,omitzero"`   // the order of the last snapshot at any target, complete or not
	DismissedOrder time.Time `json:"accepted,omitzero"` // see [snapshot.Exceptions.Dismissed]

	Disks        []disk    `json:"disks,omitempty"`        // see disks.go
	DisksChanged time.Time `json:"disks_changed,omitzero"` // snapshots up to this order have an outdated list

	// FileSystems has the ID of the file system that Previous found at the top of the source and at each mount point.
	FileSystems map[string]string `json:"file_systems,omitempty"`
}

// Reminder is what remains of an alert after a rewind. It holds the snapshots from the last clean one to the rewind, until
// the user dismisses it.
type Reminder struct {
	Alert Alert     `json:"alert"`
	Until time.Time `json:"until,omitzero"` // the order of the last snapshot before the rewind; zero if 1.0.0-rc.3 made it

	// Undoing the rewind returns to the alert and to these.
	UndoID      string     `json:"undo_id"`
	DismissedAt *time.Time `json:"dismissed,omitempty"`
	Earlier     *Reminder  `json:"earlier,omitempty"` // of a previous attack; it keeps holding its snapshots
}

// deletionTally accumulates the deletions of consecutive backups. It becomes a [Deletion] once it is large enough.
type deletionTally struct {
	Time    time.Time `json:"time"`
	Before  Ref       `json:"before"`
	Entries uint64    `json:"entries"` // in Before
	Summary Summary   `json:"summary"`
}

// poolOutage is a directory that has lost files together with a disk of its storage pool. Unlike other disks, that one
// has no mount point in the source, so its loss can only be guessed.
type poolOutage struct {
	Folder     string `json:"folder"`
	Before     Ref    `json:"before"`
	MinEntries uint64 `json:"enough"` // the disk is back when the directory has this many entries

	// FileSystem is set instead of MinEntries if another disk has taken the place of this one; see replaced.go.
	FileSystem string `json:"file_system,omitempty"`
}

func (o poolOutage) exception() snapshot.Unread {
	return snapshot.Unread{Path: o.Folder, Reason: snapshot.NotMounted, Missing: true, Partial: true}
}

// isEvent reports whether d is a mass deletion of the past week.
func (d deletionTally) isEvent(now time.Time) bool {
	return d.Summary.ManyDeleted() && now.Sub(d.Time) < eventRetention
}

// Deletions returns the mass deletions of the past week, oldest first.
func (r Record) Deletions(now time.Time) (events []Deletion) {
	for _, d := range r.Tallies {
		if d.isEvent(now) {
			events = append(events, d.event(r.Source))
		}
	}
	return events
}

func (d deletionTally) event(source string) Deletion {
	counts := d.Summary.Deletion()
	return Deletion{
		Source:  source,
		Path:    path.Join(source, counts.Folder),
		Files:   counts.Deleted,
		Emptied: counts.Emptied,
		Time:    d.Time,
		Before:  d.Before,
	}
}

// Pins returns the snapshots to retain because of a reminder, or because they hold the files of a recent mass deletion or a
// pool's missing disk.
func (r Record) Pins(now time.Time) (pins []snapshot.Pin) {
	pin := func(from, to time.Time) { pins = append(pins, snapshot.Pin{Source: r.Source, From: from, To: to}) }
	for held := r.Reminder; held != nil; held = held.Earlier {
		clean := held.Alert.Before.Order
		pin(clean, slices.MaxFunc([]time.Time{clean, held.Until}, time.Time.Compare))
	}
	for _, d := range r.Deletions(now) {
		pin(d.Before.Order, d.Before.Order)
	}
	for _, a := range r.PoolOutages {
		pin(a.Before.Order, a.Before.Order)
	}
	return pins
}

// Read returns the record of a source. After an error, the record is empty.
func (j Journal) Read(source string) (Record, error) {
	r, err := j.file(source).Read()
	r.Source = source
	if err != nil {
		return r, fmt.Errorf("reading the recent changes of %s: %w", source, err)
	}
	return r, nil
}

// Dismiss closes the alert of a source and declares its signs harmless. It reports whether one was open.
func (j Journal) Dismiss(source string) (wasOpen bool, err error) {
	err = j.update(source, func(r *Record) {
		wasOpen = r.Alert != nil
		if wasOpen && r.LatestOrder.After(r.DismissedOrder) {
			r.DismissedOrder = r.LatestOrder
		}
		r.closeAlert()
	})
	return wasOpen, err
}

// DismissDeletion forgets the mass deletion that followed the snapshot with the given ID, which can then expire. It reports
// whether there was one.
func (j Journal) DismissDeletion(source, beforeID string) (existed bool, err error) {
	err = j.update(source, func(r *Record) {
		n := len(r.Tallies)
		r.Tallies = slices.DeleteFunc(r.Tallies, func(d deletionTally) bool { return d.Before.ID == beforeID })
		existed = len(r.Tallies) < n
	})
	return existed, err
}

// Inherit makes this machine remember what a predecessor knew about the snapshot s, which has been restored here: its
// dismissals and the given alert, which may be nil.
func (j Journal) Inherit(s *snapshot.Snapshot, alert *Alert) error {
	return j.update(s.Source, func(r *Record) {
		r.Alert = cmp.Or(r.Alert, alert)
		if s.Dismissed.After(r.DismissedOrder) {
			r.DismissedOrder = s.Dismissed
		}
		if s.Order().After(r.LatestOrder) {
			r.LatestOrder = s.Order().UTC()
		}
	})
}

// DismissReminder ends the reminder of a source, and reports whether it had one. The signs of the attack still count against
// the snapshots that show them.
func (j Journal) DismissReminder(source string) (existed bool, err error) {
	err = j.update(source, func(r *Record) {
		existed = r.Reminder != nil
		r.Released = cmp.Or(r.Reminder, r.Released)
		r.Reminder = nil
	})
	return existed, err
}

// MarkRewound turns a source's ransomware alert into a reminder, because the source has been rewound to a time before the
// attack. undoID identifies that restore for [Journal.MarkUndone].
func (j Journal) MarkRewound(source, undoID string) error {
	return j.update(source, func(r *Record) {
		if r.Alert != nil {
			r.Reminder = &Reminder{Alert: *r.Alert, Until: r.LatestOrder, UndoID: undoID, DismissedAt: r.DismissedAt, Earlier: r.Reminder}
			r.closeAlert()
		}
	})
}

// MarkUndone reopens the ransomware alert that the restore with the given undoID has turned into a reminder. The next backup
// cannot be relied on to raise it again: if no backup ran between the restore and the undo, it sees no change.
func (j Journal) MarkUndone(source, undoID string) error {
	// An undo must work on a full disk, where even the lock file may not fit.
	if r, err := j.Read(source); err == nil && r.Reminder == nil && r.Released == nil {
		return nil
	}
	return j.update(source, func(r *Record) {
		undone := cmp.Or(r.Reminder, r.Released)
		if undone == nil || undone.UndoID != undoID {
			return
		}
		r.Alert = &undone.Alert
		r.DismissedAt = undone.DismissedAt
		r.Reminder = undone.Earlier
		r.Released = nil
	})
}

func (r *Record) closeAlert() {
	if r.Alert != nil {
		r.Alert = nil
		r.DismissedAt = new(time.Now())
	}
}

// update changes the record of a source under a lock. A damaged record is replaced.
func (j Journal) update(source string, change func(*Record)) error {
	return j.file(source).Update(func(r *Record) {
		r.Source = source
		change(r)
	})
}

// file returns the file of a record. Its name is a hash, because a source may contain slashes.
func (j Journal) file(source string) statefile.File[Record] {
	return statefile.JSON[Record](filepath.Join(j.Dir, fmt.Sprintf("%.16x.json", sha256.Sum256([]byte(source)))))
}
