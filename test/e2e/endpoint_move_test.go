package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"coffer/internal/config"
	"coffer/test/need"
	"coffer/test/testssh"
	"coffer/test/testuser"
)

func removeObject(t testing.TB, c *minio.Client, bucket, key string) error {
	return c.RemoveObject(t.Context(), bucket, key, minio.RemoveObjectOptions{})
}

// expectObject waits until the gateway answers, and compares the content of an object in the bucket "photos".
func expectObject(t *testing.T, c *minio.Client, key, want string) {
	t.Helper()
	testuser.Retry(t, "the S3 gateway", func() error {
		_, err := c.BucketExists(t.Context(), "photos")
		return err
	})
	if got, err := getObject(t, c, "photos", key); got != want {
		t.Errorf("%s is %q, %v; want %q", key, got, err, want)
	}
}

// wantRun runs coffer once, and checks its exit status and that it prints all texts.
func (m *machine) wantRun(status int, texts []string, args ...string) {
	m.T.Helper()
	out, errs, code := m.Run("coffer", args...)
	missing := func(text string) bool { return !strings.Contains(out+errs, text) }
	if code != status || slices.ContainsFunc(texts, missing) {
		m.T.Fatalf("coffer %s ends with %d and prints\n%s%s\nwant %d and %q", args, code, out, errs, status, texts)
	}
}

// recoverEndpoint returns a new machine that has recovered from a target with a paper key, and has claimed its objects.
func recoverEndpoint(t *testing.T, target, key string) *machine {
	t.Helper()
	m := newMachine(t)
	m.Must("coffer", "recover", "--yes", "--no-files", "--target", target, "--paper-key", key)
	m.Must("coffer", "s3", "on", "--yes", "--listen", testuser.FreeAddress(t))
	return m
}

// A new machine has no index. It still reports each file that does not open, and finds the objects of a bucket whose
// settings are damaged.
func TestDamageOnNewMachine(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	target := t.TempDir()
	old := newMachine(t)
	old.setUpS3(target)
	service, c := old.serveS3("photos")
	must(t, putObject(t, c, "photos", "sound.jpg", "another photo"))
	sound, err := filepath.Glob(filepath.Join(target, "s3/*/?/?/*.o*="))
	must(t, err)
	must(t, putObject(t, c, "photos", "damaged.jpg", "a photo"))
	old.Must("coffer", "backup")

	// As long as the gateway runs, it may replace the file with the bucket's settings.
	service.Kill()
	damaged := slices.DeleteFunc(objectFiles(target), func(file string) bool { return slices.Contains(sound, file) })
	old.Sh("rm -rf " + target + "/repo/*/parity")
	for _, file := range damaged {
		must(t, os.Truncate(file, 100))
	}
	must(t, os.WriteFile(filepath.Join(filepath.Dir(damaged[0]), "stranger="), nil, 0o600))

	m := recoverEndpoint(t, target, old.Path("key"))
	m.Start("cofferd")
	c = m.s3Client()
	expectObject(t, c, "sound.jpg", "another photo")
	if _, err := getObject(t, c, "photos", "damaged.jpg"); minio.ToErrorResponse(err).Code != "ObjectCorrupt" {
		t.Errorf("reading the damaged object: %v", err)
	}
	m.wantRun(16, []string{`"s3://photos/damaged.jpg" is lost`, `/stranger" is damaged or not from coffer`}, "check")

	m.Must("coffer", "check", "--repair", "--give-up")
	m.wantRun(0, []string{"The S3 gateway's objects are intact."}, "check")
	expectObject(t, c, "sound.jpg", "another photo")
}

