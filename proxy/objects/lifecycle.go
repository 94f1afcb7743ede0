package objects

import (
	"context"
	"errors"
	"slices"
	"time"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/lifecycle"
)

// MaxRulesSize is the maximum size of a bucket's encoded lifecycle rules in bytes. It leaves room for the other settings.
const MaxRulesSize = 512 << 10

// ErrRulesTooLarge means that lifecycle rules exceed [MaxRulesSize].
var ErrRulesTooLarge = errors.New("the lifecycle rules are too large")

// SetRules replaces the lifecycle rules of a bucket, and returns those that are new or changed and in effect. It records that the
// access key with the given ID has set them. Once it has returned, the previous rules delete nothing more.
func (s *Store) SetRules(ctx context.Context, bucket string, rules lifecycle.Rules, accessKey string) (changed lifecycle.Rules, err error) {
	fresh := lifecycle.History{Set: time.Now().UnixNano(), AccessKey: accessKey}
	err = s.UpdateBucket(ctx, bucket, func(b *index.Bucket) error {
		old, err := b.Rules()
		if err != nil {
			return err
		}
		rules.Succeed(old, fresh)
		changed = slices.DeleteFunc(rules.Enabled(), func(r lifecycle.Rule) bool { return slices.ContainsFunc(old, r.Same) })
		if err := b.SetRules(rules); err != nil {
			return err
		}
		if len(b.Lifecycle) > MaxRulesSize {
			return ErrRulesTooLarge
		}
		return nil
	})
	return changed, err
}

// HoldExpiry sets [index.BucketOptions.ExpiryHeld] for the bucket of x. A first run that this interrupts counts as finished, because it has
// been reported, and its remainder would otherwise raise the alert again as soon as the owner has answered it.
func (s *Store) HoldExpiry(ctx context.Context, x *Expiry) error {
	return s.UpdateBucket(ctx, x.Bucket, func(b *index.Bucket) error {
		b.Options.ExpiryHeld = true
		return markAsRun(b, x.firstRuns)
	})
}

// endFirstRuns stores the result of [markAsRun].
func (s *Store) endFirstRuns(ctx context.Context, bucket string, ran map[string]lifecycle.Rule) error {
	if len(ran) == 0 {
		return nil
	}
	return s.UpdateBucket(ctx, bucket, func(b *index.Bucket) error { return markAsRun(b, ran) })
}

// markAsRun records in b that the given rules have run, unless they have been changed meanwhile.
func markAsRun(b *index.Bucket, ran map[string]lifecycle.Rule) error {
	rules, err := b.Rules()
	if err != nil {
		return err
	}
	for i, r := range rules {
		if earlier, ok := ran[r.ID]; ok && r.Same(earlier) && r.History == earlier.History {
			rules[i].History.HasRun = true
		}
	}
	return b.SetRules(rules)
}

// AdvanceClock returns the clock by which objects expire, after the gateway has run for the duration ran since the previous call.
func (s *Store) AdvanceClock(ran time.Duration) (lifecycle.Clock, error) {
	const removal = true
	if err := s.CheckSpace(removal); err != nil {
		return lifecycle.Clock{}, err
	}
	c, err := s.index.Clock()
	if err == nil && c == nil {
		c, err = s.inheritClock()
		ran = 0
	}
	if err != nil {
		return lifecycle.Clock{}, err
	}

	next := c.Advance(time.Now(), ran)
	return next, s.index.SetClock(next)
}

// inheritClock returns the clock for a new index. It starts at the last write of an earlier epoch, so that the wrong clock of a
// new machine is a jump like any other.
func (s *Store) inheritClock() (*lifecycle.Clock, error) {
	var last time.Time
	err := s.index.EachObject(func(_, _ string, o *index.Object) error {
		inherited := epochOf(max(o.LastWrite(), o.AttributeGeneration)) < s.epoch.number && o.HasMetadata()
		if inherited && o.ModTime().After(last) {
			last = o.ModTime()
		}
		return nil
	})
	if last.IsZero() {
		last = time.Now()
	}
	return &lifecycle.Clock{Millis: last.UnixMilli()}, err
}
