package folder

import (
	"fmt"
	"io"
	"slices"

	"coffer/upstream"
)

// ReadParts passes the concatenated parts of a multipart upload, and the upload's metadata, to the callback. It
// neither completes nor removes the upload. The reader is valid only during the callback, whose error is returned
// unchanged.
func (b *Backend) ReadParts(
	name, id string, parts []upstream.Part, use func(body *io.SectionReader, meta map[string]string) error,
) error {
	meta, err := b.uploadOf(name, id)
	if err != nil {
		return fmt.Errorf("reading the upload of %q: %w", name, folderError(err))
	}
	if err := upstream.CheckParts(parts); err != nil {
		return fmt.Errorf("reading the upload of %q: %w", name, err)
	}

	// Check each part, and note where it ends in the object.
	joined := &joinedParts{backend: b, id: id, parts: parts}
	var size int64
	for _, part := range parts {
		file, info, err := b.openPart(id, part)
		if err != nil {
			return fmt.Errorf("reading the upload of %q: %w", name, folderError(err))
		}
		_ = file.Close() // read-only, so nothing can be lost

		size += info.Size
		joined.ends = append(joined.ends, size)
	}
	return use(io.NewSectionReader(joined, 0, size), meta)
}

// joinedParts reads the parts of an upload as one file. It keeps no file open, because there may be 10,000 parts.
type joinedParts struct {
	backend *Backend
	id      string
	parts   []upstream.Part
	ends    []int64 // for each part, the offset after its last byte
}

func (j *joinedParts) ReadAt(p []byte, off int64) (total int, err error) {
	for total < len(p) && err == nil {
		var n int
		n, err = j.readPart(p[total:], off+int64(total))
		total += n
	}
	return total, err
}

// readPart reads from the part that contains the offset off, at most up to the end of this part.
func (j *joinedParts) readPart(p []byte, off int64) (int, error) {
	// Find the first part that ends after off.
	i, _ := slices.BinarySearch(j.ends, off+1)
	if i == len(j.parts) {
		return 0, io.EOF
	}

	file, info, err := j.backend.openPart(j.id, j.parts[i])
	if err != nil {
		return 0, err
	}
	defer file.Close()

	left := j.ends[i] - off
	return file.ReadAt(p[:min(int64(len(p)), left)], info.Size-left)
}
