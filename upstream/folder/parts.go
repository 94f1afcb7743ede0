package folder

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"coffer/upstream"
	"coffer/upstream/layout"
)

const partsFolder = layout.MetaDir + "/parts"

// A multipart upload is stored in .coffer/parts/ID. The file "upload" holds the object's name and metadata, and the
// parts are named "00001" and so on.

// StartMultipart implements [upstream.ObjectBackend]. It creates a directory for the parts, and stores the object's
// name and metadata there in a file called "upload".
func (b *Backend) StartMultipart(ctx context.Context, name string, o upstream.PutOptions) (_ string, err error) {
	defer wrapError(&err, "starting upload of %q", name)
	if err := errors.Join(b.form.CheckWritable(), upstream.CheckName(name), upstream.CheckMeta(o.Meta), ctx.Err()); err != nil {
		return "", err
	}

	temp, _, err := b.writeTemp(o.Meta, strings.NewReader(name).WriteTo)
	if err != nil {
		return "", err
	}

	id := newUploadID()
	if err := b.root.Mkdir(partsDir(id), 0o700); err != nil {
		b.discardTemp(temp)
		return "", err
	}
	if err := b.moveIn(temp, id, "upload"); err != nil {
		return "", err
	}
	return id, b.dirs.sync(partsFolder)
}

// uploadIDSize is the number of random bytes in the ID of an upload.
const uploadIDSize = 16

func newUploadID() string {
	var id [uploadIDSize]byte
	_, _ = rand.Read(id[:]) // never fails
	return hex.EncodeToString(id[:])
}

// isUploadID reports whether id has the form that newUploadID produces, which makes it safe to use in a path.
func isUploadID(id string) bool {
	raw, err := hex.DecodeString(id)
	return err == nil && len(raw) == uploadIDSize && id == strings.ToLower(id)
}

// partsDir returns the folder of an upload.
func partsDir(id string) string { return partsFolder + "/" + id }

// moveIn moves the temporary file temp into the directory of the multipart upload id, under the file name base. On
// error, it deletes the temporary file.
func (b *Backend) moveIn(temp, id, base string) error {
	err := b.moveDurably(temp, partsDir(id), base)
	if err != nil {
		b.discardTemp(temp)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("upload is gone: %w", upstream.ErrNotExist)
	}
	return err
}

// moveDurably renames a temporary file to dir/base. The directory must already exist.
func (b *Backend) moveDurably(temp, dir, base string) error {
	d, err := b.root.Open(dir)
	if err != nil {
		return err
	}
	const ifAbsent = false
	if err := b.move(temp, d, base, ifAbsent); err != nil {
		return errors.Join(err, d.Close())
	}

	const deferred = true
	return errors.Join(b.syncRenamed(d, deferred), d.Close())
}

// readUpload returns the description of an upload and the metadata for its object, from the file "upload".
func (b *Backend) readUpload(id string) (upstream.Upload, map[string]string, error) {
	if !isUploadID(id) {
		return upstream.Upload{}, nil, fmt.Errorf("upload %.40q: %w", id, upstream.ErrNotExist)
	}

	file, info, err := b.openPath(partsDir(id)+"/upload", layout.Strict)
	if errors.Is(err, fs.ErrNotExist) {
		return upstream.Upload{}, nil, fmt.Errorf("upload %s: %w", id, cmp.Or(b.checkMounted(), upstream.ErrNotExist))
	}
	if err != nil {
		return upstream.Upload{}, nil, err
	}

	name, err := io.ReadAll(io.NewSectionReader(file, 0, min(info.Size, upstream.MaxName)))
	if err := errors.Join(err, file.Close()); err != nil {
		return upstream.Upload{}, nil, err
	}
	return upstream.Upload{Name: string(name), ID: id, Started: info.ModTime}, info.Meta, nil
}

// uploadOf returns the metadata of an upload, or an error if the upload is not for the named object.
func (b *Backend) uploadOf(name, id string) (map[string]string, error) {
	upload, meta, err := b.readUpload(id)
	if err != nil {
		return nil, err
	}
	if upload.Name != name {
		return nil, fmt.Errorf("upload %s is for another object: %w", id, upstream.ErrNotExist)
	}
	return meta, nil
}

