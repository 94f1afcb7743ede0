package choose

import (
	"context"
	"crypto/sha256"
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
	"coffer/internal/subpath"
)

func day(n int) time.Time { return time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC) }

// dayOf returns the day with a number of one digit, or the zero time for "".
func dayOf(digit string) time.Time {
	if digit == "" {
		return time.Time{}
	}
	return day(int(digit[0] - '0'))
}

// repository is a [Lookup] in memory. A snapshot without files in it is damaged.
type repository struct {
	files map[*snapshot.Snapshot]map[string]snapshot.Entry
}

func (r *repository) Stat(_ context.Context, s *snapshot.Snapshot, name string) (snapshot.Entry, error) {
	files, ok := r.files[s]
	if !ok {
		return snapshot.Entry{}, report.ErrCorrupt
	}
	if e, found := files[name]; found {
		return e, nil
	}

	dir := snapshot.Entry{Type: "dir"}
	for _, file := range slices.Sorted(maps.Keys(files)) {
		if subpath.Within(name, file) {
			dir.Count++
			dir.Content = append(dir.Content, sha256.Sum256(fmt.Append(nil, file, files[file].Content)))
		}
	}
	if name == "/" || dir.Count > 0 {
		return dir, nil
	}
	return snapshot.Entry{}, snapshot.ErrNoPath
}

