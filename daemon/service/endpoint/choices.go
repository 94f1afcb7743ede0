package endpoint

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"

	"coffer/internal/config"
	"coffer/internal/statefile"
	"coffer/machine"
	"coffer/proxy/objects"
)

// The settings say whether a bucket is backed up, and with which retention policy. They reach the target only with a backup, of
// which there may never be another, so the gateway also stores this choice with each bucket. A stored choice is copied to the
// settings only if it is newer than all that this machine has seen or made, and otherwise the settings decide.

// choiceState is what a machine remembers about the choices on its target.
type choiceState struct {
	Writer string           `json:"writer"`           // see [objects.BackupChoice]
	Latest map[string]int64 `json:"latest,omitempty"` // by bucket, the time of the newest choice that the settings have followed
}

// updateChoiceState lets change edit the state, which commands share with the service.
func updateChoiceState(settings *config.Settings, change func(*choiceState)) error {
	file := statefile.JSON[choiceState](filepath.Join(stateDir(settings), "backup-choices.json"))
	return file.Update(func(state *choiceState) {
		if state.Writer == "" {
			state.Writer = rand.Text()
		}
		if state.Latest == nil {
			state.Latest = make(map[string]int64)
		}
		change(state)
	})
}

// newChoice dates a choice for the bucket that is made on this machine now. It follows all known ones, even if a clock is wrong.
func newChoice(settings *config.Settings, bucket string) (writer string, at int64, err error) {
	err = updateChoiceState(settings, func(state *choiceState) {
		writer = state.Writer
		at = max(time.Now().UnixNano(), state.Latest[bucket]+1)
		state.Latest[bucket] = at
	})
	if err != nil {
		return "", 0, fmt.Errorf("recording the choice for the backups of %q: %w", bucket, err)
	}
	return writer, at, nil
}

// BeginBackupChoice must be called before a command turns the backups of a bucket on or off in the settings. It keeps the gateway
// from undoing that with an earlier choice on the target, which it may not have read yet. The service need not be running.
func BeginBackupChoice(settings *config.Settings, bucket string) error {
	_, _, err := newChoice(settings, bucket)
	return err
}

// choiceKeeper makes the choices in the settings and on the target agree.
type choiceKeeper struct {
	runner  *Runner
	wakeup  chan struct{}
	syncing *semaphore.Weighted
}

func newChoiceKeeper(runner *Runner) *choiceKeeper {
	return &choiceKeeper{runner: runner, wakeup: make(chan struct{}, 1), syncing: semaphore.NewWeighted(1)}
}

func (k *choiceKeeper) wake() {
	select {
	case k.wakeup <- struct{}{}:
	default:
	}
}

// run synchronizes the choices whenever the settings have changed or e has opened its store, until ctx is done.
func (k *choiceKeeper) run(ctx context.Context, e *instance) {
	var retry <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.wakeup:
		case <-retry:
		}

		retry = nil
		err := k.sync(ctx, e, "")
		if err == nil || ctx.Err() != nil || !e.IsOpen() {
			continue
		}
		retry = time.After(time.Minute)
		if !errors.Is(err, objects.ErrNotCompared) {
			k.runner.log.Warn("storing which buckets are backed up failed; will retry", zap.Error(err))
		}
	}
}

// SyncBackupChoice adopts the choices that another machine has stored, and returns once the target has the one for the named
// bucket. It does nothing unless this machine's gateway is in charge.
func (runner *Runner) SyncBackupChoice(ctx context.Context, bucket string) error {
	runner.mu.Lock()
	e := runner.active
	isStandby := runner.otherEndpointErr != nil
	runner.mu.Unlock()
	if e == nil || isStandby {
		return nil
	}
	return e.explain(runner.choices.sync(ctx, e, bucket))
}

