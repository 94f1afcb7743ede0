package e2e

import (
	"fmt"
	"os"
	"testing"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// buildPreviousRelease builds coffer from the last commit that has stored a release, and returns the folder of the program.
func buildPreviousRelease(t *testing.T) string {
	need.Nightly(t)
	return testuser.Build(t, "test/previous", `set -o pipefail
		commit=$(git log -1 --diff-filter=A --format=%H -- 'testdata/releases/*/SHA256SUMS')
		source=$(mktemp -d)
		trap 'rm -rf "$source"' EXIT
		git archive "${commit:?no stored release is committed}" | tar -x -C "$source"
		cd "$source"
		go build -trimpath -buildvcs=false -ldflags='-s -w' -o "$OUT/" ./cmd/coffer`)
}

// TestPreviousRelease lets the previous release and this code take turns to back up and prune one target, as computers do
// that are upgraded one at a time. Each prune deletes a backup of the other program. Then both restore all backups that are left.
func TestPreviousRelease(t *testing.T) {
	need.Linux(t)
	t.Parallel()

	// Scripts find coffer by PATH, so each machine runs its own program.
	old := newMachine(t, "PATH="+buildPreviousRelease(t)+":"+os.Getenv("PATH"))
	current := newMachine(t)
	machines := []*machine{old, current}
	target := t.TempDir()
	current.SetUp(target)
	current.Write("src/shared", random(1<<20))
	current.Sh("coffer backup")
	old.Sh("coffer recover --yes --target " + target + " --paper-key " + current.Path("key"))

	for i, m := range machines {
		m.Write("coffer.toml", fmt.Sprintf("host = 'host%d'\n%s", i, m.Read("coffer.toml")))
	}

	// kept has the files of each backup, by the flags that choose it.
	kept := make(map[string]map[string]string)
	for turn := range 4 {
		writer := machines[turn%2]
		pruner := machines[1-turn%2]

		// Both files share a pack, so the prune must copy the one that stays.
		writer.Write(fmt.Sprint("src/turn", turn), random(100_000))
		writer.Write("src/waste", random(1<<20))
		writer.Sh("coffer backup")
		waste := writer.newestSnapshot()
		writer.Sh("rm src/waste; coffer backup")
		kept[fmt.Sprintf("--from host%d --at %s", turn%2, writer.newestSnapshot())] = describeTree(t, writer.Path("src"))

		writer.Sh("coffer forget --yes " + waste)
		pruner.prune()
	}

	for _, m := range machines {
		m.Sh("coffer check")
		for flags, want := range kept {
			m.Sh("rm -rf out; coffer restore '~/src' --to out " + flags)
			testfiles.WantEqual(t, describeTree(t, m.Path("out/src")), want)
		}
	}
}
