package pairs

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/need"
)

var everyCall = flag.Bool("pairs.all", false, "stop the first operation before each of its storage calls")

// schedule is one way in which two operations overlap.
type schedule struct {
	first, second *operation
	stop          string // the call of first before which second runs
	kill          bool   // first is killed after that call
}

// shortPairs lose or break backups unless the operations take turns. Only the nightly tests try all other pairs.
var shortPairs = []string{
	"purge/prune now", "purge/another purge", "add history/purge", "undelete/prune now", "backup/move", "import/prune now",
	"move/one target",
}

func TestPairs(t *testing.T) {
	short := need.Short(t) || need.InCI()
	for _, first := range operations {
		var seconds []*operation
		for _, second := range operations {
			if !short || slices.Contains(shortPairs, first.name+"/"+second.name) {
				seconds = append(seconds, second)
			}
		}
		if len(seconds) == 0 {
			continue
		}

		t.Run(first.name, func(t *testing.T) {
			t.Parallel()
			worlds := make(map[trouble]*world)
			for _, second := range seconds {
				needs := first.needs | second.needs
				if worlds[needs] == nil {
					worlds[needs] = newWorld(t, needs)
				}
				t.Run(second.name, func(t *testing.T) { worlds[needs].in(t).tryPair(first, second) })
			}
		})
	}
}

// in returns the world for use in a subtest.
func (w *world) in(t *testing.T) *world {
	w.t = t
	w.T = t
	return w
}

func (w *world) tryPair(first, second *operation) {
	w.reset()
	alone := w.startOperation(first, "").wait()
	if alone.status != cli.ExitOK && second.needs&^first.needs == 0 {
		w.t.Fatalf("the operation fails by itself: %s", alone)
	}

	all := schedules(first, second, alone.calls)
	for _, s := range all {
		if !w.try(s) {
			return
		}
	}
	w.t.Logf("%d schedules", len(all))
}

// schedules returns the ways to run second inside first, which makes the given calls.
func schedules(first, second *operation, calls []string) (all []schedule) {
	stops := calls
	if !*everyCall {
		stops = dangerous(calls)
	}
	for i, stop := range stops {
		all = append(all, schedule{first, second, stop, false})

		// A kill after a read leaves the same objects as one after the previous write.
		if isWrite(stop) && (*everyCall || i == 0) {
			all = append(all, schedule{first, second, stop, true})
		}
	}
	return all
}

func isWrite(call string) bool {
	return strings.HasPrefix(call, "put") || strings.HasPrefix(call, "delete")
}

// dangerous returns the first calls that publish a snapshot and a deletion, which act on what has been listed before. If there
// are none, it returns the call in the middle.
func dangerous(calls []string) []string {
	found := slices.DeleteFunc(slices.Clone(calls), func(call string) bool { return call != "put snapshots 1" && call != "put tombstones 1" })
	if len(found) == 0 {
		return []string{calls[len(calls)/2]}
	}
	return found
}

// try runs a schedule, and reports whether its outcome is right.
func (w *world) try(s schedule) bool {
	w.reset()
	first := w.startOperation(s.first, s.stop)
	first.runUntil(stoppedLine)
	second := w.startOperation(s.second, "")
	waited := second.runUntil("Waiting for")
	if s.kill {
		first.resume(dieWord)
		w.killed = true
	} else {
		first.resume("")
	}
	first.wait()
	second.wait()

	// A killed purge may have pruned part of a deleted backup. Undeleting it brings back the rest, and says so. Without its
	// diary, that backup has no name.
	got := w.survey()
	if s.kill && s.first.purges != "" && s.second.name == "undelete" && second.status == cli.ExitDamaged {
		maps.DeleteFunc(got.broken, func(f file, _ bool) bool { return f.backup == "deleted" || f.backup == "" })
	}

	faults := w.judge(s, got, first.status == cli.ExitOK, second.status == cli.ExitOK)
	if waited && s.second.tag != "" {
		faults = append(faults, "the backup has waited")
	}
	if len(faults) > 0 {
		w.t.Errorf("before %q (killed after it: %v): %s\n%s\n%s", s.stop, s.kill, strings.Join(faults, "\n"), first, second)
	}
	return len(faults) == 0
}

// judge compares the outcome of a schedule with those of the serial runs that its user may expect.
func (w *world) judge(s schedule, got outcome, firstOK, secondOK bool) (faults []string) {
	var serial []outcome
	for _, a := range variants(s.first, firstOK) {
		for _, b := range variants(s.second, secondOK) {
			serial = append(serial, w.after(slices.Concat(a, b)...), w.after(slices.Concat(b, a)...))
		}
	}

	// What every serial run keeps must be at some target.
	anywhere := func(f *file) bool {
		f.target = ""
		return f.backup != incidental && f.backup != leftover
	}
	kept := project(serial[0].restorable, anywhere)
	possible := outcome{make(map[file]bool), make(map[file]bool)}
	for _, o := range serial {
		here := project(o.restorable, anywhere)
		maps.DeleteFunc(kept, func(f file, _ bool) bool { return !here[f] })
		maps.Copy(possible.restorable, o.restorable)
		maps.Copy(possible.broken, o.broken)
	}
	if lost := without(kept, project(got.restorable, anywhere)); lost != "" {
		faults = append(faults, "lost: "+lost)
	}

	if broken := without(got.broken, possible.broken); broken != "" {
		faults = append(faults, "listed, but not restorable: "+broken)
	}

	purged := func(f *file) bool {
		return f.name == s.first.purges && firstOK || f.name == s.second.purges && secondOK
	}
	if left := without(project(got.restorable, purged), possible.restorable); left != "" {
		faults = append(faults, "not purged: "+left)
	}

	if firstOK && secondOK && len(faults) == 0 {
		return differences(got, serial)
	}
	return faults
}

