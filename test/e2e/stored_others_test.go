package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// TestStoredReleasesInChromium opens each stored target with recover.html and two sheets, and saves its files.
func TestStoredReleasesInChromium(t *testing.T) {
	need.Programs(t, "chromium", "python3")
	forEachRelease(t, func(t *testing.T, release string) {
		ctx := startChromium(t)
		for _, kind := range []string{"folder", "bucket"} {
			a := unpack(t, release, kind)
			a.install()
			downloads := browser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: a.Home}
			_, err := chromedp.CallBrowser(ctx, browser.SetDownloadBehavior, downloads)
			must(t, err)

			page := &album{heirsOwner: heirsOwner{a.machine}, window: chromium{ctx}}
			must(t, chromedp.Do(ctx, chromedp.Navigate("file://"+a.Path("usr/lib/coffer/restore", recoveryPageName))))
			must(t, chromedp.Do(ctx, chromedp.SetUploadFiles(chromedp.CSS("#disk"), []string{a.target})))
			page.waitForText("two sheets dated")
			for _, number := range a.sheets(2, 0) {
				page.run("window.box = document.activeElement")
				must(t, chromedp.Do(ctx, chromedp.KeyEvent(number)))
				page.waitForValue("box.className !== ''", "true")
			}

			page.press("All folders and files")

			// The sample ends with a mass deletion, so the page also offers the folder as it was before that.
			page.waitForText("src with earlier files")
			page.run(`[...document.querySelectorAll(".row b")].find((b) => b.innerText === "src").click()`)
			page.press("Save this whole folder")
			testuser.Eventually(t, "src.zip", func() bool { return a.Succeeds("test", "-s", "src.zip") })

			// The page changes odd names, so only the contents are compared.
			a.Sh(`python3 -m zipfile -e src.zip .
				hashes() { grep -aoE '[0-9a-f]{64}' | sort; }
				diff <(hashes <expected/last) <(find src -type f -exec sha256sum {} + | hashes)`)
		}
	})
}

// TestStoredReleasesWithReader keeps reader.py, and so the FORMAT.md files, valid for the data of each release.
func TestStoredReleasesWithReader(t *testing.T) {
	need.Programs(t, "/usr/lib/python3/dist-packages/cbor2", "/usr/bin/python3")
	forEachRelease(t, func(t *testing.T, release string) {
		restoreNewest := func(a *archive, target string) {
			name, _, _ := strings.Cut(lastLine(a.python("reader.py", "list", target, keyFile)), " ")
			a.python("reader.py", "restore", target, keyFile, "out", name)
		}

		for _, kind := range []string{"folder", "bucket"} {
			a := unpack(t, release, kind)
			restoreNewest(a, "target")
			a.expectFiles("last", "out")
			if !hasFormat1Objects(release) {
				a.expectObjectsWithReader(kind)
			}
		}

		phone := unpack(t, release, "phone")
		restoreNewest(phone, "target/anna")
		phone.Sh("mv out/export out/database; mv out/files out/photos")
		phone.expect("phone", phone.listPhone("out"))
	})
}

// expectObjectsWithReader compares the contents of all S3 versions. It ignores their keys, which reader.py escapes.
func (a *archive) expectObjectsWithReader(kind string) {
	const lists = `hashes() { grep -aoE '[0-9a-f]{64}' | sort; }
		hashes <expected/objects >want
		find s3 -type f -exec sha256sum {} + | hashes >got
		`
	if kind == "folder" {
		a.python("reader.py", "s3", "target", keyFile, "s3")
		a.Sh(lists + "diff want got")
		return
	}

	// A download lacks the envelopes. reader.py reports this, and writes each delete marker as an empty file.
	reader, err := filepath.Abs("../../reader/reader.py")
	must(a.T, err)
	_, errOut, status := a.Run("/usr/bin/python3", "-B", reader, "s3", "target", keyFile, "s3")
	onlyEnvelopes := fmt.Sprintf("Problems: %d.", strings.Count(errOut, "has no envelope"))
	if status != 1 || !strings.Contains(errOut, onlyEnvelopes) {
		a.T.Fatalf("reader.py s3: exit status %d\n%s", status, errOut)
	}
	a.Sh(lists + "comm -12 want got | diff want -")
}

// python runs a script of the second reader.
func (m *machine) python(script string, args ...string) string {
	m.T.Helper()
	path, err := filepath.Abs(filepath.Join("../../reader", script))
	must(m.T, err)
	return m.Must("/usr/bin/python3", append([]string{"-B", path}, args...)...)
}

// buildRelease builds coffer from the commit that has stored a release, and returns the folder of the program.
func buildRelease(t *testing.T, version string) string {
	return testuser.Build(t, "test/releases/"+version, fmt.Sprintf(`set -o pipefail
		commit=$(git log -1 --format=%%H -- testdata/releases/%s/SHA256SUMS)
		source=$(mktemp -d)
		trap 'rm -rf "$source"' EXIT
		git archive "${commit:?the stored release is not committed}" | tar -x -C "$source"
		cd "$source"
		CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags='-s -w' -o "$OUT/" ./cmd/coffer`, version))
}

// TestOldPrograms lets each supported release and this code take turns to back up and prune one target. Each prune
// deletes a backup of the other program. Then both restore all backups that are left.
func TestOldPrograms(t *testing.T) {
	need.Slow(t)
	forEachRelease(t, func(t *testing.T, release string) {
		if !isSupported(release) {
			return
		}

		// Scripts find coffer by PATH, so each machine runs its own program.
		old := newMachine(t, "PATH="+buildRelease(t, filepath.Base(release))+":"+os.Getenv("PATH"))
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
	})
}
