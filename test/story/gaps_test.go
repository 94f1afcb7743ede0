//go:build linux

package story

// The verbs and oracles for what a backup could not read, and for what a new machine has not restored. coffer must
// mention both, and say nothing untrue about them.

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"coffer/app/cli"
	"coffer/backup/report"
	"coffer/internal/problem"
	"coffer/machine/catalog"
	"coffer/test/clitest"
)

// incompleteVerbs are the verbs that leave snapshots or machines incomplete, or that show this. Those bugs need several of
// them in one story, which would be rare if it drew from all verbs.
var incompleteVerbs = []string{
	"card", "eject", "stick", "scrap", "lock", "jot", "shutdown", "renew", "untarget", "crypt", "battery",
	"lose", "nofiles", "onedisk", "spare", "status", "wait", "restore", "drill", "heirs", "at", "byid",
}

var (
	// flakyPaths are the paths that a backup may be unable to read, because they are unmounted or locked.
	flakyPaths = []string{sdCard, usbStick, lockedFolder, lockedFile}

	// flakyFiles contains their files.
	flakyFiles = []string{sdCardPhoto, sdCard + "/h", usbStick + "/i", usbStick + "/j", lockedFolder + "/k", lockedFolder + "/l", lockedFile}
)

// flakyPathOf returns the flaky path that contains path, or "".
func flakyPathOf(path string) string {
	for _, flaky := range flakyPaths {
		if isIn(path, flaky) {
			return flaky
		}
	}
	return ""
}

func isMountPoint(flaky string) bool { return flaky == sdCard || flaky == usbStick }

// simulateFlakyPaths tells the simulation which flaky paths are mount points, and which ones cannot be opened.
func (w *world) simulateFlakyPaths() {
	mounts, denied := make(map[uint64]bool), make(map[uint64]bool)
	for _, p := range []*pc{w.pc, w.retired, w.active} {
		if p == nil {
			continue
		}
		for _, flaky := range flakyPaths {
			info, err := os.Stat(filepath.Join(p.home, flaky))
			if errors.Is(err, fs.ErrNotExist) {
				continue
			}
			w.must(err)

			inode := info.Sys().(*syscall.Stat_t).Ino
			mounts[inode] = isMountPoint(flaky) && !p.plain[flaky] && !p.unreadable[flaky]
			denied[inode] = !isMountPoint(flaky) && p.unreadable[flaky]
		}
	}
	w.sim.locked(func() { w.sim.mounts, w.sim.denied = mounts, denied })
}

// toggleReadable unmounts or locks a flaky path, or makes it readable again.
func (w *world) toggleReadable(flaky string) {
	if isMountPoint(flaky) && (w.picsUnmounted || w.pc.plain[flaky]) {
		return
	}

	// A backup would not even try to open a file that has not changed.
	if !isMountPoint(flaky) && !w.pc.unreadable[flaky] {
		w.edit(flakyFiles[slices.IndexFunc(flakyFiles, func(path string) bool { return isIn(path, flaky) })])
	}

	w.massChange = true // a backup may stay for the sake of the flaky path
	for _, d := range w.drives {
		d.causes = append(d.causes, openCause{cause: unreadablePath, folder: filepath.Dir(flaky), path: flaky})
	}
	w.swapReadable(flaky)
}

func (w *world) swapReadable(flaky string) {
	if isMountPoint(flaky) {
		w.swapMount(flaky, w.pc.unreadable[flaky])
	}
	if w.pc.unreadable[flaky] {
		delete(w.pc.unreadable, flaky)
	} else {
		w.pc.unreadable[flaky] = true
	}
	w.touched(flaky)
}

// eject is like toggleReadable, but the mount point disappears with the disk.
func (w *world) eject(disk string) {
	w.toggleReadable(disk)
	if w.pc.unreadable[disk] && !w.picsUnmounted {
		w.must(os.RemoveAll(filepath.Join(w.pc.home, disk)))
	}
}

// retireDisk dismisses a disk that is not mounted. The next backup must not mention it.
func (w *world) retireDisk(n int) {
	disk := pick(n, sdCard, usbStick)
	if !w.pc.unreadable[disk] || !w.pc.wasRead[disk] || w.picsUnmounted || !w.anyDrive((*drive).isHealthy) {
		return
	}

	w.backup()
	w.dismissDisk(disk)
	if r := w.backup(); slices.ContainsFunc(w.gaps(r), func(g report.Gap) bool { return mentionsPath(g.Text, disk) }) {
		w.failf("a backup misses a disk that was given up", "%s", r)
	}
}

