package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup"
	"coffer/backup/change"
	"coffer/backup/choose"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
)

// savedFolder is the current snapshot of one folder: the newest complete one, or a later checkpoint that continues
// it.
type savedFolder struct {
	*snapshot.Snapshot
	repo    *backup.Repo
	host    string // the newest Host of its machine
	machine string // the name that the user sees; see presentFolders and numberCollidingMachines

	all  []choose.Backup // of its machine in repo
	part choose.Part

	inherited []choose.Backup // of the same source, made by the machine's predecessors with older keys
}

// unfinished reports whether the folder has no complete backup in the repository.
func (s savedFolder) unfinished() bool {
	return !slices.ContainsFunc(s.all, func(b choose.Backup) bool { return b.Source == s.Source && !b.Incomplete })
}

// contents describes what can be restored from a disk: the current snapshots, their gaps, and the snapshots from
// before any ransomware attack or mass deletion.
type contents struct {
	saved   []savedFolder
	gaps    []choose.Gap
	earlier []earlierState

	outdated bool // a snapshot with the newest key needs a newer coffer
}

// openBackups unlocks the backups on the disk b and selects the latest one of each folder. It also checks them for
// signs of ransomware and mass deletion. Unreadable backups become warnings in the result, and cause an error only if
// no backup is usable.
func openBackups(ctx context.Context, b upstream.Backend, keys ...seal.Key) (contents, error) {
	var list []savedFolder
	outdated := false

	// The ransomware and deletion check needs every snapshot under every key, along with its repository.
	var trees []change.Tree
	repos := make(map[*snapshot.Snapshot]*backup.Repo)

	// After an error, go on with the keys and the backups that can be read.
	target, keys, problem := keyring.Open(ctx, b, keys...)
	problem = errors.Join(problem, keyring.CheckReached(ctx, b, target, keys))
	for _, key := range keys {
		derived := key.Repository(target)
		repo, err := backup.Open(backup.Config{Backend: keyring.Repository(b, derived.RepositoryID()), Keys: derived})
		if err != nil {
			return contents{}, err
		}

		all, err := repo.Snapshots(ctx)
		problem = errors.Join(problem, err)

		// An attacker may have planted objects under an older key, so those must not mark a newer key's files as
		// outdated.
		outdated = outdated || (len(list) == 0 && errors.Is(err, report.ErrVersion))
		list = addOlderKey(list, presentFolders(repo, all))
		for _, s := range all {
			trees = append(trees, repo.Tree(s))
			repos[s] = repo
		}
	}
	if len(list) == 0 && outdated {
		return contents{}, errors.New("these backups need a newer coffer")
	}
	if len(list) == 0 {
		return contents{}, cmp.Or(problem, errors.New("there are no backups yet"))
	}

	numberCollidingMachines(list)
	c := plan(ctx, list)
	c.findEarlier(ctx, trees, repos)
	c.outdated = outdated
	if errors.Is(problem, report.ErrVersion) {
		text := fmt.Sprintf("Some backups here need a newer coffer, so files may be old or missing: %v.", problem)
		c.addGap(report.NewerFormat, text)
	} else if problem != nil {
		text := fmt.Sprintf("Some backups on this disk are damaged, so files may be old or missing: %v.", problem)
		c.addGap(report.Damage, text)
	}
	if len(c.saved) == 0 {
		return contents{}, errors.New(strings.Join(c.gapTexts(), " "))
	}
	return c, nil
}

