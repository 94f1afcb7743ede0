package catalog

import (
	"context"
	"fmt"

	"coffer/backup/report"
	"coffer/internal/advice"
	"coffer/machine/internal/bucket"
)

// BucketOwner decides about the settings in a bucket's backup that a restore must not bring back by itself.
type BucketOwner interface {
	// TurnOnLock turns on Object Lock for a bucket that had it in the backup, and reports whether it has done so.
	TurnOnLock(ctx context.Context, bucket string, isEmpty bool) (bool, error)

	// ConfirmRules asks whether to reinstate the lifecycle rules in the given document.
	ConfirmRules(ctx context.Context, bucket, document string) (bool, error)
}

// writeWithSettings is [bucket.Restore.Write], but also brings back Object Lock and the lifecycle rules, as far as the owner agrees.
// It asks before it writes any object, so that the restore can then run unattended.
func (b *bucketRestore) writeWithSettings(ctx context.Context) (bucket.Result, error) {
	agreed, err := b.askOwner(ctx)
	if err != nil {
		return bucket.Result{}, err
	}
	written, err := b.Write(ctx, b.options.Progress)
	for _, s := range agreed {
		if err == nil {
			err = b.Reinstate(ctx, s)
		}
	}
	return written, err
}

// askOwner returns the offered settings to reinstate. Only the restore of a whole bucket does that.
func (b *bucketRestore) askOwner(ctx context.Context) (agreed []bucket.Setting, err error) {
	owner := b.options.BucketOwner
	if owner == nil || len(b.Offered) == 0 || b.entry.SnapshotPath != "/" {
		return nil, nil
	}
	if err := b.Create(ctx); err != nil {
		return nil, err
	}

	if b.Offered[bucket.ObjectLock] != "" {
		if b.HasObjectLock, err = owner.TurnOnLock(ctx, b.folder.Bucket, b.Existing == 0); err != nil {
			return nil, err
		}
		if b.HasObjectLock {
			agreed = append(agreed, bucket.ObjectLock)
		}
	}
	if document := b.Offered[bucket.Lifecycle]; document != "" {
		yes, err := owner.ConfirmRules(ctx, b.folder.Bucket, document)
		if err != nil || !yes {
			return agreed, err
		}
		agreed = append(agreed, bucket.Lifecycle)
	}
	return agreed, nil
}

// offeredNotes says which of the settings that need the owner the restore has not brought back.
func (b *bucketRestore) offeredNotes() (notes []report.Gap) {
	if b.Offered[bucket.ObjectLock] != "" && !b.HasObjectLock {
		notes = append(notes, report.Gap{
			Kind: report.Skipped,
			Text: fmt.Sprintf("The bucket %q no longer has Object Lock, so the restored objects are not locked.", b.folder.Bucket),
		})
	}
	if b.Offered[bucket.Lifecycle] != "" && b.entry.SnapshotPath == "/" {
		notes = append(notes, report.Gap{
			Kind: report.Skipped,
			Text: fmt.Sprintf("The lifecycle rules in this backup are not reinstated, so nothing expires in %q.", b.folder.Bucket),
			Hint: advice.Do("To be asked about them, repeat the restore in a terminal", b.action(b.sameMode())),
		})
	}
	return notes
}

// rulesNotes warns that the bucket's rules may delete the restored objects again. That would be routine, and raise no alert.
func (b *bucketRestore) rulesNotes(written bucket.Result) []report.Gap {
	if !b.HasRules || written.Created+written.Replaced == 0 {
		return nil
	}
	return []report.Gap{{
		Kind: report.Skipped,
		Text: fmt.Sprintf("The bucket %q has lifecycle rules, which also apply to the restored objects.", b.folder.Bucket),
		Hint: advice.Say("If a rule has deleted them, remove it with an S3 client, or it will do so again."),
	}}
}
