package e2e

import (
	"testing"

	"coffer/test/need"
)

// Without systemd, "coffer off" ends the service, too. A later "recover" continues the backups.
func TestOffAndOn(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := newMachine(t)
	m.SetUp(m.Path("up"))
	m.Start("cofferd")
	m.waitForService()
	m.Must("coffer", "backup")
	m.Must("coffer", "off", "--yes")

	// Without --json, an ordinary user would get the web UI for a setup.
	if _, _, code := m.Run("coffer", "web", "--print", "--json"); code == 0 {
		t.Error("the service still runs, with the key in its memory")
	}
	m.Must("coffer", "recover", "--yes", "--target", m.Path("up"), "--paper-key", m.Path("key"))
	m.Must("coffer", "backup")
}
