//go:build linux

package main

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/internal/config"
)

// record is all that the oracles know. It comes from the story, and from coffer's claims that a folder is saved.
type record struct {
	sequence  int                  // grows with each change
	editions  map[string][]edition // by path, oldest first
	moments   []*moment            // all states of the user's files, oldest first
	observed  bool                 // the last moment is the present
	changedAt time.Time            // when a file last changed
	skipsRaw  bool                 // the settings of docs may leave out *.raw

	hadThumbnails bool // a backup of pics may count the files of a program

	backups   []*madeBackup // oldest first
	somewhere floors        // what a ✓ in the status has promised, on any of the disks

	stopped *stoppedBackup // the last backup that has ended with a checkpoint, or nil

	destroyed      floors    // the sequence number at which an accident last hit each file
	accidents      int       // the number of attacks and accidental deletions
	accidentAt     time.Time // of the last one
	dismissedAt    int       // index of the moment at which the user last dismissed an alert
	dismissedAlert bool      // an alert was open then

	bucket bucketRecord
	vault  vaultRecord

	happened
}

// happened lists the events that can explain a gap or a problem.
type happened struct {
	accident   bool // files may be missing or garbled, and the user has neither restored them nor accepted it
	massChange bool // an accident or an edit of many files has happened, even if it is over
	checkpoint bool // a stopped backup has written a checkpoint
	clockBack  bool

	// The clock was set back after a dismissal. coffer ignores one that lies in the future, which would blind its detector.
	dismissalAhead bool

	hadTwin      bool // a replaced machine has backed up or pruned; unlike twin, this lasts, because those snapshots stay
	copiedDamage bool // a new target has got copies of damaged backups, which lack files
	theft        bool

	historyShortened bool // the user has given up the retention promise, or the backups with an old key
	forked           bool // a third machine may have replaced the first, because the second one's backups were in the drawer
	partlyRecovered  bool // a new machine has begun without its files, or without one of the disks
	partlyUndone     bool // some destroyed files are back or replaced, so the rest may be too few for a warning
	restoredCopies   bool // a restore has duplicated files, so their destruction may look like a move
	bothInUse        bool // the user has said that a replaced machine stays in use
	busyFileWaited   bool // a backup of the service has left out a change
	lastBackupGone   bool // the only disk with the last backup was removed from the settings
	oldCopy          bool // after a deletion, an older copy has replaced a disk
	movedBackInTime  bool // the moved photos may look older than their originals, because the clock was set back
	nasInSettings    bool // the newest backup with the newest key may still list the share that the user has given away

	interruptedUntil time.Time // when the last interruption ended
	logDeleted       time.Time // when a program has last deleted its busy log

	restoredWithoutDisk bool // the user has restored the album while a disk was in the drawer
}

// cause is an event that affects the newest backup of a folder on a disk, and so ends with the next complete backup.
type cause int

const (
	interruption cause = iota // a backup was killed or stopped
	twinBackup                // a replaced machine has made a backup
	unreadPart                // a part was unmounted or locked
)

// openCause is a cause that has not yet ended for a folder.
type openCause struct {
	cause
	folder string
	part   string // that the backup could not read, if any
}

// noteCause records a cause for each backup that it can affect.
func (w *world) noteCause(c cause) {
	folders := []string{docs, pics}
	if w.hasFolder("~/" + inner) {
		folders = append(folders, inner)
	}

	for _, d := range w.drives {
		if d.plugged {
			for _, folder := range folders {
				d.causes = append(d.causes, openCause{cause: c, folder: folder})
			}
		}
	}
}

// endCauses records that a disk has a complete backup of a folder. If it is not a new one, the twin's is still later.
func (w *world) endCauses(d *drive, folder string, isNew bool) {
	if w.interrupted() {
		w.interruptedUntil = time.Now()
	}
	d.causes = slices.DeleteFunc(slices.Clone(d.causes), func(c openCause) bool {
		lasts := c.cause == unreadPart && w.lacks(c.part) || c.cause == twinBackup && !isNew
		return c.folder == folder && !lasts
	})
}

