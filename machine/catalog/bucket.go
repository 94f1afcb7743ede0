package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/subpath"
	"coffer/machine"
	"coffer/machine/internal/bucket"
	"coffer/upstream"
)

// This file restores into a bucket of the S3 gateway. A bucket has no folder "Replaced", so a restore that replaces or deletes
// objects first backs the bucket up, and then touches only the objects that are still as that backup has them.

// ErrBucketOption means that a restore has an option which only folders support.
var ErrBucketOption = errors.New("this restore is not possible for a bucket")

const bucketsDir = config.BucketsDir + "/"

// InBucket reports whether a path with slashes stands for a bucket or its objects, rather than for files on this machine.
func InBucket(path string) bool {
	return strings.HasPrefix(path, bucketsDir) && !disk.Exists(bucketsDir)
}

// ReadablePath returns a path with slashes for display, with the names of objects as their bucket has them.
func ReadablePath(path string) string {
	if strings.Contains(path, "%") && InBucket(path) {
		return ReadableObject(path)
	}
	return path
}

// ReadableObject is like [ReadablePath], for a part of a path that is known to be in a bucket.
func ReadableObject(name string) string { return bucket.Readable(name) }

// BucketResult is the part of a [RestoreResult] that only a restore into a bucket has.
type BucketResult struct {
	Created  int64 `json:"created"` // objects that were missing or lost
	Replaced int64 `json:"replaced"`
	Deleted  int64 `json:"deleted"`

	// SavedIn is the ID of the backup that has the bucket as it was before the restore. It is absent if nothing had to be
	// replaced or deleted.
	SavedIn string `json:"saved_in,omitempty"`

	GoBack action.Action `json:"-"` // restores that backup
	Resume action.Action `json:"-"` // repeats this restore from the same snapshot
}

// SavedBuckets remembers the backups that restores have made of buckets, so that the paths of one command can share them. The
// zero value is ready to use.
type SavedBuckets struct{ byName map[string]savedBucket }

type savedBucket struct {
	repo     *backup.Repo
	snapshot *snapshot.Snapshot
}

// bucketOf returns the bucket that s is a snapshot of, if any. The bucket need not be in the settings, because its backups
// may have been turned off.
func (cat *Catalog) bucketOf(s *snapshot.Snapshot) (f config.Folder, isBucket bool) {
	if cat.listingOf(s).candidate(s).OnDisk() || s.SingleFile {
		return f, false
	}
	for _, f := range cat.Machine.Settings.Folders {
		if f.Bucket != "" && f.Name == s.Source {
			return f, true
		}
	}
	name, isBucket := strings.CutPrefix(filepath.ToSlash(s.Path), bucketsDir)
	return config.Folder{Name: s.Source, Path: s.Path, Bucket: name}, isBucket
}

// writesToBucket returns the bucket that a restore of the plan writes to, if any. Such a plan has one entry.
func (cat *Catalog) writesToBucket(plan Plan, o RestoreOptions) (config.Folder, bool) {
	if o.To != "" || len(plan.Entries) == 0 {
		return config.Folder{}, false
	}
	return cat.bucketOf(plan.Entries[0].Snapshot)
}

// checkDestination returns an error if the user seems to expect o.To to be a bucket, instead of a new folder on this machine.
func (cat *Catalog) checkDestination(o RestoreOptions) error {
	inBuckets := subpath.Within(bucketsDir, filepath.ToSlash(o.To))
	if !inBuckets || cat.Machine.Settings.S3.Listen == "" || disk.Exists(bucketsDir) {
		return nil
	}
	return errhint.With(errhint.Reword(ErrBucketOption, "--to takes a folder, not a bucket"),
		"Restore to a folder, and upload its files with an S3 client.")
}

// bucketRestore is the restore of one plan entry into its bucket.
type bucketRestore struct {
	*bucket.Restore
	cat     *Catalog
	folder  config.Folder
	entry   PlanEntry
	options RestoreOptions
	mode    bucket.Mode
}

// compareBucket compares the bucket f with the entry p, and changes nothing.
func (cat *Catalog) compareBucket(ctx context.Context, f config.Folder, p PlanEntry, o RestoreOptions) (*bucketRestore, error) {
	b := &bucketRestore{cat: cat, folder: f, entry: p, options: o}
	switch {
	case o.Exact:
		b.mode = bucket.Exact
	case cat.namesTime(o) && !o.Missing:
		b.mode = bucket.Replace
	}
	if err := b.check(); err != nil {
		return nil, err
	}

	var err error
	b.Restore, err = bucket.Compare(ctx, cat.Machine.Settings.S3, f.Bucket, p.inBucket(), b.mode, excludedObjects(cat.Machine, f))
	return b, err
}

