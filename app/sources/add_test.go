package sources_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"coffer/app/cli"
	"coffer/app/sources"
	"coffer/test/clitest"
	"coffer/test/need"
)

// The volumes of a Docker project are unknown while Docker does not answer.
func TestAddWithoutDocker(t *testing.T) {
	p, project := clitest.NewSetUpUser(t), t.TempDir()
	p.ExtraEnv = []string{"DOCKER_HOST=unix://" + p.Path("no-docker")}
	p.Check(os.WriteFile(filepath.Join(project, "compose.yaml"), nil, 0o600))
	p.WantIncomplete("! This Docker project may store files elsewhere", "add", project)
}

// A backup of a path inside a saved folder backs up the whole folder. A pattern is added to each folder where it has an
// effect.
func TestFolders(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Write("Documents/letter.txt", "dear")
	p.Write("Pictures/raw/1", "")
	p.WantTranscript("✓ ~ is backed up to …", "backup", "Documents/letter.txt")
	p.Coffer(cli.ExitUsage, "backup", "Documents/missing")
	p.WantTranscript("! ~/Documents is in ~, which is also backed up.\nIf one backup is enough: coffer remove ~/Documents\n✓ ~/Documents will be backed up from now on.", "add", "Documents")
	patterns := func() (all [][]string) {
		var folders []sources.ExcludeResult
		if err := json.Unmarshal([]byte(p.Coffer(cli.ExitOK, "exclude", "--json")), &folders); err != nil {
			t.Fatal(err)
		}
		for _, f := range folders {
			all = append(all, f.Patterns)
		}
		return all
	}
	before := patterns()
	p.Coffer(cli.ExitOK, "exclude", "*.iso", p.Path("Pictures/raw"))
	got := patterns()
	if len(got) != 2 || !slices.Equal(got[0], append(before[0], "*.iso", p.Path("Pictures/raw"))) || !slices.Equal(got[1], append(before[1], "*.iso")) {
		t.Errorf("got %q, before %q", got, before)
	}
	p.Coffer(cli.ExitOK, "exclude", "--undo", "*.iso", p.Path("Pictures/raw"))
	if got := patterns(); !reflect.DeepEqual(got, before) {
		t.Errorf("got %q after the undo, want %q", got, before)
	}
}
