package bucket

import (
	"context"
	"errors"
	"io/fs"
	"strings"

	"coffer/internal/config"
)

// FindMissing returns those of names for which the bucket now has neither an object nor a folder. They are paths as in a
// snapshot, with a leading slash.
func FindMissing(ctx context.Context, settings config.S3, bucket string, names []string) (missing []string, err error) {
	c, err := connect(ctx, settings, bucket, forReading)
	if err != nil {
		return nil, err
	}
	defer c.closeIdle()
	if !c.exists {
		return names, nil
	}

	for _, name := range names {
		if err := c.stat(ctx, name); errors.Is(err, fs.ErrNotExist) {
			missing = append(missing, name)
		} else if err != nil {
			return nil, err
		}
	}
	return missing, nil
}

// stat returns [fs.ErrNotExist] unless there is an object or a folder at a path of a snapshot.
func (c *client) stat(ctx context.Context, name string) error {
	if name == "/" {
		return nil
	}
	key, valid := keyOf(name)
	if !valid || key == "" {
		return fs.ErrNotExist
	}
	found, err := c.sample(ctx, key)
	if err != nil {
		return err
	}

	_, isObject := found.find(key)
	isFolder := len(found.below(key+"/")) > 0 && !strings.HasSuffix(name, conflictSuffix)
	if !isObject && !isFolder {
		return fs.ErrNotExist
	}
	return nil
}
