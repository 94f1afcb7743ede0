package history

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/choose"
	"coffer/backup/loss"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/human"
)

// lossOf is the loss of one source, as the backups at all targets show it. A loss means that many files were deleted,
// have become unreadable (garbled), or are absent. The backups of the loss are those from its time From until before
// its time To. See "Losses" in backup/FORMAT.md.
type lossOf struct {
	loss.Notice
	present choose.Backup   // of the source, at a target that answers
	backups []choose.Backup // of the source, at all targets, oldest first
	partial bool            // the path of the planned restore leaves out some of its files
}

// lastLosses returns the last loss of each folder that overlaps path. The loss may be closed, or zero if the folder
// never had one. An empty path means all folders.
func (h *History) lastLosses(path string) (all []lossOf) {
	backups := h.backups()
	for _, present := range choose.Present(reachable(backups), time.Time{}) {
		if present.Single || (path != "" && !overlap(present.Top, path)) {
			continue
		}

		l := lossOf{present: present}
		var snapshots []*snapshot.Snapshot
		for _, b := range backups {
			if b.Source == present.Source {
				l.backups = append(l.backups, b)
				snapshots = append(snapshots, b.Snapshot)
			}
		}
		l.Notice = loss.NoticeOf(present.Source, snapshots)
		all = append(all, l)
	}
	return all
}

// reachable returns the backups at targets that answer.
func reachable(backups []choose.Backup) []choose.Backup {
	return slices.DeleteFunc(slices.Clone(backups), func(b choose.Backup) bool { return b.Offline != "" })
}

// inside converts path to a path in the backups of the source. It returns "/", the whole source, if path is empty or
// not in the source.
func (l lossOf) inside(path string) string {
	if name, ok := l.present.Inside(path); ok && path != "" {
		return name
	}
	return "/"
}

// side returns s as one side of a comparison in package loss.
func (h *History) side(s *snapshot.Snapshot) loss.Side { return h.Repository(s).Side(s) }

// findLost returns the files of l that the backup now lacks. The gaps say why there may be more.
func (h *History) findLost(ctx context.Context, l lossOf, now loss.Side) (loss.Found, []report.Gap, error) {
	q := loss.Query{Loss: l.Loss, Now: now}
	for _, b := range reachable(l.backups) {
		q.Backups = append(q.Backups, h.side(b.Snapshot))
	}

	// A file that has moved to another source is not lost.
	for _, b := range choose.Present(reachable(h.backups()), time.Time{}) {
		if b.Source != l.Source && l.present.Lists(b.Source) && !b.Single {
			q.Elsewhere = append(q.Elsewhere, h.side(b.Snapshot))
		}
	}

	m := h.Target.Machine
	// Files that the settings leave out are not lost either. The settings apply only to the backups of this machine.
	for _, f := range m.Settings.Folders {
		if f.Name == l.Source && h.from.Host == "" {
			o := m.BackupOptions(f, m.File)
			q.LeftOut = o.Excludes()
			q.MountsMayGo = o.MountsMayGo()
			q.Restores = m.LossCache().Restores(l.Notice)
		}
	}

	found, err := loss.Find(ctx, q)
	if report.IsLost(err) || errors.Is(err, report.ErrVersion) {
		return found, []report.Gap{unreadable("Some lost files of "+l.Source+" cannot be listed", err)}, nil
	}
	if err != nil {
		return found, nil, fmt.Errorf("listing the lost files of %s: %w", l.Source, err)
	}

	gaps := l.unreachableGaps(found, now)
	if len(gaps) == 0 {
		gaps = h.newerOffline(ctx, l, q, found)
	}
	return found, append(gaps, h.hiddenByDamage(l, found)...), nil
}

