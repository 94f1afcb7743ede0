//go:build linux

package story

// The oracles compare what coffer says with the model of the story. They never ask coffer's own code which backup is
// the right one, and they judge files rather than warnings, whose rules have tests in their own packages.
//
//  1. After status 0, each saved file is back in that version or a later one, unless the user meant to delete it.
//  2. Each failure, and each gap that excuses a file, has a cause in the story. The printed advice satisfies oracle 1.
//  3. The past is as it was, and exactly the promised backups stay.
//  4. All forms of the status agree, a ✓ in it is true, and a persistent failure makes it bad.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"coffer/app/cli"
	"coffer/app/restore"
	"coffer/app/sources"
	"coffer/backup/report"
	"coffer/daemon"
	"coffer/internal/problem"
	"coffer/machine/catalog"
	"coffer/test/clitest"
)

// checkFiles fails unless each promised file in the folders is in one of the results.
func (w *world) checkFiles(who string, promised savedVersions, folders []string, results ...fileSet) {
	for _, path := range w.unsatisfied(promised, results) {
		wanted := slices.ContainsFunc(folders, func(folder string) bool { return isIn(path, folder) })
		if !wanted || w.isLeftToUser(path, promised[path]) || w.isAtOldPlace(path, promised[path], results) {
			continue
		}

		got := results[len(results)-1][path]
		condition := "old"
		if got == "" {
			condition = "missing"
		}
		w.failf(fmt.Sprintf("after %s, a saved file is %s", who, condition),
			"%s is %.20q, but edition %d was saved; its editions are %v", path, got, promised[path], w.versions[path])
	}
}

// unsatisfied returns the promised files that none of the results has in the promised version or a later one.
func (w *world) unsatisfied(promised savedVersions, results []fileSet) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(promised)), func(path string) bool {
		return slices.ContainsFunc(results, func(files fileSet) bool { return w.satisfies(path, files[path], promised[path]) })
	})
}

// isAtOldPlace reports whether a restore has brought a photo back from before its move. coffer does not miss such a
// file.
func (w *world) isAtOldPlace(photo string, lastSaved int, results []fileSet) bool {
	hadOldBackup := w.restoredWithoutDisk
	if !hadOldBackup || !slices.Contains(albumPlaces, filepath.Dir(photo)) {
		return false
	}

	for _, files := range results {
		for _, place := range albumPlaces {
			if w.satisfies(photo, files[filepath.Join(place, filepath.Base(photo))], lastSaved) {
				return true
			}
		}
	}
	return false
}

// checkBackupComplete requires that "coffer backup" has saved docs and pics on each healthy disk and on the given ones, and
// that these backups restore the current files. Earlier damage is no excuse.
func (w *world) checkBackupComplete(r commandResult, disks ...*drive) {
	var result sources.BackupResult
	w.decode(r, &result)

	for _, s := range result.Backups {
		folder := strings.TrimPrefix(s.Folder, "~/")
		counts := s.Target != "" && (folder == docs || (folder == pics && !w.picsUnmounted))
		if !counts {
			continue
		}
		d := w.drive(s.Target)
		if !d.isHealthy() && !slices.Contains(disks, d) {
			continue
		}
		if s.Error != "" {
			w.failf("a backup fails although its disk works", "%s to %q: %s", s.Folder, s.Target, s.Error)
		}

		to := w.newFolder("restored")
		restored := w.coffer("restore", "--json", s.Folder, "--target", d.name, "--at", s.Backup, "--to", to)
		got := w.readFiles(to, folder).backedUpWith(folder)
		want := w.observe().files.backedUpWith(folder)
		if !maps.Equal(got, want) {
			w.failf("a new backup lacks the current files", "%.20v, not %.20v: %s", got, want, restored)
		}
		w.checkFlakyPaths(restored, w.readFiles(to, folder), folder, w.observe())
	}
}

// Oracle 2: each refusal has a cause, and its advice works.

// requireCause fails if a command has failed, and the story does not explain this.
func (w *world) requireCause(r commandResult, explained bool) {
	if r.status != cli.ExitOK && !explained {
		w.failf(fmt.Sprintf("%s exits with %d without a cause", r.name, r.status), "%s", r)
	}
}

// hasNested reports whether the story has made a folder inside another one.
func (w *world) hasNested() bool {
	return slices.ContainsFunc(w.states, func(m *machineState) bool { return m.excludesRaw })
}

// lacksBackup reports whether a folder has no reported backup on the disks that are plugged in.
func (w *world) lacksBackup() bool {
	folders := []string{docs, pics}
	if w.hasNested() {
		folders = append(folders, nestedFolder)
	}
	if w.hasFolder(dumpName) {
		folders = append(folders, dumpName)
	}

	return slices.ContainsFunc(folders, w.lacksBackupOf)
}

