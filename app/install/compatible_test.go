package install_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/daemon/service/endpoint"
	"coffer/keyring"
	"coffer/machine"
	"coffer/test/backendtest"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
	"coffer/upstream"
	"coffer/upstream/folder"
)

func TestNewerTargetIsNotChanged(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("january")
	_, _, err := endpoint.NewOwner(p.Open().Targets()[0], "here").Epoch(t.Context())
	p.Check(err)

	b, err := folder.Open(p.Path("target"))
	p.Check(err)
	newer := `{"target": "of another form", "format": "coffer target", "version": 2}`
	backendtest.Put(t, b, keyring.TargetName, []byte(newer), upstream.PutOptions{})
	p.Check(b.Close())
	before := testfiles.Describe(t, p.Path("target"))

	p.Write("letter", "june")
	for _, command := range []string{"backup", "forget --now", "check --repair --give-up"} {
		p.WantOutput("newer coffer. If there is none, the file coffer.json", cli.ExitFailed, strings.Fields(command)...)
	}
	if _, _, err := endpoint.NewOwner(p.Open().Targets()[0], "here").Epoch(t.Context()); !errors.Is(err, keyring.ErrVersion) {
		t.Errorf("the S3 gateway gets %v", err)
	}
	testfiles.WantEqual(t, testfiles.Describe(t, p.Path("target")), before)
}

// appendSavedSettings appends text to the settings in the last backup.
func appendSavedSettings(p *clitest.User, text string) {
	repo, last := p.LastBackup("target")
	var saved machine.SavedSettings
	p.Check(json.Unmarshal(last.Settings, &saved))
	saved.Settings += text

	publisher, err := repo.NewPublisher(p.T.Context())
	p.Check(err)
	changed := *last
	changed.Settings, err = json.Marshal(saved)
	p.Check(err)
	p.Check(publisher.Replace(p.T.Context(), last, &changed))
}

func TestRecoverSkipsUnknownSettings(t *testing.T) {
	old := clitest.NewSetUpUser(t)
	old.SaveLetter("january")
	appendSavedSettings(old, "\n[later]\nx = 1\n[log]\ncolour = true\nlevel = 'warn'\n[power]\nbattery = 200\n")
	flags := []string{"--target", old.Path("target"), "--paper-key", old.Home + ".key"}

	reader := clitest.NewReadOnlyUser(t)
	reader.WantOutput("the setting log.colour.", cli.ExitOK, append(flags, "restore", reader.Path("letter"))...)
	reader.WantFile("letter", "january")

	p := clitest.NewUser(t)
	const warning = "! This coffer does not know the setting later. It was not restored."
	p.WantOutput(warning, cli.ExitOK, append(flags, "recover", "--yes")...)
	p.WantFile("letter", "january")
	if level := p.Settings().Log.Level; level != "warn" {
		t.Errorf("the level of the log is %q", level)
	}
}

func TestUnknownKindsAreGaps(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.SaveLetter("january")
	appendSavedSettings(old, "\n[[folder]]\nvm = 'mail'\n[[target]]\nname = 'dav'\nurl = 'dav://nas/backup'\n")
	appendSavedSettings(old, "[[target]]\nname = 'tape'\ndrive = 1\n")

	p := clitest.NewUser(t)
	out := p.Coffer(cli.ExitIncomplete, "recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	if !strings.Contains(out, "type of folder 2") || !strings.Contains(out, `type of the target "dav"`) {
		t.Errorf("recover says: %s", out)
	}
	p.WantFile("letter", "january")
	p.Coffer(cli.ExitOK, "backup")
}

// A later recovery with a newer coffer needs the address and the access key in the vault.
func TestTargetOfUnknownKindStaysInVault(t *testing.T) {
	need.Slow(t)
	v, p := testvault.New(t, 1), clitest.NewUser(t)
	old := &clitest.InProcessUser{T: t, Home: p.Home}
	card := old.SetUp(v, clitest.NewFolder(t, "target"))
	appendSavedSettings(p, "\n[[target]]\nname = 'dav'\nurl = 'dav://nas/backup'\n")
	m, err := machine.Open(p.Path(".config/coffer/coffer.toml"), machine.Options{})
	p.Check(err)
	later := []keyring.MetadataTarget{{Name: "dav", URL: "dav://nas/backup"}}
	p.Check(keyring.UpdateMetadata(t.Context(), m.VaultClient(), nil, later, nil))

	found := clitest.NewInProcessUser(t)
	found.MustRecover(card, []string{"newer coffer"})
	found.Coffer(cli.ExitOK, "friends")

	p.Check(m.VaultClient().UpdateMetadata(t.Context(), func(metadata []byte) ([]byte, error) {
		if !strings.Contains(string(metadata), later[0].URL) {
			t.Errorf("the metadata is %s", metadata)
		}
		return metadata, nil
	}))
}

// turnIntoDownload gives a target the layout of a bucket that another program has copied to a folder.
func turnIntoDownload(t *testing.T, dir string) {
	testuser.Shell(t, dir, `rm -r .coffer
		for f in $(find . -name '*='); do head -c $(($(wc -c <$f) - 40)) $f >${f%=}; rm $f; done`)
}

func TestDownloadIsNotReady(t *testing.T) {
	old := clitest.NewSetUpUser(t)
	old.SaveLetter("january")
	turnIntoDownload(t, old.Path("target"))

	p := clitest.NewUser(t)
	out := p.Coffer(cli.ExitOK, "recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	if strings.Contains(out, "Ready") || !strings.Contains(out, "backups to it will fail") {
		t.Errorf("recover says: %s", out)
	}
	p.WantFile("letter", "january")

	// The suggested move ends with a backup to the new target.
	p.WantOutput("with all old versions", cli.ExitOK, "target", "move", "target", t.TempDir())
}
