package choose

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
)

func day(n int) time.Time { return time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC) }

// repository is a [Lookup] in memory. A snapshot without files in it is damaged.
type repository struct {
	files map[*snapshot.Snapshot]map[string]snapshot.Entry
}

func (r *repository) Stat(_ context.Context, s *snapshot.Snapshot, name string) (snapshot.Entry, error) {
	files, ok := r.files[s]
	if !ok {
		return snapshot.Entry{}, report.ErrCorrupt
	}
	for file, e := range files {
		if file == name {
			return e, nil
		}
		if strings.HasPrefix(file, name+"/") {
			return snapshot.Entry{Type: "dir"}, nil
		}
	}
	if name == "/" {
		return snapshot.Entry{Type: "dir"}, nil
	}
	return snapshot.Entry{}, snapshot.ErrNoPath
}

func (r *repository) Walk(_ context.Context, s *snapshot.Snapshot, name string, fn func(string, snapshot.Entry) error) error {
	for _, file := range slices.Sorted(maps.Keys(r.files[s])) {
		if !Within(name, file) {
			continue
		}
		if err := fn(file, r.files[s][file]); err != nil {
			return err
		}
	}
	return nil
}

// parse makes a backup from each line. The first is from day 1, and has the ID "1". A line has the repository, the
// source, and any of these words:
//
//	name@3       a file that was changed on day 3, just before the backup of that day
//	name@?       a file that could not be read
//	+/h/in       another source of the machine
//	name@3!      the same file, which the backup could not read and has kept
//	=2           made by machine 2
//	seen1        this machine has seen backup 1 of an earlier one
//	slow         the backup ends after the next one has begun
//	checkpoint, damaged, offline, dump, bucket, moved (the source had another path), twin (of the backup before)
func parse(t *testing.T, lines []string) []Backup {
	var all []Backup
	repos := make(map[string]*repository)

	for i, line := range lines {
		words := strings.Fields(line)
		if repos[words[0]] == nil {
			repos[words[0]] = &repository{files: make(map[*snapshot.Snapshot]map[string]snapshot.Entry)}
		}
		repo := repos[words[0]]
		source := words[1]
		s := &snapshot.Snapshot{ID: strconv.Itoa(i + 1), Time: day(i + 1), Source: source, Path: source, Sources: []string{source}}
		s.End = s.Time
		s.Root.Subtree[0] = byte(i)
		b := Backup{Snapshot: s, Top: filepath.FromSlash(source), Repo: repo}
		repo.files[s] = make(map[string]snapshot.Entry)

		for _, word := range words[2:] {
			name, changed, _ := strings.Cut(word, "@")

			switch {
			case word == "checkpoint":
				s.Incomplete = true
			case word == "slow":
				s.End = day(i + 2).Add(time.Hour)
			case word == "damaged":
				delete(repo.files, s)
			case word == "offline":
				b.Offline = words[0]
			case word == "moved":
				s.Path = "/elsewhere"
			case word == "dump":
				s.Single = true
				s.Sources = s.Sources[1:]
				b.Top = filepath.Dir(b.Top)
			case word == "bucket":
				s.Sources = s.Sources[1:]
				s.Settings = []byte("{}")
			case word[0] == '+':
				s.Sources = append(s.Sources, word[1:])

			case word == "twin":
				s.Root = all[i-1].Root
			case word[0] == '=':
				s.History = word
			case strings.HasPrefix(word, "seen"):
				s.Seen = day(int(word[4] - '0'))
			case changed == "?":
				s.Partial = true
				repo.files[s]["/"+name] = snapshot.Entry{Type: "file", Missing: true}
			default:
				changed, kept := strings.CutSuffix(changed, "!")
				s.Partial = s.Partial || kept
				n, err := strconv.Atoi(changed)
				if err != nil {
					t.Fatalf("%q: %v", line, err)
				}

				repo.files[s]["/"+name] = snapshot.Entry{Type: "file", ModTime: day(n).Add(-time.Minute), Changed: kept}
			}
		}
		all = append(all, b)
	}

	return all
}

