// Package upstream defines the interface to a backend, the untrusted folder, S3 bucket or server that stores a
// target's objects.
//
// Backups need only a [Backend], which writes objects atomically and reads, lists and deletes them. The methods that
// protect data are part of that interface too, so that no implementation or wrapper can omit them. The S3 gateway
// needs the richer [ObjectBackend], which package staging can emulate on top of any Backend.
//
// Backends retry individual requests with a [RetryPolicy], so a long upload repeats only the part that failed. Every
// implementation passes the conformance tests in package backendtest.
package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"
	"time"

	"coffer/internal/errhint"
)

// CacheAge is how long a backend for which EventuallyConsistent is true may serve any request from a cache that misses
// other processes' changes.
const CacheAge = 5 * time.Second

// Backend stores objects by name. Names are 1 to [MaxName] bytes long and use "/" as the separator. Every backend
// accepts at least the characters a-z, 0-9, "-", "_", "." and "/", provided that no segment is empty or starts with
// ".".
//
// All methods are safe for concurrent use and return when ctx is done.
type Backend interface {
	// Put atomically stores body under name. size must be the exact length of body, or -1 if that is unknown; a
	// mismatch is an error. Unless o.Deferred is set, the object is durable when Put returns nil. After
	// ErrUnavailable, it may or may not exist. Put never reads body after returning.
	Put(ctx context.Context, name string, body io.Reader, size int64, o PutOptions) (Info, error)

	// Get returns a reader for n bytes at offset off, which the caller must close, and the Info of the whole object.
	// A negative n reads to the end, a negative off counts from the end, and the range is clipped to the object. The
	// reader returns io.EOF only after the last byte and never mixes two versions of an object.
	Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, Info, error)

	// Head returns the object's Info without its content.
	Head(ctx context.Context, name string) (Info, error)

	// List calls fn, in byte order, for each object whose name starts with prefix and is greater than after. It
	// includes every object that exists throughout the listing, but omits Meta. An error from fn is returned
	// unchanged.
	List(ctx context.Context, prefix, after string, fn func(Info) error) error

	// Delete removes the object, and all copies if the backend allows several
	// objects of one name. Deleting an absent object succeeds. A locked object is
	// only hidden (see [Locker]).
	Delete(ctx context.Context, name string) error

	// EventuallyConsistent reports whether listings are eventually consistent and may omit objects written in the last hour. On
	// such a backend, ModTime comes from the writer's clock.
	EventuallyConsistent() bool

	// Free returns the available space in bytes, or [math.MaxInt64] if it is unknown.
	Free(ctx context.Context) (int64, error)

	// Locker returns the object lock of the backend, or nil if objects are not locked.
	Locker() Locker

	// Parity returns the backend's protection against bad sectors, or nil if it is not a writable folder.
	Parity() Parity

	// Close releases files, connections and processes. Call it last.
	Close() error
}

// ObjectBackend is a Backend with the metadata, copies and multipart uploads that the S3 gateway needs.
type ObjectBackend interface {
	Backend

	// Copy replaces dst, which may equal src, with a copy of src that has the metadata o.Meta. It returns ErrNotExist
	// if the metadata of src does not match o.Source.
	Copy(ctx context.Context, dst, src string, o PutOptions) (Info, error)

	// StartMultipart starts a multipart upload of an object with the metadata o.Meta. The backend removes abandoned
	// uploads after a few days.
	StartMultipart(ctx context.Context, name string, o PutOptions) (id string, err error)

	// PutPart stores part number (1 to [MaxParts]) and replaces an earlier part of
	// this number. Parts may be sent in any order and concurrently. Each part
	// except the last has at least [MinPart] bytes.
	PutPart(ctx context.Context, name, id string, number int, body io.Reader, size int64) (etag string, err error)

	// CompleteMultipart joins the parts in ascending order and makes the object
	// visible, if the conditions of o hold. If the upload does not exist, the
	// error is ErrNotExist.
	CompleteMultipart(ctx context.Context, name, id string, parts []Part, o PutOptions) (Info, error)

	// AbortMultipart deletes an upload. Aborting an absent upload succeeds.
	AbortMultipart(ctx context.Context, name, id string) error

	// ListMultipart calls fn for each unfinished upload whose name starts with
	// prefix, ordered by name.
	ListMultipart(ctx context.Context, prefix string, fn func(Upload) error) error
}

// Locker manages object locks, which protect each object from deletion for a period after it is written.
type Locker interface {
	// Renew reads the lock of every stored version, even an overwritten or hidden one, of each object below prefix for
	// which needed returns true. It renews the lock for a full period if it is missing, weaker than configured or more
	// than half over. needed is not called concurrently.
	//
	// Renew returns the earliest end of these locks, or of a lock that starts now if that is earlier. A version that
	// cannot be locked does not stop the others, and makes Renew return [ErrNotLocked].
	Renew(ctx context.Context, prefix string, needed func(name string) bool) (until time.Time, err error)
}