func (w *world) lacksBackupOf(folder string) bool {
	return !slices.ContainsFunc(w.backups, func(b *reportedBackup) bool {
		return b.folder == folder && w.drive(b.disk).plugged && !b.mayBeDeleted
	})
}

func hasGap(gaps []report.Gap, kinds ...report.GapKind) bool {
	return slices.ContainsFunc(gaps, func(g report.Gap) bool { return slices.Contains(kinds, g.Kind) })
}

// checkGaps checks the exit status of a command that reads backups, and returns its gaps. If the command has
// failed without gaps, the disks that are plugged in must be damaged or lack a backup, and done is false.
func (w *world) checkGaps(r commandResult) (gaps []report.Gap, done bool) {
	gaps = w.gaps(r)
	if len(gaps) == 0 {
		w.requireCause(r, w.lacksBackup() || w.anyDrive((*drive).isDamaged))
		return nil, r.status == cli.ExitOK
	}

	if r.status != cli.ExitIncomplete && r.status != cli.ExitDamaged {
		w.failf(fmt.Sprintf("%s has gaps, but exits with %d", r.name, r.status), "%s", r)
	}
	w.requireCauses(r, gaps)
	return gaps, true
}

// requireCauses requires a cause for each gap that lets the other oracles accept missing files.
func (w *world) requireCauses(r commandResult, gaps []report.Gap) {
	possible := map[report.GapKind]bool{
		"damage":      w.anyDrive((*drive).isDamaged),
		"not written": w.anyDrive((*drive).isDamaged),
		"never saved": w.everUnreadable() || w.copiedDamage,
		"unconfirmed": len(w.paperKeys) > 1 || w.theft,
	}
	for _, g := range gaps {
		if hasCause, excuses := possible[g.Kind]; excuses && !hasCause {
			w.failf(fmt.Sprintf("%s has the gap %q without a cause", r.name, g.Kind), "%s", g.Text)
		}
	}
}

// checkBackup requires a cause for each failure and gap of "coffer backup".
func (w *world) checkBackup(r commandResult, results []sources.BackupFolderResult) {
	failed := false
	for _, s := range results {
		if s.Error != "" && !w.explainsFailure(s.Target, s.Folder) {
			w.failf("a backup fails without a cause", "%s to %q: %s", s.Folder, s.Target, s.Error)
		}
		failed = failed || s.Error != ""
	}

	gaps := w.gaps(r)
	w.requireCauses(r, gaps)
	if hasGap(gaps, "deleted", "ransomware") {
		w.failf("a heuristic fails a backup", "%s", r)
	}
	w.requireCause(r, failed || len(gaps) > 0 || w.hasUnreadable())
	if r.status == cli.ExitOK && (failed || len(gaps) > 0) {
		w.failf("an incomplete backup exits with 0", "%s", r)
	}
}

// explainsFailure reports whether the story prevents backups of a folder to a target. "" stands for any of them.
func (w *world) explainsFailure(target, folder string) bool {
	targetFails := w.anyDrive(func(d *drive) bool { return d.isFailing() && (target == "" || strings.HasPrefix(target, d.name)) })
	picsFail := w.picsUnmounted && (folder == "" || folder == "~/"+pics)
	dumpFails := w.dumpFails && (folder == "" || folder == dumpName)
	return targetFails || picsFail || dumpFails
}

// restoreCommand matches a command in a hint that gets files back. The paths in stories need no quotes.
var restoreCommand = regexp.MustCompile(`coffer (restore(?: (?:--at [0-9a-f]+|--from '[^']+'|--from \S+|--[a-z][a-z-]*|[~/]\S*[^\s.]))+)`)

// addTargetHint matches the first step of a hint whose backup is on a disk that the settings lack.
var addTargetHint = regexp.MustCompile(`First add "(\w+)" again`)

// findHint matches the advice for a path that was never saved, and captures the path and the options.
var findHint = regexp.MustCompile(`earlier backups: coffer find (~/\S+)(.*)`)

// restoreFound returns the files that the user gets by restoring what "coffer find" lists first for path, if anything.
func (w *world) restoreFound(path string, options, folders []string) fileSet {
	var versions []struct{ Time time.Time }
	if r := w.coffer(append([]string{"find", "--json", path}, options...)...); strings.HasPrefix(r.stdout, "[") {
		w.decode(r, &versions)
	}
	if len(versions) == 0 {
		return nil
	}

	to := w.newFolder("restored")
	parent := filepath.Join(to, filepath.Dir(strings.TrimPrefix(path, "~/")))
	w.coffer(append([]string{"restore", path, "--at", versions[0].Time.Format(time.RFC3339Nano), "--to", parent}, options...)...)
	return w.readFiles(to, folders...)
}

