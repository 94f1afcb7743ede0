package mobile_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"coffer/appbackup/mobile"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/upstream/s3"
)

// cloud is a drive in memory. Like a drive in Java, it has no context, and its errors are only texts.
type cloud struct {
	objects sync.Map // *cloudObject by name

	// hook is atomic, because a request may outlive the call that has sent it.
	hook atomic.Pointer[func() error]
}

// beforePut sets a function that may block each Put, or return its error.
func (c *cloud) beforePut(hook func() error) { c.hook.Store(&hook) }

type cloudObject struct {
	data   []byte
	stored time.Time
}

func (c *cloud) Put(name string, data []byte) (string, error) {
	if hook := c.hook.Load(); hook != nil {
		if err := (*hook)(); err != nil {
			return "", err
		}
	}
	c.objects.Store(name, &cloudObject{bytes.Clone(data), time.Now()})
	return name, nil
}

func (c *cloud) Get(id string, offset, length int64) ([]byte, error) {
	object, found := c.objects.Load(id)
	if !found {
		return nil, errors.New("missing: " + id)
	}
	return bytes.Clone(object.(*cloudObject).data[offset : offset+length]), nil
}

func (c *cloud) List(listing *mobile.Listing) error {
	for key, value := range c.objects.Range {
		name, object := key.(string), value.(*cloudObject)
		listing.Add(name, name, int64(len(object.data)), object.stored.UnixMilli())
	}
	return nil
}

func (c *cloud) Delete(id string) error {
	if _, found := c.objects.LoadAndDelete(id); !found {
		return errors.New("missing: " + id)
	}
	return nil
}

// phone is an app whose data is one text.
type phone struct {
	*mobile.Backup
	text        string
	exportError error
}

func (p *phone) status(t *testing.T) mobile.Status {
	status, err := p.Status()
	testfiles.Must(t, err)
	return *status
}

func (p *phone) ExportTo(dir string) error {
	if p.exportError != nil {
		return p.exportError
	}
	return os.WriteFile(filepath.Join(dir, "text"), []byte(p.text), 0o600)
}

func (p *phone) ImportFrom(dir string) error {
	text, err := os.ReadFile(filepath.Join(dir, "text"))
	p.text = string(text)
	return err
}

func newDeviceKey() []byte {
	key := make([]byte, 32)
	rand.Read(key)
	return key
}

func newPhone(t *testing.T, drive mobile.Drive) *phone {
	p := new(phone)
	deviceKey := newDeviceKey()
	backup, err := mobile.Open(t.TempDir(), deviceKey, drive, p, "", nil, "", nil)
	testfiles.Must(t, err)
	p.Backup = backup

	// A binding frees the bytes after the call.
	clear(deviceKey)
	return p
}

// firstPhone returns a phone that has backed up "Monday", and its key.
func firstPhone(t *testing.T, drive mobile.Drive) (*phone, string) {
	p := newPhone(t, drive)
	key, err := p.KeyToShow(nil)
	testfiles.Must(t, err)
	testfiles.Must(t, p.TurnOnWithKey(nil, key))
	p.text = "Monday"
	testfiles.Must(t, p.Run(mobile.NewTask()))
	return p, key
}

func wantCode(t *testing.T, err error, code string) {
	t.Helper()
	if err == nil || !strings.HasPrefix(err.Error(), code+": ") {
		t.Errorf("got %v, want %s", err, code)
	}
}

func TestBackupAndRestore(t *testing.T) {
	drive := new(cloud)
	began := time.Now().UnixMilli()
	old, key := firstPhone(t, drive)
	monday := old.status(t)
	if monday.State != mobile.StateOn || monday.LastBackupUnixMillis < began || monday.Done == 0 || monday.Total == 0 {
		t.Errorf("after a backup: %+v", monday)
	}
	time.Sleep(2 * time.Millisecond)
	old.text = "Tuesday"
	testfiles.Must(t, old.Run(nil))

	next := newPhone(t, drive)
	if status := next.status(t); status != (mobile.Status{State: mobile.StateOff}) {
		t.Errorf("a new phone: %+v", status)
	}
	found, err := next.Find(nil)
	testfiles.Must(t, err)
	if found.HasPassword || found.InOtherDrive || found.Size == 0 || found.UnixMillis < began {
		t.Errorf("found %+v", found)
	}

	restore := func(beforeUnixMillis int64, want string) {
		testfiles.Must(t, next.UnlockWithKey(nil, key))
		if state := next.status(t).State; state != mobile.StateRestoring {
			t.Errorf("after unlocking: %s", state)
		}
		testfiles.Must(t, next.Restore(nil, beforeUnixMillis, false, false))
		if next.text != want {
			t.Errorf("restored %q, want %q", next.text, want)
		}
	}
	restore(0, "Tuesday")
	testfiles.Must(t, next.TurnOff(nil))
	restore(monday.LastBackupUnixMillis+1, "Monday")
	wantCode(t, old.Run(nil), "not-owner")

	testfiles.Must(t, next.Delete(nil, found.ID))
	_, err = next.Find(nil)
	wantCode(t, err, "no-backup")
}

