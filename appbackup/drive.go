package appbackup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"coffer/upstream"
)

// Drive is one user's storage backend. It sees only encrypted data, sizes and times.
//
// Its methods are called from up to 32 goroutines at once. A failed request is retried five times unless the error
// matches [ErrFull], [ErrDenied], [ErrFailed] or [fs.ErrNotExist]. A canceled [Backup] call returns without waiting
// for requests in flight.
type Drive interface {
	// Put uploads an object of up to 5 MiB and returns its non-empty ID once the server has stored all of it. A drive
	// that overwrites objects may use the name as the ID; other drives may keep older objects with the same name.
	// Names consist of a-z, 0-9, "-", "." and "/". Put must not modify or retain data.
	Put(ctx context.Context, name string, data []byte) (id string, err error)

	// Get returns exactly length bytes of an object, starting at offset. The range is always non-empty and within the
	// object. If the object does not exist, the error must match [fs.ErrNotExist].
	Get(ctx context.Context, id string, offset, length int64) ([]byte, error)

	// List returns all objects in any order. The result may be up to an hour out of date, but List must fail rather
	// than return a partial result. If the drive's folder does not exist yet, it returns no objects and no error.
	List(ctx context.Context) ([]Object, error)

	// Delete deletes an object. If the object does not exist, it returns nil, or an error that matches [fs.ErrNotExist].
	Delete(ctx context.Context, id string) error
}

// SpaceReporter is a [Drive] that knows its free space. Implementing it is optional, but without it, a file that does
// not fit fills the drive again every few days.
type SpaceReporter interface {
	// Free returns the number of bytes that the drive can still store, or [math.MaxInt64] if it has no limit.
	Free(ctx context.Context) (int64, error)
}

// Object describes an object of a [Drive].
type Object struct {
	ID   string    // as returned by Put
	Name string    // as passed to Put
	Size int64     // in bytes
	Time time.Time // when the drive received it
}

// listingTTL is how long a listing is cached within one call.
const listingTTL = 10 * time.Minute

// driveBackend adapts a Drive to [upstream.Backend] for the duration of one call. It serves Head and List from a
// cached listing.
type driveBackend struct {
	drive     Drive
	policy    upstream.RetryPolicy
	onFailure func(error) // called when a request fails permanently, except for a full drive

	folder        string // prefix of all names in the drive; see [Config.User]
	reservePrefix string // prefix of the reserve's names; "" if no repository is open

	keyFiles sync.Map // from Object to []byte, until the next listing; see [driveBackend.readCached]

	mu         sync.Mutex // protects the following fields
	listedAt   time.Time
	newestTime time.Time           // of the newest object in the listing
	objects    map[string][]Object // by name, the oldest first
	recent     recentChanges
}

func newDriveBackend(drive Drive, recentFile string, onFailure func(error)) *driveBackend {
	return &driveBackend{
		drive:     drive,
		policy:    upstream.RetryPolicy{Retries: upstream.DefaultRetries},
		onFailure: onFailure,
		recent:    recentChanges{file: recentFile},
	}
}

// callDrive sends a request to the drive, retries temporary failures, and translates errors into those of package
// upstream.
func callDrive[T any](
	ctx context.Context, b *driveBackend, what string, request func() (T, error),
) (result T, err error) {
	// Limit retries even in a long task, because the phone restarts the backup when the network returns.
	failures := 0
	again := func(error) bool {
		failures++
		return failures <= b.policy.Retries
	}

	err = b.policy.Do(ctx, again, func() (err error) {
		result, err = await(ctx, request)
		if err == nil || ctx.Err() != nil {
			return cmp.Or(ctx.Err(), err)
		}
		return fmt.Errorf("%s: %w: %v", what, backendErrorKind(err), err)
	})

	// A permanent failure aborts the whole call; see [Backup.do]. A full drive is the exception, because pruning can
	// still free space.
	aborts := err != nil && !errors.Is(err, upstream.ErrFull) && !errors.Is(err, upstream.ErrNotExist)
	if aborts && ctx.Err() == nil {
		b.onFailure(err)
	}
	return result, err
}

// await returns the result of request, or returns early when ctx is done.
func await[T any](ctx context.Context, request func() (T, error)) (none T, err error) {
	if err := ctx.Err(); err != nil {
		return none, err
	}

	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = request()
		done <- err
	}()

	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

