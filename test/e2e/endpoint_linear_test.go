package e2e

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/minio/minio-go/v7"

	"coffer/internal/config"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

// "make chaos-s3" sets a larger number.
var takeovers = flag.Int("takeovers", 1, "how often the gateways replace each other in TestEndpointLinearizable")

const (
	clientsPerGateway = 3
	keysPerRound      = 3   // few, so that the clients collide
	callsPerRound     = 200 // that the gateway in charge must answer
)

// TestEndpointLinearizable: clients keep using two gateways with one target, while these are killed, lose their indexes and
// replace each other. Their caches are tiny, and keep being damaged. All answers together must be ones that a single server could
// have given, handling one call at a time.
func TestEndpointLinearizable(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	active, standby := startRivals(t)
	h := newHistory()
	stopFirst, stopSecond := active.harmCache(), standby.harmCache()

	// Each round has new keys, and keeps those of the previous round.
	var round atomic.Int64
	keys := func() []string { return keysOfRounds(round.Load(), round.Load()+1) }
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for i := range 2 * clientsPerGateway {
		g := []*rival{active, standby}[i%2]
		clients.Go(func() { h.use(ctx, t, i, g, keys) })
	}

	work := func() {
		goal := active.answered.Load() + callsPerRound
		active.service.WaitUntil("answers", func() bool { return active.answered.Load() >= goal })
		round.Add(1)
	}
	for n := 0; n < *takeovers && !t.Failed(); n++ {
		work()
		active.restart()
		work()
		active.loseIndex()
		work()

		// The old gateway is either cut off from the target, or left running, or killed.
		old := active
		switch n % 3 {
		case 0:
			old.cutOff.Store(true)
		case 2:
			old.service.Kill()
		}
		active, standby = standby, active
		active.Must("coffer", "s3", "on", "--yes")
		work()

		// The old gateway knows nothing of these writes, so its clients must get their chance to see that.
		goal := old.tried.Load() + 5*clientsPerGateway
		testuser.Eventually(t, "calls to the old gateway", func() bool { return old.tried.Load() >= goal })
		old.cutOff.Store(false)
		if old.service.Exited() {
			old.loseIndex()
		}
		work()
		active.restart()
	}
	work()
	stop()
	clients.Wait()

	if stopFirst() == 0 || stopSecond() == 0 {
		t.Error("a gateway has cached nothing")
	}

	// No later fault may have changed the keys of earlier rounds at the target.
	must(t, os.RemoveAll(active.cacheDir()))
	for _, key := range keysOfRounds(0, round.Load()+1) {
		_, err := h.do(t.Context(), 2*clientsPerGateway, active.client, s3Call{kind: callGet, key: key})
		must(t, err)
	}
	h.check(t)
}

// keysOfRounds returns the keys of the rounds from first to last. None is a prefix of another.
func keysOfRounds(first, last int64) (keys []string) {
	for round := first; round <= last; round++ {
		for i := range keysPerRound {
			keys = append(keys, fmt.Sprintf("round %d, key %d", round, i))
		}
	}
	return keys
}

// rival is one of two machines whose S3 gateways have the same target.
type rival struct {
	*machine
	service  *testuser.Process
	client   minio.Core
	cutOff   atomic.Bool  // it cannot reach the target
	tried    atomic.Int64 // calls that have ended
	answered atomic.Int64 // those that have not failed
}

// startRivals starts a gateway that has historyBucket, and one on standby.
func startRivals(t *testing.T) (active, standby *rival) {
	server := testminio.Start(t)
	server.Bucket(t, "backups")
	active = &rival{machine: newMachine(t, server.Env()...)}
	active.setUpS3(active.route(server) + "/backups")
	active.setCacheSize(tinyCache)
	active.Must("coffer", "backup")
	var client *minio.Client
	active.service, client = active.serveS3(historyBucket)
	active.client = minio.Core{Client: client}

	standby = &rival{machine: newMachine(t, server.Env()...)}
	standby.Must("coffer", "recover", "--yes", "--no-files", "--target", standby.route(server)+"/backups", "--paper-key", active.Path("key"))
	must(t, config.SetS3Listen(standby.Path("coffer.toml"), testuser.FreeAddress(t)))
	standby.setCacheSize(tinyCache)
	standby.service = standby.Start("cofferd")
	standby.waitForService()
	standby.client = minio.Core{Client: standby.s3Client()}
	return active, standby
}

// route returns an address of the server that drops all requests while r is cut off.
func (r *rival) route(server *testminio.Server) string {
	to, err := url.Parse(server.Endpoint)
	must(r.T, err)
	proxy := httputil.NewSingleHostReverseProxy(to)
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if r.cutOff.Load() {
			panic(http.ErrAbortHandler)
		}
		proxy.ServeHTTP(w, request)
	}))
	r.T.Cleanup(front.Close)
	return front.URL
}

// restart kills the service, and starts it again.
func (r *rival) restart() {
	r.service.Kill()
	r.service = r.Start("cofferd")
}

// loseIndex is like restart, but the gateway then has to take its objects over as a new machine does.
func (r *rival) loseIndex() {
	r.service.Kill()
	must(r.T, os.RemoveAll(r.Path(".local/state/coffer/s3/index")))
	r.service = r.Start("cofferd")
}
