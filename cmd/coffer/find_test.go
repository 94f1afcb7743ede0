package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testsqlite"
	"coffer/test/testuser"
)

// Find names the files that have disappeared from a folder, and the command that it prints brings them back.
func TestFindFolder(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	testuser.Shell(t, p.home, "mkdir -p Photos/trip; cd Photos; touch kept again lost trip/a trip/b many{10..21}")
	for _, script := range []string{"true", "rm many*", "rm -r again lost trip", "touch again"} {
		testuser.Shell(t, p.path("Photos"), script)
		p.run(exitOK, "backup")
	}
	var many string
	for i := range maxListLines {
		many += fmt.Sprintf("  ~/Photos/many%d\n", 10+i)
	}
	p.wantTranscript(`~/Photos/again 0 B
~/Photos/kept 0 B

Changes:
  today … added again
  today … deleted again, lost and 2 more
  today … deleted many10, many11 and 10 more
  today … added again, kept and 15 more

Disappeared today …:
  ~/Photos/lost
  ~/Photos/trip
  Get back: coffer restore ~/Photos/lost ~/Photos/trip

Disappeared today …:
`+many+`  ... and 2 more
  Put the whole folder back as it was today …: coffer restore ~/Photos --at …`, "find", p.path("Photos"))
	words := strings.Fields(p.run(exitOK, "find", p.path("Photos")))
	p.run(exitOK, "restore", "Photos/lost", "Photos/trip")
	testuser.Shell(t, p.path("Photos"), "ls lost trip/b")
	p.run(exitOK, "restore", "Photos", "--at", words[len(words)-1])
	testuser.Shell(t, p.path("Photos"), "ls many21")
}

// A name is found in each Unicode form, but the exact name wins, even if it was deleted.
func TestUnicodeForms(t *testing.T) {
	const one, two = "M\u00fcller", "Mu\u0308ller"
	p := newSetUpUser(t)
	p.write(two+"/"+one, "letter")
	p.write("both/"+one, "one")
	p.write("both/"+two, "two")
	p.run(exitOK, "backup")
	testuser.Shell(t, p.home, "rm -r both/"+one+" "+two)
	p.run(exitOK, "backup")
	if got := p.run(exitOK, "find", one); strings.Count(got, "\n") != 4 {
		t.Errorf("got %s", got)
	}
	p.wantTranscript("today … 6 B", "find", one+"/"+two)
	p.wantTranscript("letterletteronetwo", "restore", "--to", "-", one+"/"+two, one+"/M*", "both/"+one, "both/"+two)
	p.run(exitOK, "restore", one)
	if _, err := os.Stat(p.path(two, one)); err != nil {
		t.Error(err)
	}
}

// Files and folders that no backup could read are never called saved. An older version counts.
func TestNeverSaved(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	p := newSetUpUser(t)
	p.write("dir/older", "saved")
	p.run(exitOK, "backup")
	testuser.Shell(t, p.home, "mv dir/older dir/open")
	p.run(exitOK, "backup")
	testuser.Shell(t, p.path("dir"), "mkdir closed; touch locked older; chmod 0 closed locked older")
	p.run(exitIncomplete, "backup")
	for _, args := range []string{"find locked", "find closed", "find dir/locked", "find dir/", "restore dir/locked --to -", "restore dir/locked --to out",
		"restore dir/closed --to out", "restore dir --to out"} {
		if got := p.run(exitIncomplete, strings.Fields(args)...); !strings.Contains(got, "never saved") || strings.Contains(got, "✓") {
			t.Errorf("%s prints\n%s", args, got)
		}
	}
	p.run(exitIncomplete, "restore", "dir/locked", "dir/older", "--to", "out")
	testuser.Shell(t, p.home, "grep saved out/older out/dir/open; chmod 700 dir/*")
}

// With --at, a source does not hide the files of a source inside it or around it, whichever was saved last.
func TestNestedSources(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.write("app/photo", "smile")
	p.write("app/notes", "milk")
	p.run(exitOK, "add", p.path("app/notes"))
	p.run(exitOK, "exclude", "--folder", p.home, "notes")
	p.run(exitOK, "backup")
	for _, last := range []string{p.home, p.path("app/notes")} {
		p.write("app/notes", "milk")
		p.write("other", last)
		p.run(exitOK, "backup", last)
		p.wantTranscript("smilemilk", "restore", "app/photo", "app/notes", "--to", "-", "--at", "today")
	}
}

// A search is generous and covers imported backups, whereas the wildcard of a restore is neither.
func TestFindWords(t *testing.T) {
	need.Slow(t)
	old, p := newSetUpUser(t), newSetUpUser(t)
	old.write("letter from Paul", "imported")
	old.run(exitOK, "backup")
	p.write("Létter to Paul", "accent")
	p.write("letter to Anna", "plain")
	p.run(exitOK, "backup")
	p.run(exitOK, "import", old.path("target"), "--paper-key", old.home+".key")

	p.wantTranscript(`~/Létter\ to\ Paul 1 version, last today …
~/letter\ from\ Paul --from '…' 1 version, last today …`, "find", "paul", "letter")
	from := strings.Split(p.run(exitOK, "find", "from paul"), "'")[1]
	p.wantTranscript("imported", "restore", "letter from Paul", "--from", from, "--to", "-")
	p.wantTranscript("plain", "restore", "letter*", "--to", "-")
}

func TestVersionsThatDifferOnlyInWAL(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	db := p.path("files/app.db")
	testsqlite.Query(t, db, "pragma journal_mode=wal; create table t(x);")
	p.run(exitOK, "backup")
	for range 2 {
		testuser.Shell(t, p.path("files"), `echo diary >>notes-wal
			sqlite3 app.db '.dbconfig no_ckpt_on_close on' 'insert into t values (1)'`)
		p.run(exitOK, "backup")
	}

	for path, want := range map[string]int{db: 3, p.path("files/notes"): 1} {
		if got := p.run(exitOK, "find", "--json", path); strings.Count(got, `"time"`) != want {
			t.Errorf("want %d versions, got %s", want, got)
		}
	}
	for _, want := range []string{"1", "0"} {
		p.run(exitOK, "restore", db, "--previous")

		// Query a copy, because SQLite would merge the log into the database.
		dir := t.TempDir()
		testuser.Shell(t, p.path("files"), "cp app.db* "+dir)
		if got := testsqlite.Query(t, dir+"/app.db", "select count(*) from t;"); got != want {
			t.Errorf("got %q rows, want %s", got, want)
		}
	}
}
