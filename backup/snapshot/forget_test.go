//go:build unix

package snapshot_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/pack"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/report"
	"coffer/backup/snapshot"
)

// TestForgetRules checks which snapshots each retention rule keeps.
func TestForgetRules(t *testing.T) {
	var group []*snapshot.Snapshot
	day := time.Date(2020, 1, 1, 0, 0, 0, 0, time.FixedZone("", 11*3600))
	for i := range 24 * 400 { // one an hour
		group = append(group, &snapshot.Snapshot{ID: fmt.Sprintf("%032x", i), Time: day.Add(time.Duration(i) * time.Hour)})
	}
	for _, tt := range []struct {
		keep  snapshot.Retention
		count int
		has   int // index of a snapshot that must be kept
	}{
		{snapshot.Retention{Last: 3}, 3, 24*400 - 3},
		{snapshot.Retention{Hourly: 3}, 13 + 24*4, 24*400 - 13 - 24*4}, // the last day has 13 hours in UTC
		{snapshot.Retention{Daily: 7}, 7, 24*400 - 1 - 24*6},
		{snapshot.Retention{Weekly: 4}, 4, 24*400 - 1},
		{snapshot.Retention{Monthly: 12}, 12, 24*400 - 1},
		{snapshot.Retention{Within: 24 * time.Hour}, 24, 24*400 - 24},
		{snapshot.Retention{Last: 1, Daily: 2}, 2, 24*400 - 1},
	} {
		expired := tt.keep.Expired(group, nil)
		if kept := len(group) - len(expired); kept != tt.count || slices.Contains(expired, group[tt.has]) {
			t.Errorf("%+v keeps %d snapshots, want %d including %v", tt.keep, kept, tt.count, group[tt.has].Time)
		}
	}
}

// No rule removes a snapshot that has a tag.
func TestForgetKeepsTags(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Backup(func(o *backup.BackupOptions) { o.Tags = []string{"before the holidays"} })
	old, _ := f.Backup()
	f.Backup()
	rep, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	if err != nil || len(rep.Removed) != 1 || rep.Removed[0].ID != old.ID {
		t.Errorf("%+v, %v", rep.Removed, err)
	}
}

// A listing that is made during a purge has each backup twice, and the purge goes on to delete the originals.
func TestForgetKeepsOriginalWithItsCopy(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("video", []byte("large"))
	publisher, err := f.Repo.NewPublisher(t.Context())
	must(t, err)
	for range 2 {
		original, _ := f.Backup()
		edited := *original
		edited.Stats.Files--
		must(t, publisher.Publish(t.Context(), &edited))
	}

	rep, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	must(t, err)
	if len(rep.Kept) != 2 || len(rep.Removed) != 2 || rep.Kept[0].First != rep.Kept[1].First {
		t.Errorf("kept %v, removed %v", rep.Kept, rep.Removed)
	}
}

func TestForget(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	var ids []string
	for i := range 4 {
		f.Write("edit", []byte(fmt.Sprint(i)))
		s, _ := f.Backup(func(o *backup.BackupOptions) { o.Time = time.Now().AddDate(0, 0, i-10) })
		ids = append(ids, s.ID)
	}
	if _, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{}); err == nil {
		t.Error("Forget without rules and ids succeeded")
	}
	if _, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{"nothing"}}); !errors.Is(err, report.ErrNotExist) {
		t.Errorf("an unknown id: got %v, want ErrNotExist", err)
	}
	rep, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 2}, DryRun: true})
	if err != nil || len(rep.Removed) != 2 || f.Count(store.TombstoneDir) != 0 {
		t.Errorf("dry run: %d removed, %v", len(rep.Removed), err)
	}
	// Another machine forgets a snapshot. The first machine must not report a rollback.
	other := f.Config
	other.CacheDir, other.StateDir = t.TempDir(), t.TempDir()
	r, err := backup.Open(other)
	must(t, err)
	if rep, err = r.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}}); err != nil || len(rep.Removed) != 0 {
		t.Errorf("a machine forgets snapshots of another machine: %+v, %v", rep.Removed, err)
	}
	rep, err = r.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 2}, Host: "host"})
	if err != nil || len(rep.Kept) != 2 || rep.Kept[0].ID != ids[2] || rep.Kept[1].ID != ids[3] {
		t.Errorf("kept %v: %v", rep.Kept, err)
	}
	for _, repo := range []*backup.Repo{f.Repo, r} {
		if c, err := repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true}); err != nil || len(c.Problems)+len(c.Rollbacks) > 0 || c.Snapshots != 2 {
			t.Errorf("%+v, %v", c, err)
		}
	}
	back, err := f.Repo.Unforget(t.Context(), []string{ids[0][:8]})
	if err != nil || len(back) != 1 {
		t.Fatalf("%v, %v", back, err)
	}
	if all, err := f.Repo.Snapshots(t.Context()); err != nil || len(all) != 3 || all[0].ID != back[0].ID || all[0].Root.Subtree != back[0].Root.Subtree {
		t.Errorf("after the snapshot was brought back: %v, %v", all, err)
	}
	f.VerifyRestore(f.Src)
}

