package machine_test

import (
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
