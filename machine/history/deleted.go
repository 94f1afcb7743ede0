package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/choose"
	"coffer/backup/loss"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/human"
)

// Deleted is the kind of a gap for files that were deleted from a folder before the restored backup.
const Deleted = "deleted"

const (
	// recently is how long a restore looks back for a fuller state of a folder.
	recently = 30 * 24 * time.Hour

	// deletionTime is how long the deletion of a folder may take. A backup in that time sees only a part of it.
	deletionTime = time.Hour
)

// deletedGaps returns a gap if the user has probably asked for files that were deleted before the restored backup.
// wrote says whether the restore has changed anything.
func (h *History) deletedGaps(ctx context.Context, parts []Part, o RestoreOptions, wrote bool) []report.Gap {
	wantsEarlierState := !o.At.IsZero() || h.from.Until != ""
	if o.Unnamed || wantsEarlierState {
		return nil
	}

	// If the restore had nothing to write, the missing files may be in any part.
	if wrote {
		parts = parts[:1]
	}

	var gaps []report.Gap
	for _, p := range parts {
		if p.Entry.Dir() {
			gaps = append(gaps, h.deletedFrom(ctx, p, o, wrote)...)
		}
	}
	return gaps
}

// deletedFrom compares the folder of p with its earlier states, until it finds deleted files. It returns a gap for
// these files, and for earlier backups that it cannot read. wrote says whether the restore has changed anything.
func (h *History) deletedFrom(ctx context.Context, p Part, o RestoreOptions, wrote bool) []report.Gap {
	states, gaps := h.statesSince(ctx, p, h.now().Add(-recently))

	// The fullest recent state is suspect if half of its entries are gone. If the restore has changed nothing, a single
	// missing entry is enough.
	var suspects []Version
	if len(states) > 0 {
		had := states[0].Entry.Count
		halved := 2*p.Entry.Count <= had
		if had > p.Entry.Count && (halved || !wrote) {
			suspects = append(suspects, states[0])
		}
	}

	// The whole folder was deleted later, so the restored backup may have seen a part of that deletion.
	if p.chosen.Deleted {
		lastHour, more := h.statesSince(ctx, p, p.Backup.Order().Add(-deletionTime))
		suspects = append(suspects, lastHour...)
		gaps = append(gaps, more...)
	}

	for _, old := range suspects {
		files, err := h.countDeleted(ctx, old, p)
		if err != nil {
			gaps = append(gaps, h.withHint(choose.Unreadable(old.In.candidate(old.Backup), err), o))
		} else if files > 0 {
			return append(gaps, h.deletedGap(old, p, o, files))
		}
	}
	return gaps
}

// now returns the present time for comparisons with [snapshot.Snapshot.Order], which may be ahead of the clock. It is
// the order of the last backup, plus the age of this backup.
func (h *History) now() time.Time {
	all := h.backups()
	last := all[len(all)-1]
	return last.Order().Add(max(time.Since(last.Time), 0))
}

// statesSince returns the versions of the folder of p in earlier complete backups, the one with the most entries first.
// It goes back to the time since, and includes the last backup before that time. The first backup that cannot be read
// is a gap.
func (h *History) statesSince(ctx context.Context, p Part, since time.Time) (states []Version, gaps []report.Gap) {
	// replacedAt is the time at which the next backup replaced the state in b.
	replacedAt := p.Backup.Order()
	for _, b := range slices.Backward(h.backups()) {
		if replacedAt.Before(since) {
			break
		}
		if b.Source != p.Backup.Source || b.Incomplete || !b.Order().Before(p.Backup.Order()) {
			continue
		}
		replacedAt = b.Order()

		v, err := h.versionIn(ctx, b.Snapshot, p.Path)
		switch {
		case err == nil && v.Entry.Dir():
			states = append(states, v)
		case err == nil, errors.Is(err, snapshot.ErrNoPath):
		case h.holder(b.Snapshot).isCacheMiss(err): // the cache need not have old directories
		case len(gaps) == 0: // one damaged directory may be in many backups
			gaps = append(gaps, h.withHint(choose.Unreadable(b, err), RestoreOptions{}))
		}
	}

	// Among equally full states, the newest one at a target that answers is the first.
	offline := func(v Version) int {
		if v.In.Away {
			return 1
		}
		return 0
	}
	slices.SortStableFunc(states, func(a, b Version) int {
		return cmp.Or(cmp.Compare(b.Entry.Count, a.Entry.Count), offline(a)-offline(b))
	})
	return states, gaps
}

// countDeleted counts the files of old that were deleted before the backup of p, except those that programs manage.
// Files that the settings leave out now were not deleted.
func (h *History) countDeleted(ctx context.Context, old Version, p Part) (files int, err error) {
	gone, err := loss.Compare(ctx, old.Repo().Side(old.Backup), p.Repo().Side(p.Backup), p.Inside)
	if err != nil {
		return 0, fmt.Errorf("looking for deleted files: %w", err)
	}

	leftOut := h.request(p.Path, time.Time{}).LeftOut
	top := h.Top(p.Backup)
	for _, g := range gone {
		missing := g.Kind == loss.Deleted || g.Kind == loss.Absent
		skipped := leftOut != nil && leftOut(p.Backup.Source, filepath.Join(top, g.Path), g.Size())
		if missing && g.Counted && !skipped && !p.Skips(g.Path, true) {
			files++
		}
	}
	return files, nil
}

// deletedGap says that a number of files in old were deleted before the backup of p, and how to get them back.
func (h *History) deletedGap(old Version, p Part, o RestoreOptions, files int) report.Gap {
	owner := "it"
	if p.Path != o.Path {
		owner = config.FolderName(p.Path)
	}
	verb, them := "were", "them"
	if files == 1 {
		verb, them = "was", "it"
	}

	get := fmt.Sprintf("Get %s back", them)
	if old.In.Away {
		get = fmt.Sprintf("Connect %q, then get %s back", old.In.Target.Name, them)
	}
	return report.Gap{
		Kind: Deleted,
		Text: fmt.Sprintf("%s that %s had %s %s deleted.", human.Count(files, "file"), owner,
			human.When(old.Time, time.Now()), verb),
		Hint: get + ": " + h.command(o, p.Path, old.Backup),
	}
}
