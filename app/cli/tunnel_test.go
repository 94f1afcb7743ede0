package cli

import (
	"os"
	"testing"
)

func TestTunnelFor(t *testing.T) {
	t.Setenv("SUDO_USER", "anna")
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}

	for connection, want := range map[string]string{
		"192.0.2.7 50000 192.0.2.1 22":       "ssh -N -o ExitOnForwardFailure=yes -L 41234:127.0.0.1:41234 anna@192.0.2.1",
		"2001:db8::7 50000 2001:db8::1 2222": "ssh -N -o ExitOnForwardFailure=yes -L 41234:127.0.0.1:41234 -p 2222 anna@2001:db8::1",
		"":                                   "ssh -N -o ExitOnForwardFailure=yes -L 41234:127.0.0.1:41234 anna@" + host,
	} {
		got, err := tunnelFor("http://coffer-abc.localhost:41234/login#secret", connection)
		if got != want || err != nil {
			t.Errorf("%q: got %q, %v; want %q", connection, got, err, want)
		}
	}
}
