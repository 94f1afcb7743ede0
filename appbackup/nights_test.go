//go:build linux

package appbackup

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"coffer/test/need"
)

// meteredDrive counts requests and bytes.
type meteredDrive struct {
	*cloud
	reads, writes, others, down, up atomic.Int64
}

func (d *meteredDrive) Get(ctx context.Context, id string, offset, length int64) ([]byte, error) {
	d.reads.Add(1)
	d.down.Add(length)
	return d.cloud.Get(ctx, id, offset, length)
}

func (d *meteredDrive) Put(ctx context.Context, name string, data []byte) (string, error) {
	d.writes.Add(1)
	d.up.Add(int64(len(data)))
	return d.cloud.Put(ctx, name, data)
}

func (d *meteredDrive) List(ctx context.Context) ([]Object, error) {
	d.others.Add(1)
	return d.cloud.List(ctx)
}

func (d *meteredDrive) Delete(ctx context.Context, id string) error {
	d.others.Add(1)
	return d.cloud.Delete(ctx, id)
}

// runNights backs up mediaBytes of media and a database of a 25th of that size. It then adds photoBytes of photos and
// changes 20 pages of the database before each of 60 nightly backups, and returns what those have cost.
func runNights(t *testing.T, mediaBytes, photoBytes int) *meteredDrive {
	const nights, pageBytes = 60, 4096
	drive := &meteredDrive{cloud: newCloud()}
	withFakeClock(t, func(t *testing.T) {
		// The fake clock starts in 2000. Files with later times look as if they had just changed, and are read again.
		time.Sleep(80 * 365 * day)

		p := newPhone(t, drive.cloud, nil)
		database := randomBytes(mediaBytes / 25 / pageBytes * pageBytes)
		copy(database, "SQLite format 3\x00")
		p.onExport = func(dir string) error { return os.WriteFile(filepath.Join(dir, "chat"), database, 0o600) }
		for i := range mediaBytes / 250_000 {
			p.addFile(randomName(i), randomText(250_000))
		}
		p.turnOn()
		must(t, p.backUpChat(""))

		p.config.Drive = drive
		p.restart()
		for night := range nights {
			time.Sleep(day)
			for i := range 4 {
				p.addFile(randomName(1e6+4*night+i), randomText(photoBytes/4))
			}
			for range 20 {
				copy(database[(1+rand.N(len(database)/pageBytes-1))*pageBytes:], randomBytes(pageBytes))
			}
			must(t, p.backUpChat(""))
		}
	})

	t.Logf("an average night: %.1f reads of %.2f MB, %.1f writes of %.2f MB, %.1f listings and deletions; stored: %.1f MB",
		float64(drive.reads.Load())/nights, float64(drive.down.Load())/nights/1e6,
		float64(drive.writes.Load())/nights, float64(drive.up.Load())/nights/1e6,
		float64(drive.others.Load())/nights, float64(drive.size())/1e6)
	return drive
}

// randomName scatters new files over the whole folder, which is the worst case for its metadata.
func randomName(i int) string { return fmt.Sprintf("%08x-%d.jpg", rand.Uint32(), i) }

// TestNightlyRequestCount is a measurement with -phone.nights, which "make bench-phone" passes.
func TestNightlyRequestCount(t *testing.T) {
	need.Slow(t)
	mediaBytes, photoBytes := 5_000_000, 200_000
	if *measureNights {
		mediaBytes, photoBytes = int(500e6**benchScale), 1_000_000
	}
	if reads := runNights(t, mediaBytes, photoBytes).reads.Load(); reads > 60*27 {
		t.Errorf("60 nights have made %d reads", reads)
	}
}

var measureNights = flag.Bool("phone.nights", false, "simulate 60 nights with 0.5 GB, times phone.scale")
