package proxy

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testuser"
	"coffer/upstream/s3"
)

// wantSameContent checks that a file that a client wrote contains n bytes of the file original, from offset off.
func (s *shell) wantSameContent(file, original string, off, n int) {
	s.t.Helper()
	got, err := os.ReadFile(filepath.Join(s.dir, file))
	if err != nil {
		s.t.Fatal(err)
	}
	want, err := os.ReadFile(original)
	if err != nil {
		s.t.Fatal(err)
	}
	if !bytes.Equal(got, want[off:off+n]) {
		s.t.Errorf("%s has %d bytes, which differ from the %d bytes of %s at offset %d", file, len(got), n, original, off)
	}
}

// aws runs the AWS CLI against g. It names the address, because Debian's version does not read AWS_ENDPOINT_URL.
func (s *shell) aws(g *testEndpoint, args ...string) string {
	s.t.Helper()
	return s.run("aws", append([]string{"--endpoint-url", g.url}, args...)...)
}

// forEachBackend runs a test over a folder and over MinIO.
func forEachBackend(t *testing.T, f func(t *testing.T, g *testEndpoint)) {
	t.Parallel()
	t.Run("folder", func(t *testing.T) { t.Parallel(); f(t, startEndpoint(t)) })
	t.Run("minio", func(t *testing.T) { t.Parallel(); f(t, startEndpoint(t, withMinIO(t))) })
}

