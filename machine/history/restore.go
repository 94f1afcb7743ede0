package history

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup"
	"coffer/backup/ignore"
	"coffer/backup/osfs"
	"coffer/backup/restore"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/machine/bucket"
	"coffer/upstream"
)

// ErrNoRestore means that there is no restore to undo.
var ErrNoRestore = restore.ErrNoUndo

// ErrNoPlace means that a path from another system cannot exist on this one. An example is /srv on Windows.
var ErrNoPlace = errors.New("it was backed up on another system, and has no place on this one")

// RestoreOptions says what to restore, and where.
type RestoreOptions struct {
	Path     string    // on this machine
	At       time.Time // use the last backup up to this time; zero: the newest that contains Path
	To       string    // folder to write to; "": where the files were
	Exact    bool      // also move away files that the backup does not contain
	Discard  bool      // do not keep the files that are replaced
	Command  string    // Undo reverses all restores with the same Command together; "": only this restore
	More     bool      // another restore with the same Command follows
	Progress func(backup.Progress)
}

// Restored is the result of a restore.
type Restored struct {
	Path     string             `json:"path"`  // where the files are now
	Time     time.Time          `json:"time"`  // of the backup
	Files    int64              `json:"files"` // in the backup, also those that were on this machine already
	Bytes    int64              `json:"bytes"`
	Same     int64              `json:"unchanged"` // files that were on this machine already, as in the backup
	Replaced []backup.Move      `json:"replaced"`  // files that the restore has moved away
	KeptIn   string             `json:"-"`         // the folder that contains them now
	Renamed  []backup.Rename    `json:"renamed"`   // files whose names this system cannot store
	Unowned  bool               `json:"unowned"`   // this system cannot store the owners and modes that the files had
	InUse    []InUse            `json:"in_use,omitempty"`
	Failed   []backup.FileError `json:"failed"`
	Warnings []backup.FileError `json:"warnings,omitempty"` // restored files that lack something, such as their owner
	Problem  error              `json:"-"`                  // if not nil, backups are missing at the target, perhaps one with a newer version
}

// Unchanged reports whether this machine had the same files already.
func (r *Restored) Unchanged() bool {
	return r.Files > 0 && r.Same == r.Files && len(r.Replaced) == 0
}

func undoFile(m *machine.Machine) string { return filepath.Join(m.Settings.StateDir, "last-restore") }

// Restore writes files from a backup. If an existing file differs, Restore moves it to a folder "Replaced", or deletes
// it if o.Discard is set. It does not change coffer's settings and state.
func (h *History) Restore(ctx context.Context, o RestoreOptions) (Restored, error) {
	m := h.Target.Machine
	v, err := h.At(ctx, o.Path, o.At)
	if err != nil {
		return Restored{}, err
	}
	h = v.In
	defer h.Target.Hold()() // for the page
	if o.To == "" {
		for _, f := range m.Settings.Folders {
			if f.Bucket != "" && (o.Path == f.Path || strings.HasPrefix(o.Path, f.Path+"/")) {
				return h.restoreBucket(ctx, f, v, o.Path)
			}
		}
	}
	top := h.Top(v.Backup)
	if o.To == "" && !filepath.IsAbs(top) {
		return Restored{}, upstream.WithHint(fmt.Errorf("%s: %w", o.Path, ErrNoPlace), "coffer restore "+o.Path+" --to DIR")
	}
	r := backup.RestoreOptions{
		To: top, Paths: []string{v.Inside}, Exact: o.Exact, Discard: o.Discard, Progress: o.Progress,
		Own: append(m.Settings.Own(), m.File), Record: undoFile(m), Command: o.Command, More: o.More, Exclude: m.Settings.Private(top, m.File),
	}
	spare(m, &r, top)
	done := Restored{Path: o.Path, Time: v.Time, Problem: h.Problem}
	if o.To != "" {
		done.Path = filepath.Join(o.To, osfs.FitPath(filepath.Base(o.Path)))
		if r.To, r.Strip = o.To, true; v.Entry.Dir() {
			r.To = done.Path
		}
		r.Exclude = nil
	}
	if v.Inside == "/" {
		r.Paths, r.Strip = nil, false
	}
	report, err := v.Repo().Restore(ctx, v.Backup, r)
	done.Files, done.Bytes, done.Same, done.Failed = report.Files, report.Bytes, report.Unchanged, report.Failed
	done.Replaced, done.KeptIn, done.Renamed, done.Unowned = report.Replaced, report.KeptIn, report.Renamed, report.Unowned
	done.Warnings = report.Warnings
	if done.KeptIn != "" || o.Discard && done.Same < done.Files {
		done.InUse = inUse(done.KeptIn, done.Path)
	}
	return done, err
}

// restoreBucket restores the objects that are missing or lost in a bucket. It replaces no other object.
func (h *History) restoreBucket(ctx context.Context, f config.Folder, v Version, path string) (Restored, error) {
	if path != f.Path {
		return Restored{}, fmt.Errorf("%s is in a bucket: restore all of %s, or restore to a folder", path, f.Path)
	}
	n, failed, err := bucket.Restore(ctx, h.Target.Machine.Settings.Gateway, f.Bucket, v.Repo(), v.Backup)
	return Restored{Path: path, Time: v.Time, Files: n, Failed: failed}, err
}

// spare makes [RestoreOptions.Exact] keep the files that backups leave out.
func spare(m *machine.Machine, r *backup.RestoreOptions, top string) {
	for _, f := range m.Settings.Folders {
		if at, ok := config.Within(f.Path, top); ok && len(f.Command) == 0 {
			rules := ignore.Folder(f.Path, slices.Concat(f.Exclude, apps.WithoutDumped(m.Settings, f.Path)))
			r.SpareCaches = f.ExcludeCaches
			r.Spare = func(name string, dir bool, size int64) bool {
				return rules.Match(path.Join(at, name), dir) || f.ExcludeLarger > 0 && size > int64(f.ExcludeLarger)
			}
		}
	}
}

// Undo reverses the last restore. It returns the files that have their old content again, and the files that it did not
// touch, for example because they have changed since the restore.
func Undo(m *machine.Machine) (back []string, stay []backup.FileError, err error) {
	r, err := restore.Undo(undoFile(m))
	for _, moved := range r.Replaced {
		back = append(back, moved.To)
	}
	return back, r.Failed, err
}

// Whole returns an error if v is an SQLite database that is incomplete without its log. Only a restore into a folder
// writes both files.
func (v Version) Whole(ctx context.Context) error {
	for _, suffix := range []string{osfs.WAL, osfs.Journal} {
		log, err := v.Repo().ReadFile(ctx, v.Backup, v.Inside+suffix)
		if err != nil {
			continue
		}
		if head, _ := io.ReadAll(io.LimitReader(log, 8)); bytes.HasPrefix(head, osfs.Magic[suffix]) {
			return fmt.Errorf("%s is incomplete without %[1]s%s, so restore it into a folder", v.Entry.Name, suffix)
		}
	}
	return nil
}
