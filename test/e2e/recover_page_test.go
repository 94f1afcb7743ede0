package e2e

import (
	"bytes"
	"flag"
	"fmt"
	"image"
	"image/color"
	"image/jpeg"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync/atomic"
	"testing"

	"coffer/test/need"
	"coffer/test/testaxe"
	"coffer/test/testuser"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
)

var pictures = flag.String("pictures", "", "the tests of recover.html and of photos write pictures into this folder")

// photo returns a JPEG file with a landscape.
func photo(n int) string {
	img := image.NewRGBA(image.Rect(0, 0, 900, 600))
	for i := range 900 * 600 {
		x, y := i%900, i/900
		img.Set(x, y, color.RGBA{uint8(n * 20), uint8(120 + y/6), uint8(250 - 200*(y/(300+x%(200+n*50)/4)%2)), 255})
	}
	var b bytes.Buffer
	_ = jpeg.Encode(&b, img, &jpeg.Options{Quality: 95}) // never fails for a buffer
	return b.String()
}

// TestRecoverPage opens the disk as a family does: with the printed numbers, and with recover.html in a browser.
func TestRecoverPage(t *testing.T) {
	need.Programs(t, "chromium", "python3")
	t.Parallel()
	m := newHeirsOwner(t)
	for n := range 6 {
		m.Write(fmt.Sprintf("docs/Pictures/IMG_%d.jpg", n), photo(n))
	}
	m.Write("docs/Pictures/Italy/img_0.jpg", photo(7))
	m.Write("docs/Recipes/<img src=x onerror=alert(1)>", "")
	m.Sh("ln -s Pictures docs/link; ln -s ../IMG_1.jpg docs/Pictures/Italy/link")
	m.Sh("cd docs/Pictures; head -c 9M /dev/urandom >Wedding.mp4; touch -d 2021-06-01 *.* Italy/*; touch -d 2019-06-01 IMG_5.jpg; mkdir ../../Downloads")
	sheets := m.makeSheets()
	m.Sh("sed -i 's/SIM card:/& 1948/' docs/For*/Letter.txt")
	m.coffer("backup")
	m.Sh("head -c 3M /dev/urandom >docs/Recipes/damaged.pdf; find PHOTOS/repo/*/packs -type f >before")
	m.Sh("chmod 0 docs/Pictures/IMG_3.jpg")
	m.WaitForOutput(3, "IMG_3.jpg", "env", slices.Concat(testuser.DropPrivileges, []string{m.Path("usr/bin/coffer"), "backup"})...)
	m.Sh("chmod 644 docs/Pictures/IMG_3.jpg")
	m.Sh("cp -r PHOTOS/repo intact; rm -r intact/*/parity")

	// damaged.pdf is beyond repair. Parity must repair the damage to all other objects.
	m.Sh(`pack=$(ls -S $(find PHOTOS/repo/*/packs -type f | grep -vFf before) | head -1); dd if=/dev/zero conv=notrunc status=none bs=1M seek=1 count=1 of=$pack
		for file in $(cat before) PHOTOS/repo/*/index/* PHOTOS/repo/*/snapshots/*; do printf damage | dd conv=notrunc status=none bs=1 seek=20 of=$file; done
		dd if=/dev/zero conv=notrunc status=none bs=128K seek=20 count=1 of=$(ls -S $(cat before) | head -1)
		test $(stat -c %s PHOTOS/*.html) -lt 7000000`)

	ctx := startChromium(t)
	do := func(steps ...chromedp.Action[chromedp.Void]) {
		t.Helper()
		must(t, chromedp.Do(ctx, steps...))
	}
	wait := func(expression string) {
		t.Helper()
		testuser.Eventually(t, expression, func() bool {
			ok, _ := chromedp.Run(ctx, chromedp.Evaluate[bool]("!!("+expression+")"))
			return ok
		})
	}
	value := func(expression string) string {
		t.Helper()
		text, err := chromedp.Run(ctx, chromedp.Evaluate[string](expression))
		must(t, err)
		return text
	}
	step := 0
	sees := func(text string) {
		t.Helper()
		wait(fmt.Sprintf("document.body.innerText.includes(%q)", text))
		step++
		for _, scheme := range []string{"dark", "light"} {
			name := fmt.Sprintf("step-%02d-%s", step, scheme)
			feature := &emulation.MediaFeature{Name: "prefers-color-scheme", Value: scheme}
			media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{feature}}
			_, err := chromedp.Call(ctx, emulation.SetEmulatedMedia, media)
			must(t, err)

			testaxe.Check(t, name, value)
			if *pictures != "" {
				png, err := chromedp.Run(ctx, chromedp.CaptureScreenshot())
				must(t, err)
				must(t, os.WriteFile(filepath.Join(*pictures, name+".png"), png, 0o600))
			}
		}
	}
	press := func(text, row string) {
		t.Helper()
		wait(fmt.Sprintf(`(b => b && (b.click(), true))([...document.querySelectorAll("button")].find(b =>
			b.checkVisibility() && (b.title || b.innerText) === %q && b.parentNode.innerText.includes(%q)))`, text, row))
	}
	types := func(numbers ...string) {
		t.Helper()
		for _, n := range numbers {
			wait("window.box = document.activeElement")
			do(chromedp.KeyEvent(n))
			wait("box.className")
		}
	}
	saved := func(name, check string) {
		t.Helper()
		testuser.Eventually(t, name, func() bool { i, err := os.Stat(m.Path("Downloads", name)); return err == nil && i.Size() > 0 })
		m.Sh("cd Downloads; " + check)
	}
	_, err := chromedp.CallBrowser(ctx, browser.SetDownloadBehavior, browser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: m.Path("Downloads")})
	must(t, err)
	var requests atomic.Int32
	go func(all iter.Seq2[network.EventRequestWillBeSent, error]) {
		for r, err := range all {
			if err == nil && !regexp.MustCompile(`^blob:|^file:.*/Open%20the%20photos.html$`).MatchString(r.Request.URL) {
				requests.Add(1)
			}
		}
	}(chromedp.Events(ctx, network.RequestWillBeSent))

	do(chromedp.EmulateViewport(1280, 720), chromedp.Navigate("file://"+m.Path("PHOTOS", recoveryPageName)))
	sees("click “PHOTOS”")
	wait(`disk.dispatchEvent(new Event("cancel"))`)
	sees("Nothing was chosen")
	do(chromedp.SetUploadFiles(chromedp.CSS("#disk"), []string{m.Path("PHOTOS/restore")}))
	sees("There are no backups in this folder")
	do(chromedp.SetUploadFiles(chromedp.CSS("#disk"), []string{m.Path("PHOTOS")}))
	sees("two sheets dated " + regexp.MustCompile(`\d+ \w+ \d{4}`).FindString(m.coffer("heirs")))
	types(sheets[2][0], sheets[2][2])
	sees("Number 2 has a typing mistake")
	types(sheets[2][1:]...)
	types(sheets[2][0])
	sees("same sheet twice")
	types(sheets[0][0])
	types(sheets[1][1:]...)
	sees("check all")
	types(sheets[1][0])
	sees("SIM card: 1948")
	wait(`document.querySelector("#view pre").innerText === "Dear family,\n\nThe PIN of my phone, and of its SIM card: 1948"`)

	press("Photos and videos", "")
	sees("7 photos and 1 video.")
	press("2021", "")
	wait(`document.querySelectorAll(".photos canvas").length >= 4`)
	sees("Save all of 2021")
	press("IMG_1.jpg", "")
	wait(`document.querySelector("dialog img").naturalWidth === 900`)
	press("Save on this computer", "")
	sees("“IMG_1.jpg” is in the “Downloads” folder")
	saved("IMG_1.jpg", "cmp IMG_1.jpg ../docs/Pictures/IMG_1.jpg")
	press("Close", "")
	press("Wedding.mp4", "")
	sees("This browser cannot play this video")
	press("Save on this computer", "")
	saved("Wedding.mp4", "cmp Wedding.mp4 ../docs/Pictures/Wedding.mp4; rm Wedding.mp4")
	press("Close", "")
	press("All years", "")
	press("Save all years", "")
	sees("“Photos.zip” is in the “Downloads” folder")
	saved("Photos.zip", "python3 -m zipfile -e Photos.zip .; test $(find 2021 -iname 'img_0*' | wc -l) = 2; cmp 2019/IMG_5.jpg ../docs/Pictures/IMG_5.jpg; ls 2021/*' (2).jpg'")

	wait(`query.value = "3 ímg"`)
	press("Search", "")
	sees("1 result for")
	press("Save", "Pictures › IMG_3.jpg")
	sees("out of date: IMG_3.jpg.")
	saved("IMG_3.jpg", "cmp IMG_3.jpg ../docs/Pictures/IMG_3.jpg")

	press("All folders and files", "")
	sees("Save everything")
	press("Open", "Recipes")
	press("Save", "damaged.pdf")
	sees("damaged.pdf cannot be read")
	wait("history.back(), partSize = 5e6, partFiles = 9, window.confirm = () => true") // the video is larger than a ZIP file
	press("Save everything", "")
	sees("docs/Recipes/damaged.pdf cannot be read")
	sees("Not restored: 2 shortcuts")
	sees("out of date: IMG_3.jpg.")
	saved("Wedding.mp4", "cmp Wedding.mp4 ../docs/Pictures/Wedding.mp4")
	saved("docs, part 1.zip", "python3 -m zipfile -e *1.zip .")
	saved("docs, part 2.zip", `python3 -m zipfile -e *2.zip .; rm docs/Recipes/_img*; diff -r -x '<img*' -x link -x Wedding.mp4 -x damaged.pdf docs ../docs; test -z "$(find . -name 'damaged*')"`)

	// The paper key works, too. The user may also choose a folder above the backups.
	openWithPaperKey := func(folder string) {
		do(chromedp.Navigate("about:blank"), chromedp.Navigate("file://"+m.Path("PHOTOS", recoveryPageName)))
		do(chromedp.SetUploadFiles(chromedp.CSS("#disk"), []string{folder}))
		wait(fmt.Sprintf("!step2.hidden && (other.open = true) && (paper.value = %q)", m.Sh("cat paper.key")))
		press("Open", "")
	}
	openWithPaperKey(m.Home)
	sees("SIM card: 1948")

	// The page also reads files with damaged tails, and a downloaded bucket.
	m.Sh(`mkdir tails download; mv intact tails/repo; cp PHOTOS/coffer.json= tails; cp -r tails/* download
		for f in $(find tails download -name '*='); do truncate -s -40 $f; done
		for f in $(find tails -name '*='); do truncate -s +40 $f; done
		for f in $(find download -name '*='); do mv $f ${f%=}; done`)
	for _, folder := range []string{"tails", "download"} {
		openWithPaperKey(m.Path(folder))
		wait(`document.body.innerText.includes("SIM card: 1948")`)
	}

	// Even a script that tries cannot reach the network.
	if n := requests.Load(); n > 0 {
		t.Errorf("the page has sent %d requests", n)
	}
	wait(`(document.onsecuritypolicyviolation = () => window.refused = true, fetch("http://127.0.0.1:9").catch(() => {}), window.refused)`)
}
