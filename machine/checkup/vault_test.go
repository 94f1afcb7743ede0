package checkup

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/internal/problem"
	"coffer/machine/sheet"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

func init() { testvault.UseCheapHashes() }

// Ben has replaced his server, and Cleo's prevents the renewal in various ways. Each warning blames Cleo, and not Ben.
func TestBlockedRenewalReportsCause(t *testing.T) {
	need.Slow(t)
	for name, turnHostile := range map[string]func(*testvault.Server){
		"it denies that it has the card": func(s *testvault.Server) {
			testvault.Forge(s, protocol.PathRead, func(c *protocol.ReadResponse) { c.State.Numbers[protocol.KindCard] = 0 })
			testvault.Forge(s, protocol.PathPut, func(s *protocol.State) { s.Numbers[protocol.KindCard] = 0 })
		},
		"it spoils its new key": func(s *testvault.Server) {
			testvault.Forge(s, protocol.PathKey, func(k *protocol.KeyResponse) { k.Public = protocol.Element{} })
		},
	} {
		t.Run(name, func(t *testing.T) {
			v := testvault.New(t, 3)
			anna := v.Laptops[0]
			_, err := anna.Register(t.Context(), "right", false)
			testfiles.Must(t, err)
			turnHostile(v.Servers[2])
			v.Replace(1)
			v.WaitConnected()

			for _, pause := range []time.Duration{0, time.Minute, 24 * time.Hour, time.Minute} {
				v.Advance(pause)
				report, err := anna.Check(t.Context())
				testfiles.Must(t, err)
				f := new(vaultFindings)
				f.password(report, 0)
				f.servers(report, 0)

				var warnings string
				for _, finding := range f.List {
					if finding.Severity != problem.Passed {
						warnings += fmt.Sprintf("%s %s\n", finding.Text, finding.Hint)
					}
				}
				const want = "Cleo's server is blocking your password's renewal. " +
					"Call Cleo. If this lasts for days: coffer friends remove Cleo\n"
				if warnings != want {
					t.Fatalf("the warnings are:\n%s", warnings)
				}
			}
		})
	}
}

// Ben's new server refuses Anna's parts, perhaps because somebody else has used up the changes of the day.
func TestBlockedRenewalReportsRefusal(t *testing.T) {
	need.Slow(t)
	v := testvault.New(t, 3)
	anna := v.Laptops[0]
	_, err := anna.Register(t.Context(), "right", false)
	testfiles.Must(t, err)

	v.Servers[1].Stop()
	v.Servers[1] = v.NewServer()
	testvault.Refuse(v.Servers[1], protocol.PathPut, protocol.Refusal{Reason: protocol.Busy, Seconds: 60})
	v.Join(v.Laptops[1], v.Servers[1].Pairing())
	v.WaitConnected()

	report, err := anna.Check(t.Context())
	testfiles.Must(t, err)
	f := new(vaultFindings)
	f.password(report, 0)
	const want = "Ben's server is blocking your password's renewal: the server is busy for 1m0s."
	if got := f.List[0].Text; got != want {
		t.Errorf("got %q", got)
	}
}

