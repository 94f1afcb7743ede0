package e2e

import (
	"testing"

	"coffer/test/need"
)

// The folder has no real change time, like a Samba share.
func TestRereadThroughService(t *testing.T) {
	need.Slow(t)
	need.Mounts(t)
	need.FUSE(t)
	need.Programs(t, "bindfs")
	t.Parallel()
	m := newMachine(t)
	m.Sh(`mkdir server share disk; echo first >server/vault; touch -d 2024-01-01 server/vault
		bindfs --ctime-from-mtime server share`)
	t.Cleanup(func() { m.Run("umount", "-l", "share") })
	m.Write("docs/letter", "Dear Anna,")
	m.Must("coffer", "setup", "--yes", "--folder", m.Path("docs"), "--folder", m.Path("share"),
		"--target", m.Path("disk"), "--paper-key", m.Path("paper.key"))

	service := m.Start("cofferd")
	service.WaitUntil("the first backups", func() bool { return m.Succeeds("coffer", "status") })
	m.Must("coffer", "backup")
	m.WaitForOutput(0, `"read": 10,`, "coffer", "backup", "--reread", "--json", m.Path("docs"))

	m.Sh("echo other >server/vault; touch -d 2024-01-01 server/vault; coffer backup")
	m.WaitForOutput(0, "~/share/vault changed but kept its size and timestamp", "coffer", "status")
	m.Sh(`coffer restore share/vault --to out; cmp out/vault server/vault
		{ coffer status --full || true; } | grep 'reread all files in ~/share within 30 days'`)
}
