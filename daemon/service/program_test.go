package service_test

import (
	"os"
	"testing"

	"coffer/app/web"
	"coffer/daemon/service"
	"coffer/test/testuser"
)

// The web UI sits above the service, so the test program is put together outside the package.
func TestMain(m *testing.M) {
	testuser.Main(m, "cofferd", func() { os.Exit(service.Main(os.Args[1:], web.ForService)) })
}
