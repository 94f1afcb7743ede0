package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

// withSystemd lets the person's commands find a systemd whose systemctl runs a shell script.
func (p *person) withSystemd(systemctl string) *person {
	p.t.Helper()
	need.Mounts(p.t)
	dir := p.t.TempDir()
	testfiles.Must(p.t, os.WriteFile(filepath.Join(dir, "systemctl"), []byte("#!/bin/sh\n"+systemctl+"\n"), 0o700))
	p.env = append(p.env, "PATH="+dir+":"+os.Getenv("PATH"))
	p.Env = append(p.Env, "COFFER_NO_SYSTEMD=")

	const script = `mount -t tmpfs none /run && mkdir -p /run/systemd/system && shift && exec "$0" "$@"`
	p.Enter = []string{"unshare", "--mount", "sh", "-c", script, testuser.Program(p.t, "coffer")}
	return p
}

// in returns the same person for a subtest.
func (p *person) in(t *testing.T) *person { return &person{p.Machine, t, p.home, p.env} }

func (p *person) ring() keyring.State { return keyring.At(p.path(".local/state/coffer")).State() }

func (p *person) settings() *config.User {
	p.t.Helper()
	settings, err := config.LoadUser(p.path(".config/coffer/coffer.toml"))
	testfiles.Must(p.t, err)
	return settings
}

// summary describes the folders, the targets and the ways to the key. The key must open each target.
func (p *person) summary() string {
	p.t.Helper()
	var lines []string
	settings := p.settings()
	for _, f := range settings.Folders {
		lines = append(lines, "folder "+f.Name)
	}
	for _, t := range settings.Targets {
		_, err := setup.Look(p.t.Context(), t, p.ring().Own[0])
		testfiles.Must(p.t, err)
		lines = append(lines, "place "+t.Name)
	}
	for _, kind := range []string{keyring.MethodPaper, keyring.MethodPassword, keyring.MethodHeirs} {
		if p.ring().Profile.Has(kind) {
			lines = append(lines, "way "+kind)
		}
	}
	return strings.Join(lines, "\n")
}

// notepad is the paper on which a user writes secrets by hand.
type notepad struct {
	t     *testing.T
	lines map[string]string // by label
}

func newNotepad(t *testing.T) *notepad { return &notepad{t, make(map[string]string)} }

// answers reacts to all screens of a handwritten page. A secret must stay the same when it is shown again.
func (n *notepad) answers(s shown) reaction {
	for _, line := range s.Secret {
		if earlier, ok := n.lines[line.Label]; ok && earlier != line.Text && strings.HasPrefix(line.Label, "Line") {
			n.t.Errorf("%s differs from the line on the paper", line.Label)
		}
		n.lines[line.Label] = line.Text
	}
	if s.Choices != nil {
		return clicks("by hand")(s)
	}

	var typed ask.Answer
	for _, f := range s.Fields {
		for label, text := range n.lines {
			if strings.Contains(strings.ToLower(f.Label), strings.ToLower(label)) {
				typed = append(typed, text)
				break
			}
		}
	}
	return reaction{Answer: typed}
}

func (n *notepad) key() seal.Key {
	n.t.Helper()
	var lines []string
	for i := range keyring.PaperLines {
		lines = append(lines, n.lines[fmt.Sprint("Line ", i+1)])
	}
	key, err := keyring.ParsePaper(strings.Join(lines, "\n"))
	testfiles.Must(n.t, err)
	return key
}

// emptyFolder makes a folder for backups.
func emptyFolder(t *testing.T, name string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), name)
	testfiles.Must(t, os.Mkdir(dir, 0o700))
	return dir
}

// setupAt returns the answers of a person who backs up all files to a folder, and writes the sheet by hand.
func setupAt(folder string, pad *notepad) script {
	return script{
		"What should coffer back up?": clicks("All my files"),
		whereTo:                       clicks("A folder"),
		"A folder":                    enters(folder),
		"":                            pad.answers,
	}
}

