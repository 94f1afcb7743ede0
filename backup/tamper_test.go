//go:build unix

package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

// all reads every object in the backend.
func (f *fixture) all() map[string][]byte {
	f.tb.Helper()
	out := make(map[string][]byte)
	must(f.tb, f.backend.List(context.Background(), "", "", func(i upstream.Info) error {
		rc, _, err := f.backend.Get(context.Background(), i.Name, 0, -1)
		if err != nil {
			return err
		}
		defer rc.Close()
		out[i.Name], err = io.ReadAll(rc)
		return err
	}))
	return out
}

func (f *fixture) put(name string, b []byte) {
	f.tb.Helper()
	_, err := f.backend.Put(context.Background(), name, bytes.NewReader(b), int64(len(b)), upstream.PutOptions{})
	must(f.tb, err)
}

// folderOf returns the kind of an object.
func folderOf(name string) string { return strings.SplitN(name, "/", 2)[0] }

// corruptions returns ways to damage an object. nil means that the object is deleted.
func corruptions(name string, b []byte, all map[string][]byte) map[string][]byte {
	flip := func(at int) []byte {
		c := bytes.Clone(b)
		c[at] ^= 0x10
		return c
	}
	out := map[string][]byte{
		"flipped at the start": flip(20), "flipped in the middle": flip(len(b) / 2), "flipped at the end": flip(len(b) - 1),
		"cut": b[:len(b)/2], "cut by one": b[:len(b)-1], "longer": append(bytes.Clone(b), 0), "empty": {}, "gone": nil,
	}
	for other, c := range all {
		if other != name && folderOf(other) == folderOf(name) {
			out["another of its kind"] = c
		}
	}
	return out
}

// If the backend changes or deletes any object, check reports the object. A restore reports it as well, and never writes
// wrong bytes.
func TestTampering(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.backup()
	f.write("dir1/more", random(5, 30<<10))
	f.settle()
	f.backup()
	gone, _ := f.backup()
	_, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{gone.ID}})
	must(t, err)
	must(t, f.backend.Delete(t.Context(), store.SnapshotDir+gone.ID))
	all := f.all()
	kinds := make(map[string]int)
	for name, b := range all {
		kind := folderOf(name)
		if kinds[kind]++; kind == "packs" && kinds[kind]%4 != 1 {
			continue
		}
		for what, c := range corruptions(name, b, all) {
			if c == nil {
				must(t, f.backend.Delete(t.Context(), name))
			} else {
				f.put(name, c)
			}
			f.verifyDamageFound(name, what)
		}
		f.put(name, b)
	}
	for _, kind := range []string{"packs", "index", "snapshots", "tombstones"} {
		if kinds[kind] == 0 {
			t.Errorf("the repository has no objects in %s to tamper with", kind)
		}
	}
	f.verifyRestore(f.src)
}

// verifyDamageFound checks that the damage is found and that no wrong data is read.
func (f *fixture) verifyDamageFound(name, what string) {
	f.tb.Helper()
	conf := f.conf
	conf.CacheDir = ""
	r, err := Open(conf)
	if err != nil {
		if !strings.Contains(err.Error(), name) {
			f.tb.Errorf("%s %s: opening: %v", name, what, err)
		}
		return
	}
	rep, err := r.Check(context.Background(), maintenance.CheckOptions{ReadData: true})
	named := slices.ContainsFunc(rep.Problems, func(p maintenance.ObjectProblem) bool { return p.Object == name })
	taken := slices.ContainsFunc(rep.Rollbacks, func(s string) bool { return what == "gone" })
	// If an index object is deleted, its chunks are unknown. If a tombstone is deleted, nobody notices.
	unknown := what == "gone" && (folderOf(name) == "index" && len(rep.Problems) > 0 || folderOf(name) == "tombstones")
	if err != nil || !named && !taken && !unknown {
		f.tb.Errorf("%s %s: check found %+v %v, %v", name, what, rep.Problems, rep.Rollbacks, err)
	}
	s, err := latest(context.Background(), r, "")
	if err != nil {
		if !strings.Contains(err.Error(), name) && !(taken && errors.Is(err, snapshot.ErrRollback)) {
			f.tb.Errorf("%s %s: finding: %v", name, what, err)
		}
		return
	}
	to := filepath.Join(f.tb.TempDir(), "out")
	got, err := r.Restore(context.Background(), s, restore.Options{To: to})
	if err != nil {
		f.tb.Errorf("%s %s: restore: %v", name, what, err)
	}
	for _, e := range got.Failed {
		if !strings.Contains(e.Err, name) && !unknown {
			f.tb.Errorf("%s %s: %s: the error does not name the object: %s", name, what, e.Path, e.Err)
		}
	}
	f.verifyContent(to, name+" "+what)
	os.RemoveAll(to)
}

