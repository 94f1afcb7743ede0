//go:build unix

package backup_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/internal/restic"
	"coffer/test/testminio"
	"coffer/test/testuser"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// runRestic runs the real restic in .cache/bin, which "make tools" installs.
func runRestic(t *testing.T, env []string, args ...string) {
	t.Helper()
	runResticIn(t, "", env, args...)
}

func runResticIn(t *testing.T, dir string, env []string, args ...string) {
	t.Helper()
	cmd := exec.Command(testuser.Program(t, "restic"), append([]string{"-q"}, args...)...)
	cmd.Dir = dir
	cmd.Env = append(append(os.Environ(), "RESTIC_PASSWORD=secret", "RESTIC_CACHE_DIR="+t.TempDir()), env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("restic %s: %v: %s", args, err, out)
	}
}

func importRestic(f *backuptest.Fixture, files restic.Files, password string) (backup.ImportReport, error) {
	from, err := restic.Open(f.TB.Context(), files, password)
	if err != nil {
		return backup.ImportReport{}, err
	}
	return backup.ImportRestic(f.TB.Context(), from, f.Repo.Manager, path.Base, nil)
}

// A repository that restic has written to S3 can be imported. If the import fails at any request, the
// next one continues.
func TestImportResticS3(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	server := testminio.Start(t)
	repo := "s3:" + server.Endpoint + "/restic/some/prefix"
	env := []string{"AWS_ACCESS_KEY_ID=" + server.Access, "AWS_SECRET_ACCESS_KEY=" + server.Secret}
	runRestic(t, env, "-r", repo, "init")
	for i := range 3 {
		f.Write("changes", backuptest.Random(uint64(i), 50<<10))
		f.Write(fmt.Sprint("new", i), backuptest.Random(uint64(100+i), 30<<10))
		runRestic(t, env, "-r", repo, "backup", "--host", "host", "--tag", fmt.Sprint(i), f.Src)
	}
	backend, err := s3.Open(t.Context(), s3.Config{Endpoint: server.Endpoint, Bucket: "restic", Prefix: "some/prefix/",
		AccessKey: server.Access, SecretKey: s3.NewSecret(server.Secret)})
	if err != nil {
		t.Fatal(err)
	}
	files := backup.ResticBackend(backend)
	mem, most := f.Backend, 0
	dataStored := false
	for n := int64(8); ; n += 2 { // in small steps, so that several runs are needed
		d := &backuptest.CrashingBackend{Backend: mem}
		f.Config.Backend = d
		d.Left.Store(1)
		f.Reopen()
		d.Left.Store(n)
		rep, err := importRestic(f, files, "secret")
		most = max(most, rep.Existing)
		if err == nil {
			break
		}
		if !errors.Is(err, upstream.ErrUnavailable) || n > 1000 {
			t.Fatal(err)
		}

		// Once the data is stored, few requests remain. Start over, so that a run fails among the snapshots too.
		if !dataStored && f.Count(backuptest.IndexDir) > 0 {
			dataStored = true
			n = 2
		}
	}
	f.Config.Backend = mem
	f.Reopen()
	all, err := f.Repo.Snapshots(t.Context())
	if err != nil || len(all) != 3 || most == 0 {
		t.Fatalf("%d snapshots, %v; at most %d existed when an import continued", len(all), err, most)
	}
	for i, s := range all {
		if len(s.Tags) != 1 || s.Tags[0] != fmt.Sprint(i) || s.Source != "src" || s.Partial {
			t.Errorf("snapshot %d: %+v", i, s)
		}
	}
	out, _ := f.Restore()
	backuptest.WantSame(t, out, f.Src)
	if rep, err := importRestic(f, files, "secret"); err != nil || rep.Existing != 3 || rep.Read != 0 {
		t.Errorf("once more: %+v, %v", rep, err)
	}
	if _, err := importRestic(f, files, "other"); !errors.Is(err, restic.ErrPassword) {
		t.Errorf("wrong password: %v", err)
	}
}

