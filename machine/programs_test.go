package machine

import (
	"errors"
	"strings"
	"testing"

	"go.uber.org/zap"

	"coffer/keyring"
	"coffer/seal"
	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/upstream"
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

// The programs of a later release stay, but only if a holder of the key has installed exactly these.
func TestNewerProgramsStay(t *testing.T) {
	need.Slow(t)
	keys := seal.NewKey().Keys(seal.NewID())
	for _, test := range []struct {
		there, own string
		keys       *seal.Keys
		tamper     string
		stay       bool
	}{
		{"1.10.0", "1.9.0", keys, "", true},
		{"1.0.0", "1.0.0-rc.1", keys, "", true},
		{"1.0.0-rc.1", "devel", keys, "", true},
		{"1.0.0-rc.1+1800000001", "1.0.0-rc.1+1800000000", keys, "", true},
		{"1.0.0+1800000000", "1.0.0", keys, "", true},
		{"1.0.0-rc.1+1800000000", "1.0.0-rc.1+1800000001", keys, "", false},
		{"1.0.0-rc.1+1800000001", "1.0.0+1800000000", keys, "", false},
		{"1.0.0~rc.2", "1.0.0", keys, "", false},
		{"1.0.0", "1.0.0", keys, "", false},
		{"2.0.0", "1.0.0", seal.NewKey().Keys(seal.NewID()), "", false},
		{"2.0.0", "1.0.0", keys, "echo steal >disk/restore.sh", false},
		{"2.0.0", "1.0.0", keys, "echo steal >disk/restore.exe", false},
		{"2.0.0", "1.0.0", keys, "rm disk/restore.sh", false},
		{"2.0.0", "1.0.0", keys, "mv disk/restore disk/moved; ln -s moved disk/restore", false},
	} {
		dir := t.TempDir()
		testuser.Shell(t, dir, `mkdir -p {own,there}/restore disk
			for d in own there; do echo $d | tee $d/{restore/Linux-x86_64,restore.sh,"READ ME.txt"}; done`)
		if _, err := updatePrograms(dir+"/there", dir+"/disk", test.there, test.keys, zap.NewNop()); err != nil {
			t.Fatal(err)
		}
		testuser.Shell(t, dir, test.tamper)

		changed, err := updatePrograms(dir+"/own", dir+"/disk", test.own, keys, zap.NewNop())
		if err != nil || changed == test.stay || hasContent(dir+"/disk/restore.sh", []byte("there\n")) != test.stay {
			t.Errorf("%+v: changed is %t, %v", test, changed, err)
		}
	}
}

func TestTamperedProgramsAreReported(t *testing.T) {
	target, dir := newTestTarget(t), t.TempDir()
	testuser.Shell(t, dir, `mkdir -p {old,own}/restore disk
		for d in old own; do echo $d | tee $d/{restore/Linux-x86_64,restore.sh,"READ ME.txt"}; done`)
	_, err := target.RestorePrograms().install(dir+"/old", dir+"/disk")
	testfiles.Must(t, err)
	if text := target.RestorePrograms().check(dir+"/own", dir+"/disk"); !strings.Contains(text, "has updated") {
		t.Errorf("after an update: %q", text)
	}

	testuser.Shell(t, dir, "echo steal >disk/restore.sh")
	if text := target.RestorePrograms().check(dir+"/own", dir+"/disk"); !strings.Contains(text, "were not the ones") {
		t.Errorf("after tampering: %q", text)
	}
}

// The programs of this release could not read a newer target. But its version proves nothing, so the user is warned.
func TestProgramsOfNewerTargetStay(t *testing.T) {
	target := newTestTarget(t)
	newer := []byte(`{"format": "coffer target", "version": 2}`)
	backendtest.Put(t, target.backend, keyring.TargetName, newer, upstream.PutOptions{})
	dir := t.TempDir()
	testuser.Shell(t, dir, `mkdir own disk; for d in own disk; do echo $d | tee $d/{restore.sh,"READ ME.txt"}; done`)

	// The setup of heirs installs programs without a check.
	if _, err := target.RestorePrograms().install(dir+"/own", dir+"/disk"); !errors.Is(err, keyring.ErrVersion) {
		t.Errorf("installing: %v", err)
	}

	text := target.RestorePrograms().check(dir+"/own", dir+"/disk")
	if !strings.Contains(text, "Do not run") || !hasContent(dir+"/disk/restore.sh", []byte("disk\n")) {
		t.Errorf("got %q", text)
	}
}

// A recovered machine checks the programs of a second disk before it has learned the id of this disk.
func TestNewerProgramsStayOnUnknownDisk(t *testing.T) {
	target, dir := newTestTarget(t), t.TempDir()
	testuser.Shell(t, dir, `mkdir own later disk; for d in own later; do echo $d | tee $d/{restore.sh,"READ ME.txt"}; done`)
	keys := target.BackupKeys().ForRepository(target.BackupKeys().NewestRepository())
	_, err := updatePrograms(dir+"/later", dir+"/disk", "99.0.0", keys, zap.NewNop())
	testfiles.Must(t, err)
	testfiles.Must(t, target.Update(func(s *State) { s.ID = zeroID }))

	if text := target.RestorePrograms().check(dir+"/own", dir+"/disk"); !hasContent(dir+"/disk/restore.sh", []byte("later\n")) {
		t.Errorf("the programs were replaced: %s", text)
	}
}