// Two machines with the same name, and folders at the same path, never delete each other's backups.
func TestForgetWithSameHostName(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("diary", []byte("mine"))
	first, _ := f.Backup()
	f.Config.CacheDir, f.Config.StateDir = t.TempDir(), t.TempDir()
	other := f.Reopen()
	var last *snapshot.Snapshot
	for i := range 3 {
		f.Write("diary", fmt.Append(nil, i))
		last, _ = f.Backup()
	}
	if last.Host != first.Host || last.Source != first.Source || last.MachineID == first.MachineID {
		t.Fatalf("%+v, %+v", first, last)
	}
	rep, err := other.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
	must(t, err)
	all, err := other.Snapshots(t.Context())
	must(t, err)
	if len(rep.Removed) != 2 || len(all) != 2 || all[0].ID != first.ID || all[1].ID != last.ID {
		t.Errorf("removed %v, left %v", rep.Removed, all)
	}
}

// Snapshots that are forgotten while a backup runs are not reported as lost.
func TestForgetDuringBackup(t *testing.T) {
	f := backuptest.NewFixture(t)
	for i := range 3 {
		f.Write("file", backuptest.Random(uint64(i), 5000))
		f.Settle()
		f.Backup()
	}
	other := f.Reopen()
	f.Config.Backend = &backuptest.OnPut{Backend: f.Backend, Prefix: store.PackDir, Do: func() {
		_, err := other.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}})
		must(t, err)
	}}
	f.Reopen()
	f.Write("file", backuptest.Random(9, 5000))
	f.Settle()
	f.Backup()
	f.VerifyRestore(f.Src)
}

// A snapshot that cannot be opened blocks every prune until its owner forgets it by its ID. No rule
// forgets it.
func TestForgetDamaged(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", backuptest.Random(1, 5000))
	f.Settle()
	bad, _ := f.Backup()
	f.Write("file", backuptest.Random(2, 5000))
	f.Settle()
	f.Backup()
	name := store.SnapshotDir + bad.ID
	f.Put(name, f.Objects()[name][1:])
	f.LoseCache()
	if _, err := f.Repo.Prune(t.Context(), maintenance.PruneOptions{}); !errors.Is(err, report.ErrCorrupt) {
		t.Errorf("a prune despite an unreadable snapshot: got %v, want ErrCorrupt", err)
	}
	if rep, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}}); err != nil || len(rep.Removed) > 0 {
		t.Errorf("by a rule: %+v, %v", rep.Removed, err)
	}
	rep, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{bad.ID[:8]}})
	if err != nil || len(rep.Removed) != 1 || len(rep.Kept) != 1 {
		t.Errorf("%+v, %v", rep, err)
	}
	f.Prune()
	f.VerifyRestore(f.Src)
}

// If one ID does not identify exactly one snapshot, not even the snapshots with the other IDs are forgotten.
func TestForgetRefusesUnclearID(t *testing.T) {
	f := backuptest.NewFixture(t)
	s, _ := f.Backup()
	for _, name := range []pack.Name{{0xab, 1}, {0xab, 2}} {
		f.Put(store.SnapshotDir+name.String(), []byte("damaged"))
	}

	for id, want := range map[string]error{"ab": snapshot.ErrAmbiguous, "": snapshot.ErrNoSnapshot} {
		_, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{s.ID, id}})
		if tombstones := f.Count(store.TombstoneDir); !errors.Is(err, want) || tombstones > 0 {
			t.Errorf("ID %q: got %v and %d tombstones, want %v", id, err, tombstones, want)
		}
	}
}

