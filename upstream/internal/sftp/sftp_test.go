package sftp_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/internal/errhint"
	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testssh"
	"coffer/upstream"
	"coffer/upstream/folder"
	"coffer/upstream/internal/sftp"
)

// startServer starts a server at which ssh can log in.
func startServer(t *testing.T) *testssh.Server {
	s := testssh.Start(t)
	t.Setenv("PATH", s.Path)
	return s
}

// closeAtEnd returns a backend that is closed at the end of the test.
func closeAtEnd(t *testing.T, c sftp.Config) *sftp.Backend {
	b := sftp.New(c)
	t.Cleanup(func() { b.Close() })
	return b
}

func mustCreate(t *testing.T, b *sftp.Backend) *sftp.Backend {
	t.Helper()
	if err := b.Create(t.Context()); err != nil {
		t.Fatal(err)
	}
	return b
}

func newBackend(t *testing.T, s *testssh.Server, dir string) *sftp.Backend {
	return closeAtEnd(t, sftp.Config{Connect: sftp.SSH("", s.Address, nil), Address: "sftp://test", Path: dir})
}

func createBackend(t *testing.T, s *testssh.Server, dir string) *sftp.Backend {
	t.Helper()
	return mustCreate(t, newBackend(t, s, dir))
}

func TestContract(t *testing.T) {
	server := startServer(t)
	backendtest.Run(t, backendtest.Subject{
		Open: func(t *testing.T) upstream.Backend {
			return createBackend(t, server, filepath.Join(t.TempDir(), "a", "b"))
		},
		Names: []string{"a", "a/b", "A", "Ä", "..", "../../x", "a b", "\n", strings.Repeat("x", 300)},
	})
}

// A disk that was filled over SFTP works as a folder.
func TestSameLayoutAsFolder(t *testing.T) {
	server, dir := startServer(t), t.TempDir()
	remote := createBackend(t, server, dir)
	backendtest.Put(t, remote, "repo/packs/7f/name", []byte("over the network"), upstream.PutOptions{})
	local, err := folder.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	if got, _ := backendtest.Get(t, local, "repo/packs/7f/name", 0, -1); string(got) != "over the network" {
		t.Errorf("the folder contains %q", got)
	}
	backendtest.Put(t, local, "local", []byte("plugged in"), upstream.PutOptions{})
	if got, _ := backendtest.Get(t, remote, "local", 0, -1); string(got) != "plugged in" {
		t.Errorf("the server returns %q", got)
	}
}

// killer is a body that kills the server after its first bytes.
type killer struct {
	io.Reader
	kill func()
	read int
}

func (k *killer) Read(p []byte) (int, error) {
	if k.read += len(p); k.read > 5<<20 && k.kill != nil {
		k.kill()
		k.kill = nil
	}
	return k.Reader.Read(p)
}

func TestServerKilled(t *testing.T) {
	need.Slow(t)
	server, dir := startServer(t), t.TempDir()
	b := createBackend(t, server, dir)
	backendtest.Put(t, b, "before", []byte("x"), upstream.PutOptions{})
	data := backendtest.Bytes(20 << 20)
	_, err := b.Put(t.Context(), "object", &killer{bytes.NewReader(data), server.Kill, 0}, int64(len(data)), upstream.PutOptions{})
	if !errors.Is(err, upstream.ErrUnavailable) {
		t.Errorf("writing: got %v, want ErrUnavailable", err)
	}
	if _, err := b.Head(t.Context(), "before"); !errors.Is(err, upstream.ErrUnavailable) {
		t.Errorf("without a server: got %v, want ErrUnavailable", err)
	}
	server.Restart()
	if names := backendtest.List(t, b, "", ""); len(names) != 1 {
		t.Errorf("after the restart: %q, want only the object from before", names)
	}
	backendtest.Put(t, b, "object", data, upstream.PutOptions{})
	if got, _ := backendtest.Get(t, b, "object", 0, -1); !bytes.Equal(got, data) {
		t.Errorf("read %d wrong bytes", len(got))
	}
}

