package snapshot

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/fxamacker/cbor/v2"

	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
)

// voucherKey is the key of the field Voucher in snapshotDoc.
const voucherKey = 36

// voucher proves which machine republished or copied a stolen machine's snapshot. Without it, later machines would
// attribute the snapshot to the attacker, because it arrived after the theft.
//
// It is a MAC keyed with the vouching machine's ID, which it does not reveal. An attacker who learns that ID
// elsewhere gains nothing by forging vouchers, since they could then forge snapshots under that ID directly.
type voucher struct {
	mac        []byte
	payload    []byte    // of the snapshot, without the voucher
	uploadTime time.Time // as in [Snapshot]
}

// voucherMAC returns the HMAC-SHA256 of an encoded snapshot, keyed with a machine's ID.
func voucherMAC(machineID pack.Name, payload []byte) []byte {
	mac := hmac.New(sha256.New, machineID[:])
	mac.Write(payload)
	return mac.Sum(nil)
}

// withVoucher stores mac in an encoded snapshot as its proof of authenticity ([voucher]), and returns the new encoding.
// A nil mac removes the proof. All other fields are preserved, including unknown ones.
func withVoucher(payload, mac []byte) ([]byte, error) {
	var fields map[uint64]cbor.RawMessage
	if err := store.Decoding.Unmarshal(payload, &fields); err != nil {
		return nil, fmt.Errorf("decoding the fields of a snapshot: %w", err)
	}

	delete(fields, voucherKey)
	if mac != nil {
		encoded, err := store.Encoding.Marshal(mac)
		if err != nil {
			return nil, err
		}
		fields[voucherKey] = encoded
	}
	return store.Encoding.Marshal(fields)
}

// vouchedFor reports whether a trusted machine has certified s as genuine with a MAC ([voucher]). The arguments
// identify the trusted machines: the one with the given ID and its predecessors. A stolen machine's MAC counts
// only if it was uploaded before the theft.
func (s *Snapshot) vouchedFor(machineID pack.Name, predecessors []predecessor) bool {
	for _, v := range s.vouchers {
		vouches := func(p predecessor) bool {
			// Anybody could compute the MAC for a machine that has no ID yet.
			known := p.ID != pack.Name{}
			return known && arrivedBy(v.uploadTime, p.Stolen) && hmac.Equal(v.mac, voucherMAC(p.ID, v.payload))
		}
		if vouches(predecessor{ID: machineID}) || slices.ContainsFunc(predecessors, vouches) {
			return true
		}
	}
	return false
}

// ofStolenPredecessor reports whether s claims to come from a stolen machine among the given predecessors.
func (s *Snapshot) ofStolenPredecessor(predecessors []predecessor) bool {
	return slices.ContainsFunc(predecessors, func(p predecessor) bool { return p.ID == s.machineID && !p.Stolen.IsZero() })
}
