package bucket

import (
	"context"
	"strings"

	"coffer/backup/tree"
	"coffer/internal/config"
)

// maxLookups is the number of names above which [Stat] lists the bucket instead of asking for each.
const maxLookups = 1000

// Stat describes the objects and folders that the bucket now has under the given names, as a backup would. These are paths as
// in a snapshot, with a leading slash. The result lacks those that do not exist.
func Stat(ctx context.Context, settings config.S3, bucket string, names []string) (map[string]*tree.Entry, error) {
	c, err := connect(ctx, settings, bucket, forReading)
	if err != nil {
		return nil, err
	}
	defer c.closeIdle()
	if !c.exists {
		return nil, nil
	}

	around := c.sample
	if len(names) > maxLookups {
		all, err := c.list(ctx, "")
		if err != nil {
			return nil, err
		}
		around = func(context.Context, string) (listing, error) { return all, nil }
	}

	entries := make(map[string]*tree.Entry)
	for _, name := range names {
		if name == "/" {
			entries[name] = &tree.Entry{Type: tree.Dir}
			continue
		}
		key, valid := keyOf(name)
		if !valid || key == "" {
			continue
		}
		known, err := around(ctx, key)
		if err != nil {
			return nil, err
		}

		if i, isObject := known.find(key); isObject {
			entries[name] = new(tree.Entry)
			known[i].describe(entries[name])
		} else if len(known.below(key+"/")) > 0 && !strings.HasSuffix(name, conflictSuffix) {
			entries[name] = &tree.Entry{Type: tree.Dir}
		}
	}
	return entries, nil
}
