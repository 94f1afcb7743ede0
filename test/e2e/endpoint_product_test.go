package e2e

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"coffer/internal/config"
	"coffer/test/need"
	"coffer/test/testssh"
	"coffer/test/testuser"
)

// wantObject fails the test unless an object has this content.
func wantObject(t *testing.T, c *minio.Client, bucket, key, want string) {
	t.Helper()
	if got, err := getObject(t, c, bucket, key); err != nil || got != want {
		t.Errorf("%s/%s has %d bytes (%.20q), want %d (%.20q): %v", bucket, key, len(got), got, len(want), want, err)
	}
}

// The gateway works on an SSH server and on a cloud drive. A new machine finds each answered write there.
func TestEndpointOnRemoteTargets(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	t.Run("sftp", func(t *testing.T) {
		server, dir := testssh.Start(t), t.TempDir()
		testRemoteEndpoint(t, "sftp://"+server.Address+dir, dir, "PATH="+server.Path)
	})
	t.Run("rclone", func(t *testing.T) {
		need.Programs(t, "/usr/bin/rclone")
		dir := t.TempDir()
		testRemoteEndpoint(t, "rclone:disk:"+dir, dir, "RCLONE_CONFIG_DISK_TYPE=local")
	})
}

func testRemoteEndpoint(t *testing.T, target, dir string, env ...string) {
	m, ctx := newMachine(t, env...), t.Context()
	m.setUpS3(target)
	service, c := m.serveS3("films")

	video := random(11 << 20)
	inParts := minio.PutObjectOptions{PartSize: 5 << 20}
	_, err := c.PutObject(ctx, "films", "2026/holiday", strings.NewReader(video), int64(len(video)), inParts)
	must(t, err)
	for _, key := range []string{"2026/notes", "2025/old"} {
		must(t, errors.Join(putObject(t, c, "films", key, "first"), putObject(t, c, "films", key, "second")))
	}
	source := minio.CopySrcOptions{Bucket: "films", Object: "2026/notes"}
	_, err = c.CopyObject(ctx, minio.CopyDestOptions{Bucket: "films", Object: "copy"}, source)
	must(t, errors.Join(err, c.RemoveObject(ctx, "films", "2025/old", minio.RemoveObjectOptions{})))

	service.Kill()
	m.Sh("rm -r .local/state/coffer/s3; rm -rf .local/state/coffer/targets/*/staging") // buckets need no staging
	_, c = m.serveS3("films")
	wantObject(t, c, "films", "2026/holiday", video)
	wantObject(t, c, "films", "2026/notes", "second")
	wantObject(t, c, "films", "copy", "second")
	if got := listObjects(t, c, "films"); len(got) != 3 {
		t.Errorf("the bucket contains %v", got)
	}
	wantNoPlaintext(t, dir, "holiday", video[:32], video[10<<20:][:32])
}

// "s3 on" reports success only if a test object has arrived and the service can use the new settings.
func TestEndpointOnVerifiesWrite(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := newMachine(t)
	m.SetUp(m.Path("disk"))
	refuses := func(want string) {
		t.Helper()
		out, said, status := m.Run("coffer", "s3", "on", "--listen", testuser.FreeAddress(t))
		if status == 0 || strings.Contains(out+said, "✓") || !strings.Contains(said, want) {
			t.Errorf("s3 on exits with %d, and prints\n%s%s\nwant %q", status, out, said, want)
		}
	}

	before := m.Read("coffer.toml")
	m.Sh("mv disk away")
	refuses("is not there")
	m.Sh("mv away disk; touch disk/coffer-test")
	refuses("Storing a test object")
	if m.Read("coffer.toml") != before {
		t.Error("the settings have changed")
	}

	m.Sh("rm disk/coffer-test")
	out, said, status := m.Run("coffer", "s3", "on", "--listen", testuser.FreeAddress(t))
	pending := strings.HasPrefix(out, "○") && strings.Contains(out, "Start the service")
	if status != 0 || !pending || strings.Contains(out+said, "✓") {
		t.Errorf("without the service, s3 on exits with %d, and prints\n%s%s", status, out, said)
	}
	m.wantRun(0, []string{`"pending": true`}, "s3", "on", "--json")

	must(t, config.Edit(m.Path("coffer.toml"), func(u *config.Settings) {
		u.S3.TLSCert = "missing.crt"
		u.S3.TLSKey = "missing.key"
	}))
	m.Start("cofferd")
	m.waitForService()
	refuses("missing.key")
}

