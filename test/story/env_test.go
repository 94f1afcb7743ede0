//go:build linux

package story

import (
	"cmp"
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/notify"
	"coffer/upstream"
	"coffer/upstream/open"
)

var _ interface {
	config.Env
	daemon.Env
	disk.Env
	disk.SpaceEnv
	notify.Env
	open.Env
	osfs.Env
	service.Env
	open.ShareEnv
} = (*simulation)(nil)

// simulation is the machine around coffer. It is safe for concurrent use.
type simulation struct {
	media  string // folder with the mount points of the disks
	logger *zap.Logger
	log    *observer.ObservedLogs

	// writing serializes all writes. A write deletes old temporary files, and to the fake clock all files look old.
	writing sync.Mutex

	capacity sync.Map // the bytes of packs that fit on a disk, by its name; absent: unlimited

	// homeSize is the number of bytes that fit in the user's folders, not counting the disk mounted at sdCard; 0:
	// unlimited.
	homeSize atomic.Int64

	// sdCardGone is set if the disk at sdCard will never come back. Files in its place then count towards homeSize.
	sdCardGone atomic.Bool

	requests atomic.Int64 // to all disks

	mu           sync.Mutex
	booted       time.Time
	host         string          // "": the first host name
	plugged      map[string]bool // by the name of the disk
	full         map[string]bool // by the name of the disk
	mounts       map[uint64]bool // the inodes of the mount points inside the user's folders
	denied       map[uint64]bool // the inodes of the files and folders that cannot be opened
	slowFile     string          // name of a file that takes slowOpening to open
	watches      map[*watch]bool
	listeners    map[string]*pipeListener
	pings        map[string]string // the last path that each host has received
	shareResumed <-chan struct{}   // closed when the share answers again; nil: it answers

	// hiddenWrites contains the change time that each file had before a write that has left it alone.
	hiddenWrites map[fileState]tree.Time

	writes    int
	killAt    int    // the write with this number kills the command; 0: none
	kill      func() // cancels the running command
	pullAt    int    // the write with this number arrives, but its disk is pulled before the flush; 0: none
	storedAt  map[string]time.Time
	snapshots []storedSnapshot

	// unflushed contains the objects of each disk that a pulled cable may tear, because no barrier has followed them.
	unflushed map[string][]string
}

// fileState is a file between two changes.
type fileState struct {
	inode uint64
	ctime tree.Time
}

// storedSnapshot is a snapshot that has arrived at a disk.
type storedSnapshot struct {
	disk, repository, id string
	host                 string // the host name at that time
	at                   time.Time
}

const slowOpening = 8 * time.Second

func newSimulation(media string) *simulation {
	core, log := observer.New(zap.InfoLevel)
	return &simulation{
		media:     media,
		logger:    zap.New(core),
		log:       log,
		plugged:   make(map[string]bool),
		full:      make(map[string]bool),
		watches:   make(map[*watch]bool),
		listeners: make(map[string]*pipeListener),
		pings:     make(map[string]string),
		storedAt:  make(map[string]time.Time),
		unflushed: make(map[string][]string),

		hiddenWrites: make(map[fileState]tree.Time),
	}
}

// locked calls use with the lock of the simulation.
func (s *simulation) locked(use func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	use()
}

const firstHost = "laptop"

// Hostname is the same for all machines, which is the harder case for coffer. Only the verb rename changes it.
func (s *simulation) Hostname() (name string) {
	s.locked(func() { name = cmp.Or(s.host, firstHost) })
	return name
}

func (s *simulation) Logger() *zap.Logger { return s.logger }

// SettingsInterval is long, because the service would otherwise spend most of a story on reading its key.
func (s *simulation) SettingsInterval() time.Duration { return time.Minute }

func (s *simulation) Boot() (id string, uptime time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.booted.String(), time.Since(s.booted)
}

func (s *simulation) Disks() []disk.Disk {
	s.mu.Lock()
	defer s.mu.Unlock()

	var all []disk.Disk
	for _, name := range slices.Sorted(maps.Keys(s.plugged)) {
		if s.plugged[name] {
			mountPoint := filepath.Join(s.media, name)
			all = append(all, disk.Disk{UUID: name, Label: name, Path: mountPoint, External: true, Free: 1 << 40, Size: 1 << 41})
		}
	}
	return all
}

