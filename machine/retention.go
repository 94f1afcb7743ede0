package machine

import (
	"cmp"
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
// keeps more needs no confirmation. The same goes for a source's own policy, and for adding or removing one.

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

// keepEverything is in force while the user's choice is unknown.
var keepEverything = config.Policies{All: true}

// keepFile holds the policies in force. It holds nil until the first backup.
func (m *Machine) keepFile() statefile.File[*config.Policies] {
	return statefile.JSON[*config.Policies](filepath.Join(m.Settings.StateDir, "keep.json"))
}

// recordedKeep returns the content of keepFile. A damaged record counts as none, because the latest snapshot has a copy.
func (m *Machine) recordedKeep() (*config.Policies, error) {
	recorded, err := m.keepFile().Read()
	if errors.Is(err, statefile.ErrDamaged) {
		return nil, nil
	}
	return recorded, err
}

// PoliciesInForce returns the retention policies that decide which snapshots expire. It reads only local state, so use
// [Machine.Retention] to delete anything.
func (m *Machine) PoliciesInForce() config.Policies {
	recorded, err := m.recordedKeep()
	switch {
	case err != nil:
		// The record may have kept anything. The status asks for a confirmation, which reports the error.
		return keepEverything
	case recorded == nil || m.Settings.IgnoresKeep():
		return m.Settings.Policies()
	}
	return m.Settings.Policies().Union(*recorded)
}

// KeepInForce returns the one of [Machine.PoliciesInForce] that applies to sources without their own.
func (m *Machine) KeepInForce() config.Keep { return m.PoliciesInForce().Keep }

// UnconfirmedReductions returns the policies in the settings that keep less than those in force.
func (m *Machine) UnconfirmedReductions() []config.Reduction {
	return m.Settings.Reductions(m.PoliciesInForce())
}

// KeepNeedsConfirmation reports whether there are any [Machine.UnconfirmedReductions].
func (m *Machine) KeepNeedsConfirmation() bool { return len(m.UnconfirmedReductions()) > 0 }

// ConfirmKeep records that the user accepts the deletion of whatever k does not keep, for the sources without their own policy.
func (m *Machine) ConfirmKeep(k config.Keep) error {
	return m.ConfirmReductions(config.Reduction{To: k})
}

// ConfirmReductions records that the user accepts the deletion of whatever the new policies do not keep.
func (m *Machine) ConfirmReductions(all ...config.Reduction) error {
	err := m.keepFile().Update(func(recorded **config.Policies) {
		next := *cmp.Or(*recorded, &keepEverything)
		for _, r := range all {
			if r.Source == "" {
				next.Keep = r.To
			} else {
				next = next.With(r.Source, r.To)
			}
		}
		*recorded = &next
	})
	if err != nil {
		return fmt.Errorf("recording the retention policy: %w", err)
	}
	return nil
}

// Retention returns the policies in force, and tries to record them. If there is no record yet, as after an upgrade or a recovery,
// it takes the previous policies from the latest snapshot. With an error, the result keeps everything.
func (m *Machine) Retention(ctx context.Context, repo *Repository) (config.Policies, error) {
	recorded, err := m.recordedKeep()
	if err != nil || m.Settings.IgnoresKeep() {
		// This is not a policy that the user has chosen, so it is not recorded.
		return keepEverything, nil
	}

	previous := recorded
	if previous == nil {
		if previous, err = m.keepOfLastSnapshot(ctx, repo); err != nil {
			return keepEverything, err
		}
	}

	wanted := m.Settings.Policies()
	inForce := wanted.Union(*previous)
	if !reflect.DeepEqual(recorded, &inForce) {
		err := m.keepFile().Update(func(recorded **config.Policies) {
			if *recorded != nil {
				inForce = wanted.Union(**recorded) // another process may have been faster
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

// keepOfLastSnapshot returns the policies that were in force at this machine's latest snapshot, or else those in the
// settings. A recovery has taken the settings from a predecessor's snapshot, so that counts only for an open confirmation
// and for the sources' own policies.
func (m *Machine) keepOfLastSnapshot(ctx context.Context, repo *Repository) (*config.Policies, error) {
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
			return &config.Policies{Keep: then.Keep.OrDefault()}, nil
		}

		// No source had a policy of its own then, so one in the settings is newer, and may have come from the S3 gateway's target.
		return &config.Policies{Keep: m.Settings.Keep}, nil
	}
	return new(m.Settings.Policies()), nil
}

// ExpiryOptions returns the options that select the snapshots in repo that expire under this machine's policies in force. With a
// host name, they select those of the machines with that name instead. A source of such a machine then keeps at least what the
// common policy does, and whatever its own policy on that machine keeps.
func (m *Machine) ExpiryOptions(ctx context.Context, repo *Repository, host string) (snapshot.ForgetOptions, error) {
	policies, err := m.Retention(ctx, repo)
	if err != nil {
		return snapshot.ForgetOptions{}, err
	}
	if host != "" {
		all, err := repo.Snapshots(ctx)
		if IsInaccessible(err) {
			return snapshot.ForgetOptions{}, err
		}
		policies = withPoliciesOfHost(policies, all, host)
	}

	o := snapshot.ForgetOptions{Keep: RetentionPolicy(policies.Keep), Host: host, Pins: m.Pins()}
	o.KeepOf = make(map[string]snapshot.Retention)
	for source, k := range policies.Sources {
		o.KeepOf[source] = RetentionPolicy(k)
	}
	return o, nil
}

// withPoliciesOfHost returns the common policy of ours, extended for each source by its own policy in ours and in the latest
// snapshots of host. A machine's latest snapshot of any source has the newest policies, and that of a removed source its last one.
func withPoliciesOfHost(ours config.Policies, all []*snapshot.Snapshot, host string) config.Policies {
	latest := make(map[[2]string]*snapshot.Snapshot)
	for _, s := range slices.SortedFunc(slices.Values(all), snapshot.OldestFirst) {
		if s.Host == host && len(s.Settings) > 0 {
			latest[[2]string{s.MachineID, s.Source}] = s
		}
	}

	// Each union keeps only those policies of sources that add something.
	result := config.Policies{Keep: ours.Keep}.Union(ours)
	for _, s := range latest {
		var saved SavedSettings
		if json.Unmarshal(s.Settings, &saved) == nil && saved.KeepInForce != nil {
			result = result.Union(config.Policies{Keep: ours.Keep, Sources: saved.KeepInForce.Sources})
		}
	}
	return result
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
