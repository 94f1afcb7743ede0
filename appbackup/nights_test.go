//go:build linux

package appbackup

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testsqlite"
)

// meteredDrive counts requests and bytes.
type meteredDrive struct {
	*cloud
	reads, writes, lists, deletes, down, up atomic.Int64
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
	d.lists.Add(1)
	return d.cloud.List(ctx)
}

func (d *meteredDrive) Delete(ctx context.Context, id string) error {
	d.deletes.Add(1)
	return d.cloud.Delete(ctx, id)
}

// searchSchema adds full-text search to chatSchema.
const searchSchema = `
create virtual table search using fts5(text, content=message, content_rowid=id);
create trigger index_message after insert on message begin insert into search(rowid, text) values(new.id, new.text); end;`

// runNights backs up 500 MB of media and a database of about 27 MB. It then adds 1 MB of photos and 100 messages before
// each nightly backup. All these amounts are multiplied by scale. It returns the bytes that each night has transferred.
func runNights(t *testing.T, drive *meteredDrive, nights int, scale float64) (transferred []int64) {
	db := testsqlite.Open(t, filepath.Join(t.TempDir(), "chat.db"), chatSchema+searchSchema)
	db.Do(addMessages(int(72_000*scale), 200))
	t.Log("bytes in the database:", db.Do("select page_count * page_size from pragma_page_count, pragma_page_size;"))

	withFakeClock(t, func(t *testing.T) {
		// The fake clock starts in 2000. Files with later times look as if they had just changed, and are read again.
		time.Sleep(80 * 365 * day)

		p := newPhone(t, drive.cloud, nil)
		p.onExport = func(dir string) error {
			db.Do(fmt.Sprintf(".backup '%s'", filepath.Join(dir, "chat")))
			return nil
		}
		for i := range int(2000 * scale) {
			p.addFile(randomName(i), randomText(250_000))
		}
		p.turnOn()
		must(t, p.backUpChat(""))

		p.switchTo(drive)
		var peak int64
		for night := range nights {
			time.Sleep(day)
			for i := range 4 {
				p.addFile(randomName(1e6+4*night+i), randomText(int(250_000*scale)))
			}
			db.Do(addMessages(max(1, int(100*scale)), 10))

			before := drive.up.Load() + drive.down.Load()
			must(t, p.backUpChat(""))
			transferred = append(transferred, drive.up.Load()+drive.down.Load()-before)
			peak = max(peak, drive.size())
		}
		t.Logf("stored: %.1f MB at the end, and at most %.1f MB", megabytes(drive.size()), megabytes(peak))
	})
	return transferred
}

func megabytes(bytes int64) float64 { return float64(bytes) / 1e6 }

func median(values []int64) int64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// randomName scatters new files over the whole folder, which is the worst case for its metadata.
func randomName(i int) string { return fmt.Sprintf("%08x-%d.jpg", rand.Uint32(), i) }

// TestNightsStayCheap is a measurement with -phone.nights, which "make bench-phone" passes.
func TestNightsStayCheap(t *testing.T) {
	need.Slow(t)
	const nights = 60
	scale := 0.02
	if *measureNights {
		scale = *benchScale
	}
	drive := &meteredDrive{cloud: newCloud()}
	transferred := runNights(t, drive, nights, scale)

	typical, firstWeek := median(transferred), median(transferred[:7])
	t.Logf("the median night: %.2f MB, and %.2f MB in the first week; the largest: %.1f MB",
		megabytes(typical), megabytes(firstWeek), megabytes(slices.Max(transferred)))
	t.Logf("in total: %d reads of %.1f MB, %d writes of %.1f MB, %d listings and %d deletions",
		drive.reads.Load(), megabytes(drive.down.Load()), drive.writes.Load(), megabytes(drive.up.Load()),
		drive.lists.Load(), drive.deletes.Load())
	if typical > 2*firstWeek || drive.reads.Load() > nights*15 {
		t.Error("the nights cost too much")
	}
}

var measureNights = flag.Bool("phone.nights", false, "simulate 60 nights with 0.5 GB, times phone.scale")
