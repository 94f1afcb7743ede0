package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"coffer/bench"
)

// makeTree creates the folder to back up. It has two levels of directories, with small files.
func (b *benchmark) makeTree() error {
	began := time.Now()
	n := max(int(fullDirs*b.scale), 10)
	source := filepath.Join(b.dir, "source")
	b.dirs = append(b.dirs, source)
	for i := 0; len(b.dirs) < n; i++ {
		top := filepath.Join(source, fmt.Sprintf("top%04d", i))
		b.dirs = append(b.dirs, top)
		for j := 0; j < 99 && len(b.dirs) < n; j++ {
			b.dirs = append(b.dirs, filepath.Join(top, fmt.Sprintf("folder%02d", j)))
		}
	}
	files := 0
	for _, dir := range b.dirs {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
		for k := range filesPerDir {
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("file%02d", k)), fmt.Appendf(nil, "%s %d", dir, k), 0o600); err != nil {
				return err
			}
			files++
		}
	}
	fmt.Printf("tree       %d directories, %d files, made in %v\n", len(b.dirs), files, time.Since(began).Round(time.Millisecond))
	return nil
}

// setUp runs "coffer setup", and sets the control socket in the settings.
func (b *benchmark) setUp(ctx context.Context) error {
	b.env = bench.Env(b.dir)
	if err := os.Mkdir(filepath.Join(b.dir, "store"), 0o700); err != nil {
		return err
	}
	_, _, err := bench.Run(ctx, b.env, filepath.Join(b.bin, "coffer"), "setup", "--yes", "--target", filepath.Join(b.dir, "store"),
		"--folder", filepath.Join(b.dir, "source"), "--paper-key", filepath.Join(b.dir, "key"))
	if err != nil {
		return err
	}
	file := filepath.Join(b.dir, "coffer.toml")
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	control := fmt.Appendf(nil, "control = %q\n", filepath.Join(b.dir, "control.sock"))
	return os.WriteFile(file, append(control, text...), 0o600)
}
