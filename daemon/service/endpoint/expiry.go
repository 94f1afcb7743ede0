package endpoint

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/proxy"
	"coffer/proxy/objects"
	"coffer/upstream"
)

const (
	// newRulePeriod is how long a new or changed lifecycle rule is listed, like a mass deletion.
	newRulePeriod = 7 * 24 * time.Hour

	// maxNewRules is how many of a bucket's new rules are described.
	maxNewRules = 3

	// listedLag is how far the expiry's clock may be behind before the status mentions it.
	listedLag = 24 * time.Hour
)

// expiryHost implements [proxy.ExpiryHost] for the gateway at a target.
type expiryHost struct {
	service Service
	target  *machine.Target
}

func (h expiryHost) MayExpire() bool {
	// A move that was interrupted, or has yet to start, does not freeze the gateway.
	moving := h.target.State().MoveTo != machine.ObjectLocation{}
	return !moving && h.service.Machine().ExpiryHold() == ""
}

func (h expiryHost) HasAlert(bucket string) bool { return h.service.Machine().BucketHasAlert(bucket) }

func (h expiryHost) TargetSkew(ctx context.Context) (time.Duration, error) {
	return skewOf(ctx, h.target.ObjectBackend())
}

// skewOf stores a test object to learn the time of b. A full target refuses that just when expiry is needed most, and then counts
// as one without a clock of its own.
func skewOf(ctx context.Context, b upstream.Backend) (time.Duration, error) {
	// A cloud drive dates files by the writer's clock, and may not show the test object for an hour.
	if b.EventuallyConsistent() {
		return 0, nil
	}

	skew, err := machine.Probe(ctx, b)
	if machine.IsWriteRefused(err) {
		return 0, nil
	}
	return skew, err
}

func (h expiryHost) RecordExpired(bucket string, expired []objects.ExpiredObject) error {
	converted := make([]machine.ExpiredObject, len(expired))
	for i, o := range expired {
		converted[i] = machine.ExpiredObject(o)
	}
	return h.service.Machine().RecordExpired(bucket, converted)
}

// DescribeRules says what each rule in an S3 LifecycleConfiguration deletes.
func DescribeRules(document string) ([]string, error) { return proxy.DescribeRules(document) }

// checkLocksCanMove refuses a move of locked buckets to a target that cannot store them, before the move stops any client.
func checkLocksCanMove(ctx context.Context, e *instance, t *machine.Target) error {
	return e.WithStore(ctx, func(_ context.Context, s *objects.Store) error {
		return s.CheckDestination(t.ObjectBackend().EventuallyConsistent())
	})
}

// LifecycleProblems reports new lifecycle rules, those that cannot run, and what the backups keep in spite of them.
func (runner *Runner) LifecycleProblems(m *machine.Machine) (all problem.List) {
	e, err := runner.current()
	if err != nil {
		return nil
	}

	expiries := e.expirer.Expiries()
	var clock problem.List
	for _, bucket := range slices.Sorted(maps.Keys(expiries)) {
		x := expiries[bucket]
		clock = clockProblem(x)
		all = slices.Concat(all, newRules(bucket, x.Rules, time.Now()), stoppedRules(m, bucket, x))
		i := slices.IndexFunc(m.Settings.Folders, func(f config.Folder) bool { return f.Bucket == bucket })
		if i >= 0 && slices.ContainsFunc(x.Rules, func(r proxy.Rule) bool { return r.Current }) {
			all.Inform(problem.Lifecycle, advice.Do("If the bucket needs no backup", action.SkipBucketBackup.For(bucket)),
				"objects that expire in %q stay in its backups, which keep %s", bucket, m.PoliciesInForce().For(m.Settings.Folders[i].Name).Describe())
			all.SetSubject("kept:" + bucket)
		}
	}
	return append(all, clock...)
}

