package index

import "encoding/binary"

// ReplacedFile is a file that a write has made obsolete, and that may not have been deleted yet.
type ReplacedFile struct {
	Name
	FileGeneration uint64 `cbor:"4,keyasint"`
}

func (f ReplacedFile) key() []byte {
	return binary.BigEndian.AppendUint64(replacedPrefix(f.Name), f.FileGeneration)
}

func replacedPrefix(n Name) []byte { return append(n.key(rowReplacedFile), 0) }

// PutReplacedFile records that f is yet to be deleted.
func (b *Batch) PutReplacedFile(f ReplacedFile) { b.set(f.key(), f) }

// DropReplacedFile undoes [Batch.PutReplacedFile].
func (b *Batch) DropReplacedFile(f ReplacedFile) { b.delete(f.key()) }

// ReplacedFiles returns the replaced files of a version, starting with the oldest.
func (ix *Index) ReplacedFiles(n Name) (files []ReplacedFile, err error) {
	err = scan(ix, replacedPrefix(n), nil, func(_ []byte, f *ReplacedFile) (bool, error) {
		files = append(files, *f)
		return true, nil
	})
	return files, err
}

// EachReplacedFile calls fn for the replaced files of all versions, until it returns an error.
func (ix *Index) EachReplacedFile(fn func(ReplacedFile) error) error {
	return scan(ix, []byte{rowReplacedFile}, nil, func(_ []byte, f *ReplacedFile) (bool, error) { return true, fn(*f) })
}
