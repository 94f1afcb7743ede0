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
func (p *testUser) withSystemd(systemctl string) *testUser {
	p.t.Helper()
	need.Mounts(p.t)
	dir := p.t.TempDir()
	testfiles.Must(p.t, os.WriteFile(filepath.Join(dir, "systemctl"), []byte("#!/bin/sh\n"+systemctl+"\n"), 0o700))
	p.env = append(p.env, "PATH="+dir+":"+os.Getenv("PATH"))
	p.Env = append(p.Env, "COFFER_NO_SYSTEMD=")

	const script = `mount -t tmpfs none /run && mkdir -p /run/systemd/system && shift && exec "$0" "$@"`
	p.Wrapper = []string{"unshare", "--mount", "sh", "-c", script, testuser.Program(p.t, "coffer")}
	return p
}

// forSubtest returns the same person for a subtest.
func (p *testUser) forSubtest(t *testing.T) *testUser { return &testUser{p.Machine, t, p.home, p.env} }

func (p *testUser) ring() keyring.State { return keyring.At(p.path(".local/state/coffer")).State() }

func (p *testUser) settings() *config.Settings {
	p.t.Helper()
	settings, err := config.Load(p.path(".config/coffer/coffer.toml"))
	testfiles.Must(p.t, err)
	return settings
}

