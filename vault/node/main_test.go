package node_test

import (
	"testing"
	"time"

	"coffer/vault/internal/worldtest"
)

const day = 24 * time.Hour

func TestMain(m *testing.M) { worldtest.Main(m) }
