package node_test

import (
	"testing"

	"coffer/hsm"
	"coffer/test/need"
	"coffer/vault/internal/worldtest"
)

// This test skips or fails if the tests that use worldtest run without SoftHSM.
func TestServersUseSoftHSM(t *testing.T) {
	need.SoftHSM(t)
	token := worldtest.NewVault(t, 0).Token
	if _, ok := token.(*hsm.Token); !ok {
		t.Errorf("the token is a %T", token)
	}
}
