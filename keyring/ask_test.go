package keyring

import (
	"context"
	"strings"
	"testing"
	"time"

	"coffer/internal/testfiles"
	"coffer/internal/testvault"
	"coffer/vault/protocol"
)

// A guess that the servers refuse for an hour stays valid. So the dialog must not end, or send the person away.
func TestDialogOutlastsSlowVault(t *testing.T) {
	v := testvault.New(t, 1)
	server := v.Servers[0]
	set, err := v.Laptops[0].Register(t.Context(), "right", false)
	testfiles.Must(t, err)

	script := &Dialog{Password: "right", Wait: func(_ context.Context, until time.Time) error {
		if time.Until(until) < 30*time.Minute {
			t.Errorf("the dialog waits until %v", until)
		}
		server.Fault.Store(nil)
		return nil
	}}
	person := &Dialog{AskSecret: func(prompt string) (string, error) {
		if strings.Contains(prompt, "Leave this program open") {
			server.Fault.Store(nil)
		} else if strings.HasPrefix(prompt, "✗") {
			t.Fatalf("the prompt is %q", prompt)
		}
		return "right", nil
	}}

	for _, dialog := range []*Dialog{script, person} {
		testvault.Refuse(server, protocol.PathGuess, protocol.Refusal{Reason: protocol.Slow, Seconds: 3600})
		testfiles.Must(t, dialog.UseCard(t.Context(), set.Card))
		_, err := dialog.Keys(t.Context())
		testfiles.Must(t, err)
	}
}
