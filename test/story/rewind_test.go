//go:build linux

package story

// The verbs and oracles for undoing an attack or a deletion. They compare every file with the model.

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/app/cli"
	"coffer/app/sources"
	"coffer/app/space"
	"coffer/backup/report"
	"coffer/internal/disk"
	"coffer/internal/problem"
)

// gitFolder gets no old files from restore --missing as long as it exists.
const gitFolder = "docs/.git"

// attacks are the ways in which ransomware treats a file. Each returns the new name and content.
var attacks = []func(path string, i int) (string, string){
	func(path string, _ int) (string, string) { return path, noise() },
	func(path string, _ int) (string, string) { return path + ".locked", noise() },
	func(path string, i int) (string, string) {
		return fmt.Sprintf("%s/%d.x", filepath.Dir(path), i), noise()
	},
}

func isNoise(data string) bool { return strings.HasPrefix(data, noise()[:noiseHeader]) }

// encryptEverything encrypts every file in pics, starting with the hidden folders, and backups run during the attack.
// With the digits 0 and 1, the user does not react yet. Otherwise, they dismiss the alert (2), follow its advice (3 to
// 5), rewind to the time that they remember (6, 7), or recover on a new machine (8, 9).
func (w *world) encryptEverything(n int) {
	if !w.isReadyForAccident() {
		return
	}

	before := w.observe().files.backedUpWith(pics)
	lastGood := time.Now()
	w.sleep(2 * time.Second)
	w.recordAccident(slices.Collect(maps.Keys(before)))
	var last commandResult
	for _, inHidden := range []bool{true, false} {
		for i, path := range slices.Sorted(maps.Keys(before)) {
			if strings.Contains(path, "/.") == inHidden {
				w.write(path, "")
				w.write(pick(n, attacks...)(path, i))
			}
		}
		last = w.backup()
	}

	command := w.requireNotice(last, "ransomware")
	w.checkAlert()
	switch n {
	case 0, 1:
	case 2:
		w.dismiss(0)
		w.backup()
	case 3, 4, 5:
		w.rewindWith(command, pics, before)
		w.backup()
	case 6, 7:
		w.rewindWith([]string{"restore", "~/" + pics, "--at", lastGood.Format(time.DateTime), "--exact"}, pics, before)
		w.backup()
	default:
		w.withDiskCopies(func() {
			p, r := w.recover()
			w.checkRestore(r, p.home, docs, pics)
			if !hasGap(w.gaps(r), "unconfirmed", "no backup") {
				w.checkSameFiles("recover and its advice", w.readFiles(p.home, pics).backedUpWith(pics), before)
			}
		})
	}
}

// undelete deletes the album by accident, and follows the advice of the notification. Nothing else may react to the
// deletion: the backup succeeds, and the status stays as it was.
func (w *world) undelete(n int) {
	if !w.isReadyForAccident() || !w.albumIsHalf() {
		return
	}

	w.startService()
	w.sleep(3 * time.Minute)
	sign := w.readStatus().Headline.Symbol()
	w.stopService()

	before, photos := w.observe().files.backedUpWith(pics), w.photos()
	w.recordAccident(photos)
	for _, photo := range photos {
		w.write(photo, "")
	}
	command := w.requireNotice(w.backup(), "deleted")

	w.startService()
	w.sleep(pick(n, 3*time.Minute, 17*time.Minute))
	if st := w.readStatus(); sign == "✓" && st.Headline.Symbol() != sign {
		w.failf("a deletion changes the status", "%s", st.Headline)
	}
	w.stopService()

	r := w.coffer(append(command, "--json")...)
	w.checkGaps(r)
	w.touched(pics)
	w.checkSameFiles("restore --missing", w.observe().files.backedUpWith(pics), before)
	w.acceptFiles(pics)
}

