//go:build linux

package tpm_test

import (
	"errors"
	"testing"

	"coffer/hsm"
	"coffer/hsm/internal/tpm"
	"coffer/test/need"
	"coffer/test/testtoken"
	"coffer/vault/ppss"
)

// TestToken checks the failures that only a TPM has. Package keystore tests the contract of all tokens.
func TestToken(t *testing.T) {
	need.Slow(t)
	emulator := testtoken.New(t, testtoken.TPM)
	open := func(pin string) *tpm.Token {
		t.Helper()
		token, err := tpm.Open(emulator.Settings.TPM, hsm.PIN(pin))
		if err != nil {
			t.Fatal(err)
		}
		return token
	}

	owner := []byte("anna")
	blob, public, err := open("pin").NewKey(t.Context(), owner)
	if err != nil {
		t.Fatal(err)
	}
	evaluates := func(token *tpm.Token, when string, want error) (got [33]byte) {
		t.Helper()
		scalar, element := ppss.GenerateKey()
		product, _ := ppss.Evaluate(scalar, public)
		got, err := token.Evaluate(t.Context(), owner, blob, element)
		if !errors.Is(err, want) || (want == nil && got != product) {
			t.Fatalf("%s: %x, %v; want %x, %v", when, got, err, product, want)
		}
		return got
	}

	// No token is closed, as if its process was killed.
	for range 5 {
		evaluates(open("another pin"), "with another PIN", hsm.ErrBlob)
	}
	token := open("pin")

	// One of 256 coordinates begins with a zero.
	for evaluates(token, "with a short coordinate", nil)[1] != 0 {
	}

	for range 10 {
		emulator.PowerOn()
		evaluates(token, "after a power failure", nil)
	}
	emulator.PowerOff()
	evaluates(token, "without power", hsm.ErrUnavailable)
}

// A blob needs its owner, the PIN and the TPM. A cleared TPM must not make the keys look lost one by one.
func TestBlobIsBound(t *testing.T) {
	emulator := testtoken.New(t, testtoken.TPM)
	token, err := tpm.Open(emulator.Settings.TPM, hsm.PIN("pin"))
	if err != nil {
		t.Fatal(err)
	}
	blob, public, err := token.NewKey(t.Context(), []byte("anna"))
	other, openErr := tpm.Open(emulator.Settings.TPM, hsm.PIN("another pin"))
	if err := errors.Join(err, openErr); err != nil {
		t.Fatal(err)
	}
	evaluates := func(token *tpm.Token, owner, when string, want error) {
		t.Helper()
		if _, err := token.Evaluate(t.Context(), []byte(owner), blob, public); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", when, err, want)
		}
	}

	evaluates(other, "anna", "with another PIN", hsm.ErrBlob)
	evaluates(token, "anna", "after another server has taken the handle of the parent", nil)
	evaluates(token, "ben", "for another owner", hsm.ErrBlob)
	emulator.Clear(testtoken.TPM)
	evaluates(token, "anna", "after the TPM was cleared", hsm.ErrNoKeys)
}
