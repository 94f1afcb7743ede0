package appbackup

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"coffer/backup/backuptest"
)

// cloud is a Drive in memory that keeps several objects of one name, like Google Drive.
type cloud struct {
	mu       sync.Mutex
	objects  map[string]cloudObject // by ID
	requests int
	uploaded int
	quota    int64 // in bytes; 0: none

	// listingLag returns how long the drive takes to list a change of an object. It may be nil.
	listingLag func(name string) time.Duration

	omitted map[string]bool // IDs of objects that exist, but that listings leave out

	// fault runs before each request, with its number from 1. It may be nil.
	fault func(request int) error
}

type cloudObject struct {
	Object
	data     []byte
	listed   time.Time // from when on
	unlisted time.Time // not zero: the object is deleted, but is listed until then
}

// errResponseLost is a fault after which the request has its effect.
var errResponseLost = errors.New("the answer was lost")

var errNoNetwork = errors.New("no network")

func newCloud() *cloud { return &cloud{objects: make(map[string]cloudObject)} }

func (c *cloud) request(ctx context.Context, effect func() error) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	// A request that outlasts its call would make the tests depend on luck.
	if err := ctx.Err(); err != nil {
		return err
	}
	c.requests++
	var fault error
	if c.fault != nil {
		fault = c.fault(c.requests)
	}
	if fault != nil && fault != errResponseLost {
		return fault
	}
	return errors.Join(effect(), fault)
}

// setFault also begins to count the requests again.
func (c *cloud) setFault(fault func(request int) error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fault = fault
	c.requests = 0
}

func (c *cloud) listedAt(name string) time.Time {
	if c.listingLag == nil {
		return time.Now()
	}
	return time.Now().Add(c.listingLag(name))
}

func (c *cloud) Put(ctx context.Context, name string, data []byte) (string, error) {
	id := rand.Text()
	return id, c.request(ctx, func() error {
		if c.quota > 0 && c.used()+int64(len(data)) > c.quota {
			return ErrFull
		}
		stored := Object{ID: id, Name: name, Size: int64(len(data)), Time: time.Now()}
		c.objects[id] = cloudObject{Object: stored, data: bytes.Clone(data), listed: c.listedAt(name)}
		c.uploaded += len(data)
		return nil
	})
}

func (c *cloud) Get(ctx context.Context, id string, offset, length int64) (data []byte, err error) {
	err = c.request(ctx, func() error {
		o, ok := c.objects[id]
		if !ok || !o.unlisted.IsZero() {
			return fs.ErrNotExist
		}
		data = bytes.Clone(o.data[offset : offset+length])
		return nil
	})
	return data, err
}

func (c *cloud) List(ctx context.Context) (all []Object, err error) {
	err = c.request(ctx, func() error {
		now := time.Now()
		for _, o := range c.objects {
			if !c.omitted[o.ID] && !o.listed.After(now) && (o.unlisted.IsZero() || o.unlisted.After(now)) {
				all = append(all, o.Object)
			}
		}
		return nil
	})
	return all, err
}

func (c *cloud) Delete(ctx context.Context, id string) error {
	return c.request(ctx, func() error {
		o, ok := c.objects[id]
		if !ok || !o.unlisted.IsZero() {
			return fs.ErrNotExist
		}
		o.unlisted = c.listedAt(o.Name)
		c.objects[id] = o
		return nil
	})
}

// copy returns a drive with the same objects, which lists all of them at once.
func (c *cloud) copy() *cloud {
	twin := newCloud()
	for _, o := range c.named("") {
		o.listed = time.Time{}
		twin.objects[o.ID] = o
	}
	return twin
}

// rollBackTo gives the drive the objects of an earlier copy.
func (c *cloud) rollBackTo(earlier *cloud) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.objects = maps.Clone(earlier.objects)
}

// named returns the existing objects whose names contain part, the largest first.
func (c *cloud) named(part string) (all []cloudObject) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range c.objects {
		if o.unlisted.IsZero() && strings.Contains(o.Name, part) {
			all = append(all, o)
		}
	}
	slices.SortFunc(all, func(a, b cloudObject) int { return int(b.Size - a.Size) })
	return all
}

func (c *cloud) size() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.used()
}

