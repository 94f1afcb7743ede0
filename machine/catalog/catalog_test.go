package catalog_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/seal"
	"coffer/test/testfiles"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// listingOf returns a listing with one snapshot in each repository, in the given order.
func listingOf(t *testing.T, repos []*machine.Repository, snapshots ...*snapshot.Snapshot) *catalog.Listing {
	t.Helper()
	next := 0
	l, err := catalog.ListRepositories(nil, repos, func(*backup.Repo) ([]*snapshot.Snapshot, error) {
		next++
		return snapshots[next-1 : next], nil
	})
	testfiles.Must(t, err)
	l.Snapshots = snapshots
	return l
}

// The list of backups contains all backups, even if the target has lost their folders.
func TestSummaryOfDamaged(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	target, source := t.TempDir(), t.TempDir()
	backend, err := folder.Create(target)
	must(err)
	defer backend.Close()
	conf := backup.Config{Backend: backend, Keys: seal.NewKey().Keys(seal.NewID())}
	r, err := backup.Open(conf)
	must(err)
	for _, name := range []string{"a", "b"} {
		must(os.WriteFile(filepath.Join(source, name), nil, 0o600))
		_, _, err := r.Backup(t.Context(), backup.BackupOptions{Source: "s", Path: source})
		must(err)
	}
	must(os.RemoveAll(filepath.Join(target, "packs")))
	r, err = backup.Open(conf)
	must(err)
	h, err := catalog.ListRepositories(new(machine.Target), []*machine.Repository{{Repo: r}}, func(r *backup.Repo) ([]*snapshot.Snapshot, error) { return r.Snapshots(t.Context()) })
	must(err)
	all, err := h.Summary(t.Context())
	if err != nil || len(all) != 2 || all[0].ID == "" || all[1].ID == "" || !errors.Is(h.Err, report.ErrNotExist) {
		t.Errorf("%+v, %v, %v", all, h.Err, err)
	}
}

// "target add" may copy a backup to a disk that still has the old key. The copy gets a random ID.
func TestCopyWithOlderKeyIsTrusted(t *testing.T) {
	noon := time.Date(2040, 3, 5, 12, 0, 0, 0, time.UTC)
	original := &snapshot.Snapshot{ID: "b", Source: "/docs", Path: "/docs", Time: noon}
	for _, tt := range []struct {
		id        string
		time      time.Time
		untrusted bool
	}{
		{"a", noon, false},
		{"c", noon, false},
		{"a", noon.Add(time.Nanosecond), true},
	} {
		other := &snapshot.Snapshot{ID: tt.id, Source: "/docs", Path: "/docs", Time: tt.time}
		h := listingOf(t, []*machine.Repository{{ID: seal.ID{1}}, {ID: seal.ID{2}, KeyAge: 1}}, original, other)

		last, untrusted := catalog.Latest([]*catalog.Listing{h})
		if last != original || (untrusted != nil) != tt.untrusted {
			t.Errorf("%s at %s: the last backup is %s, and the untrusted one is %v", tt.id, tt.time, last.ID, untrusted)
		}
	}
}

// A file does not count as whole if the target has lost a file that may be its log.
func TestCheckStandaloneWithLostLog(t *testing.T) {
	target, source := t.TempDir(), t.TempDir()
	backend, err := folder.Create(target)
	testfiles.Must(t, err)
	defer backend.Close()
	conf := backup.Config{Backend: backend, Keys: seal.NewKey().Keys(seal.NewID()), CacheDir: t.TempDir()}
	repo, err := backup.Open(conf)
	testfiles.Must(t, err)

	testfiles.Write(t, source, "db", "rows")
	testfiles.Write(t, source, "db-wal", strings.Repeat("more rows", 10000))
	testfiles.Write(t, source, "db-journal/entry", "a folder is no log")
	s, _, err := repo.Backup(t.Context(), backup.BackupOptions{Source: "s", Path: source})
	testfiles.Must(t, err)

	whole := func() error {
		repo, err := backup.Open(conf)
		testfiles.Must(t, err)
		in := listingOf(t, []*machine.Repository{{Repo: repo}}, s)
		return catalog.Version{Snapshot: s, SnapshotPath: "/db", Listing: in}.CheckStandalone(t.Context())
	}
	testfiles.Must(t, whole())

	// The cache still has the directory, so only the content is lost.
	testfiles.Must(t, os.RemoveAll(filepath.Join(target, "packs")))
	if err := whole(); !report.IsLost(err) {
		t.Errorf("without the content: %v", err)
	}

	conf.CacheDir = ""
	if err := whole(); !report.IsLost(err) {
		t.Errorf("without the directory: %v", err)
	}
}

// A repository that cannot be listed may have the newest backup, whereas damage in one must not block the others.
func TestInaccessibleRepositoryFailsListing(t *testing.T) {
	newer, older := new(backup.Repo), new(backup.Repo)
	repos := []*machine.Repository{{Repo: newer}, {Repo: older, KeyAge: 1}}
	for problem, fails := range map[error]bool{upstream.ErrUnavailable: true, report.ErrCorrupt: false, report.ErrVersion: false} {
		l, err := catalog.ListRepositories(nil, repos, func(r *backup.Repo) ([]*snapshot.Snapshot, error) {
			if r == newer {
				return nil, problem
			}
			return []*snapshot.Snapshot{{Source: "/docs", Path: "/docs"}}, nil
		})
		if (err != nil) != fails || (!fails && !errors.Is(l.Err, problem)) {
			t.Errorf("%v: got %v", problem, err)
		}
	}
}
