// Package kubernetes tests the files in configs/kubernetes on a real Kubernetes with a single node. The test requires the
// kubernetes build tag, root and cgroup v1; run it with "make test-kubernetes".
//
// cluster.sh starts the node in namespaces of its own and runs the test there, so the test can reach Services directly.
package kubernetes
