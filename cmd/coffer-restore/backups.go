package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup"
	"coffer/backup/choose"
	"coffer/backup/osfs"
	"coffer/backup/policy"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/human"
	"coffer/internal/subpath"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
)

// savedFolder is a folder to restore, and the snapshot to take it from.
type savedFolder struct {
	*snapshot.Snapshot
	repo      *backup.Repo
	selection choose.Selection
	machine   string // the name that the user sees; see numberCollidingMachines
	lineage   int    // equal for the folders whose snapshots were chosen together
	keyAge    int    // see [policy.Backup]

	others []choose.Gap // files of the folder that only other snapshots have
}

// offers reports whether g points to another snapshot with files of s, rather than of a source inside it.
func (s *savedFolder) offers(g choose.Gap) bool {
	name, inside := s.selection.Backup.SnapshotPath(g.Path)
	return inside && !s.selection.Skips(name, true) && g.Other.Snapshot != nil && (g.Kind == report.Newer || g.OnlyMissing)
}

func repoOf(b choose.Backup) *backup.Repo { return b.Repo.(*backup.Repo) }

// diskContents describes what can be restored from a disk: the current snapshots, their gaps, and the snapshots from
// before any ransomware attack or mass deletion.
type diskContents struct {
	saved   []savedFolder
	gaps    []string // in full sentences, without duplicates
	notes   []string // likewise, but they do not make the restore incomplete
	earlier []earlierState

	lineages     int  // the last value of [savedFolder.lineage]
	needsUpgrade bool // a snapshot with the newest key needs a newer coffer
}

// openBackups unlocks the backups on the disk b and selects the latest one of each folder. It also checks them for
// signs of ransomware and mass deletion. Unreadable backups become warnings in the result, and cause an error only if
// no backup is usable.
func openBackups(ctx context.Context, b upstream.Backend, keys ...seal.Key) (diskContents, error) {
	var all []policy.Backup
	var c diskContents

	// After an error, go on with the keys and the backups that can be read.
	target, keys, problem := keyring.Open(ctx, b, keys...)
	problem = errors.Join(problem, keyring.CheckOlderKeys(ctx, b, target, keys))
	for age, key := range keys {
		derived := key.Repository(target)
		repo, err := backup.Open(backup.Config{Backend: keyring.Repository(b, derived.RepositoryID()), Keys: derived})
		if err != nil {
			return diskContents{}, err
		}

		snapshots, err := repo.Snapshots(ctx)
		problem = errors.Join(problem, err)

		// An attacker may have planted objects under an older key, so those must not mark a newer key's files as
		// outdated.
		c.needsUpgrade = c.needsUpgrade || (len(all) == 0 && errors.Is(err, report.ErrVersion))
		for _, s := range snapshots {
			all = append(all, policy.Backup{Snapshot: s, LocalDir: topDir(s), Repo: repo, KeyAge: age})
		}
	}
	if len(all) == 0 && c.needsUpgrade {
		return diskContents{}, errors.New("these backups need a newer coffer")
	}
	if len(all) == 0 {
		return diskContents{}, cmp.Or(problem, errors.New("there are no backups yet"))
	}

	// Only a note with the newest key counts, because an older key may be stolen.
	moves, err := keyring.ReadMoveNotes[policy.MoveNote](ctx, b, keys[0].Repository(target))
	problem = errors.Join(problem, err)

	c.addMachines(ctx, all, moves)
	if errors.Is(problem, report.ErrVersion) {
		c.addGap(fmt.Sprintf("Some backups here need a newer coffer, so files may be old or missing: %v.", problem))
	} else if problem != nil {
		c.addGap(fmt.Sprintf("Some backups on this disk are damaged, so files may be old or missing: %v.", problem))
	}
	if len(c.saved) == 0 {
		return diskContents{}, errors.New(strings.Join(c.gaps, " "))
	}
	return c, nil
}

func (c *diskContents) addGap(text string) {
	if !slices.Contains(c.gaps, text) {
		c.gaps = append(c.gaps, text)
	}
}