// backendErrorKind returns the error of package upstream that corresponds to an error of a [Drive]. It keeps
// [ErrFailed], which has no counterpart.
func backendErrorKind(err error) error {
	switch {
	case errors.Is(err, ErrFailed):
		return ErrFailed
	case errors.Is(err, ErrFull):
		return upstream.ErrFull
	case errors.Is(err, ErrDenied):
		return upstream.ErrDenied
	case errors.Is(err, fs.ErrNotExist):
		return upstream.ErrNotExist
	}
	return upstream.ErrUnavailable
}

// isFatal reports whether an error of a [Drive] means that no request can succeed until the user or the developer acts.
func isFatal(err error) bool { return errors.Is(err, ErrDenied) || errors.Is(err, ErrFailed) }

// temporaryUnlessFatal makes every error that is not fatal count as temporary, by keeping only its message; see
// [backendErrorKind]. This keeps a failed listing from looking like an empty drive.
func temporaryUnlessFatal(err error) error {
	if err == nil || isFatal(err) {
		return err
	}
	return errors.New(err.Error())
}

// withListing calls read with b.mu held, first refreshing the cached listing if it has expired.
func (b *driveBackend) withListing(ctx context.Context, read func()) error {
	b.mu.Lock()
	defer b.mu.Unlock()

	// Round(0) makes the comparison use the wall clock, because the monotonic clock stands still while a phone sleeps.
	if b.objects == nil || time.Since(b.listedAt.Round(0)).Abs() > listingTTL {
		if err := b.list(ctx); err != nil {
			return err
		}
	}
	read()
	return ctx.Err()
}

// invalidateListing invalidates the cached listing, so that the next request lists the drive again.
func (b *driveBackend) invalidateListing() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.listedAt = time.Time{}
}

// age returns how much older the named object is than the newest object in the drive's listing. Both times come from
// the drive's clock.
func (b *driveBackend) age(ctx context.Context, name string) (age time.Duration, err error) {
	o, err := b.newest(ctx, name)
	if err != nil {
		return 0, err
	}
	err = b.withListing(ctx, func() { age = b.newestTime.Sub(o.Time) })
	return age, err
}

// list rebuilds b.objects from a fresh listing, overlaid with this phone's recent changes. The caller must hold b.mu.
func (b *driveBackend) list(ctx context.Context) error {
	start := time.Now()
	all, err := callDrive(ctx, b, "Drive.List", func() ([]Object, error) {
		all, err := b.drive.List(ctx)
		if slices.ContainsFunc(all, func(o Object) bool { return o.ID == "" || o.Size < 0 }) {
			return nil, errors.New("an object has no ID, or a negative size")
		}
		return slices.Clone(all), temporaryUnlessFatal(err)
	})
	if err != nil {
		return err
	}

	changes, err := b.recent.load()
	if err != nil {
		return err
	}
	changes, err = b.unlistedChanges(ctx, changes, all)
	if err != nil {
		return err
	}

	// Apply objects from oldest to newest, followed by the recent changes, so that the last object under each name is
	// the current one.
	slices.SortFunc(all, func(a, b Object) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID)) })
	b.listedAt = start
	b.keyFiles.Clear()
	b.objects = make(map[string][]Object)
	for _, o := range all {
		if name, own := strings.CutPrefix(o.Name, b.folder); own {
			o.Name = name
			b.apply(change{Object: o})
		}
		b.newestTime = o.Time
	}
	for _, c := range changes {
		b.apply(c)
	}
	return nil
}

// unlistedChanges returns the recent changes needed to bring a stale drive listing up to date. These are all deletions,
// plus any uploads missing from the listing. An upload that turns out not to exist is marked as deleted, so that no
// backup relies on a lost object.
func (b *driveBackend) unlistedChanges(ctx context.Context, changes []change, listing []Object) ([]change, error) {
	// Compare only ID and size, because changes are timestamped by the phone's clock. Keep all deletions, since a
	// stale listing may still show the deleted objects.
	listed := make(map[Object]bool)
	for _, o := range listing {
		listed[Object{ID: o.ID, Size: o.Size}] = true
	}
	shown := func(c change) bool { return !c.Deleted && listed[Object{ID: c.ID, Size: c.Size}] }
	changes = slices.DeleteFunc(changes, shown)

	// Read one byte of each remaining upload. An empty object has no byte to read.
	var requests errgroup.Group
	requests.SetLimit(8)
	for i, c := range changes {
		if c.Deleted || c.Size == 0 {
			continue
		}
		requests.Go(func() error {
			_, err := b.read(ctx, c.Object, 0, 1)
			if errors.Is(err, upstream.ErrNotExist) {
				changes[i].Deleted = true
				return nil
			}
			return err
		})
	}
	return changes, requests.Wait()
}

