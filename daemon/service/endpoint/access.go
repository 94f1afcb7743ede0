package endpoint

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/s3keys"
	"coffer/proxy"
	"coffer/seal"
)

// keysTimeout limits how long a command waits for the target to store the access keys.
const keysTimeout = time.Minute

// accessKey is an access key of the settings, which may have been revoked.
type accessKey struct {
	proxy.AccessKey
	digest s3keys.Digest
}

// accessKeys returns the access keys in c with their secrets.
func accessKeys(c *config.Settings) ([]accessKey, error) {
	var keys []accessKey
	for _, k := range c.S3.Keys {
		secret, err := s3keys.ReadSecret(k)
		if err != nil {
			return nil, err
		}
		keys = append(keys, accessKey{proxy.NewAccessKey(k.AccessKey, secret, k.Buckets, k.Rights), s3keys.DigestOf(k.AccessKey, secret)})
	}
	return keys, nil
}

// MayUse reports whether the gateway accepts k for the given bucket.
func MayUse(k config.S3Key, bucket string) bool {
	return (&proxy.AccessKey{Buckets: k.Buckets}).MayUse(bucket)
}

// KeysResult is the outcome of [SyncKeys].
type KeysResult struct {
	// Standby means that nothing was done, because another computer's gateway uses the target. The changes apply once this one
	// takes over.
	Standby bool `json:"standby"`
}

// SyncKeys makes the access keys in the settings and on the gateway's target agree; see package s3keys. It needs no running gateway,
// and may run in several processes at once.
func SyncKeys(ctx context.Context, m *machine.Machine) (KeysResult, error) {
	ctx, cancel := context.WithTimeout(ctx, keysTimeout)
	defer cancel()
	t, err := m.EndpointTarget()
	if err != nil {
		return KeysResult{}, err
	}

	err = syncKeys(ctx, t)
	if err == nil || errors.Is(err, ErrOtherEndpoint) {
		return KeysResult{Standby: err != nil}, nil
	}
	reason, remedy := explainFailure(t, err)
	return KeysResult{}, errhint.Advise(errhint.Reword(err, reason), remedy)
}

func syncKeys(ctx context.Context, t *machine.Target) error {
	if err := CheckOwner(ctx, t); err != nil {
		return err
	}
	keys, err := ResolveKeys(ctx, t)
	if err != nil {
		return err
	}
	stored, err := s3keys.Fetch(ctx, t, keys)
	if err != nil {
		return err
	}

	// A revocation must reach the target even if the settings cannot be updated.
	list, _, mergeErr := s3keys.Merge(t.Machine, stored)
	if err := errors.Join(stored.Replace(ctx, list), mergeErr); err != nil {
		return err
	}

	// A successor that has taken over in the meantime may have missed the change.
	return CheckOwner(ctx, t)
}

// keyKeeper decides which access keys of the settings the gateway accepts, and stores changes that no command has stored, such as
// edits of the settings file and revocations during an outage.
type keyKeeper struct {
	runner  *Runner
	wakeup  chan struct{}
	syncing *semaphore.Weighted

	mu      sync.Mutex
	state   s3keys.State // its Keys never lose a revocation, even if the state directory cannot record it
	loaded  s3keys.State // when the settings were last reloaded
	failure error        // of the last synchronization
}

func newKeyKeeper(runner *Runner) *keyKeeper {
	return &keyKeeper{runner: runner, wakeup: make(chan struct{}, 1), syncing: semaphore.NewWeighted(1)}
}

func (k *keyKeeper) wake() {
	select {
	case k.wakeup <- struct{}{}:
	default:
	}
}

// reload records the changes in the settings, which the service has just read.
func (k *keyKeeper) reload(m *machine.Machine) {
	state := k.observe(m)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.loaded = state
}

// observe calls [s3keys.Observe], and remembers its result.
func (k *keyKeeper) observe(m *machine.Machine) s3keys.State {
	state, err := s3keys.Observe(m)
	if err != nil {
		k.runner.log.Warn("changes to the access keys may be forgotten", zap.Error(err))
	}
	k.remember(state)
	return state
}

func (k *keyKeeper) remember(state s3keys.State) {
	k.mu.Lock()
	defer k.mu.Unlock()
	state.Keys = k.state.Keys.Merged(state.Keys)
	k.state = state
}

// accepted returns the keys that are not revoked, with their latest permissions.
func (k *keyKeeper) accepted(configured []accessKey) (keys []proxy.AccessKey) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, key := range configured {
		r, known := k.state.Keys[key.digest]
		if known {
			key.Buckets = r.Buckets
			key.Rights = r.Rights
		}
		if !r.IsRevoked() {
			keys = append(keys, key.AccessKey)
		}
	}
	return keys
}