// newerOffline returns a gap if a target that does not answer may have a lost file in a version that found lacks. found
// is the answer to q. It looks at the backups from the end of the loss or later. An unplugged disk often has such
// backups, so it compares their cached directories before it reports a gap.
func (h *History) newerOffline(ctx context.Context, l lossOf, q loss.Query, found loss.Found) []report.Gap {
	offline := make(map[*snapshot.Snapshot]string)
	var last string
	for _, b := range l.backups {
		if b.Offline != "" && !b.Order().Before(l.To) && !l.hasReachableCopy(b) {
			q.Backups = append(q.Backups, h.side(b.Snapshot))
			offline[b.Snapshot] = b.Offline
			last = b.Offline
		}
	}
	if len(offline) == 0 {
		return nil
	}

	// Repeat the query with the offline backups. If the cache cannot answer, they may have anything.
	everywhere, err := loss.Find(ctx, q)
	if err != nil {
		return []report.Gap{l.newerGap(last)}
	}

	here := make(map[string]loss.File)
	for _, f := range found.Lost {
		here[f.Path] = f
	}
	for _, f := range everywhere.Lost {
		own, has := here[f.Path]
		sameVersion := has && own.Size() == f.Size() && choose.IsCopiedTime(timeOf(own), timeOf(f))
		if target := offline[f.In.Snapshot]; target != "" && !sameVersion {
			return []report.Gap{l.newerGap(target)}
		}
	}
	return nil
}

// timeOf returns the time of the last change of f.
func timeOf(f loss.File) time.Time { return time.Unix(f.Mtime.Sec, int64(f.Mtime.Nsec)) }

// newerGap says that a target which does not answer may have newer versions of lost files.
func (l lossOf) newerGap(target string) report.Gap {
	return l.connectGap(fmt.Sprintf("%q does not answer, and may have newer versions of them.", target))
}

// hiddenByDamage returns a gap if a damaged snapshot may have more lost files than found, or newer versions.
func (h *History) hiddenByDamage(l lossOf, found loss.Found) []report.Gap {
	if found.LastGood.Snapshot == nil {
		return nil
	}

	for _, problem := range h.problems {
		if h.mayHide(problem, found.LastGood.Snapshot) {
			return []report.Gap{unreadable("Some lost files of "+l.Source+" cannot be listed", problem)}
		}
	}
	return nil
}

// unreachableGaps returns a gap if found may be incomplete, because backups from the time of the loss are offline or
// deleted. now is the backup that lacks the files.
func (l lossOf) unreachableGaps(found loss.Found, now loss.Side) []report.Gap {
	// These backups of the loss are offline, and no target that answers has the same files.
	lacking := slices.DeleteFunc(slices.Clone(l.backups), func(b choose.Backup) bool {
		ofLoss := !b.Order().Before(l.From) && b.Order().Before(l.To)
		return !ofLoss || b.Offline == "" || l.hasReachableCopy(b)
	})

	// A backup from the end of the loss or later should lack as many files as the loss has recorded.
	fewer := int64(len(found.Lost)) < l.Files && !now.Order().Before(l.To)

	// The backups that are here may have all files, but in older versions.
	lacksVersions := slices.ContainsFunc(lacking, func(b choose.Backup) bool {
		beforeNow := now.Time.IsZero() || now.Order().After(b.Order())
		return beforeNow && (b.Order().Equal(l.From) || b.Stats.New+b.Stats.Changed > 0)
	})

	switch {
	case len(lacking) > 0 && (!found.Complete || fewer || lacksVersions):
		return []report.Gap{l.offlineGap(lacking[0].Offline)}
	case !found.Complete:
		return []report.Gap{l.offlineGap("")}
	}
	return nil
}

// offlineGap says that the loss needs backups at a target that does not answer. Its name is empty if it is unknown.
func (l lossOf) offlineGap(target string) report.Gap {
	where := "The backups from before are at a target that is not connected, or they were deleted."
	if target != "" {
		where = fmt.Sprintf("The backups from before are on %q, which does not answer.", target)
	}
	return l.connectGap(where)
}

// connectGap returns the gap of a loss that needs another target. The sentence why says which one.
func (l lossOf) connectGap(why string) report.Gap {
	return report.Gap{
		Kind: loss.GapKind,
		Text: l.Text() + " " + why,
		Hint: "Connect it, then: coffer restore --lost\nTo do without them: coffer backup --accept",
	}
}

