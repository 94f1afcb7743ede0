package index

// Version returns one version of a key by the ID that clients see, or nil. Its cost does not depend on the number of the key's
// versions.
func (ix *Index) Version(bucket, key, id string) (*Object, error) {
	// A concurrent write may replace the null version between the two reads, in which case the pointer has changed too.
	var tried uint64
	for {
		generation, err := get[uint64](ix, pointerKey(bucket, key, id))
		if err != nil || generation == nil || *generation == tried {
			return nil, err
		}
		o, err := ix.Object(bucket, key, *generation)
		if err != nil || (o != nil && o.VersionID() == id) {
			return o, err
		}
		tried = *generation
	}
}

// EachVersion calls fn for the versions of a key, newest first, until fn returns an error.
func (ix *Index) EachVersion(bucket, key string, fn func(*Object) error) error {
	return scan(ix, nameKey(rowObject, bucket, key), nil, func(_ []byte, o *Object) (bool, error) { return true, fn(o) })
}

// pointerKey returns the key of the row that holds the generation of the version with the given ID.
func pointerKey(bucket, key, id string) []byte {
	return append(nameKey(rowPointer, bucket, key), id...)
}

// addPointers creates the rows that [Index.Version] needs in an index of 1.0.0-rc.5, which has none.
func (ix *Index) addPointers() error {
	if ix.head.HasPointers {
		return nil
	}

	const rowsPerBatch = 1000
	batch := ix.NewBatch()
	err := ix.EachObject(func(bucket, key string, o *Object) error {
		batch.set(pointerKey(bucket, key, o.VersionID()), o.Generation)
		if batch.batch.Count() < rowsPerBatch {
			return nil
		}
		full := batch
		batch = ix.NewBatch()
		return full.CommitNoSync()
	})
	if err != nil {
		return err
	}
	if err := batch.CommitNoSync(); err != nil {
		return err
	}

	ix.head.HasPointers = true
	return ix.writeHead()
}