// Two disks take turns at one path, on this machine or on a server. The gateway stores nothing on the wrong one.
func TestEndpointRefusesOtherDisk(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	server := testssh.Start(t)
	for name, scheme := range map[string]string{"folder": "", "sftp": "sftp://" + server.Address} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			own, other := filepath.Join(dir, "own"), filepath.Join(dir, "other")
			m := newMachine(t, "PATH="+server.Path)
			m.setUpS3(scheme + own)
			must(t, os.Mkdir(other, 0o700))
			m.Must("coffer", "target", "add", scheme+other, "--name", "other")
			service, c := m.serveS3("photos")
			must(t, putObject(t, c, "photos", "old", "old"))
			swap := func() {
				service.Kill()
				for _, move := range [][2]string{{own, dir + "/drawer"}, {other, own}, {dir + "/drawer", other}} {
					must(t, os.Rename(move[0], move[1]))
				}
				service = m.Start("cofferd")
			}

			swap()
			var err error
			service.WaitUntil("the S3 gateway answers", func() bool {
				err = putObject(t, c, "photos", "new", "new")
				return err == nil || minio.ToErrorResponse(err).StatusCode != 0
			})
			written, _ := filepath.Glob(filepath.Join(own, "[se][3n]*", "*"))
			if minio.ToErrorResponse(err).Code != "ServiceUnavailable" || len(written) > 0 {
				t.Errorf("the write: %v; the other disk has %v", err, written)
			}

			swap()
			expectObject(t, c, "old", "old")
		})
	}
}

// After a theft, even an unattended "key replace" moves the objects to the new key. Then the old key opens none, and the
// new one is enough.
func TestMoveToNewKey(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	target := t.TempDir()
	m := newMachine(t)
	m.setUpS3(target)
	service, c := m.serveS3("photos")
	must(t, putObject(t, c, "photos", "before", "before the theft"))
	m.Must("coffer", "backup")
	before := objectFiles(target)

	m.wantRun(0, []string{"can read but not write", "with your newest key"}, "key", "replace", "--paper-key", m.Path("new key"))
	expectObject(t, c, "before", "before the theft")
	must(t, putObject(t, c, "photos", "after", "after the theft"))
	if out, _, _ := m.Run("coffer", "status"); strings.Contains(out, "coffer s3 move") {
		t.Errorf("after the move, the status is\n%s", out)
	}
	m.Must("coffer", "backup")
	service.Kill()
	for _, file := range before {
		if _, err := os.Stat(file); err == nil {
			t.Errorf("the old key still opens %s", file)
		}
	}

	attacker := newMachine(t)
	attacker.Run("coffer", "recover", "--yes", "--no-files", "--target", target, "--paper-key", m.Path("key"))
	if out, errs, code := attacker.Run("coffer", "s3", "on", "--yes"); code == 0 {
		t.Errorf("the old key is enough for the gateway: %s%s", out, errs)
	}

	heir := recoverEndpoint(t, target, m.Path("new key"))
	heir.Start("cofferd")
	expectObject(t, heir.s3Client(), "after", "after the theft")
}

// On a terminal, "key replace" offers the move. The service completes a switch that a kill has interrupted.
func TestKeyReplaceOffersMove(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := newMachine(t)
	m.setUpS3(t.TempDir())
	service, c := m.serveS3("photos")
	must(t, putObject(t, c, "photos", "cat", "a cat"))
	states, err := filepath.Glob(m.Path(".local/state/coffer/targets/*/target.json"))
	must(t, err)
	before, err := os.ReadFile(states[0])
	must(t, err)

	x := m.StartTerminal("coffer", "key", "replace").Converse("Make a new key?", "y")
	x.WriteSheet()
	x.Converse("with the new key now?", "y", "with your newest key.").ExpectExit(0)
	expectObject(t, c, "cat", "a cat")

	service.Kill()
	must(t, os.WriteFile(states[0], before, 0o600))
	m.Start("cofferd")
	expectObject(t, c, "cat", "a cat")
}

// A gateway without buckets gets a new key by itself, before a program can store anything.
func TestEmptyEndpointGetsNewKey(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	target := t.TempDir()
	m := newMachine(t)
	m.setUpS3(target)
	service, c := m.serveS3("photos")
	oldPlace := filepath.Dir(filepath.Dir(objectFiles(target)[0]))
	must(t, c.RemoveBucket(t.Context(), "photos"))
	service.Kill()

	m.Must("coffer", "key", "replace", "--paper-key", m.Path("new key"))
	m.serveS3("photos")

	// On a busy machine, the gateway answers first, and finishes the move in the background.
	testuser.Retry(t, "the bucket has the new key", func() error {
		if files := objectFiles(target); len(files) != 1 || strings.HasPrefix(files[0], oldPlace) {
			return fmt.Errorf("the new bucket is in %v, and the old key opens %s", files, oldPlace)
		}
		return nil
	})
}

