//go:build kubernetes && linux

package kubernetes

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/keyring"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

const (
	bucket    = "photos" // as in the manifest; also the ID of its access key
	secretKey = "the secret of the application"
	pod       = "pod/coffer-0"
	allowAll  = `{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"]}]}`
)

// TestGateway disturbs the gateway while clients write. The writes must resume each time, and none that was acknowledged
// may be lost. The test logs each outage.
func TestGateway(t *testing.T) {
	need.Flag(t, os.Getenv("CLUSTER_NODE") != "", "make test-kubernetes")
	c := deploy(t, "gateway.yaml")
	w := startWriters(t, c.client)
	w.awaitWrites()

	for _, event := range []struct {
		name string
		do   func()
	}{
		{"the pod is deleted", func() { c.kubectl("delete", pod) }},
		{"a rollout", c.rollOut},
		{"kill -9", func() { c.signal("SIGKILL") }},
		{"the pod is deleted during a slow upload", c.deleteDuringUpload},
		{"the target's access key is replaced", c.replaceAccessKey},
		{"the target is offline for a minute", c.loseTarget},
		{"a crash, after which the state looks like that of another node", c.crashAndCopyState},
		{"a crash, in which the volume is lost", c.loseVolume},
	} {
		w.resetOutage()
		event.do()
		w.awaitWrites()
		outage, writes := w.outage()
		t.Logf("%s: no write for %.1f s, with %d objects", event.name, outage.Seconds(), writes)

		// Verify each time, because the rebuild after the last event would hide a write that only the index has lost.
		w.verify()
	}

	// The guide's ways to watch the gateway must work, and must show that it has recovered.
	if metrics := c.Must("curl", "-fsS", c.service+":9422/metrics"); !strings.Contains(metrics, `coffer_s3_state{state="working"} 1`) {
		t.Errorf("the metrics do not show a working gateway:\n%s", metrics)
	}
	t.Log(c.kubectl("exec", pod, "--", "coffer", "status"))
}

// cluster is a node that runs the manifest, with MinIO as its target.
type cluster struct {
	*testuser.Machine
	t        *testing.T
	target   *testminio.Server
	offline  atomic.Bool // the pod cannot reach the target
	paperKey string
	pod      string // the one that gets signals
	volumes  int
	service  string // its IP address
	client   *minio.Client
}

// deploy replaces the gateway of any earlier test with that of a file in configs/kubernetes.
func deploy(t *testing.T, file string) *cluster {
	c := &cluster{t: t, pod: pod, target: testminio.Start(t), paperKey: keyring.PaperText(seal.NewKey())}
	c.Machine = testuser.New(t, "KUBECONFIG="+os.Getenv("KUBECONFIG"))
	t.Cleanup(func() {
		if t.Failed() {
			out, _, _ := c.Run("sh", "-c", "kubectl describe pods; kubectl logs --tail 50 --prefix --selector app=coffer")
			t.Log(out)
		}
	})
	c.kubectl("delete", "statefulsets,deployments,replicasets,pods", "--all", "--now")
	c.target.Bucket(t, "backups")
	c.setSecret(c.target.NewKey(t, "first", allowAll))
	c.addVolume()
	c.kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")

	// These are the two lines that the guide tells the user to change.
	manifest, err := os.ReadFile("../../configs/kubernetes/" + file)
	testfiles.Must(t, err)
	c.apply(strings.NewReplacer(
		"registry.example.org/coffer:VERSION", "coffer\n          imagePullPolicy: Never",
		"https://s3.example.org", c.exposeTarget(),
	).Replace(string(manifest)))

	c.service = c.kubectl("get", "service/coffer", "--output", "jsonpath={.spec.clusterIP}")
	c.client, err = minio.New(c.service+":9421", &minio.Options{
		Creds: credentials.NewStaticV4(bucket, secretKey, ""), Region: "us-east-1", MaxRetries: 1,
		Transport: &http.Transport{DialContext: (&net.Dialer{Timeout: 500 * time.Millisecond}).DialContext},
	})
	testfiles.Must(t, err)
	return c
}

func (c *cluster) kubectl(args ...string) string {
	c.t.Helper()
	return c.Must("kubectl", args...)
}

func (c *cluster) apply(manifest string) {
	c.t.Helper()
	c.Write("manifest.yaml", manifest)
	c.kubectl("apply", "--filename", "manifest.yaml")
}