// variants returns what o may amount to in a serial run. If it has not succeeded, that includes nothing.
func variants(o *operation, succeeded bool) [][]*operation {
	all := [][]*operation{{o}}
	if o.orSimply != "" {
		all = append(all, []*operation{operationNamed(o.orSimply)})
	}
	if !succeeded {
		all = append(all, nil)
	}
	return all
}

// differences says how got differs from each of the serial outcomes, unless it equals one of them.
func differences(got outcome, serial []outcome) (all []string) {
	// A running backup does not go to a target that is added meanwhile.
	comparable := func(f *file) bool {
		if slices.ContainsFunc(operations, func(o *operation) bool { return o.tag == f.backup }) {
			f.target = ""
		}
		return f.backup != incidental && f.backup != leftover
	}

	have := project(got.restorable, comparable)
	for _, o := range serial {
		want := project(o.restorable, comparable)
		if maps.Equal(have, want) {
			return nil
		}
		all = append(all, fmt.Sprintf("unlike a serial run, it lacks [%s] and has [%s]", without(want, have), without(have, want)))
	}
	return all
}

// Someone remembers a secret while it is being uploaded to a new target, interrupts the copy and purges the file.
func TestPurgeAfterInterruptedCopy(t *testing.T) {
	newWorld(t, 0).try(schedule{operationNamed("add history"), operationNamed("purge"), "put packs 1", true})
}

// A move ends with a backup, for which it has read the settings earlier.
func TestBackupAfterMoveRespectsPurge(t *testing.T) {
	w := newWorld(t, 0)
	move := operationNamed("move")
	calls := w.startOperation(move, "").wait().calls

	// The move lists the new target between releasing the lock and starting its backup.
	var listings []string
	for _, call := range calls {
		if strings.HasPrefix(call, "list snapshots") {
			listings = append(listings, call)
		}
	}
	w.try(schedule{move, operationNamed("purge"), listings[len(listings)-2], false})
}

// A backup never waits, so it can save a file again that is being purged without --exclude.
func TestBackupDuringPurgeIsReported(t *testing.T) {
	w := newWorld(t, 0)
	purge := w.startOperation(&operation{command: "purge files/video --yes"}, "put tombstones 1")
	purge.runUntil(stoppedLine)
	w.must("backup")
	purge.resume("")
	if purge.wait().status != cli.ExitIncomplete || !strings.Contains(purge.String(), "while it was being removed") {
		t.Error(purge)
	}
}

// An immediate prune waits for a backup that is about to write its snapshot. That backup could not withdraw it after a kill.
func TestKilledBackupIsNotOvertaken(t *testing.T) {
	newWorld(t, 0).try(schedule{operationNamed("backup"), operationNamed("prune now"), "put snapshots 1", true})
}

// An immediate prune on another computer deletes the data of a running backup, which is killed before it can notice. That takes a
// shared key, a race and a kill, so the snapshot stays. It blocks all prunes, and the status has to lead to the way out.
func TestKilledBackupIsReported(t *testing.T) {
	w := newWorld(t, 0)
	backup := w.startOperation(operationNamed("backup"), "put snapshots 1")
	backup.runUntil(stoppedLine)
	w.Sh("rm .local/state/coffer/save-*.lock") // another computer would not see it
	w.must("forget --now")
	backup.resume(dieWord)
	backup.wait()

	w.write("files/diary", "the next day")
	w.must("backup")
	for _, step := range []struct{ command, want string }{
		{"task prune", "a repair is needed"},
		{"status", "coffer check --repair"},
		{"check --repair", "coffer check --repair --give-up"},
	} {
		if p := w.start(step.command).wait(); p.status == cli.ExitOK || !strings.Contains(p.String(), step.want) {
			t.Fatalf("want a failure with %q, got %s", step.want, p)
		}
	}

	w.must("check --repair --give-up")
	w.must("task prune")
	if status := w.start("status").wait(); strings.Contains(status.String(), "damaged") {
		t.Error(status)
	}
}

// Nothing holds the destination of a move in the settings, and without it the old target has to stay.
func TestMoveToRemovedTarget(t *testing.T) {
	w := newWorld(t, 0)
	w.mkdir("third")
	w.must("target add third")
	move := w.startOperation(operationNamed("move"), "put snapshots 1")
	move.runUntil(stoppedLine)
	w.must("target remove cloud")
	move.resume("")
	if move.wait().status == cli.ExitOK || !strings.Contains(w.must("target list"), w.Path("disk")) {
		t.Errorf("the old target is gone, or the move has succeeded: %s", move)
	}
}

// The packs that a prune deletes while a backup is listing them are not lost.
func TestPruneDuringBackupIsNoLoss(t *testing.T) {
	w := newWorld(t, 0)
	backup := w.startOperation(operationNamed("backup"), "list packs 1")
	backup.runUntil(stoppedLine)
	w.must("forget --now")
	backup.resume("")
	if backup.wait().status != cli.ExitOK || strings.Contains(backup.String(), "lost data") {
		t.Error(backup)
	}
}
