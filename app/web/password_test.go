package web

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"coffer/app"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/test/need"
	"coffer/test/testaxe"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/vault/client"
)

// fakePassword returns a password in the given state, with a vault of n servers.
func fakePassword(state checkup.PasswordState, n int) checkup.Password {
	report := &client.Report{Name: "Anna", IsMember: true, Password: &client.PasswordStatus{Needed: n/2 + 1, Working: n}}
	for _, name := range []string{"Anna", "Ben", "Chloe", "Dominique", "Emil", "Finn", "Greta"}[:n] {
		report.Friends = append(report.Friends, client.Friend{Name: name, Address: strings.ToLower(name) + ".example.org:8470", HasKey: true})
	}
	p := checkup.Password{
		State: state, Report: report, CheckedAt: time.Now(),
		Disks: []machine.CardOnDisk{{Target: "Backup"}}, HasCopy: true,
	}
	stop := func(servers int) {
		for i := range servers {
			report.Friends[n-1-i].OfflineSince = time.Now().AddDate(0, 0, -2-i)
			report.Password.Working--
		}
	}

	switch state {
	case checkup.NoPassword, checkup.PasswordElsewhere:
		return checkup.Password{State: state}
	case checkup.PasswordUnchecked:
		p.Report = nil
	case checkup.CheckFailed:
		p.Report = nil
		p.Findings.Fail(problem.Vault, errors.New("the file of the vault cannot be written"), nil)
	case checkup.PasswordLocked:
		p.Guesses = 10
	case checkup.PasswordGuessed:
		p.Guesses = 3
	case checkup.CardReplaced, checkup.CardMissing:
		p.Disks[0].Outdated, p.HasCopy, p.CopyReason = true, false, "your password needs the current one"
	case checkup.PasswordWeakened:
		stop(1)
	case checkup.TooFewServers:
		stop(n - 1)
	case checkup.VaultUnreachable:
		stop(n)
	}
	return p
}

// Only a password that works is green, and after guesses, the first button is never the test.
func TestPasswordVerdicts(t *testing.T) {
	s := emptySite(t)
	_, u := s.serveFlows(t, ordinaryUser, app.Offers(s.Machine().File)...)
	for state, verdict := range passwordVerdicts {
		s.vault.Store(new(fakePassword(state, 3)))
		u.get("/password")
		u.checkText(verdict.Text + "</h1>")
		if green := strings.Contains(u.page, `data-state="ok"`); green != (state == checkup.PasswordWorks) {
			t.Errorf("%s: green = %v", state, green)
		}
		if tests := strings.Contains(u.page, "Test my password"); tests != (state == checkup.PasswordWorks || state == checkup.PasswordWeakened) {
			t.Errorf("%s: offers the test = %v", state, tests)
		}
	}

	_, root := s.serveFlows(t, 0, app.Offers(s.Machine().File)...)
	s.vault.Store(new(fakePassword(checkup.PasswordWorks, 3)))
	root.get("/password")
	root.checkText("sudo coffer password --try", "sudo coffer password --new-card", "sudo coffer friends invite", `!name="flow"`)
}

// The page has an old check repeated once, and does not wait for it.
func TestPasswordPageDoesNotWait(t *testing.T) {
	s := emptySite(t)
	w, u := s.serveFlows(t, ordinaryUser)
	p := fakePassword(checkup.PasswordWorks, 3)
	s.vault.Store(new(p))
	u.get("/password")
	u.checkText("Check now", "!Checking…")

	p.CheckedAt = time.Now().Add(-2 * vaultCheckTTL)
	s.vault.Store(new(p))
	for range 2 {
		u.get("/password")
		u.checkText("Checking…")
	}
	w.Close()
	if got := strings.Join(s.calls, ","); got != "check the vault" {
		t.Errorf("the service was asked to %q", got)
	}
}

// A result that is good enough for a page that stays open is too old for a user who has just asked. The overview gives its age.
func TestOpeningThePasswordPageChecksTheVault(t *testing.T) {
	s := emptySite(t)
	_, u := s.serveFlows(t, ordinaryUser)
	p := fakePassword(checkup.PasswordWorks, 3)
	p.CheckedAt = time.Now().Add(-2 * time.Minute)
	s.vault.Store(new(p))
	u.get("/")
	if u.find(`All 3 vault servers answered (\d+) minutes ago`) == "" {
		t.Errorf("the overview does not say how old the check is:\n%s", u.page)
	}
	u.get("/password")
	u.checkText("!Checking…")

	r := httptest.NewRequest(http.MethodGet, "http://localhost:"+u.access.port+u.access.root+"/password", nil)
	r.Header.Set("Sec-Fetch-Dest", "document")
	r.AddCookie(u.cookie)
	answer := httptest.NewRecorder()
	u.handler.ServeHTTP(answer, r)
	u.follow(answer)
	u.checkText("Checking…")
}