// withMinIO starts a gateway that stores its objects in MinIO.
func withMinIO(t testing.TB) func(*Config) {
	server := testminio.Start(t)
	backend, err := s3.Open(t.Context(), s3.Config{
		Endpoint: server.Endpoint, Bucket: fmt.Sprintf("proxy-%d", rand.Uint32()), Region: "us-east-1",
		AccessKey: server.Access, SecretKey: s3.NewSecret(server.Secret), Create: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	return func(c *Config) { c.Backend = backend }
}

// TestAWS: the gateway works with both major versions of the AWS command line, if they are installed.
func TestAWS(t *testing.T) {
	need.Programs(t, "aws")
	forEachBackend(t, func(t *testing.T, g *testEndpoint) {
		s := newShell(t, g)
		tree := filepath.Join(s.dir, "tree")
		makeTree(t, tree)
		s.aws(g, "s3", "mb", "s3://first")
		s.aws(g, "s3", "sync", "tree", "s3://first/t")
		if out := s.aws(g, "s3", "sync", "tree", "s3://first/t"); strings.Contains(out, "upload:") {
			t.Errorf("the second sync transferred:\n%s", out)
		}
		list := s.aws(g, "s3", "ls", "--recursive", "s3://first/")
		for name, size := range treeSizes {
			if !strings.Contains(list, fmt.Sprintf(" %d t/%s\n", size, name)) {
				t.Errorf("%s of %d bytes is not listed:\n%s", name, size, list)
			}
		}
		s.aws(g, "s3", "cp", "--recursive", "s3://first/t", "s3://first/copy")
		s.aws(g, "s3", "mv", "s3://first/copy/one", "s3://first/copy/two")
		s.aws(g, "s3", "mv", "s3://first/copy/two", "s3://first/copy/one")
		s.aws(g, "s3", "sync", "s3://first/copy", "back")
		if got, want := digest(t, filepath.Join(s.dir, "back")), digest(t, tree); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		s.aws(g, "s3api", "get-object", "--bucket", "first", "--key", "t/dir/parts.bin", "--range", "bytes=8388600-8388620", "range")
		s.wantSameContent("range", filepath.Join(tree, "dir/parts.bin"), 8388600, 21)
		link := strings.TrimSpace(s.aws(g, "s3", "presign", "s3://first/t/one"))
		if a := newRawClient(t, g).unsigned("GET", strings.TrimPrefix(link, g.url), ""); a.status != 200 {
			t.Errorf("%s: %d %s", link, a.status, a.body)
		}
		s.aws(g, "s3", "rm", "--recursive", "s3://first/")
		s.aws(g, "s3", "rb", "s3://first")
		if out := s.aws(g, "s3", "ls"); strings.Contains(out, "first") {
			t.Errorf("the bucket is still there:\n%s", out)
		}
	})
}

// TestRclone: rclone compares sizes and MD5, uses version 1 of ListObjects, and moves objects by copying them.
func TestRclone(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "/usr/bin/rclone")
	forEachBackend(t, func(t *testing.T, g *testEndpoint) {
		s := newShell(t, g)
		tree := filepath.Join(s.dir, "tree")
		makeTree(t, tree)
		s.run("rclone", "mkdir", "c:rcl")
		s.run("rclone", "sync", "tree", "c:rcl/t")
		out := s.run("rclone", "sync", "--checksum", "tree", "c:rcl/t")
		if strings.Contains(out, "Copied") {
			t.Errorf("the second sync transferred:\n%s", out)
		}
		s.run("rclone", "check", "--download", "tree", "c:rcl/t")
		s.run("rclone", "copy", "c:rcl/t", "c:rcl/copy")
		s.run("rclone", "moveto", "c:rcl/copy/one", "c:rcl/copy/uno")
		s.run("rclone", "moveto", "c:rcl/copy/uno", "c:rcl/copy/one")
		s.run("rclone", "check", "tree", "c:rcl/copy")
		s.run("rclone", "copy", "c:rcl/copy", "back")
		if got, want := digest(t, filepath.Join(s.dir, "back")), digest(t, tree); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		if got := s.run("rclone", "cat", "--log-level", "ERROR", "--offset", "65530", "--count", "10", "c:rcl/t/dir/stream"); len(got) != 10 {
			t.Errorf("a range of 10 bytes has %d", len(got))
		}
		s.run("rclone", "purge", "c:rcl")
	})
}

// TestS3cmd: s3cmd encodes paths in its own way, checks the MD5 of parts, and deletes many objects with one request.
func TestS3cmd(t *testing.T) {
	need.Programs(t, "s3cmd")
	t.Parallel()
	g := startEndpoint(t)
	s := newShell(t, g)
	tree := filepath.Join(s.dir, "tree")
	makeTree(t, tree)
	config := "[default]\naccess_key = " + testAccess + "\nsecret_key = " + testSecret + "\nhost_base = " + g.addr() +
		"\nhost_bucket = " + g.addr() + "\nuse_https = False\nmultipart_chunk_size_mb = 5\n"
	if err := os.WriteFile(filepath.Join(s.dir, ".s3cfg"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	s.run("s3cmd", "mb", "s3://cmd")
	s.run("s3cmd", "sync", "tree/", "s3://cmd/t/")
	if out := s.run("s3cmd", "sync", "tree/", "s3://cmd/t/"); strings.Contains(out, "upload:") {
		t.Errorf("the second sync transferred:\n%s", out)
	}
	s.run("s3cmd", "cp", "--recursive", "s3://cmd/t/", "s3://cmd/copy/")
	s.run("s3cmd", "mv", "s3://cmd/copy/one", "s3://cmd/copy/uno")
	s.run("s3cmd", "mv", "s3://cmd/copy/uno", "s3://cmd/copy/one")
	s.run("s3cmd", "info", "s3://cmd")
	s.run("s3cmd", "info", "s3://cmd/copy/one")
	s.run("s3cmd", "sync", "s3://cmd/copy/", "back/")
	if got, want := digest(t, filepath.Join(s.dir, "back")), digest(t, tree); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	parts, err := os.ReadFile(filepath.Join(tree, "dir/parts.bin"))
	if err == nil {
		err = os.WriteFile(filepath.Join(s.dir, "half"), parts[:len(parts)/2], 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	s.run("s3cmd", "get", "--continue", "s3://cmd/t/dir/parts.bin", "half") // the rest, by a range
	s.wantSameContent("half", filepath.Join(tree, "dir/parts.bin"), 0, len(parts))
	s.run("s3cmd", "multipart", "s3://cmd")
	s.run("s3cmd", "del", "--recursive", "--force", "s3://cmd/")
	s.run("s3cmd", "rb", "s3://cmd")
}

// TestRestic: restic can store its repository in the gateway.
func TestRestic(t *testing.T) {
	restic := testuser.Program(t, "restic")
	forEachBackend(t, func(t *testing.T, g *testEndpoint) {
		s := newShell(t, g)
		tree := filepath.Join(s.dir, "tree")
		makeTree(t, tree)
		s.env = append(s.env, "RESTIC_REPOSITORY=s3:"+g.url+"/restic/repo", "RESTIC_CACHE_DIR="+filepath.Join(s.dir, "cache"))
		s.run(restic, "init")
		s.run(restic, "backup", "tree")
		s.run(restic, "backup", "tree")
		s.run(restic, "check", "--read-data")
		s.run(restic, "restore", "latest", "--target", "back")
		if got, want := digest(t, filepath.Join(s.dir, "back", "tree")), digest(t, tree); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		s.run(restic, "forget", "--keep-last", "1", "--prune")
	})
}

// TestS5cmd: s5cmd sends many requests at once.
func TestS5cmd(t *testing.T) {
	s5cmd := testuser.Program(t, "s5cmd")
	t.Parallel()
	g := startEndpoint(t)
	s := newShell(t, g)
	tree := filepath.Join(s.dir, "tree")
	makeTree(t, tree)
	s.run(s5cmd, "mb", "s3://five")
	s.run(s5cmd, "sync", "--part-size", "5", "tree/", "s3://five/t/")
	if out := s.run(s5cmd, "sync", "tree/", "s3://five/t/"); strings.TrimSpace(out) != "" {
		t.Errorf("the second sync transferred:\n%s", out)
	}
	s.run(s5cmd, "cp", "s3://five/t/*", "s3://five/copy/")
	s.run(s5cmd, "mv", "s3://five/copy/one", "s3://five/copy/uno")
	s.run(s5cmd, "mv", "s3://five/copy/uno", "s3://five/copy/one")
	s.run(s5cmd, "cp", "s3://five/copy/*", "back/")
	if got, want := digest(t, filepath.Join(s.dir, "back")), digest(t, tree); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	s.run(s5cmd, "rm", "s3://five/*")
	s.run(s5cmd, "rb", "s3://five")
}

// TestMC: MinIO's client signs the chunks of its bodies and mirrors.
func TestMC(t *testing.T) {
	mc := testuser.Program(t, "mc")
	t.Parallel()
	g := startEndpoint(t)
	s := newShell(t, g)
	tree := filepath.Join(s.dir, "tree")
	makeTree(t, tree)
	s.env = append(s.env, "MC_HOST_c="+strings.Replace(g.url, "http://", "http://"+testAccess+":"+testSecret+"@", 1))
	s.run(mc, "ready", "c")
	s.run(mc, "mb", "c/mmm")
	if out := s.run(mc, "mirror", "--json", "tree", "c/mmm/t"); !strings.Contains(out, `"source"`) {
		t.Errorf("the first mirror transferred nothing:\n%s", out)
	}
	if out := s.run(mc, "mirror", "--json", "tree", "c/mmm/t"); strings.Contains(out, `"source"`) {
		t.Errorf("the second mirror transferred:\n%s", out)
	}
	s.run(mc, "cp", "--recursive", "c/mmm/t/", "c/mmm/copy/")
	s.run(mc, "mv", "c/mmm/copy/one", "c/mmm/copy/uno")
	s.run(mc, "mv", "c/mmm/copy/uno", "c/mmm/copy/one")
	s.run(mc, "mirror", "c/mmm/copy", "back")
	if got, want := digest(t, filepath.Join(s.dir, "back")), digest(t, tree); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if err := os.WriteFile(filepath.Join(s.dir, "tail"), []byte(s.run(mc, "cat", "--offset", "31457270", "c/mmm/t/dir/parts.bin")), 0o600); err != nil {
		t.Fatal(err)
	}
	s.wantSameContent("tail", filepath.Join(tree, "dir/parts.bin"), 31457270, 10)
	if out := s.run(mc, "stat", "c/mmm/t/one"); !strings.Contains(out, "one") {
		t.Errorf("stat: %s", out)
	}
	s.run(mc, "rm", "--recursive", "--force", "c/mmm")
	s.run(mc, "rb", "c/mmm")
}

// TestS3fs: a file system on the bucket renames by copying and writes in parts.
func TestS3fs(t *testing.T) {
	need.Programs(t, "aws", "s3fs")
	need.FUSE(t)
	t.Parallel()
	g := startEndpoint(t)
	s := newShell(t, g)
	s.aws(g, "s3", "mb", "s3://mount")
	password := filepath.Join(s.dir, "passwd")
	if err := os.WriteFile(password, []byte(testAccess+":"+testSecret), 0o600); err != nil {
		t.Fatal(err)
	}
	mount := filepath.Join(s.dir, "mnt")
	if err := os.Mkdir(mount, 0o755); err != nil {
		t.Fatal(err)
	}
	s.run("s3fs", "mount", mount, "-o", "passwd_file="+password, "-o", "url="+g.url, "-o", "use_path_request_style", "-o", "multipart_size=10")
	mounted := true
	unmount := func() {
		if mounted {
			mounted = false
			s.run("fusermount", "-uz", mount)
		}
	}
	defer unmount()
	tree, copied := filepath.Join(s.dir, "tree"), filepath.Join(mount, "tree")
	makeTree(t, tree)
	s.run("cp", "-r", tree, mount)
	if got, want := digest(t, copied), digest(t, tree); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	s.run("mv", filepath.Join(copied, "dir"), filepath.Join(copied, "renamed"))
	s.run("mv", filepath.Join(copied, "renamed"), filepath.Join(copied, "dir"))
	s.run("chmod", "600", filepath.Join(copied, "one"))
	if got, want := digest(t, copied), digest(t, tree); got != want {
		t.Errorf("after renaming: got\n%s\nwant\n%s", got, want)
	}
	s.run("rm", "-r", copied)
	unmount()
}

// treeSizes are files that clients send in different ways. The last one is sent in parts.
var treeSizes = map[string]int{
	"empty": 0, "one": 1, "small.txt": 1000, "dir/chunk": 65536, "dir/chunk+1": 65537, "dir/sub dir/ünï": 300000,
	"dir/stream": 3 << 20, "dir/parts.bin": 30 << 20,
}

// makeTree writes a tree of files with random bytes.
func makeTree(t testing.TB, dir string) {
	t.Helper()
	r := rand.NewChaCha8(sha256.Sum256([]byte("tree")))
	for name, size := range treeSizes {
		data := make([]byte, size)
		r.Read(data)
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, data, 0o644); err != nil {
			t.Fatal(err)
		}
		// Make the files older than the upload, because S3 returns its time in whole seconds.
		if err := os.Chtimes(path, time.Time{}, time.Now().Add(-time.Hour)); err != nil {
			t.Fatal(err)
		}
	}
}

// digest lists the files of a tree with their hashes.
func digest(t testing.TB, dir string) string {
	t.Helper()
	var lines []string
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		rel, _ := filepath.Rel(dir, path)
		lines = append(lines, fmt.Sprintf("%x %d %s", sha256.Sum256(data), len(data), rel))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}
