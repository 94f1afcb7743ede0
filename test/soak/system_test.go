package soak

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/internal/config"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

const (
	// keepWithin is the whole retention policy. It exceeds the time between audits, so that every snapshot is restored once.
	keepWithin = 6 * time.Minute

	password = "walrus-pickle-lantern-orbit"
	bucket   = "app"
)

// system is everything that runs during a soak.
type system struct {
	t      *testing.T
	out    string // has the logs and the programs
	events *log.Logger

	laptop  *testuser.Machine
	minio   *testminio.Server
	cloud   string // the address of the target in MinIO
	disk    *testuser.Disk
	service *server
	vaults  []*server

	gateway, secretKey string
	client             *minio.Client

	folder, objects *source
	places          []place
	ledger          *ledger

	mu     sync.Mutex
	counts map[string]int

	deletions sync.RWMutex // held for reading while a client deletes an object
}

// server is a process that the soak stops and starts again.
type server struct {
	*testuser.Process
	name    string
	machine *testuser.Machine
	command []string
	metrics string // HOST:PORT
}

func (s *system) start(v *server) {
	script := `log=$1; shift; exec "$@" >>"$log" 2>&1`
	v.Process = v.machine.Start("sh", append([]string{"-c", script, "sh", filepath.Join(s.out, v.name+".log")}, v.command...)...)
}

// newSystem builds the release's packages, and sets the system up from them.
func newSystem(t *testing.T) *system {
	s := &system{t: t, counts: make(map[string]int)}
	s.out = testuser.Build(t, "soak", `rm -rf "${OUT:?}"/*
		FORMATS=deb LIBHEIF=no RESTORE=$(go env GOOS)/$(go env GOARCH) packaging/build.sh "$OUT/dist"
		for deb in "$OUT"/dist/*.deb; do dpkg-deb --extract "$deb" "$OUT/dist"; done`)
	events, err := os.Create(filepath.Join(s.out, "events.log"))
	testfiles.Must(t, err)
	s.events = log.New(events, "", log.Ltime|log.Lmicroseconds)

	data := filepath.Dir(t.TempDir())
	t.Cleanup(func() {
		if t.Failed() {
			testuser.Shell(t, s.out, "cp -a "+data+" data")
		}
	})

	s.minio = testminio.Start(t)
	s.cloud = s.minio.Bucket(t, "cloud")
	s.disk = testuser.PlugInSized(t, "disk", "2G")
	s.laptop = s.newMachine()
	s.folder, s.objects = newSource(s.laptop.Path("files")), newSource("/s3/"+bucket)
	for _, target := range []string{"cloud", "disk"} {
		s.places = append(s.places, place{target, s.folder}, place{target, s.objects})
	}
	s.ledger = newLedger(s.places)

	s.setUp(s.startVault())
	s.openGateway()
	return s
}

// newMachine returns a computer with the release's programs, and the login for MinIO.
func (s *system) newMachine() *testuser.Machine {
	m := testuser.New(s.t, append(s.minio.Env(), "PATH="+filepath.Join(s.out, "dist/usr/bin")+":"+os.Getenv("PATH"))...)
	m.Wrapper = []string{"env"} // finds coffer in that PATH
	m.Write("password", password)
	return m
}

// startVault forms a cluster of three servers, and returns an invitation.
func (s *system) startVault() (invitation string) {
	m := s.newMachine()
	var codes string
	for _, name := range []string{"vault-1", "vault-2", "vault-3"} {
		v := &server{name: name, machine: m, metrics: testuser.FreeAddress(s.t)}
		v.command = []string{"coffer-vault", "up", "--foreground", "--dir", name, "--listen", testuser.FreeAddress(s.t), "--metrics", v.metrics}
		s.start(v)
		s.vaults = append(s.vaults, v)

		v.WaitUntil(name, v.answers)
		codes += name + " " + m.Sh("coffer-vault up --dir "+name+" | tail -n 1")
	}
	m.Write("codes", codes)
	return m.Sh("coffer-vault cluster create --keys operator <codes >&2; coffer-vault cluster invite Anna --keys operator")
}

// setUp sets the laptop up, and starts its service.
func (s *system) setUp(invitation string) {
	m := s.laptop
	m.Write("invitation", invitation)
	for i := range 100 {
		testfiles.Must(s.t, s.writeFile(fmt.Sprintf("archive/%d.txt", i), content(1<<40+i)))
	}
	m.Must("coffer", "setup", "--yes", "--folder", s.folder.path, "--target", s.cloud, "--paper-key", "key",
		"--vault", "invitation", "--password-file", "password")
	m.Must("coffer", "target", "add", s.disk.Path, "--name", "disk")

	// The service may postpone a busy file until the next scan, for which an audit has to wait.
	m.Write("coffer.toml", strings.Replace(m.Read("coffer.toml"), "[[folder]]\n", "[[folder]]\nscan = '2m'\n", 1))

	s.service = &server{name: "service", machine: m, command: []string{"coffer", "service"}, metrics: testuser.FreeAddress(s.t)}
	m.Append("coffer.toml", fmt.Sprintf(`
[keep]
within = %q

[maintenance]
prune = "1h"
check = "1h"
restore_test = "1h"

[metrics]
listen = %q
`, keepWithin, s.service.metrics))
	m.Must("coffer", "config", "confirm", "--yes")
	s.start(s.service)
	s.service.WaitUntil("the service", s.service.answers)
}