// A move refuses to leave an object behind, and can be given up. A move to another target and back keeps the objects,
// and a machine with the settings from before the move finds them.
func TestMoveToOtherTarget(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	first, second := t.TempDir(), t.TempDir()
	m := newMachine(t)
	m.setUpS3(first)
	m.Must("coffer", "target", "add", second, "--name", "second")
	service, c := m.serveS3("photos")
	must(t, putObject(t, c, "photos", "rotten", random(100_000)))
	rotten, _ := filepath.Glob(filepath.Join(first, "s3/*/?/?/*.o*="))
	must(t, putObject(t, c, "photos", "cat", "a cat"))
	m.Must("coffer", "backup")
	heir := newMachine(t)
	heir.Must("coffer", "recover", "--yes", "--no-files", "--target", first, "--paper-key", m.Path("key"))

	content, err := os.ReadFile(rotten[0])
	must(t, err)
	clear(content[20_000:80_000]) // more than parity repairs
	must(t, os.WriteFile(rotten[0], content, 0o600))
	m.wantRun(1, []string{"s3://photos/rotten", "coffer check"}, "s3", "move", "second")
	must(t, putObject(t, c, "photos", "dog", "a dog"))
	m.wantRun(1, []string{"coffer s3 move --cancel"}, "target", "remove", "second")
	m.Must("coffer", "check", "--repair", "--give-up")
	m.wantRun(0, []string{"was cancelled"}, "s3", "move", "--cancel")

	// A restart does not resume the move.
	service.Stop()
	service, c = m.serveS3("photos")
	expectObject(t, c, "dog", "a dog")

	for _, step := range []struct{ to, from string }{{second, first}, {first, second}, {second, first}} {
		if left := objectFiles(step.to); len(left) > 0 {
			t.Errorf("%s still has %v", step.to, left)
		}
		m.Must("coffer", "s3", "move", step.to)
		expectObject(t, c, "cat", "a cat")
		must(t, putObject(t, c, "photos", "dog", step.to))
	}
	service.Kill()

	// A kill may come before the settings are changed.
	must(t, config.Edit(m.Path("coffer.toml"), func(u *config.Settings) { u.S3.Target = u.Targets[0].Name }))
	service = m.Start("cofferd")
	expectObject(t, c, "dog", second)
	service.Kill()

	heir.Must("coffer", "s3", "on", "--yes", "--listen", testuser.FreeAddress(t))
	heir.Start("cofferd")
	expectObject(t, heir.s3Client(), "dog", second)
}

// The new target dies after a move. The old target can have a gateway again, and its backups bring the objects back.
func TestNewTargetDiesAfterMove(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	second := t.TempDir()
	m := newMachine(t)
	m.setUpS3(t.TempDir())
	m.Must("coffer", "target", "add", second, "--name", "second")
	service, c := m.serveS3("photos")
	m.Must("coffer", "s3", "add", "photos", "--backup")
	must(t, putObject(t, c, "photos", "cat", "a cat"))
	m.Must("coffer", "backup")
	m.Must("coffer", "s3", "move", "second")
	service.Kill()
	must(t, os.RemoveAll(second))

	m.Must("coffer", "s3", "off", "--yes")
	m.Must("coffer", "target", "remove", "second")
	m.wantRun(1, []string{"coffer s3 on --here"}, "s3", "on", "--yes", "--listen", testuser.FreeAddress(t))
	m.Must("coffer", "s3", "on", "--here", "--listen", testuser.FreeAddress(t))
	_, c = m.serveS3("photos")
	m.Must("coffer", "s3", "add", "photos", "--backup")
	m.Must("coffer", "restore", "/s3/photos")
	expectObject(t, c, "cat", "a cat")
}

// A move does not start if its copies would fill the target, because backups and programs could no longer write there.
func TestMoveWithoutSpace(t *testing.T) {
	need.Slow(t)
	need.Mounts(t)
	t.Parallel()
	m := newMachine(t)
	m.Must("mount", "--mkdir", "-t", "tmpfs", "-o", "size=24m", "tmpfs", m.Path("disk"))
	t.Cleanup(func() { m.Must("umount", "--lazy", m.Path("disk")) })
	m.setUpS3(m.Path("disk"))
	_, c := m.serveS3("photos")
	must(t, putObject(t, c, "photos", "film", strings.Repeat("x", 12<<20)))

	m.wantRun(3, []string{"has no room for a copy"}, "key", "replace", "--paper-key", m.Path("new key"))
	m.wantRun(1, []string{"has no room for a copy"}, "s3", "move")
	must(t, putObject(t, c, "photos", "cat", "a cat"))
	m.wantRun(1, []string{"The S3 gateway still has the old key"}, "status")
}

