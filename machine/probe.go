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

// oldProbe is the age from which a test object belongs to no running test.
const oldProbe = time.Hour

// ProbeObjects finds out whether the S3 endpoint can use the target. It stores a small object as an upload in parts
// with metadata, reads it back, and deletes it.
//
// A cloud drive may hide the object for an hour, which the endpoint tolerates. Then only the write is tested here. The
// service still proves that the drive returns what it has stored, because it reads its claim back.
func (t *Target) ProbeObjects(ctx context.Context) error {
	if _, err := t.identify(ctx, withoutRepair); err != nil {
		return t.Explain(err)
	}
	return t.probe(ctx, t.ObjectBackend())
}

// probe is [Target.ProbeObjects] for a given backend: it stores a test object, reads it back, and deletes it.
func (t *Target) probe(ctx context.Context, backend upstream.ObjectBackend) error {
	name := probeFolder + strings.ToLower(rand.Text())
	content := rand.Text()
	meta := map[string]string{"test": rand.Text()}
	if err := storeInParts(ctx, backend, name, content, meta); err != nil {
		return t.Explain(fmt.Errorf("storing a test object at %q: %w", t.Name, err))
	}

	err := readBack(ctx, backend, name, content, meta)
	if err != nil && !errors.Is(err, upstream.ErrHidden) {
		_ = backend.Delete(ctx, name) // its error would say less than err
		return t.Explain(fmt.Errorf("reading a test object at %q: %w", t.Name, err))
	}
	if err := deleteProbes(ctx, backend, name); err != nil {
		return t.Explain(fmt.Errorf("deleting a test object at %q: %w", t.Name, err))
	}
	return nil
}

// deleteProbes deletes the test object with a name, unless the backend hides it. It also deletes the test objects that
// were hidden in earlier tests.
func deleteProbes(ctx context.Context, b upstream.Backend, name string) error {
	if err := b.Delete(ctx, name); err != nil && !errors.Is(err, upstream.ErrHidden) {
		return err
	}
	if !b.ListsLate() {
		return nil
	}

	var old []string
	err := b.List(ctx, probeFolder, "", func(info upstream.Info) error {
		if time.Since(info.ModTime) > oldProbe {
			old = append(old, info.Name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return upstream.DeleteAll(ctx, b, old)
}

// storeInParts stores content as an upload with one part.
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
		return errors.New("the storage returns another content")
	case !maps.Equal(info.Meta, meta):
		return errors.New("the storage does not keep the metadata of objects")
	}
	return nil
}