// addMachines adds the folders of every machine that has not been replaced, as a recovery of that machine would choose
// them. The user cannot select snapshots in this program, so those that may be forged are added too, as another machine.
func (c *diskContents) addMachines(ctx context.Context, all []policy.Backup, moves []policy.MoveNote) {
	slices.SortStableFunc(all, func(a, b policy.Backup) int { return snapshot.OldestFirst(a.Snapshot, b.Snapshot) })
	all = policy.WithoutUnfinishedFirst(all)

	var untrustedLists [][]policy.Backup
	for _, last := range currentMachines(all) {
		if note, moved := policy.LastMove(moves, last); moved {
			c.addGap(note.Describe("this disk"))
		}
		trusted, untrusted := policy.SplitUntrusted(withCommonPaths(policy.Lineage(all, last)), policy.Overlap)
		c.addFolders(ctx, last.Host, unwrapBackups(trusted))
		if len(untrusted) > 0 {
			untrustedLists = append(untrustedLists, untrusted)
		}
	}

	trusted := len(c.saved)
	for _, untrusted := range untrustedLists {
		c.addUntrusted(ctx, unwrapBackups(untrusted))
	}
	for i, s := range c.saved {
		c.saved[i].keyAge = all[slices.IndexFunc(all, func(b policy.Backup) bool { return b.Snapshot == s.Snapshot })].KeyAge
	}
	numberCollidingMachines(c.saved)
	c.completeSeparated()

	for _, s := range c.saved[trusted:] {
		c.addGap(fmt.Sprintf("A backup of %s from %s has an older key, so someone else may have made it. It is kept under %q.",
			s.Source, human.When(s.Time, time.Now()), s.machine))
	}
}

// completeSeparated handles nested folders whose different keys put them into different output directories. The outer folder
// gets its own copy of the inner one, since it would otherwise have a hole there.
func (c *diskContents) completeSeparated() {
	for i := range c.saved {
		outer := &c.saved[i]
		for _, inner := range c.saved {
			nested := inner.lineage == outer.lineage && subpath.Contains(outer.selection.Path, inner.selection.Path)
			if nested && inner.keyAge != outer.keyAge && !outer.sharesOutputDir(&inner) {
				outer.selection = outer.selection.Including(inner.selection.Path)
				c.notes = append(c.notes, fmt.Sprintf("%s was also saved %s, with another key. That copy is under %q.",
					inner.Source, human.When(inner.Time, time.Now()), inner.machine))
			}
		}
	}
}

// currentMachines returns the last snapshot of each machine that no other one has replaced. Machines with newer keys come
// first, because they get the plain name if several have the same host name. Among the others, the one that was used
// last comes last.
func currentMachines(all []policy.Backup) (current []*snapshot.Snapshot) {
	machines := policy.Machines(all)
	last := func(machine []policy.Backup) *snapshot.Snapshot { return machine[len(machine)-1].Snapshot }
	slices.SortStableFunc(machines, func(a, b []policy.Backup) int {
		return cmp.Or(policy.NewestKey(a)-policy.NewestKey(b), snapshot.OldestFirst(last(a), last(b)))
	})

	for _, machine := range machines {
		if !policy.IsReplaced(machine, machines) {
			current = append(current, last(machine))
		}
	}
	return current
}

// withCommonPaths gives all backups of a source the path of its last one under the newest key. A source such as
// ~/Documents has a different path on a machine with another user name, but its backups must still be compared with
// each other.
func withCommonPaths(backups []policy.Backup) []policy.Backup {
	model := make(map[string]policy.Backup)
	for _, b := range backups {
		if other, found := model[b.Source]; !found || b.KeyAge <= other.KeyAge {
			model[b.Source] = b
		}
	}
	for i, b := range backups {
		if other := model[b.Source]; other.SingleFile == b.SingleFile {
			backups[i].LocalDir = other.LocalDir
		}
	}
	return backups
}

func unwrapBackups(backups []policy.Backup) (all []choose.Backup) {
	for _, b := range backups {
		all = append(all, b.Backup)
	}
	return all
}

// addFolders adds the current folders of one machine, and checks them for missing, deleted and encrypted files. own
// holds its trusted backups and those of its predecessors.
func (c *diskContents) addFolders(ctx context.Context, host string, own []choose.Backup) {
	c.lineages++
	current := choose.Current(own, time.Time{})
	for _, b := range slices.Backward(current) {
		machine, backups := host, own

		// The files of a predecessor's folder may never have reached the successor, so they are restored separately.
		if b.Host != host && hiddenBySuccessor(b, current) {
			machine = b.Host
			backups = slices.DeleteFunc(slices.Clone(own), func(other choose.Backup) bool { return !b.Continues(other.Snapshot) })
		}

		s, plan, ok := c.choose(ctx, machine, b, backups)
		if !ok {
			continue
		}
		for _, note := range plan.Notes {
			c.notes = append(c.notes, note.Text)
		}
		for _, g := range plan.Gaps {
			// The check below covers all of the machine's sources at once.
			if g.Kind != report.NoBackup {
				c.addGap(g.Text)
			}
			if s.offers(g) {
				s.others = append(s.others, g)
			}
		}
		c.saved = append(c.saved, s)
		c.findEarlier(ctx, len(c.saved)-1, backups)
	}

	for _, source := range choose.SourcesWithoutBackup(current) {
		c.addGap(choose.NoBackup(source).Text)
	}
}

