package machine

import (
	"context"
	"io"
	"strings"

	"coffer/upstream"
	"coffer/upstream/open"
)

// Fill makes t refuse new packs. Call it before the first use of t.
func Fill(t *Target) { t.backend = fullBackend{t.backend} }

type fullBackend struct{ open.Backend }

func (fullBackend) Free(context.Context) (int64, error) { return 0, nil }

func (b fullBackend) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	if strings.Contains(name, "/packs/") {
		return upstream.Info{}, upstream.ErrFull
	}
	return b.Backend.Put(ctx, name, body, size, o)
}
