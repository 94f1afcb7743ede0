package appbackup_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"coffer/appbackup"
	"coffer/test/need"
)

// customDrive is a developer's drive in memory. It keeps objects with the same name, and works unless a test replaces
// one of its functions.
type customDrive struct {
	put    func(name string, data []byte) (string, error)
	get    func(id string, offset, length int64) ([]byte, error)
	list   func() ([]appbackup.Object, error)
	delete func(id string) error

	mu       sync.Mutex
	objects  map[string]appbackup.Object // by ID
	contents map[string][]byte           // by ID
}

func newCustomDrive() *customDrive {
	d := &customDrive{objects: make(map[string]appbackup.Object), contents: make(map[string][]byte)}
	d.put = func(name string, data []byte) (string, error) { return d.store(rand.Text(), name, data) }
	d.get = d.read
	d.list = d.all
	d.delete = d.remove
	return d
}

func (d *customDrive) store(id, name string, data []byte) (string, error) {
	d.objects[id] = appbackup.Object{ID: id, Name: name, Size: int64(len(data)), Time: time.Now()}
	d.contents[id] = data
	return id, nil
}

func (d *customDrive) read(id string, offset, length int64) ([]byte, error) {
	data, found := d.contents[id]
	if !found {
		return nil, fs.ErrNotExist
	}
	size := int64(len(data))
	return data[min(offset, size):min(offset+length, size)], nil
}

func (d *customDrive) all() ([]appbackup.Object, error) {
	return slices.Collect(maps.Values(d.objects)), nil
}

func (d *customDrive) remove(id string) error {
	if _, found := d.objects[id]; !found {
		return fs.ErrNotExist
	}
	delete(d.objects, id)
	delete(d.contents, id)
	return nil
}

// misreport changes each object of a listing.
func (d *customDrive) misreport(change func(*appbackup.Object)) {
	d.list = func() ([]appbackup.Object, error) {
		objects, err := d.all()
		for i := range objects {
			change(&objects[i])
		}
		return objects, err
	}
}

func (d *customDrive) Put(_ context.Context, name string, data []byte) (string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.put(name, data)
}

func (d *customDrive) Get(_ context.Context, id string, offset, length int64) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.get(id, offset, length)
}

func (d *customDrive) List(context.Context) ([]appbackup.Object, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.list()
}

func (d *customDrive) Delete(_ context.Context, id string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.delete(id)
}

func TestCheckDriveAcceptsGoodDrives(t *testing.T) {
	drives := map[string]func(*customDrive){
		"keeps both objects of a name": func(*customDrive) {},
		"replaces objects": func(d *customDrive) {
			d.put = func(name string, data []byte) (string, error) { return d.store(name, name, data) }
		},
		"has times in seconds": func(d *customDrive) {
			d.misreport(func(o *appbackup.Object) { o.Time = o.Time.Truncate(time.Second) })
		},
		"lists a minute late": func(d *customDrive) {
			d.list = func() ([]appbackup.Object, error) {
				objects, err := d.all()
				isNew := func(o appbackup.Object) bool { return time.Since(o.Time) < time.Minute }
				return slices.DeleteFunc(objects, isNew), err
			}
		},
		"loses the first answer for each name": func(d *customDrive) {
			seen := make(map[string]bool)
			d.put = func(name string, data []byte) (string, error) {
				id, err := d.store(rand.Text(), name, data)
				if !seen[name] {
					seen[name] = true
					return "", errors.New("timeout")
				}
				return id, err
			}
		},
	}
	for name, prepare := range drives {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				drive := newCustomDrive()
				drive.store("backup", "coffer.json", []byte("a backup"))
				drive.store("rest", "check-drive/old/many/0001", []byte("of a killed check"))
				prepare(drive)

				if err := appbackup.CheckDrive(t.Context(), drive); err != nil {
					t.Fatal(err)
				}
				if _, kept := drive.objects["backup"]; !kept || len(drive.objects) != 1 {
					t.Errorf("%d objects are left, want only the backup", len(drive.objects))
				}
			})
		})
	}
}

