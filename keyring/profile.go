package keyring

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/internal/jsonkeep"
	"coffer/seal"
	"coffer/upstream"
)

// ProfileName is the object of a repository that contains its profile.
const ProfileName = "key.json"

// profileNames are the object names of the profile and its redundant copy.
var profileNames = []string{ProfileName, "key-2.json"}

// Profile is a repository's public description, which identifies its key and lists its unlock methods. It carries a
// MAC, so [Profile.MatchesKey] detects changes made without the backup key.
type Profile struct {
	Repository seal.ID   `json:"repository"`
	Created    time.Time `json:"created"`
	Host       string    `json:"host"`    // name of the machine that created it
	Methods    []Method  `json:"methods"` // unlock methods, one of each kind, oldest first
	MAC        string    `json:"mac"`     // of the rest of the file; 64 hex digits

	unknown jsonkeep.Unknown
	stored  []byte // the file at a target from which the profile was read; nil for any other profile
}

func (p Profile) MarshalJSON() ([]byte, error) {
	type known Profile
	return jsonkeep.Marshal(known(p), p.unknown)
}

func (p *Profile) UnmarshalJSON(raw []byte) error {
	type known Profile
	return jsonkeep.Unmarshal(raw, (*known)(p), &p.unknown)
}

// Method is an unlock method, that is, one way for the owner to get the backup key back.
type Method struct {
	Kind  string    `json:"kind"` // "paper", "password", "heirs", "passkeys", or a kind of a later version
	Since time.Time `json:"since"`
	Kit   *Kit      `json:"kit,omitempty"` // heirs: nil if the sheets were removed

	Removed  bool       `json:"removed,omitempty"`  // password: it was removed, and older copies must not revive it
	Passkeys *[]Passkey `json:"passkeys,omitempty"` // passkeys: all of them; a pointer keeps Method comparable

	unknown jsonkeep.Unknown
}

func (m Method) MarshalJSON() ([]byte, error) {
	type known Method
	return jsonkeep.Marshal(known(m), m.unknown)
}

func (m *Method) UnmarshalJSON(raw []byte) error {
	var common struct {
		Kind  string    `json:"kind"`
		Since time.Time `json:"since"`
	}
	if err := jsonkeep.Unmarshal(raw, &common, &m.unknown); err != nil {
		return err
	}

	// Other kinds may reuse our field names with different types, so keep their remaining fields undecoded.
	if !slices.Contains([]string{MethodHeirs, MethodPassword, MethodPasskeys}, common.Kind) {
		*m = Method{Kind: common.Kind, Since: common.Since, unknown: m.unknown}
		return nil
	}
	type known Method
	return jsonkeep.Unmarshal(raw, (*known)(m), &m.unknown)
}

// The kinds of Method.
const (
	MethodPaper    = "paper"
	MethodPassword = "password"
	MethodHeirs    = "heirs"
	MethodPasskeys = "passkeys"
)

// NewProfile returns a repository's profile with the given unlock methods, signed with the repository's keys.
func NewProfile(keys *seal.Keys, host string, now time.Time, methods ...Method) Profile {
	p := Profile{
		Created: now.UTC().Truncate(time.Second),
		Host:    strings.ToValidUTF8(host, "?"),
		Methods: methods,
	}
	return p.signed(keys)
}

// signed returns a copy of p with its unlock methods sorted, and with its repository ID and MAC computed from keys.
func (p Profile) signed(keys *seal.Keys) Profile {
	p.Repository = keys.RepositoryID()
	p.MAC = ""
	p.Methods = slices.SortedFunc(slices.Values(p.Methods), Method.compare)
	p.stored = nil
	p.MAC = profileMAC(keys, encode(p))
	return p
}

// profileMAC returns the hex HMAC-SHA-256 of file, a JSON-encoded profile whose "mac" field must be empty.
func profileMAC(keys *seal.Keys, file []byte) string {
	key := keys.Derive("keyring profile v1")
	mac := hmac.New(sha256.New, key[:])
	mac.Write(file)
	return hex.EncodeToString(mac.Sum(nil))
}

// compare orders methods by time, breaking ties deterministically so that all machines agree.
func (m Method) compare(o Method) int {
	if order := m.Since.Compare(o.Since); order != 0 || m == o {
		return order
	}
	return bytes.Compare(encode(m), encode(o))
}

// With returns a copy of p in which the unlock method m replaces any method of the same kind. Because the newest
// method wins in a merge, it advances m's timestamp past the old method's if the clock is behind. The result must be
// signed again.
func (p Profile) With(m Method) Profile {
	for _, old := range p.Methods {
		if old.Kind == m.Kind {
			m.Since = monotonicTime(m.Since, old.Since)
		}
	}
	return p.Merge(Profile{Created: p.Created, Host: p.Host, Methods: []Method{m}})
}

// maxYear is the last year that JSON can store.
const maxYear = 9999

// monotonicTime returns max(now, old+1s), so that timestamps increase even if the clock is wrong. If the old timestamp
// is in the year 9999 or later, it returns now unchanged. An attacker with the key could have stored such a time, and
// incrementing it could exceed what JSON can encode.
func monotonicTime(now, old time.Time) time.Time {
	if next := old.Add(time.Second); next.After(now) && old.Year() < maxYear {
		return next
	}
	return now
}

