//go:build !linux

package worldtest

import (
	"coffer/test/testvault"
	"coffer/vault/node"
)

func openToken(string) (node.Token, error) { return testvault.InMemory{}, nil }