// used is like size, but the caller holds c.mu.
func (c *cloud) used() (total int64) {
	for _, o := range c.objects {
		if o.unlisted.IsZero() {
			total += o.Size
		}
	}
	return total
}

func (c *cloud) sizeOf(id string) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.objects[id].Size
}

// setFreeSpace sets the quota so that the given number of bytes are free.
func (c *cloud) setFreeSpace(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.quota = c.used() + bytes
}

func (c *cloud) limit() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.quota
}

// damage changes a byte in the middle of an object.
func (c *cloud) damage(o cloudObject) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o.data = bytes.Clone(o.data)
	o.data[o.Size/2]++
	c.objects[o.ID] = o
}

func (c *cloud) lose(o cloudObject) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.objects, o.ID)
}

// omit leaves exactly these objects out of the following listings.
func (c *cloud) omit(objects ...cloudObject) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.omitted = make(map[string]bool)
	for _, o := range objects {
		c.omitted[o.ID] = true
	}
}

// userAccount is an Account. Only a password needs its server.
type userAccount struct {
	*appServer
	manifest string
	fault    func() error // runs before each Load and Save; may be nil
}

func (a *userAccount) request(ctx context.Context, effect func()) (fault error) {
	if err := ctx.Err(); err != nil {
		return err
	}
	if a.fault != nil {
		fault = a.fault()
	}
	if fault == nil || fault == errResponseLost {
		effect()
	}
	return fault
}

func (a *userAccount) Load(ctx context.Context) (manifest string, err error) {
	err = a.request(ctx, func() { manifest = a.manifest })
	return manifest, err
}

func (a *userAccount) Save(ctx context.Context, manifest string) error {
	return a.request(ctx, func() { a.manifest = manifest })
}

// phone is an app whose data is one text.
type phone struct {
	*Backup
	t      testing.TB
	config Config
	chat   string

	onExport func(dir string) error // replaces Export, unless it is nil
	onImport func() error           // runs before Import, unless it is nil
}

func newPhone(t testing.TB, drive Drive, account Account) *phone {
	dir := fastTempDir(t)
	p := &phone{t: t}
	p.config = Config{
		StateDir:  filepath.Join(dir, "state"),
		DeviceKey: randomBytes(32),
		Drive:     drive,
		Data:      p,
		Files:     filepath.Join(dir, "media"),
		Account:   account,
	}
	if a, ok := account.(*userAccount); ok && a.appServer != nil {
		p.config.Vaults = []string{a.pinned}
	}
	must(t, os.Mkdir(p.config.Files, 0o700))
	p.restart()
	return p
}

// restart opens the backup again, with the current p.config.
func (p *phone) restart() {
	var err error
	p.Backup, err = Open(p.config)
	must(p.t, err)
}

func (p *phone) Export(_ context.Context, dir string) error {
	if p.onExport != nil {
		return p.onExport(dir)
	}
	return os.WriteFile(filepath.Join(dir, "chat"), []byte(p.chat), 0o600)
}

func (p *phone) Import(_ context.Context, dir string) error {
	if p.onImport != nil {
		if err := p.onImport(); err != nil {
			return err
		}
	}

	chat, err := os.ReadFile(filepath.Join(dir, "chat"))
	p.chat = string(chat)
	return err
}

func (p *phone) status() Status {
	p.t.Helper()
	status, err := p.Status()
	must(p.t, err)
	return status
}

// backUpChat changes the chat, and makes a backup.
func (p *phone) backUpChat(chat string) error {
	p.chat = chat
	defer p.touchCache()
	return p.Run(p.t.Context())
}

// touchCache gives the new files in the cache the time of the fake clock, because a prune waits for their age.
func (p *phone) touchCache() {
	now := time.Now()
	_ = filepath.Walk(p.path(cacheDir), func(path string, info fs.FileInfo, err error) error {
		if err == nil && info.ModTime().Sub(now).Abs() > 10*365*day {
			must(p.t, os.Chtimes(path, now, now))
		}
		return nil
	})
}

func (p *phone) addFile(name, content string) {
	path := filepath.Join(p.config.Files, name)
	must(p.t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(p.t, os.WriteFile(path, []byte(content), 0o600))
}

// files returns the contents of Files by name.
func (p *phone) files() map[string]string { return readTree(p.t, p.config.Files) }

func readTree(t testing.TB, dir string) map[string]string {
	files := make(map[string]string)
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		files[name] = string(content)
		return err
	}))
	return files
}

