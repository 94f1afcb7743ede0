//go:build unix

package maintenance_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/test/need"
	"coffer/test/testfiles"
)

var must = testfiles.Must

func TestCheckIntact(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteAllFileTypes()
	f.Backup()
	f.Write("more", backuptest.Random(5, 100<<10))
	f.Backup()
	f.LoseCache()
	rep, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true})
	if err != nil || len(rep.Problems)+len(rep.Rollbacks) > 0 || rep.Unindexed > 0 || rep.Snapshots != 2 || rep.Packs == 0 {
		t.Errorf("%+v, %v", rep, err)
	}
}

// After a prune has moved data and merged the index, a check lists exactly the files that a new machine cannot restore.
func TestCheckNamesEveryFile(t *testing.T) {
	need.Slow(t)
	f := backuptest.NewFixture(t)
	const files = 2400
	for i := range files {
		f.Write(fmt.Sprint(1000+i), backuptest.Random(uint64(i), 200))
	}
	old, _ := f.Backup()
	for i := range 10 { // many index objects
		for j := 2 * i; j < files; j += 2 * 10 {
			f.Write(fmt.Sprint(1000+j), nil)
		}
		f.Backup()
	}
	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	must(t, err)
	before := f.Objects()
	for range 2 { // the first prune copies the needed chunks, and the second one deletes the old packs
		f.Age(25 * time.Hour)
		f.Prune()
	}
	s, err := backuptest.Latest(t.Context(), f.Repo, old.Source)
	must(t, err)
	root, _ := f.Repo.Store.Lookup(s.Root.Subtree)
	harmed := 0
	for name, b := range f.Objects() {
		if backuptest.FolderOf(name) != "packs" || before[name] != nil || strings.HasSuffix(name, root.Name.String()) {
			continue
		}
		if harmed++; harmed%2 == 0 {
			must(t, f.Backend.Delete(t.Context(), name))
		} else {
			b[100] ^= 1
			f.Put(name, b)
		}
	}
	f.LoseCache()
	rep, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true, Progress: func(report.Progress) {}})
	must(t, err)
	named, failed := make(map[string]bool), make(map[string]bool)
	for _, p := range rep.Problems {
		for _, touch := range p.Affected {
			named[strings.TrimPrefix(touch.Snapshot+touch.Path, s.ID+f.Src)] = true
		}
	}
	f.LoseCache()
	out, restored := f.Restore()
	for _, e := range restored.Failed {
		failed[strings.TrimPrefix(e.Path, out)] = true
	}
	if len(rep.Problems) != harmed || len(failed) < files/4 || !maps.Equal(named, failed) {
		t.Errorf("%d of %d damaged packs found; %d files named, %d not restored", len(rep.Problems), harmed, len(named), len(failed))
	}
}

// A check without ReadData must not clear the record of damage that only reading the data reveals.
func TestCheckRereadsKnownDamage(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", backuptest.Random(1, 2<<20)) // so large that its chunk IDs are stored in lists
	s, _ := f.Backup()
	file, err := f.Repo.Store.Child(t.Context(), s.Root.Subtree, "file")
	must(t, err)
	ids, err := f.Repo.Store.FileIDs(t.Context(), &file)
	must(t, err)
	first, _ := f.Repo.Store.Lookup(ids[0])
	name := store.PackName(first.Name)
	b := f.Objects()[name]
	b[100] ^= 1
	f.Put(name, b)

	for _, readData := range []bool{true, false} {
		rep, err := f.Reopen().Check(t.Context(), maintenance.CheckOptions{ReadData: readData})
		if err != nil || len(rep.Problems) != 1 || len(rep.Problems[0].Affected) != 1 {
			t.Errorf("ReadData is %t: %+v, %v", readData, rep, err)
		}
	}
}
