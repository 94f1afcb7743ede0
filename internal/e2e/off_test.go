package e2e

import "testing"

// Without systemd, "coffer off" ends the service, too. A later "recover" continues the backups.
func TestOffAndOn(t *testing.T) {
	m := newMachine(t)
	m.setUp(m.path("up"), "")
	m.start("cofferd")
	answers(t, m)
	m.must("coffer", "backup")
	m.must("coffer", "off", "--yes")
	if _, _, code := m.run("coffer", "web", "--print"); code == 0 {
		t.Error("the service still runs, with the key in its memory")
	}
	m.must("coffer", "recover", "--yes", "--target", m.path("up"), "--paper-key", m.path("key"))
	m.must("coffer", "backup")
}
