package machine

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"

	"coffer/upstream"
)

// ProbeObjects finds out whether the S3 endpoint can use the target. It stores a small object as an upload in parts
// with metadata, reads it back, and deletes it.
func (t *Target) ProbeObjects(ctx context.Context) error {
	if _, err := t.identify(ctx, false); err != nil {
		return t.Explain(err)
	}

	store := t.ObjectStore()
	name := probeFolder + strings.ToLower(rand.Text())
	content := rand.Text()
	meta := map[string]string{"test": rand.Text()}
	if err := storeInParts(ctx, store, name, content, meta); err != nil {
		return t.Explain(fmt.Errorf("storing a test object at %q: %w", t.Name, err))
	}

	err := readBack(ctx, store, name, content, meta)
	if err != nil {
		err = fmt.Errorf("reading a test object at %q: %w", t.Name, err)
	}
	if failed := store.Delete(ctx, name); failed != nil && err == nil {
		err = fmt.Errorf("deleting a test object at %q: %w", t.Name, failed)
	}
	return t.Explain(err)
}

// storeInParts stores content as an upload with one part.
func storeInParts(ctx context.Context, store upstream.ObjectStore, name, content string, meta map[string]string) error {
	id, err := store.StartMultipart(ctx, name, upstream.PutOptions{Meta: meta})
	if err != nil {
		return err
	}

	etag, err := store.PutPart(ctx, name, id, 1, strings.NewReader(content), int64(len(content)))
	if err == nil {
		_, err = store.CompleteMultipart(ctx, name, id, []upstream.Part{{Number: 1, ETag: etag}}, upstream.PutOptions{})
	}
	if err != nil {
		_ = store.AbortMultipart(ctx, name, id) // its error would say less than err
	}
	return err
}

// readBack returns an error unless the object has this content and this metadata.
func readBack(ctx context.Context, b upstream.Bucket, name, content string, meta map[string]string) error {
	body, info, err := b.Get(ctx, name, 0, -1)
	if err != nil {
		return err
	}
	defer body.Close()

	got, err := io.ReadAll(io.LimitReader(body, int64(len(content))+1))
	switch {
	case err != nil:
		return err
	case string(got) != content:
		return errors.New("the storage returns another content")
	case !maps.Equal(info.Meta, meta):
		return errors.New("the storage does not keep the metadata of objects")
	}
	return nil
}
