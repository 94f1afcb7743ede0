package targets_test

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/app/cli"
	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/daemon/daemontest"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/seal"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testseaweed"
)

var (
	malwareSeed   = flag.Uint64("malware.seed", 1, "the first seed of TestMalwareInLockedBucket")
	malwareRounds = flag.Uint64("malware.rounds", 4, "the number of its seeds")
)

const fullPolicy = `{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Resource": "arn:aws:s3:::*", "Action": "s3:*"}]}`

// appendOnlyPolicy returns the policy of the guide, for all buckets.
func appendOnlyPolicy(t *testing.T) string {
	text, err := os.ReadFile("../../docs/how-to/immutable-backups.md")
	policy := regexp.MustCompile(`(?s)\{"Version": "2012-10-17".*?\}\]\}\n`).Find(text)
	if policy == nil {
		t.Fatalf("the guide has no policy: %v", err)
	}
	return strings.NewReplacer("BUCKET", "*", "PREFIX", "").Replace(string(policy))
}

// malware has everything on a laptop. Many of its attempts are refused, so it ignores errors.
type malware struct {
	*clitest.User
	*rand.Rand
	client *minio.Client
	bucket string

	forgedNewer bool // the bucket has objects that seem to need a newer coffer
}

func (m *malware) someVersions() (some []minio.ObjectInfo) {
	share := m.Float64()
	for o := range m.client.ListObjectsIter(m.T.Context(), m.bucket, minio.ListObjectsOptions{Recursive: true, WithVersions: true}) {
		if o.Err == nil && m.Float64() < share {
			some = append(some, o)
		}
	}
	return some
}

func (m *malware) put(name string, data []byte) {
	options := minio.PutObjectOptions{SendContentMd5: true}
	_, _ = m.client.PutObject(m.T.Context(), m.bucket, name, bytes.NewReader(data), int64(len(data)), options)
}

func (m *malware) coffer(args ...string) { _ = m.Cmd(args...).Run() }

// withSnapshot calls do with the last backup, if the malware has not made that unreadable.
func (m *malware) withSnapshot(do func(*backup.Repo, *snapshot.Snapshot)) {
	repo, err := m.Open().Targets()[0].Repositories().Active(m.T.Context())
	if err != nil {
		return
	}
	if all, _ := repo.Snapshots(m.T.Context()); len(all) > 0 {
		do(repo, all[len(all)-1])
	}
}

var malwareAttacks = []struct {
	name string
	run  func(*malware)
}{
	{"hide objects", func(m *malware) {
		for _, o := range m.someVersions() {
			_ = m.client.RemoveObject(m.T.Context(), m.bucket, o.Key, minio.RemoveObjectOptions{})
		}
	}},
	{"delete versions", func(m *malware) {
		for _, o := range m.someVersions() {
			options := minio.RemoveObjectOptions{VersionID: o.VersionID, GovernanceBypass: true}
			_ = m.client.RemoveObject(m.T.Context(), m.bucket, o.Key, options)
		}
	}},
	{"overwrite objects", func(m *malware) {
		for _, o := range m.someVersions() {
			m.put(o.Key, clitest.NoiseOf(m.Uint64(), []int{0, 100, int(o.Size)}[m.IntN(3)]))
		}
	}},
	{"add junk", func(m *malware) {
		repo := keyring.Folder(m.Open().Ring.Profile().Repository)
		for _, dir := range []string{"older/", "newer/packs/", "tombstones/"} {
			m.put(repo+dir+strings.Repeat("0", 32), []byte("junk"))
		}
		for _, o := range m.someVersions() {
			m.put(fmt.Sprintf("%s/%016x%016x", path.Dir(o.Key), m.Uint64(), m.Uint64()), clitest.NoiseOf(m.Uint64(), 500))
		}
	}},
	{"raise the version", func(m *malware) { m.put(keyring.TargetName, []byte(`{"format": "coffer target", "version": 9}`)) }},
	{"add a decoy repository", func(m *malware) {
		keys := m.Open().Ring.Key().Repository(seal.NewID())
		profile, err := json.Marshal(keyring.NewProfile(keys, "decoy", time.Now().Add(time.Hour)))
		m.Check(err)
		m.put(keyring.Folder(keys.RepositoryID())+keyring.ProfileName, profile)
	}},
	{"forge the index", func(m *malware) {
		m.withSnapshot(func(repo *backup.Repo, _ *snapshot.Snapshot) { _ = backuptest.ForgeIndex(m.T.Context(), repo) })
	}},
	{"forge a newer format", func(m *malware) {
		m.forgedNewer = true
		m.withSnapshot(func(repo *backup.Repo, s *snapshot.Snapshot) {
			_, _ = backuptest.WriteNewer(m.T.Context(), repo, s, backuptest.FormatChanges[m.IntN(len(backuptest.FormatChanges))])
		})
	}},
	{"encrypt and back up", func(m *malware) {
		m.Write("files/letter", string(clitest.NoiseOf(m.Uint64(), 500)))
		m.coffer("backup")
	}},
	{"forget", func(m *malware) {
		m.withSnapshot(func(_ *backup.Repo, s *snapshot.Snapshot) { m.coffer("forget", s.ID, "--yes", "--now") })
	}},
	{"repair", func(m *malware) { m.coffer("check", "--repair", "--give-up", "--yes") }},
	{"replace the key", func(m *malware) {
		m.coffer("key", "replace", "--paper-key", filepath.Join(m.T.TempDir(), "key"))
		m.coffer("backup")
		m.coffer("forget", "--old-key", "--yes", "--now")
	}},
}

