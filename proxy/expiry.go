package proxy

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/lifecycle"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
)

// expiryRetry is the pause after a run that has failed.
const expiryRetry = 15 * time.Minute

// maxSkew is how far the target's clock may be behind this machine's before that is reported.
const maxSkew = 7 * lifecycle.Day

// errExpiryHeld means that [Expirer.checkHold] has refused a run.
var errExpiryHeld = errors.New("expiry is on hold")

// ExpiryHost is what the expiry of objects needs from the process that runs the gateway.
type ExpiryHost interface {
	// MayExpire reports whether objects may expire in any bucket. It is asked before each batch of deletions.
	MayExpire() bool

	// HasAlert reports whether the owner has an open warning about a bucket's objects. That puts its rules on hold until the owner
	// clears [index.BucketOptions.ExpiryHeld].
	HasAlert(bucket string) bool

	// TargetSkew measures how far the target's clock is ahead of this machine's.
	TargetSkew(ctx context.Context) (time.Duration, error)

	// RecordExpired notes objects that are about to expire as a matter of routine; see [objects.Expiry.OnRoutine].
	RecordExpired(bucket string, expired []objects.ExpiredObject) error
}

// Rule describes a lifecycle rule that is in effect.
type Rule struct {
	Expires   string // a phrase such as `objects after 30 days (prefix "logs/")`
	Current   bool   // it expires current versions, which backups have too
	Set       time.Time
	AccessKey string // the ID of the key that has set it
}

// BucketExpiry describes the lifecycle rules of a bucket.
type BucketExpiry struct {
	Rules []Rule
	Held  bool  // they wait for the owner; see [ExpiryHost.HasAlert]
	Err   error // why the last run has failed

	// Lag is how far the time by which objects expire is behind this machine's clock.
	Lag time.Duration

	// DoubtsClock means that Lag has another cause than the times at which this machine is normally off.
	DoubtsClock bool
}

// Expirer runs the lifecycle rules of each bucket of a gateway once a day after midnight UTC, and when they have changed.
type Expirer struct {
	endpoint *Endpoint
	host     ExpiryHost
	lastTick time.Time // with a monotonic reading; only [Expirer.ExpireDue] uses it

	mu    sync.Mutex
	clock lifecycle.Clock
	skew  time.Duration // see [ExpiryHost.TargetSkew]
	lag   time.Duration
	runs  map[string]expiryRun // the last one of each bucket
}

// expiryRun is the outcome of a run.
type expiryRun struct {
	day      time.Time // by the time of the run
	rules    []byte    // see [index.Bucket.Lifecycle]
	finished time.Time
	err      error
}

// NewExpirer returns an Expirer for the buckets of e.
func NewExpirer(e *Endpoint, host ExpiryHost) *Expirer {
	return &Expirer{endpoint: e, host: host, lastTick: time.Now(), runs: make(map[string]expiryRun)}
}

// Run calls [Expirer.ExpireDue] every minute, until ctx is done.
func (e *Expirer) Run(ctx context.Context) {
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if err := e.ExpireDue(ctx); err != nil && ctx.Err() == nil {
			e.endpoint.log.Warn("lifecycle rules cannot run; will retry", zap.Error(err))
		}
	}
}

// ExpireDue advances the clock by which objects expire, and runs the rules that are due. It does nothing while the store is closed,
// as it is on standby.
func (e *Expirer) ExpireDue(ctx context.Context) (err error) {
	var clock lifecycle.Clock
	var buckets map[string]*index.Bucket
	e.endpoint.ifOpen(func(s *objects.Store) {
		clock, err = s.AdvanceClock(e.tick())
		buckets = bucketsWithRules(s)
	})
	if err != nil || clock == (lifecycle.Clock{}) {
		return err
	}
	e.setClock(clock)

	// If the wall clock jumps from here on, these two still describe the moment that has been checked.
	own, wall := clock.Time(), time.Now()
	for name, b := range buckets {
		if e.isDue(name, b, e.earlier(own, wall)) {
			now, err := e.expireBucket(ctx, name, own, wall)
			e.record(name, expiryRun{day: now.Truncate(lifecycle.Day), rules: b.Lifecycle, finished: time.Now(), err: err})
		}
	}
	return nil
}

func bucketsWithRules(s *objects.Store) map[string]*index.Bucket {
	all := make(map[string]*index.Bucket)

	// After an error, closeIfStale replaces the damaged index.
	_ = s.Buckets(func(name string, b *index.Bucket) bool {
		if len(b.Lifecycle) > 0 {
			all[name] = b
		}
		return true
	})
	return all
}