// A beginner chooses her disk, and meets no password, no card, no technical word and no command.
func TestSetupOfBeginner(t *testing.T) {
	disk := testuser.PlugIn(t, "Backup")
	straight := everyWay(t, func(t *testing.T) trial {
		testfiles.Must(t, os.RemoveAll(filepath.Join(disk.Path, "coffer")))
		p := newPerson(t).withSystemd("")
		p.write("Recipes/cake.md", "butter")
		pad := newNotepad(t)
		sc := setupAt("", pad)
		sc[whereTo] = clicks("Backup")

		return trial{person: p, args: []string{"setup"}, script: sc, end: func(*flowRun) string {
			if !pad.key().Equal(p.ring().Own[0]) {
				t.Error("the paper has another key")
			}
			return p.summary()
		}}
	}).ends(t, exitOK)

	words := straight.words()
	if found := jargon.FindString(words); found != "" || strings.Contains(words, "target") {
		t.Errorf("the setup says %q, or \"target\":\n%s", found, words)
	}
	if !strings.Contains(words, "Add a password") {
		t.Errorf("the setup offers no password:\n%s", words)
	}
	if !strings.Contains(straight.told(), "✓ coffer now runs automatically") {
		t.Errorf("the setup ends with\n%s", straight.told())
	}

	// The welcome screen and "Show my backups" are two more clicks.
	if len(straight.Screens) > 5 {
		t.Errorf("the setup needs too many clicks: %q", straight.titles())
	}
}

// The warnings of a beginner's setup name no command either.
func TestSetupWarnsPlainly(t *testing.T) {
	disk := testuser.PlugIn(t, "Small")
	large := newPerson(t).withSystemd("")
	testuser.Shell(t, large.home, "truncate -s 200000000 film")
	sc := setupAt("", newNotepad(t))
	sc[whereTo] = clicks("Small")
	small := large.flow(sc, "setup").ends(t, exitOK)
	isSmall := func(c ask.Choice) bool { return c.Name == "Small" && c.Warning == "too small" && c.Size > 0 }
	if s := small.Screens[1]; !slices.ContainsFunc(s.Choices, isSmall) || !strings.Contains(s.Text, "need 200 MB") {
		t.Errorf("the list of places is %+v", s)
	}

	disk.Unplug()
	near := newPerson(t).withSystemd("").flow(setupAt(t.TempDir(), newNotepad(t)), "setup").ends(t, exitOK)
	for want, run := range map[string]*flowRun{"may not fit": small, "is on the same disk": near} {
		if told := run.told(); !strings.Contains(told, want) || jargon.MatchString(told) {
			t.Errorf("want %q and no command in\n%s", want, told)
		}
	}
}

func TestSetupOfSomeFolders(t *testing.T) {
	everyWay(t, func(t *testing.T) trial {
		p := newPerson(t).withSystemd("")
		p.write("Recipes/Cakes/cake.md", "butter")
		p.write("Letters/ben.md", "hello")
		place := emptyFolder(t, "usb")
		sc := setupAt(place, newNotepad(t))
		sc["What should coffer back up?"] = clicks("Only some")
		sc["Which folders?"] = enters(p.path("Recipes"), p.path("Letters"), p.path("Recipes"), p.path("Recipes/Cakes"))

		return trial{person: p, args: []string{"setup"}, script: sc, to: "A folder", end: func(*flowRun) string {
			got := p.summary()
			if !strings.HasPrefix(got, "folder ~/Recipes\nfolder ~/Letters\nfolder ~/Recipes/Cakes\nplace usb\n") {
				t.Errorf("got %s", got)
			}
			if path := p.settings().Targets[0].Path; path != place {
				t.Errorf("the backups go to %s, want %s", path, place)
			}
			return got
		}}
	}).ends(t, exitOK)
}

// Without a running service there are no backups, so the setup is not finished.
func TestSetupWithoutService(t *testing.T) {
	for want, p := range map[string]*person{
		"has no systemd": newPerson(t),
		"did not start":  newPerson(t).withSystemd("echo The unit did not start.; exit 1"),
	} {
		run := p.flow(setupAt(t.TempDir(), newNotepad(t)), "setup").ends(t, exitIncomplete)
		if told := run.told(); !strings.Contains(told, want) || strings.Contains(told, "Ready") {
			t.Errorf("want %q in\n%s", want, told)
		}
	}
}

// The files are back, but the person must not believe that backups go on by themselves.
func TestRecoveryWithoutSystemd(t *testing.T) {
	old := ready(t)
	old.write("cake.md", "butter")
	old.run(exitOK, "backup")

	sc := script{"stolen?": clicks("No"), "Put ": clicks("Yes")}
	run := newPerson(t).flow(sc, "recover", "--target", old.path("target"), "--paper-key", old.home+".key")
	told := run.ends(t, exitOK).told()
	if !strings.Contains(told, "! This computer has no systemd") || strings.Contains(told, "Ready") {
		t.Errorf("want a warning in\n%s", told)
	}
}

