package hsm

import (
	"crypto/hmac"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/miekg/pkcs11"
)

// wrappedKey is the blob of a key outside the token. The server stores its fields one after the other.
type wrappedKey struct {
	public  [33]byte // compressed
	mac     [32]byte // see [session.bind]
	wrapped []byte
}

const wrappedAt = 33 + 32

func (r *wrappedKey) bytes() []byte { return slices.Concat(r.public[:], r.mac[:], r.wrapped) }

// bind returns the MAC of r for owner. Without it, an attacker who can write to the server's disk could move a victim's
// blob to an account of his own and guess there.
func (s *session) bind(owner []byte, r *wrappedKey) (mac [32]byte, err error) {
	head := binary.BigEndian.AppendUint32([]byte("coffer hsm 1 blob"), uint32(len(owner)))
	var out []byte
	if err = s.lib.SignInit(s.handle, mechanism(pkcs11.CKM_SHA256_HMAC, nil), s.macKey); err == nil {
		out, err = s.lib.Sign(s.handle, slices.Concat(head, owner, r.public[:], r.wrapped))
	}
	if err != nil {
		return mac, fmt.Errorf("hsm: making a MAC: %w", err)
	}
	if len(out) != len(mac) {
		return mac, fmt.Errorf("hsm: MAC of %d bytes", len(out))
	}
	return [32]byte(out), nil
}

// verify reads a blob. It returns [ErrBlob] unless this token made the blob for owner.
func (s *session) verify(owner, b []byte) (*wrappedKey, error) {
	if len(b) < wrappedAt {
		return nil, ErrBlob
	}
	r := &wrappedKey{[33]byte(b), [32]byte(b[33:]), b[wrappedAt:]}
	mac, err := s.bind(owner, r)
	if err == nil && !hmac.Equal(mac[:], r.mac[:]) {
		err = ErrBlob
	}
	return r, err
}
