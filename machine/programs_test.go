package machine

import (
	"testing"

	"coffer/test/testuser"
)

// A user's script is not deleted just because it has the name of a restore program. coffer's older programs are.
func TestProgramsKeepUsersFiles(t *testing.T) {
	dir := t.TempDir()
	testuser.Shell(t, dir, `mkdir -p own/restore disk; echo mine | tee disk/restore disk/restore.sh "disk/READ ME.txt"`)
	for _, version := range []string{"1", "2"} {
		testuser.Shell(t, dir, `echo `+version+` | tee own/restore/Linux-x86_64 own/restore.sh "own/READ ME.txt"`)
		if changed, err := copyPrograms(dir+"/own", dir+"/disk"); !changed || err != nil {
			t.Fatalf("version %s: %t, %v", version, changed, err)
		}
		testuser.Shell(t, dir, `diff -r -x '*.old' own disk && test "$(cat disk/*.old | xargs)" = "mine mine mine"`)
	}
}

// A planted program with a similar name loses that name. It is not deleted, because it may belong to the user.
func TestPlantedPrograms(t *testing.T) {
	dir := t.TempDir()
	testuser.Shell(t, dir, `mkdir -p own/restore; touch own/restore/Linux-x86_64 "own/READ ME.txt"; cp -r own disk
		touch disk/{restore.bat,Recover-files.CMD,"READ ME.txt.exe",restore/run.command}
		touch disk/{"Open the photos.exe","Open photos.html"}`)
	for _, want := range []bool{true, false} {
		if changed, err := copyPrograms(dir+"/own", dir+"/disk"); changed != want || err != nil {
			t.Fatalf("%t, %v", changed, err)
		}
	}
	testuser.Shell(t, dir, `diff -r -x '*.old' own disk && test $(find disk -name '*.old' | wc -l) = 6`)
}