// addUntrusted adds the folders of one machine's backups that may be forged.
func (c *diskContents) addUntrusted(ctx context.Context, untrusted []choose.Backup) {
	c.lineages++
	for _, b := range slices.Backward(choose.Current(untrusted, time.Time{})) {
		if s, _, ok := c.choose(ctx, b.Host, b, untrusted); ok {
			c.saved = append(c.saved, s)
		}
	}
}

// choose selects the snapshot among backups from which to restore b's folder. ok is false if the folder is unreadable,
// or if the snapshot of an enclosing folder has superseded it.
func (c *diskContents) choose(
	ctx context.Context, machine string, b choose.Backup, backups []choose.Backup,
) (s savedFolder, plan choose.Plan, ok bool) {
	plan, err := choose.Choose(ctx, backups, choose.Request{Path: b.LocalPath()})
	if err != nil {
		c.addGap(choose.Unreadable(b, err).Text)
		return s, plan, false
	}

	p := plan.Selections[0]
	s = savedFolder{Snapshot: p.Backup.Snapshot, repo: repoOf(p.Backup), selection: p, machine: machine, lineage: c.lineages}
	return s, plan, p.Backup.Source == b.Source
}

// hiddenBySuccessor reports whether an old machine's backup b is shadowed by its replacement's backup of an enclosing
// folder. It is not shadowed if the new machine still lists b's folder as a separate source.
func hiddenBySuccessor(b choose.Backup, folders []choose.Backup) bool {
	return slices.ContainsFunc(folders, func(outer choose.Backup) bool {
		return !b.Continues(outer.Snapshot) && subpath.Contains(outer.LocalPath(), b.LocalPath()) && !outer.ListsSource(b.Source)
	})
}

// topDir returns the root directory of s as a native path. Command output has no root directory, so one is derived
// from the source name.
func topDir(s *snapshot.Snapshot) string {
	if s.SingleFile && s.TopDir() == "/" {
		return filepath.FromSlash(path.Dir(path.Join("/", s.Source)))
	}
	return filepath.FromSlash(s.TopDir())
}

// numberCollidingMachines keeps conflicting backups in separate output directories by numbering their machine names, as
// in "laptop 2". Among other things, this stops a backup forged with a stolen key from overwriting genuine files.
// Newer keys get the plain name. [savedFolder.collides] defines a conflict.
func numberCollidingMachines(saved []savedFolder) {
	var list []*savedFolder
	for i := range saved {
		list = append(list, &saved[i])
	}
	slices.SortStableFunc(list, func(a, b *savedFolder) int { return a.keyAge - b.keyAge })

	for i, s := range list {
		// The name becomes a folder. A forged name must not lead elsewhere with "/" or "..".
		host := cmp.Or(strings.Trim(strings.ReplaceAll(s.machine, "/", "_"), "."), "_")
		s.machine = host
		for n := 2; slices.ContainsFunc(list[:i], s.collides); n++ {
			s.machine = fmt.Sprintf("%s %d", host, n)
		}
	}
}

// collides reports whether restoring both folders could wrongly mix their files. Folders in different machines' output
// directories never collide. Within one such directory, two cases collide: equal source names, and overlapping paths
// whose snapshots have different keys or were not chosen together.
func (s *savedFolder) collides(other *savedFolder) bool {
	if !s.sharesOutputDir(other) {
		return false
	}
	if other.Source == s.Source {
		return true
	}

	ours, theirs := s.topWithSlash(), other.topWithSlash()
	overlap := strings.HasPrefix(ours, theirs) || strings.HasPrefix(theirs, ours)
	return overlap && (other.lineage != s.lineage || other.keyAge != s.keyAge)
}

// sharesOutputDir reports whether both folders are restored below the same directory, even if the disk ignores case.
func (s *savedFolder) sharesOutputDir(other *savedFolder) bool {
	return strings.EqualFold(osfs.EscapePath(other.machine), osfs.EscapePath(s.machine))
}

// topWithSlash returns the clean path of the top directory, which begins and ends with a slash.
func (s *savedFolder) topWithSlash() string {
	return strings.TrimSuffix(path.Clean("/"+s.TopDir()), "/") + "/"
}
