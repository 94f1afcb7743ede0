//go:build linux

package main

// The verbs and oracles for what a backup could not read, and for what a new machine has not restored. coffer must
// mention both, say nothing untrue about them, and stop warning once the user has followed its advice.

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

	"coffer/backup/report"
	"coffer/internal/problem"
	"coffer/machine/history"
)

// gapVerbs are the verbs that leave snapshots or machines incomplete, or that show this. Those bugs need several of
// them in one story, which would be rare if it drew from all verbs.
var gapVerbs = []string{
	"card", "eject", "stick", "scrap", "lock", "jot", "shutdown", "renew", "untarget", "crypt", "battery",
	"lose", "nofiles", "onedisk", "spare", "status", "wait", "restore", "drill", "heirs", "at", "byid",
}

var (
	// parts are the paths that a backup may be unable to read.
	parts = []string{card, stick, taxes, ledger}

	// inParts contains their files.
	inParts = []string{cardPhoto, card + "/h", stick + "/i", stick + "/j", taxes + "/k", taxes + "/l", ledger}
)

// partOf returns the part that contains path, or "".
func partOf(path string) string {
	for _, part := range parts {
		if isIn(path, part) {
			return part
		}
	}
	return ""
}

func isDisk(part string) bool { return part == card || part == stick }

// simulateParts tells the simulation which parts are mount points, and which ones cannot be opened.
func (w *world) simulateParts() {
	mounts, denied := make(map[uint64]bool), make(map[uint64]bool)
	for _, p := range []*pc{w.pc, w.retired, w.seat} {
		if p == nil {
			continue
		}
		for _, part := range parts {
			info, err := os.Stat(filepath.Join(p.home, part))
			if errors.Is(err, fs.ErrNotExist) {
				continue
			}
			w.must(err)

			inode := info.Sys().(*syscall.Stat_t).Ino
			mounts[inode] = isDisk(part) && !p.plain[part] && !p.unread[part]
			denied[inode] = !isDisk(part) && p.unread[part]
		}
	}
	w.sim.locked(func() { w.sim.mounts, w.sim.denied = mounts, denied })
}

// togglePart unmounts or locks a part, or makes it readable again.
func (w *world) togglePart(part string) {
	if isDisk(part) && (w.picsAway || w.pc.plain[part]) {
		return
	}

	// A backup would not even try to open a file that has not changed.
	if !isDisk(part) && !w.pc.unread[part] {
		w.edit(inParts[slices.IndexFunc(inParts, func(path string) bool { return isIn(path, part) })])
	}

	w.massChange = true // a backup may stay for the sake of the part
	for _, d := range w.drives {
		d.causes = append(d.causes, openCause{cause: unreadPart, folder: filepath.Dir(part), part: part})
	}
	w.swapPart(part)
}

func (w *world) swapPart(part string) {
	if isDisk(part) {
		w.swapMount(part, w.pc.unread[part])
	}
	if w.pc.unread[part] {
		delete(w.pc.unread, part)
	} else {
		w.pc.unread[part] = true
	}
	w.touched(part)
}

// eject is like togglePart, but the mount point disappears with the disk.
func (w *world) eject(disk string) {
	w.togglePart(disk)
	if w.pc.unread[disk] && !w.picsAway {
		w.must(os.RemoveAll(filepath.Join(w.pc.home, disk)))
	}
}

// scrapDisk gives up a disk that is not mounted. The next backup must be silent about it.
func (w *world) scrapDisk(n int) {
	disk := pick(n, card, stick)
	if !w.pc.unread[disk] || !w.pc.known[disk] || w.picsAway || !w.anyDrive((*drive).isSound) {
		return
	}

	w.backup()
	w.giveUpDisk(disk)
	if r := w.backup(); slices.ContainsFunc(w.gaps(r), func(g report.Gap) bool { return names(g.Text, disk) }) {
		w.complain("a backup misses a disk that was given up", "%s", r)
	}
}

