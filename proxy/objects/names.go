package objects

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"coffer/proxy/index"
	"coffer/seal"
	"coffer/upstream"
)

// Names in the storage: "s3/BUCKET/bucket" describes a bucket, "s3/BUCKET/KEY.o" is the null version of an
// object, and "s3/BUCKET/KEY.vID" is another version. The endings separate the object "a" from the folder of
// "a/b", because some stores cannot hold both under one name.
const (
	storagePrefix = "s3/"
	bucketObject  = "bucket"
	nullEnding    = ".o"
	versionEnding = ".v"
	envelopeKey   = "coffer" // in the metadata of the stored object
)

// location is one version of one object, and its name in the storage.
type location struct {
	bucket, key, version string // version "" is the null version, key "" the bucket itself
	name                 string
}

// Name returns the name of the version in the index.
func (at location) Name() index.Name {
	return index.Name{Bucket: at.bucket, Key: at.key, Version: at.version}
}

func (s *Store) locate(bucket, key, version string) (location, error) {
	at := location{bucket: bucket, key: key, version: version}
	folder, err := s.keys.SealBucket(bucket)
	if err != nil {
		return at, err
	}
	at.name = storagePrefix + folder + "/"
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
		at.name += sealed + versionEnding + version
	}
	return at, nil
}

// parseName is the inverse of locate. For a long key, it reads the envelope.
func (s *Store) parseName(ctx context.Context, name string) (at location, err error) {
	at.name = name
	rest, ok := strings.CutPrefix(name, storagePrefix)
	folder, rest, cut := strings.Cut(rest, "/")
	if !ok || !cut {
		return at, fmt.Errorf("not a name of the gateway: %w", seal.ErrCorrupt)
	}
	if at.bucket, err = s.keys.OpenBucket(folder); err != nil || rest == bucketObject {
		return at, err
	}
	sealed, ending, _ := strings.Cut(rest, ".") // sealed names contain none
	if ending = "." + ending; ending != nullEnding {
		at.version, ok = strings.CutPrefix(ending, versionEnding)
		if !ok || !IsVersionID(at.version) {
			return at, fmt.Errorf("name without an ending: %w", seal.ErrCorrupt)
		}
	}
	if at.key, err = s.keys.OpenName(at.bucket, sealed); errors.Is(err, seal.ErrLongName) {
		var info upstream.Info
		if info, err = s.storage.Head(ctx, name); err == nil {
			at.key, _, err = s.keys.OpenLongName(at.bucket, sealed, info.Meta[envelopeKey])
		}
	}
	return at, err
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

func newVersion() string {
	var b [versionIDSize / 2]byte
	rand.Read(b[:])
	return hex.EncodeToString(b[:])
}