func (v Version) inBucket() bucket.Selection {
	return bucket.Selection{Repo: v.Repo(), Snapshot: v.Snapshot, Name: v.SnapshotPath, IsDir: v.Entry.Dir()}
}

// excludedObjects returns a function that reports whether the backups of f exclude an object, which an exact restore then keeps.
func excludedObjects(m *machine.Machine, f config.Folder) func(name string, size int64) bool {
	excluded := excludedBySettings(m.Settings)
	return func(name string, size int64) bool { return excluded(f.Name, filepath.Join(f.Path, name), size) }
}

// check returns an error if the restore cannot do what its options ask for.
func (b *bucketRestore) check() error {
	m, o := b.cat.Machine, b.options
	name := config.FolderName(o.Path)
	toFolder := b.cat.restoreAction(action.RestoreBackup, o, o.Path, b.entry.Snapshot.ID).With(action.To("DIR"))
	switch {
	case o.Discard || o.MakeRoom:
		return errhint.With(errhint.Reword(ErrBucketOption, "--discard and --make-room are only for folders"),
			"A restore always backs up the objects that it replaces in a bucket.")
	case m.ReadOnly != nil:
		err := fmt.Errorf("%s is in a bucket, and this computer has no S3 gateway", name)
		return errhint.Do(err, "Write its objects to a folder", toFolder)
	case m.Settings.S3.Listen == "":
		return errhint.Advise(fmt.Errorf("%s is in a bucket, but the S3 gateway is off", name),
			advice.Do("Add the bucket first", action.AddBucket.For(b.folder.Bucket)).Do("Or write its objects to a folder", toFolder))
	case !b.cat.namesTime(o) && !b.entry.Deleted && slices.Contains(b.entry.Snapshot.Tags, machine.BeforeRestoreTag):
		// Otherwise, the objects that the user has just got rid of would come back as the newest ones.
		err := errhint.Reword(ErrBucketOption, "the newest backup has what the last restore replaced, so choose one with --at")
		return errhint.Do(err, "List the backups", action.ShowHistory.For(name).With(b.cat.Options()...))
	}
	return nil
}

// localPath converts a path in the snapshot to the path by which the user knows the object.
func (b *bucketRestore) localPath(name string) string {
	return filepath.Join(LocalDir(b.entry.Snapshot), name)
}

// action returns the command a for the same path and snapshot.
func (b *bucketRestore) action(a action.Action) action.Action {
	return b.cat.restoreAction(a, b.options, b.options.Path, b.entry.Snapshot.ID)
}

// preview describes the differences. Its gaps are those that a restore reports for the objects that it does not replace.
func (b *bucketRestore) preview(plan Plan) Preview {
	p := Preview{Path: b.options.Path, Time: b.entry.Time, Snapshot: b.entry.Snapshot.ID, Bucket: true, OnlyAdds: b.mode == bucket.AddMissing}
	var emptied FileSet
	for _, d := range b.Differences {
		path := b.localPath(d.Name)
		switch {
		case d.Kind == bucket.Missing:
			p.Missing.add(path, d.Size)
		case d.Kind == bucket.Modified:
			p.Differing.add(path, d.Size)
		default:
			p.Extra.add(path, d.Size)
		}
		if d.Emptied {
			emptied.add(path, d.Size)
		}
	}

	// In a folder, --missing would fill the empty files, and a plain restore would replace all that differ.
	leftAlone := func(set FileSet, how string) {
		if set.Count > 0 {
			p.Gaps = append(p.Gaps, report.Gap{
				Kind: report.Skipped,
				Text: fmt.Sprintf("%s, and not replaced: %s.", human.IsOrAre(set.Count, "object")+" "+how, examples(set.Paths, set.Count)),
				Hint: advice.Do("To replace all objects that differ from the backup, stop the application and run", b.action(action.RestoreBackup)),
			})
		}
	}
	switch {
	case b.options.Missing && emptied.Count > 0:
		leftAlone(emptied, "empty now")
	case b.options.Missing:
		p.Gaps = b.cat.missingGaps(&preflight{Preview: p, failed: b.Failed}, plan, b.options)
	case p.OnlyAdds:
		leftAlone(p.Differing, "different from the backup")
	}
	return p
}

