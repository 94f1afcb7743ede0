//go:build linux

// Package tpm manages a vault server's OPRF keys in a TPM 2.0, which wraps every key and stores nothing itself.
//
// [Token] has the same methods and errors as [hsm.Token]. The keys are described in hsm/DESIGN.md.
package tpm

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/google/go-tpm/tpm2"
	"github.com/google/go-tpm/tpm2/transport"
	"github.com/google/go-tpm/tpm2/transport/linuxtpm"
	"github.com/google/go-tpm/tpm2/transport/linuxudstpm"

	"coffer/hsm"
)

// Token is an open TPM. It is safe for concurrent use, and does one operation at a time.
type Token struct {
	path   string
	secret [32]byte // hash of the PIN

	queue  *hsm.Queue          // guards the fields below
	device transport.TPMCloser // nil: the next operation connects
	parent tpm2.NamedHandle    // wraps all other keys
	closed bool
}

// Format keeps the secret out of every log.
func (*Token) Format(f fmt.State, _ rune) { io.WriteString(f, "tpm.Token(hidden)") }

// Open connects to the TPM at path, which is a device file or an emulator's socket. Key blobs created by the returned
// token can be used only with the same TPM and PIN.
func Open(path string, pin hsm.PIN) (*Token, error) {
	t := &Token{path: path, secret: sha256.Sum256(pin), queue: hsm.NewQueue()}
	if err := t.do(context.Background(), t.checkParentKey); err != nil {
		return nil, err
	}
	return t, nil
}

// do runs f with exclusive access to the TPM. On cancellation it returns immediately, although f may keep running.
func (t *Token) do(ctx context.Context, f func() error) error {
	return t.queue.Do(ctx, func() error { return t.retry(f) })
}

// retry runs f and retries once after a TPM error, because a TPM loses the parent key when it restarts.
func (t *Token) retry(f func() error) error {
	if t.closed {
		return hsm.ErrClosed
	}
	err := t.runOnce(f)
	if isTPMError(err) {
		return t.runOnce(f)
	}
	return err
}

// isTPMError reports whether err is a failure of the TPM itself, which is any error other than an invalid key blob.
func isTPMError(err error) bool { return err != nil && !errors.Is(err, hsm.ErrBlob) }

// runOnce runs f, connecting to the TPM first if necessary. After a TPM error it disconnects, so that the next call
// starts afresh.
//
// It also fails if another program has replaced our parent key in the TPM, since f may then have used the wrong key.
func (t *Token) runOnce(f func() error) error {
	if t.device == nil {
		if err := t.connect(); err != nil {
			return fmt.Errorf("%w: %w", hsm.ErrUnavailable, err)
		}
	}

	// The result is invalid if f used another program's parent key.
	err := f()
	if !isTPMError(err) {
		err = cmp.Or(t.checkParentKey(), err)
	}
	if isTPMError(err) {
		return errors.Join(err, t.disconnect())
	}
	return err
}

// connect opens the TPM and has it derive the parent key, which wraps all other keys.
func (t *Token) connect() error {
	device, err := openDevice(t.path)
	if err != nil {
		return err
	}

	// The TPM derives the parent from its own seed and from this template. With the hash of the PIN in the template,
	// the blobs need both this TPM and the PIN.
	template := tpm2.ECCSRKTemplate
	unique := &tpm2.TPMSECCPoint{X: tpm2.TPM2BECCParameter{Buffer: t.secret[:]}}
	template.Unique = tpm2.NewTPMUPublicID(tpm2.TPMAlgECC, unique)
	parent, err := tpm2.CreatePrimary{PrimaryHandle: tpm2.TPMRHOwner, InPublic: tpm2.New2B(template)}.Execute(device)
	if err != nil {
		return errors.Join(fmt.Errorf("creating the parent key in %s: %w", t.path, err), device.Close())
	}

	// Detect a swapped TPM, which would reject every blob and make all keys appear lost.
	if known := t.parent.Name.Buffer; known != nil && !bytes.Equal(known, parent.Name.Buffer) {
		flush(device, parent.ObjectHandle)
		return errors.Join(hsm.ErrNoKeys, device.Close())
	}

	t.device = device
	t.parent = tpm2.NamedHandle{Handle: parent.ObjectHandle, Name: parent.Name}
	return nil
}

// openDevice connects to a TPM device, or to an emulator if path is a socket.
func openDevice(path string) (transport.TPMCloser, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Mode()&fs.ModeSocket == 0 {
		return linuxtpm.Open(path)
	}

	emulator, err := linuxudstpm.Open(path)
	if err != nil {
		return nil, err
	}
	// Unlike the kernel, an emulator retains the objects of a killed process, so flush its three slots.
	const firstObject = 0x80000000
	for i := range tpm2.TPMHandle(3) {
		flush(emulator, firstObject+i)
	}
	return emulator, nil
}

// flush removes an object from the memory of the TPM.
func flush(device transport.TPM, object tpm2.TPMHandle) {
	// An error means that the object, or the connection with it, is gone already.
	_, _ = tpm2.FlushContext{FlushHandle: object}.Execute(device)
}

func (t *Token) disconnect() error {
	device := t.device
	if device == nil {
		return nil
	}
	t.device = nil
	flush(device, t.parent.Handle)
	return device.Close()
}

// checkParentKey returns an error unless the TPM answers, and still has this token's parent key. Without the kernel's
// resource manager, another program can put its own key at the handle of the parent.
func (t *Token) checkParentKey() error {
	parent, err := tpm2.ReadPublic{ObjectHandle: t.parent.Handle}.Execute(t.device)
	if err != nil {
		return fmt.Errorf("tpm: reading the parent key: %w", err)
	}
	if !bytes.Equal(parent.Name.Buffer, t.parent.Name.Buffer) {
		return errors.New("tpm: another program has replaced the parent key")
	}
	return nil
}

// Watch tests the TPM until ctx is done. See [hsm.Queue.Watch] for its error.
func (t *Token) Watch(ctx context.Context, test hsm.SelfTest) error {
	point, err := decompress(test.Point)
	if err != nil {
		return err
	}
	evaluate := func() error {
		_, err := t.multiply(test.Owner, test.Blob, point)
		return err
	}

	alive := func() error { return t.retry(t.checkParentKey) }
	return t.queue.Watch(ctx, alive, func() error { return t.retry(evaluate) })
}

// Close waits for the running operation and disconnects. It is idempotent.
func (t *Token) Close() error {
	return t.queue.Do(context.Background(), func() error {
		t.closed = true
		clear(t.secret[:])
		return t.disconnect()
	})
}
