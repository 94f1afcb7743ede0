package backup

import (
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"coffer/backup/internal/scan"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/human"
)

// ShrunkError means that a stream has less than a tenth of its last size. AllowUnmounted in [BackupOptions] accepts it.
type ShrunkError struct {
	Last *snapshot.Snapshot
	Size int64
}

func (e *ShrunkError) Error() string {
	return fmt.Sprintf("%s shrank from %s to %s, so its version of %s stays", e.Last.Source, human.Size(e.Last.Stats.Bytes),
		human.Size(e.Size), human.When(e.Last.Time, time.Now()))
}

// BackupStream saves the content of body as a snapshot with one file. The name of the file is the last
// part of o.Source. It only uses Source, Host, Tags, Time, Settings, Sources, Doubted and AllowUnmounted of o. If
// body returns an error, there is no snapshot, because the content may be incomplete.
func (r *Repo) BackupStream(ctx context.Context, o BackupOptions, body io.Reader) (*snapshot.Snapshot, report.Report, error) {
	name := path.Base(o.Source)
	if name == "" || name == "." || name == ".." || strings.ContainsAny(name, "/\x00") || len(name) > 255 {
		return nil, report.Report{}, fmt.Errorf("backing up a stream: %q cannot be the name of a file", name)
	}
	o.Path = name
	if err := o.setDefaults(); err != nil {
		return nil, report.Report{}, fmt.Errorf("backing up a stream: %w", err)
	}
	o.Path = "/" + name // on Windows, fill would add a drive
	began := time.Now()
	s, rep, err := r.stream(ctx, &o, body)
	if rep.Took = time.Since(began); err != nil {
		return nil, rep, fmt.Errorf("backing up %s: %w", o.Source, err)
	}
	return s, rep, nil
}

func (r *Repo) stream(ctx context.Context, o *BackupOptions, body io.Reader) (*snapshot.Snapshot, report.Report, error) {
	r.Store.SuspectLoss(o.Doubted)
	run, err := r.Begin(ctx)
	if err != nil {
		return nil, report.Report{}, err
	}
	o.Time = run.Start(o.Time)
	owner := tree.Entry{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid()), Mtime: tree.Time{Sec: o.Time.Unix(), Nsec: uint32(o.Time.Nanosecond())}}
	file, top := owner, owner
	file.Name, file.Type, file.Mode, file.Size = path.Base(o.Source), tree.File, 0o600, -1
	top.Name, top.Type, top.Mode = "root", tree.Dir, 0o755
	in := scan.NewIntake(ctx, r.Store)
	if err = in.File(&file, body); err == nil {
		err = in.Dir(&top, []tree.Entry{file})
	}
	in.Fail(err)
	if err := in.Finish(); err != nil {
		return nil, report.Report{}, err
	}
	rep := report.Report{Statistics: report.Statistics{Files: 1, Dirs: 1, Bytes: file.Size, New: 1, Read: file.Size, Added: in.Added(), Uploaded: in.Uploaded(), Packs: in.Packs()}}
	rep.LostPacks = run.LostPacks
	s := o.snapshot()
	s.Stats, s.Root, s.Single = rep.Statistics, top, true
	var last *snapshot.Snapshot
	for _, old := range r.Own(slices.SortedFunc(slices.Values(run.All), snapshot.OldestFirst)) {
		if old.Source == s.Source {
			s.Parent, last = old.ID, old
		}
	}
	if last != nil && !o.AllowUnmounted && file.Size < last.Stats.Bytes/10 {
		return nil, rep, &ShrunkError{last, file.Size}
	}
	r.metrics.count(&rep)
	return s, rep, run.Save(ctx, s)
}
