// Package testbackend provides an in-memory backend for tests that make many requests.
package testbackend

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/upstream"
)

// Defaults provides default Backend methods for embedding: listings are never stale, and there is no object lock.
type Defaults struct{}

func (Defaults) EventuallyConsistent() bool { return false }
func (Defaults) Locker() upstream.Locker    { return nil }
func (Defaults) Parity() upstream.Parity    { return nil }
func (Defaults) Close() error               { return nil }

func (Defaults) Free(context.Context) (int64, error) { return math.MaxInt64, nil }

// Memory is a Backend in memory. It is faster than files.
type Memory struct {
	Defaults
	sync.Mutex // protects the maps
	Objects    map[string][]byte
	Times      map[string]time.Time
}

// New returns an empty backend.
func New() *Memory {
	return &Memory{Objects: make(map[string][]byte), Times: make(map[string]time.Time)}
}

func (m *Memory) info(name string) upstream.Info {
	return upstream.Info{Name: name, Size: int64(len(m.Objects[name])), ModTime: m.Times[name]}
}

func (m *Memory) Put(_ context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	b, err := io.ReadAll(body)
	if err != nil || int64(len(b)) != size {
		return upstream.Info{}, fmt.Errorf("putting %q: %d of %d bytes: %w", name, len(b), size, err)
	}
	m.Lock()
	defer m.Unlock()
	if _, ok := m.Objects[name]; ok && o.IfAbsent {
		return upstream.Info{}, fmt.Errorf("putting %q: %w", name, upstream.ErrExists)
	}
	m.Objects[name], m.Times[name] = b, time.Now()
	return m.info(name), nil
}

func (m *Memory) Get(_ context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	m.Lock()
	defer m.Unlock()
	b, ok := m.Objects[name]
	if !ok {
		return nil, upstream.Info{}, fmt.Errorf("getting %q: %w", name, upstream.ErrNotExist)
	}
	if off < 0 {
		off = max(0, int64(len(b))+off)
	}
	b = b[min(off, int64(len(b))):]
	if n >= 0 {
		b = b[:min(n, int64(len(b)))]
	}
	return io.NopCloser(bytes.NewReader(b)), m.info(name), nil
}

func (m *Memory) Head(_ context.Context, name string) (upstream.Info, error) {
	m.Lock()
	defer m.Unlock()
	if _, ok := m.Objects[name]; !ok {
		return upstream.Info{}, fmt.Errorf("looking at %q: %w", name, upstream.ErrNotExist)
	}
	return m.info(name), nil
}

func (m *Memory) List(_ context.Context, prefix, after string, fn func(upstream.Info) error) error {
	m.Lock()
	var list []upstream.Info
	for _, name := range slices.Sorted(maps.Keys(m.Objects)) {
		if strings.HasPrefix(name, prefix) && name > after {
			list = append(list, m.info(name))
		}
	}
	m.Unlock()
	for _, i := range list {
		if err := fn(i); err != nil {
			return err
		}
	}
	return nil
}

func (m *Memory) Delete(_ context.Context, name string) error {
	m.Lock()
	defer m.Unlock()
	delete(m.Objects, name)
	delete(m.Times, name)
	return nil
}

// State returns a copy of all objects, for Restore.
func (m *Memory) State() map[string][]byte {
	m.Lock()
	defer m.Unlock()
	return maps.Clone(m.Objects)
}

// Restore replaces all objects.
func (m *Memory) Restore(old map[string][]byte) {
	m.Lock()
	defer m.Unlock()
	m.Objects = maps.Clone(old)
}

// Infos lists all objects.
func (m *Memory) Infos() []upstream.Info {
	list := []upstream.Info{}
	m.List(context.Background(), "", "", func(i upstream.Info) error { list = append(list, i); return nil })
	return list
}
