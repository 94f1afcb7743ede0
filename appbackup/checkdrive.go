package appbackup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/internal/sleep"
)

const (
	// checkFolder is the prefix of all objects that [CheckDrive] creates. Backups never use it.
	checkFolder = "check-drive/"

	checkObjects  = 1100    // more than the largest page of a listing, at all known providers
	checkBytes    = 5 << 20 // the largest object
	checkParallel = 32      // requests at the same time, as in a backup
	checkAttempts = 6       // of each request

	checkListingWait = 2 * time.Minute // for stale listings to catch up
	checkClockSkew   = 24 * time.Hour  // between the drive and this device
)

// CheckDrive tests an implementation of [Drive] against the real service. It sends about 2,400 requests, so run it
// once during development rather than on users' phones.
//
// It uploads 1,100 small objects and one of 5 MiB, overwrites an object, reads ranges, verifies the listing and
// deletes the objects again, allowing two minutes for listings to catch up. It modifies only objects under
// "check-drive/", and removes any that an earlier check left behind.
//
// If the drive violates the contract, CheckDrive returns [ErrInput] with a message that says what to fix. If a
// request keeps failing, it returns [ErrOffline], [ErrFull], [ErrDenied] or [ErrFailed].
func CheckDrive(ctx context.Context, drive Drive) error {
	if drive == nil {
		return fmt.Errorf("%w: CheckDrive needs a drive", ErrInput)
	}

	ctx = withCallID(ctx)
	check := &driveCheck{drive: drive, folder: checkFolder + strings.ToLower(rand.Text()) + "/"}
	err := check.run(ctx)
	cleanupErr := check.cleanUp(ctx)
	return withCode(ctx, cmp.Or(err, cleanupErr))
}

// driveCheck is one run of [CheckDrive].
type driveCheck struct {
	drive   Drive
	folder  string    // of this run
	samples []*sample // the newest object of each name
}

// sample is an object that the check has stored.
type sample struct {
	name string
	id   string
	data []byte
}

// contractViolation returns the error for a violation of the [Drive] contract.
func contractViolation(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrInput, fmt.Sprintf(format, args...))
}

