package upstream

import (
	"context"
	"errors"
	"fmt"
)

// ObjectsFolder returns the beginning of the names under which the S3 endpoint stores the objects of a repository.
func ObjectsFolder(repository fmt.Stringer) string { return "s3/" + repository.String() + "/" }

// HasAny reports whether b lists a name that begins with prefix.
func HasAny(ctx context.Context, b Backend, prefix string) (bool, error) {
	found := errors.New("found a file")
	err := b.List(ctx, prefix, "", func(Info) error { return found })
	if errors.Is(err, found) {
		return true, nil
	}
	return false, err
}
