package objects

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

// The names in the backend begin with "s3/ID/BUCKET/", and end with a generation. Between them is "bucket." for the
// settings of a bucket, "KEY.o" for the null version of an object, or "KEY.vID." for another version.
//
// No name is used twice. So a request that the backend executes late cannot destroy a newer write.
const (
	bucketObject     = "bucket."
	nullEnding       = ".o"
	versionEnding    = ".v"
	generationDigits = 16
	envelopeKey      = "coffer" // in the metadata of the stored object
)

func (s *Store) prefix() string { return upstream.ObjectsFolder(s.keys.RepositoryID()) }

// location is one version of one key, or the settings of a bucket. Each write to it creates a new file.
type location struct {
	bucket, key, version string // version "" is the null version, key "" the bucket itself
	name                 string // of its files in the backend, without the generation
}

// Name returns the name of the version in the index.
func (at location) Name() index.Name {
	return index.Name{Bucket: at.bucket, Key: at.key, Version: at.version}
}

// file returns the name of one stored object. For a version, generation is [index.Object.FileGeneration].
func (at location) file(generation uint64) string {
	return fmt.Sprintf("%s%0*x", at.name, generationDigits, generation)
}

// locate returns the location of a version, or of a bucket if key is "".
func (s *Store) locate(bucket, key, version string) (location, error) {
	at := location{bucket: bucket, key: key, version: version}
	folder, err := s.keys.SealBucket(bucket)
	if err != nil {
		return at, err
	}
	at.name = s.prefix() + folder + "/"
	if key == "" {
		at.name += bucketObject
		return at, nil
	}

	sealed, err := s.keys.SealName(bucket, key)
	if err != nil {
		return at, err
	}
	if version == "" {
		at.name += sealed + nullEnding
	} else {
		at.name += sealed + versionEnding + version + "."
	}
	return at, nil
}

// cutGeneration splits the name of a file into the name of its location and its generation.
func cutGeneration(name string) (rest string, generation uint64, ok bool) {
	cut := max(len(name)-generationDigits, 0)
	generation, err := strconv.ParseUint(name[cut:], 16, 64)

	// Accept only the spelling that [location.file] produces. The generation 0 means "no file".
	ok = err == nil && generation > 0 && location{name: name[:cut]}.file(generation) == name
	return name[:cut], generation, ok
}

// parseName is the inverse of locate and [location.file]. For a long key, it reads the envelope.
func (s *Store) parseName(ctx context.Context, name string) (at location, generation uint64, err error) {
	var hasGeneration bool
	at.name, generation, hasGeneration = cutGeneration(name)
	rest, hasPrefix := strings.CutPrefix(at.name, s.prefix())
	folder, rest, hasBucket := strings.Cut(rest, "/")
	if !hasGeneration || !hasPrefix || !hasBucket {
		return at, 0, fmt.Errorf("not a name of the endpoint: %w", seal.ErrCorrupt)
	}

	at.bucket, err = s.keys.OpenBucket(folder)
	if err != nil || rest == bucketObject {
		return at, generation, err
	}

	// Sealed names contain no dot.
	sealed, _, _ := strings.Cut(rest, ".")
	if ending := rest[len(sealed):]; ending != nullEnding {
		at.version = strings.TrimSuffix(strings.TrimPrefix(ending, versionEnding), ".")
		if !IsVersionID(at.version) || ending != versionEnding+at.version+"." {
			return at, 0, fmt.Errorf("name without an ending: %w", seal.ErrCorrupt)
		}
	}

	// The sealed name of a long key contains only a MAC. Then the key itself is in the envelope.
	at.key, err = s.keys.OpenName(at.bucket, sealed)
	if !errors.Is(err, seal.ErrLongName) {
		return at, generation, err
	}
	info, err := s.backend.Head(ctx, name)
	if err != nil {
		return at, 0, err
	}
	at.key, _, err = s.keys.OpenLongName(at.bucket, sealed, info.Meta[envelopeKey])
	return at, generation, err
}

// IsVersionID reports whether s has the form of the ids of versions and uploads.
func IsVersionID(s string) bool {
	if len(s) != versionIDSize {
		return false
	}
	for i := range len(s) {
		if c := s[i]; (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			return false
		}
	}
	return true
}

const versionIDSize = 32

func newRandomID() string {
	var b [versionIDSize / 2]byte
	rand.Read(b[:])
	return hex.EncodeToString(b[:])
}
