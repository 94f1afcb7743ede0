//go:build linux

package tpm

import (
	"encoding/hex"
	"strings"
	"testing"

	"github.com/google/go-tpm/tpm2"
)

// With another parent or password, all keys of a server would be lost. The template of the parent comes from a library.
func TestKeysStayUsable(t *testing.T) {
	template := hex.EncodeToString(tpm2.Marshal(tpm2.ECCSRKTemplate))
	if !strings.HasPrefix(template, "0023000b000304720000000600800043001000030010") {
		t.Errorf("the template of the parent is %s", template)
	}

	got := hex.EncodeToString(password([]byte("anna")))
	if got != "55579b557896d0ce1764c47fed644f9b35f58bad620674af23f356d80ed0c503" {
		t.Errorf("the password is %s", got)
	}
}
