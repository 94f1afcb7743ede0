// Package endpoint runs the S3 gateway inside the service. Package proxy speaks S3 and stores the objects; this
// package decides which process may do so, on which target and with which key. proxy/DESIGN.md explains the protocol.
//
// The objects live at a location, which is one key's repository on one target (keys.go, location.go). An ownership
// record stored there, the claim, identifies the only process that may write, and an [Owner] acquires and confirms it
// (owner.go). The [Runner] serves the gateway as configured (runner.go), reports on it (health.go, certificate.go, check.go),
// keeps track of which buckets are backed up (backups.go, choices.go), keeps the access keys on the target (access.go),
// and moves the objects to another location on request (move.go).
package endpoint

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer/backup/osfs"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/internal/serve"
	"coffer/internal/sleep"
	"coffer/internal/telemetry"
	"coffer/machine"
	"coffer/proxy"
	"coffer/proxy/objects"
)

// drainTime is how long active requests have to finish when the service stops. The port is closed meanwhile, so one slow
// upload keeps all other clients out for this long. Docker kills a stopping container after 10 seconds, and Kubernetes after 30.
const drainTime = 5 * time.Second

// Runner runs the S3 gateway. Errors in the gateway's configuration do not stop the service from making backups.
type Runner struct {
	service Service
	metrics telemetry.ScopedRegisterer // of the running gateway
	log     *zap.Logger
	mover   *mover
	access  *keyKeeper
	choices *choiceKeeper

	hasOpened atomic.Bool // a store has been opened

	mu               sync.Mutex
	active           *instance // the gateway that should run; nil: none
	stopServing      func()    // stops the running gateway; then run starts the new one
	offStateDir      string    // the state directory, once the settings have turned the gateway off
	settingsErr      error     // the error in the latest configuration, if any
	otherEndpointErr error     // not nil: another machine's gateway uses the target
}

// instance is an S3 gateway and the settings that it was started with.
type instance struct {
	*proxy.Endpoint
	settings config.S3   // without Keys and NoBackup, which may change while the gateway runs
	keys     []accessKey // protected by Runner.mu
	target   *machine.Target
	owner    *Owner
	expirer  *proxy.Expirer
	cert     atomic.Pointer[certificate] // nil: plain HTTP
	health   health
	moved    atomic.Bool // its objects may be at another location now

	keysAdopted atomic.Uint64 // see [keyKeeper.adopt]
}

// Problems reports failures of the gateway, damaged objects and unfinished moves.
func (runner *Runner) Problems() (all problem.List) {
	runner.mu.Lock()
	defer runner.mu.Unlock()

	add := func(kind problem.Kind, general string, detail any, do advice.Hint) {
		all = append(all, problem.Problem{Kind: kind, Text: human.Sentence(fmt.Sprint(general, ": ", detail)),
			Anonymized: general, Hint: do})
	}

	if runner.settingsErr != nil {
		add(problem.Endpoint, "the S3 gateway is not working: its settings are invalid", runner.settingsErr,
			advice.Do("", action.EditSettings))
	} else if runner.active != nil && runner.otherEndpointErr != nil {
		add(problem.Endpoint, "the S3 gateway is not working", runner.otherEndpointErr,
			advice.Do("To stop the other one and take over its objects", action.EnableEndpoint).
				Do("To turn off the gateway here and delete its access keys", action.DisableEndpoint))
	} else if runner.active != nil {
		all = runner.active.health.problems(runner.active.target)
		if err := runner.active.storeError(); err != nil && len(all) == 0 {
			reason, remedy := explainFailure(runner.active.target, err)
			add(problem.Endpoint, "the S3 gateway is not working", reason, remedy.Do("Test it", action.EnableEndpoint))
		}
	}
	all = append(all, runner.access.problems()...)
	if runner.active == nil {
		return all
	}

	all = append(all, runner.active.cert.Load().problems(time.Now())...)
	if _, total := runner.active.RebuildProgress(); total > 0 {
		all = append(all, rebuildProblem)
	}

	damage := runner.active.Damage()
	if lost := damage.Lost; len(lost) > 0 {
		first := fmt.Sprintf("%q", lost[0])
		if len(lost) > 1 {
			first += " and others"
		}
		add(problem.Objects, "objects of the S3 gateway are lost or damaged", first,
			advice.Do("To list them", action.CheckQuickly))
	} else if len(damage.Foreign) > 0 {
		add(problem.Objects, "the S3 gateway has files that belong to no object", fmt.Sprintf("at %q", runner.active.target.Name),
			advice.Do("To list them", action.CheckQuickly))
	}
	return append(all, runner.mover.problems(runner.active)...)
}

