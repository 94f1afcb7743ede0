package gateway_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/config"
	"coffer/test/clitest"
)

// Commands treat a path in a bucket like one in a folder.
func TestPathsInBuckets(t *testing.T) {
	p, app := clitest.WithGateway(t)
	long := strings.Repeat("議", 100)
	terms := strings.Repeat("the same terms for everybody", 100)
	for key, content := range map[string]string{"anna/terms": terms, "bob/terms": terms, long + "/" + long + ".pdf": "minutes"} {
		app.Put(key, content)
	}
	p.Coffer(cli.ExitOK, "backup", "/s3/app/anna")
	p.Coffer(cli.ExitOK, "backup", "/s3")
	p.WantOutput("/s3/app is already backed up", cli.ExitUsage, "add", "/s3/app/anna")
	p.WantOutput("coffer s3 add other --backup", cli.ExitUsage, "add", "/s3/other")
	p.WantOutput("coffer s3 add other --backup", cli.ExitUsage, "backup", "/s3/other")
	p.WantOutput(`the bucket "other" is not backed up`, cli.ExitUsage, "exclude", "/s3/other/tmp")

	for _, path := range []string{"/s3/app", "/s3/app/" + long, "/s3/app/" + long + "/" + long + ".pdf"} {
		to := t.TempDir()
		p.WantOutput("is now called 議", cli.ExitOK, "restore", path, "--to", to)
		found := false
		p.Check(filepath.WalkDir(to, func(file string, _ os.DirEntry, err error) error {
			content, _ := os.ReadFile(file)
			found = found || (string(content) == "minutes" && strings.HasSuffix(file, ".pdf"))
			return err
		}))
		if !found {
			t.Errorf("the object with the long key is missing from a restore of %.12s", path)
		}
	}

	p.WantOutput("is still in its bucket", cli.ExitOK, "purge", "/s3/app/anna", "--dry-run")
	app.Delete("anna/terms")
	p.Coffer(cli.ExitOK, "backup")
	p.WantOutput("The same content is still backed up in 1 file", cli.ExitOK, "purge", "/s3/app/anna", "--yes")
}

// The preview of a deletion tells live objects from overwritten and deleted ones.
func TestLossInBucket(t *testing.T) {
	p, app := clitest.WithGateway(t)
	for _, key := range []string{"logs/live%", "logs/edited", "logs/deleted"} {
		app.Put(key, key)
	}
	p.Coffer(cli.ExitOK, "backup")
	app.Put("logs/edited", "something else")
	app.Delete("logs/deleted")

	got := p.Coffer(cli.ExitUsage, "purge", "/s3/app/logs")
	for _, want := range []string{
		"1 file no longer in a bucket (12 B): /s3/app/logs/deleted",
		"1 earlier version of changed files (11 B): /s3/app/logs/edited",
		"1 file still in a bucket (10 B): /s3/app/logs/live%",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the preview lacks %q:\n%s", want, got)
		}
	}

	// So many paths are looked up in a listing.
	paths := []string{"/s3/app/logs", "/s3/app/logs/live%25"}
	for i := range 2000 {
		paths = append(paths, fmt.Sprint("/s3/app/logs/", i))
	}
	if missing, err := p.Open().MissingPaths(t.Context(), paths...); err != nil || len(missing) != 2000 || missing[paths[0]] || missing[paths[1]] {
		t.Errorf("%d paths are missing, want the last 2000; %v", len(missing), err)
	}
}

func TestRetentionOfBucket(t *testing.T) {
	p, app := clitest.WithGateway(t, "--retention", "7d")
	wantDaily := func(inSettings, inForce int) {
		t.Helper()
		m := p.Open()
		if a, b := m.Settings.Policies().For("/s3/app").Daily, m.PoliciesInForce().For("/s3/app").Daily; a != inSettings || b != inForce {
			t.Fatalf("the settings keep %d days and coffer keeps %d, want %d and %d", a, b, inSettings, inForce)
		}
	}
	app.Put("log", "a line")
	p.Coffer(cli.ExitOK, "backup")
	wantDaily(7, 7)

	// Once there are backups, only a longer policy applies at once.
	p.WantOutput("hourly for 14 days", cli.ExitOK, "s3", "add", "app", "--retention", "2w")
	p.Coffer(cli.ExitOK, "backup")
	p.WantOutput("coffer config confirm", cli.ExitOK, "s3", "add", "app", "--retention", "3d")
	wantDaily(3, 14)
	p.Coffer(cli.ExitOK, "config", "confirm", "--yes")
	wantDaily(3, 3)
	p.WantOutput("is not a duration", cli.ExitUsage, "s3", "add", "app", "--retention", "7")

	// Settings that do not know the bucket get its policy from the target.
	p.Check(config.Edit(p.Open().File, func(s *config.Settings) { s.Folders = s.Folders[:1] }))
	p.Coffer(cli.ExitOK, "s3", "add", "app", "--backup")
	if keep := p.Settings().Policies().For("/s3/app"); keep.Daily != 3 {
		t.Errorf("the bucket keeps %v", keep)
	}
}