// A lockout is an error, also without the service, until the owner has a copy of the card that replaces the spent one.
func TestLockoutLastsUntilCardIsSeen(t *testing.T) {
	need.Slow(t)
	v := testvault.New(t, 1)
	m, _ := machineWithNAS(t)
	laptop := m.VaultClient()
	v.Join(laptop, v.Invitation(v.Laptops[0], "Guest"))
	registration, err := laptop.Register(t.Context(), "right", client.RequireSpare)
	testfiles.Must(t, err)

	lockOut := func(card client.Card) {
		recovery, err := client.Find(t.Context(), card)
		testfiles.Must(t, err)
		for i := range protocol.GuessBudget {
			if _, err := recovery.Try(t.Context(), fmt.Sprint("wrong", i)); !errors.As(err, new(*client.WrongPasswordError)) {
				t.Fatal(err)
			}
		}

		// The service's hourly check records the lockout, and must not report it a second time.
		_, found := worstVaultProblem(t.Context(), m)
		wantFindings(t, found)
	}
	want := func(texts ...string) {
		t.Helper()
		isOther := func(p problem.Problem) bool { return p.Kind != problem.Vault }
		wantFindings(t, slices.DeleteFunc(new(Monitor).Problems(m), isOther), texts...)
	}

	want()
	lockOut(registration.Card)

	// Fetching the card, as a move to another disk does, shows it to nobody.
	card, err := m.Card(t.Context(), false)
	testfiles.Must(t, err)
	want("error: Someone has used up all ten tries. You have a new card")
	testfiles.Must(t, sheet.RecordCard(m.Settings.StateDir, sheet.CardPageOf(m, card)))
	want()

	lockOut(card)
	want("error: Someone has used up all ten tries, so your password does not work")
}

// A holiday without a network is only a warning. The service takes a failure for a bad status.
func TestOfflineVault(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		name       string
		offlineFor time.Duration // 0: the server is online, but has lost its key
		hasPaper   bool
		grace      time.Duration
		want       string
	}{
		{name: "holiday", offlineFor: 6 * day, grace: day, want: "warning"},
		{name: "only unlock method", offlineFor: 8 * day, grace: day, want: "error"},
		{name: "paper key", offlineFor: 400 * day, hasPaper: true, grace: day, want: "warning"},
		{name: "lost key", hasPaper: true, grace: day, want: "error"},
		{name: "the user asks", offlineFor: time.Minute, hasPaper: true, want: "error"},
	} {
		anna := client.Friend{Name: "Anna"}
		if c.offlineFor > 0 {
			anna.OfflineSince = time.Now().Add(-c.offlineFor)
		}
		report := &client.Report{Name: "Anna", Friends: []client.Friend{anna}, Password: &client.PasswordStatus{Needed: 1}}

		f := &vaultFindings{hasPaper: c.hasPaper}
		f.password(report, c.grace)
		if len(f.List) != 1 || f.List[0].Severity.String() != c.want {
			t.Errorf("%s: got %+v, want %s", c.name, f.List, c.want)
		}
	}
}

// After a lockout, the password needs a renewal, which waits for an offline server. That server's grace period must not hide it.
func TestLockoutWithOfflineServer(t *testing.T) {
	need.Slow(t)
	v := testvault.New(t, 3)
	anna := v.Laptops[0]
	registration, err := anna.Register(t.Context(), "right", client.RequireSpare)
	testfiles.Must(t, err)
	recovery, err := client.Find(t.Context(), registration.Card)
	testfiles.Must(t, err)
	for i := range protocol.GuessBudget {
		if _, err := recovery.Try(t.Context(), fmt.Sprint("wrong", i)); !errors.As(err, new(*client.WrongPasswordError)) {
			t.Fatal(err)
		}
	}
	v.Servers[2].Stop()

	report, err := anna.Check(t.Context())
	testfiles.Must(t, err)
	report.Friends[2].OfflineSince = time.Now() // the test's vault has a clock of its own
	f := &vaultFindings{hasPaper: true}
	f.passwordServers(report, vaultGrace)
	wantFindings(t, f.List, "error: Your password does not work now")
	if len(f.List) == 1 && !strings.Contains(f.List[0].Hint.String(), "coffer renews it once all servers work again") {
		t.Errorf("the advice is %q", f.List[0].Hint)
	}
}

// The only friend of a vault votes for their own new key.
func TestOnlyFriendConfirmsOwnKey(t *testing.T) {
	f := new(vaultFindings)
	f.candidacy(&client.Report{
		Name: "Anna", IsMember: true, Friends: []client.Friend{{Name: "Anna"}},
		Candidacy: &client.Candidacy{Code: protocol.NewCode(), Inviters: []string{"Anna"}},
	})
	if len(f.List) != 1 || !strings.Contains(f.List[0].Text, "coffer friends confirm Anna") {
		t.Errorf("%+v", f.List)
	}
}

