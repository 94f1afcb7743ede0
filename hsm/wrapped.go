//go:build linux

package hsm

import (
	"crypto/hmac"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/miekg/pkcs11"
)

// wrappedKey is the blob for a key stored outside the token. It is encoded by concatenating its fields.
type wrappedKey struct {
	public  [33]byte // compressed
	mac     [32]byte // see [session.blobMAC]
	wrapped []byte
}

const wrappedOffset = 33 + 32

func (k *wrappedKey) bytes() []byte { return slices.Concat(k.public[:], k.mac[:], k.wrapped) }

// blobMAC returns the MAC that binds a wrapped key to its owner. Without the MAC, an attacker who can write to the
// server's disk could copy a victim's key into their own account, and guess the victim's password without being
// subject to the victim's guess limit.
func (s *session) blobMAC(owner []byte, key *wrappedKey) (mac [32]byte, err error) {
	if err := s.lib.SignInit(s.handle, mechanism(pkcs11.CKM_SHA256_HMAC, nil), s.macKey); err != nil {
		return mac, fmt.Errorf("hsm: computing a MAC: %w", err)
	}

	head := binary.BigEndian.AppendUint32([]byte("coffer hsm 1 blob"), uint32(len(owner)))
	signed, err := s.lib.Sign(s.handle, slices.Concat(head, owner, key.public[:], key.wrapped))
	if err != nil {
		return mac, fmt.Errorf("hsm: computing a MAC: %w", err)
	}
	if len(signed) != len(mac) {
		return mac, fmt.Errorf("hsm: MAC of %d bytes", len(signed))
	}
	return [32]byte(signed), nil
}

// verifyBlob reads a blob. It returns [ErrBlob] unless this token made the blob for owner.
func (s *session) verifyBlob(owner, blob []byte) (*wrappedKey, error) {
	if len(blob) < wrappedOffset {
		return nil, ErrBlob
	}

	// Each conversion to an array takes only the first bytes of the slice.
	key := &wrappedKey{public: [33]byte(blob), mac: [32]byte(blob[33:]), wrapped: blob[wrappedOffset:]}

	want, err := s.blobMAC(owner, key)
	if err != nil {
		return nil, err
	}
	if !hmac.Equal(want[:], key.mac[:]) {
		return nil, ErrBlob
	}
	return key, nil
}
