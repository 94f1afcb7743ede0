//go:build unix

package web

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/test/testfiles"
)

var keptHome = flag.String("web.keep", "", "a `folder` in which BenchmarkPages keeps its history for the next run")

// BenchmarkPages measures the pages of a home with 200,000 files and a month of hourly snapshots. Each page should take
// less than half a second. It reports CPU time as well, which is still meaningful on a busy machine.
//
// Every request lists the snapshots anew, whereas the service reuses a listing for a few seconds. The first view of
// a folder leaves a part of the search for deleted files to a second request, which the later ones benefit from.
func BenchmarkPages(b *testing.B) {
	service := newFakeService()
	service.machine.Store(largeHome(b, cmp.Or(*keptHome, b.TempDir())))
	w := New(Config{API: service, Log: zap.NewNop()})
	defer w.Close()
	routes := w.routes()
	get := func(b *testing.B, view string) {
		answer := httptest.NewRecorder()
		routes.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, view, nil))
		if answer.Code != http.StatusOK {
			b.Fatalf("%s: %d\n%s", view, answer.Code, answer.Body)
		}
	}

	// Pages do not wait for the first timeline, but its work must not count against the page that follows.
	ctx := b.Context()
	b.Run("first-timeline", func(b *testing.B) {
		measure(b, func() {
			cat, err := service.Catalog(b.Context(), "")
			testfiles.Must(b, err)
			w.timelines = newTimelines(ctx, time.Hour)
			if points, _ := w.timelines.get(b.Context(), cat, "~"); len(points) < 700 {
				b.Fatalf("the timeline has %d snapshots", len(points))
			}
		})
	})

	past := "&at=" + time.Now().AddDate(0, 0, -20).Format(time.DateOnly)
	for _, p := range []struct{ name, view string }{
		{"overview", "/"},
		{"all-files", "/files?path=~"},
		{"documents", "/files?path=~/Documents"},
		{"deep-folder", "/files?path=~/Documents/project+7/part+3"},
		{"album", "/files?path=~/Pictures/album+3"},
		{"10000-photos", "/files?path=~/Pictures/Camera"},
		{"10000-photos-past", "/files?path=~/Pictures/Camera" + past},
		{"versions", "/files/file?path=~/Documents/diary.txt"},
		{"photo", "/files/file?path=~/Pictures/Camera/IMG_00042.jpg"},
		{"search", "/files?find=IMG_0042"},
		{"search-20000-matches", "/files?find=jpg"},
	} {
		b.Run(p.name+"/first", func(b *testing.B) {
			measure(b, func() {
				w.folders = snapshot.FolderCache{}
				get(b, p.view)
			})
		})
		if strings.HasPrefix(p.view, "/files?path") {
			b.Run(p.name+"/again", func(b *testing.B) {
				get(b, p.view+"&thorough=1")
				measure(b, func() { get(b, p.view) })
			})
		}
	}
}

// measure runs the benchmark's loop, and reports the CPU time of the whole process as well.
func measure(b *testing.B, work func()) {
	used := func() time.Duration {
		var u syscall.Rusage
		testfiles.Must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}

	before := used()
	for b.Loop() {
		work()
	}
	b.ReportMetric((used()-before).Seconds()*1000/float64(b.N), "cpu-ms/op")
}

// largeHome returns a machine in dir with 180,000 documents and 20,000 photos, half of which are in one folder. Every
// hour for 30 days, its user has edited, added and deleted a few of them. The files are tiny, since no page reads them.
func largeHome(b *testing.B, dir string) *machine.Machine {
	home, settings := filepath.Join(dir, "home"), filepath.Join(dir, "coffer.toml")
	b.Setenv("HOME", home)
	if m, err := machine.Open(settings, machine.Options{}); err == nil {
		return m
	}

	var touched []string
	write := func(name, text string) {
		testfiles.Write(b, home, name, text)
		touched = append(touched, filepath.Join(home, name))
	}
	document := func(n int) string { return fmt.Sprintf("Documents/project %d/part %d/%d.txt", n/900, n/60%15, n) }
	camera := func(n int) string { return fmt.Sprintf("Pictures/Camera/IMG_%05d.jpg", n) }
	for n := range 180_000 {
		write(document(n), "")
	}
	for n := range 10_000 {
		write(camera(n), "")
		write(fmt.Sprintf("Pictures/album %d/%d.jpg", n/200, n), "")
	}

	m, err := setup.Create(b.Context(), settings, &config.Settings{
		Host: "laptop", StateDir: filepath.Join(dir, "state"), CacheDir: filepath.Join(dir, "cache"),
		Folders: []config.Folder{{Path: "~"}}, Targets: []config.Target{{Name: "Backup", Path: filepath.Join(dir, "disk")}},
	}, seal.NewKey(), keyring.Method{Kind: keyring.MethodPaper, Since: time.Now()})
	testfiles.Must(b, err)

	f := m.Settings.Folders[0]
	o := m.BackupOptions(f)
	o.Baseline = new(backup.Baseline)
	random := rand.New(rand.NewPCG(1, 2))
	for hour := range 720 {
		touched = nil
		o.Time = time.Now().Add(time.Duration(hour-720) * time.Hour)
		write("Documents/diary.txt", o.Time.String())
		for range 5 {
			write(document(random.IntN(180_000)), o.Time.String())
		}
		write(camera(10_000+hour), "new")
		if hour%4 == 3 {
			gone := filepath.Join(home, camera(hour*13))
			testfiles.Must(b, os.Remove(gone))
			touched = append(touched, gone)
		}

		o.Touched = touched
		_, _, err := m.Targets()[0].Backup(b.Context(), f, o)
		testfiles.Must(b, err)
	}
	return m
}
