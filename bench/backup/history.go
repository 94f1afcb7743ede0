package main

import (
	"context"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"coffer/bench"
	"coffer/keyring"
)

// history measures commands on a repository with 1,000 snapshots of 200,000 files. To save time, restic makes only 16
// snapshots, and copies them. All of coffer's snapshots are different.
type history struct {
	r      *runner
	source string
	env    []string
	caches string
}

const (
	historySnapshots = 1000
	historyFiles     = 200_000
	historyDir       = 250 // files in a directory
	resticBackups    = 16  // the other snapshots are copies
)

func (r *runner) history(ctx context.Context) error {
	home := filepath.Join(r.dir, "home-history")
	h := &history{
		r: r, source: filepath.Join(r.dir, "history"), caches: filepath.Join(home, ".cache"),
		env: bench.Env(home, "RESTIC_REPOSITORY="+filepath.Join(r.dir, "history-restic"), "RESTIC_PASSWORD=bench"),
	}
	if err := os.MkdirAll(home, 0o700); err != nil {
		return err
	}
	for _, step := range []func(context.Context) error{h.files, h.coffer, h.restic, h.measure} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (h *history) files(context.Context) error {
	for i := range int(historyFiles * h.r.scale) {
		dir := filepath.Join(h.source, fmt.Sprintf("dir%02d/dir%02d", i/historyDir/32, i/historyDir%32))
		if i%historyDir == 0 {
			if err := os.MkdirAll(dir, 0o755); err != nil {
				return err
			}
		}
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("file%03d", i%historyDir)), fmt.Append(nil, i), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// coffer backs up once. Then it lets the test program of package backup add the other snapshots, which is faster.
func (h *history) coffer(ctx context.Context) error {
	target := filepath.Join(h.r.dir, "history-coffer")
	if err := os.MkdirAll(target, 0o700); err != nil {
		return err
	}
	home := filepath.Dir(h.caches)
	for _, args := range [][]string{
		{"setup", "--yes", "--folder", h.source, "--target", target, "--paper-key", filepath.Join(home, "key")},
		{"backup"},
	} {
		if _, _, err := bench.Run(ctx, h.env, h.r.programs["coffer"], args...); err != nil {
			return err
		}
	}
	program := filepath.Join(h.r.dir, "backup.test")
	if _, _, err := bench.Run(ctx, os.Environ(), "go", "test", "-c", "-o", program, "./backup"); err != nil {
		return err
	}
	ring, err := keyring.Load(filepath.Join(home, ".local", "state", "coffer"))
	if err != nil {
		return err
	}
	raw := ring.Key().Bytes()
	child := strings.Join([]string{target, filepath.Join(h.r.dir, "history-cache"), h.source, hex.EncodeToString(raw[:]), ring.Profile().Store.String()}, "\n")
	env := append(os.Environ(), "COFFER_TEST_BACKUP_CHILD="+child, "COFFER_TEST_BACKUP_FOLDER="+keyring.Folder(ring.Profile().Store),
		fmt.Sprint("COFFER_TEST_BACKUP_HISTORY=", historySnapshots-1))
	if _, _, err = bench.Run(ctx, env, program); err != nil {
		return err
	}
	_, _, err = bench.Run(ctx, h.env, h.r.programs["coffer"], "forget", "--now") // the service also does this every day
	return err
}

func (h *history) restic(ctx context.Context) error {
	run := func(args ...string) error {
		_, _, err := bench.Run(ctx, h.env, h.r.programs["restic"], append(args, "-q")...)
		return err
	}
	if err := run("init"); err != nil {
		return err
	}
	for i := range resticBackups {
		name := filepath.Join(h.source, "dir00/dir00", fmt.Sprintf("new%06d", i))
		if err := os.WriteFile(name, fmt.Append(nil, "version ", i), 0o644); err != nil {
			return err
		}
		if err := run("backup", "--no-scan", h.source); err != nil {
			return err
		}
	}
	for n := resticBackups; n < historySnapshots; n *= 2 {
		if err := run("rewrite", "--new-host", fmt.Sprint("copy", n)); err != nil {
			return err
		}
	}
	return nil
}

// measure runs each command with an empty cache, and coffer's commands also with a warm one.
func (h *history) measure(ctx context.Context) error {
	file := filepath.Join(h.source, "dir00/dir00", "file007")
	out := filepath.Join(h.r.dir, "restored")
	for rep := range h.r.reps {
		for _, c := range []struct {
			step string
			args map[string][]string
		}{
			{"list", map[string][]string{"coffer": {"history"}, "restic": {"snapshots"}}},
			{"find", map[string][]string{"coffer": {"find", "new000007"}, "restic": {"find", "new000007"}}},
			{"restore", map[string][]string{"coffer": {"restore", file, "--to", out}, "restic": {"restore", "latest", "--include", file, "--target", out}}},
		} {
			for _, name := range []string{"coffer", "restic"} {
				for _, cache := range []string{"empty", "warm"} {
					if name == "restic" && (cache == "warm" || rep > 0) { // restic's find takes minutes
						continue
					}
					if cache == "empty" {
						os.RemoveAll(h.caches)
					}
					cost, _, err := bench.Run(ctx, h.env, h.r.programs[name], c.args[name]...)
					if err != nil {
						return err
					}
					os.RemoveAll(out)
					step := "history/" + c.step + "-" + cache
					h.r.costs[name+" "+step] = append(h.r.costs[name+" "+step], cost)
					fmt.Printf("%-7s %-22s wall %7.2f s  cpu %7.2f s  peak %4d MiB\n", name, step, cost.Wall.Seconds(), cost.CPU.Seconds(), cost.PeakRSS>>20)
				}
			}
		}
	}
	return nil
}

// historyRatios compares the medians, and limits the time with a warm cache.
func (r *runner) historyRatios() (ratios []bench.Ratio) {
	wall := func(c bench.Cost) time.Duration { return c.Wall }
	for _, step := range []string{"list", "find", "restore"} {
		ours, theirs := r.costs["coffer history/"+step+"-empty"], r.costs["restic history/"+step+"-empty"]
		if len(theirs) > 0 {
			ratios = append(ratios, bench.Ratio{What: "history/" + step + "/wall", Value: float64(bench.Median(ours, wall)) / float64(bench.Median(theirs, wall)), Sign: "<=", Limit: 0.5})
		}
		if warm := r.costs["coffer history/"+step+"-warm"]; len(warm) > 0 {
			ratios = append(ratios, bench.Ratio{What: "history/" + step + "/warm-seconds", Value: bench.Median(warm, wall).Seconds(), Sign: "<=", Limit: 0.5})
		}
	}
	return ratios
}
