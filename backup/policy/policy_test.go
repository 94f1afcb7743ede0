package policy_test

import (
	"slices"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/choose"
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
				backups = append(backups, policy.Backup{Backup: choose.Backup{Snapshot: s}, KeyAge: b.keyAge})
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

// An attacker with an old key invents a folder inside a real one, so that it has no backup with a newer key.
func TestInventedFolderIsUntrusted(t *testing.T) {
	saved := func(path string, day, keyAge int) policy.Backup {
		s := &snapshot.Snapshot{Source: path, Path: path, Time: time.Date(2027, time.January, day, 0, 0, 0, 0, time.UTC)}
		return policy.Backup{Backup: choose.Backup{Snapshot: s, LocalDir: path}, KeyAge: keyAge}
	}
	home, invented := saved("/home", 1, 0), saved("/home/bin", 2, 1)

	trusted, untrusted := policy.SplitUntrusted([]policy.Backup{home, invented}, policy.Overlap)
	if len(trusted) != 1 || len(untrusted) != 1 || untrusted[0].Snapshot != invented.Snapshot {
		t.Errorf("got %d trusted and %d untrusted backups, want only the invented one untrusted", len(trusted), len(untrusted))
	}
}
