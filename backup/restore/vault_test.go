//go:build unix

package restore_test

import (
	"os"
	"path/filepath"
	"testing"

	"coffer/backup/backuptest"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
)

// A rewind neither moves a vault server's files away nor brings old ones back, whatever the snapshot has in their place.
// It reports the files that it leaves out as not restored.
func TestRestoreLeavesVaultServerAlone(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", nil)
	without, _ := f.Backup()
	f.Write("lib/vault/ledger", []byte("no guesses"))
	f.Write("lib/vault/keys/destroyed", nil)
	withFiles, _ := f.Backup()
	vault := f.MarkVaultServer("lib/vault")
	empty, _ := f.Backup()

	f.Write("lib/vault/ledger", []byte("ten guesses"))
	must(t, os.RemoveAll(filepath.Join(vault, "keys")))
	for s, failures := range map[*snapshot.Snapshot]int{without: 0, withFiles: 1, empty: 0} {
		o := restore.Options{To: f.Src, Exact: true}
		preview, err := f.Repo.Preview(t.Context(), s, o, func(d restore.Difference) { t.Errorf("the preview lists %+v", d) })
		must(t, err)
		report, err := f.Repo.Restore(t.Context(), s, o)
		must(t, err)
		if len(report.Replaced) > 0 || len(report.Failed) != failures || len(preview) != failures {
			t.Errorf("got %+v after the preview %+v, want %d failures", report, preview, failures)
		}

		ledger, err := os.ReadFile(filepath.Join(vault, "ledger"))
		must(t, err)
		if _, err := os.Stat(filepath.Join(vault, "keys")); err == nil || string(ledger) != "ten guesses" {
			t.Errorf("the ledger has %q, and looking for the keys gives %v", ledger, err)
		}
	}
}
