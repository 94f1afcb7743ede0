package machine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/statefile"
)

// One mistyped line in [keep] could delete years of backups. A machine therefore records the policy that it has been using,
// and keeps whatever that policy or the one in the settings keeps, until the user confirms the latter. A policy that only
// keeps more needs no confirmation.

// RetentionPolicy converts the [keep] section of the configuration to a retention policy. If k.All is set, it returns the zero
// value, which keeps everything.
func RetentionPolicy(k config.Keep) snapshot.Retention {
	if k.All {
		return snapshot.Retention{}
	}
	return snapshot.Retention{
		Within:  time.Duration(k.Within),
		Hourly:  k.HourlyDays(),
		Daily:   k.Daily,
		Weekly:  k.Weekly,
		Monthly: k.Monthly,
	}
}

// keepFile holds the policy in force. It holds nil until the first backup.
func (m *Machine) keepFile() statefile.File[*config.Keep] {
	return statefile.JSON[*config.Keep](filepath.Join(m.Settings.StateDir, "keep.json"))
}

// recordedKeep returns the content of keepFile. A damaged record counts as none, because the latest snapshot has a copy.
func (m *Machine) recordedKeep() (*config.Keep, error) {
	recorded, err := m.keepFile().Read()
	if errors.Is(err, statefile.ErrDamaged) {
		return nil, nil
	}
	return recorded, err
}

// KeepInForce returns the retention policy that decides which snapshots expire. It reads only local state, so use
// [Machine.Retention] to delete anything.
func (m *Machine) KeepInForce() config.Keep {
	recorded, err := m.recordedKeep()
	switch {
	case err != nil:
		// The record may have kept anything. The status asks for a confirmation, which reports the error.
		return config.Keep{All: true}
	case recorded == nil:
		return m.Settings.Keep
	}
	return m.Settings.Keep.Union(*recorded)
}

// KeepNeedsConfirmation reports whether the policy in the settings keeps less than the one in force.
func (m *Machine) KeepNeedsConfirmation() bool { return m.Settings.Keep.KeepsLess(m.KeepInForce()) }

// ConfirmKeep records that the user accepts the deletion of whatever k does not keep.
func (m *Machine) ConfirmKeep(k config.Keep) error {
	if err := m.keepFile().Update(func(recorded **config.Keep) { *recorded = &k }); err != nil {
		return fmt.Errorf("recording the retention policy: %w", err)
	}
	return nil
}

// Retention returns the policy in force, and records it.
func (m *Machine) Retention(ctx context.Context, repo *Repository) (snapshot.Retention, error) {
	inForce, err := m.recordKeep(ctx, repo)
	return RetentionPolicy(inForce), err
}

// recordKeep returns the policy in force, and tries to record it. If there is no record yet, as after an upgrade or a recovery,
// it takes the previous policy from the latest snapshot. With an error, the policy keeps everything.
func (m *Machine) recordKeep(ctx context.Context, repo *Repository) (config.Keep, error) {
	recorded, err := m.recordedKeep()
	if err != nil || m.Settings.IgnoresKeep() {
		// This is not a policy that the user has chosen, so it is not recorded.
		return config.Keep{All: true}, nil
	}

	previous := recorded
	if previous == nil {
		if previous, err = m.keepOfLastSnapshot(ctx, repo); err != nil {
			return config.Keep{All: true}, err
		}
	}

	inForce := m.Settings.Keep.Union(*previous)
	if !reflect.DeepEqual(recorded, &inForce) {
		err := m.keepFile().Update(func(recorded **config.Keep) {
			if *recorded != nil {
				inForce = m.Settings.Keep.Union(**recorded) // another process may have been faster
			}
			*recorded = &inForce
		})
		if err != nil {
			// A full disk must stop neither backups nor the expiry of what no policy keeps.
			m.Log.Warn("could not record the retention policy", zap.Error(err))
		}
	}
	return inForce, nil
}

// keepOfLastSnapshot returns the policy that was in force at this machine's latest snapshot, or else the one in the
// settings. A recovery has taken the settings from a predecessor's snapshot, so that counts only for an open confirmation.
func (m *Machine) keepOfLastSnapshot(ctx context.Context, repo *Repository) (*config.Keep, error) {
	own, err := m.ownSnapshots(ctx, repo)
	if err != nil {
		return nil, err
	}

	for _, s := range slices.Backward(own) {
		var saved SavedSettings
		if json.Unmarshal(s.Settings, &saved) != nil {
			continue // an imported snapshot has no settings
		}
		if saved.KeepInForce != nil {
			return saved.KeepInForce, nil
		}
		if then, _, err := config.ParseSaved(saved.Settings); err == nil && repo.HasOwnID(s) {
			then.Keep.All = then.Keep.All || then.IgnoresKeep()
			return new(then.Keep.OrDefault()), nil
		}
		break
	}
	return new(m.Settings.Keep), nil
}

// ownSnapshots returns this machine's snapshots in repo and in the caches of all targets, oldest first and with duplicates.
// The caches matter because repo may be new, or may have been offline while the policy changed.
func (m *Machine) ownSnapshots(ctx context.Context, repo *Repository) (own []*snapshot.Snapshot, err error) {
	if len(repo.ListedIDs()) > 0 {
		// Damage is reported by the operations that it affects.
		all, err := repo.Snapshots(ctx)
		if IsInaccessible(err) {
			return nil, err
		}
		own = repo.WithoutForged(repo.Own(all))
	}

	for _, t := range m.targets {
		if len(t.Repositories().ListedIDs()) == 0 {
			continue
		}
		cached, err := t.Repositories().Cached()
		if err != nil {
			return nil, err
		}
		for _, r := range cached {
			own = append(own, r.WithoutForged(r.Own(r.CachedSnapshots(ctx)))...)
		}
	}
	slices.SortFunc(own, snapshot.OldestFirst)
	return own, nil
}
