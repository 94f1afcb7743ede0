package vault_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"coffer/hsm"
	"coffer/test/need"
	"coffer/test/testvault"
)

// TestMain gives all servers a token in SoftHSM. Without SoftHSM, they keep their keys in memory.
func TestMain(m *testing.M) {
	if !need.Installed(need.SoftHSMLibrary) {
		os.Exit(m.Run())
	}

	dir, err := os.MkdirTemp("", "token")
	if err == nil {
		testvault.Token, err = newToken(dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}

	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

func newToken(dir string) (*hsm.Token, error) {
	pin := hsm.NewPIN()
	config := hsm.Config{
		Module: need.SoftHSMLibrary, TokenLabel: "test", PIN: slices.Clone(pin),
		TokenFile: filepath.Join(dir, "token"), RunDir: dir,
	}
	if err := hsm.Provision(config); err != nil {
		return nil, err
	}

	config.PIN = pin
	return hsm.Open(config)
}

// This test skips or fails if the other tests of the package run without SoftHSM.
func TestServersUseSoftHSM(t *testing.T) {
	need.SoftHSM(t)
	if _, ok := testvault.Token.(*hsm.Token); !ok {
		t.Errorf("the token is a %T", testvault.Token)
	}
}
