package machine_test

import (
	"errors"
	"os"
	"testing"

	"coffer/internal/config"
	"coffer/machine"
	"coffer/test/clitest"
)

// Turning off removes the secrets that coffer has made, and nothing that belongs to the user.
func TestTurnOff(t *testing.T) {
	const ours, users = ".config/coffer/" + machine.SecretsFolder + "/app", "secret"
	const settings = ".config/coffer/coffer.toml"
	p := clitest.NewSetUpUser(t)
	p.Write(ours, "generated")
	p.Write(users, "typed")
	p.Write(settings+".off", "earlier settings")
	m := p.Open()
	m.Settings.S3.Keys = []config.S3Key{{SecretFile: p.Path(ours)}, {SecretFile: p.Path(users)}}
	p.Check(m.TurnOff())

	if len(p.Ring().All()) > 0 {
		t.Error("the key is still here")
	}
	p.WantNoFile(ours)
	p.WantNoFile(settings)
	p.WantFile(users, "typed")
	p.WantFile(settings+".off", "earlier settings")
}

// A second target must be independent of the first, and must not be mixed with another key's backups.
func TestWhichTargetsAreRefused(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.Check(os.MkdirAll(p.Path("disk/backups"), 0o700))
	p.Check(p.Open().AddTarget(t.Context(), config.Target{Name: "second", Path: p.Path("disk/backups")}))
	foreign := clitest.WithFilesFolder(t).Path("target")

	m := p.Open()
	for _, path := range []string{p.Path("disk/backups/inner"), p.Path("disk")} {
		err := m.AddTarget(t.Context(), config.Target{Name: "third", Path: path})
		if err == nil || machine.HasBackups(path) {
			t.Errorf("%s was initialized: %v", path, err)
		}
	}
	if err := m.AddTarget(t.Context(), config.Target{Name: "third", Path: foreign}); !errors.Is(err, machine.ErrForeignBackups) {
		t.Errorf("with the backups of another key: got %v", err)
	}
}
