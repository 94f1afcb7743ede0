package catalog

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/subpath"
)

// A recovery leaves the new machine's logins alone, because those in the backup may have been revoked. Replacing them would
// cut the machine off from its targets, or lock its owner out. Their backed-up versions go to a separate folder instead.

// isLogin reports whether a slash-separated path is a login. It may be in any home, since root recovers those of all users.
func isLogin(file string) bool {
	name := path.Base(file)
	return strings.Contains(file+"/", "/.ssh/") || strings.Contains(file+"/", "/.aws/") || name == "rclone.conf" || name == ".rclone.conf"
}

// keepsLogins reports whether restoring p leaves this machine's logins alone. That includes restoring a predecessor's files
// later, which is how a postponed or incomplete recovery ends, unless the user names a login or wants an exact copy.
func (cat *Catalog) keepsLogins(p PlanEntry, o RestoreOptions) bool {
	replacesUnasked := !o.Missing && !o.Exact && !isLogin(filepath.ToSlash(o.Path))
	return o.Recovery || (replacesUnasked && cat.inherits(p, o))
}

const oldLoginsLayout = "Old logins 2006-01-02 15.04"

// keptLogins collects the logins that the restore of one plan entry has left alone.
type keptLogins struct {
	mu    sync.Mutex
	names map[string]bool // in the snapshot
}

// skipLogins makes r, the options for restoring p, skip the logins that this machine keeps. The result fills as r is used.
func skipLogins(ctx context.Context, r *restore.Options, p PlanEntry) *keptLogins {
	k := &keptLogins{names: make(map[string]bool)}
	if !p.keepsLogins {
		return k
	}

	skip := r.Skip
	top := filepath.ToSlash(LocalDir(p.Snapshot))
	r.Skip = func(name string, dir bool) bool {
		if skip(name, dir) {
			return true
		}
		if !isLogin(path.Join(top, name)) || !wouldReplace(ctx, p, name, dir) {
			return false
		}

		k.mu.Lock()
		defer k.mu.Unlock()
		k.names[name] = true
		return true
	}
	return k
}

// wouldReplace reports whether something else is in the place of an entry of p's snapshot. A file with the entry's size and
// time does not count, because an interrupted recovery has written it.
func wouldReplace(ctx context.Context, p PlanEntry, name string, dir bool) bool {
	info, err := os.Lstat(filepath.Join(LocalDir(p.Snapshot), name))
	if err != nil || (dir && info.IsDir()) {
		return false
	}
	saved, err := p.Repo().Stat(ctx, p.Snapshot, name)
	return err != nil || saved.Size != info.Size() || !saved.ModTime.Equal(info.ModTime())
}

// putAside restores the skipped logins to a folder at the top of p's source, and reports that in done. It returns an
// error only if the whole restore has to stop, because another user may have taken the name of that folder.
func (k *keptLogins) putAside(ctx context.Context, p PlanEntry, o RestoreOptions, done *RestoreResult) error {
	if len(k.names) == 0 {
		return nil
	}

	top := LocalDir(p.Snapshot)
	r := restore.Options{To: filepath.Join(top, time.Now().Format(oldLoginsLayout)), Quarantine: true}
	if o.More { // otherwise the undo log is complete, and a new one would replace it
		r.UndoLog = o.undoFile(p.Listing.Target.Machine)
		r.Command = o.Command
		r.MoreFollow = true
	}

	names := slices.Sorted(maps.Keys(k.names))
	r.Skip = func(name string, _ bool) bool {
		isAboveOrBelow := func(kept string) bool {
			return subpath.Within(name, kept) || subpath.Within(kept, name)
		}
		return !slices.ContainsFunc(names, isAboveOrBelow)
	}
	written, err := p.Repo().Restore(ctx, p.Snapshot, r)
	done.Failed = append(done.Failed, written.Failed...)
	if err != nil {
		done.Failed = append(done.Failed, report.NewFileError(r.To, err))
		return ctx.Err()
	}

	var shown []string
	for _, name := range names {
		shown = append(shown, strconv.Quote(config.FolderName(filepath.Join(top, name))))
	}
	done.Notes = append(done.Notes, report.Gap{
		Kind: report.Skipped,
		Text: fmt.Sprintf("This computer keeps its own %s.", human.And(shown)),
		Hint: advice.Sayf("The old versions are in %q. If the old computer was stolen, do not use them again.", config.FolderName(r.To)),
	})
	return nil
}
