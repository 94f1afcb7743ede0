package install_test

import (
	"os"
	"path/filepath"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testssh"
	"coffer/test/testvault"
)

func TestSharedTarget(t *testing.T) {
	need.Slow(t)
	share := func(t *testing.T, place string, env ...string) {
		for name, p := range clitest.FamilyAt(t, place, env, "anna", "ben", "cleo") {
			p.Coffer(cli.ExitOK, "forget", "--now")
			p.WantOutput("already the target", cli.ExitFailed, "target", "add", place)
			p.WantHistoryRecovered(name, place)
		}

		stranger := clitest.NewUser(t)
		stranger.ExtraEnv = env
		stranger.Coffer(cli.ExitWrongKey, "recover", "--yes", "--target", place, "--paper-key", clitest.NewSetUpUser(t).Home+".key")
	}

	t.Run("disk", func(t *testing.T) { share(t, clitest.UsedDisk(t, "Family")) })
	t.Run("folder", func(t *testing.T) { share(t, t.TempDir()) })
	t.Run("server", func(t *testing.T) {
		server := testssh.Start(t)
		share(t, "sftp://"+server.Address+server.Dir+"/family", "PATH="+server.Path)
	})
	t.Run("bucket", func(t *testing.T) {
		s3 := testminio.Start(t)
		share(t, s3.Bucket(t, "family"), s3.Env()...)
	})
}

// Nobody's card is tried unless it is chosen, even if it is the only one. A move takes the card along.
func TestCardOnSharedDisk(t *testing.T) {
	need.Slow(t)
	usedDisk := func(name string) string {
		dir := clitest.NewDisk(t, name)
		testfiles.Write(t, dir, "holiday.jpg", "")
		return dir
	}
	small, big := usedDisk("Small"), usedDisk("Big")
	clitest.FamilyAt(t, small, nil, "anna")["anna"].Coffer(cli.ExitOK, "target", "move", big)
	ben := clitest.NewInProcessUser(t)
	ben.SetUp(testvault.New(t, 1), small)
	ben.Coffer(cli.ExitOK, "target", "move", big)
	testfiles.Must(t, os.RemoveAll(small))

	next := clitest.NewUser(t).WithSystemd("")
	password := ben.Write("password", clitest.Password)
	next.WantOutput("whose password", cli.ExitUsage, "recover", "--yes", "--target", big, "--password-file", password)

	sc := clitest.RecoveryScript("The password of")
	sc["Type your password"] = clitest.Enter(clitest.Password)
	next.Flow(sc, "recover", "--target", big).WantStatus(t, cli.ExitOK)
	next.WantFile("Recipes/cake.md", "butter")

	third := usedDisk("Third")
	clitest.FamilyAt(t, third, nil, "cleo")
	next.WantOutput("anyone who shares it can use up", cli.ExitOK, "target", "add", third)
}

func TestRecoveryReplacesNone(t *testing.T) {
	need.Slow(t)
	place := clitest.UsedDisk(t, "Family")
	anna := clitest.FamilyAt(t, place, nil, "anna")["anna"]

	ben := clitest.NewUser(t).WithSystemd("")
	sc := clitest.SetupScript(place, clitest.NewNotepad(t))
	sc["stolen?"] = clitest.Click("does not replace another")
	ben.Flow(sc, "recover", "--target", place, "--paper-key", anna.Home+".key").WantStatus(t, cli.ExitOK)
	ben.WantNoFile("letter")
	if ben.Ring().Own[0].Equal(anna.Ring().Own[0]) || ben.Settings().Targets[0].Path != filepath.Join(place, "coffer-2") {
		t.Errorf("the second machine has no key or folder of its own: %s", ben.Summary())
	}
}
