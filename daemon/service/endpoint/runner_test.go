package endpoint

import (
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/prometheus/client_golang/prometheus"

	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/upstream"
)

const testSecret = "a-long-enough-secret"

// host is a [Service] with the targets "first" and "second", whose gateway has the bucket "photos".
type host struct {
	t       *testing.T
	dir     string
	runner  *Runner
	metrics *prometheus.Registry
	machine atomic.Pointer[machine.Machine]
	address atomic.Pointer[string] // of the latest listener
	remote  atomic.Bool            // new connections seem to come from another machine
}

// startHost runs a gateway until the test ends.
func startHost(t *testing.T) *host {
	h := &host{t: t, dir: t.TempDir(), metrics: prometheus.NewRegistry()}
	testfiles.Must(t, os.WriteFile(h.path("secret"), []byte(testSecret), 0o600))
	settings := &config.Settings{
		StateDir: h.path("state"),
		CacheDir: h.path("cache"),
		Targets:  []config.Target{{Name: "first", Path: h.path("first")}, {Name: "second", Path: h.path("second")}},
		S3:       config.S3{Listen: "127.0.0.1:1", Keys: []config.S3Key{{AccessKey: "anna", SecretFile: h.path("secret")}}},
	}
	_, err := setup.Create(t.Context(), h.path("coffer.toml"), settings, seal.NewKey(), keyring.Method{Kind: keyring.MethodPaper})
	testfiles.Must(t, err)
	m, err := machine.Open(h.path("coffer.toml"), machine.Options{})
	testfiles.Must(t, err)
	h.machine.Store(m)
	h.runner = NewRunner(h, m, h.metrics)

	ended := make(chan error)
	go func() { ended <- h.runner.Run(t.Context()) }()
	t.Cleanup(func() { testfiles.Must(t, <-ended) })

	testfiles.Must(t, h.runner.Test(t.Context()))
	testfiles.Must(t, h.client(testSecret).MakeBucket(t.Context(), "photos", minio.MakeBucketOptions{}))
	return h
}

func (h *host) Machine() *machine.Machine { return h.machine.Load() }

func (*host) ObjectChanged(_, _ string) {}

func (h *host) Reload() error {
	m, err := machine.Open(h.path("coffer.toml"), machine.Options{})
	if err != nil {
		return err
	}
	h.machine.Store(m)
	h.runner.Reload(m)
	return nil
}

// Listen takes any free port, so that no other test can get in the way.
func (h *host) Listen(_ context.Context, _ string, tried func(error)) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err == nil {
		h.address.Store(new(l.Addr().String()))
	}
	tried(err)
	return hostListener{l, h}
}

type hostListener struct {
	net.Listener
	host *host
}

func (l hostListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil && l.host.remote.Load() {
		return remoteConn{conn}, nil
	}
	return conn, err
}

type remoteConn struct{ net.Conn }

func (remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(203, 0, 113, 7), Port: 1} }

func (h *host) path(name string) string { return filepath.Join(h.dir, name) }

func (h *host) client(secret string) *minio.Client {
	c, err := minio.New(*h.address.Load(), &minio.Options{Creds: credentials.NewStaticV4("anna", secret, ""), Region: "us-east-1"})
	testfiles.Must(h.t, err)
	return c
}

func (h *host) put(secret, name, content string) error {
	_, err := h.client(secret).PutObject(h.t.Context(), "photos", name, strings.NewReader(content), int64(len(content)),
		minio.PutObjectOptions{})
	return err
}

func (h *host) wantObject(name, want string) {
	h.t.Helper()
	object, err := h.client(testSecret).GetObject(h.t.Context(), "photos", name, minio.GetObjectOptions{})
	testfiles.Must(h.t, err)
	defer object.Close()
	if got, err := io.ReadAll(object); err != nil || string(got) != want {
		h.t.Errorf("%s contains %q (%v), want %q", name, got, err, want)
	}
}

// objectFiles returns the files in which a target stores the content of objects.
func (h *host) objectFiles(target string) []string {
	files, err := filepath.Glob(filepath.Join(h.path(target), "s3/*/?/?/*.o*"))
	testfiles.Must(h.t, err)
	return files
}

// move sends q, and returns the status once the request has been refused or the mover is idle.
func (h *host) move(q MoveRequest) MoveStatus {
	h.t.Helper()
	status, err := h.runner.Move(h.t.Context(), &q)
	testfiles.Must(h.t, err)
	testuser.Eventually(h.t, "the end of the move", func() bool {
		if status.Running {
			status, err = h.runner.Move(h.t.Context(), nil)
			testfiles.Must(h.t, err)
		}
		return !status.Running
	})
	return status
}