func (w *world) dismissDisk(disk string) {
	w.mustRun("dismiss", "--missing-disk", "~/"+disk, "--yes")
	w.must(os.RemoveAll(filepath.Join(w.pc.home, "unmounted "+filepath.Base(disk))))
	delete(w.pc.unreadable, disk)
	delete(w.pc.wasRead, disk)
	w.endInheritedDisk(disk)
	w.pc.plain[disk] = true
	w.touched(disk)
	w.acceptFiles(disk)
}

// hasUnreadable reports whether a flaky path of the user's machine is unmounted or locked.
func (w *world) hasUnreadable() bool { return len(w.pc.unreadable) > 0 }

// hadUnreadable reports whether the newest backup on a disk may have been unable to read a flaky path.
func (w *world) hadUnreadable() bool { return slices.ContainsFunc(flakyPaths, w.wasUnreadable) }

// everUnreadable reports whether any backup may have been unable to read a flaky path.
func (w *world) everUnreadable() bool {
	return slices.ContainsFunc(w.states, func(m *machineState) bool { return len(m.unreadable) > 0 })
}

func (w *world) wasUnreadable(flaky string) bool {
	return w.pc.unreadable[flaky] || slices.Contains(w.pc.inheritedDisks, flaky) || w.anyDrive(func(d *drive) bool {
		return slices.ContainsFunc(d.causes, func(c openCause) bool { return c.path == flaky })
	})
}

// lacksFlakyPath reports whether the user's machine lacks any flaky path.
func (w *world) lacksFlakyPath() bool { return slices.ContainsFunc(flakyPaths, w.lacks) }

// lacks reports whether a flaky path is unreadable, or was unreadable and has not reached the new machine.
func (w *world) lacks(flaky string) bool {
	return w.pc.unreadable[flaky] || w.retired != nil && w.wasUnreadable(flaky) && len(w.observe().files.in(flaky)) == 0
}

// mentionsPath reports whether a text contains a flaky path.
func mentionsPath(text, flaky string) bool { return strings.Contains(text, "/"+filepath.Base(flaky)) }

// moveToOneDisk replaces the user's machine by one with all files on a single disk. The user then deletes a photo.
func (w *world) moveToOneDisk(n int) {
	if w.replaceMachineWith(nil) {
		w.set(pick(n, flakyFiles[:4]...), "")
	}
}

// renewKey replaces the key, and deletes the old key's backups as soon as there are new ones.
func (w *world) renewKey(int) {
	w.replaceKey(0)
	w.backup()
	w.forgetOldKey(0)
}

// bootWithFlatBattery makes two backups, and then one with a clock that is far behind. Then the user asks for a time
// before the second one.
func (w *world) bootWithFlatBattery(n int) {
	for range 2 {
		w.edit("docs/a")
		w.backup()
	}

	right := time.Now().Add(time.Hour)
	w.setClockBack(n)
	w.afterBoot = func() {
		w.edit("docs/a")
		w.backup()
		w.restoreAt(n)
		if n%2 == 0 {
			w.nextBoot = right
		}
	}
}

// encryptOnPurpose lets the user encrypt their own album, dismiss the false alarm and go on working. The album is
// less than half of its folder.
func (w *world) encryptOnPurpose(int) {
	if w.accidents > 0 || len(w.photos()) != smallAlbum || !isIn(w.album, pics) || w.hasUnreadable() {
		return
	}

	for i := range smallAlbum {
		w.edit(fmt.Sprint("pics/notes/", i))
	}
	w.backup()
	w.encryptAlbum(0)
	w.dismiss(0)
	w.edit("pics/e")
	w.backup()
}