// checkRestore checks a command that has restored folders into dir. It follows the advice of each gap.
func (w *world) checkRestore(r commandResult, dir string, folders ...string) {
	gaps, done := w.checkGaps(r)
	if !done {
		return
	}

	first := w.readFiles(dir, folders...)
	w.checkExceptions(r, first, folders)

	// Only the final state counts, with two exceptions: a rewind after an attack sets later work aside on purpose, and
	// --missing leaves it to the user to choose between two versions.
	var results []fileSet
	final := first
	followed := make(map[string]bool)
	for i := 0; i < len(gaps); i++ {
		if find := findHint.FindStringSubmatch(gaps[i].Hint.String()); find != nil {
			results = append(results, w.restoreFound(find[1], splitCommand(find[2]), folders))
		}

		command := restoreCommand.FindStringSubmatch(gaps[i].Hint.String())
		if command == nil || followed[command[1]] || strings.HasPrefix(gaps[i].Hint.String(), "Connect") {
			continue
		}
		followed[command[1]] = true

		// This advice only offers a second copy, in a folder that the user has to name.
		if strings.Contains(gaps[i].Hint.String(), " --to DIR") {
			continue
		}

		if add := addTargetHint.FindStringSubmatch(gaps[i].Hint.String()); add != nil && !followed[add[0]] {
			followed[add[0]] = true
			w.requireCause(w.coffer("target", "add", w.path("media", add[1])), w.anyDrive((*drive).isFailing))
		}
		if gaps[i].Kind == "ransomware" {
			results = append(results, final)
		}
		if strings.Contains(command[1], "--missing") && !causeMayHaveEnded(gaps[i].Kind) {
			results = append(results, w.leftInBackup(command[1], dir, folders))
		}
		gaps = append(gaps, w.follow(command[1])...)
		final = w.readFiles(dir, folders...)
	}
	results = append(results, final)

	// The last good backup of such a loss is offline or damaged. Or only the offline disk has a
	// backup from after the return of the files.
	needsDisk := func(g report.Gap) bool {
		showsReturn := g.Kind == "newer" && w.restoredWithoutDisk && strings.Contains(g.Hint.String(), "~/"+pics)
		return (causeMayHaveEnded(g.Kind) || showsReturn) && strings.HasPrefix(g.Hint.String(), "Connect")
	}
	if slices.ContainsFunc(gaps, needsDisk) && (w.anyDrive((*drive).isOffline) || w.anyDrive((*drive).isDamaged)) {
		folders = slices.DeleteFunc(slices.Clone(folders), func(folder string) bool { return folder == pics })
	}

	who := r.name
	if len(gaps) > 0 {
		who += " and its advice"
	}

	folders = slices.DeleteFunc(slices.Clone(folders), func(folder string) bool { return w.isOfOtherMachine(final, folder) })

	// While a flaky path is unreadable, no backup can store its files again at a disk that has lost them.
	promised := w.savedOnline()
	if hasGap(gaps, "never saved", "not mounted") {
		intact := w.savedOn(func(d *drive) bool { return d.plugged && !d.damaged })
		for _, path := range flakyFiles {
			promised[path] = intact[path]
		}
	}
	if w.copiedDamage && hasGap(gaps, "never saved") || hasGap(gaps, "damage", "unconfirmed") {
		promised = w.requiredDespite(r, gaps, folders, results)
	} else if r.choseBranch {
		// The machine that the user has chosen may have backed up only the bare mount point of a folder.
		wasEmpty := func(folder string) bool {
			isEmpty := func(m *machineState) bool { return len(m.files.in(folder)) == 0 }
			return len(final.in(folder)) == 0 && slices.ContainsFunc(w.lastStates(folder), isEmpty)
		}
		promised = w.closestStates(w.lastStates, promised, gaps, slices.DeleteFunc(slices.Clone(folders), wasEmpty), results)
	}

	// Once this machine has got its missing files, they count as its unsaved work, and only the warning about deletions
	// leads to them. That names a backup of the outer folder, which excludes the raw file.
	const raw = nestedFolder + "/d.raw"
	onlyOuter := r.name == "restore" && w.partlyRecovered && w.excludesRaw && hasGap(gaps, "deleted")
	if all := w.versions[raw]; onlyOuter && len(all) > 0 {
		if last := all[len(all)-1]; last.restored && last.sequence > promised[raw] {
			delete(promised, raw)
		}
	}

	// "Never saved" is no excuse for a file that an intact disk has saved.
	isNoExcuse := func(g report.Gap) bool { return g.Kind == "never saved" && !w.copiedDamage }
	promised = withoutNamed(promised, slices.DeleteFunc(slices.Clone(gaps), isNoExcuse))
	w.checkAdvice(promised, folders, first, results)
	w.checkFiles(who, promised, folders, results...)
}