// damageObjects changes a byte in each object at a target.
func (h *host) damageObjects(target string) {
	h.t.Helper()
	for _, file := range h.objectFiles(target) {
		content, err := os.ReadFile(file)
		testfiles.Must(h.t, err)
		content[len(content)-1] ^= 1
		testfiles.Must(h.t, os.WriteFile(file, content, 0o600))
	}
}

func TestMoveToOtherTarget(t *testing.T) {
	h := startHost(t)
	testfiles.Must(t, h.put(testSecret, "cat", "meow"))
	if status := h.move(MoveRequest{Cancel: true}); !strings.Contains(status.Error, "no unfinished move") {
		t.Errorf("canceling nothing: %+v", status)
	}

	if status := h.move(MoveRequest{Target: "second"}); status.Error != "" || status.Target != "second" {
		t.Fatalf("the move ends with %+v", status)
	}
	testfiles.Must(t, h.runner.Test(t.Context()))
	h.wantObject("cat", "meow")
	testfiles.Must(t, h.put(testSecret, "dog", "woof"))
	if first, second := h.objectFiles("first"), h.objectFiles("second"); len(first) != 0 || len(second) != 2 {
		t.Errorf("the old target has %q, and the new one %q", first, second)
	}
	if all := h.runner.Problems(); len(all) > 0 {
		t.Errorf("got the problems %+v", all)
	}

	// A machine that has recovered older settings finds the objects, too.
	testfiles.Must(t, h.Machine().SetEndpointTarget("first"))
	outdated, err := machine.Open(h.path("coffer.toml"), machine.Options{})
	testfiles.Must(t, err)
	testfiles.Must(t, FollowMoves(t.Context(), outdated))
	if got := outdated.Settings.S3.Target; got != "second" {
		t.Errorf("the gateway uses %q", got)
	}
}

// An object that is stored between the copy and the switch to the new target would be lost.
func TestCopyLeavesEndpointReadOnly(t *testing.T) {
	h, ctx := startHost(t), t.Context()
	e, err := h.runner.current()
	testfiles.Must(t, err)
	location, err := newestLocation(ctx, h.Machine().Targets()[1])
	testfiles.Must(t, err)
	testfiles.Must(t, h.runner.mover.copy(ctx, e, location))

	url, err := h.client(testSecret).PresignedPutObject(ctx, "photos", "cat", time.Hour) // h.put would retry
	testfiles.Must(t, err)
	put, err := http.NewRequestWithContext(ctx, http.MethodPut, url.String(), strings.NewReader("meow"))
	testfiles.Must(t, err)
	response, err := http.DefaultClient.Do(put)
	testfiles.Must(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("a write gets the status %s", response.Status)
	}
}

// A move never leaves an object behind, so it stops at damage. The gateway keeps working where it is.
func TestMoveStopsAtDamagedObject(t *testing.T) {
	h := startHost(t)
	testfiles.Must(t, h.put(testSecret, "cat", strings.Repeat("meow", 10_000)))
	h.damageObjects("first")
	testfiles.Must(t, h.put(testSecret, "dog", "woof"))

	if status := h.move(MoveRequest{Target: "second"}); status.Error == "" || status.Target != "first" {
		t.Fatalf("the move ends with %+v", status)
	}
	if all := h.runner.Problems(); !slices.ContainsFunc(all, func(p problem.Problem) bool { return p.ID == "move" }) {
		t.Errorf("the problems do not mention the move: %+v", all)
	}
	if !ReceivesObjects(h.Machine().Targets()[1]) {
		t.Error("the second target is not known as the destination")
	}
	if status := h.move(MoveRequest{Target: "first"}); !strings.Contains(status.Error, "another move") {
		t.Errorf("a second move gets %+v", status)
	}
	testfiles.Must(t, h.put(testSecret, "bird", "tweet"))

	damage, err := h.runner.Check(t.Context(), CheckRequest{Read: true})
	if err != nil || !slices.Equal(damage.Lost, []string{"s3://photos/cat"}) {
		t.Errorf("the check finds %+v, %v", damage, err)
	}
	_, err = h.runner.Check(t.Context(), CheckRequest{Read: true, GiveUp: true})
	testfiles.Must(t, err)

	if status := h.move(MoveRequest{Cancel: true}); status.Error != "" || status.Target != "first" {
		t.Fatalf("canceling ends with %+v", status)
	}
	if copies, all := h.objectFiles("second"), h.runner.Problems(); len(copies) > 0 || len(all) > 0 {
		t.Errorf("the canceled move leaves the files %q and the problems %+v", copies, all)
	}
	h.wantObject("dog", "woof")
	h.wantObject("bird", "tweet")
}