func wantMissing(t *testing.T, p *phone, names ...string) {
	t.Helper()
	if status := p.status(); !slices.Equal(status.MissingFiles, names) || status.MissingCount != len(names) {
		t.Fatalf("%d files are missing: %q; want %q", status.MissingCount, status.MissingFiles, names)
	}
}

// turnOn returns the key.
func (p *phone) turnOn() string {
	p.t.Helper()
	key, err := p.NewKey(p.t.Context())
	must(p.t, err)
	must(p.t, p.TurnOnWithKey(p.t.Context(), key))
	return key
}

func (p *phone) find() Info {
	p.t.Helper()
	found, err := p.Find(p.t.Context())
	must(p.t, err)
	return found
}

// firstPhone has backed up the chat "monday" and a photo.
func firstPhone(t testing.TB, drive Drive, account Account) (p *phone, key string) {
	t.Helper()
	p = newPhone(t, drive, account)
	p.addFile("photo", "beach")
	key = p.turnOn()
	must(t, p.backUpChat("monday"))
	return p, key
}

func unlockedPhone(t testing.TB, drive Drive, account Account, key string) *phone {
	t.Helper()
	p := newPhone(t, drive, account)
	must(t, p.UnlockWithKey(t.Context(), key))
	return p
}

// nextPhone has restored chat and the photo of firstPhone.
func nextPhone(t testing.TB, drive Drive, account Account, key, chat string) *phone {
	t.Helper()
	p := unlockedPhone(t, drive, account, key)
	must(t, p.Restore(t.Context(), RestoreOptions{}))
	if photo := p.files()["photo"]; p.chat != chat || photo != "beach" {
		t.Fatalf("restored %.40q and %.40q, want %.40q and the photo", p.chat, photo, chat)
	}
	return p
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var allCodes = []Code{
	ErrInput, ErrState, ErrBusy, ErrCanceled, ErrOffline, ErrFull, ErrDenied, ErrExists, ErrNoBackup, ErrNotOwner,
	ErrDamaged, ErrWeakPassword, ErrWrongPassword, ErrNoTries, ErrWrongKey, ErrOutdated, ErrFailed,
}

// wantCode demands that err matches only this code, begins with it, and contains the texts.
func wantCode(t testing.TB, err error, code Code, texts ...string) {
	t.Helper()
	for _, other := range allCodes {
		if errors.Is(err, other) != (other == code) {
			t.Fatalf("got %v, want %v", err, code)
		}
	}
	if !strings.HasPrefix(err.Error(), string(code)+": ") {
		t.Fatalf("%q does not begin with its code", err)
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Fatalf("%q lacks %q", err, text)
		}
	}
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}

func randomText(n int) string { return string(randomBytes(n)) }

// fastTempDir returns a temporary folder, in memory if possible, because the package syncs its files.
func fastTempDir(t testing.TB) string {
	dir, err := os.MkdirTemp("/dev/shm", "coffer-phone")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	return dir
}

const day = 24 * time.Hour

// withFakeClock runs a test in which waiting takes no time.
func withFakeClock(t *testing.T, test func(t *testing.T)) {
	backuptest.StartDecompressor(t)

	// The pool of compressors has channels, too. Two collections empty it.
	emptyPools := func() {
		runtime.GC()
		runtime.GC()
	}
	emptyPools()
	defer emptyPools()
	synctest.Test(t, test)
}

func lagBy(d time.Duration, parts ...string) func(string) time.Duration {
	return func(name string) time.Duration {
		if len(parts) == 0 || slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(name, part) }) {
			return d
		}
		return 0
	}
}

func offlineFrom(first int) func(int) error {
	return func(request int) error {
		if request >= first {
			return fmt.Errorf("request %d: %w", request, errNoNetwork)
		}
		return nil
	}
}

// restoredBefore returns a phone that has restored from a copy of the drive, so that the owner stays the same.
func restoredBefore(t *testing.T, drive *cloud, key string, before time.Time) (*phone, error) {
	p := unlockedPhone(t, drive.copy(), nil, key)
	return p, p.Restore(t.Context(), RestoreOptions{Before: before})
}