func (b *Backend) PutPart(
	ctx context.Context, name, id string, number int, body io.Reader, size int64,
) (_ string, err error) {
	defer wrapError(&err, "putting part %d of %q", number, name)
	if number < 1 || number > upstream.MaxParts {
		return "", fmt.Errorf("invalid part number, want 1 to %d", upstream.MaxParts)
	}
	if _, err := b.uploadOf(name, id); err != nil {
		return "", err
	}

	fill := func(w io.Writer) (int64, error) { return upstream.CopyBody(ctx, w, body, size) }
	temp, info, err := b.writeTemp(nil, fill)
	if err != nil {
		return "", err
	}
	return info.ETag, b.moveIn(temp, id, partFile(number))
}

func partFile(number int) string { return fmt.Sprintf("%05d", number) }

// CompleteMultipart implements [upstream.ObjectBackend]. It copies the parts into one new file, and then removes them.
func (b *Backend) CompleteMultipart(
	ctx context.Context, name, id string, parts []upstream.Part, o upstream.PutOptions,
) (info upstream.Info, err error) {
	defer upstream.WrapError(&err, "completing upload of %q", name)

	o.Meta, err = b.uploadOf(name, id)
	if err != nil {
		return upstream.Info{}, folderError(err)
	}
	if err := upstream.CheckParts(parts); err != nil {
		return upstream.Info{}, err
	}

	info, err = b.put(ctx, name, o, func(w io.Writer) (size int64, err error) {
		for _, part := range parts {
			n, err := b.copyPart(ctx, w, id, part)
			if err != nil {
				return 0, err
			}
			size += n
		}
		return size, nil
	})
	if err != nil {
		return upstream.Info{}, err
	}

	// The object is stored. If the parts cannot be removed now, sweep removes them later.
	_ = b.discard(partsDir(id))
	return info, nil
}

// copyPart copies part p of the multipart upload id to w. It fails if the stored part's ETag differs from p.ETag.
func (b *Backend) copyPart(ctx context.Context, w io.Writer, id string, p upstream.Part) (int64, error) {
	file, info, err := b.openPart(id, p)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	return info.Size, copyRange(ctx, w, file.File, info.Size)
}

// openPart opens the file that holds part p of the multipart upload id. It fails if the stored part's ETag differs
// from p.ETag. The caller must close the file.
func (b *Backend) openPart(id string, p upstream.Part) (*objectFile, upstream.Info, error) {
	file, info, err := b.openPath(partsDir(id)+"/"+partFile(p.Number), layout.Strict)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, info, fmt.Errorf("part %d was not uploaded", p.Number)
	}
	if err != nil {
		return nil, info, err
	}

	if info.ETag != p.ETag {
		_ = file.Close() // read-only, so nothing can be lost
		return nil, info, fmt.Errorf("part %d has a different ETag", p.Number)
	}
	return file, info, nil
}

func (b *Backend) AbortMultipart(ctx context.Context, name, id string) error {
	_, err := b.uploadOf(name, id)
	if err == nil {
		err = b.discard(partsDir(id))
	}

	err = errors.Join(err, ctx.Err())
	if err != nil && !errors.Is(err, upstream.ErrNotExist) {
		return fmt.Errorf("aborting upload of %q: %w", name, folderError(err))
	}
	return nil
}

// ListMultipart implements [upstream.ObjectBackend]. Uploads of the same name are ordered by their start.
func (b *Backend) ListMultipart(ctx context.Context, prefix string, fn func(upstream.Upload) error) error {
	uploads, err := b.uploads(ctx, prefix)
	if err != nil {
		return fmt.Errorf("listing uploads: %w", folderError(err))
	}

	slices.SortFunc(uploads, func(x, y upstream.Upload) int {
		return cmp.Or(cmp.Compare(x.Name, y.Name), x.Started.Compare(y.Started))
	})
	for _, upload := range uploads {
		if err := fn(upload); err != nil {
			return err
		}
	}
	return nil
}

// uploads returns the unfinished uploads whose names start with prefix.
func (b *Backend) uploads(ctx context.Context, prefix string) ([]upstream.Upload, error) {
	entries, err := fs.ReadDir(b.root.FS(), partsFolder)
	if err != nil {
		return nil, err
	}

	var uploads []upstream.Upload
	for _, entry := range entries {
		// An upload is unreadable while it is being created or removed. If it was abandoned in that state, sweep
		// deletes it.
		upload, _, err := b.readUpload(entry.Name())
		if errors.Is(err, upstream.ErrNotExist) || errors.Is(err, upstream.ErrDamaged) {
			continue
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			return nil, err
		}

		if strings.HasPrefix(upload.Name, prefix) {
			uploads = append(uploads, upload)
		}
	}
	return uploads, nil
}
