package config

import (
	"os"
	"path/filepath"
	"testing"
)

// Removing a bucket's source declines its backup, and turning the gateway off forgets no such answer.
func TestBucketChoices(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	const text = `
target = [{name = "disk", path = "disk"}]
folder = [{bucket = "ci-releases"}, {bucket = "films"}]
s3 = {listen = "127.0.0.1:1", no_backup = ["ci-*", "["]}
`
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	want := func(edit error, bucket string, backedUp, declined bool) {
		t.Helper()
		s, err := Load(file)
		if edit != nil || err != nil {
			t.Fatal(edit, err)
		}
		if s.BacksUpBucket(bucket) != backedUp || s.DeclinesBucket(bucket) != declined {
			t.Errorf("%s: backed up = %v, declined = %v", bucket, s.BacksUpBucket(bucket), s.DeclinesBucket(bucket))
		}
	}

	want(nil, "ci-cache", false, true)
	want(nil, "ci-releases", true, false)
	want(nil, "other", false, false)
	want(Remove(file, "folder", filepath.FromSlash("/s3/films")), "films", false, true)
	want(SetS3Listen(file, ""), "films", false, true)
	want(Edit(file, func(s *Settings) { s.SetBucketBackup("films", true) }), "films", true, false)
	want(SetS3Listen(file, ""), "films", false, false)
}