// Limits of every Backend.
const (
	MaxName  = 1024    // bytes in a name, including the prefix of an S3 bucket
	MaxParts = 10000   // parts in an upload
	MinPart  = 5 << 20 // bytes in a part, except the last
	MaxPut   = 5 << 30 // bytes in a Put of known size, and in a part
	MaxMeta  = 2000    // bytes in the keys and values of Meta
)

// Info describes an object.
type Info struct {
	Name    string
	Size    int64             // bytes; in a listing, may include the size of Meta
	ModTime time.Time         // when it was written, by the clock of the backend
	ETag    string            // changes with every write; has no quotes; its format is not defined
	Meta    map[string]string // as given to Put; nil in a listing
}

// PutOptions are conditions and attributes of a write. Every backend accepts the
// zero value. A backend that does not support an option returns
// [errors.ErrUnsupported].
type PutOptions struct {
	// IfAbsent makes the write fail with ErrExists if the object exists. Only one of several concurrent writers
	// succeeds, except on cloud drives and S3 services without conditional writes, where the check is not atomic.
	IfAbsent bool

	// IfMatch makes the write fail with ErrExists unless the object has this ETag.
	IfMatch string

	// Meta is stored unencrypted with the object. Keys contain a-z, 0-9 and "-".
	// Values are printable ASCII without a space at either end.
	Meta map[string]string

	// Source, if not nil, is the metadata that the source of a copy must have. It identifies an encrypted object,
	// because no two have the same metadata.
	Source map[string]string

	// SizeHint is the approximate length of a body whose size is given as -1, or 0 if that is unknown too. Without it,
	// a bucket cannot choose its parts large enough for more than 156 GiB.
	SizeHint int64

	// Reserve lets a write to a full disk use the space that a folder has reserved. Set it only for small objects that
	// must be written before others can be deleted.
	Reserve bool

	// Deferred lets a disk postpone making the object durable until the next Delete or non-deferred Put. In the
	// meantime, power loss may remove the object or leave it empty.
	Deferred bool
}

// Part identifies an uploaded part by its number and the ETag that PutPart returned.
type Part struct {
	Number int
	ETag   string
}

// Upload is an unfinished multipart upload.
type Upload struct {
	Name    string
	ID      string
	Started time.Time
}

// Errors that callers test for.
var (
	// ErrNotExist means that the backend explicitly reported the object or upload as missing. It is never used for
	// timeouts or permission errors.
	ErrNotExist = errors.New("object does not exist")

	// ErrExists means that the condition of a write did not hold. Nothing was
	// written.
	ErrExists = errors.New("object exists or has changed")

	// ErrUnavailable means that the backend did not answer in time, or asked to
	// retry later. A write may have succeeded.
	ErrUnavailable = errors.New("storage is unavailable")

	// ErrNoLogin means that this process lacks something that it needs to log in, such as an access key. It is an
	// [ErrUnavailable] that is not retried, because it lasts until the user acts.
	ErrNoLogin = errhint.Reword(ErrUnavailable, "coffer cannot log in")

	// ErrDenied means that the backend does not accept the access key at all.
	ErrDenied = errors.New("the access key was rejected")

	// ErrOtherTarget means that another target is now at the address of the backend.
	ErrOtherTarget = errors.New("this folder or bucket contains another target")

	// ErrFull means that the backend has no space left. Nothing was written.
	ErrFull = errors.New("storage is full")

	// ErrTooLarge means that an object or a part exceeds the backend's limit for one request. Nothing was written.
	ErrTooLarge = errors.New("the upload is too large for the storage")

	// ErrRetrievalBlocked means that the provider has the object, but does not return it until its owner acts, for example by
	// raising a download limit. It says nothing about damage.
	ErrRetrievalBlocked = errors.New("the provider refuses to return the data")

	// ErrNotLocked means that the backend refused to lock a version of an object, or did not apply the lock.
	ErrNotLocked = errors.New("not locked")

	// ErrDamaged means that the backend returned something that cannot be the
	// object, stored fewer bytes than it received, or cannot read this object although it can read others.
	ErrDamaged = errors.New("object is damaged")
)

// CheckSource returns ErrNotExist if src is not the object that o.Source describes.
func (o PutOptions) CheckSource(src Info) error {
	if o.Source != nil && !maps.Equal(src.Meta, o.Source) {
		return fmt.Errorf("another object has this name: %w", ErrNotExist)
	}
	return nil
}

