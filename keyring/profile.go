package keyring

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"coffer/seal"
	"coffer/upstream"
)

// ProfileName is the object of a repository that contains its profile.
const ProfileName = "key.json"

// profileNames contain the profile and a copy.
var profileNames = []string{ProfileName, "key-2.json"}

// maxProfile limits the size of a profile, in bytes.
const maxProfile = 64 << 10

var profileHeader = header{"coffer key", 1}

var (
	// ErrNoStore means that the target or this machine is not set up.
	ErrNoStore = errors.New("there are no coffer backups")
	// ErrProfile means that the profile is malformed, or was changed without the backup key.
	ErrProfile = errors.New("key.json was changed")
	// ErrVersion means that a newer coffer wrote the profile.
	ErrVersion = errors.New("the target belongs to a newer version of coffer")
)

// Profile is the public description of a repository: which key opens it, and how its owner keeps the key.
// [Profile.Verify] detects a change that was made without the backup key.
type Profile struct {
	header
	Store   seal.StoreID `json:"store"`
	KeyID   string       `json:"key_id"` // 16 hex digits
	Created time.Time    `json:"created"`
	Host    string       `json:"host"`    // name of the machine that created it
	Methods []Method     `json:"methods"` // how the owner keeps the key: one of each kind, oldest first
	MAC     string       `json:"mac"`     // of all other fields, with a key derived from the backup key; 64 hex digits
}

// Method is one way to keep the backup key.
type Method struct {
	Kind  string    `json:"kind"` // "paper", "password" or "heirs"
	Since time.Time `json:"since"`
	Kit   *Kit      `json:"kit,omitempty"` // heirs: nil if the sheets were removed
}

// The kinds of Method.
const (
	MethodPaper    = "paper"
	MethodPassword = "password"
	MethodHeirs    = "heirs"
)

// NewProfile describes the repository of keys.
func NewProfile(keys *seal.Keys, host string, now time.Time, methods ...Method) Profile {
	return Profile{Created: now.UTC().Truncate(time.Second), Host: strings.ToValidUTF8(host, "?"), Methods: methods}.signed(keys)
}

// signed returns p as the profile of the repository of keys.
func (p Profile) signed(keys *seal.Keys) Profile {
	id := keys.ID()
	p.header, p.Store, p.KeyID = profileHeader, keys.Store(), hex.EncodeToString(id[:])
	p.Methods = slices.SortedFunc(slices.Values(p.Methods), Method.compare)
	p.MAC = hex.EncodeToString(p.mac(keys))
	return p
}

// compare orders methods by age. All machines get the same order, even for equal times.
func (m Method) compare(o Method) int {
	return cmp.Or(m.Since.Compare(o.Since), bytes.Compare(encode(m), encode(o)))
}

// With returns p with the method m, which replaces a method of the same kind, even if the clock is wrong. The MAC of
// the result is not valid.
func (p Profile) With(m Method) Profile {
	for _, old := range p.Methods {
		if old.Kind == m.Kind {
			m.Since = After(m.Since, old.Since)
		}
	}
	return p.Merge(Profile{Created: p.Created, Host: p.Host, Methods: []Method{m}})
}

// After returns now, or a time after old if now is not a second later. It ignores an old at the end of the times that
// JSON can store, because a thief with the key can write one.
func After(now, old time.Time) time.Time {
	if next := old.Add(time.Second); next.After(now) && old.Year() < 9999 {
		return next
	}
	return now
}

// Merge combines two profiles of one key. For each kind of method, the newest counts. So machines need no lock, and an
// old copy brings nothing back. The MAC of the result is not valid.
func (p Profile) Merge(o Profile) Profile {
	if cmp.Or(o.Created.Compare(p.Created), cmp.Compare(o.Host, p.Host)) < 0 {
		p.Created, p.Host = o.Created, o.Host
	}
	all := slices.Concat(p.Methods, o.Methods)
	slices.SortFunc(all, Method.compare)
	p.Methods = nil
	for _, m := range slices.Backward(all) {
		if !p.Has(m.Kind) {
			p.Methods = append(p.Methods, m)
		}
	}
	return p
}

