package protocol

import (
	"encoding/base64"
	"errors"
	"regexp"
	"strings"
)

// Group tells an app's users which servers protect their passwords. It is not secret, but clients trust its
// membership, so an app must obtain it from a trusted source.
type Group struct {
	_          struct{} `cbor:",toarray"`
	Membership Membership
	Addresses  []string
}

const groupPrefix = "coffer-group-1."

// newerGroup matches the prefix of a higher version.
var newerGroup = regexp.MustCompile(`^\s*coffer-group-([2-9]|[1-9][0-9]+)\.`)

// String returns the group as one word: a prefix with the version, and then CBOR in base64url.
func (g *Group) String() string {
	return groupPrefix + base64.RawURLEncoding.EncodeToString(Encode(g))
}

// ErrNotGroup means that a text is not the result of [Group.String].
var ErrNotGroup = errors.New("this is not a vault's group")

// ParseGroup reads the result of [Group.String].
func ParseGroup(text string) (*Group, error) {
	if newerGroup.MatchString(text) {
		return nil, errors.New("a newer coffer created this group. Update coffer")
	}

	encoded, hasPrefix := strings.CutPrefix(strings.TrimSpace(text), groupPrefix)
	raw, err := base64.RawURLEncoding.DecodeString(encoded)
	if !hasPrefix || err != nil {
		return nil, ErrNotGroup
	}

	g := new(Group)
	if Decode(raw, g) != nil || !g.Membership.Valid() || len(g.Addresses) == 0 {
		return nil, ErrNotGroup
	}
	return g, nil
}
