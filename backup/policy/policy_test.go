package policy_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/policy"
	"coffer/backup/snapshot"
)

func TestOrderOfMachines(t *testing.T) {
	// Times and orders are in days.
	type saved struct {
		machine     int
		host        string
		time, order int
		keyAge      int
	}
	tests := []struct {
		name    string
		backups []saved  // oldest first
		want    []string // those that have been replaced end with "*"
	}{
		{
			"a clock that was once ahead has left a retired machine's order in the future",
			[]saved{{0, "laptop", 90, 90, 0}, {1, "retired", 1, 365, 0}},
			[]string{"laptop", "retired"},
		},
		{
			"a machine is renamed while its clock is behind",
			[]saved{{1, "desktop", 5, 5, 0}, {0, "old name", 9, 9, 0}, {0, "new name", 1, 10, 0}},
			[]string{"old name*", "desktop", "new name"},
		},
		{
			"a former name does not gain from later backups",
			[]saved{{0, "old name", 1, 1, 0}, {1, "laptop", 50, 50, 0}, {0, "new name", 51, 51, 0}},
			[]string{"new name", "laptop", "old name*"},
		},
		{
			"a forgery with an old key is dated in the future",
			[]saved{{1, "forged", 365, 1, 1}, {1, "retired", 2, 2, 0}, {0, "laptop", 90, 90, 0}},
			[]string{"laptop", "retired", "forged*"},
		},
		{
			"a forgery with an old key poses as the successor",
			[]saved{{0, "laptop", 1, 1, 0}, {0, "forged", 2, 2, 1}},
			[]string{"laptop", "forged*"},
		},
		{
			"a machine's history was copied to the new key, but its last backup has the old one",
			[]saved{{1, "stolen", 1, 1, 0}, {0, "laptop", 2, 2, 0}, {1, "stolen", 3, 3, 1}},
			[]string{"laptop", "stolen"},
		},
	}
	start := time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			machines := []*backuptest.Fixture{backuptest.NewFixture(t), backuptest.NewFixture(t)}
			var backups []policy.Backup
			for _, b := range tt.backups {
				machines[b.machine].Write(b.host, []byte("a change"))
				s, _ := machines[b.machine].Backup(func(o *backup.BackupOptions) { o.Host = b.host })
				s.Time = start.AddDate(0, 0, b.time)
				s.SetOrder(start.AddDate(0, 0, b.order))
				backups = append(backups, policy.Backup{Snapshot: s, KeyAge: b.keyAge})
			}

			var got []string
			all := policy.Machines(backups)
			for _, own := range all {
				name := own[0].Host
				if policy.IsReplaced(own, all) {
					name += "*"
				}
				got = append(got, name)
			}
			if !slices.Equal(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

// savedOn returns a complete backup of a folder on a day of January.
func savedOn(path string, day, keyAge int) policy.Backup {
	s := &snapshot.Snapshot{Source: path, Path: path, Time: time.Date(2027, time.January, day, 0, 0, 0, 0, time.UTC)}
	s.ID = fmt.Sprint(keyAge)
	return policy.Backup{Snapshot: s, LocalDir: path, KeyAge: keyAge}
}

// Each case judges a backup with an old key, which an attacker may have.
func TestSplitUntrusted(t *testing.T) {
	home := savedOn("/home", 2, 0)
	inUse := savedOn("/home", 3, 1)
	inUse.KeyInUse = true
	partial := savedOn("/home", 2, 0)
	partial.Partial = true
	checkpoint := savedOn("/home", 4, 0)
	checkpoint.Incomplete = true

	type list = []policy.Backup
	for _, test := range []struct {
		name   string
		others list
		old    policy.Backup
		want   string
	}{
		{"before the new key", list{home}, savedOn("/home", 1, 1), "trusted"},
		{"after the new key", list{savedOn("/home", 1, 1), home}, savedOn("/home", 3, 1), "untrusted"},
		{"its key is still in use", list{home}, inUse, "trusted"},
		{"superseded by the new key", list{home, savedOn("/home", 4, 0)}, savedOn("/home", 3, 1), "trusted"},
		{"superseded only by a checkpoint", list{home, checkpoint}, savedOn("/home", 3, 1), "untrusted"},
		{"only its own folder counts", list{home, savedOn("/home/bin", 4, 0)}, savedOn("/home/bin", 3, 1), "trusted"},
		{"an invented folder inside", list{home}, savedOn("/home/bin", 3, 1), "untrusted"},
		{"an invented folder around", list{home}, savedOn("/", 3, 1), "untrusted"},
		{"an invented folder at the same time", list{home}, savedOn("/home/bin", 2, 1), "untrusted"},
		{"an unrelated folder", list{home}, savedOn("/homework", 3, 1), "trusted"},
		{"there is no newer key", list{savedOn("/home", 2, 1)}, savedOn("/home/bin", 3, 1), "trusted"},
		{"the original of a copy", list{home}, savedOn("/home", 2, 1), "dropped"},
		{"the original of a copy that lacks files", list{partial}, savedOn("/home", 2, 1), "untrusted"},
	} {
		trusted, untrusted := policy.SplitUntrusted(append(test.others, test.old), policy.Overlap)
		got := "dropped"
		switch {
		case slices.Contains(trusted, test.old):
			got = "trusted"
		case slices.Contains(untrusted, test.old):
			got = "untrusted"
		}
		if got != test.want {
			t.Errorf("%s: the backup is %s, want %s", test.name, got, test.want)
		}
	}

	if _, untrusted := policy.SplitUntrusted(list{home, savedOn("/srv", 3, 1)}, policy.AnyFolders); len(untrusted) != 1 {
		t.Error("the settings in an invented folder are trusted")
	}
}

// A checkpoint is dropped only if it would hide a complete backup, whose files it has not inherited.
func TestWithoutUnfinishedFirst(t *testing.T) {
	f, stranger := backuptest.NewFixture(t), backuptest.NewFixture(t)
	s, _ := f.Backup()
	foreign, _ := stranger.Backup()
	checkpoint, otherSource := *s, *s
	checkpoint.Incomplete = true
	otherSource.Source = "other"
	noRoom := checkpoint
	noRoom.NoRoom = true

	newKey := func(s *snapshot.Snapshot) policy.Backup {
		return policy.Backup{Snapshot: s, Repo: f.Repo}
	}
	oldKey := func(s *snapshot.Snapshot) policy.Backup {
		return policy.Backup{Snapshot: s, Repo: stranger.Repo}
	}
	for name, backups := range map[string][]policy.Backup{
		"complete under both keys": {oldKey(s), newKey(s), newKey(&checkpoint)},
		"never complete":           {oldKey(&checkpoint), newKey(&checkpoint)},
		"another source":           {oldKey(&otherSource), newKey(&checkpoint)},
		"another machine":          {oldKey(foreign), newKey(&checkpoint)},
		"finished without room":    {oldKey(s), newKey(&noRoom)},
	} {
		if got := policy.WithoutUnfinishedFirst(backups); !slices.Equal(got, backups) {
			t.Errorf("%s: a backup was dropped", name)
		}
	}
	if got := policy.WithoutUnfinishedFirst([]policy.Backup{oldKey(s), newKey(&checkpoint)}); len(got) != 1 || got[0].Incomplete {
		t.Error("the unfinished first backup hides the complete one")
	}
}
