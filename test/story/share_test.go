//go:build linux

package story

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"coffer/app/cli"
	"coffer/machine"
	"coffer/machine/catalog"
)

// sharingVerbs work on copies of the disks, so that the other oracles need no excuse.
var sharingVerbs = map[string]func(w *world, n int){
	"housemate": (*world).shareDisk,
	"bigger":    (*world).moveToBiggerDisk,
}

// withSharing adds each of the sharingVerbs to one story of ten. It has its own random numbers, as in [withVault].
func withSharing(seed uint64, s story) story {
	random := rand.New(rand.NewPCG(seed, 68))
	for _, verb := range slices.Sorted(maps.Keys(sharingVerbs)) {
		if random.IntN(10) == 0 {
			s = slices.Insert(s, len(s)-random.IntN(len(s)/2), step{verb: verb, n: random.IntN(10)})
		}
	}
	return s
}

// intactDrive returns a healthy, connected target, or nil.
func (w *world) intactDrive() *drive {
	if i := slices.IndexFunc(w.drives, (*drive).isHealthy); i >= 0 {
		return w.drives[i]
	}
	return nil
}

// shareDisk lets a second person back up to the user's disk, and prune there. Then each of them recovers.
func (w *world) shareDisk(int) {
	d := w.intactDrive()
	if d == nil {
		return
	}

	w.withDiskCopies(func() {
		disk := w.path("media", d.name)
		before := w.readFiles(disk, "coffer")
		w.asHousemate(disk)
		if !maps.Equal(before, w.readFiles(disk, "coffer")) {
			w.failf("a second person changes the user's backups", "on %s", d.name)
		}

		p, r := w.recover()
		w.checkRestore(r, p.home, docs, pics)
	})
}

// asHousemate sets another person's machine up with a disk, and checks that they get exactly their own files back.
func (w *world) asHousemate(disk string) {
	host := w.sim.Hostname()
	snapshots := w.sim.storedSnapshots()
	w.sim.locked(func() { w.sim.host = "housemate" })
	defer w.sim.locked(func() {
		w.sim.host = host
		w.sim.snapshots = snapshots
	})

	p := w.newPC()
	w.switchTo(p)
	w.must(os.Mkdir(filepath.Join(p.home, docs), 0o700))
	w.must(os.WriteFile(filepath.Join(p.home, docs, "a"), []byte("the housemate's"), 0o600))
	paper := filepath.Join(w.newFolder("paper"), "key")
	w.mustRun("setup", "--yes", "--folder", "~/docs", "--target", disk, "--paper-key", paper)

	text, err := os.ReadFile(p.settingsFile())
	w.must(err)
	w.must(os.WriteFile(p.settingsFile(), append([]byte(commentedSetting), text...), 0o600))
	w.mustRun("backup")
	w.mustRun("forget", "--now")

	next := w.newPC()
	w.switchTo(next)
	w.mustRun("recover", "--yes", "--paper-key", paper)
	if got := w.readFiles(next.home, docs, pics); !maps.Equal(got, w.readFiles(p.home, docs)) {
		w.failf("a second person recovers the wrong files", "%v", got)
	}
}

// moveToBiggerDisk replaces a disk of a recovered machine, and compares every backup on yet another one. The digit
// selects whether the user copies the folder first, and whether the move is killed.
func (w *world) moveToBiggerDisk(n int) {
	d := w.intactDrive()
	if d == nil || w.anyDrive((*drive).isFailing) {
		return
	}

	w.withDiskCopies(func() {
		bigger := w.newFolder("bigger")
		p, r := w.recover()
		if r.status != cli.ExitOK || p.paperKey == "" {
			return
		}
		if n%2 == 1 {
			w.linkTree(w.path("media", d.name, "coffer"), filepath.Join(bigger, "copy"))
		}
		if w.coffer("backup").status != cli.ExitOK || w.coffer("check", "--target", d.name).status != cli.ExitOK {
			return
		}

		want := w.restoreAll(p, d.name)
		move := []string{"target", "move", d.name, bigger}
		if n >= 4 {
			w.sim.locked(func() { w.sim.killAt = w.sim.writes + n - 3 })
			w.coffer(move...)
			w.sim.locked(func() { w.sim.killAt = 0 })
		}
		if _, err := w.open(p).Target(d.name); err != nil {
			move = []string{"backup"}
		}
		if r := w.coffer(move...); r.status != cli.ExitOK {
			unconfirmed := len(w.paperKeys) > 1 && strings.Contains(r.String(), "with an older key")
			undated := w.theft && n%2 == 1 && strings.Contains(r.String(), "from before the theft")
			w.requireCause(r, unconfirmed || undated || strings.Contains(r.String(), "S3 gateway"))
			return
		}

		w.must(os.RemoveAll(w.path("media", d.name, "coffer")))
		next := w.newPC()
		w.switchTo(next)
		w.mustRun("recover", "--yes", "--target", bigger, "--paper-key", p.paperKey)
		got := w.restoreAll(next, filepath.Base(bigger))
		for backup, files := range want {
			if !maps.Equal(got[backup], files) {
				w.failf("a move loses a backup", "%s has %v, want %v", backup, got[backup], files)
			}
		}
	})
}

func (w *world) open(p *pc) *machine.Machine {
	m, err := machine.Open(p.settingsFile(), machine.Options{})
	w.must(err)
	return m
}

// restoreAll returns the files of each complete backup of docs at a target, by the time of the backup.
func (w *world) restoreAll(p *pc, target string) map[string]fileSet {
	h, err := catalog.Open(context.Background(), w.open(p), catalog.Query{Target: target})
	w.must(err)

	all := make(map[string]fileSet)
	for _, s := range h.Primary.Snapshots {
		if s.Source == "~/"+docs && !s.Incomplete {
			to := w.newFolder("restored")
			w.coffer("restore", s.Source, "--target", target, "--at", s.ID, "--to", to)
			all[fmt.Sprint(s.Order().UTC())] = w.readFiles(to, docs)
		}
	}
	return all
}
