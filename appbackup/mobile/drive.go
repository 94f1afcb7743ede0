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

// Drive is one user's storage backend. It sees only encrypted data, and is called from up to 32 threads at once.
//
// Failed requests are retried unless the error message starts with "full:", "denied:", "failed:" or "missing:".
type Drive interface {
	// Put uploads an object and returns its ID once the server has stored all of it. The drive may keep older objects
	// with the same name. On iOS, data is valid only until Put returns.
	Put(name string, data []byte) (string, error)
	// Get returns exactly length bytes starting at offset. The range is always within the object.
	Get(objectID string, offset, length int64) ([]byte, error)
	// List adds all objects to listing in any order. The result may be up to an hour out of date, but List must fail
	// rather than produce a partial result. If the drive's folder does not exist yet, it adds nothing and succeeds.
	List(listing *Listing) error
	// Delete permanently deletes an object.
	Delete(objectID string) error
}

// Listing collects the objects of a drive. It is safe for concurrent use.
type Listing struct {
	mu      sync.Mutex
	objects []appbackup.Object
}

// Add adds an object, given its size in bytes and its upload time.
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

// CheckDrive tests your Drive against the real service and returns an error that says what to fix. It sends about
// 2,400 requests, so run it once during development.
func CheckDrive(task *Task, drive Drive) error {
	return appbackup.CheckDrive(task.context(), adaptDrive(drive))
}

// driveAdapter adapts the app's Drive to [appbackup.Drive]. It can ignore the context, because appbackup does not
// wait for requests after cancellation.
type driveAdapter struct {
	app Drive
}

func adaptDrive(app Drive) appbackup.Drive {
	switch app := app.(type) {
	case nil:
		return nil
	case *builtinDrive:
		// Bypass the adapter so that cancellation also aborts the requests.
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

// Bucket returns a Drive backed by an S3 bucket. url has the form https://HOST/BUCKET/PREFIX. The app's server must
// give each user an access key that is restricted to their prefix.
func Bucket(url, accessKey, secretKey string) (Drive, error) {
	return BucketWithToken(url, accessKey, secretKey, "")
}

// BucketWithToken is like Bucket but takes temporary credentials.
func BucketWithToken(url, accessKey, secretKey, sessionToken string) (Drive, error) {
	drive, err := appbackup.BucketWithToken(url, accessKey, secretKey, sessionToken)
	if err != nil {
		return nil, err
	}
	return &builtinDrive{drive}, nil
}

// GoogleScope is the OAuth scope that GoogleDrive needs.
const GoogleScope = appbackup.GoogleScope

// TokenSource supplies OAuth access tokens for GoogleScope.
type TokenSource interface {
	// Token returns an access token, and is called for each call of a Backup method that uses the drive. rejected is ""
	// or a token that Google has refused, which the app must remove from its cache. If the user needs to sign in again,
	// start the error message with "denied:".
	Token(rejected string) (string, error)
}

// GoogleDrive returns a Drive that stores backups in the app's hidden folder in the user's Google Drive.
// It has never been tested against the real service.
func GoogleDrive(tokens TokenSource) (Drive, error) {
	if tokens == nil {
		return nil, fmt.Errorf("%w: GoogleDrive needs a TokenSource", appbackup.ErrInput)
	}
	return &builtinDrive{appbackup.GoogleDrive(func(ctx context.Context, rejected string) (string, error) {
		return callApp(ctx, func() (string, error) { return tokens.Token(rejected) })
	})}, nil
}

// builtinDrive adapts an [appbackup.Drive] to [Drive]. Its methods are called only if the app wraps it in a drive of its
// own.
type builtinDrive struct {
	drive appbackup.Drive
}

func (b *builtinDrive) Put(name string, data []byte) (string, error) {
	id, err := b.drive.Put(context.Background(), name, data)
	return id, toApp(err)
}

func (b *builtinDrive) Get(objectID string, offset, length int64) ([]byte, error) {
	data, err := b.drive.Get(context.Background(), objectID, offset, length)
	return data, toApp(err)
}

func (b *builtinDrive) List(listing *Listing) error {
	objects, err := b.drive.List(context.Background())
	for _, o := range objects {
		listing.Add(o.ID, o.Name, o.Size, o.Time.UnixMilli())
	}
	return toApp(err)
}

func (b *builtinDrive) Delete(objectID string) error {
	return toApp(b.drive.Delete(context.Background(), objectID))
}

// toApp adds the prefix "missing:" to a not-found error, because the app recognizes errors by their message. Other
// kinds already have their prefix. It is the inverse of [fromApp].
func toApp(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("missing: %v", err)
	}
	return err
}