// verifyContent compares the restored files with the source.
func (f *fixture) verifyContent(dir, what string) {
	f.tb.Helper()
	must(f.tb, filepath.WalkDir(dir, func(p string, d os.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		rel, _ := filepath.Rel(dir, p)
		got, err := os.ReadFile(p)
		if err != nil {
			return err
		}
		if want, err := os.ReadFile(filepath.Join(f.src, rel)); err != nil || !bytes.Equal(got, want) {
			f.tb.Errorf("%s: %s: wrong bytes (%v)", what, rel, err)
		}
		return nil
	}))
}

// A machine notices that snapshots which it has seen are missing, even if its cache is lost.
func TestRollback(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.backup()
	before := f.all()
	f.write("new", []byte("new"))
	s, _ := f.backup()
	after := f.all()
	for name := range after {
		if _, ok := before[name]; !ok {
			must(t, f.backend.Delete(t.Context(), name))
		}
	}
	rep, err := f.reopen().Check(t.Context(), maintenance.CheckOptions{})
	if err != nil || len(rep.Rollbacks) != 1 || len(rep.Problems) != 0 {
		t.Errorf("check missed that all objects of the last run are gone: %+v, %v", rep, err)
	}
	for name, b := range after {
		if name != store.SnapshotDir+s.ID {
			f.put(name, b)
		}
	}
	f.loseCache()
	rep, err = f.repo.Check(t.Context(), maintenance.CheckOptions{})
	if err != nil || len(rep.Rollbacks) != 1 || !strings.Contains(rep.Rollbacks[0], s.ID) {
		t.Errorf("check missed that a snapshot is gone: %+v, %v", rep, err)
	}
}

// Snapshots that are forgotten while a backup runs are not reported as lost.
func TestForgetDuringBackup(t *testing.T) {
	f := newFixture(t)
	for i := range 3 {
		f.write("file", random(uint64(i), 5000))
		f.settle()
		f.backup()
	}
	other := f.reopen()
	f.conf.Backend = &onPut{Backend: f.backend, prefix: store.PackDir, do: func() {
		_, err := other.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
		must(t, err)
	}}
	f.reopen()
	f.write("file", random(9, 5000))
	f.settle()
	f.backup()
	f.verifyRestore(f.src)
}

// A snapshot that cannot be opened blocks every prune until its owner forgets it by its ID. No rule
// forgets it.
func TestForgetDamaged(t *testing.T) {
	f := newFixture(t)
	f.write("file", random(1, 5000))
	f.settle()
	bad, _ := f.backup()
	f.write("file", random(2, 5000))
	f.settle()
	f.backup()
	name := store.SnapshotDir + bad.ID
	f.put(name, f.all()[name][1:])
	f.loseCache()
	if _, err := f.repo.Prune(t.Context(), maintenance.PruneOptions{}); !errors.Is(err, report.ErrCorrupt) {
		t.Errorf("a prune despite an unreadable snapshot: got %v, want ErrCorrupt", err)
	}
	if rep, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}}); err != nil || len(rep.Removed) > 0 {
		t.Errorf("by a rule: %+v, %v", rep.Removed, err)
	}
	rep, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{bad.ID[:8]}})
	if err != nil || len(rep.Removed) != 1 || len(rep.Kept) != 1 {
		t.Errorf("%+v, %v", rep, err)
	}
	f.prune()
	f.verifyRestore(f.src)
}
