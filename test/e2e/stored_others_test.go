package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"

	"coffer/test/need"
	"coffer/test/testuser"
)

// TestStoredReleasesInChromium opens each stored target with recover.html and two sheets, and saves its files.
func TestStoredReleasesInChromium(t *testing.T) {
	need.Programs(t, "chromium", "python3")
	forEachRelease(t, func(t *testing.T, release string) {
		// The page shares its reader with the restore program, which CI tries on every release.
		if filepath.Base(release) != "1.0.0-rc.1" {
			need.Nightly(t)
		}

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