// Of returns ` of "HOST"` for a message about backups. It is empty if the profile was lost.
func (p Profile) Of() string {
	if p.Host == "" {
		return ""
	}
	return fmt.Sprintf(" of %q", p.Host)
}

// Has reports whether the profile has a Method of this kind.
func (p Profile) Has(kind string) bool {
	return slices.ContainsFunc(p.Methods, func(m Method) bool { return m.Kind == kind })
}

// mac returns the MAC of the JSON of p without its MAC.
func (p Profile) mac(keys *seal.Keys) []byte {
	p.MAC = ""
	b, err := json.Marshal(p)
	if err != nil {
		panic("keyring: internal error: " + err.Error())
	}
	key := keys.Derive("keyring profile v1")
	m := hmac.New(sha256.New, key[:])
	m.Write(b)
	return m.Sum(nil)
}

// Verify returns [seal.ErrKey] if keys belong to another repository, and [ErrProfile] if the profile was
// changed.
func (p Profile) Verify(keys *seal.Keys) error {
	if id := keys.ID(); keys.Store() != p.Store || p.KeyID != hex.EncodeToString(id[:]) {
		return fmt.Errorf("key id %x, not %s: %w", id, p.KeyID, seal.ErrKey)
	}
	if mac, err := hex.DecodeString(p.MAC); err != nil || !hmac.Equal(mac, p.mac(keys)) {
		return ErrProfile
	}
	return nil
}

// Describes reports whether p is an unchanged profile of key.
func (p Profile) Describes(key seal.Key) bool { return p.Verify(key.Keys(p.Store)) == nil }

// parseProfile reads an encoded profile. For anything else, it returns [ErrProfile] or [ErrVersion].
// Call [Profile.Verify] to find out whether the profile was changed.
func parseProfile(b []byte) (p Profile, err error) {
	if len(b) > maxProfile {
		return p, ErrProfile
	}
	err = decode(b, profileHeader, &p, ErrProfile)
	return p, err
}

// SyncProfile merges p with the profile in the repository of keys, and returns the result. It writes the result
// where a copy at the target b differs.
func SyncProfile(ctx context.Context, b upstream.Bucket, keys *seal.Keys, p Profile) (Profile, error) {
	repo, there := Repository(b, keys.Store()), make(map[string][]byte)
	for _, name := range profileNames {
		raw, err := load(ctx, repo, name, maxProfile)
		if err != nil && !lost(err) {
			return p, err
		}
		found, err := parseProfile(raw)
		if errors.Is(err, ErrVersion) {
			return p, err
		}
		// A thief with the key must not make the profile so large that this machine cannot read its own copy.
		if there[name] = raw; err == nil && found.Verify(keys) == nil && len(encode(p.Merge(found))) < maxProfile/2 {
			p = p.Merge(found)
		}
	}
	p = p.signed(keys)
	for _, name := range profileNames {
		if !bytes.Equal(there[name], encode(p)) {
			if err := put(ctx, repo, name, encode(p), upstream.PutOptions{Reserve: true}); err != nil {
				return p, err
			}
		}
	}
	return p, nil
}

// LoadProfile returns the profile in the repository of keys. If it was lost or changed, LoadProfile returns a new one
// for the machine host, without methods.
func LoadProfile(ctx context.Context, b upstream.Bucket, keys *seal.Keys, host string) (Profile, error) {
	for _, name := range profileNames {
		raw, err := load(ctx, Repository(b, keys.Store()), name, maxProfile)
		if err != nil && !lost(err) {
			return Profile{}, err
		}
		if p, err := parseProfile(raw); err == nil && p.Verify(keys) == nil {
			return p, nil
		}
	}
	return NewProfile(keys, host, time.Now()), nil
}