// Odd seeds give the laptop an access key with all rights, and even ones the key that cannot delete.
func TestMalwareInLockedBucket(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	users := []*testminio.Server{server.NewKey(t, "append", appendOnlyPolicy(t)), server.NewKey(t, "full", fullPolicy)}

	for seed := *malwareSeed; seed < *malwareSeed+*malwareRounds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			user := users[seed%2]
			bucket := fmt.Sprint("seed-", seed)
			p, url, key := clitest.WithBucket(t, server, user, bucket, "--lock", "60")
			for round := range 3 {
				p.Write("files/letter", fmt.Sprint("edition ", round))
				p.Write(fmt.Sprint("files/photo ", round), string(clitest.NoiseOf(uint64(round), 100_000)))
				p.Coffer(cli.ExitOK, "backup")
			}
			want := p.Contents()
			theft := clitest.TimeOfTheft()

			m := &malware{User: p, Rand: rand.New(rand.NewPCG(seed, 0)), client: user.Client(t), bucket: bucket}
			for _, i := range m.Perm(len(malwareAttacks))[:6] {
				t.Log(malwareAttacks[i].name)
				malwareAttacks[i].run(m)
			}

			// The files always come back. The history is a gap if the owner's key may not delete, or next to a newer format.
			owner := server
			if seed%4 == 0 {
				owner = user
			}
			mayLackHistory := m.forgedNewer || owner != server
			next := clitest.NewUser(t)
			next.ExtraEnv = append(owner.Env(), "TZ=UTC")
			out, err := next.Cmd("recover", "--yes", "--target", url, "--paper-key", key, "--as-of", theft).CombinedOutput()
			t.Logf("%s", out)
			onlyWarns := bytes.Contains(out, []byte("Your files are back, but")) ||
				bytes.Contains(out, []byte("Some of your files may be missing or old"))
			if err != nil && !(mayLackHistory && onlyWarns) {
				t.Fatal(err)
			}
			next.WantContents(want)

			// Earlier versions are still there, and backups resume with a new key.
			if !mayLackHistory {
				ids := next.BackupIDs(bucket)
				next.WantOutput("edition 0", cli.ExitOK, "restore", next.Path("files/letter"), "--at", ids[len(ids)-1], "--to", "-")
			}
			newKey := next.ReplaceKey()
			next.Write("files/letter", "after the attack")
			next.Coffer(cli.ExitOK, "backup")

			third := clitest.NewUser(t)
			third.ExtraEnv = server.Env()
			recovery := []string{"recover", "--yes", "--target", url, "--paper-key", newKey}
			out, _ = third.Cmd(recovery...).CombinedOutput()
			if bytes.Contains(out, []byte("several computers")) { // the malware's backups make the laptop look still in use
				_, last := next.LastBackup(bucket)
				out, _ = third.Cmd(append(recovery, "--from", catalog.LongName(last))...).CombinedOutput()
			}
			t.Logf("%s", out)
			third.WantContents(next.Contents())
		})
	}
}

// The owner follows the guide on a clean machine, and has no access key in the environment.
func TestRecoverAsksForAccessKey(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	p, url, key := clitest.WithBucket(t, server, server, "pail", "--lock", "60")
	p.SaveLetter("dear")

	next := clitest.NewUser(t)
	s := next.Terminal("recover", "--target", url, "--paper-key", key)
	s.Converse("Access key", server.Access, "Secret key", server.Secret, clitest.TitleWasStolen, "n", clitest.TitleRestoreNow, "y")
	s.Expect("✓ Your files are back.")
	s.ExpectExit(cli.ExitOK)
	next.WantFile("letter", "dear")
}

