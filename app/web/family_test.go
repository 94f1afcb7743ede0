package web

import (
	"bytes"
	"context"
	"fmt"
	"image"
	"image/color"
	"image/jpeg"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"coffer/app"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/setup"
	"coffer/machine/sheet"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testaxe"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// family is a realistic home with a year of backups on the disk "Elements". The real service runs in this process.
type family struct {
	*Web
	t       *testing.T
	dir     string
	machine *machine.Machine
	root    *testuser.Machine
	device  string
}

// newFamily needs root. Unless it has its own mount namespace, the caller must call [testuser.LockDisks].
func newFamily(t *testing.T) *family {
	t.Helper()
	f := &family{t: t, dir: t.TempDir(), root: testuser.New(t)}
	f.device = f.root.Loop("500G", "mkfs.ext4 -q -L Elements -m 0 -T largefile4 -O ^has_journal,^resize_inode,sparse_super2")
	f.plugIn()
	t.Cleanup(func() { f.root.Run("umount", "--lazy", f.disk()) })
	elements, err := disk.At(f.disk())
	testfiles.Must(t, err)

	t.Setenv("HOME", f.home(""))
	t.Setenv("COFFER_NO_SYSTEMD", "1")
	testfiles.Must(t, os.Mkdir(f.home(""), 0o700))
	key := seal.NewKey()
	f.machine, err = setup.Create(t.Context(), filepath.Join(f.dir, "coffer.toml"), &config.Settings{
		Host: "anna-laptop", StateDir: filepath.Join(f.dir, "state"), CacheDir: filepath.Join(f.dir, "cache"),
		Control: filepath.Join(f.dir, "control"), Web: config.Web{Listen: "127.0.0.1:0"},
		Folders: []config.Folder{{Path: "~"}}, Targets: []config.Target{{Name: "Elements", Disk: elements.UUID, Path: "coffer"}},
	}, key, keyring.Method{Kind: keyring.MethodPaper, Since: time.Now().AddDate(-1, 0, -40)})
	testfiles.Must(t, err)
	testfiles.Must(t, sheet.RecordKey(f.machine.Settings.StateDir, sheet.KeyPage(key, f.machine.Settings.Targets)))

	f.writeBackups()
	f.startService()
	return f
}

func (f *family) home(name string) string { return filepath.Join(f.dir, "anna", name) }
func (f *family) disk() string            { return filepath.Join(f.dir, "Elements") }
func (f *family) plugIn()                 { f.root.Must("mount", "--mkdir", f.device, f.disk()) }
func (f *family) unplug()                 { f.root.Must("umount", "--lazy", f.disk()) }

// writeBackups writes the files and their history. Three photos of "Lake holiday" were deleted two days ago.
func (f *family) writeBackups() {
	ago := func(hours float64) time.Time { return time.Now().Add(-time.Duration(hours * float64(time.Hour))) }
	shot := 5100
	album := func(name string, n int, at time.Time) {
		for i := range n {
			shot++
			name := fmt.Sprintf("Pictures/%s/IMG_%d.jpg", name, shot)
			f.write(name, landscape(shot), 3e6+int64(shot%7)*2e5, at.Add(time.Duration(i-n)*time.Minute))
		}
	}
	document := func(name, text string, at time.Time) { f.write(name, []byte(strings.Repeat(text+"\n", 20)), 0, at) }

	start := ago(24 * 405)
	album("Garden", 8, start)
	album("Mia", 6, start)
	for i := range 120 {
		document(fmt.Sprintf("Documents/Bills/%d/Bill %03d.txt", 2023+i%3, i), fmt.Sprint("Invoice number ", i), start)
		f.write(fmt.Sprintf("Music/Album %d/Track %02d.mp3", 1+i/12, 1+i%12), []byte(fmt.Sprint("ID3 ", i)), 1e6, start)
	}
	for i, name := range []string{"First steps", "School play", "Lake holiday"} {
		f.write("Videos/"+name+".mp4", []byte(name), int64(i+2)*2e7, start)
	}
	document("Desktop/Shopping.txt", "Milk, flour, apples", start)
	document(".config/editor/settings", "dark", start)
	f.backUp(start)

	for _, days := range []float64{300, 200, 120, 60, 28, 25, 21, 20, 16, 13, 12, 9, 8, 6, 5, 4, 3} {
		at := ago(24 * days)
		if days == 9 {
			album("Lake holiday", 18, at)
		}
		for i := range int(days) % 7 {
			document(fmt.Sprintf("Documents/School/Homework %d.txt", i+1), "Written on "+at.Format("2 January"), at)
		}
		document("Documents/Recipes/Apple cake.md", fmt.Sprintf("Bake for %.0f minutes.", 40+days), at)
		f.backUp(at)
	}

	for _, n := range []int{5118, 5119, 5123} {
		testfiles.Must(f.t, os.Remove(f.home(fmt.Sprintf("Pictures/Lake holiday/IMG_%d.jpg", n))))
	}
	f.backUp(ago(48))
	album("Garden", 7, ago(20))
	f.backUp(ago(20))
	f.write("Music/Mia at the piano.m4a", []byte("piano"), 4e6, ago(0.6))
	f.write("Downloads/Train tickets.pdf", []byte("%PDF-1.4"), 2e5, ago(0.25))
	f.write("Documents/Household budget.xlsx", []byte("PK\x03\x04 budget"), 6e4, ago(0.11))
	f.write("Documents/Letter to school.docx", []byte("PK\x03\x04 letter"), 3e4, ago(0.02))
}

// write writes a file in the home folder. A hole at its end gives it a realistic size at no cost.
func (f *family) write(name string, content []byte, size int64, modified time.Time) {
	f.t.Helper()
	path := f.home(name)
	testfiles.Must(f.t, os.MkdirAll(filepath.Dir(path), 0o700))
	testfiles.Must(f.t, os.WriteFile(path, content, 0o600))
	testfiles.Must(f.t, os.Truncate(path, max(size, int64(len(content)))))
	testfiles.Must(f.t, os.Chtimes(path, modified, modified))
}

func (f *family) backUp(at time.Time) {
	f.t.Helper()
	folder := f.machine.Settings.Folders[0]
	o := f.machine.BackupOptions(folder)
	o.Time = at
	_, _, err := f.machine.Targets()[0].Backup(f.t.Context(), folder, o)
	testfiles.Must(f.t, err)
}

func (f *family) startService() {
	started := make(chan *Web, 1)
	running, end := context.WithCancel(context.Background())
	go func() {
		defer end()
		service.Main([]string{"--config", f.machine.File}, func(ctx context.Context, api service.API, port int) service.WebUI {
			w := New(Config{
				API: api, Port: port, Stop: ctx.Done(), Log: api.Machine().Log,
				Flows: app.Offers(f.machine.File), User: ordinaryUser,
			})
			started <- w
			return w
		})
	}()
	f.t.Cleanup(func() {
		// Stop would wait for the end of this process.
		if err := service.NewClient(f.machine.Settings.Control).Stop(running); running.Err() == nil {
			f.t.Error(err)
		}
	})

	select {
	case f.Web = <-started:
	case <-running.Done():
		f.t.Fatal("the service has ended")
	}
	testuser.Eventually(f.t, "a backup", func() bool { return !f.config.Status().Folders[0].Saved.IsZero() })
}

// landscape returns a JPEG photo of hills, with an embedded thumbnail like that of a camera.
func landscape(seed int) []byte {
	encode := func(width int) []byte {
		var b bytes.Buffer
		jpeg.Encode(&b, paintLandscape(seed, width), &jpeg.Options{Quality: 90})
		return b.Bytes()
	}
	exif := slices.Concat([]byte("Exif\x00\x00"), tiff(1), encode(160))
	header := []byte{0xff, 0xd8, 0xff, 0xe1, byte((2 + len(exif)) >> 8), byte(2 + len(exif))}
	return slices.Concat(header, exif, encode(640)[2:])
}

func paintLandscape(seed, width int) image.Image {
	type rgb [3]float64
	mix := func(a, b rgb, share float64) rgb {
		share = min(max(share, 0), 1)
		return rgb{a[0] + (b[0]-a[0])*share, a[1] + (b[1]-a[1])*share, a[2] + (b[2]-a[2])*share}
	}
	moods := [][4]rgb{ // the sky, the horizon, far and near hills
		{{92, 165, 222}, {222, 238, 240}, {160, 190, 205}, {58, 122, 62}},
		{{230, 142, 98}, {255, 226, 172}, {214, 146, 122}, {72, 42, 64}},
		{{150, 198, 200}, {238, 240, 220}, {168, 196, 182}, {28, 78, 72}},
		{{66, 76, 142}, {244, 176, 152}, {158, 122, 166}, {34, 34, 72}},
		{{70, 150, 216}, {214, 236, 246}, {132, 170, 204}, {26, 100, 138}},
		{{128, 180, 214}, {252, 238, 204}, {206, 190, 140}, {150, 92, 40}},
		{{236, 170, 170}, {255, 236, 214}, {196, 164, 196}, {66, 78, 120}},
	}
	mood := moods[seed%len(moods)]
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	sunX, sunY, rough := 0.15+0.7*random.Float64(), 0.12+0.16*random.Float64(), 0.5+random.Float64()
	phase := 100 * random.Float64()

	const ridges = 5
	w := float64(width)
	m := image.NewRGBA(image.Rect(0, 0, width, width*3/4))
	for x := range width {
		u := float64(x) / w
		var tops [ridges]float64
		for i := range tops {
			n := float64(i)
			peaks := math.Abs(math.Sin(u*(4-n/2)+phase*(n+1)))*0.09 + math.Sin(u*13+phase*n)*0.012 + math.Sin(u*37+n)*0.003
			tops[i] = 0.27 + 0.085*n + peaks*rough
		}
		for y := range m.Rect.Dy() {
			v := float64(y) / w
			toSun := math.Hypot(u-sunX, v-sunY)
			c := mix(mood[0], mood[1], v/0.42)
			c = mix(c, rgb{255, 250, 232}, max((0.04-toSun)*w, 0.5-3*toSun))
			for i, top := range tops {
				hill := mix(mix(mood[2], mood[3], float64(i)/(ridges-1)), mood[1], min((v-top)*1.2, 0.15))
				c = mix(c, hill, (v-top)*w)
			}
			m.SetRGBA(x, y, color.RGBA{uint8(c[0]), uint8(c[1]), uint8(c[2]), 255})
		}
	}
	return m
}

// TestOverviewDuringAttack follows the overview of a real service from safety through a ransomware attack, in which
// the first step completes itself when the disk is gone.
func TestOverviewDuringAttack(t *testing.T) {
	need.Slow(t)
	need.Disks(t)
	b := newTab(t)
	b.expectErrors() // the browser complains when the service ends
	testuser.LockDisks(t)
	f := newFamily(t)
	check := func(name string) {
		t.Helper()
		for _, l := range []viewport{{"light", 1280}, {"dark", 375}} {
			b.checkFits(l, "family-"+name)
			testaxe.Check(t, name, b.value)
		}
	}

	b.do(chromedp.Navigate(f.NewLoginURL()))
	b.waitForText("Everything is backed up")
	b.waitForText("Letter to school.docx")
	b.wait(`[...document.querySelectorAll(".newest img")].filter((image) => image.naturalWidth).length === 6`)
	check("overview")

	f.config.Pause(0) // a backup must not see a file halfway through its change
	encryptAll(t, f.home(""), "Documents/Bills/*/*")
	f.config.Resume()
	_, err := f.config.Backup(t.Context(), daemon.BackupRequest{}, func(daemon.Event) {})
	testfiles.Must(t, err)
	b.waitForText("Elements is still connected")
	b.wait(`document.querySelector("main .primary").innerText === "Eject Elements"`)
	check("ransomware")

	f.unplug()
	b.wait(`document.querySelector(".step.done")`)
	b.wait(`document.querySelector("main .primary").innerText === "The computer has been cleaned"`)
	check("ransomware-unplugged")

	// The disk that the user plugs in for the preview is no reason to start over.
	b.wait(`(document.querySelector("main .primary").click(), true)`)
	b.wait(`location.pathname.endsWith("/files/back")`)
	f.plugIn()
	b.do(chromedp.Navigate(f.NewLoginURL()))
	b.waitForText("Eject Elements")
	b.wait(`document.querySelector("main .primary").innerText === "Show the preview"`)
	check("ransomware-cleaned")
}
