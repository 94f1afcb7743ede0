package machine

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"
	"time"

	"coffer/upstream"
)

// staleProbeAge is the age at which a test object is considered abandoned.
const staleProbeAge = time.Hour

// ProbeObjects tests whether coffer's S3 gateway can store objects on target t. It uploads a small multipart object
// with metadata, reads it back and deletes it.
//
// On a cloud drive, a new object may stay invisible for an hour. The gateway tolerates this, so only the upload is
// tested in that case. The service exercises reads later anyway.
func ProbeObjects(ctx context.Context, t *Target) error {
	if _, err := t.identify(ctx, withoutRepair); err != nil {
		return t.Explain(err)
	}
	return probeObjects(ctx, t, t.ObjectBackend())
}

// probeObjects is [ProbeObjects] for a given backend: it stores a test object, reads it back, and deletes it.
func probeObjects(ctx context.Context, t *Target, backend upstream.ObjectBackend) error {
	name := probePrefix + strings.ToLower(rand.Text())
	content := rand.Text()
	meta := map[string]string{"test": rand.Text()}
	if err := storeInParts(ctx, backend, name, content, meta); err != nil {
		return t.Explain(fmt.Errorf("storing a test object at %q: %w", t.Name, err))
	}

	err := readBack(ctx, backend, name, content, meta)
	if err != nil && !errors.Is(err, upstream.ErrNotVisible) {
		_ = backend.Delete(ctx, name) // its error would say less than err
		return t.Explain(fmt.Errorf("reading a test object at %q: %w", t.Name, err))
	}
	if err := deleteProbes(ctx, backend, name); err != nil {
		return t.Explain(fmt.Errorf("deleting a test object at %q: %w", t.Name, err))
	}
	return nil
}

// deleteProbes deletes the named test object. On an eventually consistent backend, the object may not be visible yet,
// and is then left behind without an error. On such backends, deleteProbes also cleans up the leftovers of earlier
// runs.
func deleteProbes(ctx context.Context, b upstream.Backend, name string) error {
	if err := b.Delete(ctx, name); err != nil && !errors.Is(err, upstream.ErrNotVisible) {
		return err
	}
	if !b.EventuallyConsistent() {
		return nil
	}

	var old []string
	err := b.List(ctx, probePrefix, "", func(info upstream.Info) error {
		if time.Since(info.ModTime) > staleProbeAge {
			old = append(old, info.Name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return upstream.DeleteAll(ctx, b, old)
}

// storeInParts stores content as a multipart upload with a single part.
func storeInParts(
	ctx context.Context, backend upstream.ObjectBackend, name, content string, meta map[string]string,
) error {
	id, err := backend.StartMultipart(ctx, name, upstream.PutOptions{Meta: meta})
	if err != nil {
		return err
	}

	etag, err := backend.PutPart(ctx, name, id, 1, strings.NewReader(content), int64(len(content)))
	if err == nil {
		_, err = backend.CompleteMultipart(ctx, name, id, []upstream.Part{{Number: 1, ETag: etag}},
			upstream.PutOptions{})
	}
	if err != nil {
		_ = backend.AbortMultipart(ctx, name, id) // its error would say less than err
	}
	return err
}

// readBack returns an error unless the object has this content and this metadata.
func readBack(ctx context.Context, b upstream.Backend, name, content string, meta map[string]string) error {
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
		return errors.New("the storage returned different content")
	case !maps.Equal(info.Meta, meta):
		return errors.New("the storage does not preserve object metadata")
	}
	return nil
}
