package hsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/pkcs11"
	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"
)

const (
	defaultWait    = 2 * time.Second
	defaultPause   = 5 * time.Second
	defaultRecycle = 200_000
	maxSessions    = 255 // of the 256 that a token allows; one logs in

	// reopenPause is the shortest time between two attempts to open a token that could not be
	// opened, because each attempt is a login.
	reopenPause = time.Second
)

// process is locked while a token is open or being provisioned. A process can have only one open token, because SoftHSM
// finds its configuration through an environment variable.
var process sync.Mutex

// Token is an open token. It is safe for concurrent use. When a context ends, the operation fails with
// [ErrUnavailable], but may still take effect, because a call into the library cannot be interrupted.
type Token struct {
	c       Config
	pin     PIN
	lib     *pkcs11.Ctx
	log     *zap.Logger
	metrics *metrics

	// running has a reservation for each operation. With one reservation, a goroutine may read the fields below. With
	// all reservations, it may also change them.
	running *semaphore.Weighted
	now     *opened // nil when the last opening failed
	closed  bool
	failed  error        // why the last opening failed
	at      time.Time    // when the last opening failed
	worn    atomic.Int64 // operations since the module was opened

	worked atomic.Int64 // successful operations
}

// Format keeps the PIN out of every log.
func (*Token) Format(f fmt.State, _ rune) { io.WriteString(f, "hsm.Token(hidden)") }

// check validates the configuration, and sets defaults.
func (c *Config) check() error {
	switch {
	case c.Module == "":
		return errors.New("hsm: no PKCS#11 module is configured")
	case len(c.TokenLabel) < 1 || len(c.TokenLabel) > 32:
		return fmt.Errorf("hsm: token label of %d bytes, want 1 to 32", len(c.TokenLabel))
	}
	if err := checkPIN(c.PIN); err != nil {
		return fmt.Errorf("hsm: %w", err)
	}
	if c.sessions == 0 {
		c.sessions = min(2*runtime.GOMAXPROCS(0), maxSessions)
	}
	if c.wait == 0 {
		c.wait = defaultWait
	}
	if c.pause == 0 {
		c.pause = defaultPause
	}
	if c.Log == nil {
		c.Log = zap.NewNop()
	}
	return nil
}

// Open logs in to a provisioned token, checks the protection of its keys and
// replays the vectors of RFC 9497. A process can have one open token. c.PIN is
// wiped.
func Open(ctx context.Context, c Config) (_ *Token, err error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if !process.TryLock() {
		return nil, fmt.Errorf("%w: this process has a token open", ErrUnavailable)
	}
	t := &Token{c: c, pin: append([]byte(nil), c.PIN...), log: c.Log, metrics: newMetrics(c.Metrics), running: semaphore.NewWeighted(int64(c.sessions))}
	clear(c.PIN)
	t.c.PIN = nil
	defer func() {
		if err != nil {
			t.c.removeCopy()
			process.Unlock()
		}
	}()
	if t.lib, err = load(c.Module); err != nil {
		return nil, err
	}
	if t.now, err = t.start(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	if err := t.now.root.probe(); err != nil {
		return nil, errors.Join(err, t.now.close())
	}
	name := t.now.root.token.ManufacturerID + " " + t.now.root.token.Model
	if t.c.recycle == 0 && t.now.root.software() {
		t.c.recycle = defaultRecycle
	}
	t.log.Info("token opened", zap.String("name", name), zap.Int("sessions", t.c.sessions))
	return t, nil
}

func load(module string) (*pkcs11.Ctx, error) {
	lib := pkcs11.New(module)
	if lib == nil {
		return nil, fmt.Errorf("%w: cannot load %s", ErrUnavailable, module)
	}
	return lib, nil // never unloaded, because the process may still call handlers of the library
}

// start opens the module, for SoftHSM with a new copy of the token. The caller
// prevents other uses of the module.
func (t *Token) start() (*opened, error) {
	if t.c.Durable != "" {
		if err := t.c.fillCopy(); err != nil {
			return nil, err
		}
	}
	root, err := openModule(t.lib, t.c.TokenLabel, t.pin)
	if errors.Is(err, ErrPIN) {
		t.metrics.refused.Inc()
	}
	if err != nil {
		return nil, err
	}
	o, err := root.workers(t.c.sessions)
	if err != nil {
		return nil, errors.Join(err, (&opened{root: root}).close())
	}
	t.metrics.state(t.c.sessions)
	return o, nil
}

// Watch tests the token every few seconds, until ctx is done. It returns an error if the token fails three times in a
// row, and no other operation succeeds meanwhile. Then end the process and start it again, because a call that never
// returns cannot be stopped in another way.
func (t *Token) Watch(ctx context.Context) error {
	for failures, worked := 0, int64(0); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(t.c.pause):
		}
		_, err := do(ctx, t, "watch", func(s *session) ([32]byte, error) { return s.hmac(nil) })
		failures++
		if now := t.worked.Load(); now > worked { // a busy token may have no session for this test
			failures, worked = 0, now
		}
		if failures == 3 && ctx.Err() == nil {
			return err
		}
	}
}

// Close waits for operations in flight, logs out and removes the copy of the token. It fails if a call does not return
// in time. Closing twice is no error.
func (t *Token) Close() error {
	all := int64(t.c.sessions)
	ctx, cancel := context.WithTimeout(context.Background(), 5*t.c.wait)
	defer cancel()
	if err := t.running.Acquire(ctx, all); err != nil {
		return fmt.Errorf("%w: closing: %w", ErrBusy, err)
	}
	defer t.running.Release(all)
	if t.closed {
		return nil
	}
	t.closed = true
	defer process.Unlock()
	var err error
	if t.now != nil {
		err = t.now.close()
		t.metrics.state(0)
	}
	clear(t.pin)
	t.c.removeCopy()
	return err
}
