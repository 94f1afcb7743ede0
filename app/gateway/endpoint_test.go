package gateway_test

import (
	"os"
	"testing"

	"coffer/app/cli"
	"coffer/internal/config"
	"coffer/test/clitest"
)

func TestSecretFilesOfEndpoint(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	const settings = ".config/coffer/coffer.toml"
	const secret = "a secret of my own; $(date)"
	p.Coffer(cli.ExitOK, "s3", "key", "add", "made")
	p.Check(os.WriteFile(p.Path("secret"), []byte(secret), 0o600))
	own := config.S3Key{AccessKey: "own", SecretFile: p.Path("secret")}
	p.Check(config.Add(p.Path(settings), &config.Settings{S3: config.S3{Keys: []config.S3Key{own}}}))
	p.WantOutput("AWS_SECRET_ACCESS_KEY='"+secret+"'", cli.ExitOK, "s3", "env", "--key", "own")

	p.Coffer(cli.ExitOK, "--config", settings, "s3", "key", "remove", "made")
	p.WantNoFile(".config/coffer/secrets/s3-key-made")

	p.Coffer(cli.ExitOK, "off", "--yes")
	p.WantFile("secret", secret)
}
