package open

import (
	"context"
	"io"

	"coffer/upstream"
	"coffer/upstream/internal/sftp"
)

// Foreign reads the files that another program has stored in a bucket, on a server or on a cloud drive.
type Foreign interface {
	Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error)

	// List lists the files in the directory dir, which ends with a slash. It need not descend into subdirectories.
	List(ctx context.Context, dir, after string, fn func(upstream.Info) error) error

	Close() error
}

// ConnectForeign opens the storage of c, which must not be a local folder, to read another program's files.
func ConnectForeign(ctx context.Context, c Config) (Foreign, error) {
	b, err := newBackend(c)
	if err != nil {
		return nil, err
	}
	if server, ok := b.(*sftp.Backend); ok {
		return server.Plain(), nil
	}
	if err := b.Open(ctx); err != nil {
		return nil, err
	}
	return b, nil
}