// hasReachableCopy reports whether a target that answers has a backup with the same files as b.
func (l lossOf) hasReachableCopy(b choose.Backup) bool {
	return slices.ContainsFunc(l.backups, func(o choose.Backup) bool {
		return o.Offline == "" && o.Root.Subtree == b.Root.Subtree
	})
}

// lossGaps returns a gap for each open loss that has files in the path of the restore o.
func (h *History) lossGaps(ctx context.Context, parts []Part, o RestoreOptions) (gaps []report.Gap, err error) {
	if h.isNamedByID(parts[0].Backup) {
		return nil, nil
	}

	for _, l := range h.lastLosses(o.Path) {
		// If the restore is of a single file, the backup has it, so it was not deleted. It can still be part of a loss
		// if it is empty, or if the loss has garbled or absent files.
		concerned := parts[0].Entry.Dir() || l.Garbled || l.Absent || parts[0].Entry.Size == 0
		now := l.backupFor(parts, o.At)
		if !l.Open() || !concerned || now == nil {
			continue
		}

		found, more, err := h.findLost(ctx, l, h.side(now))
		if err != nil {
			return nil, err
		}
		gaps = append(gaps, more...)
		found = found.Below(l.inside(o.Path))
		if len(found.Lost) == 0 {
			// The path may be a directory that programs manage. Its files cannot open a loss, but they are missed.
			found.Lost = found.Along
		}
		if len(found.Lost) > 0 {
			gaps = append(gaps, h.lossGap(l.About(found), o))
		}
	}
	return gaps, nil
}

// backupFor returns the backup of the source of l in which a restore of parts must look for lost files. This is the
// backup that a part uses. If the parts come only from sources around or inside this one, it is the present backup as
// of until.
//
// It returns nil if there is no backup, or if the user has removed the source. No backup can close the loss of such a
// source, and the source around it notices its own losses.
func (l lossOf) backupFor(parts []Part, until time.Time) *snapshot.Snapshot {
	for _, p := range parts {
		if p.Backup.Source == l.Source {
			return p.Backup
		}
	}

	present := choose.Present(reachable(l.backups), until)
	if len(present) == 0 {
		return nil
	}

	// A later complete backup of a source around this one shows the removal, because it no longer lists this source.
	own := present[0]
	showsRemoval := func(p Part) bool {
		around := choose.Within(p.chosen.Backup.Covers(), own.Covers())
		return around && p.Backup.Order().After(own.Order()) && !p.Backup.Incomplete && !p.Backup.Lists(own.Source)
	}
	if slices.ContainsFunc(parts, showsRemoval) {
		return nil
	}
	return own.Snapshot
}

// lossGap returns the gap of a loss. Its hint restores the lost files to the place where the restore o writes.
func (h *History) lossGap(n loss.Notice, o RestoreOptions) report.Gap {
	g := n.Gap()
	m := h.Target.Machine
	listed := slices.ContainsFunc(m.Settings.Folders, func(f config.Folder) bool { return f.Name == n.Source })
	// The usual hint is right for a restore in place of one of this machine's folders.
	if o.To == "" && h.ofThisMachine() && listed {
		return g
	}

	g.Hint = "Get them back: coffer restore --lost " + human.ShellPath(config.FolderName(o.Path)) + h.flags(o, o.Path)
	return g
}

// recordRestored records each source that a restore has put back completely, in its old place. This matters after this
// machine has replaced an earlier one. Files that are missing later then count as deleted here, and not as never
// restored. Until the next backup, [Undo] takes this back.
func (h *History) recordRestored(parts []Part, o RestoreOptions, done Restored) {
	if o.To != "" || len(done.Failed) > 0 || !h.ofThisMachine() {
		return
	}
	for _, p := range parts {
		whole := filepath.Clean(p.Path) == h.Top(p.Backup) && !p.Backup.Incomplete && !p.sparesSystem
		if whole {
			p.Repo().MarkRestored(p.Backup, restore.UndoID(undoFile(h.Target.Machine)))
		}
	}
}
