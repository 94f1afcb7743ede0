package targets_test

import (
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testvault"
)

// privateBucket returns the address of a bucket whose certificate only the returned file makes trusted.
func privateBucket(t *testing.T, server *testminio.Server) (address, caFile string) {
	server.Bucket(t, "pail")
	to, err := url.Parse(server.Endpoint)
	testfiles.Must(t, err)
	front := httptest.NewUnstartedServer(httputil.NewSingleHostReverseProxy(to))
	front.Config.ErrorLog = log.New(io.Discard, "", 0)
	front.StartTLS()
	t.Cleanup(front.Close)

	dir := t.TempDir()
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw})
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: []byte("secret")})
	testfiles.Write(t, dir, "ca.pem", append(key, certificate...))
	return front.URL + "/pail", filepath.Join(dir, "ca.pem")
}

func TestTargetWithoutLoginFailsAlone(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	address, ca := privateBucket(t, server)
	p := clitest.NewSetUpUser(t)
	p.ExtraEnv = server.Env()
	p.Coffer(cli.ExitOK, "target", "add", address, "--ca-file", ca)
	p.ExtraEnv = nil
	p.SaveLetter("first")

	bucket := p.Settings().Targets[1]
	for _, step := range []struct{ file, want string }{{bucket.CAFile, "ca_file cannot be read"}, {bucket.SecretKeyFile, "no access key"}} {
		p.Check(os.Remove(step.file))
		p.WantOutput(step.want, 1, "status", "--full")
		p.Check(os.Remove(p.Path("letter")))
		p.Coffer(cli.ExitOK, "restore", p.Path("letter"))
		p.WantFile("letter", "first")
	}
	p.Coffer(cli.ExitOK, "target", "remove", "pail")
}

func TestPrivateCAAndRole(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	address, ca := privateBucket(t, server)
	role := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"Expiration":"2100-01-01T00:00:00Z","AccessKeyId":%q,"SecretAccessKey":%q}`, server.Access, server.Secret)
	}))
	defer role.Close()
	newUser := func() *clitest.User {
		p := clitest.NewUser(t)
		p.Env = append(p.Env, "AWS_CONTAINER_CREDENTIALS_FULL_URI="+role.URL)
		return p
	}

	p, key := newUser(), filepath.Join(t.TempDir(), "key")
	setup := []string{"setup", "--yes", "--target", "s3:" + address, "--paper-key", key}
	p.WantOutput("--iam", 1, setup...)
	p.WantOutput("--ca-file", 1, append(setup, "--iam")...)
	p.Coffer(cli.ExitOK, append(setup, "--iam", "--ca-file", ca)...)
	p.SaveLetter("first")
	if saved, err := os.ReadFile(p.Settings().Targets[0].CAFile); err != nil || strings.Contains(string(saved), "PRIVATE") {
		t.Errorf("the saved CA is %q, %v", saved, err)
	}

	newUser().WantOutput("letter", cli.ExitOK, "find", "letter", "--target", address, "--paper-key", key, "--iam", "--ca-file", ca)
	newUser().Coffer(cli.ExitOK, "recover", "--yes", "--target", address, "--paper-key", key, "--iam", "--ca-file", ca)

	// A recovery that trusts the server in another way keeps the saved CA.
	next := newUser()
	next.ExtraEnv = []string{"SSL_CERT_FILE=" + ca}
	next.Coffer(cli.ExitOK, "recover", "--yes", "--target", address, "--paper-key", key, "--iam")
	next.WantFile("letter", "first")
	next.ExtraEnv = nil
	next.SaveLetter("second")
}

// The vault lists the bucket, but not its CA.
func TestPasswordOpensPrivateBucket(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	address, ca := privateBucket(t, server)
	old := clitest.NewInProcessUser(t)
	card := old.SetUp(testvault.New(t, 1), t.TempDir())
	old.Env = map[string]string{"AWS_ACCESS_KEY_ID": server.Access, "AWS_SECRET_ACCESS_KEY": server.Secret}
	old.Coffer(cli.ExitOK, "target", "move", address, "--ca-file", ca)

	next := clitest.NewInProcessUser(t)
	next.MustRecover(card, nil, "--ca-file", ca)
	next.WantTestFile()
}

// The settings name a CA file that was lost with the old computer.
func TestRecoveryReplacesLostCA(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	address, ca := privateBucket(t, server)
	old := clitest.NewSetUpUser(t)
	old.Env = append(old.Env, server.Env()...)
	old.Coffer(cli.ExitOK, "target", "add", address, "--ca-file", ca)
	old.Sh("cp $(find . -name 'ca-*.pem') ca.pem; rm $(find . -name 'ca-*.pem')")
	old.Sh(fmt.Sprintf(`sed -i 's|^ca_file.*|ca_file = "%s"|' %s`, old.Path("ca.pem"), old.Open().File))
	old.SaveLetter("first")
	old.Sh("rm ca.pem")

	next := clitest.NewUser(t)
	next.Env = append(next.Env, server.Env()...)
	next.Coffer(cli.ExitOK, "recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home+".key", "--ca-file", ca)
	next.WantOutput(`"pail"`, cli.ExitOK, "backup")
}
