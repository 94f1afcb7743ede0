package main

import (
	"bufio"
	"io"
	"io/fs"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"coffer/keyring"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

// newReadOnlyUser returns a person whose temporary files are in the home folder, so that a test sees them.
func newReadOnlyUser(t *testing.T) *testUser {
	p := newTestUser(t)
	testfiles.Must(t, os.Mkdir(p.path("tmp"), 0o700))
	p.env = []string{"TMPDIR=" + p.path("tmp")}
	return p
}

// wantOnlyFiles checks that dir contains exactly these files and folders, in the order of their names.
func wantOnlyFiles(t *testing.T, dir string, want ...string) {
	t.Helper()
	var got []string
	testfiles.Must(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, err error) error {
		got = append(got, path)
		return err
	}))
	if !slices.Equal(got[1:], want) {
		t.Errorf("the machine has %q, want %q", got[1:], want)
	}
}

// A read-only session reads all targets, and changes neither them nor the machine.
func TestReadOnlySession(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.addSecondTarget()
	old.saveLetter("january")
	show := makeOffline(t, old.path("target"))
	old.write("letter", "june")
	old.run(exitTemporary, "backup")
	show()

	// Each other command would complete this copy, which lacks the hidden files.
	testfiles.Must(t, os.RemoveAll(old.path("target/.coffer")))
	before := testfiles.Describe(t, old.home)

	p, flags := newReadOnlyUser(t), []string{"--target", old.path("target"), "--paper-key", old.home + ".key"}
	p.wantOutput("~/letter  2 versions", exitOK, append(flags, "find", "letter")...)
	p.wantOutput("files", exitOK, append(flags, "history")...)
	p.wantOutput("✓ letter is back", exitOK, append(flags, "restore", p.path("letter"))...)
	out, err := p.command(append(flags, "restore", p.path("letter"), "--to", "-")...).Output()
	if err != nil || string(out) != "june" || p.Read("letter") != "june" {
		t.Errorf("restore prints %q, %v, and writes %q", out, err, p.Read("letter"))
	}
	wantOnlyFiles(t, p.home, "letter", "tmp")
	testfiles.WantEqual(t, testfiles.Describe(t, old.home), before)

	p.run(exitOK, append(flags, "recover", "--yes")...)
	p.wantOutput("for a computer that is not set up", exitUsage, append(flags, "find", "letter")...)
}

// A pasted hint opens the same backups, without a question.
func TestReadOnlyHints(t *testing.T) {
	need.Slow(t)
	old := withAlbum(t)
	old.run(exitOK, "backup")
	old.deletePhotos(5)
	old.run(exitOK, "backup")

	p, flags := newReadOnlyUser(t), []string{"--target", old.path("target"), "--paper-key", old.path("key")}
	p.runHint(p.run(exitOK, append(flags, "find", p.path(album))...))
	p.wantFile(album+"/0.jpg", "photo 0")
	p.runHint(p.wantGap("were deleted", exitIncomplete, append(flags, "restore", p.path(album), "--to", p.path("out"))...))
	p.wantFile("out/my album/0.jpg", "photo 0")
}

// The user may close the terminal instead of pressing Ctrl-C.
func TestReadOnlyEndsWithTerminal(t *testing.T) {
	old, p := newSetUpUser(t), newReadOnlyUser(t)
	old.saveLetter("dear")
	cmd := p.command("web", "--print", "--target", old.path("target"), "--paper-key", old.home+".key")
	out, err := cmd.StdoutPipe()
	testfiles.Must(t, err)

	// A child keeps an ignored signal ignored, for example under nohup. A handled signal gets its default back.
	handled := make(chan os.Signal, 1)
	signal.Notify(handled, syscall.SIGHUP)
	defer signal.Stop(handled)
	testfiles.Must(t, cmd.Start())
	_, err = bufio.NewReader(out).ReadString('\n')
	testfiles.Must(t, err)

	testfiles.Must(t, cmd.Process.Signal(syscall.SIGHUP))
	testfiles.Must(t, cmd.Wait())
	wantOnlyFiles(t, p.home, "tmp")
}