// isReadyForAccident makes a backup, and reports whether the story is so simple that coffer must notice an accident in
// pics and know the right snapshot to return to.
func (w *world) isReadyForAccident() bool {
	complicated := w.accidents > 0 || w.clockBack || w.retiredWasUsed || w.picsUnmounted || w.hadUnreadable() || w.copiedDamage
	if complicated || w.anyDrive((*drive).isDamaged) || !isIn(w.album, pics) || w.photos() == nil {
		return false
	}

	w.stopService()

	// A backup without changes writes nothing, so it succeeds even on a full disk.
	return w.backup().status == cli.ExitOK && !w.anyDrive(func(d *drive) bool { return d.plugged && d.full })
}

// requireNotice returns the command that a backup's notice of this kind suggests. The backup must have succeeded.
func (w *world) requireNotice(r commandResult, kind report.GapKind) []string {
	w.requireCause(r, false)
	for _, notice := range w.notices(r) {
		if command := restoreCommand.FindStringSubmatch(notice.Hint.String()); notice.Kind == kind && command != nil {
			return strings.Fields(command[1])
		}
	}
	w.failf("a backup does not notice "+string(kind), "%s", r)
	return nil
}

// notices returns the warnings of a backup that do not make it incomplete.
func (w *world) notices(r commandResult) (all []report.Gap) {
	var result sources.BackupResult
	w.decode(r, &result)
	for _, s := range result.Backups {
		if s.Report != nil {
			all = append(all, s.Report.Notices...)
		}
	}
	return all
}

// checkAlert requires that an open alert makes the status bad, and that no backup of pics expires.
func (w *world) checkAlert() {
	w.startService()
	w.sleep(10 * time.Second)
	st := w.readStatus()
	isAlert := func(p problem.Problem) bool { return p.Kind == "ransomware" && p.Severity == problem.Error }
	if st.Headline.Symbol() != "!" || !slices.ContainsFunc(st.Problems, isAlert) {
		w.failf("status hides the ransomware alert", "%s", st.Headline)
	}
	w.stopService()

	var result space.ForgetResult
	w.decode(w.coffer("forget", "--dry-run", "--json"), &result)
	for _, t := range result.Targets {
		for _, b := range t.Deleted {
			if b.Folder == "~/"+pics {
				w.failf("a backup expires during an alert", "%s on %s", b.ID, t.Target)
			}
		}
	}
}

// earlierBackup chooses one of the backups that must exist, or nil if a restore in place cannot be checked exactly.
func (w *world) earlierBackup(n int) *reportedBackup {
	available := slices.DeleteFunc(w.requiredBackups(), func(b *reportedBackup) bool {
		return w.drive(b.disk).damaged || len(b.state.unreadable) > 0 || b.folder == nestedFolder
	})
	if len(available) == 0 || w.picsUnmounted || w.hasUnreadable() {
		return nil
	}

	w.stopService()
	b := available[n*len(available)/10]
	if w.needsFrom(b) {
		return nil
	}
	return b
}

// needsFrom reports whether coffer refuses to restore b without --from, because b is from a machine that the user's machine
// does not continue.
func (w *world) needsFrom(b *reportedBackup) bool {
	if !w.retiredWasUsed || b.pc == w.pc || w.pc.predecessors[b.pc] {
		return false
	}
	return w.coffer("restore", "~/"+b.folder, "--target", b.disk, "--at", b.id, "--dry-run").status == cli.ExitUsage
}

// rewind returns a folder to one of its backups. With an odd digit, the user then undoes this.
func (w *world) rewind(n int) {
	b := w.earlierBackup(n)
	if b == nil {
		return
	}

	command := []string{"restore", "~/" + b.folder, "--target", b.disk, "--at", b.id, "--exact"}
	if n%2 == 0 {
		w.rewindWith(command, b.folder, b.state.files.backedUpWith(b.folder))
		return
	}

	before := w.observe().files
	w.checkGaps(w.coffer(append(command, "--json")...))
	w.touched(b.folder)
	if !maps.Equal(w.observe().files, before) {
		w.mustRun("restore", "--undo")
		w.touched(b.folder)
		w.checkUndo(before)
	}
}

