//go:build unix

package backup_test

import (
	"errors"
	"testing"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/restore"
	"coffer/test/need"
	"coffer/test/testfiles"
)

// eachFormatChange is [backuptest.EachFormatChange], but a short run tries only a newer write version and one other change.
func eachFormatChange(
	t *testing.T, other backuptest.FormatChange, test func(*testing.T, *backuptest.MixedRepo, backuptest.FormatChange),
) {
	if !need.Short(t) {
		backuptest.EachFormatChange(t, test)
		return
	}
	test(t, backuptest.NewMixedRepo(t), backuptest.WriteVersion)
	test(t, backuptest.NewMixedRepo(t), other)
}

func TestNewerIsNotCopied(t *testing.T) {
	eachFormatChange(t, backuptest.ListFormat, func(t *testing.T, r *backuptest.MixedRepo, formatChange backuptest.FormatChange) {
		r.AddNewer(formatChange)
		originals, listErr := r.Originals(t.Context(), false)
		result, err := backup.Import(t.Context(), r.Manager, backuptest.NewMixedRepo(t).Manager, originals, nil)
		r.WantNewer("import", errors.Join(listErr, err))
		if len(result.Snapshots) != 1 && formatChange != backuptest.TombstoneFormat {
			t.Errorf("%d backups were copied, want only the old one", len(result.Snapshots))
		}
	})
}

func TestBackupAfterNewer(t *testing.T) {
	eachFormatChange(t, backuptest.ReadVersion, func(t *testing.T, r *backuptest.MixedRepo, formatChange backuptest.FormatChange) {
		r.AddNewer(formatChange)
		s, _, err := r.Backup(t.Context(), r.Options)
		if formatChange == backuptest.TombstoneFormat {
			// The tombstone may name the data of this backup.
			r.WantNewer("backup", err)
			return
		}
		testfiles.Must(t, err)

		if s.ID == r.Last.ID {
			t.Error("no snapshot was made, so the last one has other files than the source")
		}
		if formatChange == backuptest.WriteVersion && s.Parent != r.Last.ID {
			t.Errorf("the parent is %q, want %s", s.Parent, r.Last.ID)
		}
		result, err := r.Restore(t.Context(), s, restore.Options{To: t.TempDir()})
		if err != nil || result.Files != 1 || len(result.Failed) > 0 {
			t.Errorf("restore: %+v, %v", result, err)
		}
	})
}