func (c *driveCheck) run(ctx context.Context) error {
	steps := []func(context.Context) error{c.checkRanges, c.checkDuplicateName, c.checkManyObjects, c.checkDelete}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// newSample returns a test object of the given size with random content. Its name is prefixed with c.folder.
func (c *driveCheck) newSample(name string, size int) *sample {
	s := &sample{name: c.folder + name, data: make([]byte, size)}
	rand.Read(s.data)
	return s
}

// checkRanges tests range reads on the drive. It uploads the largest test object and reads back its first byte, a
// middle part, its end and the whole object.
func (c *driveCheck) checkRanges(ctx context.Context) error {
	large := c.newSample("packs/ab/large", checkBytes)
	if err := c.put(ctx, large); err != nil {
		return err
	}
	c.samples = append(c.samples, large)

	ranges := []struct{ offset, length int }{{0, 1}, {1000, 3000}, {checkBytes - 16, 16}, {0, checkBytes}}
	for _, r := range ranges {
		if err := c.compareRange(ctx, large, r.offset, r.length); err != nil {
			return err
		}
	}
	return c.awaitListing(ctx)
}

// checkDuplicateName uploads two objects under the same name. The second must be listed as the newer one and survive the
// deletion of the first.
func (c *driveCheck) checkDuplicateName(ctx context.Context) error {
	older := c.newSample("twice.json", 100)
	if err := c.put(ctx, older); err != nil {
		return err
	}

	// Some drives store times in whole seconds.
	if !sleep.For(ctx, time.Second) {
		return ctx.Err()
	}
	newer := c.newSample("twice.json", 60)
	if err := c.put(ctx, newer); err != nil {
		return err
	}
	c.samples = append(c.samples, newer)
	if err := c.awaitListing(ctx); err != nil {
		return err
	}

	// A drive that overwrites in place gives both the same ID, leaving no older object to delete.
	if older.id != newer.id {
		if err := c.delete(ctx, older.id); err != nil {
			return err
		}
	}
	return c.compareRange(ctx, newer, 0, len(newer.data))
}

// checkManyObjects tests pagination by uploading, in parallel, more objects than fit on one page of a listing. It
// reads back a tenth of them and verifies that all are listed.
func (c *driveCheck) checkManyObjects(ctx context.Context) error {
	var small []*sample
	for i := range checkObjects {
		small = append(small, c.newSample(fmt.Sprintf("many/%04d", i), 16+i%16))
	}
	if err := inParallel(ctx, small, c.put); err != nil {
		return err
	}
	c.samples = append(c.samples, small...)

	err := inParallel(ctx, small[:checkObjects/10], func(ctx context.Context, s *sample) error {
		return c.compareRange(ctx, s, 0, len(s.data))
	})
	if err != nil {
		return err
	}
	return c.awaitListing(ctx)
}

// checkDelete verifies that a deleted object disappears from the listing, that Get reports it as missing, and that
// deleting it again is harmless. Freeing space and deleting a backup rely on this.
func (c *driveCheck) checkDelete(ctx context.Context) error {
	last := len(c.samples) - 1
	deleted := c.samples[last]
	c.samples = c.samples[:last]
	if err := c.delete(ctx, deleted.id); err != nil {
		return err
	}

	err := c.listUntil(ctx, func(listed map[string][]Object) error {
		if slices.ContainsFunc(listed[deleted.name], func(o Object) bool { return o.ID == deleted.id }) {
			return contractViolation("List still shows an object after Delete; leave out the trash")
		}
		return c.compareListing(listed)
	})
	if err != nil {
		return err
	}

	const remedy = `return fs.ErrNotExist, or a message that starts with "missing:"`
	_, err = c.get(ctx, deleted.id, 0, 1)
	if err == nil {
		return contractViolation("Get returned an object after Delete; delete permanently, bypassing the trash")
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return contractViolation("Get of a deleted object failed with %q; %s", err, remedy)
	}
	if err := c.delete(ctx, deleted.id); err != nil {
		return contractViolation("Delete of a deleted object failed with %q; %s", err, remedy)
	}
	return nil
}

// cleanUp deletes the objects of this check and any listed leftovers from earlier checks.
func (c *driveCheck) cleanUp(ctx context.Context) error {
	listed, err := c.list(ctx)
	if err != nil {
		return err
	}

	var ids []string
	for _, s := range c.samples {
		ids = append(ids, s.id)
	}
	for name, objects := range listed {
		if !strings.HasPrefix(name, checkFolder) {
			continue
		}
		for _, o := range objects {
			ids = append(ids, o.ID)
		}
	}
	slices.Sort(ids)
	return inParallel(ctx, slices.Compact(ids), c.delete)
}

// compareRange returns an error unless Get returns exactly this range of the sample.
func (c *driveCheck) compareRange(ctx context.Context, s *sample, offset, length int) error {
	got, err := c.get(ctx, s.id, offset, length)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return contractViolation("Get did not find %s by the ID from Put, although that ID was never deleted", s.name)
	case err != nil:
		return err
	case len(got) != length:
		return contractViolation("Get returned %d bytes for offset %d and length %d of an object with %d bytes",
			len(got), offset, length, len(s.data))
	case !bytes.Equal(got, s.data[offset:offset+length]):
		return contractViolation("Get returned different bytes than Put received for %s, at offset %d", s.name, offset)
	}
	return nil
}

// compareListing checks a listing of the drive, grouped by name, against the objects that the check has uploaded.
// Each upload must appear as the newest object under its name.
func (c *driveCheck) compareListing(listed map[string][]Object) error {
	var missing []string
	for _, s := range c.samples {
		objects := listed[s.name]
		if len(objects) == 0 {
			missing = append(missing, s.name)
			continue
		}
		if err := compareListed(s, objects); err != nil {
			return err
		}
	}

	if len(missing) > 0 {
		return contractViolation("List omits %d of %d names, such as %s; read all pages and return each name unchanged",
			len(missing), len(c.samples), missing[0])
	}
	return nil
}

