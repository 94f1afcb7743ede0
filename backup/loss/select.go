package loss

import (
	"path"
	"slices"

	"coffer/backup/snapshot"
)

// Size returns the size of the file in the backup that has it, in bytes.
func (g *Gone) Size() int64 { return g.content.Size }

// Noise reports whether the file has noise in the backup that has it.
func (g *Gone) Noise() bool { return g.noise }

// Selection is the part of one backup that undoes a loss. Its paths have no leading slash, as a restore expects them.
type Selection struct {
	In    Side
	Aside map[string][]string // names of files with noise that must move away, by their directory

	paths map[string]bool // the files, and the directories above them
}

// Skip reports whether a restore must leave out a path of the backup.
func (s *Selection) Skip(name string, _ bool) bool { return !s.paths[name] }

// add selects a path, which begins with a slash, and the directories above it.
func (s *Selection) add(name string) {
	for ; name != "/" && !s.paths[name[1:]]; name = path.Dir(name) {
		s.paths[name[1:]] = true
	}
}

// Select groups files by the backups that have them, the newest backup first. noise is a part of [Found.Noise].
func Select(files, noise []File) []*Selection {
	var all []*Selection
	byBackup := make(map[*snapshot.Snapshot]*Selection)
	selection := func(in Side) *Selection {
		if byBackup[in.Snapshot] == nil {
			byBackup[in.Snapshot] = &Selection{In: in, Aside: make(map[string][]string), paths: make(map[string]bool)}
			all = append(all, byBackup[in.Snapshot])
		}
		return byBackup[in.Snapshot]
	}

	for _, f := range files {
		selection(f.In).add(f.Path)
	}
	for _, f := range noise {
		dir := path.Dir(f.Path)
		s := selection(f.In)
		s.add(dir)
		s.Aside[dir[1:]] = append(s.Aside[dir[1:]], path.Base(f.Path))
	}

	slices.SortFunc(all, func(a, b *Selection) int { return snapshot.OldestFirst(b.In.Snapshot, a.In.Snapshot) })
	return all
}
