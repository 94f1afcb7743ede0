package mobile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"coffer/appbackup"
)

// Drive is the backend of one user. It sees only encrypted data. Up to 32 threads call it at once.
//
// The library repeats a request that fails, unless the text of the error begins with "full:", "denied:" or "missing:".
type Drive interface {
	// Put stores an object, and returns its ID when the server has all of it. It may keep older objects of this name.
	// On iOS, data is valid only until Put returns.
	Put(name string, data []byte) (string, error)
	// Get returns exactly length bytes from offset. The range is inside the object.
	Get(objectID string, offset, length int64) ([]byte, error)
	// List adds all objects to listing, in any order. It may lack the changes of the last hour. If it cannot add all
	// objects, it must fail. If your folder does not exist yet, it adds nothing and succeeds.
	List(listing *Listing) error
	// Delete deletes an object for good.
	Delete(objectID string) error
}

// Listing collects the objects of a drive. It is safe for concurrent use.
type Listing struct {
	mu      sync.Mutex
	objects []appbackup.Object
}

// Add adds an object. size counts bytes, and unixMillis is the time of the upload.
func (l *Listing) Add(objectID, name string, size, unixMillis int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.objects = append(l.objects, appbackup.Object{ID: objectID, Name: name, Size: size, Time: time.UnixMilli(unixMillis)})
}

func (l *Listing) all() []appbackup.Object {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.objects)
}

// CheckDrive tests your Drive against the real service, with about 2,400 requests. Call it once during development. The
// error says what to change.
func CheckDrive(task *Task, drive Drive) error {
	return appbackup.CheckDrive(task.context(), adaptDrive(drive))
}

// driveAdapter makes the drive of an app an [appbackup.Drive]. It ignores the context, because a canceled call does not
// wait for its requests.
type driveAdapter struct {
	app Drive
}

func adaptDrive(app Drive) appbackup.Drive {
	switch app := app.(type) {
	case nil:
		return nil
	case *bucket:
		// Without the adapter, canceling also stops the requests.
		return app.drive
	default:
		return driveAdapter{app}
	}
}

func (a driveAdapter) Put(_ context.Context, name string, data []byte) (string, error) {
	id, err := a.app.Put(name, data)
	return id, fromApp(err)
}

func (a driveAdapter) Get(_ context.Context, id string, offset, length int64) ([]byte, error) {
	data, err := a.app.Get(id, offset, length)
	return data, fromApp(err)
}

func (a driveAdapter) List(context.Context) ([]appbackup.Object, error) {
	listing := new(Listing)
	if err := a.app.List(listing); err != nil {
		return nil, fromApp(err)
	}
	return listing.all(), nil
}

func (a driveAdapter) Delete(_ context.Context, id string) error { return fromApp(a.app.Delete(id)) }

// Bucket returns a Drive in an S3 bucket. url is https://HOST/BUCKET/PREFIX. The app's server must give each user an
// access key for only his prefix.
func Bucket(url, accessKey, secretKey string) (Drive, error) {
	return BucketWithToken(url, accessKey, secretKey, "")
}

// BucketWithToken is like Bucket, for a temporary access key with a session token.
func BucketWithToken(url, accessKey, secretKey, sessionToken string) (Drive, error) {
	drive, err := appbackup.BucketWithToken(url, accessKey, secretKey, sessionToken)
	if err != nil {
		return nil, err
	}
	return &bucket{drive}, nil
}

// bucket makes an [appbackup.Drive] a [Drive]. Its methods run only if the app wraps it in a drive of its own.
type bucket struct {
	drive appbackup.Drive
}

func (b *bucket) Put(name string, data []byte) (string, error) {
	id, err := b.drive.Put(context.Background(), name, data)
	return id, toApp(err)
}

func (b *bucket) Get(objectID string, offset, length int64) ([]byte, error) {
	data, err := b.drive.Get(context.Background(), objectID, offset, length)
	return data, toApp(err)
}

func (b *bucket) List(listing *Listing) error {
	objects, err := b.drive.List(context.Background())
	for _, o := range objects {
		listing.Add(o.ID, o.Name, o.Size, o.Time.UnixMilli())
	}
	return toApp(err)
}

func (b *bucket) Delete(objectID string) error {
	return toApp(b.drive.Delete(context.Background(), objectID))
}

// toApp is the inverse of [fromApp]. The errors of a full or denied bucket have their prefixes already.
func toApp(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("missing: %v", err)
	}
	return err
}