// compareListed checks the objects listed under the name of the uploaded sample s. It returns an error unless s is
// the newest of them, and is listed with the right size and a plausible time.
func compareListed(s *sample, objects []Object) error {
	i := slices.IndexFunc(objects, func(o Object) bool { return o.ID == s.id })
	if i < 0 {
		return contractViolation("List shows %s with the ID %q, but Put returned %q", s.name, objects[0].ID, s.id)
	}

	listed := objects[i]
	// A retried Put may leave a harmless duplicate, recognizable by its size.
	hidesSample := func(o Object) bool { return o.Size != listed.Size && !o.Time.Before(listed.Time) }
	switch {
	case listed.Size != int64(len(s.data)):
		return contractViolation("List shows %s with %d bytes, but Put received %d", s.name, listed.Size, len(s.data))
	case time.Since(listed.Time).Abs() > checkClockSkew:
		return contractViolation("List shows %s with the time %s; return the time of the upload, and check its unit",
			s.name, listed.Time.UTC().Format(time.RFC3339))
	case slices.ContainsFunc(objects, hidesSample):
		return contractViolation("List shows two objects called %s, but the newer one's time is not later", s.name)
	}
	return nil
}

func (c *driveCheck) awaitListing(ctx context.Context) error {
	return c.listUntil(ctx, c.compareListing)
}

// listUntil polls the listing until compare returns nil. After checkListingWait, it gives up and returns compare's
// last error.
func (c *driveCheck) listUntil(ctx context.Context, compare func(map[string][]Object) error) error {
	deadline := time.Now().Add(checkListingWait)
	for {
		listed, err := c.list(ctx)
		if err != nil {
			return err
		}
		if err := compare(listed); err == nil || time.Now().After(deadline) {
			return err
		}
		if !sleep.For(ctx, checkListingWait/12) {
			return ctx.Err()
		}
	}
}

// put stores s, and sets its ID.
func (c *driveCheck) put(ctx context.Context, s *sample) error {
	id, err := retryRequest(ctx, fmt.Sprintf("Put of %d bytes", len(s.data)), func() (string, error) {
		return c.drive.Put(ctx, s.name, bytes.Clone(s.data))
	})
	s.id = id

	switch {
	case errors.Is(err, fs.ErrNotExist):
		return contractViolation("Put of %s failed with %q; a name contains slashes, so create its folders", s.name, err)
	case err == nil && s.id == "":
		return contractViolation("Put returned no ID")
	}
	return err
}

func (c *driveCheck) get(ctx context.Context, id string, offset, length int) ([]byte, error) {
	return retryRequest(ctx, "Get", func() ([]byte, error) {
		return c.drive.Get(ctx, id, int64(offset), int64(length))
	})
}

// list returns all objects of the drive by name.
func (c *driveCheck) list(ctx context.Context) (map[string][]Object, error) {
	objects, err := retryRequest(ctx, "List", func() ([]Object, error) { return c.drive.List(ctx) })
	if errors.Is(err, fs.ErrNotExist) {
		return nil, contractViolation("List failed with %q; return an empty list for an empty drive", err)
	}

	byName := make(map[string][]Object)
	for _, o := range objects {
		byName[o.Name] = append(byName[o.Name], o)
	}
	return byName, err
}

// delete deletes an object, treating a missing object as success.
func (c *driveCheck) delete(ctx context.Context, id string) error {
	_, err := retryRequest(ctx, "Delete", func() (any, error) { return nil, c.drive.Delete(ctx, id) })
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// retryRequest calls request and retries temporary errors with backoff, since drives apply rate limits. The returned
// error matches [fs.ErrNotExist] or has a [Code].
func retryRequest[T any](ctx context.Context, method string, request func() (T, error)) (none T, err error) {
	for range sleep.Attempts(ctx, checkAttempts, 500*time.Millisecond) {
		var result T
		result, err = await(ctx, request)
		switch {
		case err == nil, errors.Is(err, fs.ErrNotExist):
			return result, err
		case errors.Is(err, ErrFull), isFatal(err):
			return none, fmt.Errorf("%w: %s: %v", codeOf(err), method, err)
		}
	}
	return none, cmp.Or(ctx.Err(), fmt.Errorf("%w: %s: %v", ErrOffline, method, err))
}

// inParallel calls fn concurrently for each item, and starts no further calls after the first error.
func inParallel[T any](ctx context.Context, items []T, fn func(context.Context, T) error) error {
	// Let requests in flight finish after an error, or they could create objects after the cleanup.
	group, failed := errgroup.WithContext(ctx)
	group.SetLimit(checkParallel)
	for _, item := range items {
		if failed.Err() != nil {
			break
		}
		group.Go(func() error { return fn(ctx, item) })
	}
	err := group.Wait()
	return cmp.Or(err, ctx.Err())
}
