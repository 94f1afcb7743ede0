package cli_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testsqlite"
	"coffer/test/testuser"
)

// A name is found in each Unicode form, but the exact name wins, even if it was deleted.
func TestUnicodeForms(t *testing.T) {
	const one, two = "M\u00fcller", "Mu\u0308ller"
	p := clitest.NewSetUpUser(t)
	p.Write(two+"/"+one, "letter")
	p.Write("both/"+one, "one")
	p.Write("both/"+two, "two")
	p.Coffer(cli.ExitOK, "backup")
	testuser.Shell(t, p.Home, "rm -r both/"+one+" "+two)
	p.Coffer(cli.ExitOK, "backup")
	if got := p.Coffer(cli.ExitOK, "find", one); strings.Count(got, "\n") != 4 {
		t.Errorf("got %s", got)
	}
	p.WantTranscript("today … 6 B", "find", one+"/"+two)
	p.WantTranscript("letterletteronetwo", "restore", "--to", "-", one+"/"+two, one+"/M*", "both/"+one, "both/"+two)
	p.Coffer(cli.ExitOK, "restore", one)
	if _, err := os.Stat(p.Path(two, one)); err != nil {
		t.Error(err)
	}
}

// Files and folders that no backup could read are never called saved. An older version counts.
func TestNeverSaved(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	p := clitest.NewSetUpUser(t)
	p.Write("dir/older", "saved")
	p.Coffer(cli.ExitOK, "backup")
	testuser.Shell(t, p.Home, "mv dir/older dir/open")
	p.Coffer(cli.ExitOK, "backup")
	testuser.Shell(t, p.Path("dir"), "mkdir closed; touch locked older; chmod 0 closed locked older")
	p.Coffer(cli.ExitIncomplete, "backup")
	for _, args := range []string{"find locked", "find closed", "find dir/locked", "find dir/", "restore dir/locked --to -", "restore dir/locked --to out",
		"restore dir/closed --to out", "restore dir --to out"} {
		if got := p.Coffer(cli.ExitIncomplete, strings.Fields(args)...); !strings.Contains(got, "never saved") || strings.Contains(got, "✓") {
			t.Errorf("%s prints\n%s", args, got)
		}
	}
	p.WantOutput("Look for it in earlier backups: coffer find ~/dir/closed", cli.ExitIncomplete, "restore", "dir", "--to", "elsewhere")
	p.Coffer(cli.ExitIncomplete, "restore", "dir/locked", "dir/older", "--to", "out")
	testuser.Shell(t, p.Home, "grep saved out/older out/dir/open; chmod 700 dir/*")
}

// With --at, a source does not hide the files of a source inside it or around it, whichever was saved last.
func TestNestedSources(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Write("app/photo", "smile")
	p.Write("app/notes", "milk")
	p.Coffer(cli.ExitOK, "add", p.Path("app/notes"))
	p.Coffer(cli.ExitOK, "exclude", "--folder", p.Home, "notes")
	p.Coffer(cli.ExitOK, "backup")
	for _, last := range []string{p.Home, p.Path("app/notes")} {
		p.Write("app/notes", "milk")
		p.Write("other", last)
		p.Coffer(cli.ExitOK, "backup", last)
		p.WantTranscript("smilemilk", "restore", "app/photo", "app/notes", "--to", "-", "--at", "today")
	}
}

// A search is generous and covers imported backups, whereas the wildcard of a restore is neither.
func TestFindWords(t *testing.T) {
	need.Slow(t)
	old, p := clitest.NewSetUpUser(t), clitest.NewSetUpUser(t)
	old.Write("letter from Paul", "imported")
	old.Coffer(cli.ExitOK, "backup")
	p.Write("Létter to Paul", "accent")
	p.Write("letter to Anna", "plain")
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "import", old.Path("target"), "--paper-key", old.Home+".key")

	p.WantTranscript(`~/Létter\ to\ Paul 1 version, last today …
~/letter\ from\ Paul --from '…' 1 version, last today …`, "find", "paul", "letter")
	from := strings.Split(p.Coffer(cli.ExitOK, "find", "from paul"), "'")[1]
	p.WantTranscript("imported", "restore", "letter from Paul", "--from", from, "--to", "-")
	p.WantTranscript("plain", "restore", "letter*", "--to", "-")
}

func TestVersionsThatDifferOnlyInWAL(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	db := p.Path("files/app.db")
	testsqlite.Query(t, db, "pragma journal_mode=wal; create table t(x);")
	p.Coffer(cli.ExitOK, "backup")
	for range 2 {
		testuser.Shell(t, p.Path("files"), `echo diary >>notes-wal
			sqlite3 app.db '.dbconfig no_ckpt_on_close on' 'insert into t values (1)'`)
		p.Coffer(cli.ExitOK, "backup")
	}

	for path, want := range map[string]int{db: 3, p.Path("files/notes"): 1} {
		if got := p.Coffer(cli.ExitOK, "find", "--json", path); strings.Count(got, `"time"`) != want {
			t.Errorf("want %d versions, got %s", want, got)
		}
	}
	for _, want := range []string{"1", "0"} {
		p.Coffer(cli.ExitOK, "restore", db, "--previous")

		// Query a copy, because SQLite would merge the log into the database.
		dir := t.TempDir()
		testuser.Shell(t, p.Path("files"), "cp app.db* "+dir)
		if got := testsqlite.Query(t, dir+"/app.db", "select count(*) from t;"); got != want {
			t.Errorf("got %q rows, want %s", got, want)
		}
	}
}

// The disk never had the spoiled version, so its only version is dated before that, although it is also the latest.
func TestVersionsAfterRevert(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	p := clitest.WithFilesFolder(t)
	p.AddSecondTarget()
	p.Coffer(cli.ExitOK, "backup")
	p.Sh("cp -p files/notes good")
	p.Write("files/notes", "spoiled")
	p.BackUpWithOffline("second")
	p.Sh("cp -p good files/notes")
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/other", "makes the disk's backup the newest")
	p.BackUpWithOffline("target")

	found := p.Coffer(cli.ExitOK, "find", "~/files/notes", "--at", "today")
	if sizes := regexp.MustCompile(`\d+ B`).FindAllString(found, -1); !slices.Equal(sizes, []string{"3 B", "7 B", "3 B"}) {
		t.Errorf("want the good version before and after the spoiled one:\n%s", found)
	}
	p.Sh("rm files/notes")
	p.Coffer(cli.ExitOK, "restore", "~/files/notes", "--previous")
	p.WantFile("files/notes", "one")
}
