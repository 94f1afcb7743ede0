package endpoint

import (
	"fmt"
	"slices"

	"go.uber.org/zap"

	"coffer/backup/change"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
)

// followBucket starts the backups of a bucket that a client has created, and ends those of one that it has deleted. If that
// fails, the status fails too: it asks about a bucket without a backup, and reports the backup of a missing bucket.
func (runner *Runner) followBucket(name string, exists bool) {
	follow := runner.endBackups
	if exists {
		follow = runner.startBackups
	}
	if err := follow(name); err != nil {
		runner.log.Warn("the settings could not follow the creation or deletion of a bucket", zap.Error(err))
	}
}

// reportChange passes a change on to the backups. The opening of the first store is none, because no backup of this process can
// have read a bucket before it.
func (runner *Runner) reportChange(bucket, key string) {
	if key == "" {
		runner.choices.wake()
	}
	if bucket != "" || runner.hasOpened.Swap(true) {
		runner.service.ObjectChanged(bucket, key)
	}
}

// startBackups adds a new bucket to the sources, unless the user has declined its backup.
func (runner *Runner) startBackups(bucket string) error {
	m := runner.service.Machine()
	if m.Settings.HasBucketChoice(bucket) {
		return nil
	}

	err := config.Edit(m.File, func(s *config.Settings) {
		// The file may be newer than the settings in effect.
		if !s.HasBucketChoice(bucket) {
			s.SetBucketBackup(bucket, true)

			// The snapshots of an earlier bucket with this name may still be kept under their own policy.
			s.Folders[len(s.Folders)-1].Keep = m.PoliciesInForce().Sources[config.BucketsDir+"/"+bucket]
		}
	})
	if err != nil {
		return err
	}
	return runner.service.Reload()
}

// endBackups removes a deleted bucket from the sources, which keeps its snapshots.
func (runner *Runner) endBackups(bucket string) error {
	m := runner.service.Machine()
	hasEnded := func(f config.Folder) bool { return f.Bucket == bucket && !hasAlert(m, f) }
	if !slices.ContainsFunc(m.Settings.Folders, hasEnded) {
		return nil
	}

	if err := config.Edit(m.File, func(s *config.Settings) { s.Folders = slices.DeleteFunc(s.Folders, hasEnded) }); err != nil {
		return err
	}
	return runner.service.Reload()
}

// hasAlert reports whether f has a ransomware alert. Only the user removes such a source, because that closes the alert, and so
// lets the clean snapshots expire.
func hasAlert(m *machine.Machine, f config.Folder) bool {
	return slices.ContainsFunc(m.Alerts(), func(a change.Alert) bool { return a.Source == f.Name })
}

// UndecidedBuckets returns a problem for each bucket with objects whose backup the settings neither contain nor decline. Such
// a bucket is not simply backed up, because it may be a large cache whose owner does not expect to pay for a second copy.
func (runner *Runner) UndecidedBuckets(settings *config.Settings) (all problem.List) {
	e, err := runner.current()
	if err != nil {
		return nil
	}
	undecided := slices.DeleteFunc(e.Buckets(), settings.HasBucketChoice)
	if len(undecided) == 0 {
		return nil
	}

	usage := e.Usage()
	for _, name := range undecided {
		cost := "its size"
		if counted := usage != nil; counted {
			objects := usage[name].Objects
			if objects.Count == 0 {
				continue
			}
			cost = human.Size(objects.Bytes)
		}

		all = append(all, problem.Problem{
			ID:         "bucket:" + name,
			Kind:       problem.Omission,
			Anonymized: "a bucket of the S3 gateway is not backed up",
			Text:       fmt.Sprintf("The bucket %q is not backed up, so deleted or overwritten objects cannot be restored.", name),
			Hint: advice.Do(fmt.Sprintf("Back it up, which takes about %s on each target", cost), action.BackUpBucket.For(name)).
				Do("If it needs no backup", action.SkipBucketBackup.For(name)),
		})
	}
	return all
}
