package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"coffer/test/bench"
	"coffer/test/testuser"
)

// manySnapshots lists, searches and restores from 1,000 backups of 200,000 files. To save time, restic makes only 16 backups,
// and copies them. All of coffer's backups are different.
func manySnapshots(t *testing.T) {
	const resticBackups = 16
	m := testuser.New(t, "RESTIC_REPOSITORY=restic", "RESTIC_PASSWORD=bench")
	restic := testuser.Program(t, "restic")
	backups := int(1000 * *scale)
	for i := range int(200_000 * *scale) {
		m.Write(fmt.Sprintf("src/%d/%d/file%d", i/250/32, i/250%32, i%250), fmt.Sprint(i))
	}

	m.SetUp(m.Path("target"))
	m.Must(restic, "init")
	for i := range backups {
		m.Write(fmt.Sprintf("src/0/0/new%06d", i), fmt.Sprint("version ", i))
		m.Must("coffer", "backup")
		if i < resticBackups {
			m.Must(restic, "backup", "--no-scan", m.Path("src"))
		}
	}
	m.Must("coffer", "forget", "--now") // the service also does this every day
	for n := resticBackups; n < backups; n *= 2 {
		m.Must(restic, "rewrite", "--new-host", fmt.Sprint("copy", n))
	}

	seconds := func(program, args string, without ...string) float64 {
		for _, folder := range append(without, "out") {
			must(t, os.RemoveAll(m.Path(folder)))
		}
		return bench.Run(m, program, strings.Fields(args)...).Wall
	}

	file := m.Path("src/0/0/file7")
	for _, step := range []struct{ name, coffer, restic string }{
		{"list", "history", "snapshots"},
		{"find", "find new000007", "find new000007"},
		{"restore", "restore " + file + " --to out", "restore latest --include " + file + " --target out"},
	} {
		cold, warm := seconds("coffer", step.coffer, ".cache"), seconds("coffer", step.coffer)
		bench.Want("history/"+step.name+"/wall", cold/seconds(restic, step.restic, ".cache"), "<=", 0.5)
		bench.Want("history/"+step.name+"/warm-wall", warm/seconds(restic, step.restic), "<=", 0.2)
	}
}