// A move deletes neither objects in use, nor leftovers that may be the only good copies.
func TestMoveSparesNeededFiles(t *testing.T) {
	h, ctx := startHost(t), t.Context()
	testfiles.Must(t, h.put(testSecret, "cat", "meow"))
	plant := func(target *machine.Target) string {
		location, err := newestLocation(ctx, target)
		testfiles.Must(t, err)
		name := upstream.ObjectsFolder(location.Repository) + "planted"
		_, err = target.Backend().Put(ctx, name, strings.NewReader("x"), 1, upstream.PutOptions{})
		testfiles.Must(t, err)
		return name
	}
	eraseFirst := func() MoveStatus {
		testfiles.Must(t, h.Machine().Targets()[0].Update(func(s *machine.State) { s.LeftoverRepo = s.EndpointRepo }))
		return h.move(MoveRequest{})
	}
	if status := eraseFirst(); len(h.objectFiles("first")) != 1 {
		t.Fatalf("the gateway's own objects were erased: %+v", status)
	}

	second := h.Machine().Targets()[1]
	name := plant(second)
	if status := h.move(MoveRequest{Target: "second"}); !strings.Contains(status.Error, "has other S3 objects") {
		t.Fatalf("a move onto other objects ends with %+v", status)
	}
	testfiles.Must(t, second.Backend().Delete(ctx, name))
	if status := h.move(MoveRequest{Target: "second"}); status.Error != "" {
		t.Fatalf("the move ends with %+v", status)
	}

	first := h.Machine().Targets()[0]
	name = plant(first)
	testfiles.Must(t, os.Remove(h.objectFiles("second")[0]))
	status := eraseFirst()
	if _, err := first.Backend().Head(ctx, name); err != nil || status.Error == "" {
		t.Errorf("the leftovers of a damaged gateway: %v, %+v", err, status)
	}
}

// A new secret takes effect on the same port. An invalid one is reported, and the gateway keeps its last valid settings.
func TestReloadSecret(t *testing.T) {
	const next = "another-long-secret"
	h := startHost(t)
	address := *h.address.Load()

	testfiles.Must(t, os.WriteFile(h.path("secret"), []byte(next), 0o600))
	testfiles.Must(t, h.Reload())
	if err := h.put(testSecret, "cat", "meow"); minio.ToErrorResponse(err).Code != "SignatureDoesNotMatch" {
		t.Errorf("with the old secret: %v", err)
	}

	testfiles.Must(t, os.WriteFile(h.path("secret"), []byte("short"), 0o600))
	testfiles.Must(t, h.Reload())
	if all := h.runner.Problems(); len(all) != 1 || !strings.Contains(all[0].Text, "shorter than 8 characters") {
		t.Errorf("got the problems %+v", all)
	}
	testfiles.Must(t, h.put(next, "cat", "meow"))
	if health := h.runner.Health(h.Machine().Settings); health.LastWrite.IsZero() || *h.address.Load() != address {
		t.Errorf("the gateway has restarted: %+v", health)
	}
}

// A key that has been removed stops working even if the other settings cannot be applied.
func TestRevokeWithInvalidSettings(t *testing.T) {
	h := startHost(t)
	file, id := h.Machine().File, h.Machine().Settings.S3.Keys[0].AccessKey
	broken := config.S3Key{AccessKey: "broken", SecretFile: h.path("missing")}
	testfiles.Must(t, config.Add(file, &config.Settings{S3: config.S3{Keys: []config.S3Key{broken}}}))
	testfiles.Must(t, h.Reload())
	testfiles.Must(t, h.put(testSecret, "cat", "meow"))

	testfiles.Must(t, config.Remove(file, "s3.key", id))
	testfiles.Must(t, h.Reload())
	if err := h.put(testSecret, "cat", "meow"); minio.ToErrorResponse(err).Code != "InvalidAccessKeyId" {
		t.Errorf("with the removed key: %v", err)
	}
}

// Without TLS, objects would cross the network unencrypted.
func TestPlainEndpointRefusesOtherMachines(t *testing.T) {
	h := startHost(t)
	h.remote.Store(true)
	client := http.Client{Transport: new(http.Transport)}
	if response, err := client.Get("http://" + *h.address.Load()); err == nil {
		response.Body.Close()
		t.Errorf("another machine gets the status %s", response.Status)
	}
}
