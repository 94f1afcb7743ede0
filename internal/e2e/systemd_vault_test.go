package e2e

import (
	"strconv"
	"strings"
	"testing"

	"coffer/internal/testuser"
)

// TestSystemdVault: the server runs in the sandbox of its unit, and comes back after a crash or a missing token.
func TestSystemdVault(t *testing.T) {
	t.Parallel()
	const unit, dir = "coffer-vault.service", "/var/lib/coffer-vault/"
	b := boot(t, "coffer-vault")
	becomes := func(state string) { t.Helper(); b.Shows(0, state, "systemctl", "show", "-p", "ActiveState", unit) }
	code := strings.Fields(lastLine(b.Must("coffer-vault", "up")))[1]
	if got := b.property(unit, "UnitFileState"); got != "enabled" {
		t.Errorf("the unit is %s", got)
	}

	// By default, systemd would give up after five starts.
	b.Sh("cd " + dir + "; mv token token.away; systemctl kill -s KILL " + unit)
	testuser.Eventually(t, "twelve starts of the server", func() bool {
		n, err := strconv.Atoi(b.property(unit, "NRestarts"))
		return err == nil && n > 12
	})
	b.Must("mv", dir+"token.away", dir+"token")
	becomes("=active")

	// An HSM locks itself after a few wrong PINs, so the server tries one only once.
	pin := b.Read(dir + "pin")
	b.Write(dir+"pin", "000000\n")
	b.Must("systemctl", "kill", "-s", "KILL", unit)
	becomes("=failed")
	b.Write(dir+"pin", pin)
	b.Must("coffer-vault", "up")
	if n := strings.Count(b.Must("journalctl", "-u", unit), "PIN refused"); n != 1 {
		t.Errorf("the server has tried a wrong PIN %d times", n)
	}
	if secret := found([]byte(b.Must("journalctl", "-o", "export")), []string{strings.TrimSpace(pin), code}); secret != "" {
		t.Errorf("the journal contains the secret %s", secret)
	}
	b.Must("coffer-vault", "down", "--yes")
	becomes("=inactive")
}