// epoch wraps [Owner.Epoch], the check that e is still the only writer, for use by the object store. The wrapper
// records each result for status reports. If the objects have moved away, it also triggers the switch to their new
// location.
func (runner *Runner) epoch(e *instance) objects.Epoch {
	return func(ctx context.Context) (first, number uint64, err error) {
		first, number, err = e.owner.Epoch(ctx)
		if number != 0 {
			if failed := runner.access.adopt(ctx, e, first); failed != nil {
				first = 0
				number = 0
				err = failed
			}
		}

		runner.mu.Lock()
		defer runner.mu.Unlock()

		// After a takeover, the mover may have leftovers to delete.
		if runner.otherEndpointErr != nil && err == nil {
			runner.mover.wake()
		}
		runner.otherEndpointErr = nil
		if errors.Is(err, ErrOtherEndpoint) {
			runner.otherEndpointErr = err
			err = fmt.Errorf("%w: %w", objects.ErrEpochEnded, err)
		}
		if errors.Is(err, ErrMoved) {
			if !e.moved.Swap(true) {
				runner.mover.wake()
			}
			return 0, 0, fmt.Errorf("%w: %w", objects.ErrEpochEnded, err)
		}
		e.health.recordInternal(proxy.Result{Err: err})
		return first, number, err
	}
}

// lockScope returns an ID for the lock on the state directory, or "" if the system cannot provide one. Two services
// with the same ID cannot run at once, so a new service can tell that its predecessor has stopped. The ID differs after
// a reboot, for a copy of the directory, and on a clone of the machine.
func lockScope(dir string) string {
	folder, statErr := osfs.Stat(dir)
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil || statErr != nil {
		return ""
	}
	return fmt.Sprintf("%s %d %d", bytes.TrimSpace(boot), folder.Device, folder.Inode)
}

// Service is what the gateway needs from the process that runs it.
type Service interface {
	// Machine returns the machine with the current settings.
	Machine() *machine.Machine

	// Reload reads the configuration file again, and passes the result to [Runner.Reload].
	Reload() error

	// ObjectChanged is [proxy.Config.ObjectChanged].
	ObjectChanged(bucket, key string)

	// Listen opens the port of the gateway. It keeps trying until ctx is done, in which case it returns nil, and calls
	// tried with the result of each attempt.
	Listen(ctx context.Context, address string, tried func(error)) net.Listener
}

// NewRunner prepares the gateway that the settings of m describe. [Runner.Run] serves it.
func NewRunner(s Service, m *machine.Machine, reg prometheus.Registerer) *Runner {
	runner := &Runner{service: s, log: m.Log.Named("s3"), stopServing: func() {}}
	runner.mover = newMover(runner)
	runner.access = newKeyKeeper(runner)
	runner.choices = newChoiceKeeper(runner)
	runner.metrics.Registerer = telemetry.Prefix(reg, "s3")
	runner.Reload(m)
	runner.metrics.MustRegister(collector{runner})
	return runner
}

