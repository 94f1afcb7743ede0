package checkup

import (
	"errors"
	"slices"
	"testing"
	"time"

	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/sheet"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testvault"
	"coffer/vault/client"
)

func TestJudgePassword(t *testing.T) {
	stop := func(p *Password, servers int) {
		for i := range servers {
			p.Report.Friends[i].OfflineSince = time.Now()
			p.Report.Password.Working--
		}
	}
	for name, c := range map[string]struct {
		change func(*Password)
		want   PasswordState
	}{
		"all is well":              {func(*Password) {}, PasswordWorks},
		"the disk is enough":       {func(p *Password) { p.HasCopy = false }, PasswordWorks},
		"an old card on the disk":  {func(p *Password) { p.Disks[0].Outdated = true }, PasswordWeakened},
		"old addresses on paper":   {func(p *Password) { p.CopyReason = sheet.ServersOffline }, PasswordWeakened},
		"no current card":          {func(p *Password) { p.Disks[0].Outdated, p.HasCopy = true, false }, CardMissing},
		"a warning":                {func(p *Password) { p.Findings = problem.List{{}} }, PasswordWeakened},
		"a server without a share": {func(p *Password) { p.Report.Friends[0].HasKey = false }, PasswordWeakened},
		"one server down":          {func(p *Password) { stop(p, 1) }, PasswordWeakened},
		"two down":                 {func(p *Password) { stop(p, 2) }, TooFewServers},
		"all down":                 {func(p *Password) { stop(p, 3) }, VaultUnreachable},
		"lost shares":              {func(p *Password) { p.Report.Password.Working = 1 }, TooFewServers},
		"guesses":                  {func(p *Password) { p.Guesses = 9 }, PasswordGuessed},
		"guesses and an outage":    {func(p *Password) { p.Guesses = 9; stop(p, 2) }, TooFewServers},
		"a lockout, unchecked":     {func(p *Password) { *p = Password{Guesses: 10} }, PasswordLocked},
		"a failed check":           {func(p *Password) { p.Report = nil }, CheckFailed},
	} {
		p := Password{
			Report:    &client.Report{Friends: slices.Repeat([]client.Friend{{HasKey: true}}, 3), Password: &client.PasswordStatus{Needed: 2, Working: 3}},
			CheckedAt: time.Now(), Disks: []machine.CardOnDisk{{}}, HasCopy: true,
		}
		c.change(&p)
		if got := p.judge(false); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}

		p.State = c.want
		works := c.want == PasswordWorks || c.want == PasswordWeakened || c.want == PasswordGuessed
		if err := p.err(); (err == nil) != works {
			t.Errorf("%s: the error is %v", name, err)
		}
	}
}

// What the machine has learned since the last check counts at once, and nothing else is known before the next one.
func TestPasswordFollowsChecks(t *testing.T) {
	need.Slow(t)
	ctx, v := t.Context(), testvault.New(t, 1)
	m, _ := machineWithNAS(t)
	var mon Monitor
	want := func(state PasswordState, outdated bool) {
		t.Helper()
		if got := mon.Password(m); got.State != state || got.Outdated != outdated {
			t.Fatalf("got %+v, want %q and outdated = %v", got, state, outdated)
		}
	}

	want(NoPassword, false)
	v.Join(m.VaultClient(), v.Invitation(v.Laptops[0], "Guest"))
	mon.CheckVault(ctx, m)
	want(NoPassword, false)
	registration, err := m.VaultClient().Register(ctx, "right", client.RequireSpare)
	testfiles.Must(t, err)
	want(PasswordUnchecked, true)

	testfiles.Must(t, sheet.RecordCard(m.Settings.StateDir, sheet.CardPageOf(m, registration.Card)))
	recovery, err := client.Find(ctx, registration.Card)
	testfiles.Must(t, err)
	if _, err := recovery.Try(ctx, "wrong"); !errors.As(err, new(*client.WrongPasswordError)) {
		t.Fatal(err)
	}
	mon.CheckVault(ctx, m)
	want(PasswordGuessed, false)
	testfiles.Must(t, m.VaultClient().VerifyPassword(ctx, "right"))
	want(PasswordWorks, true)

	v.Servers[0].Stop()
	mon.CheckVault(ctx, m)
	want(VaultUnreachable, false)
}
