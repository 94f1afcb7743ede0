package targets_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/apptest"
	"coffer/app/cli"
	"coffer/app/op"
	"coffer/app/targets"
	"coffer/internal/action"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

func TestAddedTargetReplacesFirst(t *testing.T) {
	c, first, key := apptest.SetUp(t)
	second := filepath.Join(t.TempDir(), "second")
	testfiles.Must(t, os.Mkdir(second, 0o700))
	answers := apptest.Answers{apptest.TitleTarget: apptest.Pick("A folder"), "A folder": apptest.Enter(second), "sheet": apptest.Pick("Not now")}
	apptest.CheckHeadline(t, c.Press(nil, answers, action.AddTarget), `Backups now also go to "second".`)

	c.SaveLetter("Dear Ben")
	testfiles.Must(t, targets.Remove(t.Context(), c.Unattended(), c.Open(), c.Open().Targets()[0].Name))
	err := targets.Remove(t.Context(), c.Unattended(), c.Open(), "second")
	if cause, hint := op.Explain(err); cause != op.BadRequest || !hint.Offers(action.AddTarget) {
		t.Errorf("removing the only target gives %v and %q", err, hint)
	}

	testfiles.Must(t, os.RemoveAll(first))
	c.SaveLetter("Dear Clara")
	c, _ = apptest.RecoverFrom(t, second, nil, apptest.WithSheet(key))
	c.CheckLetter("Dear Clara")
}

// The page's flows use the typed access key, and never the one in the environment of the service.
func TestTargetFlows(t *testing.T) {
	need.Slow(t)
	s3 := testminio.Start(t)
	buckets := 0
	addBucket := func(t *testing.T, name string) clitest.Script {
		buckets++
		address := s3.Bucket(t, fmt.Sprintf("%s-%d", name, buckets))
		return clitest.Script{
			clitest.TitleTarget:   clitest.Click("Online storage"),
			clitest.TitleProvider: clitest.Click("Another provider"),
			"Online storage":      clitest.Enter(address, s3.Access, s3.Secret),
			"":                    new(clitest.Printer).Respond,
		}
	}
	wrongKeys := []string{"AWS_ACCESS_KEY_ID=wrong", "AWS_SECRET_ACCESS_KEY=wrong"}
	backsUp := func(p *clitest.User) func(*clitest.FlowRun) string {
		return func(*clitest.FlowRun) string {
			p.ExtraEnv = nil
			p.Coffer(cli.ExitOK, "backup")
			p.WantSheetStatus("")
			return fmt.Sprint(len(p.Settings().Targets))
		}
	}

	t.Run("add", func(t *testing.T) {
		clitest.RunWithInterruptions(t, func(t *testing.T) clitest.FlowCase {
			p := clitest.NewSetUpUser(t)
			p.ExtraEnv = wrongKeys
			args := []string{"page", "target", "add"}

			// When the bucket is added, only the sheet is left to do.
			again := func() []string {
				if len(p.Settings().Targets) == 2 {
					return []string{"key", "print"}
				}
				return args
			}
			return clitest.FlowCase{
				User: p, Args: args, Script: addBucket(t, "anna"),
				To: "Make your recovery sheet", Again: again, End: backsUp(p),
			}
		}).WantStatus(t, cli.ExitOK).WantNoSecrets(t, s3.Secret)
	})

	t.Run("edit", func(t *testing.T) {
		p := clitest.NewSetUpUser(t)
		p.Flow(addBucket(t, "first"), "page", "target", "add").WantStatus(t, cli.ExitOK)
		p.Flow(addBucket(t, "second"), "page", "target", "add").WantStatus(t, cli.ExitOK)
		clitest.RunWithInterruptions(t, func(t *testing.T) clitest.FlowCase {
			testuser.Shell(t, p.Home, "echo expired >.config/coffer/secrets/second-*.secret-key")
			own := p.ForSubtest(t)
			own.ExtraEnv = wrongKeys
			sc := clitest.Script{"Which place": clitest.Click("second"), "Enter the access key": clitest.Enter(s3.Access, s3.Secret)}
			return clitest.FlowCase{User: own, Args: []string{"page", "target", "edit"}, Script: sc, End: backsUp(own)}
		}).WantStatus(t, cli.ExitOK).WantNoSecrets(t, s3.Secret)
	})

	t.Run("mistakes", func(t *testing.T) {
		p := clitest.NewSetUpUser(t)
		p.ExtraEnv = []string{"AWS_ACCESS_KEY_ID=" + s3.Access, "AWS_SECRET_ACCESS_KEY=" + s3.Secret}
		run := p.Flow(clitest.Script{
			clitest.TitleTarget:   clitest.InSequence(clitest.Click("Online storage"), clitest.Click("A folder")),
			clitest.TitleProvider: clitest.InSequence(clitest.Click("Another provider"), clitest.GoBack),
			"Online storage": clitest.InSequence(clitest.Enter(s3.Endpoint+"/no-key", "", ""),
				func(clitest.Screen) clitest.Response { return clitest.Response{Back: true} }),
			"A folder": clitest.InSequence(clitest.Enter(p.Path("target")), clitest.Enter(clitest.NewSetUpUser(t).Path("target"))),
		}, "page", "target", "add").WantStatus(t, cli.ExitOK)
		for _, want := range []string{"this field is empty", "already the target", "coffer-2"} {
			if !strings.Contains(run.VisibleText(), want) {
				t.Errorf("want %q in\n%s", want, run.VisibleText())
			}
		}
	})
}