// isOfOtherMachine reports whether folder has exactly the files of a machine's last backup, after a recovery without
// files had to choose between two machines. Until the new one backs up, a restore has only those of the one it chose.
// The model does not predict that choice, so it accepts any machine.
func (w *world) isOfOtherMachine(files fileSet, folder string) bool {
	last := make(map[*pc]*reportedBackup)
	for _, b := range w.backups {
		if b.folder == folder {
			last[b.pc] = b
		}
	}
	if last[w.active] != nil || !w.active.choseBranch {
		return false
	}
	return slices.ContainsFunc(slices.Collect(maps.Values(last)), func(b *reportedBackup) bool {
		return b.state != nil && maps.Equal(b.state.files.in(folder), files.in(folder))
	})
}

// namedPath matches a gap that reports a file or folder as not restored, and captures its path in the story.
var namedPath = regexp.MustCompile(`^\S*?/((?:docs|pics)(?:/\S+?)?)(?::| was not restored:| has no backup) `)

// withoutNamed returns files without those that a gap reports as not restored, by their own name or a folder's.
func withoutNamed[M ~map[string]V, V any](files M, gaps []report.Gap) M {
	kinds := []report.GapKind{"damage", "not written", "never saved"}
	if hasGap(gaps, "damage") {
		kinds = append(kinds, "no backup") // its only snapshot may be the damaged one
	}

	rest := maps.Clone(files)
	for _, g := range gaps {
		named := namedPath.FindStringSubmatch(g.Text)
		if named != nil && slices.Contains(kinds, g.Kind) {
			maps.DeleteFunc(rest, func(path string, _ V) bool { return isIn(path, named[1]) })
		}
		if g.Kind == "deleted" {
			continue
		}
		for _, damaged := range g.Paths {
			if named := namedPath.FindStringSubmatch(strings.ReplaceAll(damaged, "large disk/", "") + ": "); named != nil {
				maps.DeleteFunc(rest, func(path string, _ V) bool { return isIn(path, named[1]) })
			}
		}
	}
	return rest
}

// requiredDespite returns what a restore still owes after warning that it may not have used the newest backup. Such a
// gap names no file, so it excuses none: each folder must be complete, in some state that it once had. If the only
// doubt is damage, the intact disks also keep their promises.
func (w *world) requiredDespite(r commandResult, gaps []report.Gap, folders []string, results []fileSet) savedVersions {
	promised := savedVersions{}
	if !hasGap(gaps, "unconfirmed") && !r.choseBranch && !w.copiedDamage {
		promised = w.savedOn(func(d *drive) bool { return d.plugged && !d.damaged })
	}

	promised.raise(w.closestStates(w.allStates, w.savedOnline(), gaps, folders, results))
	return promised
}

func (w *world) allStates(string) []*machineState { return w.states }

// lastStates returns what each machine's last reachable backup of a folder holds.
func (w *world) lastStates(folder string) []*machineState {
	last := make(map[*pc]*machineState)
	for _, b := range w.backups {
		if b.folder == folder && b.state != nil && w.drive(b.disk).plugged {
			last[b.pc] = b.state
		}
	}
	return append(slices.Collect(maps.Values(last)), w.retiredStates...)
}

// closestStates returns, of the candidates for each folder, the one from which the results lack the fewest files. It leaves
// out the files that are not saved, or that a gap names.
func (w *world) closestStates(
	candidates func(folder string) []*machineState, saved savedVersions, gaps []report.Gap, folders []string, results []fileSet,
) savedVersions {
	states := savedVersions{}
	for _, folder := range folders {
		var closest savedVersions
		fewest := math.MaxInt
		for _, m := range candidates(folder) {
			required := withoutNamed(m.versionsIn(folder), gaps)
			maps.DeleteFunc(required, func(path string, _ int) bool { return saved[path] == 0 || flakyPathOf(path) != "" })
			if missing := len(w.unsatisfied(required, results)); len(required) > 0 && missing < fewest {
				closest, fewest = required, missing
			}
		}
		states.raise(closest)
	}
	return states
}

// shellWord matches one argument of a command, which may be in single quotes.
var shellWord = regexp.MustCompile(`'[^']*'|"[^"]*"|\S+`)

func splitCommand(command string) (args []string) {
	for _, word := range shellWord.FindAllString(command, -1) {
		args = append(args, strings.Trim(word, `'"`))
	}
	return args
}

