package open

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/test/testfiles"
	"coffer/upstream"
	"coffer/upstream/layout"
	"coffer/upstream/s3"
)

// A read-only backend refuses each change. It does not even complete a copy that lacks the hidden files.
func TestReadOnly(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	c, err := FromConfig(config.Target{Path: dir}, nil)
	testfiles.Must(t, err)
	c.Create = true
	b, err := Connect(ctx, c)
	testfiles.Must(t, err)
	_, err = b.Put(ctx, "coffer.json", strings.NewReader("old"), 3, upstream.PutOptions{})
	testfiles.Must(t, errors.Join(err, b.Close(), os.RemoveAll(filepath.Join(dir, layout.MetaDir))))

	c, err = FromConfig(config.Target{Path: dir, ReadOnly: true}, nil)
	testfiles.Must(t, err)
	b, err = Connect(ctx, c)
	testfiles.Must(t, err)
	defer b.Close()

	_, err = b.Put(ctx, "coffer.json", strings.NewReader("new"), 3, upstream.PutOptions{})
	for name, err := range map[string]error{"Put": err, "Delete": b.Delete(ctx, "coffer.json"), "Create": b.Create(ctx)} {
		if !errors.Is(err, ErrReadOnly) {
			t.Errorf("%s returns %v", name, err)
		}
	}
	if _, ok := b.(upstream.ObjectBackend); ok {
		t.Error("the storage has the methods that copy and upload")
	}

	body, _, err := b.Get(ctx, "coffer.json", 0, -1)
	testfiles.Must(t, err)
	defer body.Close()
	if got, err := io.ReadAll(body); err != nil || string(got) != "old" {
		t.Errorf("got %q, %v", got, err)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
		t.Errorf("the folder contains %v, %v", entries, err)
	}
}

func TestReadOnlyBucket(t *testing.T) {
	for _, c := range []Config{{ReadOnly: true}, {AsOf: time.Now()}} {
		c.At = config.Location{Kind: config.KindS3}
		c.Config = s3.Config{Endpoint: "http://127.0.0.1:1", Bucket: "bucket", Retries: -1}
		c.AccessKey, c.SecretKey = "key", s3.NewSecret("secret")
		b, err := Lazy(c)
		testfiles.Must(t, err)
		if err := b.Delete(t.Context(), "object"); !errors.Is(err, ErrReadOnly) {
			t.Errorf("as of %v: got %v", c.AsOf, err)
		}
	}
}