// summary describes the folders, the targets and the unlock methods. The key must open each target.
func (p *testUser) summary() string {
	p.t.Helper()
	var lines []string
	settings := p.settings()
	for _, f := range settings.Folders {
		lines = append(lines, "folder "+f.Name)
	}
	for _, t := range settings.Targets {
		_, err := setup.ReadPublic(p.t.Context(), t, p.ring().Own[0])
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

// respond reacts to all screens of a handwritten page. A secret must stay the same when it is shown again.
func (n *notepad) respond(s screenData) response {
	for _, line := range s.Secret {
		if earlier, ok := n.lines[line.Label]; ok && earlier != line.Text && strings.HasPrefix(line.Label, "Line") {
			n.t.Errorf("%s differs from the line on the paper", line.Label)
		}
		n.lines[line.Label] = line.Text
	}
	if s.Choices != nil {
		return click("by hand")(s)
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
	return response{Answer: typed}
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

// setupScript returns the answers of a person who backs up all files to a folder, and writes the sheet by hand.
func setupScript(folder string, pad *notepad) script {
	return script{
		"What should coffer back up?": click("All my files"),
		titleTarget:                   click("A folder"),
		"A folder":                    enter(folder),
		"":                            pad.respond,
	}
}

// A beginner chooses their disk, and meets no password, no card, no technical word and no command.
func TestSetupOfBeginner(t *testing.T) {
	disk := testuser.PlugIn(t, "Backup")
	straight := runWithInterruptions(t, func(t *testing.T) flowCase {
		testfiles.Must(t, os.RemoveAll(filepath.Join(disk.Path, "coffer")))
		p := newTestUser(t).withSystemd("")
		p.write("Recipes/cake.md", "butter")
		pad := newNotepad(t)
		sc := setupScript("", pad)
		sc[titleTarget] = click("Backup")

		return flowCase{person: p, args: []string{"setup"}, script: sc, end: func(*flowRun) string {
			if !pad.key().Equal(p.ring().Own[0]) {
				t.Error("the paper has another key")
			}
			return p.summary()
		}}
	}).wantStatus(t, exitOK)

	words := straight.visibleText()
	if found := jargon.FindString(words); found != "" || strings.Contains(words, "target") {
		t.Errorf("the setup says %q, or \"target\":\n%s", found, words)
	}
	if !strings.Contains(words, "Add a password") {
		t.Errorf("the setup offers no password:\n%s", words)
	}
	if !strings.Contains(straight.messageText(), "✓ coffer now runs automatically") {
		t.Errorf("the setup ends with\n%s", straight.messageText())
	}

	// The welcome screen and "Show my backups" are two more clicks.
	if len(straight.Screens) > 5 {
		t.Errorf("the setup needs too many clicks: %q", straight.titles())
	}
}

// The warnings of a beginner's setup name no command either.
func TestSetupWarnsPlainly(t *testing.T) {
	disk := testuser.PlugIn(t, "Small")
	large := newTestUser(t).withSystemd("")
	testuser.Shell(t, large.home, "truncate -s 200000000 film")
	sc := setupScript("", newNotepad(t))
	sc[titleTarget] = click("Small")
	small := large.flow(sc, "setup").wantStatus(t, exitOK)
	isSmall := func(c ask.Choice) bool { return c.Name == "Small" && c.Warning == "too small" && c.Size > 0 }
	if s := small.Screens[1]; !slices.ContainsFunc(s.Choices, isSmall) || !strings.Contains(s.Text, "need 200 MB") {
		t.Errorf("the list of places is %+v", s)
	}

	disk.Unplug()
	near := newTestUser(t).withSystemd("").flow(setupScript(t.TempDir(), newNotepad(t)), "setup").wantStatus(t, exitOK)
	for want, run := range map[string]*flowRun{"may not fit": small, "is on the same disk": near} {
		if told := run.messageText(); !strings.Contains(told, want) || jargon.MatchString(told) {
			t.Errorf("want %q and no command in\n%s", want, told)
		}
	}
}

func TestSetupOfSomeFolders(t *testing.T) {
	runWithInterruptions(t, func(t *testing.T) flowCase {
		p := newTestUser(t).withSystemd("")
		p.write("Recipes/Cakes/cake.md", "butter")
		p.write("Letters/ben.md", "hello")
		place := emptyFolder(t, "usb")
		sc := setupScript(place, newNotepad(t))
		sc["What should coffer back up?"] = click("Only some")
		sc["Which folders?"] = enter(p.path("Recipes"), p.path("Letters"), p.path("Recipes"), p.path("Recipes/Cakes"))

		return flowCase{person: p, args: []string{"setup"}, script: sc, to: "A folder", end: func(*flowRun) string {
			got := p.summary()
			if !strings.HasPrefix(got, "folder ~/Recipes\nfolder ~/Letters\nfolder ~/Recipes/Cakes\nplace usb\n") {
				t.Errorf("got %s", got)
			}
			if path := p.settings().Targets[0].Path; path != place {
				t.Errorf("the backups go to %s, want %s", path, place)
			}
			return got
		}}
	}).wantStatus(t, exitOK)
}

// Without a running service there are no backups, so the setup is not finished.
func TestSetupWithoutService(t *testing.T) {
	for want, p := range map[string]*testUser{
		"has no systemd": newTestUser(t),
		"did not start":  newTestUser(t).withSystemd("echo The unit did not start.; exit 1"),
	} {
		run := p.flow(setupScript(t.TempDir(), newNotepad(t)), "setup").wantStatus(t, exitIncomplete)
		if told := run.messageText(); !strings.Contains(told, want) || strings.Contains(told, "Ready") {
			t.Errorf("want %q in\n%s", want, told)
		}
	}
}

// The files are back, but the person must not believe that backups go on by themselves.
func TestRecoveryWithoutSystemd(t *testing.T) {
	old := newSetUpUser(t)
	old.write("cake.md", "butter")
	old.run(exitOK, "backup")

	sc := script{"stolen?": click("No"), "Put ": click("Yes")}
	run := newTestUser(t).flow(sc, "recover", "--target", old.path("target"), "--paper-key", old.home+".key")
	told := run.wantStatus(t, exitOK).messageText()
	if !strings.Contains(told, "! This computer has no systemd") || strings.Contains(told, "Ready") {
		t.Errorf("want a warning in\n%s", told)
	}
}

// Each target that cannot work is refused before the sheet, at the question that has named it.
func TestSetupTestsTargetFirst(t *testing.T) {
	need.Mounts(t)
	p := newTestUser(t)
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
			"What should": click("All my files"),
			titleTarget:   click(tt.kind),
			tt.kind:       inSequence(enter(tt.place), cancelFlow),
		}, "setup").wantStatus(t, exitInterrupted)
		if last := run.Screens[len(run.Screens)-1]; !strings.Contains(last.Mistake+last.Hint, tt.want) {
			t.Errorf("%s: want %q in\n%s", tt.place, tt.want, last.text())
		}
	}
	if _, err := os.Stat(started); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("an address has started a program: %v", err)
	}
}