// workOnRetired keeps the replaced machine in use, as if the recovery had only been a drill. The new machine must
// notice. From the digit 5 on, the user then says that both are in use, and it must stop pinging the other's monitor.
func (w *world) workOnRetired(n int) {
	if w.retired == nil && !w.replaceMachine() {
		return
	}
	w.backup()

	saved := w.backUpRetired()
	sameDisks := !w.anyDrive((*drive).isOffline) && !w.anyDrive((*drive).isFailing)

	// A machine that had made no backup is nobody's predecessor.
	preceded := slices.ContainsFunc(w.backups, func(b *reportedBackup) bool {
		return b.pc == w.retired && b.folder == docs && !b.mayBeDeleted && w.drive(b.disk).plugged
	})
	if !saved || !preceded || !sameDisks || len(w.paperKeys) > 1 || w.bothInUse || !w.pc.predecessors[w.retired] {
		return
	}
	w.backup()
	problems := w.problems()
	if !slices.ContainsFunc(problems, isUnrestored) {
		w.failf("status hides that the replaced machine is still in use", "%s", formatProblems(problems))
	}
	if n < 5 {
		return
	}

	w.mustRun("dismiss", "--both-in-use")
	w.bothInUse = true
	w.acceptAllFiles()
	w.backUpRetired()
	w.startService()
	w.sleep(3 * time.Minute)
	w.stopService()
	if len(w.sim.pings) > 0 {
		w.failf("a second machine pings the monitor of the first", "%v", w.sim.pings)
	}
}

// switchToRetired prepares for a backup of the replaced machine, which may still be unable to read some flaky paths.
func (w *world) switchToRetired() {
	w.retiredWasUsed = true
	w.retiredStates = append(w.retiredStates, w.retired.finalState)
	w.recordCause(retiredBackup)
	for flaky := range w.retired.unreadable {
		for _, d := range w.drives {
			d.causes = append(d.causes, openCause{cause: retiredBackup, folder: filepath.Dir(flaky), path: flaky})
		}
	}
	w.switchTo(w.retired)
}

// backUpRetired changes a file on the replaced machine that the model ignores, and reports whether its backup succeeds.
func (w *world) backUpRetired() bool {
	w.switchToRetired()
	defer w.switchTo(w.pc)

	w.sequence++
	w.must(os.WriteFile(filepath.Join(w.retired.home, busyLog), fmt.Append(nil, w.sequence), 0o600))
	return w.coffer("backup").status == cli.ExitOK
}

// stoppedBackup describes the disks after a backup has ended with a checkpoint on each of them.
type stoppedBackup struct {
	folder    string
	snapshots int // the number that had been stored by then
	disks     []string
}

// recordStopped records the checkpoints that the service has written while it read a file. They follow the given number
// of snapshots.
func (w *world) recordStopped(file string, before int) {
	stored := w.sim.storedSnapshots()
	folder, _, _ := strings.Cut(file, "/")
	w.stopped = &stoppedBackup{folder: folder, snapshots: len(stored)}
	for _, s := range stored[before:] {
		w.stopped.disks = append(w.stopped.disks, s.disk)
	}
}

// onlyCheckpoint reports whether the newest snapshot of folder on every disk is a checkpoint.
func (w *world) onlyCheckpoint(folder string) bool {
	s := w.stopped
	if s == nil || s.folder != folder || s.snapshots != len(w.sim.storedSnapshots()) || len(w.paperKeys) > 1 {
		return false
	}

	// A new machine's first checkpoint does not take the place of its predecessor's complete backup.
	return !w.anyDrive(func(d *drive) bool {
		follows := func(b *reportedBackup) bool { return b.pc == w.pc && b.folder == folder && b.disk == d.name }
		return !slices.Contains(s.disks, d.name) || d.damaged || w.pcCount > 1 && !slices.ContainsFunc(w.backups, follows)
	})
}

// unreadableInAll reports whether no backup that a restore can choose has read a flaky path that its machine knew.
func (w *world) unreadableInAll(flaky string) bool {
	if !w.pc.wasRead[flaky] || w.retiredWasUsed || w.theft {
		return false
	}
	return !w.anyDrive(func(d *drive) bool {
		last := d.last[filepath.Dir(flaky)]
		wasRead := func(m *machineState) bool { return !m.unreadable[flaky] }
		return d.plugged && (d.damaged || last == nil || slices.ContainsFunc(w.states[last.index:], wasRead))
	})
}