// Each target that cannot work is refused before the sheet, at the question that has named it.
func TestSetupTestsTargetFirst(t *testing.T) {
	need.Mounts(t)
	p := newPerson(t)
	started := p.path("started")
	readOnly := t.TempDir()
	p.Must("mount", "-t", "tmpfs", "-o", "ro", "none", readOnly)
	t.Cleanup(func() { p.Must("umount", readOnly) })

	for _, tt := range []struct{ kind, place, want string }{
		{"A folder", p.path("missing"), "there is no"},
		{"A folder", readOnly, "cannot write"},
		{"A folder", "rclone::sftp,ssh=touch " + started + ":backups", "without options"},
		{"A cloud drive", "rclone:drive,ssh=touch " + started + ":backups", "without options"},
		{"A NAS", "https://s3.example.org/anna", "address of online storage"},
		{"A NAS", "nas", "An address looks like"},
	} {
		run := p.flow(script{
			"What should": clicks("All my files"),
			whereTo:       clicks(tt.kind),
			tt.kind:       inTurn(enters(tt.place), cancels),
		}, "setup").ends(t, exitInterrupted)
		if last := run.Screens[len(run.Screens)-1]; !strings.Contains(last.Mistake+last.Hint, tt.want) {
			t.Errorf("%s: want %q in\n%s", tt.place, tt.want, last.words())
		}
	}
	if _, err := os.Stat(started); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("an address has started a program: %v", err)
	}
}

// At a target with backups, the setup offers another target, or continues as a recovery.
func TestSetupFindsBackups(t *testing.T) {
	need.Slow(t)
	old := ready(t)
	old.write("cake.md", "butter")
	old.run(exitOK, "backup")
	const taken = "This place already has backups."

	elsewhere := newPerson(t).withSystemd("")
	sc := setupAt("", newNotepad(t))
	sc["A folder"] = inTurn(enters(old.path("target")), enters(emptyFolder(t, "usb")))
	sc[taken] = clicks("Choose another place")
	run := elsewhere.flow(sc, "setup").ends(t, exitOK)
	if run.Screens[3].Title != taken || !strings.Contains(elsewhere.summary(), "place usb") {
		t.Errorf("after %q, the settings are %s", run.titles(), elsewhere.summary())
	}

	pad := newNotepad(t)
	for i, line := range keyring.Paper(old.ring().Own[0]) {
		pad.lines[fmt.Sprint("Line ", i+1)] = line
	}
	sc = setupAt(old.path("target"), pad)
	sc[taken] = clicks("Get my files back")
	sc["How can you open"] = clicks("My recovery sheet")
	sc["stolen?"] = clicks("No")
	sc["Put "] = clicks("Yes")
	next := newPerson(t).withSystemd("")
	next.flow(sc, "setup").ends(t, exitOK)
	if next.Read("cake.md") != "butter" || !next.ring().Own[0].Equal(old.ring().Own[0]) || next.ring().Recovering {
		t.Error("the new computer does not continue the backups")
	}
}

