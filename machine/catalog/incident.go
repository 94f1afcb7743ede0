package catalog

import (
	"path"
	"slices"
	"time"

	"coffer/backup/change"
	"coffer/backup/choose"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/subpath"
)

// Incident is a period in a source's history that looks like ransomware or a mass deletion. It is only used to suggest
// a time to restore from.
type Incident struct {
	Kind       report.GapKind // [report.Ransomware] or [report.Deleted]
	Path       string         // the affected folder, written like the name of a source
	Files      int
	Start, End time.Time  // of the first and last snapshot that show it
	Before     change.Ref // the snapshot to go back to
}

// Incidents lists the suspected ransomware attacks and mass deletions in a source, newest first. It starts with those
// that this machine has recorded. It then searches the given [Catalog.Timeline] for more, such as older ones or those
// on another machine.
//
// For duplicates, the recorded incident wins, so that all messages suggest the same snapshot to restore.
func (cat *Catalog) Incidents(source string, points []TimelinePoint) []Incident {
	var all []Incident
	for _, a := range cat.Machine.Alerts() {
		if a.Source == source {
			all = append(all, Incident{report.Ransomware, source, a.Files, a.Time, a.Time, a.Before})
		}
	}
	for _, d := range cat.Machine.Deletions() {
		if d.Source == source {
			all = append(all, Incident{report.Deleted, d.Path, d.Files, d.Time, d.Time, d.Before})
		}
	}

	recorded := slices.Clone(all)
	for _, found := range slices.Concat(attacks(source, points), deletions(source, points)) {
		if !slices.ContainsFunc(recorded, found.overlaps) {
			all = append(all, found)
		}
	}
	slices.SortStableFunc(all, func(a, b Incident) int { return b.Start.Compare(a.Start) })
	return all
}

func (i Incident) overlaps(other Incident) bool {
	return i.Kind == other.Kind && i.Before.Time.Before(other.End) && other.Before.Time.Before(i.End)
}

// attacks finds likely ransomware attacks in a source's timeline. It adds up the files that look encrypted across
// consecutive snapshots, because the service may back up many times during one attack.
func attacks(source string, points []TimelinePoint) (all []Incident) {
	for _, run := range runsOf(points, func(p TimelinePoint) bool { return p.Encrypted > 0 }) {
		sum := run[0].Summary
		for _, p := range run[1:] {
			sum.Encrypted += p.Encrypted
			sum.Visible.Encrypted += p.Visible.Encrypted
		}
		if sum.LooksEncrypted() {
			all = append(all, incidentOf(report.Ransomware, source, sum.Encrypted, run))
		}
	}
	return all
}

// deletions finds mass deletions in a source's timeline, merging successive snapshots that each lost many files into
// one incident.
func deletions(source string, points []TimelinePoint) (all []Incident) {
	for _, run := range runsOf(points, TimelinePoint.ManyDeleted) {
		files := 0
		folder := path.Join("/", run[0].Deletion().Folder)
		for _, p := range run {
			files += p.Deletion().Deleted
			for folder != "/" && !subpath.Within(folder, p.Deletion().Folder) {
				folder = path.Dir(folder)
			}
		}
		all = append(all, incidentOf(report.Deleted, path.Join(source, folder), files, run))
	}
	return all
}

// runsOf filters the timeline points with the given function and splits the result into groups. A gap of more than an
// hour between two snapshots starts a new group.
func runsOf(points []TimelinePoint, matches func(TimelinePoint) bool) (runs [][]TimelinePoint) {
	var last time.Time
	for _, p := range points {
		if !matches(p) {
			continue
		}
		if p.Snapshot.Time.Sub(last) > time.Hour {
			runs = append(runs, nil)
		}
		runs[len(runs)-1] = append(runs[len(runs)-1], p)
		last = p.Snapshot.Time
	}
	return runs
}

func incidentOf(kind report.GapKind, folder string, files int, run []TimelinePoint) Incident {
	before := run[0].Before
	return Incident{
		Kind:   kind,
		Path:   folder,
		Files:  files,
		Start:  run[0].Snapshot.Time,
		End:    run[len(run)-1].Snapshot.Time,
		Before: change.Ref{ID: before.ID, Time: before.Time, Order: before.Order()},
	}
}

// ByID returns the snapshot with the given ID, or [snapshot.ErrNoSnapshot] if it has expired. If the snapshot's
// target is offline, ByID prefers a snapshot of exactly the same files on a connected target.
func (cat *Catalog) ByID(id string) (choose.Backup, error) {
	all := cat.candidates()
	i := slices.IndexFunc(all, func(b choose.Backup) bool { return b.ID == id })
	if i < 0 {
		return choose.Backup{}, snapshot.ErrNoSnapshot
	}

	named := all[i]
	isCopy := func(b choose.Backup) bool {
		return b.Offline == "" && !b.Incomplete && b.Source == named.Source && b.Root.Subtree == named.Root.Subtree
	}
	if j := slices.IndexFunc(all, isCopy); named.Offline != "" && j >= 0 {
		return all[j], nil
	}
	return named, nil
}