// follow types a command from a hint, and returns its gaps.
func (w *world) follow(command string) []report.Gap {
	args := splitCommand(command + " --json")
	r := w.coffer(args...)
	r.name = "the advice"
	gaps, _ := w.checkGaps(r)
	if slices.Contains(args, "--to") {
		return gaps
	}

	if slices.Contains(args, "--at") {
		w.recordReplaced(r)
	}
	if w.active == w.pc {
		w.acceptRestored()
	}
	return gaps
}

// recordReplaced records the files that a restore has moved to Replaced, and has named in its result.
func (w *world) recordReplaced(r commandResult) {
	var result restore.RestoreResult
	w.decode(r, &result)
	for _, restored := range result.Restored {
		for _, moved := range restored.Replaced {
			// An exact restore also moves whole folders.
			name := filepath.Base(moved.To)
			for path, data := range w.readFiles(filepath.Dir(moved.To), name) {
				from := moved.From + strings.TrimPrefix(path, name)
				w.active.replaced[from] = append(w.active.replaced[from], data)
			}
		}
	}
}

// checkRounded compares two restores between which only the times of the files were rounded.
func (w *world) checkRounded(before, after commandResult) {
	if hasGap(w.gaps(after), "newer") && !hasGap(w.gaps(before), "newer") {
		w.failf("a rounded time counts as a newer version", "%s", after)
	}
}

// checkUndo requires that the user has exactly the files from before a restore.
func (w *world) checkUndo(before fileSet) {
	if now := w.observe().files; !maps.Equal(now, before) {
		w.failf("restore --undo leaves other files", "%.20v, not %.20v", now, before)
	}
}

// checkReadOnly fails if reading on the machine p has left a trace.
func (w *world) checkReadOnly(p *pc, writes int) {
	if writes > 0 {
		w.failf("a read-only session writes to a target", "%d times", writes)
	}

	_, err := os.Stat(p.settingsFile())
	if !errors.Is(err, fs.ErrNotExist) {
		w.must(err)
		w.failf("a read-only session sets the machine up", "%s exists", p.settingsFile())
	}
}

// restoredPath splits the path of a file that the heirs have got into the place of its home folder, and the rest.
var restoredPath = regexp.MustCompile(`^(.*?)/((?:docs|pics)/.*)$`)

// checkStandaloneRestore checks the files that coffer-restore has written from a disk.
func (w *world) checkStandaloneRestore(r commandResult, written fileSet, d *drive) {
	hasDamage := d.damaged || w.copiedDamage
	if r.status != cli.ExitOK && len(written) == 0 {
		w.requireCause(r, hasDamage || len(d.saved) == 0)
		return
	}

	homes := map[string]fileSet{"": {}}
	for path, data := range written {
		parts := restoredPath.FindStringSubmatch(path)
		if parts == nil {
			continue
		}
		if homes[parts[1]] == nil {
			homes[parts[1]] = fileSet{}
		}
		homes[parts[1]][parts[2]] = data
	}
	if len(homes) > 1 {
		delete(homes, "")
	}
	folders, results := []string{docs, pics}, slices.Collect(maps.Values(homes))

	// An error excuses only the files that it names. Damage may also hide the newest backup, or be too much to list.
	promised := d.saved
	if r.status != cli.ExitOK && hasDamage {
		if strings.Contains(r.stdout, "more files or folders are damaged") {
			return
		}
		var named []report.Gap
		for _, line := range notRestoredLine.FindAllStringSubmatch(r.stdout, -1) {
			named = append(named, report.Gap{Paths: []string{line[1]}})
		}
		folders = slices.DeleteFunc(folders, func(folder string) bool { return !strings.Contains(r.stdout, "~/"+folder+" on ") })
		promised = w.closestStates(w.allStates, d.saved, named, folders, results)
	}
	w.checkFiles(r.name, promised, folders, results...)
}

// notRestoredLine matches a line of coffer-restore about a file that it could not restore.
var notRestoredLine = regexp.MustCompile(`(?m)^✗ (/[^:]+): `)

// Oracle 3: the past is as it was.

