//go:build exhaustive

package e2e

import (
	"encoding/json"
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/lifecycle"
	"github.com/minio/minio-go/v7/pkg/tags"

	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

var storeIn = flag.String("store-in", "", "TestStoreRelease writes the stored release into this new folder")

// A recovery also tries the addresses in the stored data. No other test listens on these ports.
const (
	storedVault   = "127.0.0.1:1"
	storedBuckets = "127.0.0.1:2"
)

// TestStoreRelease is "make stored-target". Without the flag -store-in, it discards the result.
func TestStoreRelease(t *testing.T) {
	need.Root(t)
	need.Programs(t, "getfattr", "pdftotext", "/usr/bin/python3")
	release := t.TempDir()
	buckets := testminio.Start(t)
	v := newVault(t)
	line := v.up("Anna", "--listen", storedVault, "--app", fmt.Sprintf("%x", appKey.Public()), "--max-accounts", "10")

	folder := newArchive(t)
	folder.target = folder.Path("target")
	folder.writeMachine(line)
	v.laptops = append(v.laptops, folder.machine)

	bucket := newArchive(t, buckets.Env()...)
	relay(t, storedBuckets, buckets.Endpoint)
	buckets.Bucket(t, "stored")
	bucket.target = "http://" + storedBuckets + "/stored"
	bucket.writeMachine(v.invite("Ben"))
	bucket.download(buckets, "stored")

	for _, a := range []*archive{folder, bucket} {
		a.python("samples.py", "coverage", "target", keyFile)
		a.Sh("ls target/repo/*/{tombstones,older,newer}/*")
	}

	phone := newArchive(t)
	phone.Write("group", lastLine(folder.Must("coffer", "friends", "group")))
	phone.writePhone(buckets)

	if status := v.servers[0].Stop(); status != 0 {
		t.Fatalf("the vault's server has ended with status %d", status)
	}
	server := &archive{machine: v.m}
	for name, a := range map[string]*archive{"folder": folder, "bucket": bucket, "phone": phone, "vault": server} {
		a.pack(filepath.Join(release, name+".tar.gz"))
	}
	testuser.Shell(t, release, "LC_ALL=C; sha256sum *.tar.gz >SHA256SUMS")
	if *storeIn != "" {
		must(t, os.CopyFS(*storeIn, os.DirFS(release)))
	}
}

// relay passes the requests for an address to a server.
func relay(t *testing.T, address, server string) {
	to, err := url.Parse(server)
	must(t, err)
	listener, err := net.Listen("tcp", address)
	must(t, err)

	proxy := &httptest.Server{Listener: listener, Config: &http.Server{Handler: httputil.NewSingleHostReverseProxy(to)}}
	proxy.Start()
	t.Cleanup(proxy.Close)
}

func newArchive(t *testing.T, env ...string) *archive {
	a := &archive{machine: newMachine(t, env...)}
	a.Write(passwordFile, "public-test-password-violet-umbrella-acorn-cactus-kettle")
	a.Sh("mkdir target")
	return a
}

func (m *machine) writeJSON(name string, value any) {
	text, err := json.MarshalIndent(value, "", "  ")
	must(m.T, err)
	m.Write(name, string(text))
}

func (a *archive) pack(file string) {
	a.info.Home = a.Home
	a.info.Target = a.target
	a.info.Vault = storedVault
	a.writeJSON(factsFile, a.info)
	a.Write("README", "This is test data of coffer. All keys, passwords and tokens in it are public.\n")
	a.Must("tar", "--format=posix", "--sort=name", "--exclude=.coffer/reserve", "-czf", file, ".")
}

// download writes the objects of a bucket into the folder "target", and their metadata into a file.
func (a *archive) download(server *testminio.Server, bucket string) {
	client := rootClient(a.T, server)
	metadata := make(map[string]map[string]string)
	for name := range listObjects(a.T, client, bucket) {
		info, err := client.StatObject(a.T.Context(), bucket, name, minio.StatObjectOptions{})
		must(a.T, err)
		metadata[name] = info.UserMetadata

		content, err := getObject(a.T, client, bucket, name)
		must(a.T, err)
		a.Write("target/"+name, content)
	}
	a.writeJSON(metadataFile, metadata)
}

// writeFileLists writes the lists for [archive.expectFiles].
func (a *archive) writeFileLists(backup string) {
	a.Write("expected/"+backup, a.Sh("cd src; "+listFiles))
	a.Write("expected/"+backup+"-for-root", a.Sh("cd src; "+listForRoot))
}

// writeMachine plays the life of a machine, which joins the vault with the invitation.
func (a *archive) writeMachine(invitation string) {
	a.python("samples.py", "files", "src")
	a.Write("scratch/invitation", invitation)
	a.Write("scratch/password", "walrus-pelican-lantern-otter-zebra")
	a.Must("coffer", "setup", "--yes", "--folder", "src", "--target", a.target, "--paper-key", oldKeyFile,
		"--vault", "scratch/invitation", "--password-file", "scratch/password")
	a.Must("coffer", "backup", "--keep", "first")
	a.writeFileLists("first")
	a.info.First = a.newestSnapshot()

	// The later backups are quick to restore, and need no root. Without AES, coffer uses the other cipher.
	a.Sh("rm -r src/{big,holes,large,noise,null}; echo second >src/second; GODEBUG=cpu.aes=off coffer backup")
	a.writeFileLists("second")
	a.writeObjects()

	out := a.Must("coffer", "key", "replace", "--paper-key", keyFile, "--password-file", passwordFile)
	a.Write(cardFile, storedVault+" "+friendCode.FindString(out))
	a.Must("coffer", "backup")
	a.writeSheets()

	// A forgotten backup leaves a tombstone, and work for a prune.
	a.Write("src/forgotten", random(50_000))
	a.Must("coffer", "backup")
	forgotten := a.newestSnapshot()
	a.Sh("rm src/forgotten; echo last >src/last; coffer backup; coffer forget --yes " + forgotten)
	a.writeFileLists("last")
	a.info.Last = a.newestSnapshot()
	a.Sh("rm -rf src scratch run")
}

// writeSheets adds a disk with exFAT for a moment, because coffer prints no sheets without one.
func (a *archive) writeSheets() {
	a.install()
	a.exFAT("scratch/disk")
	installed := heirsOwner{a.machine}
	installed.coffer("target", "add", a.Path("scratch/disk"))
	a.Append("coffer.toml", "\n[heirs]\nowner = 'Anna'\npeople = ['Ben', 'Clara', 'Emma']\nplace = 'In the desk.'\n")
	installed.coffer("backup")

	installed.coffer("heirs", "--output", a.Path("scratch"))
	a.writeJSON(sheetsFile, installed.readSheets("scratch"))
	a.Sh("coffer target remove disk; umount --lazy scratch/disk; rm -r usr")
}

func (a *archive) writeObjects() {
	t := a.T
	ctx := t.Context()
	a.info.Endpoint = testuser.FreeAddress(t)
	a.Must("coffer", "s3", "on", "--listen", a.info.Endpoint)
	service, client := a.serveS3("objects")

	must(t, putObject(t, client, "objects", "versions", "the null version"))
	must(t, putObject(t, client, "objects", "empty/", ""))
	must(t, client.EnableVersioning(ctx, "objects"))
	for _, key := range []string{"versions", "versions", "deleted", "a/b c/ä", strings.Repeat("long", 50)} {
		must(t, putObject(t, client, "objects", key, random(100)))
	}
	must(t, client.RemoveObject(ctx, "objects", "deleted", minio.RemoveObjectOptions{}))

	// The upload has only one part, because each further part would add 5 MiB to the repository.
	core := minio.Core{Client: client}
	attributes := minio.PutObjectOptions{
		ContentType:  "video/mp4",
		UserMetadata: map[string]string{"Colour": "blue"},
		UserTags:     map[string]string{"a": "b"},
	}
	upload, err := core.NewMultipartUpload(ctx, "objects", "parts", attributes)
	must(t, err)
	must(t, putObject(t, client, "objects", "parts", "begun later, and finished earlier"))
	body := strings.NewReader(random(70_000))
	part, err := core.PutObjectPart(ctx, "objects", "parts", upload, 3, body, body.Size(), minio.PutObjectPartOptions{})
	must(t, err)
	parts := []minio.CompletePart{{PartNumber: 3, ETag: part.ETag}}
	_, err = core.CompleteMultipartUpload(ctx, "objects", "parts", upload, parts, minio.PutObjectOptions{})
	must(t, err)

	source := minio.CopySrcOptions{Bucket: "objects", Object: "parts"}
	_, err = client.CopyObject(ctx, minio.CopyDestOptions{Bucket: "objects", Object: "copy"}, source)
	must(t, err)

	// A change of tags gives a large object an attribute file.
	must(t, putObject(t, client, "objects", "retagged", random(1<<20+1)))
	labels, err := tags.NewTags(map[string]string{"a": "b", "c": "d"}, true)
	must(t, err)
	must(t, client.PutObjectTagging(ctx, "objects", "retagged", labels, minio.PutObjectTaggingOptions{}))

	a.Must("coffer", "s3", "add", "objects", "--object-lock", "--public-reads", "--no-backup")
	a.writeProtection(client)
	a.writeAccess(client)
	a.Write("expected/bucket", describeProtection(a, client)+describeAccess(a, client))
	a.Write("expected/objects", listVersions(t, client))
	service.Stop()
}

// writeProtection adds a locked object, and a lifecycle rule that covers no object.
func (a *archive) writeProtection(client *minio.Client) {
	ctx := a.T.Context()
	rule := lifecycle.Rule{
		ID:         "old logs",
		Status:     "Enabled",
		RuleFilter: lifecycle.Filter{Prefix: "logs/"},
		Expiration: lifecycle.Expiration{Days: 30},
	}
	must(a.T, client.SetBucketLifecycle(ctx, "objects", &lifecycle.Configuration{Rules: []lifecycle.Rule{rule}}))

	lock := minio.PutObjectOptions{
		Mode:            minio.Compliance,
		RetainUntilDate: time.Now().AddDate(90, 0, 0),
		LegalHold:       minio.LegalHoldEnabled,
	}
	_, err := client.PutObject(ctx, "objects", "locked", strings.NewReader("for ever"), 8, lock)
	must(a.T, err)
}

// writeAccess publishes objects in both ways, and adds the keys of [accessKeyFiles].
func (a *archive) writeAccess(client *minio.Client) {
	ctx := a.T.Context()
	public := minio.PutObjectOptions{UserMetadata: map[string]string{"x-amz-acl": "public-read"}}
	_, err := client.PutObject(ctx, "objects", "published", strings.NewReader("for all"), 7, public)
	must(a.T, err)
	must(a.T, putObject(a.T, client, "objects", "site/logo", "a logo"))
	must(a.T, client.SetBucketPolicy(ctx, "objects", `{"Version": "2012-10-17", "Statement": [
		{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::objects/site/*"}]}`))

	a.Sh("coffer s3 key add reader --bucket objects --read-only; coffer s3 key add revoked")
	a.Write(accessKeyFiles[0], a.Must("coffer", "s3", "env", "--json", "--key", "reader"))
	a.Write(accessKeyFiles[1], a.Must("coffer", "s3", "env", "--json", "--key", "revoked"))
	a.Must("coffer", "s3", "key", "remove", "revoked")
}

func (a *archive) writePhone(buckets *testminio.Server) {
	ctx := a.T.Context()
	must(a.T, rootClient(a.T, buckets).MakeBucket(ctx, "stored-phone", minio.MakeBucketOptions{}))
	a.target = buckets.Endpoint + "/stored-phone"
	a.Write("note", "")
	a.Write("phone/photos/cat.jpg", random(20_000))

	backup := a.phone("phone", buckets)
	key, err := backup.NewKey(ctx)
	must(a.T, err)
	a.Write(keyFile, key)
	must(a.T, backup.TurnOnWithPassword(ctx, a.Read(passwordFile)))
	for _, messages := range []int{50_000, 60_000} {
		a.Write("phone/database/messages", strings.Repeat("Hello, Anna!\n", messages))
		must(a.T, backup.Run(ctx))
	}

	a.Write("expected/phone", a.listPhone("phone"))
	a.Sh("rm -r phone/{database,photos}")
	a.download(buckets, "stored-phone")
}
