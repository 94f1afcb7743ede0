//go:build kubernetes && linux

package kubernetes

import (
	"os"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

const deployment = "deployment/coffer"

// TestDeployment replaces a gateway without a persistent volume while clients write. Each time, exactly one pod must end up serving,
// with all acknowledged writes and the current access keys.
func TestDeployment(t *testing.T) {
	need.Flag(t, os.Getenv("CLUSTER_NODE") != "", "make test-kubernetes")
	c := deploy(t, "gateway-deployment.yaml")
	w := startWriters(t, c.client)
	w.awaitWrites()
	c.kubectl("exec", deployment, "--", "coffer", "s3", "key", "add", "leaked")

	for _, event := range []struct {
		name string
		do   func()
	}{
		{"a rollout", func() { c.rollOutDeployment("restart") }},
		{"the undo of a rollout", func() {
			c.kubectl("exec", deployment, "--", "coffer", "s3", "key", "add", "current")
			c.kubectl("exec", deployment, "--", "coffer", "s3", "key", "remove", "leaked")
			c.rollOutDeployment("undo")
		}},
		{"a pod stops answering, is replaced and returns", c.replaceAndReturn},
	} {
		w.resetOutage()
		event.do()
		w.awaitWrites()
		outage, writes := w.outage()
		t.Logf("%s: no write for %.1f s, with %d objects", event.name, outage.Seconds(), writes)

		if ready := c.readyPods(); len(ready) != 1 {
			t.Fatalf("%s: the pods %q are ready", event.name, ready)
		}
		w.verify()
	}

	keys := c.kubectl("exec", c.readyPods()[0], "--", "coffer", "s3", "key", "list")
	if !strings.Contains(keys, "current") || strings.Contains(keys, "leaked") {
		t.Errorf("the access keys are:\n%s", keys)
	}
}

func (c *cluster) rollOutDeployment(verb string) {
	c.kubectl("rollout", verb, deployment)
	c.kubectl("rollout", "status", deployment, "--timeout", "5m")
}

// readyPods returns the pods to which the Service sends clients.
func (c *cluster) readyPods() (ready []string) {
	const format = `jsonpath={range .items[*]}{.status.containerStatuses[0].ready} pod/{.metadata.name}{"\n"}{end}`
	for line := range strings.Lines(c.kubectl("get", "pods", "--selector", "app=coffer", "--output", format)) {
		if name, isReady := strings.CutPrefix(strings.TrimSpace(line), "true "); isReady {
			ready = append(ready, name)
		}
	}
	return ready
}

// replaceAndReturn acts like a node that is cut off and comes back. Unlike such a node, it never stops the old pod, which stays
// in the Service and even gets restarted.
func (c *cluster) replaceAndReturn() {
	old := c.readyPods()[0]
	c.pod = old
	c.signal("SIGSTOP")
	c.kubectl("wait", old, "--for", "condition=Ready=false", "--timeout", "5m")

	// Without this label, the pod no longer counts for the Deployment.
	c.kubectl("label", old, "pod-template-hash-")
	testuser.Eventually(c.t, "a new pod", func() bool { return len(c.readyPods()) == 1 })
	successor := c.readyPods()[0]

	// The liveness probe may have replaced the suspended container by now.
	c.Run("ctr", "--namespace", "k8s.io", "tasks", "kill", "--signal", "SIGCONT", c.container())
	awaitStandby := func() {
		testuser.Eventually(c.t, "the old pod's standby", func() bool {
			status, _, _ := c.Run("kubectl", "exec", old, "--", "coffer", "status")
			return strings.Contains(status, "standby")
		})
	}
	awaitStandby()

	before := c.container()
	c.signal("SIGKILL")
	testuser.Eventually(c.t, "the old pod's restart", func() bool { return c.container() != before })
	awaitStandby()
	if ready := c.readyPods(); len(ready) != 1 || ready[0] != successor {
		c.t.Errorf("the pods %q are ready, want %s", ready, successor)
	}
}
