// Package s3keys keeps the S3 gateway's access keys on its target, so that a new machine gets the current keys and none that
// has been revoked, however old its settings are.
//
// The settings remain the place where keys are configured. [Observe] records their changes in a [List] in the state directory,
// [Merge] combines that list with the one on the target and updates the settings, and [Stored.Replace] writes the result back.
// proxy/FORMAT.md specifies the stored list.
package s3keys

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"time"
)

// Digest identifies an access key together with its secret, so a new secret makes a new key.
type Digest string

// DigestOf returns the digest of the access key with the given ID and secret.
func DigestOf(id, secret string) Digest {
	sum := sha256.Sum256([]byte(id + "\n" + secret))
	return Digest(hex.EncodeToString(sum[:]))
}

// Permissions are the fields of the same names in [config.S3Key].
type Permissions struct {
	Buckets []string `json:"buckets,omitempty"`
	Rights  string   `json:"rights,omitempty"`
}

func (p Permissions) equal(other Permissions) bool {
	return p.Rights == other.Rights && slices.Equal(p.Buckets, other.Buckets)
}

// The values of [Record.Changed] for permissions that have never been edited.
const (
	inherited = 0 // the key comes from a backup, so the target knows better whether it still exists
	created   = 1
)

// Record is what is known about one access key. Times are in seconds since 1970, and never decrease.
type Record struct {
	ID     string `json:"id"`
	Secret []byte `json:"secret,omitempty"` // only on the target, and only while the key is valid
	Permissions
	Changed int64 `json:"changed,omitzero"` // when the permissions were edited

	Revoked  int64 `json:"revoked,omitzero"`  // when it was last revoked
	Restored int64 `json:"restored,omitzero"` // the last value of Revoked that the user has undone
	Removed  bool  `json:"removed,omitzero"`  // the user has removed it from a gateway that stayed on
}

// IsRevoked reports whether the gateway must refuse the key.
func (r Record) IsRevoked() bool { return r.Revoked > r.Restored }

// after returns the current time, or a later one if that is needed to follow the given time.
func after(earlier int64) int64 { return max(time.Now().Unix(), earlier+1) }

// List holds all access keys that a gateway has ever had. Revoked keys are kept permanently.
type List map[Digest]Record

// Merged returns the union of two lists. The latest permissions and the latest revocation of each key win, and other wins a tie.
func (l List) Merged(other List) List {
	merged := make(List, len(l))
	maps.Copy(merged, l)
	for digest, next := range other {
		old := merged[digest]
		if old.Changed > next.Changed {
			next.Permissions = old.Permissions
			next.Changed = old.Changed
		}
		if old.Revoked > next.Revoked || (old.Revoked == next.Revoked && old.Removed) {
			next.Revoked = old.Revoked
			next.Removed = old.Removed
		}
		next.Restored = max(next.Restored, old.Restored)
		if next.Secret == nil {
			next.Secret = old.Secret
		}
		merged[digest] = next
	}
	return merged
}

// WasRemoved reports whether the user has removed a key with this ID, other than by turning the gateway off.
func (l List) WasRemoved(id string) bool {
	for _, r := range l {
		if r.ID == id && r.Removed && r.IsRevoked() {
			return true
		}
	}
	return false
}

// revoke marks a key as revoked, unless it already is.
func (l List) revoke(digest Digest) {
	if r, known := l[digest]; known && !r.IsRevoked() {
		r.Revoked = after(r.Restored)
		l[digest] = r
	}
}

// revocations returns the revoked keys of l.
func (l List) revocations() List {
	revoked := maps.Clone(l)
	maps.DeleteFunc(revoked, func(_ Digest, r Record) bool { return !r.IsRevoked() })
	return revoked
}

// withoutSecrets returns l in the form in which it is kept in the state directory.
func (l List) withoutSecrets() List {
	stripped := make(List, len(l))
	for digest, r := range l {
		r.Secret = nil
		stripped[digest] = r
	}
	return stripped
}

// valid returns the digests of the keys that are not revoked, sorted by ID.
func (l List) valid() []Digest {
	digests := slices.DeleteFunc(slices.Collect(maps.Keys(l)), func(d Digest) bool { return l[d].IsRevoked() })
	slices.SortFunc(digests, func(a, b Digest) int { return cmp.Or(strings.Compare(l[a].ID, l[b].ID), cmp.Compare(a, b)) })
	return digests
}
