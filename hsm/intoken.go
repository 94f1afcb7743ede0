//go:build linux

package hsm

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"filippo.io/nistec"
	"github.com/miekg/pkcs11"
)

// keyRef is the blob for a key stored in the token. Its encoding ends with a checksum, so that a corrupt public
// key is treated as a lost key rather than as a token failure.
type keyRef struct {
	public [33]byte // compressed
	salt   [16]byte // distinguishes the keys of one owner
}

func (r *keyRef) bytes() []byte {
	fields := slices.Concat(r.public[:], r.salt[:])
	checksum := sha256.Sum256(fields)
	return append(fields, checksum[:16]...)
}

// parseKeyRef decodes a reference, returning [ErrBlob] if b is corrupt.
func parseKeyRef(b []byte) (*keyRef, error) {
	r := new(keyRef)
	n := copy(r.public[:], b)
	copy(r.salt[:], b[n:])
	if !bytes.Equal(r.bytes(), b) {
		return nil, ErrBlob
	}
	return r, nil
}

// keyClasses are the two objects of a key pair, in the order of their deletion.
var keyClasses = []uint{pkcs11.CKO_PRIVATE_KEY, pkcs11.CKO_PUBLIC_KEY}

// label returns the CKA_LABEL of the key identified by r. The label includes a hash of the owner, so that another
// account cannot use a stolen copy of r. It is 40 bytes long, the maximum on a YubiHSM 2.
func (s *session) label(owner []byte, r *keyRef) *pkcs11.Attribute {
	hash := sha256.Sum256(slices.Concat(r.salt[:], owner))
	return attr(pkcs11.CKA_LABEL, fmt.Sprintf("%s%x", s.prefix, hash[:13]))
}

// newKeyInToken generates a key pair that is stored in the token, and returns a copy of the reference r with the
// public key filled in. The pair may exist even after an error, so the caller must then destroy it.
func (s *session) newKeyInToken(owner []byte, r keyRef) (*keyRef, error) {
	common := attributes{attr(pkcs11.CKA_TOKEN, true), s.label(owner, &r)}
	publicTemplate := slices.Concat(common, attributes{attr(pkcs11.CKA_EC_PARAMS, oidP256)})
	privateTemplate := slices.Concat(common, protectedAttributes(), attributes{attr(pkcs11.CKA_DERIVE, true)})

	generate := mechanism(pkcs11.CKM_EC_KEY_PAIR_GEN, nil)
	public, private, err := s.lib.GenerateKeyPair(s.handle, generate, publicTemplate, privateTemplate)
	if errors.Is(err, pkcs11.Error(pkcs11.CKR_DEVICE_MEMORY)) {
		return nil, ErrFull
	}
	if err != nil {
		return nil, fmt.Errorf("hsm: generating a key: %w", err)
	}

	r.public, err = s.readPublicKey(public)
	if err := errors.Join(err, s.checkAttributes(private, protectedAttributes())); err != nil {
		return nil, err
	}
	return &r, nil
}

// protectedAttributes returns the attributes that keep a private key in the token.
func protectedAttributes() attributes {
	return attributes{
		attr(pkcs11.CKA_PRIVATE, true),
		attr(pkcs11.CKA_SENSITIVE, true),
		attr(pkcs11.CKA_EXTRACTABLE, false),
	}
}

// evaluateInToken multiplies the point b by a private key stored in the token. The blob identifies the key. It returns
// [ErrBlob] if the blob is corrupt or the owner has no such key.
func (s *session) evaluateInToken(owner, blob []byte, b *nistec.P256Point) (*nistec.P256Point, error) {
	r, err := parseKeyRef(blob)
	if err != nil {
		return nil, err
	}
	public, err := parsePoint(r.public)
	if err != nil {
		return nil, ErrBlob
	}

	keys, err := s.findInToken(pkcs11.CKO_PRIVATE_KEY, s.label(owner, r))
	if err != nil {
		return nil, err
	}
	if len(keys) == 0 {
		return nil, ErrBlob
	}

	return multiply(s.multiplier(keys[0]), public, b)
}

// Destroy erases the blob's key if the token stores it. It is not an error if the key is already gone.
func (t *Token) Destroy(ctx context.Context, owner, blob []byte) error {
	// Wrapped keys are not stored in the token, so deleting the blob is enough.
	if !t.config.InToken {
		return nil
	}
	r, err := parseKeyRef(blob)
	if err != nil {
		// A corrupt blob does not refer to any key.
		return nil
	}

	return t.do(ctx, func(s *session) error { return s.destroyInToken(owner, r) })
}

// destroyInToken deletes the key pair that r refers to from the token.
func (s *session) destroyInToken(owner []byte, r *keyRef) error {
	// Each class gets its own search, because some tokens delete both objects at once.
	for _, class := range keyClasses {
		keys, err := s.findInToken(class, s.label(owner, r))
		if err != nil {
			return err
		}
		if err := s.destroyAll(keys); err != nil {
			return err
		}
	}
	return nil
}

// findInToken searches the token for keys with the given class and label. An empty result means that they really do not
// exist. If all of this server's keys seem to be gone, the token may just be unplugged, so findInToken returns
// [ErrNoKeys].
func (s *session) findInToken(class uint, label *pkcs11.Attribute) ([]pkcs11.ObjectHandle, error) {
	keys, err := s.search(attr(pkcs11.CKA_CLASS, class), label)
	if err != nil || len(keys) > 0 {
		return keys, err
	}
	if err := s.checkKeysVisible(); err != nil {
		return nil, err
	}

	// The token may have come back just after the first search.
	return s.search(attr(pkcs11.CKA_CLASS, class), label)
}

// checkKeysVisible returns [ErrNoKeys] unless a search of the token finds at least one of this server's private keys. A
// token that is logged out or unplugged may return empty results instead of an error, which would otherwise make its
// keys look lost or destroyed.
func (s *session) checkKeysVisible() error {
	keys, err := s.search(attr(pkcs11.CKA_CLASS, pkcs11.CKO_PRIVATE_KEY))
	if err != nil {
		return err
	}
	for _, key := range keys {
		own, err := s.owns(key)
		if err != nil || own {
			return err
		}
	}
	return ErrNoKeys
}

// owns reports whether key was created by this server.
func (s *session) owns(key pkcs11.ObjectHandle) (bool, error) {
	label, err := s.attribute(key, pkcs11.CKA_LABEL)
	if err != nil {
		return false, fmt.Errorf("hsm: reading the label of a key: %w", err)
	}
	return strings.HasPrefix(string(label), s.prefix), nil
}

// eraseInToken destroys all key pairs of this server, and returns how many objects it has found.
func (c *Config) eraseInToken() (found int, err error) {
	s, err := c.login()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, s.close()) }()

	for _, class := range keyClasses {
		keys, err := s.search(attr(pkcs11.CKA_CLASS, class))
		if err != nil {
			return found, err
		}
		var ours []pkcs11.ObjectHandle
		for _, key := range keys {
			own, err := s.owns(key)
			if err != nil {
				return found, err
			}
			if own {
				ours = append(ours, key)
			}
		}

		found += len(ours)
		if err := s.destroyAll(ours); err != nil {
			return found, err
		}
	}
	return found, nil
}

func (s *session) destroyAll(keys []pkcs11.ObjectHandle) error {
	var failed error
	for _, key := range keys {
		failed = errors.Join(failed, s.lib.DestroyObject(s.handle, key))
	}
	if failed != nil {
		return fmt.Errorf("hsm: destroying a key: %w", failed)
	}
	return nil
}
