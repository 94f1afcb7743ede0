//go:build linux

package story

import (
	"context"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/app/cli"
	"coffer/app/space"
	"coffer/machine/room"
	"coffer/test/clitest"
	"coffer/upstream"
)

const fillVerb = "fill"

// withFill adds the verb "fill" to one story in ten, without changing the other steps of the seed.
func withFill(seed uint64, s story) story {
	random := rand.New(rand.NewPCG(seed, 68))
	if random.IntN(10) != 0 {
		return s
	}
	return slices.Insert(s, len(s)-random.IntN(len(s)/2), step{verb: fillVerb, n: random.IntN(10)})
}

// Free never depends on the real disk, which other tests fill and empty.
func (s simulatedBackend) Free(context.Context) (int64, error) {
	capacity, limited := s.sim.capacity.Load(s.disk)
	if !limited {
		return 1 << 40, nil
	}
	used, err := s.sim.packBytes(s.disk)
	return max(capacity.(int64)-used, 0), err
}

// checkCapacity refuses a pack that does not fit.
func (s simulatedBackend) checkCapacity(ctx context.Context, name string, size int64) error {
	free, err := s.Free(ctx)
	if err == nil && size > free && strings.Contains(name, "/packs/") {
		return upstream.ErrFull
	}
	return err
}

func (s *simulation) packBytes(disk string) (sum int64, err error) {
	err = filepath.Walk(filepath.Join(s.media, disk), func(path string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() && strings.Contains(path, "/packs/") {
			sum += info.Size()
		}
		return err
	})
	return sum, err
}

// fillDisk lets a deleted video take the space that a new one needs. A letter must be saved nevertheless, and so must the
// video once the user has made room. Like [world.useNewerRelease], this uses another machine and copies of the disks.
func (w *world) fillDisk(n int) {
	i := slices.IndexFunc(w.drives, func(d *drive) bool { return d.isHealthy() && d.name != nas })
	if i < 0 || w.anyDrive((*drive).isFailing) {
		return
	}
	disk := w.drives[i].name

	w.withDiskCopies(func() {
		p, r := w.recover()
		if r.status != cli.ExitOK || !strings.Contains(w.coffer("target").stdout, disk) {
			return
		}
		save := func(name string, data []byte) commandResult {
			w.must(os.WriteFile(filepath.Join(p.home, docs, name), data, 0o600))
			w.sleep(time.Minute)
			return w.coffer("backup")
		}

		const videoSize = 1 << 20
		if w.coffer("backup").status != cli.ExitOK || w.coffer("forget", "--now").status != cli.ExitOK {
			return
		}
		save("old.mp4", clitest.NoiseOf(1, videoSize))
		w.must(os.Remove(filepath.Join(p.home, docs, "old.mp4")))
		save("note", []byte("first"))

		used, err := w.sim.packBytes(disk)
		w.must(err)
		w.sim.capacity.Store(disk, used+videoSize/2)
		defer w.sim.capacity.Delete(disk)

		r = save("new.mp4", clitest.NoiseOf(2, videoSize))
		if w.open(p).Settings.Keep.Within == 0 {
			w.requireCause(r, false) // the old video has already expired, so coffer makes room by itself
			return
		}
		if r := save("note", []byte("second")); r.status != cli.ExitIncomplete || !strings.Contains(r.String(), "new.mp4") {
			w.failf("backup does not report the file that did not fit", "%s", r)
		}
		if r := w.coffer("restore", "~/docs/note", "--target", disk, "--to", "-"); r.stdout != "second" {
			w.failf("a full disk stops a small file", "%s", r)
		}

		w.makeRoom(disk, n%2 == 1, videoSize)
		w.sleep(time.Minute)
		w.mustRun("backup")
		checked := w.coffer("check")
		skippedObjects := checked.status == cli.ExitIncomplete && w.open(p).Settings.S3.Listen != ""
		w.requireCause(checked, skippedObjects)
		next, r := w.recover()
		if !maps.Equal(w.readFiles(next.home, docs, pics), w.readFiles(p.home, docs, pics)) {
			w.failf("files are lost after making room", "%s", r)
		}
	})
}

// makeRoom runs the command of the first choice that frees about size bytes, by a purge or else by deleting backups.
func (w *world) makeRoom(disk string, purge bool, size int64) {
	var offer space.RoomResult
	r := w.mustRun("room", disk, "--json")
	w.decode(r, &offer)

	for _, c := range offer.Choices {
		if c.Kind != room.Exclude && (c.Kind == room.Path) == purge && c.Bytes > size*9/10 {
			w.mustRun(append(strings.Fields(c.Command)[1:], "--yes")...)
			return
		}
	}
	w.failf("room overlooks a large file", "%s", r)
}
