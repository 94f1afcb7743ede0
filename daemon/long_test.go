package daemon

import (
	"context"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"coffer/backup"
	"coffer/seal"
	"coffer/test/need"
	"coffer/upstream"
	storage "coffer/upstream/folder"
)

// slowBackend is a slow target. It stores large objects only after the channel open is closed.
type slowBackend struct {
	upstream.Backend
	busy func() // is called for each large object
	open chan struct{}
}

func (b slowBackend) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if size > 64<<10 {
		b.busy()
		<-b.open
	}
	return b.Backend.Put(ctx, name, body, size, o)
}

// TestChangeDuringFirstBackup: during the long first backup of a large folder, a new letter in that folder reaches the
// target. So do a small second folder, and a letter that is written just before the service stops.
func TestChangeDuringFirstBackup(t *testing.T) {
	need.Slow(t)
	dir := t.TempDir()
	home, notes := testFolder("home"), testFolder("notes")
	for _, f := range []*folderPlan{&home, &notes} {
		f.Path, f.ScanOnly = filepath.Join(dir, f.Name), false
		if err := os.Mkdir(f.Path, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	film := make([]byte, 32<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(film)
	write(t, filepath.Join(home.Path, "film"), string(film))
	write(t, filepath.Join(notes.Path, "note"), "buy milk")
	backend, err := storage.Create(filepath.Join(dir, "store"))
	if err != nil {
		t.Fatal(err)
	}
	defer backend.Close()
	keys := seal.NewKey().Keys(seal.NewID())
	connect := func(b upstream.Backend) *backup.Repo {
		r, err := backup.Open(backup.Config{Backend: b, Keys: keys})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	busy := make(chan struct{})
	line := slowBackend{backend, sync.OnceFunc(func() { close(busy) }), make(chan struct{})}
	slow := connect(line)
	b := startFixture(t, t.TempDir(), func(_ fixture, c *setup) {
		c.stores["home"] = &realRepo{open: func() (*backup.Repo, error) { return slow, nil }, checkpointInterval: 20 * time.Millisecond}
	}, home, notes)
	arrives := func(folder, name, want string) {
		t.Helper()
		got := ""
		for end := time.Now().Add(20 * time.Second); got != want; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("%s at the target is %q, want %q", name, got, want)
			}
			got = readLatest(t, connect(backend), folder, name)
		}
	}
	defer sync.OnceFunc(func() { close(line.open) })()
	<-busy
	arrives("notes", "note", "buy milk")
	write(t, filepath.Join(home.Path, "letter"), "Dear Anna")
	arrives("home", "letter", "Dear Anna")
	write(t, filepath.Join(home.Path, "letter"), "Dear Ben")
	b.change(filepath.Join(home.Path, "letter")) // the service stops before the kernel reports the change
	go b.stop()
	arrives("home", "letter", "Dear Ben")
}

// readLatest returns the content of a file in the newest backup of a folder, or why there is none.
func readLatest(t *testing.T, r *backup.Repo, folder, name string) string {
	t.Helper()
	s, err := latest(t.Context(), r, folder)
	if err != nil {
		return err.Error()
	}
	f, err := r.ReadFile(t.Context(), s, name)
	if err != nil {
		return err.Error()
	}
	data, err := io.ReadAll(f)
	if err != nil {
		t.Error(err)
	}
	return string(data)
}
