// Package testgarage runs a real Garage server for tests. Garage has neither versioning nor conditional writes. Only
// "make test-full" installs it, so short runs skip the tests that use it.
package testgarage

import (
	"fmt"
	"strings"
	"testing"

	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

const settings = `metadata_dir = "%[1]s/meta"
data_dir = "%[1]s/data"
db_engine = "sqlite"
replication_factor = 1
compression_level = "none"
rpc_bind_addr = "%[2]s"
rpc_public_addr = "%[2]s"
rpc_secret = "%[4]s"
[s3_api]
s3_region = "garage"
api_bind_addr = "%[3]s"
`

// Start starts a server on loopback that runs until t ends. The result's NewKey method works only with MinIO. The
// function admin runs the program garage with the given arguments, and returns its output.
func Start(t testing.TB) (s *testminio.Server, admin func(args ...string) string) {
	t.Helper()
	program := testuser.Program(t, "garage")
	m := testuser.New(t, "RUST_LOG=error")
	address := testuser.FreeAddress(t)

	// Garage accepts only keys of its own form.
	s = &testminio.Server{
		Endpoint: "http://" + address, Dir: m.Path("data"),
		Access: "GK" + strings.Repeat("c0", 12), Secret: strings.Repeat("5e", 32),
	}
	testfiles.Write(t, m.Home, "garage.toml", fmt.Sprintf(settings, m.Home, testuser.FreeAddress(t), address, s.Secret))
	config := "--config=" + m.Path("garage.toml")
	s.Process = m.Start(program, config, "server")
	t.Cleanup(s.Process.Kill)
	s.Process.WaitUntil("Garage", func() bool { return m.Command(program, config, "status").Run() == nil })

	admin = func(args ...string) string { return m.Must(program, append([]string{config}, args...)...) }
	admin("layout", "assign", "--zone=home", "--capacity=10G", admin("node", "id", "--quiet")[:16])
	admin("layout", "apply", "--version=1")
	admin("key", "import", "--yes", s.Access, s.Secret)
	admin("key", "allow", "--create-bucket", s.Access)
	return s, admin
}