// presentFolders selects the latest backup of each folder of each machine from repo's snapshots, which must be sorted
// oldest first.
//
// A machine and its replacement are treated as one machine, even if their host names differ. The old machine's
// backups are therefore selected only for folders that the new machine has never backed up.
func presentFolders(repo *backup.Repo, all []*snapshot.Snapshot) []savedFolder {
	// Group the backups by machine, newest first, so that own[0] is a machine's newest backup. A backup that several
	// machines have inherited goes to the machine with the same host name.
	var machines [][]choose.Backup
	for _, s := range slices.Backward(all) {
		successor := func(own []choose.Backup) bool { return own[0].Continues(s) }
		sameMachine := func(own []choose.Backup) bool { return own[0].Host == s.Host && successor(own) }
		i := slices.IndexFunc(machines, sameMachine)
		if i < 0 {
			i = slices.IndexFunc(machines, successor)
		}
		if i < 0 {
			i = len(machines)
			machines = append(machines, nil)
		}
		machines[i] = append(machines[i], choose.Backup{Snapshot: s, Top: topDir(s), Repo: repo})
	}

	var list []savedFolder

	for _, own := range slices.Backward(machines) {
		folders := choose.Present(own, time.Time{})
		for _, b := range slices.Backward(folders) {
			s := savedFolder{Snapshot: b.Snapshot, repo: repo, host: own[0].Host, machine: own[0].Host}
			s.all = alignedWith(b, own)

			// List a folder that the successor's backup would hide under the old machine's name, using only that
			// machine's backups.
			if b.Host != s.host && hiddenBySuccessor(b, folders) {
				s.machine = b.Host
				ofSuccessor := func(other choose.Backup) bool { return !b.Continues(other.Snapshot) }
				s.all = slices.DeleteFunc(s.all, ofSuccessor)
			}
			list = append(list, s)
		}
	}
	return list
}

// alignedWith returns a copy of all in which every backup of b's source has b's path. A source such as ~/Documents has
// a different path on a machine with another user name, but its backups must still be compared with each other.
func alignedWith(b choose.Backup, all []choose.Backup) []choose.Backup {
	all = slices.Clone(all)
	for i := range all {
		if all[i].Source == b.Source {
			all[i].Top = b.Top
		}
	}
	return all
}

// hiddenBySuccessor reports whether an old machine's backup b is shadowed by its replacement's backup of an enclosing
// folder. It is not shadowed if the new machine still lists b's folder as a separate source. The caller must show a
// shadowed backup separately, because its files may never have reached the new machine.
func hiddenBySuccessor(b choose.Backup, folders []choose.Backup) bool {
	return slices.ContainsFunc(folders, func(outer choose.Backup) bool {
		return !b.Continues(outer.Snapshot) && choose.Within(outer.Covers(), b.Covers()) && !outer.Lists(b.Source)
	})
}

// topDir returns the root directory of s as a native path. Command output has no root directory, so one is derived
// from the source name.
func topDir(s *snapshot.Snapshot) string {
	if s.Single && s.TopDir() == "/" {
		return filepath.FromSlash(path.Dir(path.Join("/", s.Source)))
	}
	return filepath.FromSlash(s.TopDir())
}

// plan decides which files to restore from each snapshot in list, and collects warnings about files that may be
// missing. A nested folder is restored from its own snapshot, unless a snapshot of the outer folder supersedes that.
func plan(ctx context.Context, list []savedFolder) contents {
	var c contents
	hosts := make(map[string][]choose.Backup)
	for _, s := range list {
		hosts[s.host] = append(hosts[s.host], choose.Backup{Snapshot: s.Snapshot})

		// A backup with a newer key may have replaced some sources in this repository.
		own := slices.DeleteFunc(slices.Clone(s.all), func(b choose.Backup) bool {
			hasSource := func(o savedFolder) bool { return o.repo == s.repo && o.Source == b.Source }
			return !slices.ContainsFunc(list, hasSource)
		})
		b := choose.Backup{Snapshot: s.Snapshot, Top: topDir(s.Snapshot), Repo: s.repo}
		chosen, err := choose.Choose(ctx, own, choose.Request{Path: b.Covers()})
		if err != nil {
			c.gaps = append(c.gaps, choose.Unreadable(b, err))
			continue
		}

		// s has been superseded by the snapshot of an enclosing folder.
		if chosen.Parts[0].Backup.Source != s.Source {
			continue
		}

		s.part = chosen.Parts[0]
		s.Snapshot = s.part.Backup.Snapshot
		c.saved = append(c.saved, s)

		// A source may have its backups with another key, so the loop below looks at all keys.
		noBackup := func(g choose.Gap) bool { return g.Kind == report.NoBackup }
		c.gaps = append(c.gaps, slices.DeleteFunc(chosen.Gaps, noBackup)...)
		c.gaps = append(c.gaps, s.unrestored(ctx, own)...)
	}

	// Report the sources of each machine that have no backup with any key.
	for _, host := range slices.Sorted(maps.Keys(hosts)) {
		for _, source := range choose.Missing(hosts[host]) {
			c.gaps = append(c.gaps, choose.Unsaved(source))
		}
	}
	return c
}

