package targets_test

import (
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testrclone"
)

// A bucket behind rclone is refused as a new target. An existing one keeps working, and its user learns how to switch.
func TestBucketBehindRclone(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	direct := server.Bucket(t, "pail")
	remotes := "[cloud]\ntype = s3\nprovider = Minio\nendpoint = " + server.Endpoint + "\naccess_key_id = " + server.Access +
		"\nsecret_access_key = " + server.Secret + "\n[blaze]\ntype = b2\nendpoint = " + server.Endpoint + "\n"

	p := clitest.NewUser(t)
	p.ExtraEnv = append(server.Env(), "PATH="+testrclone.Versions(t)[0].Path, "RCLONE_CONFIG="+p.Path("rclone.conf"))
	setUp := func(target string) []string {
		return []string{"setup", "--yes", "--folder", p.Path("files"), "--target", target, "--paper-key", p.Path("key")}
	}
	p.Write("files/letter", "Dear Anna,")
	p.Write("drive/.keep", "")
	p.Write("rclone.conf", remotes+"[old]\ntype = alias\nremote = "+p.Path("drive")+"\n")

	p.WantOutput("https://HOST/BUCKET", cli.ExitFailed, setUp("rclone:cloud:pail/backup")...)
	p.WantOutput("coffer recover", cli.ExitFailed, setUp("rclone:cloud:pail/backup")...)
	p.Coffer(cli.ExitOK, setUp("rclone:old:backup")...)
	p.Coffer(cli.ExitOK, "backup")
	p.WantOutput("https://HOST/BUCKET", cli.ExitFailed, "target", "add", "rclone:blaze:pail/backup")

	// An earlier release has put these backups into the bucket.
	p.Must("rclone", "--config", p.Path("rclone.conf"), "copy", p.Path("drive"), "cloud:pail/old")
	p.Write("rclone.conf", remotes+"[old]\ntype = alias\nremote = cloud:pail/old\n")
	p.Write("files/letter", "Dear Anna, how are you?")
	p.Coffer(cli.ExitOK, "backup")
	p.StartService()
	p.WantOutput("coffer target move", cli.ExitOK, "status", "--full")

	p.Coffer(cli.ExitOK, "target", "move", direct+"/new")
	p.WantTranscript("Dear Anna, how are you?", "restore", p.Path("files/letter"), "--to", "-")
}
