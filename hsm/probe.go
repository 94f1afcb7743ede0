//go:build linux

package hsm

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"filippo.io/nistec"
	"github.com/miekg/pkcs11"
)

// probe tests the operations that the server needs and returns [ErrProbe] on failure. It also tries the attacks that
// someone with the PIN could make, because a token may report an attribute without enforcing it.
func (s *session) probe() error {
	// Probing needs room for a key, but a full token must remain usable, so newKeyInToken checks each key instead.
	if s.keysStayInToken() {
		return nil
	}

	if err := s.probeWrappedKey(); err != nil {
		return fmt.Errorf("%w: %w", ErrProbe, err)
	}
	return nil
}

// probeWrappedKey tests the token by creating a wrapped key and performing an evaluation with it. It then checks that
// attempts to extract the key fail.
func (s *session) probeWrappedKey() error {
	key, err := s.newKey([]byte("probe"))
	if err != nil {
		return err
	}
	if err := s.tryEvaluate(key); err != nil {
		return err
	}
	return s.tryExtraction(key)
}

// tryEvaluate checks that the token multiplies correctly by the given private key. The test point is a known multiple
// of the generator, so the expected result can be computed from the public key alone.
func (s *session) tryEvaluate(key *wrappedKey) error {
	public, err := parsePoint(key.public)
	if err != nil {
		return err
	}

	// The first byte is 0, so r is below the order. Both multiplications fail only for a scalar of another length.
	r := make([]byte, 32)
	rand.Read(r[1:])
	blinded, _ := nistec.NewP256Point().ScalarBaseMult(r)
	want, _ := nistec.NewP256Point().ScalarMult(public, r)

	got, err := s.evaluate(key, blinded)
	if err != nil {
		return err
	}
	if compress(got) != compress(want) {
		return errWrongResult
	}
	return nil
}

// tryExtraction tries the operations by which someone with the PIN could extract a wrapped key. The token must reject
// all of them, and the error lists any that it allowed.
func (s *session) tryExtraction(wrapped *wrappedKey) (found error) {
	key, err := s.unwrap(wrapped, unwrappedKeyTemplate())
	if err != nil {
		return err
	}
	defer s.destroy(key)

	mustRefuse := func(what string, err error) {
		if err == nil {
			found = errors.Join(found, errors.New("it lets anybody with the PIN "+what))
		}
	}

	// Changing one bit of y moves the generator off the curve.
	offCurve := bytes.Clone(generator)
	offCurve[64] ^= 1
	_, err = s.derive(key, offCurve)
	mustRefuse("use points off the curve", err)
	_, err = s.wrap(key)
	mustRefuse("wrap an unwrapped key again", err)

	// The token must obey CKA_UNWRAP_TEMPLATE.
	extractable := attr(pkcs11.CKA_EXTRACTABLE, true)
	isExtractable := func(a *pkcs11.Attribute) bool { return a.Type == extractable.Type }
	others := slices.DeleteFunc(unwrappedKeyTemplate(), isExtractable)
	_, err = s.unwrap(wrapped, append(others, extractable))
	mustRefuse("unwrap a blob as an extractable key", err)

	// The value of a secret key that is not sensitive could be read.
	for _, kind := range []uint{pkcs11.CKK_GENERIC_SECRET, pkcs11.CKK_AES} {
		_, err = s.unwrap(wrapped, attributes{
			attr(pkcs11.CKA_CLASS, pkcs11.CKO_SECRET_KEY), attr(pkcs11.CKA_KEY_TYPE, kind),
			attr(pkcs11.CKA_TOKEN, false), attr(pkcs11.CKA_SENSITIVE, false), extractable,
		})
		mustRefuse("unwrap a blob as data", err)
	}

	// With CKA_DECRYPT, the wrapping key could decrypt wrapped keys.
	for _, a := range (attributes{attr(pkcs11.CKA_DECRYPT, true), extractable, attr(pkcs11.CKA_SENSITIVE, false)}) {
		err = s.lib.SetAttributeValue(s.handle, s.wrapKey, attributes{a})
		mustRefuse(fmt.Sprintf("change attribute 0x%x of the wrapping key", a.Type), err)
	}
	_, err = s.lib.CopyObject(s.handle, s.wrapKey, attributes{attr(pkcs11.CKA_TOKEN, false)})
	mustRefuse("copy the wrapping key", err)
	mustRefuse("decrypt with the wrapping key", s.lib.DecryptInit(s.handle, mechanism(pkcs11.CKM_AES_ECB, nil), s.wrapKey))
	return found
}
