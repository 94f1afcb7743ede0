//go:build linux

package chaos

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"coffer/test/testuser"

	"golang.org/x/sys/unix"
)

// Server is one coffer-vault process with a network namespace and a disk. Both stay when the process ends.
type Server struct {
	Name    string
	Address string
	Disk    string // a file system of limited size
	Program []string
	Env     []string

	link    string            // name of its network interface at the bridge
	inside  *testuser.Machine // runs commands in its network
	process *testuser.Process
}

// Dir returns the data directory of the server.
func (s *Server) Dir() string { return filepath.Join(s.Disk, "data") }

// NewServer connects a server to the network and mounts its disk, until the test ends. number is unique.
func NewServer(t testing.TB, name string, number int) *Server {
	host, inside := testuser.New(t), testuser.Network(t)
	s := &Server{Name: name, Address: fmt.Sprintf("10.77.0.%d", number), Disk: host.Path("disk"), link: fmt.Sprintf("server%d", number), inside: inside}
	host.Sh(fmt.Sprintf(`mount --mkdir -t tmpfs -o size=160m,mode=0700 chaos disk
		ip link add %s up master br0 type veth peer name eth0 netns %s`, s.link, inside.PID))
	t.Cleanup(func() { host.Sh("umount --lazy disk; ip link del " + s.link) })
	inside.Sh("ip link set lo up; ip link set eth0 up; ip addr add " + s.Address + "/24 dev eth0")
	return s
}

// Start starts the process unless it is already running.
func (s *Server) Start() {
	if s.process == nil || s.process.Exited() {
		s.process = s.inside.Start("env", slices.Concat(s.Env, s.Program)...)
	}
}

// Kill kills the process, if it runs.
func (s *Server) Kill() { s.process.Kill() }

// SetDisconnected disconnects the server from the network. If cut is false, it connects the server again.
func (s *Server) SetDisconnected(cut bool) error {
	state := "up"
	if cut {
		state = "down"
	}
	return run("ip", "link", "set", s.link, state)
}

// SetPartitioned drops all packets between two servers. If split is false, it connects them again.
func (s *Server) SetPartitioned(other *Server, split bool) {
	change := "add"
	if !split {
		change = "del"
	}
	s.inside.Must("ip", "route", change, "blackhole", other.Address)
}

// Fill fills the disk of the server. free makes room again.
func (s *Server) Fill() (free func() error, err error) {
	name := filepath.Join(s.Disk, "ballast")
	f, err := os.Create(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var size int64
	for step := int64(64 << 20); step >= 4096; {
		switch err := unix.Fallocate(int(f.Fd()), 0, size, step); {
		case err == nil:
			size += step
		case errors.Is(err, unix.ENOSPC):
			step /= 2
		case !errors.Is(err, unix.EINTR):
			return nil, err
		}
	}
	return func() error { return os.Remove(name) }, nil
}
