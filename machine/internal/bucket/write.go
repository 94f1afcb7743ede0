package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"coffer/backup/report"
	"coffer/upstream"
)

// outcome is what [Restore.Write] has done about a difference.
type outcome struct {
	kind outcomeKind
	hash uint64 // if written: see [version.hash]
}

type outcomeKind int

const (
	untouched outcomeKind = iota // the restore has failed, or has stopped first
	written
	deleted
	changed // a client has written or deleted the object since the comparison
	unsaved // the object is as it was listed, but the backup lacks it
)

// Result says what [Restore.Write] has done. Paths are those in the snapshot, and are sorted.
type Result struct {
	Created, Replaced, Deleted int64

	Changed []string // objects that clients have written or deleted during the restore, and that are left as they are
	Unsaved []string // objects that are left as they are because the backup for this restore lacks them
}

// Write removes the differences, and creates the bucket with r.NewSettings if necessary. It replaces or deletes an object only
// on the condition that it still has the ETag with which it was saved, so a client's write is never lost. Objects that cannot be
// restored are added to r.Failed. The result is valid even if there is an error.
//
// Unless the mode is [AddMissing], it finally lists the objects again, to find those that are no longer as in the snapshot.
func (r *Restore) Write(ctx context.Context, progress func(report.Progress)) (Result, error) {
	if err := r.Create(ctx); err != nil {
		return Result{}, err
	}

	// An interrupted restore should have brought back what it could, so the deletions come last.
	var puts, deletions []*Difference
	for _, d := range r.Differences {
		switch {
		case !r.removes(d):
		case d.Kind == Extra:
			deletions = append(deletions, d)
		default:
			puts = append(puts, d)
		}
	}
	r.sortByPosition(ctx, puts)

	var meter meter
	stop := meter.start(progress, puts, deletions)
	err := r.applyAll(ctx, puts, &meter)
	if err == nil {
		err = r.applyAll(ctx, deletions, &meter)
	}
	stop()

	slices.SortFunc(r.Failed, func(a, b report.FileError) int { return cmp.Compare(a.Path, b.Path) })
	result := r.result()
	if err == nil && r.mode != AddMissing {
		err = r.findLaterChanges(ctx, &result)
	}
	return result, err
}

// sortByPosition sorts the differences by where the backup has their content, so that each part of it is fetched only once.
func (r *Restore) sortByPosition(ctx context.Context, all []*Difference) {
	positions := make(map[*Difference]uint64, len(all))
	for _, d := range all {
		positions[d] = r.from.Repo.Position(ctx, d.wanted)
	}
	slices.SortStableFunc(all, func(a, b *Difference) int { return cmp.Compare(positions[a], positions[b]) })
}

// applyAll calls [Restore.apply] for each difference. It stops at an error that is not particular to one object.
func (r *Restore) applyAll(ctx context.Context, all []*Difference, m *meter) error {
	group, groupCtx := errgroup.WithContext(ctx)
	slots := semaphore.NewWeighted(parallelism)
	for _, d := range all {
		// Large objects are read ahead, and more than a few would push each other's data out of the cache.
		weight := int64(1)
		if d.wanted != nil {
			weight = min(1+d.Size/(1<<20), parallelism/3)
		}
		if slots.Acquire(groupCtx, weight) != nil {
			break
		}
		group.Go(func() (err error) {
			defer slots.Release(weight)
			d.outcome, err = r.apply(groupCtx, d, m)
			m.files.Add(1)
			if concernsOneObject(err) {
				r.fail(d.Name, err)
			} else if err != nil {
				return fmt.Errorf("restoring %q in bucket %q: %w", d.key, r.client.bucket, err)
			}
			return nil
		})
	}
	return cmp.Or(group.Wait(), ctx.Err())
}

// concernsOneObject reports whether a restore can continue with other objects after err.
func concernsOneObject(err error) bool {
	return report.IsLost(err) || errors.Is(err, report.ErrVersion) || errors.Is(err, upstream.ErrArchived) ||
		statusOf(err) == http.StatusBadRequest
}

// apply writes or deletes one object, unless that would destroy something that no backup has.
func (r *Restore) apply(ctx context.Context, d *Difference, m *meter) (result outcome, err error) {
	var now *state
	if d.listed != nil {
		if now, err = r.client.head(ctx, d.key); err != nil {
			return result, err
		}
	}

	// An object whose data is lost can be replaced without a backup, but deleting it would hide the loss.
	needsBackup := now != nil && (!now.lost || d.Kind == Extra)
	switch {
	case now == nil && d.Kind == Extra:
		return outcome{kind: deleted}, nil
	case now != nil && now.version != d.listed.version:
		return r.afterConflict(ctx, d)
	case needsBackup && !d.isSaved(now):
		return outcome{kind: unsaved}, nil
	case d.Kind == Extra:
		result.kind = deleted
		_, err = r.client.exchange(ctx, request{method: http.MethodDelete, key: d.key, header: ifMatch(now)})
	default:
		result, err = r.put(ctx, d, ifMatch(now), m)
	}

	switch code := minio.ToErrorResponse(err).Code; {
	case code == minio.PreconditionFailed, code == minio.NoSuchKey:
		return r.afterConflict(ctx, d)
	case err != nil:
		return outcome{}, err
	}
	return result, nil
}