// The home folder in the backup contains coffer's settings and access keys. They stay there.
func TestReadOnlyRestoresNoSecrets(t *testing.T) {
	old, p := newSetUpUser(t), newTestUser(t)
	old.write(".config/coffer/secrets/bucket.secret-key", "secret")
	old.saveLetter("dear")
	p.run(exitOK, "restore", p.home, "--target", old.path("target"), "--paper-key", old.home+".key")
	wantOnlyFiles(t, p.path(".config"), "coffer")
}

func TestReadOnlyNeedsKey(t *testing.T) {
	p := newReadOnlyUser(t)
	commands := [][]string{{"restore", "letter"}, {"find", "letter"}, {"history"}, {"mount", "dir"}}

	// For an ordinary user, "coffer web" opens the wizard instead.
	if os.Geteuid() == 0 {
		commands = append(commands, []string{"web"})
	}
	for _, args := range commands {
		got := p.run(exitNoBackups, args...)
		if !strings.Contains(got, "--paper-key FILE") || !strings.Contains(got, "coffer recover") {
			t.Errorf("coffer %s prints %s", args[0], got)
		}
	}
	wantOnlyFiles(t, p.home, "tmp")
}

// A read-only session finds the disk, and asks for the key. Afterwards, the machine can get backups of its own.
func TestReadOnlyAsksForKey(t *testing.T) {
	need.Slow(t)
	disk, old, key := testuser.PlugIn(t, "Backup"), newTestUser(t), filepath.Join(t.TempDir(), "key")
	old.run(exitOK, "setup", "--yes", "--target", disk.Path, "--paper-key", key)
	old.saveLetter("dear")
	paper := keyring.Paper(old.open().Ring.Key())

	p := newReadOnlyUser(t)
	s := p.startTerminal("find", "letter")
	s.ExpectMatch(`only reads your backups(?s:.*)Found backups of ".+" on "Backup"`)
	s.Converse(titleUnlockMethod, paper[0], "Line 2: ", paper[1], "Line 3: ", paper[2], "Line 4: ", paper[3], titleWasStolen, "n")
	s.ExpectMatch("~/letter +1 version")
	s.ExpectExit(exitOK)
	wantOnlyFiles(t, p.home, "tmp")
	p.run(exitOK, "setup", "--yes", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key"))
}

// The access keys come from the vault's metadata, or from the user. None of them stays.
func TestReadOnlyBuckets(t *testing.T) {
	need.Slow(t)
	minio, v, old := testminio.Start(t), testvault.New(t, 1), newInProcessUser(t)
	old.env = map[string]string{"AWS_ACCESS_KEY_ID": minio.Access, "AWS_SECRET_ACCESS_KEY": minio.Secret}
	card := old.setUp(v, minio.Endpoint+"/first")
	old.coffer(exitOK, "target", "add", minio.Endpoint+"/second")
	old.coffer(exitOK, "backup")
	old.coffer(exitOK, "friends") // updates the metadata, as the service does every hour

	c := newInProcessUser(t)
	flags := []string{"--card", old.write("card", card), "--password-file", old.write("password", vaultPassword)}
	c.coffer(exitOK, append(flags, "restore", filepath.Join(c.home, "Recipes"))...)
	c.wantTestFile()
	if got := old.coffer(exitOK, "friends"); strings.Contains(got, "!") {
		t.Errorf("the old machine has noticed the read-only session: %s", got)
	}

	c.env = old.env
	c.coffer(exitOK, append(flags, "find", "cake", "--target", minio.Endpoint+"/second")...)
	wantOnlyFiles(t, c.home, "Recipes", "Recipes/cake.md")
}

// After a theft, a read-only session ignores the attacker's backups, and reads the deleted ones without reviving them.
func TestReadOnlyAfterTheft(t *testing.T) {
	old := newSetUpUser(t)
	old.saveLetter("dear")
	backdate(t, old.path("target"))
	old.run(exitOK, append([]string{"forget", "--yes"}, old.backupIDs("target")...)...)
	old.saveLetter("forged")
	before := testfiles.Describe(t, old.path("target"))

	p := newReadOnlyUser(t)
	p.run(exitOK, "restore", p.path("letter"), "--target", old.path("target"), "--paper-key", old.home+".key", "--as-of", "yesterday")
	if got := p.Read("letter"); got != "dear" {
		t.Errorf("the letter is %q", got)
	}
	testfiles.WantEqual(t, testfiles.Describe(t, old.path("target")), before)
}

// An old paper key does not open the latest backups, so a read-only session is reported as incomplete.
func TestReadOnlyWithReplacedKey(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.saveLetter("january")
	old.replaceKey()
	old.saveLetter("june")

	p := newReadOnlyUser(t)
	for _, command := range []string{"restore", "find", "history"} {
		got := p.run(exitIncomplete, command, p.path("letter"), "--target", old.path("target"), "--paper-key", old.home+".key")
		if strings.Count(got, "! This key was replaced today") != 1 || strings.Contains(got, "✓") {
			t.Errorf("coffer %s prints %s", command, got)
		}
	}
}

func TestReadOnlyMount(t *testing.T) {
	need.FUSE(t)
	need.Programs(t, "fusermount3")
	old, p, dir := newSetUpUser(t), newReadOnlyUser(t), t.TempDir()
	old.saveLetter("dear")
	s := p.startTerminal("mount", dir, "--target", old.path("target"), "--paper-key", old.home+".key")
	s.Converse(titleWasStolen, "n")
	s.ExpectMatch("Ctrl-C unmounts them")
	got, err := os.ReadFile(filepath.Join(dir, "latest/letter"))
	s.Interrupt()
	s.ExpectExit(exitOK)
	if err != nil || string(got) != "dear" {
		t.Errorf("got %q, %v", got, err)
	}
	wantOnlyFiles(t, p.home, "tmp")
}

// A read-only session's web UI browses and restores. It has no other views, and the key is never in a file.
func TestReadOnlyWebUI(t *testing.T) {
	old, p := newSetUpUser(t), newReadOnlyUser(t)
	old.saveLetter("dear")
	s := p.startTerminal("web", "--print", "--target", old.path("target"), "--paper-key", old.home+".key")
	s.Converse(titleWasStolen, "n")
	link := s.ExpectMatch(`http://coffer-\w+\.localhost:(\d+)/login#(\w+)\r\n`)

	jar, err := cookiejar.New(nil)
	testfiles.Must(t, err)
	browser := &http.Client{Jar: jar}
	base := "http://127.0.0.1:" + link[1]
	request := func(method, path string, status int) string {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, base+path, nil)
		testfiles.Must(t, err)
		answer, err := browser.Do(r)
		testfiles.Must(t, err)
		defer answer.Body.Close()
		body, err := io.ReadAll(answer.Body)
		if err != nil || answer.StatusCode != status {
			t.Fatalf("%s %s: status %d, %v\n%s", method, path, answer.StatusCode, err, body)
		}
		return string(body)
	}

	request("GET", "/files", http.StatusUnauthorized)
	answer, err := browser.PostForm(base+"/login", url.Values{"token": {link[2]}})
	testfiles.Must(t, err)
	testfiles.Must(t, answer.Body.Close())
	base = strings.TrimSuffix(answer.Request.URL.String(), "/files")
	if got := request("GET", "/", http.StatusOK); !strings.Contains(got, "Search by name") || strings.Contains(got, "/settings") {
		t.Errorf("the first view is %s", got)
	}
	request("POST", "/files?path=~/letter", http.StatusOK)
	testuser.Eventually(t, "the restore", func() bool {
		return strings.Contains(request("GET", "/files/result", http.StatusOK), "letter is back")
	})
	request("GET", "/files/back?path=~", http.StatusNotFound)
	if got := p.Read("letter"); got != "dear" {
		t.Errorf("the letter is %q", got)
	}
	request("GET", "/settings", http.StatusNotFound)
	request("POST", "/flow/start", http.StatusNotFound)
	request("POST", "/backup", http.StatusNotFound)
	line := keyring.Paper(old.open().Ring.Key())[0]
	testuser.Shell(t, p.home, "! grep -r "+line+" .")

	s.Interrupt()
	s.ExpectExit(exitOK)
	wantOnlyFiles(t, p.home, "letter", "tmp")
}

