package setup

import (
	"path/filepath"
	"testing"

	"coffer/backup/report"
	"coffer/internal/config"
	"coffer/seal"
	"coffer/test/testuser"
)

// Backups exclude the folder of a database server only while its dumps work.
func TestFailingDumps(t *testing.T) {
	dir, _ := filepath.EvalSymlinks(t.TempDir())
	testuser.Shell(t, dir, "mkdir -p app/db; echo 17 >app/db/PG_VERSION; echo text >app/letter; echo dump >output")
	dump := config.Folder{Path: dir + "/app/db.sql", Command: []string{"sh", "-c", "exec cat " + dir + "/output; pg_dumpall --clean --if-exists"}}
	m, err := Create(t.Context(), dir+"/coffer.toml", &config.Settings{StateDir: dir + "/state", CacheDir: dir + "/cache",
		Folders: []config.Folder{dump, {Path: dir + "/app"}}, Targets: []config.Target{{Name: "disk", Path: dir + "/disk"}}}, seal.NewKey())
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("INVOCATION_ID", "")
	for _, step := range []struct {
		shell string
		files int64
	}{{":", 1}, {"rm output", 1}, {"touch -d '2 days ago' state/dump-failed-*", 2}, {"echo dump >output", 1}} {
		testuser.Shell(t, dir, step.shell)
		var report report.Report
		for _, f := range m.Settings.Folders {
			_, report, err = m.Targets()[0].Backup(t.Context(), f, m.BackupOptions(f))
		}
		if err != nil || report.Files != step.files {
			t.Errorf("after %q: %d files, want %d: %v", step.shell, report.Files, step.files, err)
		}
	}
}
