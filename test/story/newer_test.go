//go:build linux

package story

import (
	"context"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/app/cli"
	"coffer/backup/backuptest"
	"coffer/machine"
	"coffer/machine/catalog"
)

const newerVerb = "newer"

// withNewer adds the verb "newer" to one story of ten. It has its own random numbers, as in [withVault].
func withNewer(seed uint64, s story) story {
	random := rand.New(rand.NewPCG(seed, 3))
	if random.IntN(10) != 0 {
		return s
	}
	return slices.Insert(s, len(s)-random.IntN(len(s)/2), step{verb: newerVerb, n: random.IntN(10)})
}

// useNewerRelease lets a newer coffer write a backup, and types the commands that could delete or overlook it. All this
// happens on another machine and with copies of the disks, so that the other oracles need no excuse.
func (w *world) useNewerRelease(n int) {
	if !w.anyDrive((*drive).isHealthy) || w.anyDrive((*drive).isFailing) {
		return
	}

	w.withDiskCopies(func() {
		p, r := w.recover()
		if r.status != cli.ExitOK || w.coffer("backup").status != cli.ExitOK {
			return
		}

		// An earlier accident may have damaged a file. Afterwards, no command has a reason to mention damage.
		w.coffer("check", "--repair")

		novelty := pick(n, backuptest.FormatChanges...)
		dir := w.writeNewer(p, novelty)
		w.sleep(time.Second)
		w.checkNewer(novelty, dir)
	})
}

// writeNewer adds a newer backup of pics to the target with its last backup. It returns the folder of the repository.
func (w *world) writeNewer(p *pc, novelty backuptest.FormatChange) string {
	ctx := context.Background()
	m, err := machine.Open(p.settingsFile(), machine.Options{})
	w.must(err)

	h, err := catalog.Open(ctx, m, catalog.Query{})
	w.must(err)
	plan, err := h.Plan(ctx, catalog.RestoreOptions{Path: filepath.Join(p.home, pics)})
	w.must(err)

	last := plan.Entries[0]
	_, err = backuptest.WriteNewer(ctx, last.Repo(), last.Snapshot, novelty)
	w.must(err)
	return filepath.Join(last.Listing.Target.Dir(), "repo", last.Repo().Store.ID())
}

// checkNewer checks that the newer backup in the repository dir stays, and is neither called damaged nor overlooked.
func (w *world) checkNewer(novelty backuptest.FormatChange, dir string) {
	refuses := func(r commandResult) {
		text := r.String()
		if r.status == cli.ExitOK {
			w.failf(r.name+" overlooks a newer backup", "%s: %s", novelty, r)
		}
		if r.status == cli.ExitDamaged || strings.Contains(text, "damage") || !strings.Contains(text, "newer coffer") {
			w.failf(r.name+" does not ask for a newer coffer", "%s: %s", novelty, r)
		}
	}
	restores := func(r commandResult, to string) {
		if novelty != backuptest.WriteVersion {
			refuses(r)
		} else if w.readFiles(to, pics)[pics+"/letter"] == "" {
			w.failf(r.name+" lacks a file of a newer backup", "%s", r)
		}
	}

	before := w.readFiles(dir, "packs", "index", "snapshots", "tombstones")
	refuses(w.coffer("check"))
	refuses(w.coffer("check", "--repair", "--give-up"))
	refuses(w.coffer("forget", "--now"))

	to := w.newFolder("restored")
	restores(w.coffer("restore", "~/"+pics, "--to", to), to)
	p, r := w.recover()
	restores(r, p.home)

	after := w.readFiles(dir, ".")
	for name, content := range before {
		if after[name] != content {
			w.failf("an object next to a newer backup is deleted", "%s: %s", novelty, name)
		}
	}
}
