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
	"os"
	"slices"
	"strings"

	"coffer/upstream"
	"coffer/upstream/layout"
)

const partsFolder = layout.Own + "/parts"

// An upload is the folder .coffer/parts/ID. Its file "upload" contains the name and the metadata of the
// object. "00001" is part 1.

func (f *Backend) StartMultipart(ctx context.Context, name string, o upstream.PutOptions) (_ string, err error) {
	defer explain(&err, "starting upload of %q", name)
	if err := errors.Join(upstream.CheckName(name), upstream.CheckMeta(o.Meta), ctx.Err()); err != nil {
		return "", err
	}
	temp, _, err := f.writeTemp(o.Meta, strings.NewReader(name).WriteTo)
	if err != nil {
		return "", err
	}
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails
	id := hex.EncodeToString(b[:])
	if err := f.root.Mkdir(partsDir(id), 0o700); err != nil {
		return "", err
	}
	if err := f.moveIn(temp, id, "upload"); err != nil {
		return "", err
	}
	return id, f.dirs.sync(partsFolder)
}

func partsDir(id string) string { return partsFolder + "/" + id }

// moveIn moves the temporary file temp to the folder of an upload, and names it base.
func (f *Backend) moveIn(temp, id, base string) error {
	d, err := f.root.Open(partsDir(id))
	if err == nil {
		err = f.move(temp, d, base, false)
		if err == nil {
			err = f.syncRenamed(d, true)
		}
		err = errors.Join(err, d.Close())
	}
	if err != nil {
		_ = f.discard(layout.Tmp + "/" + temp) // on an error, sweep removes it later
	}
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("upload is gone: %w", upstream.ErrNotExist)
	}
	return err
}

// upload reads what StartMultipart wrote.
func (f *Backend) upload(id string) (upstream.Upload, map[string]string, error) {
	if b, err := hex.DecodeString(id); err != nil || len(b) != 16 || id != strings.ToLower(id) {
		return upstream.Upload{}, nil, fmt.Errorf("upload %.40q: %w", id, upstream.ErrNotExist)
	}
	file, info, err := f.openPath(partsDir(id) + "/upload")
	if errors.Is(err, fs.ErrNotExist) {
		return upstream.Upload{}, nil, fmt.Errorf("upload %s: %w", id, cmp.Or(f.checkMounted(), upstream.ErrNotExist))
	}
	if err != nil {
		return upstream.Upload{}, nil, err
	}
	name, err := io.ReadAll(io.NewSectionReader(file, 0, min(info.Size, upstream.MaxName)))
	if err = errors.Join(err, file.Close()); err != nil {
		return upstream.Upload{}, nil, err
	}
	return upstream.Upload{Name: string(name), ID: id, Started: info.ModTime}, info.Meta, nil
}

// uploadOf is like [Backend.upload], but returns an error if the upload belongs to another object than name.
func (f *Backend) uploadOf(name, id string) (map[string]string, error) {
	u, meta, err := f.upload(id)
	if err == nil && u.Name != name {
		err = fmt.Errorf("upload %s is for another object: %w", id, upstream.ErrNotExist)
	}
	return meta, err
}

func (f *Backend) PutPart(ctx context.Context, name, id string, number int, body io.Reader, size int64) (_ string, err error) {
	defer explain(&err, "putting part %d of %q", number, name)
	if number < 1 || number > upstream.MaxParts {
		return "", fmt.Errorf("part number, want 1 to %d", upstream.MaxParts)
	}
	if _, err := f.uploadOf(name, id); err != nil {
		return "", err
	}
	temp, info, err := f.writeTemp(nil, func(w io.Writer) (int64, error) { return upstream.CopyBody(ctx, w, body, size) })
	if err != nil {
		return "", err
	}
	return info.ETag, f.moveIn(temp, id, partFile(number))
}

func partFile(number int) string { return fmt.Sprintf("%05d", number) }

func (f *Backend) CompleteMultipart(ctx context.Context, name, id string, parts []upstream.Part, o upstream.PutOptions) (info upstream.Info, err error) {
	defer upstream.Describe(&err, "completing upload of %q", name)
	o.Meta, err = f.uploadOf(name, id)
	if err = cmp.Or(folderError(err), upstream.CheckParts(parts)); err != nil {
		return info, err
	}
	info, err = f.put(ctx, name, o, func(w io.Writer) (total int64, err error) {
		for _, p := range parts {
			n, err := f.copyPart(ctx, w, id, p)
			if total += n; err != nil {
				return 0, err
			}
		}
		return total, nil
	})
	if err == nil {
		_ = f.discard(partsDir(id)) // the object is stored; on an error, sweep removes the parts later
	}
	return info, err
}

// copyPart writes a part to w, if it has the ETag of p.
func (f *Backend) copyPart(ctx context.Context, w io.Writer, id string, p upstream.Part) (int64, error) {
	file, info, err := f.openPart(id, p)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	return info.Size, copyRange(ctx, w, file, info.Size)
}

// openPart opens the file of a part, if it has the ETag of p. The caller closes it.
func (f *Backend) openPart(id string, p upstream.Part) (*os.File, upstream.Info, error) {
	file, info, err := f.openPath(partsDir(id) + "/" + partFile(p.Number))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, info, fmt.Errorf("part %d was not uploaded", p.Number)
	}
	if err != nil {
		return nil, info, err
	}

	if info.ETag != p.ETag {
		_ = file.Close() // only read
		return nil, info, fmt.Errorf("part %d has another ETag", p.Number)
	}
	return file, info, nil
}

func (f *Backend) AbortMultipart(ctx context.Context, name, id string) error {
	_, err := f.uploadOf(name, id)
	if err == nil {
		err = f.discard(partsDir(id))
	}
	if err = errors.Join(err, ctx.Err()); err != nil && !errors.Is(err, upstream.ErrNotExist) {
		return fmt.Errorf("aborting upload of %q: %w", name, folderError(err))
	}
	return nil
}

func (f *Backend) ListMultipart(ctx context.Context, prefix string, fn func(upstream.Upload) error) error {
	entries, err := fs.ReadDir(f.root.FS(), partsFolder)
	if err != nil {
		return fmt.Errorf("listing uploads: %w", folderError(err))
	}
	var uploads []upstream.Upload
	for _, e := range entries {
		u, _, err := f.upload(e.Name())
		if errors.Is(err, upstream.ErrNotExist) || errors.Is(err, upstream.ErrDamaged) {
			continue // the upload has just begun or ended; sweep removes abandoned uploads
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			return fmt.Errorf("listing uploads: %w", folderError(err))
		}
		if strings.HasPrefix(u.Name, prefix) {
			uploads = append(uploads, u)
		}
	}
	slices.SortFunc(uploads, func(a, b upstream.Upload) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), a.Started.Compare(b.Started))
	})
	for _, u := range uploads {
		if err := fn(u); err != nil {
			return err
		}
	}
	return nil
}
