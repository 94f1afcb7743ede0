//go:build linux

package hsm

import (
	"fmt"
	"testing"
)

// With another checksum or label, all keys in a token would count as lost. Python has computed these values.
func TestReferenceVector(t *testing.T) {
	r := &keyRef{public: [33]byte{2}, salt: [16]byte{3}}
	if got := fmt.Sprintf("%x", r.bytes()[33+16:]); got != "3be58570af484669e23d4772e613f560" {
		t.Errorf("the checksum is %s", got)
	}

	config := Config{InToken: true, Server: [16]byte{1}}
	s := &session{prefix: config.LabelPrefix()}
	if got := string(s.label([]byte("anna"), r).Value); got != "coffer010000001f803550aadeecb4e287520caf" {
		t.Errorf("the label is %s", got)
	}
}