// At a target with backups, the setup offers another target, or continues as a recovery.
func TestSetupFindsBackups(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.write("cake.md", "butter")
	old.run(exitOK, "backup")
	const taken = "This place already has backups."

	elsewhere := newTestUser(t).withSystemd("")
	sc := setupScript("", newNotepad(t))
	sc["A folder"] = inSequence(enter(old.path("target")), enter(emptyFolder(t, "usb")))
	sc[taken] = click("Choose another place")
	run := elsewhere.flow(sc, "setup").wantStatus(t, exitOK)
	if run.Screens[3].Title != taken || !strings.Contains(elsewhere.summary(), "place usb") {
		t.Errorf("after %q, the settings are %s", run.titles(), elsewhere.summary())
	}

	pad := newNotepad(t)
	for i, line := range keyring.Paper(old.ring().Own[0]) {
		pad.lines[fmt.Sprint("Line ", i+1)] = line
	}
	sc = setupScript(old.path("target"), pad)
	sc[taken] = click("Get my files back")
	sc["How can you open"] = click("My recovery sheet")
	sc["stolen?"] = click("No")
	sc["Put "] = click("Yes")
	next := newTestUser(t).withSystemd("")
	next.flow(sc, "setup").wantStatus(t, exitOK)
	if next.Read("cake.md") != "butter" || !next.ring().Own[0].Equal(old.ring().Own[0]) || next.ring().Recovering {
		t.Error("the new machine does not continue the backups")
	}
}

