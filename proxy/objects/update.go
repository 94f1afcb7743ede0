package objects

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"coffer/proxy/internal/index"
	"coffer/seal"
)

// SetHeaders replaces the headers of the object version v with change(oldHeaders). The callback must not modify its
// argument. The version keeps its ID, its time and its place among the versions of its key.
func (s *Store) SetHeaders(ctx context.Context, v *Version, change func(map[string]string) map[string]string) error {
	return s.updateVersion(ctx, v, func() error {
		headers := change(v.Object.Headers)
		if maps.Equal(headers, v.Object.Headers) {
			return nil
		}
		return s.storeHeaders(ctx, v, headers)
	})
}

// updateVersion locks the key of v, brings v.Object up to date and calls do, unless the version is gone or lost.
func (s *Store) updateVersion(ctx context.Context, v *Version, do func() error) error {
	return s.locked(ctx, v.loc, func() error {
		old, err := s.index.Version(v.loc.bucket, v.loc.key, v.Object.VersionID())
		switch {
		case err != nil:
			return err
		case old == nil || old.DeleteMarker:
			return ErrNoKey
		case old.Lost:
			return fmt.Errorf("the version is lost: %w", seal.ErrCorrupt)
		}

		// Another client may have replaced the version. [Store.Recheck] needs the one that was read.
		v.Object = old
		return do()
	})
}

// storeHeaders gives v other headers. The caller must hold the key's lock and have called resolve.
func (s *Store) storeHeaders(ctx context.Context, v *Version, headers map[string]string) error {
	if !s.usesAttributeFile(v.Bucket, v.Object) {
		return s.rewrite(ctx, v, headers)
	}
	attributes := v.Object.Attributes()
	attributes.Headers = headers
	_, err := s.putAttributes(ctx, v.loc, v.Object, attributes)
	return err
}

// rewrite stores v in a new file with the given headers. The caller must hold the key's lock and have called resolve.
func (s *Store) rewrite(ctx context.Context, v *Version, headers map[string]string) error {
	parts, err := s.Parts(v)
	if err != nil {
		return err
	}
	generation, err := s.index.NextGeneration()
	if err != nil {
		return err
	}
	o := v.Object.InNewFile(generation)
	o.Headers = headers

	return s.writeVersion(ctx, v.loc, v.Object, o, parts, func(ctx context.Context) error {
		err := s.copyFile(ctx, v, v.loc, o)
		if !errors.Is(err, seal.ErrTooLarge) {
			return err
		}
		return s.reencrypt(ctx, v, o, parts)
	})
}

// reencrypt downloads the content of v, re-encrypts it and uploads it as the backend file of o. It is the fallback
// when o's attributes are too large for the metadata of a server-side copy.
func (s *Store) reencrypt(ctx context.Context, v *Version, o *index.Object, parts []seal.PartInfo) error {
	content, err := s.Open(ctx, v, 0, o.Size)
	if err != nil {
		return err
	}
	defer content.Close()
	return s.sendCopy(ctx, v.loc, o, parts, content)
}