// checkRestoreAt requires a state that the folder had until at, and that is not older than a backup that must exist.
func (w *world) checkRestoreAt(r commandResult, got fileSet, folder string, at time.Time, available []*reportedBackup) {
	end := at.Truncate(time.Second).Add(time.Second)
	var latest *reportedBackup
	oldest := -1
	for _, b := range available {
		if b.folder == folder && b.at.Before(end) && (latest == nil || !b.at.Before(latest.at)) {
			latest, oldest = b, b.state.index
		}
	}

	gaps := w.gaps(r)
	if r.status != cli.ExitOK && len(gaps) == 0 {
		// If the folder's first backup is dated later, the others can be dated earlier only because of the clock.
		first := slices.IndexFunc(available, func(b *reportedBackup) bool { return b.folder == folder })
		w.requireCause(r, oldest < 0 || !available[first].at.Before(end) || w.retiredBackupIsNewest() || w.anyDrive((*drive).isDamaged))
		return
	}
	if oldest >= 0 {
		w.requireCauses(r, gaps)
	}
	candidates := w.statesAt(folder, end, oldest, available)
	if len(gaps) > 0 || w.retiredBackupIsNewest() {
		candidates = append(candidates, w.statesAt(folder, end, 0, available)...)
	}

	// Without a backup of its own from that time, a nested folder comes from the outer one, which may be misdated.
	fromOuter := folder == nestedFolder && oldest < 0 && hasGap(gaps, "no backup")
	if fromOuter || slices.ContainsFunc(gaps, isAboutClock) {
		candidates = append(candidates, w.statesAt(folder, end, 0, nil)...)
	}

	var states []fileSet
	for _, m := range candidates {
		states = append(states, withoutNamed(m.files.backedUpWith(folder), gaps))
	}
	mayLackFiles := hasGap(gaps, "unfinished", "no backup") || w.wasInterrupted(end)
	if !isOneOf(withoutNamed(got.backedUpWith(folder), gaps), states, mayLackFiles || w.busyFileWaited) {
		w.failf("restore --at gives a state that the folder did not have then", "%.20v at %s", got, at)
	}
}

// statesAt returns the states that can pass for the time just before end, from the one with the index oldest on.
//
// If the clock was set back, later states also have earlier times. They count only until the next backup that is dated
// after end, or if the clock showed a time between that of the oldest state and end.
func (w *world) statesAt(folder string, end time.Time, oldest int, available []*reportedBackup) (candidates []*machineState) {
	oldest = max(oldest, 0)
	surelyLater := len(w.states)
	for _, b := range slices.Backward(available) {
		if b.folder == folder && !b.at.Before(end) && b.state.index >= oldest {
			surelyLater = b.state.index
		}
	}

	for _, m := range w.states {
		between := !m.at.Before(w.states[oldest].at) && w.clockBack
		if m.at.Before(end) && (between || oldest <= m.index && m.index <= surelyLater) {
			candidates = append(candidates, m)
		}
	}
	return candidates
}

func isAboutClock(g report.Gap) bool { return strings.Contains(g.Text, "clock was set back") }

// causeMayHaveEnded reports whether a kind of gap can have a cause that has ended since the restored time.
func causeMayHaveEnded(kind report.GapKind) bool {
	return kind == "no backup" || kind == "deleted" || kind == "ransomware"
}

// isOneOf reports whether files is one of the states. With mixed, each file may be from another state, as in a
// checkpoint or in a backup during which a busy file waited.
func isOneOf(files fileSet, states []fileSet, mixed bool) bool {
	if !mixed {
		return slices.ContainsFunc(states, func(state fileSet) bool { return maps.Equal(state, files) })
	}

	for path, data := range files {
		if !slices.ContainsFunc(states, func(state fileSet) bool { return state[path] == data }) {
			return false
		}
	}
	return true
}

// checkRestoreByID requires that a backup that must exist is exactly as it was made.
func (w *world) checkRestoreByID(r commandResult, got fileSet, b *reportedBackup) {
	gaps := w.gaps(r)
	w.requireCauses(r, gaps)

	// After two machines have continued the same backups, the other one's need --from.
	needsFrom := w.retiredWasUsed && b.pc != w.pc && r.status == cli.ExitUsage
	w.requireCause(r, w.drive(b.disk).damaged || len(gaps) > 0 || needsFrom)
	if r.status != cli.ExitOK && len(gaps) == 0 {
		return // it has failed outright, and claims nothing
	}

	want := withoutNamed(b.state.files.backedUpWith(b.folder), gaps)
	if !maps.Equal(withoutNamed(got.backedUpWith(b.folder), gaps), want) {
		w.failf("a backup is restored as something else", "%.20v, not %.20v", got, want)
	}
	w.checkFlakyPaths(r, got, b.folder, b.state)
}

// checkFound requires that found contains each version of a file that is in a backup that must exist.
func (w *world) checkFound(path string, found []string) {
	if w.retiredBackupIsNewest() || w.anyDrive((*drive).isDamaged) {
		return
	}

	for _, b := range w.requiredBackups() {
		data := b.state.files[path]
		if data != "" && b.state.versionsIn(b.folder)[path] > 0 && !slices.Contains(found, data) {
			w.failf("find and restore miss a version", "%s is %.20q in %s on %s, but they give %.20q", path, data, b.id, b.disk, found)
		}
	}
}