func (w *world) hasCause(c cause) bool {
	return w.anyDrive(func(d *drive) bool {
		return slices.ContainsFunc(d.causes, func(open openCause) bool { return open.cause == c })
	})
}

func (w *world) interrupted() bool { return w.hasCause(interruption) }
func (w *world) twin() bool        { return w.hasCause(twinBackup) }

// wasInterrupted reports whether the newest backup before a time may be a checkpoint.
func (w *world) wasInterrupted(before time.Time) bool {
	return w.interrupted() || !w.interruptedUntil.Before(before.Add(-time.Second))
}

func newRecord() record {
	return record{
		editions:  make(map[string][]edition),
		somewhere: floors{},
		destroyed: floors{},
	}
}

// fileSet contains the content of files, by path.
type fileSet map[string]string

// edition is a state that the user has given to a file on purpose. An accident makes no edition.
type edition struct {
	sequence int
	data     string // "": the user has deleted the file
	restored bool   // a restore has brought it, and the user has made no choice
}

func (e edition) String() string { return fmt.Sprintf("%d:%.20q", e.sequence, e.data) }

// floors contains the sequence number of the newest edition that coffer has called saved, by path.
type floors map[string]int

// raise adds promises to f.
func (f floors) raise(promised floors) {
	for path, sequence := range promised {
		f[path] = max(f[path], sequence)
	}
}

// moment is a state of the user's machine.
type moment struct {
	index    int // in record.moments
	at       time.Time
	files    fileSet
	current  floors // the last edition of each file that is as the user wants it
	skipsRaw bool
	unread   map[string]bool // the parts that are unmounted or locked
}

// promises returns the editions that a backup of a folder contains, if it was made at this moment.
func (m *moment) promises(folder string) floors {
	promised := floors{}
	for path, sequence := range m.current {
		skipped := m.skipsRaw && folder == docs && strings.HasSuffix(path, ".raw")
		if isIn(path, folder) && !skipped {
			promised[path] = sequence
		}
	}
	return promised
}

// isIn reports whether path is folder, or inside it.
func isIn(path, folder string) bool {
	return strings.HasPrefix(path+"/", folder+"/")
}

// own returns the files that come from one backup of folder. Other files may come from the backup of an inner folder,
// or from an earlier backup while a part could not be read.
func (files fileSet) own(folder string) fileSet {
	own := files.in(folder)
	maps.DeleteFunc(own, func(path, _ string) bool { return partOf(path) != "" || folder == docs && isIn(path, inner) })
	return own
}

// in returns the files at or below a path.
func (files fileSet) in(folder string) fileSet {
	in := maps.Clone(files)
	maps.DeleteFunc(in, func(path, _ string) bool { return !isIn(path, folder) })
	return in
}

// intend records that the user wants a file to have this content.
func (w *world) intend(path, data string) {
	w.sequence++
	w.editions[path] = append(w.editions[path], edition{sequence: w.sequence, data: data})
	w.observed = false
}

// set changes a file on purpose. "" deletes it.
func (w *world) set(path, data string) {
	if w.readable(path) {
		w.intend(path, data)
		w.write(path, data)
	}
}

// edit gives a file a content that no file has had before.
func (w *world) edit(path string) { w.set(path, fmt.Sprint("version ", w.sequence)) }

// paths returns all files that the user ever had.
func (w *world) paths() []string { return slices.Sorted(maps.Keys(w.editions)) }

// observe returns the present moment.
func (w *world) observe() *moment {
	if w.pc == nil {
		return nil
	}
	if w.observed {
		return w.moments[len(w.moments)-1]
	}

	now := &moment{
		index: len(w.moments), at: time.Now(), files: w.readFiles(w.pc.home, docs, pics), current: floors{},
		skipsRaw: w.skipsRaw, unread: maps.Clone(w.pc.unread),
	}
	for path, all := range w.editions {
		last := all[len(all)-1]
		if now.files[path] == last.data && w.readable(path) {
			now.current[path] = last.sequence
		}
	}
	w.moments = append(w.moments, now)
	w.observed = true
	w.simulateParts()
	return now
}

