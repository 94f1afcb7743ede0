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

// ShrunkError means that a stream was rejected for being less than 10% of its previous size, or less than 99% for the
// first stream on a new machine. The option AllowUnmounted disables this check.
type ShrunkError struct {
	Last *snapshot.Snapshot
	Size int64
}

func (e *ShrunkError) Error() string {
	before := human.Size(e.Last.Stats.Bytes)
	now := human.Size(e.Size)
	when := human.When(e.Last.Time, time.Now())

	change := fmt.Sprintf("from %s to %s", before, now)
	if before == now {
		change = "by " + human.Size(e.Last.Stats.Bytes-e.Size)
	}
	return fmt.Sprintf("%s shrank %s, so the version from %s was kept", e.Last.Source, change, when)
}

// BackupStream saves body as a snapshot with a single file, named after the last element of o.Source. Only the
// options Source, Host, Tags, Time, Settings, Sources, LossSuspectedAt and AllowUnmounted apply. If reading body fails,
// no snapshot is created, since the content may be incomplete.
func (r *Repo) BackupStream(
	ctx context.Context, o BackupOptions, body io.Reader,
) (*snapshot.Snapshot, report.Report, error) {
	name := path.Base(o.Source)
	reserved := name == "" || name == "." || name == ".."
	if reserved || strings.ContainsAny(name, "/\x00") || len(name) > 255 {
		return nil, report.Report{}, fmt.Errorf("backing up a stream: %q cannot be the name of a file", name)
	}

	// The final path is set afterwards, because on Windows setDefaults would add a drive.
	o.Path = name
	if err := o.setDefaults(); err != nil {
		return nil, report.Report{}, fmt.Errorf("backing up a stream: %w", err)
	}
	o.Path = "/" + name

	started := time.Now()
	s, rep, err := r.stream(ctx, &o, body)
	rep.Took = time.Since(started)
	if err != nil {
		return nil, rep, fmt.Errorf("backing up %s: %w", o.Source, err)
	}
	return s, rep, nil
}

// stream implements BackupStream once defaults have been applied. It stores the data and then publishes the snapshot,
// unless the stream has shrunk too much (see [ShrunkError]).
func (r *Repo) stream(
	ctx context.Context, o *BackupOptions, body io.Reader,
) (*snapshot.Snapshot, report.Report, error) {
	r.Store.SuspectLoss(o.LossSuspectedAt)
	publisher, err := r.NewPublisher(ctx)
	if err != nil {
		return nil, report.Report{}, err
	}
	o.Time = publisher.Start(o.Time)

	top, stats, err := r.storeStream(ctx, o, body)
	if err != nil {
		return nil, report.Report{}, err
	}
	rep := report.Report{Statistics: stats, LostPacks: publisher.LostPacks}

	s := o.snapshot()
	s.Stats = stats
	s.Root = top
	s.SingleFile = true

	// The parent is this machine's newest snapshot of the source.
	var last *snapshot.Snapshot
	for _, old := range r.Own(slices.SortedFunc(slices.Values(publisher.Snapshots), snapshot.OldestFirst)) {
		if old.Source == s.Source {
			last = old
			s.Parent = old.ID
		}
	}
	if last != nil && !o.AllowUnmounted && stats.Bytes < r.minSizeAfter(last) {
		return nil, rep, &ShrunkError{Last: last, Size: stats.Bytes}
	}

	r.metrics.count(&rep)
	return s, rep, publisher.Save(ctx, s)
}

// minSizeAfter returns the minimum size, in bytes, that a new backup of a stream must have to be accepted. The
// minimum is 10% of the size of the previous snapshot, or 99% if another machine made that snapshot.
func (r *Repo) minSizeAfter(last *snapshot.Snapshot) int64 {
	size := last.Stats.Bytes
	if r.HasOwnID(last) {
		return size / 10
	}

	// A new machine's database server starts out empty, yet its system tables can make the dump almost as large as
	// that of a small database. Allow only for the slight drift of those tables.
	return size - size/100
}

// storeStream stores body as the only file of a directory, and returns the directory.
func (r *Repo) storeStream(
	ctx context.Context, o *BackupOptions, body io.Reader,
) (top tree.Entry, stats report.Statistics, err error) {
	common := tree.Entry{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid()), Mtime: timeOf(o.Time)}

	top = common
	top.Name = "root"
	top.Type = tree.Dir
	top.Mode = 0o755

	file := common
	file.Name = path.Base(o.Source)
	file.Type = tree.File
	file.Mode = 0o600
	file.Size = -1 // unknown

	intake := scan.NewIntake(ctx, r.Store)
	if err := intake.File(&file, body); err != nil {
		intake.Fail(err)
	} else {
		intake.Fail(intake.Dir(&top, []tree.Entry{file}))
	}
	if err := intake.Finish(); err != nil {
		return top, stats, err
	}

	stats = report.Statistics{
		Files:    1,
		Dirs:     1,
		Bytes:    file.Size,
		New:      1,
		Read:     file.Size,
		Added:    intake.Added(),
		Uploaded: intake.Uploaded(),
		Packs:    intake.Packs(),
	}
	return top, stats, nil
}