// checkRetention requires that a disk has each backup that must stay. If [keep] was applied just now, it must have no other
// backup of this machine and its current key.
func (w *world) checkRetention(d *drive, applied bool) {
	listed := w.listBackups(d)
	othersMayStay := !applied || w.massChange || w.clockBack || len(w.paperKeys) > 1 || len(w.unreported(d.name)) > 0
	for _, b := range w.backups {
		if b.disk != d.name || b.mayBeDeleted {
			continue
		}

		isListed := slices.ContainsFunc(listed, func(c catalog.ChangeSet) bool { return c.ID == b.id })
		switch mustStay := w.mustStay(b); {
		case mustStay && !isListed && !w.exists(b):
			w.failf("a promised backup is deleted", "%s of %s from %s on %s", b.id, b.folder, b.at, b.disk)
		case !mustStay && isListed && b.pc == w.pc && !othersMayStay && !w.precedesMoveOut(b):
			w.failf("an expired backup stays", "%s of %s from %s on %s", b.id, b.folder, b.at, b.disk)
		}
	}
}

// precedesMoveOut reports whether b has photos that have since left its folder, for which that is a mass deletion.
func (w *world) precedesMoveOut(b *reportedBackup) bool {
	return slices.ContainsFunc(w.movedOut, func(photo departure) bool {
		return b.state.index < photo.states && isIn(photo.path, b.folder) && b.state.files[photo.path] != ""
	})
}

// exists reports whether a backup can be named. The history leaves out some backups with an older key.
func (w *world) exists(b *reportedBackup) bool {
	return w.coffer("forget", "--dry-run", "--target", b.disk, b.id).status == cli.ExitOK
}

// Oracle 4: the status is true.

// failureDeadline is the time after which each failure must make the status bad.
const failureDeadline = 2*time.Hour + 5*time.Minute

// checkStatus checks the status of a service that has run for some time without a change. It reports whether it is ✓.
func (w *world) checkStatus(quiet time.Duration) (good bool) {
	st := w.readStatus()

	// The service looks for problems once a minute, so its last ping may be about an earlier status.
	if w.wrongPing(st) != "" {
		w.sleep(2 * time.Minute)
		st = w.readStatus()
	}
	if folder := w.wrongPing(st); folder != "" {
		w.failf("a ping disagrees with the status", "%s: %s", folder, st.Headline)
	}

	w.checkStatusMentions(st.Problems)

	sign := st.Headline.Symbol()
	if condition := w.persistentFailure(); quiet >= failureDeadline && condition != "" && sign != "!" {
		w.failf("a persistent failure does not make the status bad", "%s, but the status is: %s %s", condition, sign, st.Headline)
	}
	if sign != "✓" && sign != "!" && !w.explainsFailure("", "") && !w.lacksFlakyPath() {
		w.failf("status is pending without a cause", "%s %s", sign, st.Headline)
	}
	if sign == "✓" {
		for _, f := range st.Folders {
			w.savedOnAnyDisk.raise(w.observe().versionsIn(strings.TrimPrefix(f.Name, "~/")))
		}
	}
	return sign == "✓"
}

// checkSavedPromptly requires that a file which the user has just saved is on each healthy disk, unless the backups of its
// folder fail. A busy file must not make the status pending.
func (w *world) checkSavedPromptly(letter string) {
	want := w.observe().files[letter]
	st := w.readStatus()
	for _, t := range st.Targets {
		d := w.drive(t.Name)
		failed := slices.ContainsFunc(t.Backups, func(b daemon.BackupStatus) bool { return b.Failures > 0 })
		if d.isFailing() || failed {
			continue
		}

		r := w.coffer("restore", "~/"+letter, "--target", d.name, "--to", "-")
		if r.stdout != want {
			w.failf("a busy file delays a letter", "%s on %s: %s", letter, d.name, r)
		}
	}

	sign := st.Headline.Symbol()
	if sign != "✓" && sign != "!" && !w.explainsFailure("", "") && !w.lacksFlakyPath() {
		w.failf("a busy file makes the status pending", "%s %s", sign, st.Headline)
	}
}

// checkHang requires that no command has waited for the share, and that the status names it.
func (w *world) checkHang(took time.Duration) {
	if took >= longestHang {
		w.failf("a command waits for a share that hangs", "the user has waited for %s", took)
	}

	st := w.readStatus()
	named := slices.ContainsFunc(st.Targets, func(t daemon.TargetStatus) bool { return t.Name == nas && t.Unresponsive })
	if !named || st.Headline.Symbol() == "✓" {
		w.failf("status hides a share that hangs", "%s", w.coffer("status"))
	}
}