func (s *simulation) IsMountPoint(inode uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mounts[inode]
}

func (s *simulation) ChangeTime(inode uint64, real tree.Time) tree.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return cmp.Or(s.hiddenWrites[fileState{inode: inode, ctime: real}], real)
}

// hideWrite lets a file keep its change time. before and after describe the file around a write.
func (s *simulation) hideWrite(before, after *syscall.Stat_t) {
	ctime := func(st *syscall.Stat_t) tree.Time {
		sec, nsec := st.Ctim.Unix()
		return tree.Time{Sec: sec, Nsec: uint32(nsec)}
	}
	shown := s.ChangeTime(before.Ino, ctime(before))
	s.locked(func() { s.hiddenWrites[fileState{inode: after.Ino, ctime: ctime(after)}] = shown })
}

// nas is the name of the only target that is on a share.
const nas = "nas"

// shareFolder returns the mount point of the share.
func (s *simulation) shareFolder() string { return filepath.Join(filepath.Dir(s.media), nas) }

func (s *simulation) Shares() []disk.Share {
	return []disk.Share{{Path: s.shareFolder(), Kind: "nfs4", Source: nas + ":/backups"}}
}

func (s *simulation) AwaitShare() {
	var awake <-chan struct{}
	s.locked(func() { awake = s.shareResumed })
	if awake != nil {
		<-awake
	}
}

// hangShare stops the share until wake is called, but at most for the given time.
func (s *simulation) hangShare(longest time.Duration) (wake func()) {
	hanging, cancel := context.WithTimeout(context.Background(), longest)
	s.locked(func() { s.shareResumed = hanging.Done() })
	return func() {
		s.locked(func() { s.shareResumed = nil })
		cancel()
	}
}

func (s *simulation) Opening(name string, inode uint64) error {
	var slow, denied bool
	s.locked(func() { slow, denied = name == s.slowFile, s.denied[inode] })
	if denied {
		return syscall.EACCES
	}
	if slow {
		time.Sleep(slowOpening)
	}
	return nil
}

// RoundTrip receives a ping.
func (s *simulation) RoundTrip(r *http.Request) (*http.Response, error) {
	s.locked(func() { s.pings[r.URL.Host] = r.URL.Path })
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
}

// watch is the service's interest in a folder.
type watch struct {
	folder  string
	changed func(path string)
}

func (s *simulation) WatchFolder(ctx context.Context, folder string, changed func(path string)) {
	w := &watch{folder: folder, changed: changed}
	s.locked(func() { s.watches[w] = true })
	<-ctx.Done()
	s.locked(func() { delete(s.watches, w) })
}

func (s *simulation) WatchDisks(ctx context.Context, fn func()) {
	fn()
	s.WatchFolder(ctx, s.media, func(string) { fn() })
}

// notifyChange tells the service that a path has changed, as the kernel would.
func (s *simulation) notifyChange(path string) {
	var interested []*watch
	s.locked(func() {
		for w := range s.watches {
			// Within follows a symlink at path, whereas the kernel notifies the directory that contains the link.
			_, inside := config.Within(w.folder, path)
			_, parentInside := config.Within(w.folder, filepath.Dir(path))
			if inside || parentInside {
				interested = append(interested, w)
			}
		}
	})

	for _, w := range interested {
		w.changed(path)
	}
}

// pipeListener is a socket in memory. The fake clock would stand still while a goroutine waits for a real socket.
type pipeListener struct {
	conns  chan net.Conn
	closed <-chan struct{}
	close  func()
}

func (s *simulation) Listen(address string) (net.Listener, error) {
	open, cancel := context.WithCancel(context.Background())
	l := &pipeListener{conns: make(chan net.Conn), closed: open.Done()}
	l.close = func() {
		s.locked(func() { delete(s.listeners, address) })
		cancel()
	}

	s.locked(func() { s.listeners[address] = l })
	return l, nil
}

func (s *simulation) Dial(_ context.Context, address string) (net.Conn, error) {
	var l *pipeListener
	s.locked(func() { l = s.listeners[address] })
	if l == nil {
		return nil, syscall.ECONNREFUSED
	}

	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return client, nil
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.close()
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 80} }

// simulatedBackend is the backend on a disk. It has the fake clock, can be full, and can kill a command at a write. On
// the share, it can hang.
type simulatedBackend struct {
	open.Folder
	sim  *simulation
	disk string
}

