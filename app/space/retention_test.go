package space_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/app/cli"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/test/clitest"
	"coffer/test/need"
)

// historyUser has three backups of different months, all of which the default policy keeps.
type historyUser struct {
	*clitest.User
	settings string // without [keep]
}

const settingsFile = ".config/coffer/coffer.toml"

func withHistory(t *testing.T) historyUser {
	p := clitest.WithFilesFolder(t)
	for _, months := range []int{6, 3} {
		then := time.Now().AddDate(0, -months, 0)
		p.Write("files/notes", then.String())
		p.BackUpAt(then)
	}
	u := historyUser{p, p.Read(settingsFile)}
	u.saveChange("today")
	return u
}

func (u historyUser) setKeep(rules string) { u.Write(settingsFile, u.settings+"\n[keep]\n"+rules+"\n") }

func (u historyUser) saveChange(text string) {
	u.Write("files/notes", text)
	u.Coffer(cli.ExitOK, "backup")
}

// wantAfterForget applies the policy, and checks whether a backup from months ago is left.
func (u historyUser) wantAfterForget(history bool) {
	u.T.Helper()
	u.Coffer(cli.ExitOK, "forget", "--yes")
	status := cli.ExitFailed
	if history {
		status = cli.ExitOK
	}
	u.Coffer(status, "restore", u.Path("files/notes"), "--at", "2 months ago", "--to", "-")
}

func TestShorterPolicyNeedsConfirmation(t *testing.T) {
	need.Slow(t)
	p := withHistory(t)
	p.setKeep(`within = "1w"`)
	p.saveChange("with the new policy")
	p.WantIncomplete("keeps less: everything for 7 days, and nothing older", "config", "test")
	p.WantOutput("coffer config confirm", cli.ExitOK, "forget")
	p.wantAfterForget(true)

	// A recovery does not answer the question.
	next, _ := p.RecoverOnNewMachine(cli.ExitOK)
	next.Coffer(cli.ExitOK, "backup")
	if !clitest.HasKind(next.Problems(), checkup.KindRetention) {
		t.Errorf("after a recovery: %v", next.Problems())
	}

	p.WantOutput(`2 backups on "target" will be deleted`, cli.ExitUsage, "config", "confirm")
	p.wantAfterForget(true)
	p.WantOutput("now keeps everything for 7 days", cli.ExitOK, "config", "confirm", "--yes")
	p.WantOutput("keeps everything for 7 days, and nothing older.", cli.ExitOK, "config", "test")
	p.wantAfterForget(false)
}

// A recovery does not ask again about a policy that has been confirmed.
func TestConfirmationSurvivesRecovery(t *testing.T) {
	need.Slow(t)
	p := withHistory(t)
	p.KeepOnlyLastBackup()
	p.saveChange("with the new policy")

	next, _ := p.RecoverOnNewMachine(cli.ExitOK)
	next.Coffer(cli.ExitOK, "backup")
	next.WantOutput("nothing to confirm", cli.ExitOK, "config", "confirm")
}

// The S3 gateway may adopt a source's own policy before the first backup of a recovered machine, which must not confirm it.
func TestOwnPolicyAfterRecoveryNeedsConfirmation(t *testing.T) {
	need.Slow(t)
	next, _ := withHistory(t).RecoverOnNewMachine(cli.ExitOK)
	next.Check(config.Edit(next.Path(settingsFile), func(s *config.Settings) { s.Folders[0].Keep = config.Keep{Daily: 1} }))
	next.Coffer(cli.ExitOK, "backup")
	if !next.Open().KeepNeedsConfirmation() {
		t.Error("the shorter policy is in force")
	}
}

// The time counts from the change of a file, however old the last backup with its previous version is.
func TestShortRetentionKeepsWhatWasJustOverwritten(t *testing.T) {
	need.Slow(t)
	p := withHistory(t)
	keep, err := config.ParseKeep("1d")
	p.Check(err)
	p.setOwnKeep(keep, "")
	p.WantOutput("now keeps everything for 24 hours", cli.ExitOK, "config", "confirm", "--yes")
	p.WantOutput("For ~/files, it keeps everything for 24 hours", cli.ExitOK, "config", "test")
	p.wantAfterForget(true)
}