// satisfies reports whether data is the edition floor of a file, or a later one. A deleted file may come back.
func (w *world) satisfies(path, data string, floor int) bool {
	// Restoring a version does not make it newer than the ones that the user has written since.
	editions := w.editions[path]
	if i := slices.IndexFunc(editions, func(e edition) bool { return e.sequence == floor }); i >= 0 && editions[i].restored {
		for _, e := range slices.Backward(editions[:i]) {
			if !e.restored && e.data == editions[i].data && e.data != "" {
				floor = e.sequence
				break
			}
		}
	}

	return floor == 0 || slices.ContainsFunc(w.editions[path], func(e edition) bool {
		return e.sequence >= floor && e.data == data || e.sequence == floor && e.data == ""
	})
}

// dataOf returns the content of a file in one of its editions.
func (w *world) dataOf(path string, sequence int) string {
	i := slices.IndexFunc(w.editions[path], func(e edition) bool { return e.sequence == sequence })
	return w.editions[path][i].data
}

// promised returns the floors of the disks that fulfil a condition.
func (w *world) promised(counts func(*drive) bool) floors {
	promised := floors{}
	all := true
	for _, d := range w.drives {
		if counts(d) {
			promised.raise(d.saved)
		} else if d.target {
			all = false
		}
	}
	if all {
		promised.raise(w.somewhere)
	}
	return promised
}

// reachable returns the floors of the disks that are plugged in.
func (w *world) reachable() floors {
	return w.promised(func(d *drive) bool { return d.plugged })
}

// adopt records that the user accepts the files that a restore has brought. She still wants each file that is older
// than on one of her disks, and then complete is false.
func (w *world) adopt() (complete bool) {
	w.touched(docs)
	w.touched(inner)
	w.touched(pics)
	files := w.observe().files
	promised := w.promised(func(d *drive) bool { return d.target })

	complete = true
	for _, path := range w.paths() {
		isBack := w.satisfies(path, files[path], promised[path])
		complete = complete && isBack

		// She had the newest version, and has then asked for an older backup. coffer has told her where the version is.
		choseOlder := slices.ContainsFunc(w.pc.replaced[filepath.Join(w.pc.home, path)], func(aside string) bool {
			return w.satisfies(path, aside, promised[path])
		})

		if (isBack || choseOlder) && w.readable(path) {
			w.intend(path, files[path])
			w.editions[path][len(w.editions[path])-1].restored = true
		}
	}
	return complete
}

// giveUp records that the user accepts her files as they are.
func (w *world) giveUp() {
	files := w.observe().files
	for _, path := range w.paths() {
		if w.readable(path) {
			w.intend(path, files[path])
		}
	}
}

// madeBackup is a backup that coffer has reported.
type madeBackup struct {
	storedSnapshot
	folder    string
	maker     *pc
	moment    *moment
	named     bool
	abandoned bool // the user or a fault may have deleted it
}

// noteBackup records coffer's claim that a folder is saved in a backup, which may be an earlier one.
func (w *world) noteBackup(target, name, id string, began time.Time) *madeBackup {
	folder, isFolder := strings.CutPrefix(name, "~/")
	if !isFolder {
		folder = name
	}

	// If the files have changed during the backup, it is unknown what it contains.
	now := w.moments[len(w.moments)-1]
	changedMeanwhile := began.Before(now.at) && !now.at.Before(w.sim.booted) && !now.at.After(time.Now())
	if changedMeanwhile {
		return nil
	}
	d := w.drive(target)
	d.saved.raise(now.promises(folder))
	d.last[folder] = now
	for _, part := range parts {
		if isIn(part, folder) && !now.unread[part] && len(now.files.in(part)) > 0 {
			w.pc.known[part] = true
		}
	}

	known := slices.IndexFunc(w.backups, func(b *madeBackup) bool { return b.id == id })
	w.endCauses(d, folder, known < 0)
	if known >= 0 {
		return w.backups[known]
	}

	stored := w.sim.storedSnapshots()
	i := slices.IndexFunc(stored, func(s storedSnapshot) bool { return s.id == id && s.disk == d.name })
	if i < 0 {
		w.complain("coffer reports a backup that it has not stored", "%s at %s", id, target)
	}

	// An earlier backup that was never reported has an unknown moment.
	if stored[i].at.Before(began) || stored[i].at.After(time.Now()) {
		return nil
	}
	b := &madeBackup{storedSnapshot: stored[i], folder: folder, maker: w.pc, moment: now}
	w.backups = append(w.backups, b)
	return b
}