// loseMachineDuringMove returns a killed machine that has started to move its objects from the folder first to the folder
// second, and a new machine that has recovered from first.
func loseMachineDuringMove(t *testing.T, first, second string) (m, heir *machine) {
	t.Helper()
	m = newMachine(t)
	m.setUpS3(first)
	m.Must("coffer", "target", "add", second, "--name", "second")
	service, c := m.serveS3("photos")
	must(t, putObject(t, c, "photos", "cat", random(100_000)))
	m.Must("coffer", "backup")

	// The damage stops the move after it has copied the bucket.
	files, _ := filepath.Glob(filepath.Join(first, "s3/*/?/?/*.o*="))
	content, err := os.ReadFile(files[0])
	must(t, err)
	clear(content[20_000:80_000]) // more than parity repairs
	must(t, os.WriteFile(files[0], content, 0o600))
	m.wantRun(1, nil, "s3", "move", "second")
	must(t, putObject(t, c, "photos", "cat", "a cat"))
	service.Kill()
	if len(objectFiles(second)) == 0 {
		t.Fatal("the move has copied nothing")
	}

	heir = newMachine(t)
	heir.Must("coffer", "recover", "--yes", "--no-files", "--target", first, "--paper-key", m.Path("key"))
	return m, heir
}

// An offline target may have copies too, so the cancelled move is reported as incomplete.
func TestCancelMoveWithOfflineTarget(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	second, third := t.TempDir(), t.TempDir()
	_, heir := loseMachineDuringMove(t, t.TempDir(), second)
	heir.Must("coffer", "target", "add", third, "--name", "third")
	heir.Start("cofferd")
	heir.waitForService()
	heir.Must("coffer", "s3", "on", "--yes")
	expectObject(t, heir.s3Client(), "cat", "a cat")

	must(t, os.Rename(third, third+".away"))
	heir.wantRun(1, []string{`Looking for S3 objects at "third"`}, "s3", "move", "--cancel")
	heir.Must("coffer", "s3", "move") // waits for all work of the mover
	if left := objectFiles(second); len(left) > 0 {
		t.Errorf("these copies are left: %v", left)
	}
}

// A machine is lost during a move. A new machine does not serve the copies. It reports them, and deletes them
// only on request, because it cannot know that the old target has lost a file.
func TestMachineLostDuringMove(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	first, second := t.TempDir(), t.TempDir()
	m, heir := loseMachineDuringMove(t, first, second)
	use := func(target int) {
		must(t, config.Edit(heir.Path("coffer.toml"), func(u *config.Settings) { u.S3.Target = u.Targets[target].Name }))
	}
	use(1)
	heir.wantRun(1, []string{"unfinished move", "coffer s3 on --here"}, "s3", "on", "--yes")

	use(0)
	heir.Start("cofferd")
	heir.waitForService()
	heir.wantRun(0, []string{`has left S3 objects at "second"`}, "s3", "on", "--yes")
	expectObject(t, heir.s3Client(), "cat", "a cat")
	heir.Must("coffer", "s3", "move") // waits for all work of the mover
	if len(objectFiles(second)) == 0 {
		t.Fatal("the takeover has deleted the copies")
	}
	heir.wantRun(0, []string{"was cancelled"}, "s3", "move", "--cancel")
	if left := objectFiles(second); len(left) > 0 {
		t.Errorf("these copies are left: %v", left)
	}

	// The lost machine comes back. Its move fails, but this is no problem of its own.
	service := m.Start("cofferd")
	service.WaitUntil("the move fails", func() bool { return strings.Contains(service.Log(), "moving the objects failed") })
	m.WaitForOutput(1, "another computer's S3 gateway uses this target", "coffer", "status")
	if out, _, _ := m.Run("coffer", "status", "--json"); strings.Contains(out, "is not finished") {
		t.Errorf("the status is\n%s", out)
	}
}