// sync adopts the choices of other machines, and then stores the choice for the named bucket, or with "" for all of them. It
// sends no request if the target has them already.
func (k *choiceKeeper) sync(ctx context.Context, e *instance, only string) error {
	if err := k.syncing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer k.syncing.Release(1)

	var stored map[string]objects.BackupChoice
	hasCompared := false
	err := e.WithStore(ctx, func(_ context.Context, s *objects.Store) (err error) {
		hasCompared = s.HasCompared()
		stored, err = s.BackupChoices()
		return err
	})
	if err != nil || len(stored) == 0 {
		return err
	}
	if err := k.adopt(e, stored); err != nil {
		return fmt.Errorf("adopting which buckets are backed up: %w", err)
	}

	settings := k.runner.service.Machine().Settings
	for bucket, old := range stored {
		next, isChosen := choiceIn(settings, bucket)
		isStored := old.Writer != "" && old.On == next.On && old.Keep == next.Keep
		if !isChosen || isStored || (only != "" && bucket != only) {
			continue
		}
		if only == "" && !hasCompared {
			return objects.ErrNotCompared // a write could replace newer settings of the bucket
		}

		if next.Writer, next.Time, err = newChoice(settings, bucket); err != nil {
			return err
		}
		err := e.Write(ctx, func(ctx context.Context, s *objects.Store) error { return s.SetBackupChoice(ctx, bucket, next) })
		if err != nil {
			return err
		}
	}
	return nil
}

// choiceIn returns what the settings say about the backups of a bucket, if anything.
func choiceIn(settings *config.Settings, bucket string) (c objects.BackupChoice, isChosen bool) {
	i := slices.IndexFunc(settings.Folders, func(f config.Folder) bool { return f.Bucket == bucket })
	if i < 0 {
		return c, settings.DeclinesBucket(bucket)
	}

	c.On = true
	if f := settings.Folders[i]; f.HasOwnKeep() {
		text, _ := json.Marshal(f.Keep) // never fails for this type
		c.Keep = string(text)
	}

	// Without its ignored rule, a policy would keep too little.
	return c, !settings.IgnoresKeep()
}

// adopt copies the choices that are new to this machine to the settings.
func (k *choiceKeeper) adopt(e *instance, stored map[string]objects.BackupChoice) error {
	m := k.runner.service.Machine()
	keys, err := e.owner.Keys()
	if err != nil {
		return err
	}

	// An attacker may have a backup key that has been replaced.
	isTrusted := keys.RepositoryID() == e.target.BackupKeys().NewestRepository()

	// The settings are edited under the lock of the state, so that a command's choice is either seen here or written later.
	var editErr error
	err = updateChoiceState(m.Settings, func(state *choiceState) {
		newer := maps.Clone(stored)
		maps.DeleteFunc(newer, func(bucket string, c objects.BackupChoice) bool { return c.Time <= state.Latest[bucket] })
		if isTrusted {
			if editErr = k.applyChoices(m, newer, state.Writer); editErr != nil {
				return
			}
		}
		for bucket, c := range newer {
			state.Latest[bucket] = c.Time
		}
	})
	return errors.Join(err, editErr)
}

// applyChoices writes the choices of other writers than self to the settings.
func (k *choiceKeeper) applyChoices(m *machine.Machine, choices map[string]objects.BackupChoice, self string) error {
	policies := make(map[string]config.Keep) // of the buckets whose choice changes
	for bucket, c := range choices {
		now, isChosen := choiceIn(m.Settings, bucket)
		if c.Writer == self || (isChosen && now.On == c.On && now.Keep == c.Keep) {
			continue
		}
		var keep config.Keep
		if c.Keep != "" {
			if err := json.Unmarshal([]byte(c.Keep), &keep); err != nil {
				return fmt.Errorf("the retention policy of the bucket %q: %w", bucket, err)
			}
		}
		policies[bucket] = keep
	}
	if len(policies) == 0 {
		return nil
	}

	err := config.Edit(m.File, func(s *config.Settings) {
		for _, bucket := range slices.Sorted(maps.Keys(policies)) {
			isSource := func(f config.Folder) bool { return f.Bucket == bucket }
			if i := slices.IndexFunc(s.Folders, isSource); i >= 0 && hasAlert(m, s.Folders[i]) {
				continue
			}
			s.SetBucketBackup(bucket, choices[bucket].On)
			if i := slices.IndexFunc(s.Folders, isSource); i >= 0 {
				s.Folders[i].Keep = policies[bucket]
			}
		}
	})
	if err != nil {
		return err
	}
	k.runner.log.Info("another computer has changed whether or for how long buckets are backed up",
		zap.Strings("buckets", slices.Sorted(maps.Keys(policies))))
	return k.runner.service.Reload()
}