// Reload applies the configuration of m. New access keys and certificates take effect without interrupting requests,
// while other changes restart the gateway. If the configuration is invalid, the gateway keeps running as before,
// except that an access key which has been removed stops working.
func (runner *Runner) Reload(m *machine.Machine) {
	runner.access.reload(m)
	defer runner.access.wake()
	defer runner.choices.wake()

	runner.mu.Lock()
	defer runner.mu.Unlock()
	runner.settingsErr = runner.apply(m)
	if runner.settingsErr != nil {
		runner.log.Error("the S3 gateway's settings are invalid; backups continue", zap.Error(runner.settingsErr))
	}

	if e := runner.active; e != nil {
		e.keys = slices.DeleteFunc(e.keys, func(old accessKey) bool {
			return !slices.ContainsFunc(m.Settings.S3.Keys, func(k config.S3Key) bool { return k.AccessKey == old.ID })
		})
		e.SetAccess(runner.access.accepted(e.keys))
	}
}

// apply applies the configuration of m by disabling the gateway, updating its access keys and certificate, or
// replacing it. On error, nothing changes. The caller must hold runner.mu.
func (runner *Runner) apply(m *machine.Machine) error {
	c := m.Settings
	if err := c.S3.Check(); err != nil {
		return err
	}
	if c.S3.Listen == "" {
		runner.active = nil
		runner.offStateDir = stateDir(c)
		runner.stopServing()
		return nil
	}

	keys, err := accessKeys(c)
	if err != nil {
		return err
	}
	target, err := m.EndpointTarget()
	if err != nil {
		return err
	}
	cert, err := readCertificate(c.S3)
	if err != nil {
		return err
	}

	// If only access keys or the certificate differ, the running gateway continues with the new ones.
	next := &instance{settings: c.S3, keys: keys, target: target}
	next.settings.Keys = nil
	next.settings.NoBackup = nil
	next.cert.Store(cert)
	e := runner.active
	unchanged := e != nil && reflect.DeepEqual(e.settings, next.settings) && e.target.Target == target.Target
	if unchanged && !e.owner.keyChanged() {
		e.cert.Store(cert)
		e.keys = keys
		return nil
	}

	if err := runner.start(next, c, target, runner.access.accepted(keys)); err != nil {
		return err
	}
	runner.active = next
	runner.stopServing()
	return nil
}

// start initializes e with an [Owner] and an S3 request handler. [Runner.serve] opens the port later.
func (runner *Runner) start(
	e *instance, c *config.Settings, target *machine.Target, keys []proxy.AccessKey,
) (err error) {
	e.owner = NewOwner(target, lockScope(c.StateDir))
	e.Endpoint, err = proxy.New(proxy.Config{
		Backend: target.ObjectBackend(), Keys: e.owner, Epoch: runner.epoch(e), Claim: e.owner.Claim,
		Access: keys, Report: e.health.recordRequest,
		CacheSize: cacheSize(e.settings, target.Target),
		StateDir:  stateDir(c), Region: e.settings.Region, Domain: e.settings.Domain, Host: hostOf(e.settings),
		Log: runner.log, Metrics: &runner.metrics, BucketChanged: runner.followBucket, ObjectChanged: runner.reportChange,
		LogNames: e.settings.LogNames, TrustedProxies: e.settings.ProxyNetworks(),
		TakeoverAdvice: fmt.Sprintf("Run %q for details.", action.ShowStatus),
	})
	e.expirer = proxy.NewExpirer(e.Endpoint, expiryHost{service: runner.service, target: target})
	return err
}

// hostOf returns the host name in the address at which the gateway listens.
func hostOf(c config.S3) string {
	host, _, _ := net.SplitHostPort(c.Listen) // the settings are checked
	return host
}

// stateDir returns the state directory of the gateway.
func stateDir(c *config.Settings) string { return filepath.Join(c.StateDir, "s3") }

