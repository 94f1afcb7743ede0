package pairs

import (
	"errors"
	"io"
	"maps"
	"slices"
	"strings"

	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/recovery"
	"coffer/seal"
	"coffer/test/testfiles"
)

// file is a file in a backup at a target.
type file struct{ target, backup, name string }

func (f file) String() string { return f.target + ":" + f.backup + "/" + f.name }

// These stand for the backup in a [file].
const (
	incidental = "(new)"  // one that an operation has made on the way, such as the first after a move
	leftover   = "(data)" // the file's content is at the target, whether or not a backup has it
)

// outcome is what a new machine finds at the targets in the settings.
type outcome struct {
	restorable map[file]bool
	broken     map[file]bool // a backup lists these, but they cannot be read
}

// purgeableChunks lists the files that an operation purges, as they have been seen in any backup.
type purgeableChunks []tree.Entry

// survey reads every file of every backup, without any local state or cache.
func (w *world) survey() outcome {
	result := outcome{make(map[file]bool), make(map[file]bool)}
	settings, err := config.Parse(w.Read("coffer.toml"))
	testfiles.Must(w.t, err)
	settings, err = settings.Completed(w.Home)
	testfiles.Must(w.t, err)

	for _, target := range settings.Targets {
		for _, repo := range w.open(target) {
			all, err := repo.Snapshots(w.t.Context())
			testfiles.Must(w.t, errors.Join(err, repo.Store.Refresh(w.t.Context())))
			for _, s := range all {
				w.readBackup(repo, s, result)
			}
			for _, e := range w.chunks {
				if _, err := repo.Store.Chunk(w.t.Context(), e.Content[0], false); err == nil {
					result.restorable[file{target.Name, leftover, e.Name}] = true
				}
			}
		}
	}
	return result
}

// open opens the repositories at a target with the newest key that has reached it. After a kill, the user cannot know which
// that is, and so tries all.
func (w *world) open(target config.Target) (all []*machine.Repository) {
	for _, key := range keyring.At(w.Path(".local/state/coffer")).State().All() {
		repos, err := recovery.OpenBackups(w.t.Context(), target, key)
		if errors.Is(err, seal.ErrKey) || errors.Is(err, keyring.ErrNotSetUp) {
			continue
		}
		testfiles.Must(w.t, err)
		all = append(all, repos...)
		if !w.killed {
			break
		}
	}
	return all
}

// readBackup adds the files of s to result.
func (w *world) readBackup(repo *machine.Repository, s *snapshot.Snapshot, result outcome) {
	read := func(name string) (string, error) {
		r, err := repo.ReadFile(w.t.Context(), s, name)
		if err != nil {
			return "", err
		}
		content, err := io.ReadAll(r)
		return string(content), err
	}

	f := file{target: repo.Name}
	switch {
	case len(s.Tags) > 0:
		f.backup = s.Tags[0]
	case s.Time.After(w.createdAt):
		f.backup = incidental
	default:
		f.backup, _ = read("diary") // an error is recorded below
	}

	entries, err := repo.Store.Dir(w.t.Context(), s.Root.Subtree)
	if err != nil {
		result.broken[f] = true
	}
	for _, e := range entries {
		f.name = e.Name
		if e.Flags&tree.Missing != 0 {
			continue
		}
		if _, err := read(e.Name); err != nil {
			result.broken[f] = true
			continue
		}
		result.restorable[f] = true

		purgeable := slices.ContainsFunc(operations, func(o *operation) bool { return o.purges == e.Name })
		if purgeable && !slices.ContainsFunc(w.chunks, func(known tree.Entry) bool { return known.Content[0] == e.Content[0] }) {
			w.chunks = append(w.chunks, e)
		}
	}
}

// project returns the files that keep selects, after it has changed them.
func project(files map[file]bool, keep func(*file) bool) map[file]bool {
	result := make(map[file]bool)
	for f := range files {
		if keep(&f) {
			result[f] = true
		}
	}
	return result
}

// without returns the files of a that b lacks, as a sorted list.
func without(a, b map[file]bool) string {
	var names []string
	for f := range maps.Keys(a) {
		if !b[f] {
			names = append(names, f.String())
		}
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}