// badDrives are mistakes of developers, and the beginning of the error for each.
var badDrives = []struct {
	mistake string
	prepare func(*customDrive)
	want    string
}{
	{"no ID", func(d *customDrive) {
		d.put = func(name string, data []byte) (string, error) { return d.store("", name, data) }
	}, "input: Put returned no ID"},
	{"no folders", func(d *customDrive) {
		d.put = func(string, []byte) (string, error) { return "", fs.ErrNotExist }
	}, "input: Put of check-drive/"},
	{"cuts large objects", func(d *customDrive) {
		d.put = func(name string, data []byte) (string, error) {
			return d.store(name, name, data[:min(len(data), 4<<20)])
		}
	}, "input: Get returned 0 bytes"},
	{"stores text", func(d *customDrive) {
		d.put = func(name string, data []byte) (string, error) {
			return d.store(name, name, []byte(strings.ToValidUTF8(string(data), "\uFFFD")))
		}
	}, "input: Get returned different bytes"},
	{"keeps the first object of a name", func(d *customDrive) {
		d.put = func(name string, data []byte) (string, error) {
			if _, exists := d.objects[name]; exists {
				return name, nil
			}
			return d.store(name, name, data)
		}
	}, "input: List shows check-drive/"},
	{"overwrites without truncating", func(d *customDrive) {
		d.put = func(name string, data []byte) (string, error) {
			old := d.contents[name]
			return d.store(name, name, append(data, old[min(len(old), len(data)):]...))
		}
	}, "input: List shows check-drive/"},
	{"ignores the range", func(d *customDrive) {
		d.get = func(id string, _, _ int64) ([]byte, error) { return d.contents[id], nil }
	}, "input: Get returned 5242880 bytes"},
	{"ignores the offset", func(d *customDrive) {
		d.get = func(id string, _, length int64) ([]byte, error) { return d.read(id, 0, length) }
	}, "input: Get returned different bytes"},
	{"includes the end of a range", func(d *customDrive) {
		d.get = func(id string, offset, length int64) ([]byte, error) { return d.read(id, offset, length+1) }
	}, "input: Get returned 2 bytes"},
	{"reads only one buffer", func(d *customDrive) {
		d.get = func(id string, offset, length int64) ([]byte, error) { return d.read(id, offset, min(length, 8192)) }
	}, "input: Get returned 8192 bytes"},
	{"does not say what is missing", func(d *customDrive) {
		d.get = func(id string, offset, length int64) ([]byte, error) {
			if d.contents[id] == nil {
				return nil, errors.New("404")
			}
			return d.read(id, offset, length)
		}
	}, "input: Get of a deleted object"},
	{"lists only one page", func(d *customDrive) {
		d.list = func() ([]appbackup.Object, error) {
			objects, err := d.all()
			return objects[:min(len(objects), 1000)], err
		}
	}, "input: List omits 102 of 1102 names"},
	{"changes names", func(d *customDrive) {
		d.misreport(func(o *appbackup.Object) { o.Name = strings.ReplaceAll(o.Name, "/", "_") })
	}, "input: List omits 1 of 1 names"},
	{"lists other IDs", func(d *customDrive) {
		d.misreport(func(o *appbackup.Object) { o.ID = o.Name })
	}, "input: List shows check-drive/"},
	{"lists no sizes", func(d *customDrive) {
		d.misreport(func(o *appbackup.Object) { o.Size = 0 })
	}, "input: List shows check-drive/"},
	{"takes seconds for milliseconds", func(d *customDrive) {
		d.misreport(func(o *appbackup.Object) { o.Time = time.UnixMilli(o.Time.Unix()) })
	}, "input: List shows check-drive/"},
	{"lists the current time", func(d *customDrive) {
		d.misreport(func(o *appbackup.Object) { o.Time = time.Now() })
	}, "input: List shows two objects"},
	{"deletes all objects of a name", func(d *customDrive) {
		d.delete = func(id string) error {
			name := d.objects[id].Name
			for other, o := range d.objects {
				if o.Name == name {
					d.remove(other)
				}
			}
			return nil
		}
	}, "input: Get did not find"},
	{"deletes nothing", func(d *customDrive) {
		d.delete = func(string) error { return nil }
	}, "input: List still shows"},
	{"deletes to the trash", func(d *customDrive) {
		d.delete = func(id string) error {
			delete(d.objects, id)
			return nil
		}
	}, "input: Get returned an object after Delete"},
	{"cannot delete twice", func(d *customDrive) {
		d.delete = func(id string) error {
			if d.remove(id) != nil {
				return errors.New("404")
			}
			return nil
		}
	}, "input: Delete of a deleted object"},
	{"is full", func(d *customDrive) {
		d.put = func(string, []byte) (string, error) { return "", fmt.Errorf("%w: quota", appbackup.ErrFull) }
	}, "full: Put"},
	{"may not list", func(d *customDrive) {
		d.list = func() ([]appbackup.Object, error) { return nil, appbackup.ErrDenied }
	}, "denied: List"},
	{"refuses large objects", func(d *customDrive) {
		d.put = func(string, []byte) (string, error) { return "", errors.New("413") }
	}, "offline: Put of 5242880 bytes: 413"},
}

func TestCheckDriveCatchesBadDrives(t *testing.T) {
	need.Slow(t)
	for _, bad := range badDrives {
		t.Run(bad.mistake, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				drive := newCustomDrive()
				bad.prepare(drive)

				err := appbackup.CheckDrive(t.Context(), drive)
				code, _, _ := strings.Cut(bad.want, ":")
				if !errors.Is(err, appbackup.Code(code)) || !strings.HasPrefix(err.Error(), bad.want) {
					t.Errorf("got %v, want %s…", err, bad.want)
				}
			})
		})
	}
}

func TestCheckDriveCanBeCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		drive := newCustomDrive()
		drive.list = func() ([]appbackup.Object, error) { return nil, nil }
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		if err := appbackup.CheckDrive(ctx, drive); !errors.Is(err, appbackup.ErrCanceled) {
			t.Errorf("got %v, want canceled", err)
		}
	})
}
