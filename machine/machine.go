// Package machine ties this machine's configuration to its key and targets, and backs up folders to them. The CLI,
// the service and the web UI are all built on it.
//
// A target holds one repository per key, and new backups go to the active one (see keys.go for key rotation). The
// package also maintains the card that, together with the password, recovers the key from the vault (card.go), the
// target addresses stored in the vault (metadata.go), and access for the owner's heirs (heirs.go).
//
// Related functionality is in subpackages:
//
//   - setup: initial setup, new folders and targets, and recovery on a new machine
//   - catalog: listing, searching and restoring snapshots
//   - room: what takes the space at a target
//   - sheet: printing the recovery sheet and detecting when it is out of date
//   - apps: Docker projects, database servers and configured commands
//   - checkup: health checks
package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/durable"
	"coffer/internal/flock"
	"coffer/internal/limit"
	"coffer/keyring"
	"coffer/upstream/open"
)

// ErrNoTarget is returned when no configured target has the given name.
var ErrNoTarget = errors.New("there is no such target")

// Options holds process-specific options that are not part of the configuration. The zero value is valid.
type Options struct {
	Log     *zap.Logger           // nil logs nothing
	Metrics prometheus.Registerer // nil: there are no metrics
	Service bool                  // the caller is the service, which holds disks only with [DiskUse.Hold]
	Holds   *DiskHolds            // otherwise, collects the disks that are used; nil holds them until the process ends
}

// Machine represents this machine: its configuration, key ring and targets. It is safe for concurrent use.
type Machine struct {
	File     string // the settings file
	Settings *config.Settings
	Ring     *keyring.Ring // one key opens all targets
	Log      *zap.Logger
	ReadOnly *ReadOnlySession // nil, unless this machine is not set up, and only reads the backups of another one
	Objects  EndpointObjects  // nil, unless this process is the service

	targets    []*Target
	limits     *limit.Limits
	metrics    prometheus.Registerer
	isService  bool
	holds      *DiskHolds
	loadedText string // contents of File when Settings took effect
}

// ReadOnlySession describes a read-only session, in which a machine that is not set up reads another one's backups.
type ReadOnlySession struct {
	AsOf time.Time    // if not zero, backups that were stored later are ignored
	Gaps []report.Gap // why newer backups may exist that the configured targets do not show

	// Options let a suggested action open the same backups.
	Options action.Options
}

// Open loads the given configuration file and the key, without contacting any target. It returns
// [keyring.ErrNotSetUp] if this machine has not been set up.
func Open(file string, o Options) (*Machine, error) {
	settings, err := config.Load(file)
	if err != nil {
		return nil, err
	}
	ring, err := keyring.Load(settings.StateDir)
	if err != nil {
		return nil, err
	}
	return New(file, settings, ring, o)
}

// New is like [Open], but the caller provides the settings and the key.
func New(file string, settings *config.Settings, ring *keyring.Ring, o Options) (*Machine, error) {
	if o.Log == nil {
		o.Log = zap.NewNop()
	}
	if o.Metrics == nil {
		o.Metrics = prometheus.NewRegistry()
	}
	if err := durable.MkdirAll(settings.StateDir, 0o700); err != nil {
		return nil, fmt.Errorf("creating the state folder: %w", err)
	}

	m := &Machine{File: file, Settings: settings, Ring: ring, Log: o.Log}
	m.limits = limit.NewLimits()
	m.metrics = o.Metrics
	m.isService = o.Service
	m.holds = o.Holds

	// The lock is needed most on a full disk, where its file could no longer be created. Taking it reports an error.
	_ = flock.Create(m.maintenanceLockFile())
	return m, m.addTargets()
}

// addTargets opens the configured targets and applies the bandwidth limits, which also affect transfers in progress.
func (m *Machine) addTargets() error {
	m.loadedText = m.settingsText()
	for _, c := range m.Settings.Targets {
		t, err := m.newTarget(c)
		if err != nil {
			return fmt.Errorf("%s: %w", c.Name, err)
		}
		m.targets = append(m.targets, t)
	}
	m.limits.Set(open.LimitWindows(m.Settings.Limits))
	return nil
}

// With returns a copy of m with a different configuration. The copy shares m's key, bandwidth limits and metrics.
func (m *Machine) With(settings *config.Settings) (*Machine, error) {
	next := *m
	next.Settings = settings
	next.targets = nil
	return &next, next.addTargets()
}

// Targets returns the targets in configuration order.
func (m *Machine) Targets() []*Target { return slices.Clone(m.targets) }

// Target finds a target by its name, path or URL. It returns [ErrNoTarget] if there is none.
func (m *Machine) Target(name string) (*Target, error) {
	for _, t := range m.targets {
		isAddress := name != "" && (name == t.URL || name == t.Dir())
		if name == t.Name || isAddress {
			return t, nil
		}
	}
	return nil, fmt.Errorf("%q: %w", name, ErrNoTarget)
}

// EndpointTarget returns the target where the S3 gateway stores its objects.
func (m *Machine) EndpointTarget() (*Target, error) { return m.Target(m.Settings.S3.Target) }

// RepairSources opens the repositories on all reachable targets except t, for use in repairing t.
func (m *Machine) RepairSources(ctx context.Context, t *Target) (all []*snapshot.Manager) {
	for _, other := range m.targets {
		if other == t {
			continue
		}
		repos, _ := other.Repositories().All(ctx)
		for _, r := range repos {
			all = append(all, r.Manager)
		}
	}
	return all
}
