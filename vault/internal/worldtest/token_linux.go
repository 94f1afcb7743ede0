package worldtest

import (
	"path/filepath"
	"slices"

	"coffer/hsm"
	"coffer/test/need"
	"coffer/test/testvault"
	"coffer/vault/node"
)

// openToken creates a SoftHSM token in dir, if SoftHSM is installed.
func openToken(dir string) (node.Token, error) {
	if !need.Installed(need.SoftHSMLibrary) {
		return testvault.InMemory{}, nil
	}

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
