package index

// Tombstone records that a version or a bucket has been deleted.
type Tombstone struct {
	Generation uint64 `cbor:"1,keyasint"`           // all writes up to this one count as deleted
	Time       int64  `cbor:"2,keyasint,omitempty"` // of the deletion, in Unix seconds; 0 if it is unknown

	// Imported means that this index has not seen the deletion itself. Such a tombstone hides files, but never justifies
	// deleting them.
	Imported bool `cbor:"3,keyasint,omitempty"`
}

// UnmarshalCBOR also accepts the tombstones of 1.0.0-rc.5, which consist of the generation alone.
func (t *Tombstone) UnmarshalCBOR(data []byte) error {
	const majorTypeBits, unsigned = 5, 0
	if len(data) > 0 && data[0]>>majorTypeBits == unsigned {
		return decMode.Unmarshal(data, &t.Generation)
	}
	type fields Tombstone
	return decMode.Unmarshal(data, (*fields)(t))
}

// Covers reports whether o was written before the deletion.
func (t Tombstone) Covers(o *Object) bool { return o.LastWrite() <= t.Generation }

// Tombstone returns the tombstone for n, which is zero if there is none.
func (ix *Index) Tombstone(n Name) (Tombstone, error) {
	t, err := get[Tombstone](ix, n.key(rowTombstone))
	if t == nil {
		return Tombstone{}, err
	}
	return *t, err
}

// EachTombstone calls fn for all tombstones, until fn returns an error.
func (ix *Index) EachTombstone(fn func(Name, Tombstone) error) error {
	return scan(ix, []byte{rowTombstone}, nil, func(row []byte, t *Tombstone) (bool, error) {
		bucket, key, err := parseBucketAndName(row)
		if err != nil {
			return false, err
		}
		version := row[len(nameKey(rowTombstone, bucket, key)):]
		return true, fn(Name{Bucket: bucket, Key: key, Version: string(version)}, *t)
	})
}

// PutTombstone adds or replaces the tombstone for n.
func (b *Batch) PutTombstone(n Name, t Tombstone) {
	b.set(n.key(rowTombstone), t)
	b.noteChange(n)
}
