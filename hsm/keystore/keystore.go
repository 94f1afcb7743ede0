//go:build linux

// Package keystore opens a vault server's token, which may be SoftHSM, a TPM or a PKCS#11 module, and derives the
// server's TLS key from it.
//
// It manages the files "identity", "pin", "token" and "token.copy" in the server's folder, which the caller must
// lock.
package keystore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"coffer/hsm"
	"coffer/hsm/internal/tpm"
	"coffer/internal/durable"
	"coffer/internal/secret"
	"coffer/vault/ppss"
)

// Settings selects a token. The zero value selects a SoftHSM token in the server's folder.
type Settings struct {
	Module  string `json:"module,omitempty"` // path of a PKCS#11 library
	Label   string `json:"label,omitempty"`  // of the module's token; the default is [DefaultLabel]
	PINFile string `json:"pinFile,omitempty"`
	Wrap    bool   `json:"wrap,omitempty"` // the module wraps the keys, and does not store them

	TPM string `json:"tpm,omitempty"` // path of a TPM, instead of a module
	// Optional makes the server fall back to SoftHSM permanently if the TPM fails on the first start.
	Optional bool `json:"optional,omitempty"`
}

// DefaultLabel is the token label used if Settings.Label is empty.
const DefaultLabel = "coffer"

// Token makes, uses and destroys keys. [hsm.Token] documents the methods.
type Token interface {
	NewKey(ctx context.Context, owner []byte) (blob []byte, public [33]byte, err error)
	Evaluate(ctx context.Context, owner, blob []byte, blinded [33]byte) ([33]byte, error)
	Destroy(ctx context.Context, owner, blob []byte) error
	Watch(ctx context.Context, sample hsm.SelfTest) error
	Close() error
}

// Store is an open token. Close it after use.
type Store struct {
	Token
	Certificate *tls.Certificate
	Location    Location

	blob []byte // of the key for TLS
}

// Watch monitors the token's health until ctx is done. It tests the token with the server's identity key, from which
// the TLS key is derived. See [hsm.Queue.Watch] for the returned error.
func (s *Store) Watch(ctx context.Context) error {
	_, point := ppss.GenerateKey()
	return s.Token.Watch(ctx, hsm.SelfTest{Owner: identityOwner, Blob: s.blob, Point: point})
}

// Location says where the keys of a server are. They are on its disk if TPM is false and HSM is empty.
type Location struct {
	TPM   bool
	HSM   string // label of the token
	NoTPM string // why the optional TPM is not used
}

var (
	// ErrOtherToken means that the token cannot derive the TLS key of the server.
	ErrOtherToken = errors.New("this is not the HSM or TPM that holds this server's keys, or it was cleared")
	// ErrNoIdentity means that the server has no complete file "identity".
	ErrNoIdentity = errors.New("this server has lost its identity")
	// ErrNoSoftHSM means that the library of SoftHSM is in none of the usual places.
	ErrNoSoftHSM = errors.New("SoftHSM is not installed")
	// ErrPINFile means that the file with the PIN is missing, or has wrong permissions.
	ErrPINFile = errors.New("reading the HSM's PIN")
)

// Open opens a server's token. It returns [ErrNoIdentity] if [Create] has not completed for dir.
func Open(dir string, s Settings) (*Store, error) {
	i, err := readIdentity(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%w: %w", ErrNoIdentity, err)
	case err != nil:
		return nil, err
	case i.Blob == nil:
		return nil, ErrNoIdentity
	}

	// The optional TPM has failed at the first start, so the keys are in SoftHSM.
	if s.Optional && !i.InTPM {
		s = Settings{}
	}

	token, err := s.open(dir, i)
	if errors.Is(err, hsm.ErrNoKeys) {
		return nil, ErrOtherToken
	}
	if err != nil {
		return nil, err
	}
	certificate, err := i.certificate(token)
	if err != nil {
		return nil, errors.Join(err, token.Close())
	}
	return &Store{token, certificate, s.location(i), i.Blob}, nil
}

// Created reports whether [Create] has finished setting up a server in dir. It also returns true if the identity file
// exists but cannot be read, so that the caller does not replace the keys of an existing server.
func Created(dir string) bool {
	i, err := readIdentity(dir)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	return i.Blob != nil
}

