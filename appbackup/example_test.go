package appbackup_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"sync"
	"time"

	"coffer/appbackup"
)

// A user turns the backup on, loses their phone, and restores their notebook on a new one.
func Example() {
	ctx := context.Background()
	drive := new(memoryDrive)
	dir, err := os.MkdirTemp("", "phones")
	exitOn(err)
	defer os.RemoveAll(dir)

	old := openPhone(filepath.Join(dir, "old"), drive, &notebook{text: "Buy milk."})
	key, err := old.NewKey(ctx)
	exitOn(err)
	exitOn(old.TurnOnWithKey(ctx, key))
	exitOn(old.Run(ctx))

	restored := new(notebook)
	next := openPhone(filepath.Join(dir, "new"), drive, restored)
	exitOn(next.UnlockWithKey(ctx, key))
	exitOn(next.Restore(ctx, appbackup.RestoreOptions{}))
	fmt.Println(restored.text)

	if err := old.Run(ctx); errors.Is(err, appbackup.ErrNotOwner) {
		fmt.Println(err)
	}
	// Output:
	// Buy milk.
	// not-owner: another phone has restored this backup
}

// An app chooses its screen by the code of an error. Here, the user mistypes the key that they have written down.
func ExampleCode() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "phone")
	exitOn(err)
	defer os.RemoveAll(dir)

	phone := openPhone(dir, new(memoryDrive), new(notebook))
	_, err = phone.NewKey(ctx)
	exitOn(err)

	err = phone.TurnOnWithKey(ctx, "1J54-NH85")
	if code, ok := errors.AsType[appbackup.Code](err); ok {
		fmt.Println(code)
	}
	// Output: input
}

// A user has lost both their phone and their key. They delete the old backup, so that they can start a new one.
func ExampleBackup_Delete() {
	ctx := context.Background()
	drive := new(memoryDrive)
	dir, err := os.MkdirTemp("", "phones")
	exitOn(err)
	defer os.RemoveAll(dir)

	lost := openPhone(filepath.Join(dir, "lost"), drive, new(notebook))
	lostKey, err := lost.NewKey(ctx)
	exitOn(err)
	exitOn(lost.TurnOnWithKey(ctx, lostKey))

	next := openPhone(filepath.Join(dir, "new"), drive, new(notebook))
	key, err := next.NewKey(ctx)
	exitOn(err)
	fmt.Println(next.TurnOnWithKey(ctx, key))

	found, err := next.Find(ctx)
	exitOn(err)
	exitOn(next.Delete(ctx, found.ID))
	exitOn(next.TurnOnWithKey(ctx, key))

	status, err := next.Status()
	exitOn(err)
	fmt.Println(status.State)
	// Output:
	// exists: the drive already has a backup
	// on
}

func openPhone(stateDir string, drive appbackup.Drive, data appbackup.Data) *appbackup.Backup {
	// A real app creates this key once, and keeps it in the Keystore or the Keychain.
	deviceKey := make([]byte, 32)
	rand.Read(deviceKey)

	backup, err := appbackup.Open(appbackup.Config{StateDir: stateDir, DeviceKey: deviceKey, Drive: drive, Data: data})
	exitOn(err)
	return backup
}

func exitOn(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// notebook is the data of the app.
type notebook struct{ text string }

func (n *notebook) Export(_ context.Context, dir string) error {
	return os.WriteFile(filepath.Join(dir, "notebook"), []byte(n.text), 0o600)
}

func (n *notebook) Import(_ context.Context, dir string) error {
	text, err := os.ReadFile(filepath.Join(dir, "notebook"))
	n.text = string(text)
	return err
}

// memoryDrive stands for the user's cloud drive. The ID of an object is its name.
type memoryDrive struct{ objects sync.Map }

type memoryObject struct {
	appbackup.Object
	data string
}

func (d *memoryDrive) Put(_ context.Context, name string, data []byte) (string, error) {
	object := appbackup.Object{ID: name, Name: name, Size: int64(len(data)), Time: time.Now()}
	d.objects.Store(name, memoryObject{object, string(data)})
	return name, nil
}

func (d *memoryDrive) Get(_ context.Context, id string, offset, length int64) ([]byte, error) {
	object, ok := d.objects.Load(id)
	if !ok {
		return nil, fs.ErrNotExist
	}
	return []byte(object.(memoryObject).data[offset : offset+length]), nil
}

func (d *memoryDrive) List(context.Context) (all []appbackup.Object, err error) {
	for _, object := range d.objects.Range {
		all = append(all, object.(memoryObject).Object)
	}
	return all, nil
}

func (d *memoryDrive) Delete(_ context.Context, id string) error {
	d.objects.Delete(id)
	return nil
}
