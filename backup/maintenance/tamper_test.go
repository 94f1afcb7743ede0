//go:build unix

package maintenance_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
)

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
		if other != name && backuptest.FolderOf(other) == backuptest.FolderOf(name) {
			out["another of its kind"] = c
		}
	}
	return out
}

// If the backend changes or deletes any object, check reports the object. A restore reports it as well, and never writes
// wrong bytes.
func TestTampering(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Backup()
	f.Write("dir1/more", backuptest.Random(5, 30<<10))
	f.Settle()
	f.Backup()
	gone, _ := f.Backup()
	_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{gone.ID}})
	must(t, err)
	must(t, f.Backend.Delete(t.Context(), store.SnapshotDir+gone.ID))
	all := f.Objects()
	kinds := make(map[string]int)
	for name, b := range all {
		kind := backuptest.FolderOf(name)
		if kinds[kind]++; kind == "packs" && kinds[kind]%4 != 1 {
			continue
		}
		for what, c := range corruptions(name, b, all) {
			if c == nil {
				must(t, f.Backend.Delete(t.Context(), name))
			} else {
				f.Put(name, c)
			}
			verifyDamageFound(f, name, what)
		}
		f.Put(name, b)
	}
	for _, kind := range []string{"packs", "index", "snapshots", "tombstones"} {
		if kinds[kind] == 0 {
			t.Errorf("the repository has no objects in %s to tamper with", kind)
		}
	}
	f.VerifyRestore(f.Src)
}

// verifyDamageFound checks that the damage is found and that no wrong data is read.
func verifyDamageFound(f *backuptest.Fixture, name, what string) {
	f.TB.Helper()
	conf := f.Config
	conf.CacheDir = ""
	r, err := backup.Open(conf)
	if err != nil {
		if !strings.Contains(err.Error(), name) {
			f.TB.Errorf("%s %s: opening: %v", name, what, err)
		}
		return
	}
	rep, err := r.Check(context.Background(), maintenance.CheckOptions{ReadData: true})
	named := slices.ContainsFunc(rep.Problems, func(p maintenance.ObjectProblem) bool { return p.Object == name })
	taken := slices.ContainsFunc(rep.Rollbacks, func(s string) bool { return what == "gone" })
	// If an index object is deleted, its chunks are unknown. If a tombstone is deleted, nobody notices.
	unknown := what == "gone" && (backuptest.FolderOf(name) == "index" && len(rep.Problems) > 0 || backuptest.FolderOf(name) == "tombstones")
	if err != nil || !named && !taken && !unknown {
		f.TB.Errorf("%s %s: check found %+v %v, %v", name, what, rep.Problems, rep.Rollbacks, err)
	}
	s, err := backuptest.Latest(context.Background(), r, "")
	if err != nil {
		if !strings.Contains(err.Error(), name) && !(taken && errors.Is(err, snapshot.ErrRollback)) {
			f.TB.Errorf("%s %s: finding: %v", name, what, err)
		}
		return
	}
	to := filepath.Join(f.TB.TempDir(), "out")
	got, err := r.Restore(context.Background(), s, restore.Options{To: to})
	if err != nil {
		f.TB.Errorf("%s %s: restore: %v", name, what, err)
	}
	for _, e := range got.Failed {
		if !strings.Contains(e.Err, name) && !unknown {
			f.TB.Errorf("%s %s: %s: the error does not name the object: %s", name, what, e.Path, e.Err)
		}
	}
	f.VerifyContent(to, name+" "+what)
	os.RemoveAll(to)
}
