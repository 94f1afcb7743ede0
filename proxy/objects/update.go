package objects

import (
	"context"
	"errors"
	"io"
	"maps"

	"coffer/proxy/index"
	"coffer/seal"
	"coffer/upstream"
)

// Update changes the attributes of a version in place. The storage copies the object onto itself with a new envelope,
// so no data is sent unless the attributes are too large for an envelope.
func (s *Store) Update(ctx context.Context, v *Version, change func(*index.Object) error) error {
	return s.locked(ctx, v.at, func() error { return s.update(ctx, v, change) })
}

func (s *Store) update(ctx context.Context, v *Version, change func(*index.Object) error) error {
	now, err := s.ix.Version(v.at.bucket, v.at.key, v.Object.VersionID())
	if err != nil {
		return err
	}
	if now == nil {
		return ErrNoKey
	}
	o := *now
	if err := change(&o); err != nil {
		return err
	}
	parts, err := s.ix.Parts(v.at.bucket, v.at.key, now)
	if err != nil {
		return err
	}
	if o.Envelope, err = s.ix.Next(); err != nil {
		return err
	}
	return s.write(ctx, v.at, false, func(ctx context.Context) error {
		return s.rewrite(ctx, v.at, now, &o, parts)
	}, func(c *index.Change) { c.ReplaceObject(v.at.bucket, v.at.key, now, &o, parts) })
}

// rewrite replaces the attributes of a stored object. now describes the stored object, and o contains the new
// attributes.
func (s *Store) rewrite(ctx context.Context, at location, now, o *index.Object, parts []seal.Part) error {
	options, err := s.options(at, o, true)
	inFooter := errors.Is(err, seal.ErrTooLarge)
	if inFooter {
		options, err = s.options(at, o, false)
	}
	if err != nil {
		return err
	}
	info, err := s.whole(ctx, at, now)
	if err != nil {
		return err
	}
	e, err := s.openEnvelope(at, info)
	if err != nil {
		return err
	}
	if inFooter && (e.Replaced || !maps.Equal(o.Tags, now.Tags)) { // the footer does not have the attributes of o
		o.Sealed, err = s.replaceFooter(ctx, at, now, o, parts, options)
		return err
	}
	options.Source = info.Meta
	_, err = s.storage.Copy(ctx, at.name, at.name, options)
	return err
}

// replaceFooter writes the stored object again, with the attributes of o in its footer, and returns its size. It
// verifies the content that it copies, because an error of one request must not damage an intact object.
func (s *Store) replaceFooter(ctx context.Context, at location, now, o *index.Object, parts []seal.Part, options upstream.PutOptions) (int64, error) {
	key, err := seal.OpenObjectKey(s.keys, o.Header, "")
	if err != nil {
		return 0, err
	}
	footer, err := key.Footer(parts, record(at, o))
	if err != nil {
		return 0, err
	}
	size := int64(len(footer))
	for _, part := range parts {
		size += part.Sealed()
	}
	declared := size
	if size > onePut {
		declared = -1
	}
	up := startTransfer(func(body io.Reader) error {
		_, err := s.storage.Put(ctx, at.name, body, declared, options)
		return err
	})
	src := s.source(at, now)
	object, err := key.Object(func(ctx context.Context, off, n int64) (io.ReadCloser, error) {
		body, err := src(ctx, off, n)
		if err != nil {
			return nil, err
		}
		return teeBody{io.TeeReader(body, up), body}, nil
	}, parts, seal.Record{})
	if err == nil {
		err = readAll(ctx, object)
	}
	if err == nil {
		_, err = up.Write(footer)
	}
	if err != nil {
		return 0, up.abort(err)
	}
	return size, up.close()
}

type teeBody struct {
	io.Reader
	io.Closer
}

func readAll(ctx context.Context, object *seal.Object) error {
	r, err := object.NewReader(ctx, 0, -1)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(io.Discard, r)
	return err
}