// Nothing is written to the mount point of a disk that is not mounted.
func TestNotMounted(t *testing.T) {
	server, dir := startServer(t), t.TempDir()
	b := createBackend(t, server, dir)
	unmounted := dir + ".away"
	if err := errors.Join(os.Rename(dir, unmounted), os.Mkdir(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	_, errPut := b.Put(t.Context(), "new/object", strings.NewReader("x"), 1, upstream.PutOptions{})
	_, errHead := b.Head(t.Context(), "object")
	errList := b.List(t.Context(), "", "", func(upstream.Info) error { return nil })
	for _, err := range []error{errPut, errHead, errList, b.Delete(t.Context(), "object"), newBackend(t, server, dir).Open(t.Context())} {
		if !errors.Is(err, upstream.ErrUnavailable) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("created %v, %v", entries, err)
	}
	if err := errors.Join(os.Remove(dir), os.Rename(unmounted, dir)); err != nil {
		t.Fatal(err)
	}
	backendtest.Put(t, b, "new/object", []byte("x"), upstream.PutOptions{})
}

// The folder is a copy without hidden files. It works like the original.
func TestCopyWithoutHiddenFiles(t *testing.T) {
	server, dir := startServer(t), t.TempDir()
	backendtest.Put(t, createBackend(t, server, dir), "coffer.json", []byte("x"), upstream.PutOptions{})
	if err := os.RemoveAll(filepath.Join(dir, ".coffer")); err != nil {
		t.Fatal(err)
	}
	b := newBackend(t, server, dir)
	if err := b.Open(t.Context()); err != nil {
		t.Fatal(err)
	}
	backendtest.Put(t, b, "new/object", []byte("x"), upstream.PutOptions{})
}

// A failed login asks nothing, is not repeated, and says what to type.
func TestLogin(t *testing.T) {
	need.Slow(t)
	server := startServer(t)
	_, port, _ := strings.Cut(server.Address, ":")
	public, _ := os.ReadFile(server.File("client.pub"))
	asked := server.File("asked")
	err := errors.Join(os.WriteFile(server.File("other"), []byte("[127.0.0.1]:"+port+" "+string(public)), 0o600),
		os.WriteFile(server.File("askpass"), []byte("#!/bin/sh\ntouch "+asked), 0o700))
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("SSH_ASKPASS", server.File("askpass"))
	t.Setenv("SSH_ASKPASS_REQUIRE", "force")
	key, known := "IdentityFile "+server.File("client")+"\n", "UserKnownHostsFile "+server.File("known_hosts")+"\n"
	jump := "Host nas\nHostName localhost\nHostKeyAlias [127.0.0.1]:" + port + "\nProxyJump " + server.Address + "\n"
	for _, tt := range []struct{ user, host, config, want string }{
		{"", "127.0.0.1", key + "UserKnownHostsFile /dev/null", "compare the key: ssh -p " + port + " 127.0.0.1"},
		{"", "127.0.0.1", key + "UserKnownHostsFile " + server.File("other"), "intercepting"},
		{"nobody", "127.0.0.1", "IdentityFile " + server.File("host") + "\n" + known, "ssh-copy-id -p " + port + " nobody@127.0.0.1"},
		{"", "nas", key + known + jump, "<nil>"},
		{"", "nas", key + "UserKnownHostsFile /dev/null\n" + jump, "not in known_hosts"},
		{"", "-oProxyCommand=id", "", "not safe"},
		{"-oProxyCommand=id", "nas", "", "not safe"},
		{"$(id)", "nas", "", "not safe"},
	} {
		if err := os.WriteFile(server.File("ssh_config"), []byte("IdentityAgent none\n"+tt.config), 0o600); err != nil {
			t.Fatal(err)
		}
		err := closeAtEnd(t, sftp.Config{Connect: sftp.SSH(tt.user, tt.host+":"+port, nil), Path: t.TempDir()}).Create(t.Context())
		if errors.Is(err, upstream.ErrUnavailable) || !strings.Contains(fmt.Sprint(err, errhint.Of(err)), tt.want) {
			t.Errorf("%+v: got %v, %s", tt, err, errhint.Of(err))
		}
	}
	if _, err := os.Stat(asked); err == nil {
		t.Error("ssh has asked a question")
	}
}

// A login ends with its context, even if the server says nothing.
func TestUnresponsiveServer(t *testing.T) {
	need.Programs(t, "ssh")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := closeAtEnd(t, sftp.Config{Connect: sftp.SSH("", l.Addr().String(), nil)}).Open(ctx); !errors.Is(err, ctx.Err()) {
		t.Errorf("got %v", err)
	}
}

// A read continues after the server was killed and has restarted.
func TestReadContinues(t *testing.T) {
	need.Slow(t)
	server, dir := startServer(t), t.TempDir()
	data := backendtest.Bytes(10 << 20)
	backendtest.Put(t, createBackend(t, server, dir), "object", data, upstream.PutOptions{})
	b := closeAtEnd(t, sftp.Config{Connect: sftp.SSH("", server.Address, nil), Path: dir, Retry: upstream.RetryPolicy{Retries: upstream.DefaultRetries}})
	r, _, err := b.Get(t.Context(), "object", 0, -1)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	got := make([]byte, len(data))
	if _, err := io.ReadFull(r, got[:1000]); err != nil {
		t.Fatal(err)
	}
	server.Kill()
	server.Restart()
	if _, err := io.ReadFull(r, got[1000:]); err != nil || !bytes.Equal(got, data) {
		t.Errorf("after the restart: %v", err)
	}
}

// pipe is a program that speaks SFTP.
type pipe struct {
	io.Reader
	io.WriteCloser
}

// A tombstone can be written to a full disk, so that space can be freed. The test uses a real disk of 24
// MiB.
func TestFullDisk(t *testing.T) {
	need.Namespaces(t)
	need.Programs(t, "/usr/sbin/sshd")
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "unshare", "-rm", "sh", "-ec", `mount -t tmpfs -o size=24m tmpfs "$0" && exec /usr/lib/openssh/sftp-server`, dir)
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	b := sftp.New(sftp.Config{Path: dir, Connect: func() (io.ReadWriteCloser, error) { return pipe{out, in}, nil }})
	if err := b.Create(t.Context()); err != nil {
		t.Fatal(err)
	}
	backendtest.Put(t, b, "profile", nil, upstream.PutOptions{Reserve: true}) // creates the reserve
	stored := 0
	for ; err == nil && stored < 20; stored++ {
		_, err = b.Put(t.Context(), fmt.Sprintf("pack-%d", stored), bytes.NewReader(backendtest.Bytes(2<<20)), 2<<20, upstream.PutOptions{})
	}
	if !errors.Is(err, upstream.ErrFull) || stored < 5 {
		t.Fatalf("after %d packs: got %v, want ErrFull", stored, err)
	}
	tombstone := backendtest.Bytes(3 << 20)
	backendtest.Put(t, b, "tombstone", tombstone, upstream.PutOptions{Reserve: true})
	if got, _ := backendtest.Get(t, b, "tombstone", 0, -1); !bytes.Equal(got, tombstone) {
		t.Error("the tombstone is damaged")
	}
	if err := errors.Join(b.Close(), cmd.Wait()); err != nil {
		t.Error(err)
	}
}

func TestLayout(t *testing.T) {
	server := startServer(t)
	backendtest.RunLayout(t, func(dir string) backendtest.FolderBackend { return newBackend(t, server, dir) })
}

func TestServerMistakesAreNamed(t *testing.T) {
	need.Slow(t)
	server := startServer(t)
	settings, err := os.ReadFile(server.File("sshd_config"))
	testfiles.Must(t, err)

	for command, want := range map[string]string{
		"echo Welcome; cat": "login shell prints text",
		"internal-sftp -R":  `SFTP root has no folder "no-such-volume"`,
	} {
		server.Kill()
		testfiles.Write(t, server.Dir, "sshd_config", string(settings)+"ForceCommand "+command+"\n")
		server.Restart()
		err := closeAtEnd(t, sftp.Config{Connect: sftp.SSH("", server.Address, nil), Path: "/no-such-volume/backup"}).Create(t.Context())
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v", command, err)
		}
	}
}

func TestEncryptedRcloneConfig(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "/usr/bin/rclone")
	dir := t.TempDir()
	testfiles.Write(t, dir, "rclone.conf", "RCLONE_ENCRYPT_V0:\n"+strings.Repeat("A", 80))
	t.Setenv("RCLONE_CONFIG", dir+"/rclone.conf")

	err := closeAtEnd(t, sftp.Config{Connect: sftp.Rclone("drive:backup", nil), CloudDrive: true}).Open(t.Context())
	if !errors.Is(err, upstream.ErrNoLogin) || !strings.Contains(err.Error(), "encrypted") {
		t.Errorf("got %v", err)
	}
}

// ssh may pass the user and the host to a shell, through ProxyCommand.
func TestUnsafeLoginIsRefused(t *testing.T) {
	t.Setenv("PATH", "")
	for user, host := range map[string]string{"$(id)": "host", "anna": "`id`"} {
		if _, err := sftp.SSH(user, host, nil)(); !strings.Contains(fmt.Sprint(err), "not safe") {
			t.Errorf("%s@%s: got %v", user, host, err)
		}
	}
}
