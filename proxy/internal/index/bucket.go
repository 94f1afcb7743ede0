package index

import "coffer/proxy/internal/objectlock"

// BucketFormat is the version of FORMAT.md.
const BucketFormat = 4

// Bucket holds the settings of a bucket, of which the backend has an encrypted copy.
type Bucket struct {
	Created    int64  `cbor:"1,keyasint"`           // ns since 1970
	Versioning string `cbor:"2,keyasint,omitempty"` // "", Enabled or Suspended
	Generation uint64 `cbor:"3,keyasint,omitempty"`
	Tags       string `cbor:"4,keyasint,omitempty"` // in the form of a URL query
	Format     int    `cbor:"5,keyasint,omitempty"` // the file of the settings stops releases with a lower format; 0 in format 2

	Options BucketOptions `cbor:"6,keyasint,omitzero"`

	Lifecycle        []byte             `cbor:"7,keyasint,omitempty"` // see [Bucket.Rules]; encoded, because few requests need them
	DefaultRetention objectlock.Default `cbor:"8,keyasint,omitzero"`

	// GrantID is random, and is set only while the options allow public reads. The ACLs of public objects refer to it, so
	// that withdrawing the permission ends them all without a write to any object.
	GrantID string `cbor:"10,keyasint,omitempty"`
	Policy  []byte `cbor:"11,keyasint,omitempty"` // the bucket policy, as a client has sent it

	Backup BackupChoice `cbor:"12,keyasint,omitzero"`
}

// BackupChoice says whether and how the owner backs up a bucket, for the next machine that serves it. The zero value says nothing.
type BackupChoice struct {
	Writer string `cbor:"1,keyasint,omitempty"` // a random ID of the machine that has stored it
	Time   int64  `cbor:"2,keyasint,omitempty"` // ns since 1970
	On     bool   `cbor:"3,keyasint,omitempty"`
	Keep   string `cbor:"4,keyasint,omitempty"` // the bucket's own retention policy, in JSON
}

// BucketOptions are the settings of a bucket that its owner chooses, and that no S3 client can change. The zero value is the default.
type BucketOptions struct {
	ObjectLock bool `cbor:"1,keyasint,omitempty" json:"object_lock,omitzero"` // clients may lock versions; it is permanent

	PublicReads bool `cbor:"3,keyasint,omitempty" json:"public_reads,omitzero"` // clients may let anyone read objects

	Retention string `cbor:"5,keyasint,omitempty" json:"retention,omitzero"` // of its backups, as "coffer s3 add" takes it

	// ExpiryHeld stops the lifecycle rules. The gateway sets it after an alert about the bucket, and only the owner clears it.
	ExpiryHeld bool `cbor:"6,keyasint,omitempty" json:"expiry_held,omitzero"`
}

// Marshal encodes b for storage in the backend.
func (b *Bucket) Marshal() ([]byte, error) { return encMode.Marshal(b) }

// Unmarshal decodes what Marshal returned.
func (b *Bucket) Unmarshal(data []byte) error { return decMode.Unmarshal(data, b) }