// enforce makes the gateway use the current keys. It reloads the settings if their keys have changed.
func (k *keyKeeper) enforce() {
	k.mu.Lock()
	changed := !reflect.DeepEqual(k.state.Configured, k.loaded.Configured)
	k.mu.Unlock()
	if changed {
		_ = k.runner.service.Reload() // the status reports invalid settings
	}

	k.runner.mu.Lock()
	defer k.runner.mu.Unlock()
	if e := k.runner.active; e != nil {
		e.SetAccess(k.accepted(e.keys))
	}
}

// adopt applies the keys on the target before the gateway e answers its first request, and again after another gateway has had the
// target. first is the result of [Owner.Epoch]. It writes nothing to the target, which may be full.
func (k *keyKeeper) adopt(ctx context.Context, e *instance, first uint64) error {
	if e.keysAdopted.Load() == first {
		return nil
	}
	keys, err := e.owner.Keys()
	if err != nil {
		return err
	}
	stored, err := s3keys.Fetch(ctx, e.target, keys)
	if err != nil {
		return err
	}

	// The revocations apply even if the settings are read-only. The next synchronization reports that.
	_, state, err := s3keys.Merge(e.target.Machine, stored)
	if err != nil {
		k.runner.log.Warn("the settings lack changes to the access keys", zap.Error(err))
	}
	k.remember(state)
	k.enforce()
	e.keysAdopted.Store(first)
	k.wake()
	return nil
}

// SyncKeys calls [SyncKeys] in the service, and applies the result to the gateway.
func (runner *Runner) SyncKeys(ctx context.Context) (KeysResult, error) {
	k := runner.access
	if err := k.syncing.Acquire(ctx, 1); err != nil {
		return KeysResult{}, err
	}
	defer k.syncing.Release(1)

	m := runner.service.Machine()
	result, err := SyncKeys(ctx, m)
	k.observe(m)
	k.enforce()

	k.mu.Lock()
	defer k.mu.Unlock()
	k.failure = err
	return result, err
}

// run synchronizes the keys after each change until that has succeeded. While the gateway is on, it also does so every hour, which
// replaces a list that the target has lost, and finds one that it lists late.
func (k *keyKeeper) run(ctx context.Context) {
	hourly := time.NewTicker(time.Hour)
	defer hourly.Stop()

	var retry <-chan time.Time
	for {
		due := false
		select {
		case <-ctx.Done():
			return
		case <-k.wakeup:
			due = retry != nil
		case <-retry:
			due = true
		case <-hourly.C:
			_, offErr := k.runner.current()
			due = offErr == nil
		}
		if !due && !k.isPending() {
			continue
		}

		retry = nil
		if _, err := k.runner.SyncKeys(ctx); err != nil && ctx.Err() == nil {
			k.runner.log.Warn("storing the access keys failed; will retry", zap.Error(err))
			retry = time.After(time.Minute)
		}
	}
}

// isPending reports whether the gateway's target may lack a change to the keys.
func (k *keyKeeper) isPending() bool {
	e, offErr := k.runner.current()
	k.mu.Lock()
	defer k.mu.Unlock()

	hasNewLocation := offErr == nil && len(k.state.Keys) > 0 && k.state.StoredIn != e.target.State().EndpointRepo
	return k.state.HasChanges() || hasNewLocation
}

// problems reports changes that the target lacks, and revoked keys that are back in the settings.
func (k *keyKeeper) problems() (all problem.List) {
	k.mu.Lock()
	defer k.mu.Unlock()

	// Others report an outage or a move, which matter here only if there is something to store.
	isReported := isOffline(k.failure) || errors.Is(k.failure, ErrMoved)
	if k.failure != nil && (k.state.HasChanges() || !isReported) {
		const general = "the access keys of the S3 gateway are not up to date on its target"
		all = append(all, problem.Problem{
			ID: "access keys", Kind: problem.Endpoint, Anonymized: general, Hint: hintOf(k.failure),
			Text: human.Sentence(fmt.Sprint(general, ": ", k.failure)),
		})
	}

	for _, id := range slices.Sorted(maps.Keys(k.state.Configured)) {
		if !k.state.Keys[k.state.Configured[id].Digest].IsRevoked() {
			continue
		}
		all = append(all, problem.Problem{
			ID: "revoked:" + id, Kind: problem.Endpoint, Anonymized: "the settings contain a revoked access key",
			Text: fmt.Sprintf("The S3 gateway refuses the access key %q, because it was revoked and still has the same secret.", id),
			Hint: advice.Do("Give it a new secret, or remove it from the settings", action.RemoveAccessKey.For(id)).
				Do("If it was revoked by mistake", action.RestoreAccessKey.For(id)),
		})
	}
	return all
}

// copyKeys stores the access keys at the destination of a move.
func copyKeys(ctx context.Context, from *instance, t *machine.Target, keys *seal.Keys) error {
	own, err := from.owner.Keys()
	if err != nil {
		return err
	}
	stored, err := s3keys.Fetch(ctx, from.target, own)
	if err != nil {
		return err
	}
	list, _, err := s3keys.Merge(t.Machine, stored)
	if err != nil {
		return err
	}
	return s3keys.Copy(ctx, t, keys, list)
}
