//go:build linux

package appbackup

import (
	"maps"
	"testing"

	"coffer/test/testminio"
	"coffer/test/testuser"
)

// The user has only the key, the access key of the bucket, and a computer.
func TestComputerReadsBackupOfPhone(t *testing.T) {
	server := testminio.Start(t)
	url := server.Endpoint + "/chat/anna"
	admin := testuser.New(t, "MC_HOST_minio=http://"+server.Access+":"+server.Secret+"@"+server.Endpoint[len("http://"):])
	admin.Must(testuser.Program(t, "mc"), "mb", "minio/chat")
	drive, err := Bucket(url, server.Access, server.Secret)
	must(t, err)

	_, key := firstPhone(t, drive, nil)
	p := nextPhone(t, drive, nil, key, "monday")
	p.addFile("album/second", "hill")
	must(t, p.backUpChat("tuesday"))

	want := map[string]string{"export/chat": "tuesday", "files/photo": "beach", "files/album/second": "hill"}
	wantRestored := func(computer *testuser.Machine) {
		t.Helper()
		if got := readTree(t, computer.Path("out/app")); !maps.Equal(got, want) {
			t.Errorf("restored %q", got)
		}
	}

	// A computer takes each phone for a machine, whose name is its token.
	newest := p.snapshots()[1].Host
	visitor := testuser.New(t, server.Env()...)
	visitor.Write("key", key)
	visitor.Must("coffer", "restore", "/app", "--target", url, "--paper-key", "key", "--from", newest, "--to", "out")
	wantRestored(visitor)

	computer := testuser.New(t, server.Env()...)
	computer.Write("key", key)
	computer.Must("coffer", "recover", "--target", url, "--paper-key", "key", "--from", newest, "--no-files")
	computer.Must("coffer", "restore", "/app", "--to", "out")
	wantRestored(computer)

	// The phone still owns the backup.
	must(t, p.backUpChat("wednesday"))
	nextPhone(t, drive, nil, key, "wednesday")
}