// readStatus returns the status of the service. Its sign, exit status, JSON and metric must agree.
func (w *world) readStatus() *daemon.Status {
	text := w.coffer("status")
	asJSON := w.coffer("status", "--json")
	var result clitest.Status
	w.decode(asJSON, &result)
	if result.Service == nil {
		w.failf("the service does not answer", "%s", asJSON)
	}

	type forms struct {
		status, statusWithJSON int
		ok                     bool
		metric                 string
	}
	sign, _, _ := strings.Cut(text.stdout, " ")
	want := forms{ok: true, metric: "1"}
	switch sign {
	case "✓":
		want.metric = "0"
	case "!":
		want = forms{status: cli.ExitFailed, statusWithJSON: cli.ExitFailed, ok: false, metric: "2"}
	}

	got := forms{status: text.status, statusWithJSON: asJSON.status, ok: result.OK, metric: w.readMetric("coffer_verdict")}
	if got != want || sign != result.Service.Headline.Symbol() {
		w.failf("the forms of the status disagree", "%+v, but the text is: %s", got, text)
	}
	return result.Service
}

// readMetric returns the value of a metric without labels, or "" if there is none.
func (w *world) readMetric(name string) string {
	transport := &http.Transport{
		DialContext:        func(ctx context.Context, _, address string) (net.Conn, error) { return w.sim.Dial(ctx, address) },
		DisableKeepAlives:  true,
		DisableCompression: true,
	}
	client := http.Client{Transport: transport}
	response, err := client.Get("http://" + metricsAddress + "/metrics")
	w.must(err)
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	w.must(err)
	_, rest, _ := strings.Cut(string(text), "\n"+name+" ")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

// wrongPing returns a folder whose last ping contradicts the status, or "".
func (w *world) wrongPing(st *daemon.Status) string {
	for _, folder := range []string{docs, pics} {
		var last string
		w.sim.locked(func() { last = w.sim.pings[folder] })
		bad := slices.ContainsFunc(st.Problems, func(p problem.Problem) bool {
			return p.Severity == problem.Error && (p.Folder == "" || p.Folder == "~/"+folder)
		})
		if last == "" && w.bothInUse {
			continue
		}
		if bad && last != "/ping/fail" || st.Headline.Symbol() == "✓" && last != "/ping" {
			return folder
		}
	}
	return ""
}

// persistentFailure describes a failure that keeps changes from a disk that is plugged in, or returns "".
func (w *world) persistentFailure() string {
	now := w.observe()
	for _, d := range w.drives {
		switch {
		case !d.plugged:
		case w.dumpFails && w.hasFolder(dumpName):
			return "the dump fails"
		case w.picsUnmounted && d.saved["pics/keep"] > 0:
			return "pics is not mounted"
		case d.full && d.saved["docs/a"] < now.current["docs/a"] && w.differsFromSaved("docs/a", d):
			return d.name + " is full"
		}
	}
	return ""
}

// differsFromSaved reports whether the last version of a file is new to a disk.
func (w *world) differsFromSaved(path string, d *drive) bool {
	return len(w.unreported(d.name)) == 0 && !slices.ContainsFunc(w.versions[path], func(e fileVersion) bool {
		return e.sequence == d.saved[path] && e.data == w.observe().files[path]
	})
}

// checkRecoveryAfterOK requires that a recovery has no gap that the status could have known.
func (w *world) checkRecoveryAfterOK(r commandResult) {
	for _, g := range w.gaps(r) {
		unknowable := g.Kind == "offline" || w.anyDrive((*drive).isDamaged)

		// A deletion or a dismissed alert leaves the status good, but each restore runs its own check.
		ownCheck := g.Kind == "deleted" || g.Kind == "ransomware"
		if !unknowable && !ownCheck {
			w.failf(fmt.Sprintf("status shows ✓, but recover has the gap %q", g.Kind), "%s", g.Text)
		}
	}
}

// commentedSetting starts the settings of each story. It sets a default, so no encoder would write it.
const commentedSetting = "vault.card_apart = false # the owner's comment\n"

// checkComment fails if a command has changed or moved the owner's line in a settings file.
func (w *world) checkComment(r commandResult, file string) {
	text, err := os.ReadFile(file)
	if r.name == "setup" || errors.Is(err, fs.ErrNotExist) {
		return
	}

	w.must(err)
	if !strings.HasPrefix(string(text), commentedSetting) {
		w.failf("after "+r.name+", the comment in the settings is lost", "%s", text)
	}
}
