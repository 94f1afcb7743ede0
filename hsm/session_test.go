//go:build linux

package hsm

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/pkcs11"

	"coffer/test/need"
)

// TestConcurrentRecycle evaluates with 16 goroutines while the module is reopened.
// There must be no wrong result and no error.
func TestConcurrentRecycle(t *testing.T) {
	need.Slow(t)
	tok := open(t, provisioned(t)())
	tok.succeeded = recycleAfter - 97
	blob, public := newKey(t, tok, anna)
	ctx := context.Background()
	first := tok.session

	var wg sync.WaitGroup
	for g := range 16 {
		wg.Go(func() {
			for n := range 50 {
				r := scalar()
				got, err := tok.Evaluate(ctx, anna, blob, scalarMult(t, r, base))
				if err != nil || got != scalarMult(t, r, public) {
					t.Errorf("goroutine %d, evaluation %d: %v", g, n, err)
					return
				}
				if n%10 == 0 {
					fresh, _, err := tok.NewKey(ctx, anna)
					if err != nil {
						t.Errorf("new key: %v", err)
						return
					}
					if _, err := tok.Evaluate(ctx, anna, fresh, blinded); err != nil {
						t.Errorf("fresh key: %v", err)
					}
				}
			}
		})
	}
	wg.Wait()

	if tok.session == first {
		t.Error("the module was never reopened")
	}
}

// A key that stayed in the session would outlive its blob, and go on answering after the ledger has destroyed it.
func TestNoKeyStaysInSession(t *testing.T) {
	tok := open(t, provisioned(t)())
	wantNoObjects := func(after string) {
		t.Helper()
		s := tok.session
		err := s.lib.FindObjectsInit(s.handle, attributes{attr(pkcs11.CKA_TOKEN, false)})
		left, _, findErr := s.lib.FindObjects(s.handle, 100)
		if err := errors.Join(err, findErr, s.lib.FindObjectsFinal(s.handle)); err != nil || len(left) > 0 {
			t.Errorf("after %s, the session has %d objects: %v", after, len(left), err)
		}
	}

	wantNoObjects("opening the token")
	blob, _ := newKey(t, tok, anna)
	wantNoObjects("a new key")
	if _, err := tok.Evaluate(t.Context(), anna, blob, blinded); err != nil {
		t.Fatal(err)
	}
	wantNoObjects("an evaluation")
}

// TestCloseWaits closes the token while 8 goroutines use it. Each operation must succeed or report the
// closed token. If Close did not wait, SoftHSM would crash.
func TestCloseWaits(t *testing.T) {
	need.Slow(t)
	config := provisioned(t)
	for range 5 {
		tok := open(t, config())
		blob, _ := newKey(t, tok, anna)
		var did atomic.Int64
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				for {
					_, err := tok.Evaluate(context.Background(), anna, blob, blinded)
					if errors.Is(err, ErrClosed) {
						return
					}
					if err != nil {
						t.Errorf("closing: %v", err)
						return
					}
					did.Add(1)
				}
			})
		}
		for did.Load() < 20 {
			time.Sleep(time.Millisecond)
		}
		if err := tok.Close(); err != nil {
			t.Error(err)
		}
		wg.Wait()
		if err := tok.Close(); err != nil {
			t.Errorf("closing twice: %v", err)
		}
	}
}

