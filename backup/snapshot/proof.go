package snapshot

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"

	"coffer/backup/internal/pack"
)

// deletionKey is a secret that never leaves the machine. With it, a tombstone proves that this machine has deleted a snapshot,
// which nobody can forge with the backup key. Deleting therefore needs no local write, which would fail on a full disk.
//
// The key is in the same file as the record of the snapshots that it vouches for, so it is never lost alone.
type deletionKey [32]byte

// ensure generates the key if there is none.
func (k *deletionKey) ensure() {
	if *k == (deletionKey{}) {
		rand.Read(k[:])
	}
}

// proof returns the name that a tombstone lists beside that of a deleted snapshot. No object has this name, and since tombstones
// keep their names when they are merged, it outlives any prune.
func (k *deletionKey) proof(snapshot pack.Name) pack.Name {
	mac := hmac.New(sha256.New, k[:])
	mac.Write(snapshot[:])
	return pack.Name(mac.Sum(nil))
}

// deletionProofs returns the proofs that this machine has deleted the named snapshots.
func (st *LocalState) deletionProofs(names []pack.Name) (proofs []pack.Name) {
	// The first listing has normally stored the key, so there is nothing to write.
	_ = st.update(func(m *machineState) {
		m.DeletionKey.ensure()
		for _, name := range names {
			proofs = append(proofs, m.DeletionKey.proof(name))
		}
	})
	return proofs
}