// TestBucketAndPasswordViews is like [TestBrowser], for every state of the Buckets and the Password page.
func TestBucketAndPasswordViews(t *testing.T) {
	s := emptySite(t)
	s.config.Flows = app.Offers(s.Machine().File)
	b := newTab(t)
	b.signIn(s)
	show := func(path, name string) {
		t.Helper()
		b.open(path)
		b.inspect(name, func() { testaxe.Check(t, name, b.value) })
	}

	show("/buckets", "buckets-off")
	s.configureGateway()
	for state := range gatewayStates {
		s.setGateway(state)
		show("/buckets", "buckets-"+state)
	}
	s.setGateway("working")
	for _, client := range []string{"app", "aws", "rclone"} {
		show("/buckets/bucket?name=nextcloud&client="+client, "bucket-"+client)
	}

	for state := range passwordVerdicts {
		s.vault.Store(new(fakePassword(state, 3)))
		show("/password", "password-"+strings.ReplaceAll(string(state), " ", "-"))
	}
	for _, n := range []int{1, 7, 3} {
		s.vault.Store(new(fakePassword(checkup.PasswordWorks, n)))
		show("/password", fmt.Sprint("password-servers-", n))
	}
	show("/", "overview-entries")
}

// startVault starts a vault of three coffer-vault processes with SoftHSM, and returns them with an invitation.
func startVault(t *testing.T) (servers []*testuser.Process, invitation string) {
	need.SoftHSM(t)
	program, m := testuser.Program(t, "coffer-vault"), testuser.New(t)
	var codes string
	for _, name := range []string{"vault-1", "vault-2", "vault-3"} {
		servers = append(servers, m.Start(program, "up", "--foreground", "--dir", name, "--listen", testuser.FreeAddress(t)))
		testuser.Eventually(t, name, func() bool {
			out, _, status := m.Run("sh", "-c", fmt.Sprintf(`test -d %[2]s && out=$(%[1]s up --dir %[2]s) && echo "$out" | tail -n 1`, program, name))
			if status == 0 {
				codes += name + " " + out
			}
			return status == 0
		})
	}

	if _, problems, status := m.Pipe(codes, program, "cluster", "create", "--keys", "operator"); status != 0 {
		t.Fatal(problems)
	}
	return servers, strings.TrimSpace(m.Must(program, "cluster", "invite", "Anna", "--keys", "operator"))
}

// Without a terminal, a user sets and tests a password, and replaces a card with which someone has guessed. Then that person
// uses up all tries, and the servers stop.
func TestPasswordInChromium(t *testing.T) {
	const password = "walrus-pickle-lantern-orbit"
	need.Slow(t)
	servers, invitation := startVault(t)
	c, _ := runningServiceWithDisk(t)
	b := newTab(t)
	p := c.signInWithBrowser(b, "vault")

	// checkNow repeats the check until the page says text.
	checkNow := func(text string) {
		t.Helper()
		testuser.Eventually(t, text, func() bool {
			p.clickLive(".checked button")
			p.waitForScreen("", "Check now")
			return strings.Contains(p.value("document.body.innerText"), text)
		})
	}
	// copyCard answers the screens that hand out the card, and returns it.
	copyCard := func() string {
		t.Helper()
		p.waitForScreen("", "Keep a copy of your card")
		b.press(`[value="write"]`)
		p.waitForScreen("", "Code")
		code := p.value(`[...document.querySelectorAll(".secret div")].find((e) => e.firstChild.innerText === "Code").lastChild.innerText`)
		b.press("#continue")
		p.wait(`document.activeElement.id === "field-0"`)
		p.send(code)
		p.waitForScreen("", "Your card is ready")
		_, card, _ := strings.Cut(c.Must("coffer", "password", "--card"), "Your card:")
		p.choose("Go to Password")
		p.waitForScreen("", "Your password works")
		return strings.TrimSpace(card)
	}
	guess := func(card string, times int) {
		t.Helper()
		parsed, err := client.ParseCard(card)
		testfiles.Must(t, err)
		recovery, err := client.Find(t.Context(), parsed)
		testfiles.Must(t, err)
		for i := range times {
			if _, err := recovery.Try(t.Context(), fmt.Sprint("wrong", i)); !errors.As(err, new(*client.WrongPasswordError)) {
				t.Fatal(err)
			}
		}
	}

	p.choose("Password")
	p.waitForScreen("", "You have no password yet")
	p.takeSuggestion("Add a password")
	p.waitForScreen("", "Enter your invitation")
	p.send(invitation)
	p.waitForScreen("", "Choose a password")
	p.send(password + "\r" + password)
	p.waitForScreen("", "Your password is ready")
	p.choose("Go to Password")
	p.waitForScreen("works", "Your password works")

	p.takeSuggestion("Test my password")
	p.waitForScreen("", "Do you remember your password?")
	p.send(password)
	p.waitForScreen("", "Correct")
	p.choose("Go to Password")
	p.waitForScreen("", "10 of 10")
	p.choose("Print")
	card := copyCard()

	guess(card, 3)
	checkNow("7 of 10 tries left")
	p.takeSuggestion("Make a new card")
	p.waitForScreen("", "Make a new card?")
	p.choose("Make a new card")
	newCard := copyCard()
	if newCard == card {
		t.Error("the card has not changed")
	}

	guess(newCard, 10)
	checkNow("Your old card no longer works")
	p.takeSuggestion("Print or save my card")
	copyCard()

	// The guesses stay on record after their warnings have ended.
	b.open("/activity")
	b.waitForText("has used up all ten tries")
	b.checkText("has tried 3 of 10 passwords")
	b.review("activity-guesses")
	b.open("/password")

	servers[1].Kill()
	checkNow("vault-2 has not answered since")
	p.waitForScreen("one-down", "Your password still works")
	servers[2].Kill()
	checkNow("Your password would not work right now")
	p.choose("Overview")
	p.waitForScreen("", "1 of 3 vault servers answered")

	if log := c.Read(".service.log"); strings.Contains(log, password) {
		t.Errorf("the log contains the password:\n%s", log)
	}
}
