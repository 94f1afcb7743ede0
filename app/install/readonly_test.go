package install_test

import (
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/keyring"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

// A read-only session reads all targets, and changes neither them nor the machine.
func TestReadOnlySession(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.AddSecondTarget()
	old.SaveLetter("january")
	show := clitest.MakeOffline(t, old.Path("target"))
	old.Write("letter", "june")
	old.Coffer(cli.ExitTemporary, "backup")
	show()

	// Each other command would complete this copy, which lacks the hidden files.
	testfiles.Must(t, os.RemoveAll(old.Path("target/.coffer")))
	before := testfiles.Describe(t, old.Home)

	p, flags := clitest.NewReadOnlyUser(t), []string{"--target", old.Path("target"), "--paper-key", old.Home + ".key"}
	p.WantOutput("~/letter  2 versions", cli.ExitOK, append(flags, "find", "letter")...)
	p.WantOutput("files", cli.ExitOK, append(flags, "history")...)
	p.WantOutput("✓ letter is back", cli.ExitOK, append(flags, "restore", p.Path("letter"))...)
	out, err := p.Cmd(append(flags, "restore", p.Path("letter"), "--to", "-")...).Output()
	if err != nil || string(out) != "june" || p.Read("letter") != "june" {
		t.Errorf("restore prints %q, %v, and writes %q", out, err, p.Read("letter"))
	}
	clitest.WantOnlyFiles(t, p.Home, "letter", "tmp")
	testfiles.WantEqual(t, testfiles.Describe(t, old.Home), before)

	p.Coffer(cli.ExitOK, append(flags, "recover", "--yes")...)
	p.WantOutput("for a computer that is not set up", cli.ExitUsage, append(flags, "find", "letter")...)
}

// A pasted hint opens the same backups, without a question.
func TestReadOnlyHints(t *testing.T) {
	need.Slow(t)
	old := clitest.WithAlbum(t)
	old.Coffer(cli.ExitOK, "backup")
	old.DeletePhotos(5)
	old.Coffer(cli.ExitOK, "backup")

	p, flags := clitest.NewReadOnlyUser(t), []string{"--target", old.Path("target"), "--paper-key", old.Path("key")}
	p.RunHint(p.Coffer(cli.ExitOK, append(flags, "find", p.Path(clitest.Album))...))
	p.WantFile(clitest.Album+"/0.jpg", "photo 0")
	p.RunHint(p.WantGap("were deleted", cli.ExitIncomplete, append(flags, "restore", p.Path(clitest.Album), "--to", p.Path("out"))...))
	p.WantFile("out/my album/0.jpg", "photo 0")
}

// The home folder in the backup contains coffer's settings and access keys. They stay there.
func TestReadOnlyRestoresNoSecrets(t *testing.T) {
	old, p := clitest.NewSetUpUser(t), clitest.NewUser(t)
	old.Write(".config/coffer/secrets/bucket.secret-key", "secret")
	old.SaveLetter("dear")
	p.Coffer(cli.ExitOK, "restore", p.Home, "--target", old.Path("target"), "--paper-key", old.Home+".key")
	clitest.WantOnlyFiles(t, p.Path(".config"), "coffer")
}

func TestReadOnlyNeedsKey(t *testing.T) {
	p := clitest.NewReadOnlyUser(t)
	commands := [][]string{{"restore", "letter"}, {"find", "letter"}, {"history"}, {"mount", "dir"}}

	// For an ordinary user, "coffer web" opens the wizard instead.
	if os.Geteuid() == 0 {
		commands = append(commands, []string{"web"})
	}
	for _, args := range commands {
		got := p.Coffer(cli.ExitNoBackups, args...)
		if !strings.Contains(got, "--paper-key FILE") || !strings.Contains(got, "coffer recover") {
			t.Errorf("coffer %s prints %s", args[0], got)
		}
	}
	clitest.WantOnlyFiles(t, p.Home, "tmp")
}

// A read-only session finds the disk, and asks for the key. Afterwards, the machine can get backups of its own.
func TestReadOnlyAsksForKey(t *testing.T) {
	need.Slow(t)
	disk, old, key := testuser.PlugIn(t, "Backup"), clitest.NewUser(t), filepath.Join(t.TempDir(), "key")
	old.Coffer(cli.ExitOK, "setup", "--yes", "--target", disk.Path, "--paper-key", key)
	old.SaveLetter("dear")
	paper := keyring.Paper(old.Open().Ring.Key())

	p := clitest.NewReadOnlyUser(t)
	s := p.Terminal("find", "letter")
	s.ExpectMatch(`only reads your backups(?s:.*)Found backups of ".+" on "Backup"`)
	s.Converse(clitest.TitleUnlockMethod, paper[0], "Line 2: ", paper[1], "Line 3: ", paper[2], "Line 4: ", paper[3], clitest.TitleWasStolen, "n")
	s.ExpectMatch("~/letter +1 version")
	s.ExpectExit(cli.ExitOK)
	clitest.WantOnlyFiles(t, p.Home, "tmp")
	p.Coffer(cli.ExitOK, "setup", "--yes", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key"))
}

// The access keys come from the vault's metadata, or from the user. None of them stays.
func TestReadOnlyBuckets(t *testing.T) {
	need.Slow(t)
	minio, v, old := testminio.Start(t), testvault.New(t, 1), clitest.NewInProcessUser(t)
	old.Env = map[string]string{"AWS_ACCESS_KEY_ID": minio.Access, "AWS_SECRET_ACCESS_KEY": minio.Secret}
	card := old.SetUp(v, minio.Bucket(t, "first"))
	old.Coffer(cli.ExitOK, "target", "add", minio.Bucket(t, "second"))
	old.Coffer(cli.ExitOK, "backup")
	old.Coffer(cli.ExitOK, "friends") // updates the metadata, as the service does every hour

	c := clitest.NewInProcessUser(t)
	flags := []string{"--card", old.Write("card", card), "--password-file", old.Write("password", clitest.Password)}
	c.Coffer(cli.ExitOK, append(flags, "restore", filepath.Join(c.Home, "Recipes"))...)
	c.WantTestFile()
	if got := old.Coffer(cli.ExitOK, "friends"); strings.Contains(got, "!") {
		t.Errorf("the old machine has noticed the read-only session: %s", got)
	}

	c.Env = old.Env
	c.Coffer(cli.ExitOK, append(flags, "find", "cake", "--target", minio.Endpoint+"/second")...)
	clitest.WantOnlyFiles(t, c.Home, "Recipes", "Recipes/cake.md")
}

// After a theft, a read-only session ignores the attacker's backups, and reads the deleted ones without reviving them.
func TestReadOnlyAfterTheft(t *testing.T) {
	old := clitest.NewSetUpUser(t)
	old.SaveLetter("dear")
	clitest.Backdate(t, old.Path("target"))
	old.Coffer(cli.ExitOK, append([]string{"forget", "--yes"}, old.BackupIDs("target")...)...)
	old.SaveLetter("forged")
	before := testfiles.Describe(t, old.Path("target"))

	p := clitest.NewReadOnlyUser(t)
	p.Coffer(cli.ExitOK, "restore", p.Path("letter"), "--target", old.Path("target"), "--paper-key", old.Home+".key", "--as-of", "yesterday")
	if got := p.Read("letter"); got != "dear" {
		t.Errorf("the letter is %q", got)
	}
	testfiles.WantEqual(t, testfiles.Describe(t, old.Path("target")), before)
}

// An old paper key does not open the latest backups, so a read-only session is reported as incomplete.
func TestReadOnlyWithReplacedKey(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.SaveLetter("january")
	old.ReplaceKey()
	old.SaveLetter("june")

	p := clitest.NewReadOnlyUser(t)
	for _, command := range []string{"restore", "find", "history"} {
		got := p.Coffer(cli.ExitIncomplete, command, p.Path("letter"), "--target", old.Path("target"), "--paper-key", old.Home+".key")
		if strings.Count(got, "! This key was replaced today") != 1 || strings.Contains(got, "✓") {
			t.Errorf("coffer %s prints %s", command, got)
		}
	}
}

func TestReadOnlyAsksBeforeCommandOfBackup(t *testing.T) {
	owner := clitest.NewSetUpUser(t)
	dump := t.TempDir() + "/db.sql"
	owner.Coffer(cli.ExitOK, "add", "--as", dump, "--", "sh", "-c", "touch ~/ran; echo pg_dumpall --clean --if-exists")
	owner.Coffer(cli.ExitOK, "backup")

	p := clitest.NewUser(t)
	p.WantOutput("answer with --yes", cli.ExitUsage,
		"load", dump, "--target", owner.Path("target"), "--paper-key", owner.Home+".key")
	p.WantNoFile("ran")
}

// With an old paper key, a restore names both the deletion and the new key.
func TestReadOnlyReportsDeletionWithReplacedKey(t *testing.T) {
	old := clitest.WithPhotos(t)
	old.DeleteAlbum()
	old.ReplaceKey()

	p := clitest.NewReadOnlyUser(t)
	out := p.WantGap("This key was replaced today", cli.ExitIncomplete, "restore", p.Path("files"), "--to", p.Path("out"),
		"--target", old.Path("target"), "--paper-key", old.Path("key"))
	if !strings.Contains(out, "12 files that ~/files/album had today") {
		t.Errorf("the deletion is not reported:\n%s", out)
	}
}

// From the same disk, the CLI, the web UI and coffer-restore restore the same files and report the same shortfalls.
func TestRestoreFrontEndsAgree(t *testing.T) {
	need.Slow(t)
	old := clitest.WithPhotos(t)
	old.DeleteAlbum()
	old.Write("files/letter", "dear")
	old.Coffer(cli.ExitOK, "backup")

	// The video is in a pack of its own, of which the middle is destroyed.
	old.Write("files/video", string(clitest.NoiseOf(1, 300_000)))
	old.Coffer(cli.ExitOK, "backup")
	old.RemoveParity("target")
	old.Sh(`dd if=/dev/zero of="$(ls -S target/repo/*/packs/*/* | head -1)" bs=100 seek=1500 count=1 conv=notrunc status=none`)
	backups := []string{"--target", old.Path("target"), "--paper-key", old.Path("key")}

	terminal := clitest.NewReadOnlyUser(t)
	byCLI := terminal.Coffer(cli.ExitDamaged, append([]string{"restore", terminal.Path("files")}, backups...)...)
	want := testfiles.Describe(t, terminal.Path("files"))
	terminal.WantFile("files/letter", "dear")
	terminal.WantNoFile("files/video")

	browser := clitest.NewReadOnlyUser(t)
	session := browser.Terminal(append([]string{"web", "--print"}, backups...)...)
	session.Converse(clitest.TitleWasStolen, "n")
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
	testfiles.WantEqual(t, testfiles.Describe(t, browser.Path("files")), want)

	heir := clitest.NewReadOnlyUser(t)
	byProgram, _, status := heir.Run("coffer-restore", "-from", old.Path("target"), "-paper-key", old.Path("key"), heir.Path("out"))
	restored, err := filepath.Glob(heir.Path("out/*", old.Path("files")))
	if err != nil || len(restored) != 1 || status == 0 {
		t.Fatalf("coffer-restore has exited with %d and written %q, %v:\n%s", status, restored, err, byProgram)
	}
	testfiles.WantEqual(t, testfiles.Describe(t, restored[0]), want)

	deleted := regexp.MustCompile(`12 files that ~/files/album had today \d\d:\d\d were deleted\.`)
	for name, said := range map[string]string{"the CLI": byCLI, "the web UI": string(byWeb), "coffer-restore": byProgram} {
		if !deleted.MatchString(said) || !strings.Contains(said, "files/video") {
			t.Errorf("%s does not report the album and the video:\n%s", name, said)
		}
	}
}
