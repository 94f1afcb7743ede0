package restore

import (
	"testing"

	"coffer/test/testtrace"
)

func TestSyncOrder(t *testing.T) {
	if !testtrace.Enter(t) {
		return
	}
	f := newFixture(t)
	f.write(map[string]string{"letter": "saved"})
	f.backup()
	temp := "*/" + tempName("letter")
	restore := func(o Options) testtrace.Trace {
		return testtrace.Record(t, func() error {
			_, err := Run(t.Context(), f.st, Snapshot{Root: &f.saved.Root, TopDir: f.dir}, o)
			return err
		})
	}

	// A file gets its name only when it is complete, and the restore succeeds only when the disk has it.
	to := t.TempDir()
	restore(Options{To: to}).Want("write "+temp, "rename "+temp+" */letter", "syncfs "+to)
	restore(Options{To: t.TempDir(), SyncEach: true}).Want("write "+temp, "sync "+temp, "rename "+temp+" */letter")

	// The undo log knows of a replacement before it happens, in case the restore is killed.
	f.write(map[string]string{"letter": "later work"})
	trace := restore(Options{To: f.dir, UndoLog: f.undoLog})
	trace.Want("mkdir */"+Replaced+"/*", "write "+f.undoLog+"*", "rename "+temp+" *")
}