// An attacker may have the key that an unfinished recovery has left, so new backups must not use it.
func TestSetupAfterUnfinishedRecovery(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.write("cake.md", "butter")
	old.run(exitOK, "backup")
	stolen := old.ring().Own[0]

	p := newTestUser(t)
	stops := script{"stolen?": click("No"), "Put ": cancelFlow}
	p.flow(stops, "recover", "--target", old.path("target"), "--paper-key", old.home+".key").wantStatus(t, exitInterrupted)
	if !slices.ContainsFunc(p.ring().Own, stolen.Equal) {
		t.Fatal("the recovery has left no key")
	}

	p.run(exitOK, "setup", "--yes", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key"))
	if slices.ContainsFunc(p.ring().All(), stolen.Equal) {
		t.Error("the new setup has the key of the recovery")
	}
	p.write("bread.md", "flour")
	p.run(exitOK, "backup")
	p.wantTranscript("~/bread.md 1 version, last today …", "find", "bread")
}

// invitationScript returns the answers of a person who has an invitation.
func invitationScript(line string, pad *notepad) script {
	return script{
		"Make your recovery sheet": func(s screenData) response {
			if r := click("Add a password")(s); r.Answer != nil {
				return r
			}
			return pad.respond(s)
		},
		"Enter your invitation": enter(line),
		"Choose a password":     enter(vaultPassword, vaultPassword),
		"":                      pad.respond,
	}
}

// wrongTries tests the person's password, and says how many wrong tries the vault had counted before.
func wrongTries(p *testUser, password string) string {
	p.t.Helper()
	v := keyring.Vault(p.path(".local/state/coffer"), p.ring().Own...)
	r, err := v.Check(p.t.Context())
	testfiles.Must(p.t, err)
	testfiles.Must(p.t, v.VerifyPassword(p.t.Context(), password))
	return fmt.Sprint("\nwrong tries: ", r.Password.Guesses)
}

// cardAgain returns args until the person has a password. Then only the card is left to do.
func cardAgain(p *testUser, args ...string) func() []string {
	return func() []string {
		if p.ring().Profile.Has(keyring.MethodPassword) {
			return []string{"key", "print"}
		}
		return args
	}
}

func TestSetupWithInvitation(t *testing.T) {
	need.Slow(t)
	straight := runWithInterruptions(t, func(t *testing.T) flowCase {
		p := newTestUser(t).withSystemd("")
		sc := invitationScript(testvault.New(t, 1).Invite(), newNotepad(t))
		sc["What should"] = click("All my files")
		sc[titleTarget] = click("A folder")
		sc["A folder"] = enter(emptyFolder(t, "usb"))

		end := func(*flowRun) string { return p.summary() + wrongTries(p, vaultPassword) }
		return flowCase{
			person: p, args: []string{"setup"}, script: sc,
			from: "Enter your invitation", again: cardAgain(p, "setup"), end: end,
		}
	}).wantStatus(t, exitOK)

	straight.wantNoSecrets(t, vaultPassword)
	if slices.Contains(straight.titles(), "Put your card on paper") {
		t.Error("the setup asks for a second printout, although the disk holds the card")
	}
	at := slices.Index(straight.titles(), "Choose a password")
	if s := straight.Screens[at]; s.Back || len(s.Secret) != 1 || len(strings.Fields(s.Secret[0].Text)) != 6 {
		t.Errorf("the question for the password has Back, or proposes none: %+v", s)
	}
}

// withPassword returns a person who is set up, and has a password at a new vault.
func withPassword(t *testing.T) *testUser {
	p := newSetUpUser(t)
	p.flow(invitationScript(testvault.New(t, 1).Invite(), newNotepad(t)), "page", "password").wantStatus(t, exitOK)
	return p
}

// TestJoinFlow uses the line of an own server, because TestSetupWithInvitation has the line of a friend.
func TestJoinFlow(t *testing.T) {
	need.Slow(t)
	runWithInterruptions(t, func(t *testing.T) flowCase {
		p := newSetUpUser(t)
		args := []string{"page", "friends", "join"}
		end := func(*flowRun) string { return p.summary() + wrongTries(p, vaultPassword) }
		sc := invitationScript(testvault.New(t, 0).NewServer().Pairing().String(), newNotepad(t))
		return flowCase{person: p, args: args, script: sc, to: "Choose a password", end: end}
	}).wantStatus(t, exitOK)
}

func TestPasswordFlow(t *testing.T) {
	need.Slow(t)
	p := withPassword(t)
	password := vaultPassword
	for _, choice := range []string{"remember", "Change"} {
		t.Run(choice, func(t *testing.T) {
			runWithInterruptions(t, func(t *testing.T) flowCase {
				if choice == "Change" {
					password += "-7"
				}
				sc := script{
					"Your password":     click(choice),
					"Do you remember":   enter(password),
					"Choose a password": enter(password, password),
					"":                  newNotepad(t).respond,
				}
				own := p.forSubtest(t)
				end := func(*flowRun) string { return wrongTries(own, password) }
				return flowCase{person: own, args: []string{"page", "password"}, script: sc, end: end}
			}).wantStatus(t, exitOK).wantNoSecrets(t, vaultPassword)
		})
	}
}

func TestPasswordErrors(t *testing.T) {
	need.Slow(t)
	p := withPassword(t)
	run := p.flow(script{
		"Your password":   inSequence(click("new card"), click("Change"), click("remember")),
		"Make a new card": click("No"),
		"Choose a password": inSequence(enter("", ""), enter("secret", "secret"), enter(vaultPassword, "other"),
			func(screenData) response { return response{Back: true} }),
		"Do you remember": inSequence(enter(""), enter("something else entirely")),
	}, "page", "password").wantStatus(t, exitWrongKey)

	if s := run.Screens[slices.Index(run.titles(), "Choose a password")]; s.Grants == "" {
		t.Errorf("the service would not report %q", s.Title)
	}

	mistakes := slices.DeleteFunc(run.Screens, func(s screenData) bool { return s.Mistake == "" })
	if len(mistakes) != 4 {
		t.Errorf("want an empty, a weak and a different password, and an empty try: %+v", mistakes)
	}
	if got := wrongTries(p, vaultPassword); !strings.HasSuffix(got, ": 0") {
		t.Error(got)
	}

	// Cancel never interrupts a try.
	impatient := func(screenData) response { return response{Answer: ask.Answer{vaultPassword}, ThenCancel: true} }
	p.flow(script{"Do you remember": impatient}, "password", "--try").wantStatus(t, exitOK)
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
			titleTarget:      click("Online storage"),
			"Online storage": enter(address, s3.Access, s3.Secret),
			"":               new(printer).respond,
		}
	}
	wrongKeys := []string{"AWS_ACCESS_KEY_ID=wrong", "AWS_SECRET_ACCESS_KEY=wrong"}
	backsUp := func(p *testUser) func(*flowRun) string {
		return func(*flowRun) string {
			p.env = nil
			p.run(exitOK, "backup")
			p.wantSheetStatus("")
			return fmt.Sprint(len(p.settings().Targets))
		}
	}

	t.Run("add", func(t *testing.T) {
		runWithInterruptions(t, func(t *testing.T) flowCase {
			p := newSetUpUser(t)
			p.env = wrongKeys
			args := []string{"page", "target", "add"}

			// When the bucket is added, only the sheet is left to do.
			again := func() []string {
				if len(p.settings().Targets) == 2 {
					return []string{"key", "print"}
				}
				return args
			}
			return flowCase{
				person: p, args: args, script: addBucket("anna"),
				to: "Make your recovery sheet", again: again, end: backsUp(p),
			}
		}).wantStatus(t, exitOK).wantNoSecrets(t, s3.Secret)
	})

	t.Run("edit", func(t *testing.T) {
		p := newSetUpUser(t)
		p.flow(addBucket("first"), "page", "target", "add").wantStatus(t, exitOK)
		p.flow(addBucket("second"), "page", "target", "add").wantStatus(t, exitOK)
		runWithInterruptions(t, func(t *testing.T) flowCase {
			testuser.Shell(t, p.home, "echo expired >.config/coffer/secrets/second-*.secret-key")
			own := p.forSubtest(t)
			own.env = wrongKeys
			sc := script{"Which place": click("second"), "Enter the access key": enter(s3.Access, s3.Secret)}
			return flowCase{person: own, args: []string{"page", "target", "edit"}, script: sc, end: backsUp(own)}
		}).wantStatus(t, exitOK).wantNoSecrets(t, s3.Secret)
	})

	t.Run("mistakes", func(t *testing.T) {
		p := newSetUpUser(t)
		p.env = []string{"AWS_ACCESS_KEY_ID=" + s3.Access, "AWS_SECRET_ACCESS_KEY=" + s3.Secret}
		run := p.flow(script{
			titleTarget: inSequence(click("Online storage"), click("A folder")),
			"Online storage": inSequence(enter(s3.Endpoint+"/no-key", "", ""),
				func(screenData) response { return response{Back: true} }),
			"A folder": inSequence(enter(p.path("target")), enter(newSetUpUser(t).path("target"))),
		}, "page", "target", "add").wantStatus(t, exitOK)
		for _, want := range []string{"this field is empty", "already the target", "coffer-2"} {
			if !strings.Contains(run.visibleText(), want) {
				t.Errorf("want %q in\n%s", want, run.visibleText())
			}
		}
	})
}

// titleTarget is the question for a new target.
const titleTarget = "Where should the backups go?"
