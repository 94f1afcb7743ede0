package backup

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/backup/scan"
	"coffer/backup/tree"
)

func TestCheckSound(t *testing.T) {
	f := newFixture(t)
	f.hostile()
	f.backup()
	f.write("more", random(5, 100<<10))
	f.backup()
	f.loseCache()
	rep, err := f.repo.Check(t.Context(), CheckOptions{ReadData: true})
	if err != nil || len(rep.Problems)+len(rep.Rollbacks) > 0 || rep.Unused > 0 || rep.Snapshots != 2 || rep.Packs == 0 {
		t.Errorf("%+v, %v", rep, err)
	}
}

// After a prune has moved data and merged the index, a check names exactly the files that a new machine cannot restore.
func TestCheckNamesEveryFile(t *testing.T) {
	f := newFixture(t)
	const files = 2400
	for i := range files {
		f.write(fmt.Sprint(1000+i), random(uint64(i), 200))
	}
	old, _ := f.backup()
	for i := range smallMany { // many index objects
		for j := 2 * i; j < files; j += 2 * smallMany {
			f.write(fmt.Sprint(1000+j), nil)
		}
		f.backup()
	}
	_, err := f.repo.Forget(t.Context(), ForgetOptions{Keep: Keep{Last: 1}})
	must(t, err)
	before := f.all()
	for range 2 { // the first prune copies the needed chunks, and the second one deletes the old packs
		f.age(25 * time.Hour)
		f.prune()
	}
	s, err := f.repo.Find(t.Context(), "latest", old.Source)
	must(t, err)
	root, _ := f.repo.st.Lookup(s.root.Subtree)
	harmed := 0
	for name, b := range f.all() {
		if folderOf(name) != "packs" || before[name] != nil || strings.HasSuffix(name, root.Name.String()) {
			continue
		}
		if harmed++; harmed%2 == 0 {
			must(t, f.bucket.Delete(t.Context(), name))
		} else {
			b[100] ^= 1
			f.put(name, b)
		}
	}
	f.loseCache()
	rep, err := f.repo.Check(t.Context(), CheckOptions{ReadData: true, Progress: func(Progress) {}})
	must(t, err)
	named, failed := make(map[string]bool), make(map[string]bool)
	for _, p := range rep.Problems {
		for _, path := range p.Touches {
			named[strings.TrimPrefix(path, s.ID[:8]+":"+f.src)] = true
		}
	}
	f.loseCache()
	out, restored := f.restore()
	for _, e := range restored.Failed {
		failed[strings.TrimPrefix(e.Path, out)] = true
	}
	if len(rep.Problems) != harmed || len(failed) < files/4 || !maps.Equal(named, failed) {
		t.Errorf("%d of %d damaged packs found; %d files named, %d not restored", len(rep.Problems), harmed, len(named), len(failed))
	}
}

// A directory that is authentic but does not decode stops neither a prune nor a check. A repair can give it up.
func TestUndecodableDirectory(t *testing.T) {
	s := newScene(t)
	m := s.machine()
	p, err := m.begin(t.Context())
	must(t, err)
	snap := m.store(1)
	node := []byte{1, 0, 99}
	good, bad := snap.root, tree.Entry{Name: "bad", Type: tree.Dir, Subtree: m.st.Sum(node)}
	in := scan.NewIntake(t.Context(), m.st)
	in.Fail(in.Tree(bad.Subtree, node))
	in.Fail(in.Dir(&snap.root, []tree.Entry{bad, good}))
	must(t, in.Finish())
	must(t, p.publish(t.Context(), snap))
	m.orphan(2)
	if rep, err := m.Prune(t.Context(), PruneOptions{Now: true}); err != nil || rep.Removed != 1 || len(rep.Problems) != 1 {
		t.Errorf("prune: %+v, %v", rep, err)
	}
	rep, err := m.Check(t.Context(), CheckOptions{ReadData: true})
	if err != nil || len(rep.Problems) != 1 || !slices.Equal(rep.Problems[0].Touches, []string{snap.ID[:8] + ":" + filepath.Join(snap.Place(), "bad")}) {
		t.Errorf("check: %+v, %v", rep, err)
	}
	fixed, err := m.Repair(t.Context(), RepairOptions{GiveUp: true})
	if err != nil || len(fixed.GivenUp) != 1 {
		t.Fatalf("repair: %+v, %v", fixed, err)
	}
	if rep, err := m.Check(t.Context(), CheckOptions{ReadData: true}); err != nil || len(rep.Problems) > 0 {
		t.Errorf("after the repair: %+v, %v", rep, err)
	}
	if got := readAll(t, m.Repo, fixed.GivenUp[0], "root/000001", 0, -1); string(got) != text(1) {
		t.Error("the file next to the directory is wrong")
	}
}
