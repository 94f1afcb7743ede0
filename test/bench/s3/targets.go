//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/test/bench"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

// target is an S3 server that has the bucket "bench".
type target struct {
	name   string
	URL    string `json:"endpoint"`
	Access string `json:"access_key"`
	Secret string `json:"secret_key"`

	machine    *testuser.Machine
	process    *testuser.Process
	command    []string      // that has started process; nil for MinIO
	idle, peak float64       // MiB before the first workload, and at most
	link       *bench.Link   // to MinIO; nil if it is connected directly
	quiet      time.Duration // a pause between its requests to MinIO that is longer than this means that it has finished
	writeBack  time.Duration // from its answer to a PUT until it starts the upload
}

// startTargets starts the named targets over one new MinIO server, at the given distance.
func startTargets(t *testing.T, roundTrip time.Duration, names ...string) (*testminio.Server, []*target) {
	server := testminio.Start(t)
	if *base != "" {
		names = append(names, "base")
	}

	var targets []*target
	for _, name := range names {
		o := &target{name: name, machine: testuser.New(t, server.Env()...), quiet: 5 * roundTrip}
		endpoint := server.Endpoint
		if roundTrip > 0 {
			o.link = &bench.Link{RoundTrip: roundTrip}
			endpoint = o.link.To(t, endpoint)
		}
		o.start(server, endpoint)
		o.process.WaitUntil(name, func() bool { return o.hasBucket() || o.request("PUT", "bench", nil, "") == nil })
		o.idle = bench.Used(o.process).RSS
		targets = append(targets, o)
	}
	return server, targets
}

// storage returns the bucket of MinIO in which o keeps its files.
func (o *target) storage() string { return "behind-" + o.name }

// start starts the program that o.name stands for, which reaches server at endpoint.
func (o *target) start(server *testminio.Server, endpoint string) {
	server.Bucket(o.machine.T, o.storage())
	switch o.name {
	case "minio":
		o.URL = endpoint
		o.Access, o.Secret = server.Access, server.Secret
		o.process = server.Process
	case "rclone":
		o.startRclone(endpoint)
	case "rclone-vfs":
		// These settings only shorten the wait for its uploads, which follow its answers and are not timed.
		o.startRclone(endpoint, "--vfs-cache-mode", "full", "--vfs-write-back", "1s", "--transfers", "64")
		o.writeBack = time.Second
	case "base":
		dir, err := filepath.Abs(*base)
		must(o.machine.T, err)
		o.machine.Wrapper = []string{"env", "PATH=" + dir + ":" + os.Getenv("PATH")}
		o.startCoffer(endpoint)
	default:
		o.startCoffer(endpoint)
		if !*cache {
			m := o.machine
			must(m.T, config.Edit(m.Path("coffer.toml"), func(s *config.Settings) { s.S3.CacheSize = new(config.Size) }))
			o.emptyCache()
		}
	}
}

func (o *target) startCoffer(endpoint string) {
	m := o.machine
	m.SetUp(endpoint + "/" + o.storage())
	o.command = []string{"cofferd"}
	o.process = m.Start("cofferd")
	m.WaitForOutput(0, "The S3 gateway is on", "coffer", "s3", "on", "--listen", testuser.FreeAddress(m.T))
	m.Must("coffer", "s3", "add", "bench", "--no-backup") // the other servers make no backups either
	must(m.T, json.Unmarshal([]byte(m.Must("coffer", "s3", "env", "--json", "--key", "bench")), o))
}

func (o *target) startRclone(endpoint string, options ...string) {
	m := o.machine
	program, address := testuser.Program(m.T, "rclone"), testuser.FreeAddress(m.T)
	m.Write("rclone.conf", fmt.Sprintf(
		"[minio]\ntype = s3\nprovider = Minio\nenv_auth = true\nendpoint = %s\n\n[crypt]\ntype = crypt\n"+
			"remote = minio:%s\npassword = %s",
		endpoint, o.storage(), m.Must(program, "obscure", "bench")))
	o.URL = "http://" + address
	o.Access, o.Secret = "bench", "benchsecret"
	o.command = append([]string{
		program, "--config", "rclone.conf", "--cache-dir", rcloneCache, "serve", "s3", "crypt:", "--addr", address,
		"--auth-key", o.Access + "," + o.Secret,
	}, options...)
	o.process = m.Start(program, o.command[1:]...)
}

func (o *target) hasBucket() bool { return o.request("HEAD", "bench", nil, "") == nil }

// settle waits for the requests that follow the answers of o to w, and returns the number of all that it has sent to MinIO.
func (o *target) settle(w workload) int64 {
	if o.link == nil {
		return 0
	}
	if w.method == "PUT" {
		time.Sleep(o.writeBack)
	}
	for {
		before := o.link.Requests.Load()
		time.Sleep(o.quiet)
		if o.link.Requests.Load() == before {
			return before
		}
	}
}

const (
	cofferCache = ".local/state/coffer/s3/cache"
	rcloneCache = "rclone-cache"
)

func (o *target) hasCachedObjects() bool {
	files, _ := os.ReadDir(o.machine.Path(cofferCache))
	return len(files) > 0
}

// emptyCache restarts a gateway without the content that it has cached.
func (o *target) emptyCache() {
	if o.command == nil {
		return
	}
	m := o.machine
	o.process.Stop()
	m.Must("rm", "-rf", cofferCache, rcloneCache)
	o.process = m.Start(o.command[0], o.command[1:]...)
	o.process.WaitUntil(o.name, o.hasBucket)

	// This waits for the comparison that follows a start.
	if o.command[0] == "cofferd" {
		m.Must("coffer", "check", "--quick")
	}
}
