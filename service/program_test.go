package service_test

import (
	"os"
	"testing"

	"coffer/service"
	"coffer/test/testuser"
	"coffer/web"
)

// The web UI sits above the service, so the test program is put together outside the package.
func TestMain(m *testing.M) {
	testuser.Main(m, "cofferd", func() { os.Exit(service.Main(os.Args[1:], web.ForService)) })
}