func TestOnlyDeletionsByOthersAreReported(t *testing.T) {
	f := backuptest.NewFixture(t)
	first, _ := f.Backup()
	second, _ := f.Backup()
	wantDeleted := func(want ...string) {
		t.Helper()
		_, err := f.Repo.Snapshots(t.Context())
		must(t, err)
		if got, _ := f.Repo.DeletedByOthers(); !slices.Equal(got, want) {
			t.Errorf("others have deleted %q, want %q", got, want)
		}
	}

	must(t, f.Repo.Drop(t.Context(), first))
	wantDeleted()
	must(t, otherMachine(t, f).Drop(t.Context(), second))
	wantDeleted(second.ID)

	back, err := f.Repo.Unforget(t.Context(), nil)
	if err != nil || len(back) != 1 || back[0].First != second.First {
		t.Fatalf("%d snapshots came back, want only the second: %v", len(back), err)
	}
	wantDeleted()
	must(t, otherMachine(t, f).Drop(t.Context(), back[0]))
	wantDeleted(back[0].ID)
}

// The state cannot be written during a deletion, and another machine prunes before this one looks again.
func TestOwnDeletionNeedsNoLocalRecord(t *testing.T) {
	f := backuptest.NewFixture(t)
	own, _ := f.Backup()
	stolen, _ := f.Backup()
	f.Backup()

	state := filepath.Join(f.Config.StateDir, "history")
	before, err := os.ReadFile(state)
	must(t, err)
	_, err = f.Repo.Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{own.ID}})
	must(t, err)
	must(t, os.WriteFile(state, before, 0o600))

	other := otherMachine(t, f)
	must(t, other.Drop(t.Context(), stolen))
	_, err = other.Prune(t.Context(), maintenance.PruneOptions{Immediate: true})
	must(t, err)

	repo := f.Reopen()
	_, err = repo.Snapshots(t.Context())
	must(t, err)
	if got, _ := repo.DeletedByOthers(); !slices.Equal(got, []string{stolen.ID}) {
		t.Errorf("others have deleted %q, want only %s", got, stolen.ID)
	}
}

func TestUnforgetReportsPrunedData(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("letter", []byte("dear"))
	pruned, _ := f.Backup()
	packs, err := f.Repo.Store.ListNames(t.Context(), store.PackDir)
	must(t, err)
	must(t, f.Repo.WriteTombstone(t.Context(), packs, nil))
	deleteObjects(t, f, store.PackDir)
	f.Write("letter", []byte("dear Paul"))
	intact, _ := f.Backup()
	must(t, otherMachine(t, f).Drop(t.Context(), pruned, intact))

	back, err := f.Repo.Unforget(t.Context(), nil)
	if deleted, _ := f.Repo.DeletedByOthers(); len(deleted) > 0 {
		t.Errorf("%d snapshots still count as deleted", len(deleted))
	}
	if !errors.Is(err, report.ErrCorrupt) || len(back) != 1 || back[0].First != intact.First {
		t.Errorf("got %d snapshots and %v, want the intact one and ErrCorrupt", len(back), err)
	}

	// Whatever is left of the other one stays within reach, under the ID in the error.
	l, listErr := f.Reopen().Listing(t.Context())
	must(t, listErr)
	isNamed := func(s *snapshot.Snapshot) bool {
		return s.First == pruned.First && strings.Contains(err.Error(), "again as "+s.ID[:8])
	}
	if !slices.ContainsFunc(l.Live, isNamed) {
		t.Errorf("the error names none of the %d snapshots: %v", len(l.Live), err)
	}
}

// A forged snapshot with this machine's ID must not make a genuine one expire.
func TestForgedSnapshotDisplacesNothing(t *testing.T) {
	f := backuptest.NewFixture(t)
	s, _ := f.Backup()
	p, err := otherMachine(t, f).NewPublisher(t.Context())
	must(t, err)
	forged := *s
	forged.Time = s.Time.Add(time.Hour)
	must(t, p.Write(t.Context(), &forged))

	for _, host := range []string{"", s.Host} {
		rep, err := f.Repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Retention{Last: 1}, Host: host})
		if err != nil || len(rep.Kept) != 2 {
			t.Errorf("host %q: %d snapshots are kept, want 2: %v", host, len(rep.Kept), err)
		}
	}
}