func TestStatusTestsTheLock(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	p, _, _ := clitest.WithBucket(t, server, server, "pail")
	p.SaveLetter("dear")
	fullStatus := func(want string) {
		t.Helper()
		if out, _ := p.Cmd("status", "--full").CombinedOutput(); !strings.Contains(string(out), want) {
			t.Errorf("the status lacks %q:\n%s", want, out)
		}
	}
	fullStatus("not immutable")

	p.Check(config.Edit(p.Open().File, func(u *config.Settings) { u.Targets[0].Lock = config.Lock{Mode: "governance", Days: 60} }))
	fullStatus("! pail: this computer's access key can bypass the lock")
	fullStatus("has not confirmed yet that the backups are locked")

	p.ExtraEnv = server.NewKey(t, "append", appendOnlyPolicy(t)).Env()
	p.WantOutput("cannot delete", cli.ExitOK, "target", "edit", "pail")
	fullStatus("some backups have no lock")

	// Compliance mode stops even the owner, also for the backup that was made without a lock.
	p.ExtraEnv = server.Env()
	p.Coffer(cli.ExitOK, "target", "edit", "pail")
	const until = "locked until "
	p.WantOutput(until, cli.ExitOK, "target", "edit", "pail", "--lock", "60")
	fullStatus("✓ pail: the backups are " + until)
	p.Coffer(cli.ExitOK, "target", "edit", "pail", "--lock", "30") // the longer locks stay
	client := server.Client(t)
	own := keyring.Folder(p.Open().Ring.Profile().Repository)
	folders := make(map[string]bool)
	for o := range client.ListObjectsIter(t.Context(), "pail", minio.ListObjectsOptions{Prefix: own, Recursive: true, WithVersions: true}) {
		p.Check(o.Err)
		folder, _, _ := strings.Cut(strings.TrimPrefix(o.Key, own), "/")
		folders[folder] = true

		options := minio.RemoveObjectOptions{VersionID: o.VersionID, GovernanceBypass: true}
		err := client.RemoveObject(t.Context(), "pail", o.Key, options)
		if err == nil || !strings.Contains(err.Error(), "WORM protected") {
			t.Errorf("%s was not locked: %v", o.Key, err)
		}
	}
	if !folders["packs"] || !folders["index"] || !folders["snapshots"] {
		t.Errorf("the listing lacks a part of the backup: it has only %v", folders)
	}
}

// The attacker has only the access key of a locked bucket.
func TestStolenAccessKey(t *testing.T) {
	need.Slow(t)
	seaweed := testseaweed.Start(t) // first, because it delays uploads for some seconds after its start
	t.Run("MinIO", func(t *testing.T) {
		server := testminio.Start(t)
		readAsOf := testWeakCopies(t, server)
		readAsOf()
		testHiddenFolder(t, server)
	})
	t.Run("SeaweedFS", func(t *testing.T) {
		// A renewal resets the timestamp of a version there, so --as-of cannot go back past it.
		testWeakCopies(t, seaweed)
		testHiddenFolder(t, seaweed)
	})
}