// InTPM reports whether the keys of the server in dir are in a TPM, which binds them to this machine.
func InTPM(dir string) (bool, error) {
	i, err := readIdentity(dir)
	if err != nil {
		return false, err
	}
	return i.InTPM, nil
}

// certificate derives the server's TLS certificate, and checks that its key has not changed since setup. It returns
// [ErrOtherToken] if the server was set up with a different token.
func (i *identity) certificate(token Token) (*tls.Certificate, error) {
	certificate, err := deriveCertificate(token, i.Blob)
	switch {
	case errors.Is(err, hsm.ErrBlob), errors.Is(err, hsm.ErrNoKeys):
		return nil, ErrOtherToken
	case err != nil:
		return nil, fmt.Errorf("deriving the TLS key: %w", err)
	case !bytes.Equal(keyHash(certificate), i.ID):
		return nil, errors.New("deriving the TLS key: the token computed a different key than before")
	}
	return certificate, nil
}

// Create makes the keys of a new server, and opens its token. It replaces the keys of an earlier call, so call it only
// for a server that has never run, after [Open] has returned [ErrNoIdentity].
func Create(dir string, s Settings) (*Store, error) {
	i, err := readIdentity(dir)
	if errors.Is(err, fs.ErrNotExist) {
		i = &identity{Name: make([]byte, nameSize)}
		rand.Read(i.Name)
		err = i.write(dir)
	}
	if err != nil {
		return nil, err
	}

	store, err := s.create(dir, *i)
	if err == nil || !s.Optional {
		return store, err
	}

	// The optional TPM has failed. Record why, and use SoftHSM instead.
	i.NoTPM = err.Error()
	return Settings{}.create(dir, *i)
}

// create sets up the token and TLS key of a new server. It completes the identity file last, to mark the setup as
// finished. From then on, the server never creates a new token, even if its other files are lost.
func (s Settings) create(dir string, i identity) (*Store, error) {
	if err := s.provision(dir, &i); err != nil {
		return nil, err
	}
	token, err := s.open(dir, &i)
	if err != nil {
		return nil, err
	}

	certificate, err := s.completeIdentity(token, &i)
	if err != nil {
		return nil, errors.Join(err, token.Close())
	}
	if err := i.write(dir); err != nil {
		return nil, errors.Join(err, token.Close())
	}
	return &Store{token, certificate, s.location(&i), i.Blob}, nil
}

// completeIdentity generates the server's identity key, records it in i, and returns the TLS certificate derived from
// it. It also tests that the token works.
func (s Settings) completeIdentity(token Token, i *identity) (*tls.Certificate, error) {
	blob, _, err := token.NewKey(context.Background(), identityOwner)
	if err != nil {
		return nil, err
	}
	certificate, err := deriveCertificate(token, blob)
	if err != nil {
		return nil, fmt.Errorf("deriving the TLS key: %w", err)
	}
	i.Blob = blob
	i.ID = keyHash(certificate)
	i.InTPM = s.TPM != ""

	// Each derivation is blinded differently, so a second one shows that the token multiplies correctly.
	if _, err := i.certificate(token); err != nil {
		return nil, err
	}

	storesKeys := s.Module != "" && !s.Wrap
	if storesKeys {
		if err := checkDestroy(token); err != nil {
			return nil, fmt.Errorf("%w: %w", hsm.ErrProbe, err)
		}
	}
	return certificate, nil
}

// checkDestroy verifies that the token can really destroy a key, which the server must do after ten wrong guesses.
func checkDestroy(token Token) error {
	ctx := context.Background()
	owner := []byte("coffer vault probe\n")
	blob, public, err := token.NewKey(ctx, owner)
	if err != nil {
		return err
	}
	if err := token.Destroy(ctx, owner, blob); err != nil {
		return err
	}

	if _, err := token.Evaluate(ctx, owner, blob, public); !errors.Is(err, hsm.ErrBlob) {
		return errors.Join(errors.New("a destroyed key is still usable"), err)
	}
	return nil
}