// apply updates b.objects with an upload, which becomes the newest object under its name, or with a deletion. The
// caller must hold b.mu.
func (b *driveBackend) apply(c change) {
	b.objects[c.Name] = slices.DeleteFunc(b.objects[c.Name], func(o Object) bool { return o.ID == c.ID })
	if !c.Deleted {
		b.objects[c.Name] = append(b.objects[c.Name], c.Object)
	}
}

// record applies a completed upload or deletion to the cached listing. It also saves the change in b.recent, because
// the drive's own listings may not show it for up to an hour.
func (b *driveBackend) record(c change) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.apply(c)
	b.keyFiles.Delete(c.Object)
	return b.recent.add(c)
}

// versions returns all objects with the given name, oldest first.
func (b *driveBackend) versions(ctx context.Context, name string) (all []Object, err error) {
	if err := upstream.CheckName(name); err != nil {
		return nil, err
	}
	err = b.withListing(ctx, func() { all = slices.Clone(b.objects[name]) })
	return all, err
}

func (b *driveBackend) newest(ctx context.Context, name string) (Object, error) {
	all, err := b.versions(ctx, name)
	if err != nil {
		return Object{}, err
	}
	if len(all) == 0 {
		return Object{}, fmt.Errorf("%s: %w", name, upstream.ErrNotExist)
	}
	return all[len(all)-1], nil
}

func (o Object) info() upstream.Info {
	return upstream.Info{Name: o.Name, Size: o.Size, ModTime: o.Time, ETag: fmt.Sprint(o.ID, "-", o.Time.UnixNano())}
}

// withoutAbort calls work, during which a failed request does not abort the whole call. No other goroutine may use b.
func (b *driveBackend) withoutAbort(work func() error) error {
	onFailure := b.onFailure
	defer func() { b.onFailure = onFailure }()
	b.onFailure = func(error) {}
	return work()
}

func (b *driveBackend) Head(ctx context.Context, name string) (upstream.Info, error) {
	o, err := b.newest(ctx, name)
	return o.info(), err
}

// Put stores an object, and then deletes the older objects of this name, because a drive may keep several.
func (b *driveBackend) Put(
	ctx context.Context, name string, body io.Reader, size int64, options upstream.PutOptions,
) (upstream.Info, error) {
	if options.IfMatch != "" || options.Meta != nil {
		return upstream.Info{}, errors.ErrUnsupported
	}
	old, err := b.versions(ctx, name)
	if err != nil {
		return upstream.Info{}, err
	}
	if options.IfAbsent && len(old) > 0 {
		return upstream.Info{}, upstream.ErrExists
	}

	content, err := contentOf(ctx, body, size)
	if err != nil {
		return upstream.Info{}, err
	}
	stored, err := b.uploadUsingReserve(ctx, name, content, options)
	if err != nil {
		return upstream.Info{}, err
	}
	if err := b.record(change{Object: stored}); err != nil {
		return upstream.Info{}, err
	}

	// A drive that replaces objects gives the new one the ID of the old one.
	replaced := slices.DeleteFunc(old, func(o Object) bool { return o.ID == stored.ID })
	return stored.info(), b.remove(ctx, replaced)
}

// upload uploads an object without deleting older objects of the same name. The result is timestamped by the phone's
// clock.
func (b *driveBackend) upload(ctx context.Context, name string, content []byte) (Object, error) {
	id, err := callDrive(ctx, b, "Drive.Put of "+name, func() (string, error) {
		id, err := b.drive.Put(ctx, b.folder+name, content)
		if err == nil && id == "" {
			return "", errors.New("it returned no ID")
		}
		if errors.Is(err, ErrFull) {
			return "", err
		}
		return id, temporaryUnlessFatal(err)
	})
	return Object{ID: id, Name: name, Size: int64(len(content)), Time: time.Now()}, err
}

// contentOf returns the bytes of body. If body is already in memory, the result shares its buffer, which saves about a
// third of a backup's memory. Sharing is safe even if an upload outlives a canceled backup, because such a backup never
// reuses its buffers.
func contentOf(ctx context.Context, body io.Reader, size int64) ([]byte, error) {
	if inMemory, ok := body.(*bytes.Reader); ok && size == int64(inMemory.Len()) {
		var content sliceCapture
		_, err := inMemory.WriteTo(&content)
		return content, err
	}

	var content bytes.Buffer
	_, err := upstream.CopyBody(ctx, &content, body, size)
	return content.Bytes(), err
}