// settingsNotes says which of the settings in the backup the restore of a whole bucket does not bring back.
func (b *bucketRestore) settingsNotes() []report.Gap {
	if len(b.OtherSettings) == 0 || b.entry.SnapshotPath != "/" {
		return nil
	}
	var names []string
	for _, setting := range b.OtherSettings {
		names = append(names, string(setting))
	}
	return []report.Gap{{
		Kind: report.Skipped,
		Text: fmt.Sprintf("The bucket %q keeps its current settings, although its %s differed in this backup.", b.folder.Bucket, human.And(names)),
		Hint: advice.Say("You can change them with an S3 client."),
	}}
}

// examples names the first of count paths.
func examples(paths []string, count int) string {
	const shown = 3
	var names []string
	for _, path := range paths[:min(len(paths), shown)] {
		names = append(names, config.FolderName(path))
	}
	if count > shown {
		names = append(names, human.Count(count-shown, "other"))
	}
	return human.And(names)
}

// failures returns the objects that could not be restored, with their local paths.
func (b *bucketRestore) failures() (failed []report.FileError) {
	for _, f := range b.Failed[:min(len(b.Failed), report.MaxListed)] {
		f.Path = b.localPath(f.Path)
		failed = append(failed, f)
	}
	return failed
}

// previewBucket is [Catalog.Preview] for a plan that writes to the bucket f.
func (cat *Catalog) previewBucket(ctx context.Context, f config.Folder, plan Plan, o RestoreOptions) (Preview, error) {
	defer plan.Entries[0].Listing.Target.DiskUse().Hold()()
	b, err := cat.compareBucket(upstream.LongTask(ctx), f, plan.Entries[0], o)
	if err != nil {
		return Preview{}, err
	}

	p := b.preview(plan)
	p.Gaps = slices.Concat(plan.Gaps, FailedGaps(b.failures()), p.Gaps)
	p.Notes = slices.Concat(plan.Notes, b.settingsNotes())
	return p, nil
}

// restoreBucket is [Catalog.Restore] for a plan that writes to the bucket f.
func (cat *Catalog) restoreBucket(ctx context.Context, f config.Folder, plan Plan, o RestoreOptions) (RestoreResult, error) {
	ctx = upstream.LongTask(ctx)
	p := plan.Entries[0]
	defer p.Listing.Target.DiskUse().Hold()()

	// With the tombstones, the restore avoids packs that a prune is about to delete.
	if err := p.Repo().RefreshTombstones(ctx); err != nil {
		cat.Machine.Log.Warn("cannot tell which packs are marked for deletion", zap.Error(err))
	}
	b, err := cat.compareBucket(ctx, f, p, o)
	if err != nil {
		return RestoreResult{}, err
	}
	before := b.preview(plan)

	result := &BucketResult{Resume: b.action(b.sameMode())}
	if b.NeedsBackup() {
		if err := b.save(ctx, result); err != nil {
			return RestoreResult{}, err
		}
	}
	if b.HasWork() {
		unlock, err := cat.Machine.LockBucketForRestore(ctx, f.Bucket)
		if err != nil {
			return RestoreResult{}, err
		}
		defer unlock()

		if err := recordBucketRestore(cat.Machine, bucketUndo{Path: o.Path, SavedIn: result.SavedIn, IsDir: p.Entry.Dir()}); err != nil {
			cat.Machine.Log.Warn("an undo would not mention this restore", zap.Error(err))
		}
	}

	written, err := b.writeWithSettings(ctx)
	p.Repo().RecordRestoreDamage(b.Failed)
	done := b.resultOf(written, result, &before)
	done.Gaps = slices.Concat(plan.Gaps, cat.failedGaps(ctx, plan.Entries, o, done), done.Gaps, before.Gaps)
	if err != nil {
		return done, err
	}

	done.Notes = slices.Concat(plan.Notes, done.Notes, b.offeredNotes(), b.rulesNotes(written), cat.repairNotes(cat.openedAt))
	done.Reminder, err = cat.markRewound(plan, o, bucketUndoID)
	return done, err
}

// sameMode returns the command that restores a named snapshot in the mode of b.
func (b *bucketRestore) sameMode() action.Action {
	switch b.mode {
	case bucket.Exact:
		return action.RestoreExact
	case bucket.Replace:
		return action.RestoreBackup
	}
	return action.RestoreMissing
}

