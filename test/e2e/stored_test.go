package e2e

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"coffer/appbackup"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

// storedReleases has a folder for each release; see its README.md. These folders never change. So the fields of
// [archiveInfo], the scripts that list files, and the lines that [archive.expectBucket] compares must stay as they are.
const storedReleases = "../../testdata/releases"

// The files and folders in the archives of a stored release
const (
	factsFile    = "facts.json"
	metadataFile = "metadata.json"
	oldKeyFile   = "PUBLIC-TEST-KEYS/old.key"
	keyFile      = "PUBLIC-TEST-KEYS/paper.key"
	sheetsFile   = "PUBLIC-TEST-KEYS/sheets.json"
	passwordFile = "PUBLIC-TEST-KEYS/password"
	cardFile     = "PUBLIC-TEST-KEYS/card"
)

// archiveInfo describes the machine or phone that has written an archive.
type archiveInfo struct {
	Home     string // its home folder
	Target   string // the path or URL of its target
	Endpoint string // the address of its S3 gateway
	Vault    string // the address of the vault's server
	First    string // the ID of its first backup, which has the old key and is kept permanently
	Last     string // the ID of its last backup
}

// listFiles prints what each user can restore. Only root can restore what listForRoot prints.
const (
	listFiles = `export LC_ALL=C
		find . -mindepth 1 ! -type c -printf '%p %y %T@ %l\n' | sort
		find . -mindepth 1 ! -type c -printf '%p %M\n' | sed 's/ -rws/ -rwx/' | sort
		find . ! -type d -links +1 -printf '%p has %n names\n' | sort
		find . -type f -print0 | sort -z | xargs -0 sha256sum
		find . -print0 | sort -z | xargs -0 getfattr --no-dereference --dump --encoding=hex`
	listForRoot = `export LC_ALL=C
		find . -mindepth 1 -printf '%p %U:%G %m\n' | sort
		find . -type c -exec stat -c '%n %t:%T' {} +`
)

// forEachRelease runs a test with the folder of each stored release.
func forEachRelease(t *testing.T, test func(t *testing.T, release string)) {
	need.Linux(t)
	need.Programs(t, "getfattr")
	t.Parallel()
	top, err := filepath.Abs(storedReleases)
	must(t, err)
	entries, err := os.ReadDir(top)
	must(t, err)

	entries = slices.DeleteFunc(entries, func(entry os.DirEntry) bool { return !entry.IsDir() })
	if len(entries) == 0 {
		t.Fatal("no release is stored")
	}
	for _, entry := range entries {
		t.Run(entry.Name(), func(t *testing.T) {
			release := filepath.Join(top, entry.Name())
			testuser.Shell(t, release, "LC_ALL=C; sha256sum *.tar.gz | diff - SHA256SUMS")
			test(t, release)
		})
	}
}

// isSupported reports whether everything that a stored release has written must work. From the others, only the files in
// snapshots must restore.
func isSupported(release string) bool {
	return !slices.Contains([]string{"1.0.0-rc.1", "1.0.0-rc.2"}, filepath.Base(release))
}

// hasFormat1Objects reports whether the S3 objects of a stored release must be refused until "s3 move" has converted them.
func hasFormat1Objects(release string) bool { return filepath.Base(release) == "1.0.0-rc.1" }

// archive is a machine whose home folder has the content of one archive of a stored release.
type archive struct {
	*machine
	info   archiveInfo
	target string // where its target is now
}

func unpack(t *testing.T, release, name string) *archive {
	a := &archive{machine: newMachine(t)}
	a.Must("tar", "--no-same-owner", "-xzf", filepath.Join(release, name+".tar.gz"))
	a.readJSON(factsFile, &a.info)
	a.target = a.Path("target")
	return a
}

func (m *machine) readJSON(name string, value any) {
	m.T.Helper()
	must(m.T, json.Unmarshal([]byte(m.Read(name)), value))
}

