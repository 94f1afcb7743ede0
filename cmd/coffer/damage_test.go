package main

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// removeParity makes later damage at a target permanent.
func (p *testUser) removeParity(target string) {
	testuser.Shell(p.t, p.home, "rm -r "+target+"/repo/*/parity")
}

// corrupt changes a byte at the start of each file that matches a pattern.
func (p *testUser) corrupt(pattern string) {
	p.t.Helper()
	files, err := filepath.Glob(p.path(pattern))
	if err != nil || len(files) == 0 {
		p.t.Fatalf("%s: %q, %v", pattern, files, err)
	}
	for _, file := range files {
		content, err := os.ReadFile(file)
		p.check(err)
		content[20] ^= 1
		p.check(os.WriteFile(file, content, 0o600))
	}
}

const replaceDiskHint = "The disk may be failing. Replace it"

func TestCheckRepairsAndAdvises(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.saveLetter("dear")
	for _, pattern := range []string{"packs/*/*", "index/*", "snapshots/*"} {
		old.corrupt("target/repo/*/" + pattern)
	}

	args := []string{"recover", "--yes", "--target", old.path("target"), "--paper-key", old.home + ".key"}
	p := newTestUser(t)
	p.wantOutput(replaceDiskHint, exitOK, args...)
	p.wantFile("letter", "dear")

	old.wantOutput(replaceDiskHint, exitOK, "check")
	if out, _ := old.command("status").Output(); !strings.Contains(string(out), replaceDiskHint) {
		t.Errorf("the status does not report the repair:\n%s", out)
	}

	old.removeParity("target")
	p = newTestUser(t)
	p.wantOutput("✓ Your files are back.", exitOK, args...)
	p.wantFile("letter", "dear")
}

// The pack of the newest snapshot has its root directory, so nothing of that snapshot can be restored.
func TestRecoverBeyondRepair(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.saveLetter("january")
	testuser.Shell(t, old.home, "cp -r target/repo/*/packs target/earlier")
	old.saveLetter("june")
	old.removeParity("target")
	old.corrupt("target/repo/*/packs/*/*")
	testuser.Shell(t, old.home, "cp -r target/earlier/* target/repo/*/packs; rm -r target/earlier")

	p := newTestUser(t)
	said := p.run(exitDamaged, "recover", "--yes", "--target", old.path("target"), "--paper-key", old.home+".key")
	if strings.Contains(said, "Your files are back") || !strings.Contains(said, "because the backup is damaged") {
		t.Errorf("the recovery says:\n%s", said)
	}

	// The earlier backup is intact, but the later version of the letter stays lost.
	hint := restoreHint.FindStringSubmatch(said)
	if hint == nil {
		t.Fatalf("there is no hint in\n%s", said)
	}
	p.wantOutput("Some of your later work may be missing", exitDamaged, strings.Fields(hint[1])...)
	p.wantFile("letter", "january")
}

// Nobody can tell how many files only the unreadable snapshot had.
func TestRecoverWithoutNewestSnapshot(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.saveLetter("january")
	testuser.Shell(t, old.home, "cp -a target/repo/*/snapshots target/earlier")
	old.saveLetter("june")
	old.removeParity("target")
	old.corrupt("target/repo/*/snapshots/*")
	testuser.Shell(t, old.home, "cp -a target/earlier/* target/repo/*/snapshots; rm -r target/earlier")

	p := newTestUser(t)
	p.wantOutput("Some of your files may be missing or old", exitDamaged,
		"recover", "--yes", "--target", old.path("target"), "--paper-key", old.home+".key")
	p.wantFile("letter", "january")
}

func TestDamagedFilesComeFromOtherTarget(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.addSecondTarget()
	for range 30 {
		p.write("notes/"+rand.Text(), rand.Text())
	}
	p.run(exitOK, "backup")

	// The directories are still in the cache. The second target has the later snapshot, so the restore chooses it.
	p.run(exitOK, "find", p.path("notes"))
	p.removeParity("second")
	p.corrupt("second/repo/*/packs/*/*")
	p.check(os.RemoveAll(p.path("notes")))

	said := p.run(exitDamaged, "restore", p.path("notes"))
	if strings.Count(said, "\n") > 8 || !strings.Contains(said, `on "target"`) {
		t.Errorf("the restore must summarize the damage, and name the other target:\n%s", said)
	}
	p.runHint(said)
	if notes, err := os.ReadDir(p.path("notes")); err != nil || len(notes) != 30 {
		t.Errorf("%d notes are back: %v", len(notes), err)
	}
}

func TestDamagedFilesComeFromOfflineTarget(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.addSecondTarget()
	p.saveLetter("dear")
	p.removeParity("target")
	p.corrupt("target/repo/*/packs/*/*")
	p.check(os.Remove(p.path("letter")))

	offline := filepath.Join(t.TempDir(), "second")
	p.check(os.Rename(p.path("second"), offline))
	said := p.run(exitDamaged, "restore", p.path("letter"))
	p.check(os.Rename(offline, p.path("second")))

	p.runHint(said)
	p.wantFile("letter", "dear")
}

func TestForgetNowRemovesParity(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.saveLetter("secret")
	files, err := filepath.Glob(p.path("target/repo/*/snapshots/*"))
	p.check(err)
	snapshot, err := os.ReadFile(files[0])
	p.check(err)
	copies := func() (n int) {
		parity, err := filepath.Glob(p.path("target/repo/*/parity/*"))
		p.check(err)
		for _, file := range parity {
			content, err := os.ReadFile(file)
			p.check(err)
			n += strings.Count(string(content), string(snapshot))
		}
		return n
	}

	p.saveLetter("harmless")
	before := copies()
	p.run(exitOK, "forget", "--yes", "--now", filepath.Base(files[0])[:8])
	if after := copies(); before != 1 || after != 0 {
		t.Errorf("the parity had %d copies of the snapshot, and now has %d", before, after)
	}
}