// exposeTarget returns an address at which pods reach MinIO.
func (c *cluster) exposeTarget() string {
	to, err := url.Parse(c.target.Endpoint)
	testfiles.Must(c.t, err)
	proxy := httputil.NewSingleHostReverseProxy(to)
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	l, err := net.Listen("tcp", os.Getenv("CLUSTER_NODE")+":0")
	testfiles.Must(c.t, err)
	c.t.Cleanup(func() { l.Close() })

	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c.offline.Load() {
			panic(http.ErrAbortHandler)
		}
		proxy.ServeHTTP(w, r)
	}))
	return "http://" + l.Addr().String()
}

// setSecret creates or updates the secret of the manifest, with the access key of user.
func (c *cluster) setSecret(user *testminio.Server) {
	c.Write("secret/paper-key", c.paperKey)
	c.Write("secret/secret-key", secretKey)
	c.Write("secret/target-access-key", user.Access)
	c.Write("secret/target-secret-key", user.Secret)
	c.apply(c.kubectl("create", "secret", "generic", "coffer", "--from-file", "secret", "--dry-run=client", "--output", "yaml"))
}

func (c *cluster) volumeDir() string { return fmt.Sprintf("/var/lib/volumes/%d", c.volumes) }

// addVolume provides an empty volume. It has the type "local", because the kubelet does not apply fsGroup to a hostPath. Like
// a cloud disk, it has a lost+found.
func (c *cluster) addVolume() {
	c.volumes++
	testfiles.Must(c.t, os.MkdirAll(filepath.Join(c.volumeDir(), "lost+found"), 0o700))
	c.apply(fmt.Sprintf(`
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-%d}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOncePod]
  local: {path: %s}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]
`, c.volumes, c.volumeDir()))
}

func (c *cluster) rollOut() {
	c.kubectl("rollout", "restart", "statefulset/coffer")
	c.kubectl("rollout", "status", "statefulset/coffer", "--timeout", "5m")
}

// container returns the ID of the gateway's container, which changes at each restart.
func (c *cluster) container() string {
	c.t.Helper()
	id := c.kubectl("get", c.pod, "--output", "jsonpath={.status.containerStatuses[0].containerID}")
	return strings.TrimPrefix(id, "containerd://")
}

func (c *cluster) signal(name string) {
	c.t.Helper()
	c.Must("ctr", "--namespace", "k8s.io", "tasks", "kill", "--signal", name, c.container())
}

// crashAndCopyState replaces the state directory with a copy. As on another node, the gateway then cannot tell that its
// predecessor has stopped.
func (c *cluster) crashAndCopyState() {
	c.signal("SIGSTOP")
	c.Sh("cd " + c.volumeDir() + " && mv .local old && cp -a old .local && rm -r old")
	c.signal("SIGKILL")
}

// deleteDuringUpload checks that the gateway stops by itself before Kubernetes would kill it.
func (c *cluster) deleteDuringUpload() {
	ctx, cancel := context.WithCancel(c.t.Context())
	defer cancel()
	body, sender := io.Pipe()
	defer sender.Close()
	go minio.Core{Client: c.client}.PutObject(ctx, bucket, "slow", body, 1<<30, "", "", minio.PutObjectOptions{})

	// The sockets cannot buffer this much, so the gateway is receiving it.
	_, err := sender.Write(make([]byte, 32<<20))
	testfiles.Must(c.t, err)
	go func() {
		for range time.Tick(time.Second) {
			if _, err := sender.Write(make([]byte, 64<<10)); err != nil {
				return
			}
		}
	}()

	start := time.Now()
	c.kubectl("delete", pod)
	if took := time.Since(start); took > 20*time.Second {
		c.t.Errorf("the pod took %v to stop", took)
	}
}

func (c *cluster) replaceAccessKey() {
	c.setSecret(c.target.NewKey(c.t, "second", allowAll))
	c.rollOut()
	c.target.RevokeKey(c.t, "first")
}

// loseTarget checks that the pod is taken out of the Service but not restarted, although the outage is long enough for the
// liveness probe.
func (c *cluster) loseTarget() {
	before := c.container()
	c.offline.Store(true)
	end := time.After(time.Minute)
	c.kubectl("wait", pod, "--for", "condition=Ready=false", "--timeout", "1m")
	<-end
	c.offline.Store(false)

	c.kubectl("wait", pod, "--for", "condition=Ready", "--timeout", "5m")
	if c.container() != before {
		c.t.Error("the container was restarted")
	}
}

// loseVolume suspends the gateway first, so that it cannot save anything to the target while it stops.
func (c *cluster) loseVolume() {
	c.addVolume()
	c.signal("SIGSTOP")
	c.kubectl("delete", "--now", "persistentvolumeclaim/state-coffer-0", pod)
	c.kubectl("wait", fmt.Sprint("persistentvolume/volume-", c.volumes), "--for", "jsonpath={.status.phase}=Bound", "--timeout", "5m")
}
