package gateway_test

import (
	"os"
	"testing"
	"time"

	"coffer/app/cli"
	"coffer/internal/config"
	"coffer/test/clitest"
	"coffer/test/testfiles"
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

func TestCertificateInCommands(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Coffer(cli.ExitOK, "s3", "key", "add", "app")
	install := func(days int) {
		cert, key := testfiles.Certificate(t, time.Now().AddDate(0, 0, -90), time.Now().AddDate(0, 0, days), "nas.example.org")
		p.Check(config.Edit(p.Path(".config/coffer/coffer.toml"), func(s *config.Settings) { s.S3.TLSCert, s.S3.TLSKey = cert, key }))
	}

	install(10)
	p.WantOutput("AWS_ENDPOINT_URL=https://nas.example.org:9421", cli.ExitOK, "s3", "env")
	p.WantOutput("The S3 gateway's certificate expires on", cli.ExitOK, "config", "test")
	install(-10)
	p.WantIncomplete("The S3 gateway is not working: its certificate expired on", "config", "test")
}