func (s *simulation) WrapBackend(uuid string, real open.Folder) open.Folder {
	return simulatedBackend{Folder: real, sim: s, disk: cmp.Or(uuid, nas)}
}

// awaitShare returns when the backend answers.
func (s simulatedBackend) awaitShare() {
	if s.disk == nas {
		s.sim.AwaitShare()
	}
}

func (s simulatedBackend) Open(ctx context.Context) error {
	s.awaitShare()
	return s.Folder.Open(ctx)
}

func (s simulatedBackend) Head(ctx context.Context, name string) (upstream.Info, error) {
	s.sim.requests.Add(1)
	s.awaitShare()
	return s.Folder.Head(ctx, name)
}

func (s simulatedBackend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	s.sim.requests.Add(1)
	s.awaitShare()
	return s.Folder.Get(ctx, name, off, n)
}

// admit counts a write, and returns an error if it must fail.
func (s simulatedBackend) admit(needsRoom bool) error {
	s.sim.mu.Lock()
	defer s.sim.mu.Unlock()

	s.sim.writes++
	if s.sim.killAt > 0 && s.sim.writes >= s.sim.killAt {
		s.sim.kill()
		return context.Canceled
	}
	if needsRoom && s.sim.full[s.disk] && s.sim.plugged[s.disk] {
		return upstream.ErrFull
	}
	return nil
}

func (s simulatedBackend) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	s.sim.requests.Add(1)
	s.awaitShare()
	s.sim.writing.Lock()
	defer s.sim.writing.Unlock()

	err := cmp.Or(s.admit(!o.Reserve), s.checkCapacity(ctx, name, size))
	if err != nil {
		return upstream.Info{}, err
	}
	info, err := s.Folder.Put(ctx, name, body, size, o)
	if err != nil {
		return info, err
	}

	info.ModTime = time.Now().Round(0)
	s.sim.mu.Lock()
	defer s.sim.mu.Unlock()
	s.sim.storedAt[path.Join(s.disk, name)] = info.ModTime
	if repository, id, ok := strings.Cut(name, "/snapshots/"); ok {
		host := cmp.Or(s.sim.host, firstHost)
		stored := storedSnapshot{disk: s.disk, repository: repository, id: id, host: host, at: info.ModTime}
		s.sim.snapshots = append(s.sim.snapshots, stored)
	}

	pulled := s.sim.pullAt > 0 && s.sim.writes >= s.sim.pullAt
	if !o.Deferred {
		s.sim.unflushed[s.disk] = nil
	}
	if o.Deferred || pulled {
		s.sim.unflushed[s.disk] = append(s.sim.unflushed[s.disk], name)
	}
	if pulled {
		s.sim.killAt = s.sim.writes
		s.sim.kill()
		return upstream.Info{}, context.Canceled
	}
	return info, nil
}

func (s simulatedBackend) Delete(ctx context.Context, name string) error {
	s.sim.requests.Add(1)
	s.awaitShare()
	err := s.admit(false)
	if err != nil {
		return err
	}

	s.sim.locked(func() { s.sim.unflushed[s.disk] = nil })
	return s.Folder.Delete(ctx, name)
}

func (s simulatedBackend) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	s.sim.requests.Add(1)
	s.awaitShare()
	return s.Folder.List(ctx, prefix, after, func(info upstream.Info) error {
		s.sim.locked(func() { info.ModTime = s.sim.storedAt[path.Join(s.disk, info.Name)] })
		return fn(info)
	})
}

// storedSnapshots returns all snapshots that were ever stored, in that order.
func (s *simulation) storedSnapshots() []storedSnapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clip(s.snapshots)
}

// writeCount returns the number of attempts to change a disk.
func (s *simulation) writeCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.writes
}

// storedObject is an object that has arrived at a disk. Its name starts with the name of the disk.
type storedObject struct {
	name string
	at   time.Time
}

// objects returns all objects that were ever stored, sorted by name.
func (s *simulation) objects() []storedObject {
	s.mu.Lock()
	defer s.mu.Unlock()

	var all []storedObject
	for _, name := range slices.Sorted(maps.Keys(s.storedAt)) {
		all = append(all, storedObject{name: name, at: s.storedAt[name]})
	}
	return all
}
