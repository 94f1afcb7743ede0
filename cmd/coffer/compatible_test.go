package main

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"coffer/keyring"
	"coffer/machine"
	"coffer/service/endpoint"
	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
	"coffer/upstream"
	"coffer/upstream/folder"
)

func TestNewerTargetIsNotChanged(t *testing.T) {
	p := newSetUpUser(t)
	p.saveLetter("january")
	_, _, err := endpoint.NewOwner(p.open().Targets()[0], "here").Epoch(t.Context())
	p.check(err)

	b, err := folder.Open(p.path("target"))
	p.check(err)
	newer := `{"target": "of another form", "format": "coffer target", "version": 2}`
	backendtest.Put(t, b, keyring.TargetName, []byte(newer), upstream.PutOptions{})
	p.check(b.Close())
	before := testfiles.Describe(t, p.path("target"))

	p.write("letter", "june")
	for _, command := range []string{"backup", "forget --now", "check --repair --give-up"} {
		p.wantOutput("newer coffer. If there is none, the file coffer.json", exitFailed, strings.Fields(command)...)
	}
	if _, _, err := endpoint.NewOwner(p.open().Targets()[0], "here").Epoch(t.Context()); !errors.Is(err, keyring.ErrVersion) {
		t.Errorf("the S3 endpoint gets %v", err)
	}
	testfiles.WantEqual(t, testfiles.Describe(t, p.path("target")), before)
}

// appendSavedSettings appends text to the settings in the last backup.
func (p *testUser) appendSavedSettings(text string) {
	repo, last := p.lastBackup("target")
	var saved machine.SavedSettings
	p.check(json.Unmarshal(last.Settings, &saved))
	saved.Settings += text

	publisher, err := repo.NewPublisher(p.t.Context())
	p.check(err)
	changed := *last
	changed.Settings, err = json.Marshal(saved)
	p.check(err)
	p.check(publisher.Replace(p.t.Context(), last, &changed))
}

func TestRecoverSkipsUnknownSettings(t *testing.T) {
	old := newSetUpUser(t)
	old.saveLetter("january")
	old.appendSavedSettings("\n[later]\nx = 1\n[log]\ncolour = true\nlevel = 'warn'\n[power]\nbattery = 200\n")
	flags := []string{"--target", old.path("target"), "--paper-key", old.home + ".key"}

	reader := newReadOnlyUser(t)
	reader.wantOutput("the setting log.colour.", exitOK, append(flags, "restore", reader.path("letter"))...)
	reader.wantFile("letter", "january")

	p := newTestUser(t)
	const warning = "! This coffer does not know the setting later. It was not restored."
	p.wantOutput(warning, exitOK, append(flags, "recover", "--yes")...)
	p.wantFile("letter", "january")
	if level := p.settings().Log.Level; level != "warn" {
		t.Errorf("the level of the log is %q", level)
	}
}

func TestUnknownKindsAreGaps(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.saveLetter("january")
	old.appendSavedSettings("\n[[folder]]\nvm = 'mail'\n[[target]]\nname = 'dav'\nurl = 'dav://nas/backup'\n")
	old.appendSavedSettings("[[target]]\nname = 'tape'\ndrive = 1\n")

	p := newTestUser(t)
	out := p.run(exitIncomplete, "recover", "--yes", "--target", old.path("target"), "--paper-key", old.home+".key")
	if !strings.Contains(out, "type of folder 2") || !strings.Contains(out, `type of the target "dav"`) {
		t.Errorf("recover says: %s", out)
	}
	p.wantFile("letter", "january")
	p.run(exitOK, "backup")
}

// A later recovery with a newer coffer needs the address and the access key in the vault.
func TestTargetOfUnknownKindStaysInVault(t *testing.T) {
	need.Slow(t)
	v, p := testvault.New(t, 1), newTestUser(t)
	old := &inProcessUser{t: t, home: p.home}
	card := old.setUp(v, newFolder(t, "target"))
	p.appendSavedSettings("\n[[target]]\nname = 'dav'\nurl = 'dav://nas/backup'\n")
	m, err := machine.Open(p.path(".config/coffer/coffer.toml"), machine.Options{})
	p.check(err)
	later := []keyring.MetadataTarget{{Name: "dav", URL: "dav://nas/backup"}}
	p.check(keyring.UpdateMetadata(t.Context(), m.VaultClient(), nil, later, nil))

	found := newInProcessUser(t)
	found.mustRecover(card, []string{"newer coffer"})
	found.coffer(exitOK, "friends")

	p.check(m.VaultClient().UpdateMetadata(t.Context(), func(metadata []byte) ([]byte, error) {
		if !strings.Contains(string(metadata), later[0].URL) {
			t.Errorf("the metadata is %s", metadata)
		}
		return metadata, nil
	}))
}

func TestDownloadIsNotReady(t *testing.T) {
	old := newSetUpUser(t)
	old.saveLetter("january")
	testuser.Shell(t, old.path("target"), `rm -r .coffer
		for f in $(find . -name '*='); do head -c $(($(wc -c <$f) - 40)) $f >${f%=}; rm $f; done`)

	p := newTestUser(t)
	out := p.run(exitOK, "recover", "--yes", "--target", old.path("target"), "--paper-key", old.home+".key")
	if strings.Contains(out, "Ready") || !strings.Contains(out, "backups to it will fail") {
		t.Errorf("recover says: %s", out)
	}
	p.wantFile("letter", "january")
}
