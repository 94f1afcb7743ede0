package recovery_test

import (
	"testing"

	"coffer/test/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m) }