// replace replaces a text in a file, which must contain it.
func (m *machine) replace(name, from, to string) {
	m.T.Helper()
	text := m.Read(name)
	if !strings.Contains(text, from) {
		m.T.Fatalf("%s lacks %q", name, from)
	}
	m.Write(name, strings.ReplaceAll(text, from, to))
}

func rootClient(t testing.TB, server *testminio.Server) *minio.Client {
	const env = `{"endpoint": %q, "access_key": %q, "secret_key": %q}`
	return s3Client(t, fmt.Sprintf(env, server.Endpoint, server.Access, server.Secret))
}

// upload turns the download in the archive into a bucket again.
func (a *archive) upload(server *testminio.Server, bucket string) {
	client := rootClient(a.T, server)
	must(a.T, client.MakeBucket(a.T.Context(), bucket, minio.MakeBucketOptions{}))

	var objects map[string]map[string]string
	a.readJSON(metadataFile, &objects)
	for name, metadata := range objects {
		options := minio.PutObjectOptions{UserMetadata: metadata}
		_, err := client.FPutObject(a.T.Context(), bucket, name, a.Path("target", name), options)
		must(a.T, err)
	}
	a.target = server.Endpoint + "/" + bucket
}

// expect compares a list with a file in the folder "expected".
func (a *archive) expect(name, got string) {
	a.T.Helper()
	if out, errOut, status := a.Pipe(got, "diff", "--text", a.Path("expected", name), "-"); status != 0 {
		a.T.Fatalf("the result differs from expected/%s:\n%.3000s%s", name, out, errOut)
	}
}

// expectFiles compares a folder with the lists of a backup.
func (a *archive) expectFiles(backup, dir string) {
	a.T.Helper()
	a.expect(backup, a.Sh("cd "+dir+"; "+listFiles))
	if os.Geteuid() == 0 {
		a.expect(backup+"-for-root", a.Sh("cd "+dir+"; "+listForRoot))
	}
}

// sheets returns the numbers of two sheets, which are counted from 0.
func (a *archive) sheets(first, second int) []string {
	var all [3][]string
	a.readJSON(sheetsFile, &all)
	return slices.Concat(all[first], all[second])
}

// listVersions describes all versions in the bucket "objects", with their attributes and content.
func listVersions(t testing.TB, client *minio.Client) string {
	var list strings.Builder
	ctx := t.Context()
	all := minio.ListObjectsOptions{Recursive: true, WithVersions: true}
	for version := range client.ListObjects(ctx, "objects", all) {
		must(t, version.Err)
		fmt.Fprintln(&list, version.Key, version.VersionID, version.IsLatest, version.LastModified.Unix())
		if version.IsDeleteMarker {
			continue
		}

		options := minio.GetObjectOptions{VersionID: version.VersionID}
		body, info, _, err := minio.Core{Client: client}.GetObject(ctx, "objects", version.Key, options)
		must(t, err)
		content, err := io.ReadAll(body)
		must(t, err)
		must(t, body.Close())
		fmt.Fprintf(&list, "  %x ", sha256.Sum256(content))
		fmt.Fprintln(&list, info.ETag, info.ContentType, info.UserMetadata["Colour"], info.UserTagCount)
	}
	return list.String()
}