// describe returns the parts as PATH=ID, and then the gaps as !KIND, with the ID of the other backup.
func describe(p Plan, err error) string {
	switch {
	case errors.Is(err, ErrNotBackedUp):
		return "not backed up"
	case errors.Is(err, report.ErrNeverSaved):
		return "never saved"
	case err != nil:
		return "error"
	}

	var words []string
	for _, part := range p.Parts {
		words = append(words, fmt.Sprintf("%s=%s", filepath.ToSlash(part.Path), part.Backup.ID))
		if part.Deleted {
			words = append(words, "deleted")
		}
	}
	for _, g := range p.Gaps {
		words = append(words, "!"+string(g.Kind))
		if g.Other.Snapshot != nil {
			words = append(words, g.Other.ID)
		}
	}
	return strings.Join(words, " ")
}

func TestChoose(t *testing.T) {
	tests := []struct {
		name    string
		backups []string
		path    string
		until   int // a day
		named   int // an ID
		want    string
	}{
		{name: "present/newest at any target", path: "/h", want: "/h=2",
			backups: []string{"A /h f@1", "B /h f@2"}},
		{name: "present/checkpoint continues the complete one", path: "/h", want: "/h=3",
			backups: []string{"A /h f@1", "B /h f@2", "B /h checkpoint f@3"}},
		{name: "present/checkpoint in another repository", path: "/h", want: "/h=2",
			backups: []string{"A /h f@1", "B /h f@2", "A /h checkpoint f@1"}},
		{name: "present/checkpoint of another path", path: "/h", want: "/h=1",
			backups: []string{"A /h f@1", "A /h checkpoint moved"}},

		{name: "inner/wins over a later outer backup", path: "/h/in", want: "/h/in=1",
			backups: []string{"A /h/in raw@1 f@1", "A /h +/h/in in/f@1"}},
		{name: "inner/is a part", path: "/h", want: "/h=3 /h/in=1 /h/in/most=2",
			backups: []string{"A /h/in +/h/in/most f@1", "B /h/in/most f@1", "A /h +/h/in +/h/in/most f@1"}},
		{name: "inner/neighbour is no part", path: "/h/in", want: "/h/in=2",
			backups: []string{"A /h/inner f@1", "A /h +/h/inner in/f@1"}},
		{name: "inner/removed", path: "/h/in", want: "/h/in=2",
			backups: []string{"A /h/in f@1", "A /h in/f@2"}},
		{name: "inner/removed is no part", path: "/h", want: "/h=2",
			backups: []string{"A /h/in f@1", "A /h in/f@2"}},
		{name: "inner/stays removed after a checkpoint", path: "/h", want: "/h=3",
			backups: []string{"A /h/in f@1", "A /h in/f@2", "A /h checkpoint in/f@2"}},
		{name: "inner/added after the outer backup", path: "/h", want: "/h=1 /h/in=2",
			backups: []string{"A /h in/f@1", "A /h/in f@2"}},
		{name: "inner/dump is no part", path: "/h", want: "/h=1",
			backups: []string{"A /h f@1", "A /h/db dump +/h db@2"}},

		{name: "deleted/newest that has it", path: "/h/f", want: "/h/f=2 deleted",
			backups: []string{"A /h f@1", "B /h f@2", "A /h g@1"}},
		{name: "deleted/stays deleted at a time", path: "/h/f", until: 2, want: "not backed up",
			backups: []string{"A /h f@1", "B /h g@1", "A /h f@3"}},
		{name: "deleted/from a removed source", path: "/h/in/f", until: 2, want: "not backed up",
			backups: []string{"A /h/in f@1", "A /h in/g@1"}},
		{name: "deleted/not by an unfinished backup", path: "/h/f", until: 2, want: "/h/f=1 deleted",
			backups: []string{"A /h checkpoint f@1", "B /h checkpoint"}},
		{name: "deleted/outer backup never has a dump", path: "/h/db", until: 2, want: "/h/db=1 deleted",
			backups: []string{"A /h/db dump +/h db@1", "A /h f@1"}},
		{name: "deleted/never there", path: "/h/g", want: "not backed up",
			backups: []string{"A /h f@1"}},
		{name: "time/version of a file in the outer backup", path: "/h/in/f", until: 2, want: "/h/in/f=2",
			backups: []string{"A /h/in f@1", "A /h +/h/in in/f@2", "A /h/in f@2"}},
		{name: "named/exactly this backup", path: "/h", named: 2, want: "/h=2",
			backups: []string{"A /h/in f@1", "A /h +/h/in +/h/new in/f@1", "B /h offline f@3"}},
		{name: "named/lacks the path", path: "/h/f", named: 2, want: "not backed up",
			backups: []string{"A /h f@1", "A /h g@1"}},
		{name: "named/unfinished", path: "/h", named: 2, want: "/h=2 !unfinished",
			backups: []string{"A /h f@1", "B /h checkpoint f@1"}},
		{name: "named/continued checkpoint", path: "/h", named: 2, want: "/h=2",
			backups: []string{"A /h f@1", "A /h checkpoint f@1"}},

		{name: "never hidden/empty backup", path: "/h", want: "/h=2",
			backups: []string{"A /h a@1 b@1 c@1", "A /h"}},

		{name: "gap/unfinished", path: "/h", want: "/h=1 !unfinished",
			backups: []string{"A /h checkpoint f@1"}},
		{name: "gap/unfinished has whole files", path: "/h/f", want: "/h/f=1",
			backups: []string{"A /h checkpoint f@1"}},
		{name: "gap/source without a backup", path: "/h", want: "/h=1 !no backup",
			backups: []string{"A /h +/h/in +/other f@1"}},
		{name: "gap/new source has files that the outer one leaves out now", path: "/h", want: "/h=3 !no backup 2",
			backups: []string{"A /h in/x.tmp@1", "A /h in/x.tmp@2", "A /h +/h/in in/f@3"}},
		{name: "gap/these files were left out before", path: "/h", want: "/h=3 !no backup",
			backups: []string{"A /h in/x.tmp@1", "A /h in/f@2", "A /h +/h/in in/f@2"}},
		{name: "gap/these files are restored", path: "/h", want: "/h=2 !no backup",
			backups: []string{"A /h in/x.tmp@1", "A /h +/h/in in/x.tmp@1"}},
		{name: "gap/earlier machine has a newer file", path: "/h", want: "/h=3 !newer 2",
			backups: []string{"A /h f@1", "B /h f@2", "A /h =2 seen1 f@1"}},
		{name: "gap/new machine has seen the newer file", path: "/h", want: "/h=3",
			backups: []string{"A /h f@1", "B /h f@2", "A /h =2 seen2 f@1"}},
		{name: "gap/a machine with only a bucket has nothing to see", path: "/s3/b", want: "/s3/b=2",
			backups: []string{"A /s3/b bucket f@1 g@1", "A /s3/b bucket =2 f@1"}},
		{name: "gap/only complete snapshots of a predecessor count", path: "/h", want: "/h=3",
			backups: []string{"A /h f@1", "B /h checkpoint f@1 g@2", "A /h =2 seen1 f@1"}},
		{name: "gap/a fresh default does not outrank the predecessor's file", path: "/h/f", want: "/h/f=2 !newer 1",
			backups: []string{"A /h f@1", "A /h =2 f@2"}},
		{name: "gap/a backup does not settle the predecessor", path: "/h", want: "/h=4 !newer 2",
			backups: []string{"A /h f@1", "B /h f@1 g@2", "B /h =2", "A /h =2 new@4"}},
		{name: "gap/the offline snapshot and the one within reach", path: "/h", want: "/h=4 !newer 3 !newer 1",
			backups: []string{"A /h f@1", "B /h offline f@2", "B /h offline f@3", "A /h =2"}},
		{name: "gap/predecessor differs only in another path", path: "/h/f", want: "/h/f=3",
			backups: []string{"A /h f@1", "B /h f@1 g@2", "A /h =2 seen1 f@3"}},
		{name: "gap/own snapshots never count", path: "/h", want: "/h=3",
			backups: []string{"A /h f@1", "B /h f@2 g@2", "A /h f@1"}},
		{name: "gap/new machine has seen a twin", path: "/h", want: "/h=3",
			backups: []string{"A /h f@1 g@1", "B /h twin f@1 g@1", "A /h =2 seen1 f@1"}},
		{name: "gap/machine in between has not seen it", path: "/h", want: "/h=4 !newer 2",
			backups: []string{"A /h f@1", "B /h f@1 g@2", "A /h =2 seen1 f@1", "A /h =3 seen3 f@1"}},
		{name: "gap/predecessor saved a new source in the outer one", path: "/h", want: "/h=3 /h/in=4 !newer 2",
			backups: []string{"A /h in/f@1", "B /h in/f@1 in/g@2", "A /h =2 seen1 +/h/in", "A /h/in =2 +/h f@1"}},
		{name: "gap/only the new source is restored", path: "/h/in", want: "/h/in=4 !newer 2",
			backups: []string{"A /h in/f@1", "B /h in/f@1 in/g@2", "A /h =2 seen1 +/h/in", "A /h/in =2 +/h f@1"}},
		{name: "gap/new source was restored with the outer one", path: "/h/in", want: "/h/in=3",
			backups: []string{"A /h in/f@1 in/g@1", "A /h =2 seen1 +/h/in", "A /h/in =2 +/h f@1"}},
		{name: "gap/only the new source is backed up so far", path: "/h", want: "/h=1 /h/in=2 !newer 1",
			backups: []string{"A /h in/f@1 in/g@1", "A /h/in =2 +/h f@1"}},
		{name: "gap/outer source was given up", path: "/h/in", want: "/h/in=3",
			backups: []string{"A /h in/f@1", "A /h =2", "A /h/in =2 f@3"}},
		{name: "gap/predecessor had both sources", path: "/h/in", want: "/h/in=4 !newer 2",
			backups: []string{"A /h +/h/in in/f@1", "A /h/in +/h f@1", "A /h =2 +/h/in", "A /h/in =2 +/h"}},
		{name: "gap/kept file is newer elsewhere", path: "/h", want: "/h=3 !newer 2",
			backups: []string{"A /h f@1", "B /h f@2", "A /h f@1!"}},
		{name: "gap/kept file is the newest", path: "/h", want: "/h=3",
			backups: []string{"B /h f@1", "A /h f@2", "A /h f@2!"}},
		{name: "gap/kept file has a later version with an earlier time", path: "/h", want: "/h=3 !newer 2",
			backups: []string{"A /h f@1", "B /h f@0", "A /h f@1!"}},
		{name: "gap/kept file was read again after that version", path: "/h", want: "/h=4",
			backups: []string{"A /h f@1", "B /h f@0", "A /h f@1", "A /h f@1!"}},
		{name: "gap/kept file is from a backup that is gone", path: "/h", want: "/h=3",
			backups: []string{"A /h f@0", "B /h f@1", "A /h f@2!"}},
		{name: "gap/kept file is from a backup that ended later", path: "/h", want: "/h=3",
			backups: []string{"A /h slow f@1", "B /h f@0", "A /h f@1!"}},
		{name: "gap/kept file differs, and the backup before that version is damaged", path: "/h", want: "/h=3 !damage",
			backups: []string{"A /h damaged", "B /h f@0", "A /h f@1!"}},
		{name: "gap/kept file differs, and the backup after that version is damaged", path: "/h", want: "/h=4 !damage",
			backups: []string{"A /h f@1", "B /h f@0", "A /h damaged", "A /h f@1!"}},
		{name: "gap/kept file is the same, so a damaged old backup does not matter", path: "/h", want: "/h=3",
			backups: []string{"A /h damaged", "B /h f@1", "A /h f@1!"}},
		{name: "gap/kept file differs, and a backup after that version lacks it", path: "/h", want: "/h=4",
			backups: []string{"A /h f@1", "B /h f@0", "A /h g@1", "A /h f@1!"}},
		{name: "gap/kept file is left out now, so a damaged old backup does not matter", path: "/h", want: "/h=3",
			backups: []string{"A /h damaged", "B /h f.tmp@0", "A /h f.tmp@1!"}},
		{name: "gap/unread file is saved elsewhere", path: "/h", want: "/h=2 !newer 1",
			backups: []string{"A /h f@1 g@1", "B /h f@? g@2"}},
		{name: "gap/next machine lacks an unread file", path: "/h", want: "/h=3 !newer 1",
			backups: []string{"A /h =1 f@1 g@1", "B /h =1 f@? g@2", "B /h =2 seen2 g@3"}},
		{name: "gap/damaged backup may have an unread file", path: "/h", want: "/h=3 !damage",
			backups: []string{"A /h =1 damaged", "B /h =1 f@? g@2", "B /h =2 seen2 g@3"}},
		{name: "gap/next machine has got an unread file", path: "/h", want: "/h=3",
			backups: []string{"A /h =1 f@1 g@1", "B /h =1 f@? g@2", "B /h =2 seen2 f@1 g@3"}},
		{name: "gap/next machine lacks a file behind a kept one", path: "/h/card", want: "/h/card=4 !newer 2",
			backups: []string{"A /h =1 card/f@1", "B /h =1 card/f@1 card/g@2", "A /h =1 card@1! card/f@1!",
				"A /h =2 seen3 card/f@1 card/new@4"}},
		{name: "gap/next machine has deleted a kept file", path: "/h/card", want: "/h/card=5",
			backups: []string{"A /h =1 card/f@1", "B /h =1 card/f@1 card/g@2", "A /h =1 card@1! card/f@1!",
				"A /h =2 seen3 card/f@1 card/g@2", "A /h =2 seen3 card/g@2 card/new@5"}},
		{name: "gap/source only offline", path: "/h", want: "/h=1 !no backup",
			backups: []string{"A /h f@1", "B /h/in offline +/h f@2"}},
		{name: "gap/never saved", path: "/h/f", want: "never saved",
			backups: []string{"A /h f@?"}},
		{name: "gap/not saved at the newest target", path: "/h/f", want: "/h/f=1 !never saved",
			backups: []string{"A /h f@1", "B /h f@?"}},
		{name: "gap/damaged", path: "/h/f", want: "/h/f=1 !damage",
			backups: []string{"A /h f@1", "B /h damaged"}},
		{name: "gap/damaged only target", path: "/h/f", want: "error",
			backups: []string{"A /h f@1", "A /h damaged"}},
		{name: "gap/newer in a checkpoint", path: "/h", want: "/h=2 !newer 3",
			backups: []string{"A /h f@1", "B /h f@1", "A /h checkpoint f@3"}},
		{name: "gap/newer offline", path: "/h", want: "/h=1 !newer 3",
			backups: []string{"A /h f@1", "B /h offline f@2", "B /h offline f@3"}},
		{name: "gap/offline has an imported file with an old time", path: "/h", want: "/h=2 !newer 3",
			backups: []string{"A /h f@1", "A /h f@1", "B /h offline f@1 photo@1"}},
		{name: "gap/checkpoint has a deleted file from its last backup", path: "/h", want: "/h=2",
			backups: []string{"A /h f@1 g@1", "B /h f@1", "A /h checkpoint f@1 g@1"}},
		{name: "gap/offline has the same", path: "/h", want: "/h=1",
			backups: []string{"A /h f@1 future@30", "B /h offline f@1 future@30"}},
		{name: "gap/offline is older", path: "/h", want: "/h=2",
			backups: []string{"B /h offline f@1 future@30", "A /h f@1"}},
		{name: "gap/offline has newer files elsewhere", path: "/h/a", want: "/h/a=1",
			backups: []string{"A /h a/f@1", "B /h offline a/f@1 b/f@2"}},
		{name: "gap/offline is not in the cache", path: "/h", want: "/h=1 !offline",
			backups: []string{"A /h f@1", "B /h offline damaged"}},
		{name: "gap/deleted file is newer offline", path: "/h/f", want: "/h/f=1 deleted !newer 2",
			backups: []string{"A /h f@1", "B /h offline f@2", "A /h g@1"}},
		{name: "gap/newer in the outer source", path: "/h", want: "/h=2 /h/in=1 !newer 2",
			backups: []string{"A /h/in f@1", "A /h +/h/in in/f@2"}},
		{name: "gap/outer source has an old file more", path: "/h/in", want: "/h/in=1",
			backups: []string{"A /h/in f@1", "A /h +/h/in in/f@1 in/g@1"}},
		{name: "gap/inner source leaves the newer file out", path: "/h/in", want: "/h/in=1",
			backups: []string{"A /h/in f@1", "A /h +/h/in in/f@1 in/x.tmp@2"}},
		{name: "gap/inner part has the newer file", path: "/h", want: "/h=1 /h/in=3",
			backups: []string{"A /h +/h/in in/f@1", "B /h offline +/h/in in/f@2", "A /h/in f@2"}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			backups := parse(t, test.backups)
			r := Request{
				Path:    filepath.FromSlash(test.path),
				LeftOut: func(_, path string, _ int64) bool { return strings.HasSuffix(path, ".tmp") },
			}
			if test.until > 0 {
				r.Until = day(test.until)
			}
			if test.named > 0 {
				r.Named = backups[test.named-1].Snapshot
			}

			got := describe(Choose(t.Context(), backups, r))
			if got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

// TestRoundedTimes restores a file to a file system with coarser times, whose backup is then offline.
func TestRoundedTimes(t *testing.T) {
	at := func(d time.Duration) time.Time { return day(0).Add(d) }
	original := at(3_123_456_789)

	tests := []struct {
		name  string
		later time.Time
		size  int64
		want  string
	}{
		{name: "same", later: original, want: "/h=1"},
		{name: "NTFS", later: at(3_123_456_700), want: "/h=1"},
		{name: "exFAT", later: at(3_120_000_000), want: "/h=1"},
		{name: "FAT", later: at(2 * time.Second), want: "/h=1"},
		{name: "another size", later: at(3_123_456_700), size: 1, want: "/h=1 !newer 2"},
		{name: "edited at once", later: at(3_123_456_800), want: "/h=1 !newer 2"},
		{name: "replaced by an older file", later: at(3_123_456_600), want: "/h=1 !newer 2"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			backups := parse(t, []string{"A /h", "B /h offline"})
			put := func(b Backup, e snapshot.Entry) { b.Repo.(*repository).files[b.Snapshot]["/f"] = e }
			put(backups[0], snapshot.Entry{Type: "file", ModTime: original})
			put(backups[1], snapshot.Entry{Type: "file", ModTime: test.later, Size: test.size})

			got := describe(Choose(t.Context(), backups, Request{Path: filepath.FromSlash("/h")}))
			if got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestYields(t *testing.T) {
	backups := parse(t, []string{"A /h/a/in f@1", "A /h +/h/a/in f@1"})
	plan, err := Choose(t.Context(), backups, Request{Path: filepath.FromSlash("/h")})
	if err != nil {
		t.Fatal(err)
	}

	tests := []struct {
		name string
		dir  bool
		want bool
	}{
		{name: "a/in", dir: true, want: true},
		{name: "/a/in/f", want: true},
		{name: "a/inner", dir: true},
		{name: "a", dir: true},
		{name: "a", want: true}, // a symlink
	}
	for _, test := range tests {
		if got := plan.Parts[0].Skips(test.name, test.dir); got != test.want {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}