// A thief may have the key that an unfinished recovery has left, so new backups must not use it.
func TestSetupAfterUnfinishedRecovery(t *testing.T) {
	need.Slow(t)
	old := ready(t)
	old.write("cake.md", "butter")
	old.run(exitOK, "backup")
	stolen := old.ring().Own[0]

	p := newPerson(t)
	stops := script{"stolen?": clicks("No"), "Put ": cancels}
	p.flow(stops, "recover", "--target", old.path("target"), "--paper-key", old.home+".key").ends(t, exitInterrupted)
	if !slices.ContainsFunc(p.ring().Own, stolen.Equal) {
		t.Fatal("the recovery has left no key")
	}

	p.run(exitOK, "setup", "--yes", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key"))
	if slices.ContainsFunc(p.ring().All(), stolen.Equal) {
		t.Error("the new setup has the key of the recovery")
	}
	p.write("bread.md", "flour")
	p.run(exitOK, "backup")
	p.sees("~/bread.md 1 version, last today …", "find", "bread")
}

// invitedBy returns the answers of a person who has an invitation.
func invitedBy(line string, pad *notepad) script {
	return script{
		"Make your recovery sheet": func(s shown) reaction {
			if r := clicks("Add a password")(s); r.Answer != nil {
				return r
			}
			return pad.answers(s)
		},
		"Enter your invitation": enters(line),
		"Choose a password":     enters(vaultPassword, vaultPassword),
		"":                      pad.answers,
	}
}

// triesOf tests the person's password, and says how many wrong tries the vault had counted before.
func triesOf(p *person, password string) string {
	p.t.Helper()
	v := keyring.Vault(p.path(".local/state/coffer"), p.ring().Own...)
	r, err := v.Check(p.t.Context())
	testfiles.Must(p.t, err)
	testfiles.Must(p.t, v.Try(p.t.Context(), password))
	return fmt.Sprint("\nwrong tries: ", r.Password.Guesses)
}

// cardAgain returns args until the person has a password. Then only the card is left to do.
func cardAgain(p *person, args ...string) func() []string {
	return func() []string {
		if p.ring().Profile.Has(keyring.MethodPassword) {
			return []string{"key", "print"}
		}
		return args
	}
}

func TestSetupWithInvitation(t *testing.T) {
	need.Slow(t)
	straight := everyWay(t, func(t *testing.T) trial {
		p := newPerson(t).withSystemd("")
		sc := invitedBy(testvault.New(t, 1).Invite(), newNotepad(t))
		sc["What should"] = clicks("All my files")
		sc[whereTo] = clicks("A folder")
		sc["A folder"] = enters(emptyFolder(t, "usb"))

		end := func(*flowRun) string { return p.summary() + triesOf(p, vaultPassword) }
		return trial{
			person: p, args: []string{"setup"}, script: sc,
			from: "Enter your invitation", again: cardAgain(p, "setup"), end: end,
		}
	}).ends(t, exitOK)

	straight.hides(t, vaultPassword)
	if slices.Contains(straight.titles(), "Put your card on paper") {
		t.Error("the setup asks for a second printout, although the disk holds the card")
	}
	at := slices.Index(straight.titles(), "Choose a password")
	if s := straight.Screens[at]; s.Back || len(s.Secret) != 1 || len(strings.Fields(s.Secret[0].Text)) != 6 {
		t.Errorf("the question for the password has Back, or proposes none: %+v", s)
	}
}

// withPassword returns a person who is set up, and has a password at a new vault.
func withPassword(t *testing.T) *person {
	p := ready(t)
	p.flow(invitedBy(testvault.New(t, 1).Invite(), newNotepad(t)), "page", "password").ends(t, exitOK)
	return p
}

// TestJoinFlow uses the line of an own server, because TestSetupWithInvitation has the line of a friend.
func TestJoinFlow(t *testing.T) {
	need.Slow(t)
	everyWay(t, func(t *testing.T) trial {
		p := ready(t)
		args := []string{"page", "friends", "join"}
		end := func(*flowRun) string { return p.summary() + triesOf(p, vaultPassword) }
		sc := invitedBy(testvault.New(t, 0).NewServer().Pairing().String(), newNotepad(t))
		return trial{person: p, args: args, script: sc, to: "Choose a password", end: end}
	}).ends(t, exitOK)
}

func TestPasswordFlow(t *testing.T) {
	need.Slow(t)
	p := withPassword(t)
	password := vaultPassword
	for _, choice := range []string{"remember", "Change"} {
		t.Run(choice, func(t *testing.T) {
			everyWay(t, func(t *testing.T) trial {
				if choice == "Change" {
					password += "-7"
				}
				sc := script{
					"Your password":     clicks(choice),
					"Do you remember":   enters(password),
					"Choose a password": enters(password, password),
					"":                  newNotepad(t).answers,
				}
				own := p.in(t)
				end := func(*flowRun) string { return triesOf(own, password) }
				return trial{person: own, args: []string{"page", "password"}, script: sc, end: end}
			}).ends(t, exitOK).hides(t, vaultPassword)
		})
	}
}

func TestPasswordMistakes(t *testing.T) {
	need.Slow(t)
	p := withPassword(t)
	run := p.flow(script{
		"Your password":   inTurn(clicks("new card"), clicks("Change"), clicks("remember")),
		"Make a new card": clicks("No"),
		"Choose a password": inTurn(enters("", ""), enters("secret", "secret"), enters(vaultPassword, "other"),
			func(shown) reaction { return reaction{Back: true} }),
		"Do you remember": inTurn(enters(""), enters("something else entirely")),
	}, "page", "password").ends(t, exitWrongKey)

	if s := run.Screens[slices.Index(run.titles(), "Choose a password")]; s.Grants == "" {
		t.Errorf("the service would not report %q", s.Title)
	}

	mistakes := slices.DeleteFunc(run.Screens, func(s shown) bool { return s.Mistake == "" })
	if len(mistakes) != 4 {
		t.Errorf("want an empty, a weak and a different password, and an empty try: %+v", mistakes)
	}
	if got := triesOf(p, vaultPassword); !strings.HasSuffix(got, ": 0") {
		t.Error(got)
	}

	// Cancel never interrupts a try.
	impatient := func(shown) reaction { return reaction{Answer: ask.Answer{vaultPassword}, ThenCancel: true} }
	p.flow(script{"Do you remember": impatient}, "password", "--try").ends(t, exitOK)
}

// The page's flows use the typed access key, and never the one in the environment of the service.
func TestTargetFlows(t *testing.T) {
	need.Slow(t)
	s3 := testminio.Start(t)
	buckets := 0
	addBucket := func(name string) script {
		buckets++
		address := fmt.Sprintf("%s/%s-%d", s3.Endpoint, name, buckets)
		return script{
			whereTo:          clicks("Online storage"),
			"Online storage": enters(address, s3.Access, s3.Secret),
			"":               new(printer).answers,
		}
	}
	wrongKeys := []string{"AWS_ACCESS_KEY_ID=wrong", "AWS_SECRET_ACCESS_KEY=wrong"}
	backsUp := func(p *person) func(*flowRun) string {
		return func(*flowRun) string {
			p.env = nil
			p.run(exitOK, "backup")
			p.sheetIs("")
			return fmt.Sprint(len(p.settings().Targets))
		}
	}

	t.Run("add", func(t *testing.T) {
		everyWay(t, func(t *testing.T) trial {
			p := ready(t)
			p.env = wrongKeys
			args := []string{"page", "target", "add"}

			// When the bucket is added, only the sheet is left to do.
			again := func() []string {
				if len(p.settings().Targets) == 2 {
					return []string{"key", "print"}
				}
				return args
			}
			return trial{
				person: p, args: args, script: addBucket("anna"),
				to: "Make your recovery sheet", again: again, end: backsUp(p),
			}
		}).ends(t, exitOK).hides(t, s3.Secret)
	})

	t.Run("edit", func(t *testing.T) {
		p := ready(t)
		p.flow(addBucket("first"), "page", "target", "add").ends(t, exitOK)
		p.flow(addBucket("second"), "page", "target", "add").ends(t, exitOK)
		everyWay(t, func(t *testing.T) trial {
			testuser.Shell(t, p.home, "echo expired >.config/coffer/secrets/second-*.secret-key")
			own := p.in(t)
			own.env = wrongKeys
			sc := script{"Which place": clicks("second"), "Enter the access key": enters(s3.Access, s3.Secret)}
			return trial{person: own, args: []string{"page", "target", "edit"}, script: sc, end: backsUp(own)}
		}).ends(t, exitOK).hides(t, s3.Secret)
	})

	t.Run("mistakes", func(t *testing.T) {
		p := ready(t)
		p.env = []string{"AWS_ACCESS_KEY_ID=" + s3.Access, "AWS_SECRET_ACCESS_KEY=" + s3.Secret}
		run := p.flow(script{
			whereTo: inTurn(clicks("Online storage"), clicks("A folder")),
			"Online storage": inTurn(enters(s3.Endpoint+"/no-key", "", ""),
				func(shown) reaction { return reaction{Back: true} }),
			"A folder": inTurn(enters(p.path("target")), enters(ready(t).path("target"))),
		}, "page", "target", "add").ends(t, exitOK)
		for _, want := range []string{"this field is empty", "already the target", "coffer-2"} {
			if !strings.Contains(run.words(), want) {
				t.Errorf("want %q in\n%s", want, run.words())
			}
		}
	})
}

// whereTo is the question for a new target.
const whereTo = "Where should the backups go?"
