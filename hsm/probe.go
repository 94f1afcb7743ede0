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

// probe tests the operations that the server needs. It also tries the attacks of somebody who has the PIN, because a
// token may report an attribute without obeying it. If a step fails, the error is [ErrProbe].
func (s *session) probe() error {
	// A probe needs room for a key, but a full token must still answer. newKeyInside checks each key instead.
	if s.inside() {
		return nil
	}

	r, err := s.newKey([]byte("probe"))
	if err == nil {
		err = s.tryEvaluate(r)
	}
	if err == nil {
		err = s.attack(r)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrProbe, err)
	}
	return nil
}

// tryEvaluate evaluates B = r·G for a known r. The result k·B must be r·K for the public key K.
func (s *session) tryEvaluate(r *wrappedKey) error {
	scalar := make([]byte, 32)
	rand.Read(scalar[1:]) // below the order
	k, err := parsePoint(r.public)
	if err != nil {
		return err
	}
	b, _ := nistec.NewP256Point().ScalarBaseMult(scalar) // both fail only for a scalar of another length
	want, _ := nistec.NewP256Point().ScalarMult(k, scalar)
	got, err := s.evaluate(r, b)
	if err == nil && compress(got) != compress(want) {
		err = errFault
	}
	return err
}

// attack returns an error for each way in which the token would reveal the key of a blob.
func (s *session) attack(r *wrappedKey) (found error) {
	key, err := s.unwrap(r, unwrapped())
	if err != nil {
		return err
	}
	defer s.destroy(key)
	refuses := func(what string, err error) {
		if err == nil {
			found = errors.Join(found, errors.New("it lets anybody with the PIN "+what))
		}
	}

	offCurve := bytes.Clone(generator)
	offCurve[64] ^= 1
	_, err = s.derive(key, offCurve)
	refuses("use points off the curve", err)
	_, err = s.wrap(key)
	refuses("wrap an unwrapped key again", err)

	// The token must obey CKA_UNWRAP_TEMPLATE.
	extractable := attr(pkcs11.CKA_EXTRACTABLE, true)
	others := slices.DeleteFunc(unwrapped(), func(a *pkcs11.Attribute) bool { return a.Type == extractable.Type })
	_, err = s.unwrap(r, append(others, extractable))
	refuses("unwrap a blob as an extractable key", err)
	for _, kind := range []uint{pkcs11.CKK_GENERIC_SECRET, pkcs11.CKK_AES} {
		_, err = s.unwrap(r, attributes{
			attr(pkcs11.CKA_CLASS, pkcs11.CKO_SECRET_KEY), attr(pkcs11.CKA_KEY_TYPE, kind),
			attr(pkcs11.CKA_TOKEN, false), attr(pkcs11.CKA_SENSITIVE, false), extractable,
		})
		refuses("unwrap a blob as data", err)
	}

	// With CKA_DECRYPT, the wrapping key could decrypt wrapped keys.
	for _, a := range (attributes{attr(pkcs11.CKA_DECRYPT, true), extractable, attr(pkcs11.CKA_SENSITIVE, false)}) {
		err = s.lib.SetAttributeValue(s.handle, s.wrapKey, attributes{a})
		refuses(fmt.Sprintf("change attribute 0x%x of the wrapping key", a.Type), err)
	}
	_, err = s.lib.CopyObject(s.handle, s.wrapKey, attributes{attr(pkcs11.CKA_TOKEN, false)})
	refuses("copy the wrapping key", err)
	refuses("decrypt with the wrapping key", s.lib.DecryptInit(s.handle, mechanism(pkcs11.CKM_AES_ECB, nil), s.wrapKey))
	return found
}