// newRules reports the rules that were set lately, since any key that may write can set one. Each change has an ID of its own, so
// that the user is notified again.
func newRules(bucket string, rules []proxy.Rule, now time.Time) problem.List {
	rules = slices.DeleteFunc(slices.Clone(rules), func(r proxy.Rule) bool { return now.Sub(r.Set).Abs() > newRulePeriod })
	if len(rules) == 0 {
		return nil
	}

	newest := slices.MaxFunc(rules, func(a, b proxy.Rule) int { return a.Set.Compare(b.Set) })

	// Harmless rules must not crowd out those that delete current objects.
	slices.SortStableFunc(rules, func(a, b proxy.Rule) int {
		switch {
		case a.Current == b.Current:
			return b.Set.Compare(a.Set)
		case a.Current:
			return -1
		}
		return 1
	})
	first := rules[0]
	sentences := []string{fmt.Sprintf("The access key %q has set a lifecycle rule in the bucket %q that deletes %s.", first.AccessKey, bucket, first.Expires)}
	for _, r := range rules[1:min(len(rules), maxNewRules)] {
		sentences = append(sentences, fmt.Sprintf("Another new rule, from %q, deletes %s.", r.AccessKey, r.Expires))
	}
	if others := len(rules) - maxNewRules; others > 0 {
		sentences = append(sentences, human.IsOrAre(others, "other rule")+" new as well.")
	}
	return problem.List{{
		ID:   fmt.Sprint("rule:", bucket, ":", newest.Set.UnixMilli()),
		Kind: problem.Lifecycle, Severity: problem.Warning, Once: true, Urgent: true,
		Text: strings.Join(sentences, " "), Anonymized: "a bucket of the S3 gateway has a new lifecycle rule",
		Hint: advice.Say("If you did not expect this, remove the rule with an S3 client, and replace that access key."),
	}}
}

// stoppedRules reports that the rules of a bucket are on hold, or that their last run has failed.
func stoppedRules(m *machine.Machine, bucket string, x proxy.BucketExpiry) (found problem.List) {
	switch reason := m.ExpiryHold(); {
	case reason != "":
		found.Inform(problem.Lifecycle, nil, "nothing expires in %q %s", bucket, reason)
		found.SetSubject("held:" + bucket)
	case x.Held || m.BucketHasAlert(bucket):
		hint := advice.Do("If the bucket and its rules are as they should be", action.ResumeExpiry.For(bucket)).
			Say("If such deletions are routine, also set allow_deletions = true for the bucket.")
		found.Warn(problem.Lifecycle, hint,
			"the lifecycle rules of %q are on hold, because many of its objects were deleted or looked encrypted", bucket)
		found.SetSubject("waiting:" + bucket)
		found[0].Anonymized = "lifecycle rules of the S3 gateway are on hold"
	case x.Err != nil:
		found.Warn(problem.Lifecycle, hintOf(x.Err), "the lifecycle rules of %q cannot run: %v", bucket, x.Err)
		found.SetSubject("failing:" + bucket)
		found[0].Anonymized = "lifecycle rules of the S3 gateway cannot run"
		found[0].Timing = problem.Timing{Transient: true, After: 24 * time.Hour}
	}
	return found
}

// clockProblem reports that the rules run late. That is normal on a computer that is often off, so only a doubtful clock is a warning.
func clockProblem(x proxy.BucketExpiry) (found problem.List) {
	switch {
	case x.Lag <= listedLag:
		return nil
	case !x.DoubtsClock:
		found.Inform(problem.Lifecycle, nil, "lifecycle rules run %s late, because the time for which the gateway was off counts only "+
			"once it has run for another day, or because the target's clock is behind", human.Roughly(x.Lag))
		found.SetSubject("late")
		return found
	}
	return problem.List{{
		ID: "lifecycle:clock", Kind: problem.Lifecycle, Severity: problem.Warning, Urgent: true,
		Anonymized: "the clock of the S3 gateway may be wrong",
		Text: fmt.Sprintf("Lifecycle rules are running %s behind this computer's clock, because that has jumped, the gateway was not "+
			"running, or the target's clock is behind.", human.Roughly(x.Lag)),
		Hint: advice.Say("Check the date on both. If they agree, the rules catch up once the gateway has run for a day or two."),
	}}
}
