package catalog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/statefile"
	"coffer/machine"
)

// ErrNoRestore means that there is no restore to undo.
var ErrNoRestore = restore.ErrNoUndo

// undoFile returns the file that records the last restore for [Undo].
func undoFile(m *machine.Machine) string { return filepath.Join(m.Settings.StateDir, "last-restore") }

// LastRestore identifies the restore that [Undo] would reverse. It is "" if there is none.
func LastRestore(m *machine.Machine) string { return restore.UndoID(undoFile(m)) }

// CheckUndo returns an error if the user has deleted files from Replaced or the later work since the last restore, so that
// undoing it could leave neither the old nor the restored files.
func CheckUndo(m *machine.Machine) error {
	vanished, err := restore.MissingOriginals(undoFile(m))
	if err != nil || len(vanished) == 0 {
		return err
	}

	_, restored := undoState(m)
	err = fmt.Errorf("nothing was undone, because files that the restore from %s moved aside "+
		"are gone or unreadable, such as %s",
		human.When(restored, time.Now()), config.FolderName(filepath.FromSlash(vanished[0])))
	return errhint.Advise(err, advice.Say("If you still have them, put them back and try again.").
		Do("To undo it without them, which still removes the restored files", action.ForceUndo))
}

// Undo reverses the last restore. It returns the files that have their old content again, and the files that it did not
// touch, for example because they have changed since the restore. Unless force is true, it first calls [CheckUndo].
func Undo(m *machine.Machine, force bool) (reverted []string, untouched []report.FileError, err error) {
	if !force {
		if err := CheckUndo(m); err != nil {
			return nil, nil, err
		}
	}

	id := LastRestore(m)
	r, err := restore.Undo(undoFile(m))
	for _, moved := range r.Replaced {
		reverted = append(reverted, moved.To)
	}

	// This comes last so that a full disk cannot prevent the undo.
	for _, f := range m.Settings.Folders {
		if reopenErr := m.Journal().MarkUndone(f.Name, id); reopenErr != nil {
			err = errors.Join(err, fmt.Errorf("reopening the ransomware alert: %w", reopenErr))
		}
	}
	return reverted, r.Failed, err
}

// staleFile returns the path of the marker file that says the undo log does not describe the latest restore.
// [TrackUndo] writes the log's ID and size to it.
func staleFile(m *machine.Machine) string { return undoFile(m) + ".stale" }

// undoState returns a string that changes whenever a restore adds a step to the undo log, and the time of the last
// step. The string consists of the log's ID and size. It is empty if there is no log.
func undoState(m *machine.Machine) (state string, written time.Time) {
	id := LastRestore(m)
	info, err := os.Stat(undoFile(m))
	if id == "" || err != nil {
		return "", time.Time{}
	}
	return fmt.Sprint(id, " ", info.Size()), info.ModTime()
}

// TrackUndo detects whether a restore command writes to the undo log. Call it before the command, and call the
// returned function afterwards. If the command has logged nothing, that function marks the existing log as stale for
// [StaleUndo].
func TrackUndo(m *machine.Machine) (finish func() error) {
	// If the record stays, an undo merely asks for --force.
	_ = os.Remove(bucketUndoFile(m).Path)

	before, _ := undoState(m)
	return func() error {
		if after, _ := undoState(m); after == "" || after != before {
			return nil
		}
		return durable.WriteFile(staleFile(m), []byte(before), 0o600)
	}
}

// bucketUndoID stands for [LastRestore] in the reminder that the rewind of a bucket leaves. No undo log has this ID.
const bucketUndoID = "bucket"

// bucketUndo records that the last restore has written to a bucket, which [Undo] cannot reverse.
type bucketUndo struct {
	Path    string `json:"path"`
	IsDir   bool   `json:"dir"`
	SavedIn string `json:"saved_in"` // see [BucketResult.SavedIn]
}

// action returns the command that restores the state before the restore. SavedIn must be set.
func (u bucketUndo) action() action.Action {
	if u.IsDir {
		return action.RestoreExact.For(config.FolderName(u.Path), u.SavedIn)
	}
	return action.RestoreBackup.For(config.FolderName(u.Path), u.SavedIn)
}

func bucketUndoFile(m *machine.Machine) statefile.File[[]bucketUndo] {
	return statefile.JSON[[]bucketUndo](undoFile(m) + ".buckets")
}

func recordBucketRestore(m *machine.Machine, u bucketUndo) error {
	return bucketUndoFile(m).Update(func(all *[]bucketUndo) { *all = append(*all, u) })
}

// CheckBucketUndo returns an error if the last restore has written to a bucket. Its hint says how to get the earlier objects back.
func CheckBucketUndo(m *machine.Machine) error {
	all, err := bucketUndoFile(m).Read()
	if err != nil {
		return errhint.Do(fmt.Errorf("the last restore may have written to a bucket: %w", err), "To undo the last restore of files",
			action.ForceUndo)
	}
	if len(all) == 0 {
		return nil
	}

	var hint advice.Hint
	for _, u := range all {
		if u.SavedIn != "" {
			hint = hint.Do("To get back what it has replaced", u.action())
		}
	}
	hint = hint.Or(advice.Say("It has only added objects, which you can delete with an S3 client."))
	if _, restored := undoState(m); !restored.IsZero() {
		hint = hint.Do("To undo the restore of files from "+human.When(restored, time.Now()), action.ForceUndo)
	}
	return errhint.Advise(errors.New("nothing was undone, because the last restore wrote to a bucket"), hint)
}

// StaleUndo reports whether the undo log may be out of date, in which case [Undo] would reverse an older restore
// instead of the user's latest. It also returns the time of the restore that Undo would reverse.
func StaleUndo(m *machine.Machine) (restored time.Time, stale bool) {
	state, restored := undoState(m)
	if state == "" {
		return restored, false
	}
	marked, err := os.ReadFile(staleFile(m))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return restored, true
	}

	// In a read-only directory, a later restore could neither replace the log nor mark it.
	return restored, string(marked) == state || isReadOnly(m.Settings.StateDir)
}

// isReadOnly reports whether creating files in dir is forbidden. A full disk does not count.
func isReadOnly(dir string) bool {
	probe, err := os.MkdirTemp(dir, "probe")
	if err == nil {
		err = os.Remove(probe)
	}
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS)
}