func TestPreviousPolicyKeepsHistory(t *testing.T) {
	record := func(p historyUser) string { return filepath.Join(p.Settings().StateDir, "keep.json") }
	for name, change := range map[string]func(p historyUser){
		"months that look like minutes": func(p historyUser) {
			p.setKeep(`within = "12m"`)
			p.saveChange("backups continue")
			p.WantOutput("could mean minutes or months", cli.ExitConfig, "config", "test")
			p.WantOutput("no backups expire", cli.ExitOK, "forget")
			p.WantOutput("no backups expire", cli.ExitFailed, "config", "confirm", "--yes")
		},
		"a longer policy is taken back": func(p historyUser) {
			p.KeepOnlyLastBackup()
			p.setKeep("all = true")
			p.saveChange("with the longer policy")
			p.setKeep("monthly = 1")
		},
		"an upgrade, before which nothing was recorded": func(p historyUser) {
			p.Check(os.Remove(record(p)))
			p.setKeep("daily = 1")
			p.saveChange("with the new policy")
		},
		"an upgrade, after which the first backup goes to a new target": func(p historyUser) {
			p.AddSecondTarget()
			p.settings = p.Read(settingsFile)
			p.Check(os.Remove(record(p)))
			p.setKeep("daily = 1")

			m := p.Open()
			folder := m.Settings.Folders[0]
			_, _, err := m.Targets()[1].Backup(p.T.Context(), folder, m.BackupOptions(folder))
			p.Check(err)
		},
		"an upgrade, after which the record cannot be written": func(p historyUser) {
			p.Check(os.Remove(record(p)))
			p.Check(os.Remove(record(p) + ".lock"))
			p.Check(os.Mkdir(record(p)+".lock", 0o700))
			p.setKeep("daily = 1")
			p.saveChange("with the new policy")
			p.Check(os.Remove(record(p) + ".lock"))
		},
		"a damaged record": func(p historyUser) {
			p.Check(os.WriteFile(record(p), []byte("{"), 0o600))
			p.setKeep("daily = 1")
			p.saveChange("with the new policy")
		},
	} {
		t.Run(name, func(t *testing.T) {
			need.Slow(t)
			p := withHistory(t)
			change(p)
			p.wantAfterForget(true)
		})
	}
}

// Neither an upgrade nor a damaged record asks anything of a user whose short policy is already in use.
func TestUpgradeKeepsPolicyInUse(t *testing.T) {
	for name, lose := range map[string]func(file string) error{
		"no record":      os.Remove,
		"damaged record": func(file string) error { return os.WriteFile(file, []byte("{"), 0o600) },
	} {
		t.Run(name, func(t *testing.T) {
			need.Slow(t)
			p := withHistory(t)
			p.KeepOnlyLastBackup()
			p.saveChange("with the short policy")
			p.Check(lose(filepath.Join(p.Settings().StateDir, "keep.json")))
			p.wantAfterForget(false)
		})
	}
}

// setOwnKeep gives the only folder its own retention policy, and sets the common one unless that is empty.
func (u historyUser) setOwnKeep(own config.Keep, common string) {
	u.Write(settingsFile, u.settings+"\n[keep]\n"+common+"\n")
	u.Check(config.Edit(u.Path(settingsFile), func(s *config.Settings) { s.Folders[0].Keep = own }))
}

func TestOwnPolicyNeedsConfirmation(t *testing.T) {
	need.Slow(t)
	p := withHistory(t)
	p.setOwnKeep(config.Keep{Daily: 1}, "")
	p.saveChange("with a shorter policy")
	p.WantIncomplete("The new retention policy of ~/files keeps less", "config", "test")
	p.wantAfterForget(true)

	// Its own policy protects the folder from a shorter common one, here and on another computer.
	p.setOwnKeep(config.Keep{All: true}, `within = "1d"`)
	p.Coffer(cli.ExitOK, "config", "confirm", "--yes")
	p.saveChange("keeping everything")
	p.wantAfterForget(true)
	m := p.Open()
	repos, err := m.Targets()[0].Repositories().Writable(t.Context())
	p.Check(err)
	repo := repos[0]
	other := *m.Settings
	other.Folders, other.StateDir = nil, t.TempDir()
	stranger := &machine.Machine{Settings: &other, Log: m.Log}
	p.Check(stranger.ConfirmKeep(other.Keep))
	o, err := stranger.ExpiryOptions(t.Context(), repo, m.Settings.Host)
	p.Check(err)
	if selected, err := repo.Select(t.Context(), o); err != nil || len(selected.Removed) > 0 || o.Keep.Empty() {
		t.Errorf("another computer would delete %d snapshots with %+v: %v", len(selected.Removed), o, err)
	}

	// Removing it is a change like any other.
	p.setOwnKeep(config.Keep{}, `within = "1d"`)
	p.saveChange("without its own policy")
	p.wantAfterForget(true)
	p.WantOutput("For ~/files, coffer now keeps everything for 24 hours", cli.ExitOK, "config", "confirm", "--yes")
	p.wantAfterForget(false)
	if m := p.Open(); m.KeepNeedsConfirmation() {
		t.Errorf("still unconfirmed: %+v", m.UnconfirmedReductions())
	}
}