// While requests of S3 clients fail, the status is bad and says why.
func TestStatusShowsEndpoint(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := newMachine(t)
	m.setUpS3(m.Path("disk"))
	m.WaitForOutput(1, "The S3 gateway is not running.", "coffer", "status")
	_, c := m.serveS3("photos")
	must(t, putObject(t, c, "photos", "cat", "cat"))
	m.WaitForOutput(0, "The S3 gateway at http://… works, last write", "coffer", "status")

	// The service keeps the folder open for a moment.
	m.Sh("mv disk away")
	testuser.Eventually(t, "the gateway loses its folder", func() bool {
		m.Sh("sleep 1.1")
		return putObject(t, c, "photos", "dog", "dog") != nil
	})

	// The index answers this request, so it proves nothing.
	listObjects(t, c, "photos")
	out, _, status := m.Run("coffer", "status")
	if status != 1 || !strings.HasPrefix(out, `! The S3 gateway is not working: the disk or folder of "disk"`) {
		t.Errorf("status exits with %d, and prints\n%s", status, out)
	}

	m.Sh("mv away disk")
	wantObject(t, c, "photos", "cat", "cat")
	m.WaitForOutput(0, "works, last write", "coffer", "status")
}

// One command gives a program a bucket, a key for only this bucket, and backups at another target.
func TestAddBucket(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m, ctx := newMachine(t), t.Context()
	m.SetUp(m.Path("disk"))
	m.Append("coffer.toml", "\n[s3]\nlisten = '"+testuser.FreeAddress(t)+"'\n")
	m.Sh("mkdir second; coffer target add second")
	m.WaitForOutput(2, "is not a valid bucket name", "coffer", "s3", "add", "Photos")
	m.WaitForOutput(1, "the service is not running", "coffer", "s3", "add", "photos")

	m.Start("cofferd")
	m.waitForService()
	m.WaitForOutput(0, `backed up to "disk" and "second"`, "coffer", "s3", "add", "photos")
	c := s3Client(t, m.Must("coffer", "s3", "add", "photos", "--json"))
	must(t, putObject(t, c, "photos", "cat", "a cat"))
	m.Must("coffer", "s3", "add", "films")
	if err := putObject(t, c, "films", "cat", "x"); minio.ToErrorResponse(err).Code != "AccessDenied" {
		t.Errorf("the key of one bucket writes to another one: %v", err)
	}

	m.Must("coffer", "backup", "/s3/photos")
	must(t, c.RemoveObject(ctx, "photos", "cat", minio.RemoveObjectOptions{}))
	m.Must("coffer", "restore", "/s3/photos", "--target", "second")
	wantObject(t, c, "photos", "cat", "a cat")

	m.WaitForOutput(2, `would delete the access keys "photos" and "films"`, "coffer", "s3", "off")
	m.StartTerminal("coffer", "s3", "off").Converse("Turn the S3 gateway off?", "n").ExpectExit(1)
	wantObject(t, c, "photos", "cat", "a cat")
	m.StartTerminal("coffer", "s3", "off").Converse("Turn the S3 gateway off?", "y").ExpectExit(0)
	m.Must("coffer", "backup")
	m.WaitForOutput(0, "a cat", "coffer", "restore", "/s3/photos/cat", "--to", "-")
	m.wantRun(1, []string{"coffer s3 add photos"}, "restore", "/s3/photos")
}

// The last backup is from before "s3 on". A new machine recovers from another target, and still finds the objects.
func TestEndpointAfterOldSettings(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	old := newMachine(t)
	old.SetUp(old.Path("disk"))
	old.Sh("mkdir second; coffer target add second; coffer backup")
	m := newMachine(t)
	m.Must("coffer", "recover", "--yes", "--no-files", "--target", old.Path("second"), "--paper-key", old.Path("key"))

	old.Must("coffer", "s3", "on", "--listen", testuser.FreeAddress(t))
	service, c := old.serveS3("photos")
	must(t, putObject(t, c, "photos", "cat", "a cat"))
	service.Kill()

	m.Start("cofferd")
	m.waitForService()
	m.wantRun(0, []string{"\n  It stores objects only at \"disk\""}, "s3", "on", "--yes", "--listen", testuser.FreeAddress(t))
	wantObject(t, m.s3Client(), "photos", "cat", "a cat")
}

