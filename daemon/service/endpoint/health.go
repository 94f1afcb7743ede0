package endpoint

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"coffer/daemon"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/internal/sleep"
	"coffer/machine"
	"coffer/proxy"
	"coffer/proxy/objects"
	"coffer/upstream"
)

// idleOutageGrace is how long the target may be offline before that is reported as a problem, provided that no client
// request fails. Laptops are often offline.
const idleOutageGrace = time.Hour

// health summarizes the results of a gateway's recent requests. It stays current even without clients, because the
// gateway rereads its ownership claim from the target every minute, or every five while it is idle.
type health struct {
	mu sync.Mutex

	portTried bool  // the gateway has tried to open its port
	portError error // the result of the last try

	targetSeen    bool      // the target has been online at least once
	lastWrite     time.Time // the last successful write by a client
	failure       error     // nil: the gateway works
	requestFailed bool      // the failure was returned to a client
	needsWrite    bool      // only a write can show that the failure is over, for example on a full disk
}

// recordPort records an attempt to open the port.
func (h *health) recordPort(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.portTried = true
	h.portError = err
}

// port returns the result of the last attempt to open the port.
func (h *health) port() (tried bool, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.portTried, h.portError
}

// recordRequest updates the gateway's health with the result of a client's request. Some failures, such as a full disk,
// affect only writes. Those stay recorded until a write succeeds.
func (h *health) recordRequest(r proxy.Result) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if r.Err != nil {
		h.failure = r.Err
		h.requestFailed = true
		h.needsWrite = r.Write && !isOutage(r.Err)
		return
	}
	if r.Write {
		h.lastWrite = time.Now()
	}
	h.succeed(r.Write)
}

// recordInternal updates the gateway's health with the result of an internal request, such as a self-test. An internal error
// never replaces the recorded error of a client's request.
func (h *health) recordInternal(r proxy.Result) {
	h.mu.Lock()
	defer h.mu.Unlock()

	switch {
	case r.Err == nil:
		h.succeed(r.Write)
	case !h.requestFailed && !errors.Is(r.Err, context.Canceled):
		h.failure = r.Err
	}
}

// succeed records a successful read or write and clears the recorded failure. A read does not clear a failure that
// affects only writes, such as a full disk. The caller must hold h.mu.
func (h *health) succeed(write bool) {
	h.targetSeen = true
	if write || !h.needsWrite {
		h.failure = nil
		h.requestFailed = false
		h.needsWrite = false
	}
}

// isOutage reports whether err means that the gateway can neither read nor write now.
func isOutage(err error) bool { return isOffline(err) || errors.Is(err, objects.ErrEpochEnded) }

// isOffline reports whether err means that the target is offline or unplugged.
func isOffline(err error) bool {
	return errors.Is(err, upstream.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded)
}

// status describes the gateway at the target t.
func (h *health) status(t *machine.Target) daemon.EndpointHealth {
	h.mu.Lock()
	defer h.mu.Unlock()

	s := daemon.EndpointHealth{State: daemon.EndpointWorking, LastWrite: h.lastWrite}
	switch {
	case h.portError != nil:
		s.State = daemon.EndpointFailing
		s.Error = "it cannot open its port"
	case h.failure != nil:
		s.State = daemon.EndpointFailing
		s.Error, _ = explainFailure(t, h.failure)
	case !h.portTried || !h.targetSeen:
		s.State = daemon.EndpointStarting
	}
	return s
}

// problems returns the failure of the gateway at the target t, if there is one.
func (h *health) problems(t *machine.Target) problem.List {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failure == nil {
		return nil
	}

	const general = "the S3 gateway is not working"
	reason, remedy := explainFailure(t, h.failure)
	p := problem.Problem{Kind: problem.Endpoint, Anonymized: general, Text: human.Sentence(general + ": " + reason)}
	p.Hint = remedy.Do("Test it", action.EnableEndpoint)
	if !h.requestFailed {
		p.Timing = problem.Timing{Transient: true, After: idleOutageGrace}
	}
	return problem.List{p}
}

// hintOf is like [machine.HintOf], for an error that may also come from the gateway's store.
func hintOf(err error) advice.Hint {
	var remedy advice.Hint
	if errors.Is(err, objects.ErrFormat1) {
		remedy = advice.Do("Convert them", action.MoveObjects)
	}
	return machine.HintOf(err).Or(remedy)
}

// explainFailure describes the gateway's failure on target t for the user, and suggests a remedy if one is known. It
// uses the raw error message only as a last resort, because the message contains an unreadable encrypted object name.
func explainFailure(t *machine.Target, err error) (reason string, remedy advice.Hint) {
	err = t.Explain(err)
	remedy = hintOf(err)
	switch {
	case errors.Is(err, objects.ErrEpochEnded):
		return "another computer's gateway uses its target", nil
	case errors.Is(err, machine.ErrOtherTarget):
		return fmt.Sprintf("a different target is at the address of %q", t.Name), nil
	case errors.Is(err, disk.ErrNotMounted):
		return fmt.Sprintf("the disk or folder of %q is missing", t.Name), remedy.Or(advice.Say("Connect it."))
	case isOffline(err) && !errors.Is(err, upstream.ErrNoLogin):
		return fmt.Sprintf("%q is offline", t.Name), remedy
	case errors.Is(err, upstream.ErrFull):
		return fmt.Sprintf("%q is full", t.Name), advice.Say("Free some space there.")
	case errors.Is(err, objects.ErrStateFull), errors.Is(err, syscall.ENOSPC):
		return "this computer's disk is full", advice.Say("Free space on the disk with " + t.Machine.Settings.StateDir)
	}
	return err.Error(), remedy
}

