package objects

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sync/errgroup"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

// Conversion rewrites the files of format 1, which a [Store] refuses, in the current format. It needs no index, because each file
// describes itself and keeps its final generation. A store therefore judges the new files as it would have judged the old ones.
type Conversion struct {
	store *Store // has only a backend and keys
	epoch Epoch
	dir   string
	files []string
}

// PlanConversion lists the files of format 1.
func PlanConversion(ctx context.Context, c Config) (*Conversion, error) {
	s := &Store{backend: c.Backend, keys: c.Keys, log: c.Log}
	plan := &Conversion{store: s, epoch: c.Epoch, dir: c.Dir}
	err := c.Backend.List(ctx, s.prefix(), "", func(info upstream.Info) error {
		if _, err := s.splitName(info.Name); errors.Is(err, ErrFormat1) {
			plan.files = append(plan.files, info.Name)
		}
		return nil
	})
	return plan, err
}

// IsEmpty reports whether there is no file to convert.
func (c *Conversion) IsEmpty() bool { return len(c.files) == 0 }

// Run converts all files and reads them back, and only then deletes the originals. It can be repeated after an interruption.
func (c *Conversion) Run(ctx context.Context) error {
	group, converting := errgroup.WithContext(ctx)
	group.SetLimit(copyWorkers)
	for _, name := range c.files {
		if converting.Err() != nil {
			break
		}
		group.Go(func() error {
			err := c.convert(converting, name)
			if isDamage(err) {
				return fmt.Errorf("the file %s is damaged; restore it, or delete it to give its object up: %w", name, err)
			}
			return err
		})
	}
	if err := errors.Join(group.Wait(), ctx.Err()); err != nil {
		return err
	}

	if err := c.checkEpoch(ctx); err != nil {
		return err
	}
	return upstream.DeleteAll(ctx, c.store.backend, c.files)
}

// DiscardIndex deletes the local index, whose rows may name the old files. The store must be closed.
func (c *Conversion) DiscardIndex() error {
	return os.RemoveAll(index.Path(c.dir, c.store.keys.RepositoryID()))
}

func (c *Conversion) checkEpoch(ctx context.Context) error {
	if c.epoch == nil {
		return nil
	}
	_, _, err := c.epoch(ctx)
	return err
}

// convert stores the version in the named file under its current name.
func (c *Conversion) convert(ctx context.Context, name string) error {
	s := c.store
	info, err := s.backend.Head(ctx, name)
	if err != nil {
		return err
	}
	loc, err := c.locate(name, info)
	if err != nil {
		return err
	}
	source := s.unchangedSource(name, info)
	o, parts, err := s.readMetadata(ctx, loc, info, source)
	if err != nil {
		return err
	}
	content, err := c.open(ctx, source, info.Size)
	if err != nil {
		return err
	}
	defer content.Close()

	// The generation stays below those of later epochs, and a repeated conversion replaces its own file.
	o = o.InNewFile(o.FileGeneration | format2Bit)
	if err := c.checkEpoch(ctx); err != nil {
		return err
	}
	if err := s.sendCopy(ctx, loc, o, parts, content); err != nil {
		return err
	}
	return c.verify(ctx, loc, o)
}

// locate returns the version in a file of format 1, whose name ends with "BUCKET/KEY.oGENERATION" or "BUCKET/KEY.vVERSION.GENERATION".
func (c *Conversion) locate(name string, info upstream.Info) (location, error) {
	s := c.store
	rest, _, _ := cutGeneration(strings.TrimPrefix(name, s.prefix()))
	sealedBucket, rest, _ := strings.Cut(rest, "/")
	sealedKey, version, _ := strings.Cut(strings.TrimSuffix(rest, nullVersionTag), versionTag)

	bucket, err := s.keys.OpenBucket(sealedBucket)
	if err != nil {
		return location{}, err
	}
	key, err := s.keys.OpenFormat1Name(bucket, sealedKey, info.Meta[envelopeKey])
	if err != nil {
		return location{}, err
	}
	return s.locate(bucket, key, strings.TrimSuffix(version, "."))
}

// open returns the plaintext of a file.
func (c *Conversion) open(ctx context.Context, source seal.Source, sealedSize int64) (io.ReadCloser, error) {
	stored, err := seal.OpenObject(ctx, source, sealedSize, c.store.keys, "")
	if err != nil {
		return nil, err
	}
	return stored.NewWholeReader(ctx, sealedSize)
}

// verify reads the new file of o. A failure does not count as damage, because the original is intact.
func (c *Conversion) verify(ctx context.Context, loc location, o *index.Object) error {
	content, err := c.open(ctx, c.store.source(loc, o), o.SealedSize)
	if err == nil {
		_, err = io.Copy(io.Discard, content)
		err = errors.Join(err, content.Close())
	}
	if isDamage(err) {
		return errors.New("the target did not return the data written to it")
	}
	return err
}
