package e2e

import (
	"testing"

	"coffer/test/need"
	"coffer/test/testgarage"
	"coffer/test/testminio"
	"coffer/test/testseaweed"
)

// The S3 servers that people run at home work as targets, and under the S3 gateway.
func TestOtherS3Servers(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	t.Run("SeaweedFS", func(t *testing.T) { testS3Server(t, testseaweed.Start(t)) })
	t.Run("Garage", func(t *testing.T) {
		server, admin := testgarage.Start(t)

		// A bucket that a client creates has no global name, by which to set its quota.
		admin("bucket", "create", "backups")
		admin("bucket", "allow", "--read", "--write", "backups", "--key", server.Access)
		m := testS3Server(t, server)

		// A quota is a full target, which still takes the small files.
		admin("bucket", "set-quotas", "backups", "--max-size", "5MB")
		m.Write("src/video", random(40<<20))
		m.Write("src/second", "Dear Ben")
		m.wantRun(3, []string{"is full"}, "backup")
		if got := m.Must("coffer", "restore", m.Path("src/second"), "--to", "-"); got != "Dear Ben" {
			t.Errorf("restored %q", got)
		}
	})
}

// testS3Server returns a machine that has backed up to the bucket "backups".
func testS3Server(t *testing.T, server *testminio.Server) *machine {
	testRemoteEndpoint(t, server.Bucket(t, "objects"), server.Dir, server.Env()...)

	address, photo := server.Bucket(t, "backups"), random(3<<20)
	m := newMachine(t, server.Env()...)
	m.SetUp(address)
	for _, content := range []string{random(1 << 20), photo} {
		m.Write("src/photo", content)
		m.Must("coffer", "backup")
	}
	m.Must("coffer", "forget", "--now")
	m.Must("coffer", "check")

	heir := newMachine(t, server.Env()...)
	got := heir.Must("coffer", "restore", heir.Path("src/photo"), "--to", "-", "--target", address, "--paper-key", m.Path("key"))
	if got != photo {
		t.Errorf("a new machine restores %d other bytes", len(got))
	}
	return m
}