// abandon ends the promise that the backups on a disk stay.
func (w *world) abandon(d *drive) {
	for _, b := range w.backups {
		if b.disk == d.name {
			b.abandoned = true
		}
	}
}

// noteAccident records that files are about to be destroyed.
func (w *world) noteAccident(paths []string) {
	for _, path := range paths {
		w.destroyed[path] = w.sequence
	}
	w.accidents++
	w.accidentAt = time.Now()
	w.accident = true
	w.massChange = true
}

// unreported returns the other snapshots on a disk, such as checkpoints, copies and the backups of a killed command.
func (w *world) unreported(disk string) []storedSnapshot {
	reported := make(map[string]bool)
	for _, b := range w.backups {
		reported[b.id] = true
	}
	return slices.DeleteFunc(slices.Clone(w.sim.storedSnapshots()), func(s storedSnapshot) bool {
		return s.disk != disk || reported[s.id]
	})
}

// mustStay reports whether the documents promise that a backup still exists.
func (w *world) mustStay(b *madeBackup) bool {
	switch {
	case b.abandoned:
		return false
	case b.named:
		return true
	case w.clockBack:
		return false
	}

	// Each unreported snapshot may be a later backup of the same folder.
	var later []time.Time
	for _, other := range w.backups[slices.Index(w.backups, b)+1:] {
		samePlace := other.disk == b.disk && other.repository == b.repository
		if samePlace && other.folder == b.folder && other.maker == b.maker && other.host == b.host {
			later = append(later, other.at)
		}
	}
	for _, other := range w.unreported(b.disk) {
		if !other.at.Before(b.at) {
			later = append(later, other.at)
		}
	}
	return keeps(b.maker.keep, b.at, later)
}

// keeps reports whether [keep], as configs/coffer.toml explains it, keeps a backup that has the given later ones.
func keeps(rules config.Keep, at time.Time, later []time.Time) bool {
	if len(later) == 0 {
		return true
	}
	newest := slices.MaxFunc(later, time.Time.Compare)
	if newest.Sub(at) < time.Duration(rules.Within) {
		return true
	}

	isNewestOfRecent := func(count int, period func(time.Time) string) bool {
		periods := make(map[string]bool)
		for _, t := range later {
			periods[period(t)] = true
		}
		return !periods[period(at)] && len(periods) < count
	}
	return keepsHourly(rules.HourlyDays(), at, later) ||
		isNewestOfRecent(rules.Daily, func(t time.Time) string { return t.Format(time.DateOnly) }) ||
		isNewestOfRecent(rules.Weekly, func(t time.Time) string { return fmt.Sprint(t.ISOWeek()) }) ||
		isNewestOfRecent(rules.Monthly, func(t time.Time) string { return t.Format("2006-01") })
}

// keepsHourly reports whether a backup is the last of its hour, and at most days+1 later days have backups.
func keepsHourly(days int, at time.Time, later []time.Time) bool {
	const hour = "2006-01-02 15"
	laterDays := make(map[string]bool)
	for _, t := range later {
		if t.UTC().Format(hour) == at.UTC().Format(hour) {
			return false
		}
		laterDays[t.UTC().Format(time.DateOnly)] = true
	}
	delete(laterDays, at.UTC().Format(time.DateOnly))
	return days > 0 && len(laterDays) <= days+1
}

// available returns the backups of the user's folders that must exist on the disks that are plugged in.
func (w *world) available() []*madeBackup {
	return slices.DeleteFunc(slices.Clone(w.backups), func(b *madeBackup) bool {
		return b.folder == dumpName || !w.drive(b.disk).plugged || !w.mustStay(b)
	})
}