// provision initializes the key storage of a new server. It generates a PIN, unless an external HSM is used. It then
// calls [hsm.Provision], unless a TPM is used.
func (s Settings) provision(dir string, i *identity) error {
	// SoftHSM and a TPM get a new random PIN. An interrupted first start may have left a token with another PIN.
	if s.Module == "" {
		if err := os.RemoveAll(softTokenFile(dir)); err != nil {
			return err
		}
		if err := durable.WriteFile(s.PINPath(dir), hsm.NewPIN(), 0o600); err != nil {
			return err
		}
	}
	if s.TPM != "" {
		return nil
	}

	config, err := s.config(dir, i)
	if err != nil {
		return err
	}
	if err := hsm.Provision(config); err != nil {
		return fmt.Errorf("generating this server's keys: %w", err)
	}
	return nil
}

// open opens the TPM or PKCS#11 token that s selects, using the PIN from its file.
func (s Settings) open(dir string, i *identity) (Token, error) {
	if s.TPM != "" {
		pin, err := s.readPIN(dir)
		if err != nil {
			return nil, err
		}
		return tpm.Open(s.TPM, pin)
	}

	config, err := s.config(dir, i)
	if err != nil {
		return nil, err
	}
	return hsm.Open(config)
}

// softHSM are the paths of SoftHSM's library in different distributions.
var softHSM = []string{
	"/usr/lib/softhsm/libsofthsm2.so",
	"/usr/lib64/softhsm/libsofthsm2.so",
	"/usr/lib64/pkcs11/libsofthsm2.so",
	"/usr/local/lib/softhsm/libsofthsm2.so",
}

func softTokenFile(dir string) string { return filepath.Join(dir, "token") }

// config returns the configuration for a PKCS#11 token.
func (s Settings) config(dir string, i *identity) (hsm.Config, error) {
	pin, err := s.readPIN(dir)
	if err != nil {
		return hsm.Config{}, err
	}
	config := hsm.Config{
		Module:     s.Module,
		TokenLabel: cmp.Or(s.Label, DefaultLabel),
		PIN:        pin,
		Server:     [nameSize]byte(i.Name),
	}
	if s.Module != "" {
		config.InToken = !s.Wrap
		return config, nil
	}

	// Without a module, use SoftHSM. It works on a copy of the token, in the runtime folder from systemd if there is
	// one.
	config.TokenFile = softTokenFile(dir)
	config.RunDir = cmp.Or(os.Getenv("RUNTIME_DIRECTORY"), dir)
	for _, path := range softHSM {
		if _, err := os.Stat(path); err == nil {
			config.Module = path
			return config, nil
		}
	}
	return hsm.Config{}, ErrNoSoftHSM
}

// PINPath returns the file with the PIN of the token, for the server in dir.
func (s Settings) PINPath(dir string) string {
	if s.Module != "" {
		return s.PINFile
	}
	return filepath.Join(dir, "pin")
}

func (s Settings) readPIN(dir string) (hsm.PIN, error) {
	pin, err := secret.Read(s.PINPath(dir))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrPINFile, err)
	}
	return hsm.PIN(pin), nil
}

func (s Settings) location(i *identity) Location {
	if s.Module != "" {
		return Location{HSM: cmp.Or(s.Label, DefaultLabel)}
	}
	return Location{TPM: s.TPM != "", NoTPM: i.NoTPM}
}

// Erase destroys the keys of a server in a PKCS#11 module. It does nothing for SoftHSM and for a TPM, because their
// keys are useless without the file "pin".
func Erase(dir string, s Settings) error {
	if s.Module == "" {
		return nil
	}
	i, err := readIdentity(dir)
	if err != nil {
		return err
	}
	config, err := s.config(dir, i)
	if err != nil {
		return err
	}

	err = hsm.Erase(config)
	if errors.Is(err, hsm.ErrNoKeys) && i.Blob == nil {
		// The first start has failed before it made a key.
		return nil
	}
	return err
}

// LabelPrefix returns the label prefix of a server's keys in a PKCS#11 module. It needs neither the module nor the
// PIN.
func LabelPrefix(dir string, s Settings) (string, error) {
	i, err := readIdentity(dir)
	if err != nil {
		return "", err
	}
	config := hsm.Config{Server: [nameSize]byte(i.Name), InToken: !s.Wrap}
	return config.LabelPrefix(), nil
}