// checkExceptions requires that a restore of the newest backups mentions what they could not read, and that it does not
// pass a checkpoint off as a complete backup.
func (w *world) checkExceptions(r commandResult, got fileSet, folders []string) {
	w.checkNotes(r, got)
	said := append(w.gaps(r), w.notes(r)...)
	if hasGap(said, "unconfirmed", "replaced key") {
		return
	}

	for _, folder := range folders {
		if len(got.in(folder)) == 0 {
			continue
		}
		if w.onlyCheckpoint(folder) && !hasGap(said, "unfinished") && !r.choseBranch {
			w.failf(r.name+" hides that the backup was interrupted", "%s: %s", folder, r)
		}
		for _, flaky := range flakyPaths {
			named := slices.ContainsFunc(said, func(g report.Gap) bool { return mentionsPath(g.Text, flaky) })
			if isIn(flaky, folder) && w.unreadableInAll(flaky) && !named {
				w.failf(r.name+" hides that the backup could not read a path", "%s: %s", flaky, r)
			}
		}
	}
}

// notes returns the remarks of a restore or a recovery that do not make it incomplete.
func (w *world) notes(r commandResult) []report.Gap {
	var result struct {
		Notes    []report.Gap
		Restored []catalog.RestoreResult
	}
	w.decode(r, &result)
	for _, restored := range result.Restored {
		result.Notes = append(result.Notes, restored.Notes...)
	}
	return result.Notes
}

// checkNotes requires that each flaky path which a restore calls an earlier copy is one, and is from the time that it
// states.
func (w *world) checkNotes(r commandResult, got fileSet) {
	for _, g := range append(w.gaps(r), w.notes(r)...) {
		if g.Kind != "outdated" && g.Kind != "newer" {
			continue
		}

		// The model has neither the files of a replaced machine, nor a single timeline after the clock went back.
		if g.Time.IsZero() || w.retiredWasUsed || w.clockBack || w.copiedDamage || w.anyDrive((*drive).isDamaged) {
			continue
		}
		for _, flaky := range flakyPaths {
			// The date is that of the disk's copy. What the user writes to its bare mount point is backed up as well.
			orLater := strings.Contains(g.Text, "or later") || slices.Contains(w.pc.inheritedDisks, flaky)
			if mentionsPath(g.Text, flaky) && !w.couldRead(flaky, got.in(flaky), g.Time, orLater) {
				w.failf(r.name+" states a wrong date for an earlier copy", "%.20v at %s: %s", got.in(flaky), g.Time, g.Text)
			}
		}
	}
}

// couldRead reports whether a backup at the given time, or optionally a later one, would have found files in flaky.
func (w *world) couldRead(flaky string, files fileSet, at time.Time, orLater bool) bool {
	for i, m := range w.states {
		ended := i+1 < len(w.states) && w.states[i+1].at.Before(at.Add(-time.Second))
		if (orLater || !m.at.After(at)) && !ended && !m.unreadable[flaky] && maps.Equal(m.files.in(flaky), files) {
			return true
		}
	}
	return false
}

// checkFlakyPaths checks the restore of a backup of folder that was made in the state m. Each flaky path that it could
// read must be as it was then, and each file of another flaky path must be a version that the user has had.
func (w *world) checkFlakyPaths(r commandResult, got fileSet, folder string, m *machineState) {
	w.checkNotes(r, got)
	gaps := w.gaps(r)
	said := append(w.notes(r), gaps...)
	for _, flaky := range flakyPaths {
		if filepath.Dir(flaky) != folder {
			continue
		}

		named := slices.ContainsFunc(said, func(g report.Gap) bool { return mentionsPath(g.Text, flaky) })
		if m.unreadable[flaky] && len(got.in(flaky)) > 0 && !named {
			w.failf("a restore by ID hides that the backup could not read a path", "%s: %s", flaky, r)
		}

		want := withoutNamed(m.files.in(flaky), gaps)
		if !m.unreadable[flaky] && len(want) > 0 && !maps.Equal(withoutNamed(got.in(flaky), gaps), want) {
			w.failf("a path that was read is restored as something else", "%.20v, not %.20v", got.in(flaky), want)
		}
		for path, data := range got.in(flaky) {
			if !slices.ContainsFunc(w.states, func(earlier *machineState) bool { return earlier.files[path] == data }) {
				w.failf("a path is restored as something that it never was", "%s is %.20q", path, data)
			}
		}
	}
}

