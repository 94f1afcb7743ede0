package backuptest

import (
	"bytes"
	"context"
	"io"
	"strings"
	"time"

	"coffer/backup/internal/store"
	"coffer/test/testbackend"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// Age makes all objects older.
func (f *Fixture) Age(by time.Duration) {
	m := f.Backend.(*testbackend.Memory)
	m.Lock()
	defer m.Unlock()
	for name, t := range m.Times {
		m.Times[name] = t.Add(-by)
	}
}

// Count returns the number of objects whose names start with prefix.
func (f *Fixture) Count(prefix string) (n int) {
	testfiles.Must(f.TB, f.Backend.List(context.Background(), prefix, "", func(upstream.Info) error {
		n++
		return nil
	}))
	return n
}

// PackBytes returns the size of all packs.
func (f *Fixture) PackBytes() (bytes int64) {
	testfiles.Must(f.TB, f.Backend.List(context.Background(), store.PackDir, "", func(i upstream.Info) error {
		bytes += i.Size
		return nil
	}))
	return bytes
}

// Objects reads every object in the backend.
func (f *Fixture) Objects() map[string][]byte {
	f.TB.Helper()
	out := make(map[string][]byte)
	testfiles.Must(f.TB, f.Backend.List(context.Background(), "", "", func(i upstream.Info) error {
		rc, _, err := f.Backend.Get(context.Background(), i.Name, 0, -1)
		if err != nil {
			return err
		}
		defer rc.Close()
		out[i.Name], err = io.ReadAll(rc)
		return err
	}))
	return out
}

// Put writes an object directly to the backend.
func (f *Fixture) Put(name string, b []byte) {
	f.TB.Helper()
	_, err := f.Backend.Put(context.Background(), name, bytes.NewReader(b), int64(len(b)), upstream.PutOptions{})
	testfiles.Must(f.TB, err)
}

// FolderOf returns the top-level folder of an object, such as "packs".
func FolderOf(name string) string { return strings.SplitN(name, "/", 2)[0] }
