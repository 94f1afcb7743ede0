// Package vaulttest lets tests outside the folder vault talk to a server without the client, as an attacker would.
package vaulttest

import "coffer/vault/internal/friends"

// The package friends describes these types.
type (
	Peer   = friends.Peer
	Vault  = friends.Vault
	Caller = friends.Caller
	Env    = friends.Env
)