// isSaved reports whether the backup for this restore has the object in the state now.
func (d *Difference) isSaved(now *state) bool {
	return d.saved != nil && versionOf(d.saved) == now.version && now.headers.matches(d.saved)
}

// afterConflict returns the outcome for an object that has changed since the comparison. The change may have been the
// restore's own, if it has repeated a request whose response was lost.
func (r *Restore) afterConflict(ctx context.Context, d *Difference) (outcome, error) {
	now, err := r.client.head(ctx, d.key)
	if err != nil {
		return outcome{}, err
	}
	if d.Kind != Extra && r.isRestored(ctx, d, now) {
		return outcome{kind: written, hash: now.hash}, nil
	}
	return outcome{kind: changed}, nil
}

// ifMatch returns the condition that an object still has the state now, or still does not exist if now is nil.
func ifMatch(now *state) headers {
	if now == nil {
		return headers{"If-None-Match": "*"}
	}
	return headers{"If-Match": `"` + now.etag + `"`}
}

// put uploads the object that d wants, on the given condition.
func (r *Restore) put(ctx context.Context, d *Difference, condition headers, m *meter) (outcome, error) {
	h, err := headersOf(d.wanted)
	if err != nil {
		return outcome{}, fmt.Errorf("%w: %w", report.ErrVersion, err)
	}
	content, err := r.from.Repo.ReadEntry(ctx, r.from.Snapshot, d.Name, d.wanted)
	if err != nil {
		return outcome{}, err
	}

	content = io.NewSectionReader(meteredContent{content, m}, 0, content.Size())
	h = r.restorable(h)
	etag, err := r.client.put(ctx, d.key, h, condition, content)
	return outcome{kind: written, hash: r.writtenHash(ctx, d.key, etag, h)}, err
}

func (r *Restore) result() (result Result) {
	for _, d := range r.Differences {
		switch kind := d.outcome.kind; {
		case kind == written && d.Kind == Missing:
			result.Created++
		case kind == written:
			result.Replaced++
		case kind == deleted:
			result.Deleted++
		case kind == changed:
			result.Changed = append(result.Changed, d.Name)
		case kind == unsaved:
			result.Unsaved = append(result.Unsaved, d.Name)
		}
	}
	return result
}

// findLaterChanges adds the objects to result.Changed that clients have changed after the restore had dealt with them. New
// objects count only in the mode [Exact].
func (r *Restore) findLaterChanges(ctx context.Context, result *Result) error {
	outcomes := make(map[string]outcome, len(r.Differences))
	unseen := make(map[string]bool) // the objects that the restore has created, until the new listing shows them
	for _, d := range r.Differences {
		outcomes[d.key] = d.outcome
		if d.listed == nil && d.outcome.kind == written {
			unseen[d.key] = true
		}
	}

	add := func(key string) { result.Changed = append(result.Changed, r.objects.nameOf(key)) }
	err := r.client.eachChange(ctx, r.prefix, r.objects, func(key string, now *object) {
		delete(unseen, key)
		done := outcomes[key]
		i, wasListed := r.objects.find(key)
		switch {
		case !r.covers(key), done.kind == changed:
		case done.kind == written && now != nil && now.hash == done.hash:
		case done.kind == deleted && now == nil:
		case r.mode == Exact, done.kind == written, wasListed && r.inSnapshot[i]:
			add(key)
		}
	})
	if err != nil {
		return err
	}

	for key := range unseen {
		add(key)
	}
	slices.Sort(result.Changed)
	return nil
}

// meter counts the progress of a restore.
type meter struct{ files, bytes atomic.Int64 }

// start reports the progress to fn, which may be nil, until stop is called.
func (m *meter) start(fn func(report.Progress), puts, deletions []*Difference) (stop func()) {
	total := report.Progress{Phase: "restore", Started: time.Now(), AllFiles: int64(len(puts) + len(deletions)), Counted: true}
	for _, d := range puts {
		total.AllBytes += d.Size
	}
	return report.PollProgress(fn, func() report.Progress {
		p := total
		p.Files = m.files.Load()
		p.Bytes = min(m.bytes.Load(), p.AllBytes) // a request may be repeated
		p.Uploaded = p.Bytes
		return p
	})
}

// meteredContent counts the bytes that are read from an object's content.
type meteredContent struct {
	io.ReaderAt
	meter *meter
}

func (c meteredContent) ReadAt(p []byte, offset int64) (int, error) {
	n, err := c.ReaderAt.ReadAt(p, offset)
	c.meter.bytes.Add(int64(n))
	return n, err
}
