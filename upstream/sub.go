package upstream

import (
	"context"
	"io"
	"strings"
	"time"
)

// Sub returns a view of b rooted at dir, which must end with a slash. Closing the view closes b.
func Sub(b Backend, dir string) Backend { return sub{b, dir} }

type sub struct {
	Backend
	dir string
}

// info makes the name in i relative to the folder.
func (s sub) info(i Info) Info {
	i.Name = strings.TrimPrefix(i.Name, s.dir)
	return i
}

func (s sub) Put(ctx context.Context, name string, body io.Reader, size int64, o PutOptions) (Info, error) {
	i, err := s.Backend.Put(ctx, s.dir+name, body, size, o)
	return s.info(i), err
}

func (s sub) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, Info, error) {
	r, i, err := s.Backend.Get(ctx, s.dir+name, off, n)
	return r, s.info(i), err
}

func (s sub) Head(ctx context.Context, name string) (Info, error) {
	i, err := s.Backend.Head(ctx, s.dir+name)
	return s.info(i), err
}

func (s sub) List(ctx context.Context, prefix, after string, fn func(Info) error) error {
	if after != "" {
		after = s.dir + after
	}
	return s.Backend.List(ctx, s.dir+prefix, after, func(i Info) error { return fn(s.info(i)) })
}

func (s sub) Delete(ctx context.Context, name string) error { return s.Backend.Delete(ctx, s.dir+name) }

func (s sub) Locker() Locker {
	if s.Backend.Locker() == nil {
		return nil
	}
	return s
}

func (s sub) Renew(ctx context.Context, prefix string, needed func(string) bool) (time.Time, error) {
	return s.Backend.Locker().Renew(ctx, s.dir+prefix, func(name string) bool {
		return needed(strings.TrimPrefix(name, s.dir))
	})
}

func (s sub) Parity() Parity {
	p := s.Backend.Parity()
	if p == nil {
		return nil
	}
	return subParity{p, s.dir}
}

type subParity struct {
	Parity
	dir string
}

func (p subParity) Verify(ctx context.Context, name string) error {
	return p.Parity.Verify(ctx, p.dir+name)
}

func (p subParity) Repair(ctx context.Context, name string) error {
	return p.Parity.Repair(ctx, p.dir+name)
}
