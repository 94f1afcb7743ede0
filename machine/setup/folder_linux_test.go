package setup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/backup/osfs"
	"coffer/internal/config"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// If Docker or a database server is offline, the folder is still backed up, and the user is warned.
func TestOfflineApps(t *testing.T) {
	t.Setenv("INVOCATION_ID", "")
	t.Setenv("DOCKER_HOST", "unix:///nowhere")
	m := testuser.New(t)
	m.Write("shop/compose.yaml", "")
	m.Write("shop/db/PG_VERSION", "15")
	server := m.Start("sh", "-c", `cd shop/db; ln -s /bin/sh postgres; exec ./postgres -c 'echo ready; kill -STOP $$'`)
	defer server.Kill()
	server.WaitUntil("a server that hangs", func() bool { return server.Log() == "ready\n" })
	shop, err := filepath.EvalSymlinks(m.Path("shop"))
	testfiles.Must(t, err)

	t.Setenv("PGHOST", "/nowhere")
	folders, notes := WithApps(t.Context(), new(config.Settings), config.Folder{Path: shop})
	if len(folders) != 1 || folders[0].Path != shop || len(notes) != 2 {
		t.Fatalf("got %+v with the notes %+v", folders, notes)
	}
	for i, want := range []string{"Docker is not responding", "cannot save a dump"} {
		if !strings.Contains(notes[i].Text, want) {
			t.Errorf("%q lacks %q", notes[i].Text, want)
		}
	}
}

// A vault server's volume is neither added with its project nor accepted by name.
func TestVaultVolumeIsNotAdded(t *testing.T) {
	project, bin := t.TempDir(), t.TempDir()
	volume := testfiles.MarkVaultServer(t, t.TempDir())
	const inspect = `[{"Mounts": [{"Source": %q, "RW": true}], "Config": {"Labels": {"com.docker.compose.project.working_dir": %q}}}]`
	script := fmt.Sprintf("#!/bin/sh\necho '"+inspect+"'\n", volume, project)
	testfiles.Must(t, os.WriteFile(filepath.Join(bin, "docker"), []byte(script), 0o700))
	t.Setenv("PATH", bin)

	folders, notes := WithApps(t.Context(), new(config.Settings), config.Folder{Path: project})
	if len(folders) != 1 || len(notes) != 1 || !strings.Contains(notes[0].Text, volume+" must not be backed up") {
		t.Errorf("got %+v with the notes %+v", folders, notes)
	}
	if _, err := NewFolder(volume); !errors.Is(err, osfs.ErrVaultServer) {
		t.Errorf("adding the volume itself: %v", err)
	}
}