func (r *repository) Walk(_ context.Context, s *snapshot.Snapshot, name string, fn func(string, snapshot.Entry) error) error {
	for _, file := range slices.Sorted(maps.Keys(r.files[s])) {
		if !subpath.Contains(name, file) {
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
//	name@3!4     the same file, which the backup could not read and has kept from backup 4; without a number, undated
//	-dir:4       a disk that was not mounted, and whose files are from backup 4; without a number, there are none
//	=2           made by machine 2
//	seen1        this machine has restored backup 1 of an earlier one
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
		b := Backup{Snapshot: s, LocalDir: filepath.FromSlash(source), Repo: repo}
		repo.files[s] = make(map[string]snapshot.Entry)

		for _, word := range words[2:] {
			name, changed, _ := strings.Cut(word, "@")

			switch {
			case word == "checkpoint":
				s.Incomplete = true
				s.Unread = slices.Insert(s.Unread, 0, snapshot.Unread{Path: "/", Reason: snapshot.Interrupted, Partial: true})
			case word[0] == '-':
				dir, read, saved := strings.Cut(word[1:], ":")
				disk := snapshot.Unread{Path: "/" + dir, Reason: snapshot.NotMounted, Order: dayOf(read), Missing: !saved}
				s.Unread = append(s.Unread, disk)
			case word == "damaged":
				delete(repo.files, s)
			case word == "offline":
				b.Offline = words[0]
			case word == "moved":
				s.Path = "/elsewhere"
			case word == "dump":
				s.SingleFile = true
				s.Sources = s.Sources[1:]
				b.LocalDir = filepath.Dir(b.LocalDir)
			case word == "bucket":
				s.Sources = s.Sources[1:]
				s.Settings = []byte("{}")
			case word[0] == '+':
				s.Sources = append(s.Sources, word[1:])

			case word == "twin":
				s.Root = all[i-1].Root
			case word[0] == '=':
				s.MachineID = word
			case strings.HasPrefix(word, "seen"):
				s.Succession = s.Succession.With(all[word[4]-'1'].Snapshot)
			case changed == "?":
				s.Unread = append(s.Unread, snapshot.Unread{Path: "/" + name, Missing: true})
				repo.files[s]["/"+name] = snapshot.Entry{Type: "file", Missing: true}
			default:
				changed, read, kept := strings.Cut(changed, "!")
				if kept {
					s.Unread = append(s.Unread, snapshot.Unread{Path: "/" + name, Order: dayOf(read)})
				}
				n, err := strconv.Atoi(changed)
				if err != nil {
					t.Fatalf("%q: %v", line, err)
				}

				e := snapshot.Entry{Type: "file", ModTime: day(n).Add(-time.Minute), Changed: kept}
				e.Content = append(e.Content, [32]byte{byte(n)})
				repo.files[s]["/"+name] = e
			}
		}
		all = append(all, b)
	}

	return all
}

// describe returns the selections as PATH=ID, then the gaps as !KIND, with the ID of the other backup, and then the notes
// as ~KIND.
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
	for _, part := range p.Selections {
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
	for _, note := range p.Notes {
		words = append(words, "~"+string(note.Kind))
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
		{name: "current/newest at any target", path: "/h", want: "/h=2",
			backups: []string{"A /h f@1", "B /h f@2"}},
		{name: "current/checkpoint continues the complete one", path: "/h", want: "/h=3 !unfinished",
			backups: []string{"A /h f@1", "B /h f@2", "B /h checkpoint f@3"}},
		{name: "current/checkpoint in another repository", path: "/h", want: "/h=2",
			backups: []string{"A /h f@1", "B /h f@2", "A /h checkpoint f@1"}},
		{name: "current/checkpoint of another path", path: "/h", want: "/h=1",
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
		{name: "inner/stays removed after a checkpoint", path: "/h", want: "/h=3 !unfinished",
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
		{name: "named/continued checkpoint", path: "/h", named: 2, want: "/h=2 !unfinished",
			backups: []string{"A /h f@1", "A /h checkpoint f@1"}},

		{name: "never hidden/empty backup", path: "/h", want: "/h=2",
			backups: []string{"A /h a@1 b@1 c@1", "A /h"}},

		{name: "gap/unfinished", path: "/h", want: "/h=1 !unfinished",
			backups: []string{"A /h checkpoint f@1"}},
		{name: "gap/unfinished has whole files", path: "/h/f", want: "/h/f=1",
			backups: []string{"A /h checkpoint f@1"}},
		{name: "gap/source without a backup", path: "/h", want: "/h=1 !no backup",
			backups: []string{"A /h +/h/in +/other f@1"}},
		{name: "gap/new source has files that the outer one excludes now", path: "/h", want: "/h=3 !no backup 2",
			backups: []string{"A /h in/x.tmp@1", "A /h in/x.tmp@2", "A /h +/h/in in/f@3"}},
		{name: "gap/these files were excluded before", path: "/h", want: "/h=3 !no backup",
			backups: []string{"A /h in/x.tmp@1", "A /h in/f@2", "A /h +/h/in in/f@2"}},
		{name: "gap/these files are restored", path: "/h", want: "/h=2 !no backup",
			backups: []string{"A /h in/x.tmp@1", "A /h +/h/in in/x.tmp@1"}},

		{name: "succession/earlier machine has a later backup", path: "/h", want: "/h=3 !unrestored 2",
			backups: []string{"A /h f@1", "B /h f@2", "A /h =2 seen1 f@1"}},
		{name: "succession/new machine has restored it", path: "/h", want: "/h=3",
			backups: []string{"A /h f@1", "B /h f@2", "A /h =2 seen2 f@1"}},
		{name: "succession/a bucket has nothing to restore", path: "/s3/b", want: "/s3/b=2",
			backups: []string{"A /s3/b bucket f@1 g@1", "A /s3/b bucket =2 f@1"}},
		{name: "succession/a checkpoint counts", path: "/h", want: "/h=3 !unrestored 2",
			backups: []string{"A /h f@1", "B /h checkpoint f@1 g@2", "A /h =2 seen1 f@1"}},
		{name: "succession/a restored checkpoint hides no complete backup", path: "/h", want: "/h=3 !unrestored 1",
			backups: []string{"B /h f@1 g@1", "A /h checkpoint f@1", "A /h =2 seen2 f@1"}},
		{name: "succession/a fresh default does not outrank the predecessor's file", path: "/h/f", want: "/h/f=2 !unrestored 1",
			backups: []string{"A /h f@1", "A /h =2 f@2"}},
		{name: "succession/a backup sets no watermark", path: "/h", want: "/h=4 !unrestored 2",
			backups: []string{"A /h f@1", "B /h f@1 g@2", "B /h =2", "A /h =2 new@4"}},
		{name: "succession/the offline snapshot and the one within reach", path: "/h", want: "/h=4 !unrestored 3 !unrestored 1",
			backups: []string{"A /h f@1", "B /h offline f@2", "B /h offline f@3", "A /h =2"}},
		{name: "succession/the requested file is the same", path: "/h/f", want: "/h/f=3",
			backups: []string{"A /h f@1", "B /h f@1 g@2", "A /h =2 seen1 f@1"}},
		{name: "succession/the predecessor lacks the requested file", path: "/h/f", want: "/h/f=2",
			backups: []string{"A /h g@1", "A /h =2 f@2"}},
		{name: "succession/own snapshots never count", path: "/h", want: "/h=3",
			backups: []string{"A /h f@1", "B /h f@2 g@2", "A /h f@1"}},
		{name: "succession/new machine has restored a twin", path: "/h", want: "/h=3",
			backups: []string{"A /h f@1 g@1", "B /h twin f@1 g@1", "A /h =2 seen1 f@1"}},
		{name: "succession/machine in between has not restored it", path: "/h", want: "/h=4 !unrestored 2",
			backups: []string{"A /h f@1", "B /h f@1 g@2", "A /h =2 seen1 f@1", "A /h =3 seen3 f@1"}},
		{name: "succession/one question for a chain of machines", path: "/h", want: "/h=3 !unrestored 2",
			backups: []string{"A /h f@1", "A /h =2 seen1 f@1", "A /h =3"}},
		{name: "succession/predecessor saved a new source in the outer one", path: "/h", want: "/h=3 /h/in=4 !unrestored 2",
			backups: []string{"A /h in/f@1", "B /h in/f@1 in/g@2", "A /h =2 seen1 +/h/in", "A /h/in =2 seen1 +/h f@1"}},
		{name: "succession/only the new source is restored", path: "/h/in", want: "/h/in=4 !unrestored 2",
			backups: []string{"A /h in/f@1", "B /h in/f@1 in/g@2", "A /h =2 seen1 +/h/in", "A /h/in =2 seen1 +/h f@1"}},
		{name: "succession/new source was restored with the outer one", path: "/h/in", want: "/h/in=3",
			backups: []string{"A /h in/f@1 in/g@1", "A /h =2 seen1 +/h/in", "A /h/in =2 seen1 +/h f@1"}},
		{name: "succession/only the new source is backed up so far", path: "/h", want: "/h=1 /h/in=2 !unrestored 1",
			backups: []string{"A /h in/f@1 in/g@1", "A /h/in =2 +/h f@1"}},
		{name: "succession/outer source was given up", path: "/h/in", want: "/h/in=3",
			backups: []string{"A /h in/f@1", "A /h =2", "A /h/in =2 f@3"}},
		{name: "succession/predecessor had both sources", path: "/h/in", want: "/h/in=4 !unrestored 2",
			backups: []string{"A /h +/h/in in/f@1", "A /h/in +/h f@1", "A /h =2 +/h/in", "A /h/in =2 +/h"}},
		{name: "succession/a watermark covers all paths", path: "/h", want: "/h=3",
			backups: []string{"A /h =1 f@1 g@1", "B /h =1 f@? g@2", "B /h =2 seen2 g@3"}},
		{name: "succession/the unrestored backup lacks a file", path: "/h", want: "/h=3 !unrestored 2 !unrestored 1",
			backups: []string{"A /h =1 f@1 g@1", "B /h =1 f@1 g@?", "B /h =2"}},

		{name: "unread/later copy elsewhere", path: "/h", want: "/h=3 !newer 2",
			backups: []string{"A /h f@1", "B /h f@2", "A /h f@1!1"}},
		{name: "unread/the copy is the latest", path: "/h", want: "/h=3 ~outdated",
			backups: []string{"B /h f@1", "A /h f@2", "A /h f@2!2"}},
		{name: "unread/later copy has an earlier mtime", path: "/h", want: "/h=3 !newer 2",
			backups: []string{"A /h f@1", "B /h f@0", "A /h f@1!1"}},
		{name: "unread/later copy is the same", path: "/h", want: "/h=3 ~outdated",
			backups: []string{"A /h f@1", "B /h f@1", "A /h f@1!1"}},
		{name: "unread/the backup that read it has expired", path: "/h", want: "/h=4 !newer 3",
			backups: []string{"A /h g@1", "A /h g@1", "B /h f@2!2", "A /h f@1!1"}},
		{name: "unread/a later snapshot has an earlier copy", path: "/h", want: "/h=4 ~outdated",
			backups: []string{"B /h f@1", "A /h f@2", "B /h f@1!1", "A /h f@2!2"}},
		{name: "unread/later copy is damaged", path: "/h", want: "/h=3 !damage ~outdated",
			backups: []string{"A /h f@1", "B /h damaged", "A /h f@1!1"}},
		{name: "unread/the latest reading in a repository counts", path: "/h", want: "/h=5 !newer 3",
			backups: []string{"A /h f@1", "B /h f@2", "B /h f@3", "B /h f@2!2", "A /h f@1!1"}},
		{name: "unread/a later backup without the file hides no copy", path: "/h", want: "/h=4 !newer 2",
			backups: []string{"A /h f@1", "B /h f@2", "C /h g@3", "A /h f@1!1"}},
		{name: "unread/an undated copy may be later", path: "/h", want: "/h=3 !newer 2",
			backups: []string{"A /h f@1", "B /h f@2!", "A /h f@1!1"}},
		{name: "unread/old backups are not read", path: "/h", want: "/h=3 ~outdated",
			backups: []string{"B /h damaged", "A /h f@1", "A /h f@1!2"}},
		{name: "unread/offline copy and the one within reach", path: "/h", want: "/h=4 !newer 3 !newer 2",
			backups: []string{"A /h f@1", "B /h f@2", "C /h offline f@3", "A /h f@1!1"}},
		{name: "unread/a named backup only states its date", path: "/h", named: 3, want: "/h=3 ~outdated",
			backups: []string{"A /h f@1", "B /h f@2", "A /h f@1!1"}},
		{name: "unread/outside the requested path", path: "/h/g", want: "/h/g=3",
			backups: []string{"A /h f@1", "B /h f@2", "A /h f@1!1 g@3"}},
		{name: "unread/file is saved elsewhere", path: "/h", want: "/h=2 !newer 1",
			backups: []string{"A /h f@1 g@1", "B /h f@? g@2"}},
		{name: "unread/disk without a copy", path: "/h", want: "/h=1 !not mounted",
			backups: []string{"A /h -card f@1"}},
		{name: "unread/disk with a copy elsewhere", path: "/h", want: "/h=2 !not mounted 1",
			backups: []string{"A /h card/f@1", "B /h -card f@1"}},
		{name: "unread/file on a disk is older elsewhere", path: "/h/card/f", want: "/h/card/f=3 !newer 2",
			backups: []string{"A /h card/f@1", "B /h card/f@2", "A /h -card:1 card/f@1"}},
		{name: "unread/file on a disk is not deleted", path: "/h/card/g", until: 3, want: "/h/card/g=2",
			backups: []string{"A /h card/f@1", "B /h card/f@1 card/g@2", "A /h -card:1 card/f@1"}},
		{name: "unread/disk is a source of its own", path: "/h", want: "/h=2 /h/card=1",
			backups: []string{"A /h/card +/h f@1", "A /h +/h/card -card f@1"}},
		{name: "unread/named backup has no copy", path: "/h", named: 2, want: "/h=2 !newer 1",
			backups: []string{"A /h f@1 g@1", "B /h f@1 g@?"}},
		{name: "unread/file from a checkpoint", path: "/h/f", want: "/h/f=2 ~unfinished",
			backups: []string{"A /h f@1", "A /h checkpoint f@1"}},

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
				Path:     filepath.FromSlash(test.path),
				Excluded: func(_, path string, _ int64) bool { return strings.HasSuffix(path, ".tmp") },
			}
			if test.until > 0 {
				r.Until = day(test.until)
			}
			if test.named > 0 {
				r.Explicit = backups[test.named-1].Snapshot
				r.Earlier = func() []Backup { return backups[:test.named] }
			}

			got := describe(Choose(t.Context(), backups, r))
			if got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestClockWasSetBack(t *testing.T) {
	const behind, ahead = -20000, 20000 // days
	tests := []struct {
		days  []int // by the clock, of consecutive backups
		until int
		want  string
	}{
		{[]int{2, 20, behind, 30}, 5, "/h=1"},
		{[]int{2, 20, behind, 30}, 20, "/h=2"},
		{[]int{2, 20, behind, 30}, 25, "/h=2 !newer 3"},
		{[]int{2, 20, behind, 30}, 31, "/h=4"},
		{[]int{2, 20, behind, 30}, behind, "/h=3"},
		{[]int{2, 20, 10, 30}, 15, "/h=3 !newer 1"},
		{[]int{2, 20, behind, 30}, 1, "/h=3 !newer"},
		{[]int{ahead + 2, 2}, ahead, "/h=2 !newer"},
		{[]int{2, ahead, 20}, 5, "/h=1"},
		{[]int{2, ahead, 20}, 25, "/h=3"},
	}
	for _, test := range tests {
		backups := parse(t, []string{"A /h f@1", "A /h f@2", "A /h f@3", "A /h f@4"}[:len(test.days)])
		for i, b := range backups {
			b.Time = day(test.days[i])
			b.SetOrder(day(ahead + i))
		}
		got := describe(Choose(t.Context(), backups, Request{Path: filepath.FromSlash("/h"), Until: day(test.until)}))
		if got != test.want {
			t.Errorf("%v at day %d: got %q, want %q", test.days, test.until, got, test.want)
		}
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

func TestSkips(t *testing.T) {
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
		if got := plan.Selections[0].Skips(test.name, test.dir); got != test.want {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}

// Only a changed file needs room, so its old copy is a gap even if no other backup has a later one.
func TestFileThatDidNotFitIsGap(t *testing.T) {
	backups := parse(t, []string{"A /h f@1", "A /h f@1!1"})
	backups[1].Unread[0].Reason = snapshot.NoRoom
	got := describe(Choose(t.Context(), backups, Request{Path: filepath.FromSlash("/h")}))
	if want := "/h=2 !" + string(report.NeverSaved); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
