package checkup

import (
	"context"
	"fmt"
	"strings"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/upstream/s3"
)

// versionDays is how long the suggested lifecycle rule keeps old versions, unless the object lock lasts longer. It is
// also the time in which a deletion by an attacker can be undone.
const versionDays = 30

// Bucket warns if the bucket of a target keeps the data that coffer deletes, or has lifecycle rules that delete or
// archive backups. It also warns if a bucket is reached through rclone, and finds nothing for other targets.
func Bucket(ctx context.Context, t *machine.Target) problem.List {
	var found problem.List
	if t.Kind() != "bucket" {
		return rcloneBucket(ctx, t)
	}

	versioned, rules, err := bucketSettings(ctx, t)
	if err != nil {
		found.Warn(KindBucket, advice.Do("Try again", action.ShowFullStatus), "the settings of %q could not be read: %v", t.Name, err)
		found.SetSubject("unread")
		found[0].Timing = problem.Timing{Transient: true, After: 3 * day, Once: true}
		return found
	}

	switch {
	case versioned && rules == nil:
		found.Warn(KindBucket, advice.Say("coffer cannot see whether such a rule exists.").Then(versionRuleHint(t)),
			"%q keeps old versions, so deleted backups are billed until a lifecycle rule removes them", t.Name)
		found.SetSubject("versions")
	case versioned && !rules.ExpiresVersions:
		found.Warn(KindBucket, versionRuleHint(t), "%q keeps old versions forever, so deleting backups frees no space", t.Name)
		found.SetSubject("versions")
	}
	if rules == nil {
		return found
	}

	// The service looks only once a day.
	recheck := advice.Do("Then check again", action.ShowFullStatus)
	instant := advice.Say("Remove that rule at the provider, or switch it to a class with instant access.").Then(recheck)
	if rules.Deletes {
		err := fmt.Errorf("a lifecycle rule deletes objects at %q by age, which destroys new backups, too", t.Name)
		found.Fail(KindBucket, err, advice.Say("Remove that rule at the provider. coffer deletes old backups itself.").Then(recheck))
		found.SetSubject("deletes")
	}
	if rules.Archive != "" {
		err := fmt.Errorf("a lifecycle rule moves the backups at %q to %s, from which coffer cannot restore",
			t.Name, rules.Archive)
		found.Fail(KindBucket, err, instant)
		found.SetSubject("archives")
	}
	if rules.ArchivesVersions {
		found.Warn(KindBucket, instant, "a lifecycle rule archives old versions at %q, so coffer could not undo an attack", t.Name)
		found.SetSubject("archives versions")
	}
	return found
}

// bucketSettings returns whether t's bucket is versioned, and its lifecycle rules. rules is nil if the server does not
// disclose them.
func bucketSettings(ctx context.Context, t *machine.Target) (versioned bool, rules *s3.Lifecycle, err error) {
	ctx, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()

	bucket, err := machine.Bucket(t.Target)
	if err != nil {
		return false, nil, err
	}
	versioned, err = bucket.KeepsVersions(ctx)
	if s3.IsDenied(err) {
		versioned, err = bucket.HasVersionID(ctx, "coffer.json")
	}
	if err != nil {
		return false, nil, err
	}

	rules, err = bucket.Lifecycle(ctx)
	return versioned, rules, err
}

// versionRuleHint returns advice to add an S3 lifecycle rule that expires noncurrent object versions in t's bucket.
// The advice includes the rule as JSON for the AWS CLI.
func versionRuleHint(t *machine.Target) advice.Hint {
	at, _ := t.Location() // the settings have been checked
	days := max(versionDays, t.Lock.Days)
	rule := fmt.Sprintf(`{"ID": %q, "Status": "Enabled", "Filter": {"Prefix": %q}, `+
		`"NoncurrentVersionExpiration": {"NoncurrentDays": %d}, "Expiration": {"ExpiredObjectDeleteMarker": true}}`,
		strings.TrimSpace("coffer "+at.Prefix), at.Prefix, days)

	return advice.Sayf("In the provider's console, add this rule for everything in %s/%s to the bucket's lifecycle rules:",
		at.Bucket, at.Prefix).
		Say(rule).
		Say(fmt.Sprintf("It leaves you %d days to undo an attack, so do not add it while backups are missing.", days))
}