// TestReopenAfterLostSession removes sessions, login and files from an open token. The package must reopen it once for
// each loss, without an error for the caller.
func TestReopenAfterLostSession(t *testing.T) {
	config := provisioned(t)
	for name, harm := range map[string]func(*Token) error{
		"sessions closed": func(t *Token) error { return t.config.lib.CloseAllSessions(t.session.slot) },
		"logged out":      func(t *Token) error { return t.config.lib.Logout(t.session.handle) },
		"finalised":       func(t *Token) error { return t.config.lib.Finalize() },
		"files removed":   func(t *Token) error { return os.RemoveAll(t.config.tokensDir()) },
		"files emptied": func(t *Token) error {
			return filepath.WalkDir(t.config.tokensDir(), func(p string, d os.DirEntry, err error) error {
				if err != nil || d.IsDir() || filepath.Ext(p) != ".object" {
					return err
				}
				return os.Truncate(p, 0)
			})
		},
	} {
		for op, try := range map[string]func(*Token, []byte) error{
			"evaluate": func(t *Token, blob []byte) error {
				_, err := t.Evaluate(context.Background(), anna, blob, blinded)
				return err
			},
			"new key": func(t *Token, _ []byte) error { _, _, err := t.NewKey(context.Background(), anna); return err },
		} {
			tok := open(t, config())
			blob, _ := newKey(t, tok, anna)
			if err := harm(tok); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			if err := try(tok, blob); err != nil {
				t.Errorf("%s: %s: %v", name, op, err)
			}
			if err := try(tok, blob); err != nil {
				t.Errorf("%s: %s again: %v", name, op, err)
			}
			if err := tok.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}

// TestUnavailable removes the token for some time. Operations must fail, and work again when the token is back.
func TestUnavailable(t *testing.T) {
	c := provisioned(t)()
	tok := open(t, c)
	blob, _ := newKey(t, tok, anna)
	moved := c.TokenFile + ".away"
	if err := errors.Join(os.Rename(c.TokenFile, moved), tok.config.lib.Finalize()); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if _, err := tok.Evaluate(context.Background(), anna, blob, blinded); !errors.Is(err, ErrUnavailable) {
			t.Errorf("token offline: %v, want %v", err, ErrUnavailable)
		}
	}
	if err := errors.Join(os.Rename(moved, c.TokenFile), tok.config.lib.Initialize()); err != nil { // as if closing the module had failed
		t.Fatal(err)
	}
	if _, err := tok.Evaluate(context.Background(), anna, blob, blinded); err != nil {
		t.Errorf("token back: %v", err)
	}
}

// TestWatch simulates an HSM that is busy, an HSM whose calls do not return, and an HSM that is unplugged. The server
// must learn of the last two, because it would count guesses without answering them.
func TestWatch(t *testing.T) {
	tok := open(t, provisioned(t)())
	blob, _ := newKey(t, tok, anna)
	sample := SelfTest{anna, blob, blinded}
	call, every := callTimeout, watchEvery
	defer func() { callTimeout, watchEvery = call, every }()
	callTimeout, watchEvery = 20*time.Millisecond, time.Millisecond

	tok.queue.active <- struct{}{}
	ctx, cancel := context.WithTimeout(t.Context(), 20*callTimeout)
	defer cancel()
	if err := tok.Watch(busyContext{ctx, tok}, sample); err != nil {
		t.Errorf("a token that works for others: %v", err)
	}
	<-tok.queue.active

	hang := make(chan struct{})
	callTimeout = call
	ctx, cancel = context.WithCancel(t.Context())
	if err := tok.do(ctx, func(*session) error { cancel(); <-hang; return nil }); !errors.Is(err, ErrUnavailable) {
		t.Errorf("a call that hangs: %v", err)
	}
	callTimeout = 20 * time.Millisecond
	if watch, closing := tok.Watch(t.Context(), sample), tok.Close(); watch == nil || closing == nil {
		t.Errorf("while a call hangs: %v, %v", watch, closing)
	}
	callTimeout = call
	close(hang)
	newKey(t, tok, anna)

	if err := errors.Join(os.Remove(tok.config.TokenFile), tok.config.lib.Finalize()); err != nil {
		t.Fatal(err)
	}
	if err := tok.Watch(t.Context(), sample); !errors.Is(err, ErrUnavailable) {
		t.Errorf("unplugged: %v", err)
	}
}

// A token that still makes keys, but cannot evaluate, must stop the server, too.
func TestWatchIgnoresOtherSuccesses(t *testing.T) {
	defer func(every time.Duration) { watchEvery = every }(watchEvery)
	watchEvery = time.Millisecond
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	q := NewQueue()
	broken := errors.New("cannot evaluate")
	tests := 0
	evaluate := func() error {
		q.successes.Add(1) // another caller has made a key
		tests++
		if tests > 3 {
			cancel()
		}
		return broken
	}
	if err := q.Watch(ctx, evaluate, evaluate); !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
}

// busyContext counts an operation of another caller whenever a call begins to wait for the context.
type busyContext struct {
	context.Context
	tok *Token
}

func (b busyContext) Done() <-chan struct{} {
	b.tok.queue.successes.Add(1)
	return b.Context.Done()
}

// TestReopenAfterVendorError checks that the package reopens a token that reports its own error code.
func TestReopenAfterVendorError(t *testing.T) {
	tok := open(t, provisioned(t)())
	first := tok.session
	err := tok.do(t.Context(), func(*session) error {
		if tok.session == first {
			return fmt.Errorf("connection lost: %w", pkcs11.Error(pkcs11.CKR_VENDOR_DEFINED+1))
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// TestPINRefused checks that a wrong PIN is never tried again.
func TestPINRefused(t *testing.T) {
	config := provisioned(t)
	c := config()
	c.PIN = NewPIN()
	if _, err := Open(c); !errors.Is(err, ErrPIN) {
		t.Errorf("wrong PIN: %v, want %v", err, ErrPIN)
	}
	tok := open(t, config())
	tok.config.PIN = NewPIN() // as if the PIN of the token had changed
	if err := tok.config.lib.Finalize(); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if _, _, err := tok.NewKey(context.Background(), anna); !errors.Is(err, ErrPIN) {
			t.Errorf("PIN changed: %v, want %v", err, ErrPIN)
		}
		tok.config.PIN = config().PIN // a second login would succeed
	}
}

// TestOnePerProcess checks that a process cannot open a second token.
func TestOnePerProcess(t *testing.T) {
	config := provisioned(t)
	tok := open(t, config())
	if _, err := Open(config()); !errors.Is(err, ErrUnavailable) {
		t.Errorf("second: %v, want %v", err, ErrUnavailable)
	}
	c := config()
	c.TokenFile = filepath.Join(t.TempDir(), "token")
	if err := Provision(c); !errors.Is(err, ErrUnavailable) {
		t.Errorf("provisioning: %v, want %v", err, ErrUnavailable)
	}
	if _, _, err := tok.NewKey(context.Background(), anna); err != nil {
		t.Errorf("first: %v", err)
	}
}

// TestWeakKeysRefused checks that Open refuses wrapping keys that lack a protection.
func TestWeakKeysRefused(t *testing.T) {
	set := func(as attributes, kind uint, v any) attributes {
		for i, a := range as {
			if a.Type == kind {
				as[i] = attr(kind, v)
			}
		}
		return as
	}
	config := provisioned(t) // create the weak keys in the working copy
	for name, weak := range map[string]func(as attributes) attributes{
		"decrypts":            func(as attributes) attributes { return set(as, pkcs11.CKA_DECRYPT, true) },
		"can be changed":      func(as attributes) attributes { return set(as, pkcs11.CKA_MODIFIABLE, true) },
		"extractable":         func(as attributes) attributes { return set(as, pkcs11.CKA_EXTRACTABLE, true) },
		"not sensitive":       func(as attributes) attributes { return set(as, pkcs11.CKA_SENSITIVE, false) },
		"can be copied":       func(as attributes) attributes { return set(as, pkcs11.CKA_COPYABLE, true) },
		"another mechanism":   func(as attributes) attributes { return set(as, pkcs11.CKA_ALLOWED_MECHANISMS, attr(0, 0x1082).Value) },
		"no unwrap template":  func(as attributes) attributes { return as },
		"no protection given": nil,
	} {
		tok := open(t, config())
		err := tok.do(t.Context(), func(s *session) error {
			as := wrapKeyTemplate(s.kwp)
			if weak == nil {
				only, free := nested(pkcs11.CKA_UNWRAP_TEMPLATE, unwrappedKeyTemplate())
				defer free()
				as = append(as, only)
			} else {
				as = weak(as)
			}
			h, err := s.lib.GenerateKey(s.handle, mechanism(pkcs11.CKM_AES_KEY_GEN, nil), as)
			if err != nil {
				return err
			}
			err = s.checkKey(h, wrapKeyTemplate(s.kwp))
			if name == "no unwrap template" { // the attribute cannot be read back, so the probe must find this
				if err != nil {
					return err
				}
				s.wrapKey = h
				if err = s.probe(); !strings.Contains(fmt.Sprint(err), "unwrap a blob as data") {
					return fmt.Errorf("the probe says: %v", err)
				}
			}
			if weak == nil && err != nil {
				return fmt.Errorf("a hardened key is refused: %w", err)
			}
			if weak != nil && err == nil {
				return errors.New("a weak key is taken")
			}
			return nil
		})
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if err := tok.Close(); err != nil {
			t.Error(err)
		}
	}
}

// Someone with the PIN may replace a key while the server is stopped, so Open checks both keys again.
func TestOpenRefusesReplacedKey(t *testing.T) {
	for _, label := range []string{labelWrap, labelMAC} {
		config := partition(t)
		if err := Provision(config()); err != nil {
			t.Fatal(err)
		}
		tok := open(t, config())
		s := tok.session

		// Only the probe notices a missing unwrap template, and only the attributes reveal a missing restriction.
		old, generate, weak := s.wrapKey, uint(pkcs11.CKM_AES_KEY_GEN), wrapKeyTemplate(s.kwp)
		if label == labelMAC {
			old, generate = s.macKey, pkcs11.CKM_GENERIC_SECRET_KEY_GEN
			weak = slices.DeleteFunc(macKeyTemplate(), func(a *pkcs11.Attribute) bool { return a.Type == pkcs11.CKA_COPYABLE })
		}
		s.destroy(old)
		_, err := s.lib.GenerateKey(s.handle, mechanism(generate, nil), weak)
		if err := errors.Join(err, tok.Close()); err != nil {
			t.Fatal(err)
		}

		if tok, err = Open(config()); err == nil {
			err = tok.Close()
		}
		if !errors.Is(err, ErrProbe) {
			t.Errorf("%s: got %v, want %v", label, err, ErrProbe)
		}
	}
}
