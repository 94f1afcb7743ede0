// Package testssh runs a real OpenSSH server for tests, on a free port of the loopback
// interface.
package testssh

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testuser"
)

// Server is an OpenSSH server. Its keys, known_hosts and client settings are in Dir.
type Server struct {
	Address string // 127.0.0.1:PORT
	Path    string // a value for PATH, with which ssh uses the file ssh_config in Dir and may log in
	Dir     string

	tb  testing.TB
	cmd *exec.Cmd
	log bytes.Buffer // of the current process; read it only after Kill
}

// Start starts a server that runs until the end of the test.
func Start(tb testing.TB) *Server {
	tb.Helper()
	need.Programs(tb, "/usr/sbin/sshd")
	s := &Server{Address: testuser.FreeAddress(tb), Dir: tb.TempDir(), tb: tb}
	host, port, _ := net.SplitHostPort(s.Address)

	for _, key := range []string{"host", "client"} {
		if out, err := exec.Command("ssh-keygen", "-t", "ed25519", "-N", "", "-f", s.File(key)).CombinedOutput(); err != nil {
			tb.Fatalf("ssh-keygen: %v\n%s", err, out)
		}
	}
	public, err := os.ReadFile(s.File("host.pub"))
	if err != nil {
		tb.Fatal(err)
	}

	s.write("known_hosts", fmt.Sprintf("[%s]:%s %s", host, port, public))

	// The default key exchange of OpenSSH 9, sntrup761, is slow, and the tests connect very often.
	s.write("sshd_config", fmt.Sprintf(`
ListenAddress %s
HostKey %s
AuthorizedKeysFile %s
KexAlgorithms curve25519-sha256
Ciphers aes128-gcm@openssh.com
PidFile none
StrictModes no
UsePAM no
PasswordAuthentication yes
Subsystem sftp internal-sftp
`, s.Address, s.File("host"), s.File("client.pub")))
	s.write("ssh", fmt.Sprintf("#!/bin/sh\nexec /usr/bin/ssh -F '%s' \"$@\"\n", s.File("ssh_config"))) // ssh ignores $HOME
	s.Path = s.Dir + ":" + os.Getenv("PATH")
	s.write("ssh_config", fmt.Sprintf("IdentityFile %s\nUserKnownHostsFile %s\nIdentityAgent none\nIdentitiesOnly yes\n",
		s.File("client"), s.File("known_hosts")))

	if os.Getuid() == 0 { // sshd wants this folder, which packages create at boot
		if err := os.MkdirAll("/run/sshd", 0o755); err != nil {
			tb.Fatal(err)
		}
	}
	s.Restart()
	tb.Cleanup(func() {
		s.Kill()
		if text := s.log.String(); tb.Failed() {
			tb.Logf("sshd:\n%s", text[max(0, len(text)-4000):])
		}
	})
	return s
}

// File returns the path of a file in Dir.
func (s *Server) File(name string) string { return filepath.Join(s.Dir, name) }

func (s *Server) write(name, content string) {
	s.tb.Helper()
	syscall.ForkLock.RLock() // a child that inherits the open script would make it busy
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(s.File(name), []byte(content), 0o700); err != nil {
		s.tb.Fatal(err)
	}
}

// Restart starts the server again after Kill.
func (s *Server) Restart() {
	s.tb.Helper()
	s.log.Reset()
	s.cmd = exec.Command("/usr/sbin/sshd", "-D", "-e", "-f", s.File("sshd_config"))
	s.cmd.Stderr = &s.log
	if err := s.cmd.Start(); err != nil {
		s.tb.Fatal(err)
	}
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		conn, err := net.Dial("tcp", s.Address)
		if err == nil {
			_ = conn.Close() // the server is ready
			return
		}
		if time.Now().After(deadline) {
			s.Kill()
			s.tb.Fatalf("sshd does not listen: %v\n%s", err, &s.log)
		}
	}
}

// Kill kills the server and the processes of its connections with SIGKILL.
func (s *Server) Kill() {
	KillChildren(s.cmd.Process.Pid)
	_ = s.cmd.Process.Kill() // it may have ended
	_ = s.cmd.Wait()         // it was killed
}

// KillChildren kills the processes that pid has started, and their children, with SIGKILL.
func KillChildren(pid int) {
	for _, child := range descendants(pid) {
		if p, err := os.FindProcess(child); err == nil {
			_ = p.Kill() // it may have ended
		}
	}
}

// descendants returns the process IDs of all children of pid, and of their children.
func descendants(pid int) (all []int) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, file := range files {
		b, _ := os.ReadFile(file) // empty if the process has ended
		for field := range strings.FieldsSeq(string(b)) {
			var child int
			if _, err := fmt.Sscan(field, &child); err == nil {
				all = append(append(all, child), descendants(child)...)
			}
		}
	}
	return all
}