// Each path of a snapshot becomes a snapshot with its absolute path: a relative one, and a single file.
func TestImportResticPaths(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("dir/file", []byte("text"))
	f.Write("single", []byte("one"))
	f.Write("other", nil)
	repo := filepath.Join(t.TempDir(), "restic")
	runRestic(t, nil, "-r", repo, "init")
	runResticIn(t, f.Src, nil, "-r", repo, "backup", "dir", f.Src+"/single")
	files, err := restic.Folder(repo)
	must(t, err)
	rep, err := importRestic(f, files, "secret")
	if err != nil || len(rep.Snapshots) != 2 {
		t.Fatalf("%+v, %v", rep, err)
	}
	for i, want := range []string{f.Src + "/dir/file", f.Src + "/single"} {
		s := rep.Snapshots[i]
		if all, err := f.Repo.List(t.Context(), s, "/"); err != nil || len(all) != 1 || s.TopDir()+"/"+all[0].Name != want {
			t.Errorf("%s contains %v, want only %s; %v", s.TopDir(), all, want, err)
		}
	}
}

// "restic backup ." stores the content of a folder at the root. An entry with the name of this folder is not the
// folder.
func TestImportResticCurrentFolder(t *testing.T) {
	f := backuptest.NewFixture(t)
	for _, name := range []string{"a/a/code", "a/notes", "b/b", "b/notes"} {
		f.Write(name, []byte(name))
	}
	repo := filepath.Join(t.TempDir(), "restic")
	runRestic(t, nil, "-r", repo, "init")
	for _, dir := range []string{"a", "b"} {
		runResticIn(t, f.Src+"/"+dir, nil, "-r", repo, "backup", ".")
	}
	files, err := restic.Folder(repo)
	must(t, err)
	rep, err := importRestic(f, files, "secret")
	if err != nil || len(rep.Snapshots) != 2 || rep.Files != 4 {
		t.Fatalf("%+v, %v; want 2 snapshots with 4 files", rep, err)
	}
}

// Each changed or cut file of a restic repository is named. It never leads to a snapshot with wrong
// content.
func TestImportResticDamaged(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("a/b", backuptest.Random(1, 2000))
	f.Write("c", []byte("text"))
	repo := filepath.Join(t.TempDir(), "restic")
	runRestic(t, nil, "-r", repo, "init")
	runRestic(t, nil, "-r", repo, "backup", f.Src)
	tried := 0
	err := filepath.WalkDir(repo, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		whole, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if err := os.Chmod(path, 0o600); err != nil {
			return err
		}
		// Try only two kinds of damage for each file, because each import derives a key from the password, which is
		// slow.
		kinds := map[string][]byte{"cut": whole[:len(whole)-1], "changed": append([]byte{whole[0] ^ 1}, whole[1:]...)}
		if tried%4 == 0 {
			delete(kinds, "cut")
			kinds["empty"] = nil
		}
		for kind, b := range kinds {
			if err := os.WriteFile(path, b, 0o600); err != nil {
				return err
			}
			g := backuptest.NewFixture(t)
			files, err := restic.Folder(repo)
			if err != nil {
				return err
			}
			rep, err := importRestic(g, files, "secret")
			packHeader := kind == "cut" && strings.Contains(path, "/data/") // the lost byte belongs to no blob
			if err == nil && len(rep.Failed) == 0 && !packHeader {
				t.Errorf("%s %s: not noticed", kind, path)
			}
			tried++
		}
		return os.WriteFile(path, whole, 0o600)
	})
	if err != nil || tried < 10 {
		t.Errorf("%d tried, %v", tried, err)
	}
}

// In the order of their names, the files come from each pack in turn.
func TestImportResticReadsEachPackOnce(t *testing.T) {
	const backups = 10
	f := backuptest.NewFixture(t)
	repo := filepath.Join(t.TempDir(), "restic")
	runRestic(t, nil, "-r", repo, "init")
	for i := range backups {
		for n := range 10 {
			f.Write(fmt.Sprintf("%d-%d", n, i), backuptest.Random(uint64(100*i+n), 900))
		}
		runRestic(t, nil, "-r", repo, "backup", f.Src)
	}
	runRestic(t, nil, "-r", repo, "forget", "--keep-last", "1")

	files, err := restic.Folder(repo)
	must(t, err)
	counted := &countedPacks{Files: files}
	_, err = importRestic(f, counted, "secret")
	if gets := counted.gets.Load(); err != nil || gets != backups+1 {
		t.Errorf("%d requests for %d packs of files and one of directories: %v", gets, backups, err)
	}
	out, _ := f.Restore()
	backuptest.WantSame(t, out, f.Src)
}

// countedPacks counts the requests for packs of a restic repository.
type countedPacks struct {
	restic.Files
	gets atomic.Int64
}

func (c *countedPacks) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, error) {
	if strings.HasPrefix(name, "data/") {
		c.gets.Add(1)
	}
	return c.Files.Get(ctx, name, off, n)
}
