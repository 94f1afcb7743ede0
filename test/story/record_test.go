//go:build linux

package story

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/internal/config"
)

// model is all that the oracles know. It comes from the story, and from coffer's claims that a folder is saved.
type model struct {
	sequence    int                      // grows with each change
	versions    map[string][]fileVersion // by path, oldest first
	states      []*machineState          // all states of the user's files, oldest first
	observed    bool                     // the last state is current
	changedAt   time.Time                // when a file last changed
	excludesRaw bool                     // the settings of docs may exclude *.raw

	hadThumbnails bool // a backup of pics may count the files of a program

	backups        []*reportedBackup // oldest first
	savedOnAnyDisk savedVersions     // what a ✓ in the status has promised, on any of the disks

	stopped *stoppedBackup // the last backup that has ended with a checkpoint, or nil

	destroyed  savedVersions // the sequence number at which an accident last hit each file
	accidents  int           // the number of attacks and accidental deletions
	accidentAt time.Time     // of the last one

	bucket bucketModel
	vault  vaultModel

	storyEvents
}

// departure is a photo that has left its path.
type departure struct {
	path   string
	states int // how many of the machine's states precede it
}

// storyEvents lists the events that limit what coffer can promise.
type storyEvents struct {
	accident   bool // files may be missing or garbled, and the user has neither restored them nor accepted it
	massChange bool // an accident or an edit of many files has happened, even if it is over
	checkpoint bool // a stopped backup has written a checkpoint
	clockBack  bool

	movedOut []departure // to another folder of the settings

	retiredWasUsed bool // a replaced machine has backed up or pruned; never reset, because those snapshots stay

	retiredStates []*machineState // what replaced machines have backed up, which the model does not record otherwise

	copiedDamage bool // a new target has got copies of damaged backups, which lack files
	theft        bool

	historyShortened bool // the user has given up the retention promise, or the backups with an old key
	forked           bool // a third machine may have replaced the first, because the second one's backups were offline
	partlyRecovered  bool // a new machine has started without its files, or without one of the disks
	partlyUndone     bool // some destroyed files are back or replaced, so the rest may be too few for a warning
	deletionMasked   bool // one backup may have both a deletion and more new files
	restoredCopies   bool // a restore has duplicated files, so their destruction may look like a move
	bothInUse        bool // the user has said that a replaced machine stays in use
	busyFileWaited   bool // a backup of the service has postponed a change

	interruptedUntil time.Time // when the last interruption ended

	restoredWithoutDisk bool // the user has restored the album while a disk was offline
}

// cause is an event that affects the newest backup of a folder on a disk, and so ends with the next complete backup.
type cause int

const (
	interruption   cause = iota // a backup was killed or stopped
	retiredBackup               // a replaced machine has made a backup
	unreadablePath              // a flaky path was unmounted or locked
)

// openCause is a cause that has not yet ended for a folder.
type openCause struct {
	cause
	folder string
	path   string // that the backup could not read, if any
}

// recordCause records a cause for each backup that it can affect.
func (w *world) recordCause(c cause) {
	folders := []string{docs, pics}
	if w.hasFolder("~/" + nestedFolder) {
		folders = append(folders, nestedFolder)
	}

	for _, d := range w.drives {
		if d.plugged {
			for _, folder := range folders {
				d.causes = append(d.causes, openCause{cause: c, folder: folder})
			}
		}
	}
}

// endCauses records that a disk has a complete backup of a folder. If it is not a new one, the replaced machine's is
// still later.
func (w *world) endCauses(d *drive, folder string, isNew bool) {
	if w.interrupted() {
		w.interruptedUntil = time.Now()
	}
	d.causes = slices.DeleteFunc(slices.Clone(d.causes), func(c openCause) bool {
		lasts := c.cause == unreadablePath && w.lacks(c.path) || c.cause == retiredBackup && !isNew
		return c.folder == folder && !lasts
	})
}

func (w *world) hasCause(c cause) bool {
	return w.anyDrive(func(d *drive) bool {
		return slices.ContainsFunc(d.causes, func(open openCause) bool { return open.cause == c })
	})
}

func (w *world) interrupted() bool { return w.hasCause(interruption) }

func (w *world) retiredBackupIsNewest() bool { return w.hasCause(retiredBackup) }

// wasInterrupted reports whether the newest backup before a time may be a checkpoint.
func (w *world) wasInterrupted(before time.Time) bool {
	return w.interrupted() || !w.interruptedUntil.Before(before.Add(-time.Second))
}

func newModel() model {
	return model{
		versions:       make(map[string][]fileVersion),
		savedOnAnyDisk: savedVersions{},
		destroyed:      savedVersions{},
	}
}

// fileSet contains the content of files, by path.
type fileSet map[string]string

// fileVersion is content that the user has given to a file on purpose. An accident makes no version.
type fileVersion struct {
	sequence int
	data     string // "": the user has deleted the file
	restored bool   // a restore has brought it, and the user has made no choice
}

func (v fileVersion) String() string { return fmt.Sprintf("%d:%.20q", v.sequence, v.data) }