func (w *world) giveUpDisk(disk string) {
	w.mustType("dismiss", "--missing-disk", "~/"+disk, "--yes")
	w.must(os.RemoveAll(filepath.Join(w.pc.home, "unmounted "+filepath.Base(disk))))
	delete(w.pc.unread, disk)
	delete(w.pc.known, disk)
	w.pc.plain[disk] = true
	w.touched(disk)
	w.keepFiles(disk)
}

// hasUnread reports whether a part of the user's machine is unmounted or locked.
func (w *world) hasUnread() bool { return len(w.pc.unread) > 0 }

// hadUnread reports whether the newest backup on a disk may have been unable to read a part.
func (w *world) hadUnread() bool { return slices.ContainsFunc(parts, w.wasUnread) }

// everUnread reports whether any backup may have been unable to read a part.
func (w *world) everUnread() bool {
	return slices.ContainsFunc(w.moments, func(m *moment) bool { return len(m.unread) > 0 })
}

func (w *world) wasUnread(part string) bool {
	return w.pc.unread[part] || w.anyDrive(func(d *drive) bool {
		return slices.ContainsFunc(d.causes, func(c openCause) bool { return c.part == part })
	})
}

// lacksPart reports whether the user's machine lacks any part.
func (w *world) lacksPart() bool { return slices.ContainsFunc(parts, w.lacks) }

// lacks reports whether a part is unread, or was unread and has not reached the new machine.
func (w *world) lacks(part string) bool {
	return w.pc.unread[part] || w.retired != nil && w.wasUnread(part) && len(w.observe().files.in(part)) == 0
}

// explainsUnread reports whether a warning about unread files is true of each part that it names.
func (w *world) explainsUnread(text string) bool {
	return w.hadUnread() && !slices.ContainsFunc(parts, func(part string) bool { return names(text, part) && !w.wasUnread(part) })
}

// names reports whether a text contains the path of a part.
func names(text, part string) bool { return strings.Contains(text, "/"+filepath.Base(part)) }

