package keyring

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"coffer/upstream"
)

// header begins each public file of this package.
type header struct {
	Format  string `json:"format"` // such as "coffer target"
	Version int    `json:"version"`
}

// encode returns the content of a public file.
func encode(v any) []byte {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		panic("keyring: internal error: " + err.Error())
	}
	return append(b, '\n')
}

// decode reads the result of encode into v. It returns [ErrVersion] for a file of a newer version, and bad for anything
// else.
func decode(b []byte, want header, v any, bad error) error {
	var h header
	if json.Unmarshal(b, &h) != nil || h.Format != want.Format {
		return bad
	}
	if h.Version != want.Version {
		return fmt.Errorf("%s of version %d: %w", h.Format, h.Version, ErrVersion)
	}
	if json.Unmarshal(b, v) != nil {
		return bad
	}
	if _, err := json.Marshal(v); err != nil || !bytes.Equal(encode(v), b) { // some times can be read, but not written
		return bad
	}
	return nil
}

// load reads an object of a target. It returns at most limit+1 bytes, so the caller notices an object that is too long.
func load(ctx context.Context, b upstream.Bucket, name string, limit int64) ([]byte, error) {
	r, _, err := b.Get(ctx, name, 0, limit+1)
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", name, err)
	}
	content, err := io.ReadAll(io.LimitReader(r, limit+1))
	return content, errors.Join(err, r.Close())
}

// lost reports whether err means that an object was deleted or damaged.
func lost(err error) bool {
	return errors.Is(err, upstream.ErrNotExist) || errors.Is(err, upstream.ErrDamaged)
}

func put(ctx context.Context, b upstream.Bucket, name string, data []byte, o upstream.PutOptions) error {
	if _, err := b.Put(ctx, name, bytes.NewReader(data), int64(len(data)), o); err != nil {
		return fmt.Errorf("writing %s: %w", name, err)
	}
	return nil
}