// storeError returns why the store cannot be opened or its index rebuilt, which requests to the target do not reveal. It ignores
// outages, because [health] learns sooner when they end.
func (i *instance) storeError() error {
	if err := i.StoreError(); !isOutage(err) && !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// rebuildProblem is listed while the index is being rebuilt. That ends by itself, so nobody is notified unless it takes long.
var rebuildProblem = problem.Problem{
	ID: "rebuild", Kind: problem.Endpoint, Severity: problem.Warning, After: time.Hour,
	Anonymized: "the S3 gateway is rebuilding its index",
	Text:       "The S3 gateway refuses some or all requests until it has rebuilt its index.",
}

// Health describes the gateway. It returns nil if the gateway is off.
func (runner *Runner) Health(settings *config.Settings) *daemon.EndpointHealth {
	s, e := runner.state()
	if e != nil {
		e.addUsage(s, settings)
	}
	return s
}

// state is like [Runner.Health], but leaves out what the index knows. It also returns the running gateway, if there is one.
func (runner *Runner) state() (*daemon.EndpointHealth, *instance) {
	runner.mu.Lock()
	defer runner.mu.Unlock()

	e := runner.active
	switch {
	case e == nil && runner.settingsErr == nil:
		return nil, nil
	case e == nil:
		return &daemon.EndpointHealth{State: daemon.EndpointFailing, Error: "its settings are invalid"}, nil
	}

	s := e.health.status(e.target)
	s.ReadOnly = e.IsFrozen()
	cert := e.cert.Load()
	s.Certificate = cert.status()
	certFailure := cert.failure(time.Now())
	owned, isStandby := errors.AsType[*ownedError](runner.otherEndpointErr)
	done, total := e.RebuildProgress()
	storeErr := e.storeError()

	switch {
	case isStandby:
		s.State = daemon.EndpointStandby
		s.Owner = owned.host
		s.Error = fmt.Sprintf("the computer %q serves its objects", owned.host)
	case storeErr != nil:
		s.State = daemon.EndpointFailing
		s.Error, _ = explainFailure(e.target, storeErr)
	case s.State == daemon.EndpointFailing:
	case certFailure != "":
		s.State = daemon.EndpointFailing
		s.Error = certFailure
	case total > 0:
		s.State = daemon.EndpointRebuilding
		s.Rebuild = &daemon.EndpointRebuild{Done: done, Total: total}
	case !e.IsOpen():
		s.State = daemon.EndpointStarting
	}
	return &s, e
}

// Test checks that the S3 gateway works. It waits for the port to open, then writes and reads a test object on the
// storage target. It also confirms that no other machine has taken over the target, and waits for the store to open,
// unless that needs a rebuild of the index, which [Runner.Health] reports.
func (runner *Runner) Test(ctx context.Context) error {
	e, err := runner.listening(ctx)
	if err != nil {
		return err
	}

	err = machine.ProbeObjects(ctx, e.target)
	e.health.recordInternal(proxy.Result{Write: true, Err: err})
	if err != nil {
		return err
	}

	if reason := e.cert.Load().failure(time.Now()); reason != "" {
		return errors.New(reason)
	}

	for {
		// The store loads the index while the next call waits.
		e.StartOpening()

		// The gateway works only if it holds the claim. This call waits out a takeover and clears the warning about the
		// other machine.
		if _, _, err := runner.epoch(e)(ctx); err != nil {
			return err
		}

		// A store from before the takeover has to be closed and opened again.
		err := e.ReadyToList(ctx)
		if !errors.Is(err, proxy.ErrOpening) && !errors.Is(err, objects.ErrEpochEnded) {
			return err
		}
		if _, total := e.RebuildProgress(); total > 0 {
			return nil
		}
		if !sleep.For(ctx, 100*time.Millisecond) {
			return ctx.Err()
		}
	}
}

// listening waits until the most recently configured gateway has tried to open its port. It returns an error if that
// failed, or if the gateway is disabled or misconfigured.
func (runner *Runner) listening(ctx context.Context) (*instance, error) {
	for {
		runner.mu.Lock()
		settingsErr := runner.settingsErr
		runner.mu.Unlock()
		if settingsErr != nil {
			return nil, settingsErr
		}

		e, err := runner.current()
		if err != nil {
			return nil, err
		}
		if tried, err := e.health.port(); tried {
			return e, err
		}
		if !sleep.For(ctx, 50*time.Millisecond) {
			return nil, ctx.Err()
		}
	}
}
