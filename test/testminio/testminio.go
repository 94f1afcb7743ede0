// Package testminio runs a real MinIO server for tests, on a loopback port, with its data in a temporary folder.
package testminio

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// Server is a running MinIO.
type Server struct {
	Endpoint string // http://127.0.0.1:PORT
	Access   string // the root key; it is not secret, because other machines cannot reach the server
	Secret   string
	Dir      string // its data folder; tests may read and damage the files
	Process  *testuser.Process

	machine *testuser.Machine
}

// Start starts a server that runs until t ends.
func Start(t testing.TB) *Server {
	t.Helper()
	s, address := &Server{Access: "coffer-test", Secret: "coffer-test-secret"}, testuser.FreeAddress(t)
	m := testuser.New(t, "MINIO_ROOT_USER="+s.Access, "MINIO_ROOT_PASSWORD="+s.Secret, "MINIO_BROWSER=off", "MINIO_UPDATE=off",
		"MINIO_CALLHOME_ENABLE=off", "MINIO_SCANNER_SPEED=slowest", "MINIO_PROMETHEUS_AUTH_TYPE=public")
	s.Endpoint = "http://" + address
	s.Dir = m.Path("data")
	s.machine = m
	s.Restart()
	return s
}

// Restart starts the server with its old address and data, after its process has ended.
func (s *Server) Restart() {
	t := s.machine.T
	t.Helper()
	address := strings.TrimPrefix(s.Endpoint, "http://")
	s.Process = s.machine.Start(testuser.Program(t, "minio"), "--quiet", "server", "--address", address, s.Dir)
	t.Cleanup(s.Process.Kill) // it is slow to stop
	s.Process.WaitUntil("MinIO", s.ready)
}

// Env returns the environment variables that give S3 clients the server's credentials.
func (s *Server) Env() []string {
	return []string{"AWS_ACCESS_KEY_ID=" + s.Access, "AWS_SECRET_ACCESS_KEY=" + s.Secret}
}

// ready reports whether the server rejects an unknown access key, which shows that it has loaded its keys and will
// accept the root key. MinIO's own health check succeeds too early.
func (s *Server) ready() bool {
	r, _ := http.NewRequest(http.MethodGet, s.Endpoint, nil) // the URL is valid
	now := time.Now().UTC()
	r.Header.Set("X-Amz-Date", now.Format("20060102T150405Z"))
	r.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=nobody/"+now.Format("20060102")+
		"/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-date, Signature=00")
	resp, err := (&http.Client{Timeout: time.Second}).Do(r)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusForbidden
}

// NewKey creates an access key with a policy, and returns the server as that key's user sees it. It needs the program mc.
func (s *Server) NewKey(t testing.TB, name, policy string) *Server {
	t.Helper()
	user := *s
	user.Access = name
	user.Secret = name + "-secret"

	m := s.administrator(t)
	testfiles.Write(t, m.Home, "policy.json", policy)
	for _, args := range [][]string{
		{"user", "add", "test", name, user.Secret},
		{"policy", "create", "test", name, m.Path("policy.json")},
		{"policy", "attach", "test", name, "--user", name},
	} {
		// The server stores objects before it can manage users.
		s.Process.WaitUntil("mc admin "+args[0]+" "+args[1], func() bool {
			return m.Command(testuser.Program(t, "mc"), append([]string{"admin"}, args...)...).Run() == nil
		})
	}
	return &user
}

// RevokeKey deletes an access key that [Server.NewKey] has created.
func (s *Server) RevokeKey(t testing.TB, name string) {
	t.Helper()
	s.administrator(t).Must(testuser.Program(t, "mc"), "admin", "user", "remove", "test", name)
}

// administrator returns a machine on which mc knows the server as "test".
func (s *Server) administrator(t testing.TB) *testuser.Machine {
	return testuser.New(t, "MC_HOST_test="+strings.Replace(s.Endpoint, "//", "//"+s.Access+":"+s.Secret+"@", 1))
}

// Client returns an S3 client with the key of s.
func (s *Server) Client(t testing.TB) *minio.Client {
	t.Helper()
	options := &minio.Options{Creds: credentials.NewStaticV4(s.Access, s.Secret, "")}
	client, err := minio.New(strings.TrimPrefix(s.Endpoint, "http://"), options)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// Bucket creates a bucket unless it exists, and returns its address for use as a target.
func (s *Server) Bucket(t testing.TB, name string) (address string) {
	t.Helper()
	client := s.Client(t)
	exists, err := client.BucketExists(t.Context(), name)
	if err == nil && !exists {
		err = client.MakeBucket(t.Context(), name, minio.MakeBucketOptions{})
	}
	if err != nil {
		t.Fatalf("creating the bucket %q: %v", name, err)
	}
	return s.Endpoint + "/" + name
}
