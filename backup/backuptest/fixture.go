package backuptest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/seal"
	"coffer/test/testbackend"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// TinyFormat makes many chunks, segments and packs from a few megabytes.
var TinyFormat = store.Format{
	Chunk:          chunk.Params{Min: 1 << 10, Normal: 4 << 10, Max: 16 << 10, Candidate: 4, Short: 9, Long: 6},
	PackSize:       64 << 10,
	SegmentSize:    8 << 10,
	ChunksInMemory: 400,
}

// Fixture is a repository in memory and a folder to back up. Its methods fail the test on any error.
type Fixture struct {
	TB      testing.TB
	Backend upstream.Backend // the storage itself; to inject faults, wrap it in Config.Backend
	Src     string           // the source folder
	Config  backup.Config    // changes take effect at the next Reopen
	Repo    *backup.Repo
}

// NewFixture returns an empty repository in [TinyFormat] and an empty source folder.
func NewFixture(tb testing.TB) *Fixture {
	tb.Helper()
	dir := tb.TempDir()
	f := &Fixture{TB: tb, Src: filepath.Join(dir, "src"), Backend: testbackend.New()}
	if err := os.Mkdir(f.Src, 0o755); err != nil {
		tb.Fatal(err)
	}
	f.Config = backup.Config{
		Backend:  f.Backend,
		Keys:     seal.NewKey().Keys(seal.NewID()),
		CacheDir: filepath.Join(dir, "cache"),
		StateDir: filepath.Join(dir, "state"),
		Format:   TinyFormat,
	}
	f.Reopen()
	return f
}

// Reopen forgets what is in memory, like a new process.
func (f *Fixture) Reopen() *backup.Repo {
	f.TB.Helper()
	r, err := backup.Open(f.Config)
	if err != nil {
		f.TB.Fatal(err)
	}
	f.Repo = r
	return r
}

// LoseCache removes the cache. The machine's list of its snapshots stays.
func (f *Fixture) LoseCache() {
	if err := os.RemoveAll(f.Config.CacheDir); err != nil {
		f.TB.Fatal(err)
	}
	f.Reopen()
}

// Write writes a file in the source folder, creating its parents if necessary.
func (f *Fixture) Write(name string, data []byte) { testfiles.Write(f.TB, f.Src, name, data) }

// MarkVaultServer gives a folder of the source the settings of a vault server, and returns its path.
func (f *Fixture) MarkVaultServer(name string) string {
	return testfiles.MarkVaultServer(f.TB, filepath.Join(f.Src, name))
}

// Settle waits until the files are old enough that the next run trusts their times.
func (f *Fixture) Settle() { time.Sleep(25 * time.Millisecond) }

// Backup backs up the source folder as the source "src" of the host "host".
func (f *Fixture) Backup(opts ...func(*backup.BackupOptions)) (*snapshot.Snapshot, report.Report) {
	f.TB.Helper()
	o := backup.BackupOptions{Source: "src", Path: f.Src, Host: "host"}
	for _, fn := range opts {
		fn(&o)
	}
	s, rep, err := f.Repo.Backup(context.Background(), o)
	if err != nil {
		f.TB.Fatal(err)
	}
	return s, rep
}

// Random returns n bytes that depend on the seed only.
func Random(seed uint64, n int) []byte {
	b := make([]byte, n)
	r := rand.New(rand.NewPCG(seed, 0))
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return b
}

// WriteFiles writes 63 files: 60 small ones in dir0 to dir6, and "large", "text" and "empty".
func (f *Fixture) WriteFiles() {
	for i := range 60 {
		f.Write(fmt.Sprintf("dir%d/file%d", i%7, i), Random(uint64(i), i*37))
	}
	f.Write("large", Random(1000, 300<<10))
	f.Write("text", []byte(fmt.Sprint(make([]int, 50000))))
	f.Write("empty", nil)
}

// Prune prunes the repository.
func (f *Fixture) Prune(opts ...func(*maintenance.PruneOptions)) maintenance.PruneReport {
	f.TB.Helper()
	var o maintenance.PruneOptions
	for _, fn := range opts {
		fn(&o)
	}
	rep, err := f.Repo.Prune(context.Background(), o)
	testfiles.Must(f.TB, err)
	return rep
}

// PruneNow makes [Fixture.Prune] skip the waiting period.
func PruneNow(o *maintenance.PruneOptions) { o.Immediate = true }

// SecondTarget returns a fixture with the same source folder and a new, empty repository for key.
func (f *Fixture) SecondTarget(key seal.Key) *Fixture {
	dir := f.TB.TempDir()
	g := &Fixture{TB: f.TB, Src: f.Src, Backend: testbackend.New(), Config: f.Config}
	g.Config.Backend, g.Config.Keys = g.Backend, key.Keys(seal.NewID())
	g.Config.CacheDir, g.Config.StateDir = filepath.Join(dir, "cache"), filepath.Join(dir, "state")
	g.Reopen()
	return g
}

// Restore restores the latest snapshot, by default to a new folder, and returns the destination.
func (f *Fixture) Restore(opts ...func(*restore.Options)) (string, report.Report) {
	f.TB.Helper()
	s, err := Latest(context.Background(), f.Repo, "")
	if err != nil {
		f.TB.Fatal(err)
	}
	o := restore.Options{To: filepath.Join(f.TB.TempDir(), "out")}
	for _, fn := range opts {
		fn(&o)
	}
	rep, err := f.Repo.Restore(context.Background(), s, o)
	if err != nil {
		f.TB.Fatal(err)
	}
	return o.To, rep
}
