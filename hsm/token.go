package hsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/miekg/pkcs11"
)

// recycleAfter is the number of operations after which the module is reopened, because SoftHSM leaks memory.
const recycleAfter = 200_000

// Tests lower these times.
var (
	longestCall = 10 * time.Second // with the wait for other operations. An HSM needs less than a second
	watchEvery  = 5 * time.Second
)

// Token is an open token. It is safe for concurrent use, and does one operation at a time. When a context ends, the
// operation fails with [ErrUnavailable], but may still take effect, because a call into the library cannot be
// interrupted.
type Token struct {
	c      Config
	worked atomic.Int64 // successful operations

	turn chan struct{} // has an element while an operation runs, and guards the fields below
	s    *session      // nil: the next operation opens the module
	end  error         // [ErrClosed] or [ErrPIN]: the module is never opened again
}

// Format keeps the PIN out of every log.
func (*Token) Format(f fmt.State, _ rune) { io.WriteString(f, "hsm.Token(hidden)") }

// Open logs in to a provisioned token, and checks the protection of its keys. A process can have one open token. Open
// wipes c.PIN.
func Open(c Config) (*Token, error) {
	if err := c.begin(); err != nil {
		return nil, err
	}
	t := &Token{c: c, turn: make(chan struct{}, 1)}
	t.c.PIN = bytes.Clone(c.PIN)
	clear(c.PIN)
	if err := t.try((*session).probe); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

// do runs f when no other operation runs. When ctx ends, do returns at once, but f may continue.
func (t *Token) do(ctx context.Context, f func(*session) error) error {
	ctx, cancel := context.WithTimeout(ctx, longestCall)
	defer cancel()
	done := make(chan error, 1)
	select {
	case t.turn <- struct{}{}:
		go func() {
			defer func() { <-t.turn }()
			err := t.try(f)
			if lost(err) && t.end == nil {
				err = t.try(f)
			}
			done <- err
		}()
	case <-ctx.Done():
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrUnavailable, ctx.Err())
	}
}

// lost reports whether err comes from the token. Then the session, the login, the token or a handle may be lost, and
// reopening the module may help. The code does not tell, because many HSMs use their own codes. A client cannot cause
// such errors, because points and records are checked before.
func lost(err error) bool { return errors.As(err, new(pkcs11.Error)) }

// try runs f once. It opens the module before, and closes it afterwards, if necessary.
func (t *Token) try(f func(*session) error) (err error) {
	if t.end != nil {
		return t.end
	}
	if t.s == nil {
		if t.s, err = t.open(); errors.Is(err, ErrPIN) {
			t.end = err
		}
		if err != nil {
			return fmt.Errorf("%w: %w", ErrUnavailable, err)
		}
	}
	if err = f(t.s); lost(err) || err == nil && t.worked.Add(1)%recycleAfter == 0 {
		t.s.close() // a dead token cannot be closed
		t.s = nil
	}
	return err
}

// open opens the module, for SoftHSM with a new copy of the token.
func (t *Token) open() (*session, error) {
	if t.c.Durable != "" {
		if err := t.c.fillCopy(); err != nil {
			return nil, err
		}
	}
	s, err := t.c.login()
	if err != nil {
		return nil, err
	}
	if err := s.loadKeys(); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

// Watch tests the token every few seconds, until ctx is done. It returns an error if the token fails three times in a
// row, and no other operation succeeds meanwhile. Then end the process and start it again, because a call that never
// returns cannot be stopped in another way.
func (t *Token) Watch(ctx context.Context) error {
	for failures, worked := 0, int64(0); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(watchEvery):
		}
		err := t.do(ctx, func(s *session) error {
			_, err := s.bind(nil, new(record))
			return err
		})
		failures++
		if now := t.worked.Load(); now > worked { // a busy token may have no time for this test
			failures, worked = 0, now
		}
		if failures == 3 && ctx.Err() == nil {
			return err
		}
	}
}

// Close waits for the running operation, logs out and removes the copy of the token. It fails if a call does not return
// in time. Closing twice is no error.
func (t *Token) Close() (err error) {
	select {
	case t.turn <- struct{}{}:
		defer func() { <-t.turn }()
	case <-time.After(longestCall):
		return fmt.Errorf("%w: a call does not return", ErrUnavailable)
	}
	if t.end == ErrClosed {
		return nil
	}
	if t.end = ErrClosed; t.s != nil {
		err = t.s.close()
	}
	clear(t.c.PIN)
	t.c.finish()
	return err
}