// rewindWith runs an exact restore. Afterwards, the folder must have exactly the wanted files, and each file that it
// had before must be in its place, in the later work or in Replaced.
func (w *world) rewindWith(command []string, folder string, want fileSet) {
	before := w.observe().files
	w.checkGaps(w.coffer(append(command, "--json")...))
	w.touched(folder)

	after := w.observe().files
	w.checkSameFiles("restore --exact", after.backedUpWith(folder), want)
	contents := slices.Collect(maps.Values(after))
	for path, data := range before {
		if !slices.Contains(contents, data) {
			w.failf("restore --exact destroys a file", "%s was %.20q", path, data)
		}
	}
	w.acceptFiles(folder)
}

// restoreMissing brings back the files of a backup that no longer exist. It must not touch the others, and it must
// succeed only if it has written something.
func (w *world) restoreMissing(n int) {
	b := w.earlierBackup(n)
	if b == nil {
		return
	}

	// The model ignores the busy log.
	hasLog := func() bool { return disk.Exists(filepath.Join(w.pc.home, busyLog)) }
	hadLog := hasLog()
	before := w.observe().files
	r := w.coffer("restore", "--json", "~/"+b.folder, "--target", b.disk, "--at", b.id, "--missing")
	gaps, _ := w.checkGaps(r)
	w.touched(b.folder)
	after := w.observe().files

	want := b.state.files.backedUpWith(b.folder)
	if skipsGit(gaps) {
		maps.DeleteFunc(want, func(path, _ string) bool { return isIn(path, gitFolder) })
	}
	maps.Copy(want, before.backedUpWith(b.folder))
	w.checkSameFiles("restore --missing", after.backedUpWith(b.folder), want)

	// For a predecessor's backup, it is a success to have found that nothing is missing.
	if maps.Equal(after, before) && hasLog() == hadLog && len(gaps) == 0 && b.pc == w.pc {
		w.failf("restore --missing succeeds without writing anything", "%s", r)
	}
	for _, path := range w.paths() {
		if before[path] == "" && after[path] != "" && !isNoise(after[path]) {
			w.recordEdit(path, after[path])
			w.partlyUndone = w.partlyUndone || w.destroyed[path] > 0
			w.restoredCopies = w.restoredCopies || slices.Contains(slices.Collect(maps.Values(before)), after[path])
		}
	}

	// By choosing one of a previous machine's backups, the user does without its later ones, except on offline disks.
	if b.pc != w.pc && w.partlyRecovered {
		w.giveUpOtherVersions(b.folder)
	}
}

// skipsGit reports whether a restore has skipped the files of the Git repository.
func skipsGit(gaps []report.Gap) bool {
	return slices.ContainsFunc(gaps, func(g report.Gap) bool { return g.Kind == "skipped" && strings.Contains(g.Text, gitFolder) })
}

// checkSameFiles requires that two states of a folder are equal, apart from Replaced and the later work.
func (w *world) checkSameFiles(who string, got, want fileSet) {
	all := maps.Clone(got)
	maps.Copy(all, want)
	for _, path := range slices.Sorted(maps.Keys(all)) {
		if got[path] != want[path] && !strings.Contains(path, "/Replaced/") && !strings.Contains(path, "/Later work ") {
			w.failf("after "+who+", a file differs", "%s is %.20q, not %.20q", path, got[path], want[path])
		}
	}
}

// acceptFiles records that the user wants a folder as it is now.
func (w *world) acceptFiles(folder string) {
	files := w.observe().files
	for _, path := range w.paths() {
		if isIn(path, folder) && w.readable(path) {
			w.recordEdit(path, files[path])
		}
	}
}

// isLeftToUser reports whether a file was destroyed by an accident for which coffer owes no correct advice. Its
// warnings are heuristics that look back 30 days and name a single snapshot, so they must be right only for a single
// recent accident with all disks at hand. Otherwise, the user picks the time, which the other oracles check.
func (w *world) isLeftToUser(path string, lastSaved int) bool {
	const lookback = 30 * 24 * time.Hour
	simple := w.accidents == 1 && time.Since(w.accidentAt) < lookback && !w.clockBack && !w.partlyRecovered &&
		!w.anyDrive((*drive).isOffline) && !w.anyDrive((*drive).isDamaged) && !w.historyShortened &&
		!w.partlyUndone && !w.restoredCopies && !w.deletionMasked
	return lastSaved <= w.destroyed[path] && !simple
}