// unrestored warns about files that a previous machine saved with an older key, and that never reached the machine of s.
// own holds that machine's backups in s.repo. The files are not restored, because the older key may have been stolen.
func (s savedFolder) unrestored(ctx context.Context, own []choose.Backup) []choose.Gap {
	if len(s.inherited) == 0 {
		return nil
	}

	chosen, err := choose.Choose(ctx, slices.Concat(own, s.inherited), choose.Request{Path: s.part.Path})
	if err != nil {
		return []choose.Gap{choose.Unreadable(s.part.Backup, err)}
	}
	for i, g := range chosen.Gaps {
		if slices.Contains(s.inherited, g.Other) {
			chosen.Gaps[i].Text += ` To get them, install coffer and run "coffer recover".`
		}
	}
	return slices.DeleteFunc(chosen.Gaps, func(g choose.Gap) bool { return g.Kind == report.NoBackup })
}

// gapTexts returns the warnings about missing or outdated files, without duplicates.
func (c contents) gapTexts() []string {
	var all []string
	for _, g := range c.gaps {
		if !slices.Contains(all, g.Text) {
			all = append(all, g.Text)
		}
	}
	return all
}

// numberCollidingMachines keeps conflicting backups in separate output directories by numbering their machine names, as
// in "laptop 2". Among other things, this stops a backup forged with a stolen key from overwriting genuine files.
// [savedFolder.collides] defines a conflict.
func numberCollidingMachines(list []savedFolder) {
	for i := range list {
		s := &list[i]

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
// from different repositories.
func (s savedFolder) collides(other savedFolder) bool {
	if !strings.EqualFold(osfs.FitPath(other.machine), osfs.FitPath(s.machine)) {
		return false
	}
	if other.Source == s.Source {
		return true
	}

	ours, theirs := s.topWithSlash(), other.topWithSlash()
	overlap := strings.HasPrefix(ours, theirs) || strings.HasPrefix(theirs, ours)
	return overlap && other.repo != s.repo
}

// topWithSlash returns the clean path of the top directory, which begins and ends with a slash.
func (s savedFolder) topWithSlash() string {
	return strings.TrimSuffix(path.Clean("/"+s.TopDir()), "/") + "/"
}

// addOlderKey adds the backups made with an older key to list, which holds those made with newer keys.
//
// An old-key backup never replaces a complete new-key backup of the same folder, because the old key may have been
// stolen. If it is at least a day more recent, both are kept, because the owner may still have been using the old key.
func addOlderKey(list, older []savedFolder) []savedFolder {
	for _, s := range older {
		sameFolder := func(o savedFolder) bool {
			sameMachine := s.Continues(o.Snapshot) || o.Continues(s.Snapshot)
			return sameMachine && o.Source == s.Source && o.repo != s.repo
		}

		// Leave s out if a newer key has this folder, unless s is complete and that backup is unfinished or a day
		// older.
		newer := slices.IndexFunc(list, func(o savedFolder) bool {
			recentEnough := !o.unfinished() && s.Time.Sub(o.Time) < 24*time.Hour
			return sameFolder(o) && (s.unfinished() || recentEnough)
		})
		if newer >= 0 {
			list[newer].inherit(s.all)
			continue
		}

		// s replaces an unfinished backup with a newer key. Otherwise, it becomes an additional entry.
		unfinished := slices.IndexFunc(list, func(o savedFolder) bool { return sameFolder(o) && o.unfinished() })
		if unfinished >= 0 {
			list[unfinished] = s
		} else {
			list = append(list, s)
		}
	}
	return list
}

// inherit adds to s.inherited those of the given backups that a previous machine made of the same source.
func (s *savedFolder) inherit(older []choose.Backup) {
	for _, b := range older {
		if b.Source == s.Source && b.History != s.History && s.Continues(b.Snapshot) {
			b.Top = topDir(s.Snapshot) // see alignedWith
			s.inherited = append(s.inherited, b)
		}
	}
}