// checkAdvice requires that advice has not spoiled a file that was correct before.
func (w *world) checkAdvice(promised savedVersions, folders []string, before fileSet, results []fileSet) {
	for _, path := range w.unsatisfied(promised, results) {
		wanted := slices.ContainsFunc(folders, func(folder string) bool { return isIn(path, folder) })
		if wanted && w.satisfies(path, before[path], promised[path]) {
			w.failf("advice spoils a correct file", "%s was %.20q, and is %.20q", path, before[path], results[len(results)-1][path])
		}
	}
}

// problems types "coffer status".
func (w *world) problems() problem.List {
	var result clitest.Status
	w.decode(w.coffer("status", "--json"), &result)
	return result.Problems
}

func formatProblems(problems problem.List) (text string) {
	for _, p := range problems {
		text += fmt.Sprintf("\n%s: %s %s", p.Kind, p.Text, p.Hint)
	}
	return text
}

func isUnrestored(p problem.Problem) bool { return p.Kind == "unrestored" }

// onlineBackupPCs returns the machines that have a backup on a connected disk, and their predecessors.
func (w *world) onlineBackupPCs() map[*pc]bool {
	makers := make(map[*pc]bool)
	for _, b := range w.backups {
		if !b.mayBeDeleted && w.drive(b.disk).plugged {
			makers[b.pc] = true
			maps.Copy(makers, b.pc.predecessors)
		}
	}
	return makers
}

