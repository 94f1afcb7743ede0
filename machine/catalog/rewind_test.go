package catalog_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"coffer/backup/change"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/machine/catalog"
	"coffer/test/clitest"
)

// backUp writes files below ~/files, and backs them up to the first target without starting a command.
func backUp(p *clitest.User, files map[string]string) *snapshot.Snapshot {
	p.T.Helper()
	for name, content := range files {
		p.Write("files/"+name, content)
	}
	p.BackUpAt(time.Now())
	_, s := p.LastBackup("target")
	return s
}

func openCatalog(p *clitest.User, q catalog.Query) *catalog.Catalog {
	p.T.Helper()
	cat, err := catalog.Open(p.T.Context(), p.Open(), q)
	p.Check(err)
	return cat
}

// mustRestore restores from the snapshot with the given ID, or from the newest if that is "".
func mustRestore(p *clitest.User, id string, o catalog.RestoreOptions) catalog.RestoreResult {
	p.T.Helper()
	done, err := openCatalog(p, catalog.Query{UntilID: id}).Restore(p.T.Context(), o)
	p.Check(err)
	return done
}

func hasGap(gaps []report.Gap, kind report.GapKind) bool {
	return slices.ContainsFunc(gaps, func(g report.Gap) bool { return g.Kind == kind })
}

func noise(seed uint64) string { return string(clitest.NoiseOf(seed, 4000)) }

// To make room, a rewind deletes only files that look encrypted and that it has read back from a complete snapshot.
func TestWhichFilesMakeRoom(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	good := backUp(p, nil)
	packs := func() []string {
		all, err := filepath.Glob(p.Path("target/repo/*/packs/*/*"))
		p.Check(err)
		return all
	}
	intact := packs()
	backUp(p, map[string]string{"damaged": string(clitest.NoiseOf(1, 200<<10))})
	for _, pack := range packs() {
		content, err := os.ReadFile(pack)
		p.Check(err)
		if !slices.Contains(intact, pack) && len(content) > 200<<10 {
			content[100<<10] ^= 1
			p.Check(os.WriteFile(pack, content, 0o600))
		}
	}
	backUp(p, map[string]string{"in checkpoint": noise(4)})
	p.MakeLastCheckpoint("target")
	p.Check(os.Remove(p.Path("files/in checkpoint")))
	backUp(p, map[string]string{"encrypted": noise(2), "work": "intact", "changed": noise(3)})
	p.Write("files/in checkpoint", noise(4))
	p.RemoveParity("target")
	p.Write("files/unsaved", noise(5))
	p.Write("files/changed", noise(6))
	p.Check(os.Chtimes(p.Path("files/changed"), time.Time{}, time.Now().Add(time.Hour)))

	o := catalog.RestoreOptions{Path: p.Path("files"), Exact: true, MakeRoom: true}
	done, err := openCatalog(p, catalog.Query{UntilID: good.ID}).RewindOnFullDisk(t.Context(), o)
	p.Check(err)
	p.WantFileSet("deleted saved files", done.Deleted.Saved, "encrypted")
	p.WantFileSet("deleted unsaved files", done.Deleted.Unsaved)
	if !hasGap(done.Notes, report.Damage) {
		t.Errorf("the damage is not reported: %v", done.Notes)
	}

	// An undo would remove the restored files without bringing back the deleted one.
	if _, _, err := catalog.Undo(p.Open(), true); !errors.Is(err, catalog.ErrNoRestore) || done.NoUndo == "" {
		t.Errorf("the rewind can be undone: %v", err)
	}
}

// A rewind offers the newest intact version of each later file, and says if an offline target may have more.
func TestRewindRestoresLaterWork(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.AddSecondTarget()
	good := backUp(p, nil)
	backUp(p, map[string]string{"notes": "a draft"})
	backUp(p, map[string]string{"notes": "the final version", "deleted": "only in a checkpoint"})
	p.MakeLastCheckpoint("target")
	p.Check(os.Remove(p.Path("files/deleted")))
	backUp(p, map[string]string{"notes": noise(1)})

	p.Write("files/notes", noise(2))
	m := p.Open()
	_, _, err := m.Targets()[1].Backup(t.Context(), m.Settings.Folders[0], m.BackupOptions(m.Settings.Folders[0]))
	p.Check(err)
	clitest.MakeOffline(t, p.Path("second"))

	done := mustRestore(p, good.ID, catalog.RestoreOptions{Path: p.Path("files"), Exact: true})
	p.WantFile("files/notes", "one")
	p.WantLaterWork("notes", "the final version")
	p.WantLaterWork("deleted", "only in a checkpoint")
	if !hasGap(done.Gaps, report.Offline) {
		t.Errorf("the offline target is not reported: %v", done.Gaps)
	}
}

// An alert makes restores from later snapshots incomplete. Only a rewind of the whole folder to a clean one ends it.
func TestWhichRestoreAnswersAlert(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	good := backUp(p, nil)
	bad := backUp(p, map[string]string{"notes": "garbage"})
	m := p.Open()
	alert := change.Alert{Source: good.Source, Before: change.Ref{ID: good.ID, Time: good.Time, Order: good.Order()}}
	p.Check(m.Journal().Inherit(bad, &alert))

	files := p.Path("files")
	for _, c := range []struct {
		name   string
		from   *snapshot.Snapshot
		o      catalog.RestoreOptions
		alerts int
	}{
		{"a later snapshot", bad, catalog.RestoreOptions{Path: files, Exact: true}, 1},
		{"a copy", good, catalog.RestoreOptions{Path: files, Exact: true, To: p.Path("copy")}, 1},
		{"a plain restore", good, catalog.RestoreOptions{Path: files}, 1},
		{"one file", good, catalog.RestoreOptions{Path: p.Path("files/notes"), Exact: true}, 1},
		{"a rewind", good, catalog.RestoreOptions{Path: files, Exact: true}, 0},
	} {
		p.Write("files/notes", "garbage")
		done := mustRestore(p, c.from.ID, c.o)
		if len(m.Alerts()) != c.alerts || hasGap(done.Gaps, report.Ransomware) != (c.from == bad) {
			t.Fatalf("%s: %d alerts are open, and the gaps are %v", c.name, len(m.Alerts()), done.Gaps)
		}
	}

	if _, _, err := catalog.Undo(m, false); err != nil || len(m.Alerts()) != 1 {
		t.Errorf("after an undo, %d alerts are open: %v", len(m.Alerts()), err)
	}
}