// moveToOneDisk replaces the user's machine by one that has all her files on a single disk. She then deletes a photo.
func (w *world) moveToOneDisk(n int) {
	if w.takeOverWith(nil) {
		w.set(pick(n, inParts[:4]...), "")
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

// encryptOnPurpose lets the user encrypt her album herself, dismiss the false alarm and go on working. The album is
// less than half of its folder.
func (w *world) encryptOnPurpose(int) {
	if w.accidents > 0 || len(w.photos()) != smallAlbum || !isIn(w.album, pics) || w.hasUnread() {
		return
	}

	for i := range smallAlbum {
		w.edit(fmt.Sprint("pics/notes/", i))
	}
	w.backup()
	w.ransom(0)
	w.dismiss(0)
	w.edit("pics/e")
	w.backup()
}

// alarmIsSettled reports whether every backup that a restore can choose knows that the user has dismissed the last
// alarm. Since malware can dismiss too, that never settles an alarm about most of a folder.
func (w *world) alarmIsSettled() bool {
	if w.dismissedAt == 0 || w.explainsAlert() || !w.dismissedAlert || w.accidents > 1 || w.hadTwin || w.partlyRecovered {
		return false
	}

	// The last clean backup that is left may be from a time when the album was most of its folder.
	if w.historyShortened && w.pcCount > 1 {
		return false
	}

	then := w.moments[w.dismissedAt].files
	noisy := 0
	for _, data := range then {
		if isNoise(data) {
			noisy++
		}
	}
	unaware := func(d *drive) bool {
		last := d.last[pics]
		return d.damaged || !d.target || last == nil || maps.Equal(last.files.in(pics), then.in(pics)) || last.index < w.dismissedAt
	}
	return 2*noisy < len(then.own(pics)) && !w.anyDrive(unaware)
}

// workOnRetired keeps the replaced machine in use, as if the recovery had only been a drill. The new machine must
// notice. From the digit 5 on, the user then says that both are in use, and it must stop pinging the other's monitor.
func (w *world) workOnRetired(n int) {
	if w.retired == nil && !w.takeOver() {
		return
	}
	w.backup()

	saved := w.backUpRetired()
	sameDisks := !w.anyDrive((*drive).inDrawer) && !w.anyDrive((*drive).faulty)

	// A machine that had made no backup is nobody's predecessor.
	preceded := slices.ContainsFunc(w.backups, func(b *madeBackup) bool {
		return b.maker == w.retired && b.folder == docs && !b.abandoned && w.drive(b.disk).plugged
	})
	if !saved || !preceded || !sameDisks || len(w.papers) > 1 || w.bothInUse || !w.pc.predecessors[w.retired] {
		return
	}
	w.backup()
	problems := w.problems()
	if !slices.ContainsFunc(problems, isUnrestored) {
		w.complain("status hides that the replaced machine is still in use", "%s", describe(problems))
	}
	if n < 5 {
		return
	}

	w.mustType("dismiss", "--both-in-use")
	w.bothInUse = true
	w.giveUp()
	w.backUpRetired()
	w.startService()
	w.sleep(3 * time.Minute)
	if problems := w.problems(); w.pcCount == 2 && slices.ContainsFunc(problems, isUnrestored) {
		w.complain("status asks again about a machine that stays in use", "%s", describe(problems))
	}
	w.stopService()
	if len(w.sim.pings) > 0 {
		w.complain("a second machine pings the monitor of the first", "%v", w.sim.pings)
	}
}

// sitAtRetired prepares for a backup of the replaced machine, which may still be unable to read some parts.
func (w *world) sitAtRetired() {
	w.hadTwin = true
	w.noteCause(twinBackup)
	for part := range w.retired.unread {
		for _, d := range w.drives {
			d.causes = append(d.causes, openCause{cause: twinBackup, folder: filepath.Dir(part), part: part})
		}
	}
	w.sitAt(w.retired)
}

// backUpRetired changes a file on the replaced machine that the record ignores, and reports whether its backup succeeds.
func (w *world) backUpRetired() bool {
	w.sitAtRetired()
	defer w.sitAt(w.pc)

	w.sequence++
	w.must(os.WriteFile(filepath.Join(w.retired.home, busyLog), fmt.Append(nil, w.sequence), 0o600))
	return w.coffer("backup").status == exitOK
}

// stoppedBackup describes the disks after a backup has ended with a checkpoint on each of them.
type stoppedBackup struct {
	folder    string
	snapshots int // the number that had been stored by then
	disks     []string
}

// noteStopped records the checkpoints that the service has written while it read a file. They follow the given number
// of snapshots.
func (w *world) noteStopped(file string, before int) {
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
	if s == nil || s.folder != folder || s.snapshots != len(w.sim.storedSnapshots()) || len(w.papers) > 1 {
		return false
	}

	// A new machine's first checkpoint does not take the place of its predecessor's complete backup.
	return !w.anyDrive(func(d *drive) bool {
		follows := func(b *madeBackup) bool { return b.maker == w.pc && b.folder == folder && b.disk == d.name }
		return !slices.Contains(s.disks, d.name) || d.damaged || w.pcCount > 1 && !slices.ContainsFunc(w.backups, follows)
	})
}

// unreadInAll reports whether no backup that a restore can choose has read a part that its machine knew.
func (w *world) unreadInAll(part string) bool {
	if !w.pc.known[part] || w.hadTwin || w.theft {
		return false
	}
	return !w.anyDrive(func(d *drive) bool {
		last := d.last[filepath.Dir(part)]
		wasRead := func(m *moment) bool { return !m.unread[part] }
		return d.plugged && (d.damaged || last == nil || slices.ContainsFunc(w.moments[last.index:], wasRead))
	})
}

// judgeExceptions requires that a restore of the newest backups mentions what they could not read, and that it does not
// pass a checkpoint off as a complete backup.
func (w *world) judgeExceptions(r reply, got fileSet, folders []string) {
	w.judgeNotes(r, got)
	said := append(w.gaps(r), w.notes(r)...)
	if hasGap(said, "unconfirmed", "replaced key") {
		return
	}

	for _, folder := range folders {
		if len(got.in(folder)) == 0 {
			continue
		}
		if w.onlyCheckpoint(folder) && !hasGap(said, "unfinished") {
			w.complain(r.name+" hides that the backup was interrupted", "%s: %s", folder, r)
		}
		for _, part := range parts {
			named := slices.ContainsFunc(said, func(g report.Gap) bool { return names(g.Text, part) })
			if isIn(part, folder) && w.unreadInAll(part) && !named {
				w.complain(r.name+" hides that the backup could not read a part", "%s: %s", part, r)
			}
		}
	}
}

// notes returns the remarks of a restore or a recovery that do not make it incomplete.
func (w *world) notes(r reply) []report.Gap {
	var result struct {
		Notes    []report.Gap
		Restored []history.Restored
	}
	w.decode(r, &result)
	for _, restored := range result.Restored {
		result.Notes = append(result.Notes, restored.Notes...)
	}
	return result.Notes
}

// judgeNotes requires that each part which a restore calls an earlier copy is one, and is from the time that it states.
func (w *world) judgeNotes(r reply, got fileSet) {
	for _, g := range append(w.gaps(r), w.notes(r)...) {
		if g.Kind != "outdated" && g.Kind != "newer" {
			continue
		}
		if g.Kind == "outdated" && !w.explainsUnread(g.Text) && !r.past && !w.copiedDamage {
			w.complain(r.name+" calls a path outdated without a cause", "%s", g.Text)
		}

		// The record has neither the files of a replaced machine, nor a single timeline after the clock went back.
		if g.Time.IsZero() || w.hadTwin || w.clockBack || w.copiedDamage || w.anyDrive((*drive).isDamaged) {
			continue
		}
		for _, part := range parts {
			if names(g.Text, part) && !w.couldRead(part, got.in(part), g.Time, strings.Contains(g.Text, "or later")) {
				w.complain(r.name+" states a wrong date for an earlier copy", "%.20v at %s: %s", got.in(part), g.Time, g.Text)
			}
		}
	}
}

// couldRead reports whether a backup at the given time, or optionally a later one, would have found these files in a part.
func (w *world) couldRead(part string, files fileSet, at time.Time, orLater bool) bool {
	for i, m := range w.moments {
		ended := i+1 < len(w.moments) && w.moments[i+1].at.Before(at.Add(-time.Second))
		if (orLater || !m.at.After(at)) && !ended && !m.unread[part] && maps.Equal(m.files.in(part), files) {
			return true
		}
	}
	return false
}

// judgeParts judges the restore of a backup of folder that was made at the moment m. Each part that the backup could
// read must be as it was then, and each file of another part must be a version that the user has had.
func (w *world) judgeParts(r reply, got fileSet, folder string, m *moment) {
	w.judgeNotes(r, got)
	gaps := w.gaps(r)
	said := append(w.notes(r), gaps...)
	for _, part := range parts {
		if filepath.Dir(part) != folder {
			continue
		}

		named := slices.ContainsFunc(said, func(g report.Gap) bool { return names(g.Text, part) })
		if m.unread[part] && len(got.in(part)) > 0 && !named {
			w.complain("a restore by ID hides that the backup could not read a part", "%s: %s", part, r)
		}

		want := withoutNamed(m.files.in(part), gaps)
		if !m.unread[part] && len(want) > 0 && !maps.Equal(withoutNamed(got.in(part), gaps), want) {
			w.complain("a part that was read is restored as something else", "%.20v, not %.20v", got.in(part), want)
		}
		for path, data := range got.in(part) {
			if !slices.ContainsFunc(w.moments, func(earlier *moment) bool { return earlier.files[path] == data }) {
				w.complain("a part is restored as something that it never was", "%s is %.20q", path, data)
			}
		}
	}
}

// judgeAdvice requires that advice has not spoiled a file that was correct before.
func (w *world) judgeAdvice(promised floors, folders []string, before fileSet, results []fileSet) {
	for _, path := range w.unsatisfied(promised, results) {
		wanted := slices.ContainsFunc(folders, func(folder string) bool { return isIn(path, folder) })
		if wanted && w.satisfies(path, before[path], promised[path]) {
			w.complain("advice spoils a correct file", "%s was %.20q, and is %.20q", path, before[path], results[len(results)-1][path])
		}
	}
}

// judgeAnswered requires that the next recovery does not repeat the warnings whose advice a new machine has followed.
// It leaves the heuristics out, which may have more than one accident to report.
func (w *world) judgeAnswered(answered []report.Gap) {
	answered = slices.DeleteFunc(answered, func(g report.Gap) bool { return isAboutThePast(g.Kind) })
	if len(answered) == 0 || !w.traceless || w.anyDrive((*drive).faulty) {
		return
	}

	w.coffer("backup")
	for _, folder := range []string{docs, pics} {
		r := w.coffer("restore", "--json", "~/"+folder, "--to", w.newFolder("restored"))
		for _, g := range w.gaps(r) {
			same := func(old report.Gap) bool {
				return old.Kind == g.Kind && snapshotIn(old.Hint.String()) == snapshotIn(g.Hint.String())
			}
			if slices.ContainsFunc(answered, same) {
				w.complain(fmt.Sprintf("the gap %q stays after its advice", g.Kind), "%s", r)
			}
		}
	}
}

var atOption = regexp.MustCompile(`--at [0-9a-f]+`)

// snapshotIn returns the option with which a hint names its first snapshot, or "".
func snapshotIn(hint string) string { return atOption.FindString(hint) }

// problems types "coffer status".
func (w *world) problems() problem.List {
	var result status
	w.decode(w.coffer("status", "--json"), &result)
	return result.Problems
}

func describe(problems problem.List) (text string) {
	for _, p := range problems {
		text += fmt.Sprintf("\n%s: %s %s", p.Kind, p.Text, p.Hint)
	}
	return text
}

func isUnrestored(p problem.Problem) bool { return p.Kind == "unrestored" }

// explainsUnrestored reports whether an earlier machine may have a backup that its successor has not restored.
func (w *world) explainsUnrestored() bool {
	skippedCheckpoint := w.checkpoint && w.pcCount > 1 // see [world.onlyCheckpoint]
	return w.partlyRecovered || w.hadTwin || w.forked || skippedCheckpoint
}

// reachableMakers returns the machines that have a backup on a connected disk, and their predecessors.
func (w *world) reachableMakers() map[*pc]bool {
	makers := make(map[*pc]bool)
	for _, b := range w.backups {
		if !b.abandoned && w.drive(b.disk).plugged {
			makers[b.maker] = true
			maps.Copy(makers, b.maker.predecessors)
		}
	}
	return makers
}

// unrestored returns the files whose last version only a predecessor has had, and has saved on a connected disk.
func (w *world) unrestored() (paths []string) {
	if w.theft || len(w.papers) > 1 || w.hadTwin {
		return nil
	}

	now := w.observe()
	for _, b := range w.backups {
		d := w.drive(b.disk)
		if !w.pc.predecessors[b.maker] || b.abandoned || !d.isSound() || b.folder == inner {
			continue
		}
		for path, sequence := range b.moment.promises(b.folder) {
			last := w.editions[path][len(w.editions[path])-1]
			wanted := last.sequence == sequence && last.data != "" && w.destroyed[path] < sequence
			if wanted && now.files[path] != last.data && w.readable(path) && !strings.HasSuffix(path, ".raw") {
				paths = append(paths, path)
			}
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// judgeMentioned requires that the status mentions the files that were never restored, and those that backups cannot read.
func (w *world) judgeMentioned(problems problem.List) {
	if paths := w.unrestored(); len(paths) > 0 && !slices.ContainsFunc(problems, isUnrestored) {
		w.complain("status hides files that were never restored", "%v: %s", paths, describe(problems))
	}

	// Only a backup finds out that a part cannot be read.
	now := w.observe()
	for _, part := range parts {
		noticed := w.anyDrive(func(d *drive) bool { return d.isSound() && d.last[filepath.Dir(part)] == now })
		mentions := func(p problem.Problem) bool { return names(p.Text, part) || p.Kind == "unreadable" && !isDisk(part) }
		if now.unread[part] && w.pc.known[part] && noticed && !w.picsAway && !slices.ContainsFunc(problems, mentions) {
			w.complain("status hides a part that backups cannot read", "%s: %s", part, describe(problems))
		}
	}
}

// answer matches the commands with which the user can answer a question about unrestored files.
var answer = regexp.MustCompile(restoreAdvice.String() + "|" + adviceToDecline.String())

// answerStatus makes a backup on a new machine, and answers each question of its status about unrestored files. The digit
// selects the answer: get the missing files, restore everything, or ignore the backup. No question may return.
func (w *world) answerStatus(n int) {
	if w.retired == nil {
		return
	}

	w.stopService()
	w.backup()
	problems := w.problems()
	w.judgeMentioned(problems)
	if w.picsAway || w.hasUnread() || w.anyDrive((*drive).faulty) {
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
		commands := answer.FindAllStringSubmatch(p.Hint.String(), -1)
		if !w.explainsUnrestored() || len(commands) < 3 {
			w.complain("status asks about unrestored files without a cause or an answer", "%s", describe(problems))
		}
		if answered[commands[0][1]] {
			w.complain("a question of the status stays after its answer", "%s", describe(problems))
		}
		answered[commands[0][1]] = true

		command := commands[n%3]
		if add := adviceToAdd.FindStringSubmatch(p.Hint.String()); add != nil {
			w.mustType("target", "add", w.path("media", add[1]))
		}
		if gaps := w.follow(command[1] + command[2]); hasGap(gaps, "withheld") {
			wanted = slices.DeleteFunc(wanted, func(path string) bool { return isIn(path, gitFolder) })
		}
		problems = w.problems()
	}
	if len(answered) == 0 {
		return
	}

	after := w.observe().files
	for path, data := range before {
		if n%3 != 1 && after[path] != data {
			w.complain("an answer that should replace nothing changes a file", "%s was %.20q, and is %.20q", path, data, after[path])
		}
	}
	for _, path := range wanted {
		folder, name, _ := strings.Cut(path, "/")
		later, _ := filepath.Glob(filepath.Join(w.pc.home, folder, "Later work *", name))
		if n%3 != 2 && after[path] == "" && len(later) == 0 {
			w.complain("a file is missing after the advice of the status", "%s", path)
		}
	}
	w.declineRest(docs)
	w.declineRest(pics)
	w.backup()
	if problems := w.problems(); slices.ContainsFunc(problems, isUnrestored) {
		w.complain("a question of the status returns after a backup", "%s", describe(problems))
	}
}

// declineRest records that the user does without the other versions that earlier machines have of the files in a folder.
// That does not apply to those that only an offline disk has.
func (w *world) declineRest(folder string) {
	files, offline, visible := w.observe().files, w.promised((*drive).inDrawer), w.reachable()
	for _, path := range w.paths() {
		if isIn(path, folder) && w.readable(path) && offline[path] <= visible[path] {
			w.intend(path, files[path])
		}
	}
}

// leftInBackup returns the versions that a restore with --missing has left in its backup, because dir has other ones.
// The user knows where they are, and only she can tell which of the two she wants.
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
		w.seat.replaced[file] = append(w.seat.replaced[file], data)
	}
	return left
}
