package room

import (
	"cmp"
	"context"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"

	"coffer/internal/config"
	"coffer/machine"
)

// maxExclusions limits the choices of the kind Exclude.
const maxExclusions = 3

// addShortfall compares the files that the full target t lacks with its free space, and offers to exclude the largest. The
// output of commands and buckets cannot be measured in advance, and is not counted.
func (a *Analysis) addShortfall(ctx context.Context, t *machine.Target) {
	sizes := make(map[string]int64)
	var need int64
	for _, f := range t.Machine.Settings.Folders {
		if !f.OnDisk() {
			continue
		}

		// A folder that cannot be read needs no space now, and its backups report the error.
		preview, _ := t.Machine.PreviewBackup(ctx, t, f)
		need += preview.Read
		for _, path := range slices.Concat(preview.New, preview.Changed) {
			if info, err := os.Lstat(path); err == nil {
				sizes[filepath.FromSlash(path)] = info.Size()
			}
		}
	}

	need += need / 20 // for parity and padding
	a.Shortfall = need
	if a.Free != math.MaxInt64 {
		a.Shortfall = max(need-a.Free, 0)
	}

	isSource := func(path string) bool {
		return slices.ContainsFunc(t.Machine.Settings.Folders, func(f config.Folder) bool { return f.Path == path })
	}
	maps.DeleteFunc(sizes, func(path string, _ int64) bool { return isSource(path) })
	mergeDirectories(sizes, isSource)

	largestFirst := func(x, y string) int { return cmp.Or(cmp.Compare(sizes[y], sizes[x]), cmp.Compare(x, y)) }
	paths := slices.SortedFunc(maps.Keys(sizes), largestFirst)
	for _, path := range paths[:min(len(paths), maxExclusions)] {
		if a.Shortfall > 0 && sizes[path] > a.Shortfall/10 {
			a.Choices = append(a.Choices, Choice{Kind: Exclude, Bytes: sizes[path], Path: path})
		}
	}
}

// mergeDirectories replaces several paths in sizes with their directory if it has no other entries, as with a new album.
// It also does so for an album of which less than half has fitted, whose files are too many to offer one by one.
func mergeDirectories(sizes map[string]int64, isSource func(string) bool) {
	for before := -1; before != len(sizes); {
		before = len(sizes)
		byDir := make(map[string][]string)
		for path := range sizes {
			dir := filepath.Dir(path)
			byDir[dir] = append(byDir[dir], path)
		}

		for dir, paths := range byDir {
			entries, err := os.ReadDir(dir)
			whole := len(paths) == len(entries) && len(paths) > 1
			partOfAlbum := len(paths) >= 10 && 2*len(paths) > len(entries) && !slices.ContainsFunc(entries, os.DirEntry.IsDir)
			if err != nil || isSource(dir) || (!whole && !partOfAlbum) {
				continue
			}
			for _, path := range paths {
				sizes[dir] += sizes[path]
				delete(sizes, path)
			}
		}
	}
}