// Merge combines two profiles of the same key. The newest unlock method of each kind wins, so machines need no lock
// and a stale copy cannot bring back a removed method. If both profiles have the same unknown JSON field, the
// argument's value wins. The result must be signed again.
func (p Profile) Merge(other Profile) Profile {
	p.stored = nil
	p.unknown = p.unknown.With(other.unknown)

	// The earlier creation time wins. Ties are broken by host so that all machines agree.
	otherIsFirst := cmp.Or(other.Created.Compare(p.Created), cmp.Compare(other.Host, p.Host)) < 0
	if p.Created.IsZero() || otherIsFirst {
		p.Created = other.Created
		p.Host = other.Host
	}

	// Walk from the newest method to the oldest, and keep the first of each kind.
	all := slices.Concat(p.Methods, other.Methods)
	slices.SortFunc(all, Method.compare)
	p.Methods = nil
	for _, m := range slices.Backward(all) {
		if !slices.ContainsFunc(p.Methods, func(kept Method) bool { return kept.Kind == m.Kind }) {
			p.Methods = append(p.Methods, m)
		}
	}
	return p
}

// OfHost returns the phrase ` of "HOST"`, which messages append to say whose backups they mean. It is empty if the profile
// was lost.
func (p Profile) OfHost() string {
	if p.Host == "" {
		return ""
	}
	return fmt.Sprintf(" of %q", p.Host)
}

// Has reports whether the profile has a Method of this kind that was not removed.
func (p Profile) Has(kind string) bool {
	return slices.ContainsFunc(p.Methods, func(m Method) bool { return m.Kind == kind && !m.Removed })
}

// MatchesKey verifies p's MAC, reporting whether p belongs to key and has not been tampered with.
func (p Profile) MatchesKey(key seal.Key) bool { return p.signedBy(key.Keys(p.Repository)) }

// signedBy reports whether p's MAC is valid for keys. If p was read from a target, it verifies the original bytes
// instead of encoding p again.
func (p Profile) signedBy(keys *seal.Keys) bool {
	file := p.stored
	if file == nil {
		file = encode(p)
	}
	withoutMAC := bytes.Replace(file, []byte(p.MAC), nil, 1)
	return hmac.Equal([]byte(p.MAC), []byte(profileMAC(keys, withoutMAC)))
}

// readProfiles reads the two redundant copies of a repository's profile without verifying their MACs. It returns two
// entries even on error. The entry for a missing, corrupt or unreadable copy has only Repository set.
func readProfiles(ctx context.Context, b upstream.Backend, id seal.ID) ([]Profile, error) {
	copies := make([]Profile, len(profileNames))
	errs := make([]error, len(profileNames))
	var reading sync.WaitGroup
	for i, name := range profileNames {
		reading.Go(func() {
			var raw []byte
			raw, errs[i] = load(ctx, Repository(b, id), name, maxObject)
			copies[i] = parseProfile(raw, id)
		})
	}
	reading.Wait()
	return copies, cmp.Or(errs...)
}

// maxBrackets limits the depth of a profile, because the indented encoding of a deep unknown field would be huge.
const maxBrackets = 256

// countBrackets returns the number of opening brackets in JSON, which is an upper bound of its depth.
func countBrackets(raw []byte) int {
	return bytes.Count(raw, []byte("[")) + bytes.Count(raw, []byte("{"))
}

// parseProfile decodes the profile of the repository id. If raw is not such a profile, only Repository is set.
func parseProfile(raw []byte, id seal.ID) Profile {
	var p Profile
	if countBrackets(raw) > maxBrackets || json.Unmarshal(raw, &p) != nil || p.Repository != id {
		return Profile{Repository: id}
	}

	// JSON can read some times that it cannot write.
	if _, err := json.Marshal(p); err != nil {
		return Profile{Repository: id}
	}
	p.stored = raw
	return p
}

// sameFile reports whether two results of [parseProfile] come from the same bytes, or are both unreadable.
func (p Profile) sameFile(other Profile) bool { return bytes.Equal(p.stored, other.stored) }

// mergeSigned merges stored copies of a profile into p and signs the result with keys. It skips a copy whose MAC is
// invalid or that would make the profile too large.
func (p Profile) mergeSigned(keys *seal.Keys, copies []Profile) Profile {
	// The first copy is written first, so merge it last to let its unknown fields win.
	for _, c := range slices.Backward(copies) {
		if !c.signedBy(keys) {
			continue
		}

		// Keep an attacker with the key from growing the profile until it is unreadable, and leave room for more
		// methods.
		merged := p.Merge(c)
		if raw := encode(merged); len(raw) < maxObject/2 && countBrackets(raw) <= maxBrackets/2 {
			p = merged
		}
	}
	return p.signed(keys)
}

// SyncProfile merges p with the profile stored on target b and returns the result. The keys select the repository. A
// repository holds two copies of its profile, and SyncProfile rewrites each copy that differs from the result.
func SyncProfile(ctx context.Context, b upstream.Backend, keys *seal.Keys, p Profile) (Profile, error) {
	copies, err := readProfiles(ctx, b, keys.RepositoryID())
	p = p.mergeSigned(keys, copies)
	if err != nil {
		return p, err
	}

	repo := Repository(b, p.Repository)
	for i, c := range copies {
		if bytes.Equal(c.stored, encode(p)) {
			continue
		}
		if err := put(ctx, repo, profileNames[i], encode(p), upstream.PutOptions{Reserve: true}); err != nil {
			return p, err
		}
	}
	return p, nil
}

// LoadProfile reads and verifies the profile of the repository that keys identifies. If the profile is missing or has
// been tampered with, LoadProfile returns a new profile with the given host name and no unlock methods.
func LoadProfile(ctx context.Context, b upstream.Backend, keys *seal.Keys, host string) (Profile, error) {
	copies, err := readProfiles(ctx, b, keys.RepositoryID())
	if p := new(Profile).mergeSigned(keys, copies); !p.Created.IsZero() {
		return p, err
	}
	return NewProfile(keys, host, time.Now()), err
}
