package open

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"coffer/test/backendtest"
	"coffer/test/testbackend"
	"coffer/upstream"
)

type openBackend struct{ upstream.Backend }

func (openBackend) Open(context.Context) error   { return nil }
func (openBackend) Create(context.Context) error { return nil }

func TestMemo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stored := testbackend.New()
		b := memoized{Backend: openBackend{stored}}
		ctx := WithMemo(t.Context())
		putAll := func(content string, names ...string) {
			for _, name := range names {
				backendtest.Put(t, stored, "repo/1/"+name, []byte(content), upstream.PutOptions{})
			}
		}
		wantContent := func(ctx context.Context, name string, off int64, want string) {
			t.Helper()
			body, _, err := b.Get(ctx, "repo/1/"+name, off, -1)
			if err != nil {
				t.Fatal(err)
			}
			if got, _ := io.ReadAll(body); string(got) != want {
				t.Errorf("%s has %q, want %q", name, got, want)
			}
		}
		wantNames := func(limit int, want ...string) {
			t.Helper()
			var got []string
			err := b.List(ctx, "repo/1/snapshots/", "", func(i upstream.Info) error {
				if got = append(got, i.Name[len("repo/1/snapshots/"):]); len(got) == limit {
					return io.EOF
				}
				return nil
			})
			if (err != nil && !errors.Is(err, io.EOF)) || !slices.Equal(got, want) {
				t.Errorf("listed %q, %v, want %q", got, err, want)
			}
		}

		// Neither a part of an object nor the start of a listing passes for the whole.
		putAll("old", "snapshots/a", "snapshots/b", "index/a", "packs/a")
		wantContent(ctx, "snapshots/a", 1, "ld")
		wantContent(ctx, "snapshots/a", 0, "old")
		wantContent(ctx, "index/a", 0, "old")
		wantContent(ctx, "packs/a", 0, "old")
		wantNames(1, "a")
		wantNames(9, "a", "b")

		putAll("new", "snapshots/a", "snapshots/c", "index/a", "packs/a")
		wantContent(ctx, "snapshots/a", 1, "ld")
		wantNames(9, "a", "b")
		wantContent(ctx, "index/a", 0, "new")
		wantContent(ctx, "packs/a", 0, "new")
		wantContent(WithoutMemo(ctx), "snapshots/a", 0, "new")

		time.Sleep(memoAge)
		wantContent(ctx, "snapshots/a", 0, "new")
		wantNames(9, "a", "b", "c")
	})
}