// sliceCapture captures, without copying, the slice that [bytes.Reader.WriteTo] passes to its single Write call.
type sliceCapture []byte

func (c *sliceCapture) Write(p []byte) (int, error) {
	*c = p
	return len(p), nil
}

func (b *driveBackend) Delete(ctx context.Context, name string) error {
	all, err := b.versions(ctx, name)
	if err != nil {
		return err
	}
	return b.remove(ctx, all)
}

// remove deletes objects from the drive and records the deletions. It is not an error if an object is already gone.
func (b *driveBackend) remove(ctx context.Context, objects []Object) error {
	for _, o := range objects {
		_, err := callDrive(ctx, b, "Drive.Delete of "+o.Name, func() (any, error) {
			err := b.drive.Delete(ctx, o.ID)
			if errors.Is(err, fs.ErrNotExist) {
				return nil, nil
			}
			return nil, temporaryUnlessFatal(err)
		})
		if err != nil {
			return err
		}

		// The timestamp determines when the change expires from the recent changes.
		o.Time = time.Now()
		if err := b.record(change{Object: o, Deleted: true}); err != nil {
			return err
		}
	}
	return nil
}

func (b *driveBackend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	o, err := b.newest(ctx, name)
	if err != nil {
		return nil, upstream.Info{}, err
	}

	off, n = upstream.ClipRange(off, n, o.Size)
	data, err := b.readCached(ctx, o, off, n)
	if err != nil {
		return nil, upstream.Info{}, err
	}
	return io.NopCloser(contextReader{ctx, bytes.NewReader(data)}), o.info(), nil
}

// readCached is like read, but downloads each key file only once per listing. A night needs each of them three times,
// and a download counts against the app's quota regardless of its size.
func (b *driveBackend) readCached(ctx context.Context, o Object, offset, length int64) ([]byte, error) {
	if !strings.HasSuffix(o.Name, ".json") || length != o.Size {
		return b.read(ctx, o, offset, length)
	}
	if data, ok := b.keyFiles.Load(o); ok {
		return data.([]byte), nil
	}

	data, err := b.read(ctx, o, offset, length)
	if err == nil {
		b.keyFiles.Store(o, data)
	}
	return data, err
}

// read returns length bytes of the object o, starting at offset. The range must lie within the object. A response of
// the wrong length counts as a failed request.
func (b *driveBackend) read(ctx context.Context, o Object, offset, length int64) ([]byte, error) {
	if length == 0 {
		return nil, nil
	}

	return callDrive(ctx, b, "Drive.Get of "+o.Name, func() ([]byte, error) {
		data, err := b.drive.Get(ctx, o.ID, offset, length)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil, err
		case err == nil && int64(len(data)) != length:
			return nil, fmt.Errorf("it returned %d bytes, not %d", len(data), length)
		}
		return data, temporaryUnlessFatal(err)
	})
}

// contextReader fails once ctx is done, as [upstream.Backend] requires.
type contextReader struct {
	ctx  context.Context
	data io.Reader
}

func (r contextReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.data.Read(p)
}

func (b *driveBackend) List(ctx context.Context, prefix, after string, visit func(upstream.Info) error) error {
	var found []Object
	err := b.withListing(ctx, func() {
		for name, copies := range b.objects {
			if len(copies) > 0 && name > after && strings.HasPrefix(name, prefix) {
				found = append(found, copies[len(copies)-1])
			}
		}
	})
	if err != nil {
		return err
	}

	slices.SortFunc(found, func(a, b Object) int { return strings.Compare(a.Name, b.Name) })
	for _, o := range found {
		if err := visit(o.info()); err != nil {
			return err
		}
	}
	return nil
}

// Free returns the free space in bytes, or [math.MaxInt64] if it is unknown.
func (b *driveBackend) Free(ctx context.Context) (int64, error) {
	reporter, ok := b.drive.(SpaceReporter)
	if !ok {
		return math.MaxInt64, nil
	}
	return callDrive(ctx, b, "Drive.Free", func() (int64, error) {
		free, err := reporter.Free(ctx)
		return max(free, 0), temporaryUnlessFatal(err)
	})
}

func (b *driveBackend) EventuallyConsistent() bool { return true }
func (b *driveBackend) Locker() upstream.Locker    { return nil }
func (b *driveBackend) Parity() upstream.Parity    { return nil }
func (b *driveBackend) Close() error               { return nil }