// save makes sure that a backup has the objects which the restore is about to replace or delete, and names it in result.
func (b *bucketRestore) save(ctx context.Context, result *BucketResult) error {
	earlier := cmp.Or(b.options.SavedBuckets, new(SavedBuckets))
	saved, known := earlier.byName[b.folder.Bucket]
	if !known || b.MarkSaved(ctx, saved.repo, saved.snapshot) != nil || b.NeedsBackup() {
		var err error
		if saved, err = b.backUp(ctx); err != nil {
			return b.explainUnsaved(err)
		}
		if err := b.MarkSaved(ctx, saved.repo, saved.snapshot); err != nil {
			return b.explainUnsaved(err)
		}
	}

	if earlier.byName == nil {
		earlier.byName = make(map[string]savedBucket)
	}
	earlier.byName[b.folder.Bucket] = saved
	result.SavedIn = saved.snapshot.ID
	result.GoBack = bucketUndo{Path: b.options.Path, SavedIn: result.SavedIn, IsDir: b.entry.Entry.Dir()}.action()
	return nil
}

// backUp saves the bucket to the first target that accepts it. The target of the restored snapshot comes first, since it has
// just responded and has most of the data.
func (b *bucketRestore) backUp(ctx context.Context) (saved savedBucket, failed error) {
	first := b.entry.Listing.Target
	others := slices.DeleteFunc(slices.Clone(b.cat.Machine.Targets()), func(t *machine.Target) bool { return t.Name == first.Name })
	for _, t := range slices.Insert(others, 0, first) {
		repo, s, err := t.BackUpBeforeRestore(ctx, b.folder, b.options.Progress)
		if err == nil || ctx.Err() != nil {
			return savedBucket{repo, s}, err
		}
		failed = cmp.Or(failed, err)
	}
	return saved, failed
}

// explainUnsaved explains that the restore has not started because of err, the failure of its backup.
func (b *bucketRestore) explainUnsaved(err error) error {
	hint := machine.HintOf(err).
		Do("To add only the missing objects, which needs no backup", b.action(action.RestoreMissing))
	return errhint.Advise(fmt.Errorf("nothing was changed, because the bucket could not be backed up first: %w", err), hint)
}

// resultOf converts the result of writing. Its gaps are only those about the objects that were left alone.
func (b *bucketRestore) resultOf(written bucket.Result, result *BucketResult, before *Preview) RestoreResult {
	o := b.options
	result.Created = written.Created
	result.Replaced = written.Replaced
	result.Deleted = written.Deleted
	done := RestoreResult{
		Path: o.Path, Time: b.entry.Time, Files: b.Files, Bytes: b.Bytes, Identical: b.Identical, Failed: b.failures(), Bucket: result,
		Overlaid: b.entry.Entry.Dir() && before.OnlyAdds && !o.Missing && b.Existing > 0,
	}
	if o.Missing || o.Exact {
		done.Comparison = before
	}

	var unstable []string
	for _, name := range b.Unstable {
		unstable = append(unstable, b.localPath(name))
	}
	done.Notes = append(report.UnstableNotes(unstable...), b.settingsNotes()...)

	leftAlone := func(names []string, why string, hint advice.Hint) {
		if len(names) == 0 {
			return
		}
		gap := report.Gap{Kind: report.NotWritten, Hint: hint}
		for _, name := range names[:min(len(names), report.MaxListed)] {
			gap.Paths = append(gap.Paths, b.localPath(name))
		}
		gap.Text = fmt.Sprintf("%s %s: %s.", human.Count(len(names), "object"), why, examples(gap.Paths, len(names)))
		done.Gaps = append(done.Gaps, gap)
	}
	leftAlone(written.Changed, "changed during the restore, and coffer has kept those changes",
		advice.Do("Stop the application, and repeat the restore", b.action(b.sameMode())))
	leftAlone(written.Unsaved, "could not be backed up first, and so stayed in place",
		advice.Do("See whether they are damaged", action.CheckQuickly).Say("If you do not need them, delete them with an S3 client."))
	return done
}

// matchesObject reports whether the bucket f has the object v, which is a file in one of its snapshots.
func (cat *Catalog) matchesObject(ctx context.Context, f config.Folder, v Version) (bool, error) {
	if cat.Machine.Settings.S3.Listen == "" {
		return false, nil
	}
	r, err := bucket.Compare(ctx, cat.Machine.Settings.S3, f.Bucket, v.inBucket(), bucket.AddMissing, nil)
	return err == nil && r.Identical == 1, err
}