// The container starts only with a key and a target that survive it, and never starts again next to backups.
func TestContainerRefuses(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := newMachine(t)
	m.SetUp(m.Path("laptop"))
	m.Sh("coffer backup; mkdir -p volume/data disk; coffer container key | tee volume/key >new.key")
	m.Env = append(m.Env, "COFFER_CONFIG="+m.Path("volume/coffer.toml"), "HOME="+m.Path("volume"),
		"COFFER_TARGETS="+m.Path("disk"), "COFFER_BUCKET=photos", "COFFER_SECRET_KEY=0123456789",
		"COFFER_PAPER_KEY_FILE="+m.Path("new.key"))

	laptop := "COFFER_TARGETS=" + m.Path("disk") + " " + m.Path("laptop")
	for _, tt := range []struct {
		env  []string
		want string
	}{
		{[]string{"COFFER_PAPER_KEY_FILE="}, "only inside this container"},
		{[]string{"COFFER_PAPER_KEY_FILE=" + m.Path("volume/key")}, "only inside this container"},
		{[]string{"COFFER_PAPER_KEY_FILE=", "COFFER_PAPER_KEY=password"}, "COFFER_PAPER_KEY: "},
		{[]string{"COFFER_SECRET_KEY=short"}, "at least 8 characters"},
		{[]string{"COFFER_TARGETS="}, "needs COFFER_TARGETS"},
		{[]string{"COFFER_TARGETS=" + m.Path("volume/data")}, "would be lost with it"},
		{[]string{"COFFER_TARGETS=" + m.Path("not-mounted")}, "Mount a folder from the host"},
		{nil, "coffer container --empty " + m.Path("disk")},
		{[]string{laptop}, "this key does not open these backups"},
		{[]string{laptop, "COFFER_PAPER_KEY_FILE=" + m.Path("key")}, "belong to another computer"},
	} {
		p := m.Start("env", append(tt.env, "coffer", "container")...)
		testuser.Eventually(t, "the container ends", p.Exited)
		if p.Wait() == 0 || !strings.Contains(p.Log(), tt.want) {
			t.Errorf("with %q, the container prints\n%s\nwant %q", tt.env, p.Log(), tt.want)
		}
		if _, err := os.Stat(m.Path("volume/coffer.toml")); err == nil {
			t.Fatalf("with %q, the container has been set up", tt.env)
		}
	}
}

// A new container writes nothing to an empty target until the user confirms it, because its disk may not be mounted.
func TestContainerWithUnmountedDisk(t *testing.T) {
	need.Slow(t)
	need.Mounts(t)
	need.Programs(t, "ip")
	t.Parallel()
	m := newMachine(t)
	m.Sh("mkdir objects backup volume; coffer container key >paper.key")
	m.Env = append(m.Env, "COFFER_CONFIG="+m.Path("volume/coffer.toml"), "HOME="+m.Path("volume"),
		"COFFER_TARGETS="+m.Path("objects")+" "+m.Path("backup"), "COFFER_BUCKET=photos",
		"COFFER_SECRET_KEY=0123456789", "COFFER_PAPER_KEY_FILE="+m.Path("paper.key"))

	// The container needs a fixed port.
	start := func() *testuser.Process {
		return m.Start("unshare", "--net", "sh", "-c", "ip link set lo up && exec coffer container")
	}
	m.Must("coffer", "container", "--empty", m.Path("objects"), "--empty", m.Path("backup"))
	container := start()
	container.WaitUntil("the first backups", func() bool {
		out, _, _ := m.Run("coffer", "status")
		return strings.Contains(container.Log(), "is ready") && strings.Contains(out, "Everything is backed up")
	})
	container.Kill()

	m.Sh("rm -r volume; mv objects unmounted; mkdir volume objects")
	container = start()
	testuser.Eventually(t, "the container ends", container.Exited)
	if container.Wait() != 1 || !strings.Contains(container.Log(), "Mount the disk") {
		t.Errorf("the container prints\n%s", container.Log())
	}
	if written := m.Sh("find objects -mindepth 1; find volume -name coffer.toml"); written != "" {
		t.Fatalf("the container has written\n%s", written)
	}

	m.wantRun(1, []string{"Mount the disk"}, "container", "--empty", m.Path("backup"))
	m.wantRun(0, []string{"has been set up again", "coffer restore /s3/"}, "container", "--empty", m.Path("objects"))
	m.wantRun(2, []string{"needs an empty volume"}, "container", "--empty", m.Path("objects"))
}