// TestStoredReleases opens what each release has written, and continues to use it.
func TestStoredReleases(t *testing.T) {
	need.Slow(t)
	forEachRelease(t, func(t *testing.T, release string) {
		buckets := testminio.Start(t)
		if !isSupported(release) {
			restoreUnsupported(t, release, buckets)
			return
		}
		vault := startStoredVault(t, release)

		for _, kind := range []string{"folder", "bucket"} {
			open := func(t *testing.T, bucket string) *archive {
				// The S3 gateway of a new machine waits 20 seconds for the old one.
				t.Parallel()
				a := unpack(t, release, kind)
				if kind == "bucket" {
					a.upload(buckets, bucket)
				}
				return a
			}
			t.Run(kind+" with the restore program", func(t *testing.T) { unpack(t, release, kind).useRestoreProgram() })
			t.Run(kind+" after an update", func(t *testing.T) { open(t, "update").update() })
			t.Run(kind+" on a new machine", func(t *testing.T) { open(t, "recovery").recover(vault, buckets) })
		}

		t.Run("phone", func(t *testing.T) {
			a := unpack(t, release, "phone")
			a.upload(buckets, "phone")
			a.usePhones(vault, buckets)
		})
		t.Run("phone after an update", func(t *testing.T) {
			a := unpack(t, release, "phone")
			a.upload(buckets, "updated-phone")
			a.updatePhone(buckets)
		})
	})
}

// restoreUnsupported restores the files of a release whose settings, state and vault are no longer read.
func restoreUnsupported(t *testing.T, release string, buckets *testminio.Server) {
	for _, kind := range []string{"folder", "bucket"} {
		t.Run(kind+" with the restore program", func(t *testing.T) { unpack(t, release, kind).useRestoreProgram() })
		t.Run(kind+" on a new machine", func(t *testing.T) {
			t.Parallel()
			a := unpack(t, release, kind)
			if kind == "bucket" {
				a.upload(buckets, "recovery")
			}
			fresh := newMachine(t, buckets.Env()...)
			mustRestore(fresh, "recover", "--yes", "--target", a.target, "--paper-key", a.Path(keyFile))
			a.expectFiles("last", fresh.Path("src"))
			if kind == "folder" && hasFormat1Objects(release) {
				a.convertObjects(fresh)
			}
		})
	}

	t.Run("phone", func(t *testing.T) {
		a := unpack(t, release, "phone")
		a.upload(buckets, "phone")
		a.restorePhoneWithKey(buckets)
	})
}

// convertObjects lets m take over S3 objects of format 1. It must leave their files alone until it is asked to convert them.
func (a *archive) convertObjects(m *machine) {
	const listObjects = "find target/s3 -type f -print0 | sort -z | xargs -0 sha256sum"
	before := a.Sh(listObjects)

	m.Must("coffer", "s3", "on", "--yes", "--listen", testuser.FreeAddress(a.T))
	service := m.Start("cofferd")
	service.WaitUntil("the refusal", func() bool {
		out, errOut, _ := m.Run("coffer", "status")
		return strings.Contains(strings.Join(strings.Fields(out+errOut), " "), "Convert them: coffer s3 move")
	})
	m.Run("coffer", "check", "--repair", "--give-up") // only what it deletes matters
	if after := a.Sh(listObjects); after != before {
		a.T.Errorf("the objects have changed from\n%sto\n%s", before, after)
	}

	m.Must("coffer", "s3", "move")
	a.expect("objects", listVersions(a.T, m.s3Client()))
	service.Stop()
}

// startStoredVault runs the stored server at a new address, which it returns.
func startStoredVault(t *testing.T, release string) (address string) {
	need.SoftHSM(t)
	a := unpack(t, release, "vault")
	address = testuser.FreeAddress(t)
	dir := a.Path("servers", "0")

	server := a.Start("coffer-vault", "up", "--foreground", "--dir", dir, "--listen", address,
		"--metrics", testuser.FreeAddress(t))
	server.WaitUntil("the stored server", func() bool { return a.Succeeds("coffer-vault", "status", "--dir", dir) })
	return address
}

func (a *archive) useRestoreProgram() {
	restore := func(backup, input string, flags ...string) {
		to := a.T.TempDir()
		out, errOut, status := a.Pipe(input, "coffer-restore", append(flags, "-from", a.target, to)...)
		if status != 0 {
			a.T.Fatalf("coffer-restore %s: exit status %d\n%s%s", flags, status, out, errOut)
		}
		a.expectFiles(backup, filepath.Join(to, "*", a.info.Home, "src"))
	}

	restore("last", "", "-paper-key", keyFile)
	for first := range 3 {
		restore("last", strings.Join(a.sheets(first, (first+1)%3), "\n")+"\n")
	}
	restore("second", "", "-paper-key", oldKeyFile)
}

