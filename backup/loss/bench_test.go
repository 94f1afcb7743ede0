package loss_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/loss"
	"coffer/seal"
	"coffer/test/testfiles"
	"coffer/upstream/folder"
)

// BenchmarkNoticing backs up the same changes to two disks, and notices losses at only one of them. Its ratio compares
// the medians of the times.
func BenchmarkNoticing(b *testing.B) {
	const files, perFolder = 50_000, 100
	home := b.TempDir()
	write := func(n, version int) {
		testfiles.Write(b, home, fmt.Sprintf("%d/%d/%d.txt", n/perFolder/25, n/perFolder, n), fmt.Sprint("file ", n, " version ", version))
	}
	for n := range files {
		write(n, 0)
	}

	backUp := [2]func() time.Duration{timedBackup(b, home, false), timedBackup(b, home, true)}
	version := 0
	for _, edits := range []int{0, 1, 500} {
		b.Run(fmt.Sprint(edits, " edits"), func(b *testing.B) {
			var times [2][]time.Duration
			for b.Loop() {
				version++
				for n := range edits {
					write(n*files/edits, version)
				}
				settle()

				// The first of two backups finds the caches of the system colder.
				for _, i := range [2]int{version % 2, 1 - version%2} {
					times[i] = append(times[i], backUp[i]())
				}
			}

			with, without := median(times[0]), median(times[1])
			b.ReportMetric(float64(with), "ns/op")
			b.ReportMetric(float64(with)/float64(without), "ratio")
		})
	}
}

// timedBackup makes the first backup to a new disk, and returns a function that makes the next one.
func timedBackup(b *testing.B, home string, off bool) func() time.Duration {
	disk, err := folder.Create(b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	cache := b.TempDir()
	repo, err := backup.Open(backup.Config{Backend: disk, Keys: seal.NewKey().Repository(seal.NewID()), StateDir: b.TempDir(), CacheDir: cache})
	if err != nil {
		b.Fatal(err)
	}

	o := backup.BackupOptions{Source: "~", Path: home, SkipUnchanged: true}
	o.Losses = loss.Options{Cache: &loss.Cache{Dir: filepath.Join(cache, "losses")}, Off: off}
	backUp := func() time.Duration {
		began := time.Now()
		if _, _, err := repo.Backup(b.Context(), o); err != nil {
			b.Fatal(err)
		}
		return time.Since(began)
	}
	backUp()
	return backUp
}

func median(times []time.Duration) time.Duration {
	slices.Sort(times)
	return times[len(times)/2]
}
