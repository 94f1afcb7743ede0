//go:build !js

package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/policy"
	"coffer/backup/snapshot"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/upstream"
	"coffer/upstream/folder"
	"coffer/vault/client"
)

func TestMain(m *testing.M) { testuser.Main(m, "coffer-restore", main) }

// A person types the password where the paper key is expected, then an old paper key, and then gives up.
func TestInteractiveKeyEntry(t *testing.T) {
	disk := t.TempDir()
	b, err := folder.Create(disk)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	card, err := client.ParseCard("127.0.0.1:1 7521-CE1D-1GXJ-3HNY")
	keys := seal.NewKey().Repository(seal.NewID())
	_, e := keyring.SyncProfile(t.Context(), b, keys, keyring.NewProfile(keys, "vm", time.Now()))
	err = errors.Join(err, e, keyring.SaveCard(t.Context(), keyring.Repository(b, keys.RepositoryID()), card, "coffer recover"))
	if err != nil {
		t.Fatal(err)
	}
	start := func() *testuser.Terminal {
		s := testuser.New(t).StartTerminal("coffer-restore", "-from", disk)
		s.ExpectMatch("How can you open the backups(?s:.*)3  My password(?s:.*)> ")
		return s
	}
	s := start()
	s.SendLine("correct horse")
	s.ExpectMatch("✗ (?s:.*)> ")
	s.SendLine("3")
	s.ExpectMatch("Is your server switched on(?s:.*)none responds at 127.0.0.1:1")
	s = start()
	for _, line := range keyring.Paper(seal.NewKey()) {
		s.SendLine(line)
	}
	s.ExpectMatch("✗ This key does not open these backups(?s:.*)Line 1: ")
	s = start()
	s.Interrupt()
	s.ExpectExit(-1) // killed by the signal
}

