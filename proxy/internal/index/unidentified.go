package index

// UnidentifiedFile is a backend file so damaged that its bucket and key cannot be determined.
type UnidentifiedFile struct {
	File string `cbor:"1,keyasint"` // name in the backend
	Size int64  `cbor:"2,keyasint"`
}

// HasUnidentified reports whether the index may list files that are too damaged to identify (see [Index.Unidentified]).
// It is cheap enough to call for each request.
func (ix *Index) HasUnidentified() bool { return ix.hasUnidentified.Load() }

// Unidentified returns the backend files that were recorded as too damaged to identify and whose names start with prefix.
func (ix *Index) Unidentified(prefix string) (files []UnidentifiedFile, err error) {
	err = scan(ix, unidentifiedKey(prefix), nil, func(_ []byte, f *UnidentifiedFile) (bool, error) {
		files = append(files, *f)
		return true, nil
	})
	return files, err
}

// PutUnidentified records a backend file that is too damaged to reveal its bucket and key.
func (b *Batch) PutUnidentified(f UnidentifiedFile) {
	b.index.hasUnidentified.Store(true)
	b.set(unidentifiedKey(f.File), f)
}

// DropUnidentified removes the records of unidentifiable backend files whose file names start with prefix.
func (ix *Index) DropUnidentified(prefix string) error {
	files, err := ix.Unidentified(prefix)
	if err != nil || len(files) == 0 {
		return err
	}

	c := ix.NewBatch()
	for _, f := range files {
		c.delete(unidentifiedKey(f.File))
	}
	return c.Commit()
}