// unrestored returns the files whose last version only a predecessor has had, and has saved on a connected disk. Of a flaky
// path, only a restore says that another backup has a later copy.
func (w *world) unrestored() (paths []string) {
	if w.theft || len(w.paperKeys) > 1 || w.retiredWasUsed {
		return nil
	}

	now := w.observe()
	for _, b := range w.backups {
		d := w.drive(b.disk)
		if !w.pc.predecessors[b.pc] || b.mayBeDeleted || !d.isHealthy() || b.folder == nestedFolder {
			continue
		}
		for path, sequence := range b.state.versionsIn(b.folder) {
			last := w.versions[path][len(w.versions[path])-1]
			wanted := last.sequence == sequence && last.data != "" && w.destroyed[path] < sequence
			if wanted && now.files[path] != last.data && flakyPathOf(path) == "" && w.readable(path) && !strings.HasSuffix(path, ".raw") {
				paths = append(paths, path)
			}
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// checkStatusMentions requires that the status mentions the files that were never restored, and those that backups cannot read.
func (w *world) checkStatusMentions(problems problem.List) {
	if paths := w.unrestored(); len(paths) > 0 && !slices.ContainsFunc(problems, isUnrestored) {
		w.failf("status hides files that were never restored", "%v: %s", paths, formatProblems(problems))
	}

	// Only a backup finds out that a flaky path cannot be read.
	now := w.observe()
	for _, flaky := range flakyPaths {
		noticed := w.anyDrive(func(d *drive) bool { return d.isHealthy() && d.last[filepath.Dir(flaky)] == now })
		mentions := func(p problem.Problem) bool {
			return mentionsPath(p.Text, flaky) || p.Kind == "unreadable" && !isMountPoint(flaky)
		}
		if now.unreadable[flaky] && w.pc.wasRead[flaky] && noticed && !w.picsUnmounted && !slices.ContainsFunc(problems, mentions) {
			w.failf("status hides a path that backups cannot read", "%s: %s", flaky, formatProblems(problems))
		}
	}
}

// dismissCommand matches the command that ends a question about a predecessor's backup.
var dismissCommand = regexp.MustCompile(`coffer (dismiss --unrestored \S+)`)

// recordInheritedDisks records the disks that a restored backup was missing, because the new machine now waits for them.
func (w *world) recordInheritedDisks(gaps []report.Gap) {
	for _, disk := range []string{sdCard, usbStick} {
		if slices.ContainsFunc(gaps, func(g report.Gap) bool { return g.Kind == "not mounted" && mentionsPath(g.Text, disk) }) {
			w.pc.inheritedDisks = append(w.pc.inheritedDisks, disk)
		}
	}
}

// endInheritedDisk records that the user's machine no longer waits for a disk of its predecessor. The backups that it has made
// meanwhile still lack the disk.
func (w *world) endInheritedDisk(disk string) {
	if !slices.Contains(w.pc.inheritedDisks, disk) {
		return
	}

	w.pc.inheritedDisks = slices.DeleteFunc(w.pc.inheritedDisks, func(other string) bool { return other == disk })
	missed := openCause{cause: unreadablePath, folder: filepath.Dir(disk), path: disk}
	for _, d := range w.drives {
		d.causes = append(d.causes, missed)
		if d.clone != nil {
			d.clone.causes = append(d.clone.causes, missed)
		}
	}
}

// answerStatus makes a backup on a new machine, and answers each question of its status about unrestored files. The digit
// selects what the user does before dismissing each backup: get the missing files, restore everything, or nothing.
func (w *world) answerStatus(n int) {
	if w.retired == nil {
		return
	}

	w.stopService()
	w.backup()
	problems := w.problems()
	w.checkStatusMentions(problems)
	if w.picsUnmounted || w.hasUnreadable() || w.anyDrive((*drive).isFailing) {
		return
	}

	wanted, before := w.unrestored(), w.observe().files
	answered := make(map[string]bool)
	for {
		i := slices.IndexFunc(problems, isUnrestored)
		if i < 0 {
			break
		}

		p := problems[i]
		hint := p.Hint.String()
		if answered[hint] {
			w.failf("a dismissed backup is still reported", "%s", formatProblems(problems))
		}
		answered[hint] = true

		// The user wants nothing from a machine that is still in use, whose files are offered only in a separate folder. If the
		// clock has gone back, the last backup of a retired machine may look like that too.
		inUse := strings.Contains(hint, " --to DIR")
		if inUse && w.clockBack {
			to := w.newFolder("restored")
			w.coffer(append(splitCommand(restoreCommand.FindStringSubmatch(hint)[1]), to)...) // the match ends with --to
			offered := w.readFiles(to, docs, pics)
			wanted = slices.DeleteFunc(wanted, func(path string) bool { return offered[path] != "" })
		}
		if commands := restoreCommand.FindAllStringSubmatch(hint, -1); n%3 < 2 && !inUse {
			gaps := w.follow(commands[n%3][1])
			if hasGap(gaps, "skipped") {
				wanted = slices.DeleteFunc(wanted, func(path string) bool { return isIn(path, gitFolder) })
			}
			w.recordInheritedDisks(gaps)
		}
		w.mustRun(splitCommand(dismissCommand.FindStringSubmatch(hint)[1])...)
		problems = w.problems()
	}
	if len(answered) == 0 {
		return
	}

	after := w.observe().files
	for path, data := range before {
		if n%3 != 1 && after[path] != data {
			w.failf("an answer that should replace nothing changes a file", "%s was %.20q, and is %.20q", path, data, after[path])
		}
	}
	for _, path := range wanted {
		folder, name, _ := strings.Cut(path, "/")
		later, _ := filepath.Glob(filepath.Join(w.pc.home, folder, "Later work *", name))
		if n%3 != 2 && after[path] == "" && len(later) == 0 {
			w.failf("a file is missing after the advice of the status", "%s", path)
		}
	}
	w.giveUpOtherVersions(docs)
	w.giveUpOtherVersions(pics)
	w.backup()
}

// giveUpOtherVersions records that the user does without the other versions that earlier machines have of the files in a folder.
// That does not apply to those that only an offline disk has.
func (w *world) giveUpOtherVersions(folder string) {
	files, offline, visible := w.observe().files, w.savedOn((*drive).isOffline), w.savedOnline()
	for _, path := range w.paths() {
		if isIn(path, folder) && w.readable(path) && offline[path] <= visible[path] {
			w.recordEdit(path, files[path])
		}
	}
}

// leftInBackup returns the versions that a restore with --missing has left in its backup, because dir has other ones.
// The user knows where they are, and only they can tell which of the two they want.
func (w *world) leftInBackup(command, dir string, folders []string) fileSet {
	args := slices.DeleteFunc(splitCommand(command), func(arg string) bool { return arg == "--missing" })
	if i := slices.Index(args, "--to"); i >= 0 {
		args = slices.Delete(args, i, i+2)
	}
	to := w.newFolder("restored")
	w.coffer(append(args, "--to", filepath.Join(to, filepath.Dir(strings.TrimPrefix(args[1], "~/"))))...)

	have, left := w.readFiles(dir, folders...), w.readFiles(to, folders...)
	maps.DeleteFunc(left, func(path, data string) bool { return have[path] == "" || have[path] == data })
	for path, data := range left {
		file := filepath.Join(dir, path)
		w.active.replaced[file] = append(w.active.replaced[file], data)
	}
	return left
}
