package daemon

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"coffer/backup/report"
	"coffer/internal/config"
	"coffer/keyring"
	machinesetup "coffer/machine/setup"
	"coffer/seal"
	"coffer/test/testfiles"
)

// Without the service, the status is good only if the last attempt that a command has recorded was complete.
func TestRecordedStatus(t *testing.T) {
	dir, source := t.TempDir(), t.TempDir()
	testfiles.Write(t, source, "letter", "dear")
	m, err := machinesetup.Create(t.Context(), filepath.Join(dir, "coffer.toml"), &config.Settings{
		StateDir: filepath.Join(dir, "state"), CacheDir: filepath.Join(dir, "cache"),
		Folders: []config.Folder{{Path: source}}, Targets: []config.Target{{Name: "disk", Path: t.TempDir()}},
	}, seal.NewKey(), keyring.Method{Kind: keyring.MethodPaper})
	testfiles.Must(t, err)
	wantGood := func(when string, want bool) {
		t.Helper()
		if h := RecordedStatus(m, nil).Headline; (h.State == "ok") != want {
			t.Errorf("%s: the headline is %+v", when, h)
		}
	}
	wantGood("before the first backup", false)

	saved := Attempt{Target: m.Targets()[0], Folder: m.Settings.Folders[0], StartedAt: time.Now()}
	saved.Snapshot, saved.Report, err = saved.Target.Backup(t.Context(), saved.Folder, m.BackupOptions(saved.Folder))
	testfiles.Must(t, err)
	failed, partial := saved, saved
	failed.Err = errors.New("broken")
	partial.Report.Failed = []report.FileError{{Path: "letter", Err: "permission denied"}}
	for name, bad := range map[string]Attempt{"after a failure": failed, "with an unreadable file": partial} {
		testfiles.Must(t, RecordBackup(saved))
		wantGood("after a backup", true)
		testfiles.Must(t, RecordBackup(bad))
		wantGood(name, false)
	}

	testfiles.Must(t, RecordBackup(saved))
	m.Targets()[0].Path = t.TempDir()
	wantGood("with another target of the same name", false)
}