func TestNullArguments(t *testing.T) {
	_, err := mobile.Open(t.TempDir(), newDeviceKey(), nil, new(phone), "", nil, "", nil)
	wantCode(t, err, "input")
	_, err = mobile.Open(t.TempDir(), newDeviceKey(), new(cloud), nil, "", nil, "", nil)
	wantCode(t, err, "input")
	_, err = mobile.Open(t.TempDir(), nil, new(cloud), new(phone), "", nil, "", nil)
	wantCode(t, err, "input")
	_, err = mobile.GoogleDrive(nil)
	wantCode(t, err, "input")
	wantCode(t, mobile.CheckDrive(nil, nil), "input")
	wantCode(t, newPhone(t, new(cloud)).TurnOnWithPassword(nil, "lemon harbour quiet nine"), "input")
}

func TestOptions(t *testing.T) {
	drive := new(cloud)
	firstPhone(t, drive)
	other, err := mobile.Open(t.TempDir(), newDeviceKey(), drive, new(phone), "", nil, "", &mobile.Options{User: "ben"})
	testfiles.Must(t, err)
	_, err = other.Find(nil)
	wantCode(t, err, "no-backup")

	_, err = mobile.Open(t.TempDir(), newDeviceKey(), drive, new(phone), "", nil, "", &mobile.Options{RetentionHours: -1})
	wantCode(t, err, "input")
}

type signedOut struct{}

func (signedOut) Token(string) (string, error) { return "", errors.New("denied: signed out") }

func TestGoogleDriveAsksAppForToken(t *testing.T) {
	drive, err := mobile.GoogleDrive(signedOut{})
	testfiles.Must(t, err)
	_, err = newPhone(t, drive).Find(nil)
	wantCode(t, err, "denied")
}

func TestExceptionsOfTheApp(t *testing.T) {
	drive := new(cloud)
	p, _ := firstPhone(t, drive)
	for _, code := range []string{"full", "denied"} {
		drive.beforePut(func() error { return errors.New(code + ": says the provider") })
		err := p.Run(nil)
		wantCode(t, err, code)
		if err != nil && !strings.Contains(err.Error(), "says the provider") {
			t.Errorf("%v lacks the text of the app", err)
		}
	}

	// A NullPointerException may have no message.
	drive.hook.Store(nil)
	p.exportError = errors.New("")
	wantCode(t, p.Run(nil), "failed")
}

func TestCancelBeforeTheCall(t *testing.T) {
	drive := new(cloud)
	p, _ := firstPhone(t, drive)
	drive.beforePut(func() error {
		t.Error("a canceled call has sent a request")
		return nil
	})

	task := mobile.NewTask()
	task.Cancel()
	wantCode(t, p.Run(task), "canceled")
}

func TestCancelDoesNotWaitForTheDrive(t *testing.T) {
	drive := new(cloud)
	p, key := firstPhone(t, drive)
	task := mobile.NewTask()
	var hangOnce sync.Once
	drive.beforePut(func() error {
		first := false
		hangOnce.Do(func() { first = true })
		if !first {
			return nil
		}
		task.Cancel()
		<-t.Context().Done()
		return errors.New("timeout")
	})

	p.text = "Tuesday"
	wantCode(t, p.Run(task), "canceled")
	testfiles.Must(t, p.Run(nil))

	next := newPhone(t, drive)
	testfiles.Must(t, next.UnlockWithKey(nil, key))
	testfiles.Must(t, next.Restore(nil, 0, false, false))
	if next.text != "Tuesday" {
		t.Errorf("restored %q", next.text)
	}
}

func TestCheckDriveOfAnApp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		testfiles.Must(t, mobile.CheckDrive(nil, new(cloud)))
	})
}

// startBucket starts a MinIO with the bucket "chat".
func startBucket(t *testing.T) *testminio.Server {
	server := testminio.Start(t)
	_, err := s3.Open(t.Context(), s3.Config{
		Endpoint: server.Endpoint, Bucket: "chat", Create: true,
		AccessKey: server.Access, SecretKey: s3.NewSecret(server.Secret),
	})
	testfiles.Must(t, err)
	return server
}

// An app may wrap a bucket, for example to count its bytes. Then the errors must survive as texts.
func TestWrappedBucket(t *testing.T) {
	server := startBucket(t)
	type wrapper struct{ mobile.Drive }
	bucket, err := mobile.Bucket(server.Endpoint+"/chat/anna", server.Access, server.Secret)
	testfiles.Must(t, err)
	_, key := firstPhone(t, wrapper{bucket})
	next := newPhone(t, bucket)
	testfiles.Must(t, next.UnlockWithKey(nil, key))
	testfiles.Must(t, next.Restore(nil, 0, false, false))
	if next.text != "Monday" {
		t.Errorf("restored %q", next.text)
	}

	_, err = bucket.Get("absent", 0, 1)
	wantCode(t, err, "missing")
	refused, err := mobile.Bucket(server.Endpoint+"/chat/anna", server.Access, "wrong")
	testfiles.Must(t, err)
	_, err = newPhone(t, wrapper{refused}).Find(nil)
	wantCode(t, err, "denied")
}