// Each state of the vault that needs the user's attention yields exactly one finding, with the right severity.
func TestVaultFindings(t *testing.T) {
	for _, c := range []struct {
		change func(*client.Report)
		want   string // the start of the finding
	}{
		{func(r *client.Report) { r.Password.Guesses = 3 }, "warning: Someone has tried 3 of 10 passwords"},
		{func(r *client.Report) { r.Password.NewCard = true }, "error: Someone has used up all ten tries. You have a new card"},
		{func(r *client.Report) { r.Password.Working = 1 }, "error: Your password does not work now"},
		{func(r *client.Report) { r.Password.RenewalErr = client.ErrUnknownPassword }, "warning: The servers have changed"},
		{func(r *client.Report) { r.Password.RenewalErr = client.ErrExtraTries }, "warning: Your password must move"},
		{func(r *client.Report) { r.Password.RenewalErr = client.ErrLowerThreshold }, "warning: There are fewer friends now"},
		{
			func(r *client.Report) {
				r.Password.RenewalErr = errors.Join(client.ErrLowerThreshold, client.ErrExtraTries)
			},
			"warning: There are fewer friends now. With your card, two of them together could guess your password, and the old servers",
		},
		{func(r *client.Report) { r.Name, r.IsMember = "", false }, "warning: You were removed"},
		{
			func(r *client.Report) { r.Friends[1].OfflineSince = time.Now().Add(-3*day - time.Hour) },
			"warning: Ben's server has been offline for 3 days",
		},
		{func(r *client.Report) { r.Friends[0].DiskFull = true }, "warning: Your server has a full disk"},
		{func(r *client.Report) { r.Friends[1].WrongDate = true }, "warning: The clock of Ben's server differs"},
		{func(r *client.Report) { r.Friends[0].NoInbound = true }, "warning: Your friends cannot reach your server"},
		{func(r *client.Report) { r.Friends[1].NoInbound = true }, "warning: The other servers cannot reach Ben's server"},
		{func(r *client.Report) { r.Friends[2].Leaderless = true }, "warning: Cleo's server is not connected to the others"},
		{func(r *client.Report) { r.Friends[2].HasKey = false }, "warning: Cleo's server reports that it has no share"},
		{func(r *client.Report) { r.Coverage.Former = 2 }, "info: A former server still holds a share of 2 passwords"},
		{func(r *client.Report) { r.Removals = []client.Removal{{By: "Ben", Name: "Cleo"}} }, "warning: Ben wants to remove Cleo"},
		{
			func(r *client.Report) { r.Invitations = []client.SentInvitation{{Name: "Dora", Redeemers: 2}} },
			"warning: Two people have used your invitation for Dora",
		},
		{
			func(r *client.Report) { r.Invitations = []client.SentInvitation{{Name: "Dora", HasServer: true}} },
			"warning: Dora has a server",
		},
		{
			func(r *client.Report) {
				r.Invitations = []client.SentInvitation{{Name: "Dora", HasServer: true, Voted: true, Voters: []string{"Anna"}}}
			},
			"info: Dora needs 2 votes and has 1",
		},
		{func(r *client.Report) { r.OldKeyIsMember = true }, "info: Your old key still has your vote"},
	} {
		r := &client.Report{Name: "Anna", IsMember: true, Threshold: 2, Password: &client.PasswordStatus{Needed: 2, Working: 3}}
		for _, name := range testvault.Names[:3] {
			r.Friends = append(r.Friends, client.Friend{Name: name, Address: "192.0.2.1", HasKey: true})
		}
		c.change(r)

		f := new(vaultFindings)
		f.password(r, day)
		f.servers(r, day)
		f.coverage(r)
		f.votes(r)
		wantFindings(t, f.List, c.want)
	}
}
