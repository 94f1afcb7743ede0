//go:build linux

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/backup/osfs"
)

// Settings of format 1 must stay readable, and a new server writes this format.
func TestExampleSettings(t *testing.T) {
	example, err := readSettings(filepath.Join("testdata", "v1"))
	must(t, err)
	if example.Name != "Anna" || example.Address != "anna.example.org" || example.Listen != ":8470" {
		t.Errorf("the example has %+v", example)
	}

	dir := t.TempDir()
	_, err = new(settings).storeFlags(dir)
	must(t, err)
	written, err := readSettings(dir)
	if err != nil || written.Format != example.Format {
		t.Errorf("a new server has %+v, %v", written, err)
	}
}

func TestBackupsRecognizeFolder(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "vault")
	_, err := new(settings).storeFlags(dir)
	must(t, err)
	if !osfs.IsVaultServerAt(dir) {
		t.Error("a backup would include the folder of a new server")
	}
}

// A folder that was made with the umask 002, or opened up for a container, would be backed up unnoticed.
func TestServerWarnsOfSharedFolder(t *testing.T) {
	t.Parallel()
	pi := prepareMachine(t, "Anna")
	must(t, os.Chmod(pi.dir, 0o775))
	pi.start()

	want := "Others can write to " + pi.dir + ", so coffer would back up this server's keys."
	out, errOut, _ := pi.Pipe("", "coffer-vault", "up", "--dir", pi.dir)
	if osfs.IsVaultServerAt(pi.dir) || !strings.Contains(out, want) || !strings.Contains(pi.Log(), want) {
		t.Errorf("up prints %s%s, and the server logs %s", out, errOut, pi.Log())
	}

	must(t, os.Chmod(pi.dir, 0o755))
	pi.up()
}

func TestNewerFolderIsNotChanged(t *testing.T) {
	t.Parallel()
	const newer = `{"listen": ["a", "b"], "format": 2}`
	pi := prepareMachine(t, "Anna")
	must(t, os.WriteFile(settingsFile(pi.dir), []byte(newer), 0o600))

	want := "! a newer version wrote " + settingsFile(pi.dir) + ". Update coffer"
	pi.wantOutput(1, want, "up", "--foreground")
	pi.wantOutput(1, want, "down", "--now")

	files, err := os.ReadDir(pi.dir)
	must(t, err)
	now, err := os.ReadFile(settingsFile(pi.dir))
	if err != nil || string(now) != newer || len(files) != 1 {
		t.Errorf("the folder has %v, and the settings are %s: %v", files, now, err)
	}
}
