package checkup

import (
	"context"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/problem"
	"coffer/machine"
)

// rcloneBucket warns if t is a bucket behind rclone, and says how to use the bucket directly.
func rcloneBucket(ctx context.Context, t *machine.Target) (found problem.List) {
	if !machine.IsRcloneBucket(ctx, t.Target) {
		return nil
	}

	// rclone's files have another layout than a bucket's objects, so the backups must be copied.
	hint := advice.Do("Move the backups to a new folder at the bucket's own address",
		action.MoveTarget.For(t.Name, "https://HOST/BUCKET/FOLDER")).
		Say("Then delete the old folder at the provider, with all its versions.")
	found.Warn(KindBucket, hint, "%q is a bucket behind rclone, which stores everything twice if the bucket keeps versions", t.Name)
	found.SetSubject("rclone")
	return found
}
