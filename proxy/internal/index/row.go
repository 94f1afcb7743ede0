package index

import (
	"cmp"
	"fmt"
	"time"

	"coffer/seal"
)

// NullVersion is the version ID of objects written while versioning was off or suspended.
const NullVersion = "null"

// Object describes one version of an object in enough detail to serve HEAD and LIST locally, and GET with a single
// backend request. Its encoding is part of the stored format; see [Record].
type Object struct {
	Generation     uint64            `cbor:"1,keyasint"`           // of the write that made the version visible
	Version        string            `cbor:"2,keyasint,omitempty"` // "" is the null version
	DeleteMarker   bool              `cbor:"3,keyasint,omitempty"` // a delete marker
	Size           int64             `cbor:"4,keyasint,omitempty"`
	ETag           string            `cbor:"5,keyasint,omitempty"`
	Modified       int64             `cbor:"6,keyasint,omitempty"` // ns since 1970
	ID             seal.ObjectID     `cbor:"7,keyasint,omitempty"`
	SealedSize     int64             `cbor:"8,keyasint,omitempty"`  // size in the backend
	Header         []byte            `cbor:"9,keyasint,omitempty"`  // contains the sealed data key
	Salt           [32]byte          `cbor:"10,keyasint,omitempty"` // if the object has one part
	PartCount      int               `cbor:"11,keyasint,omitempty"` // of a multipart object
	FileGeneration uint64            `cbor:"12,keyasint,omitempty"` // generation in the envelope and in the file name
	Headers        map[string]string `cbor:"13,keyasint,omitempty"` // lower-case names
	Meta           map[string]string `cbor:"14,keyasint,omitempty"`
	Checksum       seal.Checksum     `cbor:"15,keyasint,omitzero"`  // a delete marker has none
	Lost           bool              `cbor:"16,keyasint,omitempty"` // the backend does not return this version

	// AttributeGeneration is the generation of the attribute file from which Modified, Headers and Meta come, or 0.
	AttributeGeneration uint64 `cbor:"19,keyasint,omitempty"`

	// The remaining fields are not part of the replica. The key 17 is retired.

	// Deleting is set after a failed deletion. The backend may still carry it out, so a missing file does not mean
	// that the version is lost.
	Deleting bool `cbor:"18,keyasint,omitempty"`

	// Imported means that the row comes from the replica, and that this index has not opened the file. Such a row never
	// justifies deleting another file.
	Imported bool `cbor:"20,keyasint,omitempty"`

	// Fingerprint identifies the file's entry in the last listing. It is 0 if the file has not been listed yet.
	Fingerprint uint64 `cbor:"21,keyasint,omitempty"`
}

func (o *Object) clearLocalFields() {
	o.Deleting = false
	o.Imported = false
	o.Fingerprint = 0
}

// InNewFile returns the row that o gets if its version is written to the file with the given generation.
func (o *Object) InNewFile(generation uint64) *Object {
	rewritten := *o
	rewritten.clearLocalFields()
	rewritten.FileGeneration = generation
	rewritten.AttributeGeneration = 0
	rewritten.Lost = false
	return &rewritten
}

// LastWrite returns the generation at which the file of o was complete.
func (o *Object) LastWrite() uint64 { return max(o.Generation, o.FileGeneration) }

// HasMetadata reports whether o contains the object's real metadata. If not, o is a placeholder for a file that could not
// be decrypted.
func (o *Object) HasMetadata() bool { return len(o.Header) > 0 }

// Name identifies a version or a bucket.
type Name struct {
	Bucket  string `cbor:"1,keyasint"`
	Key     string `cbor:"2,keyasint,omitempty"` // "" for the bucket itself
	Version string `cbor:"3,keyasint,omitempty"`
}

// String returns the name as an s3:// URL.
func (n Name) String() string {
	if n.Version != "" {
		n.Key += "?versionId=" + n.Version
	}
	return "s3://" + n.Bucket + "/" + n.Key
}

// ModTime returns when the object was written.
func (o *Object) ModTime() time.Time { return time.Unix(0, o.Modified).UTC() }

// VersionID returns the ID that clients see.
func (o *Object) VersionID() string { return VersionID(o.Version) }

// VersionID returns the ID that clients see for a stored version.
func VersionID(version string) string {
	if version == "" {
		return NullVersion
	}
	return version
}

// NewerThan reports whether o was written or changed after old.
func (o *Object) NewerThan(old *Object) bool {
	return cmp.Or(
		cmp.Compare(o.Generation, old.Generation),
		cmp.Compare(o.FileGeneration, old.FileGeneration),
		cmp.Compare(o.AttributeGeneration, old.AttributeGeneration),
	) > 0
}

// Same reports whether o and other are the same version in the same file.
func (o *Object) Same(other *Object) bool {
	return o.Generation == other.Generation && o.FileGeneration == other.FileGeneration
}