// update runs this release with the settings, the state and the cache of the stored one.
func (a *archive) update() {
	a.replace("coffer.toml", a.info.Target, a.target)
	a.replace("coffer.toml", a.info.Endpoint, testuser.FreeAddress(a.T))
	mustRestore(a.machine, "restore", "~/src", "--at", a.info.Last)
	a.continueOn(a.machine)

	// The first backup has survived the prune. Only root can restore its device.
	out, errOut, status := a.Run("coffer", "restore", "~/src", "--at", a.info.First, "--to", "first")
	lacksDevice := os.Geteuid() != 0 && status == 3 && strings.Contains(errOut, "src/null")
	if status != 0 && !lacksDevice {
		a.T.Fatalf("restoring the first backup: exit status %d\n%s%s", status, out, errOut)
	}
	a.expectFiles("first", "first/src")
}

// recover gives a new machine only the card, the password and the target.
func (a *archive) recover(vault string, buckets *testminio.Server) {
	a.replace(cardFile, a.info.Vault, vault)
	fresh := newMachine(a.T, buckets.Env()...)
	mustRestore(fresh, "recover", "--yes", "--target", a.target,
		"--card", a.Path(cardFile), "--password-file", a.Path(passwordFile))
	fresh.Must("coffer", "s3", "on", "--yes", "--listen", testuser.FreeAddress(a.T))
	a.continueOn(fresh)
}

// continueOn checks the files that m has restored. Then m backs up, prunes, serves the S3 objects, and checks it all.
func (a *archive) continueOn(m *machine) {
	a.expectFiles("last", m.Path("src"))
	m.Write("src/today", "a new file")
	m.Must("coffer", "backup")
	m.prune()

	service, client := m.serveS3("today")
	must(a.T, putObject(a.T, client, "today", "key", "a new object"))
	a.expectBucket(client)
	m.Must("coffer", "check")
	service.Stop()

	mustRestore(m, "restore", "~/src", "--at", m.newestSnapshot(), "--to", "again")
	if m.Sh("cd again/src; "+listFiles) != m.Sh("cd src; "+listFiles) {
		a.T.Error("the new backup gives other files")
	}
}

// newestSnapshot returns the ID of the newest backup.
func (m *machine) newestSnapshot() string {
	var backups []struct{ ID string }
	must(m.T, json.Unmarshal([]byte(m.Sh("coffer history --json")), &backups))
	return backups[0].ID
}

// prune deletes the forgotten backups. It must free some space.
func (m *machine) prune() {
	m.T.Helper()
	var result struct{ Targets []struct{ Freed int64 } }
	out := m.Sh("coffer forget --now --json")
	must(m.T, json.Unmarshal([]byte(out), &result))
	if len(result.Targets) == 0 || result.Targets[0].Freed <= 0 {
		m.T.Fatalf("the prune has deleted nothing: %s", out)
	}
}

// appKey is the public test key with which the server of the app signs tickets.
var appKey = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))

// app is a phone app with its data in a folder. The account is in the files "note" and "group" of the archive.
type app struct {
	archive *archive
	dir     string
}

func (a app) Export(_ context.Context, dir string) error {
	return os.CopyFS(dir, os.DirFS(filepath.Join(a.dir, "database")))
}

func (a app) Import(_ context.Context, dir string) error {
	return os.CopyFS(filepath.Join(a.dir, "database"), os.DirFS(dir))
}

func (a app) Load(context.Context) (string, error)  { return a.archive.Read("note"), nil }
func (a app) Group(context.Context) (string, error) { return a.archive.Read("group"), nil }

func (a app) Save(_ context.Context, note string) error {
	a.archive.Write("note", note)
	return nil
}

