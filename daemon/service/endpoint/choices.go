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
// which there may never be another, so the gateway also stores this choice with each bucket. A choice that another machine has
// stored is copied to the settings once, and from then on the settings decide.

// errNotCompared means that storing a choice now could overwrite newer settings of the bucket.
var errNotCompared = errors.New("the index has not been compared with the target yet")

// choiceState is what a machine remembers about the choices on its target.
type choiceState struct {
	Writer  string                          `json:"writer"`            // see [objects.BackupChoice]
	Adopted map[string]objects.BackupChoice `json:"adopted,omitempty"` // the choices of other machines, by bucket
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
		if !errors.Is(err, errNotCompared) {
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
	writer, err := k.adopt(e, stored)
	if err != nil {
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
			return errNotCompared
		}

		next.Writer = writer
		next.Time = time.Now().UnixNano()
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

// adopt copies the choices that are new to this machine to the settings, and returns its ID as a writer.
func (k *choiceKeeper) adopt(e *instance, stored map[string]objects.BackupChoice) (writer string, err error) {
	m := k.runner.service.Machine()
	file := statefile.JSON[choiceState](filepath.Join(stateDir(m.Settings), "backup-choices.json"))
	state, err := file.Read()
	if err != nil && !errors.Is(err, statefile.ErrDamaged) {
		return "", err
	}

	foreign := maps.Clone(stored)
	maps.DeleteFunc(foreign, func(_ string, c objects.BackupChoice) bool { return c.Writer == "" || c.Writer == state.Writer })
	if state.Writer != "" && maps.Equal(foreign, state.Adopted) {
		return state.Writer, nil
	}

	// An attacker may have a backup key that has been replaced.
	keys, err := e.owner.Keys()
	if err != nil {
		return "", err
	}
	if keys.RepositoryID() == e.target.BackupKeys().NewestRepository() {
		if err := k.applyChoices(m, foreign, state.Adopted); err != nil {
			return "", err
		}
	}

	if state.Writer == "" {
		state.Writer = rand.Text()
	}
	state.Adopted = foreign
	return state.Writer, file.Write(state)
}

// applyChoices writes the choices to the settings, except for those that have been adopted before.
func (k *choiceKeeper) applyChoices(m *machine.Machine, choices, adopted map[string]objects.BackupChoice) error {
	policies := make(map[string]config.Keep) // of the buckets whose choice changes
	for bucket, c := range choices {
		now, isChosen := choiceIn(m.Settings, bucket)
		if c == adopted[bucket] || (isChosen && now.On == c.On && now.Keep == c.Keep) {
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
	return k.runner.service.Reload()
}