// openGateway creates the bucket, and a client for it.
func (s *system) openGateway() {
	m := s.laptop
	s.gateway = testuser.FreeAddress(s.t)
	m.Must("coffer", "s3", "on", "--listen", s.gateway)
	testfiles.Must(s.t, config.Edit(m.Path("coffer.toml"), func(c *config.Settings) { c.S3.CacheSize = new(config.Size(cacheSize)) }))
	m.Must("coffer", "s3", "add", bucket)
	s.secretKey = m.Sh(`eval "$(coffer s3 env --key ` + bucket + `)"; printf %s "$AWS_SECRET_ACCESS_KEY"`)

	var err error
	s.client, err = minio.New(s.gateway, &minio.Options{Creds: credentials.NewStaticV4(bucket, s.secretKey, ""), MaxRetries: 1})
	testfiles.Must(s.t, err)
}

// count adds to one of the numbers in the summary.
func (s *system) count(what string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts[what] += n
}

// Exit statuses of coffer.
const (
	statusIncomplete = 3
	statusDamage     = 16
)

// result is the outcome of a command.
type result struct {
	command        string
	status         int // -1 if it was killed
	stdout, stderr string
	period
}

func (r result) String() string {
	return fmt.Sprintf("coffer %s: status %d after %v\n%.3000s%.3000s", r.command, r.status, r.to.Sub(r.from).Round(time.Millisecond), r.stdout, r.stderr)
}

// decode reports whether the command has printed JSON, and stores it in v.
func (r result) decode(v any) bool { return json.Unmarshal([]byte(r.stdout), v) == nil }

// coffer runs a command and logs it. It kills the command when ctx ends, and fails the test if the command hangs or crashes.
func (s *system) coffer(ctx context.Context, m *testuser.Machine, args ...string) result {
	var stdout, stderr strings.Builder
	cmd := m.Command("coffer", args...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	r := result{command: strings.Join(args, " "), status: -1, from: time.Now()}
	if err := cmd.Start(); err != nil {
		s.t.Error(err)
		return r
	}

	defer context.AfterFunc(ctx, func() { cmd.Process.Kill() })()
	defer time.AfterFunc(testuser.Timeout, func() { cmd.Process.Signal(syscall.SIGQUIT) }).Stop()
	cmd.Wait()
	r.status, r.stdout, r.stderr, r.to = cmd.ProcessState.ExitCode(), stdout.String(), stderr.String(), time.Now()

	s.events.Print(r)
	if strings.Contains(r.stderr, "\ngoroutine ") {
		s.t.Errorf("coffer %s has crashed or hung:\n%s", r.command, r.stderr)
	}
	return r
}

var taskDue = regexp.MustCompile(`"due": ?\d+`)

// startService starts the service with all its maintenance due, since the settings allow no interval below an hour.
func (s *system) startService() {
	const state = ".local/state/coffer/service.json"
	s.laptop.Write(state, taskDue.ReplaceAllString(s.laptop.Read(state), `"due":0`))
	s.start(s.service)
}

// dateBack makes every file of the backups two days older. Nothing else may use the targets meanwhile.
func (s *system) dateBack() {
	const age = 48 * time.Hour
	testfiles.Must(s.t, filepath.WalkDir(s.disk.Path, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		return os.Chtimes(path, time.Time{}, info.ModTime().Add(-age))
	}))

	// MinIO lets a replicating server choose the time of an upload.
	ctx, client := s.t.Context(), minio.Core{Client: s.minio.Client(s.t)}
	for _, object := range s.list("repo/") {
		body, _, _, err := client.GetObject(ctx, "cloud", object.Key, minio.GetObjectOptions{})
		testfiles.Must(s.t, err)
		var data bytes.Buffer
		_, err = data.ReadFrom(body)
		body.Close()
		testfiles.Must(s.t, err)

		options := minio.PutObjectOptions{Internal: minio.AdvancedPutOptions{SourceMTime: object.LastModified.Add(-age)}}
		_, err = client.PutObject(ctx, "cloud", object.Key, &data, object.Size, "", "", options)
		testfiles.Must(s.t, err)
	}
	for _, object := range s.list("repo/") {
		if time.Since(object.LastModified) < age {
			s.t.Fatalf("%s has not been dated back", object.Key)
		}
	}
}

// list returns the objects at the target in MinIO whose names start with prefix.
func (s *system) list(prefix string) (objects []minio.ObjectInfo) {
	for object := range s.minio.Client(s.t).ListObjectsIter(s.t.Context(), "cloud", minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		testfiles.Must(s.t, object.Err)
		objects = append(objects, object)
	}
	return objects
}
