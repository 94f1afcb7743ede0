package targets

import (
	"context"
	"fmt"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/machine"
)

// refuseRcloneBucket returns an error if the new target t is a bucket behind rclone, which coffer can reach directly.
func refuseRcloneBucket(ctx context.Context, t config.Target) error {
	if !machine.IsRcloneBucket(ctx, t) {
		return nil
	}
	err := fmt.Errorf("%s is a bucket, in which rclone would store everything twice if it keeps versions", config.HideOptions(t.URL))
	return errhint.Advise(err, advice.Say("Use the bucket's own address instead: https://HOST/BUCKET").
		Say("Your provider shows HOST as the S3 endpoint.").
		Do("If your backups are already there, and you want your files back", action.Recover))
}