func (a app) Ticket(_ context.Context, vault, owner string) (string, error) {
	return appbackup.SignTicket(appKey, vault, owner)
}

// phone opens the backup of the phone in the folder name.
func (a *archive) phone(name string, buckets *testminio.Server) *appbackup.Backup {
	drive, err := appbackup.Bucket(a.target+"/anna", buckets.Access, buckets.Secret)
	must(a.T, err)
	p := app{archive: a, dir: a.Path(name)}

	backup, err := appbackup.Open(appbackup.Config{
		StateDir:  a.Path(name, "state"),
		DeviceKey: []byte("a public test key with 32 bytes."),
		Drive:     drive,
		Data:      p,
		Files:     a.Path(name, "photos"),
		Account:   p,
		Vaults:    []string{a.Read("group")},
	})
	must(a.T, err)
	return backup
}

func (a *archive) listPhone(name string) string {
	return a.Sh("cd " + name + "; sha256sum database/* photos/*")
}

// updatePhone backs up with the state and the cache of the stored phone. Then a new phone restores this backup.
func (a *archive) updatePhone(buckets *testminio.Server) {
	ctx := a.T.Context()
	updated := a.phone("phone", buckets)
	status, err := updated.Status()
	if err != nil || status.State != appbackup.On || status.LastBackup.IsZero() {
		a.T.Errorf("after an update of the app, the status is %+v, %v", status, err)
	}

	// The sealed state has the old address of the vault. So the daily check of the password fails when it is due.
	// Run returns this error only if it has no other.
	a.Write("phone/database/messages", "Hello again, Anna!")
	a.Write("phone/photos/dog.jpg", random(20_000))
	if err := updated.Run(ctx); err != nil && !strings.Contains(err.Error(), "password") {
		a.T.Fatal(err)
	}

	next := a.phone("next", buckets)
	must(a.T, next.UnlockWithKey(ctx, a.Read(keyFile)))
	must(a.T, next.Restore(ctx, appbackup.RestoreOptions{}))
	if got, want := a.listPhone("next"), a.listPhone("phone"); got != want {
		a.T.Errorf("the new backup gives\n%swant\n%s", got, want)
	}
}

// usePhones restores the stored backup on two new phones, with the key and with the password.
func (a *archive) usePhones(vault string, buckets *testminio.Server) {
	ctx := a.T.Context()
	a.replace("note", a.info.Vault, vault)
	a.restorePhoneWithKey(buckets)

	withPassword := a.phone("with-password", buckets)
	must(a.T, withPassword.UnlockWithPassword(ctx, a.Read(passwordFile)))
	must(a.T, withPassword.Restore(ctx, appbackup.RestoreOptions{}))
	a.expect("phone", a.listPhone("with-password"))
	must(a.T, withPassword.Run(ctx))
}

func (a *archive) restorePhoneWithKey(buckets *testminio.Server) {
	phone := a.phone("with-key", buckets)
	must(a.T, phone.UnlockWithKey(a.T.Context(), a.Read(keyFile)))
	must(a.T, phone.Restore(a.T.Context(), appbackup.RestoreOptions{}))
	a.expect("phone", a.listPhone("with-key"))
}

// mustRestore runs a command that restores files. The history of each sample contains a mass deletion, so the command
// may report that, but no other gap.
func mustRestore(m *machine, args ...string) {
	m.T.Helper()
	out, errOut, status := m.Run("coffer", append(args, "--json")...)
	var result struct{ Gaps []struct{ Kind string } }
	err := json.Unmarshal([]byte(out), &result)
	onlyDeletion := status == 3 && len(result.Gaps) == 1 && result.Gaps[0].Kind == "deleted"
	if err != nil || (status != 0 && !onlyDeletion) {
		m.T.Fatalf("coffer %s: exit status %d, %v\n%s%s", args, status, err, out, errOut)
	}
}
