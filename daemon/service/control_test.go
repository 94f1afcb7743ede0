package service

import (
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/daemon"
)

// TestControl: pauses, a folder that does not exist, and a pause that cannot be saved.
func TestControl(t *testing.T) {
	m, ctx := newTestMachine(t), t.Context()
	m.config.Control = m.Path(strings.Repeat("long", 30), "control.sock") // the kernel accepts only 107 bytes
	m.writeConfig()
	p := m.start()
	p.waitForBackup(time.Time{})
	if info, err := os.Stat(m.config.Control); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("socket: %v, %v", info, err)
	}
	if _, err := p.Backup(ctx, daemon.BackupRequest{Folders: []string{"nope"}}, nil); err == nil || !strings.Contains(err.Error(), "no such folder") {
		t.Errorf("got %v", err)
	}
	if st, err := p.Pause(ctx, 2*time.Hour); err != nil || !st.Paused || time.Until(st.PausedUntil) < time.Hour {
		t.Errorf("got %+v, %v", st, err)
	}
	file := m.Path("state", "service.json")
	must(t, errors.Join(os.Remove(file), os.Mkdir(file, 0o700))) // also root cannot replace a folder by a file
	if _, err := p.Resume(ctx); err == nil || !strings.Contains(err.Error(), "a restart would undo it") {
		t.Errorf("got %v", err)
	}
}

// TestStopDuringBackup: a client that waits for a backup is told that the backup stopped. The client does not keep the
// service from stopping.
func TestStopDuringBackup(t *testing.T) {
	m := newTestMachine(t)
	m.config.Folders[0].Before = "test ! -e " + m.Path("slow") + " || exec sleep 600"
	m.writeConfig()
	p := m.start()
	p.waitForBackup(time.Time{})
	m.Write("slow", "")
	last, err := p.Backup(t.Context(), daemon.BackupRequest{}, func(e daemon.Event) {
		if e.Kind == daemon.Started {
			p.stop()
		}
	})
	if err != nil || len(last) != 1 || last[0].Kind != daemon.Stopped {
		t.Errorf("got %+v, %v", last, err)
	}
	if _, err := os.Lstat(m.config.Control); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket is left: %v", err)
	}
}

// TestStaleSocket: the service replaces the socket that a killed service left. It replaces no other file, and not the
// socket of a running service.
func TestStaleSocket(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "control.sock")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket, Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	if _, err := listen(t.Context(), socket); !errors.Is(err, errRunning) {
		t.Errorf("next to a running service: got %v, want %v", err, errRunning)
	}
	l.Close()
	again, err := listen(t.Context(), socket)
	if err != nil {
		t.Fatal(err)
	}
	again.Close()
	os.Remove(socket)
	must(t, os.WriteFile(socket, nil, 0o600))
	if _, err := listen(t.Context(), socket); err == nil {
		t.Error("a file was replaced")
	}
}

// TestPeer: only the user of the service and root get an answer.
func TestPeer(t *testing.T) {
	if own := uint32(os.Geteuid()); !isTrustedUser(own) || !isTrustedUser(0) || isTrustedUser(own+4242) {
		t.Error("the wrong users are trusted")
	}
	w := httptest.NewRecorder()
	if new(service).control(w, httptest.NewRequest("POST", "/status", nil)); w.Code != http.StatusForbidden {
		t.Errorf("an unknown user gets the status %d", w.Code)
	}
	if _, err := peerUID(new(net.TCPConn)); err == nil {
		t.Error("a TCP connection has a peer")
	}
}