// Intent is a write-ahead record of a write. While its outcome is unknown, the gateway must check the backend before
// using the name again.
type Intent struct {
	Name
	FileGeneration uint64 `cbor:"4,keyasint,omitempty"` // generation in the name of the new file; 0 for a deletion

	// AttributeGeneration is set if the write adds an attribute file to the existing file FileGeneration.
	AttributeGeneration uint64 `cbor:"5,keyasint,omitempty"`
}

// Upload is an unfinished multipart upload.
type Upload struct {
	ID        string `cbor:"1,keyasint"`
	Started   int64  `cbor:"2,keyasint"`           // ns since 1970
	BackendID string `cbor:"3,keyasint"`           // id of the upload in the backend
	Object    Object `cbor:"4,keyasint"`           // the fields that do not depend on the content
	Algorithm string `cbor:"5,keyasint,omitempty"` // of the checksum, if the client chose one
	Type      string `cbor:"6,keyasint,omitempty"` // of the checksum
}

// UploadedPart is an acknowledged part of an unfinished upload.
type UploadedPart struct {
	Number      int           `cbor:"1,keyasint"`
	Size        int64         `cbor:"2,keyasint"`
	Salt        [32]byte      `cbor:"3,keyasint"`
	MD5         []byte        `cbor:"4,keyasint,omitempty"`
	ETag        string        `cbor:"5,keyasint"` // as the client knows it
	Checksum    seal.Checksum `cbor:"6,keyasint"`
	BackendETag string        `cbor:"7,keyasint,omitempty"` // ETag of the part in the backend, if it was sent
	Spool       string        `cbor:"8,keyasint,omitempty"` // otherwise its file in the spool
	Modified    int64         `cbor:"9,keyasint"`
}

// Find returns the key's newest version for which match returns true, or nil if there is none. The result may be a
// delete marker.
func (ix *Index) Find(bucket, key string, match func(*Object) bool) (found *Object, err error) {
	err = scan(ix, nameKey(rowObject, bucket, key), nil, func(_ []byte, o *Object) (bool, error) {
		if match(o) {
			found = o
		}
		return found == nil, nil
	})
	return found, err
}

// Object returns the version of key that has the given generation (write sequence number), or nil if there is none.
func (ix *Index) Object(bucket, key string, generation uint64) (*Object, error) {
	return get[Object](ix, versionKey(rowObject, bucket, key, generation))
}

// Newest returns the newest version of a key, which may be a delete marker, or nil.
func (ix *Index) Newest(bucket, key string) (*Object, error) {
	return ix.Find(bucket, key, func(*Object) bool { return true })
}

// SetTakeover records when the index last imported another gateway's writes. A backend with eventually consistent
// listings may hide some of them for a while afterwards.
func (ix *Index) SetTakeover(when time.Time) error {
	c := ix.NewBatch()
	c.set(takeoverKey, when.Unix())
	return c.Commit()
}

// Takeover returns the time at which the index last imported another gateway's writes, or the zero time if none is
// recorded. See [Index.SetTakeover].
func (ix *Index) Takeover() (time.Time, error) {
	seconds, err := get[int64](ix, takeoverKey)
	if seconds == nil {
		return time.Time{}, err
	}
	return time.Unix(*seconds, 0), err
}

// Lost returns the object versions whose backend files are missing or damaged, up to the given limit. They are sorted
// by bucket and key.
func (ix *Index) Lost(limit int) (lost []Name, err error) {
	err = scan(ix, []byte{rowLost}, nil, func(_ []byte, n *Name) (bool, error) {
		lost = append(lost, *n)
		return len(lost) < limit, nil
	})
	return lost, err
}

// Parts returns the part table that package seal needs to decrypt o. For a single-part object, it synthesizes one
// entry from o.
func (ix *Index) Parts(bucket, key string, o *Object) ([]seal.PartInfo, error) {
	if o.PartCount == 0 {
		return []seal.PartInfo{{Size: o.Size, Salt: o.Salt}}, nil
	}
	parts, err := get[[]seal.PartInfo](ix, versionKey(rowPartTable, bucket, key, o.Generation))
	if err != nil {
		return nil, err
	}
	if parts == nil || len(*parts) != o.PartCount {
		return nil, fmt.Errorf("table of parts: %w", ErrDamaged)
	}
	return *parts, nil
}

// Upload returns an unfinished upload, or ErrNoUpload.
func (ix *Index) Upload(bucket, key, id string) (*Upload, error) {
	u, err := get[Upload](ix, uploadKey(bucket, key, id))
	if err == nil && u == nil {
		err = ErrNoUpload
	}
	return u, err
}

// UploadedParts returns the parts of an unfinished upload, by number.
func (ix *Index) UploadedParts(id string) (parts []UploadedPart, err error) {
	err = scan(ix, partPrefix(id), nil, func(_ []byte, p *UploadedPart) (bool, error) {
		parts = append(parts, *p)
		return true, nil
	})
	return parts, err
}

// UploadedPart returns one part of an unfinished upload, or nil.
func (ix *Index) UploadedPart(id string, number int) (*UploadedPart, error) {
	return get[UploadedPart](ix, partKey(id, number))
}