// CheckConditions returns [ErrExists] if a write's preconditions, o.IfAbsent and o.IfMatch, are not met. It uses the
// callback to look up the existing object.
func (o PutOptions) CheckConditions(head func() (Info, error)) error {
	if !o.IfAbsent && o.IfMatch == "" {
		return nil
	}

	info, err := head()
	switch {
	case errors.Is(err, ErrNotExist) && o.IfMatch == "":
		return nil
	case errors.Is(err, ErrNotExist):
		return fmt.Errorf("absent: %w", ErrExists)
	case o.IfAbsent && (err == nil || errors.Is(err, ErrDamaged)):
		return ErrExists
	case err == nil && info.ETag != o.IfMatch:
		return fmt.Errorf("ETag is %s: %w", info.ETag, ErrExists)
	}
	return err
}

// CheckName rejects names that no Backend accepts.
func CheckName(name string) error {
	if name == "" || len(name) > MaxName {
		return fmt.Errorf("object name has %d bytes, want 1 to %d", len(name), MaxName)
	}
	return nil
}

// CheckMeta returns an error if meta is too large, or contains characters that some backends would not store
// unchanged.
func CheckMeta(meta map[string]string) error {
	total := 0
	for key, value := range meta {
		if !isMetaKey(key) || !isMetaValue(value) {
			return fmt.Errorf("metadata %q: want a-z, 0-9 and - in the key, printable ASCII in the value", key)
		}
		total += len(key) + len(value)
	}

	if total > MaxMeta {
		return fmt.Errorf("metadata has %d bytes, want at most %d", total, MaxMeta)
	}
	return nil
}

// isMetaKey reports whether key consists of a-z, 0-9 and "-", and is not empty.
func isMetaKey(key string) bool {
	for _, c := range []byte(key) {
		allowed := (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '-'
		if !allowed {
			return false
		}
	}
	return key != ""
}

// isMetaValue reports whether value is printable ASCII without a space at either end.
func isMetaValue(value string) bool {
	for _, c := range []byte(value) {
		if c < ' ' || c > '~' {
			return false
		}
	}
	return strings.Trim(value, " ") == value
}

// CheckParts rejects a list of parts that no backend accepts.
func CheckParts(parts []Part) error {
	if len(parts) == 0 || len(parts) > MaxParts {
		return fmt.Errorf("%d parts, want 1 to %d", len(parts), MaxParts)
	}

	for i := 1; i < len(parts); i++ {
		if parts[i].Number <= parts[i-1].Number {
			return errors.New("part numbers are not ascending")
		}
	}
	return nil
}

// WrapError prefixes a non-nil *err with context such as `reading "name"`. It is meant to be deferred.
func WrapError(err *error, format string, args ...any) {
	if *err != nil {
		*err = fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), *err)
	}
}

// ErrNotVisible means that an object was written but is not visible yet. It wraps [ErrUnavailable].
var ErrNotVisible = errhint.Reword(ErrUnavailable, "does not show it yet")

// ErrUnresponsive means that a network share is unresponsive. It wraps [ErrUnavailable].
var ErrUnresponsive = errhint.Reword(ErrUnavailable, "the share is not responding")

// ErrDiskFailed means that a disk fails to read any file, for example because its cable was pulled. It is an
// [ErrUnavailable].
var ErrDiskFailed = errhint.With(errhint.Reword(ErrUnavailable, "the disk is not responding"),
	"Check its cable, plug it in again, and repeat the command.")

// ErrWriteProtected means that a folder's file system is read-only, which is how a kernel reacts to a failing disk.
var ErrWriteProtected = errors.New("the disk is read-only")

// ErrArchived means that an object is in an archive storage class. It is an [ErrRetrievalBlocked].
var ErrArchived = errhint.Reword(ErrRetrievalBlocked, "the provider has moved the data to archive storage")

// ArchivedHint is the remedy for [ErrArchived].
const ArchivedHint = "Nothing is lost. At the provider, restore the objects from the archive, " +
	"and remove the lifecycle rule that put them there."

// SizeLimitHint is the remedy for a server that refuses large uploads.
const SizeLimitHint = "If there is a reverse proxy, let it accept large requests. In nginx, raise client_max_body_size."

type reserveKey struct{}

// WithReserve returns a context that lets writes use half of a folder's emergency disk space. Use it for operations that
// must write before they can free space. [Backend.Free] counts the extra space when given this context.
//
// The other half stays available to [PutOptions.Reserve], so that deleting still works if the operation fails.
func WithReserve(ctx context.Context) context.Context {
	return context.WithValue(ctx, reserveKey{}, true)
}

// MayUseReserve reports whether ctx comes from [WithReserve].
func MayUseReserve(ctx context.Context) bool { return ctx.Value(reserveKey{}) != nil }
