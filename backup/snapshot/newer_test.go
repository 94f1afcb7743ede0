//go:build unix

package snapshot_test

import (
	"testing"

	"coffer/backup/backuptest"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/test/testfiles"
)

func TestNewerIsNotForgotten(t *testing.T) {
	for _, formatChange := range []backuptest.FormatChange{backuptest.WriteVersion, backuptest.ReadVersion} {
		r := backuptest.NewMixedRepo(t)
		newer := r.AddNewer(formatChange)
		for _, o := range []snapshot.ForgetOptions{{IDs: []string{newer.ID}}, {Keep: snapshot.Retention{Last: 1}}} {
			_, err := r.Forget(t.Context(), o)
			r.WantNewer("forget", err)
		}
	}
}

// A restore skips unknown keys and attributes without a warning. A new version of the snapshot would lose the keys.
func TestNewerWriteVersion(t *testing.T) {
	r := backuptest.NewMixedRepo(t)
	newer := r.AddNewer(backuptest.WriteVersion)
	result, err := r.Restore(t.Context(), newer, restore.Options{To: t.TempDir()})
	if err != nil || result.Files != 1 || len(result.Failed)+len(result.Warnings) > 0 {
		t.Errorf("restore: %+v, %v", result, err)
	}
	if letter, err := r.Stat(t.Context(), newer, "/letter"); err != nil || len(letter.Xattrs) > 0 {
		t.Errorf("stat: %+v, %v", letter, err)
	}

	testfiles.Must(t, r.Drop(t.Context(), newer))
	_, err = r.Unforget(t.Context(), []string{newer.ID})
	r.WantNewer("undo", err)
}

func TestUndoAsksForNewer(t *testing.T) {
	r := backuptest.NewMixedRepo(t)
	id := r.AddForgottenNewer(backuptest.ReadVersion)
	_, err := r.Unforget(t.Context(), []string{id[:8]})
	r.WantNewer("undo", err)
	_, err = r.Originals(t.Context(), true)
	r.WantNewer("copy", err)

	// Other backups still come back.
	_, err = r.Unforget(t.Context(), []string{r.Last.Parent})
	testfiles.Must(t, err)
}
