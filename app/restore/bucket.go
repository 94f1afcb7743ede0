package restore

import (
	"context"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/catalog"
)

// leavesObjects reports whether g means that a restore has left objects in a bucket which differ from the backup.
func leavesObjects(g report.Gap) bool { return g.Kind == report.Skipped || g.Kind == report.NotWritten }

// reportReplacedObjects says where the objects are that a restore into a bucket has replaced or deleted. b may be nil.
func reportReplacedObjects(s *op.Session, b *catalog.BucketResult) {
	if b == nil || b.SavedIn == "" {
		return
	}
	s.Detail("%s added, %d replaced and %d deleted. A new backup keeps the bucket as it was before.",
		human.Count(b.Created, "object"), b.Replaced, b.Deleted)
	s.Suggest(advice.Do("To go back to it", b.GoBack).Do("Once you no longer need it", action.Forget.For(b.SavedIn)))
}

// reportPrivateObjects tells the owner of a gateway with public buckets that a restore has published nothing. b may be nil.
func reportPrivateObjects(ctx context.Context, s *op.Session, m *machine.Machine, b *catalog.BucketResult) {
	if b == nil || b.Created+b.Replaced == 0 {
		return
	}

	// If the service does not answer, the note may be superfluous, but it is never wrong.
	status, err := service.NewClient(m.Settings.Control).Status(ctx)
	if err != nil || status.EndpointHealth == nil || status.EndpointHealth.PublicNotice() != "" {
		s.Detail("Restored objects are private unless a bucket policy covers them. Those that had the ACL public-read need it again.")
	}
}

// reportStoppedInBucket says how to go on if r is the result of a restore that has failed or was interrupted in a bucket.
func reportStoppedInBucket(s *op.Session, r catalog.RestoreResult) {
	if r.Bucket == nil {
		return
	}
	hint := advice.Do("To continue", r.Bucket.Resume)
	if r.Bucket.SavedIn != "" {
		hint = hint.Do("To go back to how it was before", r.Bucket.GoBack)
	}
	s.Tell(ask.Warning, "The restore has stopped, so the bucket may be only partly restored.", hint)
}