// A restart of the container never turns its bucket's backup on again, and neither does a lost volume.
func TestContainerWithoutBackup(t *testing.T) {
	need.Slow(t)
	need.Mounts(t)
	need.Programs(t, "ip")
	t.Parallel()
	m := newMachine(t)
	m.Sh("mkdir objects volume; coffer container key >paper.key")
	m.Env = append(m.Env, "COFFER_CONFIG="+m.Path("volume/coffer.toml"), "HOME="+m.Path("volume"),
		"COFFER_TARGETS="+m.Path("objects"), "COFFER_BUCKET=photos",
		"COFFER_SECRET_KEY=0123456789", "COFFER_PAPER_KEY_FILE="+m.Path("paper.key"))
	run := func(variable, want string, then ...string) {
		t.Helper()
		container := m.Start("unshare", "--net", "sh", "-c", "ip link set lo up && "+variable+" exec coffer container")
		container.WaitUntil("the bucket", func() bool { return strings.Contains(container.Log(), want) })
		m.WaitForOutput(0, "", "coffer", then...)
		container.Stop()
	}

	m.Must("coffer", "container", "--empty", m.Path("objects"))
	run("COFFER_NO_BACKUP=true", "It is not backed up", "status")
	m.Sh("rm -r volume; mkdir volume")
	run("", "It is not backed up", "status")
	must(t, config.Edit(m.Path("volume/coffer.toml"), func(s *config.Settings) { s.S3.NoBackup = nil }))
	run("COFFER_NO_BACKUP=false", "COFFER_NO_BACKUP=true leaves it out", "remove", "/s3/photos")
	run("", "It is not backed up", "status")
	run("COFFER_NO_BACKUP=false", "It is not backed up", "status")
	m.Append("volume/coffer.toml", "\n[[folder]]\nbucket = 'photos'\n")
	run("COFFER_NO_BACKUP=true", "/s3/photos is no longer backed up", "status")
}

// A new container whose variables have a revoked secret fails its status until the user accepts that secret again.
func TestContainerWithRevokedSecret(t *testing.T) {
	need.Slow(t)
	need.Mounts(t)
	need.Programs(t, "ip")
	t.Parallel()
	m := newMachine(t)
	m.Sh("mkdir objects volume; coffer container key >paper.key")
	m.Env = append(m.Env, "COFFER_CONFIG="+m.Path("volume/coffer.toml"), "HOME="+m.Path("volume"),
		"COFFER_TARGETS="+m.Path("objects"), "COFFER_BUCKET=photos", "COFFER_NO_BACKUP=true",
		"COFFER_SECRET_KEY=first-secret", "COFFER_PAPER_KEY_FILE="+m.Path("paper.key"))
	start := func(variable string) *testuser.Process {
		return m.Start("unshare", "--net", "sh", "-c", "ip link set lo up && "+variable+" exec coffer container")
	}

	m.Must("coffer", "container", "--empty", m.Path("objects"))
	container := start("COFFER_SECRET_KEY=second-secret")
	container.WaitUntil("the bucket", func() bool { return strings.Contains(container.Log(), "is ready") })
	m.Must("coffer", "s3", "key", "add", "other") // this stores all keys
	container.Kill()

	m.Sh("rm -r volume; mkdir volume")
	start("")
	m.WaitForOutput(1, "coffer s3 key restore photos", "coffer", "status")
	m.WaitForOutput(0, "works again", "coffer", "s3", "key", "restore", "photos")
	m.wantRun(0, []string{"first-secret"}, "s3", "env", "--key", "photos")
}

// A container without a bucket watches its folder, survives Kubernetes' fsGroup, and says what a lost volume leaves to do.
func TestContainerWatchesFolder(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := newMachine(t)
	metrics := testuser.FreeAddress(t)
	m.Sh("mkdir files disk volume; coffer container key >paper.key")
	m.Env = append(m.Env, "COFFER_CONFIG="+m.Path("volume/coffer.toml"), "HOME="+m.Path("volume"), "COFFER_METRICS="+metrics,
		"COFFER_TARGETS="+m.Path("disk"), "COFFER_FOLDERS="+m.Path("files"), "COFFER_PAPER_KEY_FILE="+m.Path("paper.key"))

	m.Must("coffer", "container", "--empty", m.Path("disk"))
	for _, text := range []string{"first letter", "second letter"} {
		m.Sh("chmod -R g+rwX volume")
		m.Write("files/letter", text)
		container := m.Start("coffer", "container")
		m.WaitForOutput(0, "coffer_target_free_bytes{", "curl", "-fsS", metrics+"/metrics")
		m.WaitForOutput(0, text, "coffer", "restore", "files/letter", "--to", "-")
		if out, _, _ := m.Run("coffer", "status", "--full"); !testuser.Contains(out, "you can read the secret files") {
			t.Errorf("the status is\n%s", out)
		}
		container.Stop()
	}

	m.Sh("rm -r volume files; mkdir volume files")
	m.Start("coffer", "container")
	m.waitForService()
	m.WaitForOutput(1, "may have files which are missing here", "coffer", "status")
	m.Sh(`eval "$(coffer status | grep -m 1 -o 'coffer restore .*')"`)
	if got := m.Read("files/letter"); got != "second letter" {
		t.Errorf("the suggested restore returns %q", got)
	}
}
