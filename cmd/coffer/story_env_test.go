//go:build linux

package main

import (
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
	"syscall"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"coffer/backup/osfs"
	"coffer/daemon"
	"coffer/daemon/notify"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/service"
	"coffer/upstream"
	"coffer/upstream/open"
)

var _ interface {
	config.Env
	daemon.Env
	disk.Env
	notify.Env
	open.Env
	osfs.Env
	service.Env
} = (*simulation)(nil)

// simulation is the computer around coffer. It is safe for concurrent use.
type simulation struct {
	media  string // folder with the mount points of the disks
	logger *zap.Logger
	log    *observer.ObservedLogs

	// writing serializes all writes. A write deletes old temporary files, and to the fake clock all files look old.
	writing sync.Mutex

	mu        sync.Mutex
	booted    time.Time
	plugged   map[string]bool // by the name of the disk
	full      map[string]bool // by the name of the disk
	mountedAt uint64          // inode of the only mount point inside a folder
	slowFile  string          // name of a file that takes slowOpening to open
	watches   map[*watch]bool
	listeners map[string]*pipeListener
	pings     map[string]string // the last path that each host has received

	writes    int
	deadAt    int    // the write with this number kills the command; 0: none
	kill      func() // cancels the running command
	storedAt  map[string]time.Time
	snapshots []storedSnapshot
}

// storedSnapshot is a snapshot that has arrived at a disk.
type storedSnapshot struct {
	disk, repository, id string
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
	}
}

// locked calls use with the lock of the simulation.
func (s *simulation) locked(use func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	use()
}

// Hostname is the same for all machines, which is the harder case for coffer.
func (s *simulation) Hostname() string { return "laptop" }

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
	for _, name := range diskNames {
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
	return inode == s.mountedAt
}

func (s *simulation) Opening(name string) {
	var slow bool
	s.locked(func() { slow = name == s.slowFile })
	if slow {
		time.Sleep(slowOpening)
	}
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

// announce tells the service that a path has changed, as the kernel would.
func (s *simulation) announce(path string) {
	var interested []*watch
	s.locked(func() {
		for w := range s.watches {
			if _, inside := config.Within(w.folder, path); inside {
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

func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{Net: "pipe", Name: "pipe"} }

// simulatedStorage is the storage on a disk. It has the fake clock, can be full, and can kill a command at a write.
type simulatedStorage struct {
	open.Storage
	sim  *simulation
	disk string
}

func (s *simulation) WrapStorage(uuid string, real open.Storage) open.Storage {
	return simulatedStorage{Storage: real, sim: s, disk: uuid}
}

// admit counts a write, and returns an error if it must fail.
func (s simulatedStorage) admit(needsRoom bool) error {
	s.sim.mu.Lock()
	defer s.sim.mu.Unlock()

	s.sim.writes++
	if s.sim.deadAt > 0 && s.sim.writes >= s.sim.deadAt {
		s.sim.kill()
		return context.Canceled
	}
	if needsRoom && s.sim.full[s.disk] && s.sim.plugged[s.disk] {
		return upstream.ErrFull
	}
	return nil
}

func (s simulatedStorage) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	s.sim.writing.Lock()
	defer s.sim.writing.Unlock()

	err := s.admit(!o.Reserve)
	if err != nil {
		return upstream.Info{}, err
	}
	info, err := s.Storage.Put(ctx, name, body, size, o)
	if err != nil {
		return info, err
	}

	info.ModTime = time.Now().Round(0)
	s.sim.locked(func() {
		s.sim.storedAt[path.Join(s.disk, name)] = info.ModTime
		if repository, id, ok := strings.Cut(name, "/snapshots/"); ok {
			s.sim.snapshots = append(s.sim.snapshots, storedSnapshot{disk: s.disk, repository: repository, id: id, at: info.ModTime})
		}
	})
	return info, nil
}

func (s simulatedStorage) Delete(ctx context.Context, name string) error {
	err := s.admit(false)
	if err != nil {
		return err
	}
	return s.Storage.Delete(ctx, name)
}

func (s simulatedStorage) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	return s.Storage.List(ctx, prefix, after, func(info upstream.Info) error {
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

// storedObject is an object that has arrived at a disk. Its name begins with the name of the disk.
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
