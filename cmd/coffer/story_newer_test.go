//go:build linux

package main

import (
	"context"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup/backuptest"
	"coffer/machine"
	"coffer/machine/history"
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

// meetNewer lets a newer coffer write a backup, and types the commands that could delete or overlook it. All this
// happens on another machine and with copies of the disks, so that the other oracles need no excuse.
func (w *world) meetNewer(n int) {
	if !w.anyDrive((*drive).isSound) || w.anyDrive((*drive).faulty) {
		return
	}

	w.withoutTrace(func() {
		p, r := w.recover()
		if r.status != exitOK || w.coffer("backup").status != exitOK {
			return
		}

		// An earlier accident may have damaged a file. Afterwards, no command has a reason to mention damage.
		w.coffer("check", "--repair")

		novelty := pick(n, backuptest.Novelties...)
		dir := w.writeNewer(p, novelty)
		w.sleep(time.Second)
		w.judgeNewer(novelty, dir)
	})
}

// writeNewer adds a newer backup of pics to the target with its last backup. It returns the folder of the repository.
func (w *world) writeNewer(p *pc, novelty backuptest.Novelty) string {
	ctx := context.Background()
	m, err := machine.Open(p.settingsFile(), machine.Options{})
	w.must(err)

	h, err := history.Open(ctx, m, history.From{})
	w.must(err)
	plan, err := h.Plan(ctx, history.RestoreOptions{Path: filepath.Join(p.home, pics)})
	w.must(err)

	last := plan.Parts[0]
	_, err = backuptest.WriteNewer(ctx, last.Repo(), last.Backup, novelty)
	w.must(err)
	return filepath.Join(last.In.Target.Dir(), "repo", last.Repo().Store.ID())
}

// judgeNewer checks that the newer backup in the repository dir stays, is not called damaged, and gets no false tick.
func (w *world) judgeNewer(novelty backuptest.Novelty, dir string) {
	refuses := func(r reply) {
		text := r.String()
		if r.status == exitOK {
			w.complain(r.name+" overlooks a newer backup", "%s: %s", novelty, r)
		}
		if r.status == exitDamaged || strings.Contains(text, "damage") || !strings.Contains(text, "newer coffer") {
			w.complain(r.name+" does not ask for a newer coffer", "%s: %s", novelty, r)
		}
	}
	restores := func(r reply, to string) {
		if novelty != backuptest.WriteVersion {
			refuses(r)
		} else if w.readFiles(to, pics)[pics+"/letter"] == "" {
			w.complain(r.name+" lacks a file of a newer backup", "%s", r)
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
			w.complain("an object next to a newer backup is deleted", "%s: %s", novelty, name)
		}
	}
}