// A machine replaces a lost one and takes its name. Then the lost machine is found, and makes backups again. The
// program restores the files of both.
func TestMachinesWithSameName(t *testing.T) {
	b, err := folder.Create(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	key, files := seal.NewKey(), t.TempDir()
	keys := key.Repository(seal.NewID())
	machine := func(state string) *backup.Repo {
		r, err := backup.Open(backup.Config{Backend: keyring.Repository(b, keys.RepositoryID()), Keys: keys, StateDir: state})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	save := func(r *backup.Repo, text string) *snapshot.Snapshot {
		if err := os.WriteFile(filepath.Join(files, "letter"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		s, _, err := r.Backup(t.Context(), backup.BackupOptions{Source: "files", Path: files, Host: "vm"})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	state := t.TempDir()
	old, heir := machine(t.TempDir()), machine(state)
	last := save(old, "dear")
	testfiles.Must(t, snapshot.BecomeSuccessor(state, last, time.Time{}))
	testfiles.Must(t, heir.RaiseWatermarks(snapshot.Succession{}.With(last)))
	save(heir, "dear Anna")
	save(old, "dea")

	to := t.TempDir()
	screen, err := os.Create(filepath.Join(t.TempDir(), "screen"))
	if err != nil {
		t.Fatal(err)
	}
	defer screen.Close()
	terminal := os.Stdout
	os.Stdout = screen
	list, err := openBackups(t.Context(), b, key)
	err = errors.Join(err, (&restorer{interactive: true}).restore(t.Context(), list, to))
	os.Stdout = terminal
	if err != nil {
		t.Fatal(err)
	}
	if shown, err := os.ReadFile(screen.Name()); err != nil || !strings.Contains(string(shown), "1 file, 9 B restored so far") {
		t.Errorf("the terminal shows no progress: %q, %v", shown, err)
	}
	for host, want := range map[string]string{"vm": "dear Anna", "vm 2": "dea"} {
		if got, err := os.ReadFile(filepath.Join(to, host, files, "letter")); err != nil || string(got) != want {
			t.Errorf("%s: got %q, %v, want %q", host, got, err, want)
		}
	}
	if all, err := os.ReadDir(to); err != nil || len(all) != 2 {
		t.Errorf("restored %v, %v", all, err)
	}
}

// If the card on the disk is damaged, the paper key still opens the backups.
func TestDamagedCard(t *testing.T) {
	b, err := folder.Create(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	key := seal.NewKey()
	keys := key.Repository(seal.NewID())
	_, err = keyring.SyncProfile(t.Context(), b, keys, keyring.NewProfile(keys, "vm", time.Now()))
	testfiles.Must(t, err)
	_, err = b.Put(t.Context(), keyring.Folder(keys.RepositoryID())+"card.txt", strings.NewReader("?"), 1, upstream.PutOptions{})
	testfiles.Must(t, err)

	r := restorer{in: bufio.NewScanner(strings.NewReader(keyring.PaperText(key)))}
	public, e := keyring.ReadPublic(t.Context(), b)
	if got, err := r.keys(t.Context(), b, public, ""); err != nil || e != nil || !got[0].Equal(key) {
		t.Errorf("the paper key: %v, %v", err, e)
	}
}

// Without backups, the program says how to name their folder. Its help explains all arguments.
func TestHelp(t *testing.T) {
	for want, args := range map[string][]string{"with -from FOLDER": {"-from", t.TempDir()}, "coffer-restore [flags] [DIR]": {"-help"}} {
		if out, errOut, _ := testuser.New(t).Run("coffer-restore", args...); !strings.Contains(out+errOut, want) {
			t.Errorf("%s: got %s, want %s", args, out+errOut, want)
		}
	}
}

// Backups with an older key fill the gaps of the newer key, but do not displace its backups.
func TestOlderKeys(t *testing.T) {
	b, err := folder.Create(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	newer, err := backup.Open(backup.Config{Backend: b, Keys: seal.NewKey().Keys(seal.NewID()), StateDir: t.TempDir()})
	testfiles.Must(t, err)
	model, _, err := newer.Backup(t.Context(), backup.BackupOptions{Source: "files", Path: t.TempDir(), Host: "vm"})
	testfiles.Must(t, err)

	// The older repository is another handle to the same data, so that the model's directory can be read.
	repos := []*backup.Repo{newer, {Manager: newer.Manager, Browser: newer.Browser}}
	for want, days := range map[string][2][]int{
		"vm old 5 ":            {nil, {1, 2, -5}}, // a negative day is an incomplete backup
		"vm old 3 ":            {{-4}, {1, 3}},
		"vm new 5 ":            {{4, -5}, {1, 3}},
		"vm new 2 vm 2 old 9 ": {{2}, {1, 8, 9}},
	} {
		var all []policy.Backup
		for age, repo := range repos {
			for _, day := range days[age] {
				s := *model
				s.Time = time.Date(2026, 1, max(day, -day), 0, 0, 0, 0, time.UTC)
				s.Incomplete = day < 0
				all = append(all, policy.Backup{Snapshot: &s, LocalDir: s.Path, Repo: repo, KeyAge: age})
			}
		}

		var c diskContents
		c.addMachines(t.Context(), all, nil)
		got := ""
		for _, s := range c.saved {
			got += s.machine + map[bool]string{true: " new", false: " old"}[s.repo == newer] + s.Time.Format(" 2 ")
		}
		if got != want {
			t.Errorf("%v: got %s, want %s", days, got, want)
		}
		if warned := strings.Contains(fmt.Sprint(c.gaps), "older key"); warned != (len(c.saved) > 1) {
			t.Errorf("%v: the gaps are %q", days, c.gaps)
		}
	}
}

func TestRenamedMachine(t *testing.T) {
	repo, _ := newRepository(t, t.TempDir())
	home := t.TempDir()
	var all []policy.Backup
	for _, host := range []string{"laptop", "desktop"} {
		testfiles.Write(t, home, "letter", host)
		s, _, err := repo.Backup(t.Context(), backup.BackupOptions{Source: "~", Path: home, Host: host})
		testfiles.Must(t, err)
		all = append(all, policy.Backup{Snapshot: s, LocalDir: s.Path, Repo: repo})
	}

	var c diskContents
	c.addMachines(t.Context(), all, nil)
	if len(c.saved) != 1 || c.saved[0].Host != "desktop" {
		t.Errorf("got %+v, want the backup under the new name", c.saved)
	}
}

// An attacker with the old key can date a backup of an enclosing folder before the owner's last one. Its files must not be
// mixed with the owner's.
func TestForgedEnclosingFolder(t *testing.T) {
	newer, _ := newRepository(t, t.TempDir())
	older := &backup.Repo{Manager: newer.Manager, Browser: newer.Browser}
	home := t.TempDir()
	testfiles.Write(t, home, "docs/letter", "dear")

	var all []policy.Backup
	for _, b := range []struct {
		repo   *backup.Repo
		keyAge int
		path   string
	}{{older, 1, home}, {newer, 0, filepath.Join(home, "docs")}} {
		s, _, err := newer.Backup(t.Context(), backup.BackupOptions{Source: b.path, Path: b.path, Host: "pc"})
		testfiles.Must(t, err)
		all = append(all, policy.Backup{Snapshot: s, LocalDir: s.Path, Repo: b.repo, KeyAge: b.keyAge})
	}

	var c diskContents
	c.addMachines(t.Context(), all, nil)
	got := make(map[string]*backup.Repo)
	for _, s := range c.saved {
		got[s.machine] = s.repo
	}
	if len(c.saved) != 2 || got["pc"] != newer || got["pc 2"] != older {
		t.Errorf("the folders are restored as %v", got)
	}
}

// A backup with an older key may be forged, so it never gets into the folder of a backup with a newer key.
func TestOlderKeyGetsSeparateFolder(t *testing.T) {
	const newer, older = 1, 2
	of := func(lineage int, source, path string) savedFolder {
		return savedFolder{Snapshot: &snapshot.Snapshot{Host: "pc", Source: source, Path: path}, lineage: lineage,
			machine: "pc"}
	}
	list := []savedFolder{of(newer, "home", "/home"), of(newer, "dump", "/home/app"),
		of(older, "invented", "/home/bin"), of(older, "srv", "/srv")}
	numberCollidingMachines(list)
	for i, want := range []string{"pc", "pc", "pc 2", "pc"} {
		if list[i].machine != want {
			t.Errorf("%s is restored as %q, want %q", list[i].Source, list[i].machine, want)
		}
	}
}

// newRepository creates a repository in the folder disk, and returns it with its key.
func newRepository(t *testing.T, disk string) (*backup.Repo, seal.Key) {
	t.Helper()
	b, err := folder.Create(disk)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })

	key := seal.NewKey()
	keys := key.Repository(seal.NewID())
	repo, err := backup.Open(backup.Config{Backend: keyring.Repository(b, keys.RepositoryID()), Keys: keys, StateDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	return repo, key
}

// An heir types a folder with "~", adds a line to a letter, and runs the program again.
func TestSecondRun(t *testing.T) {
	disk, files := t.TempDir(), t.TempDir()
	repo, key := newRepository(t, disk)
	testuser.Shell(t, files, "echo dear >letter")
	if _, _, err := repo.Backup(t.Context(), backup.BackupOptions{Source: files, Path: files, Host: "vm"}); err != nil {
		t.Fatal(err)
	}

	m := testuser.New(t)
	m.Write("key", keyring.PaperText(key))
	run := func() string {
		out, _, _ := m.Pipe("~/My copy\n", "coffer-restore", "-from", disk, "-paper-key", m.Path("key"))
		return out
	}
	restored := filepath.Join("My copy", "vm", files)
	if out := run(); !strings.Contains(out, "Restored to "+m.Path(restored)+"\n") {
		t.Fatalf("the first run prints\n%s", out)
	}

	m.Append(filepath.Join(restored, "letter"), "my answer")
	want := "! 1 file here differed from the backup and moved to " + m.Path(restored, "Replaced")
	if out := run(); !strings.Contains(out, want) {
		t.Errorf("want %q in\n%s", want, out)
	}
}

// The outer folder has a newer version of a file than the inner one. A third folder has no backup.
func TestNestedFolders(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	disk, outer, to := t.TempDir(), t.TempDir(), t.TempDir()
	inner := filepath.Join(outer, "work")
	repo, key := newRepository(t, disk)

	save := func(path, thesis string) {
		must(os.MkdirAll(inner, 0o700))
		must(os.WriteFile(filepath.Join(inner, "thesis"), []byte(thesis), 0o600))
		_, _, err := repo.Backup(t.Context(), backup.BackupOptions{Source: path, Path: path, Host: "vm", Sources: []string{outer, inner, "/srv"}})
		must(err)
	}
	save(inner, "january")
	save(outer, "june")

	paper := filepath.Join(t.TempDir(), "key")
	must(os.WriteFile(paper, []byte(keyring.PaperText(key)), 0o600))
	out, _, status := testuser.New(t).Run("coffer-restore", "-from", disk, "-paper-key", paper, to)
	for _, want := range []string{"! A later backup has newer versions of 1 file.", "! /srv has no backup"} {
		if !strings.Contains(out, want) || strings.Contains(out, "✓") || status == 0 {
			t.Errorf("status %d, want %q and no success message in\n%s", status, want, out)
		}
	}
	for dir, want := range map[string]string{"vm": "january", "Newer files/vm": "june"} {
		got, err := os.ReadFile(filepath.Join(to, dir, inner, "thesis"))
		if err != nil || string(got) != want {
			t.Errorf("%s: got %q, %v, want %q", dir, got, err, want)
		}
	}
}

func TestEarlierFilesStayInDestination(t *testing.T) {
	disk, home, to := t.TempDir(), t.TempDir(), t.TempDir()
	sources := []string{filepath.Join(home, "docs"), filepath.Join(home, "docs", "photos")}
	repo, key := newRepository(t, disk)
	for _, script := range []string{
		`mkdir docs big; ln -s "$PWD/big" docs/photos; for i in $(seq 14) kept; do echo $i >docs/$i; echo $i >big/$i; done`,
		"rm docs/[0-9]* big/[0-9]*",
	} {
		testuser.Shell(t, home, script)
		for _, path := range sources {
			_, _, err := repo.Backup(t.Context(), backup.BackupOptions{Source: path, Path: path, Host: "vm", Sources: sources})
			testfiles.Must(t, err)
		}
	}

	paper := filepath.Join(t.TempDir(), "key")
	testfiles.Must(t, os.WriteFile(paper, []byte(keyring.PaperText(key)), 0o600))
	out := testuser.New(t).Must("coffer-restore", "-from", disk, "-paper-key", paper, to)
	if files, err := os.ReadDir(filepath.Join(home, "big")); err != nil || len(files) != 1 {
		t.Errorf("the restore has followed the link: %v, %v", files, err)
	}
	if got, err := os.ReadFile(filepath.Join(to, "Earlier files 2", "vm", sources[1], "1")); string(got) != "1\n" {
		t.Errorf("got %q, %v after\n%s", got, err, out)
	}
}

// The owner has deleted an album, and nobody knows whether that was intended.
func TestLostFiles(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	disk, files, to := t.TempDir(), t.TempDir(), t.TempDir()
	repo, key := newRepository(t, disk)

	testfiles.Write(t, files, "notes", "one")
	for i := range 12 {
		testfiles.Write(t, files, fmt.Sprintf("album/%d.jpg", i), fmt.Sprint("photo ", i))
	}
	for range 2 {
		_, _, err := repo.Backup(t.Context(), backup.BackupOptions{Source: files, Path: files, Host: "vm"})
		must(err)
		must(os.RemoveAll(filepath.Join(files, "album")))
	}

	paper := filepath.Join(t.TempDir(), "key")
	must(os.WriteFile(paper, []byte(keyring.PaperText(key)), 0o600))
	out, _, _ := testuser.New(t).Run("coffer-restore", "-from", disk, "-paper-key", paper, to)
	got, err := os.ReadFile(filepath.Join(to, "Earlier files", "vm", files, "album/3.jpg"))
	if string(got) != "photo 3" || !strings.Contains(out, "! 12 files that "+filepath.Join(files, "album")+" had") {
		t.Errorf("got %q, %v after\n%s", got, err, out)
	}
}

// A laptop was replaced by one with another name. The heirs get one machine, and lose no file of the old one.
func TestReplacedMachine(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	disk, home, music, to := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
	backend, err := folder.Create(disk)
	must(err)
	defer backend.Close()

	key := seal.NewKey()
	keys := key.Repository(seal.NewID())
	save := func(state, host, path string) *snapshot.Snapshot {
		t.Helper()
		objects := keyring.Repository(backend, keys.RepositoryID())
		repo, err := backup.Open(backup.Config{Backend: objects, Keys: keys, StateDir: state})
		must(err)
		options := backup.BackupOptions{Source: path, Path: path, Host: host, Sources: []string{home, music}}
		s, _, err := repo.Backup(t.Context(), options)
		must(err)
		return s
	}

	oldState, newState := t.TempDir(), t.TempDir()
	testfiles.Write(t, music, "song", "la")
	testfiles.Write(t, home, "notes", "old")
	for i := range 12 {
		testfiles.Write(t, home, fmt.Sprintf("album/%d.jpg", i), fmt.Sprint("photo ", i))
	}
	save(oldState, "old-laptop", music)
	must(snapshot.BecomeSuccessor(newState, save(oldState, "old-laptop", home), time.Time{}))

	// The new laptop has never got the album, and has never saved the music.
	testfiles.Write(t, home, "notes", "newer")
	must(os.RemoveAll(filepath.Join(home, "album")))
	save(newState, "new-laptop", home)

	all, err := openBackups(t.Context(), backend, key)
	must(err)

	// The backup of the new laptop does not cover the old one's, because none of its files were restored.
	err = new(restorer).restore(t.Context(), all, to)
	if err == nil || !strings.Contains(err.Error(), "some may be missing or old") {
		t.Errorf("got %v, want a gap", err)
	}
	for file, want := range map[string]string{
		filepath.Join("Newer files", "new-laptop", home, "notes"):         "old",
		filepath.Join("new-laptop", home, "notes"):                        "newer",
		filepath.Join("new-laptop", music, "song"):                        "la",
		filepath.Join("Earlier files", "new-laptop", home, "album/3.jpg"): "photo 3",
	} {
		if got, err := os.ReadFile(filepath.Join(to, file)); string(got) != want {
			t.Errorf("%s: got %q, %v, want %q", file, got, err, want)
		}
	}
	if _, err := os.Stat(filepath.Join(to, "old-laptop")); err == nil {
		t.Error("the replaced laptop was restored, too")
	}
}

// The old laptop saved only its pictures. The new one saves its whole home, which has never had these pictures.
func TestFolderInsideThatOfSuccessor(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	disk, home, music, to := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
	pictures := filepath.Join(home, "Pictures")
	backend, err := folder.Create(disk)
	must(err)
	defer backend.Close()

	key := seal.NewKey()
	keys := key.Repository(seal.NewID())
	save := func(state, host, path string, sources ...string) *snapshot.Snapshot {
		t.Helper()
		repo, err := backup.Open(backup.Config{
			Backend: keyring.Repository(backend, keys.RepositoryID()), Keys: keys, StateDir: state,
		})
		must(err)
		s, _, err := repo.Backup(t.Context(), backup.BackupOptions{Source: path, Path: path, Host: host, Sources: sources})
		must(err)
		return s
	}

	oldState, newState := t.TempDir(), t.TempDir()
	testfiles.Write(t, music, "song", "la")
	testfiles.Write(t, pictures, "wedding.jpg", "old photo")
	save(oldState, "old-laptop", music, pictures, music)
	must(snapshot.BecomeSuccessor(newState, save(oldState, "old-laptop", pictures, pictures, music), time.Time{}))

	must(os.RemoveAll(pictures))
	testfiles.Write(t, pictures, "cat.jpg", "new photo")
	save(newState, "new-laptop", home, home, music)

	all, err := openBackups(t.Context(), backend, key)
	must(err)
	must(new(restorer).restore(t.Context(), all, to))
	for file, want := range map[string]string{
		filepath.Join("old-laptop", pictures, "wedding.jpg"): "old photo",
		filepath.Join("new-laptop", pictures, "cat.jpg"):     "new photo",
		filepath.Join("new-laptop", music, "song"):           "la",
	} {
		if got, err := os.ReadFile(filepath.Join(to, file)); string(got) != want {
			t.Errorf("%s: got %q, %v, want %q", file, got, err, want)
		}
	}
}

func TestNewerSnapshot(t *testing.T) {
	disk, files, to := t.TempDir(), t.TempDir(), t.TempDir()
	repo, key := newRepository(t, disk)
	testfiles.Write(t, files, "key", []byte(keyring.PaperText(key)))
	old, _, err := repo.Backup(t.Context(), backup.BackupOptions{Source: "files", Path: files, Host: "vm"})
	testfiles.Must(t, err)
	_, err = backuptest.WriteNewer(t.Context(), repo, old, backuptest.ReadVersion)
	testfiles.Must(t, err)

	paper := filepath.Join(files, "key")
	out, _, status := testuser.New(t).Run("coffer-restore", "-from", disk, "-paper-key", paper, to)
	const want = "✗ These are older files. The newest backup needs a newer coffer."
	if status != 1 || !strings.Contains(out, want) || strings.Contains(out, "✓") || strings.Contains(out, "damaged") {
		t.Errorf("status %d:\n%s", status, out)
	}
	_, err = os.Stat(filepath.Join(to, "vm", files, "key"))
	testfiles.Must(t, err)
}

// A disk that "target move" has replaced says so, until the machine uses it again.
func TestReplacedDisk(t *testing.T) {
	disk, files, state := t.TempDir(), t.TempDir(), t.TempDir()
	b, err := folder.Create(disk)
	testfiles.Must(t, err)
	defer b.Close()
	key := seal.NewKey()
	keys := key.Repository(seal.NewID())
	repo, err := backup.Open(backup.Config{Backend: keyring.Repository(b, keys.RepositoryID()), Keys: keys, StateDir: state})
	testfiles.Must(t, err)
	testfiles.Write(t, files, "key", []byte(keyring.PaperText(key)))

	backUp := func() *snapshot.Snapshot {
		s, _, err := repo.Backup(t.Context(), backup.BackupOptions{Source: "files", Path: files, Host: "vm"})
		testfiles.Must(t, err)
		return s
	}
	restore := func() (string, int) {
		out, _, status := testuser.New(t).Run("coffer-restore", "-from", disk, "-paper-key", filepath.Join(files, "key"), t.TempDir())
		return out, status
	}

	last := backUp()
	note := policy.MoveNote{Since: time.Now(), Place: "the disk Blue", Machines: []string{last.MachineID}, Order: last.Order()}
	testfiles.Must(t, keyring.AddMoveNote(t.Context(), b, keys, note))
	if out, status := restore(); status != 1 || !strings.Contains(out, "at the new place: the disk Blue") || strings.Contains(out, "✓") {
		t.Errorf("status %d:\n%s", status, out)
	}

	testfiles.Write(t, files, "letter", "Dear Anna,")
	backUp()
	if out, status := restore(); status != 0 {
		t.Errorf("after a later backup, status %d:\n%s", status, out)
	}
}

// Another machine has backups only with the older key, and the copy of this key on the disk is damaged.
func TestDamagedOlderKey(t *testing.T) {
	b, err := folder.Create(t.TempDir())
	testfiles.Must(t, err)
	defer b.Close()

	target, older, newer := seal.NewID(), seal.NewKey(), seal.NewKey()
	for host, key := range map[string]seal.Key{"desktop": older, "laptop": newer} {
		keys := key.Repository(target)
		backend := keyring.Repository(b, keys.RepositoryID())
		repo, err := backup.Open(backup.Config{Backend: backend, Keys: keys, StateDir: t.TempDir()})
		testfiles.Must(t, err)
		_, _, err = repo.Backup(t.Context(), backup.BackupOptions{Source: host, Path: t.TempDir(), Host: host})
		testfiles.Must(t, err)
	}

	keys, secret := newer.Repository(target), older.Bytes()
	name := "older/" + older.Repository(target).RepositoryID().String()
	openWith := func(link []byte) diskContents {
		repo := keyring.Repository(b, keys.RepositoryID())
		_, err := repo.Put(t.Context(), name, bytes.NewReader(link), int64(len(link)), upstream.PutOptions{})
		testfiles.Must(t, err)
		found, err := openBackups(t.Context(), b, newer)
		testfiles.Must(t, err)
		return found
	}

	link := keys.Seal(name, append([]byte{0}, secret[:]...))
	if found := openWith(link); len(found.saved) != 2 || len(found.gaps) > 0 {
		t.Errorf("undamaged: %d folders, and the gaps %v", len(found.saved), found.gaps)
	}

	link[len(link)-1] ^= 1
	if found := openWith(link); len(found.saved) != 1 || len(found.gaps) != 1 {
		t.Errorf("damaged: %d folders, and the gaps %v", len(found.saved), found.gaps)
	}
}