// Run serves the gateway until ctx is done, switching to a new instance when the configuration changes.
func (runner *Runner) Run(ctx context.Context) (err error) {
	ctx, stop := context.WithCancel(ctx)
	var keeper sync.WaitGroup
	defer keeper.Wait()
	defer stop()
	keeper.Go(func() { runner.access.run(ctx) })

	for ctx.Err() == nil && err == nil {
		round, end := context.WithCancel(ctx)
		runner.mu.Lock()
		e := runner.active
		runner.stopServing = end
		runner.mu.Unlock()
		if e == nil {
			runner.removeCache()
			<-round.Done()
		} else {
			err = runner.serve(round, e)
		}
		end()
	}
	return err
}

// serve runs the S3 gateway e until ctx is done. On shutdown, it stops the HTTP server and any move of objects before
// closing the store. It then records that e has stopped writing.
//
// It returns early if e is replaced at startup; see [mover.rekeyEmpty].
func (runner *Runner) serve(ctx context.Context, e *instance) error {
	defer e.target.DiskUse().Hold()() // a client may store an object at any time

	// Resolve the keys first, or e.Run would not open the store for another minute.
	e.resolveKeys(ctx)

	// e.Run gets a context of its own, which ends only after the last request and the mover.
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	var group errgroup.Group
	group.Go(func() error {
		defer end()
		if switched := runner.mover.rekeyEmpty(ctx, e); switched {
			return nil
		}

		// The mover and the other tasks must end before the store is closed.
		moving, stop := context.WithCancel(ctx)
		var mover sync.WaitGroup
		defer mover.Wait()
		defer stop()
		mover.Go(func() { runner.mover.run(moving, e) })
		mover.Go(func() { e.expirer.Run(moving) })
		mover.Go(func() { runner.choices.run(moving, e) })

		l := runner.service.Listen(ctx, e.settings.Listen, e.health.recordPort)
		if l == nil {
			return nil
		}
		s := serve.Server{Handler: e.Endpoint, Drain: drainTime}
		runner.log.Info("S3 gateway", zap.Stringer("listen", l.Addr()), zap.Bool("tls", e.cert.Load() != nil))

		// Without TLS, only this machine may connect, unless the settings allow more.
		if e.cert.Load() != nil {
			get := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &e.cert.Load().Certificate, nil }
			s.TLS = &tls.Config{GetCertificate: get, NextProtos: []string{"h2", "http/1.1"},
				MinVersion: tls.VersionTLS12}
		} else if !e.settings.AllowPlain {
			var once sync.Once // so that attackers cannot flood the log
			l = serve.Local(l, func(peer net.Addr) {
				once.Do(func() {
					runner.log.Warn("another computer was refused: it needs tls_cert or allow_plain",
						zap.Stringer("peer", peer))
				})
			})
		}
		return s.Run(ctx, l)
	})
	group.Go(func() error { return e.Run(life) })
	err := group.Wait()
	if failed := e.owner.Release(); failed != nil {
		runner.log.Warn("the next start of the S3 gateway may be delayed", zap.Error(failed))
	}
	return err
}

// current returns the gateway, or an error if it is off.
func (runner *Runner) current() (*instance, error) {
	runner.mu.Lock()
	defer runner.mu.Unlock()
	if runner.active == nil {
		return nil, errors.New("the S3 gateway is not running")
	}
	return runner.active, nil
}

// URL returns the address to give to clients (see [ClientURL]), or "" if the gateway is off.
func (runner *Runner) URL() string {
	e, err := runner.current()
	if err != nil {
		return ""
	}
	return clientURL(e.settings, e.cert.Load())
}

// resolveKeys asks the target which key the gateway uses. It waits a few seconds for the first attempt and, if that
// fails, keeps retrying in the background.
func (i *instance) resolveKeys(ctx context.Context) {
	ask := func(ctx context.Context) error {
		_, err := ResolveKeys(ctx, i.target)
		if err != nil {
			i.health.recordInternal(proxy.Result{Err: err})
		}
		return err
	}

	first, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	err := ask(first)
	go func() {
		for err != nil && sleep.For(ctx, time.Minute) {
			err = ask(ctx)
		}
	}()
}