func TestReadOnlyAsksBeforeCommandOfBackup(t *testing.T) {
	owner := newSetUpUser(t)
	dump := t.TempDir() + "/db.sql"
	owner.run(exitOK, "add", "--as", dump, "--", "sh", "-c", "touch ~/ran; echo pg_dumpall --clean --if-exists")
	owner.run(exitOK, "backup")

	p := newTestUser(t)
	p.wantOutput("answer with --yes", exitUsage,
		"load", dump, "--target", owner.path("target"), "--paper-key", owner.home+".key")
	p.wantNoFile("ran")
}

// With an old paper key, a restore names both the deletion and the new key.
func TestReadOnlyReportsDeletionWithReplacedKey(t *testing.T) {
	old := withPhotos(t)
	old.deleteAlbum()
	old.replaceKey()

	p := newReadOnlyUser(t)
	out := p.wantGap("This key was replaced today", exitIncomplete, "restore", p.path("files"), "--to", p.path("out"),
		"--target", old.path("target"), "--paper-key", old.path("key"))
	if !strings.Contains(out, "12 files that ~/files had today") {
		t.Errorf("the deletion is not reported:\n%s", out)
	}
}

// From the same disk, the CLI, the web UI and coffer-restore restore the same files and report the same shortfalls.
func TestRestoreFrontEndsAgree(t *testing.T) {
	need.Slow(t)
	old := withPhotos(t)
	old.deleteAlbum()
	old.write("files/letter", "dear")
	old.run(exitOK, "backup")

	// The video is in a pack of its own, of which the middle is destroyed.
	old.write("files/video", string(noiseOf(1, 300_000)))
	old.run(exitOK, "backup")
	old.removeParity("target")
	old.Sh(`dd if=/dev/zero of="$(ls -S target/repo/*/packs/*/* | head -1)" bs=100 seek=1500 count=1 conv=notrunc status=none`)
	backups := []string{"--target", old.path("target"), "--paper-key", old.path("key")}

	cli := newReadOnlyUser(t)
	byCLI := cli.run(exitDamaged, append([]string{"restore", cli.path("files")}, backups...)...)
	want := testfiles.Describe(t, cli.path("files"))
	cli.wantFile("files/letter", "dear")
	cli.wantNoFile("files/video")

	browser := newReadOnlyUser(t)
	session := browser.startTerminal(append([]string{"web", "--print"}, backups...)...)
	session.Converse(titleWasStolen, "n")
	link := session.ExpectMatch(`http://coffer-\w+\.localhost:(\d+)/login#(\w+)\r\n`)
	jar, err := cookiejar.New(nil)
	testfiles.Must(t, err)
	client := &http.Client{Jar: jar}
	start, err := client.PostForm("http://127.0.0.1:"+link[1]+"/login", url.Values{"token": {link[2]}})
	testfiles.Must(t, err)
	defer start.Body.Close()
	result, err := client.PostForm(start.Request.URL.String(), url.Values{"path": {"~/files"}})
	testfiles.Must(t, err)
	defer result.Body.Close()
	var byWeb []byte
	testuser.Eventually(t, "the end of the restore", func() bool {
		page, err := client.Get(result.Request.URL.String())
		testfiles.Must(t, err)
		defer page.Body.Close()
		byWeb, err = io.ReadAll(page.Body)
		testfiles.Must(t, err)
		return !strings.Contains(string(byWeb), "data-live")
	})
	testfiles.WantEqual(t, testfiles.Describe(t, browser.path("files")), want)

	heir := newReadOnlyUser(t)
	byProgram, _, status := heir.Run("coffer-restore", "-from", old.path("target"), "-paper-key", old.path("key"), heir.path("out"))
	restored, err := filepath.Glob(heir.path("out/*", old.path("files")))
	if err != nil || len(restored) != 1 || status == 0 {
		t.Fatalf("coffer-restore has exited with %d and written %q, %v:\n%s", status, restored, err, byProgram)
	}
	testfiles.WantEqual(t, testfiles.Describe(t, restored[0]), want)

	deleted := regexp.MustCompile(`12 files that ~/files had today \d\d:\d\d were deleted\.`)
	for name, said := range map[string]string{"the CLI": byCLI, "the web UI": string(byWeb), "coffer-restore": byProgram} {
		if !deleted.MatchString(said) || !strings.Contains(said, "files/video") {
			t.Errorf("%s does not report the album and the video:\n%s", name, said)
		}
	}
}
