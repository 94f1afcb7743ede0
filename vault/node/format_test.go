package node

import (
	"fmt"
	"testing"
	"time"
)

// Servers of all versions must agree on these hashes. They were computed from PROTOCOL.md, with Python.
func TestHashVectors(t *testing.T) {
	n := &Node{config: Config{Dir: "../client/testdata/v1"}}
	if err := n.loadGossip(); err != nil {
		t.Fatal(err)
	}
	vault := n.vault.Load()

	id, _ := LogID(vault, time.Unix(1_800_000_000, 0))
	if fmt.Sprintf("%x", id) != "192bc413db3a42dbb3d9988703928930aada635ee5ccc416394e5a6ba8f5c50c" {
		t.Errorf("the id of the log is %x", id)
	}
	if fmt.Sprintf("%x", vault.Sum()) != "2c3e4193206b15a4d0f8a0607c94ae7b2a92877a56ff7fab1125aff7562cfb60" {
		t.Errorf("the sum of the items is %x", vault.Sum())
	}
}