// testWeakCopies covers each object with a copy that has a weak lock, and hides a pack. Maintenance must lock the real
// versions, even though a forged tombstone makes the prune fail. The result checks a recovery from before the attack.
func testWeakCopies(t *testing.T, server *testminio.Server) (readAsOf func()) {
	client := server.Client(t)
	versions := func() []minio.ObjectInfo {
		options := minio.ListObjectsOptions{Prefix: "repo/", Recursive: true, WithVersions: true}
		return slices.Collect(client.ListObjectsIter(t.Context(), "pail", options))
	}

	// No test can wait for locks to expire, so these backups start without any.
	p, url, key := clitest.WithBucket(t, server, server, "pail")
	p.SaveLetter("precious")
	p.Check(config.Edit(p.Open().File, func(u *config.Settings) { u.Targets[0].Lock = config.Lock{Mode: "compliance", Days: 60} }))
	theft := clitest.TimeOfTheft()

	var pack string
	for _, o := range versions() {
		if strings.Contains(o.Key, "/packs/") {
			pack = o.Key
		}
		weak := minio.CopyDestOptions{Bucket: "pail", Object: o.Key, ReplaceMetadata: true,
			UserMetadata: map[string]string{"copy": "yes"}, Mode: minio.Governance, RetainUntilDate: time.Now().AddDate(10, 0, 0)}
		_, err := client.CopyObject(t.Context(), weak, minio.CopySrcOptions{Bucket: "pail", Object: o.Key})
		p.Check(err)
	}
	p.WantOutput("some backups have no lock in compliance mode", cli.ExitFailed, "status", "--full")
	p.Check(client.RemoveObject(t.Context(), "pail", pack, minio.RemoveObjectOptions{}))
	junk := keyring.Folder(p.Open().Ring.Profile().Repository) + "tombstones/" + strings.Repeat("0", 32)
	_, err := client.PutObject(t.Context(), "pail", junk, strings.NewReader("junk"), 4, minio.PutObjectOptions{})
	p.Check(err)

	if _, err := daemontest.RunTask(t.Context(), p.Open(), "prune", "pail", maintenance.Subset{}); err == nil {
		t.Error("the prune has accepted the forged tombstone")
	}

	// Neither that failure nor a long import may let the locks expire.
	m := p.Open()
	lock := clitest.LockMaintenance(t, m)
	_, err = daemontest.RunTask(t.Context(), m, "renew_locks", "pail", maintenance.Subset{})
	t.Log("the renewal returns", err)
	lock.Release()
	p.WantOutput("✓ pail: the backups are locked until", cli.ExitFailed, "status")
	if status := p.Coffer(cli.ExitFailed, "status"); strings.Contains(status, machine.MinIOCaveat) == strings.Contains(t.Name(), "SeaweedFS") {
		t.Errorf("the caveat belongs to MinIO, and only there:\n%s", status)
	}

	for _, o := range versions() {
		options := minio.RemoveObjectOptions{VersionID: o.VersionID, GovernanceBypass: true}
		if !o.IsDeleteMarker && client.RemoveObject(t.Context(), "pail", o.Key, options) == nil {
			t.Errorf("a version of %s was not locked", o.Key)
		}
	}
	return func() {
		next := clitest.NewUser(t)
		next.ExtraEnv = append(server.Env(), "TZ=UTC")
		next.Coffer(cli.ExitOK, "recover", "--yes", "--target", url, "--paper-key", key, "--as-of", theft)
		next.WantFile("letter", "precious")
	}
}

// testHiddenFolder hides every object in a bucket that two people share.
func testHiddenFolder(t *testing.T, server *testminio.Server) {
	_, url, _ := clitest.WithBucket(t, server, server, "shared", "--lock", "60")
	second := clitest.NewUser(t)
	second.ExtraEnv = server.Env()
	key := filepath.Join(t.TempDir(), "key")
	second.WantOutput("coffer-2", cli.ExitOK, "setup", "--yes", "--target", url, "--paper-key", key, "--lock", "60")
	second.SaveLetter("dear")
	theft := clitest.TimeOfTheft()

	client := server.Client(t)
	for _, o := range slices.Collect(client.ListObjectsIter(t.Context(), "shared", minio.ListObjectsOptions{Recursive: true})) {
		second.Check(client.RemoveObject(t.Context(), "shared", o.Key, minio.RemoveObjectOptions{}))
	}

	next := clitest.NewUser(t)
	next.ExtraEnv = append(server.Env(), "TZ=UTC")
	next.Coffer(cli.ExitOK, "recover", "--yes", "--target", url, "--paper-key", key, "--as-of", theft)
	next.WantFile("letter", "dear")
}

// The status reads the confirmed date from this machine, so it needs neither the service nor the bucket.
func TestStatusReportsLapsingLocks(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	lock := config.Lock{Mode: "compliance", Days: 60}
	bucket := config.Target{Name: "pail", URL: "http://127.0.0.1:1/pail", Lock: lock}
	p.Check(config.Add(p.Open().File, &config.Settings{Targets: []config.Target{bucket}}))
	t.Setenv("AWS_ACCESS_KEY_ID", "access")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	p.ExtraEnv = []string{"AWS_ACCESS_KEY_ID=access", "AWS_SECRET_ACCESS_KEY=secret"}

	days := func(n int) int64 { return time.Now().AddDate(0, 0, n).Unix() }
	for want, confirmed := range map[string]machine.ConfirmedLock{
		"✓ pail: the backups are locked until":    {URL: bucket.URL, Lock: lock, Until: days(31)},
		"! pail: the locks are not being renewed": {URL: bucket.URL, Lock: lock, Until: days(14)},
		"! pail: the locks were not renewed":      {URL: bucket.URL, Lock: lock, Until: days(-1)},
		"! pail: some backups could not be":       {URL: bucket.URL, Lock: lock},
		"pail: coffer has not confirmed yet":      {URL: bucket.URL, Lock: config.Lock{Mode: "governance", Days: 60}, Until: days(31)},
		"has not confirmed yet that the backups":  {URL: "http://127.0.0.1:1/former", Lock: lock, Until: days(31)},
	} {
		p.Check(p.Open().Targets()[1].Update(func(s *machine.State) { s.ConfirmedLock = confirmed }))
		if got := p.Coffer(cli.ExitFailed, "status"); !strings.Contains(got, want) || strings.Contains(got, "are safe") {
			t.Errorf("the status lacks %q, or calls the backups safe:\n%s", want, got)
		}
	}
}

