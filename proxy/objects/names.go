package objects

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

// All names in the backend start with "s3/ID/" and end with a generation, so no name is used twice, and a request that
// the backend executes late cannot destroy a newer write. Between them is:
//
//	BUCKET/bucket.      the settings of a bucket
//	A/B/HASH.o          the null version of an object
//	A/B/HASH.vVERSION.  another version
//
// HASH is the MAC of bucket and key, and A and B are its first two characters. So names are short and spread evenly
// over 1,024 folders, which matters on cloud drives, where each request lists all folders on its path.
const (
	bucketObject     = "bucket."
	nullVersionTag   = ".o"
	versionTag       = ".v"
	generationDigits = 16
	envelopeKey      = "coffer" // in the metadata of the stored object
)

// format2Bit is set in every generation of the current format. A version without it has a name of format 1, which this
// release refuses; see [ErrFormat1].
const format2Bit uint64 = 1 << 63

func (s *Store) prefix() string { return upstream.ObjectsFolder(s.keys.RepositoryID()) }

// location is one version of one key, or the settings of a bucket. Each write to it creates a new file.
type location struct {
	bucket, key, version string // version "" is the null version, key "" the bucket itself
	name                 string // of its files, without the generation
}

// Name returns the name of the version in the index.
func (loc location) Name() index.Name {
	return index.Name{Bucket: loc.bucket, Key: loc.key, Version: loc.version}
}

// file returns the backend file name for one write of this object version or bucket. The generation is the write's
// sequence number. For an object version, pass [index.Object.FileGeneration].
func (loc location) file(generation uint64) string {
	return withGeneration(loc.name, generation)
}

// locate computes where an object version is stored in the backend. If key is "", it locates the bucket's settings
// instead.
func (s *Store) locate(bucket, key, version string) (location, error) {
	loc := location{bucket: bucket, key: key, version: version}
	if len(key) > seal.MaxName {
		return loc, fmt.Errorf("key of %d bytes, at most %d", len(key), seal.MaxName)
	}
	if key != "" {
		loc.name = s.keyPrefix(s.keys.HashName(bucket, key)) + encodeVersion(version)
		return loc, nil
	}

	sealedBucket, err := s.keys.SealBucket(bucket)
	if err != nil {
		return loc, err
	}
	loc.name = s.prefix() + sealedBucket + "/" + bucketObject
	return loc, nil
}

// keyPrefix returns the prefix that all backend file names of one object key share. The hash must come from
// [seal.Keys.HashName].
func (s *Store) keyPrefix(hash string) string {
	return s.prefix() + hash[:1] + "/" + hash[1:2] + "/" + hash
}

// encodeVersion returns the part of a backend file name that encodes the version ID. It goes between the object key and
// the generation number.
func encodeVersion(version string) string {
	if version == "" {
		return nullVersionTag
	}
	return versionTag + version + "."
}

func withGeneration(name string, generation uint64) string {
	return fmt.Sprintf("%s%0*x", name, generationDigits, generation)
}

// cutGeneration splits the trailing write sequence number off a backend file name. It returns false if the name does
// not end in a valid one.
func cutGeneration(name string) (rest string, generation uint64, ok bool) {
	cut := max(len(name)-generationDigits, 0)
	generation, err := strconv.ParseUint(name[cut:], 16, 64)

	// Accept only the spelling that [location.file] produces. The generation 0 means "no file".
	ok = err == nil && generation > 0 && withGeneration(name[:cut], generation) == name
	return name[:cut], generation, ok
}

// fileName is a parsed file name.
type fileName struct {
	bucket     string // sealed; only in the name of a bucket's settings
	key        string // hashed
	version    string
	generation uint64
}

var errForeignName = fmt.Errorf("not one of the gateway's file names: %w", seal.ErrCorrupt)

// splitName validates and parses a file name. It returns [ErrFormat1] for a version in the folder of a bucket.
func (s *Store) splitName(name string) (fileName, error) {
	rest, generation, hasGeneration := cutGeneration(name)
	rest, hasPrefix := strings.CutPrefix(rest, s.prefix())
	folder, rest, hasFolder := strings.Cut(rest, "/")
	if !hasGeneration || !hasPrefix || !hasFolder || folder == "" {
		return fileName{}, errForeignName
	}
	if rest == bucketObject {
		return fileName{bucket: folder, generation: generation}, nil
	}

	// A hashed name contains no dot.
	n := fileName{generation: generation}
	n.key, _, _ = strings.Cut(rest, ".")
	if end := rest[len(n.key):]; end != nullVersionTag {
		n.version = strings.TrimSuffix(strings.TrimPrefix(end, versionTag), ".")
		if !IsVersionID(n.version) || end != encodeVersion(n.version) {
			return fileName{}, errForeignName
		}
	}
	if generation < format2Bit {
		if _, err := s.keys.OpenBucket(folder); err != nil {
			return fileName{}, errForeignName
		}
		return fileName{}, fmt.Errorf("%s: %w", name, ErrFormat1)
	}

	_, n.key, _ = strings.Cut(n.key, "/")
	if len(n.key) < 2 || withGeneration(s.keyPrefix(n.key)+encodeVersion(n.version), generation) != name {
		return fileName{}, errForeignName
	}
	return n, nil
}

// identify determines which object version or bucket the named backend file belongs to. If the name alone does not
// reveal the object key, identify fetches the file's metadata and caches the response in f. If whole is true and the
// file is small, the same request also downloads the content.
func (s *Store) identify(ctx context.Context, name string, f *file, whole bool) (loc location, err error) {
	err = s.readOrRepair(ctx, func(ctx context.Context) error {
		loc, err = s.identifyOnce(ctx, name, f, whole)
		return err
	})
	return loc, err
}

func (s *Store) identifyOnce(ctx context.Context, name string, f *file, whole bool) (location, error) {
	n, err := s.splitName(name)
	if err != nil {
		return location{}, err
	}

	if n.bucket != "" {
		bucket, err := s.keys.OpenBucket(n.bucket)
		if err != nil {
			return location{}, err
		}
		return s.locate(bucket, "", "")
	}

	f.fetched, err = s.fetch(ctx, name, whole && f.isSmall())
	if err != nil {
		return location{}, err
	}
	bucket, key, err := s.nameFromMetadata(ctx, n.key, f.fetched)
	if err != nil {
		return location{}, err
	}
	return s.locate(bucket, key, n.version)
}

// nameFromMetadata recovers the bucket and object key of the file f, whose name contains only their hash. It reads them
// from the file's encrypted metadata or, failing that, from the footer, so that a file that has lost its metadata can
// still be reported by name.
func (s *Store) nameFromMetadata(ctx context.Context, hash string, f *fetchedFile) (bucket, key string, err error) {
	bucket, key, envelopeErr := s.keys.OpenHashedName(hash, f.info.Meta[envelopeKey])
	if envelopeErr == nil {
		return bucket, key, nil
	}

	stored, err := seal.OpenObject(ctx, f.source, f.info.Size, s.keys, "")
	if err != nil {
		return "", "", err
	}

	// A copy's footer still contains the name of its source.
	footer := stored.Record()
	if s.keys.HashName(footer.Bucket, footer.Key) != hash {
		return "", "", envelopeErr
	}
	return footer.Bucket, footer.Key, nil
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