// savedVersions contains the sequence number of the newest version that coffer has called saved, by path.
type savedVersions map[string]int

// raise adds promises to v.
func (v savedVersions) raise(promised savedVersions) {
	for path, sequence := range promised {
		v[path] = max(v[path], sequence)
	}
}

// machineState is a state of the user's machine.
type machineState struct {
	index       int // in model.states
	at          time.Time
	files       fileSet
	current     savedVersions // the last version of each file that is as the user wants it
	excludesRaw bool
	unreadable  map[string]bool // the flaky paths that are unmounted or locked
}

// versionsIn returns the versions that a backup of a folder contains, if it was made in this state.
func (m *machineState) versionsIn(folder string) savedVersions {
	promised := savedVersions{}
	for path, sequence := range m.current {
		excluded := m.excludesRaw && folder == docs && strings.HasSuffix(path, ".raw")
		if isIn(path, folder) && !excluded {
			promised[path] = sequence
		}
	}
	return promised
}

// isIn reports whether path is folder, or inside it.
func isIn(path, folder string) bool {
	return strings.HasPrefix(path+"/", folder+"/")
}

// backedUpWith returns the files that come from one backup of folder. Other files may come from the backup of an inner folder,
// or from an earlier backup while a flaky path could not be read.
func (files fileSet) backedUpWith(folder string) fileSet {
	own := files.in(folder)
	maps.DeleteFunc(own, func(path, _ string) bool {
		return flakyPathOf(path) != "" || folder == docs && isIn(path, nestedFolder)
	})
	return own
}

// in returns the files at or below a path.
func (files fileSet) in(folder string) fileSet {
	in := maps.Clone(files)
	maps.DeleteFunc(in, func(path, _ string) bool { return !isIn(path, folder) })
	return in
}

// recordEdit records that the user wants a file to have this content.
func (w *world) recordEdit(path, data string) {
	w.sequence++
	w.versions[path] = append(w.versions[path], fileVersion{sequence: w.sequence, data: data})
	w.observed = false
}

// set changes a file on purpose. "" deletes it.
func (w *world) set(path, data string) {
	if w.readable(path) {
		w.recordEdit(path, data)
		w.write(path, data)
	}
}

// edit gives a file a content that no file has had before.
func (w *world) edit(path string) { w.set(path, fmt.Sprint("version ", w.sequence)) }

// paths returns all files that the user ever had.
func (w *world) paths() []string { return slices.Sorted(maps.Keys(w.versions)) }

// observe returns the current state.
func (w *world) observe() *machineState {
	if w.pc == nil {
		return nil
	}
	if w.observed {
		return w.states[len(w.states)-1]
	}

	now := &machineState{
		index: len(w.states), at: time.Now(), files: w.readFiles(w.pc.home, docs, pics), current: savedVersions{},
		excludesRaw: w.excludesRaw, unreadable: maps.Clone(w.pc.unreadable),
	}
	for path, all := range w.versions {
		last := all[len(all)-1]
		if now.files[path] == last.data && w.readable(path) {
			now.current[path] = last.sequence
		}
	}
	w.states = append(w.states, now)
	w.observed = true
	w.simulateFlakyPaths()
	return now
}

// satisfies reports whether data is the version lastSaved of a file, or a later one. A deleted file may come back.
func (w *world) satisfies(path, data string, lastSaved int) bool {
	// Restoring a version does not make it newer than the ones that the user has written since.
	versions := w.versions[path]
	if i := slices.IndexFunc(versions, func(e fileVersion) bool { return e.sequence == lastSaved }); i >= 0 && versions[i].restored {
		for _, e := range slices.Backward(versions[:i]) {
			if !e.restored && e.data == versions[i].data && e.data != "" {
				lastSaved = e.sequence
				break
			}
		}
	}

	return lastSaved == 0 || slices.ContainsFunc(w.versions[path], func(e fileVersion) bool {
		return e.sequence >= lastSaved && e.data == data || e.sequence == lastSaved && e.data == ""
	})
}

// dataOf returns the content of a file in one of its versions.
func (w *world) dataOf(path string, sequence int) string {
	i := slices.IndexFunc(w.versions[path], func(e fileVersion) bool { return e.sequence == sequence })
	return w.versions[path][i].data
}

// savedOn returns the saved versions on the disks that fulfil a condition.
func (w *world) savedOn(counts func(*drive) bool) savedVersions {
	promised := savedVersions{}
	all := true
	for _, d := range w.drives {
		if counts(d) {
			promised.raise(d.saved)
		} else if d.target {
			all = false
		}
	}
	if all {
		promised.raise(w.savedOnAnyDisk)
	}
	return promised
}

// savedOnline returns the saved versions on the disks that are plugged in.
func (w *world) savedOnline() savedVersions {
	return w.savedOn(func(d *drive) bool { return d.plugged })
}