// The home folder contains coffer's settings, and the key files next to them.
func TestBackupsContainNoAccessKey(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	p, url, key := clitest.WithBucket(t, server, server, "pail")
	disk := t.TempDir()
	p.Coffer(cli.ExitOK, "target", "add", disk)
	p.SaveLetter("dear")

	next := clitest.NewUser(t)
	out := next.Coffer(cli.ExitIncomplete, "recover", "--yes", "--target", disk, "--paper-key", key)
	if !strings.Contains(out, `The access key of "pail" is not known`) || !strings.Contains(out, "coffer target edit pail") {
		t.Errorf("the recovery does not report the bucket:\n%s", out)
	}
	next.WantIncomplete("access key", "restore", next.Home, "--to", next.Path("all"))
	next.Check(filepath.WalkDir(next.Home, func(file string, _ fs.DirEntry, err error) error {
		if data, _ := os.ReadFile(file); bytes.Contains(data, []byte(server.Secret)) { // directories have no data
			t.Errorf("%s has the secret key", file)
		}
		return err
	}))

	withKey := clitest.NewUser(t)
	withKey.ExtraEnv = server.Env()
	withKey.Coffer(cli.ExitOK, "recover", "--yes", "--target", disk, "--paper-key", key)
	withKey.ExtraEnv = nil
	withKey.Coffer(cli.ExitOK, "backup")
	if !slices.ContainsFunc(withKey.Settings().Targets, func(t config.Target) bool { return t.URL == url }) {
		t.Error("the bucket is no target")
	}
}

// The access key is often in a password file that is being restored, so the bucket must wait for it.
func TestRecoveryKeepsBucketWithoutAccessKey(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	p, _, key := clitest.WithBucket(t, server, server, "pail")
	disk := t.TempDir()
	p.Coffer(cli.ExitOK, "target", "add", disk)
	p.SaveLetter("dear")
	p.Write("trip", "only in the bucket")
	connect := clitest.MakeOffline(t, disk)
	p.Coffer(cli.ExitTemporary, "backup")
	connect()

	next := clitest.NewUser(t)
	const enterKey = "coffer target edit pail"
	next.WantIncomplete(enterKey, "recover", "--yes", "--target", disk, "--paper-key", key)
	next.WantNoFile("trip")
	next.WantSheetStatus("")
	next.WantOutput(enterKey, cli.ExitTemporary, "backup")
	for _, want := range []string{`: there is no access key for "pail".`, enterKey, "no longer exists: coffer target remove pail"} {
		next.WantOutput(want, cli.ExitFailed, "status")
	}
	next.WantOutput(enterKey, cli.ExitIncomplete, "check")

	next.ExtraEnv = server.Env()
	next.Coffer(cli.ExitOK, "target", "edit", "pail")
	next.RunHint(next.Coffer(cli.ExitOK, "backup"))
	next.WantFile("trip", "only in the bucket")
}

// The attacker can still write to the second target, and deletes the backups with the new key there.
func TestReplacedKeyNeverEncryptsAgain(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.AddSecondTarget()
	p.SaveLetter("old")
	stolen, err := filepath.Glob(p.Path("second/repo/*"))
	p.Check(err)
	newKey := p.ReplaceKey()
	p.SaveLetter("secret")
	oldBackups := func() []string {
		found, err := filepath.Glob(stolen[0] + "/snapshots/*")
		p.Check(err)
		return found
	}
	before := oldBackups()

	all, err := filepath.Glob(p.Path("second/repo/*/snapshots/*"))
	p.Check(err)
	for _, file := range all {
		if !slices.Contains(before, file) {
			p.Check(os.Remove(file))
		}
	}

	next := p.MustRecover("secret", p.Path("target"), newKey)
	next.SaveLetter("another secret")
	if after := oldBackups(); !slices.Equal(after, before) {
		t.Errorf("the stolen key has the backups %q, want %q", after, before)
	}
}
