package e2e

import (
	"strconv"
	"strings"
	"testing"

	"coffer/internal/testuser"
)

// TestSystemdVault follows the transcript "A vault for one, on a small server": one command makes a machine a server.
// The server runs in the sandbox of its unit, and comes back after a crash.
func TestSystemdVault(t *testing.T) {
	t.Parallel()
	const unit = "coffer-vault.service"
	b := boot(t, "coffer", "coffer-vault")
	up := func() string { return b.Must("coffer-vault", "up") }
	if out := up(); !strings.Contains(out, "✓ This server is ready. Within a day, type this line on your own computer: coffer friends join\n    ") {
		t.Errorf("coffer-vault up prints:\n%s", out)
	}
	if got := b.property(unit, "ActiveState") + " " + b.property(unit, "UnitFileState"); got != "active enabled" {
		t.Errorf("the unit is %s, want active enabled", got)
	}
	pid := b.property(unit, "MainPID")
	b.Must("kill", "-KILL", pid)
	testuser.Eventually(t, "the server runs again", func() bool {
		now := b.property(unit, "MainPID")
		return now != "0" && now != pid
	})

	// The token is missing for a while. When it is back, systemd starts the server again.
	const token, pinFile = "/var/lib/coffer-vault/token", "/var/lib/coffer-vault/pin"
	b.Must("mv", token, token+".away")
	b.Must("systemctl", "kill", "-s", "KILL", unit)
	testuser.Eventually(t, "systemd has started the server twelve times", func() bool {
		n, err := strconv.Atoi(b.property(unit, "NRestarts"))
		return err == nil && n > 12
	})
	b.Must("mv", token+".away", token)
	testuser.Eventually(t, "the server continues", func() bool { return b.property(unit, "ActiveState") == "active" })

	// An HSM locks itself after a few wrong PINs, so the server tries one only once.
	b.Must("bash", "-c", "cp "+pinFile+" /root/pin && echo 000000 > "+pinFile)
	b.Must("systemctl", "kill", "-s", "KILL", unit)
	testuser.Eventually(t, "the server gives up", func() bool { return b.property(unit, "ActiveState") == "failed" })
	if n := strings.Count(b.Must("journalctl", "--no-pager", "-u", unit), "PIN refused"); n != 1 {
		t.Errorf("the server has tried a wrong PIN %d times", n)
	}
	b.Must("bash", "-c", "cat /root/pin > "+pinFile)
	lines := strings.Fields(up())
	access := lines[len(lines)-2] + " " + lines[len(lines)-1]
	b.Must("bash", "-c", "mkdir /root/files /root/disk && echo correct-horse-and-a-stapler >/root/password && "+
		"coffer setup --yes --folder /root/files --target /root/disk --password-file /root/password --vault - <<<'"+access+"'")
	testuser.Eventually(t, "the server works", func() bool {
		return strings.Contains(b.Must("bash", "-c", "coffer-vault status || true"), "server works, and keeps 1 password")
	})
	pin := strings.TrimSpace(b.Must("cat", "/var/lib/coffer-vault/pin"))
	journal := b.Must("journalctl", "--no-pager", "-o", "export")
	for what, secret := range map[string]string{"the PIN": pin, "the code": access[len(access)-19:]} {
		if strings.Contains(journal, secret) {
			t.Errorf("%s is in the journal", what)
		}
	}
	b.Must("coffer-vault", "down", "--yes")
	if got := b.property(unit, "ActiveState"); got != "inactive" {
		t.Errorf("after \"down\", the unit is %s", got)
	}
}