// expireBucket runs the rules of a bucket, and returns the time by which it has done so. own and wall are as for [Expirer.earlier].
func (e *Expirer) expireBucket(ctx context.Context, bucket string, own, wall time.Time) (time.Time, error) {
	x := &objects.Expiry{Bucket: bucket}
	x.OnRoutine = func(expired []objects.ExpiredObject) error { return e.host.RecordExpired(bucket, expired) }

	step := func(ctx context.Context, s *objects.Store) error {
		if err := e.checkHold(ctx, s, x); err != nil {
			return err
		}
		if err := s.CheckExpiry(ctx); err != nil {
			return err
		}
		if x.Now.IsZero() {
			skew, err := e.host.TargetSkew(ctx)
			if err != nil {
				return fmt.Errorf("reading the target's clock: %w", err)
			}
			e.setSkew(skew)
			x.Now = e.earlier(own, wall)
		}
		return s.Expire(ctx, x)
	}

	var err error
	for err == nil && !x.Done {
		err = e.endpoint.Write(ctx, step)
	}
	if x.Objects+x.Versions+x.Uploads > 0 {
		e.endpoint.log.Info("objects expired", zap.String("bucket", bucket),
			zap.Int("objects", x.Objects), zap.Int("versions", x.Versions), zap.Int("uploads", x.Uploads))
	}
	if err != nil && !isPostponed(err) {
		e.endpoint.log.Warn("lifecycle rules failed; will retry", zap.String("bucket", bucket), zap.Error(err))
	}
	return x.Now, err
}

// checkHold returns errExpiryHeld if the run x has to wait. It records an alert in the bucket's settings on the target, because this
// machine forgets a mass deletion after a week, and its successor would never learn of it.
func (e *Expirer) checkHold(ctx context.Context, s *objects.Store, x *objects.Expiry) error {
	b, err := s.Bucket(x.Bucket)
	switch {
	case err != nil:
		return err
	case b.Options.ExpiryHeld:
		return errExpiryHeld
	case e.host.HasAlert(x.Bucket):
		return cmp.Or(s.HoldExpiry(ctx, x), errExpiryHeld)
	case !e.host.MayExpire():
		return errExpiryHeld
	}
	return nil
}

// isPostponed reports whether err means that a run has to wait, although nothing is wrong with it. Finding that out again costs
// no request.
func isPostponed(err error) bool {
	for _, reason := range []error{errExpiryHeld, ErrFrozen, objects.ErrNotCompared, objects.ErrEpochEnded, index.ErrNoBucket, context.Canceled} {
		if errors.Is(err, reason) {
			return true
		}
	}
	return false
}

// tick returns the running time since its previous call.
func (e *Expirer) tick() time.Duration {
	now := time.Now()
	ran := now.Sub(e.lastTick)
	e.lastTick = now
	return ran
}

// earlier returns the earlier of own, from [objects.Store.AdvanceClock], and the target's time when the wall clock showed wall.
func (e *Expirer) earlier(own, wall time.Time) time.Time {
	e.mu.Lock()
	defer e.mu.Unlock()

	now := own
	if target := wall.Round(0).Add(e.skew); target.Before(own) {
		now = target
	}
	e.lag = wall.Sub(now)
	return now
}

func (e *Expirer) setClock(c lifecycle.Clock) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.clock = c
}

func (e *Expirer) setSkew(skew time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.skew = skew
}

// isDue reports whether the rules of a bucket should run at the time now, or be put on hold.
func (e *Expirer) isDue(name string, b *index.Bucket, now time.Time) bool {
	hasAlert := e.host.HasAlert(name)

	e.mu.Lock()
	defer e.mu.Unlock()

	last := e.runs[name]
	if last.err != nil {
		return isPostponed(last.err) || time.Since(last.finished) >= expiryRetry
	}
	return hasAlert || !last.day.Equal(now.Truncate(lifecycle.Day)) || !bytes.Equal(last.rules, b.Lifecycle)
}

func (e *Expirer) record(bucket string, run expiryRun) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.runs[bucket] = run
}

// DescribeRules returns [Rule.Expires] for each rule that is in effect in a LifecycleConfiguration.
func DescribeRules(document string) (phrases []string, err error) {
	var in s3.Lifecycle
	if err := s3.ParseXML([]byte(document), &in); err != nil {
		return nil, err
	}
	rules, err := in.Parse()
	for _, r := range rules.Enabled() {
		phrases = append(phrases, r.String())
	}
	return phrases, err
}

// Expiries describes the buckets that have lifecycle rules in effect. It never blocks, so the result is empty while the store
// is closed or closing.
func (e *Expirer) Expiries() map[string]BucketExpiry {
	var buckets map[string]*index.Bucket
	e.endpoint.ifOpen(func(s *objects.Store) { buckets = bucketsWithRules(s) })

	e.mu.Lock()
	defer e.mu.Unlock()

	all := make(map[string]BucketExpiry)
	for name, b := range buckets {
		status := BucketExpiry{Held: b.Options.ExpiryHeld, Lag: e.lag, DoubtsClock: e.clock.IsDoubtful() || e.skew < -maxSkew}
		if err := e.runs[name].err; !isPostponed(err) {
			status.Err = err
		}

		rules, _ := b.Rules() // a run reports this error
		for _, r := range rules.Enabled() {
			status.Rules = append(status.Rules, Rule{
				Expires: r.String(), Current: r.ExpiresObjects(), Set: time.Unix(0, r.History.Set), AccessKey: r.History.AccessKey,
			})
		}
		if len(status.Rules) > 0 || status.Err != nil {
			all[name] = status
		}
	}
	return all
}