// acceptRestored records that the user accepts the files that a restore has brought. They still want each file that is older
// than on one of their disks, and then complete is false.
func (w *world) acceptRestored() (complete bool) {
	w.touched(docs)
	w.touched(nestedFolder)
	w.touched(pics)
	files := w.observe().files
	promised := w.savedOn(func(d *drive) bool { return d.target })

	complete = true
	for _, path := range w.paths() {
		isBack := w.satisfies(path, files[path], promised[path])
		complete = complete && isBack

		// The user had the newest version, and then asked for an older backup. coffer has said where the version is.
		choseOlder := slices.ContainsFunc(w.pc.replaced[filepath.Join(w.pc.home, path)], func(aside string) bool {
			return w.satisfies(path, aside, promised[path])
		})

		if (isBack || choseOlder) && w.readable(path) {
			w.recordEdit(path, files[path])
			w.versions[path][len(w.versions[path])-1].restored = true
		}
	}
	return complete
}

// acceptAllFiles records that the user accepts their files as they are.
func (w *world) acceptAllFiles() {
	files := w.observe().files
	for _, path := range w.paths() {
		if w.readable(path) {
			w.recordEdit(path, files[path])
		}
	}
}

// reportedBackup is a backup that coffer has reported.
type reportedBackup struct {
	storedSnapshot
	folder       string
	pc           *pc
	state        *machineState
	named        bool
	mayBeDeleted bool // the user or a failure may have deleted it
}

// recordBackup records coffer's claim that a folder is saved in a backup, which may be an earlier one.
func (w *world) recordBackup(target, name, id string, began time.Time) *reportedBackup {
	folder, isFolder := strings.CutPrefix(name, "~/")
	if !isFolder {
		folder = name
	}

	// If the files have changed during the backup, it is unknown what it contains.
	now := w.states[len(w.states)-1]
	changedMeanwhile := began.Before(now.at) && !now.at.Before(w.sim.booted) && !now.at.After(time.Now())
	if changedMeanwhile {
		return nil
	}
	d := w.drive(target)
	d.saved.raise(now.versionsIn(folder))
	d.last[folder] = now
	for _, flaky := range flakyPaths {
		if isIn(flaky, folder) && !now.unreadable[flaky] && len(now.files.in(flaky)) > 0 {
			w.pc.wasRead[flaky] = true

			// Files in an ordinary folder do not end the wait for a disk.
			if !w.pc.plain[flaky] {
				w.endInheritedDisk(flaky)
			}
		}
	}

	known := slices.IndexFunc(w.backups, func(b *reportedBackup) bool { return b.id == id })
	w.endCauses(d, folder, known < 0)
	if known >= 0 {
		return w.backups[known]
	}

	stored := w.sim.storedSnapshots()
	i := slices.IndexFunc(stored, func(s storedSnapshot) bool { return s.id == id && s.disk == d.name })
	if i < 0 {
		w.failf("coffer reports a backup that it has not stored", "%s at %s", id, target)
	}

	// An earlier backup that was never reported has an unknown state.
	if stored[i].at.Before(began) || stored[i].at.After(time.Now()) {
		return nil
	}
	b := &reportedBackup{storedSnapshot: stored[i], folder: folder, pc: w.pc, state: now}
	w.backups = append(w.backups, b)
	return b
}

// allowDeletion ends the promise that the backups on a disk stay.
func (w *world) allowDeletion(d *drive) {
	for _, b := range w.backups {
		if b.disk == d.name {
			b.mayBeDeleted = true
		}
	}
}

// recordAccident records that files are about to be destroyed.
func (w *world) recordAccident(paths []string) {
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
func (w *world) mustStay(b *reportedBackup) bool {
	switch {
	case b.mayBeDeleted:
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
		if samePlace && other.folder == b.folder && other.pc == b.pc && other.host == b.host {
			later = append(later, other.at)
		}
	}
	for _, other := range w.unreported(b.disk) {
		if !other.at.Before(b.at) {
			later = append(later, other.at)
		}
	}
	return policyRetains(b.pc.keep, b.at, later)
}

// policyRetains reports whether [keep], as configs/coffer.toml explains it, keeps a backup that has the given later ones.
func policyRetains(rules config.Keep, at time.Time, later []time.Time) bool {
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
	return retainsHourly(rules.HourlyDays(), at, later) ||
		isNewestOfRecent(rules.Daily, func(t time.Time) string { return t.Format(time.DateOnly) }) ||
		isNewestOfRecent(rules.Weekly, func(t time.Time) string { return fmt.Sprint(t.ISOWeek()) }) ||
		isNewestOfRecent(rules.Monthly, func(t time.Time) string { return t.Format("2006-01") })
}

// retainsHourly reports whether a backup is the last of its hour, and at most days+1 later days have backups.
func retainsHourly(days int, at time.Time, later []time.Time) bool {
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

// requiredBackups returns the backups of the user's folders that must exist on the disks that are plugged in.
func (w *world) requiredBackups() []*reportedBackup {
	return slices.DeleteFunc(slices.Clone(w.backups), func(b *reportedBackup) bool {
		return b.folder == dumpName || !w.drive(b.disk).plugged || !w.mustStay(b)
	})
}
