package upstream

import (
	"context"
	"errors"
	"fmt"
)

// ObjectsFolder returns the prefix under which the S3 gateway stores a repository's objects.
func ObjectsFolder(repository fmt.Stringer) string { return "s3/" + repository.String() + "/" }

// HasAny reports whether b lists a name that starts with prefix.
func HasAny(ctx context.Context, b Backend, prefix string) (bool, error) {
	found := errors.New("found a file")
	err := b.List(ctx, prefix, "", func(Info) error { return found })
	if errors.Is(err, found) {
		return true, nil
	}
	return false, err
}
