package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"

	"github.com/minio/minio-go/v7"
)

// The program aws stores a large file, and reads it after the service was killed. The backend contains neither its name
// nor its content.
func TestAWSCopy(t *testing.T) {
	need.Programs(t, "aws")
	forEachBackend(t, func(t *testing.T, up testBackend) {
		m, video := newMachine(t, up.env...), random(20<<20) // aws sends three parts
		m.setUpS3(up.target)
		m.Write("holiday film.mp4", video)
		aws := func(args string) string { // Debian's version does not read AWS_ENDPOINT_URL
			t.Helper()
			return m.Sh(`eval "$(coffer s3 env)"; aws --endpoint-url "$AWS_ENDPOINT_URL" s3 ` + args)
		}
		service, _ := m.serveS3("films")
		aws("cp 'holiday film.mp4' s3://films/2026/")
		service.Kill()
		_, c := m.serveS3("films")
		if aws("cp 's3://films/2026/holiday film.mp4' back.mp4"); m.Read("back.mp4") != video {
			t.Error("the file came back with other bytes")
		}
		if got := listObjects(t, c, "films"); got["2026/holiday film.mp4"] != len(video) {
			t.Errorf("the listing does not show the plain size: %v", got)
		}
		wantNoPlaintext(t, up.dir, "films", "holiday", video[:32], video[10<<20:][:32])
	})
}

// An access key works at once, only for its buckets and rights. After its removal, it does not work.
func TestAccessKeys(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m, ctx := newMachine(t), t.Context()
	m.SetUp(t.TempDir())
	m.Append("coffer.toml", fmt.Sprintf("\n[s3]\nlisten = %q\n", testuser.FreeAddress(t))) // without any key
	m.Start("cofferd")
	m.waitForService()
	add := func(name string, args ...string) *minio.Client {
		m.Must("coffer", append([]string{"s3", "key", "add", name}, args...)...)
		return m.s3Client("--key", name)
	}
	create := func(c *minio.Client, bucket string) error {
		return c.MakeBucket(ctx, bucket, minio.MakeBucketOptions{})
	}
	read := func(c *minio.Client, bucket string) error { _, err := getObject(t, c, bucket, "a"); return err }
	copyTo := func(c *minio.Client, bucket string) error {
		_, err := c.CopyObject(ctx, minio.CopyDestOptions{Bucket: bucket, Object: "a"}, minio.CopySrcOptions{Bucket: "photos-old", Object: "a"})
		return err
	}
	all := add("all")
	testuser.Retry(t, "the S3 gateway", func() error { return create(all, "films") })
	must(t, errors.Join(create(all, "photos-old"), putObject(t, all, "photos-old", "a", "milk, bread")))
	reader, writer := add("reader", "--bucket", "photos*", "--read-only"), add("writer", "--bucket", "photos*")
	m.WaitForOutput(0, "reader…photos*", "coffer", "s3", "key", "list")
	must(t, errors.Join(read(reader, "photos-old"), create(writer, "photos-new"), copyTo(writer, "photos-new")))
	for i, err := range []error{
		putObject(t, reader, "photos-old", "b", "x"), reader.RemoveObject(ctx, "photos-old", "a", minio.RemoveObjectOptions{}),
		create(reader, "photos-more"), read(reader, "films"), putObject(t, writer, "films", "a", "x"), copyTo(writer, "films"),
	} {
		if minio.ToErrorResponse(err).Code != "AccessDenied" {
			t.Errorf("forbidden request %d: %v", i, err)
		}
	}
	if buckets, err := reader.ListBuckets(ctx); len(buckets) != 2 {
		t.Errorf("a reader sees %v, %v", buckets, err)
	}
	for name, c := range map[string]*minio.Client{"all": all, "reader": reader, "writer": writer} {
		m.Must("coffer", "s3", "key", "remove", name)
		if err := read(c, "photos-old"); minio.ToErrorResponse(err).Code != "InvalidAccessKeyId" {
			t.Errorf("with the removed key %s: %v", name, err)
		}
	}
	must(t, read(add("all"), "photos-old"))
}

// An object that the target has lost is reported until the user gives it up. Turning the gateway off leaves no secret.
func TestLostObject(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	target := t.TempDir()
	m := newMachine(t)
	m.setUpS3(target)
	m.WaitForOutput(3, "were not checked because the service is not running", "coffer", "check")
	_, c := m.serveS3("photos")
	err := putObject(t, c, "photos", "cat.jpg", "cat")
	files, _ := filepath.Glob(filepath.Join(target, "s3/*/?/?/*.o*="))
	if err != nil || len(files) != 1 || os.Remove(files[0]) != nil {
		t.Fatal(files, err)
	}
	for _, command := range []string{"check", "status"} {
		if out, errs, code := m.Run("coffer", command); code == 0 || !strings.Contains(out+errs, "s3://photos/cat.jpg") {
			t.Errorf("%s: exit status %d\n%s%s", command, code, out, errs)
		}
	}
	m.Must("coffer", "check", "--repair", "--give-up")
	if out, _, _ := m.Run("coffer", "status"); strings.Contains(out, "cat.jpg") {
		t.Errorf("after it was given up: %s", out)
	}
	env := m.Must("coffer", "s3", "env")
	_, secret, _ := strings.Cut(env, "AWS_SECRET_ACCESS_KEY=")
	if !strings.Contains(env, "AWS_DEFAULT_REGION=us-east-1\n") {
		t.Errorf("boto3 gets no region: %s", env)
	}
	m.Must("coffer", "s3", "off", "--yes")
	wantNoPlaintext(t, m.Home, strings.TrimSpace(secret))
}

// wantNoPlaintext fails if a file below dir contains one of the needles in its name or content.
func wantNoPlaintext(t *testing.T, dir string, needles ...string) {
	t.Helper()
	searchDir(t, canary{what: fmt.Sprintf("one of %.20q", needles), needles: needles}, dir)
}
